//! Lists the everyday commands by task. The first group follows docs/recover.md.

use clap::{Arg, ArgAction, CommandFactory as _, Parser};

use crate::cli::kubeconfig::Connection;

/// Each task with its everyday commands, and those that only `--help-all` lists.
const GROUPS: [(&str, &[&str], &[&str]); 4] = [
    (
        "Recover a tenant",
        &["timeline", "undo", "rollback", "restore"],
        &["bin", "restore-volume", "unfreeze"],
    ),
    (
        "Find out what happened",
        &["status", "explain", "doctor"],
        &["watch", "diff", "inspect", "history"],
    ),
    (
        "Delete with approval",
        &["request", "approve", "cancel"],
        &["plan", "reject", "release", "erase"],
    ),
    (
        "Set up and protect",
        &["init", "adopt", "backup"],
        &["check", "drill", "legal-hold", "completion"],
    ),
];

pub const ALL: &str = "--help-all";

#[derive(Parser)]
struct ConnectionFlags {
    #[command(flatten)]
    cluster: Connection,
}

/// clap has headings only for flags.
fn commands(command: &clap::Command, lists_all: bool) -> String {
    let mut text = String::new();
    for (heading, everyday, others) in GROUPS {
        text += &format!("{heading}:\n");
        let names = everyday.iter().chain(others.iter().filter(|_| lists_all));
        for one in names.filter_map(|name| command.find_subcommand(name)) {
            text += &format!("  {:15} {}\n", one.get_name(), one.get_about().unwrap_or_default());
        }
        text.extend(lists_all.then_some("\n"));
    }
    text
}

/// Returns the help of `--help-all`, which is the only one with the flags that every command takes.
pub fn full(command: clap::Command) -> String {
    let commands = commands(&command, true);
    let template = format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{commands}Flags of every command:\n{{options}}"
    );
    command.help_template(template).render_long_help().to_string()
}

/// Hides the flags of every command from the help, but not from the completion.
pub fn short(command: clap::Command) -> clap::Command {
    let mut shared =
        Vec::from_iter(ConnectionFlags::command().get_arguments().map(|it| it.get_id().clone()));
    shared.push("request_timeout".into());
    let hide = |flag: Arg| match shared.contains(flag.get_id()) {
        true => flag.hide_short_help(true).hide_long_help(true),
        false => flag,
    };

    let hint = format!("For all commands and the connection flags, run `kubectl reprieve {ALL}`.");
    let template =
        format!("{{usage-heading}} {{usage}}\n\n{}\n{hint}\n", commands(&command, false));
    let all =
        Arg::new("help_all").long(&ALL[2..]).action(ArgAction::SetTrue).help("Print all commands");
    command
        .help_template(template)
        .mut_args(hide)
        .mut_subcommands(|it| it.mut_args(hide).after_help(hint.clone()))
        .arg(all)
}
