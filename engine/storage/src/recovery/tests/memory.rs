//! A node with all its files in memory, on a machine that loses power.

use super::*;
use lockstep_journal::journal::Host;
use lockstep_journal::storage::MemoryStorage;
use lockstep_journal::{BootId, LogBufferId};
use lockstep_pipeline::status::repairs::Repairs;
pub(super) use lockstep_random::Random;
use lockstep_runtime::platform::SimulatedMachine;

pub(super) struct Machine<S: Storage> {
    pub disk: S,
    pub commit_mode: CommitMode,
    config: Config,
    platform: SharedPlatform,
    boots: u16,
    starts: u16,
    /// Log buffers are real files in shared memory.
    shared_memory: TempDir,
}

/// A disk with an empty journal.
pub(super) fn formatted() -> MemoryStorage {
    formatted_with(FORMAT.segment_data_length)
}

pub(super) fn formatted_with(segment_data_length: u64) -> MemoryStorage {
    let disk = MemoryStorage::new();
    let options = FormatOptions { segment_data_length, ..FORMAT };
    format(&disk.create_directory(JOURNAL_DIRECTORY).unwrap(), &options).unwrap();
    disk
}

impl<S: Storage> Machine<S> {
    pub fn new(disk: S) -> Self {
        Self {
            disk,
            commit_mode: CommitMode::SingleNode,
            config: config("directory = \"not on a disk\"\n"),
            platform: ThisMachine::shared(),
            boots: 1,
            starts: 0,
            shared_memory: tempfile::tempdir().unwrap(),
        }
    }

    pub fn start(&mut self) -> NodeRun<S> {
        self.try_start(self.starts.is_multiple_of(2)).unwrap()
    }

    pub fn try_start(&mut self, uses_one_thread: bool) -> Result<NodeRun<S>, Fatal> {
        self.starts += 1;
        let host = Host {
            boot_id: BootId(u128::from(self.boots).to_le_bytes()),
            log_buffer_id: LogBufferId(u128::from(self.starts).to_le_bytes()),
            log_buffer_directory: self.shared_memory.path().to_owned(),
        };
        let mut context = RecoveryContext {
            host,
            platform: Arc::clone(&self.platform),
            report,
            reserve_address: &mut || Ok(()),
            uses_one_thread,
            commit_mode: self.commit_mode,
        };
        let recovered = recover_in(&self.disk, &self.config, &mut context)?;
        Ok(NodeRun {
            number: recovered.machine.last_user_ref(SessionId(1), 0),
            recovered,
            config: self.config.clone(),
            reserved: 0,
        })
    }

    /// Reboots after a power cut. The contents of memory are lost.
    pub fn boot(&mut self, disk: S) {
        self.disk = disk;
        self.shared_memory = tempfile::tempdir().unwrap();
        self.boots += 1;
    }
}

impl Machine<MemoryStorage> {
    /// Cuts the power. Memory and any part of the unsynced data are lost.
    fn cut_power(&mut self, random: &mut Random) {
        let synced = self.disk.synced_files();
        let disk = self.disk.power_cut(|| random.below(2) == 0);
        let journal = disk.open_directory(JOURNAL_DIRECTORY).unwrap();
        for (path, file) in &synced {
            if let Some(name) = path.strip_prefix("journal/") {
                assert!(file.is_in(&journal.get(name).unwrap()), "{path}");
            }
        }
        self.boot(disk);
    }

    fn stream(&self) -> Option<Vec<u8>> {
        let streams = self.disk.open_directory(STREAM_DIRECTORY).unwrap();
        streams.open_directory("DAY0000001").ok()?.get("1.stream")
    }
}

/// All of a node's files go through `Storage`, so it also runs in memory. Whichever unsynced bytes
/// and directory entries a power cut loses, the acknowledged state and streams are recovered.
#[test]
fn in_memory_node_recovers_from_kills_and_power_cuts() {
    let _guard = ONE_AT_A_TIME.lock().unwrap_or_else(|e| e.into_inner());
    for seed in 0..12 {
        let mut random = Random(seed);
        let mut machine = Machine::new(formatted());
        let mut node = machine.start();
        node.open_day(1);
        for round in 0..5 {
            node.trade(1 + random.below(40) as u32);
            let end = node.kill();
            let stream = machine.stream();
            assert!(stream.as_ref().is_some_and(|stream| !stream.is_empty()));
            if random.below(2) == 0 {
                machine.cut_power(&mut random);
            }
            let again = machine.start();
            assert_eq!(again.kill(), end, "seed {seed}, round {round}");
            assert_eq!(machine.stream(), stream, "seed {seed}, round {round}");
            node = machine.start();
        }
        let end = node.stop();
        assert_eq!(machine.start().kill(), end, "seed {seed}");
    }
    assert!(!std::path::Path::new("not on a disk").exists());
}

/// Regression: a supervisor requested a stop while a node replayed a long log. The node kept
/// replaying, and was killed before it finished.
#[test]
fn replay_stops_on_request() {
    let _guard = ONE_AT_A_TIME.lock().unwrap_or_else(|e| e.into_inner());
    let mut machine = Machine::new(formatted());
    let mut node = machine.start();
    node.open_day(1);
    node.trade(200);
    let end = node.kill();
    let requested = SimulatedMachine::new(1, 0, machine.shared_memory.path());
    requested.set_must_stop(true);
    let before = std::mem::replace(&mut machine.platform, Arc::new(requested));
    for uses_one_thread in [false, true] {
        let fatal = machine.try_start(uses_one_thread).err();
        assert!(fatal.as_ref().is_some_and(Fatal::is_stop), "{fatal:?}");
    }
    machine.platform = before;
    assert_eq!(machine.start().kill(), end);
}

/// Regression: one byte in a stream file of the open day was damaged. A client that requested those
/// messages stopped the venue, again after each restart, until an operator removed the files.
#[test]
fn a_reader_reports_a_damaged_stream_file_and_waits_for_its_repair() {
    let _guard = ONE_AT_A_TIME.lock().unwrap_or_else(|e| e.into_inner());
    let mut machine = Machine::new(formatted());
    let mut node = machine.start();
    node.open_day(1);
    node.trade(200);
    node.kill();
    let whole = machine.stream().unwrap();
    let mut damaged = whole.clone();
    damaged[2] = b'?'; // the first packet's type
    let streams = machine.disk.open_directory(STREAM_DIRECTORY).unwrap();
    let day = streams.open_directory("DAY0000001").unwrap();
    day.put("1.stream", &damaged);

    let node = machine.start();
    let repairs = Arc::<Repairs>::default();
    let streams = &node.recovered.streams;
    let mut reader = streams.readers().reporting_to(Arc::clone(&repairs));
    let mut read = || reader.read(SessionId(1), 1, &mut [0; 8192]).unwrap().1;
    assert_eq!(read(), 0);
    let reported = repairs.take_reports().unwrap().suspects.pop_first();
    assert_eq!(reported.unwrap().to_string(), "DAY0000001/1.stream");
    day.put("1.stream", &whole);
    assert_eq!(read(), 0, "the file is read again before its repair has ended");
    streams.live().reopen_files();
    assert!(read() > 50);
    node.kill();
}
