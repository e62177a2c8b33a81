//! Generates the reference page for the commands of the kubectl plugin.

use std::fmt::Write as _;

use clap::builder::StyledStr;
use clap::{Arg, Command};

use super::markdown::cell;

const INTRODUCTION: &str = "# Commands\n\n\
    These are the commands of `kubectl reprieve`. [Plugin](plugin.md) describes the forms of their arguments, their\n\
    output and their exit codes. For the commands that need only the backup store, run `reprieve --help`.\n\n\
    Every command takes these flags:\n\n";

/// Returns the page's name and text.
pub fn page(plugin: &Command) -> (String, String) {
    let mut text = INTRODUCTION.to_owned();
    write_arguments(&mut text, plugin.get_arguments());
    write_subcommands(&mut text, plugin, "", &Vec::from_iter(plugin.get_arguments()));
    ("commands".to_owned(), text)
}

fn write_subcommands(text: &mut String, parent: &Command, prefix: &str, shared: &[&Arg]) {
    let mut commands = Vec::from_iter(parent.get_subcommands().filter(|it| !it.is_hide_set()));
    commands.sort_by_key(|it| it.get_name());

    for command in commands {
        let name = format!("{prefix}{}", command.get_name());
        let about = sentences(command.get_long_about().or(command.get_about()));
        let _ = writeln!(text, "\n## {name}\n\n{about}");

        let is_own =
            |it: &&Arg| !it.is_hide_set() && shared.iter().all(|flag| flag.get_id() != it.get_id());
        let mut arguments = command.get_arguments().filter(is_own).peekable();
        if arguments.peek().is_some() {
            text.push('\n');
            write_arguments(text, arguments);
        }
        write_subcommands(text, command, &format!("{name} "), shared);
    }
}

fn write_arguments<'a>(text: &mut String, arguments: impl Iterator<Item = &'a Arg>) {
    text.push_str("| Argument | Description |\n|---|---|\n");
    for argument in arguments {
        let _ = writeln!(text, "| `{}` | {} |", cell(&usage(argument)), description(argument));
    }
}

/// Returns a form such as `-f, --file FILE`.
fn usage(argument: &Arg) -> String {
    let short = argument.get_short().map(|it| format!("-{it},"));
    let long = argument.get_long().map(|it| format!("--{it}"));
    let name = argument.get_value_names().and_then(<[_]>::first).map(ToString::to_string);
    let value = name.filter(|_| argument.get_action().takes_values());
    Vec::from_iter([short, long, value].into_iter().flatten()).join(" ")
}

fn description(argument: &Arg) -> String {
    let mut text = sentences(argument.get_long_help().or(argument.get_help()));
    if !argument.get_action().takes_values() {
        return text;
    }

    let values = argument.get_possible_values();
    let values = Vec::from_iter(values.iter().map(|it| format!("`{}`", it.get_name())));
    if !values.is_empty() {
        let _ = write!(text, " The values are {}.", values.join(", "));
    }
    if let Some(default) = argument.get_default_values().first() {
        let _ = write!(text, " The default is `{}`.", default.display());
    }
    text
}

/// clap drops the full stop of a single sentence.
fn sentences(help: Option<&StyledStr>) -> String {
    let text = cell(&help.map(ToString::to_string).unwrap_or_default());
    format!("{}.", text.trim_end_matches('.'))
}
