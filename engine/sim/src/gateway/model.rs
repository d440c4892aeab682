//! What a log says about the connections through gateways: a model of their tokens, links and grace periods.
//!
//! The model counts requests and computes deadlines by itself, and checks the state machine's resumes, rejects and
//! cancels against that.

use super::MS;
use super::requests::record_fingerprint;
use crate::invariant::{Invariant, Violation};
use lockstep_core::StateMachine;
use lockstep_journal::BatchHeader;
use lockstep_record::batch::BatchKind;
use lockstep_record::command::{Disconnect, DisconnectReason, Login, OperatorDisconnect, Resume, SkipRecord};
use lockstep_record::event::{CancelReason, Control, Event, RejectReason};
use lockstep_record::{ConnectionEpoch, GatewayLogin, Kind, PartTag, Record, Sequence};
use std::collections::BTreeMap;
use std::net::{Ipv6Addr, SocketAddr};
use std::ops::Range;

/// An event of one connection.
#[derive(Clone, Copy, Debug)]
pub enum Entry {
    LoggedIn,
    Resumed,
    Request(Applied),
    /// The login of this other connection has ended it.
    Superseded(SocketAddr),
    /// The gateway has reported that the client is gone, after this many requests.
    Left {
        requests: usize,
        is_logout: bool,
    },
    /// The day has rolled.
    Rolled {
        has_link: bool,
    },
    /// Its grace period has ended.
    Expired {
        since_ns: u64,
        period_ns: u64,
    },
    /// The venue has ended it: by an operator, a new timeline, a skipped record or the close of the day.
    Voided,
}

/// A request that the state machine has applied.
#[derive(Clone, Copy, Debug)]
pub struct Applied {
    /// How many the connection had before it.
    pub index: usize,
    pub fingerprint: u64,
    pub is_stale: bool,
    /// The log time of the `Resume` that began its link.
    pub resumed_ns: Option<u64>,
}

/// A connection whose token is valid.
#[derive(Clone, Debug)]
struct Live {
    address: SocketAddr,
    login: GatewayLogin,
    /// `None` without a link.
    epoch: Option<ConnectionEpoch>,
    requests: usize,
    resumed_ns: Option<u64>,
    /// Its grace period, once that has begun.
    grace: Option<Range<u64>>,
}

/// The record that is being applied.
#[derive(Clone, Copy, Debug, Default)]
enum Current {
    Login(SocketAddr, GatewayLogin),
    Resume {
        session: u32,
        token: u64,
    },
    Request {
        session: u32,
        kind: Kind,
        is_stale: bool,
    },
    OperatorDisconnect(u32),
    #[default]
    Other,
}

#[derive(Debug, Default)]
pub struct ConnectionModel {
    /// The time of the last batch.
    pub now_ns: u64,
    /// By session.
    live: BTreeMap<u32, Live>,
    current: Current,
    /// The sessions with cancel-on-disconnect before this batch, and whether that is due in it.
    cancels: BTreeMap<u32, bool>,
    cancel_only_until_ns: u64,
    /// Otherwise a login only reads the past day, and gets no token.
    is_day_open: bool,
    /// With the log time of each, since they were last taken.
    pub entries: Vec<(SocketAddr, u64, Entry)>,
    violation: Option<Violation>,
}

impl ConnectionModel {
    /// The connections that have a link.
    pub fn linked(&self) -> impl Iterator<Item = SocketAddr> {
        let linked = self.live.values().filter(|live| live.epoch.is_some());
        linked.map(|live| live.address)
    }

    /// Whether no connection can be resumed.
    pub fn is_empty(&self) -> bool {
        self.live.is_empty()
    }

    /// `machine` has not applied the batch yet.
    pub fn begin_batch(&mut self, header: &BatchHeader, machine: &StateMachine) {
        self.now_ns = header.timestamp;
        self.current = Current::Other;
        self.is_day_open = machine.day().open;
        self.cancels.clear();
        if self.live.is_empty() {
            return;
        }
        let cancelling = machine.sessions().filter(|it| it.cancel_on_disconnect);
        self.cancels.extend(cancelling.map(|it| (it.session.0, false)));
        if BatchKind::from_u8(header.kind).is_some_and(BatchKind::begins_term) {
            let venue_ns = Some(machine.grace_period()).filter(|ns| *ns != 0);
            for live in self.live.values_mut() {
                let period_ns = live.login.grace_ns.min(venue_ns.unwrap_or(u64::MAX));
                live.grace.get_or_insert(self.now_ns..self.now_ns + period_ns);
                live.epoch = None;
            }
        }
        for (session, live) in self.live.clone() {
            if let Some(grace) = live.grace.filter(|it| self.now_ns >= it.end) {
                let expired = Entry::Expired { since_ns: grace.start, period_ns: grace.end - grace.start };
                self.end(session, expired);
            }
        }
    }

    /// Checks that cancel-on-disconnect was applied where it was due. Returns the first violation of the batch.
    pub fn end_batch(&mut self, machine: &StateMachine) -> Result<(), Violation> {
        for view in machine.sessions().filter(|it| it.cancel_on_disconnect) {
            let session = view.session.0;
            let open = view.open_orders;
            if open > 0 && self.cancels.get(&session) == Some(&true) {
                let what = format!("session {session} has lost its connection, and keeps {open} orders");
                self.fail(Invariant::CancelOnDisconnect, what);
            }
        }
        self.violation.take().map_or(Ok(()), Err)
    }

    pub fn handle_record(&mut self, sequence: Sequence, record: &Record<'_>) {
        let source = record.header().source;
        let kind = record.header().kind;
        let session = source.session.0;
        self.current = Current::Other;
        if let Some((body, login)) = record.body::<Login>().zip(GatewayLogin::of(record)) {
            let host = Ipv6Addr::from(body.peer_address).to_canonical();
            self.current = Current::Login((host, body.peer_port.to_native()).into(), login);
        } else if let Some(body) = record.body::<Resume>() {
            let token = body.token.to_native();
            self.current = Current::Resume { session, token };
        } else if let Some(body) = record.body::<OperatorDisconnect>() {
            self.current = Current::OperatorDisconnect(body.session.to_native());
        } else if (record.body::<SkipRecord>()).is_some_and(|it| it.sequence == sequence.0) {
            self.void_all();
        }
        let is_stale = record.parts().find(PartTag::STALE).is_some();
        let live = self.live.get_mut(&session);
        let Some(live) = live.filter(|live| live.epoch == Some(source.epoch)) else {
            // A skipped record voids the tokens, but the requests that follow it in the log are still applied.
            if is_stale {
                self.current = Current::Request { session, kind, is_stale };
            }
            return;
        };
        let left = Entry::Left { requests: live.requests, is_logout: kind == Kind::LOGOUT };
        match record.body::<Disconnect>().map(|body| DisconnectReason::from_u8(body.reason)) {
            Some(Some(DisconnectReason::LinkLost)) => {
                live.grace = Some(self.now_ns..self.now_ns + live.login.grace_ns);
                live.epoch = None;
            }
            // Its grace period begins with the next term.
            Some(Some(DisconnectReason::NodeStop)) => live.epoch = None,
            Some(_) => self.end(session, left),
            None if kind == Kind::LOGOUT => self.end(session, left),
            None if (16..64).contains(&kind.0) => {
                let applied = Applied {
                    index: live.requests,
                    fingerprint: record_fingerprint(record),
                    is_stale,
                    resumed_ns: live.resumed_ns,
                };
                live.requests += 1;
                self.entries.push((live.address, self.now_ns, Entry::Request(applied)));
                self.current = Current::Request { session, kind, is_stale };
            }
            None => {}
        }
    }

    pub fn handle_control(&mut self, control: &Control) {
        match (*control, self.current) {
            (Control::LoginAccepted { session, epoch, .. }, Current::Login(address, login)) if self.is_day_open => {
                self.end(session.0, Entry::Superseded(address));
                let live = Live { address, login, epoch: Some(epoch), requests: 0, resumed_ns: None, grace: None };
                self.live.insert(session.0, live);
                self.entries.push((address, self.now_ns, Entry::LoggedIn));
            }
            (Control::Resumed { epoch, .. }, Current::Resume { session, token }) => {
                let live = self.live.get_mut(&session);
                let Some(live) = live.filter(|live| live.login.token == token) else {
                    let what = format!("session {session} is resumed with a token that is void");
                    return self.fail(Invariant::Connection, what);
                };
                (live.epoch, live.grace, live.resumed_ns) = (Some(epoch), None, Some(self.now_ns));
                self.entries.push((live.address, self.now_ns, Entry::Resumed));
            }
            (Control::ResumeRefused { reason, .. }, Current::Resume { session, token }) => {
                if let Some(live) = self.live.get(&session).filter(|it| it.login.token == token) {
                    let what = format!("{} cannot resume with a valid token: {reason}", live.address);
                    self.fail(Invariant::Connection, what);
                }
            }
            (Control::OperatorResult { refusal: None, .. }, Current::OperatorDisconnect(session)) => {
                self.end(session, Entry::Voided);
            }
            (Control::DayOpened { .. } | Control::DayClosed { .. }, _) => {
                self.is_day_open = matches!(control, Control::DayOpened { .. });
                self.void_all();
            }
            (Control::DayRolled { .. }, _) => {
                for live in self.live.values() {
                    let has_link = live.epoch.is_some();
                    self.entries.push((live.address, self.now_ns, Entry::Rolled { has_link }));
                }
            }
            (Control::CancelOnly { until }, _) => self.cancel_only_until_ns = until.0,
            _ => {}
        }
    }

    pub fn handle_event(&mut self, to: u32, event: Event<'_>) {
        let (kind, is_stale) = match self.current {
            Current::Request { session, kind, is_stale } if session == to => (Some(kind), is_stale),
            _ => (None, false),
        };
        let (invariant, what) = match event {
            Event::Accepted(_) | Event::Replaced(_) if is_stale => {
                (Invariant::Stale, "a marked order is accepted".to_owned())
            }
            Event::Accepted(_) | Event::Replaced(_) if kind.is_some() && self.now_ns < self.cancel_only_until_ns => {
                let what = "an order is accepted in a cancel-only window";
                (Invariant::Consistency, what.to_owned())
            }
            Event::Rejected(it)
                if it.reason == RejectReason::CancelOnly && self.now_ns >= self.cancel_only_until_ns =>
            {
                let what = "an order is rejected after the cancel-only window";
                (Invariant::Consistency, what.to_owned())
            }
            Event::Rejected(it)
                if it.reason == RejectReason::Stale && (!is_stale || kind == Some(Kind::CANCEL_ORDER)) =>
            {
                let what = "a cancel or an unmarked request is rejected as stale";
                (Invariant::Stale, what.to_owned())
            }
            Event::Canceled(it) if it.reason == CancelReason::System => {
                let is_by_operator = matches!(self.current, Current::OperatorDisconnect(it) if it == to);
                let Some(live) = self.live.get(&to).filter(|_| !is_by_operator) else {
                    return;
                };
                let ms = live.grace.as_ref().map_or(0, |it| (self.now_ns - it.start) / MS);
                let what = format!("an order is cancelled when {} had no link for {ms} ms", live.address);
                (Invariant::CancelOnDisconnect, what)
            }
            _ => return,
        };
        self.fail(invariant, format!("session {to}: {what}"));
    }

    /// Ends every connection, without any claim about its orders.
    fn void_all(&mut self) {
        self.cancels.clear();
        while let Some((_, live)) = self.live.pop_first() {
            self.entries.push((live.address, self.now_ns, Entry::Voided));
        }
    }

    fn end(&mut self, session: u32, how: Entry) {
        let Some(live) = self.live.remove(&session) else {
            return;
        };
        self.entries.push((live.address, self.now_ns, how));
        if let Some(is_due) = self.cancels.get_mut(&session) {
            *is_due |= !matches!(how, Entry::Superseded(_));
        }
    }

    fn fail(&mut self, invariant: Invariant, what: String) {
        self.violation.get_or_insert(Violation::new(invariant, what));
    }
}
