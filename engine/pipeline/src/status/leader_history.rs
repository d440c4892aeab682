//! What a cluster node has observed of previous leaders, to distinguish a failover from an outage.
//!
//! The venue is up while a leader serves clients. When this node becomes leader, the time since
//! clients were last served decides whether there was an outage. A standalone node has observed no
//! other leader, so each of its starts follows an outage.

use lockstep_record::Term;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// A longer time without service is an outage. Auctions that fell due during an outage must not
/// trade, because participants could not react (docs/decisions/0027). An election takes much less
/// time.
pub const OUTAGE_NS_MIN: u64 = 5_000_000_000;

/// Shared by consensus, which records the leader's term, and the control thread, which records when
/// clients were served.
#[derive(Debug, Default)]
pub struct LeaderHistory {
    /// Term of the known leader; 0 = none.
    leader_term: AtomicU64,
    /// When a leader last served clients, on the monotonic clock; 0 = not since this node's start.
    served_ns: AtomicU64,
    follows_outage: AtomicBool,
    has_reconnect_period: AtomicBool,
}

impl LeaderHistory {
    /// Only cluster consensus calls this. `term` is that of the known leader, possibly this node; 0
    /// = none.
    pub fn set_leader_term(&self, term: Term) {
        self.leader_term.store(term.0, Ordering::Relaxed);
    }

    /// Term of the known leader; 0 = none.
    pub fn leader_term(&self) -> Term {
        Term(self.leader_term.load(Ordering::Relaxed))
    }

    /// Records that a leader is serving clients now. Only the control thread calls this.
    pub fn set_served(&self, now_ns: u64) {
        self.served_ns.store(now_ns.max(1), Ordering::Relaxed);
    }

    /// Time since a leader was last observed serving clients. `None`: never since this node
    /// started.
    pub fn unserved_ns(&self, now_ns: u64) -> Option<u64> {
        let served_ns = self.served_ns.load(Ordering::Relaxed);
        (served_ns != 0).then(|| now_ns.saturating_sub(served_ns))
    }

    /// Only consensus calls this, when this node becomes leader. Returns whether the term follows
    /// an outage.
    pub fn begin_term(&self, now_ns: u64) -> bool {
        let unserved_ns = self.unserved_ns(now_ns);
        let is_outage = unserved_ns.is_none_or(|unserved_ns| unserved_ns > OUTAGE_NS_MIN);
        self.follows_outage.store(is_outage, Ordering::Release);
        is_outage
    }

    /// Only the engine calls this, periodically.
    pub fn set_reconnect_period(&self, has_period: bool) {
        self.has_reconnect_period.store(has_period, Ordering::Relaxed);
    }

    /// Whether the state machine postpones auctions after an outage. Every node then knows `BatchKind::AfterOutage`.
    pub fn has_reconnect_period(&self) -> bool {
        self.has_reconnect_period.load(Ordering::Relaxed)
    }

    /// Whether the term in which this node leads follows an outage.
    pub fn follows_outage(&self) -> bool {
        self.follows_outage.load(Ordering::Acquire)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: u64 = 1_000_000_000;

    /// Regression: two of three machines were down from 8:55 to 10:00. The third had followed a
    /// leader before, so it treated the outage as a failover, and the 9:00 opening auction traded
    /// before any participant could log in.
    #[test]
    fn outage_is_detected_by_elapsed_time() {
        let leader_history = LeaderHistory::default();
        assert!(leader_history.begin_term(S), "the first start");
        leader_history.set_served(2 * S);
        assert!(!leader_history.begin_term(3 * S));
        assert!(!leader_history.begin_term(4 * S), "the first election failed");
        assert!(leader_history.begin_term(3_900 * S));
        // This leader fails before it serves any client, so the outage continues.
        assert!(leader_history.begin_term(3_901 * S));
    }
}
