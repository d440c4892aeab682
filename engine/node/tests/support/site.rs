//! A venue of three voters, with a standby at another site.

use super::client::Client;
use super::harness::Cluster;
use super::leadership::LONG;
use super::membership::trade_until;
use lockstep_admin_api::protocol::{AcceptedLoss, AddNode, ChangeState, Command, Outcome, PromoteNode, PromotionView};
use lockstep_config::Config;
use std::time::Duration;

/// The standby's index in [`Cluster::nodes`].
pub const STANDBY: usize = 3;

pub struct Venue {
    pub cluster: Cluster,
    pub clients: [Client; 2],
    pub trades: u32,
}

impl Venue {
    /// Three nodes, and node 4 as their standby. Clients have traded.
    pub fn with_standby() -> Self {
        Self::with_standby_and(|_| ())
    }

    /// `change` is applied to the configurations of the three voters.
    pub fn with_standby_and(change: impl Fn(&mut Config)) -> Self {
        let mut cluster = Cluster::with(change);
        let mut clients = cluster.log_in(Default::default());
        let mut trades = 1;
        cluster.trade(&mut clients, trades);
        let request = Command::AddNode(AddNode { node: Some(4), standby: true });
        trade_until(&mut cluster, &mut clients, &mut trades, &request, ChangeState::AwaitingNode);
        cluster.add(4, &[1, 2, 3, 4]);
        trade_until(&mut cluster, &mut clients, &mut trades, &request, ChangeState::Done);
        cluster.await_convergence();
        Self { cluster, clients, trades }
    }

    pub fn trade(&mut self) {
        self.trades += 1;
        self.cluster.trade(&mut self.clients, self.trades);
    }

    /// Reconnects the clients to the node at `at`, and resumes their sessions.
    pub fn log_in_at(&mut self, at: usize) {
        let messages = self.clients.each_mut().map(|c| std::mem::take(&mut c.messages));
        self.clients = self.cluster.log_in_at(at, messages);
    }

    pub fn lose_site(&mut self) {
        (0..STANDBY).for_each(|at| self.cluster.nodes[at].running = None);
        self.cluster.run_for(LONG);
    }

    pub fn promote(&mut self, fenced_by: &str) -> Result<PromotionView, String> {
        let request = Command::PromoteNode(PromoteNode {
            fenced_by: fenced_by.to_owned(),
            accept_loss: AcceptedLoss::Unknown,
            ..PromoteNode::default()
        });
        match self.cluster.command(STANDBY, request) {
            Outcome::Ok(view) => Ok(view.try_into().unwrap()),
            Outcome::Error(problem) => Err(problem.message),
        }
    }

    pub fn await_standby(&mut self) -> Duration {
        self.cluster.run("the standby", |cluster| {
            let status = cluster.nodes[STANDBY].status();
            status.is_some_and(|status| status.is_serving())
        })
    }
}
