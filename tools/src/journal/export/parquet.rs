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

/// Number of rows in a row group.
const ROW_GROUP_ROWS: usize = 1 << 16;

/// Highest value of a price column, with 18 digits. Only rejected orders have more.
const DECIMAL_MAX: u64 = 999_999_999_999_999_999;

/// The buffered cells of one column in the current row group. Strings share one buffer: with
/// millions of separate strings, allocation took 90 % of an export's time.
enum Cells {
    Numbers(Vec<i64>),
    /// The concatenated strings, and the end offset of each.
    Texts(Vec<u8>, Vec<usize>),
}

struct BufferedColumn {
    cells: Cells,
    /// Definition levels: 1 for each row with a value, otherwise 0.
    present: Vec<i16>,
}

impl BufferedColumn {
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
                // All values are slices of one shared buffer.
                let whole = ByteArray::from(std::mem::take(bytes));
                let begins = std::iter::once(0).chain(ends.iter().copied());
                let values = begins
                    .zip(ends.iter())
                    .map(|(begin, end)| whole.slice(begin, end - begin));
                writer.write_batch(&values.collect::<Vec<_>>(), levels, None)?;
                ends.clear();
            }
            _ => {
                let message = format!("column {} has an unsupported type", column.name);
                return Err(ParquetError::General(message));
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
    buffered: Vec<BufferedColumn>,
    /// Number of buffered rows.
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
            buffered: table.columns().iter().map(BufferedColumn::new).collect(),
            rows: 0,
            count: 0,
        })
    }

    fn flush_row_group(&mut self) -> Result<(), ParquetError> {
        if self.rows == 0 {
            return Ok(());
        }
        let mut row_group = self.writer.next_row_group()?;
        for (buffered, column) in self.buffered.iter_mut().zip(self.table.columns()) {
            if let Some(mut writer) = row_group.next_column()? {
                buffered.write(writer.untyped(), column)?;
                writer.close()?;
            }
        }
        self.rows = 0;
        row_group.close().map(drop)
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
        debug_assert_eq!(cells.len(), self.buffered.len());
        for ((buffered, cell), column) in self
            .buffered
            .iter_mut()
            .zip(cells)
            .zip(self.table.columns())
        {
            buffered.push(cell, column.holds);
        }
        self.count += 1;
        self.rows += 1;
        if self.rows < ROW_GROUP_ROWS {
            return Ok(());
        }
        self.flush_row_group()
            .map_err(|e| failure(&self.partial.0, &e))
    }

    fn finish(mut self: Box<Self>) -> Result<Written, Failure> {
        self.flush_row_group()
            .map_err(|e| failure(&self.partial.0, &e))?;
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
            name: table.name(),
            path,
            bytes,
            count,
        })
    }
}
