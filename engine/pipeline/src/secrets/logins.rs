//! The login cache that the nodes of a cluster share in memory.
//!
//! A password hash takes 50 ms. After a failover, a thousand clients log in at once to a node that
//! has not yet verified any password. The leader therefore replicates each verified password to its
//! peers, as an HMAC under the cluster key. This cache is never written to disk.

use lockstep_core::SESSIONS_MAX;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The MAC of a verified password. It reveals nothing without the cluster key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LoginMac {
    pub session: u32,
    pub mac: [u8; 32],
    /// The network from which the user logged in.
    pub network: u64,
    pub used_s: u64,
}

#[derive(Debug, Default)]
struct Table {
    /// By session id.
    entries: BTreeMap<u32, LoginMac>,
    /// Sessions whose entry has not yet been sent to the peers.
    unsent: Vec<u32>,
}

/// The shared login cache. The password workers write to it, and consensus replicates it.
#[derive(Debug, Default)]
pub struct SharedLogins {
    table: Mutex<Table>,
    has_unsent: AtomicBool,
}

impl SharedLogins {
    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn get(&self, session: u32) -> Option<LoginMac> {
        self.table().entries.get(&session).copied()
    }

    /// Records a login verified on this node, and queues it for the peers.
    pub fn record(&self, entry: LoginMac) {
        let mut table = self.table();
        if self.put(&mut table, entry) {
            table.unsent.push(entry.session);
            self.has_unsent.store(true, Ordering::Release);
        }
    }

    /// Records a login verified by a peer.
    pub fn handle(&self, entry: LoginMac) {
        self.put(&mut self.table(), entry);
    }

    /// Returns whether the entry changed.
    fn put(&self, table: &mut Table, entry: LoginMac) -> bool {
        if entry.session > SESSIONS_MAX {
            return false;
        }
        let before = table.entries.insert(entry.session, entry);
        before.is_none_or(|before| before.mac != entry.mac || before.network != entry.network)
    }

    /// Takes the entries not yet sent to the peers. Takes no lock if there are none.
    #[inline]
    pub fn take_unsent(&self) -> Vec<LoginMac> {
        if !self.has_unsent.load(Ordering::Acquire) {
            return Vec::new();
        }
        self.has_unsent.store(false, Ordering::Relaxed);
        let mut table = self.table();
        let unsent = std::mem::take(&mut table.unsent);
        let entries = unsent.iter().filter_map(|session| table.entries.get(session));
        entries.copied().collect()
    }

    /// All entries, for a peer that has just connected.
    pub fn all(&self) -> Vec<LoginMac> {
        self.table().entries.values().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verified_login_is_replicated_once() {
        let one = SharedLogins::default();
        let two = SharedLogins::default();
        let entry = |session, mac| LoginMac { session, mac: [mac; 32], network: 5, used_s: 6 };
        one.record(entry(2, 9));
        one.record(entry(2, 9));
        one.record(entry(SESSIONS_MAX + 1, 9));
        let unsent = one.take_unsent();
        assert_eq!((unsent.as_slice(), one.take_unsent().len()), (&[entry(2, 9)][..], 0));
        unsent.into_iter().for_each(|entry| two.handle(entry));
        assert_eq!(two.get(2), Some(entry(2, 9)));
        assert_eq!((two.get(3), one.get(SESSIONS_MAX + 1), two.take_unsent().len()), (None, None, 0));
        one.record(entry(2, 8));
        assert_eq!(one.take_unsent(), [entry(2, 8)]);
        assert_eq!(one.all(), [entry(2, 8)]);
    }
}
