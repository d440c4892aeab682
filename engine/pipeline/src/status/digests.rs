//! Compares a state machine's digests with those of the leaders that answered the clients (decision 0127).
//!
//! A batch header has its leader's digest. From the first login of a term on, clients are told what that leader
//! calculates, so a state that differs *contradicts* them. Only a new timeline ends a contradiction: a later leader
//! that agrees may be wrong in the same way.

use lockstep_core::StateMachine;
use lockstep_journal::BatchView;
use lockstep_record::{Kind, Record, Term};
use std::sync::atomic::{AtomicU64, Ordering};
use thiserror::Error;

/// Number of digests retained, by batch index. A logged digest of an older batch is not compared.
const DIGESTS_MAX: usize = 1 << 14;

/// A digest in the log that differs from the calculated one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error(
    "batch {logged_in} records the digest after batch {index} as {logged:016x} with feature set {logged_set:x}, replay gives \
     {calculated:016x} with {calculated_set:x}"
)]
pub struct DigestMismatch {
    pub index: u64,
    pub logged_in: u64,
    pub logged: u64,
    pub calculated: u64,
    pub logged_set: u64,
    pub calculated_set: u64,
}

/// The result for the digest in one batch header.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LoggedDigest {
    Absent,
    TooOld,
    Same,
    Different(DigestMismatch),
}

/// The leader of `term` served clients, and had another state after batch `index`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Contradiction {
    pub term: Term,
    pub index: u64,
}

/// The digest after one batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BatchDigest {
    pub term: Term,
    pub index: u64,
    pub digest: u64,
}

/// Follows one state machine through the log.
#[derive(Debug)]
pub struct DigestCheck {
    /// The digest and the feature set after each recent batch, at its index modulo [`DIGESTS_MAX`].
    digests: Vec<(BatchDigest, u64)>,
    /// The term of the last applied batch.
    term: Term,
    /// The last term in which a client has logged in.
    served_term: Term,
    timeline: u32,
    /// The term that began the timeline. If that was before this check began, it is
    /// [`StateMachine::timeline_term_max`], which is not above the term of any batch that this check compares.
    timeline_term: Term,
    /// See [`Self::expect`]. The default is no batch.
    expected: BatchDigest,
    contradiction: Option<Contradiction>,
}

impl DigestCheck {
    /// Begins at this state. The log may contain its digest.
    pub fn new(machine: &StateMachine) -> Self {
        let term = machine.last_term();
        let mut check = Self {
            digests: vec![Default::default(); DIGESTS_MAX],
            term,
            // The first batch of a term ends all connections.
            served_term: if machine.sessions().any(|session| session.connected) { term } else { Term(0) },
            timeline: machine.day().timeline,
            timeline_term: machine.timeline_term_max(),
            expected: BatchDigest::default(),
            contradiction: None,
        };
        check.handle_applied(machine);
        check
    }

    /// Compares the digest in the batch's header with this state machine's, and records a contradiction if they differ
    /// and the batch's leader had clients. Call it before the batch is applied.
    #[inline]
    pub fn handle_batch(&mut self, batch: &BatchView<'_>) -> LoggedDigest {
        let header = &batch.header;
        let term = Term(header.term);
        if term != self.served_term && has_login(batch.body()) {
            self.served_term = term;
        }
        let index = header.digest_index;
        if index == 0 {
            return LoggedDigest::Absent;
        }
        let (own, set) = self.digests[index as usize % DIGESTS_MAX];
        if own.index != index {
            return LoggedDigest::TooOld;
        }
        if own.digest == header.digest && set == header.feature_set_version {
            return LoggedDigest::Same;
        }
        if term == self.served_term {
            self.contradict(term, index);
        }
        LoggedDigest::Different(DigestMismatch {
            index,
            logged_in: header.index,
            logged: header.digest,
            calculated: own.digest,
            logged_set: header.feature_set_version,
            calculated_set: set,
        })
    }

    /// Retains the state machine's digest for later comparisons. Call it after each batch.
    #[inline]
    pub fn handle_applied(&mut self, machine: &StateMachine) {
        let own = BatchDigest { term: machine.last_term(), index: machine.last_index().0, digest: machine.digest() };
        self.digests[own.index as usize % DIGESTS_MAX] = (own, machine.features().set_version);
        if own.term != self.term {
            self.begin_term(machine);
        }
        if own.index == self.expected.index {
            self.expect(self.expected);
        }
    }

    /// Adds the digest after the last batch that this node answered in its previous run. No header may have it yet.
    #[cold]
    pub fn expect(&mut self, served: BatchDigest) {
        self.expected = served;
        let (own, _) = self.digests[served.index as usize % DIGESTS_MAX];
        let is_same_batch = served.index != 0 && (own.term, own.index) == (served.term, served.index);
        if is_same_batch && own.digest != served.digest {
            self.contradict(served.term, served.index);
        }
    }

    /// The contradiction in the last term that has one, unless a timeline has begun since.
    pub fn contradiction(&self) -> Option<Contradiction> {
        self.contradiction.filter(|it| it.term >= self.timeline_term)
    }

    /// The term of the last applied batch, if a client has logged in during it.
    #[inline]
    pub fn served_term(&self) -> Option<Term> {
        (self.served_term == self.term).then_some(self.term)
    }

    #[cold]
    fn begin_term(&mut self, machine: &StateMachine) {
        self.term = machine.last_term();
        let timeline = machine.day().timeline;
        if timeline != self.timeline {
            self.timeline = timeline;
            self.timeline_term = self.term;
        }
    }

    /// Records a contradiction. Only the first one of a term is kept: a quorum must confirm the state at its index, and
    /// the peers' confirmations always lag behind the newest batch.
    #[cold]
    fn contradict(&mut self, term: Term, index: u64) {
        if self.contradiction.is_none_or(|known| known.term < term) {
            self.contradiction = Some(Contradiction { term, index });
        }
    }
}

fn has_login(mut records: &[u8]) -> bool {
    while let Ok((record, rest)) = Record::parse(records) {
        if [Kind::LOGIN, Kind::RESUME].contains(&record.header().kind) {
            return true;
        }
        records = rest;
    }
    false
}

/// The engine's [`DigestCheck`], for consensus. Only the engine of a cluster node writes it. A term is stored after the
/// values that belong to it, so a reader never sees older ones.
#[derive(Debug, Default)]
pub struct ServedStatus {
    applied_term: AtomicU64,
    served_term: AtomicU64,
    timeline_term: AtomicU64,
    contradicted_term: AtomicU64,
    contradicted_index: AtomicU64,
    answered_term: AtomicU64,
    answered_index: AtomicU64,
}

impl ServedStatus {
    #[inline]
    pub fn publish(&self, check: &DigestCheck) {
        if let Some(contradiction) = check.contradiction {
            self.contradicted_index.store(contradiction.index, Ordering::Relaxed);
            self.contradicted_term.store(contradiction.term.0, Ordering::Release);
        }
        self.timeline_term.store(check.timeline_term.0, Ordering::Release);
        self.served_term.store(check.served_term.0, Ordering::Release);
        self.applied_term.store(check.term.0, Ordering::Release);
    }

    #[inline]
    pub fn set_answered(&self, term: Term, index: u64) {
        self.answered_index.store(index, Ordering::Relaxed);
        self.answered_term.store(term.0, Ordering::Release);
    }

    /// The term and index of the last batch that this process has applied as a leader with clients; zeros if there is
    /// none.
    pub fn answered(&self) -> (Term, u64) {
        (Term(self.answered_term.load(Ordering::Acquire)), self.answered_index.load(Ordering::Relaxed))
    }

    /// The term of the last applied batch.
    pub fn applied_term(&self) -> Term {
        Term(self.applied_term.load(Ordering::Acquire))
    }

    /// The last term in which a client has logged in.
    pub fn served_term(&self) -> Term {
        Term(self.served_term.load(Ordering::Acquire))
    }

    /// Whether a timeline has begun after `term`, which must not precede the snapshot that this process began with.
    pub fn has_timeline_after(&self, term: Term) -> bool {
        Term(self.timeline_term.load(Ordering::Acquire)) > term
    }

    /// Whether the log has reached `term`, and it is certain that no timeline has begun in it or since.
    pub fn has_reached_without_timeline(&self, term: Term) -> bool {
        self.applied_term() >= term && Term(self.timeline_term.load(Ordering::Acquire)) < term
    }

    /// See [`DigestCheck::contradiction`].
    pub fn contradiction(&self) -> Option<Contradiction> {
        let term = Term(self.contradicted_term.load(Ordering::Acquire));
        let index = self.contradicted_index.load(Ordering::Relaxed);
        (term != Term(0) && !self.has_timeline_after(term)).then_some(Contradiction { term, index })
    }
}
