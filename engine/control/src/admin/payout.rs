//! Proves that a manual withdrawal is safe to pay out, and warns of a policy under which none is (decision 0133).

use super::context::CommandContext;
use super::engine_state::EngineState;
use super::records::{malformed, refused, unambiguous_firm_id};
use super::translate::transfer_terms;
use super::views::{self, not_found};
use lockstep_api::admin::protocol::{
    Durability, FEE_ACCOUNT, Problem, ShowBalances, StoredTransferView, TransferFunds,
};
use lockstep_api::config::{AcknowledgementPolicy, FUNDED_UNDER_LOCAL};
use lockstep_core::{StateMachine, TransferState};
use lockstep_record::{Direction, FirmId, TransferTerms};

impl CommandContext {
    pub(super) async fn show_withdrawal(&mut self, wanted: &TransferFunds) -> Result<StoredTransferView, Problem> {
        let state = EngineState::new(&self.queries);
        let terms = transfer_terms(wanted, Direction::Withdrawal, &state).await;
        if state.has_failed() {
            return Err(views::timed_out());
        }
        let terms = terms?;
        self.stored_transfer(terms.firm, terms.id, Some(terms)).await
    }

    /// The transfer that `show_balances` names, if any.
    pub(super) async fn named_transfer(&mut self, show: &ShowBalances) -> Result<Option<StoredTransferView>, Problem> {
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
            *found = (machine.stored_transfer(firm, id), machine.firm_of(firm.0).map(|it| it.code));
        };
        let (stored, code) = self.queries.ask((None, None), read).await.ok_or_else(views::timed_out)?;
        // Read after the state, so that it covers everything in that state.
        let durability = self.status.durability();
        let account = code.map_or_else(|| FEE_ACCOUNT.to_owned(), |code| format!("firm {}", views::text(&code)));
        let stored = stored.ok_or_else(|| {
            not_found(format!(
                "this node has no manual transfer {id} of {account}: it has not arrived, was lost, or is no longer stored. Do not \
                 pay out"
            ))
        })?;
        let transfer = describe(&stored.terms, &account);
        let obstacle = match stored.state {
            _ if wanted.is_some_and(|wanted| wanted != stored.terms) => "has other terms".to_owned(),
            TransferState::Refused(why) => format!("was refused: {}", why.text()),
            TransferState::Unconfirmed(_) => "awaits a second operator".to_owned(),
            TransferState::Applied => {
                self.check_durability(durability).await?;
                return Ok(StoredTransferView { transfer, durability });
            }
        };
        Err(not_found(format!("{transfer} {obstacle}. Do not pay out")))
    }

    async fn check_durability(&mut self, durability: Durability) -> Result<(), Problem> {
        if durability == Durability::Standby {
            return Ok(());
        }
        if self.cluster.is_some()
            && let Some(standby) = self.cluster_status().await?.consensus.membership.standbys.iter().next()
        {
            return Err(refused(format!(
                "this node cannot prove that the transfer is off site: run the command on a standby, such as node {standby}"
            )));
        }
        if durability == Durability::Memory {
            return Err(refused(
                "the transfer may be only in memory, where a power loss undoes it: use the policy `durable`, or add a standby",
            ));
        }
        Ok(())
    }

    /// Logs and returns a warning if the venue has funds, and acknowledges before anything is on disk or on another
    /// node.
    pub(crate) async fn warn_if_funds_are_volatile(&mut self) -> Option<String> {
        if self.cluster.is_some() || self.config.acknowledge.policy != AcknowledgementPolicy::Local {
            return None;
        }
        let read = |machine: &StateMachine, is_funded: &mut bool| *is_funded = machine.assets().next().is_some();
        self.queries.ask(false, read).await?.then(|| {
            tracing::warn!("{FUNDED_UNDER_LOCAL}");
            format!("warning: {FUNDED_UNDER_LOCAL}")
        })
    }
}

/// `account` names the firm of the terms.
pub(super) fn describe(terms: &TransferTerms, account: &str) -> String {
    let TransferTerms { id, amount, asset, .. } = terms;
    match (terms.direction, terms.payee) {
        (Direction::Deposit, _) => format!("deposit {id} of {amount} {asset} to {account}"),
        (Direction::Withdrawal, None) => format!("withdrawal {id} of {amount} {asset} from {account}"),
        (Direction::Withdrawal, Some(payee)) => {
            format!("transfer {id} of {amount} {asset} from {account} to the firm with id {payee}")
        }
    }
}
