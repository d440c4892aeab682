//! Executes and cancels manual transfers, and explains their results.
//!
//! **Invariant:** only the state machine decides whether a transfer is a repetition. A repetition is logged too, so
//! that its result is committed, and a standby that has its sequence also has the original.

use super::payout;
use super::translate::{cancel_record, manual_transfer};
use crate::admin::context::CommandContext;
use crate::admin::engine_state::EngineState;
use crate::admin::records::transfer_record;
use crate::admin::views;
use lockstep_admin_api::protocol::{CancelTransfer, Command, CommandResult, Problem, RecordOutcome, TransferOutcome};
use lockstep_core::{StateMachine, StoredTransfer, TransferState, inspect};
use lockstep_record::event::Refusal;
use lockstep_record::{Amount, Currency, Kind, TransferTerms};
use std::cmp::Ordering;

impl CommandContext {
    pub(crate) async fn transfer_funds(&mut self, command: &Command, identity: &str) -> Result<CommandResult, Problem> {
        let state = EngineState::new(&self.queries);
        let terms = manual_transfer(command, &state).await;
        if state.has_failed() {
            return Err(views::timed_out());
        }
        let terms = terms?;
        self.check_payouts(&[terms])?;
        let records = self.apply_with_refusals(&[transfer_record(&terms)], identity).await;
        let (mut record, refusal) = records.into_iter().next().expect("each record has a result");
        // Even if this query times out, the result of the record is known.
        let read = move |machine: &StateMachine, after: &mut After| after.read(machine, &terms);
        let after = self.queries.ask(After::new(), read).await;
        if let Some(why) = refusal
            && let Some(after) = &after
            && let Some(reason) = after.explain(why, &terms)
        {
            record.reason = Some(reason);
        }
        let mut result = CommandResult::from(vec![record]);
        set_outcome(&mut result, refusal);
        if let Some(after) = after
            && result.count(RecordOutcome::Applied) != 0
        {
            result.balance = after.balance.as_ref().map(views::balance_view);
        }
        Ok(result)
    }

    pub(crate) async fn cancel_transfer(
        &mut self,
        cancel: &CancelTransfer,
        identity: &str,
    ) -> Result<CommandResult, Problem> {
        let state = EngineState::new(&self.queries);
        let record = cancel_record(cancel, &state).await;
        if state.has_failed() {
            return Err(views::timed_out());
        }
        let records = self.apply_with_refusals(&[record?], identity).await;
        let (record, refusal) = records.into_iter().next().expect("each record has a result");
        let mut result = CommandResult::from(vec![record]);
        set_outcome(&mut result, refusal);
        Ok(result)
    }
}

/// Adds the [`TransferOutcome`] to the result of a transfer or its cancel, and leaves any other result unchanged.
///
/// The state machine refuses a repetition of either command. That refusal is reported as a success, because the
/// requested effect is in place.
pub(crate) fn set_outcome(result: &mut CommandResult, refusal: Option<Refusal>) {
    let Some(record) = result.records.first() else {
        return;
    };
    let kind = Some(&*record.kind);
    let repetition = if kind == Kind::TRANSFER.name() {
        result.transfer = Some(TransferOutcome::of(refusal));
        Refusal::TransferRepeated
    } else if kind == Kind::CANCEL_TRANSFER.name() {
        result.transfer = match refusal {
            None | Some(Refusal::TransferCanceled) => Some(TransferOutcome::Canceled),
            Some(Refusal::TransferApplied) => Some(TransferOutcome::Applied),
            Some(_) => None,
        };
        Refusal::TransferCanceled
    } else {
        return;
    };
    if record.outcome == RecordOutcome::Unknown {
        result.transfer = Some(TransferOutcome::Unknown);
    }
    result.pending = refusal == Some(Refusal::TransferUnconfirmed);
    if refusal == Some(repetition) {
        result.repeated = true;
        for record in &mut result.records {
            record.outcome = RecordOutcome::Applied;
            record.reason = None;
        }
    }
}

/// The values that explain a transfer's result, copied from the state after its record.
struct After {
    balance: Option<inspect::BalanceView>,
    /// The stored transfer with the same id.
    stored: Option<StoredTransfer>,
    precision: Option<u8>,
    lowest_id: u64,
    supply: Amount,
    /// For a booking, the sum of the asset's balances.
    sum: Amount,
    assets: Vec<Currency>,
    asset_count: usize,
    removing_orders: bool,
}

impl After {
    /// An error lists the venue's assets only if it has at most so many.
    const ASSETS_NAMED_MAX: usize = 32;

    fn new() -> Self {
        Self {
            balance: None,
            stored: None,
            precision: None,
            lowest_id: 0,
            supply: Amount::ZERO,
            sum: Amount::ZERO,
            assets: Vec::with_capacity(Self::ASSETS_NAMED_MAX),
            asset_count: 0,
            removing_orders: false,
        }
    }

    /// Runs on the engine's thread, and does not allocate.
    fn read(&mut self, machine: &StateMachine, terms: &TransferTerms) {
        self.balance = Some(machine.balance(terms.firm, terms.asset));
        self.stored = machine.stored_transfer(terms.firm, terms.id);
        self.precision = machine.precision(terms.asset);
        self.lowest_id = machine.transfers(terms.firm).first().map_or(0, |it| it.terms.id);
        self.supply = machine.supply(terms.asset);
        if terms.direction.is_booking() {
            self.sum = machine.count_asset(terms.asset).sum;
        }
        self.asset_count = machine.asset_count();
        self.removing_orders = machine.is_removing_orders();
        self.assets.extend(machine.assets().take(Self::ASSETS_NAMED_MAX).map(|it| it.asset));
    }

    /// The text of a refusal, with the current values. A retry gets the stored refusal, and the values that caused
    /// that are not stored.
    fn explain(&self, why: Refusal, terms: &TransferTerms) -> Option<String> {
        let TransferTerms { id, asset, amount, .. } = terms;
        let values = match why {
            Refusal::AssetUnknown if self.assets.is_empty() => format!("asset {asset}; the venue has none"),
            Refusal::AssetUnknown if self.asset_count > self.assets.len() => {
                format!("asset {asset}; the venue has {} others", self.asset_count)
            }
            Refusal::AssetUnknown => {
                let assets: Vec<_> = self.assets.iter().map(Currency::as_str).collect();
                format!("asset {asset}; the venue has {}", assets.join(", "))
            }
            Refusal::InsufficientFunds => {
                let balance = views::balance_view(self.balance.as_ref()?);
                format!("amount {amount} {asset}; now {} available, {} held", balance.available, balance.held)
            }
            Refusal::LedgerMismatch => {
                format!("id {id} is still unused, so afterwards repeat the command with that id")
            }
            Refusal::SupplyExceeded => {
                let left = Amount(Amount::MAX.0 - self.supply.0);
                format!("amount {amount} {asset}; deposit at most {left}")
            }
            Refusal::DifferenceExceeded => {
                let Self { sum, supply, .. } = self;
                let remedy = match sum.cmp(supply) {
                    Ordering::Equal => "there is nothing to book".to_owned(),
                    Ordering::Greater => format!("book a negative amount, down to -{}", Amount(sum.0 - supply.0)),
                    Ordering::Less => format!("book a positive amount, up to {}", Amount(supply.0 - sum.0)),
                };
                format!("the balances of {asset} add up to {sum}, and the supply is {supply}: {remedy}")
            }
            Refusal::TransferTooPrecise => format!("amount {amount} {asset}; the limit is {}", self.precision?),
            Refusal::TransferConflict => format!("it has {}", payout::describe(&self.stored?.terms, "the account")),
            Refusal::TransferIdOld => format!("id {id}; the lowest stored one is {}", self.lowest_id),
            _ => return None,
        };
        let is_final = self.stored.is_some_and(|it| it.state == TransferState::Refused(why));
        let mut remedy = if is_final {
            format!(". This is final: id {id} never takes effect, even if the cause has gone, so use a new id")
        } else {
            String::new()
        };
        if why == Refusal::InsufficientFunds && self.removing_orders {
            remedy += &format!(". {}", views::REMOVAL_HINT);
        }
        Some(format!("{} ({values}){remedy}", why.text()))
    }
}
