//! Finds the ID column of a table and the row where its data starts.
//!
//! Only `--column` or a heading selects a column. Known IDs are used to reject an ambiguous file,
//! never to choose between columns.

use std::collections::{BTreeSet, HashSet};

use super::table::{MAX_CELL_WIDTH, Row, is_id_heading, normalized};
use crate::kinds::format::{listed, quoted};

/// Headings that are unambiguous only above a single column.
const LIST_HEADINGS: [&str; 4] = ["site", "sites", "app", "apps"];
const MAX_NAMED_COLUMNS: usize = 12;

pub struct Column {
    /// The zero-based index of the column.
    pub index: usize,
    /// The position of the row with the headings.
    pub header: Option<usize>,
    /// The position of the first row of data. The rows before it are titles and headings.
    pub start: usize,
}

/// Finds the ID column. `wanted` is a heading or a one-based column number.
pub fn find(rows: &[Row], wanted: Option<&str>, known: &HashSet<String>) -> Result<Column, String> {
    let used: BTreeSet<usize> = rows.iter().flat_map(|row| row.cells.keys().copied()).collect();
    let is_list = used.len() == 1;
    let is_heading = |cell: &str| {
        let names_list = is_list && LIST_HEADINGS.contains(&cell.to_lowercase().as_str());
        (is_id_heading(cell) || names_list) && !known.contains(cell)
    };
    let with_column_hint = |problem: &str| {
        format!("{problem}. Choose the ID column with --column: {}", describe_columns(rows))
    };
    let number = wanted.and_then(|wanted| wanted.trim().parse::<usize>().ok()?.checked_sub(1));
    let (index, header) = match (number.filter(|index| used.contains(index)), wanted) {
        (Some(index), _) => {
            let header = header_row(rows, is_heading).map(|(position, _)| position);
            (index, header.or_else(|| untitled_header(rows, index, known)))
        }
        (None, Some(wanted)) => {
            let name = wanted.trim().to_lowercase();
            let shown = quoted(wanted, MAX_CELL_WIDTH);
            match header_row(rows, |cell| cell.to_lowercase() == name) {
                Some((position, columns)) if columns.len() == 1 => (columns[0], Some(position)),
                Some(_) => {
                    return Err(with_column_hint(&format!(
                        "several columns have the heading {shown}"
                    )));
                }
                None => return Err(with_column_hint(&format!("there is no column {shown}"))),
            }
        }
        (None, None) => match (header_row(rows, is_heading), used.first()) {
            (Some((position, columns)), _) if columns.len() == 1 => (columns[0], Some(position)),
            (Some(_), _) => return Err(with_column_hint("several columns have an ID heading")),
            (None, Some(index)) if is_list => (*index, None),
            (None, _) => return Err(with_column_hint("no column has an ID heading")),
        },
    };
    let start = match header {
        Some(position) => position + 1,
        None => rows.iter().take_while(|row| is_title(row, known)).count(),
    };
    for (position, row) in rows[..start].iter().enumerate() {
        let is_header = header == Some(position);
        // With --column, another heading may equal an ID, such as a year.
        let cells =
            row.cells.iter().filter(|(at, _)| !is_header || wanted.is_none() || **at == index);
        let mut cells = cells.map(|(_, cell)| cell);
        if cells.any(|cell| known.contains(cell) || !is_header && contains_id(cell, known)) {
            return Err(format!(
                "line {} contains an ID, but would be skipped as a heading or title. Move it below the headings, or remove it",
                row.line
            ));
        }
    }
    Ok(Column { index, header, start })
}

/// Returns the first row with a matching cell, and the columns that match. A row with several cells
/// is preferred, because a title can look like a heading.
fn header_row(rows: &[Row], matches: impl Fn(&str) -> bool) -> Option<(usize, Vec<usize>)> {
    let candidates = rows.iter().enumerate().filter_map(|(position, row)| {
        let columns = row.cells.iter().filter(|(_, cell)| matches(cell)).map(|(index, _)| *index);
        let columns: Vec<usize> = columns.collect();
        (!columns.is_empty()).then_some((position, columns))
    });
    candidates.min_by_key(|(position, _)| (rows[*position].cells.len() == 1, *position))
}

/// Finds the headings of a table that has no ID heading. They contain no digits, and every value
/// below them in the ID column does.
fn untitled_header(rows: &[Row], index: usize, known: &HashSet<String>) -> Option<usize> {
    let has_digit = |cell: &String| cell.contains(|c: char| c.is_ascii_digit());
    let position = rows.iter().position(|row| row.cells.len() > 1)?;
    let is_text = rows[position].cells.values().all(|c| !has_digit(c) && !known.contains(c));
    let below = &rows[position + 1..];
    let differs = below.iter().filter_map(|row| row.cells.get(&index)).all(has_digit);
    (is_text && differs && !below.is_empty()).then_some(position)
}

/// Whether a word of the text is a known ID. A number inside a title, such as a year, does not count.
fn contains_id(text: &str, known: &HashSet<String>) -> bool {
    let words = text.split(|c: char| c.is_whitespace() || ",;|:()\"".contains(c));
    let mut words = words.filter(|word| !word.is_empty()).enumerate();
    words.any(|(at, word)| known.contains(word) && (at == 0 || word.parse::<u16>().is_err()))
}

/// Whether a row above data without headings is clearly a title, such as `Ended in March` or
/// `Contracts:`. Anything else could be a mistyped ID or a tenant's name.
fn is_title(row: &Row, known: &HashSet<String>) -> bool {
    let text = row.first();
    let words: Vec<&str> = text.split_whitespace().collect();
    let is_sentence = words.len() >= 3
        && text.starts_with(char::is_uppercase)
        && words.iter().any(|word| word.chars().all(char::is_lowercase));
    let looks_like_id = |word: &&str| {
        word.contains(char::is_alphabetic) && word.contains(|c: char| c.is_ascii_digit())
    };
    if row.cells.len() > 1 || !(is_sentence || text.ends_with(':')) {
        return false;
    }
    // `Site 4714 is closed` names site-4714.
    let pairs: HashSet<String> = words.windows(2).map(|pair| normalized(&pair.concat())).collect();
    !words.iter().any(looks_like_id) && !known.iter().any(|id| pairs.contains(&normalized(id)))
}

/// Lists the columns by the first of the fullest rows, because a title has only one cell.
fn describe_columns(rows: &[Row]) -> String {
    let fullest = rows.iter().max_by_key(|row| (row.cells.len(), std::cmp::Reverse(row.line)));
    let cells = fullest.into_iter().flat_map(|row| &row.cells);
    let names: Vec<String> = cells
        .map(|(index, cell)| format!("{} {}", index + 1, quoted(cell, MAX_CELL_WIDTH)))
        .collect();
    listed(&names, MAX_NAMED_COLUMNS)
}
