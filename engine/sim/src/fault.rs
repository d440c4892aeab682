//! The kinds of fault that the simulator injects.

use FaultKind::*;
use std::time::Duration;

/// A kind of fault. Each has its own random number stream, so disabling one barely changes the
/// others.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum FaultKind {
    Kill,
    PowerCut,
    Stop,
    Disk,
    SlowDisk,
    LyingDisk,
    DamagedStreams,
    BitRot,
    FullDisk,
    Clock,
    Network,
    Tampering,
    KeyRotation,
    Clients,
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
    Moves,
    Names,
    ClientInterface,
    StaleFile,
    RollCrash,
    RollPowerLoss,
    RollPartition,
    RollOutage,
    RollStateSync,
    DatagramLoss,
    DatagramDuplication,
    DatagramReordering,
    Subscribers,
    DamagedFeed,
    Isolation,
    BrokenLinks,
    FrozenGateway,
    GatewayCrash,
    Handover,
    StalledReaders,
    Departures,
    CancelOnly,
    FrozenLeader,
}

impl FaultKind {
    pub const ALL: &[Self] = &[
        Self::Kill,
        Self::PowerCut,
        Self::Stop,
        Self::Disk,
        Self::SlowDisk,
        Self::LyingDisk,
        Self::DamagedStreams,
        Self::BitRot,
        Self::FullDisk,
        Self::Clock,
        Self::Network,
        Self::Tampering,
        Self::KeyRotation,
        Self::Clients,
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
        Self::Moves,
        Self::Names,
        Self::ClientInterface,
        Self::StaleFile,
        Self::RollCrash,
        Self::RollPowerLoss,
        Self::RollPartition,
        Self::RollOutage,
        Self::RollStateSync,
        Self::DatagramLoss,
        Self::DatagramDuplication,
        Self::DatagramReordering,
        Self::Subscribers,
        Self::DamagedFeed,
        Self::Isolation,
        Self::BrokenLinks,
        Self::FrozenGateway,
        Self::GatewayCrash,
        Self::Handover,
        Self::StalledReaders,
        Self::Departures,
        Self::CancelOnly,
        Self::FrozenLeader,
    ];

    /// The faults that any run with the feed may have, whatever its scenario.
    pub const FEED: &[Self] = &[
        DatagramLoss,
        DatagramDuplication,
        DatagramReordering,
        Subscribers,
        DamagedFeed,
    ];

    /// The faults of every scenario with gateways.
    pub const GATEWAY: &[Self] = &[
        BrokenLinks,
        FrozenGateway,
        GatewayCrash,
        Handover,
        StalledReaders,
        Departures,
        CancelOnly,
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
            Self::BitRot => "bit-rot",
            Self::FullDisk => "full-disk",
            Self::Clock => "clock",
            Self::Network => "network",
            Self::Tampering => "tampering",
            Self::KeyRotation => "key-rotation",
            Self::Clients => "clients",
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
            Self::Moves => "moves",
            Self::Names => "names",
            Self::ClientInterface => "client-interface",
            Self::StaleFile => "stale-file",
            Self::RollCrash => "roll-crash",
            Self::RollPowerLoss => "roll-power-loss",
            Self::RollPartition => "roll-partition",
            Self::RollOutage => "roll-outage",
            Self::RollStateSync => "roll-state-sync",
            Self::DatagramLoss => "datagram-loss",
            Self::DatagramDuplication => "datagram-duplication",
            Self::DatagramReordering => "datagram-reordering",
            Self::Subscribers => "subscribers",
            Self::DamagedFeed => "damaged-feed",
            Self::Isolation => "isolation",
            Self::BrokenLinks => "broken-links",
            Self::FrozenGateway => "frozen-gateway",
            Self::GatewayCrash => "gateway-crash",
            Self::Handover => "handover",
            Self::StalledReaders => "stalled-readers",
            Self::Departures => "departures",
            Self::CancelOnly => "cancel-only",
            Self::FrozenLeader => "frozen-leader",
        }
    }

    pub fn text(self) -> &'static str {
        match self {
            Self::Kill => "the node's process is killed",
            Self::PowerCut => "the host loses power, and any part of what was not synced",
            Self::Stop => "the node is stopped cleanly and started again",
            Self::Disk => "operations fail, are short or torn",
            Self::SlowDisk => "operations stall or hang",
            Self::LyingDisk => "writes to the journal are silently lost, misdirected or corrupted",
            Self::DamagedStreams => "the same with writes to the stream files",
            Self::BitRot => {
                "segments, snapshots and stream files at rest get a flipped bit, or are deleted"
            }
            Self::FullDisk => "the disk fills up for a while",
            Self::Clock => "the wall clock drifts and steps",
            Self::Network => "links delay, trickle, are cut and reset connections",
            Self::Tampering => {
                "bytes between two nodes are altered, repeated, dropped or reordered"
            }
            Self::KeyRotation => "the cluster key is rotated, one node after another",
            Self::Clients => "clients disconnect and reconnect",
            Self::Operator => "halts, kill switches, snapshots, limits, mass cancels",
            Self::Days => "trading days are closed and opened",
            Self::Poison => "a client sends an order that aborts every node that applies it",
            Self::Features => "features are activated, scheduled, migrated and reverted",
            Self::Releases => "nodes are upgraded and downgraded, and leadership is transferred",
            Self::Sites => "site switchovers, and site losses with a forced promotion",
            Self::Transfers => "leadership is transferred under load",
            Self::SlowHardState => {
                "term, vote and membership reach the disk late, or not before a crash"
            }
            Self::Preemption => {
                "the order entry thread is suspended while its node loses and regains leadership"
            }
            Self::AimedCrash => "processes are killed at a step of a cluster command",
            Self::AimedPowerLoss => "hosts lose power at a step of a cluster command",
            Self::AimedPartition => "the network is partitioned at a step of a cluster command",
            Self::Moves => {
                "a node moves to another address or host name; only its own file and DNS change"
            }
            Self::Names => "the name server of a host fails for a while",
            Self::ClientInterface => {
                "the leader's interface for clients loses its carrier for a while"
            }
            Self::StaleFile => "nodes restart with another definition in their file, or with none",
            Self::RollCrash => "processes are killed at a step of a day roll",
            Self::RollPowerLoss => "hosts lose power at a step of a day roll",
            Self::RollPartition => {
                "the leader is partitioned from its peers at a step of a day roll"
            }
            Self::RollOutage => {
                "all nodes are killed at a step of a day roll, and stay down for days"
            }
            Self::DatagramLoss => {
                "multicast datagrams, retransmissions and their requests are lost"
            }
            Self::DatagramDuplication => "they arrive twice",
            Self::DatagramReordering => "they overtake each other",
            Self::Subscribers => {
                "subscribers of the feed restart, join late, and lose their path to a node"
            }
            Self::DamagedFeed => "files of the feed store are silently corrupted or deleted",
            Self::Isolation => {
                "a node is cut off from its peers for seconds, but not from subscribers"
            }
            Self::BrokenLinks => {
                "connections between a gateway and a node are reset, black-holed, cut or slow"
            }
            Self::FrozenGateway => {
                "a gateway's process is suspended, while its clients send or move to another"
            }
            Self::GatewayCrash => "a gateway's process is killed, or its host loses power",
            Self::Handover => {
                "a gateway passes its sockets and state to a new process, or fails to"
            }
            Self::StalledReaders => "a gateway's client stops reading, and continues to send",
            Self::Departures => {
                "a gateway's client leaves or is disconnected by the operator, mostly during an outage"
            }
            Self::CancelOnly => "the operator starts a cancel-only window",
            Self::FrozenLeader => "the leader's process is suspended",
            Self::RollStateSync => {
                "a spare host copies the leader's state from a step of a day roll on"
            }
        }
    }

    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.name() == name)
    }

    /// Whether this build can inject the fault. Poison records exist only with debug assertions, and the simulator must
    /// survive the panic that they cause.
    pub fn is_available(self) -> bool {
        self != Self::Poison || cfg!(all(debug_assertions, panic = "unwind"))
    }

    /// Whether operations of the disk may fail or lose data.
    pub fn is_disk_fault(self) -> bool {
        matches!(
            self,
            Disk | SlowDisk | LyingDisk | DamagedStreams | FullDisk
        )
    }

    /// The mean time between two occurrences; `None` if the disk's fault plan, a start, a roll or a cluster command
    /// triggers it.
    pub fn interval(self) -> Option<Duration> {
        let seconds = match self {
            Self::Kill => 9,
            Self::PowerCut => 11,
            Self::Stop => 31,
            Self::BitRot => 1,
            Self::FullDisk => 37,
            Self::Clock => 7,
            Self::Network => 3,
            Self::Tampering => 2,
            Self::KeyRotation => 1,
            Self::Clients => 4,
            Self::Operator => 1,
            Self::Days => 23,
            Self::Poison => 13,
            Self::Features => 2,
            Self::Releases => 8,
            Self::Sites => 5,
            Self::Transfers => 4,
            Self::SlowHardState => 3,
            Self::Preemption => 9,
            Self::Moves => 9,
            Self::Names => 5,
            Self::ClientInterface => 12,
            Self::DatagramLoss => 3,
            Self::DatagramDuplication | Self::DatagramReordering => 5,
            Self::Subscribers => 2,
            Self::DamagedFeed => 11,
            Self::Isolation => 15,
            Self::BrokenLinks => 4,
            Self::FrozenGateway => 9,
            Self::GatewayCrash => 25,
            Self::Handover => 2,
            Self::StalledReaders => 8,
            Self::Departures => 6,
            Self::CancelOnly => 13,
            Self::FrozenLeader => 17,
            Self::AimedCrash | Self::AimedPowerLoss | Self::AimedPartition => return None,
            Self::StaleFile | Self::RollOutage | Self::RollStateSync => return None,
            Self::RollCrash | Self::RollPowerLoss | Self::RollPartition => return None,
            Self::Disk | Self::SlowDisk | Self::LyingDisk | Self::DamagedStreams => return None,
        };
        Some(Duration::from_secs(seconds))
    }
}
