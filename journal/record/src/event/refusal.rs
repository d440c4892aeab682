//! The reasons for which the state machine refuses an operator's record.

/// Declares each refusal with its number and its message.
macro_rules! refusals {
    ($($(#[$doc:meta])* $name:ident = $number:literal: $text:literal,)*) => {
        /// Why an operator's record was refused as a whole. Numbers are never reused.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        #[repr(u16)]
        pub enum Refusal {
            $($(#[$doc])* $name = $number,)*
        }

        impl Refusal {
            /// Every refusal, in ascending order of number.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// The error message for an operator.
            pub const fn text(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)*
                }
            }
        }
    };
}

impl Refusal {
    /// Decodes a refusal's number; `None` if this build does not know it.
    pub fn from_u16(value: u16) -> Option<Self> {
        Self::ALL.iter().copied().find(|r| *r as u16 == value)
    }
}

refusals! {
    /// A value is out of range or contradicts the state.
    Unspecified = 1: "a value is out of range or conflicts with the current state",
    /// It has a part that this build does not know and may not ignore.
    UnknownPart = 2: "the record has a part that this release does not support",
    /// The record's source is not an operator.
    NotOperator = 3: "the record did not come from an operator",
    /// The id is 0.
    OutOfBounds = 4: "the id is 0; ids begin at 1",
    /// Another entry has that name.
    Taken = 5: "the name is already in use",
    /// It refers to an undefined firm, session or instrument.
    Undefined = 6: "the firm, session or instrument is not defined",
    /// A field's value is not allowed.
    Value = 7: "a field has an invalid value",
    /// Live orders depend on what it would change.
    LiveOrders = 8: "live orders depend on this setting; cancel them first. Only a change of tick_size or price_min can avoid that, with the feature live_prices",
    /// A day is open.
    DayOpen = 9: "a day is open",
    /// No day is open.
    NoDay = 10: "no day is open",
    /// The date is not after the last day's, or its midnight is in the future.
    Date = 11: "the date is not after the last day's",
    /// Capacity limits may only be raised.
    BoundLowered = 12: "capacity limits may only be raised",
    /// The order is not live.
    NotLive = 13: "no such order is live",
    /// No trade has this match number.
    UnknownTrade = 14: "no trade has this match number",
    /// The table of per-instrument feature values is full.
    Full = 15: "the limit of 1024 per-instrument feature overrides is reached: revert one with --symbol",
    /// The transition from the instrument's current trading state is not allowed.
    State = 16: "invalid transition from the current trading state",
    /// The feature has this value already.
    FeatureUnchanged = 17: "the feature already has this value",
    /// The value is the feature's default, which is set by a revert.
    FeatureDefault = 18: "this is the default value: revert the feature instead",
    /// The feature is not active.
    FeatureInactive = 19: "the feature is not active",
    /// An instrument's lot size exceeds the new limit.
    FeatureLot = 20: "an instrument's lot size exceeds this limit, so it could not trade",
    /// The scheduled time of the change has passed.
    FeatureTime = 21: "the scheduled time has passed",
    /// A guard is not valid, or there are too many.
    FeatureGuard = 22: "a guard is not valid, or there are more than four",
    /// The feature is final.
    FeatureFinal = 23: "the feature is final: it keeps its value",
    /// A prerequisite feature is not active, or not final.
    FeatureNeeds = 24: "a prerequisite feature is not active, or not final",
    /// Another active feature depends on this one.
    FeatureNeeded = 25: "an active feature needs this one: revert that one first",
    /// The feature cannot have a value for one instrument, or the instrument is not defined.
    FeatureScope = 26: "the feature applies to the whole venue, or the instrument is not defined",
    /// This build does not know the kind of record, or only with a feature that is not active.
    UnknownKind = 27: "this command needs a feature that is not active, or a newer release",
    /// The id is above `firms_max`.
    FirmCapacity = 28: "the id is above capacity.firms_max",
    /// The id is above `sessions_max`.
    SessionCapacity = 29: "the id is above capacity.sessions_max",
    /// `instruments_max` is reached.
    InstrumentCapacity = 30: "the instruments, with the retired and the unsettled ones, would exceed capacity.instruments_max",
    /// `positions_max` is reached, or is 0.
    PositionCapacity = 31: "it needs more positions than capacity.positions_max",
    /// `protections_max` is reached.
    ProtectionCapacity = 32: "it needs more protections than capacity.protections_max",
    /// The trade is not among the latest `trades_max`.
    TradeCapacity = 33: "the trade is no longer stored, or a recovery lost it: the number of stored trades is capacity.trades_max",
    /// The trade is already broken.
    TradeBroken = 34: "this trade is already broken",
    /// The trade belongs to an earlier trading session, or is from before the previous day.
    TradeOfEarlierDay = 35: "the trade is from before the last close (also after reopen-day), from before the previous day, or in an instrument that was removed: settle it outside the venue",
    /// A command with the same idempotency key was executed before.
    Duplicate = 36: "a retry of a command that was already executed",
    /// A node has not reported support for the feature.
    FeatureMember = 40: "a node has not reported support for the feature",
    /// Another operator's change is awaiting confirmation.
    FeaturePending = 41: "another operator's change is awaiting confirmation",
    /// No such change is awaiting confirmation.
    FeatureNotPending = 42: "no such change is awaiting confirmation",
    /// The operator who requested a change cannot confirm it.
    FeatureSameOperator = 43: "another user must confirm it, not the requester",
    /// The feature's last change is already reverted.
    FeatureRestored = 44: "the last change is already reverted",
    /// An instrument's tick size is larger than the new price limit.
    FeatureTick = 45: "an instrument's tick size exceeds this limit, so it could not trade",
    /// The activation exempts a node that is not in the cluster.
    FeatureNode = 46: "the exempted node is not in the cluster",
    /// The venue's definition has changed since the staged records were derived from it.
    DefinitionStale = 50: "the venue's definition has changed since the difference was computed: repeat the command",
    /// A staged record is missing or out of order.
    DefinitionIncomplete = 51: "a staged record is missing, as after a leader change: repeat the command",
    /// The staged records exceed their size limit.
    DefinitionTooLarge = 52: "the changes exceed the limit of 64 MiB of records: apply them in several files",
    /// The id or the symbol belongs to a retired instrument.
    Retired = 53: "the id or the symbol belongs to a retired or expired instrument; its symbol is free when the next day begins, a contract's only after `lockstep admin settle`",
    /// An instrument's lowest price is not valid.
    PriceMin = 54: "price_min must be zero or a negative multiple of tick_size, less than 1,999,999,900 price units below zero",
    /// An instrument with zero or negative prices has a collar in percent.
    PercentCollar = 55: "a percentage of a zero or negative price is no collar: with price_min, use static_collar_ticks and dynamic_collar_ticks",
    /// The instrument's scale or currencies would change after they were used.
    ScaleFixed = 57: "the instrument has had an order or a position, so its scale and currencies are fixed: list a new instrument",
    /// A notional limit would cover an instrument whose quote currency has no rate.
    NoRate = 58: "a notional limit would cover a quote currency that has no rate: state the limit currency and the rates in [notional] first",
    /// The limit currency would change while notional limits are stated in it.
    LimitCurrencyFixed = 59: "notional limits are stated in the limit currency: remove them before changing it",
    /// The id of a new instrument is not above that of every deleted one.
    InstrumentIdUsed = 63: "instrument ids are never reused, and an instrument with this id or a higher one was deleted: omit the id",
    /// A contract's expiry time has passed.
    ExpiryPassed = 64: "expires_at must be in the future",
    /// The instrument has neither expired nor been retired.
    NotExpired = 65: "the instrument has not expired: wait for its expires_at, or end it early with `lockstep admin retire`",
    /// The limit of drop copy sessions with a stream is reached.
    DropCopyCapacity = 75: "the limit of 256 drop copy sessions is reached: set drop_copy to \"off\" for one that is no longer used",
    /// An order entry session would become a drop copy session, or the reverse.
    SessionKindFixed = 76: "a session stays an order entry or a drop copy session (drop_copy = \"off\" ends an entitlement): define a new session with another user",
    /// A drop copy session would get another user or firm.
    DropCopyOwnerFixed = 77: "a drop copy session keeps its user and firm, because they can replay its stream: set its drop_copy to \"off\" and define a new session",
    /// An order rule fails the type check, or has an unknown language version.
    RuleInvalid = 78: "the rule fails the type check: `lockstep rule check` shows where",
    /// The number of a new order rule is not the next one.
    RuleNumber = 79: "another rule was defined meanwhile: repeat the command",
    /// No stored order rule has this number.
    RuleUnknown = 80: "no stored rule has this number: `lockstep rule show` lists them",
    /// The order rule upgrades a rule that is not in force.
    RuleUpgrade = 81: "the rule upgrades a rule that is not in force: correct its `upgrades` line, or remove it to start with a fresh state",
    /// A funded instrument lacks a currency, has prices that are not positive, expires, or has too fine a scale.
    FundingInvalid = 82: "a funded instrument needs two different currencies, no price_min, no expires_at, and at most 18 decimal places in price times quantity, or 12 with quote_fee_max",
    /// An instrument would stop being funded after it was used.
    FundingFixed = 83: "the instrument has had an order or a position, so it stays funded: list a new instrument",
    /// The limit of assets is reached.
    AssetCapacity = 84: "with those of deleted instruments, it needs more assets than capacity.assets_max",
    /// No funded instrument has ever had the asset of a transfer.
    AssetUnknown = 85: "no funded instrument has this asset as its base or quote currency: check the code, or define the instrument first",
    /// A withdrawal exceeds the balance less the holds.
    InsufficientFunds = 86: "the withdrawal exceeds the available balance: withdraw less, or cancel the orders that hold the rest",
    /// A deposit would raise the sum of an asset's balances above [`Amount::MAX`](crate::Amount::MAX).
    SupplyExceeded = 87: "the balances of this asset would add up to more than 20 digits before the point",
    /// The same transfer was applied before. For its sender, this is a success.
    TransferRepeated = 88: "this transfer was already applied",
    /// A transfer with this id and other terms was applied before.
    TransferConflict = 89: "the account has a transfer with this id and another asset, amount or direction: use a new id",
    /// The id is below those that are stored, so the transfer may or may not have been applied.
    TransferIdOld = 90: "the id is below all that the account stores, so the venue cannot tell whether it was applied: look it up in drop copy or the exported ledger, and use a higher id only if it is not there",
    /// The feature `funds` would be reverted after an instrument was funded.
    FundsInUse = 91: "an instrument has been funded, so the feature funds can no longer be reverted",
    /// The trade is in a funded instrument.
    TradeFunded = 92: "no trade of a funded instrument can be broken, even one from before its funding: correct any balances with transfers",
    /// An instrument's `price_max` would be below the limit price of a live order.
    OrdersAbovePriceMax = 100: "the instrument has orders above this price_max: cancel them first, as with `lockstep admin mass-cancel --symbol`",
    /// A live order would be off the new tick size or outside the new price range.
    OrdersOffGrid = 110: "a live order's price, trigger or offset would be off the new tick_size or outside the new price range, whose top falls with price_min: choose a tick_size that divides the current one, or cancel that order",
    /// The venue has a definition, and so can no longer get a partition.
    PartitionFixed = 120: "only a new venue can get a partition, with `lockstep init --partition`; this one can serve as partition 0",
    /// Another instrument had this symbol or name earlier on the open day.
    NameReserved = 121: "another instrument had this symbol or name today, and clients may still mean that one: choose another, or wait for the close or the next roll",
    /// Another firm had this code.
    CodeReserved = 122: "another firm had this code, and a repeated transfer may still mean that one: choose another code",
    /// `quote_fee_max` would change while the instrument has live orders.
    QuoteFeeFixed = 123: "the holds of live orders depend on quote_fee_max: cancel the instrument's orders first",
    /// The feature that permits `quote_fee_max` would be reverted while an instrument has it.
    QuoteFeesInUse = 124: "an instrument takes its fees in the quote currency: first set its quote_fee_max to 0%",
    /// The number is not above the last one of its series.
    TransferDecided = 125: "this number of the series has its outcome already: read it from drop copy",
    /// The number is above the next one of its series.
    TransferGap = 126: "the series has not reached this number: send the transfers before it first",
    /// A transfer of a series has the amount 0.
    TransferVoid = 127: "the amount is 0, so only the number is used",
    /// The firm or the payee of a transfer is not defined.
    TransferFirmUnknown = 128: "a firm of the transfer is not defined",
    /// The amount is finer than the asset's precision.
    TransferTooPrecise = 129: "the amount has more decimal places than the asset's precision",
    /// The two-operator rule holds a manual transfer.
    TransferUnconfirmed = 130: "the venue requires two operators: no money moves until another user runs the same command",
    /// Too many outcomes wait for a trading session.
    TransfersUnreported = 131: "100,000 transfers wait for drop copy to report them: repeat this one after the next trading day has opened",
    /// The feature that has the series would be reverted, and their numbers would pay again.
    SeriesInUse = 132: "a series of transfers has been used, so the feature corrections_0_3 can no longer be reverted",
    /// The reference price of an instrument with a price band would be removed.
    ReferencePriceNeeded = 133: "the instrument's price band needs a reference price: set another one, or remove its collars",
    /// The feature `corrections_0_4` would be reverted while the definition needs it.
    KeysInUse = 134: "the definition uses this feature: first reset [firm_defaults], broker, drop_copy = \"funds\", initial_reference_price, reference_notional_min, reference_drift_max and collar_action = \"reprice\"",
    /// The feature `corrections_0_4` would be reverted while the state has a suspension, or an outcome that only it
    /// knows.
    Suspended = 135: "trading is suspended, or frozen transfers await the next trading day: repeat this once the venue trades",
    /// A transfer of a series would take money out of a firm that is stopped.
    TransferFrozen = 136: "the payer's funds are frozen, because it or the venue is killed, or trading is suspended",
    /// The feature `corrections_0_4` would be reverted, but a capacity is never lowered.
    AssetsRaised = 160: "capacity.assets_max has been raised, so the feature corrections_0_4 can no longer be reverted",
    /// An operator has cancelled the manual transfer while it awaited a second one.
    TransferCanceled = 170: "the transfer was cancelled, so this id never pays: use a new id",
    /// A cancel has lost the race with the confirmation.
    TransferApplied = 171: "too late: the transfer is applied, and its money has moved. Reverse it with a new transfer",
    /// A cancel names a transfer that was refused, or that is not stored.
    TransferNotPending = 172: "no transfer with this firm and id awaits a second operator: `lockstep feature operators` lists those that do",
    /// The feature `corrections_0_4` would be reverted while the state has a cancelled transfer.
    CancelsInUse = 173: "a transfer has been cancelled, so the feature corrections_0_4 can no longer be reverted",
    /// A session would become a broker, or stop being one, while it has orders or is listing or cancelling them.
    BrokerBusy = 180: "broker changes only while the session has no open orders: cancel them first, as with `lockstep admin kill --session`",
    /// The record renames a firm that has live orders in a broker session.
    CustomerBusy = 181: "a firm's code changes only while it has no open orders in a broker session: cancel them first with `lockstep admin mass-cancel --firm`",
    /// The record would end an auction whose price is beyond the drift limit, or resume an instrument that was halted
    /// in one.
    AuctionBeyondDrift = 182: "its auction's price is beyond the drift limit: see `lockstep admin show instrument`, and first set the market's price with `lockstep admin set-reference-price`",
    /// The record would pay money out, or end the suspension, while an asset's balances do not add up to its supply.
    LedgerMismatch = 183: "an asset's balances do not add up to its supply: see `lockstep admin status`, and book the difference first (docs/how-to/wrong-ledger.md)",
    /// A booking has the wrong sign, or is larger than the difference.
    DifferenceExceeded = 184: "a booking can only bring the sum of the balances closer to the supply",
    /// The feature `corrections_0_5` would be reverted while the state has a booking.
    BookingsInUse = 185: "a difference has been booked, so the feature corrections_0_5 can no longer be reverted",
    /// The order rule would replace one of another name, or one of its name has another feature.
    RuleName = 186: "a rule can only replace one of the same name: `lockstep rule show` lists the names",
    /// The order rules would exceed their common budget.
    RuleBudget = 187: "together the rules would have more than 400 operations and literals: `lockstep rule show` has their sizes",
    /// The order rule whose fields would be set is not in force.
    RuleNotInForce = 188: "this rule is not in force: `lockstep rule show` has the number of the one that is",
    /// The order rule has no such field for a firm or an instrument, or a value does not have its field's type.
    RuleFields = 189: "the rule has no such field, or a value has the wrong type: `lockstep rule show` lists the fields",
}
