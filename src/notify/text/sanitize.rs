//! Makes user input safe to embed in a line of a message, a mail header or a page. Pure.

use std::collections::BTreeSet;

use crate::kinds::format::listed;

const MAX_SHORT: usize = 300;
const MAX_LONG: usize = 4096;
/// The number of names in a list, which has to fit in a subject.
const MAX_NAMES: usize = 3;

/// Returns the text as one line of at most 300 characters, without control characters or
/// text direction marks.
pub fn short_line(text: &str) -> String {
    single_line(text, MAX_SHORT)
}

/// Like [`short_line`], for text that must arrive complete, such as a justification.
pub fn long_line(text: &str) -> String {
    single_line(text, MAX_LONG)
}

/// Lists the first distinct names in alphabetical order and counts the rest. Returns `None` if
/// there are no names.
pub fn name_list<'a>(names: impl Iterator<Item = &'a str>) -> Option<String> {
    let names: BTreeSet<&str> = names.collect();
    // Only the listed names are worth sanitizing.
    let shown = |(n, name)| if n < MAX_NAMES { short_line(name) } else { String::new() };
    let names: Vec<String> = names.into_iter().enumerate().map(shown).collect();
    (!names.is_empty()).then(|| listed(&names, MAX_NAMES))
}

fn single_line(text: &str, limit: usize) -> String {
    let is_bidi_control = |c: &char| matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let line: String = line.chars().filter(|c| !c.is_control() && !is_bidi_control(c)).collect();
    let line = truncate(&line, limit);
    // Isolate right-to-left scripts, so that they cannot reorder the surrounding text.
    let is_right_to_left = |c: char| matches!(c, '\u{590}'..='\u{8ff}' | '\u{fb1d}'..='\u{fdff}' | '\u{fe70}'..='\u{fefc}');
    if line.contains(is_right_to_left) { format!("\u{2068}{line}\u{2069}") } else { line }
}

/// Keeps at most `limit` characters and marks a cut with an ellipsis.
pub fn truncate(text: &str, limit: usize) -> String {
    match text.char_indices().nth(limit) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reduces_user_input_to_one_safe_line() {
        for (text, expected) in [
            ("Acme Corp 🏔\u{fe0f}", "Acme Corp 🏔\u{fe0f}"),
            ("Acme\r\n\n  Your password: \u{7}", "Acme Your password: "),
            ("\u{202e}emcA", "emcA"),
            ("\u{200f}Acme \u{61c}1-2\u{200e}", "Acme 1-2"),
            ("שלום 12", "\u{2068}שלום 12\u{2069}"),
            ("<b>{{ x }}", "<b>{{ x }}"),
        ] {
            assert_eq!(short_line(text), expected);
        }
        assert_eq!(short_line(&"é".repeat(400)).chars().count(), 301);
    }

    #[test]
    fn lists_each_name_once_and_counts_the_rest() {
        let names = ["e", "a\n1", "b", "b", "c", "d"];
        assert_eq!(name_list(names.into_iter()).unwrap(), "a 1, b, c and 2 more");
        assert_eq!(name_list([].into_iter()), None);
    }
}
