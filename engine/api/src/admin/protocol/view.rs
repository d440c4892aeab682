//! The answers to questions about the state.

use super::{DefineInstrument, OrderCursor, ScheduleTimes};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct StatusView {
    pub version: String,
    pub pid: u32,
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
    pub firms: u32,
    pub sessions: u32,
    pub sessions_connected: u32,
    pub instruments: u32,
    /// Records without effect, by reason.
    pub stale: u64,
    pub refused: u64,
    pub silent: u64,
    /// What the operator permits to the whole venue: `enabled`, `disabled` or `killed`.
    pub entry: String,
    /// True if the node itself refuses new orders because the disk is nearly full, whatever `entry` says.
    pub is_cancel_only: bool,
    /// Free bytes on the disk of journal or streams, whichever has less. Absent if it cannot be read.
    pub disk_free_bytes: Option<u64>,
    /// Days that this lasts at the rate of the last 24 hours. Absent if nothing grows.
    pub disk_days_left: Option<u64>,
    /// How long a session may stay away after a change of leader, in ns; 0 = without end.
    pub grace_ns: u64,
    /// How far venue time is ahead of the host's clock, in ns; 0 = not ahead.
    pub clock_ahead_ns: u64,
    /// Lines of the event log that could not be written since the start.
    pub log_lines_lost: u64,
    pub day: DayView,
}

/// The answer to `take_snapshot` and `show_snapshot`.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct SnapshotView {
    pub ticket: u64,
    pub state: SnapshotState,
    /// Index of the last batch in the snapshot; 0 until it is taken.
    pub index: u64,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub enum SnapshotState {
    /// The agent has not reached it yet, or is writing it.
    Waiting,
    Taken,
    /// It failed. The node's event log has the reason.
    Failed,
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct DayView {
    pub open: bool,
    /// YYYYMMDD; 0 = none yet.
    pub date: u32,
    /// ns since the Unix epoch.
    pub midnight: u64,
    pub session_name: String,
    /// Which days the node opens by itself.
    pub opening: String,
    /// When the open day will be closed, in ns since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub closes_at: Option<u64>,
    /// When the next day opens by the calendar, in ns since the Unix epoch; absent while a day is open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub opens_at: Option<u64>,
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct BoundsView {
    pub open_orders_max: u32,
    pub instruments_max: u32,
    pub sessions_max: u32,
    pub firms_max: u32,
    pub price_levels_max: u32,
    pub positions_max: u32,
    pub trades_max: u32,
    pub protections_max: u32,
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct CounterView {
    pub id: u32,
    pub name: String,
    pub value: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct FirmView {
    pub id: u32,
    pub code: String,
    /// What the operator permits the firm to enter: `enabled`, `disabled` or `killed`.
    pub entry: String,
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct SessionView {
    pub id: u32,
    pub user: String,
    pub firm: u32,
    pub firm_code: String,
    pub permitted_firms: Vec<u32>,
    pub connected: bool,
    pub epoch: u32,
    pub next_outbound: u64,
    pub open_orders: u32,
    /// What its definition permits.
    pub order_entry: bool,
    /// What the operator permits the session to enter: `enabled`, `disabled` or `killed`.
    pub entry: String,
    pub cancel_on_disconnect: bool,
    /// 0 = a group of its own.
    pub self_trade_group: u32,
    /// As in the configuration: `none`, `newest`, `oldest`, `both` or `decrement`.
    pub self_trade_mode: String,
    /// Which fields it is sent.
    #[serde(default)]
    pub protocol_level: u8,
}

/// The answer to `show_carriers` and `set_bypass`. Counters are those since the start.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct CarriersView {
    /// The network card whose packets can go around the kernel.
    pub interface: String,
    /// True if the card's driver runs the XDP program; false if the kernel does.
    pub native: bool,
    /// Why the card's driver did not accept the program.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub native_refused: Option<String>,
    pub zero_copy: bool,
    /// Number of connections with kernel bypass now.
    pub carried: u64,
    /// How often a connection left the kernel, and how often one returned.
    pub taken: u64,
    pub returned: u64,
    /// Failed attempts to fall back to the kernel. `returned` does not include them.
    pub fallbacks_failed: u64,
    /// The failing step and the error of the last such attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_fallback_error: Option<String>,
    pub packets_received: u64,
    pub packets_sent: u64,
    /// Packets that the venue passed to the kernel.
    pub packets_returned: u64,
    /// Packets that were lost because the venue was slow or had no room.
    pub packets_lost: u64,
    /// The sessions that are logged in, by id.
    pub sessions: Vec<CarrierView>,
}

/// The answer to `capture_packets`.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct PacketsView {
    /// Records of a pcap file, in hexadecimal.
    pub packets: String,
    /// Number of packets since the last request for which there was no room.
    pub missed: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct CarrierView {
    pub session: u32,
    pub user: String,
    /// True: with kernel bypass. False: the kernel carries the connection.
    pub bypass: bool,
    /// Why the kernel got it the last time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct InstrumentView {
    pub id: u32,
    pub symbol: String,
    /// In 1/10,000.
    pub tick_size: u32,
    pub lot_size: u32,
    pub state: String,
    /// True if it was removed from trading. It is forgotten when the next day opens.
    pub retired: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct BookView {
    pub symbol: String,
    pub state: String,
    /// Sequence of the last record applied when the book was read.
    pub sequence: u64,
    /// Best first.
    pub bids: Vec<LevelView>,
    pub asks: Vec<LevelView>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct LevelView {
    /// In 1/10,000.
    pub price: u64,
    pub quantity: u64,
    /// Number of orders. Absent if there are more than a view counts.
    pub orders: Option<u32>,
}

/// All settings of an instrument, and its present trading state.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct InstrumentDetail {
    /// Its rules, named like the configuration's keys.
    pub definition: DefineInstrument,
    pub schedule: ScheduleTimes,
    pub retired: bool,
    pub state: String,
    /// In 1/10,000; 0 = none.
    pub reference_price: u64,
    /// When the auction ends, including its random part, in ns since the Unix epoch; 0 = not by itself.
    pub call_ends: u64,
    /// What would trade now. Absent if nothing would.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<OutcomeView>,
    pub statistics: StatisticsView,
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct OutcomeView {
    /// In 1/10,000.
    pub price: u64,
    /// Shares that would trade.
    pub quantity: u64,
    /// Shares at this price or better which find no counterpart, and their side: `B`, `S`, `N`.
    pub imbalance: u64,
    pub imbalance_side: String,
}

/// Results of the trading day. Prices are in 1/10,000; 0 = none.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct StatisticsView {
    pub symbol: String,
    pub open_price: u32,
    pub high_price: u32,
    pub low_price: u32,
    pub last_price: u32,
    pub closing_price: u32,
    pub previous_close_price: u32,
    pub trade_count: u32,
    /// Shares.
    pub volume: u64,
}

/// Limits of a session or a firm (0 = no limit), and the totals of its live orders.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct LimitsView {
    pub order_quantity_max: u32,
    /// In 1/10,000.
    pub order_notional_max: u64,
    pub open_orders_max: u32,
    pub open_notional_max: u64,
    pub long_max: u64,
    pub short_max: u64,
    pub gross_max: u64,
    /// Absent until the venue has limits or keeps positions, because nothing is counted before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub used: Option<ExposureView>,
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct ExposureView {
    pub open_orders: u32,
    /// In 1/10,000, as decimal text, because it may need more than 64 bits.
    pub open_notional: String,
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct FirmDetail {
    pub firm: FirmView,
    pub limits: LimitsView,
    /// The sessions that may enter orders for the firm, and all their open orders.
    pub sessions: u32,
    pub open_orders: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct SessionDetail {
    pub session: SessionView,
    pub limits: LimitsView,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub throttle: Option<ThrottleView>,
    /// The protection for all orders first, then by group.
    pub protections: Vec<ProtectionView>,
    /// True if there are more than fit into one answer.
    pub more_protections: bool,
}

/// A throttle, and how much of it is used in the present window.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct ThrottleView {
    pub messages_max: u32,
    pub window_ns: u64,
    pub messages: u32,
    /// ns since the Unix epoch.
    pub window_start: u64,
}

/// A market-maker protection, and what it has counted in the present window.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct ProtectionView {
    /// Absent: all orders of the session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group_id: Option<u16>,
    pub window_ns: u64,
    /// Highest number of executions in a window; 0 = no limit.
    pub executions_max: u32,
    pub quantity_max: u64,
    pub executions: u32,
    pub quantity: u64,
    /// ns since the Unix epoch.
    pub window_start: u64,
    /// True if it has tripped: its orders were cancelled, and new ones are refused until a reset.
    pub tripped: bool,
}

/// A trade that can be broken. `journal trace` shows its price.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct TradeView {
    #[serde(with = "super::id")]
    pub match_number: u64,
    pub symbol: String,
    /// Shares.
    pub quantity: u32,
    pub buyer: TradeSideView,
    pub seller: TradeSideView,
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct TradeSideView {
    pub session: u32,
    pub user: String,
    pub firm: u32,
    pub firm_code: String,
    pub user_ref: u32,
}

/// A position in shares. Numbers that may need more than 64 bits are decimal text.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct PositionView {
    pub firm: u32,
    pub firm_code: String,
    pub symbol: String,
    /// A negative value is a short position.
    pub net: String,
    /// Shares bought today, without broken trades.
    pub bought: u64,
    pub sold: u64,
    /// Open shares of live buy orders.
    pub open_buy: u64,
    pub open_sell: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct OrdersView {
    pub orders: Vec<OrderView>,
    /// Present if there are more orders: use it as `after` in the next request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<OrderCursor>,
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct OrderView {
    pub user_ref: u32,
    pub user_ref_index: u8,
    #[serde(with = "super::id")]
    pub reference: u64,
    pub instrument: u32,
    pub symbol: String,
    pub side: String,
    /// In 1/10,000.
    pub price: u64,
    pub open: u32,
    pub shown: u32,
    pub executed: u32,
    pub time_in_force: String,
    pub display: String,
    /// `N`, or the letter of the auction for which the order is.
    pub cross_type: String,
    /// For a stop that waits: its present trigger price, in 1/10,000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trigger: Option<u64>,
    pub firm: u32,
    pub client_order_id: String,
    /// In ns since the Unix epoch; 0 = it never expires by itself.
    pub deadline: u64,
}
