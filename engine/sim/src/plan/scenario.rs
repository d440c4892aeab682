//! Scenarios: named sets of faults.

use crate::plan::fault::FaultKind;
use crate::random::Random;
use lockstep_config::AcknowledgementPolicy;
use std::time::Duration;

/// A named set of faults.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    pub name: &'static str,
    pub about: &'static str,
    /// Each of these faults must fire in a batch of several seeds.
    pub faults: &'static [FaultKind],
    /// The faults that the scenario exists for. They must fire even if only one seed is requested.
    pub essential: &'static [FaultKind],
    /// Whether each seed enables a random subset of the faults (swarm testing). Faults that always
    /// occur together can mask a bug.
    pub is_mixed: bool,
    pub policy: AcknowledgementPolicy,
    /// Replaces [`FaultKind::interval`] for kills.
    pub kill_interval: Option<Duration>,
    /// The number of hosts. Several form a cluster.
    pub nodes: u8,
    /// How many of the hosts have no node at first. They join later: with `Sites`, as standbys at
    /// another site.
    pub standbys: u8,
    /// Simulates bare journals, without a venue.
    pub is_journals_only: bool,
    /// If above 0, the venue never closes, and a run lasts at least this many days.
    pub days_min: u32,
    /// The nodes publish the feed if the seed is a multiple of this; `None` = never.
    pub feed_every: Option<u64>,
    /// Whether most clients trade through two gateways. Each seed then has a random subset of [`FaultKind::GATEWAY`]
    /// too.
    pub has_gateways: bool,
    /// Whether half of the clients are broker sessions.
    pub has_brokers: bool,
}

const PLAIN: Scenario = Scenario {
    name: "",
    about: "",
    faults: &[],
    essential: &[],
    is_mixed: false,
    policy: AcknowledgementPolicy::Durable,
    kill_interval: None,
    nodes: 1,
    standbys: 0,
    is_journals_only: false,
    days_min: 0,
    feed_every: Some(4),
    has_gateways: false,
    has_brokers: false,
};

use FaultKind::*;

const LOSS: Scenario =
    Scenario { essential: &[Outage], kill_interval: Some(Duration::from_secs(20)), feed_every: None, ..PLAIN };

const POWER: Scenario = Scenario { essential: &[PowerFailure, TornWrite], ..LOSS };

const NODE_FAULTS: &[FaultKind] = &[
    Kill,
    PowerCut,
    Stop,
    Disk,
    SlowDisk,
    DamagedStreams,
    FullDisk,
    Clock,
    Network,
    Clients,
    Operator,
    Days,
    StaleFile,
];

const CLUSTER_FAULTS: &[FaultKind] = &[
    Kill,
    PowerCut,
    Stop,
    Disk,
    SlowDisk,
    DamagedStreams,
    FullDisk,
    Clock,
    Network,
    Tampering,
    KeyRotation,
    Clients,
    Operator,
    Days,
    Transfers,
    SlowHardState,
    Preemption,
    StaleFile,
];

pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "mixed",
        about: "a random subset of the single-node faults, without silent corruption",
        faults: NODE_FAULTS,
        is_mixed: true,
        ..PLAIN
    },
    Scenario {
        name: "crashes",
        about: "kills, power cuts and clean stops, on a disk that is slow and tears writes",
        faults: &[Kill, PowerCut, Stop, Disk, SlowDisk],
        essential: &[Kill, PowerCut],
        ..PLAIN
    },
    Scenario {
        name: "absences",
        about: "kills while clients are away for longer, damaged stream files, and an operator",
        faults: &[Kill, DamagedStreams, Clients, Operator],
        essential: &[Kill, Clients],
        kill_interval: Some(Duration::from_secs(5)),
        ..PLAIN
    },
    Scenario {
        name: "lying-disk",
        about: "silent corruption of journal writes, and kills",
        faults: &[Kill, LyingDisk],
        essential: &[LyingDisk],
        ..PLAIN
    },
    Scenario {
        name: "local",
        about: "the policy `local`, with process crashes but no power loss",
        faults: &[Kill, Stop, Disk, SlowDisk, Network, Clients, Operator],
        is_mixed: true,
        policy: AcknowledgementPolicy::Local,
        ..PLAIN
    },
    Scenario {
        name: "local-power",
        about: "power cuts lose acknowledged orders under the policy `local`; clients must never see a fork",
        faults: &[Kill, PowerCut, Stop, SlowDisk, Clients, Operator, Days],
        essential: &[PowerCut],
        policy: AcknowledgementPolicy::Local,
        ..PLAIN
    },
    Scenario {
        name: "steady",
        about: "trading and a kill each 100 s: measures the simulator's speed",
        faults: &[Kill],
        kill_interval: Some(Duration::from_secs(100)),
        feed_every: None,
        ..PLAIN
    },
    Scenario {
        name: "cluster",
        about: "three nodes, with crashes, partitions and failovers",
        faults: CLUSTER_FAULTS,
        is_mixed: true,
        nodes: 3,
        ..PLAIN
    },
    Scenario {
        name: "cluster-five",
        about: "the same with five nodes",
        faults: CLUSTER_FAULTS,
        is_mixed: true,
        nodes: 5,
        ..PLAIN
    },
    Scenario {
        name: "bit-rot",
        about: "files of three nodes rot and disappear, while nodes crash and links fail; all must be restored",
        faults: &[BitRot, Kill, PowerCut, Stop, Network, Clients, Days],
        essential: &[BitRot],
        nodes: 3,
        ..PLAIN
    },
    Scenario {
        name: "power-alone",
        about: "a single node loses power under load, on an honest disk; it must trade again without an operator or a loss",
        faults: &[PowerFailure, TornWrite, Kill, Clients],
        ..POWER
    },
    Scenario {
        name: "power-cluster",
        about: "the same with three nodes",
        faults: &[PowerFailure, TornWrite, Kill, Clients, Transfers],
        nodes: 3,
        ..POWER
    },
    Scenario {
        name: "power-quorum",
        about: "the same, but only two of the three return",
        faults: &[PowerFailure, DeadHost, TornWrite, Kill, Clients, Transfers],
        nodes: 3,
        ..POWER
    },
    Scenario {
        name: "blackout",
        about: "three nodes lose power at once and are damaged; with one intact copy of each batch they need no operator",
        faults: &[Blackout, Kill, Stop, Network, Clients, Transfers],
        essential: &[Blackout],
        kill_interval: Some(Duration::from_secs(20)),
        nodes: 3,
        ..PLAIN
    },
    Scenario {
        name: "loss-cluster",
        about: "three voters, in odd seeds with a standby, lose power and their last writes; no proven loss may be silent",
        faults: &[Outage, Unreadable, DroppedWrites, GarbledTail, EmptiedSegment, OldImage, LateBoot, Kill, Clients],
        nodes: 4,
        standbys: 1,
        ..LOSS
    },
    Scenario {
        name: "loss-sole",
        about: "the same with a sole voter and up to two standbys",
        faults: &[Outage, Unreadable, DroppedWrites, GarbledTail, EmptiedSegment, LateBoot, Kill, Clients],
        nodes: 3,
        standbys: 2,
        ..LOSS
    },
    Scenario {
        name: "loss-alone",
        about: "the same with a single node",
        faults: &[Outage, Unreadable, DroppedWrites, GarbledTail, EmptiedSegment, Kill, Clients],
        ..LOSS
    },
    Scenario {
        name: "poison",
        about: "poison records abort every node of a cluster, and an operator skips them",
        faults: &[Kill, PowerCut, Stop, Clients, Operator, Poison],
        essential: &[Poison],
        nodes: 3,
        ..PLAIN
    },
    Scenario {
        name: "upgrades",
        about: "three nodes of different releases, while features are activated and reverted, and nodes crash",
        faults: &[Kill, Stop, Network, Features, Releases],
        essential: &[Features, Releases],
        nodes: 3,
        ..PLAIN
    },
    Scenario {
        name: "sites",
        about: "three nodes and two standbys: switchover or forced promotion, then the old nodes rejoin",
        faults: &[Kill, PowerCut, Stop, Clients, Operator, Sites, SlowHardState, StaleFile],
        essential: &[Sites],
        nodes: 5,
        standbys: 2,
        ..PLAIN
    },
    Scenario {
        name: "membership",
        about: "one cluster command after another on five hosts, with crashes, power losses and partitions aimed at their steps",
        faults: &[Kill, SlowHardState, AimedCrash, AimedPowerLoss, AimedPartition],
        essential: &[SlowHardState, AimedPartition],
        kill_interval: Some(Duration::from_secs(20)),
        nodes: 5,
        standbys: 2,
        ..PLAIN
    },
    Scenario {
        name: "addresses",
        about: "three nodes move and change their names, while name servers and interfaces for clients fail",
        faults: &[Kill, PowerCut, Moves, Names, ClientInterface],
        essential: &[Moves, ClientInterface],
        kill_interval: Some(Duration::from_secs(20)),
        nodes: 3,
        ..PLAIN
    },
    Scenario {
        name: "poison-sites",
        about: "poison records during a switchover or a site loss",
        faults: &[Kill, PowerCut, Stop, Clients, Operator, Poison, Sites],
        essential: &[Poison, Sites],
        nodes: 5,
        standbys: 2,
        ..PLAIN
    },
    Scenario {
        name: "poison-alone",
        about: "poison records on a single node",
        faults: &[Kill, PowerCut, Stop, Clients, Operator, Poison],
        essential: &[Poison],
        ..PLAIN
    },
    Scenario {
        name: "thirty-days",
        about: "a node that never closes, without faults: each client keeps one connection, and disk use is flat",
        days_min: 30,
        ..PLAIN
    },
    Scenario {
        name: "rolls",
        about: "three nodes that never close, with failovers, outages and state syncs aimed at the day roll",
        faults: &[Kill, Clients, RollCrash, RollPowerLoss, RollPartition, RollOutage, RollStateSync],
        essential: &[RollCrash, RollPartition],
        kill_interval: Some(Duration::from_secs(20)),
        nodes: 3,
        days_min: 1,
        ..PLAIN
    },
    Scenario {
        name: "rules",
        about: "three nodes that never close swap order rules during crashes and state syncs",
        faults: &[Kill, PowerCut, Rules, RuleCrash, RuleStateSync],
        essential: &[Rules, RuleCrash, RuleStateSync],
        kill_interval: Some(Duration::from_secs(20)),
        nodes: 3,
        days_min: 1,
        ..PLAIN
    },
    Scenario {
        name: "brokers",
        about: "like funds, with two broker sessions that trade for three firms",
        faults: &[Kill, PowerCut, Clients, Operator, Days, Funds],
        essential: &[Funds],
        kill_interval: Some(Duration::from_secs(20)),
        nodes: 3,
        feed_every: Some(2),
        has_brokers: true,
        ..PLAIN
    },
    Scenario {
        name: "funds",
        about: "three nodes with a funded instrument, whose operator repeats deposits and withdrawals across failovers",
        faults: &[Kill, PowerCut, Clients, Operator, Days, Funds],
        essential: &[Funds],
        kill_interval: Some(Duration::from_secs(20)),
        nodes: 3,
        ..PLAIN
    },
    Scenario {
        name: "feed",
        about: "three nodes publish market data and drop copy, with a random subset of the faults of nodes, disks, links and datagrams",
        faults: &[
            Kill,
            PowerCut,
            Stop,
            Disk,
            SlowDisk,
            FullDisk,
            Clock,
            Network,
            Clients,
            Operator,
            Days,
            Transfers,
            DatagramLoss,
            DatagramDuplication,
            DatagramReordering,
            Subscribers,
            DamagedFeed,
            Isolation,
        ],
        is_mixed: true,
        nodes: 3,
        feed_every: Some(1),
        ..PLAIN
    },
    Scenario {
        name: "feed-sites",
        about: "subscribers follow two sites through switchovers and forced promotions that lose published messages",
        faults: &[
            Kill,
            PowerCut,
            Clients,
            Operator,
            Sites,
            DatagramLoss,
            DatagramDuplication,
            DatagramReordering,
            Subscribers,
        ],
        essential: &[Sites, DatagramLoss],
        nodes: 5,
        standbys: 2,
        feed_every: Some(1),
        ..PLAIN
    },
    Scenario {
        name: "gateways",
        about: "clients without recovery logic trade through two gateways, with the faults of `cluster` and those of gateways",
        faults: CLUSTER_FAULTS,
        is_mixed: true,
        nodes: 3,
        has_gateways: true,
        ..PLAIN
    },
    Scenario {
        name: "gateways-alone",
        about: "the same with a single node, and the faults of `mixed`",
        faults: NODE_FAULTS,
        is_mixed: true,
        has_gateways: true,
        ..PLAIN
    },
    Scenario {
        name: "gateways-sites",
        about: "the same with two sites: a switchover keeps the connections, and a forced promotion ends them",
        faults: &[Kill, PowerCut, Stop, Clients, Operator, Sites],
        essential: &[Sites],
        nodes: 5,
        standbys: 2,
        has_gateways: true,
        ..PLAIN
    },
    Scenario {
        name: "gateways-poison",
        about: "the same with three nodes and poison records, whose skip ends the connections",
        faults: &[Kill, Operator, Poison],
        essential: &[Poison],
        nodes: 3,
        has_gateways: true,
        ..PLAIN
    },
    Scenario {
        name: "gateways-rolls",
        about: "the same with three nodes that never close, and failovers and outages aimed at the day roll",
        faults: &[Kill, RollCrash, RollPowerLoss, RollPartition, RollOutage],
        essential: &[RollCrash],
        kill_interval: Some(Duration::from_secs(20)),
        nodes: 3,
        days_min: 1,
        has_gateways: true,
        ..PLAIN
    },
    Scenario {
        name: "journals",
        about: "three journals without a venue: log tails are truncated and replaced, and replicas crash at any moment",
        faults: &[Kill, PowerCut, Stop],
        is_mixed: true,
        is_journals_only: true,
        ..PLAIN
    },
];

impl Scenario {
    /// The faults of one run.
    pub fn choose(&self, seed: u64, without: &[FaultKind]) -> Vec<FaultKind> {
        let is_enabled = |kind: &FaultKind| {
            let is_drawn = Random::new(seed, kind.name()).happens(50);
            (!self.is_mixed || is_drawn) && !without.contains(kind)
        };
        self.faults.iter().copied().filter(is_enabled).collect()
    }

    /// The numbers of voters and of spare hosts in one run. With outages, the seed decides how many standbys there are.
    pub fn hosts(&self, seed: u64) -> (u8, u8) {
        let voters = self.nodes - self.standbys;
        let spares =
            if self.faults.contains(&Outage) { (seed % (u64::from(self.standbys) + 1)) as u8 } else { self.standbys };
        (voters, spares)
    }

    pub fn has_feed(&self, seed: u64) -> bool {
        self.feed_every.is_some_and(|every| seed.is_multiple_of(every))
    }

    /// The further faults of a run with the feed: a random subset of those that the scenario does not list.
    pub fn choose_for_feed(&self, seed: u64, without: &[FaultKind]) -> Vec<FaultKind> {
        let is_enabled = |kind: &FaultKind| {
            let is_drawn = self.has_feed(seed) && Random::new(seed, kind.name()).happens(50);
            is_drawn && !self.faults.contains(kind) && !without.contains(kind)
        };
        FaultKind::FEED.iter().copied().filter(is_enabled).collect()
    }

    /// The faults of gateways that a run may have.
    pub fn gateway_faults(&self) -> impl Iterator<Item = FaultKind> {
        // The checks of two sites assume that a running node responds.
        let frozen = (self.standbys == 0).then_some(FrozenLeader);
        let all = FaultKind::GATEWAY.iter().copied().chain(frozen);
        all.filter(|_| self.has_gateways)
    }

    /// The further faults of a run with gateways.
    pub fn choose_for_gateways(&self, seed: u64, without: &[FaultKind]) -> Vec<FaultKind> {
        let is_enabled = |kind: &FaultKind| Random::new(seed, kind.name()).happens(60) && !without.contains(kind);
        self.gateway_faults().filter(is_enabled).collect()
    }

    pub fn named(name: &str) -> Option<&'static Self> {
        SCENARIOS.iter().find(|scenario| scenario.name == name)
    }
}
