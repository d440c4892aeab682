//! `lockstep journal export`: writes tables as CSV or Parquet, and trading days as ITCH 5.0.
//!
//! All data comes from the events of a replay, so it matches what clients received. A file is
//! renamed into place only when it is complete, and an existing file is never overwritten.

mod broken;
mod csv;
mod feed;
mod parquet;
mod rows;
mod selection;
mod table;

use crate::arguments::JournalArguments;
use crate::print::output::{Failure, row};
use crate::read::journal_dir::ArchiveArguments;
use crate::replay::extent::Extent;
use crate::replay::{Replayed, replay};
use clap::{Args, ValueEnum};
use lockstep_cli_common::output::write_code;
use lockstep_runtime::fatal::ExitCode;
use selection::Selection;
use serde_json::{Value, json};
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use table::{Table, TableWriter, Writers};

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Format {
    /// One comma-separated file for each table, with a header row
    Csv,
    /// One Snappy-compressed file for each table
    Parquet,
    /// Nasdaq TotalView-ITCH 5.0, as in the live feed: one BinaryFILE for each trading day
    Itch,
}

#[derive(Args)]
pub struct ExportArguments {
    #[command(flatten)]
    journal: JournalArguments,
    /// Output format
    #[arg(long, value_enum)]
    format: Format,
    /// Output directory; created if it does not exist
    #[arg(long, value_name = "PATH")]
    out: PathBuf,
    /// Export only this table (CSV, Parquet); can be repeated [default: all]
    #[arg(long, value_enum)]
    table: Vec<Table>,
    #[command(flatten)]
    selection: Selection,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    extent: Extent,
    #[command(flatten)]
    archive: ArchiveArguments,
}

/// The temporary name of an unfinished file. Dropping this value removes the file, so that an export which failed on a
/// full disk frees the space that it used.
#[derive(Debug)]
struct Partial(PathBuf);

impl Drop for Partial {
    fn drop(&mut self) {
        // A finished file has its final name, so there is nothing to remove.
        let _ = fs::remove_file(&self.0);
    }
}

/// An output file that is renamed into place when it is complete.
#[derive(Debug)]
struct NewFile {
    path: PathBuf,
    partial: Partial,
    out: BufWriter<File>,
}

fn io_failure(path: &Path, error: &io::Error) -> Failure {
    Failure::new(write_code(error), format!("{}: {error}", path.display()))
}

impl Write for NewFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.out.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

impl NewFile {
    fn create(directory: &Path, name: &str) -> Result<Self, Failure> {
        let path = directory.join(name);
        if path.exists() {
            let message =
                format!("{} already exists and is not overwritten: remove it or change --out", path.display());
            return Err(Failure::new(ExitCode::Usage, message));
        }
        let partial = directory.join(format!("{name}.partial"));
        // A leftover of an earlier run is incomplete and can be truncated.
        let options = OpenOptions::new().write(true).create(true).truncate(true).clone();
        let file = options.open(&partial).map_err(|e| io_failure(&partial, &e))?;
        let partial = Partial(partial);
        let out = BufWriter::with_capacity(1 << 20, file);
        Ok(Self { path, partial, out })
    }

    fn failed(&self, error: &io::Error) -> Failure {
        io_failure(&self.partial.0, error)
    }

    /// Syncs the file and renames it into place. Returns its path and length.
    fn finish(mut self) -> Result<(PathBuf, u64), Failure> {
        self.out.flush().map_err(|e| self.failed(&e))?;
        let file = self.out.get_ref();
        file.sync_all().map_err(|e| self.failed(&e))?;
        let length = file.metadata().map_err(|e| self.failed(&e))?.len();
        fs::rename(&self.partial.0, &self.path).map_err(|e| self.failed(&e))?;
        Ok((self.path, length))
    }
}

/// A finished file.
struct Written {
    name: &'static str,
    path: PathBuf,
    bytes: u64,
    /// Number of rows or messages.
    count: u64,
}

pub fn run(arguments: &ExportArguments, out: &mut impl Write) -> Result<(), Failure> {
    let opened = arguments.journal.open_with_archive(&arguments.archive)?;
    let is_itch = arguments.format == Format::Itch;
    if is_itch && !arguments.table.is_empty() {
        return Err(Failure::new(ExitCode::Usage, "--table applies only to CSV and Parquet"));
    }
    let mut selection = arguments.selection;
    if let Some((from, until)) = selection.from_time.zip(arguments.extent.until_time)
        && from > until
    {
        let message = format!("--from-time {from} is after --until-time {until}");
        return Err(Failure::new(ExitCode::Usage, message));
    }
    if is_itch && !selection.is_set() {
        selection = Selection::last_day(&opened, &arguments.extent)?;
    }
    let (extent, available_from) = selection.start(&opened, &arguments.extent)?;
    fs::create_dir_all(&arguments.out).map_err(|e| io_failure(&arguments.out, &e))?;
    let (replayed, more, written) = if is_itch {
        if let Some(sequence) = available_from {
            let message = "the selection may begin before the log, which can be replayed only";
            return Err(opened.incomplete(message, sequence).into());
        }
        let feed = feed::new(selection, &arguments.out);
        let (replayed, feed) = replay(&opened, &extent, feed)?;
        replayed.check_binary()?;
        (replayed, feed::report(&feed), feed::finish(feed)?)
    } else {
        let writers = writers(arguments)?;
        let has_trades = writers.iter().any(|(table, _)| matches!(table, Table::Trades | Table::Executions));
        let broken = if has_trades { broken::broken_trades(&opened, &extent, selection)? } else { Default::default() };
        let rows = rows::Rows::new(writers, broken, selection);
        let (replayed, mut rows) = replay(&opened, &extent, rows)?;
        replayed.check_binary()?;
        if replayed.stopped.is_none() {
            rows.begin_without_records(&replayed.machine);
        }
        (replayed, rows.report(), rows.finish()?)
    };
    if !written.is_empty() {
        print(arguments, &replayed, &written, &more, out)?;
    }
    replayed.result(&extent)?;
    match available_from {
        Some(sequence) => Err(opened.incomplete("the result is valid only", sequence).into()),
        None if written.is_empty() => Err(selection.not_found()),
        None => Ok(()),
    }
}

fn writers(arguments: &ExportArguments) -> Result<Writers, Failure> {
    let wanted = |table: &Table| arguments.table.is_empty() || arguments.table.contains(table);
    let mut writers = Writers::new();
    for table in Table::ALL.into_iter().filter(wanted) {
        let file = |extension| {
            let name = format!("{}.{extension}", table.name());
            NewFile::create(&arguments.out, &name)
        };
        let writer: Box<dyn TableWriter> = match arguments.format {
            Format::Csv => Box::new(csv::CsvWriter::new(file("csv")?, table)?),
            _ => Box::new(parquet::ParquetWriter::new(file("parquet")?, table)?),
        };
        writers.push((table, writer));
    }
    Ok(writers)
}

fn print(
    arguments: &ExportArguments,
    replayed: &Replayed,
    written: &[Written],
    more: &Value,
    out: &mut impl Write,
) -> Result<(), Failure> {
    let last_sequence = replayed.machine.last_sequence().0;
    if arguments.json {
        let files: Vec<Value> = written
            .iter()
            .map(|file| {
                json!({
                    "name": file.name,
                    "path": file.path.display().to_string(),
                    "bytes": file.bytes,
                    "count": file.count,
                })
            })
            .collect();
        let mut object = json!({
            "files": files,
            "first_sequence": replayed.first_sequence,
            "last_sequence": last_sequence,
            "elapsed_ns": replayed.elapsed.as_nanos() as u64,
        });
        if let (Some(object), Value::Object(more)) = (object.as_object_mut(), more) {
            object.extend(more.clone());
        }
        writeln!(out, "{object}")?;
    } else {
        for file in written {
            let text = format!("{} ({} in {} bytes)", file.path.display(), file.count, file.bytes);
            row(out, file.name, text)?;
        }
        if let Value::Object(more) = more {
            for (name, value) in more.iter().filter(|(_, value)| !value.is_null()) {
                row(out, name, crate::print::fields::word(value))?;
            }
        }
        row(out, "up to sequence", last_sequence)?;
    }
    out.flush()?;
    Ok(())
}
