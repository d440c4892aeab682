//! Finds sessions without a scan of their table, which may have an entry for each customer (decision 0151).
//!
//! **Invariant:** the index is derived from the sessions, and is not in the image. Only operator records change it, so
//! it may allocate.

use crate::state::sessions::session::Session;
use alloc::collections::{BTreeMap, BTreeSet};
use core::ops::Bound;
use lockstep_record::{FirmId, Sequence, SessionId};

#[derive(PartialEq, Eq, Debug, Default)]
pub(crate) struct SessionIndex {
    by_user: BTreeMap<[u8; 6], SessionId>,
    by_firm: BTreeSet<(FirmId, SessionId)>,
    by_credential: BTreeSet<(Sequence, SessionId)>,
    drop_copy: BTreeSet<SessionId>,
    brokers: BTreeSet<SessionId>,
}

impl SessionIndex {
    /// Adds a session, whose user no other session may have.
    pub fn insert(&mut self, id: SessionId, session: &Session) {
        self.by_user.insert(session.user, id);
        self.by_firm.extend(session.firms().map(|firm| (firm, id)));
        self.by_credential.insert((session.credential_sequence, id));
        if session.is_broker {
            self.brokers.insert(id);
        }
        if session.drop_copy.is_some() {
            self.drop_copy.insert(id);
        }
    }

    /// Removes a session. `session` must be as it was inserted.
    pub fn remove(&mut self, id: SessionId, session: &Session) {
        assert_eq!(self.by_user.remove(&session.user), Some(id), "the session is in the index");
        for firm in session.firms() {
            self.by_firm.remove(&(firm, id));
        }
        self.by_credential.remove(&(session.credential_sequence, id));
        self.brokers.remove(&id);
        self.drop_copy.remove(&id);
    }

    pub fn find(&self, user: [u8; 6]) -> Option<SessionId> {
        self.by_user.get(&user).copied()
    }

    /// The lowest id above `after` of a session that acts for this firm.
    pub fn next_of_firm(&self, firm: FirmId, after: SessionId) -> Option<SessionId> {
        let own = self.of_firm(firm, after).next();
        let broker = self.brokers.range(above(after)).next();
        [own, broker.copied()].into_iter().flatten().min()
    }

    /// The ids above `after` of the sessions that have this firm as their own or a permitted one, in ascending order.
    pub fn of_firm(&self, firm: FirmId, after: SessionId) -> impl Iterator<Item = SessionId> + '_ {
        self.by_firm.range(above((firm, after))).take_while(move |(found, _)| *found == firm).map(|(_, id)| *id)
    }

    /// The sessions in the order of their `credential_sequence` and id, from those above `after` on.
    pub fn credentials_after(&self, after: (Sequence, SessionId)) -> impl Iterator<Item = SessionId> + '_ {
        self.by_credential.range(above(after)).map(|(_, id)| *id)
    }

    pub fn has_brokers(&self) -> bool {
        !self.brokers.is_empty()
    }

    /// Returns whether a session is for drop copy. Reading [`Session::drop_copy`] instead would load a second cache
    /// line of each session in a pass over all of them.
    #[inline]
    pub fn is_drop_copy(&self, id: SessionId) -> bool {
        self.drop_copy.contains(&id)
    }

    pub fn drop_copy_sessions(&self) -> impl Iterator<Item = SessionId> + '_ {
        self.drop_copy.iter().copied()
    }
}

fn above<T>(key: T) -> (Bound<T>, Bound<T>) {
    (Bound::Excluded(key), Bound::Unbounded)
}
