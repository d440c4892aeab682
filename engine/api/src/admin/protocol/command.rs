//! The commands of the admin protocol and their fields.
//!
//! A change keeps every field that the command does not name. Where a missing field means something else, its comment
//! says so.

use super::{
    AcceptLoss, AddNode, ConfirmFeature, FeatureValue, FinaliseFeature, PromoteNode, RemoveNode,
    ReplaceNode, RevertFeature, SetFeatureOperators, SetPolicy, ShowFeatureOrders, SkipPoison,
    SwitchSite, TransferLeadership,
};
use crate::config::{AllocationConfig, CollarActionConfig, SelfTradeModeConfig};
use lockstep_core::inspect::Schedule;
use serde::{Deserialize, Serialize};

/// All commands.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Command {
    ShowStatus,
    ShowDay,
    ShowBounds,
    ShowCounters,
    ShowFirms,
    ShowSessions,
    ShowInstruments,
    ShowFirm(ShowFirm),
    ShowSession(ShowSession),
    ShowInstrument(ShowInstrument),
    ShowBook(ShowBook),
    ShowOrders(ShowOrders),
    ShowPositions(ShowPositions),
    ShowStatistics(ShowStatistics),
    ShowTrade(ShowTrade),
    OpenDay,
    OpenDayOf(OpenDayOf),
    ReopenDay,
    CloseDay,
    CloseDayIn(CloseDayIn),
    KeepDay,
    SetState(SetState),
    StartAuction(StartAuction),
    SetSchedule(SetSchedule),
    SetReferencePrice(SetReferencePrice),
    DefineFirm(DefineFirm),
    DefineSession(DefineSession),
    DefineInstrument(DefineInstrument),
    SetEntry(SetEntry),
    DisconnectSession(DisconnectSession),
    MassCancel(MassCancel),
    CancelOrder(CancelOrder),
    BreakTrade(BreakTrade),
    SetLimits(SetLimits),
    SetThrottle(SetThrottle),
    SetProtection(SetProtection),
    ResetProtection(ResetProtection),
    SetPosition(SetPosition),
    RetireInstrument(RetireInstrument),
    SetGrace(SetGrace),
    SetProtocolLevel(SetProtocolLevel),
    ShowFeatures,
    /// What the programs of the group's members have.
    ShowFeatureMembers,
    /// Which live orders a feature concerns.
    ShowFeatureOrders(ShowFeatureOrders),
    /// How many operators a change of the rules needs, and what waits for a confirmation.
    ShowFeatureOperators,
    CheckFeature(FeatureValue),
    ActivateFeature(FeatureValue),
    RevertFeature(RevertFeature),
    FinaliseFeature(FinaliseFeature),
    /// Confirms what another operator has asked for.
    ConfirmFeature(ConfirmFeature),
    /// How many operators a change of the rules needs.
    SetFeatureOperators(SetFeatureOperators),
    Reload(Reload),
    TakeSnapshot,
    ShowSnapshot(ShowSnapshot),
    ShowCarriers,
    SetBypass(SetBypass),
    CapturePackets,
    ShowCluster,
    TransferLeadership(TransferLeadership),
    ReplaceNode(ReplaceNode),
    AddNode(AddNode),
    RemoveNode(RemoveNode),
    SetPolicy(SetPolicy),
    /// Takes a record out of the log, because applying it aborts every node.
    SkipPoison(SkipPoison),
    /// The group goes on although too many nodes may have forgotten what they confirmed.
    AcceptLoss(AcceptLoss),
    /// The standbys become the voters, and the voters standbys.
    SwitchSite(SwitchSite),
    PromoteNode(PromoteNode),
}

/// Permits or ends kernel bypass. For one session this lasts until its connection ends.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct SetBypass {
    /// False: the kernel carries the connection from now on.
    pub permitted: bool,
    /// `None`: every session, including those that log in later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<u32>,
}

/// Opens a trading day with another date than the calendar's: for example an evening session that counts for tomorrow.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct OpenDayOf {
    /// YYYYMMDD; must be after the last day's date.
    pub date: u32,
}

/// Closes the day after a delay, in which `keep_day` can cancel the close.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct CloseDayIn {
    /// At most an hour.
    pub delay_ms: u64,
}

impl Command {
    /// Returns whether the command only reads.
    pub fn is_view(&self) -> bool {
        match self {
            Self::ShowStatus
            | Self::ShowDay
            | Self::ShowBounds
            | Self::ShowCounters
            | Self::ShowFirms
            | Self::ShowSessions
            | Self::ShowInstruments
            | Self::ShowFirm(_)
            | Self::ShowSession(_)
            | Self::ShowInstrument(_)
            | Self::ShowBook(_)
            | Self::ShowOrders(_)
            | Self::ShowPositions(_)
            | Self::ShowStatistics(_)
            | Self::ShowTrade(_)
            | Self::ShowFeatures
            | Self::ShowFeatureMembers
            | Self::ShowFeatureOrders(_)
            | Self::ShowFeatureOperators
            | Self::CheckFeature(_)
            | Self::ShowSnapshot(_)
            | Self::ShowCarriers
            | Self::ShowCluster => true,
            Self::Reload(reload) => !reload.apply,
            _ => false,
        }
    }

    /// Returns whether the request can change anything. Besides views, the probing forms of cluster commands cannot.
    pub fn has_effect(&self) -> bool {
        match self {
            Self::ReplaceNode(replace) => replace.by.is_some(),
            Self::AddNode(add) => add.node.is_some(),
            Self::SetPolicy(set) => !set.only_check,
            Self::PromoteNode(promote) => !promote.only_check,
            _ => !self.is_view(),
        }
    }
}

/// Asks for the state of a requested snapshot.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct ShowSnapshot {
    /// From the answer to `take_snapshot`.
    pub ticket: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct ShowBook {
    pub symbol: String,
    /// Number of price levels on each side, at most [`LEVELS_MAX`](super::LEVELS_MAX).
    pub levels: u32,
    /// Only bids below this price, in 1/10,000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bids_behind: Option<u64>,
    /// Only asks above this price.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub asks_behind: Option<u64>,
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct ShowInstrument {
    pub symbol: String,
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq, Default)]
#[serde(deny_unknown_fields, default)]
pub struct ShowSession {
    pub id: u32,
    /// Instead of `id`. Upper and lower case do not matter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq, Default)]
#[serde(deny_unknown_fields, default)]
pub struct ShowFirm {
    pub id: u32,
    /// Instead of `id`. Upper and lower case do not matter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
}

/// Shows the positions of a firm, the positions in an instrument, or the one position of both. At least one must be
/// given.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq, Default)]
#[serde(deny_unknown_fields, default)]
pub struct ShowPositions {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub firm: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub symbol: Option<String>,
}

/// Shows prices and volume of the day; without a symbol, of every instrument.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq, Default)]
#[serde(deny_unknown_fields, default)]
pub struct ShowStatistics {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub symbol: Option<String>,
}

/// Shows a trade of the day that can be broken.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct ShowTrade {
    #[serde(with = "super::id")]
    pub match_number: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct ShowOrders {
    pub session: u32,
    /// Shows only orders after this one: `next` of the answer before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<OrderCursor>,
    /// Number of orders, at most [`ORDERS_MAX`](super::ORDERS_MAX).
    pub count: u32,
}

/// A place in a session's list of orders, oldest order reference first.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq, Default)]
#[serde(deny_unknown_fields)]
pub struct OrderCursor {
    pub user_ref: u32,
    #[serde(default)]
    pub user_ref_index: u8,
    #[serde(with = "super::id")]
    pub reference: u64,
}

/// Sets the trading state of one instrument or, without a symbol, of all.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct SetState {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub symbol: Option<String>,
    pub state: State,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub enum State {
    Trading,
    Halted,
    Closed,
    PreOpen,
    OpeningAuction,
    VolatilityAuction,
    ClosingAuction,
}

impl State {
    pub fn letter(self) -> u8 {
        match self {
            Self::Trading => b'T',
            Self::Halted => b'H',
            Self::Closed => b'C',
            Self::PreOpen => b'P',
            Self::OpeningAuction => b'O',
            Self::VolatilityAuction => b'V',
            Self::ClosingAuction => b'L',
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct DefineFirm {
    pub id: u32,
    pub code: String,
}

/// Defines a session, or changes the given fields of one. Its password is only in the configuration file.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq, Default)]
#[serde(deny_unknown_fields)]
pub struct DefineSession {
    pub id: u32,
    /// A new session needs this and its firm.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Id of its firm.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub firm: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub permitted_firms: Option<Vec<u32>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cancel_on_disconnect: Option<bool>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub order_entry: Option<bool>,
    /// 0 = a group of its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub self_trade_group: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub self_trade_mode: Option<SelfTradeModeConfig>,
}

/// The tick size from a price on, both in 1/10,000.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct TickBand {
    pub from_price: u32,
    pub tick_size: u32,
}

/// Defines an instrument, or changes the given fields of one. Prices and collars are in 1/10,000.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq, Default)]
#[serde(deny_unknown_fields)]
pub struct DefineInstrument {
    pub id: u32,
    /// A new instrument needs it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub symbol: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tick_size: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lot_size: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tick_bands: Option<Vec<TickBand>>,
    /// Must be given together with a minimum or a top share; those have no effect alone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allocation: Option<AllocationConfig>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allocation_minimum: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub top_share: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub static_collar: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dynamic_collar: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub collar_action: Option<CollarActionConfig>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auction_duration_ms: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auction_random_end_ms: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub indication_interval_ms: Option<u32>,
}

/// The kinds of auctions.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub enum Auction {
    Opening,
    Volatility,
    Closing,
}

/// The state after an auction.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub enum NextState {
    Trading,
    Closed,
}

/// Starts an auction which ends by itself.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct StartAuction {
    pub symbol: String,
    pub auction: Auction,
    pub duration_ms: u32,
    /// Highest random time that is added to the duration.
    #[serde(default)]
    pub random_end_ms: u32,
    /// If left out: closed after the closing auction, else trading.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_state: Option<NextState>,
}

/// Times in ms after the venue's midnight. A change without a time does not happen by itself.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct ScheduleTimes {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pre_open_ms: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub opening_auction_ms: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trading_ms: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub closing_auction_ms: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub closed_ms: Option<u32>,
    /// Highest random time by which an auction ends later than scheduled.
    #[serde(default)]
    pub random_end_ms: u32,
}

impl ScheduleTimes {
    /// The schedule as the log stores it.
    pub fn schedule(&self) -> Schedule {
        let times = [
            self.pre_open_ms,
            self.opening_auction_ms,
            self.trading_ms,
            self.closing_auction_ms,
            self.closed_ms,
        ];
        Schedule::new(times, self.random_end_ms)
    }
}

/// Sets the whole schedule of an instrument, in ms after the venue's midnight. A change without a time does not happen
/// by itself.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct SetSchedule {
    pub symbol: String,
    pub schedule: ScheduleTimes,
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct SetReferencePrice {
    pub symbol: String,
    /// In 1/10,000, a multiple of the tick size; 0 = none.
    pub price: u64,
}

/// Sets how long a session may stay away after a change of leader or the start of a day before its orders are cancelled.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct SetGrace {
    /// 0 = until the next day opens.
    pub grace_ns: u64,
}

/// Sets which fields a session is sent. Needs the feature `attribution`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct SetProtocolLevel {
    pub session: u32,
    /// 0, or 1: it is told with which firm its orders trade.
    pub level: u8,
}

/// What a command for order entry or limits concerns.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Scope {
    Session(u32),
    Firm(u32),
    Venue,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub enum Entry {
    Enabled,
    /// No new orders; live orders stay.
    Disabled,
    /// No new orders, and all live orders are cancelled.
    Killed,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct SetEntry {
    pub scope: Scope,
    pub entry: Entry,
}

/// Ends a session's connection. Cancel-on-disconnect applies.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct DisconnectSession {
    pub id: u32,
}

/// Cancels all live orders that match every given field. At least one field must be given, or `all` must be true.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq, Default)]
#[serde(deny_unknown_fields, default)]
pub struct MassCancel {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub firm: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub symbol: Option<String>,
    /// `B`, `S`, `T` or `E`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub side: Option<char>,
    /// 0 = orders without a group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group_id: Option<u16>,
    pub all: bool,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct CancelOrder {
    pub session: u32,
    pub user_ref: u32,
    #[serde(default)]
    pub user_ref_index: u8,
    /// If not 0, it must be the order's reference.
    #[serde(default)]
    #[serde(with = "super::id")]
    pub reference: u64,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct BreakTrade {
    #[serde(with = "super::id")]
    pub match_number: u64,
    /// `E` erroneous, `C` consent, `S` supervisory, `X` external.
    pub reason: char,
}

/// Sets the given limits of a session or a firm; 0 = none.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct SetLimits {
    pub scope: Scope,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub order_quantity_max: Option<u32>,
    /// In 1/10,000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub order_notional_max: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub open_orders_max: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub open_notional_max: Option<u64>,
    /// Shares in one instrument; only for a firm.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub long_max: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub short_max: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gross_max: Option<u64>,
}

/// Limits a session's requests in a time window; 0 messages = no limit.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct SetThrottle {
    pub session: u32,
    pub messages_max: u32,
    pub window_ns: u64,
}

/// Sets a market-maker protection. If both limits are 0, it is removed.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct SetProtection {
    pub session: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group_id: Option<u16>,
    pub window_ns: u64,
    #[serde(default)]
    pub executions_max: u32,
    #[serde(default)]
    pub quantity_max: u64,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct ResetProtection {
    pub session: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group_id: Option<u16>,
}

/// Sets a firm's net position without today's trades. A negative value is a short position.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct SetPosition {
    pub firm: u32,
    pub symbol: String,
    pub position: i64,
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct RetireInstrument {
    pub symbol: String,
}

/// Reads the configuration file again and compares its definitions with the state.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct Reload {
    /// True: send the differences to the log. False: only show them.
    pub apply: bool,
}
