//! Every metric of a node or gateway: its id, name, type, unit, labels and description.
//!
//! Names follow Prometheus: the base unit comes last, and `_total` marks a count that only grows. An id never changes,
//! and that of a removed metric (81) is never used again. Label values are fixed here, or are node ids or names of
//! order rules, so no client can add a series.

use lockstep_core::REGISTRY;
use lockstep_core::inspect::Obstacle;
use lockstep_record::event::RejectReason;

/// Values of the label `role`.
pub const ROLES: &[&str] = &["leader", "candidate", "follower", "learner", "standby", "recovering", "fenced"];
/// Values of the label `stage`.
pub const STAGES: &[&str] = &["sequence", "commit", "apply", "send", "total"];
/// Values of the label `queue`.
pub const QUEUES: &[&str] = &["ingress", "log_buffer", "egress"];
/// Values of the label `capacity`: the keys of `[capacity]` without `_max`.
pub const CAPACITIES: &[&str] = &[
    "open_orders",
    "instruments",
    "sessions",
    "firms",
    "price_levels",
    "positions",
    "trades",
    "protections",
    "assets",
];
/// Values of the label `reason` of `node_unhealthy`.
pub const HEALTH_FAULTS: &[&str] = &[
    "engine_lag",
    "disk_stalled",
    "disk_full",
    "client_interface",
    "clock",
    "cluster_time",
    "catching_up",
    "bootstrapping",
];
/// Values of the label `reason` of `session_disconnects_total`, in the order of `DisconnectCause`.
pub const DISCONNECT_CAUSES: &[&str] = &[
    "client_closed",
    "logged_out",
    "superseded",
    "operator",
    "timeout",
    "too_slow",
    "violation",
    "network_error",
    "term_ended",
    "link_lost",
];
/// Series of a metric with the label `peer`. A cluster has fewer nodes.
pub const PEERS_MAX: usize = lockstep_core::MEMBERS_MAX;

/// The Prometheus type of a metric.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MetricType {
    Counter,
    Gauge,
    Histogram,
}

impl MetricType {
    pub const ALL: [Self; 3] = [Self::Counter, Self::Gauge, Self::Histogram];

    pub fn name(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
        }
    }
}

/// The values of a metric's label.
#[derive(Clone, Copy, Debug)]
enum Labels {
    None,
    Listed(&'static [&'static str]),
    Computed(fn() -> Vec<String>),
    /// Node ids, which the writer stores beside the values.
    Peers,
    /// Names of order rules, which the writer stores beside the values.
    Rules,
}

/// Type, unit and label of a metric.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    pub metric_type: MetricType,
    /// The stored integer is the value in the base unit times 10 to this power.
    pub decimals: u8,
    /// Whether a series exists only while it applies, for example on the leader.
    pub is_optional: bool,
    /// The name of the label; empty if there is none.
    pub label: &'static str,
    labels: Labels,
}

const GAUGE: Shape =
    Shape { metric_type: MetricType::Gauge, decimals: 0, is_optional: false, label: "", labels: Labels::None };
const OPTIONAL: Shape = Shape { is_optional: true, ..GAUGE };
const COUNTER: Shape = Shape { metric_type: MetricType::Counter, ..GAUGE };
const HISTOGRAM: Shape = Shape { metric_type: MetricType::Histogram, ..GAUGE.nanoseconds() };

impl Shape {
    const fn milliseconds(self) -> Self {
        Self { decimals: 3, ..self }
    }

    const fn nanoseconds(self) -> Self {
        Self { decimals: 9, ..self }
    }

    const fn among(self, label: &'static str, values: &'static [&'static str]) -> Self {
        Self { label, labels: Labels::Listed(values), ..self }
    }

    const fn by(self, label: &'static str, values: fn() -> Vec<String>) -> Self {
        Self { label, labels: Labels::Computed(values), ..self }
    }

    const fn by_peer(self) -> Self {
        Self { label: "peer", labels: Labels::Peers, ..self }
    }

    const fn by_rule(self) -> Self {
        Self { label: "rule", labels: Labels::Rules, ..self }
    }

    /// The label's value in each series. It is empty if there is no label, or if the writer stores the value.
    pub fn label_values(&self) -> Vec<String> {
        match self.labels {
            Labels::None => vec![String::new()],
            Labels::Listed(values) => values.iter().map(ToString::to_string).collect(),
            Labels::Computed(values) => values(),
            Labels::Peers => vec![String::new(); PEERS_MAX],
            Labels::Rules => vec![String::new(); lockstep_core::RULE_SLOTS],
        }
    }
}

/// One row of the table.
#[derive(Clone, Copy, Debug)]
pub struct Definition {
    pub id: CounterId,
    /// Without the prefix `lockstep_`.
    pub name: &'static str,
    pub shape: Shape,
    pub help: &'static str,
}

impl Definition {
    /// Whether a node's file has this metric.
    pub fn is_of_node(&self) -> bool {
        !(300..400).contains(&(self.id as u32))
    }

    /// Whether a gateway's file has this metric. It shares those of the process and of kernel bypass with a node.
    pub fn is_of_gateway(&self) -> bool {
        use CounterId::{Allocations, BuildInfo, LogLinesLost, MinorFaults, ResidentBytes, UptimeMs};
        !self.is_of_node()
            || self.name.starts_with("bypass_")
            || matches!(self.id, BuildInfo | Allocations | ResidentBytes | MinorFaults | UptimeMs | LogLinesLost)
    }
}

fn version() -> Vec<String> {
    vec![env!("CARGO_PKG_VERSION").to_owned()]
}

fn features() -> Vec<String> {
    REGISTRY.iter().map(|feature| feature.name.to_owned()).collect()
}

/// The names of [`RejectReason::ALL`] in snake case.
fn reject_reasons() -> Vec<String> {
    let snake_case = |reason: &RejectReason| {
        let mut name = String::new();
        for letter in format!("{reason:?}").chars() {
            if letter.is_ascii_uppercase() && !name.is_empty() {
                name.push('_');
            }
            name.push(letter.to_ascii_lowercase());
        }
        name
    };
    RejectReason::ALL.iter().map(snake_case).collect()
}

macro_rules! metrics {
    ($($variant:ident = $id:literal, $name:literal, $shape:expr, $help:literal;)*) => {
        /// Every metric of the node. The discriminant is its id, which never changes.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        #[repr(u32)]
        pub enum CounterId { $(#[doc = concat!("`", $name, "`")] $variant = $id,)* }

        /// Every metric, in file order.
        pub const COUNTERS: &[Definition] = &[
            $(Definition { id: CounterId::$variant, name: $name, shape: $shape, help: $help },)*
        ];
    };
}

metrics! {
    // The node and its role
    BuildInfo = 200, "build_info", GAUGE.by("version", version), "Always 1; the label is the release of the node";
    NodeId = 201, "node_id", GAUGE, "This node's id; 0 on a single node";
    Partition = 480, "partition", GAUGE, "The cluster's number in a venue of several clusters; 0 by default";
    Role = 202, "role", GAUGE.among("role", ROLES), "1 for the node's current role; a single node is the leader";
    Term = 203, "term", GAUGE, "Current Raft term";
    LeaderId = 204, "leader_id", GAUGE, "Id of the leader that this node follows or is; 0 if it knows none, and on a single node";
    HasLeader = 205, "has_leader", GAUGE, "1 if this node is the leader or knows one";
    LeaderChanges = 206, "leader_changes_total", COUNTER, "New terms with a leader that this node has seen, not counting the first";
    Serving = 207, "serving", GAUGE, "1 if this node is the leader and accepts requests of clients";
    Unhealthy = 208, "node_unhealthy", OPTIONAL.among("reason", HEALTH_FAULTS), "1 for each reason why this node fails the cluster's health check; in a cluster";
    TransferTerm = 460, "transfer_term", GAUGE, "The last term that this voter saw begin with a leadership transfer instead of a failover; 0 if none";
    PlannedStop = 461, "planned_stop", GAUGE, "1 from the start of a shutdown or restart that was requested, and not caused by an error";
    // Trading, counted by the leader that sequenced the request
    OrdersAccepted = 210, "orders_accepted_total", COUNTER, "New orders accepted while this node was the leader";
    OrdersReplaced = 211, "orders_replaced_total", COUNTER, "Orders replaced or modified while this node was the leader";
    OrdersCanceled = 212, "orders_canceled_total", COUNTER, "Full and partial cancellations, for any reason, while this node was the leader";
    OrdersRejected = 213, "orders_rejected_total", COUNTER.by("reason", reject_reasons), "Requests rejected while this node was the leader, by OUCH reject reason";
    RuleRejects = 580, "rule_rejects_total", COUNTER.by_rule(), "Orders, replacements and changes that an order rule refused while this node was the leader. The unnamed rule is `order_rule`";
    Trades = 214, "trades_total", COUNTER, "Trades while this node was the leader";
    // The state of the venue, on every node
    OrdersApplied = 520, "orders_applied_total", COUNTER.among("result", &["accepted", "rejected"]), "Orders and replacements that this process has applied since recovery, under any leader";
    DayOpen = 215, "day_open", GAUGE, "1 if a trading day is open";
    CancelOnlyWindow = 290, "cancel_only_window", GAUGE, "1 during a cancel-only window (`admin disable --venue --duration`)";
    TradingSuspended = 440, "trading_suspended", GAUGE, "1 while the venue is cancel-only after possible data loss or a fault in the ledger, until `admin enable --venue`";
    LedgerFault = 570, "ledger_fault", GAUGE, "1 while the running sum of an asset's balances differs from its supply, or trading is still suspended because it did";
    InstrumentsObstructed = 560, "instruments_obstructed", GAUGE.among("cause", &Obstacle::NAMES), "Instruments that do not trade freely, as in `admin status`; 640 instruments are counted each second";
    DriftLimitsReached = 562, "drift_limits_reached_total", COUNTER, "How often this process has seen another price band reach its drift limit, or an auction halted beyond it";
    AuctionAge = 561, "unscheduled_auction_age_seconds", GAUGE, "How long this process has seen one instrument in an auction that no schedule prescribes; 0 if there is none";
    OpenOrders = 54, "open_orders", GAUGE, "Open orders";
    CapacityUsed = 216, "capacity_used", OPTIONAL.among("capacity", CAPACITIES), "Entries in use, for every capacity except trades (a ring) and protections";
    CapacityLimit = 217, "capacity_limit", OPTIONAL.among("capacity", CAPACITIES), "Limit of each capacity, as in lockstep admin show capacity";
    FeatureActive = 218, "feature_active", GAUGE.by("feature", features), "1 if the feature is active";
    FeatureChanges = 219, "feature_changes_total", COUNTER, "Venue-wide activations, value changes and reverts of features that this process has applied since recovery";
    // Latency and queues
    OrderLatency = 220, "order_latency_seconds", HISTOGRAM.among("stage", STAGES), "Time that requests spend in each stage of the order path";
    QueueDepth = 221, "queue_depth_bytes", GAUGE.among("queue", QUEUES), "Bytes in a ring that are unread, or in the log buffer that are not both durable and committed; sampled once a second";
    QueueSize = 222, "queue_size_bytes", GAUGE.among("queue", QUEUES), "Size of each queue";
    IngressFull = 9, "ingress_ring_full_total", COUNTER, "Times the ingress ring was full";
    LogBufferFull = 22, "log_buffer_full_total", COUNTER, "Times the log buffer was full";
    EgressFull = 53, "egress_ring_full_total", COUNTER, "Times the egress ring was full";
    // Order entry
    ConnectionsAccepted = 1, "connections_accepted_total", COUNTER, "Client connections accepted";
    ConnectionsOpen = 2, "connections_open", GAUGE, "Client connections currently open";
    ConnectionsEvicted = 16, "connections_evicted_total", COUNTER, "Connections closed to free a slot: unauthenticated ones, or those of API keys";
    ConnectionsRefused = 17, "connections_refused_total", COUNTER, "Connections refused because all slots were in use, or all that API keys may have";
    PeersTimedOut = 12, "connection_timeouts_total", COUNTER, "Client connections that timed out";
    Violations = 5, "protocol_violations_total", COUNTER, "Connections closed for a protocol violation";
    LoginsAccepted = 3, "logins_accepted_total", COUNTER, "Logins accepted";
    LoginsRejected = 4, "logins_rejected_total", COUNTER, "Logins rejected";
    LoginsLimited = 13, "logins_rate_limited_total", COUNTER, "Logins rejected by a rate limit";
    PasswordsHashed = 15, "password_hashes_total", COUNTER, "Passwords hashed; other logins hit the login cache or were rejected without hashing";
    SessionsLoggedIn = 230, "sessions_logged_in", GAUGE, "Order entry sessions that are logged in to this node";
    Disconnects = 231, "session_disconnects_total", COUNTER.among("reason", DISCONNECT_CAUSES), "Connections of logged-in sessions that have ended";
    MessagesIn = 6, "messages_received_total", COUNTER, "Order-entry messages received";
    MessagesOut = 7, "messages_sent_total", COUNTER, "Sequenced messages sent live";
    HeartbeatsOut = 11, "heartbeats_sent_total", COUNTER, "Heartbeats sent to clients";
    ConnectionsThrottled = 19, "connections_throttled_total", COUNTER, "Times a connection exceeded requests_per_second_max or its rate of executions and scans";
    RequestWindowFull = 445, "request_window_full_total", COUNTER, "Times a connection was not read until its earlier orders were answered";
    SessionsReplaying = 10, "sessions_replaying", GAUGE, "Sessions currently reading from stream files";
    SessionsSendBlocked = 232, "sessions_send_blocked", GAUGE, "Slow consumers: sessions whose send buffer is full because the client does not read";
    SendBufferFull = 233, "send_buffer_full_total", COUNTER, "Times a session fell back to its stream file because its send buffer was full";
    ConnectionsStalled = 234, "connections_backpressured", GAUGE, "Connections that wait for their turn because the venue is overloaded";
    MessagesReplayed = 8, "replayed_bytes_total", COUNTER, "Bytes replayed to clients from stream files";
    EarlierDayReaders = 14, "previous_day_readers", GAUGE, "Connections currently reading an earlier trading day";
    GatewaysConnected = 295, "gateways_connected", GAUGE, "Gateways with a watch connection to this node";
    LinksResumed = 296, "links_resumed_total", COUNTER, "Times a gateway continued a client's connection on a new link";
    LinkResumesRefused = 297, "link_resumes_refused_total", COUNTER, "Times a gateway could not continue a client's connection";
    // Kernel bypass
    BypassRefused = 18, "bypass_unavailable", GAUGE, "1 if kernel bypass is configured but this host does not allow it";
    BypassSessions = 240, "bypass_sessions", OPTIONAL, "Sessions that bypass the kernel now; while kernel bypass is on";
    BypassLinks = 242, "bypass_links", OPTIONAL, "Links that bypass the kernel now: a node's to its peers, or a gateway's to the leader; while that is on";
    BypassFallbacks = 241, "bypass_fallbacks_total", COUNTER, "Times a bypassed connection fell back to the kernel";
    BypassFallbacksFailed = 29, "bypass_fallback_failures_total", COUNTER, "Failed attempts of bypassed connections to fall back to the kernel";
    // Sequencer and engine
    Batches = 20, "batches_sealed_total", COUNTER, "Batches sealed by the sequencer";
    Records = 21, "records_sequenced_total", COUNTER, "Records sequenced";
    RecordsMalformed = 23, "records_malformed_total", COUNTER, "Malformed records rejected by the sequencer";
    RecordsOutdated = 26, "records_stale_term_total", COUNTER, "Records dropped because they belong to another term";
    ClockSteps = 24, "clock_steps_total", COUNTER, "Clock steps detected by the sequencer";
    ClockStepsBack = 25, "clock_steps_backward_total", COUNTER, "Times the wall clock was set back";
    CommitIndex = 30, "commit_index", GAUGE, "Highest committed batch index";
    AppliedIndex = 50, "applied_index", GAUGE, "Index of the last batch applied by the engine";
    AppliedSequence = 51, "applied_sequence", GAUGE, "Sequence number of the last record applied by the engine";
    AnsweredIndex = 540, "answered_index", GAUGE, "Index of the last batch that this process has applied as a cluster's leader with clients";
    AnsweredTerm = 541, "answered_term", GAUGE, "Term of that batch";
    Events = 52, "events_total", COUNTER, "Events emitted by the engine";
    // Replication
    Voters = 250, "cluster_voters", GAUGE, "Voters of the cluster; 1 on a single node";
    Quorum = 251, "cluster_quorum", GAUGE, "Voters that a commit needs";
    VotersHealthy = 252, "voters_healthy", OPTIONAL, "Voters that are connected, keep up with the log and count towards a quorum, including this one; on the leader";
    PeersDiverged = 256, "peers_diverged", GAUGE, "Members whose digest or stream checksum last differed from this node's, also if they have exited since";
    PeersConnected = 31, "peers_connected", GAUGE, "Cluster peers currently connected";
    PeerRejections = 32, "peer_rejections_total", COUNTER, "Peer handshakes and messages rejected";
    ReplicationLag = 253, "replication_lag_records", OPTIONAL.by_peer(), "Records that a peer's log lacks; on the leader, for peers that have responded in its term";
    ReplicationLagMs = 254, "replication_lag_seconds", OPTIONAL.by_peer().milliseconds(), "Age of the oldest record that a peer's log lacks; as replication_lag_records";
    PeerRoundTrip = 257, "peer_round_trip_seconds", OPTIONAL.by_peer().nanoseconds(), "Round trip to a connected peer, including the queues of its connection; the shortest of the last four pings";
    QuorumRoundTrip = 258, "quorum_round_trip_seconds", OPTIONAL.nanoseconds(), "Round trip within which this node reaches a quorum, which each commit takes while it leads; on voters that reach one";
    LeaderSlowLink = 259, "leader_slow_link", OPTIONAL, "1 if another voter reaches a quorum much sooner than this node; on the leader";
    Standbys = 255, "standbys", GAUGE, "Standbys of the cluster";
    StandbysReady = 33, "standbys_ready", OPTIONAL, "Standbys that could take over now; on the leader of a cluster with standbys, and on a standby for itself";
    StandbyLagRecords = 34, "standby_lag_records", OPTIONAL, "Records lost if the best connected standby were promoted now (RPO); on the leader, and on standbys that are connected to it";
    StandbyLagMs = 35, "standby_lag_seconds", OPTIONAL.milliseconds(), "Age of the oldest of the records in standby_lag_records (RPO); on a standby whose information is stale, at least the age of that information";
    // Journal, snapshots and disks
    DurablePosition = 40, "journal_durable_position_bytes", GAUGE, "Log position up to which the journal is durable";
    JournalWrites = 41, "journal_writes_total", COUNTER, "Journal writes completed";
    JournalStalledS = 260, "journal_stalled_seconds", GAUGE, "Whole seconds for which the journal has had a backlog without making any of it durable";
    JournalSlowWrites = 261, "journal_slow_writes_total", COUNTER, "Times the journal had writes in flight for more than 200 ms without making progress";
    JournalBacklog = 262, "journal_backlog_bytes", GAUGE, "Bytes of the log that are not durable on this node's disk yet";
    JournalStalls = 42, "journal_stalls_total", COUNTER, "Duty cycles in which the journal waited for a segment";
    SegmentChanges = 43, "segment_rollovers_total", COUNTER, "Rollovers to the next journal segment";
    StreamBytes = 60, "stream_written_bytes_total", COUNTER, "Bytes written to stream files";
    SnapshotIndex = 56, "snapshot_index", GAUGE, "Batch index of the newest snapshot";
    SnapshotTimeMs = 263, "snapshot_timestamp_seconds", OPTIONAL.milliseconds(), "Unix time at which the newest snapshot was written; once there is one";
    SnapshotFailures = 57, "snapshot_failures_total", COUNTER, "Failed snapshots";
    LedgerScanFailed = 571, "ledger_scan_failed", GAUGE, "1 if the scan of all balances and holds has kept this node from writing its last snapshot";
    ScrubPasses = 58, "scrub_passes_total", COUNTER, "Scrub passes over the engine's memory; a pass may skip pages";
    BackupSequence = 59, "backup_sequence", OPTIONAL, "Sequence number of the last record in the continuous backup; if one is configured";
    DiskFreeBytes = 80, "disk_free_bytes", OPTIONAL, "Free space on the fuller of the journal and stream file systems";
    DiskSizeBytes = 264, "disk_size_bytes", OPTIONAL, "Size of the file system of disk_free_bytes";
    DiskRemaining = 265, "disk_remaining_seconds", OPTIONAL, "Time until the disk is full at the rate of the last 24 hours; while the data grows";
    DiskLow = 266, "disk_low", GAUGE, "1 if free space is below disk.warn_bytes or lasts less than disk.warn_days";
    DiskCancelOnly = 267, "disk_cancel_only", GAUGE, "1 if this node has too little free space to accept new orders";
    DamagedFiles = 120, "damaged_files", GAUGE, "Segments, snapshots and stream files that are known to be damaged or missing";
    RepairedFiles = 121, "repaired_files_total", COUNTER, "Files that were restored from a peer, the archive or the log";
    DiskScrubBytes = 122, "disk_scrub_read_bytes_total", COUNTER, "Bytes that the scrub and repairs have read";
    DiskScrubPasses = 123, "disk_scrub_passes_total", COUNTER, "Completed scrubs, even if a file could not be read";
    // Market data and drop copy
    FeedEnabled = 270, "feed_enabled", GAUGE, "1 if the node has a [feed] section";
    FeedLag = 271, "feed_lag_batches", OPTIONAL, "Batches that the engine has applied and the publisher has not; if the feed is enabled";
    FeedIndex = 140, "feed_index", GAUGE, "Index of the last batch that the publisher has applied";
    FeedMessages = 141, "feed_messages", GAUGE, "Number of the last ITCH message in the current session";
    FeedLive = 142, "feed_live", GAUGE, "1 if the node has a leader and the publisher has caught up";
    FeedDatagrams = 143, "feed_datagrams_total", COUNTER, "MoldUDP64 datagrams multicast, including heartbeats";
    FeedDatagramsDropped = 144, "feed_datagrams_dropped_total", COUNTER, "MoldUDP64 datagrams that could not be sent";
    FeedSegmentBatches = 145, "feed_segment_batches_total", COUNTER, "Batches that the publisher read from segments because the log buffer had moved on";
    FeedFailures = 146, "feed_failures_total", COUNTER, "Failures after which the publisher resumed from a checkpoint";
    FeedMismatches = 147, "feed_checksum_mismatches_total", COUNTER, "Times a peer's feed was found to differ from this node's";
    FeedConnections = 150, "feed_connections_open", GAUGE, "Feed and drop copy connections currently open";
    FeedConnectionsRefused = 151, "feed_connections_refused_total", COUNTER, "Feed connections refused by feed.networks or a connection limit";
    FeedLogins = 152, "feed_logins_accepted_total", COUNTER, "Feed and drop copy logins accepted";
    FeedLoginsRejected = 153, "feed_logins_rejected_total", COUNTER, "Feed and drop copy logins rejected";
    FeedDisconnects = 154, "feed_disconnects_total", COUNTER, "Feed connections closed for a timeout, a stall, a violation, a revocation or loss of liveness";
    FeedSentBytes = 155, "feed_sent_bytes_total", COUNTER, "Bytes sent to feed and drop copy subscribers over TCP";
    FeedReadFailures = 156, "feed_read_failures_total", COUNTER, "Reads of the feed store that found damage or an I/O error";
    FeedRetransmits = 157, "feed_retransmits_total", COUNTER, "Retransmission requests answered";
    FeedRetransmitsLimited = 158, "feed_retransmits_rate_limited_total", COUNTER, "Retransmission requests dropped by a rate limit";
    FeedRetransmitsIgnored = 159, "feed_retransmits_ignored_total", COUNTER, "Retransmission requests that were malformed, from another network, or for a message that is not stored";
    DropCopyLoginsDenied = 164, "drop_copy_logins_denied_total", COUNTER, "Drop copy logins rejected for wrong credentials or by a login limit";
    DropCopyRevoked = 165, "drop_copy_connections_revoked_total", COUNTER, "Drop copy connections ended by a changed credential, an operator or the limit per user";
    // Ids 300 to 399 are only in the file of a gateway
    GatewayHasLeader = 300, "gateway_has_leader", GAUGE, "1 if the gateway follows a node that serves clients";
    GatewayLeaderId = 301, "gateway_leader_id", OPTIONAL, "Id of the node that the gateway follows; 0 for a single node";
    GatewayTerm = 302, "gateway_term", OPTIONAL, "Term of the node that the gateway follows";
    GatewayLeaderChanges = 303, "gateway_leader_changes_total", COUNTER, "Times the gateway began to follow a leader";
    GatewayNodes = 304, "gateway_nodes", GAUGE, "Nodes that the gateway watches, configured or learned";
    GatewayNodesConnected = 305, "gateway_nodes_connected", GAUGE, "Nodes that are reachable and accept the gateway's key";
    GatewayNodeErrors = 306, "gateway_node_errors_total", COUNTER, "Connections to nodes that ended for a wrong key, no common version or an invalid packet";
    GatewayClients = 310, "gateway_connections_open", GAUGE, "Client connections currently open";
    GatewaySessions = 311, "gateway_sessions_logged_in", GAUGE, "Clients that are logged in through the gateway";
    GatewaySessionsWaiting = 312, "gateway_sessions_waiting", GAUGE, "Logged-in clients that have no link to a leader now";
    GatewayAccepted = 313, "gateway_connections_accepted_total", COUNTER, "Client connections accepted";
    GatewayClosed = 314, "gateway_connections_closed_total", COUNTER.among("reason", &["evicted", "refused", "violation", "timeout"]), "Client connections closed for a lack of slots or a fault of the client";
    GatewayLoginsAccepted = 315, "gateway_logins_accepted_total", COUNTER, "Logins accepted";
    GatewayLoginsRejected = 316, "gateway_logins_rejected_total", COUNTER, "Logins rejected by a node, or for the lack of a leader";
    GatewayRequests = 320, "gateway_requests_total", COUNTER, "Requests read from clients";
    GatewayRequestsStale = 321, "gateway_requests_stale_total", COUNTER, "Requests marked stale, because they were held for longer than stale_after";
    GatewayRequestsResent = 322, "gateway_requests_resent_total", COUNTER, "Requests sent after a resume that were held or lost before it";
    GatewayHeldBytes = 323, "gateway_held_bytes", GAUGE, "Bytes of the requests that the venue has not confirmed yet";
    GatewayMessages = 324, "gateway_messages_total", COUNTER, "Sequenced messages relayed to clients";
    GatewayBufferFull = 325, "gateway_buffer_full_total", COUNTER.among("buffer", &["request", "send"]), "Times a buffer of a client was full, so that backpressure applied";
    GatewayLinksLost = 330, "gateway_links_lost_total", COUNTER, "Links to a leader that ended while their client stayed connected";
    GatewayResumes = 331, "gateway_resumes_total", COUNTER, "Sessions resumed on a new link";
    GatewayDropped = 332, "gateway_sessions_dropped_total", COUNTER.among("reason", &["resume_refused", "grace_expired"]), "Clients disconnected on purpose, because their session could not be resumed";
    GatewayStalls = 333, "gateway_stalls_total", COUNTER, "Times the relay did not run for a quarter of stale_after or longer";
    // The process
    Allocations = 70, "heap_allocations_total", COUNTER, "Heap allocations of the process";
    ResidentBytes = 71, "resident_memory_bytes", GAUGE, "Resident set size, including mapped pages";
    MinorFaults = 72, "minor_page_faults_total", COUNTER, "Minor page faults of the process";
    UptimeMs = 73, "uptime_seconds", GAUGE.milliseconds(), "Time since the process started";
    LogLinesLost = 82, "log_lines_dropped_total", COUNTER, "Event log lines that could not be written";
}
