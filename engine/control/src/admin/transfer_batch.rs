//! Executes a batch of transfers of one series, with one record for each (decision 0132).
//!
//! **Invariant:** a malformed transfer refuses the whole request, and uses no number. Every other check is the state
//! machine's.

use super::context::CommandContext;
use super::identity::has_transfer_role;
use super::records::{malformed, refused, transfer_record};
use super::translate::parse_asset;
use super::views;
use lockstep_api::admin::protocol::{
    BATCH_TRANSFERS_MAX, BatchResult, BatchTransfer, Problem, ProblemCode, TransferBatch, TransferOutcome,
};
use lockstep_api::config::definition::Requirement;
use lockstep_core::{Features, StateMachine};
use lockstep_record::{Amount, Direction, FirmId, SERIES_MAX, TransferTerms};

/// What a batch depends on in the state.
struct Series {
    next: u64,
    features: Features,
    has_assets: bool,
    needs_two_operators: bool,
}

impl CommandContext {
    pub(super) async fn transfer_batch(
        &mut self,
        batch: &TransferBatch,
        identity: &str,
    ) -> Result<BatchResult, Problem> {
        let transfers = batch_terms(batch).map_err(|why| malformed(format!("{why}; nothing was done")))?;
        let series = self.series(batch.series).await?;
        series.check(identity)?;
        let Some(decided) = series.next.checked_sub(batch.first) else {
            return Ok(BatchResult {
                next: series.next,
                outcomes: vec![TransferOutcome::NotExecuted; transfers.len()],
            });
        };
        let (decided, due) = transfers.split_at(transfers.len().min(decided as usize));
        let records = Vec::from_iter(due.iter().map(transfer_record));
        let results = self.submitter.submit(&records, identity).await;
        let mut outcomes = vec![TransferOutcome::DecidedEarlier; decided.len()];
        let results = results.into_iter().map(|(_, result)| result);
        outcomes.extend(results.map(|it| it.map_or(TransferOutcome::Unknown, |it| TransferOutcome::of(it.refusal))));
        Ok(BatchResult { next: self.series(batch.series).await?.next, outcomes })
    }

    /// The number must be in range.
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
        // Otherwise one operator could evade the rule with a batch.
        if self.needs_two_operators && !has_transfer_role(identity) {
            let what = "the venue requires two operators, so only a user in `admin.transfer_uids` or its groups may send a batch; \
                        nothing was done";
            return Err(Problem::new(ProblemCode::NotPermitted, what));
        }
        Ok(())
    }
}

fn batch_terms(batch: &TransferBatch) -> Result<Vec<TransferTerms>, String> {
    let TransferBatch { series, first, transfers } = batch;
    if !(1..=SERIES_MAX).contains(series) {
        return Err(format!("series = {series}: must be 1 to {SERIES_MAX}"));
    }
    if transfers.len() > BATCH_TRANSFERS_MAX {
        return Err(format!("transfers: {} entries; send at most {BATCH_TRANSFERS_MAX} at a time", transfers.len()));
    }
    if !(1..1 << 63).contains(first) {
        return Err(format!("first = {first}: a series begins at 1, and stays below 2^63"));
    }
    let numbered = transfers.iter().zip(*first..);
    numbered.map(|(it, id)| terms_of(it, *series, id).map_err(|why| format!("transfer {id}: {why}"))).collect()
}

fn terms_of(transfer: &BatchTransfer, series: u8, id: u64) -> Result<TransferTerms, String> {
    let BatchTransfer { from, to, amount, asset } = transfer;
    let (firm, direction, payee) = match (*from, *to) {
        (None, None) => return Err("specify `from`, `to` or both".to_owned()),
        (Some(from), Some(to)) if from == to => return Err(format!("`from` and `to` are both {from}")),
        (Some(from), to) => (from, Direction::Withdrawal, to.map(FirmId)),
        (None, Some(to)) => (to, Direction::Deposit, None),
    };
    let amount = amount.parse::<Amount>().map_err(|why| format!("amount = {amount:?}: {why}"))?;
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
            let found = batch_terms(&serde_json::from_str(&json).unwrap()).unwrap_err();
            assert!(found.contains(error), "{found}");
        }
    }
}
