//! Formats counts, durations, lists and user-supplied text for messages, and decodes text files.
//! Pure.

use std::fmt::Display;

/// Formats a count with its singular or plural noun: `1 Site`, `3 Sites`, `0 entities`.
pub fn counted<N: Display + PartialEq + From<u8>>(count: N, noun: impl Display) -> String {
    let noun = noun.to_string();
    if count == N::from(1) {
        return format!("{count} {noun}");
    }
    match noun.strip_suffix('y').filter(|stem| !stem.ends_with(['a', 'e', 'i', 'o', 'u'])) {
        Some(stem) => format!("{count} {stem}ies"),
        None => format!("{count} {noun}s"),
    }
}

/// Formats a size in bytes: `512 B`, `1.5 MiB`, `38 GiB`.
pub fn size(bytes: i64) -> String {
    let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
    let Some((shift, unit)) = units.into_iter().find(|(shift, _)| bytes >= 1 << shift) else {
        return format!("{bytes} B");
    };
    let number = bytes as f64 / (1_i64 << shift) as f64;
    format!("{number:.*} {unit}", usize::from(number < 10.0))
}

/// Formats a duration: `3 days`, `1 hour 30 minutes`, `20 seconds`.
pub fn duration(seconds: i64) -> String {
    let mut remaining = seconds;
    let mut parts = vec![];
    for (noun, length) in [("day", 86_400), ("hour", 3600), ("minute", 60), ("second", 1)] {
        if remaining / length != 0 {
            parts.push(counted(remaining / length, noun));
            remaining %= length;
        }
    }
    if parts.is_empty() { counted(0, "second") } else { parts.join(" ") }
}

/// Lists the first names and counts the rest: `a, b and 12 more`.
pub fn listed(names: &[String], limit: usize) -> String {
    let shown = names[..names.len().min(limit)].join(", ");
    match names.len().saturating_sub(limit) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

/// Quotes an argument of a printed command, if the shell would change it.
pub(crate) fn shell_word(text: &str) -> String {
    match text.chars().all(|it| it.is_ascii_alphanumeric() || "./-:_".contains(it)) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

/// The limit of an object's name in a message or a report. A Role's name can have a megabyte.
pub(crate) const MAX_NAME_BYTES: usize = 500;

/// Escapes control characters and the marks that change the direction of text.
pub(crate) fn printable(text: &str) -> String {
    let is_direction = |c| matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    if !text.contains(|c: char| c.is_control() || is_direction(c)) {
        return text.to_owned();
    }

    let escape = |c: char| {
        if c.is_control() || is_direction(c) {
            c.escape_default().to_string()
        } else {
            c.to_string()
        }
    };
    text.chars().map(escape).collect()
}

/// Prepares text for a status, an event or a log. It escapes the text, and cuts out its middle beyond
/// `limit` bytes, because a message ends with its advice.
pub(crate) fn displayed(text: &str, limit: usize) -> String {
    let text = printable(text);
    if text.len() <= limit {
        return text;
    }

    let half = limit.saturating_sub('…'.len_utf8()) / 2;
    format!(
        "{}…{}",
        &text[..text.floor_char_boundary(half)],
        &text[text.ceil_char_boundary(text.len() - half)..]
    )
}

/// Marks an argument of the plugin as an ID.
pub(crate) const ID_PREFIX: &str = "id/";

/// Names a Site in a printed command. A bare ID could be the name of another Site.
pub(crate) fn site_argument(id: &str) -> String {
    shell_word(&format!("{ID_PREFIX}{id}"))
}

/// Makes user-supplied text safe to embed in a message, and truncates it to `limit` characters.
/// Text that could be misread is quoted and escaped, for example if it contains line breaks,
/// control characters, bidirectional marks or commas.
pub fn quoted(text: &str, limit: usize) -> String {
    // Allow combining accents, which some systems store as separate characters.
    let is_plain = |c: char| {
        c.is_alphanumeric() || " -.&'+".contains(c) || ('\u{300}'..='\u{36f}').contains(&c)
    };
    let plain = text.chars().all(is_plain) && text.trim() == text && !text.is_empty();
    let (mut shown, mut length) = (String::new(), 0);
    for c in text.chars() {
        let piece = if is_plain(c) { c.to_string() } else { c.escape_debug().to_string() };
        length += piece.chars().count();
        if length > limit {
            shown.push('…');
            break;
        }
        shown += &piece;
    }
    if plain { shown } else { format!("\"{shown}\"") }
}

/// Decodes a UTF-8 or UTF-16 text file. UTF-16 is detected by its byte order mark, or by a zero in
/// the first two bytes. Invalid sequences become the replacement character.
pub fn text_of(bytes: &[u8]) -> String {
    let number: fn([u8; 2]) -> u16 = match bytes {
        [0xff, 0xfe, ..] | [_, 0, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] | [0, _, ..] => u16::from_be_bytes,
        _ => return String::from_utf8_lossy(bytes).trim_start_matches('\u{feff}').to_owned(),
    };
    let numbers: Vec<u16> = bytes.as_chunks().0.iter().copied().map(number).collect();
    String::from_utf16_lossy(&numbers).trim_start_matches('\u{feff}').to_owned()
}

/// Completes a text that ends with a request, such as "to undo that, run".
pub fn with_command(text: &str, command: Option<&str>) -> String {
    command.map_or_else(|| text.to_owned(), |it| format!("{text} `{it}`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pluralizes_nouns() {
        for (count, noun, expected) in [
            (1, "Site", "1 Site"),
            (0, "Site", "0 Sites"),
            (2, "App", "2 Apps"),
            (1, "entity", "1 entity"),
            (3, "entity", "3 entities"),
            (2, "day", "2 days"),
        ] {
            assert_eq!(counted(count, noun), expected);
        }
        assert_eq!(counted(2_usize, crate::kinds::TargetKind::Site), "2 Sites");
    }

    #[test]
    fn formats_durations() {
        for (seconds, expected) in [
            (259_200, "3 days"),
            (86_400, "1 day"),
            (5400, "1 hour 30 minutes"),
            (90_061, "1 day 1 hour 1 minute 1 second"),
            (20, "20 seconds"),
            (0, "0 seconds"),
        ] {
            assert_eq!(duration(seconds), expected);
        }
    }

    #[test]
    fn truncates_long_lists() {
        let names = ["a", "b", "c"].map(str::to_owned);
        assert_eq!(listed(&names, 3), "a, b, c");
        assert_eq!(listed(&names, 2), "a, b and 1 more");
        assert_eq!(listed(&[], 2), "");
    }

    #[test]
    fn escapes_and_truncates_user_text() {
        for (text, expected) in [
            ("South Gate Ltd", "South Gate Ltd"),
            ("Bäckerei O'Neill & Co.", "Bäckerei O'Neill & Co."),
            ("Mu\u{308}ller", "Mu\u{308}ller"),
            ("北風", "北風"),
            ("a (b), c", r#""a (b), c""#),
            ("a\r\nb", r#""a\r\nb""#),
            ("\u{202e}dtL", r#""\u{202e}dtL""#),
            ("a\u{7}", r#""a\u{7}""#),
            ("a ", r#""a ""#),
            ("", r#""""#),
            ("a \"b\"", r#""a \"b\"""#),
            ("abcdefghijklmnopqrstuvwxyz", "abcdefghijklmnopqrstuvwx…"),
            ("\u{202e}abcdefghijklmnopq", r#""\u{202e}abcdefghijklmnop…""#),
        ] {
            assert_eq!(quoted(text, 24), expected, "{text:?}");
        }
    }
}
