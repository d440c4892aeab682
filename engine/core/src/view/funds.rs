//! Views of balances, assets and transfers.

use crate::state::machine::StateMachine;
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
    /// Deposits minus withdrawals, and so the sum of all balances.
    pub supply: Amount,
}

impl StateMachine {
    /// The fee rates of an instrument. `None` if it is not funded.
    pub fn funding(&self, instrument: InstrumentId) -> Option<Funding> {
        let id = self.locate(instrument.0);
        self.risk.ledger.funding(id).filter(|_| self.instruments.is_defined(id))
    }

    /// All assets, in ascending order.
    pub fn assets(&self) -> impl Iterator<Item = AssetView> + '_ {
        self.risk.ledger.assets().map(|(asset, supply, _)| AssetView { asset, supply })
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
        let found = self.balances_of(firm).find(|balance| balance.asset == asset);
        found.unwrap_or(BalanceView { firm, asset, total: Amount::ZERO, held: Amount::ZERO })
    }

    /// An account's applied transfers with the [`TRANSFERS_KEPT`](crate::TRANSFERS_KEPT) highest ids, in ascending order.
    pub fn transfers(&self, firm: FirmId) -> &[TransferTerms] {
        self.risk.ledger.transfers_of(firm)
    }
}
