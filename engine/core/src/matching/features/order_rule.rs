//! Applies the order rule in force to a new or changed order, a trade and a new day. `deployment.rs` puts a rule in
//! force.
//!
//! **Invariant:** the rule is the last check, so it can only tighten the others, and a rejected order changes no state.
//! A rule reads no hidden order, because a reject would reveal it. An instrument's update at a trade gets only what the
//! market data show, so an auction is one trade for it.

use crate::matching::request::admission::OrderRequest;
use crate::matching::request::options::Options;
use crate::state::definition::firm::Firms;
use crate::state::digest::Digest;
use crate::state::features::order_rule::{Conversion, DayInputs, OrderRules, Routine};
use crate::state::machine::StateMachine;
use crate::state::market::trading_state::TradingState;
use crate::table::PREFETCH_DISTANCE;
use lockstep_record::event::RejectReason;
use lockstep_record::ouch::{cross, side, tif};
use lockstep_record::{FirmId, Locate, Price, Quantity, Side};
use lockstep_rule::{Inputs, RejectCode, Scope, State, Verdict};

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

    /// Evaluates the rule in force, and advances the states if it accepts. The caller must then accept the order.
    #[cold]
    #[inline(never)]
    pub(crate) fn apply_order_rule(
        &mut self,
        subject: RuleSubject,
        request: &OrderRequest,
        digest: &mut Digest,
    ) -> Result<(), RejectReason> {
        let is_ignored = cfg!(debug_assertions) && self.capacity.ignores_order_rule;
        if is_ignored {
            return Ok(());
        }
        let Some(index) = self.order_rules.in_force else {
            return Ok(());
        };
        let inputs = self.order_inputs(index, subject, request);
        let OrderRules { stored, instruments, firms, .. } = &mut self.order_rules;
        let instrument = instruments.get_mut(stored, subject.instrument.0);
        let mut unused;
        let firm = match firms.find_mut(stored, subject.firm.0) {
            Some(firm) => firm,
            None => {
                unused = State::EMPTY;
                &mut unused
            }
        };
        let rule = &mut stored[index].rule;
        if let Verdict::Reject(code) = rule.evaluate(&inputs, instrument, firm) {
            return Err(reason_of(code));
        }
        if self.last.reference.is_multiple_of(DIGEST_INTERVAL) {
            digest.rule_state(instrument);
            if !rule.schemas()[Scope::Firm].is_empty() {
                digest.rule_state(firm);
            }
        }
        Ok(())
    }

    /// Returns whether the rule that `Features::order_rule` names would accept an order, and changes no state. A guard
    /// sets that to the previous rule, which then sees the states that a revert would give it.
    pub(crate) fn would_rule_accept(&mut self, subject: RuleSubject, request: &OrderRequest) -> bool {
        let Some(index) = self.order_rules.index_of(self.features.order_rule) else {
            return true;
        };
        let inputs = self.order_inputs(index, subject, request);
        let rules = &mut self.order_rules;
        let conversion = rules.conversion_to(index);
        let converted = |scope, state| match conversion {
            Some(Conversion { index, routine }) => {
                routine.run(&rules.stored[index].rule, scope, DayInputs::default(), state)
            }
            None => state,
        };
        let mut instrument = converted(Scope::Instrument, rules.state(subject.instrument).unwrap_or_default());
        let mut firm = converted(Scope::Firm, rules.firm_state(subject.firm).unwrap_or_default());
        rules.stored[index].rule.evaluate(&inputs, &mut instrument, &mut firm) == Verdict::Accept
    }

    /// Collects the inputs that the trades of one order or auction share. Call it before those trades, if the rule in
    /// force has an update at trades.
    #[cold]
    #[inline(never)]
    pub(crate) fn prepare_rule_for_trades(&mut self, id: Locate, is_continuous: bool) {
        self.order_rules.trade = Inputs { is_continuous, ..self.instrument_inputs(id) };
    }

    /// Defers the `on day` statements of the rule in force. [`Self::keep_rule_day_inputs`] must follow for each
    /// instrument, before its next order or trade.
    pub(crate) fn begin_rule_day(&mut self) {
        let Some(index) = self.order_rules.in_force else {
            return;
        };
        let conversion = Conversion { index, routine: Routine::Day(self.applied.timestamp.0) };
        let OrderRules { stored, instruments, firms, .. } = &mut self.order_rules;
        if stored[index].rule.updates_at_day(Scope::Instrument) {
            instruments.complete_day(stored);
            instruments.defer(stored, conversion);
        }
        if stored[index].rule.updates_at_day(Scope::Firm) {
            firms.defer(stored, conversion);
        }
    }

    /// Copies what an instrument's deferred `on day` statements read, if there are any.
    #[inline]
    pub(crate) fn keep_rule_day_inputs(&mut self, id: Locate) {
        if let Some(index) = self.order_rules.in_force
            && self.order_rules.stored[index].rule.updates_at_day(Scope::Instrument)
        {
            self.directory.warm(Locate(id.0 + PREFETCH_DISTANCE));
            let inputs = DayInputs {
                symbol: self.instruments.get(id).symbol,
                previous_close: self.close_before_day(id),
                price_decimals: self.directory.get(id).data.scale.price_decimals(),
            };
            self.order_rules.instruments.set_day_inputs(id, inputs);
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
    fn order_inputs(&self, index: usize, subject: RuleSubject, request: &OrderRequest) -> Inputs {
        let id = subject.instrument;
        let instrument = self.instruments.get(id);
        let scale = self.directory.get(id).data.scale;
        let quote = |side| instrument.book.best(side).map(|tick| instrument.grid().price(tick));
        let reads_quotes = self.order_rules.stored[index].rule.reads_quotes();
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

/// The updates at a trade. [`StateMachine::prepare_rule_for_trades`] must have been called first.
impl OrderRules {
    /// Runs the `on trade` statements of an instrument.
    #[cold]
    #[inline(never)]
    pub(crate) fn update_instrument_at_trade(&mut self, id: Locate, price: Price, quantity: Quantity) {
        let index = self.in_force.expect("a rule has the update");
        if self.stored[index].rule.updates_at_trade(Scope::Instrument) {
            self.trade.price = Some(price.0);
            self.trade.quantity = quantity.0;
            let state = self.instruments.get_mut(&self.stored, id.0);
            self.stored[index].rule.update_at_trade(Scope::Instrument, &self.trade, state);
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
        let index = self.in_force.expect("a rule has the update");
        if self.stored[index].rule.updates_at_trade(Scope::Firm) {
            self.trade.price = Some(price.0);
            self.trade.quantity = quantity.0;
            for (firm, is_buy) in [(buyer, true), (seller, false)] {
                self.trade.firm = codes.code(firm);
                self.trade.is_buy = is_buy;
                let state = self.firms.get_mut(&self.stored, firm.0);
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
