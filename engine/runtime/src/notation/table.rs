//! Text tables for all commands and benches: no borders, two spaces between columns, no trailing blanks.

use super::escaped;
use comfy_table::{CellAlignment, presets};
use std::fmt::{self, Display};

/// A table under construction. `Display` prints one line per row, each with a line end.
///
/// Clients choose some of the text, so every cell is escaped: it cannot control the terminal or break a row.
#[derive(Debug, Default)]
pub struct Table {
    header: Option<Vec<String>>,
    rows: Vec<Vec<String>>,
    aligns_numbers: bool,
}

impl Table {
    /// A table with a header row. `Table::default()` has none, which suits lists of names and values.
    pub fn new(header: impl IntoIterator<Item = impl Display>) -> Self {
        Self { header: Some(cells(header)), ..Self::default() }
    }

    /// Right-aligns each column that contains only numbers, `-` and empty cells.
    pub fn align_numbers(mut self) -> Self {
        self.aligns_numbers = true;
        self
    }

    /// Appends a row. It may have fewer cells than the header.
    pub fn row(&mut self, row: impl IntoIterator<Item = impl Display>) {
        self.rows.push(cells(row));
    }

    fn is_numeric(&self, column: usize) -> bool {
        let mut cells = self.rows.iter().filter_map(|row| row.get(column));
        cells.all(|cell| cell.bytes().all(|b| matches!(b, b'0'..=b'9' | b'.' | b'-')))
    }
}

impl<Row: IntoIterator<Item: Display>> Extend<Row> for Table {
    fn extend<I: IntoIterator<Item = Row>>(&mut self, rows: I) {
        self.rows.extend(rows.into_iter().map(cells));
    }
}

fn cells(row: impl IntoIterator<Item = impl Display>) -> Vec<String> {
    row.into_iter().map(|cell| escaped(&cell.to_string()).into_owned()).collect()
}

impl Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = comfy_table::Table::new();
        table.load_style(presets::NOTHING);
        table.add_rows(self.header.iter().chain(&self.rows));
        for (index, column) in table.column_iter_mut().enumerate() {
            column.set_padding((0, 2));
            if self.aligns_numbers && self.is_numeric(index) {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
        table.lines().try_for_each(|line| writeln!(f, "{}", line.trim_end()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aligns_columns_and_escapes_cells() {
        let mut table = Table::new(["id", "user", "state"]).align_numbers();
        table.row(["7", "a\nb", "up"]);
        table.row(["1000", "carol"]);
        let expected = "  id  user    state\n   7  a\\x0ab  up\n1000  carol\n";
        assert_eq!(table.to_string(), expected);
    }

    #[test]
    fn aligns_left_by_default() {
        let mut table = Table::default();
        assert_eq!(table.to_string(), "");
        table.row(["term", "1"]);
        table.row(["sequence", "250"]);
        assert_eq!(table.to_string(), "term      1\nsequence  250\n");
    }
}
