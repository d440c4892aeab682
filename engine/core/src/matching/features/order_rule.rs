//! Applies the order rules in force to a new or changed order, a trade and a new day. `deployment.rs` puts a rule in
//! force.
//!
//! **Invariant:** the rules are the last check, so they can only tighten the others. An order that one rule rejects
//! changes the state of none. A rule reads no hidden order, because a reject would reveal it. An instrument's update at
//! a trade gets only what the market data show, so an auction is one trade for it.

use crate::matching::request::admission::OrderRequest;
use crate::matching::request::options::Options;
use crate::state::definition::firm::Firms;
use crate::state::digest::Digest;
use crate::state::features::order_rule::OrderRules;
use crate::state::features::rule_states::{Conversion, DayInputs, Routine};
use crate::state::features::values::RULE_SLOTS;
use crate::state::machine::StateMachine;
use crate::state::market::trading_state::TradingState;
use crate::table::PREFETCH_DISTANCE;
use lockstep_record::event::{EventSink, RejectReason, RejectingRule};
use lockstep_record::ouch::{cross, side, tif};
use lockstep_record::{FirmId, Locate, Price, Quantity, Side};
use lockstep_rule::{Inputs, RejectCode, Scope, Verdict};

/// One accepted order in this many adds its states to the digest. The canonical form of a state costs about as much as
/// a short rule, and a state that differs between nodes usually keeps differing.
const DIGEST_INTERVAL: u64 = 64;

/// What a rule reads of an order, besides its request.
#[derive(Clone, Copy)]
pub(crate) struct RuleSubject {
    pub firm: FirmId,
    pub instrument: Locate,
    pub is_stop: bool,
}

/// The verdict of the first rule that rejects an order.
#[derive(Clone, Copy)]
pub(crate) struct RuleReject {
    pub slot: usize,
    pub reason: RejectReason,
}

impl StateMachine {
    /// Describes a new order to the rule. `stop` has the side of a stop order. An order whose stop price has been
    /// reached trades at once, so it does not count as a stop: it would evade a price band that exempts them.
    #[inline(always)]
    pub(crate) fn rule_subject(
        &self,
        firm: FirmId,
        instrument: Locate,
        stop: Option<Side>,
        options: &Options,
    ) -> RuleSubject {
        let is_stop = stop.is_some_and(|side| !self.is_reached(instrument, side, options));
        RuleSubject { firm, instrument, is_stop }
    }

    /// Evaluates the rules in force, and advances their states if all accept. The caller must then accept the order.
    #[cold]
    #[inline(never)]
    pub(crate) fn apply_order_rule(
        &mut self,
        subject: RuleSubject,
        request: &OrderRequest,
        digest: &mut Digest,
    ) -> Result<(), RuleReject> {
        let is_ignored = cfg!(debug_assertions) && self.capacity.ignores_order_rule;
        if is_ignored {
            return Ok(());
        }
        let in_force = self.order_rules.in_force;
        let reads_quotes = in_force.iter().any(|(_, index)| self.order_rules.stored[index].rule.reads_quotes());
        let inputs = self.order_inputs(reads_quotes, subject, request);
        let OrderRules { stored, slots, .. } = &mut self.order_rules;
        // Each rule advances its states as it accepts. That is undone if a later rule rejects.
        for (position, (at, index)) in in_force.iter().enumerate() {
            let slot = &mut slots[at];
            let instrument = slot.instruments.get_mut(stored, subject.instrument.0);
            let firm = slot.firms.get_mut(stored, subject.firm.0);
            if position + 1 != in_force.count() {
                slot.before_order = [*instrument, *firm];
            }
            if let Verdict::Reject(code) = stored[index].rule.evaluate(&inputs, instrument, firm) {
                self.order_rules.undo_order(position, subject);
                return Err(RuleReject { slot: at, reason: reason_of(code) });
            }
        }
        if self.last.reference.is_multiple_of(DIGEST_INTERVAL) {
            let rules = &self.order_rules;
            for (slot, _) in in_force.iter() {
                let states = [rules.state(slot, subject.instrument), rules.firm_state(slot, subject.firm)];
                states.iter().flatten().for_each(|state| digest.rule_state(state));
            }
        }
        Ok(())
    }

    /// Tells the sink which rule causes the Rejected or Canceled that follows.
    #[cold]
    #[inline(never)]
    pub(crate) fn report_rejecting_rule(&self, slot: usize, sink: &mut impl EventSink) {
        let stored = self.order_rules.rule_in(slot).expect("the slot's rule has rejected the order");
        sink.rejected_by(RejectingRule { slot, number: stored.number, name: stored.label() });
    }

    /// Returns whether every rule that `Features::order_rules` names would accept an order, and changes no state. A
    /// guard sets one slot to its previous rule, which then sees the states that a revert would give it.
    pub(crate) fn would_rules_accept(&mut self, subject: RuleSubject, request: &OrderRequest) -> bool {
        (0..RULE_SLOTS).all(|slot| self.would_rule_accept(slot, subject, request))
    }

    /// [`Self::would_rules_accept`] for one slot.
    pub(crate) fn would_rule_accept(&mut self, slot: usize, subject: RuleSubject, request: &OrderRequest) -> bool {
        let Some(index) = self.order_rules.index_of(self.features.order_rules[slot]) else {
            return true;
        };
        let inputs = self.order_inputs(self.order_rules.stored[index].rule.reads_quotes(), subject, request);
        let rules = &mut self.order_rules;
        let conversion = rules.conversion_to(slot, index);
        let converted = |scope, state| match conversion {
            Some(Conversion { index, routine }) => {
                routine.run(&rules.stored[index].rule, scope, DayInputs::default(), state)
            }
            None => state,
        };
        let mut instrument = converted(Scope::Instrument, rules.state(slot, subject.instrument).unwrap_or_default());
        let mut firm = converted(Scope::Firm, rules.firm_state(slot, subject.firm).unwrap_or_default());
        rules.stored[index].rule.evaluate(&inputs, &mut instrument, &mut firm) == Verdict::Accept
    }

    /// Collects the inputs that the trades of one order or auction share. Call it before those trades, if a rule in
    /// force has an update at trades.
    #[cold]
    #[inline(never)]
    pub(crate) fn prepare_rule_for_trades(&mut self, id: Locate, is_continuous: bool) {
        self.order_rules.trade = Inputs { is_continuous, ..self.instrument_inputs(id) };
    }

    /// Defers the `on day` statements of the rules in force. [`Self::keep_rule_day_inputs`] must follow for each
    /// instrument, before its next order or trade.
    pub(crate) fn begin_rule_day(&mut self) {
        let rules = &mut self.order_rules;
        for (slot, index) in rules.in_force.iter() {
            let conversion = Conversion { index, routine: Routine::Day(self.applied.timestamp.0) };
            if rules.stored[index].rule.updates_at_day(Scope::Instrument) {
                rules.slots[slot].instruments.complete_day(&rules.stored);
                rules.defer(slot, Scope::Instrument, conversion);
            }
            if rules.stored[index].rule.updates_at_day(Scope::Firm) {
                rules.defer(slot, Scope::Firm, conversion);
            }
        }
    }

    /// Copies what an instrument's deferred `on day` statements read, if there are any.
    #[inline]
    pub(crate) fn keep_rule_day_inputs(&mut self, id: Locate) {
        for (slot, index) in self.order_rules.in_force.iter() {
            if self.order_rules.stored[index].rule.updates_at_day(Scope::Instrument) {
                self.directory.warm(Locate(id.0 + PREFETCH_DISTANCE));
                let inputs = DayInputs {
                    symbol: self.instruments.get(id).symbol,
                    previous_close: self.close_before_day(id),
                    price_decimals: self.directory.get(id).data.scale.price_decimals(),
                };
                self.order_rules.slots[slot].instruments.set_day_inputs(id, inputs);
            }
        }
    }

    #[inline(always)]
    fn instrument_inputs(&self, id: Locate) -> Inputs {
        let instrument = self.instruments.get(id);
        let scale = self.directory.get(id).data.scale;
        Inputs {
            price_decimals: scale.price_decimals(),
            quantity_exponent: scale.quantity_exponent(),
            symbol: instrument.symbol,
            time_ns: self.applied.timestamp.0,
            previous_close: self.close_before_day(id).get(),
            ..Inputs::default()
        }
    }

    #[inline(always)]
    fn order_inputs(&self, reads_quotes: bool, subject: RuleSubject, request: &OrderRequest) -> Inputs {
        let id = subject.instrument;
        let instrument = self.instruments.get(id);
        let scale = self.directory.get(id).data.scale;
        let quote = |side| instrument.book.best(side).map(|tick| instrument.grid().price(tick));
        let (bid, ask) = if reads_quotes { (quote(Side::Buy), quote(Side::Sell)) } else { (None, None) };
        Inputs {
            price: (!Price(request.price).means_market(scale)).then_some(request.price),
            quantity: request.quantity.0,
            is_buy: request.side == side::BUY,
            is_short: matches!(request.side, side::SELL_SHORT | side::SELL_SHORT_EXEMPT),
            is_ioc: request.time_in_force == tif::IOC,
            is_replace: request.replaces,
            firm: self.firms.code(subject.firm),
            bid,
            ask,
            last: instrument.last_price.get(),
            reference: self.instruments.phase(id).reference_price.get(),
            is_stop: subject.is_stop,
            is_exempt: request.side == side::SELL_SHORT_EXEMPT,
            is_continuous: instrument.state == TradingState::Trading,
            is_auction_only: request.cross_type != cross::CONTINUOUS,
            ..self.instrument_inputs(id)
        }
    }
}

impl OrderRules {
    /// Restores the states of the first `count` rules, which have accepted an order that another one rejects.
    #[cold]
    fn undo_order(&mut self, count: usize, subject: RuleSubject) {
        for (slot, _) in self.in_force.iter().take(count) {
            let slot = &mut self.slots[slot];
            let [instrument, firm] = slot.before_order;
            *slot.instruments.get_mut(&self.stored, subject.instrument.0) = instrument;
            *slot.firms.get_mut(&self.stored, subject.firm.0) = firm;
        }
    }
}

/// The updates at a trade. [`StateMachine::prepare_rule_for_trades`] must have been called first.
impl OrderRules {
    /// Runs the `on trade` statements of an instrument.
    #[cold]
    #[inline(never)]
    pub(crate) fn update_instrument_at_trade(&mut self, id: Locate, price: Price, quantity: Quantity) {
        self.trade.price = Some(price.0);
        self.trade.quantity = quantity.0;
        for (slot, index) in self.in_force.iter() {
            if self.stored[index].rule.updates_at_trade(Scope::Instrument) {
                let state = self.slots[slot].instruments.get_mut(&self.stored, id.0);
                self.stored[index].rule.update_at_trade(Scope::Instrument, &self.trade, state);
            }
        }
    }

    /// Runs the `on trade` statements of the buyer, and then of the seller.
    #[cold]
    #[inline(never)]
    pub(crate) fn update_firms_at_trade(
        &mut self,
        codes: &Firms,
        buyer: FirmId,
        seller: FirmId,
        price: Price,
        quantity: Quantity,
    ) {
        self.trade.price = Some(price.0);
        self.trade.quantity = quantity.0;
        for (slot, index) in self.in_force.iter() {
            if !self.stored[index].rule.updates_at_trade(Scope::Firm) {
                continue;
            }
            for (firm, is_buy) in [(buyer, true), (seller, false)] {
                self.trade.firm = codes.code(firm);
                self.trade.is_buy = is_buy;
                let state = self.slots[slot].firms.get_mut(&self.stored, firm.0);
                self.stored[index].rule.update_at_trade(Scope::Firm, &self.trade, state);
            }
        }
    }
}

fn reason_of(code: RejectCode) -> RejectReason {
    match code {
        RejectCode::FatFinger => RejectReason::FatFinger,
        RejectCode::Restricted => RejectReason::RiskRestrictedStock,
        RejectCode::ShortSale => RejectReason::RiskShortSellRestricted,
        RejectCode::MessageRate => RejectReason::RiskSymbolMessageRate,
        RejectCode::MarketOrder => RejectReason::RiskMarketOrderNotAllowed,
    }
}
