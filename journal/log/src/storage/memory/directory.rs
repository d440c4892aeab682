//! The entries of one directory in memory, and which of them would survive a power cut.
//!
//! Creating, renaming and deleting a file is visible at once, but is certain to survive only after the next sync.
//! Before that a power cut keeps or loses each change as a whole. A change that depends on a lost one is lost too.

use super::content::{Content, SyncedFile};
use super::disk::Disk;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A poisoned lock only means that another thread of the test failed. The bytes are still valid.
pub(super) fn guard<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[derive(Clone, Debug)]
pub(super) enum Entry {
    File(Arc<Mutex<Content>>),
    Directory(Arc<Mutex<Directory>>),
}

impl Entry {
    pub fn file(content: Content) -> Self {
        Self::File(Arc::new(Mutex::new(content)))
    }

    pub fn directory(directory: Directory) -> Self {
        Self::Directory(Arc::new(Mutex::new(directory)))
    }

    fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::File(a), Self::File(b)) => Arc::ptr_eq(a, b),
            (Self::Directory(a), Self::Directory(b)) => Arc::ptr_eq(a, b),
            _ => false,
        }
    }

    /// Frees the space of an entry, although a power cut may bring it back.
    fn unlink(&self) {
        match self {
            Self::File(content) => guard(content).unlink(),
            Self::Directory(directory) => guard(directory).entries.values().for_each(Self::unlink),
        }
    }
}

#[derive(Clone, Debug)]
enum Change {
    Create(String, Entry),
    Rename(String, String, Entry),
    Delete(String, Entry),
}

impl Change {
    /// Replays the change. If an entry that it needs is missing, nothing happens.
    fn apply(&self, entries: &mut BTreeMap<String, Entry>) {
        let has = |entries: &BTreeMap<String, Entry>, name: &str, entry: &Entry| {
            entries.get(name).is_some_and(|found| found.is_same(entry))
        };
        match self {
            Self::Create(name, entry) => {
                entries.entry(name.clone()).or_insert_with(|| entry.clone());
            }
            Self::Rename(from, to, entry) if has(entries, from, entry) => {
                entries.remove(from);
                entries.insert(to.clone(), entry.clone());
            }
            Self::Delete(name, entry) if has(entries, name, entry) => {
                entries.remove(name);
            }
            Self::Rename(..) | Self::Delete(..) => {}
        }
    }
}

#[derive(Default, Debug)]
pub(super) struct Directory {
    entries: BTreeMap<String, Entry>,
    /// The entries at the last sync.
    synced: BTreeMap<String, Entry>,
    /// Changes since then, in order.
    changes: Vec<Change>,
    /// Names of locks that are held.
    pub locks: BTreeSet<String>,
}

impl Directory {
    pub fn entries(&self) -> &BTreeMap<String, Entry> {
        &self.entries
    }

    /// The name must be free.
    pub fn create(&mut self, name: &str, entry: Entry) {
        self.entries.insert(name.to_owned(), entry.clone());
        self.changes.push(Change::Create(name.to_owned(), entry));
    }

    /// Returns false if there is no entry with this name.
    pub fn rename(&mut self, from: &str, to: &str) -> bool {
        let Some(entry) = self.entries.remove(from) else {
            return false;
        };
        let replaced = self.entries.insert(to.to_owned(), entry.clone());
        if let Some(replaced) = replaced.filter(|replaced| !replaced.is_same(&entry)) {
            replaced.unlink();
        }
        let change = Change::Rename(from.to_owned(), to.to_owned(), entry);
        self.changes.push(change);
        true
    }

    /// Deletes a file, or a directory with all its content. Returns false if there is no entry with this name.
    pub fn delete(&mut self, name: &str) -> bool {
        let Some(entry) = self.entries.remove(name) else {
            return false;
        };
        entry.unlink();
        if let Entry::Directory(directory) = &entry {
            guard(directory).clear();
        }
        self.changes.push(Change::Delete(name.to_owned(), entry));
        true
    }

    fn clear(&mut self) {
        let names: Vec<_> = self.entries.keys().cloned().collect();
        for name in names {
            self.delete(&name);
        }
    }

    pub fn sync(&mut self) {
        self.changes.clear();
        self.synced = self.entries.clone();
    }

    /// Adds an entry that is already on disk.
    pub fn put(&mut self, name: &str, entry: Entry) {
        self.entries.insert(name.to_owned(), entry.clone());
        self.synced.insert(name.to_owned(), entry);
    }

    /// Entries that a power cut can neither remove nor replace.
    fn certain(&self) -> BTreeMap<String, Entry> {
        let mut certain = self.synced.clone();
        for change in &self.changes {
            match change {
                Change::Create(name, _) | Change::Delete(name, _) => {
                    certain.remove(name);
                }
                Change::Rename(from, to, _) => {
                    certain.remove(from);
                    certain.remove(to);
                }
            }
        }
        certain
    }

    /// Returns this directory on `disk` after a power cut. `keep` decides for each change whether it had reached the
    /// disk.
    pub fn after_power_cut(&self, disk: &Arc<Disk>, keep: &mut dyn FnMut() -> bool) -> Self {
        let mut entries = self.synced.clone();
        for change in &self.changes {
            if keep() {
                change.apply(&mut entries);
            }
        }
        let mut after = Self::default();
        for (name, entry) in &entries {
            let entry = match entry {
                Entry::File(content) => {
                    let content = guard(content);
                    let bytes = content.after_power_cut(keep);
                    Entry::file(Content::synced(disk, bytes, content.modified_ns).with_unreadable_of(&content))
                }
                Entry::Directory(directory) => Entry::directory(guard(directory).after_power_cut(disk, keep)),
            };
            after.put(name, entry);
        }
        after
    }

    /// The same directory on another disk, all synced.
    pub fn copy(&self, disk: &Arc<Disk>) -> Self {
        let mut copy = Self::default();
        for (name, entry) in &self.entries {
            let entry = match entry {
                Entry::File(content) => {
                    let content = guard(content);
                    let bytes = content.bytes().to_vec();
                    Entry::file(Content::synced(disk, bytes, content.modified_ns).with_unreadable_of(&content))
                }
                Entry::Directory(directory) => Entry::directory(guard(directory).copy(disk)),
            };
            copy.put(name, entry);
        }
        copy
    }

    /// Adds all files that survive a power cut. Their paths begin with `path`.
    pub fn add_synced_files(&self, path: &str, files: &mut BTreeMap<String, SyncedFile>) {
        for (name, entry) in self.certain() {
            let path = format!("{path}{name}");
            match entry {
                Entry::File(content) => {
                    files.insert(path, guard(&content).synced_file());
                }
                Entry::Directory(directory) => {
                    guard(&directory).add_synced_files(&format!("{path}/"), files);
                }
            }
        }
    }
}
