//! Writes rows as comma-separated values (RFC 4180, lines end in LF), with times in RFC 3339 and prices as decimals.

use super::super::output::Failure;
use super::super::time::Utc;
use super::table::{Cell, ColumnType, Table, TableWriter};
use super::{NewFile, Written};
use lockstep_runtime::notation::Price;
use std::io::{self, Write};

pub struct CsvWriter {
    file: NewFile,
    table: Table,
    count: u64,
    /// Text of the cell that is being written.
    text: Vec<u8>,
}

impl CsvWriter {
    pub fn new(file: NewFile, table: Table) -> Result<Self, Failure> {
        let mut writer = Self {
            file,
            table,
            count: 0,
            text: Vec::new(),
        };
        let names: Vec<&str> = table.columns().iter().map(|column| column.name).collect();
        let written = writeln!(writer.file.out, "{}", names.join(","));
        written.map_err(|error| writer.file.failed(&error))?;
        Ok(writer)
    }

    fn write(&mut self, cells: &[Cell<'_>]) -> io::Result<()> {
        let out = &mut self.file.out;
        for (place, (cell, column)) in cells.iter().zip(self.table.columns()).enumerate() {
            if place > 0 {
                out.write_all(b",")?;
            }
            match (cell, column.holds) {
                (Cell::Number(number), ColumnType::Price) => write!(out, "{}", Price(*number))?,
                (Cell::Number(number), ColumnType::Time) => write!(out, "{}", Utc(*number))?,
                (Cell::Number(number), _) => write!(out, "{number}")?,
                (text, _) => {
                    self.text.clear();
                    text.put(&mut self.text);
                    write_quoted(&self.text, out)?;
                }
            }
        }
        out.write_all(b"\n")
    }
}

/// Writes text, in quotes if a reader could otherwise misunderstand it.
fn write_quoted(text: &[u8], out: &mut impl Write) -> io::Result<()> {
    if !text.iter().any(|byte| b",\"\n\r".contains(byte)) {
        return out.write_all(text);
    }
    out.write_all(b"\"")?;
    for (place, part) in text.split(|byte| *byte == b'"').enumerate() {
        if place > 0 {
            out.write_all(b"\"\"")?;
        }
        out.write_all(part)?;
    }
    out.write_all(b"\"")
}

impl TableWriter for CsvWriter {
    fn row(&mut self, cells: &[Cell<'_>]) -> Result<(), Failure> {
        debug_assert_eq!(cells.len(), self.table.columns().len());
        self.count += 1;
        self.write(cells).map_err(|error| self.file.failed(&error))
    }

    fn finish(self: Box<Self>) -> Result<Written, Failure> {
        let (path, bytes) = self.file.finish()?;
        Ok(Written {
            what: self.table.name(),
            path,
            bytes,
            count: self.count,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::write_quoted;

    #[test]
    fn text_that_could_mislead_is_quoted() {
        for (text, written) in [
            ("AAPL", "AAPL"),
            ("a,b", "\"a,b\""),
            ("say \"x\"", "\"say \"\"x\"\"\""),
        ] {
            let mut out = Vec::new();
            write_quoted(text.as_bytes(), &mut out).unwrap();
            assert_eq!(String::from_utf8(out).unwrap(), written);
        }
    }
}
