//! The kinds of trouble in a run, and named sets of them.

use crate::diary::Diary;
use crate::rule::Broken;
use crate::run::{Run, Summary, simulate_venue};
use lockstep_api::config::AcknowledgePolicy;
use std::time::Duration;

/// A kind of trouble. Each has its own random numbers, so leaving one out changes the others little.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Trouble {
    Kill,
    PowerCut,
    Stop,
    Disk,
    SlowDisk,
    LyingDisk,
    DamagedStreams,
    FullDisk,
    Clock,
    Network,
    Members,
    Operator,
    Days,
    Poison,
    Features,
    Releases,
    Sites,
    Transfers,
    SlowHardState,
    Preemption,
    AimedCrash,
    AimedPowerLoss,
    AimedPartition,
}

impl Trouble {
    pub const ALL: &[Self] = &[
        Self::Kill,
        Self::PowerCut,
        Self::Stop,
        Self::Disk,
        Self::SlowDisk,
        Self::LyingDisk,
        Self::DamagedStreams,
        Self::FullDisk,
        Self::Clock,
        Self::Network,
        Self::Members,
        Self::Operator,
        Self::Days,
        Self::Poison,
        Self::Features,
        Self::Releases,
        Self::Sites,
        Self::Transfers,
        Self::SlowHardState,
        Self::Preemption,
        Self::AimedCrash,
        Self::AimedPowerLoss,
        Self::AimedPartition,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::PowerCut => "power-cut",
            Self::Stop => "stop",
            Self::Disk => "disk",
            Self::SlowDisk => "slow-disk",
            Self::LyingDisk => "lying-disk",
            Self::DamagedStreams => "damaged-streams",
            Self::FullDisk => "full-disk",
            Self::Clock => "clock",
            Self::Network => "network",
            Self::Members => "members",
            Self::Operator => "operator",
            Self::Days => "days",
            Self::Poison => "poison",
            Self::Features => "features",
            Self::Releases => "releases",
            Self::Sites => "sites",
            Self::Transfers => "transfers",
            Self::SlowHardState => "slow-hard-state",
            Self::Preemption => "preemption",
            Self::AimedCrash => "aimed-crash",
            Self::AimedPowerLoss => "aimed-power-loss",
            Self::AimedPartition => "aimed-partition",
        }
    }

    pub fn text(self) -> &'static str {
        match self {
            Self::Kill => "the node's process is killed",
            Self::PowerCut => "the host loses power, and any part of what was not synced",
            Self::Stop => "the node is stopped cleanly and started again",
            Self::Disk => "operations fail, are short or torn",
            Self::SlowDisk => "operations stall or hang",
            Self::LyingDisk => {
                "writes to the journal are lost, misdirected or flipped, and said to be done"
            }
            Self::DamagedStreams => "the same with writes to the stream files",
            Self::FullDisk => "the disk fills up for a while",
            Self::Clock => "the wall clock drifts and leaps",
            Self::Network => "links delay, trickle, are cut and reset connections",
            Self::Members => "clients vanish and come back",
            Self::Operator => "halts, kills of sessions, snapshots, limits, mass cancels",
            Self::Days => "trading days are closed and opened",
            Self::Poison => "a client sends an order that aborts every node which applies it",
            Self::Features => "rules of matching are activated, planned, migrated and taken back",
            Self::Releases => "nodes get older and newer programs, and leaders hand over",
            Self::Sites => "the group moves to its other site, or loses one and goes on without it",
            Self::Transfers => "leaders hand over while clients send much",
            Self::SlowHardState => {
                "term, vote and membership reach the disk late, or not before a crash"
            }
            Self::Preemption => {
                "a gateway's thread is suspended while its node loses and regains leadership"
            }
            Self::AimedCrash => "processes are killed at a step of a cluster command",
            Self::AimedPowerLoss => "hosts lose power at a step of a cluster command",
            Self::AimedPartition => "the network is partitioned at a step of a cluster command",
        }
    }

    pub fn named(name: &str) -> Option<Self> {
        Self::ALL
            .iter()
            .copied()
            .find(|trouble| trouble.name() == name)
    }

    /// Whether this build can inject the fault. Poison records exist only with debug assertions, and the simulator must
    /// survive the panic that they cause.
    pub fn is_available(self) -> bool {
        self != Self::Poison || cfg!(all(debug_assertions, panic = "unwind"))
    }

    /// Whether operations of the disk may fail or lose data.
    pub fn is_of_disk(self) -> bool {
        matches!(
            self,
            Disk | SlowDisk | LyingDisk | DamagedStreams | FullDisk
        )
    }

    /// The average time between two occurrences; `None` if the plan of the disk or a cluster command decides.
    pub fn interval(self) -> Option<Duration> {
        let seconds = match self {
            Self::Kill => 9,
            Self::PowerCut => 11,
            Self::Stop => 31,
            Self::FullDisk => 37,
            Self::Clock => 7,
            Self::Network => 3,
            Self::Members => 4,
            Self::Operator => 1,
            Self::Days => 23,
            Self::Poison => 13,
            Self::Features => 2,
            Self::Releases => 8,
            Self::Sites => 5,
            Self::Transfers => 4,
            Self::SlowHardState => 3,
            Self::Preemption => 9,
            Self::AimedCrash | Self::AimedPowerLoss | Self::AimedPartition => return None,
            Self::Disk | Self::SlowDisk | Self::LyingDisk | Self::DamagedStreams => return None,
        };
        Some(Duration::from_secs(seconds))
    }
}

/// A named set of troubles.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    pub name: &'static str,
    pub about: &'static str,
    /// Each of these faults must fire in a batch of several seeds.
    pub troubles: &'static [Trouble],
    /// The faults that the scenario exists for. They must fire even if only one seed is asked for.
    pub essential: &'static [Trouble],
    /// Whether each seed leaves out some of the troubles. If all always occurred together, they could hide faults which
    /// only one of them shows.
    pub is_mixed: bool,
    pub policy: AcknowledgePolicy,
    /// Replaces [`Trouble::interval`] for kills.
    pub kill_interval: Option<Duration>,
    /// The number of hosts. Several are a group.
    pub nodes: u8,
    /// So many of them have no node at first. They join later: with `Sites`, as standbys of another site.
    pub standbys: u8,
    /// The function that runs the scenario.
    pub simulate: fn(&Run, &Diary) -> Result<Summary, Broken>,
}

const PLAIN: Scenario = Scenario {
    name: "",
    about: "",
    troubles: &[],
    essential: &[],
    is_mixed: false,
    policy: AcknowledgePolicy::Durable,
    kill_interval: None,
    nodes: 1,
    standbys: 0,
    simulate: simulate_venue,
};

use Trouble::*;

const GROUP_TROUBLES: &[Trouble] = &[
    Kill,
    PowerCut,
    Stop,
    Disk,
    SlowDisk,
    DamagedStreams,
    FullDisk,
    Clock,
    Network,
    Members,
    Operator,
    Days,
    Transfers,
    SlowHardState,
    Preemption,
];

pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "mixed",
        about: "some of all troubles but a lying disk, others for each seed",
        troubles: &[
            Kill,
            PowerCut,
            Stop,
            Disk,
            SlowDisk,
            DamagedStreams,
            FullDisk,
            Clock,
            Network,
            Members,
            Operator,
            Days,
        ],
        is_mixed: true,
        ..PLAIN
    },
    Scenario {
        name: "crashes",
        about: "kills, power cuts and clean stops, on a disk that is slow and tears writes",
        troubles: &[Kill, PowerCut, Stop, Disk, SlowDisk],
        essential: &[Kill, PowerCut],
        ..PLAIN
    },
    Scenario {
        name: "absences",
        about: "kills while clients are away for longer, damaged stream files, and an operator",
        troubles: &[Kill, DamagedStreams, Members, Operator],
        essential: &[Kill, Members],
        kill_interval: Some(Duration::from_secs(5)),
        ..PLAIN
    },
    Scenario {
        name: "lying-disk",
        about: "a disk that says it has written what it has not, and kills",
        troubles: &[Kill, LyingDisk],
        essential: &[LyingDisk],
        ..PLAIN
    },
    Scenario {
        name: "local",
        about: "answers leave before the disk has the batch; the process is killed, the host is not",
        troubles: &[Kill, Stop, Disk, SlowDisk, Network, Members, Operator],
        is_mixed: true,
        policy: AcknowledgePolicy::Local,
        ..PLAIN
    },
    Scenario {
        name: "local-power",
        about: "power cuts take acknowledged orders under the policy `local`; clients must never see a fork",
        troubles: &[Kill, PowerCut, Stop, SlowDisk, Members, Operator, Days],
        essential: &[PowerCut],
        policy: AcknowledgePolicy::Local,
        ..PLAIN
    },
    Scenario {
        name: "steady",
        about: "trading and a kill each 100 s: measures how quick the simulator is",
        troubles: &[Kill],
        kill_interval: Some(Duration::from_secs(100)),
        ..PLAIN
    },
    Scenario {
        name: "cluster",
        about: "a group of three nodes, which die and lose their links; another node then leads",
        troubles: GROUP_TROUBLES,
        is_mixed: true,
        nodes: 3,
        ..PLAIN
    },
    Scenario {
        name: "cluster-five",
        about: "the same with five nodes",
        troubles: GROUP_TROUBLES,
        is_mixed: true,
        nodes: 5,
        ..PLAIN
    },
    Scenario {
        name: "poison",
        about: "orders that abort every node of a group; an operator takes them out of the log",
        troubles: &[Kill, PowerCut, Stop, Members, Operator, Poison],
        essential: &[Poison],
        nodes: 3,
        ..PLAIN
    },
    Scenario {
        name: "upgrades",
        about: "three nodes of different releases, while features are activated and taken back, and nodes die",
        troubles: &[Kill, Stop, Network, Features, Releases],
        essential: &[Features, Releases],
        nodes: 3,
        ..PLAIN
    },
    Scenario {
        name: "sites",
        about: "three nodes and two standbys: the group moves to the other site, or loses one, and the old nodes come back",
        troubles: &[
            Kill,
            PowerCut,
            Stop,
            Members,
            Operator,
            Sites,
            SlowHardState,
        ],
        essential: &[Sites],
        nodes: 5,
        standbys: 2,
        ..PLAIN
    },
    Scenario {
        name: "membership",
        about: "one cluster command after another on five hosts, with crashes, power losses and partitions aimed at their steps",
        troubles: &[
            Kill,
            SlowHardState,
            AimedCrash,
            AimedPowerLoss,
            AimedPartition,
        ],
        essential: &[SlowHardState, AimedPartition],
        kill_interval: Some(Duration::from_secs(20)),
        nodes: 5,
        standbys: 2,
        ..PLAIN
    },
    Scenario {
        name: "poison-sites",
        about: "orders that abort every node, while the group moves to its standbys or loses a site",
        troubles: &[Kill, PowerCut, Stop, Members, Operator, Poison, Sites],
        essential: &[Poison, Sites],
        nodes: 5,
        standbys: 2,
        ..PLAIN
    },
    Scenario {
        name: "poison-alone",
        about: "orders that abort a node which runs alone",
        troubles: &[Kill, PowerCut, Stop, Members, Operator, Poison],
        essential: &[Poison],
        ..PLAIN
    },
    Scenario {
        name: "journals",
        about: "three journals without a venue: ends of the log are dropped and replaced, members die at any moment",
        troubles: &[Kill, PowerCut, Stop],
        is_mixed: true,
        simulate: crate::journals::simulate,
        ..PLAIN
    },
];

impl Scenario {
    pub fn named(name: &str) -> Option<&'static Self> {
        SCENARIOS.iter().find(|scenario| scenario.name == name)
    }
}
