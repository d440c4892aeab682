//! Writes rows as Parquet: integers, decimals with four places, timestamps in ns UTC and UTF-8 text, compressed with
//! Snappy.
//!
//! It writes one row group at a time, column by column, so the memory that it needs does not grow with the log.

use super::super::output::Failure;
use super::table::{Cell, Column, ColumnType, Table, TableWriter};
use super::{NewFile, Partial, Written, io_failure};
use lockstep_runtime::fatal::ExitCode;
use parquet::basic::Compression;
use parquet::column::writer::ColumnWriter;
use parquet::data_type::ByteArray;
use parquet::errors::ParquetError;
use parquet::file::properties::WriterProperties;
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::parser::parse_message_type;
use std::fs::File;
use std::io::{self, BufWriter};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Number of rows in a group.
const GROUP_ROWS: usize = 1 << 16;

/// Highest value of a price column, with 18 digits. Only rejected orders have more.
const DECIMAL_MAX: u64 = 999_999_999_999_999_999;

/// The cells of one column that wait for their row group. They share their memory: with a few million separate texts,
/// the allocator needed nine tenths of an export's time.
enum Cells {
    Numbers(Vec<i64>),
    /// All texts one after the other, and the end of each.
    Texts(Vec<u8>, Vec<usize>),
}

struct WaitingColumn {
    cells: Cells,
    /// For each row: 1 if it has a cell, else 0.
    present: Vec<i16>,
}

impl WaitingColumn {
    fn new(column: &Column) -> Self {
        Self {
            cells: match column.holds {
                ColumnType::Text => Cells::Texts(Vec::new(), Vec::new()),
                _ => Cells::Numbers(Vec::new()),
            },
            present: Vec::new(),
        }
    }

    fn push(&mut self, cell: &Cell<'_>, holds: ColumnType) {
        self.present.push(i16::from(*cell != Cell::Empty));
        match (&mut self.cells, cell) {
            (_, Cell::Empty) => {}
            (Cells::Numbers(numbers), Cell::Number(number)) => numbers.push(match holds {
                ColumnType::Price => (*number).min(DECIMAL_MAX) as i64,
                // An unsigned value is stored as the signed value with the same bits.
                _ => *number as i64,
            }),
            (Cells::Texts(bytes, ends), text) => {
                text.put(bytes);
                ends.push(bytes.len());
            }
            (Cells::Numbers(_), _) => debug_assert!(false, "text in a column of numbers"),
        }
    }

    fn write(
        &mut self,
        writer: &mut ColumnWriter<'_>,
        column: &Column,
    ) -> Result<(), ParquetError> {
        let levels = column.optional.then_some(&self.present[..]);
        match (writer, &mut self.cells) {
            (ColumnWriter::Int64ColumnWriter(writer), Cells::Numbers(numbers)) => {
                writer.write_batch(numbers, levels, None)?;
                numbers.clear();
            }
            (ColumnWriter::ByteArrayColumnWriter(writer), Cells::Texts(bytes, ends)) => {
                // One piece of memory that all values share.
                let whole = ByteArray::from(std::mem::take(bytes));
                let begins = std::iter::once(0).chain(ends.iter().copied());
                let values = begins
                    .zip(ends.iter())
                    .map(|(begin, end)| whole.slice(begin, end - begin));
                writer.write_batch(&values.collect::<Vec<_>>(), levels, None)?;
                ends.clear();
            }
            _ => {
                let what = format!("column {} is of no type that is written", column.name);
                return Err(ParquetError::General(what));
            }
        }
        self.present.clear();
        Ok(())
    }
}

pub struct ParquetWriter {
    writer: SerializedFileWriter<BufWriter<File>>,
    path: PathBuf,
    partial: Partial,
    table: Table,
    waiting: Vec<WaitingColumn>,
    /// Number of waiting rows.
    rows: usize,
    count: u64,
}

/// The schema in Parquet's notation.
fn schema(table: Table) -> String {
    let mut text = format!("message {} {{ ", table.name());
    for column in table.columns() {
        let repetition = if column.optional {
            "optional"
        } else {
            "required"
        };
        let (physical, logical) = match column.holds {
            ColumnType::Unsigned => ("int64", "INTEGER(64,false)"),
            ColumnType::Price => ("int64", "DECIMAL(18,4)"),
            ColumnType::Time => ("int64", "TIMESTAMP(NANOS,true)"),
            ColumnType::Text => ("binary", "UTF8"),
        };
        text += &format!("{repetition} {physical} {} ({logical}); ", column.name);
    }
    text + "}"
}

impl ParquetWriter {
    pub fn new(file: NewFile, table: Table) -> Result<Self, Failure> {
        let NewFile { path, partial, out } = file;
        let failed = |error: &ParquetError| failure(&partial.0, error);
        let schema = parse_message_type(&schema(table)).map_err(|e| failed(&e))?;
        let properties = WriterProperties::builder()
            .set_compression(Compression::SNAPPY)
            .set_created_by(concat!("lockstep ", env!("CARGO_PKG_VERSION")).to_owned())
            .build();
        let writer = SerializedFileWriter::new(out, Arc::new(schema), Arc::new(properties));
        let writer = writer.map_err(|e| failed(&e))?;
        Ok(Self {
            writer,
            path,
            partial,
            table,
            waiting: table.columns().iter().map(WaitingColumn::new).collect(),
            rows: 0,
            count: 0,
        })
    }

    fn group(&mut self) -> Result<(), ParquetError> {
        if self.rows == 0 {
            return Ok(());
        }
        let mut group = self.writer.next_row_group()?;
        for (waiting, column) in self.waiting.iter_mut().zip(self.table.columns()) {
            if let Some(mut writer) = group.next_column()? {
                waiting.write(writer.untyped(), column)?;
                writer.close()?;
            }
        }
        self.rows = 0;
        group.close().map(drop)
    }
}

fn failure(path: &Path, error: &ParquetError) -> Failure {
    if let ParquetError::External(source) = error
        && let Some(source) = source.downcast_ref::<io::Error>()
    {
        return io_failure(path, source);
    }
    Failure::new(ExitCode::Io, format!("{}: {error}", path.display()))
}

impl TableWriter for ParquetWriter {
    fn row(&mut self, cells: &[Cell<'_>]) -> Result<(), Failure> {
        debug_assert_eq!(cells.len(), self.waiting.len());
        for ((waiting, cell), column) in
            self.waiting.iter_mut().zip(cells).zip(self.table.columns())
        {
            waiting.push(cell, column.holds);
        }
        self.count += 1;
        self.rows += 1;
        if self.rows < GROUP_ROWS {
            return Ok(());
        }
        self.group().map_err(|e| failure(&self.partial.0, &e))
    }

    fn finish(mut self: Box<Self>) -> Result<Written, Failure> {
        self.group().map_err(|e| failure(&self.partial.0, &e))?;
        let Self {
            writer,
            path,
            partial,
            table,
            count,
            ..
        } = *self;
        let out = writer.into_inner().map_err(|e| failure(&partial.0, &e))?;
        let (path, bytes) = NewFile { path, partial, out }.finish()?;
        Ok(Written {
            what: table.name(),
            path,
            bytes,
            count,
        })
    }
}
