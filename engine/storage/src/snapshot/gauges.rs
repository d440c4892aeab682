//! The metrics of the newest snapshot.

use lockstep_journal::snapshot::snapshot_name;
use lockstep_journal::storage::Storage;
use lockstep_runtime::counters::{Counter, CounterId, Counters};

#[derive(Debug)]
pub(super) struct NewestSnapshot {
    index: Counter,
    written_ms: Counter,
}

impl NewestSnapshot {
    pub fn new(counters: &Counters) -> Self {
        Self {
            index: counters.counter(CounterId::SnapshotIndex),
            written_ms: counters.counter(CounterId::SnapshotTimeMs),
        }
    }

    /// `index` is that of the snapshot's last batch; 0 = there is none.
    pub fn set(&self, storage: &impl Storage, index: u64) {
        let stat = || storage.stat(&snapshot_name(index)).ok();
        let status = (index != 0).then(stat).flatten();
        self.written_ms.set_optional(status.map(|it| it.modified_ns / 1_000_000));
        self.index.set(index);
    }
}
