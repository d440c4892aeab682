//! The inputs and the results of one run.

use crate::plan::aim::Aim;
use crate::plan::fault::FaultKind;
use crate::plan::scenario::Scenario;
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use thiserror::Error;

/// The version of the simulator. Raise it with every change after which an old seed gives a
/// different run.
pub const VERSION: u32 = 28;

/// Everything on which a run depends.
#[derive(Clone, Debug)]
pub struct Run {
    pub seed: u64,
    /// Simulated time with faults, in milliseconds.
    pub ticks: u64,
    pub scenario: &'static Scenario,
    pub without: Vec<FaultKind>,
}

impl Run {
    /// The arguments of `lockstep-dev sim` that repeat this run.
    pub fn arguments(&self) -> Vec<String> {
        let mut arguments = vec![
            "--seed".to_owned(),
            Seed(self.seed).to_string(),
            "--scenario".to_owned(),
            self.scenario.name.to_owned(),
            "--duration".to_owned(),
            format!("{}ms", self.ticks),
        ];
        for kind in &self.without {
            arguments.extend(["--disable".to_owned(), kind.name().to_owned()]);
        }
        arguments
    }

    /// The command that reproduces this run.
    pub fn command(&self) -> String {
        format!("lockstep-dev sim {}", self.arguments().join(" "))
    }
}

/// A seed. Its text form also names the version of the simulator.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Seed(pub u64);

impl fmt::Display for Seed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{VERSION}:{}", self.0)
    }
}

/// Why a text is not a seed of this simulator.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum SeedError {
    #[error("give a number, or VERSION:NUMBER")]
    NotANumber,
    #[error(
        "this seed belongs to simulator version {version}, but this is version {VERSION}: the same number gives \
         another run here. Use the build that printed it"
    )]
    OtherVersion { version: String },
}

impl FromStr for Seed {
    type Err = SeedError;

    fn from_str(text: &str) -> Result<Self, SeedError> {
        let number = |text: &str| text.parse().map_err(|_| SeedError::NotANumber);
        let Some((version, seed)) = text.split_once(':') else {
            return number(text).map(Self);
        };
        if number(version)? != u64::from(VERSION) {
            return Err(SeedError::OtherVersion { version: version.to_owned() });
        }
        number(seed).map(Self)
    }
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
    /// Messages that clients received and that the auditor found in the log.
    pub messages: u64,
    /// Feed messages that nodes multicast or subscribers received, all compared with the log.
    pub feed_messages: u64,
    /// How often the node's state was the same as in the auditor's replay.
    pub states: u64,
    pub commands: u64,
    /// Retried commands that got the result of an earlier attempt.
    pub deduplicated: u64,
    /// Trades between two customers of one broker session.
    pub broker_trades: u64,
    /// Raises of the capacities that took effect, and those that were refused because a node lacks the memory.
    pub raised: u64,
    pub raises_refused: u64,
    /// Connections that gateways resumed, and requests that they marked as stale, according to the logs.
    pub resumes: u64,
    pub stale_requests: u64,
    /// How often a connection through a gateway continued after a day roll at which it had a link, or had none.
    pub rolls_with_link: u64,
    pub rolls_in_outage: u64,
    pub events: u64,
    /// How often each fault took effect. Those that never did have no entry.
    pub fired: BTreeMap<FaultKind, u64>,
    /// How often a fault took effect at each step of each cluster command.
    pub aimed: BTreeMap<Aim, u64>,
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
        self.feed_messages += other.feed_messages;
        self.states += other.states;
        self.commands += other.commands;
        self.deduplicated += other.deduplicated;
        self.broker_trades += other.broker_trades;
        self.raised += other.raised;
        self.raises_refused += other.raises_refused;
        self.resumes += other.resumes;
        self.stale_requests += other.stale_requests;
        self.rolls_with_link += other.rolls_with_link;
        self.rolls_in_outage += other.rolls_in_outage;
        self.events += other.events;
        for (fault, count) in &other.fired {
            *self.fired.entry(*fault).or_default() += count;
        }
        for (aim, count) in &other.aimed {
            *self.aimed.entry(*aim).or_default() += count;
        }
    }
}
