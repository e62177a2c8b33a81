//! Makes users' text safe for terminals and spreadsheets.

pub(crate) use crate::kinds::format::printable;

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
