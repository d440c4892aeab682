//! Writes rows as Parquet: integers, exact decimals, timestamps in ns UTC and UTF-8 text, compressed with
//! Snappy.
//!
//! It writes one row group at a time, column by column, so the memory that it needs does not grow with the log.

use super::table::{Cell, Column, ColumnType, Table, TableWriter};
use super::{NewFile, Partial, Written, io_failure};
use crate::print::output::Failure;
use lockstep_record::{Amount, Scale};
use lockstep_runtime::fatal::ExitCode;
use parquet::basic::Compression;
use parquet::column::writer::ColumnWriter;
use parquet::data_type::{ByteArray, FixedLenByteArray};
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

/// Digits of a decimal column, which is stored in 16 bytes: the most that common readers support.
const DECIMAL_DIGITS: u32 = 38;

/// Decimal places of a column. A column has one number of places, so it has the most that any instrument can have, and
/// every export has the same schema.
fn places(holds: ColumnType) -> Option<u8> {
    match holds {
        ColumnType::Price => Some(Scale::PRICE_DECIMALS_MAX),
        ColumnType::Quantity => Some(Scale::QUANTITY_EXPONENT_MAX),
        ColumnType::Amount => Some(Amount::DECIMALS as u8),
        _ => None,
    }
}

/// The buffered cells of one column in the current row group. Strings share one buffer: with
/// millions of separate strings, allocation took 90 % of an export's time.
enum Cells {
    Numbers(Vec<i64>),
    /// The concatenated strings or decimals, and the end offset of each.
    Bytes(Vec<u8>, Vec<usize>),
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
                ColumnType::Unsigned | ColumnType::Time => Cells::Numbers(Vec::new()),
                _ => Cells::Bytes(Vec::new(), Vec::new()),
            },
            present: Vec::new(),
        }
    }

    fn push(&mut self, cell: &Cell<'_>, column: &Column) -> Result<(), ParquetError> {
        let out_of_range = || ParquetError::General(format!("{cell:?} does not fit column {}", column.name));
        self.present.push(i16::from(!matches!(cell, Cell::Empty)));
        match (&mut self.cells, cell, places(column.holds)) {
            (_, Cell::Empty, _) => {}
            // An unsigned value is stored as the signed value with the same bits.
            (Cells::Numbers(numbers), Cell::Number(number), _) => numbers.push(*number as i64),
            (Cells::Bytes(bytes, ends), Cell::Decimal(decimal), Some(places)) => {
                let units = decimal.to_units::<i128>(-(places as i8)).ok();
                let units = units.filter(|units| units.unsigned_abs() < 10u128.pow(DECIMAL_DIGITS));
                bytes.extend_from_slice(&units.ok_or_else(out_of_range)?.to_be_bytes());
                ends.push(bytes.len());
            }
            (Cells::Bytes(bytes, ends), text, None) => {
                text.put(bytes);
                ends.push(bytes.len());
            }
            _ => return Err(out_of_range()),
        }
        Ok(())
    }

    fn write(&mut self, writer: &mut ColumnWriter<'_>, column: &Column) -> Result<(), ParquetError> {
        let levels = column.optional.then_some(&self.present[..]);
        match (writer, &mut self.cells) {
            (ColumnWriter::Int64ColumnWriter(writer), Cells::Numbers(numbers)) => {
                writer.write_batch(numbers, levels, None)?;
                numbers.clear();
            }
            (ColumnWriter::ByteArrayColumnWriter(writer), Cells::Bytes(bytes, ends)) => {
                writer.write_batch(&take_values::<ByteArray>(bytes, ends), levels, None)?;
            }
            (ColumnWriter::FixedLenByteArrayColumnWriter(writer), Cells::Bytes(bytes, ends)) => {
                let values = take_values::<FixedLenByteArray>(bytes, ends);
                writer.write_batch(&values, levels, None)?;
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

/// Empties the buffer. All values are slices of one shared allocation.
fn take_values<T: From<ByteArray>>(bytes: &mut Vec<u8>, ends: &mut Vec<usize>) -> Vec<T> {
    let whole = ByteArray::from(std::mem::take(bytes));
    let mut begin = 0;
    let value = |end| {
        let begin = std::mem::replace(&mut begin, end);
        whole.slice(begin, end - begin).into()
    };
    ends.drain(..).map(value).collect()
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
        let repetition = if column.optional { "optional" } else { "required" };
        let places = places(column.holds).unwrap_or(0);
        let decimal = format!("DECIMAL({DECIMAL_DIGITS},{places})");
        let (physical, logical) = match column.holds {
            ColumnType::Unsigned => ("int64", "INTEGER(64,false)"),
            ColumnType::Price | ColumnType::Quantity | ColumnType::Amount => ("fixed_len_byte_array(16)", &decimal[..]),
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
        for ((buffered, cell), column) in self.buffered.iter_mut().zip(cells).zip(self.table.columns()) {
            let pushed = buffered.push(cell, column);
            pushed.map_err(|e| failure(&self.partial.0, &e))?;
        }
        self.count += 1;
        self.rows += 1;
        if self.rows < ROW_GROUP_ROWS {
            return Ok(());
        }
        self.flush_row_group().map_err(|e| failure(&self.partial.0, &e))
    }

    fn finish(mut self: Box<Self>) -> Result<Written, Failure> {
        self.flush_row_group().map_err(|e| failure(&self.partial.0, &e))?;
        let Self { writer, path, partial, table, count, .. } = *self;
        let out = writer.into_inner().map_err(|e| failure(&partial.0, &e))?;
        let (path, bytes) = NewFile { path, partial, out }.finish()?;
        Ok(Written { name: table.name(), path, bytes, count })
    }
}
