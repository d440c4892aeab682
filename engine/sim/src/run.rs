//! One run from its seed.

use crate::aim::Aim;
use crate::diary::Diary;
use crate::rule::{Broken, Rule};
use crate::scenario::{Scenario, Trouble};
use crate::trouble;
use crate::world::World;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The version of the simulator. Raise it with every change after which an old seed gives another run.
pub const VERSION: u32 = 11;

/// Everything on which a run depends.
#[derive(Clone, Debug)]
pub struct Run {
    pub seed: u64,
    /// Simulated time with faults, in milliseconds.
    pub ticks: u64,
    pub scenario: &'static Scenario,
    pub without: Vec<Trouble>,
}

/// The results of a run.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// Two runs with the same digest had the same events.
    pub digest: u64,
    pub simulated_ns: u64,
    pub steps: u64,
    pub starts: u64,
    pub requests: u64,
    pub records: u64,
    /// Messages that clients got and that the auditor found in the log.
    pub messages: u64,
    /// How often the node's state was the same as in the auditor's replay.
    pub states: u64,
    pub commands: u64,
    pub events: u64,
    /// How often each fault took effect. Those that never did have no entry.
    pub fired: BTreeMap<Trouble, u64>,
    /// The same for each step of each cluster command.
    pub aimed: BTreeMap<Aim, u64>,
}

/// Runs a simulation. Afterwards `diary` has the last events, also if a rule was broken.
pub fn simulate(run: &Run, diary: &Diary) -> Result<Summary, Broken> {
    let simulated = catch_unwind(AssertUnwindSafe(|| (run.scenario.simulate)(run, diary)));
    simulated.unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
        Err(Broken::new(
            Rule::NoPanic,
            text.unwrap_or("a panic without words"),
        ))
    })
}

/// A venue with its clients and its operator.
pub(crate) fn simulate_venue(run: &Run, diary: &Diary) -> Result<Summary, Broken> {
    let world = World::new(run.seed, run.scenario, &run.without, diary);
    let mut world = world
        .map_err(|e| Broken::new(Rule::Refusals, format!("the simulator's own memory: {e}")))?;
    world.run(run.ticks * 1_000_000)?;
    trouble::count_disk_faults(&world);
    Ok(summary(&world))
}

fn summary(world: &World) -> Summary {
    Summary {
        digest: world.diary.digest(),
        simulated_ns: world.now_ns,
        steps: world.steps,
        starts: world.starts,
        requests: world.members.iter().map(|member| member.requests).sum(),
        records: world.auditor.records(),
        messages: world.auditor.compared_messages,
        states: world.auditor.compared_states,
        commands: world.operator.answered,
        events: world.diary.event_count(),
        fired: world.diary.fired(),
        aimed: world.diary.aimed(),
    }
}

impl Summary {
    /// Adds the results of another run.
    pub fn add(&mut self, other: &Self) {
        self.digest ^= other.digest;
        self.simulated_ns += other.simulated_ns;
        self.steps += other.steps;
        self.starts += other.starts;
        self.requests += other.requests;
        self.records += other.records;
        self.messages += other.messages;
        self.states += other.states;
        self.commands += other.commands;
        self.events += other.events;
        for (fault, count) in &other.fired {
            *self.fired.entry(*fault).or_default() += count;
        }
        for (aim, count) in &other.aimed {
            *self.aimed.entry(*aim).or_default() += count;
        }
    }
}
