//! The words for the letters of the protocols, in text output. JSON keeps the letters.

use lockstep_cli_common::reasons::{cancel_reason, reject_reason};
use lockstep_record::Direction;
use lockstep_record::event::Event;
use lockstep_record::ouch::{
    broken, capacity, cross, customer, display, flag, liquidity, post_only, price_type, self_trade, side, stop_kind,
    tif,
};

/// The word for the letter in a field of this name. `None` if either is unknown, as in an invalid request.
pub fn word(field: &str, letter: u8) -> Option<&'static str> {
    let words: &[(u8, &str)] = match field {
        "side" => &[
            (side::BUY, "buy"),
            (side::SELL, "sell"),
            (side::SELL_SHORT, "sell_short"),
            (side::SELL_SHORT_EXEMPT, "sell_short_exempt"),
        ],
        "time_in_force" => &[(tif::DAY, "day"), (tif::GTC, "gtc"), (tif::IOC, "ioc"), (tif::GTD, "gtd")],
        "display" => {
            &[(display::VISIBLE, "visible"), (display::ATTRIBUTABLE, "attributable"), (display::HIDDEN, "hidden")]
        }
        "capacity" => &[
            (capacity::AGENCY, "agency"),
            (capacity::PRINCIPAL, "principal"),
            (capacity::RISKLESS, "riskless"),
            (capacity::OTHER, "other"),
        ],
        "cross_type" => &[
            (cross::CONTINUOUS, "continuous"),
            (cross::OPENING, "opening_auction"),
            (cross::CLOSING, "closing_auction"),
            (cross::HALT, "volatility_auction"),
        ],
        "liquidity" => match letter {
            liquidity::ADDED => return Some("maker"),
            liquidity::ADDED_HIDDEN => return Some("hidden_maker"),
            liquidity::REMOVED => return Some("taker"),
            _ => return word("cross_type", letter),
        },
        "price_type" | "discretion_price_type" => &[
            (price_type::LIMIT, "limit"),
            (price_type::PRIMARY_PEG, "primary_peg"),
            (price_type::MARKET_PEG, "market_peg"),
            (price_type::MIDPOINT_PEG, "midpoint_peg"),
            (price_type::MIDPOINT, "midpoint"),
        ],
        "post_only" => &[(post_only::YES, "yes"), (post_only::NO, "no")],
        "customer_type" => &[
            (customer::RETAIL, "retail"),
            (customer::NOT_RETAIL, "not_retail"),
            (customer::PROFESSIONAL, "professional"),
        ],
        "self_trade_prevention" | "strategy" => &[
            (self_trade::CANCEL_NEWEST, "cancel_newest"),
            (self_trade::CANCEL_OLDEST, "cancel_oldest"),
            (self_trade::CANCEL_BOTH, "cancel_both"),
            (self_trade::DECREMENT, "decrement"),
        ],
        "stop_kind" => &[(stop_kind::NONE, "none"), (stop_kind::FIXED, "fixed"), (stop_kind::TRAILING, "trailing")],
        "intermarket_sweep" | "trade_now" | "shares_located" | "attributed" | "keep_priority" => {
            &[(flag::YES, "yes"), (flag::NO, "no")]
        }
        "direction" => &[
            (Direction::Deposit as u8, "deposit"),
            (Direction::Withdrawal as u8, "withdrawal"),
            (Direction::BookedDebit as u8, "booked_debit"),
            (Direction::BookedCredit as u8, "booked_credit"),
        ],
        _ => &[],
    };
    words.iter().find(|(known, _)| *known == letter).map(|(_, word)| *word)
}

/// An event's field `reason` in words. Its letters depend on the event.
pub fn reason(event: &Event<'_>) -> Option<String> {
    let text = match event {
        Event::Canceled(it) => cancel_reason(it.reason as u8),
        Event::Rejected(it) => return Some(reject_reason(it.reason as u16)),
        Event::Restated(_) => "the displayed quantity was refreshed",
        Event::Broken(it) => match it.reason {
            broken::ERRONEOUS => "erroneous",
            broken::CONSENT => "by consent",
            broken::SUPERVISORY => "by supervision",
            broken::EXTERNAL => "by an external party",
            _ => return None,
        },
        _ => return None,
    };
    Some(text.to_owned())
}
