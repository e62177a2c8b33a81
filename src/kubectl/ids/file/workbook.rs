//! Reads one worksheet of an `.xlsx` workbook.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io::{Cursor, Read as _};

use calamine::{Data, DataRef, Reader as _, Sheet, SheetType, SheetVisible, Xlsx};
use regex::bytes::Regex;
use zip::ZipArchive;

use super::table::{
    MAX_BYTES, MAX_CELL_WIDTH, MAX_CELLS, MAX_LINES, Row, Table, too_large, trimmed,
};
use crate::kinds::format::{counted, listed, quoted};

const MAX_PARTS: usize = 1000;
const MAX_SHEETS: usize = 50;
/// A parsed style takes far more memory than its XML.
const MAX_STYLE_BYTES: usize = 2 * 1024 * 1024;
/// A spreadsheet keeps 15 digits of a number.
const MAX_EXACT: f64 = 1e15;
/// A hidden row that has cells. The library does not report which rows are hidden.
const HIDDEN_ROW: &str =
    r#"(?-u)<(\w+:)?row\s([^>]*\s)?hidden\s*=\s*["'](1|true)["']([^>]*[^>/])?>\s*<(\w+:)?c[\s>]"#;

type Workbook<'a> = Xlsx<Cursor<&'a [u8]>>;

/// Reads the sheet with this name, or else the only visible sheet that has data.
pub fn table(bytes: &[u8], wanted: Option<&str>) -> Result<Table, String> {
    check_package(bytes)?;
    let mut workbook: Workbook<'_> = Xlsx::new(Cursor::new(bytes)).map_err(unreadable)?;
    let mut sheets = workbook.sheets_metadata().to_vec();
    sheets.retain(|sheet| sheet.typ == SheetType::WorkSheet);
    if sheets.len() > MAX_SHEETS {
        return Err(too_large(&counted(MAX_SHEETS, "sheet")));
    }
    let mut filled: Vec<Sheet> = vec![];
    for sheet in sheets {
        if has_data(&mut workbook, &sheet.name)? {
            filled.push(sheet);
        }
    }
    if filled.is_empty() {
        return Ok(Table::default());
    }
    let (chosen, others): (Vec<&Sheet>, Vec<&Sheet>) =
        filled.iter().partition(|sheet| match wanted {
            Some(wanted) => sheet.name.to_lowercase() == wanted.to_lowercase(),
            None => sheet.visible == SheetVisible::Visible,
        });
    let names = |sheets: &[&Sheet]| {
        let names: Vec<String> =
            sheets.iter().map(|sheet| quoted(&sheet.name, MAX_CELL_WIDTH)).collect();
        listed(&names, MAX_SHEETS)
    };
    let [sheet] = chosen[..] else {
        let all: Vec<&Sheet> = filled.iter().collect();
        return Err(format!("cannot choose a sheet. Pass --sheet with one of: {}", names(&all)));
    };
    let mut remark = format!("reading sheet {}", quoted(&sheet.name, MAX_CELL_WIDTH));
    if !others.is_empty() {
        remark += &format!(", skipping {}", names(&others));
    }
    Ok(Table { rows: rows(&mut workbook, &sheet.name)?, remarks: vec![remark] })
}

fn unreadable(error: impl Display) -> String {
    let cause = quoted(&error.to_string(), 200);
    format!("cannot read the file as an .xlsx workbook ({cause}). Save it as .xlsx or CSV")
}

/// Unpacks every part before the library parses it, because the declared sizes can be false.
fn check_package(bytes: &[u8]) -> Result<(), String> {
    let mut package = ZipArchive::new(Cursor::new(bytes)).map_err(unreadable)?;
    if package.len() > MAX_PARTS {
        return Err(too_large(&counted(MAX_PARTS, "part")));
    }
    let hidden_row = Regex::new(HIDDEN_ROW).expect("the pattern is valid");
    let (mut remaining, mut content) = (MAX_BYTES, vec![]);
    for index in 0..package.len() {
        let part = package.by_index(index).map_err(unreadable)?;
        let is_styles = part.name().is_ok_and(|name| name.to_lowercase().contains("styles"));
        content.clear();
        part.take(remaining as u64 + 1).read_to_end(&mut content).map_err(unreadable)?;
        remaining = remaining
            .checked_sub(content.len())
            .ok_or_else(|| too_large("16 MiB when unpacked"))?;
        if is_styles && content.len() > MAX_STYLE_BYTES {
            return Err(too_large("2 MiB of cell styles"));
        }
        // Using these rows would delete what a filter excludes, and skipping them would drop rows.
        if hidden_row.is_match(&content) {
            return Err("the workbook has hidden or filtered rows. Unhide them, or copy the rows that you want into a new workbook".to_owned());
        }
    }
    Ok(())
}

fn has_data(workbook: &mut Workbook<'_>, sheet: &str) -> Result<bool, String> {
    let mut cells = workbook.worksheet_cells_reader(sheet).map_err(unreadable)?;
    while let Some(cell) = cells.next_cell_with_formula_metadata().map_err(unreadable)? {
        if !text(cell.value, cell.formula.is_some()).is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Streams the cells. A dense range would allocate every cell between two distant ones.
fn rows(workbook: &mut Workbook<'_>, sheet: &str) -> Result<Vec<Row>, String> {
    let mut cells = workbook.worksheet_cells_reader(sheet).map_err(unreadable)?;
    let mut rows: BTreeMap<u32, BTreeMap<usize, String>> = BTreeMap::new();
    let (mut count, mut size) = (0, 0);
    while let Some(cell) = cells.next_cell_with_formula_metadata().map_err(unreadable)? {
        let (row, column) = cell.pos;
        let value = text(cell.value, cell.formula.is_some());
        // Many cells can refer to one long shared string.
        size += value.len();
        let value = trimmed(&value);
        if !value.is_empty() {
            count += 1;
            rows.entry(row).or_default().insert(column as usize, value.to_owned());
        }
        if rows.len() > MAX_LINES {
            return Err(too_large(&counted(MAX_LINES, "row")));
        }
        if count > MAX_CELLS {
            return Err(too_large(&counted(MAX_CELLS, "cell")));
        }
        if size > MAX_BYTES {
            return Err(too_large("16 MiB of text"));
        }
    }
    let rows = rows.into_iter();
    Ok(rows.map(|(row, cells)| Row { line: u64::from(row) + 1, cells, width: None }).collect())
}

/// Returns the text of a cell. A value that could be mistaken for an ID becomes text that the ID
/// check refuses.
fn text(value: DataRef<'_>, has_formula: bool) -> String {
    match value {
        DataRef::Empty if has_formula => "(a formula without a saved result)".to_owned(),
        // A date is stored as a number of days.
        DataRef::DateTime(_) => "(a date)".to_owned(),
        DataRef::Float(number) if number.abs() >= MAX_EXACT => {
            format!("{number:E}").replace('E', "E+")
        }
        other => Data::from(other).to_string(),
    }
}
