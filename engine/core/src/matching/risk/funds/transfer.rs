//! Deposits, withdrawals and transfers between accounts (`docs/reference/funds.md`, decision 0132).
//!
//! **Invariant:** with the feature `corrections_0_3`, each id or number gets one outcome, which never changes and which
//! drop copy reports. A refusal that decides nothing uses no id, and emits no control.

use crate::matching::definition::staging::Pending;
use crate::matching::features::confirmation::user;
use crate::matching::reports::outbox::Outbox;
use crate::state::digest;
use crate::state::machine::StateMachine;
use crate::state::risk::EntryState;
use crate::state::risk::funds::{StoredTransfer, TRANSFERS_KEPT, TRANSFERS_KEPT_MAX, TransferState};
use lockstep_record::command::{ArchivedCancelTransfer, ArchivedSetPrecision, ArchivedTransfer, Transfer};
use lockstep_record::event::{Control, EventSink, Refusal, Transferred};
use lockstep_record::{Amount, Body, Currency, Direction, FirmId, Parts, Record, TransferTerms};

/// The most outcomes that can wait for the next trading session.
pub const UNREPORTED_MAX: usize = 100_000;

impl StateMachine {
    /// Applies or refuses a transfer. A transfer whose id or number already has an outcome moves nothing.
    pub(crate) fn transfer<S: EventSink>(
        &mut self,
        record: &Record<'_>,
        body: &ArchivedTransfer,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        // With the policy `Ignore`, the parts reach this rule even without their feature.
        let parts = if self.features.has_transfer_series() { record.parts() } else { Parts::NONE };
        let terms = TransferTerms::read(&Transfer::from_archived(body), parts).ok_or(Refusal::Value)?;
        self.check_decidable(&terms)?;
        let verdict = self.check_terms(&terms);
        // Until the first asset exists, the feature `funds` can be reverted, and would take the outcome with it.
        let is_final = self.features.has_final_transfers() && self.risk.ledger.is_used();
        let outcome = match verdict {
            Err(why) if !is_final => return Err(why),
            Err(why) => Transferred::refused(terms, why),
            Ok(()) => {
                self.confirm_transfer(&terms, record)?;
                let mut outcome = self.risk.ledger.transfer(&terms);
                if cfg!(debug_assertions) && self.capacity.forgets_debit && terms.payee.is_some() {
                    self.risk.ledger.forget_debit(&mut outcome);
                }
                outcome
            }
        };
        self.decide_transfer(outcome, out);
        verdict
    }

    /// Gives a transfer that awaits a second operator a refusal as its one outcome. No money moves, so any one operator
    /// may do that (decision 0154).
    pub(crate) fn cancel_transfer<S: EventSink>(
        &mut self,
        _: &Record<'_>,
        body: &ArchivedCancelTransfer,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let stored = self.stored_transfer(FirmId(body.firm.to_native()), body.id.to_native());
        let StoredTransfer { terms, state } = stored.ok_or(Refusal::TransferNotPending)?;
        match state {
            TransferState::Unconfirmed(_) => self.check_undecided(&terms)?,
            // A revert of `corrections_0_3` stores transfers as applied that never were, with an impossible amount.
            TransferState::Applied if terms.amount <= Amount::MAX => return Err(Refusal::TransferApplied),
            TransferState::Refused(Refusal::TransferCanceled) => return Err(Refusal::TransferCanceled),
            TransferState::Applied | TransferState::Refused(_) => return Err(Refusal::TransferNotPending),
        }
        self.decide_transfer(Transferred::refused(terms, Refusal::TransferCanceled), out);
        Ok(())
    }

    /// Uses up the id or the number of a transfer, and reports its outcome.
    fn decide_transfer<S: EventSink>(&mut self, outcome: Transferred, out: &mut Outbox<'_, S>) {
        let state = match outcome.refusal {
            Some(why) => TransferState::Refused(why),
            None => TransferState::Applied,
        };
        self.store_transfer(outcome.terms, state);
        if self.features.has_final_transfers() && !self.day.open {
            self.risk.ledger.transfers.unreported.push(outcome);
        }
        out.control(&Control::Transferred(outcome));
    }

    /// Checks a transfer as applying its record would, except for the two-operator rule.
    pub fn validate_transfer(&self, terms: &TransferTerms) -> Result<(), Refusal> {
        if !self.features.funds {
            return Err(Refusal::UnknownKind);
        }
        self.check_decidable(terms)?;
        self.check_terms(terms)
    }

    /// The checks whose refusal uses no id, so that the operator can send the same transfer again.
    fn check_decidable(&self, terms: &TransferTerms) -> Result<(), Refusal> {
        let is_booking = terms.direction.is_booking();
        if is_booking && !self.features.books_differences() {
            // An earlier release does not know the direction.
            return Err(Refusal::Value);
        }
        self.check_undecided(terms)?;
        if is_booking {
            self.risk.ledger.check_booking(terms)
        } else if terms.series == 0 && terms.is_payout() && self.is_stopped_by_ledger() {
            Err(Refusal::LedgerMismatch)
        } else {
            Ok(())
        }
    }

    /// Checks that a transfer can get an outcome now. This check precedes that of the terms, so that a retry is
    /// recognised even if the balance has changed since.
    fn check_undecided(&self, terms: &TransferTerms) -> Result<(), Refusal> {
        let transfers = &self.risk.ledger.transfers;
        // A manual transfer's id belongs to its account.
        if terms.series == 0 && !self.is_account(terms.firm) {
            return Err(Refusal::Undefined);
        }
        transfers.check_id(terms)?;
        if transfers.unreported.len() < UNREPORTED_MAX { Ok(()) } else { Err(Refusal::TransfersUnreported) }
    }

    fn check_terms(&self, terms: &TransferTerms) -> Result<(), Refusal> {
        if terms.amount == Amount::ZERO {
            return Err(Refusal::TransferVoid);
        }
        if !self.is_account(terms.firm) || terms.payee.is_some_and(|payee| !self.is_account(payee)) {
            return Err(Refusal::TransferFirmUnknown);
        }
        if self.is_frozen(terms) {
            return Err(Refusal::TransferFrozen);
        }
        self.risk.ledger.check_transfer(terms)
    }

    /// Returns whether a transfer of a series would take money from a firm while the firm or the venue is killed, or
    /// trading is suspended. A manual transfer is never frozen, so that an operator can correct a trade or a loss.
    /// A mismatch suspends trading only at the end of its batch, so it is tested here too.
    fn is_frozen(&self, terms: &TransferTerms) -> bool {
        // The fee account cannot be killed, and exists even before the table of firms does.
        let is_firm_killed = terms.firm != FirmId::FEES && self.risk.firm(terms.firm).entry == EntryState::Killed;
        let is_killed = is_firm_killed || self.risk.entry == EntryState::Killed;
        let takes_money = terms.series != 0 && terms.direction == Direction::Withdrawal;
        self.features.freezes_withdrawals()
            && takes_money
            && (is_killed || self.is_suspended() || self.is_stopped_by_ledger())
    }

    /// The two-operator rule: a manual transfer takes effect when a second operator sends the same terms.
    fn confirm_transfer(&mut self, terms: &TransferTerms, record: &Record<'_>) -> Result<(), Refusal> {
        if terms.series != 0 || !self.confirmation.is_needed || !self.features.confirms_manual_transfers() {
            return Ok(());
        }
        let own = TransferState::Unconfirmed(digest::bytes(user(record)));
        if self.risk.ledger.transfers.find(terms.firm, terms.id).is_some_and(|first| first.state != own) {
            return Ok(());
        }
        self.store_transfer(*terms, own);
        Err(Refusal::TransferUnconfirmed)
    }

    fn store_transfer(&mut self, terms: TransferTerms, state: TransferState) {
        let kept = self.transfers_kept();
        self.risk.ledger.transfers.store(StoredTransfer { terms, state }, kept);
    }

    /// The number of manual transfers that each account stores.
    pub fn transfers_kept(&self) -> usize {
        if self.features.stores_more_transfers() { TRANSFERS_KEPT_MAX } else { TRANSFERS_KEPT }
    }

    /// Reports the outcomes that were decided while no trading session, and so no stream, existed.
    pub(crate) fn report_earlier_transfers<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        for outcome in core::mem::take(&mut self.risk.ledger.transfers.unreported) {
            out.control(&Control::TransferReported(outcome));
        }
    }

    pub(crate) fn is_account(&self, firm: FirmId) -> bool {
        firm == FirmId::FEES || self.firms.is_defined(firm)
    }

    pub(crate) fn has_precisions(&self) -> bool {
        self.features.funds && self.features.has_asset_precisions()
    }

    /// Checks that a precision is valid and fits the capacity. Returns its asset.
    pub(crate) fn check_precision(&self, body: &ArchivedSetPrecision, pending: &Pending) -> Result<Currency, Refusal> {
        let asset = Currency::from_padded(body.asset).ok_or(Refusal::Value)?;
        if asset == Currency::NONE || u32::from(body.decimals) > Amount::DECIMALS {
            return Err(Refusal::Value);
        }
        let precisions = &self.risk.ledger.transfers.precisions;
        let mut others = precisions.len() + pending.units.new_precisions;
        if precisions.contains_key(&asset) {
            others -= 1;
        }
        if others < pending.risk_bounds.assets_max as usize { Ok(asset) } else { Err(Refusal::AssetCapacity) }
    }

    pub(crate) fn set_precision<S: EventSink>(
        &mut self,
        _: &Record<'_>,
        body: &ArchivedSetPrecision,
        _: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let asset = self.check_precision(body, &self.nothing_pending())?;
        let precisions = &mut self.risk.ledger.transfers.precisions;
        if u32::from(body.decimals) == Amount::DECIMALS {
            precisions.remove(&asset);
        } else {
            precisions.insert(asset, body.decimals);
        }
        Ok(())
    }
}
