//! Operator procedures for a cluster's standby, for the demo and the benches.

use crate::cluster::Cluster;
use crate::venue::VenueError;
use lockstep_api::admin::client::{AdminClient, ClientError};
use lockstep_api::admin::protocol::{
    AcceptedLoss, AddNode, ChangeState, ClusterView, Command, CommandResult, MembershipChange, PromoteNode,
    PromotionView, Scope, SwitchSite, SwitchView,
};
use lockstep_runtime::counters::CounterId;
use std::time::{Duration, Instant};
use thiserror::Error;

const TIMEOUT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(5);

#[derive(Debug, Error)]
pub enum StandbyError {
    #[error(transparent)]
    Venue(#[from] VenueError),
    #[error(transparent)]
    Admin(#[from] ClientError),
    #[error("timed out after {} s waiting for {what}", TIMEOUT.as_secs())]
    Timeout { what: &'static str },
}

pub fn operator(cluster: &Cluster, at: usize) -> Result<AdminClient, StandbyError> {
    let socket = cluster.nodes[at].directory.admin_socket();
    Ok(AdminClient::connect(&socket)?)
}

/// Adds a new node to the cluster and waits until it has caught up. Returns its index in
/// [`Cluster::nodes`].
pub fn add(cluster: &mut Cluster, leader: usize, number: usize, standby: bool) -> Result<usize, StandbyError> {
    step_until(cluster, leader, number, standby, ChangeState::AwaitingNode)?;
    let at = cluster.create_additional(number)?;
    cluster.start(at)?;
    step_until(cluster, leader, number, standby, ChangeState::Done)?;
    Ok(at)
}

/// Waits until clients can log in at a node.
pub fn await_serving(cluster: &Cluster, at: usize) -> Result<(), StandbyError> {
    let mut operator = operator(cluster, at)?;
    let until = Instant::now() + TIMEOUT;
    while Instant::now() < until {
        let view: ClusterView = operator.ask(Command::ShowCluster, None)?;
        if view.serving {
            return Ok(());
        }
        std::thread::sleep(PAUSE);
    }
    Err(StandbyError::Timeout { what: "a leader" })
}

fn step_until(
    cluster: &Cluster,
    leader: usize,
    number: usize,
    standby: bool,
    state: ChangeState,
) -> Result<(), StandbyError> {
    let mut operator = operator(cluster, leader)?;
    let until = Instant::now() + TIMEOUT;
    while Instant::now() < until {
        let node = Some(number as u64);
        let command = Command::AddNode(AddNode { node, standby });
        let view: MembershipChange = operator.ask(command, None)?;
        if view.state == state {
            return Ok(());
        }
        std::thread::sleep(PAUSE);
    }
    Err(StandbyError::Timeout { what: "the membership change" })
}

/// Waits until node `other` has the leader's applied index. The clients must be idle.
pub fn await_caught_up(cluster: &Cluster, leader: usize, other: usize) -> Result<(), StandbyError> {
    let applied = |at: usize| cluster.nodes[at].counter(CounterId::AppliedIndex);
    let until = Instant::now() + TIMEOUT;
    while applied(other) != applied(leader) {
        if Instant::now() >= until {
            let what = "the standby's last batch";
            return Err(StandbyError::Timeout { what });
        }
        std::thread::sleep(PAUSE);
    }
    Ok(())
}

/// Switches the cluster to the site of standby `to` once it has caught up.
pub fn switch(operator: &mut AdminClient, to: u64) -> Result<SwitchView, StandbyError> {
    let until = Instant::now() + TIMEOUT;
    loop {
        match operator.ask(Command::SwitchSite(SwitchSite { to, force: false }), None) {
            Err(ClientError::Problem(problem))
                if problem.message.contains("has not caught up") && Instant::now() < until =>
            {
                std::thread::sleep(PAUSE);
            }
            response => return Ok(response?),
        }
    }
}

/// Force-promotes the node, and enables the venue as soon as the node accepts commands. Returns `None` if it has not
/// yet detected the loss of the leader.
pub fn promote(operator: &mut AdminClient) -> Result<Option<PromotionView>, StandbyError> {
    let command = Command::PromoteNode(PromoteNode {
        fenced_by: "their processes were killed".to_owned(),
        accept_loss: AcceptedLoss::Unknown,
        ..PromoteNode::default()
    });
    match operator.ask(command, None) {
        Ok(view) => enable_venue(operator).map(|()| Some(view)),
        Err(ClientError::Problem(problem)) if problem.message.contains("is the leader") => Ok(None),
        Err(error) => Err(error.into()),
    }
}

fn enable_venue(operator: &mut AdminClient) -> Result<(), StandbyError> {
    let until = Instant::now() + TIMEOUT;
    while Instant::now() < until {
        let view: ClusterView = operator.ask(Command::ShowCluster, None)?;
        if view.serving && !view.suspended {
            return Ok(());
        } else if view.serving {
            let _: CommandResult = operator.ask(Command::Enable(Scope { venue: true, ..Scope::default() }), None)?;
        } else {
            // `bench failover` measures this time.
            std::thread::sleep(PAUSE / 10);
        }
    }
    Err(StandbyError::Timeout { what: "the venue to be enabled" })
}
