//! Applies the order rule in force to a new or changed order. `deployment.rs` puts a rule in force.
//!
//! **Invariant:** the rule is the last check, so it can only tighten the others, and its state advances only for an
//! order that is accepted. It reads no hidden order, because a reject would reveal it.

use crate::matching::admission::OrderRequest;
use crate::state::digest::Digest;
use crate::state::machine::StateMachine;
use crate::state::ouch::{side, tif};
use lockstep_record::event::RejectReason;
use lockstep_record::{FirmId, Locate, Price, Side};
use lockstep_rule::{Inputs, RejectCode, Verdict};

/// One accepted order in this many adds its instrument's state to the digest. The canonical form of a state costs about
/// as much as a short rule, and a state that differs between nodes usually keeps differing.
const DIGEST_INTERVAL: u64 = 64;

impl StateMachine {
    /// Evaluates the rule in force, and advances the instrument's state if it accepts. The caller must then accept the
    /// order.
    #[cold]
    #[inline(never)]
    pub(crate) fn apply_order_rule(
        &mut self,
        (firm, id): (FirmId, Locate),
        request: &OrderRequest,
        digest: &mut Digest,
    ) -> Result<(), RejectReason> {
        let is_ignored = cfg!(debug_assertions) && self.capacity.ignores_order_rule;
        let Some(index) = self.order_rules.in_force.filter(|_| !is_ignored) else {
            return Ok(());
        };
        let inputs = self.rule_inputs(index, firm, id, request);
        let state = &mut self.order_rules.states[id.0 as usize];
        if let Verdict::Reject(code) = self.order_rules.stored[index].rule.evaluate(&inputs, state) {
            return Err(reason_of(code));
        }
        if self.last.reference.is_multiple_of(DIGEST_INTERVAL) {
            digest.rule_state(state);
        }
        Ok(())
    }

    /// Returns whether the rule that `Features::order_rule` names would accept an order, and changes no state. A guard
    /// sets that to the previous rule, which then sees the state that a revert would give it.
    pub(crate) fn would_rule_accept(&mut self, (firm, id): (FirmId, Locate), request: &OrderRequest) -> bool {
        let Some(index) = self.order_rules.index_of(self.features.order_rule) else {
            return true;
        };
        let inputs = self.rule_inputs(index, firm, id, request);
        let mut state = self.order_rules.converted_state(id, index);
        self.order_rules.stored[index].rule.evaluate(&inputs, &mut state) == Verdict::Accept
    }

    #[inline(always)]
    fn rule_inputs(&self, index: usize, firm: FirmId, id: Locate, request: &OrderRequest) -> Inputs {
        let instrument = self.instruments.get(id);
        let scale = self.directory.get(id).data.scale;
        let quote = |side| instrument.book.best(side).map(|tick| instrument.grid().price(tick));
        let reads_quotes = self.order_rules.stored[index].rule.reads_quotes();
        let (bid, ask) = if reads_quotes { (quote(Side::Buy), quote(Side::Sell)) } else { (None, None) };
        Inputs {
            price_decimals: scale.price_decimals(),
            quantity_exponent: scale.quantity_exponent(),
            price: (!Price(request.price).means_market(scale)).then_some(request.price),
            quantity: request.quantity.0,
            is_buy: request.side == side::BUY,
            is_short: matches!(request.side, side::SELL_SHORT | side::SELL_SHORT_EXEMPT),
            is_ioc: request.time_in_force == tif::IOC,
            is_replace: request.replaces,
            symbol: instrument.symbol,
            firm: self.firms.code(firm),
            time_ns: self.position.timestamp.0,
            bid,
            ask,
            last: instrument.last_price.get(),
            reference: self.instruments.phase(id).reference_price.get(),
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
