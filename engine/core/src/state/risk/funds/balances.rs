//! The table of balances, by asset index and account (decision 0150).
//!
//! Most accounts have few of the assets, so a balance gets an entry only when it is first credited. Address space for
//! all entries is reserved in advance, so a credit never allocates or fails. Which entries exist, and in which order,
//! differs between replicas, and must not influence an outcome.
//!
//! Every write of a total also updates its asset's running sum, so a ledger that no longer adds up is noticed at once
//! and without a scan (decision 0170).

use crate::table::{Progress, grow_in_steps, in_steps};
use alloc::vec::Vec;
use lockstep_record::{Amount, FirmId};

/// The entry of all balances that were never credited. It stays 0, because nothing of them can be held or paid.
const EMPTY: u32 = 0;
pub(super) const WORD_BITS: usize = u64::BITS as usize;

/// What an account has of an asset, in the units of [`Amount`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Balance {
    pub total: u128,
    /// The part of `total` that live orders could cost.
    pub held: u128,
}

impl Balance {
    #[inline(always)]
    pub(super) fn available(self) -> u128 {
        self.total.checked_sub(self.held).expect("a hold is part of its balance")
    }
}

/// Two counts of one asset, which are equal unless a release has a bug.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Totals {
    /// Deposits minus withdrawals.
    pub supply: u128,
    /// The running sum of all balances.
    pub sum: u128,
}

impl Totals {
    #[inline(always)]
    pub fn differ(self) -> bool {
        self.supply != self.sum
    }
}

#[derive(Debug, Default)]
pub(super) struct Balances {
    /// The highest firm id plus one. Account 0 is the fee account.
    account_count: usize,
    /// One row for each asset, with the index into `entries` for each account.
    slots: Vec<u32>,
    entries: Vec<Balance>,
    /// For each group of 64 assets and each account, a bit for each asset with an entry. It lets an account's balances
    /// be listed without reading every row.
    credited: Vec<Vec<u64>>,
    /// By asset index.
    totals: Vec<Totals>,
    /// The number of assets whose totals differ.
    mismatch_count: usize,
}

impl Balances {
    /// Reserves space for so many assets, and widens the existing rows.
    pub fn reserve(&mut self, assets_max: usize, account_count: usize, progress: Progress<'_>) {
        let balances_max = assets_max * account_count;
        if account_count == self.account_count && balances_max <= self.slots.capacity() {
            return;
        }
        let rows = core::mem::replace(&mut self.slots, Vec::with_capacity(balances_max));
        for (asset, row) in rows.chunks(self.account_count.max(1)).enumerate() {
            self.slots.extend_from_slice(row);
            grow_in_steps(&mut self.slots, (asset + 1) * account_count, EMPTY, progress);
            progress();
        }
        let entries = core::mem::replace(&mut self.entries, Vec::with_capacity(1 + balances_max));
        self.entries.push(Balance::default());
        self.entries.extend(in_steps(entries.into_iter().skip(1), progress));
        for words in &mut self.credited {
            grow_in_steps(words, account_count, 0, progress);
        }
        self.account_count = account_count;
    }

    /// Adds the row of the asset with the next index.
    pub fn add_row(&mut self, asset: usize, progress: Progress<'_>) {
        let length = (asset + 1) * self.account_count;
        assert!(length < self.entries.capacity(), "an entry is reserved for every balance");
        grow_in_steps(&mut self.slots, length, EMPTY, progress);
        self.totals.push(Totals::default());
        if asset.is_multiple_of(WORD_BITS) {
            let mut words = Vec::new();
            grow_in_steps(&mut words, self.account_count, 0, progress);
            self.credited.push(words);
        }
    }

    #[inline(always)]
    pub fn get(&self, asset: usize, firm: FirmId) -> Balance {
        self.entries[self.slot(asset, firm) as usize]
    }

    #[inline(always)]
    pub fn held_mut(&mut self, asset: usize, firm: FirmId) -> &mut u128 {
        let slot = self.slot(asset, firm);
        &mut self.entries[slot as usize].held
    }

    pub fn reset_holds(&mut self) {
        for balance in &mut self.entries {
            balance.held = 0;
        }
    }

    /// Returns the balance afterwards.
    #[inline(always)]
    pub fn debit(&mut self, asset: usize, firm: FirmId, amount: u128) -> Amount {
        let slot = self.slot(asset, firm);
        let total = self.entries[slot as usize].total.checked_sub(amount);
        self.set_total(asset, slot, total.expect("a payment is covered by a hold, a budget or a check"))
    }

    /// Returns the balance afterwards.
    #[inline(always)]
    pub fn credit(&mut self, asset: usize, firm: FirmId, amount: u128) -> Amount {
        let mut slot = self.slot(asset, firm);
        if slot == EMPTY {
            slot = self.add_entry(asset, firm);
        }
        self.set_total(asset, slot, self.entries[slot as usize].total.strict_add(amount))
    }

    /// The only place that writes a total. It is not inlined, so that the running sum follows from the values that are
    /// stored, and not from the caller's arithmetic.
    #[inline(never)]
    fn set_total(&mut self, asset: usize, slot: u32, total: u128) -> Amount {
        let before = core::mem::replace(&mut self.entries[slot as usize].total, total);
        let totals = self.totals[asset];
        self.set_totals(asset, Totals { sum: totals.sum.wrapping_add(total).wrapping_sub(before), ..totals });
        Amount(total)
    }

    #[inline(always)]
    pub fn totals(&self, asset: usize) -> Totals {
        self.totals[asset]
    }

    #[inline(always)]
    pub fn set_totals(&mut self, asset: usize, totals: Totals) {
        let before = core::mem::replace(&mut self.totals[asset], totals);
        self.mismatch_count = self.mismatch_count + usize::from(totals.differ()) - usize::from(before.differ());
    }

    #[inline(always)]
    pub fn has_mismatch(&self) -> bool {
        self.mismatch_count != 0
    }

    /// Like [`Self::totals`], but adds up the balances instead of trusting the running sum, which it saturates.
    pub fn counted(&self, asset: usize) -> Totals {
        let sum = self.of_asset(asset).fold(0u128, |sum, (_, balance)| sum.saturating_add(balance.total));
        Totals { sum, ..self.totals[asset] }
    }

    /// Replaces every running sum by the real one. It reads only the balances that have an entry.
    pub fn recount(&mut self, progress: Progress<'_>) {
        let mut sums = alloc::vec![0u128; self.totals.len()];
        for firm in in_steps(0..self.account_count as u32, progress).map(FirmId) {
            for asset in self.assets_of(firm) {
                sums[asset] = sums[asset].saturating_add(self.get(asset, firm).total);
            }
        }
        for (asset, sum) in sums.into_iter().enumerate() {
            self.set_totals(asset, Totals { sum, ..self.totals[asset] });
        }
    }

    /// The balances of an asset that have an entry, by ascending firm id.
    pub fn of_asset(&self, asset: usize) -> impl Iterator<Item = (FirmId, Balance)> {
        let row = &self.slots[asset * self.account_count..][..self.account_count];
        let used = row.iter().enumerate().filter(|(_, slot)| **slot != EMPTY);
        used.map(|(firm, slot)| (FirmId(firm as u32), self.entries[*slot as usize]))
    }

    /// The assets in which an account has an entry. The account may be out of range.
    pub fn assets_of(&self, firm: FirmId) -> impl Iterator<Item = usize> {
        set_bits(self.credited.iter().filter_map(move |words| words.get(firm.0 as usize).copied()))
    }

    /// Returns whether the balances without an entry are 0, each other entry has a bit, and the mismatches are counted.
    pub fn is_consistent(&self) -> bool {
        let bits: usize = self.credited.iter().flatten().map(|word| word.count_ones() as usize).sum();
        self.entries.get(EMPTY as usize) == Some(&Balance::default())
            && self.entries.len() == 1 + bits
            && self.totals.iter().filter(|totals| totals.differ()).count() == self.mismatch_count
    }

    #[inline(always)]
    fn slot(&self, asset: usize, firm: FirmId) -> u32 {
        debug_assert!((firm.0 as usize) < self.account_count, "the firm was checked");
        self.slots[asset * self.account_count + firm.0 as usize]
    }

    #[cold]
    #[inline(never)]
    fn add_entry(&mut self, asset: usize, firm: FirmId) -> u32 {
        let slot = self.entries.len() as u32;
        self.entries.push(Balance::default());
        self.credited[asset / WORD_BITS][firm.0 as usize] |= 1 << (asset % WORD_BITS);
        self.slots[asset * self.account_count + firm.0 as usize] = slot;
        slot
    }
}

/// The positions of the set bits of a bitmap, in ascending order.
pub(super) fn set_bits(words: impl Iterator<Item = u64>) -> impl Iterator<Item = usize> {
    words.enumerate().flat_map(|(at, mut word)| {
        (0..word.count_ones()).map(move |_| {
            let lowest = word.trailing_zeros() as usize;
            word &= word - 1;
            at * WORD_BITS + lowest
        })
    })
}
