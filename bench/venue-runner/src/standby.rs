//! An operator's procedures for a standby.

use crate::process::VenueError;
use lockstep_admin_api::client::{AdminClient, ClientError};
use lockstep_admin_api::protocol::{
    AcceptedLoss, AddNode, ChangeState, ClusterView, Command, CommandResult, MembershipChange, PromoteNode,
    PromotionView, Scope, SwitchSite, SwitchView,
};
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

/// Repeats the command that adds the node `node`, until the change has reached `state`.
pub fn add_until(
    operator: &mut AdminClient,
    node: u64,
    standby: bool,
    state: ChangeState,
) -> Result<MembershipChange, StandbyError> {
    let until = Instant::now() + TIMEOUT;
    while Instant::now() < until {
        let view: MembershipChange = operator.ask(Command::AddNode(AddNode { node: Some(node), standby }), None)?;
        if view.state == state {
            return Ok(view);
        }
        std::thread::sleep(PAUSE);
    }
    Err(StandbyError::Timeout { what: "the membership change" })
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
