//! The life cycle of a replica. `docs/reference/cluster-protocol.md`, "Life cycle of a replica", has the diagram.
//!
//! **Invariant:** the commit index advances only in [`State::Running`]. Each transition asserts that it is legal; no
//! peer, file or operator can cause an illegal one.

use crate::membership::promotion::Promotion;

/// How long a restarted cluster waits for absent peers. One of them may have been force-promoted, and its cluster
/// contacts each fenced node at shorter intervals than this.
const PEER_WAIT_NS: u64 = 3_000_000_000;
/// How long a fenced node informs the other nodes of its site before it exits. Some may just be starting.
const FENCED_NS: u64 = 500_000_000;
/// How long a removed node keeps running, so that a former leader can still transfer leadership to its successor.
const REMOVED_NS: u64 = 200_000_000;
/// How long a stopping node waits for another leader.
const LEADERSHIP_TRANSFER_NS_MAX: u64 = 500_000_000;

#[derive(Clone, PartialEq, Eq, Debug)]
enum State {
    /// The process has just started, and an absent peer may belong to a newer timeline. Elections and replication run.
    AwaitingPeers { until_ns: u64 },
    /// Leader, follower or learner, as Raft decides.
    Running,
    /// An operator has force-promoted this node, and its hard state does not have the new timeline yet. A crash would
    /// undo the promotion, so no client and no peer may see it.
    Promoting(Promotion),
    /// A newer timeline supersedes this node's. It only passes that on to its peers, and exits at `until_ns`.
    Fenced {
        until_ns: u64,
        /// An interrupted promotion. The sequencer may still write its records, which are never committed.
        promotion: Option<Promotion>,
    },
}

/// Measures the time since it was first read.
#[derive(Clone, Copy, Debug, Default)]
struct Stopwatch(Option<u64>);

impl Stopwatch {
    fn elapsed_ns(&mut self, now_ns: u64) -> u64 {
        now_ns.saturating_sub(*self.0.get_or_insert(now_ns))
    }
}

/// The state of a replica, and the grace periods before an exit.
///
/// Removal and shutdown are not states: they can begin in every state, and change nothing but the time of the exit
/// (decision 0063).
#[derive(Debug)]
pub struct Lifecycle {
    state: State,
    removal: Stopwatch,
    leadership_transfer: Stopwatch,
}

impl Lifecycle {
    pub fn new(now_ns: u64) -> Self {
        let until_ns = now_ns + PEER_WAIT_NS;
        Self {
            state: State::AwaitingPeers { until_ns },
            removal: Stopwatch::default(),
            leadership_transfer: Stopwatch::default(),
        }
    }

    /// `AwaitingPeers` → `Running`: all peers are connected, another node leads, or the wait has timed out.
    pub fn finish_waiting(&mut self) {
        self.assert_legal("finish_waiting", self.is_awaiting_peers());
        self.state = State::Running;
    }

    /// `AwaitingPeers` or `Running` → `Promoting`. The node is the only member from now on, so it has no peers to wait
    /// for.
    ///
    /// A second promotion is refused because a sole voter is a quorum, and a fenced node serves no admin requests.
    pub fn begin_promotion(&mut self, promotion: Promotion) {
        self.assert_legal("begin_promotion", self.is_awaiting_peers() || self.may_commit());
        self.state = State::Promoting(promotion);
    }

    /// `Promoting` → `Running`: the hard state on disk names `timeline`.
    pub fn finish_promotion(&mut self, timeline: u64) {
        let is_legal = matches!(&self.state, State::Promoting(p) if p.timeline_id == timeline);
        self.assert_legal("finish_promotion", is_legal);
        self.state = State::Running;
    }

    /// Any other state → `Fenced`, which is final.
    pub fn fence(&mut self, now_ns: u64) {
        self.assert_legal("fence", !self.is_fenced());
        self.state = State::Fenced { until_ns: now_ns + FENCED_NS, promotion: self.promotion().cloned() };
    }

    #[track_caller]
    fn assert_legal(&self, transition: &str, is_legal: bool) {
        assert!(is_legal, "illegal transition {transition} from {:?}", self.state);
    }

    /// Whether the commit index may advance.
    #[inline]
    pub fn may_commit(&self) -> bool {
        matches!(self.state, State::Running)
    }

    #[inline]
    pub fn is_awaiting_peers(&self) -> bool {
        matches!(self.state, State::AwaitingPeers { .. })
    }

    #[inline]
    pub fn is_fenced(&self) -> bool {
        matches!(self.state, State::Fenced { .. })
    }

    /// The forced promotion that is not in the hard state yet.
    pub fn promotion(&self) -> Option<&Promotion> {
        match &self.state {
            State::AwaitingPeers { .. } | State::Running => None,
            State::Promoting(promotion) => Some(promotion),
            State::Fenced { promotion, .. } => promotion.as_ref(),
        }
    }

    /// Whether the current state has a deadline that has passed.
    pub fn has_timed_out(&self, now_ns: u64) -> bool {
        match self.state {
            State::AwaitingPeers { until_ns } | State::Fenced { until_ns, .. } => now_ns >= until_ns,
            State::Running | State::Promoting(_) => false,
        }
    }

    /// Whether a removed node must exit now. The first call starts the grace period.
    pub fn poll_removal_timeout(&mut self, now_ns: u64) -> bool {
        self.removal.elapsed_ns(now_ns) >= REMOVED_NS
    }

    /// Whether a stopping node has waited long enough for another leader. The first call starts the grace period.
    pub fn poll_leadership_transfer_timeout(&mut self, now_ns: u64) -> bool {
        self.leadership_transfer.elapsed_ns(now_ns) > LEADERSHIP_TRANSFER_NS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::promotion::PromotionRequest;
    use std::panic::{AssertUnwindSafe, catch_unwind};

    const TIMELINE: u64 = 7;

    fn promotion() -> Promotion {
        let request = PromotionRequest {
            fenced_by: "powered off".to_owned(),
            identity: "operator".to_owned(),
            accept_clock: false,
            accepted_loss: Default::default(),
            since_ns: 0,
            dry_run: false,
        };
        Promotion::new(TIMELINE, request)
    }

    fn in_state(state: &State) -> Lifecycle {
        Lifecycle { state: state.clone(), ..Lifecycle::new(0) }
    }

    /// Every transition from every state. `None`: it is illegal, and panics.
    #[test]
    fn only_the_transitions_of_the_diagram_are_legal() {
        let transitions: [fn(&mut Lifecycle); 5] = [
            Lifecycle::finish_waiting,
            |lifecycle| lifecycle.begin_promotion(promotion()),
            |lifecycle| lifecycle.finish_promotion(TIMELINE),
            |lifecycle| lifecycle.finish_promotion(TIMELINE + 1),
            |lifecycle| lifecycle.fence(0),
        ];
        let fenced = |promotion| State::Fenced { until_ns: FENCED_NS, promotion };
        let waiting = &Lifecycle::new(0).state;
        let running = &State::Running;
        let promoting = &State::Promoting(promotion());
        let (fenced, interrupted) = (&fenced(None), &fenced(Some(promotion())));
        #[rustfmt::skip]
        let table = [
            // from       commits  finish_waiting begin_promotion  finish_promotion     fence
            (waiting,     false,  [Some(running), Some(promoting), None,          None, Some(fenced)]),
            (running,     true,   [None,          Some(promoting), None,          None, Some(fenced)]),
            (promoting,   false,  [None,          None,            Some(running), None, Some(interrupted)]),
            (fenced,      false,  [None; 5]),
            (interrupted, false,  [None; 5]),
        ];
        for (from, commits, row) in table {
            assert_eq!(in_state(from).may_commit(), commits, "{from:?}");
            for (column, (transition, expected)) in transitions.iter().zip(row).enumerate() {
                let mut lifecycle = in_state(from);
                let is_legal = catch_unwind(AssertUnwindSafe(|| transition(&mut lifecycle))).is_ok();
                let found = is_legal.then_some(&lifecycle.state);
                assert_eq!(found, expected, "transition {column} from {from:?}");
            }
        }
    }

    #[test]
    fn each_timeout_counts_from_its_own_start() {
        let mut lifecycle = Lifecycle::new(10);
        assert!(!lifecycle.has_timed_out(9 + PEER_WAIT_NS));
        assert!(lifecycle.has_timed_out(10 + PEER_WAIT_NS));
        lifecycle.finish_waiting();
        assert!(!lifecycle.has_timed_out(u64::MAX));

        let start = 2 * PEER_WAIT_NS;
        let removal = [0, REMOVED_NS - 1, REMOVED_NS].map(|ns| lifecycle.poll_removal_timeout(start + ns));
        assert_eq!(removal, [false, false, true]);
        let start = 3 * PEER_WAIT_NS;
        let leadership_transfer = [0, LEADERSHIP_TRANSFER_NS_MAX, LEADERSHIP_TRANSFER_NS_MAX + 1]
            .map(|ns| lifecycle.poll_leadership_transfer_timeout(start + ns));
        assert_eq!(leadership_transfer, [false, false, true]);
        assert!(lifecycle.may_commit(), "a node that is about to exit still commits");

        lifecycle.fence(start);
        assert!(!lifecycle.has_timed_out(start + FENCED_NS - 1));
        assert!(lifecycle.has_timed_out(start + FENCED_NS));
    }
}
