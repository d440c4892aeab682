//! Faults which a test can switch on in the naive venue.

/// Small faults. The comparison with the state machine must detect each of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    None,
    /// A trade has the aggressor's price.
    AggressorPrice,
    /// A partly filled resting order moves to the end of its level.
    PartialFillLosesPriority,
    /// A replacement keeps its priority.
    ReplaceKeepsPriority,
    /// A replacement forgets what its chain has executed.
    ReplaceForgetsExecuted,
    /// The rest of an IOC order stays in the book.
    IocResidualRests,
    /// A limit order trades a tick beyond its limit.
    ThroughOwnLimit,
    /// At a price, the newest order trades first.
    LastComeFirst,
    /// The minimum quantity is ignored.
    MinimumIgnored,
    /// A partial cancel may increase.
    CancelIncreases,
    /// All channels of a session share one sequence of numbers.
    ChannelsShareNumbers,
    /// A rejected order does not use up its number.
    RejectConsumesNothing,
    /// Records of an old connection are accepted.
    StaleTaken,
    /// The open-order bound is one too high.
    BoundOffByOne,
    /// The price-level bound is one too high.
    LevelBoundOffByOne,
    /// Day orders stay after the end of the day.
    DayOrdersSurvive,
    /// A hidden order trades in its turn among the displayed orders at its price.
    HiddenWithDisplayed,
    /// Orders of one party always trade with each other.
    SelfTradeIgnored,
    /// Decrement cancels the whole resting order.
    DecrementCancels,
    /// A post-only order takes from the book.
    PostOnlyTakes,
    /// A reserve order keeps its priority when it displays new shares.
    RefreshKeepsPriority,
    /// Orders that are due together expire by reference, not by deadline.
    ExpiredByReference,
    /// A mass cancel begins with the newest order.
    MassCancelNewestFirst,
    /// New orders are accepted although entry is disabled.
    DisableIgnored,
    /// Outbound numbers continue over days.
    StreamGoesOn,
    /// A kill cancels nothing.
    KillLeavesOrders,
    /// The operator's mass cancel of a firm cancels every firm's orders.
    FirmNotCompared,
    /// A replacement counts in addition to the order that it replaces.
    ReplaceCountsTwice,
    /// One more open order than the limit.
    OpenOrdersOffByOne,
    /// Open sells make room for buys.
    LongNetsSells,
    /// One request more than the throttle allows is accepted.
    ThrottleOffByOne,
    /// New orders are accepted although a protection has tripped.
    TrippedEnters,
    /// A tripped protection does not cancel orders.
    TrippedStays,
    /// A broken trade still counts in the positions.
    BustKeepsPosition,
    /// A session that does not come back in time keeps its orders.
    GraceForgotten,
    /// A stop is triggered only by a trade beyond its price.
    StopBeyondItsPrice,
    /// Triggered stops act by order reference.
    StopsByReference,
    /// A stop that was triggered by a triggered stop acts only with the next record.
    ChainedStopsLate,
    /// A trailing stop does not follow the price.
    TrailingStaysBehind,
    /// A trailing stop moves back with the price.
    TrailingGoesBack,
    /// A triggered stop keeps its order reference.
    TriggeredKeepsReference,
    /// A stop whose trigger was reached before its entry waits.
    ReachedStopWaits,
    /// A replacement forgets the trigger.
    ReplaceForgetsStop,
    /// Prices are checked only against the smallest tick size.
    BandsIgnored,
    /// Orders of a retired instrument stay.
    RetiredKeepsOrders,
    /// Pro-rata shares are not rounded to lots.
    SharesNotInLots,
    /// The smallest share of a pro-rata allocation is ignored.
    SmallestShareIgnored,
    /// The remainder from rounding goes to the last order.
    RestToTheLast,
    /// The first order has no share of its own.
    NoTopShare,
    /// The first order's share is rounded down.
    TopShareRoundedDown,
    /// Orders of the aggressor's own party trade with it.
    OwnPartyTrades,
    /// An allocation may change while orders rest.
    AllocationChangesAnyTime,
    /// A midpoint between two ticks is the lower one on both sides.
    MidpointRoundsDown,
    /// A pegged order goes beyond its limit.
    PegThroughItsLimit,
    /// A pegged order goes up to the other side's quote.
    PegMeetsTheQuote,
    /// Of pegged orders at one price, the newest trades first.
    NewestPegFirst,
    /// Of two pegged orders that cross, the older one is the aggressor.
    OldestPegTakes,
    /// New displays of a reserve order always have the same size.
    RandomIsNot,
    /// Among the prices with the highest volume, any one is chosen.
    AuctionIgnoresImbalance,
    /// A surplus does not influence the price.
    AuctionIgnoresPressure,
    /// The price is always the middle, whatever the reference is.
    AuctionIgnoresReference,
    /// Market orders trade after limit orders.
    AuctionMarketLast,
    /// Reserves take no part in an auction.
    AuctionWithoutReserves,
    /// Orders for an auction only stay after it.
    AuctionOrdersStay,
    /// Every auction ends without a random time.
    RandomEndIgnored,
    /// The schedule ends an operator's halt.
    ScheduleEndsHalt,
    /// Orders trade beyond collars.
    CollarIgnored,
    /// A day's prices continue those of the last day.
    PricesGoOn,
    /// An auction that was due during an outage trades at the start.
    OutageIgnored,
    /// An auction that was interrupted by the end of the day does not start again.
    CutShortForgotten,
    /// An activated feature changes nothing.
    FeaturesIgnored,
    /// A planned change of a feature does not happen.
    PlansForgotten,
    /// A guard permits one event too many.
    GuardOffByOne,
    /// An instrument follows the venue's value of a feature, and not its own.
    OwnValuesIgnored,
    /// The search for a minimum quantity has no bound.
    LooksUnbounded,
    /// Sessions of every protocol level are told with whom they trade.
    LevelIgnored,
    /// An order shows its firm also if it does not want to.
    FirmAlwaysShown,
    /// An order cannot be reduced to the smallest part that it may keep.
    ReducedTooFarByOne,
    /// The highest permitted price is rejected.
    PriceMaxOffByOne,
    /// The highest permitted quantity is rejected.
    QuantityMaxOffByOne,
    /// A reserve order may display its shares once more than permitted.
    DisplaysOffByOne,
    /// Orders of professional customers stay when the venue does not know them any more.
    ProfessionalsStay,
    /// A guard takes back the whole feature, and not only its last change.
    EarlierValueForgotten,
    /// A guard's window is 1 ns longer.
    GuardWindowOffByOne,
    /// A replacement does not show the firm, although its original did.
    ReplaceForgetsAttribution,
    /// A replacement that names no time expires anew, or never.
    ReplaceForgetsDeadline,
    /// A minimum quantity may be any number.
    MinimumNotInLots,
    /// An order is reduced to any number.
    ReducedNotToLots,
    /// A mass cancel for a group cancels all orders.
    GroupNotCompared,
    /// A mass cancel for a side cancels both.
    SideNotCompared,
    /// The answer to a query is the last number, not the next one.
    QueryTellsLastNumber,
    /// A sell order may be modified to any kind of sell.
    ModifiedToAnySide,
    /// An order may have one execution more than the work limit.
    WorkLimitOffByOne,
    /// Triggered stops and pegged orders act in the same record, however much work it has done.
    NoBacklog,
    /// An order begins to trade although the work limit stops it before its minimum quantity.
    MinimumIgnoresWorkLimit,
    /// Due events happen before each record, not only before a batch's first.
    DueBetweenRecords,
    /// Pegged orders trade, and tripped protections cancel, only at the end of the batch.
    SettledWithTheBatch,
}

pub const FAULTS: [Fault; 86] = [
    Fault::AggressorPrice,
    Fault::PartialFillLosesPriority,
    Fault::ReplaceKeepsPriority,
    Fault::ReplaceForgetsExecuted,
    Fault::IocResidualRests,
    Fault::ThroughOwnLimit,
    Fault::LastComeFirst,
    Fault::MinimumIgnored,
    Fault::CancelIncreases,
    Fault::ChannelsShareNumbers,
    Fault::RejectConsumesNothing,
    Fault::StaleTaken,
    Fault::BoundOffByOne,
    Fault::LevelBoundOffByOne,
    Fault::DayOrdersSurvive,
    Fault::HiddenWithDisplayed,
    Fault::SelfTradeIgnored,
    Fault::DecrementCancels,
    Fault::PostOnlyTakes,
    Fault::RefreshKeepsPriority,
    Fault::ExpiredByReference,
    Fault::MassCancelNewestFirst,
    Fault::DisableIgnored,
    Fault::StreamGoesOn,
    Fault::KillLeavesOrders,
    Fault::FirmNotCompared,
    Fault::ReplaceCountsTwice,
    Fault::OpenOrdersOffByOne,
    Fault::ThrottleOffByOne,
    Fault::TrippedEnters,
    Fault::TrippedStays,
    Fault::BustKeepsPosition,
    Fault::GraceForgotten,
    Fault::StopBeyondItsPrice,
    Fault::StopsByReference,
    Fault::ChainedStopsLate,
    Fault::TrailingStaysBehind,
    Fault::TrailingGoesBack,
    Fault::TriggeredKeepsReference,
    Fault::ReachedStopWaits,
    Fault::ReplaceForgetsStop,
    Fault::BandsIgnored,
    Fault::RetiredKeepsOrders,
    Fault::SharesNotInLots,
    Fault::SmallestShareIgnored,
    Fault::RestToTheLast,
    Fault::NoTopShare,
    Fault::TopShareRoundedDown,
    Fault::OwnPartyTrades,
    Fault::AllocationChangesAnyTime,
    Fault::MidpointRoundsDown,
    Fault::PegThroughItsLimit,
    Fault::PegMeetsTheQuote,
    Fault::NewestPegFirst,
    Fault::OldestPegTakes,
    Fault::RandomIsNot,
    Fault::AuctionIgnoresImbalance,
    Fault::AuctionIgnoresPressure,
    Fault::AuctionIgnoresReference,
    Fault::AuctionMarketLast,
    Fault::AuctionWithoutReserves,
    Fault::AuctionOrdersStay,
    Fault::RandomEndIgnored,
    Fault::ScheduleEndsHalt,
    Fault::CollarIgnored,
    Fault::PricesGoOn,
    Fault::OutageIgnored,
    Fault::CutShortForgotten,
    Fault::FeaturesIgnored,
    Fault::PlansForgotten,
    Fault::GuardOffByOne,
    Fault::OwnValuesIgnored,
    Fault::LevelIgnored,
    Fault::FirmAlwaysShown,
    Fault::PriceMaxOffByOne,
    Fault::QuantityMaxOffByOne,
    Fault::ReplaceForgetsAttribution,
    Fault::ReplaceForgetsDeadline,
    Fault::ReducedNotToLots,
    Fault::GroupNotCompared,
    Fault::SideNotCompared,
    Fault::QueryTellsLastNumber,
    Fault::ModifiedToAnySide,
    Fault::WorkLimitOffByOne,
    Fault::NoBacklog,
    Fault::MinimumIgnoresWorkLimit,
];

/// Mistakes that are visible only in batches with several records.
pub const BATCH_FAULTS: [Fault; 2] = [Fault::DueBetweenRecords, Fault::SettledWithTheBatch];

/// Mistakes that the random streams of a usual run may not show. The days in `tests/released` were searched for them.
pub const RARE_FAULTS: [Fault; 8] = [
    Fault::EarlierValueForgotten,
    Fault::LongNetsSells,
    Fault::LooksUnbounded,
    Fault::ReducedTooFarByOne,
    Fault::DisplaysOffByOne,
    Fault::ProfessionalsStay,
    Fault::GuardWindowOffByOne,
    Fault::MinimumNotInLots,
];
