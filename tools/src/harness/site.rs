//! An operator who looks after the standby of a group, for the demo and the bench.

use super::group::Group;
use super::venue::VenueError;
use lockstep_node::operator::admin::client::{AdminClient, ClientError};
use lockstep_node::operator::admin::protocol::{
    AcceptedLoss, AddNode, ClusterView, Command, JoinView, PromoteNode, PromotionView, SwitchSite,
    SwitchView,
};
use lockstep_node::runtime::counters::CounterId;
use std::time::{Duration, Instant};
use thiserror::Error;

const PATIENCE: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(5);

#[derive(Debug, Error)]
pub enum SiteError {
    #[error(transparent)]
    Venue(#[from] VenueError),
    #[error(transparent)]
    Admin(#[from] ClientError),
    #[error("{what} did not come within {} s", PATIENCE.as_secs())]
    TooSlow { what: &'static str },
}

pub fn operator(group: &Group, at: usize) -> Result<AdminClient, SiteError> {
    let socket = group.nodes[at].folder.admin_socket();
    Ok(AdminClient::connect(&socket)?)
}

/// Brings a new node into the group. Returns its place in [`Group::nodes`] when it has the whole log.
pub fn add(
    group: &mut Group,
    leader: usize,
    number: usize,
    standby: bool,
) -> Result<usize, SiteError> {
    step_until(group, leader, number, standby, "awaited")?;
    let at = group.create_further(number)?;
    group.start(at)?;
    step_until(group, leader, number, standby, "done")?;
    Ok(at)
}

/// Waits until clients can log in at a node.
pub fn await_serving(group: &Group, at: usize) -> Result<(), SiteError> {
    let mut operator = operator(group, at)?;
    let until = Instant::now() + PATIENCE;
    while Instant::now() < until {
        let view: ClusterView = operator.ask(Command::ShowCluster, None)?;
        if view.serves {
            return Ok(());
        }
        std::thread::sleep(PAUSE);
    }
    Err(SiteError::TooSlow { what: "a leader" })
}

fn step_until(
    group: &Group,
    leader: usize,
    number: usize,
    standby: bool,
    state: &'static str,
) -> Result<(), SiteError> {
    let mut operator = operator(group, leader)?;
    let until = Instant::now() + PATIENCE;
    while Instant::now() < until {
        let node = Some(number as u64);
        let asked = Command::AddNode(AddNode { node, standby });
        let view: JoinView = operator.ask(asked, None)?;
        if view.state == state {
            return Ok(());
        }
        std::thread::sleep(PAUSE);
    }
    Err(SiteError::TooSlow {
        what: "a new node's place in the group",
    })
}

/// Waits until another node has applied what the leader has. Nobody may trade meanwhile.
pub fn await_alike(group: &Group, leader: usize, other: usize) -> Result<(), SiteError> {
    let applied = |at: usize| group.nodes[at].counter(CounterId::AppliedIndex);
    let until = Instant::now() + PATIENCE;
    while applied(other) != applied(leader) {
        if Instant::now() >= until {
            let what = "the standby's last batch";
            return Err(SiteError::TooSlow { what });
        }
        std::thread::sleep(PAUSE);
    }
    Ok(())
}

/// Moves the cluster to the site of standby `to`, as soon as it has the whole log.
pub fn switch(operator: &mut AdminClient, to: u64) -> Result<SwitchView, SiteError> {
    let until = Instant::now() + PATIENCE;
    loop {
        match operator.ask(Command::SwitchSite(SwitchSite { to }), None) {
            Err(ClientError::Problem(problem))
                if problem.message.contains("the whole log") && Instant::now() < until =>
            {
                std::thread::sleep(PAUSE);
            }
            answer => return Ok(answer?),
        }
    }
}

/// Demands that the node goes on alone. `None`: it has not noticed yet that the others are gone.
pub fn promote(operator: &mut AdminClient) -> Result<Option<PromotionView>, SiteError> {
    let asked = Command::PromoteNode(PromoteNode {
        cut_off: "their processes were killed".to_owned(),
        accept_loss: AcceptedLoss::Unknown,
        ..PromoteNode::default()
    });
    match operator.ask(asked, None) {
        Ok(view) => Ok(Some(view)),
        Err(ClientError::Problem(problem)) if problem.message.contains("leads the group") => {
            Ok(None)
        }
        Err(error) => Err(error.into()),
    }
}
