//! Lays out the rows and numbered lists that must fit one screen. Every result is printable.

use super::reader::Reader;
use crate::cli::text::printable;

/// Only a command may be wider, so that it can be copied.
pub const WIDTH: usize = 100;
const NAMES_WIDTH: usize = 34;

fn width(text: &str) -> usize {
    text.chars().count()
}

pub fn cut(text: &str, limit: usize) -> String {
    let text = printable(text);
    match width(&text) <= limit {
        true => text,
        false => text.chars().take(limit.saturating_sub(1)).chain(['…']).collect(),
    }
}

/// Names as many of `count` as fit, and at least one.
pub fn names(all: &[String], count: usize, limit: usize) -> String {
    let first = |shown: usize| match count.saturating_sub(shown) {
        0 => all[..shown].join(", "),
        more => format!("{} and {more} more", all[..shown].join(", ")),
    };
    let fitting = (2..=all.len().min(limit / 3)).rfind(|it| width(&first(*it)) <= limit);
    printable(&first(fitting.unwrap_or(all.len().min(1))))
}

/// Breaks a text between words, but never inside backticks.
pub fn wrapped(prefix: &str, text: &str) -> String {
    lines(prefix, text, WIDTH).join("\n") + "\n"
}

fn lines(prefix: &str, text: &str, limit: usize) -> Vec<String> {
    let indent = " ".repeat(width(prefix));
    let mut lines = vec![prefix.to_owned()];
    let mut is_quoted = false;
    for word in printable(text).split(' ') {
        let line = lines.last_mut().expect("there is a first line");
        if width(line) == indent.len() {
            line.push_str(word);
        } else if is_quoted || width(line) + 1 + width(word) <= limit {
            line.extend([" ", word]);
        } else {
            lines.push(format!("{indent}{word}"));
        }
        is_quoted ^= word.matches('`').count() % 2 == 1;
    }
    lines
}

/// Cuts the last column to the width of the screen.
pub fn table(reader: &Reader, head: &[&str], rows: Vec<Vec<String>>) -> String {
    fitted(reader, head, rows, cut)
}

/// Wraps the last column instead.
pub fn wrapping_table(reader: &Reader, head: &[&str], rows: Vec<Vec<String>>) -> String {
    fitted(reader, head, rows, |text, limit| lines("", text, limit).join("\n"))
}

fn fitted(
    reader: &Reader,
    head: &[&str],
    mut rows: Vec<Vec<String>>,
    fit: fn(&str, usize) -> String,
) -> String {
    let widest = |at: usize| rows.iter().map(|it| width(&it[at])).fold(width(head[at]), usize::max);
    let taken: usize = (0..head.len() - 1).map(|at| widest(at) + 2).sum();
    for last in rows.iter_mut().filter_map(|it| it.last_mut()) {
        *last = fit(last, WIDTH.saturating_sub(taken).max(20));
    }
    reader.table(head, rows)
}

/// Tenants about which the same is said.
pub struct Alike {
    pub sites: Vec<String>,
    /// It can exceed the number of names.
    pub count: usize,
    pub needs_attention: bool,
    pub cells: Vec<String>,
}

/// Returns at most `limit` rows that begin with the names. While there is room, each tenant that needs attention is named.
pub fn rows(groups: &[Alike], limit: usize) -> Vec<Vec<String>> {
    let row = |names: String, group: &Alike| [vec![names], group.cells.clone()].concat();
    let shared = |it: &Alike| row(names(&it.sites, it.count, NAMES_WIDTH), it);
    let in_full = |group: &Alike| {
        if !group.needs_attention || group.count > group.sites.len() {
            return vec![shared(group)];
        }
        let longest = group.sites.iter().map(|it| width(it) + 2).max().unwrap_or(1);
        let lines = group.sites.chunks(((NAMES_WIDTH + 2) / longest).max(1));
        lines.map(|it| row(printable(&it.join(", ")), group)).collect()
    };

    let all = Vec::from_iter(groups.iter().flat_map(in_full));
    if all.len() <= limit {
        return all;
    }
    if groups.len() <= limit {
        return groups.iter().map(shared).collect();
    }

    let (first, rest) = groups.split_at(limit - 1);
    let mut cells = vec![String::new(); rest[0].cells.len() - 1];
    cells.push("for these, add -o json".to_owned());
    let rest = Alike {
        sites: rest.iter().flat_map(|it| it.sites.clone()).collect(),
        count: rest.iter().map(|it| it.count).sum(),
        needs_attention: false,
        cells,
    };
    first.iter().chain([&rest]).map(shared).collect()
}

/// One item of a to-do list.
#[derive(Clone, Debug, Default)]
pub struct Task {
    pub sites: Vec<String>,
    /// It can exceed the number of names.
    pub count: usize,
    pub text: String,
    pub commands: Vec<String>,
}

pub fn numbered(tasks: &[Task]) -> String {
    let mut text = String::from_iter((!tasks.is_empty()).then_some("To do:\n"));
    for (task, number) in tasks.iter().zip(1..) {
        let prefix = format!("{number}. ");
        let subject = format!("{}: ", names(&task.sites, task.count, 2 * NAMES_WIDTH));
        let subject = if task.sites.is_empty() { "" } else { &subject };
        text += &wrapped(&prefix, &format!("{subject}{}", task.text));

        let indent = " ".repeat(prefix.len());
        text.extend(task.commands.iter().map(|it| format!("{indent}{}\n", printable(it))));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wraps_between_words_and_keeps_a_command_whole() {
        let command = format!("`kubectl reprieve undo {}`", ["7f3a9c2k"; 20].join(" "));
        let text = wrapped("1. ", &format!("{}run {command} then\u{1b}", "wörd ".repeat(30)));

        assert!(text.contains(&command) && !text.contains('\u{1b}'), "{text}");
        assert!(text.lines().all(|it| it.contains(&command) || width(it) <= WIDTH), "{text}");
        assert!(text.lines().skip(1).all(|it| it.starts_with("   ")), "{text}");
    }

    #[test]
    fn names_every_tenant_that_needs_attention_while_there_is_room() {
        let group = |count: usize, needs_attention| Alike {
            sites: (0..count).map(|it| format!("customer-{it:05}")).collect(),
            cells: vec!["down".to_owned()],
            count,
            needs_attention,
        };
        let names =
            |groups: &[Alike]| Vec::from_iter(rows(groups, 4).into_iter().map(|it| it[0].clone()));

        assert_eq!(names(&[group(6, true)]).join(", ").matches("customer").count(), 6);
        assert_eq!(names(&[group(6, false)]), ["customer-00000 and 5 more"]);
        assert_eq!(names(&[group(400, true)]), ["customer-00000 and 399 more"]);
        assert_eq!(names(&[1; 9].map(|it| group(it, true)))[3], "customer-00000 and 5 more");
    }
}
