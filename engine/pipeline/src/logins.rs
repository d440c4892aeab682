//! The login cache that the nodes of a cluster share in memory.
//!
//! A password hash takes 50 ms. After a failover, a thousand clients log in at once to a node that
//! has not yet verified any password. The leader therefore replicates each verified password to its
//! peers, as an HMAC under the cluster key. This cache is never written to disk.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The MAC of a verified password. It reveals nothing without the cluster key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Proof {
    pub session: u32,
    pub mac: [u8; 32],
    /// The network from which the user logged in.
    pub network: u64,
    pub used_s: u64,
}

#[derive(Debug, Default)]
struct Table {
    /// Indexed by session.
    proofs: Vec<Option<Proof>>,
    /// Sessions whose entry has not yet been sent to the peers.
    news: Vec<u32>,
}

/// The shared login cache. The password workers write to it, and consensus replicates it.
#[derive(Debug)]
pub struct SharedLogins {
    table: Mutex<Table>,
    has_news: AtomicBool,
}

impl SharedLogins {
    pub fn new(sessions_max: u32) -> Self {
        let table = Table {
            proofs: vec![None; sessions_max as usize + 1],
            news: Vec::new(),
        };
        Self {
            table: Mutex::new(table),
            has_news: AtomicBool::new(false),
        }
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn get(&self, session: u32) -> Option<Proof> {
        self.table().proofs.get(session as usize).copied().flatten()
    }

    /// Records a login verified on this node, and queues it for the peers.
    pub fn note(&self, proof: Proof) {
        let mut table = self.table();
        if self.put(&mut table, proof) {
            table.news.push(proof.session);
            self.has_news.store(true, Ordering::Release);
        }
    }

    /// Records a login verified by a peer.
    pub fn handle(&self, proof: Proof) {
        self.put(&mut self.table(), proof);
    }

    /// Returns whether the entry changed.
    fn put(&self, table: &mut Table, proof: Proof) -> bool {
        let Some(kept) = table.proofs.get_mut(proof.session as usize) else {
            return false;
        };
        let is_new = kept.is_none_or(|kept| kept.mac != proof.mac || kept.network != proof.network);
        *kept = Some(proof);
        is_new
    }

    /// Takes the entries not yet sent to the peers. Takes no lock if there are none.
    #[inline]
    pub fn take_news(&self) -> Vec<Proof> {
        if !self.has_news.load(Ordering::Acquire) {
            return Vec::new();
        }
        self.has_news.store(false, Ordering::Relaxed);
        let mut table = self.table();
        let news = std::mem::take(&mut table.news);
        let proofs = news.iter().filter_map(|at| table.proofs[*at as usize]);
        proofs.collect()
    }

    /// All entries, for a peer that has just connected.
    pub fn all(&self) -> Vec<Proof> {
        self.table().proofs.iter().flatten().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verified_login_is_replicated_once() {
        let (one, two) = (SharedLogins::new(3), SharedLogins::new(3));
        let proof = |session, mac| Proof {
            session,
            mac: [mac; 32],
            network: 5,
            used_s: 6,
        };
        one.note(proof(2, 9));
        one.note(proof(2, 9));
        one.note(proof(4, 9));
        let news = one.take_news();
        assert_eq!(
            (news.as_slice(), one.take_news().len()),
            (&[proof(2, 9)][..], 0)
        );
        news.into_iter().for_each(|proof| two.handle(proof));
        assert_eq!(two.get(2), Some(proof(2, 9)));
        assert_eq!(
            (two.get(3), two.get(4), two.take_news().len()),
            (None, None, 0)
        );
        one.note(proof(2, 8));
        assert_eq!(one.take_news(), [proof(2, 8)]);
        assert_eq!(one.all(), [proof(2, 8)]);
    }
}
