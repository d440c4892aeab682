//! The replies to queries about the state. Prices and quantities are real values, as decimal strings.

use super::{DefineInstrument, OrderCursor};
use lockstep_config::definition::Expiry;
use lockstep_config::definition::ScheduleTimes;
use lockstep_runtime::notation::Decimal;
use serde::{Deserialize, Serialize};

/// The state of a node.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct StatusView {
    pub version: String,
    pub pid: u32,
    /// The id of the responding node; 0 if it is not in a cluster.
    pub node: u64,
    /// Its role. A single node is the leader.
    pub role: super::NodeRole,
    /// The cluster's number in a venue of several.
    #[serde(default)]
    pub partition: u8,
    pub data_directory: String,
    pub policy: String,
    pub term: u64,
    /// Index of the last applied batch.
    pub index: u64,
    /// Sequence of the last applied record.
    pub sequence: u64,
    /// Time of the last applied batch, in ns since the Unix epoch.
    pub timestamp: u64,
    /// Digest of all events up to `index`, in hexadecimal.
    pub digest: String,
    pub open_orders: u32,
    /// True while the venue removes cancelled or expired orders. They cannot trade, but counts may include them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub removing_orders: bool,
    pub firms: u32,
    pub sessions: u32,
    pub sessions_connected: u32,
    /// The connected sessions whose connection is through a gateway.
    #[serde(default)]
    pub sessions_through_gateway: u32,
    pub instruments: u32,
    /// Contracts that have ended and have no settlement price yet.
    pub contracts_unsettled: u32,
    /// The instruments that do not trade freely, by cause. Absent if there are none, and before release 0.4.0.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub obstructed: Vec<ObstructedView>,
    /// Records that had no effect because their session or connection did not exist. `refused` counts refused operator
    /// commands, and `silent` counts client requests that were ignored without a response.
    pub stale: u64,
    pub refused: u64,
    pub silent: u64,
    /// The order entry state of the venue: `enabled`, `disabled` or `killed`.
    pub entry: String,
    /// True if the node rejects new orders because the disk is nearly full, regardless of `entry`.
    pub is_cancel_only: bool,
    /// Whether trading is suspended after possible data loss or a fault in the ledger, until `enable` for the venue.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub suspended: bool,
    /// Absent if no fault is known, and before release 0.5.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ledger_fault: Option<super::LedgerFault>,
    /// The end of the cancel-only window, in ns since the Unix epoch. Absent if there is no window.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cancel_only_until: Option<u64>,
    /// Free bytes on the disk of journal or streams, whichever has less. Absent if it cannot be read.
    pub disk_free_bytes: Option<u64>,
    /// Days until the disk is full, at the rate of the last 24 hours. Absent if usage does not grow.
    pub disk_days_left: Option<u64>,
    /// How long a session may stay disconnected after a failover; 0 = until the next day opens.
    pub grace_ns: u64,
    /// How far venue time is ahead of the host's clock, in ns; 0 = not ahead.
    pub clock_ahead_ns: u64,
    /// Lines of the event log that could not be written since the start.
    pub log_lines_lost: u64,
    pub day: DayView,
    /// Absent if this node publishes no market data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub feed: Option<FeedView>,
    /// This node's continuous backup. Absent in release 0.1.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupView>,
}

/// The instruments that do not trade freely for one cause.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ObstructedView {
    /// `halted`; `auction`, which includes pre-open, unless a schedule prescribes it; `no_reference_price`;
    /// `drift_limit`; `band_edge`, if orders wait at an edge of the price band, or it has stopped some while the other
    /// side of the book is outside it; or `halted_auction`, if an auction's price was beyond the drift limit.
    pub cause: String,
    pub count: u32,
    /// The symbols of the first five.
    pub symbols: Vec<String>,
}

/// An instrument's price band.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BandView {
    /// The lowest and the highest price of a trade.
    pub low: Decimal,
    pub high: Decimal,
    /// The lowest and the highest reference price that can be reached without an operator.
    pub drift_low: Decimal,
    pub drift_high: Decimal,
    /// An auction that was halted beyond those limits. The instrument cannot resume until an operator sets a reference
    /// price. Absent before release 0.5.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub halted_auction: Option<HaltedAuctionView>,
}

/// Where the market was when an auction was halted. Orders may have been cancelled since.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct HaltedAuctionView {
    pub price: Decimal,
    /// What would have traded, up to 2^32 - 1 units. Null if `price` is only the best displayed price of one side.
    pub quantity: Option<Decimal>,
}

/// The state of a node's continuous backup.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BackupView {
    /// The sequence of its last record. Absent if the node has no continuous backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sequence: Option<u64>,
    /// The records that the node has applied after `sequence`. It grows without limit while the backup is stalled.
    pub lag_records: u64,
}

impl StatusView {
    /// What [`Self::suspended`] means, and the remedy.
    pub const SUSPENDED: &str =
        "the venue is CANCEL-ONLY after possible data loss, until `lockstep admin enable --venue` resumes trading";
}

/// This node's market data and drop copy.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FeedView {
    pub state: FeedState,
    /// The bound address for ITCH, GLIMPSE and reference data.
    pub listen: String,
    /// The multicast group, if there is one.
    pub multicast: Option<String>,
    /// The bound address for drop copy, if there is one.
    pub drop_copy_listen: Option<String>,
    /// The current or last trading session. Absent before the first.
    pub session_name: Option<String>,
    /// Number of the last ITCH message in that session.
    pub messages: u64,
    /// Index of the last batch that the publisher has applied.
    pub index: u64,
    /// Batches that this node has committed and not published yet.
    pub lag_batches: u64,
    /// Checksum of all streams after `index`, in hexadecimal. It is equal on all nodes at that index.
    pub checksum: String,
}

/// Whether the feed is current. Unless it is `live`, the node refuses subscribers and sends no heartbeats.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum FeedState {
    Live,
    /// The publisher is starting, or more than a second behind the leader.
    #[default]
    CatchingUp,
    /// The node has no working leader.
    NoLeader,
    /// The publisher has failed and will retry. The node's event log has the reason.
    Failed,
    /// The node is fenced, or its state or its feed differs from its peers'.
    Suppressed,
    /// Stands for any state of a later release, and is never sent.
    #[serde(other)]
    Unknown,
}

impl FeedState {
    /// The name in JSON and in the event log.
    pub fn name(self) -> &'static str {
        match self {
            Self::Live => "live",
            Self::CatchingUp => "catching_up",
            Self::NoLeader => "no_leader",
            Self::Failed => "failed",
            Self::Suppressed => "suppressed",
            Self::Unknown => "unknown",
        }
    }
}

/// A requested snapshot.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SnapshotView {
    pub ticket: u64,
    pub state: SnapshotState,
    /// Index of the last batch in the snapshot; 0 until it is taken.
    pub index: u64,
}

/// The progress of a requested snapshot.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum SnapshotState {
    /// Not started yet, or being written.
    Waiting,
    /// Written to disk.
    Taken,
    /// It failed. The node's event log has the reason.
    Failed,
}

/// The open trading day, or the last one.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DayView {
    pub open: bool,
    /// YYYYMMDD; 0 = none yet.
    pub date: u32,
    /// ns since the Unix epoch.
    pub midnight: u64,
    pub session_name: String,
    /// Which days the node opens automatically.
    pub opening: String,
    /// When the open day will be closed, in ns since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub closes_at: Option<u64>,
    /// When the next day opens by the calendar, in ns since the Unix epoch; absent while a day is open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub opens_at: Option<u64>,
    /// When the open day rolls, in ns since the Unix epoch; absent if the venue has opening hours.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rolls_at: Option<u64>,
}

/// The capacities recorded in the log.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CapacityView {
    pub open_orders_max: u32,
    pub instruments_max: u32,
    pub sessions_max: u32,
    pub firms_max: u32,
    pub price_levels_max: u32,
    pub positions_max: u32,
    pub trades_max: u32,
    pub protections_max: u32,
    /// Absent before release 0.4.0, like `balances_bytes`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub assets_max: Option<u32>,
    /// Absent before release 0.4.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub used: Option<CapacityUsed>,
    /// The memory that the tables for these capacities need on each node.
    pub state_bytes: u64,
    /// The part of `state_bytes` for balances, if every firm holds every asset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub balances_bytes: Option<u64>,
    /// What each node can hold. The smallest one limits the capacities.
    pub nodes: Vec<NodeMemory>,
}

/// The entries of each table that are in use.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CapacityUsed {
    pub open_orders: u32,
    pub instruments: u32,
    pub sessions: u32,
    pub firms: u32,
    pub price_levels: u32,
    pub positions: u32,
    pub assets: u32,
}

/// The memory that a node has for the tables of the state.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NodeMemory {
    /// The node's id; 0 for a standalone node.
    pub node: u64,
    /// Its `memory.state_bytes_max`, as last reported; 0 if it has never reported.
    pub state_bytes_max: u64,
}

/// A counter of the node.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CounterView {
    pub id: u32,
    /// With its labels, as in `role{role="leader"}`.
    pub name: String,
    pub value: u64,
    /// `value` divided by 10 to this power is in the unit of the name.
    pub decimals: u8,
}

/// A firm.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FirmView {
    pub id: u32,
    pub code: String,
    /// The order entry state: `enabled`, `disabled` or `killed`.
    pub entry: String,
}

/// A session.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SessionView {
    pub id: u32,
    pub user: String,
    pub firm: u32,
    pub firm_code: String,
    pub permitted_firms: Vec<u32>,
    /// Without a password, the session cannot log in. No view contains the hash.
    pub has_password: bool,
    pub connected: bool,
    /// True if its connection is through a gateway. If it is not `connected`, the gateway can still resume it.
    #[serde(default)]
    pub through_gateway: bool,
    pub epoch: u32,
    pub next_outbound: u64,
    pub open_orders: u32,
    /// True while the venue removes cancelled or expired orders. They cannot trade, but counts may include them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub removing_orders: bool,
    /// Whether its definition permits order entry.
    pub order_entry: bool,
    /// The order entry state: `enabled`, `disabled` or `killed`.
    pub entry: String,
    pub cancel_on_disconnect: bool,
    /// Whether it trades for any firm.
    #[serde(default)]
    pub broker: bool,
    /// 0 = a group of its own.
    pub self_trade_group: u32,
    /// As in the configuration: `none`, `newest`, `oldest`, `both` or `decrement`.
    pub self_trade_mode: String,
    /// Which optional fields it receives.
    #[serde(default)]
    pub protocol_level: u8,
    /// For a drop copy session: `firms`, `venue` or `off`. Its connections are not in the log, so `connected` is false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drop_copy: Option<String>,
    /// For a key of the trading API: the fingerprint of its master key, or `unknown` for a revoked key of release
    /// 0.3.0. A key without a password is revoked, and one without order entry is read-only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub master_key: Option<String>,
}

/// The state of kernel bypass. Counters run from the start of the node. Without kernel bypass, the response is
/// `not_found`.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BypassStatus {
    /// The clients' NIC, or the peers' if only they have kernel bypass. The counters cover both.
    pub interface: String,
    /// True for native XDP, false for generic XDP.
    pub native: bool,
    /// Why the NIC driver refused native XDP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub native_refused: Option<String>,
    pub zero_copy: bool,
    /// Number of connections with kernel bypass now.
    pub bypassed: u64,
    /// Connections taken over from the kernel.
    pub takeovers: u64,
    /// Successful fallbacks to the kernel.
    pub fallbacks: u64,
    /// Failed attempts to fall back to the kernel.
    pub fallbacks_failed: u64,
    /// The failing step and the error of the last such attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_fallback_error: Option<String>,
    pub packets_received: u64,
    pub packets_sent: u64,
    /// Packets that the venue passed to the kernel.
    pub packets_passed: u64,
    /// Packets dropped because the venue was too slow or its buffers were full.
    pub packets_lost: u64,
    /// The sessions that are logged in, by id.
    pub sessions: Vec<BypassSession>,
    /// With `cluster.bypass_interface`: the links to other voters, by node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub links: Vec<BypassLink>,
}

/// This node's end of the link to a peer.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BypassLink {
    pub node: u64,
    /// The NIC on which it may be bypassed.
    pub interface: String,
    /// True for kernel bypass, false for the kernel data path.
    pub bypass: bool,
    /// The reason for its last fallback.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// Captured packets.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PacketsView {
    /// Records of a pcap file, in hexadecimal.
    pub packets: String,
    /// Packets dropped since the last request because the capture buffer was full.
    pub missed: u64,
}

/// The data path of a logged-in session.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BypassSession {
    pub session: u32,
    pub user: String,
    /// True for kernel bypass, false for the kernel data path.
    pub bypass: bool,
    /// The reason for its last fallback.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// An instrument.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct InstrumentView {
    pub id: u32,
    pub symbol: String,
    /// Null if it has none.
    pub name: Option<String>,
    pub tick_size: Decimal,
    pub lot_size: Decimal,
    pub state: String,
    /// Its ITCH stock locate. Another instrument may get it after this one is deleted.
    pub locate: u32,
    /// Whether it has expired or is delisted. It is deleted when the next day begins; a contract only once it is
    /// settled.
    pub retired: bool,
    pub expires_at: Expiry,
    /// Null until it is settled.
    pub settlement_price: Option<Decimal>,
    /// Whether its orders need a balance. Absent on a venue without the feature `funds`, and in release 0.2.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub funded: Option<bool>,
}

/// Price levels of an order book.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BookView {
    pub symbol: String,
    pub state: String,
    /// Sequence of the last record applied when the book was read.
    pub sequence: u64,
    /// Best first.
    pub bids: Vec<LevelView>,
    pub asks: Vec<LevelView>,
    /// True while the venue removes cancelled or expired orders. They cannot trade, but levels may include them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub removing_orders: bool,
}

/// A price level.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LevelView {
    pub price: Decimal,
    pub quantity: Decimal,
    /// Number of orders. Null if there are more than 512.
    pub orders: Option<u32>,
}

/// The settings and trading state of an instrument.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct InstrumentDetail {
    /// Its rules, named like the configuration's keys.
    pub definition: DefineInstrument,
    pub schedule: ScheduleTimes,
    pub retired: bool,
    /// Null until it is settled.
    pub settlement_price: Option<Decimal>,
    pub state: String,
    /// The highest price and the largest quantity of a new order, under the current features.
    pub price_max: Decimal,
    pub quantity_max: Decimal,
    /// Null if there is none.
    pub reference_price: Option<Decimal>,
    /// Absent without a collar or a reference price.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub band: Option<BandView>,
    /// When the auction ends, including its random part, in ns since the Unix epoch; 0 = only by command.
    pub call_ends: u64,
    /// What would trade now. Absent if nothing would.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<OutcomeView>,
    pub statistics: StatisticsView,
}

/// The indicative result of a running auction.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct OutcomeView {
    pub price: Decimal,
    /// The matched quantity.
    pub quantity: Decimal,
    /// The unmatched quantity at this price or better.
    pub imbalance: Decimal,
    /// `B`, `S`, or `N` for none.
    pub imbalance_side: String,
}

/// Results of the trading day. A price that does not exist yet is null.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct StatisticsView {
    pub symbol: String,
    pub open_price: Option<Decimal>,
    pub high_price: Option<Decimal>,
    pub low_price: Option<Decimal>,
    pub last_price: Option<Decimal>,
    pub closing_price: Option<Decimal>,
    pub previous_close_price: Option<Decimal>,
    pub trade_count: u32,
    pub volume: Decimal,
}

/// The risk limits of a session or a firm (0 means no limit), and their usage.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LimitsView {
    pub order_quantity_max: Decimal,
    pub order_notional_max: Decimal,
    pub open_orders_max: u32,
    pub open_notional_max: Decimal,
    pub long_max: Decimal,
    pub short_max: Decimal,
    pub gross_max: Decimal,
    /// Absent until the venue has limits or keeps positions, because nothing is counted before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub used: Option<ExposureView>,
}

/// The totals of all open orders.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ExposureView {
    pub open_orders: u32,
    /// An exact decimal in `notional.currency`, of up to 78 digits. Null while a quote currency has no rate.
    pub open_notional: Option<String>,
}

/// A firm with its risk limits.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FirmDetail {
    pub firm: FirmView,
    pub limits: LimitsView,
    /// The sessions that may enter orders for the firm, and all their open orders. If one is a broker and the venue
    /// tracks risk totals, only the firm's orders count.
    pub sessions: u32,
    pub open_orders: u64,
    /// True while the venue removes cancelled or expired orders. They cannot trade, but counts may include them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub removing_orders: bool,
}

/// A session with its risk limits, throttle and protections.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SessionDetail {
    pub session: SessionView,
    pub limits: LimitsView,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub throttle: Option<ThrottleView>,
    /// The protection for all orders first, then by group.
    pub protections: Vec<ProtectionView>,
    /// True if there are more than the 256 listed.
    pub more_protections: bool,
}

/// A throttle, and its usage in the current window.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ThrottleView {
    pub messages_max: u32,
    pub window_ns: u64,
    pub messages: u32,
    /// ns since the Unix epoch.
    pub window_start: u64,
}

/// A market-maker protection, and its counts in the current window.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ProtectionView {
    /// Absent: all orders of the session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group_id: Option<u16>,
    pub window_ns: u64,
    /// The maximum number of executions in a window; 0 = no limit.
    pub executions_max: u32,
    pub quantity_max: Decimal,
    pub executions: u32,
    pub quantity: Decimal,
    /// ns since the Unix epoch.
    pub window_start: u64,
    /// True if it has tripped: its orders were cancelled, and new ones are refused until a reset.
    pub tripped: bool,
}

/// A trade that can be broken. `journal trace` shows its price.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TradeView {
    #[serde(with = "super::id")]
    #[cfg_attr(test, schemars(with = "String"))]
    pub match_number: u64,
    pub symbol: String,
    pub quantity: Decimal,
    pub buyer: TradeSideView,
    pub seller: TradeSideView,
}

/// The buyer or seller of a trade.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TradeSideView {
    pub session: u32,
    pub user: String,
    pub firm: u32,
    pub firm_code: String,
    pub user_ref: u32,
}

/// A firm's position in an instrument.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PositionView {
    pub firm: u32,
    pub firm_code: String,
    pub symbol: String,
    /// Negative for a short position.
    pub net: Decimal,
    /// The quantity bought today, excluding broken trades.
    pub bought: Decimal,
    pub sold: Decimal,
    /// The open quantity of buy orders.
    pub open_buy: Decimal,
    pub open_sell: Decimal,
}

/// One page of a session's open orders.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct OrdersView {
    pub orders: Vec<OrderView>,
    /// Present if there are more orders: use it as `after` in the next request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<OrderCursor>,
}

/// An open order.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct OrderView {
    pub user_ref: u32,
    pub user_ref_index: u8,
    #[serde(with = "super::id")]
    #[cfg_attr(test, schemars(with = "String"))]
    pub reference: u64,
    pub instrument: u32,
    pub symbol: String,
    pub side: String,
    /// Null for a market order.
    pub price: Option<Decimal>,
    pub open: Decimal,
    pub shown: Decimal,
    pub executed: Decimal,
    pub time_in_force: String,
    pub display: String,
    /// `N`, or the code of the auction that the order is restricted to.
    pub cross_type: String,
    /// For an untriggered stop: its current trigger price.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trigger: Option<Decimal>,
    pub firm: u32,
    pub client_order_id: String,
    /// In ns since the Unix epoch; 0 = no expiry.
    pub deadline: u64,
    /// True if it was cancelled or has expired. It cannot trade, and keeps its hold until it is removed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub being_removed: bool,
}
