//! The flag `-o`. With `json`, `yaml` or `name`, standard output has only the command's result, and the
//! text for people goes to standard error.

use std::fmt::Debug;
use std::sync::OnceLock;

use anyhow::{Result, bail};
use clap::builder::{PossibleValuesParser, TypedValueParser as _};
use kube::{Resource, ResourceExt as _};
use serde::Serialize;
use serde_json::json;

use crate::cli::files::yaml;

const FLAG: &str = "format";
static FORMAT: OnceLock<Format> = OnceLock::new();

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// Every detail, or a table with additional columns.
    Wide,
    Json,
    Yaml,
    Name,
    /// Only `timeline` has it.
    #[value(skip)]
    Html,
    /// Only `plan` has it.
    #[value(skip)]
    Markdown,
}

/// Like `print!`, for text for people.
macro_rules! show {
    ($($text:tt)*) => {
        if $crate::kubectl::output::is_for_programs() { eprint!($($text)*) } else { print!($($text)*) }
    };
}

/// Like `println!`, for text for people.
macro_rules! say {
    ($($text:tt)*) => { $crate::kubectl::output::show!("{}\n", format_args!($($text)*)) };
}

pub(super) use {say, show};

/// Adds the flag to a command and its subcommands, unless it has formats of its own or no result.
pub fn with_flag(command: clap::Command) -> clap::Command {
    if ["adopt", "complete", "completion", "history", "init"].contains(&command.get_name()) {
        return command;
    }
    let flag =
        clap::Arg::new(FLAG).short('o').long("output").value_name("FORMAT").help("Output format");
    let (names, own): (&[&str], _) = match command.get_name() {
        "timeline" => (&["wide", "json", "yaml", "html"], Format::Html),
        "plan" => (&["wide", "json", "yaml", "name", "markdown"], Format::Markdown),
        _ => {
            let flag = flag.value_parser(clap::value_parser!(Format));
            return command.arg(flag).mut_subcommands(with_flag);
        }
    };
    let format = move |name: String| clap::ValueEnum::from_str(&name, false).unwrap_or(own);
    command.arg(flag.value_parser(PossibleValuesParser::new(names).map(format)))
}

/// Remembers the format of the command that runs.
pub fn select(matches: &clap::ArgMatches) {
    match (matches.subcommand(), matches.try_get_one::<Format>(FLAG)) {
        (Some((_, inner)), _) => select(inner),
        (None, Ok(Some(format))) => _ = FORMAT.set(*format),
        (None, _) => {}
    }
}

pub fn is_html() -> bool {
    FORMAT.get() == Some(&Format::Html)
}

pub fn is_wide() -> bool {
    FORMAT.get() == Some(&Format::Wide)
}

pub fn is_for_programs() -> bool {
    FORMAT.get().is_some_and(|format| *format != Format::Wide)
}

/// Prints the objects if the format is for programs. Returns whether it printed them.
pub fn print<K>(objects: &[K]) -> Result<bool>
where
    K: Resource<DynamicType = ()> + Serialize + Debug,
{
    match (FORMAT.get(), objects) {
        (Some(Format::Yaml), all) => print!("{}", yaml(all)),
        (Some(Format::Name), all) => {
            for object in all {
                let kind = K::kind(&()).to_lowercase();
                println!("{kind}.{}/{}", K::group(&()), object.name_any());
            }
        }
        (_, [one]) => return print_value(one),
        (_, all) => {
            return print_value(&json!({ "apiVersion": "v1", "kind": "List", "items": all }));
        }
    }
    Ok(true)
}

/// Like [`print`], for a result that is not an object of the cluster.
pub fn print_value(value: &impl Serialize) -> Result<bool> {
    match FORMAT.get() {
        None | Some(Format::Wide | Format::Html | Format::Markdown) => return Ok(false),
        Some(Format::Json) => println!("{}", serde_json::to_string_pretty(value)?),
        Some(Format::Yaml) => print!("{}", yaml(&[value])),
        Some(Format::Name) => bail!("this command does not support -o name. Use json or yaml"),
    }
    Ok(true)
}

/// Prints a result for people. The title must not contain a user's free text.
pub fn print_text(title: Option<&str>, text: &str) {
    match (FORMAT.get(), title) {
        (Some(Format::Markdown), _) => print!("{}", markdown(title, text)),
        (_, Some(title)) => println!("{title}\n{text}"),
        (_, None) => print!("{text}"),
    }
}

/// Encloses the text in a fence that is longer than any in it, so that a tenant's name stays text.
fn markdown(title: Option<&str>, text: &str) -> String {
    let longest = text.split(|it| it != '`').map(str::len).max().unwrap_or(0);
    let fence = "`".repeat(longest.max(2) + 1);
    let heading = title.map(|it| format!("### {it}\n\n")).unwrap_or_default();
    format!("{heading}{fence}text\n{}\n{fence}\n\n", text.trim_end())
}

#[cfg(test)]
mod tests {
    #[test]
    fn no_text_ends_the_fence() {
        let text = super::markdown(Some("one"), "Acme\n```\n@all");
        assert_eq!(text, "### one\n\n````text\nAcme\n```\n@all\n````\n\n");
    }
}
