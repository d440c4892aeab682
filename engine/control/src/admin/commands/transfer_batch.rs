//! Executes a batch of transfers of one series, with one record for each (decision 0132).
//!
//! **Invariant:** a malformed transfer refuses the whole request, and uses no number. Every other check is the state
//! machine's.

use super::translate::{AssetError, parse_asset};
use crate::admin::context::CommandContext;
use crate::admin::identity::has_transfer_role;
use crate::admin::records::{malformed, refused, transfer_record};
use crate::admin::views;
use lockstep_admin_api::protocol::{
    BATCH_TRANSFERS_MAX, BatchResult, BatchTransfer, Problem, ProblemCode, TransferBatch, TransferOutcome,
};
use lockstep_config::definition::Requirement;
use lockstep_core::{Features, StateMachine};
use lockstep_record::{Amount, AmountError, Direction, FirmId, SERIES_MAX, TransferTerms};

/// What a batch depends on in the state.
struct Series {
    next: u64,
    features: Features,
    has_assets: bool,
    needs_two_operators: bool,
}

impl CommandContext {
    pub(crate) async fn transfer_batch(
        &mut self,
        batch: &TransferBatch,
        identity: &str,
    ) -> Result<BatchResult, Problem> {
        let transfers = batch_terms(batch).map_err(|why| malformed(format!("{why}; nothing was done")))?;
        let series = self.series(batch.series).await?;
        series.check(identity)?;
        let Some(decided) = series.next.checked_sub(batch.first) else {
            // The batch begins after the series' next number. Nothing is executed across such a gap.
            return Ok(BatchResult {
                next: series.next,
                outcomes: vec![TransferOutcome::NotExecuted; transfers.len()],
            });
        };
        let (decided, due) = transfers.split_at(transfers.len().min(decided as usize));
        self.check_payouts(due)?;
        let records = Vec::from_iter(due.iter().map(transfer_record));
        let results = self.submitter.submit(&records, identity).await;
        let mut outcomes = vec![TransferOutcome::DecidedEarlier; decided.len()];
        for (_, result) in results {
            outcomes.push(match result {
                Some(result) => TransferOutcome::of(result.refusal),
                None => TransferOutcome::Unknown,
            });
        }
        Ok(BatchResult { next: self.series(batch.series).await?.next, outcomes })
    }

    /// Reads the state of the series `number`, which must be 1 to [`SERIES_MAX`].
    async fn series(&mut self, number: u8) -> Result<Series, Problem> {
        let read = move |machine: &StateMachine, series: &mut Option<Series>| {
            *series = machine.next_transfer(number).map(|next| Series {
                next,
                features: machine.features(),
                has_assets: machine.assets().next().is_some(),
                needs_two_operators: machine.needs_confirmation(),
            });
        };
        self.queries.ask(None, read).await.flatten().ok_or_else(views::timed_out)
    }
}

impl Series {
    fn check(&self, identity: &str) -> Result<(), Problem> {
        for feature in ["funds", "corrections_0_3"] {
            Requirement::new("a batch of transfers", feature).check(&self.features).map_err(refused)?;
        }
        if !self.has_assets {
            return Err(refused("the venue has no asset: define a funded instrument first; nothing was done"));
        }
        // A batch needs no confirmation, so a single operator could use one to evade the two-operator rule.
        if self.needs_two_operators && !has_transfer_role(identity) {
            let what = "the venue requires two operators, so only a user in `admin.transfer_uids` or its groups may send a batch; \
                        nothing was done";
            return Err(Problem::new(ProblemCode::NotPermitted, what));
        }
        Ok(())
    }
}

/// Why a batch is malformed.
#[derive(Debug, thiserror::Error)]
enum BatchError {
    #[error("series = {series}: must be 1 to {SERIES_MAX}")]
    Series { series: u8 },
    #[error("transfers: {count} entries; send at most {BATCH_TRANSFERS_MAX} at a time")]
    TooLong { count: usize },
    #[error("first = {first}: a series begins at 1, and stays below 2^63")]
    First { first: u64 },
    #[error("transfer {id}: {why}")]
    Transfer { id: u64, why: TransferError },
}

/// Why one transfer of a batch is malformed.
#[derive(Debug, thiserror::Error)]
enum TransferError {
    #[error("specify `from`, `to` or both")]
    NoFirm,
    #[error("`from` and `to` are both {firm}")]
    SameFirm { firm: u32 },
    #[error("amount = {text:?}: {why}")]
    Amount { text: String, why: AmountError },
    #[error(transparent)]
    Asset(#[from] AssetError),
}

fn batch_terms(batch: &TransferBatch) -> Result<Vec<TransferTerms>, BatchError> {
    let TransferBatch { series, first, transfers } = batch;
    if !(1..=SERIES_MAX).contains(series) {
        return Err(BatchError::Series { series: *series });
    }
    if transfers.len() > BATCH_TRANSFERS_MAX {
        return Err(BatchError::TooLong { count: transfers.len() });
    }
    if !(1..1 << 63).contains(first) {
        return Err(BatchError::First { first: *first });
    }
    let numbered = transfers.iter().zip(*first..);
    numbered.map(|(it, id)| terms_of(it, *series, id).map_err(|why| BatchError::Transfer { id, why })).collect()
}

fn terms_of(transfer: &BatchTransfer, series: u8, id: u64) -> Result<TransferTerms, TransferError> {
    let BatchTransfer { from, to, amount, asset } = transfer;
    let (firm, direction, payee) = match (*from, *to) {
        (None, None) => return Err(TransferError::NoFirm),
        (Some(from), Some(to)) if from == to => return Err(TransferError::SameFirm { firm: from }),
        (Some(from), to) => (from, Direction::Withdrawal, to.map(FirmId)),
        (None, Some(to)) => (to, Direction::Deposit, None),
    };
    let amount = amount.parse::<Amount>().map_err(|why| TransferError::Amount { text: amount.clone(), why })?;
    Ok(TransferTerms { firm: FirmId(firm), series, id, asset: parse_asset(asset)?, direction, amount, payee })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_malformed_batch_names_its_field_and_number() {
        let valid = r#"{"to":1,"amount":"1","asset":"USD"}"#;
        let too_many = [valid; BATCH_TRANSFERS_MAX + 1].join(",");
        for (series, first, transfers, error) in [
            (0, 1, valid, "series = 0: must be 1 to 16"),
            (17, 1, valid, "series = 17"),
            (1, 0, valid, "first = 0"),
            (1, u64::MAX, valid, "stays below 2^63"),
            (1, 1, &too_many, "501 entries; send at most 500"),
            (1, 7, r#"{"amount":"1","asset":"USD"}"#, "transfer 7: specify `from`"),
            (1, 7, r#"{"from":2,"to":2,"amount":"1","asset":"USD"}"#, "are both 2"),
            (1, 7, r#"{"from":2,"amount":"-1","asset":"USD"}"#, "transfer 7: amount = \"-1\""),
            (1, 7, r#"{"from":2,"amount":"1","asset":"$"}"#, "transfer 7: asset = \"$\""),
        ] {
            let json = format!(r#"{{"series":{series},"first":"{first}","transfers":[{transfers}]}}"#);
            let found = batch_terms(&serde_json::from_str(&json).unwrap()).unwrap_err().to_string();
            assert!(found.contains(error), "{found}");
        }
    }
}
