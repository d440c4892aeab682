//! Enter Order: validates and accepts a new order, then executes it or holds it until it triggers.
//!
//! The first check that fails determines the reject reason (`docs/reference/matching.md`, "Order entry").

use crate::book::Limit;
use crate::matching::reports::outbox::Outbox;
use crate::matching::request::admission::{Admitted, Letters, OrderRequest};
use crate::matching::request::aggressor::Aggressor;
use crate::matching::request::options::{ECHO_LENGTH_MAX, Options};
use crate::matching::request::reject::cold;
use crate::state::definition::firm::BLANK_FIRM;
use crate::state::machine::StateMachine;
use crate::state::market::trading_state::TradingState;
use crate::state::orders::order::Detail;
use crate::state::sessions::session::{owner, owner_ref, owner_session};
use lockstep_prefetch::prefetch;
use lockstep_record::command::ArchivedEnterOrder;
use lockstep_record::event::{Accepted, Event, EventSink, OrderState, OrderTerms, RejectReason};
use lockstep_record::ouch::{IntermarketSweep, customer};
use lockstep_record::{FirmId, Locate, OrderReference, PartTag, Parts, Price, Quantity, SessionId, Side};

impl StateMachine {
    /// Enters an order that has options. An order by amount first gets its quantity, so that every check sees the order
    /// that would execute.
    #[inline(always)]
    pub(crate) fn enter_with_options<S: EventSink>(
        &mut self,
        session: SessionId,
        body: &ArchivedEnterOrder,
        options: &Options,
        out: &mut Outbox<'_, S>,
    ) {
        let sized;
        let body = if options.has(PartTag::CASH_ORDER_QUANTITY) {
            sized = ArchivedEnterOrder { quantity: self.quantity_for_amount(body, options).0.into(), ..*body };
            &sized
        } else {
            body
        };
        self.enter_order(session, body, options, out);
    }

    #[inline(always)]
    pub(crate) fn enter_order<S: EventSink>(
        &mut self,
        session: SessionId,
        body: &ArchivedEnterOrder,
        options: &Options,
        out: &mut Outbox<'_, S>,
    ) {
        let owner = owner(session, options.user_ref_idx);
        let number = body.user_ref_num.to_native();
        if self.sessions.is_unused(owner, number) {
            self.sessions.consume(owner, number);
        } else if !self.consume_reused_number(owner, number, &body.client_order_id, out) {
            return;
        }
        #[cfg(feature = "future")]
        if self.is_beyond_orders_max() {
            return self.reject(owner, number, RejectReason::Other, body.client_order_id, out);
        }
        let request = request_of(body);
        match self.check_entry(session, body.symbol, &request, options) {
            Ok((instrument, firm, admitted, letters)) => {
                if self.features.has_order_rule
                    && let subject = self.rule_subject(firm, instrument, admitted.stop_side(), options)
                    && let Err(reject) = self.apply_order_rule(subject, &request_of(body), &mut out.digest)
                {
                    self.report_rejecting_rule(reject.slot, out.sink);
                    return self.reject_order(session, body, options, reject.reason, out);
                }
                let detail = Detail::new(letters, firm, body.client_order_id);
                self.accept(instrument, owner, number, &request, &admitted, detail, options, out);
            }
            Err(reason) => self.reject_order(session, body, options, reason, out),
        }
    }

    #[cold]
    #[inline(never)]
    fn reject_order<S: EventSink>(
        &mut self,
        session: SessionId,
        body: &ArchivedEnterOrder,
        options: &Options,
        reason: RejectReason,
        out: &mut Outbox<'_, S>,
    ) {
        let owner = owner(session, options.user_ref_idx);
        self.reject(owner, body.user_ref_num.to_native(), reason, body.client_order_id, out);
        if reason == RejectReason::InvalidPrice {
            self.note_rejected_price(body.symbol, &request_of(body));
        }
        if self.active.is_guarded {
            self.count_rejected_order(session, body, options, reason);
        }
    }

    /// This function does not depend on the sink, so the checks are compiled only once more.
    #[inline(never)]
    fn count_rejected_order(
        &mut self,
        session: SessionId,
        body: &ArchivedEnterOrder,
        options: &Options,
        reason: RejectReason,
    ) {
        let request = request_of(body);
        // No value of a feature admits an order without a valid firm.
        let Some(firm) = self.named_firm(session, options.firm) else {
            return;
        };
        self.count_reject(session, firm, reason, |machine| {
            let checked = machine.check_entry(session, body.symbol, &request, options);
            checked.is_ok_and(|(instrument, firm, admitted, _)| {
                let subject = machine.rule_subject(firm, instrument, admitted.stop_side(), options);
                machine.would_rules_accept(subject, &request)
            })
        });
    }

    #[inline(always)]
    fn check_entry(
        &self,
        session: SessionId,
        symbol: [u8; 8],
        request: &OrderRequest,
        options: &Options,
    ) -> Result<(Locate, FirmId, Admitted, Letters), RejectReason> {
        if self.risk.is_restricted {
            return Err(self.risk.restriction);
        }
        let instrument = self.instruments.find(symbol);
        if let Some(id) = instrument
            && self.risk.is_tracking()
        {
            // The last check needs the position, which is rarely cached.
            let firm = self.sessions.get(session).firm;
            self.risk.positions.warm(firm, id);
        }
        let state = instrument.map(|id| self.instruments.get(id).state);
        // A retired instrument is always closed.
        if !self.day.open || state == Some(TradingState::Closed) {
            return Err(RejectReason::DestinationClosed);
        }
        if !self.sessions.get(session).order_entry {
            return Err(cold(RejectReason::NoOrderEntry));
        }
        if options.faulty || options.has(PartTag::SIDE) {
            return Err(cold(RejectReason::InvalidOption));
        }
        if options.unsupported(&self.features) {
            return Err(cold(RejectReason::UnsupportedOption));
        }
        let firm = self.named_firm(session, options.firm).ok_or(RejectReason::FirmNotAuthorized)?;
        if self.sessions.get(session).is_disabled(firm) || !self.permits_entry(session, firm, options.group_id) {
            return Err(self.why_disabled(session, firm));
        }
        let instrument = instrument.ok_or(RejectReason::InvalidSymbol)?;
        if state == Some(TradingState::Halted) {
            return Err(RejectReason::Halted);
        }
        if self.has_other_scale(instrument, options) {
            return Err(cold(RejectReason::ScaleMismatch));
        }
        let (admitted, letters) = self.check_request(instrument, request, options)?;
        self.check_limits((session, firm, instrument), request, &admitted, options, None)?;
        let book = self.instruments.book(instrument, admitted.book);
        let full = if admitted.stop || admitted.peg {
            self.pool.is_full() || self.extensions.is_full()
        } else if let Some(tick) = admitted.rests_at {
            self.pool.is_full()
                || (!admitted.max_floor.is_zero() && self.extensions.is_full())
                || self.pool.lacks_level(book, admitted.lane(), tick)
        } else {
            false
        };
        if full || self.would_take_reserved_room(instrument, &admitted, request.price, options) {
            return Err(cold(RejectReason::BookFull));
        }
        Ok((instrument, firm, admitted, letters))
    }

    /// The firm that a request names: the session's own if the code is blank, or a permitted one. A broker may
    /// name any firm, and must name one.
    #[inline(always)]
    pub(crate) fn named_firm(&self, session: SessionId, code: [u8; 4]) -> Option<FirmId> {
        let session = self.sessions.get(session);
        if session.is_broker {
            return if code == BLANK_FIRM { None } else { self.firms.find(code) };
        }
        if code == BLANK_FIRM {
            return Some(session.firm);
        }
        session.firms().find(|&firm| self.firms.code(firm) == code)
    }

    #[allow(clippy::too_many_arguments)]
    #[inline(always)]
    fn accept<S: EventSink>(
        &mut self,
        instrument: Locate,
        owner: u32,
        number: u32,
        request: &OrderRequest,
        admitted: &Admitted,
        mut detail: Detail,
        options: &Options,
        out: &mut Outbox<'_, S>,
    ) {
        self.directory.set_used(instrument, true);
        let passive_tick = self.passive_tick(instrument, admitted);
        if passive_tick.is_none() {
            // Every accepted order gives its firm a position. A passive one does so when it rests.
            self.risk.positions.claim(detail.firm(), instrument);
            let book = &self.instruments.get(instrument).book;
            let first = self.pool.warm_first(book, admitted.side, admitted.limit);
            prefetch(&self.details, first as usize);
        }
        self.last.reference += 1;
        detail.reference = self.last.reference;
        options.keep(&mut detail);
        // Written only if there is something to echo.
        let mut echo;
        let symbol = self.instruments.get(instrument).symbol;
        let echoed = if options.any() {
            self.extensions.has_feature_only_orders |= options.customer_type == customer::PROFESSIONAL;
            echo = [0; ECHO_LENGTH_MAX];
            echo_of(options, &mut echo)
        } else {
            Parts::NONE
        };
        let terms = detail.terms(owner, number, request.quantity, request.price, symbol, echoed);
        let accepted = Accepted { instrument: self.instruments.id(instrument), terms };
        out.deliver(&mut self.sessions, owner_session(owner), Event::Accepted(&accepted));
        let aggressor = Aggressor {
            instrument,
            owner,
            number,
            admitted: *admitted,
            open: request.quantity,
            executed: Quantity::ZERO,
            min_quantity: options.min_quantity,
            self_trade: self.self_trade_of(owner, options.self_trade_prevention),
        };
        if let Some(tick) = passive_tick {
            self.rest_passive(&aggressor, tick, &detail, out);
        } else if admitted.limit == Limit::Market
            && admitted.side == Side::Buy
            && self.risk.ledger.is_funded(instrument)
        {
            self.buy_at_market(aggressor, detail, options, out);
        } else {
            self.execute_or_hold(aggressor, request.price, detail, options, out);
        }
        if options.has(PartTag::LONG_CLIENT_ORDER_ID) {
            self.store_client_order_id(owner, number, options.long_client_order_id);
        }
    }

    /// Executes an accepted order, or holds it if it is a stop whose trigger has not been reached.
    ///
    /// The arguments are copies, so that the callers need not write a passive order's values to memory.
    #[inline(never)]
    pub(crate) fn execute_or_hold<S: EventSink>(
        &mut self,
        order: Aggressor,
        price: i64,
        detail: Detail,
        options: &Options,
        out: &mut Outbox<'_, S>,
    ) {
        if order.admitted.stop && !self.is_reached(order.instrument, order.admitted.side, options) {
            return self.hold_stop(&order, price, &detail, options);
        }
        if order.admitted.peg {
            return self.enter_peg(&order, price, &detail, options, out);
        }
        self.trade_and_rest(&order, &detail, out);
    }
}

#[inline(always)]
fn request_of(body: &ArchivedEnterOrder) -> OrderRequest {
    OrderRequest {
        price: body.price.to_native(),
        quantity: Quantity(body.quantity.to_native()),
        side: body.side,
        time_in_force: body.time_in_force,
        display: body.display,
        capacity: body.capacity,
        intermarket_sweep: body.intermarket_sweep,
        cross_type: body.cross_type,
        replaces: false,
        inherited_deadline: None,
    }
}

/// The options as they are echoed to the client.
#[cold]
pub(crate) fn echo_of<'a>(options: &Options, echo: &'a mut [u8; ECHO_LENGTH_MAX]) -> Parts<'a> {
    let length = options.write(echo);
    let parts = Parts::parse(&echo[..length]);
    debug_assert!(parts.is_ok());
    parts.unwrap_or(Parts::NONE)
}

impl Detail {
    #[inline(always)]
    pub(crate) fn new(letters: Letters, firm: FirmId, client_order_id: [u8; 14]) -> Self {
        let Letters { side, time_in_force, display, capacity, cross_type } = letters;
        Self {
            client_order_id,
            // Firm ids fit in 16 bits (`FIRMS_MAX`).
            firm: firm.0 as u16,
            side,
            time_in_force,
            display,
            capacity,
            cross_type,
            ..crate::state::orders::order::FREE_DETAIL
        }
    }

    #[inline(always)]
    pub(crate) fn terms<'a>(
        &self,
        owner: u32,
        number: u32,
        quantity: Quantity,
        price: i64,
        symbol: [u8; 8],
        options: Parts<'a>,
    ) -> OrderTerms<'a> {
        OrderTerms {
            user_ref: owner_ref(owner, number),
            side: self.side,
            quantity,
            symbol,
            price: Price(price),
            time_in_force: self.time_in_force,
            display: self.display,
            order_reference: OrderReference(self.reference),
            capacity: self.capacity,
            intermarket_sweep: IntermarketSweep::NotEligible,
            cross_type: self.cross_type,
            state: OrderState::Live,
            client_order_id: self.client_order_id,
            options,
        }
    }
}
