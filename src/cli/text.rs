//! Makes users' text safe for terminals and spreadsheets.

/// Escapes control characters and the marks that change the direction of text.
pub fn printable(text: &str) -> String {
    let is_direction = |c| matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let escape = |c: char| {
        if c.is_control() || is_direction(c) {
            c.escape_default().to_string()
        } else {
            c.to_string()
        }
    };
    text.chars().map(escape).collect()
}

/// Returns a CSV cell that no spreadsheet evaluates. An apostrophe precedes anything that could start
/// a formula, also after `;`, at which spreadsheets in many locales split a line.
pub fn cell(text: &str) -> String {
    let starts_formula = |part: &str| {
        part.trim_start_matches(|c: char| c.is_whitespace() || c == '"')
            .starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠'])
    };
    let guard =
        |part: &str| if starts_formula(part) { format!("'{part}") } else { part.to_owned() };
    printable(text).split(';').map(guard).collect::<Vec<_>>().join(";")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_are_text() {
        for (text, expected) in [
            ("Bäckerei Müller", "Bäckerei Müller"),
            ("ann@acme.example", "ann@acme.example"),
            ("=1+1", "'=1+1"),
            ("  @SUM(1,2)", "'  @SUM(1,2)"),
            ("+49 30 1234", "'+49 30 1234"),
            ("a;=cmd|x", "a;'=cmd|x"),
            ("\t=1\n=2", "\\t=1\\n=2"),
            ("a\u{1b}[2J\u{202e}", "a\\u{1b}[2J\\u{202e}"),
        ] {
            assert_eq!(cell(text), expected);
        }
    }
}
