//! Aims a crash, a power loss or a partition at one step of a cluster command.
//!
//! The fault hits one side of the cluster. A crash mostly comes with a partition of that side and
//! with slow hard-state writes on it: state lost in a crash does harm only if the node forms a
//! quorum before the leader reaches it.

use super::{ClusterOperator, Operation};
use crate::invariant::Violation;
use crate::machine::{Machine, Role};
use crate::plan::aim::{AIMED_FAULTS, Aim, ClusterCommand, CommandStep};
use crate::plan::fault::FaultKind;
use crate::random::Random;
use crate::world::World;
use lockstep_journal::directory::AcknowledgementPolicy;
use std::time::Duration;

/// Long enough for a restart and an election on each side.
const FAULT_DURATION: Duration = Duration::from_millis(2_500);
/// If an earlier partition keeps the command from its step, the crash comes after this time.
const CRASH_DELAY: Duration = Duration::from_millis(300);
const STALL_DURATION: Duration = Duration::from_millis(500);

/// The faults of one command. Each step is cleared when its fault is injected.
#[derive(Debug)]
pub(super) struct Injection {
    aim: Aim,
    side: Vec<usize>,
    stall: Option<CommandStep>,
    partition: Option<CommandStep>,
    crash: Option<CommandStep>,
    /// The other side crashes just before the partition heals, so it cannot repair the first one from its memory.
    crashes_other_side: bool,
    crash_ns: u64,
    /// `None` until a crash or a partition is injected.
    heal_ns: Option<u64>,
    /// The leader's term and last index when the command began.
    term: u64,
    index: u64,
    /// Indices of the membership batches since then.
    batches: Vec<u64>,
}

impl Injection {
    pub fn has_begun(&self) -> bool {
        self.heal_ns.is_some()
    }
}

impl World {
    pub(super) fn plan_injection(&self, operator: &mut ClusterOperator, operation: &Operation) -> Option<Injection> {
        let random = &mut operator.random;
        let faults = &operator.faults;
        let command = operation.kind;
        let steps = operation.kind.steps();
        // Half of the faults hit the end of the command, where the quorums change.
        let first = if random.happens(50) { steps.len().saturating_sub(3) } else { 0 };
        let at = first + random.below((steps.len() - first) as u64) as usize;
        let step = steps[at];
        let fault = *random.pick(&AIMED_FAULTS);
        let onset = Some(command.onset()).filter(|onset| steps[..=at].contains(onset));
        let onset = onset.unwrap_or(CommandStep::Requested);
        let mut side = self.choose_side(operation, random);
        // `replicated` needs an operator after a quorum has lost power.
        let is_durable = command != ClusterCommand::Policy && self.is_durable();
        if fault == FaultKind::AimedPowerLoss && !is_durable {
            if command != ClusterCommand::Policy || operation.voters.len() < 3 {
                return None;
            }
            side.truncate(1);
        }
        let partition = match random.below(10) {
            _ if fault == FaultKind::AimedPartition => Some(step),
            0..=4 => Some(step),
            5..=7 => Some(onset),
            _ => None,
        };
        let leader = &self.machines[operation.leader];
        let injection = Injection {
            aim: Aim { command, step, fault },
            side,
            stall: (random.happens(70) && faults.contains(&FaultKind::SlowHardState)).then_some(onset),
            partition: partition.filter(|_| faults.contains(&FaultKind::AimedPartition)),
            crash: (fault != FaultKind::AimedPartition).then_some(step),
            crashes_other_side: fault != FaultKind::AimedPartition && is_durable && random.happens(30),
            crash_ns: u64::MAX,
            heal_ns: None,
            term: leader.node.as_ref()?.status.leading()?.0,
            index: leader.log.as_ref()?.last().index,
            batches: Vec::new(),
        };
        faults.contains(&fault).then_some(injection)
    }

    fn is_durable(&self) -> bool {
        let mut nodes = self.machines.iter().filter(|m| m.role == Role::Node);
        nodes.all(|machine| machine.hard_state().policy == Some(AcknowledgementPolicy::Durable))
    }

    fn choose_side(&self, operation: &Operation, random: &mut Random) -> Vec<usize> {
        let leader = operation.leader;
        let voters = &operation.voters;
        let joining = operation.joining.map(|(at, _)| at);
        let nodes = voters.iter().chain(&operation.standbys).copied();
        let nodes: Vec<_> = nodes.chain(joining).collect();
        let side: Vec<_> = match random.below(10) {
            // A quorum of the old voters that can elect another leader.
            0..=3 => {
                let followers = voters.iter().copied().filter(|at| *at != leader);
                followers.take(voters.len() / 2 + 1).collect()
            }
            4..=5 => voters.clone(),
            6 => vec![leader],
            7 => joining.map_or_else(|| operation.standbys.clone(), |at| vec![at]),
            _ => nodes.iter().copied().filter(|_| random.happens(50)).collect(),
        };
        if side.is_empty() { vec![*random.pick(&nodes)] } else { side }
    }

    /// Injects what is due at the step that the command has reached, and heals it later.
    pub(super) fn inject(&mut self, operator: &mut ClusterOperator) -> Result<(), Violation> {
        let (Some(operation), Some(injection)) = (&operator.operation, &mut operator.injection) else {
            return Ok(());
        };
        let random = &mut operator.random;
        let logs = self.machines.iter().filter_map(|m| m.log.as_ref());
        let newest = logs.map(|log| log.membership_index).max().unwrap_or(0);
        if newest > *injection.batches.last().unwrap_or(&injection.index) {
            injection.batches.push(newest);
        }
        let [stalls, partitions, crashes] = [injection.stall, injection.partition, injection.crash]
            .map(|step| step.is_some_and(|step| self.has_reached(step, operation, injection)));
        let aim = injection.aim;
        let side = &injection.side;
        if stalls {
            injection.stall = None;
            self.trace.note(format_args!("hard-state writes of hosts {side:?} stall"));
            for at in side {
                self.machines[*at].stall_hard_state(random.around(STALL_DURATION));
            }
        }
        if partitions {
            injection.partition = None;
            injection.crash_ns = self.now_ns + random.around(CRASH_DELAY);
            injection.heal_ns = Some(self.now_ns + random.around(FAULT_DURATION));
            self.trace.note(format_args!("hosts {side:?} are partitioned, for {aim}"));
            self.network.heal_all();
            self.partition(side);
            self.trace.count_fault(FaultKind::AimedPartition);
            if aim.fault == FaultKind::AimedPartition {
                self.trace.count_aim(aim);
            }
        }
        if crashes || injection.crash.is_some() && self.now_ns >= injection.crash_ns {
            injection.crash = None;
            injection.heal_ns = Some(self.now_ns + random.around(FAULT_DURATION));
            if self.crash(side, aim)? && crashes {
                self.trace.count_aim(aim);
            }
        }
        if injection.heal_ns.is_some_and(|at_ns| self.now_ns >= at_ns) {
            if injection.crashes_other_side {
                self.crash(&self.others(side), aim)?;
            }
            self.trace.note("the aimed fault heals");
            self.network.heal_all();
            operator.injection = None;
            operator.since_ns = self.now_ns;
            operator.is_down_after_power_loss = aim.fault == FaultKind::AimedPowerLoss;
        }
        Ok(())
    }

    fn has_reached(&self, step: CommandStep, operation: &Operation, injection: &Injection) -> bool {
        let nodes = self.machines.iter().filter_map(|m| m.node.as_ref());
        let mut statuses = nodes.map(|node| &node.status);
        let batch = |number: usize| injection.batches.get(number).copied();
        match step {
            CommandStep::Requested => true,
            CommandStep::Appended(number) => batch(number).is_some(),
            CommandStep::Replicated(number) => batch(number).is_some_and(|index| {
                let logs = self.machines.iter().filter_map(|m| m.log.as_ref());
                logs.filter(|log| log.membership_index >= index).count() > 1
            }),
            CommandStep::Committed(number) => {
                batch(number).is_some_and(|index| statuses.any(|s| s.commit_index().0 >= index))
            }
            CommandStep::CatchUp => operation.joining.is_some_and(|(at, _)| self.machines[at].node.is_some()),
            CommandStep::Leaderless => statuses.all(|status| status.leading().is_none()),
            CommandStep::Elected => statuses.any(|status| status.leading().is_some_and(|t| t.0 > injection.term)),
        }
    }

    /// Cuts the links between these hosts and the other nodes. Clients reach both sides.
    pub(super) fn partition(&self, side: &[usize]) {
        let [side, other] = [side, &self.others(side)].map(|hosts| {
            let machines = hosts.iter().map(|at| &self.machines[*at]);
            machines.map(|m: &Machine| m.host).collect::<Vec<_>>()
        });
        self.network.partition(&side, &other);
    }

    /// Returns whether a node was running on one of the hosts.
    fn crash(&mut self, hosts: &[usize], aim: Aim) -> Result<bool, Violation> {
        let mut has_fired = false;
        for at in hosts.iter().copied() {
            if self.machines[at].node.is_none() {
                continue;
            }
            self.trace.note(format_args!("node {at} fails: {aim}"));
            match aim.fault {
                FaultKind::AimedPowerLoss => self.cut_power(at)?,
                _ => self.kill(at),
            }
            self.trace.count_fault(aim.fault);
            has_fired = true;
        }
        Ok(has_fired)
    }
}
