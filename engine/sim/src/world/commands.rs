//! An operator who runs one cluster command after another, and retries each until it is done.
//! `injection` aims a fault at each.
//!
//! The operator waits for a leader that serves clients, and never forces a recovery. So the
//! deadline of a command also checks that the cluster recovers by itself once the fault has healed.

mod injection;

use super::World;
use crate::invariant::{Invariant, Violation};
use crate::machine::{Machine, Role};
use crate::plan::aim::ClusterCommand;
use crate::plan::fault::FaultKind;
use crate::random::Random;
use injection::Injection;
use lockstep_admin_api::protocol::{
    self, AddNode, ChangeState, ClusterPolicy, Command, Outcome, RemoveNode, ReplaceNode, Reply, SetPolicy,
    TransferLeadership,
};
use lockstep_cluster::protocol::members;
use lockstep_journal::directory::StoredMembership;
use std::sync::mpsc::{Receiver, TryRecvError};
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(60);
/// After a command is sent or its fault has healed, it must be done, and all nodes caught up,
/// within this time.
const DONE_WITHIN: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct ClusterOperator {
    pub random: Random,
    /// The faults of this run.
    pub faults: Vec<FaultKind>,
    pub operation: Option<Operation>,
    injection: Option<Injection>,
    /// No further command begins.
    is_ending: bool,
    poll_ns: u64,
    /// When the last command began, or its fault healed.
    pub since_ns: u64,
    /// That fault was a power loss, and no node has served since.
    is_down_after_power_loss: bool,
    response: Option<Receiver<Outcome>>,
    next_node: u64,
}

/// A command in progress. Nodes are named by the index of their host.
#[derive(Clone, Debug)]
pub(super) struct Operation {
    pub kind: ClusterCommand,
    command: Command,
    pub leader: usize,
    pub voters: Vec<usize>,
    pub standbys: Vec<usize>,
    /// The joining host, with its new node id.
    pub joining: Option<(usize, u64)>,
    pub leaving: Option<usize>,
    is_done: bool,
}

impl ClusterOperator {
    pub fn new(random: Random, faults: &[FaultKind], hosts: usize) -> Self {
        Self {
            random,
            faults: faults.to_vec(),
            operation: None,
            injection: None,
            is_ending: false,
            poll_ns: 0,
            since_ns: 0,
            is_down_after_power_loss: false,
            response: None,
            next_node: hosts as u64 + 1,
        }
    }

    /// Draws a command that is possible. The weights keep the cluster near three voters and the policy `durable`.
    fn choose(&mut self, membership: &StoredMembership, has_free_host: bool) -> ClusterCommand {
        let voters = members::set(&membership.voters).len();
        let standbys = members::set(&membership.learners).len();
        let can_shrink = voters + standbys > 2;
        let weight = |kind| match kind {
            ClusterCommand::Add if has_free_host && voters < 3 => 8,
            ClusterCommand::Add if has_free_host => 2,
            ClusterCommand::AddStandby if has_free_host => 3,
            ClusterCommand::Remove if voters > 3 => 12,
            ClusterCommand::Remove if voters > 1 && can_shrink => 1,
            ClusterCommand::RemoveStandby if standbys > 0 && can_shrink => standbys,
            ClusterCommand::Replace if has_free_host && voters >= 3 => 8,
            ClusterCommand::Policy if membership.is_replicated => 16,
            ClusterCommand::Policy if voters > 1 => 1,
            ClusterCommand::SwitchSite if standbys > voters => 16,
            ClusterCommand::SwitchSite if standbys > 0 => 5,
            ClusterCommand::Transfer if voters > 1 => 1,
            _ => 0,
        };
        let kinds = ClusterCommand::ALL.into_iter();
        let weighted = kinds.flat_map(|kind| std::iter::repeat_n(kind, weight(kind)));
        *self.random.pick(&weighted.collect::<Vec<_>>())
    }
}

impl World {
    /// Injects the fault and sends the next request, if they are due.
    pub(super) fn operate_cluster(&mut self) -> Result<(), Violation> {
        let Some(mut operator) = self.cluster_operator.take() else {
            return Ok(());
        };
        let injected = self.inject(&mut operator);
        let result = injected.and_then(|()| self.poll_command(&mut operator));
        self.cluster_operator = Some(operator);
        result
    }

    /// No further command begins, and no further fault is aimed.
    pub(crate) fn end_cluster_commands(&mut self) {
        if let Some(operator) = &mut self.cluster_operator {
            operator.is_ending = true;
            operator.injection = None;
            operator.since_ns = self.now_ns;
        }
    }

    /// After a power loss, a node waits `cluster.peer_wait` for an absent voter, and a restart begins that wait anew.
    /// So a kill before the first election continues the aimed fault.
    pub(super) fn note_kill_for_cluster_command(&mut self) {
        if let Some(operator) = self.cluster_operator.as_mut().filter(|it| it.is_down_after_power_loss) {
            operator.since_ns = self.now_ns;
        }
    }

    pub(super) fn has_cluster_command(&self) -> bool {
        let operator = self.cluster_operator.as_ref();
        operator.is_some_and(|operator| operator.operation.is_some())
    }

    /// Whether the present command removes this node.
    pub(super) fn is_being_removed(&self, at: usize) -> bool {
        let operator = self.cluster_operator.as_ref();
        let operation = operator.and_then(|operator| operator.operation.as_ref());
        operation.is_some_and(|operation| operation.leaving == Some(at))
    }

    /// Clients do not connect to a host that has left the cluster. It may stay switched off, so each attempt would take
    /// a timeout.
    pub(super) fn avoid_free_hosts(&mut self) {
        if self.cluster_operator.is_none() && !self.causes.has_lost_data {
            return;
        }
        for client in &mut self.clients {
            let is_due = client.reconnect_ns().is_some_and(|at| at <= self.now_ns);
            if is_due && self.machines[client.node].role == Role::Free {
                client.choose_another(self.machines.len(), self.now_ns);
            }
        }
    }

    fn poll_command(&mut self, operator: &mut ClusterOperator) -> Result<(), Violation> {
        if self.now_ns < operator.poll_ns || operator.is_ending && operator.operation.is_none() {
            return Ok(());
        }
        operator.poll_ns = self.now_ns + operator.random.around(POLL_INTERVAL);
        operator.is_down_after_power_loss &= self.leader().is_none();
        let is_faulty = operator.injection.as_ref().is_some_and(Injection::has_begun);
        if !is_faulty && self.now_ns > operator.since_ns + DONE_WITHIN.as_nanos() as u64 {
            return Err(self.overdue(operator));
        }
        let response = match operator.response.as_ref().map(Receiver::try_recv) {
            Some(Err(TryRecvError::Empty)) => return Ok(()),
            Some(Ok(outcome)) => Some(outcome),
            Some(Err(TryRecvError::Disconnected)) | None => None,
        };
        operator.response = None;
        if operator.operation.is_none() {
            self.begin_command(operator);
        }
        let Some(operation) = &mut operator.operation else {
            return Ok(());
        };
        operation.is_done = operation.is_done || self.is_done(operation, response)?;
        if !is_faulty && operation.kind == ClusterCommand::Replace {
            // Only an unreachable node can be replaced.
            self.partition(operation.leaving.as_slice());
        }
        if !operation.is_done {
            operator.response = self.request(operation, &mut operator.random);
        } else if !is_faulty {
            self.trace.note("the cluster command is done");
            if let Some(at) = operation.leaving {
                self.machines[at].kill();
                self.machines[at].role = Role::Free;
            }
            self.network.heal_all();
            operator.operation = None;
            operator.injection = None;
        }
        Ok(())
    }

    fn overdue(&self, operator: &ClusterOperator) -> Violation {
        let what = match (self.leader(), &operator.operation) {
            (None, _) => "no node serves".to_owned(),
            (_, Some(operation)) => format!("{:?} is not done", operation.command),
            (_, None) => "a node has not caught up".to_owned(),
        };
        let stored = |machine: &Machine| {
            let node = machine.config.cluster.node;
            let membership = machine.hard_state().membership;
            let [voters, old] = [membership.voters, membership.leaving_voters].map(|set| members::set(&set));
            format!("node id {node} has voters {voters:?}, old voters {old:?}")
        };
        let nodes = self.machines.iter().filter(|m| m.role == Role::Node);
        let nodes = nodes.map(stored).collect::<Vec<_>>().join("; ");
        let what = format!("{DONE_WITHIN:?} after the last aimed fault, {what}: {nodes}");
        Violation::new(Invariant::Liveness, what)
    }

    /// Begins a command, if there is a leader and all followers have caught up with the previous
    /// one.
    fn begin_command(&mut self, operator: &mut ClusterOperator) {
        let Some(leader) = self.leader() else {
            return;
        };
        let membership = self.machines[leader].hard_state().membership;
        let is_ready = |machine: &Machine| {
            let stored = machine.hard_state();
            machine.node.is_some() && stored.membership == membership && stored.owed_index == 0
        };
        let mut nodes = self.machines.iter().filter(|m| m.role == Role::Node);
        if membership.leaving_voters[0] != 0 || !nodes.all(is_ready) {
            return;
        }
        let operation = self.plan_command(operator, leader, &membership);
        self.trace.note(format_args!("the operator begins {operation:?}"));
        operator.injection = self.plan_injection(operator, &operation);
        operator.operation = Some(operation);
        operator.since_ns = self.now_ns;
    }

    fn plan_command(&self, operator: &mut ClusterOperator, leader: usize, membership: &StoredMembership) -> Operation {
        use ClusterCommand::*;
        let [voters, standbys] = [membership.voters, membership.learners].map(|nodes| {
            let hosts = nodes.into_iter().filter_map(|node| self.host_of(node));
            hosts.collect::<Vec<_>>()
        });
        let free = self.machines.iter().position(|m| m.role == Role::Free);
        let kind = operator.choose(membership, free.is_some());
        let followers: Vec<_> = voters.iter().copied().filter(|at| *at != leader).collect();
        let leaving = match kind {
            Remove | Replace => Some(*operator.random.pick(&followers)),
            RemoveStandby => Some(*operator.random.pick(&standbys)),
            _ => None,
        };
        let node = leaving.map_or(0, |at| self.machines[at].config.cluster.node);
        let joining = free.filter(|_| matches!(kind, Add | AddStandby | Replace));
        let joining = joining.map(|at| (at, operator.next_node));
        operator.next_node += u64::from(joining.is_some());
        let new = joining.map(|(_, node)| node);
        let command = match kind {
            Add | AddStandby => Command::AddNode(AddNode { node: new, standby: kind == AddStandby }),
            Remove | RemoveStandby => Command::RemoveNode(RemoveNode { node }),
            Replace => Command::ReplaceNode(ReplaceNode { node, by: new }),
            Policy => Command::SetPolicy(SetPolicy {
                policy: if membership.is_replicated { ClusterPolicy::Durable } else { ClusterPolicy::Replicated },
                dry_run: false,
            }),
            SwitchSite => Command::SwitchSite(protocol::SwitchSite { to: membership.learners[0], force: false }),
            Transfer => Command::TransferLeadership(TransferLeadership::default()),
        };
        Operation { kind, command, leader, voters, standbys, joining, leaving, is_done: false }
    }

    /// Handles the response to the last request, if there is one.
    fn is_done(&mut self, operation: &Operation, response: Option<Outcome>) -> Result<bool, Violation> {
        if let Some((at, node)) = operation.joining {
            return Ok(self.prepare_host(at, node, response)? == Some(ChangeState::Done));
        }
        let is_complete = match response {
            // A removal may be preceded by a leadership transfer, whose reply completes nothing.
            Some(Outcome::Ok(Reply::Transfer(_))) => false,
            Some(Outcome::Ok(reply)) => !reply.is_in_progress(),
            Some(Outcome::Error(problem)) => {
                self.trace.note(format_args!("the command is refused: {}", problem.message));
                false
            }
            None => false,
        };
        Ok(match operation.kind {
            ClusterCommand::Transfer => self.leader().is_some_and(|at| at != operation.leader),
            ClusterCommand::SwitchSite => self
                .leader()
                .is_some_and(|at| operation.standbys.contains(&at) && !self.machines[at].voters().is_empty()),

            _ => is_complete,
        })
    }

    /// Sends the command to any node that stays and follows the leader.
    fn request(&self, operation: &Operation, random: &mut Random) -> Option<Receiver<Outcome>> {
        let leader = self.leader()?;
        let command = match operation.kind {
            ClusterCommand::Remove if operation.leaving == Some(leader) => {
                Command::TransferLeadership(TransferLeadership::default())
            }
            _ => operation.command.clone(),
        };
        let leader_id = self.machines[leader].config.cluster.node;
        let staying = self.machines.iter().enumerate().filter(|(at, _)| Some(*at) != operation.leaving);
        let running = staying.filter_map(|(_, machine)| machine.node.as_ref());
        let nodes: Vec<_> = running.filter(|node| node.status.leader() == leader_id).collect();
        let node = nodes.get(random.below(nodes.len().max(1) as u64) as usize)?;
        Some(node.commands.give(command, "simulator"))
    }
}
