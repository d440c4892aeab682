//! Views of balances, assets and transfers.

use crate::state::machine::StateMachine;
use crate::state::risk::funds::{StoredTransfer, Totals};
use lockstep_record::{Amount, Currency, FirmId, Funding, InstrumentId, TransferTerms};

/// What an account has of an asset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BalanceView {
    /// A firm, or [`FirmId::FEES`].
    pub firm: FirmId,
    pub asset: Currency,
    pub total: Amount,
    /// The part of `total` that live orders could cost.
    pub held: Amount,
}

/// A currency of an instrument that is or was funded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AssetView {
    pub asset: Currency,
    /// Deposits minus withdrawals.
    pub supply: Amount,
    /// The sum of all balances. Only a bug makes it differ from the supply.
    pub sum: Amount,
}

impl AssetView {
    fn new(asset: Currency, totals: Totals) -> Self {
        Self { asset, supply: Amount(totals.supply), sum: Amount(totals.sum) }
    }
}

impl StateMachine {
    /// The fee rates of an instrument. `None` if it is not funded.
    pub fn funding(&self, instrument: InstrumentId) -> Option<Funding> {
        let id = self.locate(instrument.0);
        self.risk.ledger.funding(id).filter(|_| self.instruments.is_defined(id))
    }

    /// All assets with their running sums, in ascending order.
    pub fn assets(&self) -> impl Iterator<Item = AssetView> + '_ {
        self.risk.ledger.assets().map(|(asset, totals)| AssetView::new(asset, totals))
    }

    /// Returns whether the running sum of any asset differs from its supply.
    pub fn has_ledger_mismatch(&self) -> bool {
        self.risk.ledger.has_mismatch()
    }

    /// An asset with the sum that reading all of its balances gives. Both amounts are 0 if it is unknown.
    pub fn count_asset(&self, asset: Currency) -> AssetView {
        AssetView::new(asset, self.risk.ledger.counted(asset))
    }

    pub fn asset_count(&self) -> usize {
        self.risk.ledger.assets().len()
    }

    /// An asset's deposits minus its withdrawals; 0 if it is unknown.
    pub fn supply(&self, asset: Currency) -> Amount {
        self.risk.ledger.supply(asset)
    }

    /// All balances that are not 0, by firm, then by asset. The fee account comes first.
    pub fn balances(&self) -> impl Iterator<Item = BalanceView> + '_ {
        let firms = self.firms.defined().map(|(id, _)| id);
        core::iter::once(FirmId::FEES).chain(firms).flat_map(|firm| self.balances_of(firm))
    }

    /// An account's balances that are not 0, by asset.
    pub fn balances_of(&self, firm: FirmId) -> impl Iterator<Item = BalanceView> + '_ {
        let balances = self.risk.ledger.balances_of(firm);
        balances.map(move |(asset, it)| BalanceView { firm, asset, total: Amount(it.total), held: Amount(it.held) })
    }

    /// One balance; 0 if the firm or the asset is unknown.
    pub fn balance(&self, firm: FirmId, asset: Currency) -> BalanceView {
        let balance = self.risk.ledger.balance(firm, asset);
        BalanceView { firm, asset, total: Amount(balance.total), held: Amount(balance.held) }
    }

    /// An account's manual transfers with the [highest ids](Self::transfers_kept), in ascending order.
    pub fn transfers(&self, firm: FirmId) -> &[StoredTransfer] {
        self.risk.ledger.transfers.of(firm)
    }

    /// An account's stored manual transfer with this id.
    pub fn stored_transfer(&self, firm: FirmId, id: u64) -> Option<StoredTransfer> {
        self.risk.ledger.transfers.find(firm, id)
    }

    /// The manual transfers that await a second operator, by firm, then by id.
    pub fn unconfirmed_transfers(&self) -> impl ExactSizeIterator<Item = TransferTerms> + '_ {
        self.risk.ledger.transfers.unconfirmed()
    }

    /// The number that the next transfer of a series must have. `None` if there is no such series.
    pub fn next_transfer(&self, series: u8) -> Option<u64> {
        let last = self.risk.ledger.transfers.last_numbers.get(usize::from(series.checked_sub(1)?))?;
        // A snapshot can supply any last number.
        Some(last.saturating_add(1))
    }

    /// The most decimal places of an asset's deposits and withdrawals. `None` if only [`Amount`] limits them.
    pub fn precision(&self, asset: Currency) -> Option<u8> {
        self.risk.ledger.transfers.precisions.get(&asset).copied()
    }

    /// All precisions, in ascending order of asset. There are at most `assets_max`.
    pub fn precisions(&self) -> impl Iterator<Item = (Currency, u8)> + '_ {
        self.risk.ledger.transfers.precisions.iter().map(|(asset, decimals)| (*asset, *decimals))
    }
}
