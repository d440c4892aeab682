//! Writes rows as comma-separated values (RFC 4180, lines end in LF), with times in RFC 3339 and the decimal
//! places of each row's instrument.

use super::table::{Cell, ColumnType, Table, TableWriter};
use super::{NewFile, Written};
use crate::print::fields::{Padded, put_spreadsheet_text};
use crate::print::output::Failure;
use lockstep_runtime::notation::utc::Utc;
use std::io::{self, Write};

pub struct CsvWriter {
    csv: csv::Writer<NewFile>,
    table: Table,
    count: u64,
    /// Text of the cell that is being written.
    text: Vec<u8>,
}

impl CsvWriter {
    pub fn new(file: NewFile, table: Table) -> Result<Self, Failure> {
        let mut csv = csv::Writer::from_writer(file);
        let written = csv.write_record(table.columns().iter().map(|column| column.name));
        written.map_err(|error| failure(&csv, error))?;
        Ok(Self { csv, table, count: 0, text: Vec::new() })
    }

    fn write(&mut self, cells: &[Cell<'_>]) -> csv::Result<()> {
        for (cell, column) in cells.iter().zip(self.table.columns()) {
            let text = &mut self.text;
            text.clear();
            match (cell, column.holds) {
                (Cell::Number(number), ColumnType::Time) => write!(text, "{}", Utc(*number))?,
                (Cell::Number(number), _) => write!(text, "{number}")?,
                (Cell::Wire(bytes), _) => put_spreadsheet_text(bytes.trim_ascii_spaces(), text),
                (Cell::ClientId(bytes), _) => put_spreadsheet_text(bytes, text),
                (cell, _) => cell.put(text),
            }
            self.csv.write_field(text)?;
        }
        // An empty record terminates the fields written so far.
        self.csv.write_record(None::<&[u8]>)
    }
}

/// Preserves the kind of an I/O error, because a full disk has its own exit code.
fn failure(csv: &csv::Writer<NewFile>, error: csv::Error) -> Failure {
    let file = csv.get_ref();
    match error.kind() {
        csv::ErrorKind::Io(error) => file.failed(error),
        _ => file.failed(&io::Error::other(error)),
    }
}

impl TableWriter for CsvWriter {
    fn row(&mut self, cells: &[Cell<'_>]) -> Result<(), Failure> {
        debug_assert_eq!(cells.len(), self.table.columns().len());
        self.count += 1;
        self.write(cells).map_err(|error| failure(&self.csv, error))
    }

    fn finish(self: Box<Self>) -> Result<Written, Failure> {
        let file = self.csv.into_inner().map_err(|unflushed| {
            let error = io::Error::new(unflushed.error().kind(), unflushed.to_string());
            unflushed.into_inner().get_ref().failed(&error)
        })?;
        let (path, bytes) = file.finish()?;
        Ok(Written { name: self.table.name(), path, bytes, count: self.count })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_only_ambiguous_text() {
        let directory = tempfile::tempdir().unwrap();
        let file = NewFile::create(directory.path(), "trades.csv").unwrap();
        let mut writer = Box::new(CsvWriter::new(file, Table::Trades).unwrap());
        let count = Table::Trades.columns().len();
        let texts = ["AAPL", "a,b", "say \"x\""].into_iter().chain(std::iter::repeat(""));
        let cells: Vec<_> = texts.take(count).map(Cell::Text).collect();
        writer.row(&cells).unwrap();
        let written = std::fs::read_to_string(writer.finish().unwrap().path).unwrap();
        let expected = format!("\nAAPL,\"a,b\",\"say \"\"x\"\"\"{}\n", ",".repeat(count - 3));
        assert!(written.ends_with(&expected), "{written}");
    }

    /// Regression: a client's id `=HYPERLINK(…)` ran as a formula in a spreadsheet (CSV injection).
    #[test]
    fn text_from_a_client_is_no_formula_and_stays_distinct() {
        let cases = [
            ("=1+1", r"\x3d1+1"),
            ("+1", r"\x2b1"),
            (" =1 1 ", r"\x20=1 1\x20"),
            ("-1", r"\x2d1"),
            ("@A1", r"\x40A1"),
            ("\t=1", r"\x09=1"),
            ("a;=1", r"a\x3b=1"),
            (r"\x3d1+1", r"\x5cx3d1+1"),
            ("order-1=@+", "order-1=@+"),
        ];
        let directory = tempfile::tempdir().unwrap();
        let file = NewFile::create(directory.path(), "trades.csv").unwrap();
        let mut writer = Box::new(CsvWriter::new(file, Table::Trades).unwrap());
        for (id, _) in cases {
            let mut cells = vec![Cell::Empty; Table::Trades.columns().len()];
            cells[0] = Cell::ClientId(id.as_bytes());
            writer.row(&cells).unwrap();
        }
        let written = std::fs::read_to_string(writer.finish().unwrap().path).unwrap();
        let cells = Vec::from_iter(written.lines().skip(1).map(|line| line.trim_end_matches(',')));
        assert_eq!(cells, cases.map(|(_, cell)| cell));
    }
}
