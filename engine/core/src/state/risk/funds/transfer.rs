//! Transfers, each decided at most once.
//!
//! A series stores only its last number, because its numbers have no gaps. For manual transfers, an account stores
//! those with the highest ids. An id that was evicted is below all of them, and such ids are refused. Above that, ids
//! may arrive in any order.

use super::{Ledger, Totals};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use lockstep_record::event::{Refusal, Transferred};
use lockstep_record::{Amount, Currency, Direction, FirmId, SERIES_MAX, TransferTerms};

/// The number of manual transfers that each account stores without the feature `corrections_0_3`. An account with so
/// many may have evicted some.
pub const TRANSFERS_KEPT: usize = 64;
/// The number of manual transfers that each account stores with the feature `corrections_0_3`.
pub const TRANSFERS_KEPT_MAX: usize = 10_000;

/// A manual transfer whose id is used.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StoredTransfer {
    pub terms: TransferTerms,
    pub state: TransferState,
}

/// Without the feature `corrections_0_3`, only applied transfers are stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TransferState {
    Applied,
    Refused(Refusal),
    /// The transfer awaits a second operator. The value is a hash of the first one's name.
    Unconfirmed(u64),
}

const CANCELED: TransferState = TransferState::Refused(Refusal::TransferCanceled);

#[derive(Debug, Default)]
pub(crate) struct Transfers {
    /// By account, in ascending order of id.
    manual: BTreeMap<FirmId, Vec<StoredTransfer>>,
    /// The account and id of those in `manual` that await a second operator. An image omits this index.
    unconfirmed: BTreeSet<(FirmId, u64)>,
    /// The number of those in `manual` that were cancelled. An image omits it.
    canceled_count: usize,
    /// The number of those in `manual` that book a difference. An image omits it.
    booking_count: usize,
    /// The last decided number of each series, from series 1 on.
    pub last_numbers: [u64; SERIES_MAX as usize],
    /// The most decimal places of a deposit or a withdrawal, for the assets with fewer than [`Amount::DECIMALS`].
    pub precisions: BTreeMap<Currency, u8>,
    /// The outcomes since the last trading session ended, which no drop copy stream has yet.
    pub unreported: Vec<Transferred>,
}

impl Transfers {
    /// Refuses a transfer whose id or number is decided already, or is not due. Its series must be in range.
    pub fn check_id(&self, terms: &TransferTerms) -> Result<(), Refusal> {
        if terms.series != 0 {
            let last_decided = self.last_numbers[usize::from(terms.series - 1)];
            return match terms.id.checked_sub(last_decided) {
                Some(1) => Ok(()),
                None | Some(0) => Err(Refusal::TransferDecided),
                Some(_) => Err(Refusal::TransferGap),
            };
        }
        let stored = self.of(terms.firm);
        match stored.binary_search_by_key(&terms.id, |other| other.terms.id).map(|at| stored[at]) {
            Ok(other) if other.terms != *terms => Err(Refusal::TransferConflict),
            Ok(StoredTransfer { state: TransferState::Applied, .. }) => Err(Refusal::TransferRepeated),
            Ok(StoredTransfer { state: TransferState::Refused(why), .. }) => Err(why),
            Err(0) if stored.len() >= TRANSFERS_KEPT => Err(Refusal::TransferIdOld),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Uses up the id or the number of a transfer that [`Self::check_id`] accepts. An account stores at most `kept`.
    pub fn store(&mut self, transfer: StoredTransfer, kept: usize) {
        let TransferTerms { firm, id, series, .. } = transfer.terms;
        if series != 0 {
            self.last_numbers[usize::from(series - 1)] = id;
            return;
        }
        let stored = self.manual.entry(firm).or_default();
        match stored.binary_search_by_key(&id, |other| other.terms.id) {
            Ok(at) => {
                assert!(self.unconfirmed.remove(&(firm, id)), "an outcome never changes");
                stored[at] = transfer;
            }
            Err(at) => {
                self.booking_count += usize::from(transfer.terms.direction.is_booking());
                stored.insert(at, transfer);
            }
        }
        if matches!(transfer.state, TransferState::Unconfirmed(_)) {
            self.unconfirmed.insert((firm, id));
        }
        if transfer.state == CANCELED {
            self.canceled_count += 1;
        }
        for evicted in stored.drain(..stored.len().saturating_sub(kept)) {
            self.unconfirmed.remove(&(firm, evicted.terms.id));
            self.booking_count -= usize::from(evicted.terms.direction.is_booking());
            if evicted.state == CANCELED {
                self.canceled_count -= 1;
            }
        }
    }

    /// The transfers that await a second operator, by firm, then by id.
    pub fn unconfirmed(&self) -> impl ExactSizeIterator<Item = TransferTerms> {
        self.unconfirmed.iter().map(|&(firm, id)| self.find(firm, id).expect("the index has stored transfers").terms)
    }

    /// Returns whether an image would have a cancelled transfer.
    pub fn has_canceled(&self) -> bool {
        self.canceled_count != 0 || self.unreported.iter().any(|it| it.refusal == Some(Refusal::TransferCanceled))
    }

    /// Returns whether an image would have a booking of a difference.
    pub fn has_booking(&self) -> bool {
        self.booking_count != 0 || self.unreported.iter().any(|it| it.terms.direction.is_booking())
    }

    /// Returns whether the counts of cancelled transfers and of bookings are right. It reads all transfers.
    pub(super) fn is_consistent(&self) -> bool {
        self.all().filter(|it| it.state == CANCELED).count() == self.canceled_count
            && self.all().filter(|it| it.terms.direction.is_booking()).count() == self.booking_count
    }

    /// An account's manual transfers, by id.
    pub fn of(&self, firm: FirmId) -> &[StoredTransfer] {
        self.manual.get(&firm).map_or(&[], |stored| stored)
    }

    /// The account's manual transfer with this id.
    pub fn find(&self, firm: FirmId, id: u64) -> Option<StoredTransfer> {
        let stored = self.of(firm);
        stored.binary_search_by_key(&id, |it| it.terms.id).ok().map(|at| stored[at])
    }

    /// All manual transfers, by firm, then by id.
    pub fn all(&self) -> impl Iterator<Item = &StoredTransfer> {
        self.manual.values().flatten()
    }

    pub fn has_used_series(&self) -> bool {
        self.last_numbers.iter().any(|last| *last != 0)
    }
}

impl Ledger {
    /// Checks the asset and the amount of a transfer whose firms are in range.
    pub fn check_transfer(&self, terms: &TransferTerms) -> Result<(), Refusal> {
        let asset = self.index(terms.asset).ok_or(Refusal::AssetUnknown)?;
        // Trades and fees leave finer amounts, which a transfer within the venue must be able to correct.
        if terms.payee.is_none()
            && !terms.direction.is_booking()
            && let Some(decimals) = self.transfers.precisions.get(&terms.asset)
            && !terms.amount.has_at_most(*decimals)
        {
            return Err(Refusal::TransferTooPrecise);
        }
        let supply = self.balances.totals(asset).supply;
        let available = || self.balances.get(asset, terms.firm).available();
        let (limit, refusal) = match terms.direction {
            Direction::Deposit => (Amount::MAX.0.strict_sub(supply), Refusal::SupplyExceeded),
            // Only in a ledger that does not add up can a balance exceed the supply.
            Direction::Withdrawal if terms.is_payout() => (available().min(supply), Refusal::InsufficientFunds),
            Direction::Withdrawal | Direction::BookedDebit => (available(), Refusal::InsufficientFunds),
            Direction::BookedCredit => return Ok(()),
        };
        if terms.amount.0 > limit { Err(refusal) } else { Ok(()) }
    }

    /// Checks that a booking reduces its asset's difference, and does not reverse it. It reads all balances of the
    /// asset, so that a difference which the running sum has missed can be booked too.
    pub fn check_booking(&self, terms: &TransferTerms) -> Result<(), Refusal> {
        let Totals { supply, sum } = self.counted(terms.asset);
        let (higher, lower) = if terms.direction == Direction::BookedDebit { (sum, supply) } else { (supply, sum) };
        if terms.amount.0 > higher.saturating_sub(lower) { Err(Refusal::DifferenceExceeded) } else { Ok(()) }
    }

    /// Moves the amount of a transfer that [`Self::check_transfer`] accepts.
    pub fn transfer(&mut self, terms: &TransferTerms) -> Transferred {
        let asset = self.index(terms.asset).expect("the transfer was checked");
        let totals = self.balances.totals(asset);
        let amount = terms.amount.0;
        let mut payee_total = Amount::ZERO;
        let total = match (terms.direction, terms.payee) {
            (Direction::Deposit, _) => {
                self.balances.set_totals(asset, Totals { supply: totals.supply.strict_add(amount), ..totals });
                self.balances.credit(asset, terms.firm, amount)
            }
            (Direction::Withdrawal, None) => {
                self.balances.set_totals(asset, Totals { supply: totals.supply.strict_sub(amount), ..totals });
                self.balances.debit(asset, terms.firm, amount)
            }
            (Direction::Withdrawal, Some(payee)) => {
                payee_total = self.balances.credit(asset, payee, amount);
                self.balances.debit(asset, terms.firm, amount)
            }
            (Direction::BookedDebit, _) => {
                self.balances.set_totals(asset, self.balances.counted(asset));
                self.balances.debit(asset, terms.firm, amount)
            }
            (Direction::BookedCredit, _) => {
                self.balances.set_totals(asset, self.balances.counted(asset));
                self.balances.credit(asset, terms.firm, amount)
            }
        };
        Transferred { terms: *terms, refusal: None, total, payee_total }
    }

    /// Turns a payment between accounts into that of a wrong release, which does not debit the payer.
    pub fn forget_debit(&mut self, outcome: &mut Transferred) {
        let TransferTerms { firm, asset, amount, .. } = outcome.terms;
        outcome.total = self.balances.credit(self.index(asset).expect("the asset was paid"), firm, amount.0);
    }

    /// Keeps only what a release without the feature `corrections_0_3` can store. A transfer that was not applied, or
    /// that has a payee, gets terms that no transfer can have, so that a retry is refused as a conflict and never pays.
    pub fn remove_corrections_state(&mut self) {
        self.transfers.precisions.clear();
        self.transfers.unreported.clear();
        self.transfers.unconfirmed.clear();
        self.transfers.canceled_count = 0;
        for stored in self.transfers.manual.values_mut() {
            stored.drain(..stored.len().saturating_sub(TRANSFERS_KEPT));
            for other in stored {
                let is_storable = other.state == TransferState::Applied && other.terms.payee.is_none();
                if is_storable {
                    continue;
                }
                let first = self.sorted.first().expect("a transfer is stored only in a ledger with assets");
                let asset = self.assets[*first].code;
                other.terms = TransferTerms { asset, amount: Amount(u128::MAX), payee: None, ..other.terms };
                other.state = TransferState::Applied;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cancelled_transfer_counts_until_it_is_evicted() {
        let mut transfers = Transfers::default();
        for (id, state, has_canceled) in [
            (1, TransferState::Unconfirmed(7), false),
            (1, CANCELED, true),
            (2, TransferState::Applied, true),
            (3, TransferState::Refused(Refusal::InsufficientFunds), false),
        ] {
            let direction = Direction::Withdrawal;
            let asset = Currency::NONE;
            let terms =
                TransferTerms { firm: FirmId(1), series: 0, id, asset, direction, amount: Amount(1), payee: None };
            transfers.store(StoredTransfer { terms, state }, 2);
            assert_eq!(transfers.has_canceled(), has_canceled, "{state:?}");
        }
    }
}
