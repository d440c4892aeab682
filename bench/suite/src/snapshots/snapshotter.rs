//! Runs the node's snapshot agent on a separate thread.

use crate::harness::SnapshotParts;
use anyhow::{Result, bail};
use lockstep_journal::snapshot;
use lockstep_journal::storage::{DirectStorage, Storage};
use lockstep_runtime::agent::{Agent, Now};
use lockstep_runtime::counters::Counter;
use lockstep_storage::snapshot::SnapshotAgent;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The snapshot agent, stepped by the bench.
pub(super) struct Snapshotter {
    agent: SnapshotAgent<DirectStorage>,
    /// Index of the newest snapshot: as reported by the agent, and as last seen here.
    newest: Counter,
    last: u64,
    storage: DirectStorage,
    begun: Instant,
    pub taken: u64,
    /// Size of the last snapshot.
    pub bytes: u64,
}

impl Snapshotter {
    pub fn new(snapshot_parts: SnapshotParts) -> Self {
        let SnapshotParts { agent, storage, newest } = snapshot_parts;
        Self { agent, newest, last: 0, storage, begun: Instant::now(), taken: 0, bytes: 0 }
    }

    fn now(&self) -> Now {
        let monotonic_ns = self.begun.elapsed().as_nanos() as u64;
        Now { monotonic_ns }
    }

    /// Lets the agent read everything that was written since the last call. In a node it does this
    /// continuously.
    pub fn catch_up(&mut self) -> Result<()> {
        // The agent polls the log only periodically, so it has caught up once it has been idle for
        // this long.
        let idle_min = Duration::from_millis(120);
        let mut idle_since = Instant::now();
        while idle_since.elapsed() < idle_min {
            let now = self.now();
            if self.agent.do_work(now)? > 0 {
                idle_since = Instant::now();
            }
        }
        self.last = self.newest.get();
        self.remove_older()
    }

    /// Takes one snapshot after another until `over` is true.
    pub fn take_until(&mut self, over: &AtomicBool) -> Result<()> {
        let before = self.taken;
        while !over.load(Ordering::Acquire) {
            let now = self.now();
            let work = self.agent.do_work(now)?;
            if self.newest.get() != self.last {
                self.last = self.newest.get();
                self.taken += 1;
                self.remove_older()?;
            } else if work == 0 {
                std::thread::sleep(Duration::from_millis(1));
            }
        }
        if self.taken == before {
            bail!("a round ended before its first snapshot was complete: increase --commands");
        }
        Ok(())
    }

    fn remove_older(&mut self) -> Result<()> {
        let mut indices = snapshot::list(&self.storage)?;
        let Some(newest) = indices.pop() else {
            return Ok(());
        };
        let name = snapshot::snapshot_name(newest);
        self.bytes = std::fs::metadata(self.storage.directory().join(name))?.len();
        for index in indices {
            let name = snapshot::snapshot_name(index);
            self.storage.delete(&name)?;
        }
        Ok(())
    }
}
