//! The end of the section `Funds`: the manual transfers and, with the feature `corrections_0_3`, their states, the
//! series, the precisions and the unreported outcomes.

use crate::image::Loaded;
use crate::image::definition::directory::walk_currency;
use crate::image::refusal::walk_refusal;
use crate::image::walk::{Reader, Walk, Writer};
use crate::matching::risk::funds::transfer::UNREPORTED_MAX;
use crate::state::machine::StateMachine;
use crate::state::risk::funds::{StoredTransfer, TransferState};
use lockstep_record::event::{Refusal, Transferred};
use lockstep_record::{Amount, Currency, Direction, FirmId, TransferTerms};

const BLANK: TransferTerms = TransferTerms::manual(FirmId::FEES, 0, Currency::NONE, Direction::Deposit, Amount::ZERO);

impl StateMachine {
    pub(super) fn write_transfers(&self, writer: &mut Writer<'_>) {
        let transfers = &self.risk.ledger.transfers;
        let is_extended = self.features.corrections_0_3;
        writer.put(transfers.all().count() as u32);
        for stored in transfers.all() {
            walk_stored(writer, &mut stored.clone(), is_extended);
        }
        if !is_extended {
            return;
        }
        for mut last in transfers.last_numbers {
            writer.u64(&mut last);
        }
        writer.put(transfers.precisions.len() as u32);
        for (mut asset, mut decimals) in self.precisions() {
            walk_currency(writer, &mut asset);
            writer.u8(&mut decimals);
        }
        writer.put(transfers.unreported.len() as u32);
        for outcome in &transfers.unreported {
            walk_outcome(writer, &mut outcome.clone());
        }
    }

    pub(super) fn read_transfers(&mut self, reader: &mut Reader<'_>) -> Loaded {
        let kept = self.transfers_kept();
        let mut last = (FirmId::FEES, 0);
        for _ in 0..reader.get()? {
            let mut stored = StoredTransfer { terms: BLANK, state: TransferState::Applied };
            walk_stored(reader, &mut stored, self.features.corrections_0_3);
            reader.check()?;
            let TransferTerms { firm, id, series, asset, .. } = stored.terms;
            let ledger = &self.risk.ledger;
            let is_refused = matches!(stored.state, TransferState::Refused(_));
            let has_asset = ledger.has_asset(asset) || (is_refused && ledger.is_used());
            let fits = (firm, id) > last && ledger.transfers.of(firm).len() < kept;
            if series != 0 || !self.is_account(firm) || !has_asset || !fits {
                return Err(reader.invalid("a transfer is invalid or out of order, or there are too many"));
            }
            self.risk.ledger.transfers.store(stored, kept);
            last = (firm, id);
        }
        if self.features.corrections_0_3 {
            self.read_series(reader)?;
        }
        if self.risk.ledger.transfers.has_booking() && !self.features.corrections_0_5 {
            return Err(reader.invalid("a transfer books a difference without its feature"));
        }
        Ok(())
    }

    fn read_series(&mut self, reader: &mut Reader<'_>) -> Loaded {
        let is_used = self.risk.ledger.is_used();
        let transfers = &mut self.risk.ledger.transfers;
        transfers.last_numbers.iter_mut().for_each(|last| reader.u64(last));
        if transfers.has_used_series() && !is_used {
            return Err(reader.invalid("a series is used, but there is no asset"));
        }
        let mut last = Currency::NONE;
        for _ in 0..reader.get()? {
            let mut asset = Currency::NONE;
            let mut decimals = 0;
            walk_currency(reader, &mut asset);
            reader.u8(&mut decimals);
            reader.check()?;
            let is_full = transfers.precisions.len() == self.risk.bounds.assets_max as usize;
            if asset <= last || u32::from(decimals) >= Amount::DECIMALS || is_full {
                return Err(reader.invalid("a precision is invalid or out of order, or there are too many"));
            }
            transfers.precisions.insert(asset, decimals);
            last = asset;
        }
        for _ in 0..reader.get()? {
            let mut outcome = Transferred::refused(BLANK, Refusal::Unspecified);
            walk_outcome(reader, &mut outcome);
            reader.check()?;
            if self.day.open || !is_used || transfers.unreported.len() == UNREPORTED_MAX {
                return Err(
                    reader.invalid("transfers are unreported on an open day or without assets, or there are too many")
                );
            }
            transfers.unreported.push(outcome);
        }
        Ok(())
    }
}

fn walk_stored(walk: &mut impl Walk, stored: &mut StoredTransfer, is_extended: bool) {
    let StoredTransfer { terms, state } = stored;
    walk_terms(walk, terms, is_extended);
    if !is_extended {
        return;
    }
    let mut is_unconfirmed = matches!(state, TransferState::Unconfirmed(_));
    walk.flag(&mut is_unconfirmed);
    if is_unconfirmed {
        let mut operator = if let TransferState::Unconfirmed(operator) = *state { operator } else { 0 };
        walk.u64(&mut operator);
        *state = TransferState::Unconfirmed(operator);
    } else {
        let mut refusal = if let TransferState::Refused(why) = *state { Some(why) } else { None };
        walk_refusal(walk, &mut refusal);
        *state = match refusal {
            Some(why) => TransferState::Refused(why),
            None => TransferState::Applied,
        };
    }
}

fn walk_outcome(walk: &mut impl Walk, outcome: &mut Transferred) {
    let Transferred { terms, refusal, total, payee_total } = outcome;
    walk_terms(walk, terms, true);
    walk_refusal(walk, refusal);
    walk.u128(&mut total.0);
    walk.u128(&mut payee_total.0);
}

fn walk_terms(walk: &mut impl Walk, terms: &mut TransferTerms, is_extended: bool) {
    let TransferTerms { firm, series, id, asset, direction, amount, payee } = terms;
    walk.u32(&mut firm.0);
    walk.u64(id);
    walk_currency(walk, asset);
    let mut letter = *direction as u8;
    walk.u8(&mut letter);
    match Direction::from_u8(letter) {
        Some(read) => *direction = read,
        None => walk.refuse("a transfer has an unknown direction"),
    }
    walk.u128(&mut amount.0);
    if is_extended {
        walk.u8(series);
        let mut has_payee = payee.is_some();
        walk.flag(&mut has_payee);
        if has_payee {
            walk.u32(&mut payee.get_or_insert_default().0);
        }
    }
    if !terms.is_valid() {
        walk.refuse("a transfer has invalid terms");
    }
}
