//! A reader's side of the metrics file.

use super::checksums::{self, ChecksumKind};
use super::layout::{
    ABSENT, CHECKSUM_FIELDS_AT, Descriptor, FILE_BYTES_MAX, HEARTBEAT_AT, SERIES_AT, STATE_AT, invalid, parse_schema,
};
use super::location::{is_locked, open_untrusted};
use super::mapping::Mapping;
use super::sample::Sample;
use super::table::CounterId;
use crate::health::{Health, heartbeat_clock_ns};
use rustix::process::{getegid, geteuid, getgroups};
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

/// The offset of a counter in a [`CountersView`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CounterOffset(usize);

/// The mapped metrics file of one run of a node, which may have ended. Open the path again to see a later run.
#[derive(Debug)]
pub struct CountersView {
    file: File,
    inode: u64,
    mapping: Mapping,
    schema: Vec<Descriptor>,
    rings: Rings,
}

/// Where the file has its checksums. They lie inside it.
#[derive(Debug)]
struct Rings {
    start: usize,
    slots: usize,
    count: usize,
}

impl Rings {
    fn of(mapping: &Mapping) -> Option<Self> {
        let fields = mapping.words().get(CHECKSUM_FIELDS_AT..)?.first_chunk()?;
        let load = |word: &AtomicU64| word.load(Ordering::Relaxed) as usize;
        let [start, slots, count] = fields.each_ref().map(load);
        let words = slots.checked_mul(count)?.checked_mul(2)?;
        let is_inside = start >= SERIES_AT && start.checked_add(words)? <= mapping.words().len();
        is_inside.then_some(Self { start, slots, count })
    }
}

impl CountersView {
    /// # Errors
    /// The file cannot be read, belongs to a foreign user and group, or as for [`Sample::parse`].
    pub fn open(path: &Path) -> io::Result<Self> {
        let file = open_untrusted(path)?;
        let status = file.metadata()?;
        if !status.is_file() || !(8..=FILE_BYTES_MAX).contains(&status.len()) {
            return Err(invalid("not a metrics file"));
        }
        check_owner(&status)?;
        let mapping = Mapping::for_reading(&file)?;
        let rings = Rings::of(&mapping);
        // The schema is checked first, because its error names another format.
        let length = rings.as_ref().map_or(mapping.words().len(), |it| it.start);
        let schema = parse_schema(&mapping.copy(length))?;
        let rings = rings.ok_or_else(|| invalid("the metrics file is truncated"))?;
        Ok(Self { file, inode: status.ino(), mapping, schema, rings })
    }

    /// Differs between two consecutive runs of a node.
    pub fn run_id(&self) -> u64 {
        self.inode
    }

    /// Whether the node lives, and its state. It is dead if its lock is gone.
    pub fn health(&self) -> Health {
        let is_alive = self.is_whole() && is_locked(&self.file).unwrap_or(false);
        let load = |at| if is_alive { self.load(at) } else { 0 };
        Health::derive(is_alive, load(STATE_AT), load(HEARTBEAT_AT), heartbeat_clock_ns())
    }

    /// Copies and decodes everything except the checksums. Cells are read one after the other, not at one instant.
    ///
    /// # Errors
    /// The file was truncated after it was opened.
    pub fn sample(&self) -> io::Result<Sample> {
        if !self.is_whole() {
            return Err(invalid("the metrics file was truncated"));
        }
        Ok(Sample::with_schema(&self.schema, &self.mapping.copy(self.rings.start)))
    }

    /// Finds a metric without a label. `None`: the node that wrote the file did not have it.
    pub fn find(&self, id: CounterId) -> Option<CounterOffset> {
        let found = self.schema.iter().find(|it| it.id == id as u32 && it.label.is_empty());
        found.map(|descriptor| CounterOffset(descriptor.start))
    }

    /// The value at an offset that [`Self::find`] returned; 0 while the series does not exist. Unlike [`Self::sample`],
    /// it allocates nothing and takes only one cache line from the node.
    pub fn value(&self, offset: CounterOffset) -> u64 {
        Some(self.load(offset.0)).filter(|value| *value != ABSENT).unwrap_or(0)
    }

    /// The retained checksums of one kind, as pairs of batch index and checksum after that batch, oldest first. All
    /// these batches are committed. Some may be missing; the result is empty if the node does not calculate this kind.
    ///
    /// # Errors
    /// The file was truncated after it was opened.
    pub fn checksums(&self, kind: ChecksumKind) -> io::Result<Vec<(u64, u64)>> {
        if !self.is_whole() {
            return Err(invalid("the metrics file was truncated"));
        }
        let Rings { start, slots, count } = self.rings;
        let all = &self.mapping.words()[start..].as_chunks().0[..slots * count];
        let ring = all.iter().skip(slots.saturating_mul(kind as usize)).take(slots);
        let mut found = Vec::from_iter(ring.filter_map(checksums::load));
        found.sort_unstable();
        Ok(found)
    }

    fn load(&self, at: usize) -> u64 {
        self.mapping.words()[at].load(Ordering::Relaxed)
    }

    /// Reading a page beyond the end of the file would raise SIGBUS.
    fn is_whole(&self) -> bool {
        let length = 8 * self.mapping.words().len() as u64;
        self.file.metadata().is_ok_and(|status| status.len() >= length)
    }
}

/// Every user can create a file of this name, and let the reader open it. Only a user or group of the reader is
/// trusted, which the mode of a real metrics file implies anyway. Root reads every file.
pub(super) fn is_trusted(owner: (u32, u32), user: u32, groups: &[u32]) -> bool {
    user == 0 || [0, user].contains(&owner.0) || groups.contains(&owner.1)
}

fn check_owner(status: &Metadata) -> io::Result<()> {
    let groups = getgroups()?.into_iter().chain([getegid()]);
    let groups = Vec::from_iter(groups.map(|group| group.as_raw()));
    let user = status.uid();
    let group = status.gid();
    if is_trusted((user, group), geteuid().as_raw(), &groups) {
        return Ok(());
    }
    let what = format!(
        "it belongs to user {user} and group {group}, of which this process is not a member, so it may be forged"
    );
    Err(io::Error::new(io::ErrorKind::PermissionDenied, what))
}

/// The stored integer of one metric, summed over its series; 0 if it has none now.
pub fn read_counter(path: &Path, id: CounterId) -> io::Result<u64> {
    let view = CountersView::open(path)?;
    if let Some(offset) = view.find(id) {
        return Ok(view.value(offset));
    }
    let sample = view.sample()?;
    let found = sample.metric(id).map(|_| sample.value(id).unwrap_or(0));
    found.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "no such counter in the file"))
}
