//! Creates journals in the test process, with the appender and writer of the node, and runs the binary on them.

use lockstep_bench::replay::builder::{BuildOptions, JournalBuilder, Records};
use lockstep_bench::replay::flow::Flow;
use lockstep_core::StateMachine;
use lockstep_journal::archive::{Archive, ContinuousBackup, set_archive_location};
use lockstep_journal::directory::{JournalMeta, read_meta};
use lockstep_journal::reader::{JournalReader, ReadOptions};
use lockstep_journal::storage::DirectStorage;
use lockstep_journal::{BATCH_HEADER_LENGTH, BLOCK_LENGTH, BatchHeader, Checksum};
use lockstep_record::batch::BatchKind;
use lockstep_record::command::{DayOpen, DefineFirm, DefineInstrument, DefineSession, SetBounds};
use lockstep_record::event::{EventSink, NullSink};
use lockstep_record::{Body, RecordWriter, Source};
use lockstep_venue_runner::child::WithDeadline;
use lockstep_venue_runner::flow::Instrument;
use lockstep_venue_runner::model::options::SymbolOptions;
use serde_json::Value;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;

pub const SEGMENT_DATA_LENGTH: u64 = 64 << 10;
const SESSIONS: u16 = 4;
const SYMBOLS: [[u8; 8]; 2] = [*b"LKSA    ", *b"LKSB    "];
const MIDNIGHT_NS: u64 = 1_767_312_000_000_000_000;

/// A data directory with an open journal, and the builder that writes it.
pub struct OpenJournal {
    pub directory: TempDir,
    pub builder: JournalBuilder,
    pub flow: Flow,
}

/// A data directory with a closed journal.
pub struct ClosedJournal {
    pub directory: TempDir,
    pub machine: StateMachine,
}

/// Returns a directory in memory for log buffers, so that tests do not wait for a disk.
pub fn memory_directory() -> TempDir {
    tempfile::tempdir_in("/dev/shm").unwrap_or_else(|_| tempfile::tempdir().unwrap())
}

pub fn begin(sink: &mut dyn EventSink) -> OpenJournal {
    begin_with(SEGMENT_DATA_LENGTH, sink)
}

pub fn begin_with(segment_data_length: u64, sink: &mut dyn EventSink) -> OpenJournal {
    let memory = memory_directory();
    let options = BuildOptions {
        directory: memory.path().join("journal"),
        log_buffer: memory.path().join("log-buffer"),
        segment_data_length,
        ring_length: 1 << 20,
    };
    let mut builder = JournalBuilder::create(&options).unwrap();
    builder.append(BatchKind::Commands, &definitions(), sink).unwrap();
    let instrument = |(symbol, price)| Instrument {
        model: SymbolOptions { live_orders: 100, ..SymbolOptions::new(symbol, price) },
        unit: 1,
    };
    let mut flow =
        Flow::new(3, SESSIONS, SYMBOLS.into_iter().zip([1_000_000, 1_050_000]).map(instrument).collect()).unwrap();
    flow.log_in(&mut builder, sink).unwrap();
    OpenJournal { directory: memory, builder, flow }
}

/// One firm with the sessions FLOW01 to FLOW04, two instruments, and an open day.
fn definitions() -> Records {
    fn put<B: Body>(records: &mut Records, body: &B) {
        records.push(|out| RecordWriter::new(out, Source::default(), body).finish());
    }
    let mut records = Records::default();
    let bounds = SetBounds {
        open_orders_max: 1 << 12,
        instruments_max: 16,
        sessions_max: 64,
        firms_max: 4,
        price_levels_max: 1 << 10,
        _reserved: [0; 12],
    };
    put(&mut records, &bounds);
    put(&mut records, &DefineFirm { firm: 1, code: *b"LKST" });
    for session in 1..=u32::from(SESSIONS) {
        let user = format!("FLOW{session:02}").as_bytes().try_into().unwrap();
        put(
            &mut records,
            &DefineSession { session, firm: 1, user, cancel_on_disconnect: 0, order_entry: 1, _reserved: [0; 8] },
        );
    }
    for (instrument, symbol) in (1..).zip(SYMBOLS) {
        put(&mut records, &DefineInstrument { symbol, instrument, tick_size: 100, lot_size: 1, _reserved: [0; 12] });
    }
    put(
        &mut records,
        &DayOpen { midnight: MIDNIGHT_NS, date: 20_260_102, session_name: *b"  20260102", _reserved: [0; 10] },
    );
    records
}

impl OpenJournal {
    pub fn batches(&mut self, count: u64, sink: &mut dyn EventSink) {
        for _ in 0..count {
            self.flow.batch(&mut self.builder, 400, sink).unwrap();
        }
    }

    pub fn stop(self) -> ClosedJournal {
        let machine = self.builder.stop().unwrap();
        ClosedJournal::released(self.directory, machine)
    }

    pub fn kill(self) -> ClosedJournal {
        let machine = self.builder.kill();
        ClosedJournal::released(self.directory, machine)
    }
}

/// Some segments of a busy day, after a clean stop.
pub fn stopped() -> ClosedJournal {
    let mut open_journal = begin(&mut NullSink);
    open_journal.batches(60, &mut NullSink);
    open_journal.stop()
}

/// Some segments of a busy day, after a kill. All batches are in segments.
pub fn killed() -> ClosedJournal {
    let mut open_journal = begin(&mut NullSink);
    open_journal.batches(60, &mut NullSink);
    open_journal.builder.drain().unwrap();
    open_journal.kill()
}

/// Copies the journal, without its log buffer.
pub fn copy(fixture: &ClosedJournal) -> ClosedJournal {
    let directory = memory_directory();
    let journal = directory.path().join("journal");
    fs::create_dir(&journal).unwrap();
    for entry in fs::read_dir(fixture.journal()).unwrap() {
        let entry = entry.unwrap();
        fs::copy(entry.path(), journal.join(entry.file_name())).unwrap();
    }
    ClosedJournal { directory, machine: StateMachine::new(lockstep_core::Capacity::default()) }
}

/// A batch's header and its location in a segment.
#[derive(Clone, Copy, Debug)]
pub struct BatchLocation {
    pub header: BatchHeader,
    pub segment: u64,
    /// Offset in the segment's file.
    pub offset: u64,
}

impl ClosedJournal {
    /// Waits until the journal's lock is released. A child that another test forks at this moment
    /// holds a copy of the descriptor until it calls exec. Without the wait, the tools would report
    /// that the journal is in use.
    fn released(directory: TempDir, machine: StateMachine) -> Self {
        let lock = fs::metadata(directory.path().join("journal/journal.lock")).unwrap();
        let process = std::process::id().to_string();
        let inode = format!(":{}", lock.ino());
        let is_held = |line: &str| {
            let mut words = line.split_whitespace();
            words.any(|word| word == process) && words.any(|word| word.ends_with(&inode))
        };
        let begun = std::time::Instant::now();
        while fs::read_to_string("/proc/locks").unwrap().lines().any(is_held) {
            assert!(begun.elapsed().as_secs() < 60, "the journal stays locked");
            std::thread::sleep(Duration::from_millis(1));
        }
        Self { directory, machine }
    }

    pub fn journal(&self) -> PathBuf {
        self.directory.path().join("journal")
    }

    pub fn log_buffer(&self) -> PathBuf {
        self.directory.path().join("log-buffer")
    }

    pub fn segment(&self, number: u64) -> PathBuf {
        self.journal().join(lockstep_journal::segment::segment_name(number))
    }

    pub fn meta(&self) -> JournalMeta {
        read_meta(&DirectStorage::open(&self.journal()).unwrap()).unwrap()
    }

    /// Returns the position of every batch in the segments.
    pub fn batches(&self) -> Vec<BatchLocation> {
        let storage = DirectStorage::open(&self.journal()).unwrap();
        let mut reader = JournalReader::new(storage, &self.meta(), ReadOptions::ALL);
        let mut batches = Vec::new();
        while let Some(batch) = reader.next_batch().unwrap() {
            batches.push(BatchLocation {
                header: batch.header,
                segment: batch.position.segment(SEGMENT_DATA_LENGTH),
                offset: BLOCK_LENGTH + batch.position.offset_in_segment(SEGMENT_DATA_LENGTH),
            });
        }
        batches
    }

    /// Changes bytes of a segment's file.
    pub fn patch(&self, segment: u64, change: impl FnOnce(&mut Vec<u8>)) {
        patch(&self.segment(segment), change);
    }

    /// Runs `lockstep journal` with these arguments. `{dir}` and `{log}` stand for the data directory and its log
    /// buffer.
    pub fn run(&self, arguments: &[&str]) -> ToolOutput {
        run_on(self.directory.path(), arguments)
    }

    pub fn json(&self, arguments: &[&str]) -> (i32, Value) {
        let output = self.run(arguments);
        let value =
            serde_json::from_str(&output.out).unwrap_or_else(|error| panic!("{error}: {} {}", output.out, output.err));
        (output.code, value)
    }
}

/// Makes a continuous backup of the whole log, and returns its path.
pub fn back_up(fixture: &ClosedJournal) -> PathBuf {
    let batches = fixture.batches();
    let path = fixture.directory.path().join("backup");
    let (journal, archive) = (DirectStorage::open(&fixture.journal()).unwrap(), DirectStorage::create(&path).unwrap());
    set_archive_location(&journal, &archive).unwrap();
    let mut backup = ContinuousBackup::new(&journal, &fixture.meta(), Archive::open(archive).unwrap());
    while backup.step(batches.last().unwrap().header.index).unwrap().has_more {}
    path
}

/// Changes a batch and recomputes its checksums, as a node with a software bug would write it.
pub fn forge(file: &mut [u8], at: BatchLocation, change: impl FnOnce(&mut BatchHeader, &mut [u8])) {
    let begin = at.offset as usize;
    let mut header = at.header;
    let body_begin = begin + BATCH_HEADER_LENGTH;
    let body = &mut file[body_begin..body_begin + header.body_length as usize];
    change(&mut header, body);
    header.body_checksum = Checksum::of(body);
    file[begin..body_begin].copy_from_slice(&header.encode());
}

pub fn patch(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

pub struct ToolOutput {
    pub code: i32,
    pub out: String,
    pub err: String,
}

pub fn run_on(directory: &Path, arguments: &[&str]) -> ToolOutput {
    let mut all = vec!["journal"];
    all.extend(arguments);
    run_tool(directory, &all)
}

/// Runs any command of the binary.
pub fn run_tool(directory: &Path, arguments: &[&str]) -> ToolOutput {
    let log_buffer = directory.join("log-buffer");
    let arguments = arguments.iter().map(|argument| match *argument {
        "{dir}" => directory.as_os_str().to_owned(),
        "{log}" => log_buffer.as_os_str().to_owned(),
        other => other.into(),
    });
    let output = Command::new(env!("CARGO_BIN_EXE_lockstep")).args(arguments).output_in_time().unwrap();
    ToolOutput {
        // No test expects -1, so termination by a signal always fails the test.
        code: output.status.code().unwrap_or(-1),
        out: String::from_utf8(output.stdout).unwrap(),
        err: String::from_utf8(output.stderr).unwrap(),
    }
}

/// Returns the name, content and modification time of every file, to check that a command changed nothing.
pub fn fingerprint(directory: &Path) -> Vec<(String, Vec<u8>, std::time::SystemTime)> {
    let mut files: Vec<_> = fs::read_dir(directory)
        .unwrap()
        .map(|entry| {
            let entry = entry.unwrap();
            let modified = entry.metadata().unwrap().modified().unwrap();
            let name = entry.file_name().into_string().unwrap();
            (name, fs::read(entry.path()).unwrap(), modified)
        })
        .collect();
    files.sort();
    files
}
