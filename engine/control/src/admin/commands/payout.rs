//! Proves that a manual withdrawal is safe to pay out, and warns of a policy under which none is (decision 0133).

use super::translate::transfer_terms;
use crate::admin::context::CommandContext;
use crate::admin::engine_state::EngineState;
use crate::admin::records::{malformed, refused, unambiguous_firm_id};
use crate::admin::views::{self, not_found};
use lockstep_admin_api::protocol::{Durability, FEE_ACCOUNT, Problem, ShowBalances, StoredTransferView, TransferFunds};
use lockstep_config::{AcknowledgementPolicy, FUNDED_UNDER_LOCAL};
use lockstep_core::{StateMachine, TransferState};
use lockstep_record::{Direction, FirmId, LogIndex, TransferTerms};
use std::time::Duration;

/// How long a query waits for a connected standby, which reports every 100 ms. Other commands wait meanwhile.
const STANDBY_WAIT_NS_MAX: u64 = 500_000_000;
const STANDBY_PAUSE: Duration = Duration::from_millis(2);

impl CommandContext {
    pub(crate) async fn show_withdrawal(&mut self, wanted: &TransferFunds) -> Result<StoredTransferView, Problem> {
        let state = EngineState::new(&self.queries);
        let terms = transfer_terms(wanted, Direction::Withdrawal, &state).await;
        if state.has_failed() {
            return Err(views::timed_out());
        }
        let terms = terms?;
        self.stored_transfer(terms.firm, terms.id, Some(terms)).await
    }

    /// The transfer that `show_balances` names, if any.
    pub(crate) async fn named_transfer(&mut self, show: &ShowBalances) -> Result<Option<StoredTransferView>, Problem> {
        let Some(id) = show.transfer else {
            return Ok(None);
        };
        let firm = show.firm.as_ref().ok_or_else(|| malformed("transfer needs a firm"))?;
        let state = EngineState::new(&self.queries);
        let firm = if firm.is_fee_account() { Ok(FirmId::FEES.0) } else { unambiguous_firm_id(firm, &state).await };
        if state.has_failed() {
            return Err(views::timed_out());
        }
        self.stored_transfer(FirmId(firm?), id.0, None).await.map(Some)
    }

    /// Fails unless the transfer was applied, with the `wanted` terms, and is stored as safely as this venue can store
    /// it.
    async fn stored_transfer(
        &mut self,
        firm: FirmId,
        id: u64,
        wanted: Option<TransferTerms>,
    ) -> Result<StoredTransferView, Problem> {
        let read = move |machine: &StateMachine, found: &mut _| {
            *found =
                (machine.stored_transfer(firm, id), machine.firm_of(firm.0).map(|it| it.code), machine.last_index());
        };
        let (stored, code, index) =
            self.queries.ask((None, None, LogIndex(0)), read).await.ok_or_else(views::timed_out)?;
        let account = code.map_or_else(|| FEE_ACCOUNT.to_owned(), |code| format!("firm {}", views::text(&code)));
        let stored = stored.ok_or_else(|| {
            not_found(format!(
                "this node has no manual transfer {id} of {account}: it has not arrived, was lost, or is no longer stored. Do not \
                 pay out"
            ))
        })?;
        let transfer = describe(&stored.terms, &account);
        if wanted.is_some_and(|wanted| wanted != stored.terms) {
            return Err(not_found(format!("{transfer} has other terms. Do not pay out")));
        }
        let obstacle = match stored.state {
            TransferState::Refused(why) => format!("was refused: {}", why.text()),
            TransferState::Unconfirmed(_) => "awaits a second operator".to_owned(),
            TransferState::Applied => {
                let durability = self.proven_durability(index).await?;
                return Ok(StoredTransferView { transfer, durability });
            }
        };
        Err(not_found(format!("{transfer} {obstacle}. Do not pay out")))
    }

    /// Where the applied batch `index` is stored. Fails if that is not safe enough for a payout.
    async fn proven_durability(&mut self, index: LogIndex) -> Result<Durability, Problem> {
        let durability = self.status.durability();
        if durability == Durability::Standby || self.await_standby(index).await {
            return Ok(Durability::Standby);
        }
        if self.cluster.is_some()
            && let Some(standby) = self.cluster_status().await?.consensus.membership.standbys.iter().next()
        {
            return Err(refused(format!(
                "this node cannot prove that the transfer is off site: standby {standby} is not connected, or lags. \
                 Do not pay out. Repeat the command, or run it on a standby"
            )));
        }
        if durability == Durability::Memory {
            return Err(refused(
                "the transfer may be only in memory, where a power loss undoes it: use the policy `durable`, or add a standby",
            ));
        }
        Ok(durability)
    }

    /// Returns whether a standby has the batch `index` on its disk. It does not wait for one that is down.
    async fn await_standby(&mut self, index: LogIndex) -> bool {
        let Some(cluster) = &mut self.cluster else {
            return false;
        };
        let until_ns = cluster.steps().now_ns() + STANDBY_WAIT_NS_MAX;
        loop {
            match self.status.standby_index() {
                Some(stored) if stored >= index => return true,
                Some(_) if cluster.steps().now_ns() < until_ns => cluster.steps().pause(STANDBY_PAUSE).await,
                _ => return false,
            }
        }
    }

    /// Logs and returns a warning if the venue has funds, and acknowledges before anything is on disk or on another
    /// node.
    pub(crate) async fn warn_if_funds_are_volatile(&mut self) -> Option<String> {
        if self.cluster.is_some() || self.config.acknowledge.policy != AcknowledgementPolicy::Local {
            return None;
        }
        let read = |machine: &StateMachine, is_funded: &mut bool| *is_funded = machine.assets().next().is_some();
        let is_funded = self.queries.ask(false, read).await?;
        if !is_funded {
            return None;
        }
        tracing::warn!("{FUNDED_UNDER_LOCAL}");
        Some(format!("warning: {FUNDED_UNDER_LOCAL}"))
    }
}

/// Describes a transfer in words. `account` is the name of `terms.firm`.
pub(crate) fn describe(terms: &TransferTerms, account: &str) -> String {
    let TransferTerms { id, amount, asset, .. } = terms;
    match (terms.direction, terms.payee) {
        (Direction::Deposit, _) => format!("deposit {id} of {amount} {asset} to {account}"),
        (Direction::Withdrawal, None) => format!("withdrawal {id} of {amount} {asset} from {account}"),
        (Direction::Withdrawal, Some(payee)) => {
            format!("transfer {id} of {amount} {asset} from {account} to the firm with id {payee}")
        }
        (Direction::BookedDebit, _) => format!("booking {id} of -{amount} {asset} for {account}"),
        (Direction::BookedCredit, _) => format!("booking {id} of {amount} {asset} for {account}"),
    }
}
