//! The bodies of all commands: one rkyv type for each kind and version.
//!
//! Fields hold the client's values unchanged, even invalid ones. Only the state machine accepts or
//! rejects them, so every node produces the same response. Text keeps its space padding. Field
//! offsets are checked at compile time, and `_reserved` fields are written as zeros.
//!
//! Client requests use the field names, letters and units of OUCH 5.0, documented in `lockstep_wire::ouch`; prices and
//! quantities are in their instrument's units. In operator records, `session`, `firm` and `instrument` are the ids
//! assigned by [`DefineSession`], [`DefineFirm`] and [`DefineInstrument`]. `docs/reference/matching.md` specifies the
//! effect of each command.

// rkyv derives a resolver type without `Debug` for each body. No other code uses it.
#![allow(missing_debug_implementations)]

use crate::codes::acknowledge_policy;
use crate::field::FieldValue;
use crate::letter_enum;
use crate::record::{Body, Kind, Policy, Record};
use rkyv::rancor::Failure;
use rkyv::ser::writer::Buffer;
use rkyv::{Archive, Deserialize, Serialize};

/// Declares each body with its [`Kind`]. `=> letter` names the constructor of a field's [`FieldValue`], if its type
/// does not determine it.
macro_rules! bodies {
    (@value $field:expr) => { FieldValue::from($field) };
    (@value $field:expr, $format:ident) => { FieldValue::$format($field) };
    ($(
        $(#[$doc:meta])*
        $name:ident / $archived:ident = $kind:ident($number:literal, $kind_name:literal)
            v $version:literal $policy:ident, $length:literal bytes {
            $( $(#[$field_doc:meta])* $offset:literal $field:ident: $type:ty $(=> $format:ident)?, )*
        }
    )*) => {$(
        $(#[$doc])*
        #[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
        #[rkyv(derive(Debug))]
        pub struct $name {
            $(
                $(#[$field_doc])*
                #[doc = concat!("\n\nBody offset ", stringify!($offset), ".")]
                pub $field: $type,
            )*
        }

        const _: () = {
            assert!($kind_name.eq_ignore_ascii_case(stringify!($kind)));
            assert!(size_of::<$archived>() == $length && $length % 8 == 0);
            assert!(align_of::<$archived>() <= 8);
            $( assert!(core::mem::offset_of!($archived, $field) == $offset); )*
            // There is no implicit padding: the sizes of the fields add up to the whole.
            assert!(0 $( + size_of::<<$type as Archive>::Archived>() )* == $length);
        };

        impl Body for $name {
            type Archived = $archived;
            const KIND: Kind = Kind::$kind;
            const VERSION: u8 = $version;
            const POLICY: Policy = Policy::$policy;
            const LENGTH: usize = $length;

            #[inline]
            fn write(&self, out: &mut [u8]) {
                assert!(out.len() == $length);
                // Field by field, because other crates cannot inline the code that rkyv derives for the whole body. The
                // assertions above make the bytes the same.
                $(
                    let mut buffer = Buffer::from(&mut out[$offset..][..size_of::<<$type as Archive>::Archived>()]);
                    // Writing a flat archive from position 0 into a buffer of its size cannot fail.
                    assert!(rkyv::api::serialize_using::<_, Failure>(&self.$field, &mut buffer) == Ok(0));
                )*
            }

            #[inline(always)]
            fn view(bytes: &[u8]) -> Option<&$archived> {
                if bytes.len() != $length {
                    return None;
                }
                rkyv::api::low::access_pos::<$archived, Failure>(bytes, 0).ok()
            }

            fn from_archived(archived: &$archived) -> Self {
                rkyv::api::deserialize_using::<Self, _, Failure>(archived, &mut ())
                    .unwrap_or_else(|_| unreachable!("integers always deserialize"))
            }
        }
    )*

        impl Kind {
            $(
                #[doc = concat!("Body: [`", stringify!($name), "`].")]
                pub const $kind: Self = Self($number);
            )*

            /// The kind's name in messages and JSON; `None` if this build does not know the kind.
            #[deny(unreachable_patterns, reason = "two kinds have the same number")]
            pub const fn name(self) -> Option<&'static str> {
                match self {
                    $( Self::$kind => Some($kind_name), )*
                    _ => None,
                }
            }
        }

        /// Visits the fields of a record's body in layout order, except `_reserved`. Returns `None`
        /// if this build does not know the kind, the version or the length.
        pub fn visit_fields(
            record: &Record<'_>,
            visit: &mut dyn FnMut(&'static str, FieldValue<'_>),
        ) -> Option<()> {
            match record.header().kind {
                $( Kind::$kind => {
                    let body = $name::from_archived(record.body::<$name>()?);
                    $( if !stringify!($field).starts_with('_') {
                        visit(stringify!($field), bodies!(@value &body.$field $(, $format)?));
                    } )*
                } )*
                _ => return None,
            }
            Some(())
        }
    };
}

bodies! {
    /// A login whose password the order entry agent has verified. The state machine checks the requested
    /// session and sequence number, assigns the connection its epoch, and ends any older
    /// connection.
    Login / ArchivedLogin = LOGIN(1, "login") v 1 Halt, 64 bytes {
        /// The order entry agent's connection handle, echoed in the response.
        0 connection: u64,
        /// The requested sequence number; 0 = new messages only.
        8 requested_number: u64,
        /// Address of the client, IPv6 or IPv4-mapped, in network order. Used only for audits.
        16 peer_address: [u8; 16] => address,
        32 peer_port: u16,
        /// In upper case, padded right with spaces.
        34 user: [u8; 6],
        /// The requested trading session; spaces = the current one.
        40 requested_session: [u8; 10],
        50 _reserved: [u8; 14],
    }

    /// The client sent a logout request.
    Logout / ArchivedLogout = LOGOUT(2, "logout") v 1 Halt, 8 bytes {
        /// The connection handle from [`Login`].
        0 connection: u64,
    }

    /// The connection ended without a logout.
    Disconnect / ArchivedDisconnect = DISCONNECT(3, "disconnect") v 1 Halt, 16 bytes {
        /// The connection handle from [`Login`].
        0 connection: u64,
        /// The number of a [`DisconnectReason`].
        8 reason: u8,
        9 _reserved: [u8; 7],
    }

    /// A gateway process continues a client's connection on a new link. It is not a login: it holds only if the token
    /// is still the session's. The state machine assigns the link a new epoch and ends any older link.
    Resume / ArchivedResume = RESUME(4, "resume") v 1 Halt, 48 bytes {
        /// The order entry agent's handle of the new link, echoed in the response.
        0 connection: u64,
        /// The number of the first message that the gateway has not received; from 1.
        8 requested_number: u64,
        /// Address of the client, as in [`Login`].
        16 peer_address: [u8; 16] => address,
        32 peer_port: u16,
        34 _reserved: [u8; 6],
        /// The token of the login's [`GatewayLogin`](crate::GatewayLogin) part.
        40 token: u64 => id,
    }

    /// OUCH `O`: enters a new order.
    EnterOrder / ArchivedEnterOrder = ENTER_ORDER(16, "enter_order") v 1 Reject, 48 bytes {
        0 price: i64,
        8 symbol: [u8; 8],
        16 user_ref_num: u32,
        20 quantity: u32,
        24 side: u8 => letter,
        25 time_in_force: u8 => letter,
        26 display: u8 => letter,
        27 capacity: u8 => letter,
        28 intermarket_sweep: u8 => letter,
        29 cross_type: u8 => letter,
        30 client_order_id: [u8; 14],
        44 _reserved: [u8; 4],
    }

    /// OUCH `U`: replaces an order. `quantity` is the total of the chain, including the executed
    /// quantity.
    ReplaceOrder / ArchivedReplaceOrder = REPLACE_ORDER(17, "replace_order") v 1 Reject, 40 bytes {
        0 price: i64,
        8 original_user_ref_num: u32,
        12 user_ref_num: u32,
        16 quantity: u32,
        20 time_in_force: u8 => letter,
        21 display: u8 => letter,
        22 intermarket_sweep: u8 => letter,
        23 client_order_id: [u8; 14],
        37 _reserved: [u8; 3],
    }

    /// OUCH `X`: cancels or reduces an order. `quantity` is the new total of the chain; 0 cancels
    /// the whole open quantity.
    CancelOrder / ArchivedCancelOrder = CANCEL_ORDER(18, "cancel_order") v 1 Reject, 8 bytes {
        0 user_ref_num: u32,
        4 quantity: u32,
    }

    /// OUCH `M`: changes the side of a sell order, or reduces an order.
    ModifyOrder / ArchivedModifyOrder = MODIFY_ORDER(19, "modify_order") v 1 Reject, 16 bytes {
        0 user_ref_num: u32,
        4 quantity: u32,
        8 side: u8 => letter,
        9 _reserved: [u8; 7],
    }

    /// OUCH `C`: cancels many orders. Blank firm = the session's own; blank symbol = all.
    MassCancel / ArchivedMassCancel = MASS_CANCEL(20, "mass_cancel") v 1 Reject, 16 bytes {
        0 user_ref_num: u32,
        4 firm: [u8; 4],
        8 symbol: [u8; 8],
    }

    /// OUCH `D`: disables order entry for a firm.
    DisableEntry / ArchivedDisableEntry = DISABLE_ENTRY(21, "disable_entry") v 1 Reject, 8 bytes {
        0 user_ref_num: u32,
        4 firm: [u8; 4],
    }

    /// OUCH `E`: enables order entry for a firm.
    EnableEntry / ArchivedEnableEntry = ENABLE_ENTRY(22, "enable_entry") v 1 Reject, 8 bytes {
        0 user_ref_num: u32,
        4 firm: [u8; 4],
    }

    /// OUCH `Q`: requests the next usable UserRefNum.
    AccountQuery / ArchivedAccountQuery = ACCOUNT_QUERY(23, "account_query") v 1 Reject, 8 bytes {
        0 _reserved: u64,
    }

    /// Sets the capacity limits; a request that would exceed one is rejected. It is the first
    /// record of every log, and later ones may only raise the limits.
    SetBounds / ArchivedSetBounds = SET_BOUNDS(64, "set_bounds") v 1 Halt, 32 bytes {
        /// Live orders in all books.
        0 open_orders_max: u32,
        4 instruments_max: u32,
        8 sessions_max: u32,
        12 firms_max: u32,
        /// Occupied price levels in all books.
        16 price_levels_max: u32,
        20 _reserved: [u8; 12],
    }

    /// Defines or changes a firm (an account).
    DefineFirm / ArchivedDefineFirm = DEFINE_FIRM(65, "define_firm") v 1 Halt, 8 bytes {
        /// 1..=firms_max.
        0 firm: u32,
        /// The firm's code in OUCH: upper case, padded right with spaces.
        4 code: [u8; 4],
    }

    /// Defines or changes a session (an OUCH port). Additional firms are in `PERMITTED_FIRM` parts, and the
    /// password is in a `PASSWORD_HASH` part.
    DefineSession / ArchivedDefineSession = DEFINE_SESSION(66, "define_session") v 1 Halt, 24 bytes {
        /// 1..=sessions_max.
        0 session: u32,
        4 firm: u32,
        /// In upper case, padded right with spaces; unique.
        8 user: [u8; 6],
        /// 1: cancel the session's orders when its connection ends.
        14 cancel_on_disconnect: u8,
        /// 1: the session may enter orders.
        15 order_entry: u8,
        16 _reserved: [u8; 8],
    }

    /// Defines or changes an instrument.
    DefineInstrument / ArchivedDefineInstrument = DEFINE_INSTRUMENT(67, "define_instrument") v 1 Halt, 32 bytes {
        0 symbol: [u8; 8],
        /// Its id. That of a new instrument must be above the id of every deleted one.
        8 instrument: u32,
        /// Prices must be multiples of this; at least 1. The part `SCALE` gives the units of prices and quantities.
        12 tick_size: u32,
        /// Quantities must be multiples of this; at least 1.
        16 lot_size: u32,
        20 _reserved: [u8; 12],
    }

    /// Applies the staged definition records (those with a `STAGED` part) in their order: all of them, or none if one
    /// would be refused. In either case they are discarded.
    CommitDefinition / ArchivedCommitDefinition = COMMIT_DEFINITION(103, "commit_definition") v 1 Halt, 16 bytes {
        /// The revision from which the records were derived: the sequence of the last record that changed the venue's
        /// definition, or 0 for a new venue. The commit is refused if the venue has another revision.
        0 revision: u64,
        /// The number of staged records.
        8 records: u32,
        12 _reserved: u32,
    }

    /// Opens a trading day and resets UserRefNums and outbound sequence numbers.
    DayOpen / ArchivedDayOpen = DAY_OPEN(68, "day_open") v 1 Halt, 32 bytes {
        /// The midnight from which message timestamps count, in ns since the Unix epoch.
        0 midnight: u64,
        /// YYYYMMDD.
        8 date: u32,
        /// The day's SoupBinTCP session name, padded left with spaces. After a [`StartTimeline`]
        /// the state machine derives the name itself, and this field only distinguishes a reopening
        /// from a duplicate.
        12 session_name: [u8; 10],
        22 _reserved: [u8; 10],
    }

    /// Closes the trading day: expires day orders and ends the outbound streams.
    DayClose / ArchivedDayClose = DAY_CLOSE(69, "day_close") v 1 Halt, 8 bytes {
        0 _reserved: u64,
    }

    /// Ends the open trading day and begins a later one without closing. Day orders expire, and daily statistics and
    /// limits start again. Connections, the SoupBinTCP session, its sequence numbers and UserRefNums continue.
    DayRoll / ArchivedDayRoll = DAY_ROLL(107, "day_roll") v 1 Halt, 32 bytes {
        /// The midnight from which message timestamps count, in ns since the Unix epoch.
        0 midnight: u64,
        /// As in [`SetDayTimes`], for the new day.
        8 times_from: u64,
        16 evening_times_from: u64,
        /// YYYYMMDD of the new day.
        24 date: u32,
        /// As in [`SetDayTimes`], for the new day.
        28 evening_ms: u32,
    }

    /// The recovery record: acknowledged records may have been lost at this point of the log. It ends the SoupBinTCP
    /// session and starts another one. It is valid only as the first record of a term's first batch, and is applied
    /// before anything that is due at that batch's time.
    StartTimeline / ArchivedStartTimeline = START_TIMELINE(77, "start_timeline") v 1 Halt, 24 bytes {
        /// Order references and match numbers continue at these values or above; at most `FIRST_NUMBER_MAX`.
        0 first_reference: u64 => id,
        8 first_match: u64 => id,
        /// Random, 1..=`TIMELINE_MAX`. It is part of every session name from now on.
        16 timeline: u32,
        20 _reserved: u32,
    }

    /// Sets an instrument's trading state immediately.
    SetInstrumentState / ArchivedSetInstrumentState = SET_INSTRUMENT_STATE(70, "set_instrument_state") v 1 Halt, 8 bytes {
        0 instrument: u32,
        /// `C` closed, `P` pre-open, `O` opening auction, `T` continuous trading, `H` halted, `V`
        /// volatility auction, `L` closing auction.
        4 state: u8 => letter,
        5 _reserved: [u8; 3],
    }

    /// Starts an auction that ends automatically.
    StartAuction / ArchivedStartAuction = START_AUCTION(71, "start_auction") v 1 Halt, 16 bytes {
        0 instrument: u32,
        /// Duration of the call phase, in ms; at most a day.
        4 duration_ms: u32,
        /// Maximum random extension of the call phase, in ms; at most an hour.
        8 random_end_ms: u32,
        /// The auction: b'O', b'V' or b'L'.
        12 state: u8 => letter,
        /// State after the uncrossing: b'T' or b'C'.
        13 next_state: u8 => letter,
        14 _reserved: [u8; 2],
    }

    /// Sets the times of the open trading day, or of the next day if it has this date. Without this record times of day
    /// count from the day's midnight.
    SetDayTimes / ArchivedSetDayTimes = SET_DAY_TIMES(74, "set_day_times") v 1 Halt, 32 bytes {
        /// Start of the times of day, in ns since the Unix epoch: 12 hours before noon of the date.
        0 times_from: u64,
        /// Start of the times of day that are on the evening before the date, in ns since the Unix epoch.
        8 evening_times_from: u64,
        /// YYYYMMDD.
        16 date: u32,
        /// Times of day from this one on, in ms, are on the evening before the date; all ones = none.
        20 evening_ms: u32,
        /// Closing auctions and closes move earlier by this many ms. Used for half days.
        24 early_ms: u32,
        28 _reserved: u32,
    }

    /// Sets the trading calendar, from which every leader opens and closes days. The parts `TIME_ZONE` (required),
    /// `HOLIDAYS` and `HALF_DAYS` hold the rest of it.
    SetCalendar / ArchivedSetCalendar = SET_CALENDAR(102, "set_calendar") v 1 Halt, 16 bytes {
        /// Time of day at which a day opens, in ms.
        0 open_at_ms: u32,
        /// Time of day at which a day closes, in ms; all ones = at midnight; [`SetCalendar::NEVER_CLOSES`].
        4 close_at_ms: u32,
        /// Who opens days: `A` the leader, automatically; `O` an operator.
        8 opening: u8 => letter,
        /// What auctions do that fell due during an outage: `H` halt, `T` trade.
        9 after_outage: u8 => letter,
        /// Weekdays without a trading day: bit 0 is Monday, bit 6 Sunday.
        10 closed_weekdays: u8,
        11 _reserved: [u8; 5],
    }

    /// Sets the times of day, in ms, of an instrument's state transitions; all ones = no scheduled
    /// transition. They ascend within a trading day, which may begin on the evening before its
    /// date.
    SetSchedule / ArchivedSetSchedule = SET_SCHEDULE(72, "set_schedule") v 1 Halt, 32 bytes {
        0 instrument: u32,
        4 pre_open_ms: u32,
        8 opening_auction_ms: u32,
        /// Also ends the call phase of the opening auction.
        12 trading_ms: u32,
        16 closing_auction_ms: u32,
        /// Also ends the call phase of the closing auction.
        20 closed_ms: u32,
        /// Maximum random extension of a call phase, in ms; at most an hour.
        24 random_end_ms: u32,
        28 _reserved: u32,
    }

    /// Sets the reference price, which centres the static collar and breaks ties between auction
    /// prices.
    SetReferencePrice / ArchivedSetReferencePrice = SET_REFERENCE_PRICE(73, "set_reference_price") v 1 Halt, 16 bytes {
        /// A valid limit price of the instrument, or [`Price::NONE`](crate::Price::NONE) to remove the reference price.
        0 price: i64,
        8 instrument: u32,
        12 _reserved: u32,
    }

    /// Ends a session's connection, if it has one. Cancel-on-disconnect applies without a grace period.
    OperatorDisconnect / ArchivedOperatorDisconnect = OPERATOR_DISCONNECT(79, "operator_disconnect") v 1 Halt, 8 bytes {
        0 session: u32,
        4 _reserved: [u8; 4],
    }

    /// Enables, disables or kills order entry of a session, a firm or the venue.
    SetEntryState / ArchivedSetEntryState = SET_ENTRY_STATE(80, "set_entry_state") v 1 Halt, 8 bytes {
        /// Session or firm; 0 for the venue.
        0 id: u32,
        /// b'S' session, b'F' firm, b'V' the whole venue.
        4 scope: u8 => letter,
        /// b'E' enabled; b'D' disabled, live orders stay; b'K' killed: disabled, and all its live orders are cancelled.
        5 state: u8 => letter,
        6 _reserved: [u8; 2],
    }

    /// Starts a cancel-only window, or replaces the end of the current one. Until it ends, orders and replaces are
    /// rejected. A [`SetEntryState`] that enables the venue ends it early.
    StartCancelOnly / ArchivedStartCancelOnly = START_CANCEL_ONLY(120, "start_cancel_only") v 1 Halt, 16 bytes {
        /// In ns from this record's time: 1 to [`StartCancelOnly::DURATION_MAX`].
        0 duration: u64,
        8 _reserved: u64,
    }

    /// Cancels all live orders that match every field. A field that is 0 matches everything.
    OperatorMassCancel / ArchivedOperatorMassCancel = OPERATOR_MASS_CANCEL(81, "operator_mass_cancel") v 1 Halt, 16 bytes {
        0 session: u32,
        4 firm: u32,
        8 instrument: u32,
        12 group_id: u16,
        /// 1: only orders of `group_id` (where 0 means orders without a group).
        14 by_group: u8,
        /// The exact letter `B`, `S`, `T` or `E`; 0 = any.
        15 side: u8 => letter,
    }

    /// Cancels the open quantity of one order.
    OperatorCancel / ArchivedOperatorCancel = OPERATOR_CANCEL(82, "operator_cancel") v 1 Halt, 24 bytes {
        /// If not 0, it must be the order's reference.
        0 reference: u64 => id,
        8 session: u32,
        12 user_ref_num: u32,
        16 user_ref_idx: u8,
        17 _reserved: [u8; 7],
    }

    /// Breaks a trade of the current day: both sides receive Broken Trade, and their positions are
    /// corrected.
    BreakTrade / ArchivedBreakTrade = BREAK_TRADE(83, "break_trade") v 1 Halt, 16 bytes {
        0 match_number: u64 => id,
        /// `E` erroneous, `C` consent, `S` supervisory, `X` external.
        8 reason: u8 => letter,
        9 _reserved: [u8; 7],
    }

    /// Sets all limits of a session or a firm; 0 = none. Notionals are in the limit currency of [`SetRates`], and the
    /// part `QUANTITY_EXPONENT` gives the unit of the quantities.
    SetLimits / ArchivedSetLimits = SET_LIMITS(84, "set_limits") v 1 Halt, 56 bytes {
        /// Price times quantity of one order, in 1/10,000.
        0 order_notional_max: u64,
        /// Price times open quantity, summed over all live orders, in 1/10,000.
        8 open_notional_max: u64,
        /// For a firm, in each instrument: net position if all its buys traded and none of its sells.
        16 long_max: u64,
        /// For a firm, in each instrument: short position if all its sells traded and none of its buys.
        24 short_max: u64,
        /// For a firm, in each instrument: quantity bought and sold today plus the open quantity on
        /// both sides.
        32 gross_max: u64,
        /// Quantity of one order, over its whole chain of replacements.
        40 order_quantity_max: u32,
        /// Number of live orders.
        44 open_orders_max: u32,
        /// The session or firm, according to `scope`.
        48 id: u32,
        /// b'S' session, b'F' firm.
        52 scope: u8 => letter,
        53 _reserved: [u8; 3],
    }

    /// Sets the currency of all notional limits, and replaces the rates of other currencies with its `RATE` parts.
    SetRates / ArchivedSetRates = SET_RATES(104, "set_rates") v 1 Halt, 8 bytes {
        /// Padded right with spaces; blank = not stated, which allows no rates.
        0 currency: [u8; 8],
    }

    /// Limits a session's requests in a time window; 0 messages = no limit.
    SetThrottle / ArchivedSetThrottle = SET_THROTTLE(85, "set_throttle") v 1 Halt, 16 bytes {
        /// Length of the window in ns.
        0 window: u64,
        8 session: u32,
        /// Maximum number of requests per window.
        12 messages_max: u32,
    }

    /// Sets market-maker protection for all orders of a session, or for one group of them, and
    /// resets its counters. If both limits are 0, the protection is removed.
    SetProtection / ArchivedSetProtection = SET_PROTECTION(86, "set_protection") v 1 Halt, 32 bytes {
        /// Length of the window in ns.
        0 window: u64,
        /// Maximum executed quantity per window; 0 = no limit.
        8 quantity_max: u64,
        16 session: u32,
        /// Maximum number of executions per window; 0 = no limit.
        20 executions_max: u32,
        24 group_id: u16,
        /// 1: for orders of `group_id` (where 0 means orders without a group); 0: for all orders of the session.
        26 by_group: u8,
        27 _reserved: [u8; 5],
    }

    /// Resets a tripped protection and its counters, so that new orders are accepted again.
    ResetProtection / ArchivedResetProtection = RESET_PROTECTION(87, "reset_protection") v 1 Halt, 8 bytes {
        0 session: u32,
        4 group_id: u16,
        /// 1: the protection of `group_id`; 0: all protections of the session.
        6 by_group: u8,
        7 _reserved: u8,
    }

    /// Sets the net position that a firm has in an instrument, in addition to today's trades.
    SetPosition / ArchivedSetPosition = SET_POSITION(88, "set_position") v 1 Halt, 16 bytes {
        /// A quantity; negative for a short position.
        0 position: i64,
        8 firm: u32,
        12 instrument: u32,
    }

    /// Removes an instrument from trading. Its symbol and locate are free from the next day on; a contract's
    /// only after its settlement.
    RetireInstrument / ArchivedRetireInstrument = RETIRE_INSTRUMENT(89, "retire_instrument") v 1 Halt, 8 bytes {
        0 instrument: u32,
        4 _reserved: [u8; 4],
    }

    /// Records or corrects the settlement price of an expired or retired instrument.
    SettleInstrument / ArchivedSettleInstrument = SETTLE_INSTRUMENT(105, "settle_instrument") v 1 Halt, 16 bytes {
        /// In the instrument's price units. It need not be a price at which the instrument could trade.
        0 price: i64,
        8 instrument: u32,
        12 _reserved: u32,
    }

    /// Sets the capacities of the risk tables; 0 disables a table. They may only be raised.
    SetRiskBounds / ArchivedSetRiskBounds = SET_RISK_BOUNDS(90, "set_risk_bounds") v 1 Halt, 16 bytes {
        /// Maximum number of (firm, instrument) pairs with a position.
        0 positions_max: u32,
        /// Number of most recent trades that can be broken.
        4 trades_max: u32,
        /// Maximum number of market-maker protections over all sessions.
        8 protections_max: u32,
        12 _reserved: [u8; 4],
    }

    /// Sets the grace period after a leader change. Sessions with cancel-on-disconnect that do not
    /// log in again within it lose their orders; 0 = until the next day opens. The period also runs
    /// from the start of a day.
    SetGrace / ArchivedSetGrace = SET_GRACE(91, "set_grace") v 1 Halt, 8 bytes {
        /// In ns.
        0 grace: u64,
    }

    /// Passes operational state to the next leader. It affects no order. Each leader of a cluster
    /// writes it before serving clients.
    Handover / ArchivedHandover = HANDOVER(92, "handover") v 1 Halt, 8 bytes {
        /// The close time announced by an operator, in ns since the Unix epoch; 0 = not announced.
        0 closes_at: u64,
    }

    /// Sets the value of a matching feature, from the next record on. The record also describes the
    /// feature; its name, description and first release are parts.
    ActivateFeature / ArchivedActivateFeature = ACTIVATE_FEATURE(96, "activate_feature") v 1 Halt, 48 bytes {
        /// The new value, interpreted according to `value_type`.
        0 value: u64,
        /// The minimum allowed value.
        8 lowest: u64,
        /// The maximum allowed value.
        16 highest: u64,
        /// The value while the feature is inactive: the behaviour before it was introduced.
        24 default_value: u64,
        32 feature: u32,
        /// 0: the feature applies to the whole venue.
        36 instrument: u32,
        /// `F` flag (0 or 1), `N` integer, `P` decimal in 1/10,000, `L` one of the letters listed
        /// in a part, `T` text in a part.
        40 value_type: u8 => letter,
        /// `V`: one value for the venue. `I`: instruments can override it.
        41 scope: u8 => letter,
        /// 1: live orders get a new field.
        42 migrates: u8,
        /// 1: reverting the feature cancels the orders that depend on it.
        43 withdraws: u8,
        /// The feature that must be active before this one; 0 = none.
        44 needs: u32,
    }

    /// Reverts a feature to its default value, from the next record on.
    RevertFeature / ArchivedRevertFeature = REVERT_FEATURE(97, "revert_feature") v 1 Halt, 8 bytes {
        0 feature: u32,
        /// 0: the feature applies to the whole venue.
        4 instrument: u32,
    }

    /// Makes an active feature permanent: it keeps its value and can no longer be reverted.
    FinaliseFeature / ArchivedFinaliseFeature = FINALISE_FEATURE(98, "finalise_feature") v 1 Halt, 8 bytes {
        0 feature: u32,
        /// 0: the feature applies to the whole venue.
        4 instrument: u32,
    }

    /// Confirms another operator's pending change under the two-person rule.
    ConfirmFeature / ArchivedConfirmFeature = CONFIRM_FEATURE(99, "confirm_feature") v 1 Halt, 8 bytes {
        /// 0: confirms the return to one operator.
        0 feature: u32,
        4 _reserved: [u8; 4],
    }

    /// Sets how many operators must approve a feature change: 1 or 2.
    SetFeatureOperators / ArchivedSetFeatureOperators = SET_FEATURE_OPERATORS(100, "set_feature_operators") v 1 Halt, 8 bytes {
        0 operators: u8,
        1 _reserved: [u8; 7],
    }

    /// Sets which optional fields a session receives. Requires the feature `attribution`.
    SetProtocolLevel / ArchivedSetProtocolLevel = SET_PROTOCOL_LEVEL(101, "set_protocol_level") v 1 Reject, 8 bytes {
        0 session: u32,
        /// 0 or 1.
        4 level: u8,
        5 _reserved: [u8; 3],
    }

    /// Stores an order rule, whose source is a part. It has no effect until the feature `order_rule` names it. Requires
    /// the feature `rules`.
    DefineRule / ArchivedDefineRule = DEFINE_RULE(130, "define_rule") v 1 Reject, 8 bytes {
        /// Its number: one more than that of the last rule, or 1.
        0 rule: u32,
        /// The version of the rule language.
        4 language: u16,
        6 _reserved: [u8; 2],
    }

    /// Moves an asset into or out of an account, once for each id. [`TransferTerms`](crate::TransferTerms) is its typed
    /// form. Requires the feature `funds`.
    Transfer / ArchivedTransfer = TRANSFER(131, "transfer") v 1 Reject, 40 bytes {
        /// A little-endian u128, in 10^-18 of the asset.
        0 amount: [u8; 16] => amount,
        /// Identifies the transfer among those of the account or of its series; not 0.
        16 id: u64 => id,
        /// Padded right with spaces.
        24 asset: [u8; 8],
        /// 0: the venue's fee account.
        32 firm: u32,
        /// `D` deposit, `W` withdrawal.
        36 direction: u8 => letter,
        37 _reserved: [u8; 3],
    }

    /// Limits the decimal places of an asset's deposits and withdrawals. Requires the features `funds` and
    /// `corrections_0_3`.
    SetPrecision / ArchivedSetPrecision = SET_PRECISION(132, "set_precision") v 1 Reject, 16 bytes {
        /// Padded right with spaces. It need not exist yet.
        0 asset: [u8; 8],
        /// 0 to 18; 18 removes the limit.
        8 decimals: u8,
        9 _reserved: [u8; 7],
    }

    /// Sets what applies to every firm and session that has no setting of its own. Requires the feature
    /// `corrections_0_4`.
    SetFirmDefaults / ArchivedSetFirmDefaults = SET_FIRM_DEFAULTS(133, "set_firm_defaults") v 1 Reject, 8 bytes {
        /// 0 = no limit.
        0 open_orders_max: u32,
        /// `N`, `O`, `B` or `D`; 0 = a firm may trade with itself.
        4 self_trade_mode: u8 => letter,
        5 _reserved: [u8; 3],
    }

    /// Refuses, for good, a manual transfer that awaits a second operator. Requires the feature `corrections_0_4`.
    CancelTransfer / ArchivedCancelTransfer = CANCEL_TRANSFER(134, "cancel_transfer") v 1 Reject, 16 bytes {
        0 id: u64 => id,
        /// 0: the venue's fee account.
        8 firm: u32,
        12 _reserved: [u8; 4],
    }

    /// Sets fields of an order rule's state, for one firm or one instrument. The values are a part. Requires the
    /// feature `named_rules`.
    SetRuleFields / ArchivedSetRuleFields = SET_RULE_FIELDS(135, "set_rule_fields") v 1 Reject, 16 bytes {
        /// The feature that has the rule in force.
        0 feature: u32,
        /// The rule's number.
        4 rule: u32,
        /// 0: the fields are an instrument's.
        8 firm: u32,
        /// 0: the fields are a firm's.
        12 instrument: u32,
    }

    /// The cluster's membership and acknowledgement policy. Only Raft reads it. It is the only
    /// record of a `Membership` batch and takes effect when that batch is committed. The first
    /// three fields hold node ids in ascending order, then zeros.
    SetMembers / ArchivedSetMembers = SET_MEMBERS(93, "set_members") v 1 Ignore, 192 bytes {
        0 voters: [u64; 7],
        /// The outgoing voters during joint consensus.
        56 leaving_voters: [u64; 7],
        /// Nodes that replicate the log without voting.
        112 learners: [u64; 7],
        /// `D` durable, `R` replicated.
        168 policy: u8 => letter,
        /// Bitmap of the learners that are never promoted automatically; bit 0 is `learners[0]`.
        169 standbys: u8,
        /// 1: the outgoing voters become standbys.
        170 leaving_stay: u8,
        171 _reserved: [u8; 5],
        /// 0 for the cluster's first timeline. Each forced promotion starts one with another id.
        176 timeline_id: u64,
        /// The highest id of any current or former node.
        184 highest_node: u64,
    }

    /// A node's release and capabilities. It is written when the log does not have them yet: by the leader when the
    /// node connects, and by a standalone node when it starts.
    ReportMember / ArchivedReportMember = REPORT_MEMBER(94, "report_member") v 1 Halt, 296 bytes {
        /// 0 for a standalone node.
        0 node: u64,
        /// The first 16 bytes of the binary's SHA-256.
        8 binary_hash: [u8; 16] => hex,
        /// Indexed by feature number, from 1: 0 if the binary lacks the feature, else a checksum of
        /// its name, type and range.
        24 features: [u8; 256] => hex,
        /// The memory that the node has for the tables of the state. The leader raises no capacity beyond it.
        280 state_bytes_max: u64,
        /// Major, minor and patch version.
        288 release: [u16; 3] => release,
        /// The newest state image version that the binary can read.
        294 image_version: u16,
    }

    /// The audit record of an operator's cluster command; command and operator are parts. It
    /// changes no state and does not record the outcome, which the following membership records and
    /// terms show.
    ClusterCommand / ArchivedClusterCommand = CLUSTER_COMMAND(110, "cluster_command") v 1 Ignore, 8 bytes {
        /// The node that received the command.
        0 node: u64,
    }

    /// An operator has removed a record from the log because applying it aborts the process. Replay
    /// also applies this kind in place of the removed record.
    SkipRecord / ArchivedSkipRecord = SKIP_RECORD(95, "skip_record") v 1 Halt, 24 bytes {
        /// The sequence number of the removed record.
        0 sequence: u64,
        /// The session that sent the removed record. Set only where this record replaces it.
        8 session: u32,
        /// The UserRefNum of the removed request; 0 if it had none.
        12 user_ref_num: u32,
        16 user_ref_idx: u8,
        17 _reserved: [u8; 7],
    }
}

letter_enum! {
    /// Why a connection ended without a logout. The value is the `reason` of a [`Disconnect`] record.
    ///
    /// A record can hold any other number too. The state machine treats it like `PeerClosed`.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum DisconnectReason {
        /// The peer closed the connection.
        PeerClosed = 1,
        /// The connection timed out.
        TimedOut = 2,
        /// The client violated the protocol.
        Violation = 3,
        /// An I/O error ended the connection.
        IoError = 4,
        /// The node stops serving. The session's grace period begins with the next term.
        NodeStop = 5,
        /// The client's next message is no longer retained.
        TooSlow = 6,
        /// A gateway's link has ended, but its client may still be connected. The gateway's grace period begins.
        LinkLost = 7,
        /// A leader has dropped a direct client while its output was suppressed, and serves again in the same term.
        /// The venue's grace period begins.
        Suppressed = 8,
    }
}

impl StartCancelOnly {
    /// The longest window, in ns: 24 hours.
    pub const DURATION_MAX: u64 = 24 * 3_600 * 1_000_000_000;
}

impl SetCalendar {
    /// The `close_at_ms` of a venue that never closes: its day rolls at `open_at_ms`.
    pub const NEVER_CLOSES: u32 = u32::MAX - 1;
}

impl SetMembers {
    /// The membership of a new cluster with these voters (0 = unused slot) and the policy
    /// `durable`.
    pub fn with_voters(voters: [u64; 7]) -> Self {
        Self {
            voters,
            leaving_voters: [0; 7],
            learners: [0; 7],
            policy: acknowledge_policy::DURABLE,
            standbys: 0,
            leaving_stay: 0,
            _reserved: [0; 5],
            timeline_id: 0,
            highest_node: voters.into_iter().fold(0, u64::max),
        }
    }
}
