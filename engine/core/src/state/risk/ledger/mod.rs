//! The balances of all accounts, and the holds on them (`docs/reference/funds.md`, decision 0120).
//!
//! **Invariant:** the balances of an asset add up to its supply, which is at most [`Amount::MAX`]. Every amount that
//! moves is part of a balance, so no settlement can overflow. The arithmetic is checked all the same: after a bug, the
//! node aborts instead of wrapping to unlimited funds.
//!
//! The ledger knows nothing of orders or books. Holds and settlements are reachable only through `exposure.rs`. It
//! allocates only for an operator's record.

mod market;
#[cfg(test)]
mod tests;
mod transfer;

use super::OrderRisk;
use crate::table::{Progress, grow_in_steps};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use lockstep_record::event::{Payment, Settlement};
use lockstep_record::{
    Amount, Currency, FirmId, Funding, InstrumentId, Locate, MatchNumber, Quantity, ReferenceData, Side,
};
pub(crate) use market::is_fundable;
use market::{Leg, Market};
use transfer::Transfers;
pub use transfer::{StoredTransfer, TRANSFERS_KEPT, TRANSFERS_KEPT_MAX, TransferState};

/// The most assets that a venue's funded instruments can ever have.
pub const ASSETS_MAX: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// In the order of their first use, which an image does not preserve. An asset is never removed.
    assets: Vec<Asset>,
    /// Indices into `assets`.
    indices: BTreeMap<Currency, usize>,
    /// By locate, up to the highest that was funded. The entry of a deleted instrument stays until its locate is
    /// reused.
    markets: Vec<Option<Market>>,
    pub transfers: Transfers,
    /// The highest firm id plus one.
    account_count: usize,
}

#[derive(Debug)]
struct Asset {
    code: Currency,
    /// Deposits minus withdrawals.
    supply: u128,
    /// By firm id; entry 0 is the fee account.
    balances: Vec<Balance>,
}

/// What an account has of an asset, in the units of [`Amount`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Balance {
    pub total: u128,
    /// The part of `total` that live orders could cost.
    pub held: u128,
}

impl Balance {
    #[inline(always)]
    fn available(self) -> u128 {
        self.total.checked_sub(self.held).expect("a hold is part of its balance")
    }
}

/// A trade to settle.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sale {
    pub instrument: Locate,
    pub match_number: MatchNumber,
    pub buyer: FirmId,
    pub seller: FirmId,
    pub price: u64,
    pub quantity: Quantity,
    /// The side that pays the taker fee; `None` in an auction.
    pub taker: Option<Side>,
}

impl Ledger {
    /// Grows every asset to `account_count` balances.
    pub fn grow(&mut self, account_count: usize, progress: Progress<'_>) {
        self.account_count = account_count;
        for asset in &mut self.assets {
            grow_in_steps(&mut asset.balances, account_count, Balance::default(), progress);
        }
    }

    /// Funds an instrument, changes its fees, or ends its funding. Its reference data must be [fundable](is_fundable),
    /// and only the maker and taker fee may change while it has live orders.
    pub fn set_funding(
        &mut self,
        locate: Locate,
        instrument: InstrumentId,
        data: &ReferenceData,
        funding: Option<Funding>,
        progress: Progress<'_>,
    ) {
        let at = locate.0 as usize;
        let market = funding.map(|funding| {
            let assets = [data.base_currency, data.quote_currency].map(|code| self.add_asset(code, progress));
            Market::new(instrument, assets, data.scale, funding)
        });
        if market.is_some() && at >= self.markets.len() {
            self.markets.resize(at + 1, None);
        }
        if let Some(entry) = self.markets.get_mut(at) {
            *entry = market;
        }
    }

    /// Returns the index of an asset, which is added if it is new.
    fn add_asset(&mut self, code: Currency, progress: Progress<'_>) -> usize {
        *self.indices.entry(code).or_insert_with(|| {
            assert!(self.assets.len() < ASSETS_MAX, "the number of assets was checked");
            let mut balances = Vec::new();
            grow_in_steps(&mut balances, self.account_count, Balance::default(), progress);
            self.assets.push(Asset { code, supply: 0, balances });
            self.assets.len() - 1
        })
    }

    /// Adds a new asset from an image. The firms must be in range; `check_invariants` compares the amounts.
    pub fn load_asset(&mut self, code: Currency, supply: Amount, totals: &[(FirmId, Amount)]) {
        let index = self.add_asset(code, &mut || ());
        let asset = &mut self.assets[index];
        asset.supply = supply.0;
        for (firm, total) in totals {
            asset.balances[firm.0 as usize].total = total.0;
        }
    }

    /// Returns whether the firm has the funds for a new order. `replaced` is the order that it replaces, in the same
    /// instrument and on the same side, with its open quantity.
    pub fn covers(&self, order: &OrderRisk, quantity: Quantity, replaced: Option<(OrderRisk, Quantity)>) -> bool {
        self.market(order.instrument).is_none_or(|market| {
            let (asset, cost) = market.cost(order.side, order.price, quantity);
            let freed = replaced.map_or(0, |(old, open)| market.cost(old.side, old.price, open).1);
            cost <= self.assets[asset].balances[order.firm.0 as usize].available().strict_add(freed)
        })
    }

    /// What a firm's live orders leave of its balance of a funded instrument's quote currency.
    pub fn available_to_buy(&self, firm: FirmId, instrument: Locate) -> Amount {
        let balance = self.market(instrument).map(|market| self.assets[market.quote.asset].balances[firm.0 as usize]);
        Amount(balance.map_or(0, Balance::available))
    }

    /// The highest sum of prices times quantities that an aggressor can buy for an amount. 0 if the instrument is not
    /// funded.
    pub fn notional_for(&self, instrument: Locate, amount: Amount) -> u64 {
        self.market(instrument).map_or(0, |market| market.notional_for(amount.0))
    }

    /// Holds what this quantity of an order could cost, if its instrument is funded.
    #[inline(always)]
    pub(super) fn hold(&mut self, order: &OrderRisk, quantity: Quantity) {
        if self.is_funded(order.instrument) {
            self.add_hold((order.firm, order.instrument, order.side), order.price, quantity);
        }
    }

    /// The inverse of [`Self::hold`].
    #[inline(always)]
    pub(super) fn release(&mut self, order: &OrderRisk, quantity: Quantity) {
        if self.is_funded(order.instrument) {
            self.subtract_hold((order.firm, order.instrument, order.side), order.price, quantity);
        }
    }

    #[inline(never)]
    fn add_hold(&mut self, whose: (FirmId, Locate, Side), price: u64, quantity: Quantity) {
        if let Some((held, cost)) = self.held_mut(whose, price, quantity) {
            // Only a forged image can saturate it. That fails the invariant check.
            *held = held.saturating_add(cost);
        }
    }

    #[inline(never)]
    fn subtract_hold(&mut self, whose: (FirmId, Locate, Side), price: u64, quantity: Quantity) {
        if let Some((held, cost)) = self.held_mut(whose, price, quantity) {
            *held = held.checked_sub(cost).expect("an order releases at most what it holds");
        }
    }

    #[inline(always)]
    fn held_mut(
        &mut self,
        (firm, instrument, side): (FirmId, Locate, Side),
        price: u64,
        quantity: Quantity,
    ) -> Option<(&mut u128, u128)> {
        let (asset, cost) = self.market(instrument)?.cost(side, price, quantity);
        Some((&mut self.assets[asset].balances[firm.0 as usize].held, cost))
    }

    pub(super) fn reset_holds(&mut self) {
        for balance in self.assets.iter_mut().flat_map(|asset| &mut asset.balances) {
            balance.held = 0;
        }
    }

    /// Moves both assets of a trade and the fees. `None` if the instrument is not funded.
    #[inline(never)]
    pub(super) fn settle(&mut self, sale: &Sale) -> Option<Settlement> {
        let Market { instrument, funding, base, quote, .. } = self.markets.get(sale.instrument.0 as usize)?.as_ref()?;
        let rate = |side| if sale.taker == Some(side) { funding.taker_fee } else { funding.maker_fee };
        let buyer = sale.buyer;
        let seller = sale.seller;
        let quantity = u64::from(sale.quantity);
        let notional = sale.price * quantity;
        let pays_in_quote = funding.quote_fee_max != 0;
        let base_rate = if pays_in_quote { 0 } else { rate(Side::Buy) };
        Some(Settlement {
            instrument: *instrument,
            match_number: sale.match_number,
            base: self.assets[base.asset].pay([seller, buyer], base, quantity, base_rate),
            quote: self.assets[quote.asset].pay([buyer, seller], quote, notional, rate(Side::Sell)),
            quote_fee: if pays_in_quote {
                Some(self.assets[quote.asset].charge(buyer, quote.fee(notional, rate(Side::Buy))))
            } else {
                None
            },
        })
    }

    /// Returns whether any instrument has ever been funded.
    #[inline(always)]
    pub fn is_used(&self) -> bool {
        !self.assets.is_empty()
    }

    #[inline(always)]
    pub fn is_funded(&self, instrument: Locate) -> bool {
        // The first test is the only cost in a venue without funds.
        self.is_used() && self.market(instrument).is_some()
    }

    pub fn funding(&self, instrument: Locate) -> Option<Funding> {
        self.market(instrument).map(|market| market.funding)
    }

    /// The asset and the amount that this quantity of an order holds. `None` if its instrument is not funded.
    pub fn cost(&self, order: &OrderRisk, quantity: Quantity) -> Option<(Currency, u128)> {
        let (asset, cost) = self.market(order.instrument)?.cost(order.side, order.price, quantity);
        Some((self.assets[asset].code, cost))
    }

    pub fn has_asset(&self, code: Currency) -> bool {
        self.indices.contains_key(&code)
    }

    /// Each asset with its supply and its balances by firm id, in ascending order of code.
    pub fn assets(&self) -> impl ExactSizeIterator<Item = (Currency, Amount, &[Balance])> {
        let assets = self.indices.values().map(|index| &self.assets[*index]);
        assets.map(|asset| (asset.code, Amount(asset.supply), &asset.balances[..]))
    }

    /// An account's balances that are not 0, in ascending order of asset.
    pub fn balances_of(&self, firm: FirmId) -> impl Iterator<Item = (Currency, Balance)> {
        let all = self.assets().filter_map(move |(code, _, balances)| Some((code, *balances.get(firm.0 as usize)?)));
        all.filter(|(_, balance)| balance.total != 0)
    }

    #[inline(always)]
    fn market(&self, instrument: Locate) -> Option<&Market> {
        self.markets.get(instrument.0 as usize)?.as_ref()
    }
}

impl Asset {
    /// Pays `units` of a leg, less the payee's fee at `rate`, which goes to the fee account.
    #[inline(always)]
    fn pay(&mut self, [payer, payee]: [FirmId; 2], leg: &Leg, units: u64, rate: u32) -> Payment {
        let amount = leg.amount(units);
        let fee = leg.fee(units, rate);
        let payer_total = self.debit(payer, amount);
        let payee_total = self.credit(payee, amount.strict_sub(fee));
        let fees_total = self.credit(FirmId::FEES, fee);
        let asset = self.code;
        let amount = Amount(amount);
        let fee = Amount(fee);
        Payment { asset, payer, payee, amount, fee, payer_total, payee_total, fees_total }
    }

    /// Moves a fee from a firm to the fee account.
    fn charge(&mut self, firm: FirmId, fee: u128) -> Amount {
        self.debit(firm, fee);
        self.credit(FirmId::FEES, fee);
        Amount(fee)
    }

    /// Returns the balance afterwards.
    #[inline(always)]
    fn debit(&mut self, firm: FirmId, amount: u128) -> Amount {
        let total = &mut self.balances[firm.0 as usize].total;
        *total = total.checked_sub(amount).expect("a payment is covered by a hold, a budget or a check");
        Amount(*total)
    }

    /// Returns the balance afterwards.
    #[inline(always)]
    fn credit(&mut self, firm: FirmId, amount: u128) -> Amount {
        let total = &mut self.balances[firm.0 as usize].total;
        *total = total.strict_add(amount);
        Amount(*total)
    }
}
