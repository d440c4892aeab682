//! The node's side of the metrics file: creates it, and hands out the writers of its cells.

use super::layout::{ABSENT, HEARTBEAT_AT, HISTOGRAM_WORDS, LAYOUT, STATE_AT};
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
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Warnings contain addresses and user names, so only the node's user and group may read the file.
const MODE: u32 = 0o640;

/// The metrics file as the node writes it. Readers consider the node alive until the last clone is dropped.
#[derive(Clone, Debug)]
pub struct Counters {
    mapping: Arc<Mapping>,
    _lock: Option<Arc<Lock>>,
}

/// The file, opened a second time. A lock on the mapped descriptor would last until the kernel has freed the memory of a
/// killed process.
#[derive(Debug)]
struct Lock(File);

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing is not enough while a forked child shares the descriptor.
        let _ = self.0.unlock();
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "the metrics file is a real file in shared memory"
)]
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
        // The lock alone must not stop a start, because every reader can take it. Only this user can write a heartbeat.
        let user = rustix::process::geteuid().as_raw();
        if std::fs::symlink_metadata(path).is_ok_and(|status| status.uid() == user)
            && CountersView::open(path).is_ok_and(|old| old.health().is_up())
        {
            return Err(ErrorKind::WouldBlock.into());
        }
        Self::replace(path, resolved(data_directory).as_os_str().as_bytes())
    }

    /// The file gets its name when it is complete and locked. A reader of the previous one keeps its last values.
    fn replace(path: &Path, directory: &[u8]) -> io::Result<Self> {
        let new = path.with_added_extension("new");
        let _ = std::fs::remove_file(&new);
        let created = Self::create_new(&new, directory);
        let renamed = created.and_then(|counters| std::fs::rename(&new, path).map(|()| counters));
        if renamed.is_err() {
            let _ = std::fs::remove_file(&new);
        }
        renamed
    }

    fn create_new(path: &Path, directory: &[u8]) -> io::Result<Self> {
        let mut options = OpenOptions::new();
        let mut file = options
            .read(true)
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path)?;
        let lock = Lock(File::open(path)?);
        lock.0.try_lock()?;
        file.set_permissions(Permissions::from_mode(MODE))?;
        // Every byte is written, so a full file system causes an error here, and not a SIGBUS later.
        file.write_all(&LAYOUT.initial_bytes(directory, heartbeat_clock_ns()))?;
        Ok(Self {
            mapping: Arc::new(Mapping::for_writing(&file)?),
            _lock: Some(Arc::new(lock)),
        })
    }
}

impl Counters {
    /// Metrics without a file, for a node that cannot create one. Only [`Self::sample`] can read them.
    pub fn private() -> io::Result<Self> {
        Ok(Self {
            mapping: Arc::new(Mapping::private(&LAYOUT.initial_bytes(b"", 0))?),
            _lock: None,
        })
    }

    /// Copies and decodes all cells.
    pub fn sample(&self) -> Sample {
        Sample::with_schema(&LAYOUT.descriptors, &self.mapping.copy())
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
        let series = LAYOUT.descriptor(id).series();
        series.map(|(_, at)| self.word(at)).collect()
    }

    /// The writer of a metric with the label `peer`.
    pub fn peers(&self, id: CounterId) -> PeerGauges {
        let descriptor = LAYOUT.descriptor(id);
        assert_eq!(descriptor.label, "peer");
        let slots = descriptor
            .series()
            .map(|(_, at)| (self.word(at + 1), self.word(at)));
        PeerGauges(slots.collect())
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

    fn word(&self, at: usize) -> Counter {
        Counter(Cells::new(&self.mapping, at, 1))
    }

    fn cells(&self, id: CounterId, label_value: &str, length: usize) -> Cells {
        let descriptor = LAYOUT.descriptor(id);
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
