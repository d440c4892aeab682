//! The only interface through which orders and trades change limit totals, positions and balances.
//!
//! Matching calls [`Risk::reserve`] when an order becomes live, [`Risk::resize`] when it loses quantity,
//! [`Risk::release`] when it ends, and [`Risk::fill`] for each trade. It does so unconditionally: what is kept is
//! decided here. An aggressor that never rests reserves nothing, because it executes within the step that checked it.

use super::funds::Sale;
use super::order_risk::OrderRisk;
use super::trade::Trade;
use super::{Exposure, Risk, notional};
use lockstep_record::event::{Refusal, Settlement};
use lockstep_record::{FirmId, Locate, MatchNumber, Quantity, SessionId, Side};
use ruint::aliases::U256;

/// Whether the totals of live orders are kept. It cannot influence an outcome, because it is on whenever something
/// reads them.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tracking(bool);

/// How a trade came about.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Matching {
    Continuous,
    /// Neither side took liquidity.
    Auction,
}

impl Risk {
    /// Describes an order for the calls below. If nothing is tracked, this is their only branch.
    #[inline(always)]
    pub fn tracked(&self, order: impl FnOnce() -> OrderRisk) -> Option<OrderRisk> {
        // `bool::then` would not be inlined. On the order path, mark `order` as `#[inline(always)]` too.
        if self.tracking.0 { Some(order()) } else { None }
    }

    /// Adds a new live order with this open quantity.
    #[inline(always)]
    pub fn reserve(&mut self, order: Option<OrderRisk>, quantity: Quantity) {
        let Some(order) = &order else {
            return;
        };
        self.add_to_totals(order, quantity, 1);
        if let Some(position) = self.positions.claim(order.firm, order.instrument) {
            position.opened(order.side, quantity);
        }
        self.ledger.hold(order, quantity);
    }

    /// Subtracts quantity that a live order has lost, by a trade or otherwise.
    #[inline(always)]
    pub fn resize(&mut self, order: Option<OrderRisk>, lost: Quantity) {
        if let Some(order) = &order
            && !lost.is_zero()
        {
            self.subtract(order, lost, 0);
        }
    }

    /// Subtracts an order that is no longer live, with its last open quantity.
    #[inline(always)]
    pub fn release(&mut self, order: Option<OrderRisk>, quantity: Quantity) {
        let Some(order) = &order else {
            return;
        };
        self.subtract(order, quantity, 1);
    }

    /// Records a trade in the positions, the stored trades and the balances. The caller must report the settlement, and
    /// resize or release the live orders: until then a hold may exceed its balance.
    #[inline(always)]
    #[must_use]
    pub fn fill(&mut self, matching: Matching, trade: impl FnOnce() -> Trade) -> Option<Settlement> {
        if !self.tracking.0 && !self.trades.are_kept() {
            return None;
        }
        let trade = trade();
        if self.positions.are_kept() {
            let sides = [(trade.resting.firm, trade.side.opposite()), (trade.aggressor.firm, trade.side)];
            for (firm, side) in sides {
                if let Some(position) = self.positions.claim_today(firm, trade.instrument) {
                    position.traded(side, trade.quantity);
                }
            }
        }
        if self.trades.are_kept() {
            self.trades.keep(&Trade { counted: self.positions.are_kept(), ..trade });
        }
        if !self.ledger.is_funded(trade.instrument) {
            return None;
        }
        let aggressor = trade.aggressor.firm;
        let resting = trade.resting.firm;
        let (buyer, seller) = if trade.side == Side::Buy { (aggressor, resting) } else { (resting, aggressor) };
        self.ledger.settle(&Sale {
            instrument: trade.instrument,
            match_number: MatchNumber(trade.match_number),
            buyer,
            seller,
            price: trade.price.0.unsigned_abs().into(),
            quantity: trade.quantity,
            taker: (matching == Matching::Continuous).then_some(trade.side),
        })
    }

    /// Counts a live order's notional at another price, while an auction is checked. Its hold stays.
    pub fn revalue(&mut self, from: &OrderRisk, to: &OrderRisk, quantity: Quantity) {
        self.subtract_from_totals(from, quantity, 0);
        self.add_to_totals(to, quantity, 0);
    }

    /// Returns whether limits, positions or balances are in use. If not, no risk check can fail, and the caller may
    /// skip it.
    #[inline(always)]
    pub fn is_tracking(&self) -> bool {
        self.tracking.0
    }

    /// Starts tracking, with all totals and holds at 0. The caller must then reserve every live order.
    pub fn restart_tracking(&mut self) {
        self.positions.reset_open();
        if !core::mem::replace(&mut self.tracking.0, true) {
            // Nothing has been counted yet.
            return;
        }
        for session in &mut self.sessions {
            session.usage.exposure = Exposure::default();
        }
        for firm in &mut self.firms {
            firm.usage.exposure = Exposure::default();
        }
        self.conversion.reset_totals();
        self.ledger.reset_holds();
    }

    /// A trade that can be broken, or why it cannot. `last` is the last match number that was used.
    pub fn breakable(&self, match_number: u64, last: u64) -> Result<&Trade, Refusal> {
        let trade = self.trades.find(match_number, last)?;
        // The proceeds of a funded trade may have been spent or withdrawn.
        if self.ledger.is_funded(trade.instrument) { Err(Refusal::TradeFunded) } else { Ok(trade) }
    }

    /// Subtracts a quantity from the totals, the position and the hold. `orders` is 1 if the order ends, and otherwise
    /// 0.
    #[inline(always)]
    fn subtract(&mut self, order: &OrderRisk, quantity: Quantity, orders: u32) {
        self.subtract_from_totals(order, quantity, orders);
        if let Some(position) = self.positions.find_mut(order.firm, order.instrument) {
            position.closed(order.side, quantity);
        }
        self.ledger.release(order, quantity);
    }

    /// Adds the notional of a quantity, and a number of orders, to the totals of a session and a firm.
    #[inline(always)]
    fn add_to_totals(&mut self, order: &OrderRisk, quantity: Quantity, orders: u32) {
        let notional = self.count(order, quantity, |total, amount| total + amount);
        for exposure in self.exposures(order) {
            exposure.open_notional += notional;
            exposure.open_orders += orders;
        }
    }

    #[inline(always)]
    fn subtract_from_totals(&mut self, order: &OrderRisk, quantity: Quantity, orders: u32) {
        let notional = self.count(order, quantity, |total, amount| {
            debug_assert!(total >= amount, "an order is released twice, or was never counted");
            total - amount
        });
        for exposure in self.exposures(order) {
            exposure.open_notional -= notional;
            exposure.open_orders -= orders;
        }
    }

    /// Returns the notional by which the exposures change. If the instrument is not plain, that is 0, and `change` is
    /// applied to the totals of its currency instead.
    #[inline(always)]
    fn count(&mut self, order: &OrderRisk, quantity: Quantity, change: impl Fn(U256, U256) -> U256) -> u128 {
        let notional = notional(order.price, quantity);
        if self.converts && self.count_converted(order.session, order.firm, order.instrument, notional, change) {
            return 0;
        }
        notional
    }

    /// Applies `change` to the totals of the instrument's currency. Returns false, and changes nothing, if the
    /// instrument is plain.
    #[inline(never)]
    fn count_converted(
        &mut self,
        session: SessionId,
        firm: FirmId,
        instrument: Locate,
        notional: u128,
        change: impl Fn(U256, U256) -> U256,
    ) -> bool {
        let units = self.conversion.units(instrument);
        if units.is_plain() {
            return false;
        }
        units.update(self.conversion.totals_mut(session, firm), notional, change);
        true
    }

    #[inline(always)]
    fn exposures(&mut self, order: &OrderRisk) -> [&mut Exposure; 2] {
        [
            &mut self.sessions[order.session.0 as usize].usage.exposure,
            &mut self.firms[order.firm.0 as usize].usage.exposure,
        ]
    }
}
