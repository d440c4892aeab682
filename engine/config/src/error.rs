//! Why a configuration or a definition is refused: one enum for each area.
//!
//! A message about a key begins with that key, by which [`Invalid`](super::Invalid) finds its line. A value or limit
//! of type `String` is already formatted in the unit of its key.

use jiff::civil::Date;
use lockstep_record::Currency;
use lockstep_runtime::notation::{Decimal, NotationError, TimeOfDay, TimeOfDayError};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use thiserror::Error;

const HASH_REMEDY: &str = "create a hash with `lockstep admin hash-password`";

/// Why the text of a file is refused.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum FileError {
    #[error("line {line}: {why}")]
    InexactFloat { line: usize, why: NotationError },
    #[error("it has no section [gateway], so it is not a gateway's file; `lockstep init` writes one as gateway.toml")]
    NotGateway,
    /// The TOML parser's message.
    #[error("{0}")]
    Toml(String),
    /// An [`Invalid`](super::Invalid) value, with its line.
    #[error("{0}")]
    Invalid(String),
}

/// Why a single value cannot be parsed, or converted to its stored unit.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ValueError {
    #[error("{value} is too large")]
    TooLarge { value: String },
    #[error("{text:?} is not a multiple of {unit}")]
    NotMultiple { text: String, unit: String },
    #[error("{text:?} is not a size; write it as 64MiB")]
    NotSize { text: String },
    #[error("{text} is too large; write a size below 16EiB")]
    SizeTooLarge { text: String },
    #[error("{key}: {why}")]
    Units { key: String, why: NotationError },
    #[error("{key}: {value} is too large: with quantities in steps of {unit}, the maximum is {max}")]
    QuantityTooLarge { key: String, value: String, unit: String, max: String },
    #[error("{text:?}: expected the 64 hexadecimal digits that `lockstep cluster add` prints")]
    NotClusterIds { text: String },
    #[error("{text:?} is not an address (10.0.0.5) or a network (10.0.0.0/24)")]
    NotAddressRange { text: String },
    #[error("{text:?} is not a time from 1970 to 2554: expected {expected}")]
    NotExpiry { text: String, expected: &'static str },
    #[error("write a tick band as FROM_PRICE:TICK_SIZE, such as 10.00:0.05")]
    NotTickBand,
    #[error("specify a comma-separated list, or `none` for an empty one")]
    EmptyList,
    /// The message of an item's parser.
    #[error("{0}")]
    ListItem(String),
    #[error(transparent)]
    Notation(#[from] NotationError),
}

/// Why a setting of a node or gateway, or a name in a definition, is refused.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum SettingError {
    #[error("{key} = {value}: must be {min} to {max}")]
    OutOfRange { key: String, value: String, min: String, max: String },
    #[error("{key} must be above 0")]
    Zero { key: String },
    #[error("{key} = {bytes}: must be a power of two and at least {min}")]
    NotPowerOfTwo { key: String, bytes: String, min: String },
    #[error("{key} = {value:?}: must be 1 to {length_max} {allowed}")]
    InvalidName { key: String, value: String, length_max: usize, allowed: String },
    #[error("{key} {value} is defined twice")]
    Duplicate { key: String, value: String },
    #[error("admin.{role}_groups: /etc/group has no group {name:?}; create it, or put its id into admin.{role}_gids")]
    UnknownGroup { role: &'static str, name: String },
    #[error("cluster.standbys: node {node} must be one of cluster.nodes")]
    UnlistedStandby { node: u64 },
    #[error("cluster.nodes has {voters} voters and {standbys} standbys: must have a voter, and at most {max} of each")]
    NodeCount { voters: usize, standbys: usize, max: usize },
    #[error("cluster.previous_node = {node}: must differ from cluster.node, because ids are never reused")]
    ReusedNodeId { node: u64 },
    #[error("acknowledge.policy = \"replicated\" needs cluster.nodes")]
    ReplicatedWithoutCluster,
    #[error("cluster.node = {node}, but cluster.nodes is empty")]
    NodeWithoutCluster { node: u64 },
    #[error("acknowledge.policy = \"local\" is for a standalone node; in a cluster, use \"replicated\"")]
    LocalInCluster,
    #[error("cluster.nodes: node = 0: ids start at 1")]
    NodeIdZero,
    #[error("cluster.node = {node}: must be one of cluster.nodes")]
    UnlistedNode { node: u64 },
    #[error("cluster.key_file is missing: a cluster needs a shared key of at least 32 random bytes")]
    MissingKeyFile,
    #[error("cluster.election_timeout = {timeout}: must be at least three times cluster.heartbeat ({heartbeat})")]
    ElectionTimeout { timeout: String, heartbeat: String },
    #[error(
        "cluster.nodes: node {node}: {key} = \"{address}\": must be a host and port that others can connect to. To \
         listen on all interfaces, set {listen}"
    )]
    UnreachableAddress { node: u64, key: &'static str, address: String, listen: &'static str },
    #[error("{key} = \"{address}\": must be an address of this host; the group belongs in feed.multicast")]
    MulticastListener { key: &'static str, address: SocketAddr },
    #[error("{key} = \"{address}\": {other} uses the same port; choose another one")]
    PortInUse { key: &'static str, address: SocketAddr, other: &'static str },
    #[error(
        "feed.multicast = \"{group}\": must be a group in 224.0.0.0/4 with a port above 0, such as \"239.1.1.1:9110\""
    )]
    NotMulticastGroup { group: SocketAddrV4 },
    #[error("feed.multicast requires feed.multicast_interface, the IPv4 address of the NIC that sends it")]
    MulticastWithoutInterface,
    #[error(
        "feed.multicast_interface = \"{nic}\": must be the address of one NIC of this host, as shown by `ip address`"
    )]
    NotInterfaceAddress { nic: Ipv4Addr },
    #[error("feed.multicast_interface requires feed.multicast; set the group or remove this key")]
    InterfaceWithoutMulticast,
    #[error("network.{key} has no effect in a gateway: set it in the nodes' files")]
    NodeOnlyKey { key: &'static str },
    #[error("gateway.nodes has {count} addresses: list 1 to {count_max}, such as [\"10.0.0.1:9001\"]")]
    GatewayNodeCount { count: usize, count_max: usize },
    #[error("gateway.nodes: \"{node}\" has port 0; write the port on which the node listens")]
    GatewayNodePort { node: String },
    #[error("monitor.consoles: {entry:?} is not NODE=URL, such as 2=https://node2.example.com/")]
    NotConsole { entry: String },
    #[error("network.bypass = \"required\" needs an IPv4 address in network.listen")]
    BypassWithoutIpv4,
    #[error("network.bypass_sessions_max must be above 0; to disable kernel bypass, set network.bypass = \"off\"")]
    NoBypassSessions,
    #[error("cluster.bypass_interface is set, but this node has no peers; for clients, set network.bypass")]
    BypassWithoutPeers,
    #[error("cluster.bypass_interface needs the agents order_entry and consensus in the same [[thread]]")]
    BypassOnTwoThreads,
    #[error("gateway.bypass_interface needs kernel bypass; set network.bypass = \"auto\"")]
    LinkBypassAlone,
    #[error("network.send_buffer_bytes = {size}: must be at least 16KiB")]
    SendBufferTooSmall { size: String },
    #[error("seed.features: {name:?} is not a feature that is on or off; choose from {flags}")]
    NotFlag { name: String, flags: String },
    #[error("journal.scrub_every = 0s: must be at least 1s; `scrub_bytes_per_second = 0` disables the scrub")]
    ScrubIntervalZero,
    #[error(
        "journal.batch_bytes_max = {batch}: must be at least 8KiB and, including the batch header, at most {max} and \
         a quarter of both log_buffer_bytes and segment_bytes"
    )]
    BatchSize { batch: String, max: String },
    #[error("[[thread]]: agent {name} is on {count} threads; each agent must be on exactly one")]
    AgentThreadCount { name: String, count: usize },
    #[error("[[thread]]: agent Snapshot may block on the disk; give it one dedicated thread")]
    SharedSnapshotThread,
    #[error("[[thread]]: agent {name} requires [feed]; add that section or remove the agent")]
    AgentWithoutFeed { name: String },
    #[error(
        "[[thread]]: agent {name} may block on the disk; give it one thread that runs only `publisher`, `feed_server` \
         or both"
    )]
    SharedFeedThread { name: String },
}

/// Why a calendar is refused, or a schedule does not fit it.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum DayError {
    #[error("unknown time zone {name:?}: use a name from the IANA database, such as \"Europe/Zurich\" or \"UTC\"")]
    UnknownTimeZone { name: String },
    #[error("{why}; or \"never\" for a venue that trades around the clock")]
    NotCloseTime { why: TimeOfDayError },
    #[error(
        "day.close_at = \"never\" excludes day.closed_weekdays and day.holidays: remove them, or set a time of day"
    )]
    ClosedDaysWithoutClose,
    #[error("day.open_at requires day.close_at")]
    OpenWithoutClose,
    #[error("day.half_days requires day.close_at to be a time of day")]
    HalfDaysWithoutClose,
    #[error("day.close_at: 00:00 is the start of the date; omit the key to close at midnight")]
    CloseAtMidnight,
    #[error("day.half_days: {date} closes at {at}: must be after {begins} and before day.close_at ({close_at})")]
    HalfDayOutOfRange { date: Date, at: TimeOfDay, begins: TimeOfDay, close_at: TimeOfDay },
    #[error(
        "day.half_days: {date} closes at {at} instead of {close_at}, which moves the schedule's closing auction and \
         close to before the instrument has opened; set day.close_at to shortly after the instruments' close"
    )]
    HalfDayBeforeOpen { date: Date, at: TimeOfDay, close_at: TimeOfDay },
    #[error(
        "schedule: the times must ascend from {begin} in this order: pre_open, opening_auction, trading, \
         closing_auction, closed"
    )]
    ScheduleOrder { begin: TimeOfDay },
    #[error("day.{key} has {count} dates: must have at most {count_max}; remove past dates")]
    TooManyDates { key: &'static str, count: usize, count_max: usize },
    #[error("day.{key}: {date} must not be before 1970")]
    DateTooEarly { key: &'static str, date: Date },
    #[error("{date} is not a date")]
    NotDate { date: u32 },
}

/// Why the fields of an instrument, or a price for it, are refused.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum InstrumentError {
    #[error("{key} = {rate}: must be 0% to {max}")]
    FeeTooHigh { key: &'static str, rate: String, max: String },
    #[error("{key} = {rate}: only a funded instrument has fees; set funded = true, or remove the fee")]
    FeeWithoutFunding { key: &'static str, rate: String },
    #[error("funded = true: set base_currency and quote_currency, the assets that a trade exchanges")]
    FundedWithoutCurrencies,
    #[error("funded = true: base_currency and quote_currency are both {base}, and must differ")]
    FundedSameCurrency { base: Currency },
    #[error("funded = true: a funded instrument has only positive prices; remove price_min")]
    FundedPriceMin,
    #[error("funded = true: a contract cannot be funded, because there is no margin; remove expires_at or funded")]
    FundedContract,
    #[error(
        "funded = true: price_decimals and quantity_decimals add up to {places}, but an amount has {max} decimal \
         places; lower one of them"
    )]
    FundedDecimals { places: i32, max: u32 },
    #[error(
        "quote_fee_max = {max}: {key} is {fee}; lower it, or raise quote_fee_max while the instrument has no orders"
    )]
    FeeAboveQuoteFeeMax { max: String, key: &'static str, fee: String },
    #[error(
        "quote_fee_max = {max}: price_decimals and quantity_decimals add up to {places}, but fees in the quote \
         currency allow {places_max}; lower one of them, or set quote_fee_max to 0%"
    )]
    QuoteFeeDecimals { max: String, places: i32, places_max: i32 },
    #[error("part {tag} cannot store {raw}")]
    PartOverflow { tag: u16, raw: u64 },
    #[error("tick_bands: specify at most {max} bands, each with a price and a tick size above 0")]
    TickBandCount { max: usize },
    #[error("{why}; see quantity_decimals and quantity_unit")]
    QuantityUnits { why: ValueError },
    #[error(
        "allocation_minimum requires allocation \"pro-rata\"; top_share (1 to 100) and allocation \"top-share\" \
         require each other"
    )]
    Allocation,
    #[error("price = {price}: must be {min} to {max}{remedy}")]
    SettlementPrice { price: Decimal, min: Decimal, max: String, remedy: &'static str },
    #[error("price = {price}: must be a multiple of the tick size, {tick_size}")]
    OffTick { price: Decimal, tick_size: Decimal },
    #[error("tick_size = {value}: must be {min} to {max}")]
    TickSize { value: Decimal, min: Decimal, max: Decimal },
    #[error("{key} = {value}: must be {min} to {max} ({limit})")]
    Quantity { key: &'static str, value: String, min: String, max: String, limit: &'static str },
    #[error(
        "price_min = {value}: must be {lowest} to 0, in multiples of {step}. The price range is {width} wide, starts \
         one tick below price_min and must reach 0; fewer price_decimals widen it"
    )]
    PriceMin { value: String, lowest: String, step: String, width: String },
    #[error(
        "price_min: collars in percent need positive prices. Set static_collar and dynamic_collar to \"0%\", and use \
         static_collar_ticks and dynamic_collar_ticks"
    )]
    PercentCollarWithPriceMin,
    #[error(
        "tick_bands: from_price must ascend within {min} to {max}, and each tick_size must be a multiple of {step}"
    )]
    TickBands { min: Decimal, max: Decimal, step: Decimal },
    #[error("{key} = {value} is out of range. {help}")]
    RuleOutOfRange { key: String, value: String, help: String },
    #[error("its fields contradict each other")]
    Contradictory,
    #[error("{why}; price_decimals is {decimals}")]
    PriceUnits { why: ValueError, decimals: i8 },
    #[error("price_max = {value}: must be a multiple of the tick size, {step}, up to {ceiling}")]
    PriceMax { value: Decimal, step: Decimal, ceiling: Decimal },
    #[error("position_max = {value}: must be at least the lot size, {lot_size}")]
    PositionMax { value: Decimal, lot_size: Decimal },
    #[error("order_notional_min = {value}: no order at a price of 0 could reach it. Set it or price_min to \"none\"")]
    NotionalMinWithPriceMin { value: Decimal },
    #[error("order_notional_min = {value}: the largest order is worth {max}")]
    NotionalMinTooHigh { value: Decimal, max: Decimal },
    #[error("{key} = {value}: must be {min} to {max}")]
    ReferencePrice { key: &'static str, value: Decimal, min: Decimal, max: Decimal },
    #[error("reference_drift_max = \"{value}%\": must be at most 100%")]
    DriftMax { value: Decimal },
    #[error(
        "price_min: reference_notional_min and reference_drift_max need positive prices. Set them to \"none\" and \"0%\""
    )]
    ReferenceWithPriceMin,
    #[error("{key} = 0: must be above 0, or \"none\" for no limit")]
    ZeroLimit { key: String },
    #[error("quantity_decimals = {decimals}: must be 0 to {max}")]
    QuantityDecimals { decimals: u8, max: u8 },
    #[error(
        "quantity_unit = {unit}: must be a power of ten from 1 to 1000000000; for fractions, set quantity_decimals"
    )]
    QuantityUnit { unit: Decimal },
    #[error("quantity_unit: specify either this or quantity_decimals")]
    QuantityUnitAndDecimals,
    #[error("price_decimals = {decimals}: must be 0 to {max}")]
    PriceDecimals { decimals: u8, max: u8 },
    #[error("{key} = {text:?}: must be {allowed}, or \"{none}\"")]
    InvalidCode { key: &'static str, text: String, allowed: &'static str, none: &'static str },
    #[error(transparent)]
    Value(#[from] ValueError),
}

impl From<InstrumentError> for DefinitionError {
    fn from(error: InstrumentError) -> Self {
        Self::Instrument(Box::new(error))
    }
}

/// Why a password hash is refused, or cannot be created.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum PasswordError {
    #[error("password_argon2id is not a PHC string: {why}; {HASH_REMEDY}")]
    NotPhc { why: String },
    #[error("password_argon2id uses {algorithm}, not argon2id; {HASH_REMEDY}")]
    Algorithm { algorithm: String },
    #[error("password_argon2id has no salt or no hash; {HASH_REMEDY}")]
    Incomplete,
    #[error("password_argon2id has invalid parameters: {why}; {HASH_REMEDY}")]
    Parameters { why: String },
    #[error(
        "password_argon2id has m={memory_kib},t={passes}: must be at most m={memory_kib_max},t={passes_max}; \
         {HASH_REMEDY}"
    )]
    TooCostly { memory_kib: u32, passes: u32, memory_kib_max: u32, passes_max: u32 },
    #[error("password_argon2id has {length} characters: must have at most {max}; {HASH_REMEDY}")]
    TooLong { length: usize, max: usize },
    /// The message of the hash function.
    #[error("{0}")]
    Hashing(String),
}

/// Why a part of the venue's definition is refused.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum DefinitionError {
    #[error("{key} requires the feature {name}: run `lockstep feature activate {name}={value}`")]
    InactiveFeature { key: &'static str, name: &'static str, value: String },
    #[error(
        "firm: session {id} keeps its firm, because its stream has that firm's orders and trades. Define a new \
         session; to reuse the user's name, first run `lockstep admin define session --id {id} --rename --user NAME \
         --password-argon2id none`"
    )]
    FirmChanged { id: u32 },
    #[error("broker: a drop copy session enters no orders; for the orders of all firms, set drop_copy = \"venue\"")]
    BrokerWithDropCopy,
    #[error("broker: an API key trades only for its own firm, so it cannot be a broker; choose another user")]
    BrokerWithApiKey,
    #[error(
        "broker: with its present password, the backend of {user} could trade the money of the session's own firm. \
         Set a different password in the same change, or remove it: \
         `lockstep admin define session --user {user} --broker=false --password-argon2id none`"
    )]
    FormerBrokerKeepsPassword { user: String },
    #[error("notional.rates: rates need a currency: set notional.currency in a file, and apply it")]
    RatesWithoutCurrency,
    #[error("notional.rates: {count} currencies; the limit is {max}")]
    TooManyRates { count: usize, max: usize },
    #[error("{key}: this is notional.currency, whose rate is always 1")]
    RateOfOwnCurrency { key: String },
    #[error("{key} = {rate}: must be {min} to {max}")]
    RateOutOfRange { key: String, rate: String, min: String, max: String },
    #[error("{key}: {text:?} must be 1 to 8 upper-case letters or digits")]
    NotCurrency { key: &'static str, text: String },
    #[error("precision.decimals: {asset:?} must be 1 to 8 upper-case letters or digits")]
    NotAsset { asset: String },
    #[error("precision.decimals.{asset} = {decimals}: must be at most {max}")]
    TooManyDecimals { asset: String, decimals: u8, max: u32 },
    #[error("{key}: {code:?} is not defined; add a [[firm]] with this code")]
    UndefinedFirm { key: &'static str, code: String },
    #[error("permitted_firms has {count} entries: must have at most {max}")]
    TooManyPermittedFirms { count: usize, max: usize },
    #[error(
        "{name}: unknown section; a definition has [capacity], [day], [notional], [precision], [firm_defaults], [[firm]], \
         [[session]] and [[instrument]]"
    )]
    UnknownSection { name: String },
    #[error(
        "cluster.partition: the file belongs to partition {file}, but this is partition {venue}; apply it there, or \
         remove its [cluster] section and that partition's instruments"
    )]
    OtherPartition { file: u8, venue: u8 },
    #[error("limits.{key} requires capacity.positions_max above 0")]
    LimitWithoutPositions { key: &'static str },
    #[error("symbol is missing: give the instrument a code of 1 to 8 characters for OUCH and ITCH")]
    MissingSymbol,
    #[error("day: conflicts with the instrument {symbol}: {why}")]
    CalendarConflict { symbol: String, why: DayError },
    #[error(
        "expires_at = {expiry}: must be after {time}, because an instrument with this symbol is trading; remove the \
         entry, or end the instrument with `lockstep admin retire`"
    )]
    Expired { expiry: String, time: String },
    #[error("expires_at requires capacity.positions_max above 0")]
    ExpiryWithoutPositions,
    #[error("limits.{key}: positions belong to firms; set it in the [[firm]]")]
    PositionLimitOfSession { key: &'static str },
    #[error("throttle.window must be above 0")]
    ThrottleWindowZero,
    #[error(
        "symbol: the instrument is retired; remove it from the file, or list it again once it is deleted, when the \
         next day begins"
    )]
    Retired,
    #[error("schedule: the times must be in ascending order and before 24:00, and random_end at most 1h")]
    IllegalSchedule,
    #[error("limits.{why}")]
    Limits { why: ValueError },
    #[error("id = {id}: must be 1 to {max}; omit it to get the next id")]
    ChosenIdOutOfRange { id: u32, max: u32 },
    #[error(
        "id = {id}: ids are never reused, and instruments up to id {deleted} were deleted; omit it to list a new \
         instrument"
    )]
    ReusedId { id: u32, deleted: u32 },
    #[error("{key} {name:?} is defined twice")]
    DuplicateName { key: &'static str, name: String },
    #[error("id {id} is defined twice")]
    DuplicateId { id: u32 },
    #[error("all {max} ids are in use: raise capacity.{section}s_max")]
    NoFreeId { max: u32, section: &'static str },
    #[error(
        "a new firm needs an id while trading is suspended after possible data loss: the free id {id} may be that of a \
         lost firm, whose deposits the new one would get. Take the id from your own records"
    )]
    PossiblyLostId { id: u32 },
    #[error(
        "all {count_max} locates are in use, also by retired and unsettled instruments: raise \
         capacity.instruments_max"
    )]
    NoFreeLocate { count_max: u32 },
    #[error("id = {id}: the venue has this {section} under id {current}; write that id, or omit the key")]
    IdChanged { id: u32, section: &'static str, current: u32 },
    #[error(
        "id = {id}: belongs to the {section} {other}; omit the key to get a free id, or rename {other} with `lockstep \
         admin define {section} --rename`"
    )]
    IdInUse { id: u32, section: &'static str, other: String },
    #[error("id = {id}: must be 1 to {id_max} (capacity.{section}s_max)")]
    IdOutOfRange { id: u32, id_max: u32, section: &'static str },
    #[error("capacity.{key} = {value}: must be at most {max}")]
    CapacityTooHigh { key: &'static str, value: u32, max: u32 },
    #[error(transparent)]
    Value(#[from] ValueError),
    #[error(transparent)]
    Setting(#[from] SettingError),
    #[error(transparent)]
    Instrument(Box<InstrumentError>),
    #[error(transparent)]
    Password(#[from] PasswordError),
}
