//! A list that changes rarely, and that a thread on the order path follows.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A reader polls [`Published::version`], and takes the lock only after a change.
#[derive(Debug)]
pub struct Published<T> {
    list: Mutex<Arc<[T]>>,
    version: AtomicU64,
}

impl<T> Default for Published<T> {
    fn default() -> Self {
        Self { list: Mutex::default(), version: AtomicU64::new(0) }
    }
}

impl<T> Published<T> {
    fn lock(&self) -> MutexGuard<'_, Arc<[T]>> {
        self.list.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Rises with each change, from 0 for the empty list at the start. Read it before [`Self::get`].
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    pub fn get(&self) -> Arc<[T]> {
        Arc::clone(&self.lock())
    }

    /// Returns whether `list` differs from the one before.
    pub fn set(&self, list: Vec<T>) -> bool
    where
        T: PartialEq,
    {
        let list: Arc<[T]> = list.into();
        let before = std::mem::replace(&mut *self.lock(), Arc::clone(&list));
        let has_changed = before != list;
        self.version.fetch_add(has_changed.into(), Ordering::Release);
        has_changed
    }
}
