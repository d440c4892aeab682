//! The cluster commands, their steps, and the faults that are aimed at these.
//!
//! A step lasts about a millisecond, so faults at random times almost never hit one.

use crate::plan::fault::FaultKind;
use std::fmt;

/// The faults that are aimed at a step of a command.
pub const AIMED_FAULTS: [FaultKind; 3] = [FaultKind::AimedCrash, FaultKind::AimedPowerLoss, FaultKind::AimedPartition];

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ClusterCommand {
    Add,
    AddStandby,
    Remove,
    RemoveStandby,
    Replace,
    Policy,
    SwitchSite,
    Transfer,
}

/// A moment in a command. The numbers count its membership batches, from 0.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum CommandStep {
    Requested,
    /// One log has the batch.
    Appended(usize),
    /// A second log has it.
    Replicated(usize),
    /// A node has published its commit.
    Committed(usize),
    /// The new node has started.
    CatchUp,
    /// The old leader has stopped its sequencer.
    Leaderless,
    /// A node leads in a later term.
    Elected,
}

/// One fault at one step of one command.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Aim {
    pub command: ClusterCommand,
    pub step: CommandStep,
    pub fault: FaultKind,
}

impl ClusterCommand {
    pub const ALL: [Self; 8] = [
        Self::Add,
        Self::AddStandby,
        Self::Remove,
        Self::RemoveStandby,
        Self::Replace,
        Self::Policy,
        Self::SwitchSite,
        Self::Transfer,
    ];

    /// The command's steps, in their usual order.
    pub fn steps(self) -> Vec<CommandStep> {
        use CommandStep::*;
        let batch = |number| [Appended(number), Replicated(number), Committed(number)];
        let handover = [Leaderless, Elected];
        let parts: &[&[CommandStep]] = match self {
            Self::Add | Self::Replace => &[&batch(0), &[CatchUp], &batch(1), &batch(2)],
            Self::AddStandby => &[&batch(0), &[CatchUp]],
            Self::Remove => &[&batch(0), &batch(1)],
            Self::RemoveStandby | Self::Policy => &[&batch(0)],
            Self::SwitchSite => &[&batch(0), &batch(1), &handover],
            Self::Transfer => &[&handover],
        };
        [Requested].into_iter().chain(parts.concat()).collect()
    }

    /// The step that begins the command's last change of the membership.
    pub fn onset(self) -> CommandStep {
        match self {
            Self::Add | Self::Replace => CommandStep::Appended(1),
            Self::Transfer => CommandStep::Requested,
            _ => CommandStep::Appended(0),
        }
    }
}

impl Aim {
    /// Every combination of command, step and one of `faults`.
    pub fn all(faults: &[FaultKind]) -> Vec<Self> {
        let mut aims = Vec::new();
        for command in ClusterCommand::ALL {
            for step in command.steps() {
                let faults = AIMED_FAULTS.into_iter().filter(|f| faults.contains(f));
                aims.extend(faults.map(|fault| Self { command, step, fault }));
            }
        }
        aims
    }
}

impl fmt::Display for Aim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fault = self.fault.name();
        let command = self.command;
        let step = self.step;
        write!(f, "{fault} at {command:?} {step:?}")
    }
}
