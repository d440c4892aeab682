//! The balances of all accounts, and the holds on them (`docs/reference/funds.md`, decision 0120).
//!
//! **Invariant:** the balances of an asset add up to its supply, which is at most [`Amount::MAX`]. Every amount that
//! moves is part of a balance, so no settlement can overflow. The arithmetic is checked all the same: after a bug, the
//! node aborts instead of wrapping to unlimited funds. A bug that creates or loses money shows in
//! [`Ledger::has_mismatch`], and such a ledger stays usable, so that an operator can repair it.
//!
//! The ledger knows nothing of orders or books. Holds and settlements are reachable only through
//! `state/risk/exposure.rs`. It allocates only for an operator's record.

mod balances;
mod market;
#[cfg(test)]
mod tests;
mod transfer;

use super::OrderRisk;
use crate::table::Progress;
use alloc::vec::Vec;
pub(crate) use balances::Totals;
use balances::{Balance, Balances, WORD_BITS, set_bits};
use lockstep_record::event::{Payment, Settlement};
use lockstep_record::{
    Amount, Currency, FirmId, Funding, InstrumentId, Locate, MatchNumber, Quantity, ReferenceData, Side,
};
pub(crate) use market::is_fundable;
use market::{Leg, Market};
use transfer::Transfers;
pub use transfer::{StoredTransfer, TRANSFERS_KEPT, TRANSFERS_KEPT_MAX, TransferState};

/// The capacity `assets_max` until it is raised. Releases before 0.4.0 have no other.
pub const ASSETS_DEFAULT: u32 = 256;
/// The highest `assets_max`. It also bounds the response to one query for balances.
pub const ASSETS_MAX: u32 = 4_096;

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// In the order of their first use, which an image does not preserve. An asset is never removed.
    assets: Vec<Asset>,
    /// Indices into `assets`, in ascending order of code.
    sorted: Vec<usize>,
    /// The table takes no memory before the first asset.
    balances: Balances,
    /// By locate, up to the highest that was funded. The entry of a deleted instrument stays until its locate is
    /// reused.
    markets: Vec<Option<Market>>,
    pub transfers: Transfers,
    /// The highest firm id plus one.
    account_count: usize,
    assets_max: usize,
}

#[derive(Debug)]
struct Asset {
    code: Currency,
    /// The asset's index in `Ledger::sorted`.
    rank: usize,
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
    /// Sets the capacities, which never shrink.
    pub fn grow(&mut self, assets_max: u32, account_count: usize, progress: Progress<'_>) {
        self.assets_max = assets_max as usize;
        self.account_count = account_count;
        if self.is_used() {
            self.balances.reserve(self.assets_max, account_count, progress);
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
        let rank = match self.rank(code) {
            Ok(rank) => return self.sorted[rank],
            Err(rank) => rank,
        };
        let index = self.assets.len();
        assert!(index < self.assets_max, "the number of assets was checked");
        self.balances.reserve(self.assets_max, self.account_count, progress);
        self.balances.add_row(index, progress);
        for later in &self.sorted[rank..] {
            self.assets[*later].rank += 1;
        }
        self.sorted.insert(rank, index);
        self.assets.push(Asset { code, rank });
        index
    }

    /// Adds a new asset from an image. The firms must be in range.
    pub fn load_asset(&mut self, code: Currency, supply: Amount, totals: &[(FirmId, Amount)]) {
        let index = self.add_asset(code, &mut || ());
        self.balances.set_totals(index, Totals { supply: supply.0, sum: 0 });
        for (firm, total) in totals {
            self.balances.credit(index, *firm, total.0);
        }
    }

    /// Sets the running sum of an existing asset from an image.
    pub fn load_sum(&mut self, code: Currency, sum: u128) {
        let index = self.index(code).expect("the asset exists");
        self.balances.set_totals(index, Totals { sum, ..self.balances.totals(index) });
    }

    /// Replaces every running sum by the real one.
    pub fn recount(&mut self, progress: Progress<'_>) {
        self.balances.recount(progress);
    }

    /// Makes the running sums equal to the supply. Call it only if the balances of each such asset add up.
    pub fn clear_mismatch(&mut self) {
        for asset in 0..self.assets.len() {
            let supply = self.balances.totals(asset).supply;
            self.balances.set_totals(asset, Totals { supply, sum: supply });
        }
    }

    /// Returns whether the running sum of any asset differs from its supply.
    #[inline(always)]
    pub fn has_mismatch(&self) -> bool {
        self.balances.has_mismatch()
    }

    /// Returns whether the firm has the funds for a new order. `replaced` is the order that it replaces, in the same
    /// instrument and on the same side, with its open quantity.
    #[inline(always)]
    pub fn covers(&self, order: &OrderRisk, quantity: Quantity, replaced: Option<(OrderRisk, Quantity)>) -> bool {
        let Some(market) = self.market(order.instrument) else {
            return true;
        };
        let (asset, cost) = market.cost(order.side, order.price, quantity);
        let freed = replaced.map_or(0, |(old, open)| market.cost(old.side, old.price, open).1);
        cost <= self.balances.get(asset, order.firm).available().strict_add(freed)
    }

    /// What a firm's live orders leave of its balance of a funded instrument's quote currency.
    pub fn available_to_buy(&self, firm: FirmId, instrument: Locate) -> Amount {
        let balance = self.market(instrument).map(|market| self.balances.get(market.quote.asset, firm));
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
            // Only a forged image can saturate the sum, and such an image fails the invariant check.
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
        Some((self.balances.held_mut(asset, firm), cost))
    }

    pub(super) fn reset_holds(&mut self) {
        self.balances.reset_holds();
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
            base: self.balances.pay(self.assets[base.asset].code, [seller, buyer], base, quantity, base_rate),
            quote: self.balances.pay(self.assets[quote.asset].code, [buyer, seller], quote, notional, rate(Side::Sell)),
            quote_fee: if pays_in_quote {
                Some(self.balances.charge(quote.asset, buyer, quote.fee(notional, rate(Side::Buy))))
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
        self.index(code).is_some()
    }

    /// Each asset with its supply and its running sum, in ascending order of code.
    pub fn assets(&self) -> impl ExactSizeIterator<Item = (Currency, Totals)> {
        self.sorted.iter().map(|index| (self.assets[*index].code, self.balances.totals(*index)))
    }

    /// An asset's supply, and the sum that reading all of its balances gives. Both are 0 if the asset is unknown.
    pub fn counted(&self, code: Currency) -> Totals {
        self.index(code).map_or(Totals::default(), |index| self.balances.counted(index))
    }

    /// An asset's deposits minus its withdrawals; 0 if the asset is unknown.
    pub fn supply(&self, code: Currency) -> Amount {
        Amount(self.index(code).map_or(0, |index| self.balances.totals(index).supply))
    }

    /// An account's balance of an asset; 0 if the firm or the asset is unknown.
    pub fn balance(&self, firm: FirmId, code: Currency) -> Balance {
        match self.index(code) {
            Some(asset) if (firm.0 as usize) < self.account_count => self.balances.get(asset, firm),
            _ => Balance::default(),
        }
    }

    /// The balances of an existing asset that have a total or a hold, by ascending firm id.
    pub fn holders(&self, code: Currency) -> impl Iterator<Item = (FirmId, Balance)> {
        let all = self.balances.of_asset(self.index(code).expect("the asset exists"));
        all.filter(|(_, balance)| *balance != Balance::default())
    }

    /// An account's balances that are not 0, in ascending order of asset.
    pub fn balances_of(&self, firm: FirmId) -> impl Iterator<Item = (Currency, Balance)> {
        // A bitmap of the ranks sorts the assets without an allocation.
        let mut ranks = [0u64; (ASSETS_MAX as usize).div_ceil(WORD_BITS)];
        for asset in self.balances.assets_of(firm) {
            let rank = self.assets[asset].rank;
            ranks[rank / WORD_BITS] |= 1 << (rank % WORD_BITS);
        }
        let words = ranks.into_iter().take(self.assets.len().div_ceil(WORD_BITS));
        set_bits(words).filter_map(move |rank| {
            let asset = self.sorted[rank];
            let balance = self.balances.get(asset, firm);
            (balance.total != 0).then_some((self.assets[asset].code, balance))
        })
    }

    /// Checks the tables of a ledger that has assets.
    pub fn is_consistent(&self) -> bool {
        self.balances.is_consistent() && self.transfers.is_consistent()
    }

    fn index(&self, code: Currency) -> Option<usize> {
        self.rank(code).ok().map(|rank| self.sorted[rank])
    }

    /// The position of an asset in `sorted`, or else where it belongs.
    fn rank(&self, code: Currency) -> Result<usize, usize> {
        self.sorted.binary_search_by_key(&code, |index| self.assets[*index].code)
    }

    #[inline(always)]
    fn market(&self, instrument: Locate) -> Option<&Market> {
        self.markets.get(instrument.0 as usize)?.as_ref()
    }
}

impl Balances {
    /// Pays `units` of a leg, less the payee's fee at `rate`, which goes to the fee account.
    #[inline(always)]
    fn pay(&mut self, asset: Currency, [payer, payee]: [FirmId; 2], leg: &Leg, units: u64, rate: u32) -> Payment {
        let amount = leg.amount(units);
        let fee = leg.fee(units, rate);
        let payer_total = self.debit(leg.asset, payer, amount);
        let payee_total = self.credit(leg.asset, payee, amount.strict_sub(fee));
        let fees_total = self.credit(leg.asset, FirmId::FEES, fee);
        let amount = Amount(amount);
        let fee = Amount(fee);
        Payment { asset, payer, payee, amount, fee, payer_total, payee_total, fees_total }
    }

    /// Moves a fee from a firm to the fee account.
    fn charge(&mut self, asset: usize, firm: FirmId, fee: u128) -> Amount {
        self.debit(asset, firm, fee);
        self.credit(asset, FirmId::FEES, fee);
        Amount(fee)
    }
}
