//! The metrics of the newest snapshot.

use super::StateCopy;
use lockstep_journal::snapshot::snapshot_name;
use lockstep_journal::storage::Storage;
use lockstep_runtime::counters::{Counter, CounterId, Counters};
use lockstep_runtime::fatal::Fatal;

#[derive(Debug)]
pub(super) struct NewestSnapshot {
    index: Counter,
    written_ms: Counter,
    scan_failed: Counter,
}

impl NewestSnapshot {
    pub fn new(counters: &Counters) -> Self {
        Self {
            index: counters.counter(CounterId::SnapshotIndex),
            written_ms: counters.counter(CounterId::SnapshotTimeMs),
            scan_failed: counters.counter(CounterId::LedgerScanFailed),
        }
    }

    /// Takes a snapshot, and publishes the result.
    pub fn save<S: Storage>(&self, storage: &S, state_copy: &mut StateCopy<S>) -> Result<(), Fatal> {
        let saved = state_copy.save();
        self.scan_failed.set(state_copy.has_scan_failed().into());
        let header = saved?;
        let index = header.info.tail.index;
        self.set(storage, index);
        tracing::info!(index, bytes = header.file_length, "snapshot taken");
        Ok(())
    }

    /// `index` is that of the snapshot's last batch; 0 = there is none.
    pub fn set(&self, storage: &impl Storage, index: u64) {
        let stat = || storage.stat(&snapshot_name(index)).ok();
        let status = (index != 0).then(stat).flatten();
        self.written_ms.set_optional(status.map(|it| it.modified_ns / 1_000_000));
        self.index.set(index);
    }
}
