//! Shell completion. In every shell that it supports, kubectl completes a plugin's arguments by
//! running an executable named `kubectl_complete-<plugin>`.

use std::time::Duration;

use anyhow::Result;
use clap::FromArgMatches as _;
use kube::ResourceExt as _;

use super::Exit;
use super::session::{self, Session};
use crate::cluster::{list_entities, list_where};
use crate::kinds::{Backup, DeletionRequest, TargetKind};

const SCRIPT: &str = "\
#!/bin/sh
# kubectl runs this to complete the arguments of `kubectl reprieve`, by its name: kubectl_complete-reprieve
exec kubectl reprieve complete -- \"$@\"
";
/// kubectl's ShellCompDirectiveNoFileComp, which disables file name completion.
const NO_FILES: &str = ":4";
/// Keeps a slow cluster from blocking the shell.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The arguments typed so far. The last one is incomplete.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    words: Vec<String>,
}

pub fn print_script() -> Result<Exit> {
    print!("{SCRIPT}");
    Ok(Exit::Success)
}

pub async fn complete(args: &Args) -> Result<Exit> {
    let (typed, before) = match args.words.split_last() {
        Some((typed, before)) => (typed.as_str(), before),
        None => ("", &[][..]),
    };
    let mut candidates = static_candidates(typed, before);
    if candidates.is_empty() && !typed.starts_with('-') {
        // Ignore errors, because completion has no way to show them.
        let live = tokio::time::timeout(LOOKUP_TIMEOUT, live(before)).await;
        candidates = live.ok().and_then(Result::ok).unwrap_or_default();
    }
    candidates.retain(|(word, _)| word.starts_with(typed) && !before.contains(word));
    for (word, help) in candidates {
        println!("{word}\t{help}");
    }
    println!("{NO_FILES}");
    Ok(Exit::Success)
}

/// Returns the completions that need no cluster: commands, flags and enum values.
fn static_candidates(typed: &str, before: &[String]) -> Vec<(String, String)> {
    let mut all = super::command();
    all.build();
    let text = |help: Option<&clap::builder::StyledStr>| {
        let help = help.map(ToString::to_string).unwrap_or_default();
        help.lines().next().unwrap_or_default().to_owned()
    };
    let chosen = before.iter().find_map(|word| all.find_subcommand(word));
    if typed.starts_with('-') {
        let flags = chosen.unwrap_or(&all).get_arguments().filter(|flag| !flag.is_hide_set());
        let flag =
            |flag: &clap::Arg| Some((format!("--{}", flag.get_long()?), text(flag.get_help())));
        return flags.filter_map(flag).collect();
    }
    let Some(chosen) = chosen else {
        let commands = all.get_subcommands().filter(|command| !command.is_hide_set());
        return commands.map(|c| (c.get_name().to_owned(), text(c.get_about()))).collect();
    };
    if positional_args(before).next().is_some() {
        return vec![];
    }
    let values = chosen.get_positionals().next().map(clap::Arg::get_possible_values);
    let value =
        |value: clap::builder::PossibleValue| (value.get_name().to_owned(), text(value.get_help()));
    values.unwrap_or_default().into_iter().map(value).collect()
}

/// Returns the positional arguments after the subcommand, without flags and their values.
fn positional_args(before: &[String]) -> impl Iterator<Item = &str> {
    let all = super::command();
    let command = before.iter().position(|word| all.find_subcommand(word).is_some());
    let chosen = command.and_then(|at| all.find_subcommand(&before[at]));
    let takes_value = |word: &str| {
        let mut flags =
            all.get_arguments().chain(chosen.into_iter().flat_map(|c| c.get_arguments()));
        flags.any(|flag| {
            let is_long = flag.get_long().is_some_and(|long| word == format!("--{long}"));
            let is_short = flag.get_short().is_some_and(|short| word == format!("-{short}"));
            (is_long || is_short) && flag.get_action().takes_values()
        })
    };
    let pairs = before.windows(2).skip(command.unwrap_or(before.len()));
    let given = pairs.filter(|pair| !pair[1].starts_with('-') && !takes_value(&pair[0]));
    let given: Vec<&str> = given.map(|pair| pair[1].as_str()).collect();
    given.into_iter()
}

/// Returns the completions that come from the cluster: IDs and object names.
async fn live(before: &[String]) -> Result<Vec<(String, String)>> {
    let words = std::iter::once("kubectl reprieve").chain(before.iter().map(String::as_str));
    let matches = super::command().ignore_errors(true).try_get_matches_from(words)?;
    let session = session::Args::from_arg_matches(&matches)?.open().await?;
    let command = matches.subcommand_name().unwrap_or_default();
    match (command, positional_args(before).next()) {
        ("approve" | "reject" | "cancel", None) | ("restore", Some("request")) => {
            let any = command == "restore";
            let api = session.all::<DeletionRequest>();
            let all = list_where(&api, "list", |request| {
                any || !(request.has_ended() || command == "approve" && request.spec.draft)
            })
            .await?;
            Ok(all
                .iter()
                .map(|r| (r.name_any(), r.spec.reason.replace(['\n', '\t'], " ")))
                .collect())
        }
        ("restore", Some("backup")) => {
            let all = list_where(&session.all::<Backup>(), "list", Backup::is_verified).await?;
            Ok(all.iter().map(|b| (b.name_any(), b.spec.site_ref.name.clone())).collect())
        }
        (_, Some("app" | "apps")) => ids(&session, TargetKind::App).await,
        (_, Some("site" | "sites"))
        | (
            "diff" | "explain" | "history" | "legal-hold" | "rollback" | "restore-volume"
            | "timeline",
            None,
        ) => ids(&session, TargetKind::Site).await,
        _ => Ok(vec![]),
    }
}

async fn ids(session: &Session, kind: TargetKind) -> Result<Vec<(String, String)>> {
    let all = list_entities(&session.client, kind, |_| true).await?;
    Ok(all.into_iter().map(|row| (row.id, row.holder.describe())).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn completes_commands_flags_and_values() {
        let offered = |typed: &str, before: &[&str]| -> Vec<String> {
            let before: Vec<String> = before.iter().map(|word| (*word).to_owned()).collect();
            static_candidates(typed, &before).into_iter().map(|(word, _)| word).collect()
        };
        let commands = offered("", &[]);
        assert!(commands.contains(&"approve".to_owned()), "{commands:?}");
        assert!(!commands.contains(&"complete".to_owned()), "{commands:?}");
        assert_eq!(offered("", &["plan"]), ["site", "app"]);
        assert_eq!(offered("", &["plan", "site"]), [""; 0]);
        assert_eq!(offered("", &["plan", "--as", "ann"]), ["site", "app"]);
        assert_eq!(offered("", &["request", "--yes", "site"]), [""; 0]);
        let flags = offered("--", &["request"]);
        assert!(flags.contains(&"--reason".to_owned()) && flags.contains(&"--context".to_owned()));
    }
}
