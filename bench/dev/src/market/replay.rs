//! Sends the requests of a plan to a venue, and compares the venue's responses with the plan.
//!
//! Requests of one session are pipelined up to the window, because their responses arrive in order.
//! A comparison is made when the last request before it completes, and before any later response is
//! processed. Requests of different sessions are serialised, and an aggressor is never pipelined,
//! because its executions are reported to two sessions. Every response must belong to the oldest
//! request. This is a state machine without I/O or time.

use super::acknowledged::AcknowledgedLevels;
use super::in_flight::{InFlight, Match};
use super::levels::{Determined, Level};
use super::link::Conversation;
use super::plan::{Action, Comparison, OpenOrder, Planner, Request, Role, Step};
use super::report::{Compared, Mismatch, Shown};
use lockstep_client::request::{REQUEST_LENGTH_MAX, TimeInForce, encode_cancel, encode_enter, encode_replace};
use lockstep_client::{Change, OrderId, Orders};
use lockstep_record::{Price, Quantity, Side};
use lockstep_wire::ouch::Outbound;
use std::collections::VecDeque;
use std::time::Duration;

/// Approximate number of steps that are planned in advance. A row has only a few, in a deep file up to twice its depth.
const STEPS_AHEAD_MAX: usize = 4096;
/// Maximum number of live orders of one session.
const ORDERS_MAX: usize = 1 << 26;
/// Limits of `ReplayOptions`.
pub const WINDOW_MAX: usize = 1024;
pub const MISMATCHES_MAX: usize = 10_000;

/// The options of a replay.
#[derive(Clone, Copy, Debug)]
pub struct ReplayOptions {
    /// Last UserRefNum that each session has used today, by `Role::session`.
    pub last_user_refs: [u32; 3],
    /// Maximum number of requests in flight; 1..=`WINDOW_MAX`.
    pub window: usize,
    /// The replay ends after this many mismatches; 1..=`MISMATCHES_MAX`.
    pub mismatches_max: usize,
    /// True if the orders that rest at the end of the file are cancelled.
    pub cancels_at_end: bool,
    /// If there is no response for this time, the replay ends.
    pub response_timeout: Duration,
    /// Maximum number of rows (ITCH: messages) to replay.
    pub rows_max: u64,
}

impl Default for ReplayOptions {
    fn default() -> Self {
        Self {
            last_user_refs: [0; 3],
            window: 64,
            mismatches_max: 20,
            cancels_at_end: true,
            response_timeout: Duration::from_secs(10),
            rows_max: u64::MAX,
        }
    }
}

/// A replay of one file.
#[derive(Debug)]
pub struct Replay {
    options: ReplayOptions,
    planner: Planner,
    in_flight: VecDeque<InFlight>,
    /// By session of the link.
    orders: [Orders; 3],
    acknowledged: AcknowledgedLevels,
    compared: Compared,
    mismatches: Vec<Mismatch>,
    requests: u64,
    responses: u64,
    levels: Vec<Level>,
}

impl Replay {
    pub fn new(mut options: ReplayOptions) -> Self {
        options.window = options.window.clamp(1, WINDOW_MAX);
        options.mismatches_max = options.mismatches_max.clamp(1, MISMATCHES_MAX);
        Self {
            options,
            planner: Planner::new(options.last_user_refs),
            in_flight: VecDeque::new(),
            orders: [(); 3].map(|()| Orders::new(ORDERS_MAX)),
            acknowledged: AcknowledgedLevels::default(),
            compared: Compared::default(),
            mismatches: Vec::new(),
            requests: 0,
            responses: 0,
            levels: Vec::new(),
        }
    }

    /// The plan, to which the next rows are added.
    pub fn planner(&mut self) -> &mut Planner {
        &mut self.planner
    }

    /// Returns whether the plan has capacity for more rows.
    pub fn wants_rows(&self) -> bool {
        self.planner.steps.len() < STEPS_AHEAD_MAX
    }

    /// Returns whether all requests so far have completed and all comparisons were made.
    pub fn is_idle(&self) -> bool {
        self.planner.steps.is_empty() && self.in_flight.is_empty()
    }

    /// Returns whether there are too many mismatches to continue.
    pub fn has_given_up(&self) -> bool {
        self.mismatches.len() >= self.options.mismatches_max
    }

    /// Row of the oldest request in flight; 0 if there is none.
    pub fn waiting_for_row(&self) -> u64 {
        self.in_flight.front().map_or(0, |head| head.request.row)
    }

    pub fn requests(&self) -> u64 {
        self.requests
    }

    pub fn responses(&self) -> u64 {
        self.responses
    }

    /// What was compared, and every mismatch.
    pub fn into_result(self) -> (Compared, Vec<Mismatch>) {
        (self.compared, self.mismatches)
    }

    fn may_send(&self, request: &Request) -> bool {
        match self.in_flight.back() {
            None => true,
            Some(last) => {
                let role = request.key.role;
                let is_full = self.in_flight.len() >= self.options.window;
                role == last.request.key.role && role != Role::Taker && !is_full
            }
        }
    }

    /// Makes the comparisons that are due, or attaches them to the request for which they wait.
    fn take_comparisons(&mut self) {
        while let Some(Step::Compare(_)) = self.planner.steps.front() {
            let Some(Step::Compare(comparison)) = self.planner.steps.pop_front() else {
                return;
            };
            match self.in_flight.back_mut() {
                Some(last) => last.comparisons.push(comparison),
                None => self.compare(&comparison),
            }
        }
    }

    /// Matches a change with the oldest request. When that completes, even with a wrong response,
    /// makes the comparisons that were waiting for it.
    fn progress(&mut self, role: Role, change: &Change) {
        if *change == Change::None {
            return;
        }
        let matched = match self.in_flight.front_mut() {
            Some(head) => head.handle_change(role, change),
            None => return self.note(0, format!("{role:?}: unsolicited {change:?}")),
        };
        if matched == Match::More {
            return;
        }
        let Some(mut head) = self.in_flight.pop_front() else {
            return;
        };
        if matched == Match::Wrong {
            let request = &head.request;
            let what = format!("{role:?}: unexpected response {change:?} to {request:?}");
            self.note(request.row, what);
        } else {
            self.complete(&mut head);
        }
        for comparison in &head.comparisons {
            self.compare(comparison);
        }
    }

    /// Compares an aggressor's executions with price-time priority, and counts the event.
    fn complete(&mut self, head: &mut InFlight) {
        let row = head.request.row;
        let key = head.request.key;
        let mut traded = (Price(0), Vec::new());
        if let Action::Cross(order, want) = &head.request.action {
            let price = order.price;
            let want = want.clone();
            let (got, are_paired) = head.take_fills(price);
            self.compared.fills += want.len() as u64;
            if got != want || !are_paired {
                let paired = if are_paired { "" } else { "; the price or the two sides differ" };
                let what = format!("executions: expected {want:?}, got {got:?}{paired}");
                return self.note(row, what);
            }
            traded = (price, got);
        }
        if let Some(event) = head.request.event {
            *self.compared.reproduced.entry(event).or_default() += 1;
            let hash = &mut self.compared.hash;
            hash.number(row);
            hash.number(event as u64);
            hash.number(u64::from(key.user_ref));
            for fill in &traded.1 {
                hash.number(u64::from(fill.quantity));
                hash.number(traded.0.0.cast_unsigned());
            }
        }
    }

    fn compare(&mut self, comparison: &Comparison) {
        match comparison {
            Comparison::Orders(orders) => self.compare_orders(orders),
            Comparison::Levels { row, symbol, depth, sides: [bids, asks] } => {
                self.compare_side(*row, *symbol, *depth, Side::Buy, bids);
                self.compare_side(*row, *symbol, *depth, Side::Sell, asks);
                self.compared.row(bids, asks);
            }
        }
    }

    fn compare_side(&mut self, row: u64, symbol: [u8; 8], depth: usize, side: Side, determined: &Determined) {
        let want = determined.levels.as_slice();
        let depth = if determined.is_complete { depth } else { want.len() };
        self.acknowledged.levels(symbol, side, depth, &mut self.levels);
        self.compared.levels += want.len() as u64;
        self.compared.hash.number(row << 1 | side as u64);
        for level in &self.levels {
            self.compared.hash.number(level.price);
            self.compared.hash.number(level.quantity);
        }
        if self.levels != want {
            let want = Shown(want);
            let got = Shown(&self.levels);
            let what = format!("{side:?} side: the file shows {want}, the venue has {got}");
            self.note(row, what);
        }
    }

    /// Compares the open orders of the file with those of all sessions, according to the venue's responses.
    fn compare_orders(&mut self, orders: &[OpenOrder]) {
        // A LOBSTER file has no events to reproduce. Its levels are already in the hash, and
        // contain the same orders.
        let is_hashed = self.compared.events() > 0;
        for (order, key, terms) in orders {
            let tracked = self.orders[key.role.session()].get(OrderId::new(key.user_ref));
            let reported = tracked.map(|order| (order.side, order.price.0.cast_unsigned(), order.open));
            if reported == Some((terms.side, terms.price, Quantity(terms.open))) {
                self.compared.open_orders += 1;
                if is_hashed {
                    self.compared.hash.number(*order);
                    self.compared.hash.number(terms.price);
                    self.compared.hash.number(u64::from(terms.open));
                }
            } else {
                let what = format!("order {order} is {terms:?}, the venue reports {reported:?}");
                self.note(0, what);
            }
        }
        let open: usize = self.orders.iter().map(Orders::live_count).sum();
        if open != orders.len() {
            let expected = orders.len();
            let what = format!("the file leaves {expected} orders open, the venue {open}");
            self.note(0, what);
        }
    }

    fn note(&mut self, row: u64, what: String) {
        self.mismatches.push(Mismatch { row, what });
    }
}

impl Conversation for Replay {
    fn poll_request(&mut self, out: &mut [u8; REQUEST_LENGTH_MAX]) -> Option<(usize, usize)> {
        self.take_comparisons();
        let Some(Step::Send(request)) = self.planner.steps.front() else {
            return None;
        };
        if !self.may_send(request) {
            return None;
        }
        let Some(Step::Send(request)) = self.planner.steps.pop_front() else {
            return None;
        };
        let session = request.key.role.session();
        let length = encode(&request, out);
        self.requests += 1;
        self.in_flight.push_back(InFlight::new(request));
        self.take_comparisons();
        Some((session, length))
    }

    fn handle_response(&mut self, session: usize, payload: &[u8]) {
        self.responses += 1;
        let Some(role) = Role::ALL.get(session).copied() else {
            return self.note(0, format!("session {session}: unsolicited response"));
        };
        let row = self.waiting_for_row();
        let response = match Outbound::parse(payload) {
            Ok(response) => response,
            Err(error) => return self.note(row, format!("{role:?}: malformed response: {error}")),
        };
        match self.orders[session].handle_response(&response) {
            Ok(change) => {
                self.acknowledged.handle_change(&change);
                self.progress(role, &change);
            }
            Err(error) => self.note(row, format!("{role:?}: {error}")),
        }
    }
}

/// Writes a request. Returns its length.
fn encode(request: &Request, out: &mut [u8]) -> usize {
    match &request.action {
        Action::Enter(order) | Action::Cross(order, _) => encode_enter(order, out),
        Action::Cancel { new_total, .. } => encode_cancel(request.key.user_ref, *new_total, out),
        Action::Replace { original, total, order } => {
            encode_replace(*original, order.user_ref, *total, order.price, TimeInForce::Day, out)
        }
    }
}

#[cfg(test)]
#[path = "replay_tests.rs"]
mod tests;
