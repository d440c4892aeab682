//! The handler's SoupBinTCP input: the stream and its failover, snapshots, and reference data.

use super::{FeedHandler, Phase};
use crate::CURRENT_SESSION;
use crate::feed::event::{Failure, FeedEvent, LinkId, Status};
use crate::feed::link::{Input, Snapshot};
use lockstep_wire::itch::{InstrumentReference, ItchError};
use lockstep_wire::soup::{PermanentRefusal, reject_code};

/// The shortest time between two fetches of reference data, so that a burst of listings shares one.
const REFERENCE_INTERVAL_NS: u64 = 100_000_000;
/// The shortest time between two snapshots of the book, so that a persistent fault does not load the nodes.
const SNAPSHOT_INTERVAL_NS: u64 = 1_000_000_000;
/// The pause after wrong credentials. Each attempt costs the node a password hash.
const UNAUTHORIZED_PAUSE_NS: u64 = 1_000_000_000;

/// A node has said that it does not have the next message. Another node may still retain it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Gone {
    /// The lowest number that a node has offered instead; `None` if none knows the session.
    first_available: Option<u64>,
    /// Failed connections since the first such answer, including it.
    nodes_tried: usize,
}

/// Why the handler gives up a node and tries the next one.
#[derive(Debug, thiserror::Error)]
enum NodeError {
    /// The link has reported [`Input::Failed`].
    #[error("{0}")]
    Link(String),
    #[error("it belongs to partition {theirs}, and this subscription to partition {ours}")]
    OtherPartition { theirs: u8, ours: u8 },
    #[error("its session `{}` is older than `{}`", name(.theirs), name(.ours))]
    OlderSession { theirs: [u8; 10], ours: [u8; 10] },
    #[error("accepted for session {}", name(.session))]
    AcceptedOtherSession { session: [u8; 10] },
    #[error("accepted at message {given}, not {requested}")]
    AcceptedAfterGap { given: u64, requested: u64 },
    #[error("snapshot ends at message {theirs}, before {ours}")]
    StaleSnapshot { theirs: u64, ours: u64 },
    #[error("reference data of session {}", name(.session))]
    ReferenceOfOtherSession { session: [u8; 10] },
    #[error("reference data ends at message {next_number}")]
    StaleReference { next_number: u64 },
    #[error(transparent)]
    MalformedReference(ItchError),
}

impl FeedHandler {
    /// The connection of the last [`Action::Connect`](crate::feed::Action::Connect) is open.
    pub fn handle_connected(&mut self, link: LinkId, now_ns: u64) {
        self.link(link).handle_connected(now_ns);
    }

    /// The connection has ended or could not be opened. `reason` is for [`Self::last_failure`].
    pub fn handle_closed(&mut self, link: LinkId, reason: String, now_ns: u64) {
        if self.link(link).is_open() {
            self.fail(link, reason, now_ns);
        }
    }

    /// Consumes all complete packets and returns their length. Offer the rest again with the next bytes.
    pub fn handle_bytes(
        &mut self,
        link: LinkId,
        bytes: &[u8],
        now_ns: u64,
        emit: &mut impl FnMut(FeedEvent<'_>),
    ) -> usize {
        let mut at = 0;
        loop {
            let (consumed, input) = self.link(link).handle_bytes(&bytes[at..], now_ns);
            at += consumed;
            if let Err(error) = self.check_partition(link) {
                self.fail(link, error.to_string(), now_ns);
                self.other_partition.clone_from(&self.last_failure);
            } else if let Some(input) = input
                && let Err(error) = self.handle_input(link, input, now_ns, emit)
            {
                self.fail(link, error.to_string(), now_ns);
            }
            if consumed == 0 {
                self.update_status(now_ns, emit);
                return at;
            }
        }
    }

    /// An error is the reason to try the next node.
    #[inline]
    fn handle_input(
        &mut self,
        link: LinkId,
        input: Input<'_>,
        now_ns: u64,
        emit: &mut impl FnMut(FeedEvent<'_>),
    ) -> Result<(), NodeError> {
        match input {
            // A node that lags may begin below the requested number; `deliver` drops the duplicates.
            Input::Message { number, payload } => {
                if number == self.next_number {
                    self.main.handle_success();
                }
                self.deliver(number, payload, now_ns, emit);
            }
            Input::Heartbeat => {
                self.main.handle_success();
                self.confirm(now_ns);
            }
            Input::SessionEnd { next_number, next_session } => {
                self.end_session(next_number, emit);
                if let Some(session) = next_session
                    && session != self.session
                    && self.check_session(&session).is_ok()
                {
                    // No session lies between, so `join` has nothing to report.
                    self.status = Status::Syncing;
                    self.join(&Snapshot::empty(session, 1), now_ns, emit);
                    self.wants_probe = true;
                }
            }
            Input::Accepted { session, next_number } => self.handle_accepted(session, next_number, now_ns)?,
            Input::Probed { session, next_number } => self.handle_probed(session, next_number, now_ns, emit)?,
            Input::Snapshot(snapshot) => match link {
                LinkId::Main => self.handle_snapshot(&snapshot, now_ns, emit)?,
                LinkId::Reference => self.handle_reference_data(&snapshot, now_ns, emit)?,
            },
            Input::Rejected { code, debug } => self.handle_rejected(link, code, &debug, now_ns, emit),
            Input::Failed(reason) => return Err(NodeError::Link(reason)),
        }
        Ok(())
    }

    fn handle_accepted(&mut self, session: [u8; 10], given: u64, now_ns: u64) -> Result<(), NodeError> {
        let requested = self.next_number;
        if session != self.session {
            self.note_gone(None);
            return Err(NodeError::AcceptedOtherSession { session });
        }
        if given > requested {
            self.note_gone(Some(given));
            return Err(NodeError::AcceptedAfterGap { given, requested });
        }
        self.gone = None;
        // Only a live node accepts a login.
        if given == requested {
            self.confirm(now_ns);
        }
        Ok(())
    }

    /// A node has named its current session, and the number of that session's next message.
    fn handle_probed(
        &mut self,
        session: [u8; 10],
        head: u64,
        now_ns: u64,
        emit: &mut impl FnMut(FeedEvent<'_>),
    ) -> Result<(), NodeError> {
        self.check_session(&session)?;
        self.stats.probes += 1;
        self.wants_probe = false;
        let is_same = session == self.session;
        let is_multicast = self.subscription.is_multicast();
        match self.phase {
            Phase::Following if !is_multicast => {
                // If there is a newer session, this one is read to its end and is not in sync meanwhile. Only the last
                // answer counts, because the other session may be that of an abandoned timeline.
                self.known_number = if is_same { head } else { u64::MAX };
                self.main.close();
            }
            Phase::Locating if is_same => self.enter(Phase::Following),
            Phase::Ended if is_same => {
                self.fresh_ns = now_ns;
                self.main.rotate(now_ns);
            }
            _ if is_same => self.main.rotate(now_ns),
            // Whole sessions may lie between. The end of this one, read again, names the next.
            Phase::Ended if !is_multicast && !self.has_reread_end => {
                self.has_reread_end = true;
                self.enter(Phase::Following);
            }
            _ => {
                let number = match (self.session(), self.next_number) {
                    (Some(_), _) => 1,
                    (None, 0) => head,
                    (None, start) => start,
                };
                self.main.handle_success();
                self.join(&Snapshot::empty(session, number), now_ns, emit);
                self.known_number = head;
            }
        }
        Ok(())
    }

    fn handle_snapshot(
        &mut self,
        snapshot: &Snapshot,
        now_ns: u64,
        emit: &mut impl FnMut(FeedEvent<'_>),
    ) -> Result<(), NodeError> {
        self.check_session(&snapshot.session)?;
        let theirs = snapshot.next_number;
        let ours = self.next_number;
        if snapshot.session == self.session && theirs < ours {
            return Err(NodeError::StaleSnapshot { theirs, ours });
        }
        self.stats.snapshots += 1;
        self.snapshot_ns = now_ns + SNAPSHOT_INTERVAL_NS;
        self.main.handle_success();
        self.join(snapshot, now_ns, emit);
        Ok(())
    }

    fn handle_reference_data(
        &mut self,
        snapshot: &Snapshot,
        now_ns: u64,
        emit: &mut impl FnMut(FeedEvent<'_>),
    ) -> Result<(), NodeError> {
        let next_number = snapshot.next_number;
        if snapshot.session != self.session {
            return Err(NodeError::ReferenceOfOtherSession { session: snapshot.session });
        }
        if next_number <= self.reference_number {
            return Err(NodeError::StaleReference { next_number });
        }
        let instruments = snapshot
            .messages()
            .filter(|message| message.first() == Some(&InstrumentReference::TYPE))
            .map(InstrumentReference::parse)
            .collect::<Result<Vec<_>, _>>()
            .map_err(NodeError::MalformedReference)?;
        self.reference_number = next_number;
        self.reference.close();
        self.reference.handle_success();
        self.reference.pause(now_ns + REFERENCE_INTERVAL_NS);
        emit(FeedEvent::ReferenceData { next_number, instruments: &instruments });
        Ok(())
    }

    /// Partitions have the same session names, so the stream of another one would be taken for a continuation.
    #[inline]
    fn check_partition(&mut self, link: LinkId) -> Result<(), NodeError> {
        let Some(theirs) = self.link(link).partition() else { return Ok(()) };
        let ours = *self.partition.get_or_insert(theirs);
        if theirs != ours {
            return Err(NodeError::OtherPartition { theirs, ours });
        }
        Ok(())
    }

    fn check_session(&self, session: &[u8; 10]) -> Result<(), NodeError> {
        if *session == CURRENT_SESSION || self.is_past(session) {
            return Err(NodeError::OlderSession { theirs: *session, ours: self.session });
        }
        Ok(())
    }

    fn handle_rejected(
        &mut self,
        link: LinkId,
        code: u8,
        debug: &str,
        now_ns: u64,
        emit: &mut impl FnMut(FeedEvent<'_>),
    ) {
        let is_stream = link == LinkId::Main && self.phase == Phase::Following;
        match PermanentRefusal::parse(debug).filter(|_| is_stream) {
            Some(PermanentRefusal::BeyondEnd { end, .. }) => return self.end_session(end, emit),
            Some(PermanentRefusal::Trimmed { first_available, .. }) => self.note_gone(Some(first_available)),
            Some(PermanentRefusal::UnknownSession(_)) => self.note_gone(None),
            None => {}
        }
        let reason = format!("login rejected ({}) {debug}", code.escape_ascii());
        self.fail(link, reason.trim_end().to_owned(), now_ns);
        if let Some(failure) = &mut self.last_failure {
            failure.rejection = Some(code);
        }
        if code == reject_code::NOT_AUTHORIZED {
            self.link(link).pause(now_ns + UNAUTHORIZED_PAUSE_NS);
        }
    }

    fn note_gone(&mut self, offered: Option<u64>) {
        let gone = self.gone.get_or_insert(Gone { first_available: None, nodes_tried: 0 });
        gone.first_available = gone.first_available.into_iter().chain(offered).min();
    }

    /// Gives up the connection and moves to the next node.
    pub(super) fn fail(&mut self, link: LinkId, reason: String, now_ns: u64) {
        self.stats.failures += 1;
        self.last_failure = Some(Failure { node: self.link(link).node(), rejection: None, reason });
        self.link(link).rotate(now_ns);
        if link == LinkId::Main {
            // To report `InSync` at the right moment, the handler needs the number of the newest message.
            self.wants_probe = !self.subscription.is_multicast() && self.status != Status::InSync;
            if let Some(gone) = &mut self.gone {
                gone.nodes_tried += 1;
            }
        }
    }

    /// Continues without the next message once no node has it.
    pub(super) fn skip_gone(&mut self, emit: &mut impl FnMut(FeedEvent<'_>)) {
        let node_count = self.subscription.nodes.len();
        let Some(gone) = self.gone.take_if(|gone| gone.nodes_tried >= node_count) else {
            return;
        };
        match gone.first_available {
            _ if self.subscription.is_itch() => self.enter(Phase::Joining),
            Some(next_number) if next_number > self.next_number => {
                emit(FeedEvent::Lost {
                    first_number: std::mem::replace(&mut self.next_number, next_number),
                    next_number,
                });
            }
            Some(_) => {}
            None => self.enter(Phase::Locating),
        }
    }
}

fn name(session: &[u8; 10]) -> impl std::fmt::Display {
    session.trim_ascii().escape_ascii()
}
