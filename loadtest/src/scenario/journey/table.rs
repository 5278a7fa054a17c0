//! The users' CSV file, as spreadsheets save it. Every value stays text, and no error quotes one.
//!
//! The separator and the header are those that yield most of the journey's variables, so a title may precede the header.

use std::cmp::Reverse;

use csv_core::{ReadFieldResult, ReaderBuilder};
use serde::{Deserialize, Serialize};

use super::template::{names, normal_name};

/// The separators to try. Of those that fit equally well, the last is taken.
const SEPARATORS: [u8; 4] = *b"|\t;,";
/// The header is among this many rows.
const HEADER_ROWS_MAX: usize = 10;

/// One row for each user, with a value for each column.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Table {
    columns: Vec<String>,
    rows: Vec<Vec<String>>,
}

struct Row {
    line: u64,
    cells: Vec<String>,
    /// False if the file ended inside quotes.
    is_complete: bool,
}

impl Table {
    /// Parses `text`, whose lines end with `\n`, for the scenario file `scenario`.
    /// If that uses no column, the table is empty, because the first row may hold credentials instead of names.
    pub(crate) fn parse(text: &str, scenario: &str) -> Result<Table, String> {
        let (text, used) = (format!("{text}\n"), names(scenario));
        let candidates = SEPARATORS
            .into_iter()
            .flat_map(|separator| read_rows(&text, separator).take(HEADER_ROWS_MAX).map(move |row| (separator, row)));
        let fit = |row: &Row| used.iter().filter(|name| row.cells.iter().any(|it| normal_name(it) == **name)).count();
        let best = candidates.max_by_key(|(_, row)| (fit(row), Reverse(row.line), row.cells.len()));
        let (separator, header) = best.ok_or("the file is empty")?;
        if fit(&header) == 0 {
            return Ok(Table::default());
        }
        let mut columns: Vec<String> = header.cells.iter().map(|cell| normal_name(cell)).collect();
        while columns.pop_if(|name| name.is_empty()).is_some() {}
        if let Some(name) = used.iter().find(|name| columns.iter().filter(|column| column == name).count() > 1) {
            return Err(format!("line {}: two columns have the name `{name}`", header.line));
        }
        let needed = columns.iter().rposition(|name| used.contains(name)).map_or(0, |last| last + 1);
        // Spaces may be part of a password, unless the header shows that they follow each separator.
        let is_padded = columns.len() > 1 && header.cells[1..columns.len()].iter().all(|cell| cell.starts_with(' '));
        let rows = read_rows(&text, separator).filter(|row| row.line > header.line && row.cells != header.cells);
        let rows = rows.map(|row| row.values(needed, columns.len(), is_padded)).collect::<Result<Vec<_>, _>>()?;
        if rows.is_empty() { Err("no user follows the header".to_owned()) } else { Ok(Table { columns, rows }) }
    }

    /// The normal names of the columns.
    pub(crate) fn columns(&self) -> &[String] {
        &self.columns
    }

    /// The name of a column in which a value begins or ends with white space.
    pub(crate) fn column_with_spaces(&self) -> Option<&str> {
        let mut cells = self.rows.iter().flat_map(|row| self.columns.iter().zip(row));
        cells.find(|(_, value)| value.trim().len() < value.len()).map(|(name, _)| name.as_str())
    }

    pub(crate) fn row_count(&self) -> usize {
        self.rows.len()
    }

    /// The values of a user. After the last row, the rows are used again.
    pub(crate) fn row(&self, user: u32) -> &[String] {
        (user as usize).checked_rem(self.rows.len()).map_or(&[], |row| &self.rows[row])
    }
}

impl Row {
    /// The values of the first `columns` cells, of which `needed` must exist.
    fn values(self, needed: usize, columns: usize, trims: bool) -> Result<Vec<String>, String> {
        let Row { line, cells, is_complete } = self;
        if !is_complete {
            return Err(format!("line {line}: a quote is not closed"));
        }
        if cells.len() < needed || cells.iter().skip(columns).any(|cell| !cell.trim().is_empty()) {
            return Err(format!("line {line}: the header has {columns} columns, and this row has {}", cells.len()));
        }
        Ok(cells.iter().take(columns).map(|cell| if trims { cell.trim() } else { cell }.to_owned()).collect())
    }
}

/// The rows that are not blank. `text` ends with a line break.
fn read_rows(text: &str, separator: u8) -> impl Iterator<Item = Row> {
    let mut reader = ReaderBuilder::new().delimiter(separator).build();
    let (mut rest, mut cell) = (text.as_bytes(), vec![0; text.len()]);
    let rows = std::iter::from_fn(move || {
        let blank = rest.iter().position(|byte| *byte != b'\n')?;
        let mut row = Row { line: reader.line() + blank as u64, cells: Vec::new(), is_complete: false };
        while !row.is_complete && !rest.is_empty() {
            let (result, read, written) = reader.read_field(rest, &mut cell);
            rest = &rest[read..];
            row.cells.push(String::from_utf8_lossy(&cell[..written]).into_owned());
            row.is_complete = result == ReadFieldResult::Field { record_end: true };
        }
        Some(row)
    });
    rows.filter(|row| row.cells.iter().any(|cell| !cell.trim().is_empty()))
}
