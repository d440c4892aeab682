//! Records the responses during a run. It reads no clock, and allocates only after a refusal or in a long backlog.

use super::intervals::Intervals;
use super::refusal::Refusal;
use super::session::{InFlight, Outcome, Pending};
use super::stream::Class;
use crate::measure::latency::Latency;
use lockstep_client::{Listener, SessionEnd};
use lockstep_record::StreamNumber;
use lockstep_record::ouch::side;
use lockstep_wire::ouch::Outbound;
use serde::Serialize;
use std::collections::BTreeMap;

/// Counters of a run, including its warm-up.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Counts {
    pub sent: u64,
    pub completed: u64,
    pub rejected: u64,
    /// Number of cancels and replaces that the venue ignored, because their order had already ended.
    pub ignored: u64,
    /// A trade between two sessions of the load is two executions.
    pub executions: u64,
    /// Number of executions of orders that should never trade.
    pub executed_by_others: u64,
    /// Number of pairs of crosses that were still open at the end of the run, although they should have traded.
    pub unfilled: u64,
    /// Number of responses that match no request in flight.
    pub out_of_order: u64,
    pub unreadable: u64,
    /// Number of requests that still had no response at the end of the run.
    pub timed_out: u64,
    /// How often a due request could not be sent, because the window or the send buffer was full.
    pub stalls: u64,
    /// How often a session lost its connection and followed the leader.
    pub failovers: u64,
}

/// The measurement window, in ns of the run's clock. Latency is measured for the requests that are due in it, and
/// throughput for the responses that arrive in it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Span {
    pub from_ns: u64,
    pub to_ns: u64,
}

impl Span {
    #[inline]
    pub fn holds(&self, at_ns: u64) -> bool {
        (self.from_ns..self.to_ns).contains(&at_ns)
    }
}

/// A request and its times, in ns of the run's clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Completion {
    pub request: Pending,
    pub sent_ns: u64,
    /// 0 if there was no response.
    pub response_ns: u64,
    /// False during the warm-up and the clean-up.
    pub is_measured: bool,
}

/// State of a session's login.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ready {
    No,
    LoggedIn,
    /// The venue has reported the next user reference.
    At(u32),
    Ended(SessionEnd),
}

/// The next step of a session that has lost its connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Recovery {
    SendQuery,
    AwaitQuery,
    /// Send this many of the newest requests again.
    Resend(usize),
}

/// Receives the responses in a load run.
#[derive(Debug)]
pub struct Recorder {
    pub(super) in_flight: Vec<InFlight>,
    pub(super) ready: Vec<Ready>,
    /// The sessions that must not send new requests yet, after a failover.
    pub(super) recovering: BTreeMap<usize, Recovery>,
    latencies: [Latency; 4],
    send_delay: Latency,
    intervals: Intervals,
    pub(super) counts: Counts,
    /// The requests that were completed within the span, whenever they were due, and those that were ignored in it.
    pub(super) answered: u64,
    pub(super) skipped: u64,
    /// How long the generator has waited for the venue to accept requests, since it was last on schedule.
    pub(super) blocked_ns: u64,
    /// The longest send delay since the span began, also of requests that were due before it.
    send_delay_ns_max: u64,
    /// The longest time between two polls of an open loop since the span began.
    pub(super) cycle_ns_max: u64,
    /// How often each refusal has occurred.
    pub(super) refusals: BTreeMap<Refusal, u64>,
    /// Every request, after [`run_traced`](super::run::run_traced) with one session.
    pub trace: Option<Vec<Completion>>,
    span: Span,
    /// Number of requests in flight over all sessions.
    outstanding: usize,
    ended: Option<(usize, SessionEnd)>,
    refused: Option<(usize, Refusal)>,
}

impl Recorder {
    /// Creates a recorder for `sessions` sessions with at most `in_flight_max` requests in flight
    /// each, and a measurement of this length.
    pub fn new(sessions: usize, in_flight_max: usize, duration_ns: u64) -> Self {
        Self {
            in_flight: (0..sessions).map(|_| InFlight::new(in_flight_max)).collect(),
            ready: vec![Ready::No; sessions],
            recovering: BTreeMap::new(),
            latencies: [(); 4].map(|()| Latency::new()),
            send_delay: Latency::new(),
            intervals: Intervals::new(duration_ns),
            counts: Counts::default(),
            answered: 0,
            skipped: 0,
            blocked_ns: 0,
            send_delay_ns_max: 0,
            cycle_ns_max: 0,
            refusals: BTreeMap::new(),
            trace: None,
            span: Span::default(),
            outstanding: 0,
            ended: None,
            refused: None,
        }
    }

    pub fn outstanding(&self) -> usize {
        self.outstanding
    }

    /// The first session that lost its connection.
    pub fn ended(&self) -> Option<(usize, SessionEnd)> {
        self.ended
    }

    /// Session and reason if the venue rejected a request before accepting any, in which case it
    /// will accept none.
    pub fn refused(&self) -> Option<(usize, Refusal)> {
        self.refused
    }

    /// The number of trades that the open crosses should have made with each other.
    pub(super) fn unfilled(&self) -> u64 {
        let mut open = BTreeMap::<_, [u64; 2]>::new();
        for cross in self.in_flight.iter().flat_map(InFlight::open_crosses) {
            open.entry(cross.symbol).or_default()[usize::from(cross.side == side::BUY)] += 1;
        }
        open.values().map(|[sells, buys]| sells.min(buys)).sum()
    }

    pub fn latency(&self, class: Class) -> &Latency {
        &self.latencies[class as usize]
    }

    /// Latencies of all kinds of requests together, over time.
    pub fn intervals(&self) -> &Intervals {
        &self.intervals
    }

    pub fn span(&self) -> Span {
        self.span
    }

    /// Must be called before the first request.
    pub(super) fn begin(&mut self, span: Span) {
        self.intervals.begin(span.from_ns);
        self.span = span;
    }

    /// Ends the span early.
    pub(super) fn interrupt(&mut self, now_ns: u64) {
        self.span.to_ns = now_ns.clamp(self.span.from_ns, self.span.to_ns);
        self.intervals.truncate(self.span.to_ns);
    }

    pub fn send_delay(&self) -> &Latency {
        &self.send_delay
    }

    /// The most time that the generator itself may have added to a request. After its send delay, a request waits up to
    /// one cycle for the flush, and its response another one for the poll.
    pub(super) fn own_delay_ns_max(&self) -> u64 {
        self.send_delay_ns_max + 2 * self.cycle_ns_max
    }

    /// Records that a request was passed to the driver at `now_ns`.
    #[inline]
    pub(super) fn handle_sent(&mut self, session: usize, pending: Pending, now_ns: u64) {
        self.counts.sent += 1;
        self.outstanding += 1;
        self.in_flight[session].push(pending);
        if let Some(trace) = &mut self.trace {
            trace.push(Completion {
                request: pending,
                sent_ns: now_ns,
                response_ns: 0,
                is_measured: self.span.holds(pending.due_ns),
            });
        }
        let delay_ns = now_ns.saturating_sub(pending.due_ns + self.blocked_ns);
        if self.span.holds(pending.due_ns) {
            self.send_delay.record(delay_ns);
        }
        if now_ns >= self.span.from_ns {
            self.send_delay_ns_max = self.send_delay_ns_max.max(delay_ns);
        }
        self.skip_ignored(session, now_ns);
    }

    /// Ends the session's oldest requests as long as they get no response. They have no latency.
    #[inline]
    fn skip_ignored(&mut self, session: usize, now_ns: u64) {
        while self.in_flight[session].pop_ignored().is_some() {
            self.counts.ignored += 1;
            self.outstanding -= 1;
            self.skipped += u64::from(self.span.holds(now_ns));
        }
    }

    #[inline]
    fn count_answer(&mut self, now_ns: u64) {
        if self.span.holds(now_ns) {
            self.answered += 1;
            self.intervals.count_response(now_ns);
        }
    }

    #[inline]
    fn end(&mut self, pending: Pending, now_ns: u64) {
        self.outstanding -= 1;
        if let Some(trace) = &mut self.trace {
            let oldest = trace.len() - self.outstanding - 1;
            trace[oldest].response_ns = now_ns;
        }
        if self.span.holds(pending.due_ns) {
            let latency = &mut self.latencies[pending.class as usize];
            let latency_ns = now_ns.saturating_sub(pending.due_ns);
            latency.record(latency_ns);
            self.intervals.record(pending.due_ns, latency_ns);
        }
    }

    /// Handles responses while the account query is pending: before the run, and after a failover.
    #[cold]
    fn handle_early(&mut self, session: usize, payload: &[u8]) {
        if let Ok(Outbound::AccountQueryResponse(response)) = Outbound::parse(payload) {
            self.ready[session] = Ready::At(response.next_user_ref_num());
        }
    }
}

impl Listener for Recorder {
    fn logged_in(&mut self, session: usize, _: StreamNumber) {
        self.ready[session] = Ready::LoggedIn;
    }

    #[inline]
    fn response(&mut self, session: usize, _: StreamNumber, payload: &[u8], now_ns: u64) {
        if !matches!(self.ready[session], Ready::At(_)) {
            self.handle_early(session, payload);
            if !self.recovering.contains_key(&session) {
                return;
            }
        }
        match self.in_flight[session].handle_response(payload) {
            Outcome::Completed(pending) => {
                self.counts.completed += 1;
                self.count_answer(now_ns);
                self.end(pending, now_ns);
            }
            Outcome::Refused(pending, refusal) => {
                self.counts.rejected += 1;
                *self.refusals.entry(refusal).or_default() += 1;
                if self.counts.completed == 0 && !refusal.is_temporary() {
                    self.refused.get_or_insert((session, refusal));
                }
                self.end(pending, now_ns);
            }
            Outcome::Executed => self.counts.executions += 1,
            Outcome::ExecutedByOther => self.counts.executed_by_others += 1,
            Outcome::Canceled(reason) => *self.refusals.entry(Refusal::Canceled(reason)).or_default() += 1,
            Outcome::Informational => {}
            Outcome::OutOfOrder => self.counts.out_of_order += 1,
            Outcome::Unreadable => self.counts.unreadable += 1,
        }
        self.skip_ignored(session, now_ns);
    }

    fn reconnecting(&mut self, session: usize, _: SessionEnd) {
        let was_ready = matches!(self.ready[session], Ready::At(_));
        self.ready[session] = Ready::No;
        self.counts.failovers += u64::from(was_ready);
        if was_ready || self.recovering.contains_key(&session) {
            self.recovering.insert(session, Recovery::SendQuery);
        }
    }

    fn ended(&mut self, session: usize, why: SessionEnd) {
        self.ready[session] = Ready::Ended(why);
        self.ended.get_or_insert((session, why));
    }
}
