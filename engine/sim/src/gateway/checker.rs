//! Compares what the clients did on their connections with what the logs say about them.

use super::host::GatewayHost;
use super::model::{Applied, ConnectionModel, Entry};
use super::{GRACE_NS, MS, RESUMES_WITHIN_NS, SLACK_NS, STALE_AFTER_NS};
use crate::invariant::{Invariant, Violation};
use crate::message::StreamMessage;
use crate::trace::Seconds;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Range;

/// How a client leaves its connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Departure {
    Logout,
    /// It shuts down its side, and reads to the end.
    HalfClose,
    Reset,
    /// It stops using the connection, as if its host had lost power.
    Silent,
}

#[derive(Clone, Copy, Debug)]
pub struct Sent {
    pub fingerprint: u64,
    pub at_ns: u64,
}

/// One TCP connection of a client to a gateway. All times are those of [`Checker::time_of`].
#[derive(Debug)]
pub struct Connection {
    pub gateway: usize,
    pub opened_ns: u64,
    pub sent: Vec<Sent>,
    pub left: Option<(Departure, u64)>,
    /// When the client found it closed, and the reason that it was given.
    closed: Option<(u64, String)>,
    /// The most requests that a log has applied.
    pub applied: usize,
    /// Whether a log has its login. One that only replays a past day has none.
    is_logged: bool,
    /// Whether the venue itself has ended the connection; [`Entry::Voided`] lists the causes.
    is_voided: bool,
    /// When its grace period ended in the log, and the length of that.
    expired: Option<(u64, u64)>,
    /// Whether it had a link at the last roll. `None` once a request has been applied after that.
    had_link_at_roll: Option<bool>,
}

impl Connection {
    pub fn new(gateway: usize, opened_ns: u64) -> Self {
        Self {
            gateway,
            opened_ns,
            sent: Vec::new(),
            left: None,
            closed: None,
            applied: 0,
            is_logged: false,
            is_voided: false,
            expired: None,
            had_link_at_roll: None,
        }
    }

    /// The last time at which it certainly worked.
    fn worked_ns(&self) -> u64 {
        let last = self.applied.checked_sub(1);
        last.map_or(self.opened_ns, |last| self.sent[last].at_ns)
    }
}

#[derive(Debug, Default)]
pub struct Checker {
    /// By the client's address.
    pub connections: BTreeMap<SocketAddr, Connection>,
    /// Messages that clients have received and that no log read so far contains.
    pub received: Vec<StreamMessage>,
    /// Whether log time is the true time. If not, the checks that compare the two are left out.
    pub has_true_clocks: bool,
    /// When a node of an abandoned history may have served. A connection in such a time may be in no later log.
    pub forks: Vec<Range<u64>>,
    /// The log times that the nodes' clocks have skipped on their way to a roll.
    pub skips: Vec<Range<u64>>,
    pub resumes: u64,
    pub stale_requests: u64,
    /// How often a connection had a link at a roll, and a request applied after it.
    pub rolls_with_link: u64,
    /// The same without a link.
    pub rolls_in_outage: u64,
}

impl Checker {
    /// Converts the time of a correct wall clock to that of gateways and their clients, which see no skip.
    pub fn time_of(&self, wall_ns: u64) -> u64 {
        let skipped = |it: &Range<u64>| wall_ns.min(it.end).saturating_sub(it.start);
        wall_ns - self.skips.iter().map(skipped).sum::<u64>()
    }

    pub fn connection(&mut self, address: SocketAddr) -> &mut Connection {
        let connection = self.connections.get_mut(&address);
        connection.expect("each connection is recorded when it is opened")
    }

    /// Records that a client which had not left has lost its connection. Whether that was justified shows later, in the
    /// log.
    pub fn handle_disconnect(
        &mut self,
        address: SocketAddr,
        now_ns: u64,
        explanation: Option<String>,
        gateways: &[GatewayHost],
    ) -> Result<(), Violation> {
        let connection = self.connection(address);
        if explanation.is_none() && !gateways[connection.gateway].has_crashed_since(connection.opened_ns) {
            let what = format!("{address} is disconnected without an explanation");
            return Err(Violation::new(Invariant::Connection, what));
        }
        connection.closed = Some((now_ns, explanation.unwrap_or_default()));
        Ok(())
    }

    /// Checks the new entries of the model.
    pub fn check(&mut self, connection_model: &mut ConnectionModel, gateways: &[GatewayHost]) -> Result<(), Violation> {
        for (address, log_ns, entry) in std::mem::take(&mut connection_model.entries) {
            if !self.connections.contains_key(&address) {
                let what = format!("the log has a login from {address}, which is no client's address");
                return Err(Violation::new(Invariant::Connection, what));
            }
            let checked = self.check_entry(address, self.time_of(log_ns), entry, gateways);
            checked.map_err(|it| Violation::new(it.invariant, format!("{address}: {}", it.what)))?;
        }
        Ok(())
    }

    fn check_entry(
        &mut self,
        address: SocketAddr,
        log_ns: u64,
        entry: Entry,
        gateways: &[GatewayHost],
    ) -> Result<(), Violation> {
        let connection = self.connection(address);
        match entry {
            Entry::LoggedIn => connection.is_logged = true,
            Entry::Resumed => self.resumes += 1,
            Entry::Voided => connection.is_voided = true,
            Entry::Rolled { has_link } => connection.had_link_at_roll = Some(has_link),
            Entry::Expired { since_ns, period_ns } => {
                // A skip cuts it short.
                let period_ns = period_ns.min(log_ns - self.time_of(since_ns));
                self.connection(address).expired = Some((log_ns, period_ns));
            }
            Entry::Request(applied) => {
                let number = applied.index + 1;
                let sent = connection.sent.get(applied.index);
                if sent.is_none_or(|sent| sent.fingerprint != applied.fingerprint) {
                    let what = format!("request {number} in the log is not request {number} of the client");
                    return Err(Violation::new(Invariant::Requests, what));
                }
                connection.applied = connection.applied.max(number);
                let had_link = connection.had_link_at_roll.take();
                self.rolls_with_link += u64::from(had_link == Some(true));
                self.rolls_in_outage += u64::from(had_link == Some(false));
                self.stale_requests += u64::from(applied.is_stale);
                let connection = &self.connections[&address];
                return self.check_mark(connection, applied, log_ns, &gateways[connection.gateway]);
            }
            Entry::Superseded(by) => {
                let opened_ns = connection.opened_ns;
                if self.connections.get(&by).is_some_and(|it| it.opened_ns < opened_ns) {
                    let what = format!("the older connection of {by} displaces it");
                    return Err(Violation::new(Invariant::Connection, what));
                }
            }
            Entry::Left { requests, is_logout } => {
                let is_orderly = matches!(connection.left, Some((Departure::Logout | Departure::HalfClose, _)));
                let sent = connection.sent.len();
                let gateway = &gateways[connection.gateway];
                let has_crashed = gateway.has_crashed_since(connection.opened_ns);
                // At the end of its grace period, a gateway disconnects a client without reading the rest, which may
                // have a logout.
                let was_dropped =
                    !is_logout && gateway.longest_outage_ns(&(connection.worked_ns()..u64::MAX)) >= GRACE_NS;
                if is_orderly && requests != sent && !has_crashed && !was_dropped {
                    let what = format!("it has logged out after {sent} requests, of which the log has {requests}");
                    return Err(Violation::new(Invariant::Requests, what));
                }
            }
        }
        Ok(())
    }

    /// Checks that a request is marked as stale if it was too old when its gateway sent it, and not without a cause.
    fn check_mark(
        &self,
        connection: &Connection,
        applied: Applied,
        log_ns: u64,
        gateway: &GatewayHost,
    ) -> Result<(), Violation> {
        let number = applied.index + 1;
        let sent_ns = connection.sent[applied.index].at_ns;
        let resumed_ns = applied.resumed_ns.filter(|_| self.has_true_clocks);
        let resumed_ns = resumed_ns.map(|it| self.time_of(it));
        let thawed_ns = gateway.freezes.iter().find(|it| it.contains(&sent_ns));
        // The gateway has sent it after both of these.
        let forwarded_ns = resumed_ns.max(thawed_ns.map(|it| it.end)).unwrap_or(0);
        let age_ns = forwarded_ns.saturating_sub(sent_ns);
        let reset_ns = connection.left.filter(|it| it.0 == Departure::Reset).map(|it| it.1);
        let what = if applied.is_stale {
            let is_young = self.has_true_clocks && log_ns < sent_ns + STALE_AFTER_NS;
            if !is_young || connection.left.is_some() || gateway.longest_outage_ns(&(sent_ns..log_ns)) > 0 {
                return Ok(());
            }
            format!("request {number} is marked, although it is young and there was no outage")
        } else if age_ns > STALE_AFTER_NS + SLACK_NS {
            format!("request {number} was held for {} ms, and is not marked", age_ns / MS)
        } else if reset_ns.zip(resumed_ns).is_some_and(|(reset, resumed)| resumed > reset + SLACK_NS) {
            format!("request {number} is not marked, although its client was gone before the resume")
        } else {
            return Ok(());
        };
        Err(Violation::new(Invariant::Stale, what))
    }

    /// Checks that the log has ended the connections that clients have left, if their gateway could report that.
    pub fn check_departures(
        &self,
        connection_model: &ConnectionModel,
        gateways: &[GatewayHost],
    ) -> Result<(), Violation> {
        let now_ns = self.time_of(connection_model.now_ns);
        if !self.has_true_clocks {
            return Ok(());
        }
        for address in connection_model.linked() {
            let connection = &self.connections[&address];
            let since_ns = now_ns - RESUMES_WITHIN_NS;
            let gateway = &gateways[connection.gateway];
            if let Some((how, left_ns)) = connection.left
                && how != Departure::Silent
                && left_ns < since_ns
                && gateway.longest_outage_ns(&(since_ns..now_ns)) == 0
            {
                let ms = (now_ns - left_ns) / MS;
                let what = format!("{address} is still connected in the log {ms} ms after it has left: {how:?}");
                return Err(Violation::new(Invariant::CancelOnDisconnect, what));
            }
        }
        Ok(())
    }

    /// At the end of a run: each disconnect, and each end of a grace period, must have had a cause.
    pub fn check_causes(&self, begin_ns: u64, gateways: &[GatewayHost]) -> Result<(), Violation> {
        for (address, connection) in &self.connections {
            let expired_ns = connection.expired.filter(|_| self.has_true_clocks).map(|it| it.0);
            let (ended_ns, how) = match (&connection.closed, expired_ns) {
                (Some((at_ns, why)), _) => (*at_ns, format!("is disconnected ({why})")),
                (None, Some(at_ns)) => (at_ns, "reaches the end of its grace period".to_owned()),
                (None, None) => continue,
            };
            let gateway = &gateways[connection.gateway];
            let outage_ns = gateway.longest_outage_ns(&(connection.worked_ns()..ended_ns));
            let grace_ns = match connection.expired {
                // A clock step can end any grace period.
                Some(_) if !self.has_true_clocks => 1,
                Some((_, period_ns)) => period_ns,
                None => GRACE_NS,
            };
            let has_cause = !connection.is_logged
                || connection.is_voided
                || self.forks.iter().any(|it| it.start <= ended_ns && connection.opened_ns <= it.end)
                || gateway.has_crashed_in(&(connection.opened_ns..ended_ns + 1))
                || outage_ns >= grace_ns;
            if !has_cause {
                let at = Seconds(ended_ns - begin_ns);
                let ms = outage_ns / MS;
                let what = format!("{address} {how} at {at}, after an outage of at most {ms} ms");
                return Err(Violation::new(Invariant::Connection, what));
            }
        }
        Ok(())
    }
}
