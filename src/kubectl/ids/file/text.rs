//! Reads a list or a delimited table from text.

use std::collections::HashSet;

use super::table::{
    MAX_CELLS, MAX_LINES, MAX_LISTED, Row, Table, is_error_value, is_id_heading, too_large, trimmed,
};
use crate::kinds::format::{counted, listed, text_of};

/// Column separators, in order of preference.
const DELIMITERS: [u8; 4] = *b"\t;,|";
/// Reads each line as one cell.
const NO_DELIMITER: u8 = 0;

/// Decodes a file and checks its size, without parsing it.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    let mut text = text_of(bytes);
    let is_separator = |byte: &u8| DELIMITERS.contains(byte) || *byte == NO_DELIMITER;
    let is_line_end = |byte: &u8| matches!(byte, b'\r' | b'\n');
    // Spreadsheets can export thousands of empty rows after the data.
    let last = text.bytes().rposition(|b| !is_separator(&b) && !is_line_end(&b)).unwrap_or(0);
    if let Some(end) = text.as_bytes()[last..].iter().position(is_line_end) {
        text.truncate(last + end);
    }
    for end in ['\n', '\r'] {
        if text.matches(end).nth(MAX_LINES - 1).is_some() {
            return Err(too_large(&counted(MAX_LINES, "line")));
        }
    }
    if text.bytes().filter(is_separator).nth(MAX_CELLS).is_some() {
        return Err(too_large(&counted(MAX_CELLS, "cell")));
    }
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

/// Splits the text with the best-matching delimiter, and removes comments.
pub fn table(text: &str, known: &HashSet<String>) -> Result<Table, String> {
    // Strip Excel's `sep=;` line. Keep its line break, so that line numbers stay correct.
    let (declared, text) = match text.strip_prefix("sep=").and_then(|rest| rest.find('\n')) {
        Some(1) => (Some(text.as_bytes()[4]), &text[5..]),
        _ => (None, text),
    };
    let is_comment = |cell: &str| {
        let marked = cell.starts_with('#') || cell.starts_with("```");
        marked && !known.contains(cell) && !is_error_value(cell)
    };
    let mut best = split(text, NO_DELIMITER, known);
    // An ID can contain a delimiter.
    if !best.rows.iter().all(|row| known.contains(row.first())) {
        let mut best_score = 0;
        for delimiter in DELIMITERS.into_iter().filter(|d| declared.is_none_or(|one| one == *d)) {
            let candidate = split(text, delimiter, known);
            let score = score(&candidate.rows, is_comment);
            if score > best_score {
                (best, best_score) = (candidate, score);
            }
        }
    }
    let Split { rows, multiline, error } = best;
    if let Some(error) = error {
        return Err(error);
    }
    // In a table, a row with several cells is data even if it starts with `#`.
    let (comments, rows): (Vec<Row>, Vec<Row>) = rows.into_iter().partition(|row| {
        row.cells.len() == 1 && row.cells.get(&0).is_some_and(|cell| is_comment(cell))
    });
    let mut remarks = vec![];
    if !comments.is_empty() {
        let lines: Vec<String> = comments.iter().map(|row| row.line.to_string()).collect();
        let count = counted(lines.len(), "comment");
        remarks.push(format!("skipped {count} on line {}", listed(&lines, MAX_LISTED)));
    }
    if !multiline.is_empty() {
        let lines = listed(&multiline, MAX_LISTED);
        remarks.push(format!("a quoted cell spans several lines, starting on line {lines}"));
    }
    Ok(Table { rows, remarks })
}

/// Counts the rows that a delimiter splits. Returns 0 if the text is a list in which a few lines
/// contain the delimiter.
fn score(rows: &[Row], is_comment: impl Fn(&str) -> bool) -> usize {
    let is_split = |row: &Row| row.width.is_some_and(|width| width > 1);
    let mut counting: Vec<&Row> = rows.iter().filter(|row| !is_comment(row.first())).collect();
    if counting.is_empty() {
        counting = rows.iter().collect();
    }
    let split = counting.iter().filter(|row| is_split(row)).count();
    let is_header = |row: &Row| row.cells.len() > 1 && row.cells.values().any(|c| is_id_heading(c));
    if rows.iter().any(is_header) {
        split + 1
    } else if split * 2 > counting.len() {
        split
    } else {
        0
    }
}

#[derive(Default)]
struct Split {
    rows: Vec<Row>,
    /// The first line of each row that spans several lines.
    multiline: Vec<String>,
    /// The first problem. It only matters if this delimiter is chosen.
    error: Option<String>,
}

fn split(text: &str, delimiter: u8, known: &HashSet<String>) -> Split {
    let mut reader = csv::ReaderBuilder::new()
        .has_headers(false)
        .flexible(true)
        .delimiter(delimiter)
        .from_reader(text.as_bytes());
    let (mut result, mut record) = (Split::default(), csv::StringRecord::new());
    let (mut start, mut next_line) = (0_usize, 1_u64);
    loop {
        match reader.read_record(&mut record) {
            Ok(true) => {}
            Ok(false) => return result,
            Err(error) => return Split { error: Some(error.to_string()), ..result },
        }
        let end = reader.position().byte() as usize;
        let raw = text.get(start..end).unwrap_or_default();
        // The reader's own line numbers point at the empty lines before a record.
        let line = next_line + raw.bytes().take_while(|byte| *byte == b'\n').count() as u64;
        (start, next_line) = (end, next_line + raw.matches('\n').count() as u64);
        let mut multiline = record.iter().filter(|cell| cell.contains('\n')).peekable();
        if multiline.peek().is_some() {
            result.multiline.push(line.to_string());
        }
        if result.error.is_none() && multiline.any(|cell| hides_rows(cell, raw, delimiter, known)) {
            result.error = Some(format!(
                "line {line} opens a quote that includes the following rows. Close or remove the quote"
            ));
        }
        let cells = record.iter().map(trimmed).enumerate().filter(|(_, cell)| !cell.is_empty());
        let cells = cells.map(|(column, cell)| (column, cell.to_owned())).collect();
        let row = Row { line, cells, width: Some(record.len()) };
        if !row.cells.is_empty() {
            result.rows.push(row);
        }
    }
}

/// Whether a cell with line breaks comes from a stray quote. The CSV reader accepts those.
fn hides_rows(cell: &str, raw: &str, delimiter: u8, known: &HashSet<String>) -> bool {
    let delimiter = char::from(delimiter);
    let is_closed = raw.contains(&format!("\"{}\"", cell.replace('"', "\"\"")));
    let is_row = |line: &str| {
        line.contains(delimiter) && line.split(delimiter).any(|part| known.contains(trimmed(part)))
    };
    !is_closed || cell.lines().skip(1).any(is_row)
}
