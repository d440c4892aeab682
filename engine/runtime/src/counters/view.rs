//! A reader's side of the metrics file.

use super::layout::{
    ABSENT, Descriptor, FILE_BYTES_MAX, HEARTBEAT_AT, STATE_AT, invalid, parse_schema,
};
use super::location::{is_locked, open_untrusted};
use super::mapping::Mapping;
use super::sample::{CounterValue, Sample};
use super::table::CounterId;
use crate::health::{Health, heartbeat_clock_ns};
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{Ordering, fence};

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
}

impl CountersView {
    /// # Errors
    /// The file cannot be read, or as for [`Sample::parse`].
    pub fn open(path: &Path) -> io::Result<Self> {
        let file = open_untrusted(path)?;
        let status = file.metadata()?;
        if !status.is_file() || !(8..=FILE_BYTES_MAX).contains(&status.len()) {
            return Err(invalid("not a metrics file"));
        }
        let mapping = Mapping::for_reading(&file)?;
        let schema = parse_schema(&copy(&mapping))?;
        Ok(Self {
            file,
            inode: status.ino(),
            mapping,
            schema,
        })
    }

    /// Differs between two consecutive runs of a node.
    pub fn run_id(&self) -> u64 {
        self.inode
    }

    /// Whether the node lives, and its state. It is dead if its lock is gone.
    pub fn health(&self) -> Health {
        let is_alive = self.is_whole() && is_locked(&self.file).unwrap_or(false);
        let load = |at| if is_alive { self.load(at) } else { 0 };
        Health::derive(
            is_alive,
            load(STATE_AT),
            load(HEARTBEAT_AT),
            heartbeat_clock_ns(),
        )
    }

    /// Copies and decodes the whole file. Cells are read one after the other, not at one instant.
    ///
    /// # Errors
    /// The file was truncated after it was opened.
    pub fn sample(&self) -> io::Result<Sample> {
        if !self.is_whole() {
            return Err(invalid("the metrics file was truncated"));
        }
        Ok(Sample::with_schema(&self.schema, &copy(&self.mapping)))
    }

    /// Finds a metric without a label. `None`: the node that wrote the file did not have it.
    pub fn find(&self, id: CounterId) -> Option<CounterOffset> {
        let found = self
            .schema
            .iter()
            .find(|it| it.id == id as u32 && it.label.is_empty());
        found.map(|descriptor| CounterOffset(descriptor.start))
    }

    /// The value at an offset that [`Self::find`] returned; 0 while the series does not exist. Unlike [`Self::sample`],
    /// it allocates nothing and takes only one cache line from the node.
    pub fn value(&self, offset: CounterOffset) -> u64 {
        Some(self.load(offset.0))
            .filter(|value| *value != ABSENT)
            .unwrap_or(0)
    }

    fn load(&self, at: usize) -> u64 {
        self.mapping.words()[at].load(Ordering::Relaxed)
    }

    /// Reading a page beyond the end of the file would raise SIGBUS.
    fn is_whole(&self) -> bool {
        let length = 8 * self.mapping.words().len() as u64;
        self.file
            .metadata()
            .is_ok_and(|status| status.len() >= length)
    }
}

/// Loads all words in ascending order, on which the ring of warnings depends.
fn copy(mapping: &Mapping) -> Vec<u64> {
    let mut words = Vec::with_capacity(mapping.words().len());
    for word in mapping.words() {
        words.push(word.load(Ordering::Relaxed));
        fence(Ordering::Acquire);
    }
    words
}

/// Lists the metrics of a running or ended node.
pub fn read_counters(path: &Path) -> io::Result<Vec<CounterValue>> {
    Ok(CountersView::open(path)?.sample()?.values())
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
