//! `kill -9` at any moment.
//!
//! A child process writes a journal and reports what it has acknowledged. The parent kills it, recovers the journal,
//! and compares it with the reports.

use lockstep_journal::directory::{AcknowledgementPolicy, FormatOptions, OpenOptions, format};
use lockstep_journal::recovery::{CommitMode, Finding};
use lockstep_journal::storage::DirectStorage;
use lockstep_journal::{Journal, LogTail, RING_LENGTH_MIN, SealFields, StartOptions};
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use tempfile::TempDir;

const DIRECTORY: &str = "LOCKSTEP_TEST_JOURNAL";
const RING: &str = "LOCKSTEP_TEST_RING";
const POLICY: &str = "LOCKSTEP_TEST_POLICY";
const CYCLES: u64 = 3;
/// With the policy `local`, the disk is this number of batches behind.
const LAZY_BATCHES: u64 = 64;

fn start_options(policy: AcknowledgementPolicy, ring: PathBuf) -> StartOptions {
    StartOptions {
        // The build's directory may be in memory. That does not matter here, because only the process dies.
        open: OpenOptions { policy, allow_volatile: true },
        host: None,
        log_buffer_path: Some(ring),
        ring_length: RING_LENGTH_MIN,
        ring_length_min: RING_LENGTH_MIN,
        from: LogTail::EMPTY,
        witness_index: 0,
        held_sequence: u64::MAX,
        has_backup: false,
        commit_mode: CommitMode::SingleNode,
    }
}

/// The content of record `index`, which every process can calculate.
fn body(index: u64) -> Vec<u8> {
    let words = index.wrapping_mul(0x9e37_79b9_7f4a_7c15) % 200;
    (0..words).flat_map(|word| (index ^ (word << 32)).to_le_bytes()).collect()
}

fn fields(tail: &LogTail, term: u64) -> SealFields {
    SealFields {
        kind: 1,
        term,
        index: tail.index + 1,
        first_sequence: tail.next_sequence,
        timestamp: tail.timestamp + 1,
        commit_index: tail.index.saturating_sub(1),
        digest_index: 0,
        digest: 0,
        feature_set_version: 0,
    }
}

/// The child process: appends batches for ever, and reports on standard output what the policy acknowledges.
#[test]
#[ignore = "run as a child process by the other tests"]
fn journaling_child() {
    let variable = |name| std::env::var_os(name).expect("run by the parent test");
    // The deadline of the parent, which reads until this process ends.
    std::thread::spawn(|| {
        std::thread::sleep(std::time::Duration::from_secs(600));
        std::process::exit(1);
    });
    let policy = match variable(POLICY).to_str() {
        Some("durable") => AcknowledgementPolicy::Durable,
        _ => AcknowledgementPolicy::Local,
    };
    let storage = DirectStorage::open(Path::new(&variable(DIRECTORY))).unwrap();
    let options = start_options(policy, PathBuf::from(variable(RING)));
    let mut journal = Journal::open(&storage, &options).unwrap();
    let term = journal.begin_term().unwrap();
    let mut appender = journal.buffer.appender(journal.directory.meta().timeline_id).unwrap();
    let mut writer = journal.writer();
    let mut preparer = journal.preparer();
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !stop.load(Ordering::Relaxed) {
                if preparer.do_work() == 0 {
                    std::thread::sleep(std::time::Duration::from_micros(200));
                }
            }
        });
        let mut out = std::io::stdout();
        loop {
            let body = body(appender.tail().index + 1);
            while appender.begin(body.len()).is_err() {
                writer.do_work().unwrap();
            }
            appender.push(&body).unwrap();
            let published = appender.seal(&fields(&appender.tail().clone(), term));
            // A node with the policy `local` does the same. Otherwise a busy machine kills the child only after its
            // writes.
            if policy == AcknowledgementPolicy::Durable || published.index.is_multiple_of(LAZY_BATCHES) {
                writer.do_work().unwrap();
            }
            while policy == AcknowledgementPolicy::Durable && journal.buffer.durable_position() < published.end() {
                writer.do_work().unwrap();
            }
            writeln!(out, "ack {}", published.index).unwrap();
        }
    });
}

struct Fixture {
    directory: TempDir,
    ring: TempDir,
}

impl Fixture {
    fn new() -> Self {
        let fixture = Self {
            directory: tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap(),
            ring: tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap(),
        };
        let options = FormatOptions { segment_data_length: 128 << 10, ..FormatOptions::new_cluster(0).unwrap() };
        format(&fixture.storage(), &options).unwrap();
        fixture
    }

    fn storage(&self) -> DirectStorage {
        DirectStorage::open(self.directory.path()).unwrap()
    }

    fn ring(&self) -> PathBuf {
        self.ring.path().join("log")
    }

    /// Runs a child until it has acknowledged `count` batches, and kills it. Returns the last acknowledged index.
    fn run_and_kill(&self, policy: &str, count: u64) -> u64 {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "--ignored", "--nocapture", "restart::journaling_child"])
            .env(DIRECTORY, self.directory.path())
            .env(RING, self.ring())
            .env(POLICY, policy)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let mut seen = 0;
        let mut last = 0;
        for line in lines.map_while(Result::ok) {
            let Some(index) = line.strip_prefix("ack ").and_then(|text| text.parse().ok()) else {
                continue;
            };
            last = index;
            seen += 1;
            if seen == count {
                child.kill().unwrap();
            }
        }
        child.wait().unwrap();
        assert!(seen >= count, "the child acknowledged only {seen} of {count}");
        last
    }

    /// Recovers with the policy's options, and reads everything back.
    fn recover(&self, policy: AcknowledgementPolicy) -> Journal<DirectStorage> {
        let journal = Journal::open(&self.storage(), &start_options(policy, self.ring())).unwrap();
        let mut reader = journal.reader(LogTail::EMPTY);
        let mut index = 0;
        while let Some(batch) = reader.next_batch().unwrap() {
            index += 1;
            assert_eq!(batch.header.index, index, "unbroken");
            assert_eq!(batch.header.first_sequence, index, "one record each, none doubled");
            assert_eq!(batch.body(), body(index));
        }
        assert_eq!(index, journal.recovery.tail.index);
        journal
    }
}

fn cycles(name: &str, policy: AcknowledgementPolicy, keep_ring: bool) {
    let fixture = Fixture::new();
    let mut taken = 0;
    for cycle in 0..CYCLES {
        let acknowledged = fixture.run_and_kill(name, 10 + cycle * 67);
        if !keep_ring {
            std::fs::remove_file(fixture.ring()).unwrap();
        }
        let journal = fixture.recover(policy);
        let tail = journal.recovery.tail;
        assert!(tail.index >= acknowledged, "{} < {acknowledged}", tail.index);
        taken += journal.recovery.pending_batches;
        let missing = |finding: &Finding| matches!(finding, Finding::LogBufferMissing { .. });
        assert_eq!(journal.recovery.findings.iter().any(missing), !keep_ring);
        println!("{name}: {acknowledged} acknowledged, {} recovered", tail.index);
    }
    if policy == AcknowledgementPolicy::Local {
        assert!(taken > 0, "vacuous test: every kill came after the disk write");
    }
}

#[test]
#[ignore = "depends on the host: kills a process"]
fn local_acknowledgements_survive_kill_9() {
    cycles("local", AcknowledgementPolicy::Local, true);
}

#[test]
#[ignore = "depends on the host: kills a process"]
fn durable_acknowledgements_survive_kill_9_and_the_loss_of_the_log_buffer() {
    cycles("durable", AcknowledgementPolicy::Durable, false);
    cycles("durable", AcknowledgementPolicy::Durable, true);
}

#[test]
#[ignore = "depends on the host: /dev/shm"]
fn a_clean_stop_leaves_nothing_to_do() {
    let fixture = Fixture::new();
    for _ in 0..3 {
        let mut journal = fixture.recover_any();
        let term = journal.begin_term().unwrap();
        let mut appender = journal.buffer.appender(journal.directory.meta().timeline_id).unwrap();
        let mut writer = journal.writer();
        let mut preparer = journal.preparer();
        appender.begin(0).unwrap();
        let tail = *appender.tail();
        let last = appender.seal(&fields(&tail, term));
        while !writer.is_drained() {
            preparer.do_work();
            writer.do_work().unwrap();
        }
        writer.sync().unwrap();
        journal.stopped(last.index).unwrap();
        drop((writer, appender, journal));
        std::fs::remove_file(fixture.ring()).unwrap();
        let journal = fixture.recover_any();
        assert_eq!(journal.recovery.findings, [Finding::CleanStop]);
        assert_eq!(journal.recovery.tail.index, last.index);
        assert_eq!(journal.hard_state.state().commit_index, last.index);
    }
}

impl Fixture {
    fn recover_any(&self) -> Journal<DirectStorage> {
        let options = start_options(AcknowledgementPolicy::Durable, self.ring());
        Journal::open(&self.storage(), &options).unwrap()
    }
}
