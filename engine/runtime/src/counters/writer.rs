//! The node's side of the metrics file: creates it, and hands out the writers of its cells.

use super::checksums::{ChecksumHistory, ChecksumKind, RING_WORDS};
use super::layout::{ABSENT, GATEWAY_LAYOUT, HEARTBEAT_AT, HISTOGRAM_WORDS, LAYOUT, Layout, NAME_WORDS, STATE_AT};
use super::location::resolved;
use super::mapping::{Cells, Mapping};
use super::sample::Sample;
use super::table::{CounterId, MetricType};
use super::view::CountersView;
use super::warnings::WarningWriter;
use crate::health::heartbeat_clock_ns;
use std::fs::{File, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Warnings contain addresses and user names, so only the node's user and group may read the file.
const MODE: u32 = 0o640;

/// The metrics file as the node writes it. Readers consider the node alive until the last clone is dropped.
#[derive(Clone, Debug)]
pub struct Counters {
    mapping: Arc<Mapping>,
    layout: &'static Layout,
    _lock: Option<Arc<Lock>>,
}

/// A metrics file that is complete and locked, and does not have its name yet. Dropping it removes the file.
#[derive(Debug)]
pub struct StagedFile {
    /// Empty once the file has its name.
    staged: PathBuf,
    path: PathBuf,
}

#[expect(clippy::disallowed_methods, reason = "the metrics file is a real file in shared memory")]
impl StagedFile {
    /// Replaces the previous file. Its readers keep its last values.
    pub fn publish(mut self) -> io::Result<()> {
        std::fs::rename(&self.staged, &self.path)?;
        self.staged.clear();
        Ok(())
    }

    fn remove(&self) {
        let _ = std::fs::remove_file(&self.staged);
    }
}

impl Drop for StagedFile {
    fn drop(&mut self) {
        self.remove();
    }
}

/// Whether a live process of this user writes the metrics file. The lock alone must not stop a start, because every
/// reader can take it. Only this user can write a heartbeat.
#[expect(clippy::disallowed_methods, reason = "the metrics file is a real file in shared memory")]
pub fn is_in_use(path: &Path) -> bool {
    let user = rustix::process::geteuid().as_raw();
    std::fs::symlink_metadata(path).is_ok_and(|status| status.uid() == user)
        && CountersView::open(path).is_ok_and(|old| old.health().is_up())
}

/// The file, opened a second time. A lock on the mapped descriptor would last until the kernel has freed the memory of
/// a killed process.
#[derive(Debug)]
struct Lock(File);

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing is not enough while a forked child shares the descriptor.
        let _ = self.0.unlock();
    }
}

#[expect(clippy::disallowed_methods, reason = "the metrics file is a real file in shared memory")]
impl Counters {
    /// Creates a metrics file at `path`, or replaces it. For tests, benches and the simulator.
    pub fn create(path: &Path) -> io::Result<Self> {
        Self::replace(path, b"")
    }

    /// Creates the metrics file of the node that runs in `data_directory`, or replaces that of its last run.
    ///
    /// # Errors
    /// [`ErrorKind::WouldBlock`] if another node writes the file or is creating it. Nothing was changed then.
    pub fn create_for_node(path: &Path, data_directory: &Path) -> io::Result<Self> {
        // Of two simultaneous starts, only one may find the file unlocked. Recovery reports a missing directory.
        let directory = File::open(data_directory).ok().map(Lock);
        if let Some(Lock(directory)) = &directory
            && let Err(std::fs::TryLockError::WouldBlock) = directory.try_lock()
        {
            return Err(ErrorKind::WouldBlock.into());
        }
        if is_in_use(path) {
            return Err(ErrorKind::WouldBlock.into());
        }
        Self::replace(path, resolved(data_directory).as_os_str().as_bytes())
    }

    /// Creates the metrics file of the gateway that is configured in `config_file`, beside `path`.
    pub fn stage_for_gateway(path: &Path, config_file: &Path) -> io::Result<(Self, StagedFile)> {
        let owner = resolved(config_file);
        Self::stage(&GATEWAY_LAYOUT, path, owner.as_os_str().as_bytes())
    }

    fn replace(path: &Path, directory: &[u8]) -> io::Result<Self> {
        let (counters, file) = Self::stage(&LAYOUT, path, directory)?;
        file.publish().map(|()| counters)
    }

    fn stage(layout: &'static Layout, path: &Path, directory: &[u8]) -> io::Result<(Self, StagedFile)> {
        let file = StagedFile { staged: path.with_added_extension("new"), path: path.to_owned() };
        file.remove();
        Ok((Self::create_new(layout, &file.staged, directory)?, file))
    }

    fn create_new(layout: &'static Layout, path: &Path, directory: &[u8]) -> io::Result<Self> {
        let mut options = OpenOptions::new();
        let mut file = options.read(true).write(true).create_new(true).mode(0o600).open(path)?;
        let lock = Lock(File::open(path)?);
        lock.0.try_lock()?;
        file.set_permissions(Permissions::from_mode(MODE))?;
        // Every byte is written, so a full file system causes an error here, and not a SIGBUS later.
        file.write_all(&layout.initial_bytes(directory, heartbeat_clock_ns()))?;
        Ok(Self { mapping: Arc::new(Mapping::for_writing(&file)?), layout, _lock: Some(Arc::new(lock)) })
    }
}

impl Counters {
    /// Metrics without a file, for a node that cannot create one. Only [`Self::sample`] can read them.
    pub fn private() -> io::Result<Self> {
        Self::without_file(&LAYOUT)
    }

    /// As [`Self::private`], for a gateway.
    pub fn private_for_gateway() -> io::Result<Self> {
        Self::without_file(&GATEWAY_LAYOUT)
    }

    fn without_file(layout: &'static Layout) -> io::Result<Self> {
        Ok(Self { mapping: Arc::new(Mapping::private(&layout.initial_bytes(b"", 0))?), layout, _lock: None })
    }

    /// Copies and decodes all cells.
    pub fn sample(&self) -> Sample {
        Sample::with_schema(&self.layout.descriptors, &self.mapping.copy(self.layout.checksums_at()))
    }

    /// The writer of a metric without a label. Give it to one thread only, because adding is a plain load and store.
    pub fn counter(&self, id: CounterId) -> Counter {
        self.labelled(id, "")
    }

    /// The writer of one series. Panics if the table does not have this label value.
    pub fn labelled(&self, id: CounterId, label_value: &str) -> Counter {
        Counter(self.cells(id, label_value, 1))
    }

    /// The writers of all series, in the order of the label's values.
    pub fn family(&self, id: CounterId) -> Vec<Counter> {
        let series = self.layout.descriptor(id).series();
        series.map(|(_, at)| self.word(at)).collect()
    }

    /// The writer of a metric with the label `peer`.
    pub fn peers(&self, id: CounterId) -> PeerGauges {
        let descriptor = self.layout.descriptor(id);
        assert_eq!(descriptor.label, "peer");
        let slots = descriptor.series().map(|(_, at)| (self.word(at + 1), self.word(at)));
        PeerGauges(slots.collect())
    }

    /// The writers of a metric with the label `rule`, by slot. No series exists until it gets a name.
    pub fn named(&self, id: CounterId) -> Vec<NamedCounter> {
        let descriptor = self.layout.descriptor(id);
        assert_eq!(descriptor.label, "rule");
        let series = |(number, (_, at))| NamedCounter {
            cells: Cells::new(&self.mapping, at, NAME_WORDS.end),
            number,
            name: SeriesName::NONE,
        };
        (1..).zip(descriptor.series()).map(series).collect()
    }

    /// The latency histogram of one of the [`STAGES`](super::STAGES).
    pub fn histogram(&self, stage: &str) -> HistogramCells {
        HistogramCells(self.cells(CounterId::OrderLatency, stage, HISTOGRAM_WORDS))
    }

    /// The cell for the discriminant of [`NodeState`](crate::health::NodeState).
    pub fn state(&self) -> Counter {
        self.word(STATE_AT)
    }

    /// The cell for [`heartbeat_clock_ns`].
    pub fn heartbeat(&self) -> Counter {
        self.word(HEARTBEAT_AT)
    }

    /// The writer of the ring of warnings. Take only one.
    pub fn warnings(&self) -> WarningWriter {
        WarningWriter::new(&self.mapping)
    }

    /// The ring of one kind of checksum. Only one thread may record in it.
    pub fn checksums(&self, kind: ChecksumKind) -> ChecksumHistory {
        let start = self.layout.checksums_at() + kind as usize * RING_WORDS;
        ChecksumHistory(Cells::new(&self.mapping, start, RING_WORDS))
    }

    fn word(&self, at: usize) -> Counter {
        Counter(Cells::new(&self.mapping, at, 1))
    }

    fn cells(&self, id: CounterId, label_value: &str, length: usize) -> Cells {
        let descriptor = self.layout.descriptor(id);
        assert_eq!(descriptor.metric_type == MetricType::Histogram, length > 1);
        let found = descriptor.series().find(|(value, _)| *value == label_value);
        let (_, at) = found.unwrap_or_else(|| panic!("{id:?} has no series {label_value:?}"));
        Cells::new(&self.mapping, at, length)
    }
}

/// Writes one counter or gauge. Each must have exactly one writing thread.
#[derive(Clone, Debug)]
pub struct Counter(Cells);

impl Counter {
    #[inline(always)]
    pub fn add(&self, n: u64) {
        self.set(self.get().wrapping_add(n));
    }

    #[inline(always)]
    pub fn set(&self, value: u64) {
        self.0.first().store(value, Ordering::Relaxed);
    }

    /// `None` removes the series, for a value that is unknown or does not apply now.
    #[inline]
    pub fn set_optional(&self, value: Option<u64>) {
        self.set(value.map_or(ABSENT, |value| value.min(ABSENT - 1)));
    }

    /// The stored word; `u64::MAX` while an optional series does not exist.
    #[inline(always)]
    pub fn get(&self) -> u64 {
        self.0.first().load(Ordering::Relaxed)
    }
}

/// A label value of at most 32 ASCII letters, digits and `_`, padded with zeros.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SeriesName([u8; 8 * (NAME_WORDS.end - NAME_WORDS.start)]);

impl SeriesName {
    /// The name of a series that does not exist.
    pub const NONE: Self = Self([0; _]);

    /// Panics if the name is too long.
    pub fn new(name: &str) -> Self {
        let mut padded = Self::NONE;
        padded.0[..name.len()].copy_from_slice(name.as_bytes());
        padded
    }
}

/// Writes a counter whose label value is chosen at run time.
#[derive(Debug)]
pub struct NamedCounter {
    cells: Cells,
    /// The label value for a reader that does not know names.
    number: u64,
    name: SeriesName,
}

impl NamedCounter {
    pub fn name(&self) -> SeriesName {
        self.name
    }

    /// Ends the series, and begins one with this name at 0, unless that is [`SeriesName::NONE`].
    pub fn rename(&mut self, name: SeriesName) {
        let words = self.cells.all();
        // A reader omits a series whose number is 0.
        words[1].store(0, Ordering::Relaxed);
        words[0].store(0, Ordering::Release);
        for (word, bytes) in words[NAME_WORDS].iter().zip(name.0.as_chunks().0) {
            word.store(u64::from_le_bytes(*bytes), Ordering::Release);
        }
        if name != SeriesName::NONE {
            words[1].store(self.number, Ordering::Release);
        }
        self.name = name;
    }

    /// The series must have a name.
    pub fn add(&self, n: u64) {
        let value = self.cells.first();
        value.store(value.load(Ordering::Relaxed) + n, Ordering::Relaxed);
    }
}

/// The cells of one histogram.
#[derive(Clone, Debug)]
pub struct HistogramCells(Cells);

impl HistogramCells {
    #[inline(always)]
    pub fn cells(&self) -> &[AtomicU64] {
        self.0.all()
    }
}

/// Writes a gauge that has one series per peer. Each slot is a node id and its value.
#[derive(Clone, Debug)]
pub struct PeerGauges(Vec<(Counter, Counter)>);

impl PeerGauges {
    /// Replaces all series by these pairs of node id and value.
    pub fn set(&self, mut values: impl Iterator<Item = (u64, u64)>) {
        for (node, value) in &self.0 {
            let next = values.next();
            node.set(next.map_or(0, |(node, _)| node));
            value.set_optional(next.map(|(_, value)| value));
        }
    }
}
