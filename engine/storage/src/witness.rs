//! Stores once a second how far a single node's log is synced (decision 0143). A replica's consensus does the same.
//!
//! After a power loss, recovery takes no batch up to the stored index for a torn write. No order waits for this write.

use lockstep_journal::directory::{Acknowledged, HardState, HardStateFile, JournalMeta};
use lockstep_journal::storage::{Storage, StorageError};
use lockstep_journal::{LogBuffer, OpenError};
use lockstep_pipeline::journal::open_fatal;
use lockstep_record::Term;
use lockstep_runtime::agent::Now;
use lockstep_runtime::fatal::Fatal;
use lockstep_runtime::worker::{Wake, Worker};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

const PERIOD: Duration = Duration::from_secs(1);

/// The hard state of a running single node. Its workers write it only through this handle, so none undoes the change
/// of another.
#[derive(Clone, Debug)]
pub struct SharedHardState<S: Storage>(Arc<Mutex<HardStateFile<S>>>);

impl<S: Storage> SharedHardState<S> {
    pub fn open(journal: &S, meta: &JournalMeta) -> Result<Self, Fatal> {
        let file = HardStateFile::open(journal, meta).map_err(|e| open_fatal(&OpenError::HardState(e)))?;
        Ok(Self(Arc::new(Mutex::new(file))))
    }

    /// Stores the result of `change`. It is on disk when this returns.
    pub fn update(&self, change: impl FnOnce(HardState) -> HardState) -> Result<(), StorageError> {
        let mut file = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let state = change(*file.state());
        file.store(&state)
    }
}

/// The worker that stores [`HardState::acknowledged`] under the policy `durable`.
#[derive(Debug)]
pub struct WitnessWorker<S: Storage> {
    hard_state: SharedHardState<S>,
    buffer: Arc<LogBuffer>,
    /// The term of this run, and its last batch that is stored. At first, that is the last batch of the previous run.
    stored: Acknowledged,
    has_failed: bool,
}

impl<S: Storage> WitnessWorker<S> {
    /// Call it before the first batch of `term`.
    pub fn new(hard_state: SharedHardState<S>, buffer: Arc<LogBuffer>, term: Term) -> Self {
        let stored = Acknowledged { term: term.0, index: buffer.published_index() };
        Self { hard_state, buffer, stored, has_failed: false }
    }
}

impl<S: Storage> Worker for WitnessWorker<S>
where
    HardStateFile<S>: Send,
{
    fn name(&self) -> &'static str {
        "hard-state"
    }

    fn do_work(&mut self, _: Now) -> Wake {
        let acknowledged = Acknowledged { index: self.buffer.commit_index(), ..self.stored };
        if acknowledged > self.stored {
            let result = self.hard_state.update(|state| HardState { acknowledged, ..state });
            match &result {
                Ok(()) => self.stored = acknowledged,
                Err(_) if self.has_failed => {}
                Err(error) => tracing::error!(
                    %error,
                    "journal: cannot store how far the log is synced, so writes that the disk drops may go unnoticed; check the disk"
                ),
            }
            self.has_failed = result.is_err();
        }
        Wake::After(PERIOD)
    }
}
