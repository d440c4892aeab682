//! What a member of a group knows of the leaders before it.
//!
//! The venue is at work while a leader serves clients. When this node begins to lead, the time since then decides
//! whether the venue was down. A node that runs alone has not seen another leader, so each of its starts follows an
//! outage.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// If no node has served clients for longer, the venue was down. Auctions that fell due in this time must not trade,
/// because members could not react (docs/decisions/0027). An election needs much less time.
pub const OUTAGE_NS_MIN: u64 = 5_000_000_000;

/// Shared by consensus, which writes who leads, and the operator's thread, which writes when clients were served.
#[derive(Debug, Default)]
pub struct Succession {
    /// Term of the leader that this node knows; 0 = it knows none.
    leader_term: AtomicU64,
    /// The first such term since this node's start.
    first_term: AtomicU64,
    /// When a leader last served clients, on the monotonic clock; 0 = not since this node's start.
    served_ns: AtomicU64,
    follows_outage: AtomicBool,
}

impl Succession {
    /// Only consensus of a group calls this. `term`: of the leader that this node knows, maybe itself; 0 = it knows none.
    pub fn set_leader_term(&self, term: u64) {
        self.leader_term.store(term, Ordering::Relaxed);
        if self.first_term.load(Ordering::Relaxed) == 0 {
            self.first_term.store(term, Ordering::Relaxed);
        }
    }

    /// Term of the leader that this node knows; 0 = it knows none.
    pub fn leader_term(&self) -> u64 {
        self.leader_term.load(Ordering::Relaxed)
    }

    /// The first term whose leader this node has known since its start; 0 = none yet.
    pub fn first_term(&self) -> u64 {
        self.first_term.load(Ordering::Relaxed)
    }

    /// Only the operator's thread calls this. A leader serves clients at this moment.
    pub fn set_served(&self, now_ns: u64) {
        self.served_ns.store(now_ns.max(1), Ordering::Relaxed);
    }

    /// How long no node has served clients, as far as this node knows. `None`: not since its start.
    pub fn unserved_ns(&self, now_ns: u64) -> Option<u64> {
        let served_ns = self.served_ns.load(Ordering::Relaxed);
        (served_ns != 0).then(|| now_ns.saturating_sub(served_ns))
    }

    /// Only consensus calls this, when this node begins to lead. Returns whether the venue was down before.
    pub fn begin_term(&self, now_ns: u64) -> bool {
        let unserved_ns = self.unserved_ns(now_ns);
        let is_outage = unserved_ns.is_none_or(|unserved_ns| unserved_ns > OUTAGE_NS_MIN);
        self.follows_outage.store(is_outage, Ordering::Release);
        is_outage
    }

    /// Whether the venue was down before the term in which this node leads.
    pub fn follows_outage(&self) -> bool {
        self.follows_outage.load(Ordering::Acquire)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: u64 = 1_000_000_000;

    /// Story: two of three machines were down from 8:55 to 10:00. The third one had followed a leader before, so it
    /// took the outage for a failover, and the opening auction of 9:00 traded before any member could log in.
    #[test]
    fn time_decides_whether_the_venue_was_down_and_not_what_the_process_remembers() {
        let succession = Succession::default();
        assert!(succession.begin_term(S), "the first start");
        succession.set_served(2 * S);
        assert!(!succession.begin_term(3 * S));
        assert!(!succession.begin_term(4 * S), "the first election failed");
        assert!(succession.begin_term(3_900 * S));
        // This leader is lost before it serves anybody: nobody could react yet.
        assert!(succession.begin_term(3_901 * S));
    }
}
