//! The feed handler: turns datagrams and TCP bytes from several nodes into one ordered stream, without I/O.
//!
//! This file has the position in the stream, the status and the timers. `tcp` and `multicast` have the inputs.
//!
//! Only a node's answer over TCP changes the session. A datagram of another session is at most a
//! reason to ask, so a stray sender on the group cannot take a subscriber over.

mod multicast;
mod tcp;

use super::event::{Action, Failure, FeedEvent, FeedStats, LinkId, Status};
use super::link::{Job, Link, Snapshot};
use super::reorder::{Backlog, Reorder};
use super::subscription::{Service, Start, Subscription};
use crate::CURRENT_SESSION;
use lockstep_record::SessionName;
use lockstep_wire::itch::{StockDirectory, SystemEvent};
use lockstep_wire::soup::Login;
use std::collections::VecDeque;
use std::net::SocketAddr;
use tcp::Gone;

/// The longest time between two calls of [`FeedHandler::handle_timers`].
const TICK_NS: u64 = 100_000_000;
/// How many earlier sessions are remembered by name.
const PAST_SESSIONS_MAX: usize = 64;
/// When no node has served the session for this time, its site may be lost. An ordinary failover is much shorter.
const RETURN_NS: u64 = 30_000_000_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    /// Asks the nodes for the current session.
    Locating,
    /// Fetches a snapshot of the book.
    Joining,
    /// Delivers messages.
    Following,
    /// Waits for the next session.
    Ended,
}

/// The state of one subscription. [`Subscriber`](super::Subscriber) connects it to a network.
///
/// In each duty cycle, pass it the input, call [`Self::handle_timers`], and perform all of
/// [`Self::poll_action`]. Times are monotonic, in ns. No input makes it panic.
#[derive(Debug)]
pub struct FeedHandler {
    subscription: Subscription,
    phase: Phase,
    status: Status,
    /// Blank before the first join.
    session: [u8; 10],
    past_sessions: VecDeque<[u8; 10]>,
    next_number: u64,
    /// The highest next number that a node has reported over TCP.
    known_number: u64,
    /// When the stream last advanced, was confirmed by a heartbeat, or was joined.
    fresh_ns: u64,
    /// Whether it has advanced or was confirmed since the last `Reset` or `Stale`.
    is_confirmed: bool,
    /// Whether no node has served the session for [`RETURN_NS`].
    is_unserved: bool,
    /// The next connection of `main` asks for the current session and number.
    wants_probe: bool,
    /// TCP only: whether it has returned to the end of this session, to learn the name of the next.
    has_reread_end: bool,
    gone: Option<Gone>,
    /// No snapshot of the book is fetched before this time.
    snapshot_ns: u64,
    /// The number of the last reference data in this session; 0 = none.
    reference_number: u64,
    /// Reference data with a lower number is out of date.
    reference_number_min: u64,
    main: Link,
    reference: Link,
    reorder: Reorder,
    backlog: Backlog,
    requests: VecDeque<Action>,
    last_failure: Option<Failure>,
    partition: Option<u8>,
    other_partition: Option<Failure>,
    stats: FeedStats,
}

impl FeedHandler {
    /// Creates a handler, which begins to connect in [`Self::handle_timers`].
    ///
    /// Panics if the subscription has no nodes.
    pub fn new(subscription: Subscription, now_ns: u64) -> Self {
        assert!(!subscription.nodes.is_empty(), "a subscription needs a node");
        let (phase, session, next_number) = match subscription.start {
            Start::Snapshot if subscription.is_itch() => (Phase::Joining, CURRENT_SESSION, 0),
            Start::Snapshot => (Phase::Locating, CURRENT_SESSION, 1),
            Start::Number(number) => (Phase::Locating, CURRENT_SESSION, number),
            Start::Resume { session, number } => (Phase::Following, session, number.max(1)),
        };
        Self {
            phase,
            status: Status::Syncing,
            session,
            past_sessions: VecDeque::new(),
            next_number,
            known_number: 0,
            fresh_ns: now_ns,
            is_confirmed: false,
            is_unserved: false,
            wants_probe: !subscription.is_multicast(),
            has_reread_end: false,
            gone: None,
            snapshot_ns: 0,
            reference_number: 0,
            reference_number_min: next_number,
            main: Link::new(LinkId::Main, &subscription),
            reference: Link::new(LinkId::Reference, &subscription),
            reorder: Reorder::new(subscription.limits),
            backlog: Backlog::default(),
            requests: VecDeque::new(),
            last_failure: None,
            partition: subscription.partition,
            other_partition: None,
            stats: FeedStats::default(),
            subscription,
        }
    }

    /// What it subscribes to.
    pub fn subscription(&self) -> &Subscription {
        &self.subscription
    }

    /// Replaces the subscription's nodes, as after a DNS change. Open connections stay. An empty list is ignored.
    pub fn set_nodes(&mut self, nodes: &[SocketAddr]) {
        if !nodes.is_empty() && nodes != self.subscription.nodes {
            self.subscription.nodes = nodes.to_vec();
            self.main.set_nodes(nodes);
            self.reference.set_nodes(nodes);
        }
    }

    /// Whether the application's state is current.
    pub fn status(&self) -> Status {
        match self.status {
            // After `resync`, the event follows only in the next duty cycle.
            Status::InSync if self.phase != Phase::Following => Status::Stale,
            status => status,
        }
    }

    /// The session's name, padded left with spaces; `None` before the first join.
    pub fn session(&self) -> Option<[u8; 10]> {
        Some(self.session).filter(|session| *session != CURRENT_SESSION)
    }

    /// Number of the next message in [`Self::session`].
    pub fn next_number(&self) -> u64 {
        self.next_number
    }

    /// Why the last connection was given up. Log it when the feed becomes stale.
    pub fn last_failure(&self) -> Option<&Failure> {
        self.last_failure.as_ref()
    }

    /// The partition that it stays with; `None` until a node has responded.
    pub fn partition(&self) -> Option<u8> {
        self.partition
    }

    /// The last refusal of a node of another partition. Log it: the subscription's nodes are misconfigured.
    pub fn other_partition(&self) -> Option<&Failure> {
        self.other_partition.as_ref()
    }

    /// Counts since the handler was created.
    pub fn stats(&self) -> &FeedStats {
        &self.stats
    }

    /// Stops the stream and fetches a new snapshot, for an application that has lost its state.
    /// Does nothing on drop copy.
    pub fn resync(&mut self) {
        if self.subscription.is_itch() && self.phase != Phase::Joining {
            self.enter(Phase::Joining);
        }
    }

    /// Opens connections, requests retransmissions, sends heartbeats and detects silence.
    pub fn handle_timers(&mut self, now_ns: u64, emit: &mut impl FnMut(FeedEvent<'_>)) {
        for link in [LinkId::Main, LinkId::Reference] {
            if self.link(link).handle_timers(now_ns) {
                self.fail(link, "timed out".to_owned(), now_ns);
            }
        }
        self.skip_gone(emit);
        self.update_status(now_ns, emit);
        if let Some(job) = self.main_job() {
            let service = self.subscription.service;
            let position = (self.session, self.next_number);
            self.main.open(job, || login(service, job, position), now_ns);
        }
        if self.needs_reference_data() {
            let login = || public_login("REFDAT");
            self.reference.open(Job::Snapshot, login, now_ns);
        }
        self.request_retransmissions(now_ns);
    }

    /// When [`Self::handle_timers`] must be called next, unless input arrives before.
    pub fn deadline_ns(&self, now_ns: u64) -> u64 {
        let main = self.main_job().and(self.main.retry_ns());
        let reference = self.reference.retry_ns().filter(|_| self.needs_reference_data());
        let deadlines = [main, reference, self.reorder.request_ns()];
        deadlines.into_iter().flatten().fold(now_ns + TICK_NS, u64::min)
    }

    /// The next I/O to perform.
    pub fn poll_action(&mut self) -> Option<Action> {
        self.requests
            .pop_front()
            .or_else(|| self.main.actions.pop_front())
            .or_else(|| self.reference.actions.pop_front())
    }

    fn link(&mut self, link: LinkId) -> &mut Link {
        match link {
            LinkId::Main => &mut self.main,
            LinkId::Reference => &mut self.reference,
        }
    }

    fn main_job(&self) -> Option<Job> {
        match self.phase {
            Phase::Joining => Some(Job::Snapshot),
            Phase::Locating => Some(Job::Probe),
            _ if self.wants_probe => Some(Job::Probe),
            _ if self.subscription.is_multicast() => None,
            Phase::Following => Some(Job::Stream),
            Phase::Ended => Some(Job::Probe),
        }
    }

    fn wants_reference_data(&self) -> bool {
        self.subscription.wants_reference_data && self.subscription.is_itch()
    }

    fn needs_reference_data(&self) -> bool {
        self.wants_reference_data()
            && matches!(self.phase, Phase::Following | Phase::Ended)
            && self.reference_number < self.reference_number_min
    }

    /// Abandons the work of the previous phase.
    fn enter(&mut self, phase: Phase) {
        self.phase = phase;
        self.main.close();
        if phase == Phase::Joining {
            self.main.pause(self.snapshot_ns);
        }
        self.reorder.clear();
        self.requests.clear();
        self.wants_probe = false;
        self.gone = None;
    }

    /// Whether `session` began before the current one, as on a node that lags.
    fn is_past(&self, session: &[u8; 10]) -> bool {
        let was_left = *session != self.session && self.past_sessions.contains(session);
        match (SessionName::parse(session), SessionName::parse(&self.session)) {
            (Some(it), Some(ours)) if it.timeline == ours.timeline => was_left || it.order() < ours.order(),
            (Some(it), Some(_)) if it.timeline == 0 => true,
            // Across timelines the order is only a hint, because a recovery can lose whole sessions. So the handler may
            // have left the newer session for a lost site that was still running, and must be able to return.
            (Some(it), Some(ours)) if ours.timeline != 0 && self.is_unserved => self.has_left_later(it),
            (Some(it), Some(ours)) if ours.timeline != 0 => {
                it.order() <= ours.order() && (was_left || self.status == Status::InSync)
            }
            _ => was_left,
        }
    }

    /// Whether the handler has left a later session of the same timeline.
    fn has_left_later(&self, session: SessionName) -> bool {
        let mut left = self.past_sessions.iter().filter_map(|name| SessionName::parse(name));
        left.any(|it| it.timeline == session.timeline && it.order() > session.order())
    }

    /// Replaces the application's state, and continues after the snapshot.
    fn join(&mut self, snapshot: &Snapshot, now_ns: u64, emit: &mut impl FnMut(FeedEvent<'_>)) {
        let session = snapshot.session;
        let next_number = snapshot.next_number;
        if let Some(previous) = self.session().filter(|previous| *previous != session) {
            self.past_sessions.truncate(PAST_SESSIONS_MAX - 1);
            self.past_sessions.push_front(previous);
            // No node has named this session as the next one, so whole sessions may lie between.
            if self.status == Status::Ended && !self.subscription.is_multicast() {
                emit(FeedEvent::Stale);
            }
        }
        self.enter(Phase::Following);
        self.session = session;
        self.next_number = next_number;
        self.known_number = next_number;
        self.status = Status::Syncing;
        self.fresh_ns = now_ns;
        self.is_confirmed = false;
        self.reference_number = 0;
        self.reference_number_min = next_number;
        self.has_reread_end = false;
        emit(FeedEvent::Reset { session, next_number });
        snapshot.messages().for_each(|message| emit(FeedEvent::Snapshot(message)));
        emit(FeedEvent::SnapshotEnd);
        for datagram in std::mem::take(&mut self.backlog).datagrams {
            self.apply_datagram(&datagram, now_ns, emit);
        }
    }

    /// Delivers a message if it is the next one.
    #[inline]
    fn deliver(&mut self, number: u64, payload: &[u8], now_ns: u64, emit: &mut impl FnMut(FeedEvent<'_>)) {
        if number != self.next_number || number == u64::MAX {
            return;
        }
        self.next_number += 1;
        self.stats.messages += 1;
        self.confirm(now_ns);
        // A System Event may begin a day, whose date and midnight are in the reference data.
        if let Some(&(StockDirectory::TYPE | SystemEvent::TYPE)) = payload.first() {
            self.reference_number_min = self.next_number;
        }
        emit(FeedEvent::Message { number, payload });
    }

    fn confirm(&mut self, now_ns: u64) {
        self.fresh_ns = now_ns;
        self.is_confirmed = true;
    }

    fn end_session(&mut self, next_number: u64, emit: &mut impl FnMut(FeedEvent<'_>)) {
        self.enter(Phase::Ended);
        if std::mem::replace(&mut self.status, Status::Ended) != Status::Ended {
            emit(FeedEvent::SessionEnd { next_number });
        }
    }

    fn update_status(&mut self, now_ns: u64, emit: &mut impl FnMut(FeedEvent<'_>)) {
        // Retransmissions advance the stream, but may do so more slowly than the venue.
        let current_ns = self.fresh_ns.min(self.reorder.held_since_ns().unwrap_or(u64::MAX));
        let is_silent = now_ns - current_ns >= self.subscription.limits.stale_ns;
        // Soon after the end of a session, the nodes multicast nothing, and a multicast subscriber does not ask them.
        let expects_silence = self.status == Status::Ended && self.subscription.is_multicast();
        self.is_unserved = now_ns - self.fresh_ns >= RETURN_NS && !expects_silence;
        let is_following = self.phase == Phase::Following;
        let is_current = is_following
            && self.is_confirmed
            && self.next_number >= self.known_number
            && !self.reorder.has_gap()
            && (self.reference_number > 0 || !self.wants_reference_data());
        let (status, event) = match self.status {
            Status::Syncing | Status::InSync if is_silent => (Status::Stale, FeedEvent::Stale),
            Status::InSync if !is_following => (Status::Stale, FeedEvent::Stale),
            Status::Syncing | Status::Stale if is_current && !is_silent => (Status::InSync, FeedEvent::InSync),
            _ => return,
        };
        self.status = status;
        self.is_confirmed = status == Status::InSync;
        emit(event);
    }
}

/// The login of the main link. `position` is the session and the next number.
fn login(service: Service, job: Job, position: ([u8; 10], u64)) -> Login {
    let (session, number) = match job {
        Job::Snapshot => return public_login("GLIMPS"),
        Job::Probe => (CURRENT_SESSION, 0),
        Job::Stream => position,
    };
    match service {
        Service::DropCopy { user, password } => Login { user, password, session, number },
        Service::Tcp | Service::Multicast => Login { session, number, ..public_login("ITCH") },
    }
}

/// On the public port, the user name selects the service and the password is ignored.
fn public_login(service: &str) -> Login {
    Login::new(service, "PUBLIC", 1).expect("a valid user name and password")
}
