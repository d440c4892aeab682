//! Market buys in funded instruments, by quantity or by amount (`docs/reference/funds.md`, decision 0130).
//!
//! **Invariant:** a market buy never rests or waits. It executes in the step that checked its budget, so it needs no
//! hold.

use crate::matching::reports::outbox::Outbox;
use crate::matching::request::aggressor::{Aggressor, Outcome};
use crate::matching::request::options::Options;
use crate::matching::risk::funds::budget::Budget;
use crate::matching::risk::limits::IncomingOrder;
use crate::state::machine::StateMachine;
use crate::state::orders::order::Detail;
use crate::state::risk::notional;
use lockstep_record::command::ArchivedEnterOrder;
use lockstep_record::event::{EventSink, RejectReason};
use lockstep_record::{Amount, FirmId, Locate, PartTag, Price, Quantity, Side};

impl Options<'_> {
    fn amount(&self) -> Option<Amount> {
        self.has(PartTag::CASH_ORDER_QUANTITY).then(|| Amount(u128::from_le_bytes(self.cash_order_quantity)))
    }
}

impl StateMachine {
    /// What an order's amount buys at the best displayed offer, up to its own quantity unless that is 0. Hidden orders
    /// do not count, because the quantity in Accepted would reveal them. 0 if [`Self::check_amount`] will reject the
    /// order.
    #[cold]
    pub(crate) fn quantity_for_amount(&self, body: &ArchivedEnterOrder, options: &Options) -> Quantity {
        let (Some(id), Some(amount)) = (self.instruments.find(body.symbol), options.amount()) else {
            return Quantity::ZERO;
        };
        if !self.risk.ledger.is_funded(id) {
            return Quantity::ZERO;
        }
        let instrument = self.instruments.get(id);
        let Some(offer) = instrument.book.best(Side::Sell) else {
            return Quantity::ZERO;
        };
        let affordable = self.budget(id, amount).quantity_at(instrument.grid().magnitude(offer));
        let requested = Quantity(body.quantity.to_native());
        if requested.is_zero() { affordable } else { affordable.min(requested) }
    }

    /// Checks a request that has an amount.
    #[cold]
    pub(crate) fn check_amount(
        &self,
        id: Locate,
        price: i64,
        is_new_buy: bool,
        options: &Options,
    ) -> Result<(), RejectReason> {
        let is_market_buy = is_new_buy && Price(price).means_market(self.directory.get(id).data.scale);
        if !is_market_buy || !self.risk.ledger.is_funded(id) || options.amount() == Some(Amount::ZERO) {
            return Err(RejectReason::InvalidOption);
        }
        if self.instruments.get(id).book.best(Side::Sell).is_none() { Err(RejectReason::LimitRequired) } else { Ok(()) }
    }

    /// Checks that a buy without a limit price can execute at once within a collar, and that its firm can pay for it at
    /// the best displayed offer.
    #[cold]
    pub(crate) fn check_market_buy(
        &self,
        order: &IncomingOrder,
        options: &Options,
        replaces: bool,
    ) -> Result<(), RejectReason> {
        // The scan for a minimum quantity knows no budget.
        let is_plain = !order.may_rest && !replaces && options.min_quantity.is_zero();
        if !self.features.has_funded_market_buys() || !is_plain || !self.instruments.get(order.instrument).collared {
            return Err(RejectReason::LimitRequired);
        }
        let ledger = &self.risk.ledger;
        let available = ledger.available_to_buy(order.firm, order.instrument);
        let is_covered = match options.amount() {
            Some(amount) => amount <= available,
            None => notional(order.price, order.open) <= ledger.notional_for(order.instrument, available).into(),
        };
        if is_covered { Ok(()) } else { Err(RejectReason::InsufficientFunds) }
    }

    /// Executes an order that has passed [`Self::check_market_buy`], and cancels its remainder.
    #[cold]
    #[inline(never)]
    pub(crate) fn buy_at_market<S: EventSink>(
        &mut self,
        order: Aggressor,
        detail: Detail,
        options: &Options,
        out: &mut Outbox<'_, S>,
    ) {
        let mut budget = self.budget(order.instrument, self.amount_of(detail.firm(), order.instrument, options));
        self.touch(order.instrument);
        self.trade_in_collar(&order, Some(&mut budget), &detail, out);
    }

    /// Returns whether an order has a remainder because its budget does not pay for a lot at the next offer. That is no
    /// breach of a collar, wherever the offer is.
    pub(crate) fn is_spent(&self, budget: &Budget, order: &Aggressor, outcome: &Outcome) -> bool {
        let grid = self.instruments.get(order.instrument).grid();
        let is_too_high = |tick| budget.quantity_at(grid.magnitude(tick)).is_zero();
        !outcome.left.is_zero() && !outcome.limited && self.next_tick(order).is_some_and(is_too_high)
    }

    fn amount_of(&self, firm: FirmId, id: Locate, options: &Options) -> Amount {
        options.amount().unwrap_or_else(|| self.risk.ledger.available_to_buy(firm, id))
    }

    fn budget(&self, id: Locate, amount: Amount) -> Budget {
        Budget { notional: self.risk.ledger.notional_for(id, amount), lot_size: self.instruments.get(id).lot_size }
    }
}
