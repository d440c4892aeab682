//! Logins that were right, shared among the nodes of a group in memory.
//!
//! A slow hash takes 50 ms. After a failover a thousand clients log in at once, at a node that has not checked a password
//! yet. So the leader tells the others which passwords were right (D8), as an HMAC with the group's key. Nothing of it gets
//! on a disk.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// A password was right. Without the group's key it says nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Proof {
    pub session: u32,
    pub mac: [u8; 32],
    /// The network of the user's login.
    pub network: u64,
    pub used_s: u64,
}

#[derive(Debug, Default)]
struct Table {
    /// By session.
    proofs: Vec<Option<Proof>>,
    /// Sessions whose proof the others do not have yet.
    news: Vec<u32>,
}

/// See the module. Threads that verify passwords write here, and consensus sends and receives.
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

    /// A login was right here. The other nodes will know.
    pub fn note(&self, proof: Proof) {
        let mut table = self.table();
        if self.put(&mut table, proof) {
            table.news.push(proof.session);
            self.has_news.store(true, Ordering::Release);
        }
    }

    /// Another node says so.
    pub fn handle(&self, proof: Proof) {
        self.put(&mut self.table(), proof);
    }

    /// Returns whether it is new.
    fn put(&self, table: &mut Table, proof: Proof) -> bool {
        let Some(kept) = table.proofs.get_mut(proof.session as usize) else {
            return false;
        };
        let is_new = kept.is_none_or(|kept| kept.mac != proof.mac || kept.network != proof.network);
        *kept = Some(proof);
        is_new
    }

    /// What the others do not know yet. Without news this takes no lock.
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

    /// Everything, for a node that has just connected.
    pub fn all(&self) -> Vec<Proof> {
        self.table().proofs.iter().flatten().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_one_node_has_verified_is_told_once_and_known_to_all() {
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
