//! An operator who deposits and withdraws, and repeats transfers, also after a failover.
//!
//! A repeat is a new command with its own idempotency key, so only the transfer's id can keep it from paying twice. The
//! auditor checks that, and its state machine's invariants cover the balances and holds.

use super::World;
use super::faults::command_node;
use crate::invariant::Violation;
use crate::plan::fault::FaultKind;
use crate::random::Random;
use lockstep_admin_api::protocol::{BatchTransfer, Command, TransferBatch, TransferFunds};
use std::time::Duration;

#[derive(Debug, Default)]
pub(super) struct Transfers {
    /// The commands sent so far. The id of a manual transfer is its place in this list, from 1.
    sent: Vec<Command>,
    /// The number of transfers that were sent in batches.
    numbered: u64,
    /// The transfer during which the leader was killed, until it is repeated.
    in_doubt: Option<Command>,
}

impl World {
    /// Sends a new transfer, or repeats one.
    pub(super) fn transfer_funds(&mut self, random: &mut Random) -> Result<(), Violation> {
        let Some(leader) = self.leader() else {
            return Ok(());
        };
        let sent = &mut self.transfers.sent;
        if let Some(command) = self.transfers.in_doubt.take() {
            // The fault counts only in a venue that has settled a market buy by amount.
            let has_traded = self.auditor.has_traded_by_amount();
            command_node(self, leader, command, has_traded.then_some(FaultKind::Funds));
        } else if !sent.is_empty() && random.happens(25) {
            let command = random.pick(sent).clone();
            command_node(self, leader, command, None);
        } else {
            let command = if random.happens(30) {
                some_batch(&mut self.transfers.numbered, random)
            } else {
                some_transfer(sent.len() as u64 + 1, self.machines[0].config.firms.len() as u64, random)
            };
            sent.push(command.clone());
            command_node(self, leader, command.clone(), None);
            if random.happens(10) {
                self.rush(random.around(Duration::from_millis(2)))?;
                self.trace.note(format_args!("node {leader} is killed during a transfer"));
                self.kill(leader);
                self.transfers.in_doubt = Some(command);
            }
        }
        Ok(())
    }
}

/// A transfer worth a few orders, so that clients exhaust their balances, and some withdrawals exceed what is
/// available.
fn some_transfer(id: u64, firm_count: u64, random: &mut Random) -> Command {
    let (asset, whole_max) = *random.pick(&[("BTC", 5_000), ("USD", 500_000)]);
    let transfer = TransferFunds {
        firm: (1 + random.below(firm_count) as u32).into(),
        amount: format!("{}.{:018}", 1 + random.below(whole_max), random.below(10u64.pow(18))),
        asset: asset.to_owned(),
        id,
    };
    if random.happens(80) { Command::Deposit(transfer) } else { Command::Withdraw(transfer) }
}

/// Transfers of all three kinds, from an earlier or the next number on.
fn some_batch(numbered: &mut u64, random: &mut Random) -> Command {
    // The batch repeats up to two transfers, if there are that many.
    let first = 1 + random.below(*numbered + 1).max(numbered.saturating_sub(2));
    let transfer = |_| {
        let (from, to) = *random.pick(&[(None, Some(1)), (Some(2), None), (Some(1), Some(2))]);
        BatchTransfer { from, to, amount: random.below(500_000).to_string(), asset: "USD".to_owned() }
    };
    *numbered = first + 4;
    Command::Transfers(TransferBatch { series: 1, first, transfers: (0..5).map(transfer).collect() })
}
