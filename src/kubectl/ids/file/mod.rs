//! Reads IDs from a list, a delimited table or a workbook. Every row is used, reported as skipped,
//! or makes the file an error. Pure.

mod column;
mod table;
mod text;
mod workbook;

use std::collections::{HashMap, HashSet};

use self::column::Column;
pub use self::table::MAX_BYTES;
use self::table::{MAX_CELL_WIDTH, MAX_LISTED, Row, Table, is_error_value, normalized, too_large};
use crate::kinds::TargetKind;
use crate::kinds::format::{counted, listed, quoted};

/// The number of digits that a spreadsheet keeps of a number.
const DIGITS: usize = 15;

#[derive(Debug, PartialEq, Eq)]
pub struct Found {
    /// Each ID once, in the order of the file.
    pub ids: Vec<String>,
    /// What was skipped. The last remark names the column and the number of rows used.
    pub remarks: Vec<String>,
}

/// A file that is within the size limits.
#[derive(Debug)]
pub struct File(Content);

#[derive(Debug)]
enum Content {
    Text(String),
    Sheet(Table),
}

impl File {
    /// Recognizes the format by the content, because standard input has no file name.
    pub fn open(bytes: &[u8], sheet: Option<&str>) -> Result<Self, String> {
        if bytes.len() > MAX_BYTES {
            return Err(too_large("16 MiB"));
        }
        let content = match (bytes, sheet) {
            ([b'P', b'K', 3, 4, ..], _) => Content::Sheet(workbook::table(bytes, sheet)?),
            ([0xd0, 0xcf, 0x11, 0xe0, ..], _) => {
                return Err("this is an .xls or password-protected workbook. Save it as .xlsx without a password, or as CSV".to_owned());
            }
            (_, Some(_)) => return Err("this is not an .xlsx workbook. Omit --sheet".to_owned()),
            (_, None) => Content::Text(text::decode(bytes)?),
        };
        Ok(Self(content))
    }

    /// Returns the IDs. `known` contains the cluster's IDs of this kind. `wanted` is a heading or a
    /// one-based column number.
    pub fn ids(
        self,
        kind: TargetKind,
        wanted: Option<&str>,
        known: &HashSet<String>,
    ) -> Result<Found, String> {
        let Table { rows, mut remarks } = match self.0 {
            Content::Text(content) => text::table(&content, known)?,
            Content::Sheet(table) => table,
        };
        let is_list = |row: &Row| {
            row.width.is_some()
                && row.cells.len() > 1
                && row.cells.values().all(|cell| known.contains(cell))
        };
        let (cells, source) = match &rows[..] {
            [] => return Ok(Found { ids: vec![], remarks }),
            [row] if wanted.is_none() && is_list(row) => {
                let cells = row.cells.values().map(|cell| (row.line, cell.as_str()));
                (cells.collect(), "every column of 1 row".to_owned())
            }
            _ => {
                let column = column::find(&rows, wanted, known)?;
                let cells = column_cells(&rows, &column, known, &mut remarks)?;
                let heading = column.header.and_then(|at| rows[at].cells.get(&column.index));
                let name =
                    heading.map_or_else(|| "no heading".to_owned(), |h| quoted(h, MAX_CELL_WIDTH));
                let source = format!("column {} ({name})", column.index + 1);
                // If no value is an ID of this kind, the operator's refusal says what each one is.
                let matches = cells.iter().any(|(_, cell)| known.contains(*cell));
                if wanted.is_none() && matches && heading.is_some_and(|h| names_other_kind(h, kind))
                {
                    return Err(format!(
                        "the heading of {source} suggests that it does not contain {kind} IDs. \
                         Check the kind, or choose the column with --column"
                    ));
                }
                let source = format!("{source} of {}", counted(cells.len(), "row"));
                (cells, source)
            }
        };
        let ids = validate_ids(&cells, known, &mut remarks)?;
        remarks.push(format!("read {} from {source}", counted(ids.len(), "ID")));
        Ok(Found { ids, remarks })
    }
}

fn names_other_kind(heading: &str, kind: TargetKind) -> bool {
    normalized(heading).starts_with(match kind {
        TargetKind::Site => "app",
        TargetKind::App => "site",
    })
}

/// Returns the line and the ID cell of every row of data.
fn column_cells<'a>(
    rows: &'a [Row],
    column: &Column,
    known: &HashSet<String>,
    remarks: &mut Vec<String>,
) -> Result<Vec<(u64, &'a str)>, String> {
    let (above, data) = rows.split_at(column.start);
    let describe = |row: &Row| {
        let cell = row.cells.get(&column.index).map_or(row.first(), String::as_str);
        format!("line {} is a heading: {}", row.line, quoted(cell, MAX_CELL_WIDTH))
    };
    if !above.is_empty() {
        remarks.push(listed(&above.iter().map(describe).collect::<Vec<_>>(), MAX_LISTED));
    }
    let reference = column.header.map(|at| &rows[at]).or(data.first());
    let is_table = rows.iter().any(|row| row.cells.len() > 1);
    let width = reference.and_then(|row| row.width).filter(|_| is_table);
    let (mut cells, mut empty, mut ragged, mut shifted) = (vec![], vec![], vec![], vec![]);
    for row in data {
        let Some(cell) = row.cells.get(&column.index) else {
            empty.push(row.line.to_string());
            continue;
        };
        cells.push((row.line, cell.as_str()));
        let Some(width) = width else { continue };
        let is_long = row.cells.keys().any(|index| *index >= width);
        if is_long || row.width.is_some_and(|own| own < width) {
            let has_other_id =
                row.cells.values().any(|other| other != cell && known.contains(other));
            let may_be_shifted = has_other_id || is_long && column.index > 0;
            let lines = if may_be_shifted { &mut shifted } else { &mut ragged };
            lines.push(row.line.to_string());
        }
    }
    if !empty.is_empty() {
        return Err(format!(
            "column {} is empty on line {}. Add the ID or remove the row",
            column.index + 1,
            listed(&empty, MAX_LISTED)
        ));
    }
    if !shifted.is_empty() {
        return Err(format!(
            "the number of cells differs on line {}, so the ID may be in another column. Add missing cells, and quote cells that contain the separator",
            listed(&shifted, MAX_LISTED)
        ));
    }
    if !ragged.is_empty() {
        remarks
            .push(format!("the number of cells differs on line {}", listed(&ragged, MAX_LISTED)));
    }
    if let Some((line, first)) = cells.first()
        && column.header.is_none()
        && !known.contains(*first)
        && first.chars().all(char::is_alphabetic)
    {
        let first = quoted(first, MAX_CELL_WIDTH);
        remarks.push(format!(
            "line {line} is read as an ID. If it is a heading, pass --column {first}"
        ));
    }
    Ok(cells)
}

/// Returns each ID once, or an error for the cells that cannot be the intended ID.
fn validate_ids(
    cells: &[(u64, &str)],
    known: &HashSet<String>,
    remarks: &mut Vec<String>,
) -> Result<Vec<String>, String> {
    let padded = known.iter().filter(|id| id.starts_with('0') && is_number(id));
    let padded: HashMap<&str, &str> =
        padded.map(|id| (id.trim_start_matches('0'), id.as_str())).collect();
    let (mut ids, mut seen, mut repeated, mut invalid) = (vec![], HashSet::new(), vec![], vec![]);
    for &(line, id) in cells {
        if let Some(why) = problem(id, known, &padded) {
            invalid.push(format!("line {line}: {why}"));
        } else if seen.insert(id) {
            ids.push(id.to_owned());
        } else {
            repeated.push(format!("{} (line {line})", quoted(id, MAX_CELL_WIDTH)));
        }
    }
    if !invalid.is_empty() {
        return Err(listed(&invalid, MAX_LISTED));
    }
    if !repeated.is_empty() {
        let count = counted(repeated.len(), "duplicate");
        remarks.push(format!("skipped {count}: {}", listed(&repeated, MAX_LISTED)));
    }
    Ok(ids)
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Explains why a cell is not an ID, or not the intended one. `padded` maps the unpadded value of
/// each known ID with leading zeros to that ID.
fn problem(id: &str, known: &HashSet<String>, padded: &HashMap<&str, &str>) -> Option<String> {
    let shown = quoted(id, MAX_CELL_WIDTH);
    let fix = "Format the column as text, enter the IDs again and save the file";
    if let Some(other) = padded.get(id) {
        let relation =
            if known.contains(id) { "is ambiguous with" } else { "does not exist but resembles" };
        return Some(format!(
            "{id} {relation} {other}, because spreadsheets remove leading zeros. {fix}"
        ));
    }
    if known.contains(id) {
        return None;
    }
    if is_number(id) && id.len() > DIGITS && id[DIGITS..].bytes().all(|byte| byte == b'0') {
        return Some(format!(
            "{shown} looks like a long number that a spreadsheet has rounded. {fix}"
        ));
    }
    if let Some(whole) = id.strip_suffix(".0").filter(|whole| known.contains(*whole)) {
        return Some(format!(
            "{id} does not exist, and is probably {whole} saved as a number. {fix}"
        ));
    }
    let has_exponent = id.split_once(['E', 'e']).is_some_and(|(number, power)| {
        is_number(&number.replace(['.', ','], ""))
            && is_number(power.trim_start_matches(['+', '-']))
    });
    if has_exponent && id.contains(['+', '.', ',']) {
        return Some(format!(
            "{shown} looks like a long number that a spreadsheet has converted to scientific \
             notation. {fix}"
        ));
    }
    if is_error_value(id) {
        return Some(format!("{shown} is a spreadsheet error. Enter the ID or remove the row"));
    }
    let printable = id.chars().all(|c| c.is_ascii_graphic());
    (!printable).then(|| {
        format!("{shown} is not an ID, because it has spaces or non-ASCII characters. Correct or remove it")
    })
}

#[cfg(test)]
mod tests;
