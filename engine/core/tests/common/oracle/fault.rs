//! Faults that a test can inject into the oracle.

use super::super::flow::Mix;

macro_rules! faults {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// Single-rule faults. The comparison with the state machine must detect each of them.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Fault {
            None,
            $($(#[$doc])* $name,)*
        }

        /// Every fault. A day in `tests/released` must detect each of them.
        pub const ALL_FAULTS: &[Fault] = &[$(Fault::$name,)*];
    };
}

faults! {
    /// A trade has the aggressor's price.
    AggressorPrice,
    /// A partly filled resting order moves to the end of its level.
    PartialFillLosesPriority,
    /// A replacement keeps its priority.
    ReplaceKeepsPriority,
    /// A replacement ignores the executed quantity of its chain.
    ReplaceIgnoresExecuted,
    /// The remainder of an IOC order stays in the book.
    IocResidualRests,
    /// A limit order trades a tick beyond its limit.
    ThroughOwnLimit,
    /// At a price, the newest order trades first.
    NewestFirst,
    /// The minimum quantity is ignored.
    MinimumIgnored,
    /// A partial cancel may increase the quantity.
    CancelIncreases,
    /// All channels of a session share one sequence of numbers.
    ChannelsShareNumbers,
    /// A rejected order does not consume its number.
    RejectConsumesNothing,
    /// Records of an old connection are accepted.
    StaleAccepted,
    /// The open-order capacity is one too high.
    BoundOffByOne,
    /// The price-level capacity is one too high.
    LevelBoundOffByOne,
    /// Day orders stay after the end of the day.
    DayOrdersSurvive,
    /// A hidden order has time priority among the displayed orders at its price.
    HiddenWithDisplayed,
    /// Orders of one party always trade with each other.
    SelfTradeIgnored,
    /// Decrement cancels the whole resting order.
    DecrementCancels,
    /// A post-only order takes liquidity.
    PostOnlyTakes,
    /// A reserve order keeps its priority on a refresh.
    RefreshKeepsPriority,
    /// Orders that are due together expire by reference, not by deadline.
    ExpiredByReference,
    /// A mass cancel begins with the newest order.
    MassCancelNewestFirst,
    /// New orders are accepted although entry is disabled.
    DisableIgnored,
    /// Outbound numbers continue over days.
    StreamNumbersNotReset,
    /// A day roll enables order entry that the client has disabled.
    RollEnablesEntry,
    /// A roll expires GTC orders.
    RollEndsGtc,
    /// An aggressor trades with expired orders that no slice has removed yet.
    ExpiredOrderTrades,
    /// Such orders take part in an auction.
    ExpiredInAuction,
    /// Pegged orders follow their prices.
    PegFollowsExpired,
    /// They can be replaced, or released as stops.
    ExpiredOrderRevived,
    /// Trades from before a day roll cannot be broken.
    RollEndsBreaks,
    /// A kill cancels nothing.
    KillLeavesOrders,
    /// The operator's mass cancel of a firm cancels every firm's orders.
    FirmNotCompared,
    /// A replacement counts against limits in addition to the order that it replaces.
    ReplaceCountsTwice,
    /// The open-order limit permits one order too many.
    OpenOrdersOffByOne,
    /// Open sells offset buys.
    LongNetsSells,
    /// One request more than the throttle allows is accepted.
    ThrottleOffByOne,
    /// New orders are accepted although a protection has tripped.
    TrippedEnters,
    /// A tripped protection does not cancel orders.
    TrippedStays,
    /// A broken trade still counts in the positions.
    BustKeepsPosition,
    /// A session that does not reconnect in time keeps its orders.
    GraceNeverExpires,
    /// A stop is triggered only by a trade beyond its price.
    StopBeyondItsPrice,
    /// Triggered stops activate in the order of their references.
    StopsByReference,
    /// A stop triggered by another stop activates only with the next record.
    ChainedStopsLate,
    /// A trailing stop does not follow the price.
    TrailingStaysBehind,
    /// A trailing stop moves back with the price.
    TrailingGoesBack,
    /// A triggered stop keeps its order reference.
    TriggeredKeepsReference,
    /// A stop whose trigger was reached before its entry waits.
    ReachedStopWaits,
    /// A replacement drops the trigger.
    ReplaceDropsStop,
    /// Prices are checked only against the smallest tick size.
    BandsIgnored,
    /// Orders of a retired instrument stay.
    RetiredKeepsOrders,
    /// Pro-rata allocations are not rounded to lots.
    AllocationNotInLots,
    /// The minimum pro-rata allocation is ignored.
    MinimumAllocationIgnored,
    /// The remainder from rounding goes to the last order.
    RemainderToLast,
    /// The top order gets no priority allocation.
    NoTopShare,
    /// The top order's allocation is rounded down.
    TopShareRoundedDown,
    /// Orders of the aggressor's own party trade with it.
    OwnPartyTrades,
    /// The allocation rule may change while orders rest.
    AllocationChangesAnyTime,
    /// A midpoint between two ticks is the lower one on both sides.
    MidpointRoundsDown,
    /// A pegged order goes beyond its limit.
    PegThroughItsLimit,
    /// A pegged order may reach the opposite quote.
    PegLocksQuote,
    /// Of pegged orders at one price, the newest trades first.
    NewestPegFirst,
    /// Of two pegged orders that cross, the older one is the aggressor.
    OldestPegTakes,
    /// Refreshes of a reserve order always have the same size.
    RefreshNotRandom,
    /// Among the prices with the highest volume, any one is chosen.
    AuctionIgnoresImbalance,
    /// The imbalance does not influence the price.
    AuctionIgnoresPressure,
    /// The price is always the middle, regardless of the reference price.
    AuctionIgnoresReference,
    /// Market orders trade after limit orders.
    AuctionMarketLast,
    /// Reserves do not participate in an auction.
    AuctionWithoutReserves,
    /// Auction-only orders stay after the auction.
    AuctionOrdersStay,
    /// Auctions have no random end.
    RandomEndIgnored,
    /// The schedule ends an operator's halt.
    ScheduleEndsHalt,
    /// Orders trade beyond collars.
    CollarIgnored,
    /// The daily prices are not reset.
    DailyPricesNotReset,
    /// An auction that was due during an outage trades at the start.
    OutageIgnored,
    /// An auction interrupted by the end of the day does not restart.
    InterruptedAuctionDropped,
    /// An activated feature changes nothing.
    FeaturesIgnored,
    /// A planned change of a feature does not happen.
    PlansIgnored,
    /// A guard permits one event too many.
    GuardOffByOne,
    /// An instrument's override is ignored.
    OverridesIgnored,
    /// The scan for a minimum quantity is unlimited.
    ScanUnlimited,
    /// Sessions of every protocol level receive the contra firm.
    LevelIgnored,
    /// An order's firm is disclosed without the attribution option.
    FirmAlwaysShown,
    /// An order cannot be reduced to the smallest permitted fraction.
    ReducedTooFarByOne,
    /// The highest permitted price is rejected.
    PriceMaxOffByOne,
    /// A trade at zero sets no last price.
    ZeroIsNoPrice,
    /// A negative midpoint is rounded towards zero.
    MidpointTowardsZero,
    /// No notional limit stops a trade at a negative price.
    NegativeNotionalIgnored,
    /// A collar in ticks is one tick wider.
    CollarTicksOffByOne,
    /// The highest permitted quantity is rejected.
    QuantityMaxOffByOne,
    /// A reserve order may refresh once more than permitted.
    DisplaysOffByOne,
    /// Professional customers' orders stay after their feature is reverted.
    ProfessionalsStay,
    /// A guard reverts the whole feature instead of its last change.
    PreviousValueDropped,
    /// A guard's window is 1 ns longer.
    GuardWindowOffByOne,
    /// A replacement does not inherit attribution.
    ReplaceDropsAttribution,
    /// A replacement without an expiry option does not inherit the deadline.
    ReplaceDropsDeadline,
    /// A minimum quantity need not be a multiple of the lot size.
    MinimumNotInLots,
    /// A reduced quantity need not be a multiple of the lot size.
    ReducedNotToLots,
    /// A mass cancel for a group cancels all orders.
    GroupNotCompared,
    /// A mass cancel for a side cancels both.
    SideNotCompared,
    /// The response to a query is the last number instead of the next.
    QueryReturnsLastNumber,
    /// A sell order may be modified to any kind of sell.
    ModifiedToAnySide,
    /// An order may have one execution more than the work limit.
    WorkLimitOffByOne,
    /// Triggered stops and pegged orders activate in the same record, regardless of the work limit.
    NoBacklog,
    /// An order begins to trade although the work limit stops it before its minimum quantity.
    MinimumIgnoresWorkLimit,
    /// Due events happen before each record, not only before a batch's first.
    DueBetweenRecords,
    /// Pegged orders trade, and tripped protections cancel, only at the end of the batch.
    CascadeWithTheBatch,
    /// A reserve order holds funds only for its displayed quantity.
    ReserveNotHeld,
    /// A stop holds nothing until it is triggered.
    StopNotHeld,
    /// A replacement cannot use the hold of its original.
    ReplaceHoldsTwice,
    /// Fees are rounded down.
    FeeRoundedDown,
    /// The buyer in an auction pays the taker fee.
    TakerFeeInAuction,
    /// A repeated transfer is applied again.
    TransferPaysTwice,
    /// The retry of a refused transfer is checked again, and may pay.
    RefusalLeavesIdFree,
    /// A cancelled transfer is forgotten, so two delayed requests pay it.
    CancelLeavesIdFree,
    /// A withdrawal may take what orders hold.
    HeldFundsWithdrawn,
    /// A trade in a funded instrument can be broken.
    FundedTradeBroken,
    /// A buy holds the current taker fee instead of `quote_fee_max`.
    OnlyTakerFeeHeld,
    /// A market buy takes a part of a lot.
    BudgetNotInLots,
    /// The fees that a market buy has paid do not reduce its budget.
    BudgetIgnoresFee,
    /// The remainder of a market buy whose budget is spent is treated like any other, so it breaches a collar.
    SpentBudgetIgnored,
    /// Self-trade prevention cancels only what a market buy could pay for at the current price.
    SelfTradeEndsOnlySlice,
    /// A broker's request without a defined firm is for the session's own.
    BrokerFallsBackToItsFirm,
    /// Two customers of one broker session do not trade with each other.
    BrokerIsOneParty,
    /// A broker's customer trades with itself unless a mode is set.
    BrokerHasNoMode,
    /// A firm's own session trades with the order that a broker entered for it.
    KeyTradesWithItsBrokerOrder,
    /// A Mass Cancel reaches the firm's orders in every broker session.
    BrokerCancelsOtherSessions,
    /// A query for one customer restates all orders of the session.
    AllCustomersListed,
    /// One customer's restatement delays that of another.
    CustomersShareQueryBudget,
    /// A guard counts a broker's customers as one firm.
    GuardCountsBrokerOnce,
}

pub const FAULTS: [Fault; 88] = [
    Fault::AggressorPrice,
    Fault::PartialFillLosesPriority,
    Fault::ReplaceKeepsPriority,
    Fault::ReplaceIgnoresExecuted,
    Fault::IocResidualRests,
    Fault::ThroughOwnLimit,
    Fault::NewestFirst,
    Fault::MinimumIgnored,
    Fault::CancelIncreases,
    Fault::ChannelsShareNumbers,
    Fault::RejectConsumesNothing,
    Fault::StaleAccepted,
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
    Fault::StreamNumbersNotReset,
    Fault::RollEnablesEntry,
    Fault::RollEndsBreaks,
    Fault::KillLeavesOrders,
    Fault::FirmNotCompared,
    Fault::ReplaceCountsTwice,
    Fault::OpenOrdersOffByOne,
    Fault::ThrottleOffByOne,
    Fault::TrippedEnters,
    Fault::TrippedStays,
    Fault::BustKeepsPosition,
    Fault::GraceNeverExpires,
    Fault::StopBeyondItsPrice,
    Fault::StopsByReference,
    Fault::ChainedStopsLate,
    Fault::TrailingStaysBehind,
    Fault::TrailingGoesBack,
    Fault::TriggeredKeepsReference,
    Fault::ReachedStopWaits,
    Fault::ReplaceDropsStop,
    Fault::BandsIgnored,
    Fault::RetiredKeepsOrders,
    Fault::AllocationNotInLots,
    Fault::MinimumAllocationIgnored,
    Fault::RemainderToLast,
    Fault::NoTopShare,
    Fault::TopShareRoundedDown,
    Fault::OwnPartyTrades,
    Fault::AllocationChangesAnyTime,
    Fault::MidpointRoundsDown,
    Fault::PegThroughItsLimit,
    Fault::PegLocksQuote,
    Fault::NewestPegFirst,
    Fault::OldestPegTakes,
    Fault::RefreshNotRandom,
    Fault::AuctionIgnoresImbalance,
    Fault::AuctionIgnoresPressure,
    Fault::AuctionIgnoresReference,
    Fault::AuctionMarketLast,
    Fault::AuctionWithoutReserves,
    Fault::AuctionOrdersStay,
    Fault::RandomEndIgnored,
    Fault::ScheduleEndsHalt,
    Fault::CollarIgnored,
    Fault::DailyPricesNotReset,
    Fault::OutageIgnored,
    Fault::InterruptedAuctionDropped,
    Fault::FeaturesIgnored,
    Fault::PlansIgnored,
    Fault::GuardOffByOne,
    Fault::OverridesIgnored,
    Fault::LevelIgnored,
    Fault::FirmAlwaysShown,
    Fault::PriceMaxOffByOne,
    Fault::QuantityMaxOffByOne,
    Fault::ReplaceDropsAttribution,
    Fault::ReplaceDropsDeadline,
    Fault::ReducedNotToLots,
    Fault::GroupNotCompared,
    Fault::SideNotCompared,
    Fault::QueryReturnsLastNumber,
    Fault::ModifiedToAnySide,
    Fault::WorkLimitOffByOne,
    Fault::NoBacklog,
    Fault::MinimumIgnoresWorkLimit,
];

/// Faults that are visible only in batches with several records.
pub const BATCH_FAULTS: [Fault; 2] = [Fault::DueBetweenRecords, Fault::CascadeWithTheBatch];

/// Faults that need frequent rolls and small slices.
pub const EXPIRY_FAULTS: [Fault; 5] = [
    Fault::RollEndsGtc,
    Fault::ExpiredOrderTrades,
    Fault::ExpiredInAuction,
    Fault::PegFollowsExpired,
    Fault::ExpiredOrderRevived,
];

/// Faults that need prices around zero, each with the mix that detects it soonest.
pub const SIGNED_FAULTS: [(Fault, Mix); 3] = [
    (Fault::ZeroIsNoPrice, Mix::Stops),
    (Fault::MidpointTowardsZero, Mix::Pegs),
    (Fault::CollarTicksOffByOne, Mix::Auctions),
];

/// Faults that need broker sessions.
pub const BROKER_FAULTS: [Fault; 8] = [
    Fault::BrokerFallsBackToItsFirm,
    Fault::BrokerIsOneParty,
    Fault::BrokerHasNoMode,
    Fault::KeyTradesWithItsBrokerOrder,
    Fault::BrokerCancelsOtherSessions,
    Fault::AllCustomersListed,
    Fault::CustomersShareQueryBudget,
    Fault::GuardCountsBrokerOnce,
];

/// Faults that need funded instruments.
pub const FUNDS_FAULTS: [Fault; 8] = [
    Fault::ReserveNotHeld,
    Fault::StopNotHeld,
    Fault::ReplaceHoldsTwice,
    Fault::FeeRoundedDown,
    Fault::TakerFeeInAuction,
    Fault::TransferPaysTwice,
    Fault::HeldFundsWithdrawn,
    Fault::FundedTradeBroken,
];

/// Faults of funds that need the feature `corrections_0_3`.
pub const CORRECTED_FUNDS_FAULTS: [Fault; 6] = [
    Fault::RefusalLeavesIdFree,
    Fault::OnlyTakerFeeHeld,
    Fault::BudgetNotInLots,
    Fault::BudgetIgnoresFee,
    Fault::SpentBudgetIgnored,
    Fault::SelfTradeEndsOnlySlice,
];
