//! Account Query: returns the next user reference number that a client may use, and on request the session's terms, an
//! instrument's trading terms, a firm's balances, the end of the cancel-only window, the session's open orders or the
//! sessions of its firm (`docs/reference/matching.md`, "Account Query").
//!
//! A restatement walks the session's list of orders in slices, like a sweep. It ends at the end of
//! the list, not at the newest order that existed when it began: an order that gets a new reference
//! moves there, and would otherwise be missed.
//!
//! A broker's queries about one customer have no budget: the session's would let one customer block all others.

use crate::matching::orders::entry::echo_of;
use crate::matching::reports::outbox::Outbox;
use crate::matching::request::options::{ECHO_LENGTH_MAX, Options};
use crate::state::cancels::sweep::{RESTATEMENTS_MAX, Restatement};
use crate::state::definition::firm::BLANK_FIRM;
use crate::state::machine::StateMachine;
use crate::state::sessions::session::{owner, owner_ref, owner_session};
use crate::table::NONE;
use lockstep_record::event::{
    AccountQueryResponse, Event, EventSink, FirmSession, OpenOrder, RestatementMark, SessionTerms, TradingTerms,
    WithheldBalances,
};
use lockstep_record::ouch::{flag, open_orders};
use lockstep_record::{FirmId, InstrumentName, PartTag, Parts, SessionId, Timestamp};

/// How long a session waits for its next restatement, for each order that it had at the last one.
/// So queries make it receive at most 10,000 orders a second on average.
const WAIT_PER_ORDER_NS: u64 = 100_000;

/// The most sessions of a firm that a query lists. It does so in one step (`docs/reference/pauses.md`).
const FIRM_SESSIONS_MAX: usize = 4_096;

/// The number of balances that a query gets at no cost. They take about as much space as the response to an order.
const BALANCES_FREE: usize = 2;
/// The cost of each further balance. So queries make a session receive at most 1,000 of them a second on average.
const COST_PER_BALANCE_NS: u64 = 1_000_000;
/// A session gets its balances while its unpaid cost is at most this.
const BALANCES_CREDIT_NS: u64 = 1_000_000_000;

impl StateMachine {
    /// Answers an Account Query. `parts` are those of the record. The options that only this request takes are not
    /// among `options`, because they are invalid in every other one.
    pub(crate) fn account_query<S: EventSink>(
        &mut self,
        session: SessionId,
        parts: Parts<'_>,
        options: &Options,
        out: &mut Outbox<'_, S>,
    ) {
        let owner = owner(session, options.user_ref_idx);
        if let Some(part) = parts.find(PartTag::SESSION_TERMS)
            && self.features.reports_session_terms()
        {
            self.sessions.wants_terms[session.0 as usize] = part.u8() == Some(flag::YES);
            self.report_session_terms(session, out);
        }
        if let Some(terms) = self.trading_terms(session, parts) {
            out.deliver(&mut self.sessions, session, Event::TradingTerms(&terms));
        }
        // Without the feature `funds` there are no balances, so the option is ignored.
        let asks_for_balances = parts.find(PartTag::BALANCES).and_then(|part| part.u8()) == Some(flag::YES);
        let withheld_balances = if asks_for_balances { self.query_balances(session, options, out).err() } else { None };
        let asks_for_window = parts.find(PartTag::CANCEL_ONLY_UNTIL).and_then(|part| part.u64()).is_some();
        let until = if asks_for_window { Some(self.cancel_only_until().map_or(0, |until| until.0)) } else { None };
        let customer = self.named_customer(session, options);
        let response = AccountQueryResponse {
            cancel_only_until: until,
            withheld_balances,
            ..self.query_response(owner, customer)
        };
        match parts.find(PartTag::OPEN_ORDERS).and_then(|part| part.u8()) {
            Some(open_orders::OWN) => {}
            Some(open_orders::FIRM_SESSIONS) if self.features.lists_firm_sessions() => {
                let mark = self.report_firm_sessions(session, out);
                return self.respond_to_query(session, Some(mark), response, out);
            }
            _ => return self.respond_to_query(session, None, response, out),
        }
        // Not even a malformed option may select the orders of all customers.
        if self.sessions.get(session).is_broker && customer.is_none() && parts.find(PartTag::FIRM).is_some() {
            return self.respond_to_query(session, Some(RestatementMark::UnknownFirm), response, out);
        }
        if !self.may_restate(session, customer, out.timestamp) {
            return self.respond_to_query(session, Some(RestatementMark::Limited), response, out);
        }
        self.respond_to_query(session, Some(RestatementMark::Begin), response, out);
        self.begin_restatement(owner, customer, out);
    }

    /// Lists the sessions of a read-only session's own firm that have ever logged in. Returns the response's mark.
    fn report_firm_sessions<S: EventSink>(&mut self, reader: SessionId, out: &mut Outbox<'_, S>) -> RestatementMark {
        let who = self.sessions.get(reader);
        let firm = who.firm;
        if who.order_entry || who.is_broker {
            return RestatementMark::UnknownFirm;
        }
        if out.timestamp < who.restate_from {
            return RestatementMark::Limited;
        }
        let count = self.sessions.index.of_firm(firm, SessionId::NONE).take(FIRM_SESSIONS_MAX + 1).count();
        let wait = count as u64 * WAIT_PER_ORDER_NS;
        self.sessions.get_mut(reader).restate_from = Timestamp(out.timestamp.0.saturating_add(wait));
        if count > FIRM_SESSIONS_MAX {
            return RestatementMark::UnknownFirm;
        }
        // In groups, because a search of the index for each session would take most of the time.
        let mut group = [SessionId::NONE; 64];
        for done in (0..count).step_by(group.len()) {
            let after = group[group.len() - 1];
            let length = group.len().min(count - done);
            let mut ids = self.sessions.index.of_firm(firm, after);
            group[..length].fill_with(move || ids.next().expect("they have just been counted"));
            for &id in &group[..length] {
                if let Some(listed) = self.firm_session(firm, id) {
                    out.deliver(&mut self.sessions, reader, Event::FirmSession(&listed));
                }
            }
        }
        RestatementMark::End
    }

    fn firm_session(&self, firm: FirmId, id: SessionId) -> Option<FirmSession> {
        let session = self.sessions.get(id);
        (session.firm == firm && !session.is_broker && session.has_logged_in()).then(|| FirmSession {
            session: id,
            user: session.user,
            api_key: session.password.api_key(),
            order_entry: session.order_entry,
            open_orders: session.open_orders,
            next_user_ref_num: self.sessions.channel(owner(id, 0)).last.wrapping_add(1),
            next_number: session.next_outbound,
        })
    }

    fn query_balances<S: EventSink>(
        &mut self,
        session: SessionId,
        options: &Options,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), WithheldBalances> {
        if self.sessions.get(session).is_broker {
            if self.named_customer(session, options).is_none() {
                return Err(WithheldBalances::UnknownFirm);
            }
            self.report_balances(session, options.firm, out);
            return Ok(());
        }
        if !self.may_report_balances(session, out.timestamp) {
            return Err(WithheldBalances::Limited);
        }
        let count = self.report_balances(session, options.firm, out);
        self.charge_balances(session, count, out.timestamp);
        Ok(())
    }

    /// Sends Session Terms, if the session has asked for them.
    pub(crate) fn report_session_terms<S: EventSink>(&mut self, session: SessionId, out: &mut Outbox<'_, S>) {
        if self.sessions.wants_terms[session.0 as usize] {
            let who = self.sessions.get(session);
            let terms = SessionTerms {
                session,
                firm: if who.is_broker { BLANK_FIRM } else { self.firms.code(who.firm) },
                partition: self.features.partition,
                timeline: self.day.timeline,
                date: self.day.date,
                midnight: self.day.midnight,
            };
            out.deliver(&mut self.sessions, session, Event::SessionTerms(&terms));
        }
    }

    fn may_report_balances(&self, id: SessionId, now: Timestamp) -> bool {
        self.sessions.balances_paid_at[id.0 as usize].0 <= now.0.saturating_add(BALANCES_CREDIT_NS)
    }

    fn charge_balances(&mut self, id: SessionId, count: usize, now: Timestamp) {
        if self.features.limits_balance_queries() {
            let cost = count.saturating_sub(BALANCES_FREE) as u64 * COST_PER_BALANCE_NS;
            let paid_at = &mut self.sessions.balances_paid_at[id.0 as usize];
            paid_at.0 = paid_at.0.max(now.0).saturating_add(cost);
        }
    }

    /// The terms of the instrument that a query names, if there is one.
    fn trading_terms(&self, session: SessionId, parts: Parts<'_>) -> Option<TradingTerms> {
        let text = parts.find(PartTag::INSTRUMENT)?.value.trim_ascii_end();
        let id = if let Some(name) = InstrumentName::new(text) {
            self.find_instrument_by_name(&name)
        } else {
            // A symbol may have characters that a name may not, such as lower-case letters.
            let mut symbol = [b' '; 8];
            symbol.get_mut(..text.len())?.copy_from_slice(text);
            self.find_instrument(symbol)
        };
        let view = self.instrument(id?)?;
        let limits = self.order_limits(&view);
        Some(TradingTerms {
            symbol: view.symbol,
            scale: view.scale,
            tick_size: view.tick_size,
            lot_size: view.lot_size,
            price_min: limits.price_min,
            price_max: limits.price_max,
            quantity_max: limits.quantity_max,
            cancel_on_disconnect: self.sessions.get(session).cancel_on_disconnect,
        })
    }

    fn may_restate(&self, id: SessionId, customer: Option<FirmId>, now: Timestamp) -> bool {
        let session = self.sessions.get(id);
        let running = &self.sessions.sweeps.restatements;
        let needs_slices = session.open_orders > self.features.sweep_first && !self.is_small_customer(id, customer);
        let is_too_early = customer.is_none() && now < session.restate_from;
        let is_running = running.iter().any(|other| owner_session(other.owner) == id && other.customer == customer);
        let lacks_capacity = needs_slices && running.len() == RESTATEMENTS_MAX;
        !is_too_early && !is_running && !lacks_capacity
    }

    fn begin_restatement<S: EventSink>(&mut self, owner: u32, customer: Option<FirmId>, out: &mut Outbox<'_, S>) {
        let id = owner_session(owner);
        if let Some(firm) = customer
            && self.is_small_customer(id, customer)
        {
            self.visit_customer_orders(id, firm, |machine, slot| machine.restate_order(slot, out));
            return self.end_restatement(owner, customer, out);
        }
        let session = self.sessions.get_mut(id);
        if customer.is_none() {
            let wait = u64::from(session.open_orders) * WAIT_PER_ORDER_NS;
            session.restate_from = Timestamp(out.timestamp.0.saturating_add(wait));
        }
        let slot = session.first_order;
        self.restate_some(Restatement { owner, customer, slot }, self.features.sweep_first, 1, out);
    }

    /// Runs one slice of the restatement that has waited longest.
    pub(crate) fn restatement_slice<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        if let Some(restatement) = self.sessions.sweeps.restatements.pop_front() {
            let cost = self.features.sweep_cancel_cost.max(1);
            let slice = self.take_slice();
            self.restate_some(restatement, slice.max(cost), cost, out);
        }
    }

    /// Visits orders within a budget, of which a restated order takes `cost`, and another customer's takes 1. Then ends
    /// the restatement, or queues it behind the others.
    fn restate_some<S: EventSink>(
        &mut self,
        Restatement { owner, customer, mut slot }: Restatement,
        mut budget: u32,
        cost: u32,
        out: &mut Outbox<'_, S>,
    ) {
        while slot != NONE && budget >= cost {
            if customer.is_none_or(|firm| firm == self.details[slot as usize].firm()) {
                self.restate_order(slot, out);
                budget -= cost;
            } else {
                budget -= 1;
            }
            slot = self.details[slot as usize].next;
        }
        if slot == NONE {
            self.end_restatement(owner, customer, out);
        } else {
            let restatements = &mut self.sessions.sweeps.restatements;
            restatements.push_back(Restatement { owner, customer, slot });
        }
    }

    fn end_restatement<S: EventSink>(&mut self, owner: u32, customer: Option<FirmId>, out: &mut Outbox<'_, S>) {
        let response = self.query_response(owner, customer);
        self.respond_to_query(owner_session(owner), Some(RestatementMark::End), response, out);
    }

    fn restate_order<S: EventSink>(&mut self, slot: u32, out: &mut Outbox<'_, S>) {
        let order = *self.pool.order(slot);
        let detail = self.details[slot as usize];
        let client_order_id = self.client_order_id_of(slot);
        let mut options = Options::NONE;
        self.inherit_options(&mut options, slot, detail.time_in_force as u8, detail.display as u8);
        if !client_order_id.is_none() {
            options.put(PartTag::LONG_CLIENT_ORDER_ID);
            options.long_client_order_id = client_order_id.as_bytes();
        }
        let mut echo = [0; ECHO_LENGTH_MAX];
        let terms = detail.terms(
            order.owner,
            order.number,
            self.open_of(slot),
            self.limit_of(slot),
            self.instruments.get(order.instrument()).symbol,
            echo_of(&options, &mut echo),
        );
        let open = OpenOrder { instrument: self.instruments.id(order.instrument()), terms, executed: order.executed };
        let session = owner_session(order.owner);
        out.deliver(&mut self.sessions, session, Event::OpenOrder(&open));
    }

    /// The response to a query that asks for nothing else.
    fn query_response(&self, owner: u32, customer: Option<FirmId>) -> AccountQueryResponse {
        let next = owner_ref(owner, self.next_number(owner));
        let customer = customer.map(|firm| self.firms.code(firm));
        AccountQueryResponse { next, restatement: None, cancel_only_until: None, withheld_balances: None, customer }
    }

    fn respond_to_query<S: EventSink>(
        &mut self,
        session: SessionId,
        restatement: Option<RestatementMark>,
        response: AccountQueryResponse,
        out: &mut Outbox<'_, S>,
    ) {
        let response = AccountQueryResponse { restatement, ..response };
        out.deliver(&mut self.sessions, session, Event::AccountQueryResponse(&response));
    }
}
