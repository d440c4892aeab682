//! The progress of recovery, shared with the thread that applies the log while it is being verified.

use crate::LogPosition;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Condvar, Mutex, PoisonError};

/// The end of the batches on disk that recovery has verified and that may be applied.
///
/// If features are active, recovery changes nothing until these batches are applied: a binary that
/// does not support one of the features must leave the journal untouched.
#[derive(Debug)]
pub struct VerifiedPosition {
    position: AtomicU64,
    /// Whether recovery has verified everything and is waiting.
    is_complete: AtomicBool,
    is_interrupted: AtomicBool,
    /// Whether everything up to the position could be applied.
    applied: Mutex<Option<bool>>,
    applied_changed: Condvar,
}

impl VerifiedPosition {
    /// Starts at `from`, the position at which recovery begins.
    pub fn new(from: LogPosition) -> Self {
        Self {
            position: AtomicU64::new(from.0),
            is_complete: AtomicBool::new(false),
            is_interrupted: AtomicBool::new(false),
            applied: Mutex::new(None),
            applied_changed: Condvar::new(),
        }
    }

    /// The position up to which batches may be applied now.
    pub fn get(&self) -> LogPosition {
        LogPosition(self.position.load(Ordering::Acquire))
    }

    pub(crate) fn set(&self, position: LogPosition) {
        self.position.store(position.0, Ordering::Release);
    }

    /// Whether recovery is waiting for [`Self::set_applied`]. The position is then final.
    pub fn is_complete(&self) -> bool {
        self.is_complete.load(Ordering::Acquire)
    }

    /// Aborts recovery soon, if it has not changed anything yet.
    pub fn interrupt(&self) {
        self.is_interrupted.store(true, Ordering::Release);
    }

    pub(crate) fn is_interrupted(&self) -> bool {
        self.is_interrupted.load(Ordering::Acquire)
    }

    /// Reports whether everything up to the position could be applied, and wakes recovery.
    pub fn set_applied(&self, is_applied: bool) {
        *self.applied.lock().unwrap_or_else(PoisonError::into_inner) = Some(is_applied);
        self.applied_changed.notify_one();
    }

    /// Blocks until [`Self::set_applied`] is called, and returns whether everything could be applied.
    pub(crate) fn await_applied(&self) -> bool {
        self.is_complete.store(true, Ordering::Release);
        let mut applied = self.applied.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            if let Some(is_applied) = *applied {
                return is_applied;
            }
            applied = self.applied_changed.wait(applied).unwrap_or_else(PoisonError::into_inner);
        }
    }
}
