//! Deposits and withdrawals, each applied at most once.
//!
//! An account stores its [`TRANSFERS_KEPT`] transfers with the highest ids. An id that was evicted is below all of them,
//! and such ids are refused, so no id is ever applied twice. Above that, ids may arrive in any order.

use super::{Balance, Ledger};
use lockstep_record::event::{Refusal, Transferred};
use lockstep_record::{Amount, Direction, FirmId, TransferTerms};

/// The number of transfers that each account stores, to recognise a retry.
pub const TRANSFERS_KEPT: usize = 64;

impl Ledger {
    /// Checks a transfer whose firm is in range. A retry is recognised first, because the balance may have changed since.
    pub fn check_transfer(&self, terms: &TransferTerms) -> Result<(), Refusal> {
        let stored = self.transfers_of(terms.firm);
        match stored.binary_search_by_key(&terms.id, |other| other.id) {
            Ok(at) if stored[at] == *terms => return Err(Refusal::TransferRepeated),
            Ok(_) => return Err(Refusal::TransferConflict),
            Err(0) if stored.len() == TRANSFERS_KEPT => return Err(Refusal::TransferIdOld),
            Err(_) => {}
        }
        let asset = &self.assets[*self.indices.get(&terms.asset).ok_or(Refusal::AssetUnknown)?];
        let Balance { total, held } = asset.balances[terms.firm.0 as usize];
        match terms.direction {
            Direction::Deposit if terms.amount.0 > Amount::MAX.0 - asset.supply => Err(Refusal::SupplyExceeded),
            Direction::Withdrawal if terms.amount.0 > total - held => Err(Refusal::InsufficientFunds),
            _ => Ok(()),
        }
    }

    /// Applies a transfer whose firm is in range. If it is refused, its id stays free.
    pub fn transfer(&mut self, terms: &TransferTerms) -> Result<Transferred, Refusal> {
        self.check_transfer(terms)?;
        let asset = &mut self.assets[self.indices[&terms.asset]];
        let total = &mut asset.balances[terms.firm.0 as usize].total;
        for amount in [&mut asset.supply, &mut *total] {
            match terms.direction {
                Direction::Deposit => *amount += terms.amount.0,
                Direction::Withdrawal => *amount -= terms.amount.0,
            }
        }
        let total = Amount(*total);
        self.store_transfer(terms);
        Ok(Transferred { terms: *terms, total })
    }

    /// Stores a transfer that has been applied, and whose id is not stored.
    pub fn store_transfer(&mut self, terms: &TransferTerms) {
        let stored = self.transfers.entry(terms.firm).or_default();
        if stored.len() == TRANSFERS_KEPT {
            stored.remove(0);
        }
        stored.insert(stored.partition_point(|other| other.id < terms.id), *terms);
    }

    /// An account's stored transfers, by id.
    pub fn transfers_of(&self, firm: FirmId) -> &[TransferTerms] {
        self.transfers.get(&firm).map_or(&[], |stored| stored)
    }

    /// All stored transfers, by firm, then by id.
    pub fn transfers(&self) -> impl Iterator<Item = &TransferTerms> {
        self.transfers.values().flatten()
    }
}
