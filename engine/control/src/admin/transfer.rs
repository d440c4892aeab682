//! Executes deposits and withdrawals, and explains their results.
//!
//! **Invariant:** only the state machine decides whether a transfer is a repetition. One is logged too, so that its result is
//! committed, and a standby that has its sequence also has the original.

use super::context::CommandContext;
use super::engine_state::EngineState;
use super::translate::transfer_terms;
use super::views;
use lockstep_api::admin::protocol::{CommandResult, Problem, RecordOutcome, TransferFunds};
use lockstep_api::config::definition::record;
use lockstep_core::{ASSETS_MAX, StateMachine, inspect};
use lockstep_record::event::Refusal;
use lockstep_record::{Amount, Currency, Direction, TransferTerms};

impl CommandContext {
    pub(super) async fn transfer_funds(
        &mut self,
        transfer: &TransferFunds,
        direction: Direction,
        identity: &str,
    ) -> Result<CommandResult, Problem> {
        let state = EngineState::new(&self.queries);
        let terms = transfer_terms(transfer, direction, &state).await;
        if state.has_failed() {
            return Err(views::timed_out());
        }
        let terms = terms?;
        let records = self.apply_with_refusals(&[record(&terms.body(), &[], "")], identity).await;
        let (mut record, refusal) = records.into_iter().next().expect("each record has a result");
        // Even if this query times out, the result of the record is known.
        let read = move |machine: &StateMachine, after: &mut After| after.read(machine, &terms);
        let after = self.queries.ask(After::new(), read).await;
        if let Some(reason) = refusal.zip(after.as_ref()).and_then(|(why, after)| after.explain(why, &terms)) {
            record.reason = Some(reason);
        }
        let mut result = CommandResult::from(vec![record]);
        accept_repetition(&mut result, refusal);
        let balance = after.and_then(|after| after.balance).filter(|_| result.count(RecordOutcome::Applied) != 0);
        result.balance = balance.as_ref().map(views::balance_view);
        Ok(result)
    }
}

/// The state machine refuses a repeated transfer, but its sender has the result that it wanted.
pub(super) fn accept_repetition(result: &mut CommandResult, refusal: Option<Refusal>) {
    if refusal == Some(Refusal::TransferRepeated) {
        result.repeated = true;
        for record in &mut result.records {
            (record.outcome, record.reason) = (RecordOutcome::Applied, None);
        }
    }
}

/// What concerns a transfer in the state after it.
struct After {
    balance: Option<inspect::BalanceView>,
    /// The stored transfer with the same id.
    stored: Option<TransferTerms>,
    lowest_id: u64,
    supply: Amount,
    assets: Vec<Currency>,
}

impl After {
    fn new() -> Self {
        Self { balance: None, stored: None, lowest_id: 0, supply: Amount::ZERO, assets: Vec::with_capacity(ASSETS_MAX) }
    }

    /// Runs on the engine's thread, and does not allocate.
    fn read(&mut self, machine: &StateMachine, terms: &TransferTerms) {
        let transfers = machine.transfers(terms.firm);
        self.balance = Some(machine.balance(terms.firm, terms.asset));
        self.stored = transfers.iter().find(|it| it.id == terms.id).copied();
        self.lowest_id = transfers.first().map_or(0, |it| it.id);
        self.supply = machine.assets().find(|it| it.asset == terms.asset).map_or(Amount::ZERO, |it| it.supply);
        self.assets.extend(machine.assets().map(|it| it.asset));
    }

    /// The text of a refusal, with the values that caused it.
    fn explain(&self, why: Refusal, terms: &TransferTerms) -> Option<String> {
        let TransferTerms { id, asset, amount, .. } = terms;
        let values = match why {
            Refusal::AssetUnknown if self.assets.is_empty() => format!("asset {asset}; the venue has none"),
            Refusal::AssetUnknown => {
                let assets: Vec<_> = self.assets.iter().map(Currency::as_str).collect();
                format!("asset {asset}; the venue has {}", assets.join(", "))
            }
            Refusal::InsufficientFunds => {
                let balance = views::balance_view(self.balance.as_ref()?);
                format!("amount {amount} {asset}; {} available, {} held", balance.available, balance.held)
            }
            Refusal::SupplyExceeded => {
                let left = Amount(Amount::MAX.0 - self.supply.0);
                format!("amount {amount} {asset}; deposit at most {left}")
            }
            Refusal::TransferConflict => {
                let stored = self.stored?;
                format!("id {id} is a {} of {} {}", views::lower(stored.direction), stored.amount, stored.asset)
            }
            Refusal::TransferIdOld => format!("id {id}; the lowest stored one is {}", self.lowest_id),
            _ => return None,
        };
        Some(format!("{} ({values})", why.text()))
    }
}
