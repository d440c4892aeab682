//! `bench journal`: compares the journal writer with raw writes of the same sizes, flags and queue
//! depth, in one directory.
//!
//! There are two tests. *Stream* appends batches of one size as fast as possible. *One at a time*
//! appends a batch only when the previous one is durable. The baseline writes the same bytes with
//! `pwrite` (O_DIRECT and O_DSYNC, one thread per write in flight) to a zero-filled file, like a
//! segment. In the stream, the journal merges waiting batches, so the raw writes get the mean size of its writes.
//! Rounds of both sides are interleaved, and the report shows how much of each side's
//! memory is in huge pages.

use crate::measure::setting::Setting;
use crate::measure::stats::{median, per_second, percentile};
use crate::measure::thread::join;
use crate::measure::thread::{describe_core, pin};
use crate::runner::options::{DirArgs, size_in};
use crate::runner::table::{cells, decimal, report_table};
use crate::runner::{Report, file_error, progress};
use anyhow::{Result, anyhow};
use clap::Args;
use lockstep_journal::directory::{
    AcknowledgementPolicy, FormatOptions, HARD_STATE_NAME, JournalDirectory, OpenOptions, format,
};
use lockstep_journal::log_buffer::Owner;
use lockstep_journal::segment::{SegmentSupply, prepare_now};
use lockstep_journal::storage::{DirectStorage, Storage};
use lockstep_journal::writer::{JournalWriter, WriterOptions};
use lockstep_journal::{
    Appender, BATCH_HEADER_LENGTH, BootId, LogBuffer, LogBufferId, LogBufferOptions, LogTail, SealFields,
};
use serde::Serialize;
use std::fmt;
use std::fs::{File, OpenOptions as FileOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

const BLOCK: usize = 4096;
const RING_LENGTH: u64 = 64 << 20;
/// How far the appender may be ahead of the disk, in bytes.
const AHEAD_LENGTH: u64 = 8 << 20;
/// Sizes of a batch, including its header.
const SIZES: [usize; 5] = [4 << 10, 16 << 10, 64 << 10, 256 << 10, 1 << 20];
/// The value in `fcntl.h` on x86-64 and most other processors.
const O_DIRECT: i32 = 0o40000;
const O_DSYNC: i32 = 0o10000;

#[derive(Clone, Debug, Args)]
pub struct JournalArgs {
    /// Data written for each batch size in each round
    #[arg(long, default_value = "32MiB", value_parser = size_in(1 << 20..=1 << 29))]
    pub size: u64,
    /// Number of writes per round in the one-at-a-time test.
    #[arg(long, value_name = "N", default_value_t = 500, value_parser = clap::value_parser!(u32).range(10..=100_000))]
    pub singles: u32,
    /// Number of rounds
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub rounds: u32,
    /// Queue depths (writes in flight), for both the journal writer and the raw writes.
    #[arg(long, value_name = "N", default_values_t = [1, 2, 4], value_delimiter = ',', value_parser = clap::value_parser!(u32).range(1..=4))]
    pub depths: Vec<u32>,
    #[command(flatten)]
    pub dir: DirArgs,
    /// Core of the writer, and of the raw writes.
    // Otherwise the appending thread would inherit this core, and both would spin on it.
    #[arg(long, value_name = "CORE", requires = "worker_core")]
    pub core: Option<usize>,
    /// Core of the thread that appends batches in the throughput test, like a sequencer on its own core.
    #[arg(long, value_name = "CORE")]
    pub worker_core: Option<usize>,
}

/// One size and depth of the stream: bytes per second in the median round.
#[derive(Clone, Debug, Serialize)]
pub struct StreamRow {
    pub batch_bytes: usize,
    pub depth: u32,
    /// The mean size of the journal's writes, which the raw writes have too.
    pub write_bytes: usize,
    pub raw_bytes_per_s: u64,
    pub journal_bytes_per_s: u64,
    /// Journal throughput divided by raw throughput.
    pub ratio: f64,
}

/// One size, one batch at a time, over all rounds, in ns.
#[derive(Clone, Debug, Serialize)]
pub struct SingleRow {
    pub batch_bytes: usize,
    /// The number of writes of each side. Below 100, p99 is the maximum.
    pub writes: usize,
    pub raw_p50_ns: u64,
    pub journal_p50_ns: u64,
    pub raw_p99_ns: u64,
    pub journal_p99_ns: u64,
    /// Median of the journal divided by that of the raw writes.
    pub ratio: f64,
}

#[derive(Clone, Debug, Serialize)]
pub struct JournalReport {
    pub setting: Setting,
    pub driver: String,
    /// The kind of pages that hold the log buffer.
    pub journal_memory: String,
    /// Size of the raw writes' memory in bytes, and how much of it is in huge pages.
    pub raw_memory_bytes: u64,
    pub raw_huge_bytes: u64,
    pub stream: Vec<StreamRow>,
    pub single: Vec<SingleRow>,
}

pub fn run(arguments: &JournalArgs) -> Result<JournalReport> {
    arguments.dir.with(|dir| measure(arguments, dir))
}

fn measure(arguments: &JournalArgs, dir: &Path) -> Result<JournalReport> {
    arguments.core.map(pin).transpose()?;
    let raw = Raw::create(&dir.join("raw.zeros"), arguments.size)?;
    let writing = describe_core(arguments.core);
    let appending = describe_core(arguments.worker_core);
    let layout = format!("writing on {writing}, appending in the stream on {appending}");
    let mut report = JournalReport {
        setting: Setting::new("none", "durable", &layout),
        driver: String::new(),
        journal_memory: String::new(),
        raw_memory_bytes: RING_LENGTH,
        raw_huge_bytes: huge_bytes(&raw.buffer),
        stream: Vec::new(),
        single: Vec::new(),
    };
    for size in progress::track("batch sizes", SIZES.into_iter()) {
        for &depth in &arguments.depths {
            let mut raws = Vec::new();
            let mut journals = Vec::new();
            let mut write_sizes = Vec::new();
            for _ in 0..arguments.rounds {
                let mut journal = TestJournal::create(arguments, dir, depth)?;
                journals.push(journal.stream(size, arguments)?);
                report.driver = journal.writer.driver().unwrap_or("none").to_owned();
                report.journal_memory = journal.buffer.memory().to_string();
                let counts = journal.writer.counts();
                drop(journal);
                let write_size =
                    ((counts.bytes / counts.writes).min(arguments.size) as usize / BLOCK * BLOCK).max(BLOCK);
                raws.push(raw.stream(write_size, depth, arguments.size)?);
                write_sizes.push(write_size);
            }
            report.stream.push(stream_row(size, depth, median(write_sizes), &raws, &journals));
        }
        let mut raws = Vec::new();
        let mut journals = Vec::new();
        let count = arguments.singles.min((arguments.size / size as u64) as u32);
        for _ in 0..arguments.rounds {
            raw.singles(size, count, &mut raws)?;
            TestJournal::create(arguments, dir, 1)?.singles(size, count, &mut journals)?;
        }
        report.single.push(single_row(size, &raws, &journals));
    }
    Ok(report)
}

fn stream_row(batch_bytes: usize, depth: u32, write_bytes: usize, raws: &[u64], journals: &[u64]) -> StreamRow {
    let raw = median(raws.iter().copied());
    let journal = median(journals.iter().copied());
    StreamRow {
        batch_bytes,
        depth,
        write_bytes,
        raw_bytes_per_s: raw,
        journal_bytes_per_s: journal,
        ratio: journal as f64 / raw.max(1) as f64,
    }
}

fn single_row(batch_bytes: usize, raws: &[u64], journals: &[u64]) -> SingleRow {
    let raw = percentile(raws.iter().copied(), 50);
    let journal = percentile(journals.iter().copied(), 50);
    SingleRow {
        batch_bytes,
        writes: journals.len(),
        raw_p50_ns: raw,
        journal_p50_ns: journal,
        raw_p99_ns: percentile(raws.iter().copied(), 99),
        journal_p99_ns: percentile(journals.iter().copied(), 99),
        ratio: journal as f64 / raw.max(1) as f64,
    }
}

fn rate(bytes: u64, begun: Instant) -> u64 {
    per_second(bytes, begun.elapsed().as_nanos() as u64)
}

/// Number of bytes in huge pages, in the mappings that contain `memory`. 0 if the kernel does not report it.
fn huge_bytes(memory: &[u8]) -> u64 {
    let from = memory.as_ptr().addr();
    let to = memory.as_ptr_range().end.addr();
    let smaps = std::fs::read_to_string("/proc/self/smaps").unwrap_or_default();
    let mut here = false;
    let mut kib = 0;
    for line in smaps.lines() {
        let mut words = line.split_whitespace();
        let name = words.next().unwrap_or_default();
        let value = words.next();
        if let Some((begin, end)) = name.split_once('-') {
            let bound = |text| usize::from_str_radix(text, 16).unwrap_or(0);
            here = bound(begin) < to && bound(end) > from;
        } else if here && name == "AnonHugePages:" {
            kib += value.and_then(|kib| kib.parse().ok()).unwrap_or(0);
        }
    }
    kib << 10
}

/// A file filled with zeros, opened for direct, synchronous writes. It is removed at the end.
#[derive(Debug)]
struct Raw {
    file: File,
    path: PathBuf,
    buffer: Vec<u8>,
    skip: usize,
}

impl Raw {
    fn create(path: &Path, length: u64) -> Result<Self> {
        Self::open(path, length).map_err(file_error(path))
    }

    fn open(path: &Path, length: u64) -> io::Result<Self> {
        let zeros = vec![0; 1 << 20];
        let file = File::create(path)?;
        for at in 0..length.div_ceil(1 << 20) {
            file.write_all_at(&zeros, at << 20)?;
        }
        file.sync_all()?;
        let mut options = FileOptions::new();
        options.write(true).custom_flags(O_DIRECT | O_DSYNC);
        let buffer = vec![0x5a; RING_LENGTH as usize + BLOCK];
        let skip = buffer.as_ptr().align_offset(BLOCK);
        Ok(Self { file: options.open(path)?, path: path.to_owned(), buffer, skip })
    }

    fn write(&self, size: usize, offset: u64) -> Result<()> {
        // Cycles through as much memory as the journal does. Rewriting the same cached megabyte
        // would make the device behave differently.
        let begin = self.skip + (offset % RING_LENGTH) as usize;
        let begin = begin.min(self.skip + RING_LENGTH as usize - size);
        let bytes = &self.buffer[begin..begin + size];
        let written = self.file.write_all_at(bytes, offset);
        written.map_err(file_error(&self.path))
    }

    /// Bytes per second.
    fn stream(&self, size: usize, depth: u32, bytes: u64) -> Result<u64> {
        let next = AtomicU64::new(0);
        let begun = Instant::now();
        let work = || -> Result<()> {
            loop {
                let offset = next.fetch_add(size as u64, Ordering::Relaxed);
                if offset + size as u64 > bytes {
                    return Ok(());
                }
                self.write(size, offset)?;
            }
        };
        if depth == 1 {
            work()?;
        } else {
            std::thread::scope(|scope| {
                let threads: Vec<_> = (0..depth).map(|_| scope.spawn(work)).collect();
                threads.into_iter().try_for_each(join)
            })?;
        }
        Ok(rate(bytes - bytes % size as u64, begun))
    }

    fn singles(&self, size: usize, count: u32, times_ns: &mut Vec<u64>) -> Result<()> {
        for at in 0..u64::from(count) {
            let begun = Instant::now();
            self.write(size, at * size as u64)?;
            times_ns.push(begun.elapsed().as_nanos() as u64);
        }
        Ok(())
    }
}

impl Drop for Raw {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.path);
    }
}

/// A journal of one segment for one round.
struct TestJournal {
    buffer: Arc<LogBuffer>,
    appender: Appender,
    writer: JournalWriter<DirectStorage>,
    body: Vec<u8>,
    log_buffer: PathBuf,
    _opened: JournalDirectory<DirectStorage>,
    directory: PathBuf,
}

/// Formats a journal with a zero-filled first segment, and creates its log buffer, whose file the caller must remove.
pub(crate) fn create_journal(
    directory: &Path,
    segment_length: u64,
    ring_length: u64,
) -> Result<(JournalDirectory<DirectStorage>, Arc<LogBuffer>)> {
    let id_error = |error| anyhow!("cannot generate the journal's ids: {error}");
    let storage = DirectStorage::create(directory)?;
    let mut options = FormatOptions::new_cluster(0).map_err(id_error)?;
    options.segment_data_length = segment_length;
    format(&storage, &options)?;
    let open = OpenOptions { policy: AcknowledgementPolicy::Durable, allow_volatile: true };
    let opened = JournalDirectory::open(storage.clone(), open)?;
    let meta = *opened.meta();
    prepare_now(&storage, &meta, 0)?;
    let log_buffer_id = LogBufferId::random().map_err(id_error)?;
    let options = LogBufferOptions {
        path: LogBuffer::default_path(log_buffer_id),
        log_buffer_id,
        owner: Owner { directory: directory.to_owned(), hard_state: storage.file_id(HARD_STATE_NAME)? },
        ring_length,
        ring_length_min: ring_length,
        cluster_id: meta.cluster_id,
        journal_id: meta.journal_id,
        segment_data_length: meta.segment_data_length,
        boot_id: BootId::current().map_err(id_error)?,
    };
    Ok((opened, LogBuffer::create(&options, &LogTail::EMPTY, &[])?))
}

impl TestJournal {
    fn create(arguments: &JournalArgs, dir: &Path, depth: u32) -> Result<Self> {
        let directory = dir.join("journal");
        let (opened, buffer) = create_journal(&directory, (2 * arguments.size).next_power_of_two(), RING_LENGTH)?;
        let log_buffer = buffer.path().to_owned();
        let appender = buffer.appender(opened.meta().timeline_id)?;
        let supply = SegmentSupply::new(1);
        let writer = JournalWriter::new(&opened, Arc::clone(&buffer), AcknowledgementPolicy::Durable, supply);
        let depth = depth as usize;
        Ok(Self {
            buffer,
            appender,
            writer: writer.with_options(WriterOptions { depth }),
            body: vec![0x5a; 1 << 20],
            log_buffer,
            _opened: opened,
            directory,
        })
    }

    /// Appends one batch of `size` bytes, including its header. Returns false if the log buffer is
    /// full.
    fn append(&mut self, size: usize) -> bool {
        append(&mut self.appender, &self.body, size)
    }

    /// Measures bytes per second. Another thread appends, a few megabytes ahead of the writer.
    fn stream(&mut self, size: usize, arguments: &JournalArgs) -> Result<u64> {
        self.writer.do_work()?;
        let count = arguments.size / size as u64;
        let buffer = &self.buffer;
        let body = &self.body;
        let writer = &mut self.writer;
        let appender = &mut self.appender;
        let worker_core = arguments.worker_core;
        let appended = AtomicBool::new(false);
        let failed = AtomicBool::new(false);
        let begun = Instant::now();
        std::thread::scope(|scope| {
            let appending = scope.spawn(|| {
                let pinned = worker_core.map(pin).transpose().map(drop);
                for _ in 0..count {
                    let ahead = |buffer: &LogBuffer| buffer.published_position().0 - buffer.durable_position().0;
                    while ahead(buffer) > AHEAD_LENGTH || !append(appender, body, size) {
                        if failed.load(Ordering::Relaxed) {
                            return pinned;
                        }
                        std::hint::spin_loop();
                    }
                }
                appended.store(true, Ordering::Release);
                pinned
            });
            let mut written = Ok(());
            while written.is_ok() && !(appended.load(Ordering::Acquire) && writer.is_drained()) {
                match writer.do_work() {
                    Ok(0) => std::hint::spin_loop(),
                    Ok(_) => {}
                    Err(error) => {
                        failed.store(true, Ordering::Relaxed);
                        written = Err(error);
                    }
                }
            }
            join(appending)?;
            written.map_err(anyhow::Error::from)
        })?;
        Ok(rate(count * size as u64, begun))
    }

    fn singles(&mut self, size: usize, count: u32, times_ns: &mut Vec<u64>) -> Result<()> {
        self.writer.do_work()?;
        for _ in 0..count {
            assert!(self.append(size), "an empty ring must accept a batch");
            let begun = Instant::now();
            while !self.writer.is_drained() {
                self.writer.do_work()?;
            }
            times_ns.push(begun.elapsed().as_nanos() as u64);
        }
        Ok(())
    }
}

/// See [`TestJournal::append`].
pub(crate) fn append(appender: &mut Appender, body: &[u8], size: usize) -> bool {
    let length = size - BATCH_HEADER_LENGTH;
    if appender.begin(length).is_err() || appender.push(&body[..length]).is_err() {
        return false;
    }
    let tail = *appender.tail();
    appender.seal(&SealFields {
        kind: 1,
        term: 1,
        index: tail.index + 1,
        first_sequence: tail.next_sequence,
        timestamp: tail.timestamp + 1,
        commit_index: tail.index,
        digest_index: 0,
        digest: 0,
        feature_set_version: 0,
    });
    true
}

impl Drop for TestJournal {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.directory);
        let _ = std::fs::remove_file(&self.log_buffer);
    }
}

impl Report for JournalReport {
    fn setting(&self) -> Option<&Setting> {
        Some(&self.setting)
    }

    fn is_judged(&self) -> bool {
        false
    }
}

impl fmt::Display for JournalReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "journal written by {} from {}; raw writes from {} MiB, {} of them in huge pages",
            self.driver,
            self.journal_memory,
            self.raw_memory_bytes >> 20,
            self.raw_huge_bytes >> 20
        )?;
        let mut stream = report_table(["batch bytes", "depth", "write bytes", "raw MB/s", "journal MB/s", "ratio"]);
        for row in &self.stream {
            stream.row(cells![
                row.batch_bytes,
                row.depth,
                row.write_bytes,
                row.raw_bytes_per_s / 1_000_000,
                row.journal_bytes_per_s / 1_000_000,
                decimal(row.ratio)
            ]);
        }
        let mut single = report_table([
            "batch bytes",
            "writes",
            "raw p50 ns",
            "journal p50 ns",
            "ratio",
            "raw p99 ns",
            "journal p99 ns",
        ]);
        for row in &self.single {
            single.row(cells![
                row.batch_bytes,
                row.writes,
                row.raw_p50_ns,
                row.journal_p50_ns,
                decimal(row.ratio),
                row.raw_p99_ns,
                row.journal_p99_ns
            ]);
        }
        write!(f, "\nstreaming\n{stream}\none batch at a time\n{single}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_run_measures_every_size_and_cleans_up() {
        let test = std::env::current_exe().unwrap();
        let directory = tempfile::tempdir_in(test.parent().unwrap()).unwrap();
        let arguments = JournalArgs {
            size: 1 << 20,
            singles: 10,
            rounds: 1,
            depths: vec![1, 4],
            dir: DirArgs::below(directory.path()),
            core: None,
            worker_core: None,
        };
        let report = run(&arguments).unwrap();
        assert_eq!(report.stream.len(), 2 * SIZES.len());
        assert_eq!(report.single.len(), SIZES.len());
        assert!(report.stream.iter().all(|row| row.journal_bytes_per_s > 0));
        // Regression: the raw side wrote each batch alone, so the ratio showed the merging instead of the overhead.
        assert!(report.stream.iter().any(|row| row.write_bytes > row.batch_bytes), "{report}");
        assert!(report.single.iter().all(|row| row.journal_p50_ns > 0));
        assert!(!report.driver.is_empty());
        assert!(report.to_string().contains("1048576"));
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
    }
}
