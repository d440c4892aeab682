//! `lockstep cluster add`, `replace` and `rejoin`: add nodes, print the command for each new machine, and wait for it.

use super::change_deadline::{ChangeDeadline, POLL_INTERVAL};
use super::site;
use crate::admin::connection::NodeConnection;
use crate::admin::{ClientOptions, print, table};
use crate::setup::join::command_line;
use clap::Args;
use lockstep_admin_api::protocol::{
    AddNode, ChangeState, ClusterView, Command, MemberView, MembershipChange, RemoveNode, ReplaceNode, SwitchSite,
};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use std::time::{Duration, Instant};

/// Interval between progress lines during state sync.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// How long a change that has begun waits for a new leader.
const ELECTION_WAIT: Duration = Duration::from_secs(30);

#[derive(Args)]
pub struct RejoinArguments {
    /// The fenced nodes
    #[arg(value_name = "NODE", required = true)]
    nodes: Vec<u64>,
    /// Once they have caught up, switch over to their site, as `switch-site` does
    #[arg(long)]
    switch_site: bool,
    /// To resume an interrupted command: the lowest of the new ids
    #[arg(long, value_name = "NODE")]
    by: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Voter,
    /// Takes the vote of this node.
    Replacement(u64),
    Standby,
}

/// One joining node.
struct Joining {
    node: u64,
    role: Role,
    /// The node whose machine it may take over.
    previous: Option<u64>,
    printed: Option<(ChangeState, Instant)>,
    /// A node is briefly silent after state sync, so only the first wait prints the command.
    needs_command: bool,
}

pub struct Membership<'a, 'b> {
    pub options: &'a ClientOptions,
    pub connection: &'a mut NodeConnection<'b>,
}

impl Membership<'_, '_> {
    pub fn add(&mut self, AddNode { node, standby }: AddNode) -> Result<(), Fatal> {
        let role = if standby { Role::Standby } else { Role::Voter };
        self.join_one(role, node, None)
    }

    pub fn replace(&mut self, ReplaceNode { node, by }: ReplaceNode) -> Result<(), Fatal> {
        let view: ClusterView = self.connection.view(Command::ShowCluster)?;
        let mut standbys = view.members.iter().filter(|member| member.standby);
        let Some(standby) = standbys.find(|member| member.node == node) else {
            return self.join_one(Role::Replacement(node), by, Some(node));
        };
        if is_alive(standby) {
            return Err(refused(&format!(
                "standby {node} is alive: stop it first, or use `lockstep cluster add --standby`, then `lockstep cluster remove {node}`"
            )));
        }
        // No quorum depends on a standby, so it can leave first.
        let remove = Command::RemoveNode(RemoveNode { node });
        let deadline = ChangeDeadline::new(self.options);
        while self.request(&remove)?.state != ChangeState::Done {
            deadline.pause()?;
        }
        self.join_one(Role::Standby, by, Some(node))
    }

    /// Adds a standby for each fenced node. The ids are consecutive and in the order of the old ones, so that a resumed
    /// command gives each machine the same id.
    pub fn rejoin(&mut self, arguments: &RejoinArguments) -> Result<(), Fatal> {
        let mut nodes = arguments.nodes.clone();
        nodes.sort_unstable();
        nodes.dedup();
        let view: ClusterView = self.connection.view(Command::ShowCluster)?;
        let first = match arguments.by {
            Some(first) => first,
            None => self.first_successor(&view, &nodes, arguments.switch_site)?,
        };
        let successor =
            |(offset, old): (u64, &u64)| Joining::new(first.saturating_add(offset), Role::Standby, Some(*old));
        let mut all: Vec<_> = (0..).zip(&nodes).map(successor).collect();
        let votes = |new: &Joining| view.members.iter().any(|it| it.node == new.node && it.voter);
        if !all.iter().all(votes) {
            self.complete(&mut all)?;
        } else if !arguments.switch_site {
            return print(self.options, &view, || format!("node {first} is already a voter: nothing was changed\n"));
        }
        if arguments.switch_site {
            site::switch(self.options, self.connection, SwitchSite { to: first, force: false })?;
        }
        Ok(())
    }

    /// Checks the request, and returns the first new id: that of an interrupted command, or else the next free one.
    fn first_successor(&mut self, view: &ClusterView, nodes: &[u64], switch_site: bool) -> Result<u64, Fatal> {
        let names: Vec<_> = nodes.iter().map(u64::to_string).collect();
        let switch = if switch_site { " --switch-site" } else { "" };
        let resume = |first| format!("rejoin {}{switch} --by {first}", names.join(" "));
        let fenced: Vec<_> = view.fenced.iter().map(|it| it.node).collect();
        if let Some(first) = earlier_successor(&view.members, &fenced, nodes) {
            // The cluster does not record for which machine a standby was added, so it must have no other candidate.
            if !fenced.is_empty() && fenced.iter().all(|node| nodes.contains(node)) {
                return Ok(first);
            }
            return Err(refused(&format!(
                "node {first} may be from an earlier `rejoin`. If that named the same nodes, resume it with `lockstep cluster {}`; \
                 otherwise repeat it with its own nodes",
                resume(first)
            )));
        }
        let remedy =
            "To resume an interrupted `rejoin`, name all its nodes, and add --by with the lowest of its new ids";
        if let Some(node) = nodes.iter().find(|node| !fenced.contains(node)) {
            return Err(refused(&format!(
                "`lockstep cluster status` does not list node {node} as fenced: run this command on the promoted site. {remedy}"
            )));
        }
        let proposed = self.propose(Role::Standby)?;
        let first = proposed.node;
        if view.members.iter().any(|member| member.node == first) {
            return Err(refused(&format!("standby {first} has not caught up: start it, or remove it. {remedy}")));
        }
        print(self.options, &proposed, || resume_hint(first, &resume(first)))?;
        Ok(first)
    }

    fn join_one(&mut self, role: Role, node: Option<u64>, previous: Option<u64>) -> Result<(), Fatal> {
        let node = match node {
            Some(node) => node,
            None => {
                let proposed = self.propose(role)?;
                let node = proposed.node;
                if role == Role::Replacement(node) {
                    return print(self.options, &proposed, || {
                        format!(
                            "node {node} was already replaced or removed. `lockstep cluster status` shows the members.\n"
                        )
                    });
                }
                let resume = match role {
                    Role::Voter => format!("add {node}"),
                    Role::Replacement(old) => format!("replace {old} --by {node}"),
                    Role::Standby => format!("add --standby {node}"),
                };
                print(self.options, &proposed, || resume_hint(node, &resume))?;
                node
            }
        };
        self.complete(&mut [Joining::new(node, role, previous)])
    }

    /// A request without an id changes nothing. All later requests carry the proposed id, so at most one node is added.
    fn propose(&mut self, role: Role) -> Result<MembershipChange, Fatal> {
        let deadline = ChangeDeadline::new(self.options);
        loop {
            let view = self.request(&role.command(None))?;
            if view.state != ChangeState::Reconfiguring {
                return Ok(view);
            }
            deadline.pause()?;
        }
    }

    /// Adds all nodes before it waits for any, so that their machines can join at the same time. The cluster accepts
    /// new ids only in ascending order.
    fn complete(&mut self, all: &mut [Joining]) -> Result<(), Fatal> {
        for joining in all.iter_mut() {
            self.poll_until(joining, |state| state != ChangeState::Reconfiguring)?;
        }
        for joining in all {
            self.poll_until(joining, |state| state == ChangeState::Done)?;
        }
        Ok(())
    }

    /// Advances the change, and prints each new state.
    fn poll_until(&mut self, joining: &mut Joining, is_reached: fn(ChangeState) -> bool) -> Result<(), Fatal> {
        loop {
            let view = self.request(&joining.role.command(Some(joining.node)))?;
            let is_current = |(state, at): (ChangeState, Instant)| {
                state == view.state && (view.copied.is_none() || at.elapsed() < PROGRESS_INTERVAL)
            };
            if !joining.printed.is_some_and(is_current) {
                print(self.options, &view, || joining.progress(&view))?;
                joining.printed = Some((view.state, Instant::now()));
                joining.needs_command &= view.state == ChangeState::Reconfiguring;
            }
            if view.state == ChangeState::Stuck {
                let what = "cluster: the new node needs older batches than the leader has or can fetch from a connected node (docs/reference/cluster.md, \"A node cannot catch up\")";
                return Err(Fatal::new(ExitCode::CheckFailed, what));
            }
            if is_reached(view.state) {
                return Ok(());
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// The command may wait for an operator for hours, so it outlasts an election. Each request is safe to repeat.
    fn request(&mut self, command: &Command) -> Result<MembershipChange, Fatal> {
        let until = Instant::now() + ELECTION_WAIT;
        loop {
            match self.connection.view(command.clone()) {
                Err(why) if why.code == ExitCode::Unconfirmed && self.awaits_leader(until) => {}
                result => return result,
            }
        }
    }

    /// Whether the node responds, and has a leader again before `until`.
    fn awaits_leader(&mut self, until: Instant) -> bool {
        while Instant::now() < until {
            std::thread::sleep(POLL_INTERVAL);
            match self.connection.view::<ClusterView>(Command::ShowCluster) {
                Ok(view) if view.leader.is_none() => {}
                result => return result.is_ok(),
            }
        }
        false
    }
}

impl Role {
    fn command(self, new: Option<u64>) -> Command {
        match self {
            Self::Replacement(node) => Command::ReplaceNode(ReplaceNode { node, by: new }),
            Self::Voter | Self::Standby => Command::AddNode(AddNode { node: new, standby: self == Self::Standby }),
        }
    }
}

impl Joining {
    fn new(node: u64, role: Role, previous: Option<u64>) -> Self {
        Self { node, role, previous, printed: None, needs_command: true }
    }

    fn progress(&self, view: &MembershipChange) -> String {
        let node = self.node;
        if let Some(join) = view.join.as_ref().filter(|_| self.needs_command) {
            let new_machine = "a new machine, in a directory with a copy of the cluster key and of gateway-keys";
            let place = match self.previous {
                Some(old) => format!("in the directory of node {old}, or on {new_machine}"),
                None => format!("on {new_machine}"),
            };
            let line = command_line(node, self.previous, join);
            return format!("Start node {node} now. Run this {place}:\n\n{line}\n\n");
        }
        match view.state {
            ChangeState::AwaitingNode => format!("waiting for node {node} to respond\n"),
            ChangeState::Copying => {
                let copied = view.copied.map(table::cluster::mebibytes);
                format!(
                    "node {node} is copying the recent log from a peer (state sync): {}\n",
                    copied.unwrap_or_default()
                )
            }
            ChangeState::CatchingUp => {
                let lag = view.lag_batches.unwrap_or(0);
                format!("node {node} is catching up: {lag} batches behind\n")
            }
            ChangeState::Connecting => format!(
                "node {node} has caught up but is not connected to all peers yet: see its event log, or `lockstep cluster status` on it\n"
            ),
            ChangeState::Proposed | ChangeState::Reconfiguring | ChangeState::Unknown => {
                "committing the membership change\n".to_owned()
            }
            ChangeState::Done if self.role == Role::Standby => format!(
                "node {node} is a standby: caught up and non-voting. `lockstep cluster status` shows its replication lag.\n"
            ),
            ChangeState::Done => format!("node {node} is now a voter.\n"),
            ChangeState::Stuck => format!("node {node} cannot catch up\n"),
        }
    }
}

/// The first new id of an earlier `rejoin` of `nodes` (ascending), if the newest members fit one: a standby that has
/// never connected for each node that is still fenced, and a connected member for each of the others.
fn earlier_successor(members: &[MemberView], fenced: &[u64], nodes: &[u64]) -> Option<u64> {
    let member = |node| members.iter().find(|it| it.node == node);
    let last = members.iter().map(|it| it.node).max()?;
    let first = last.checked_sub(nodes.len() as u64)? + 1;
    let fits = |(new, old): (u64, &u64)| match member(new) {
        Some(new) if fenced.contains(old) => table::site::is_awaited(new),
        Some(new) => new.connected && member(*old).is_none(),
        None => false,
    };
    (first > *nodes.last()? && (first..=last).zip(nodes).all(fits)).then_some(first)
}

/// Whether a standby still replicates, so that its removal would give up a usable copy of the log.
fn is_alive(standby: &MemberView) -> bool {
    let is_harmless = |it: &String| it == MemberView::LAGGING || it.starts_with(MemberView::LACKS_GATEWAY_KEY);
    standby.connected && standby.problems.iter().all(is_harmless)
}

fn resume_hint(node: u64, arguments: &str) -> String {
    format!("the new node is node {node}. If this command is interrupted, resume with `lockstep cluster {arguments}`\n")
}

fn refused(why: &str) -> Fatal {
    Fatal::new(ExitCode::CheckFailed, format!("cluster: {why}; nothing was done"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: an interrupted `rejoin` could not be repeated.
    #[test]
    fn finds_the_ids_of_an_interrupted_rejoin() {
        let member = |(node, connected): (u64, bool)| -> MemberView {
            let view = serde_json::json!({
                "node": node, "clients": "", "voter": node == 4, "standby": node != 4, "connected": connected
            });
            serde_json::from_value(view).unwrap()
        };
        let mut members = [(4, true), (6, false), (7, false), (8, false)].map(member);
        let all = [1, 2, 5];
        assert_eq!(earlier_successor(&members[..1], &all, &all), None);
        assert_eq!(earlier_successor(&members[..3], &all, &all), None);
        assert_eq!(earlier_successor(&members, &all, &all), Some(6));
        members[3].connected = true;
        assert_eq!(earlier_successor(&members, &[1, 2], &all), Some(6));
        // Node 8 is the machine of node 5.
        assert_eq!(earlier_successor(&members, &[1, 2], &[1, 2]), None);
        // A standby that has run and is down belongs to another machine.
        members[1].version = Some("0.1.0".to_owned());
        assert_eq!(earlier_successor(&members[..2], &[2], &[2]), None);
    }

    #[test]
    fn a_lagging_standby_is_alive() {
        for (problem, expected) in [(MemberView::LAGGING, true), (MemberView::NO_PROGRESS, false)] {
            let standby = serde_json::json!({
                "node": 4, "clients": "", "voter": false, "connected": true, "problems": [problem]
            });
            let standby: MemberView = serde_json::from_value(standby).unwrap();
            assert_eq!(is_alive(&standby), expected, "{problem}");
        }
    }
}
