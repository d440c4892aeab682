//! The JSON messages. Names and shapes are those of the Coinbase Exchange feed; docs/reference/json-feed.md lists the
//! additions.

use crate::definition::{Time, Units};
use crate::request::Channel;
use crate::trades::Trade;
use lockstep_runtime::notation::Decimal;
use serde::Serialize;
use serde_json::Value;

/// A message of one product's channel.
#[derive(Serialize)]
pub(crate) struct Numbered<'a> {
    #[serde(flatten)]
    pub body: Body,
    pub product_id: &'a str,
    pub sequence: u64,
    /// The number of the last ITCH message that it reflects.
    pub itch_sequence: u64,
    pub time: Time,
}

#[derive(Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(crate) enum Body {
    Snapshot {
        bids: Vec<[Decimal; 2]>,
        asks: Vec<[Decimal; 2]>,
    },
    L2update {
        changes: Vec<(&'static str, Decimal, Decimal)>,
    },
    Match(Match),
    LastMatch(Match),
    BrokenMatch {
        trade_id: u64,
    },
    Ticker(Box<Ticker>),
    Heartbeat {
        last_trade_id: u64,
    },
    Status {
        products: Vec<Value>,
        currencies: Vec<Value>,
    },
    /// The channel has lost messages, or has ended.
    Error {
        message: &'static str,
        reason: String,
        channel: Channel,
    },
}

#[derive(Serialize)]
pub(crate) struct Match {
    trade_id: u64,
    /// Never absent, "0" if unknown: without both ids, ccxt takes `side` for the taker's.
    maker_order_id: String,
    taker_order_id: &'static str,
    side: Option<&'static str>,
    price: Decimal,
    size: Decimal,
}

impl Match {
    pub fn new(trade: &Trade, units: Units) -> Self {
        Self {
            trade_id: trade.match_number,
            maker_order_id: trade.maker.map_or(0, |(reference, _)| reference).to_string(),
            taker_order_id: "0",
            side: trade.maker.map(|(_, is_buy)| side(is_buy)),
            price: units.price(trade.price),
            size: units.size(trade.size),
        }
    }
}

#[derive(Serialize)]
pub(crate) struct Ticker {
    pub trade_id: Option<u64>,
    pub price: Option<Decimal>,
    pub last_size: Option<Decimal>,
    /// The taker's side, unlike that of a match.
    pub side: Option<&'static str>,
    pub best_bid: Option<Decimal>,
    pub best_bid_size: Option<Decimal>,
    pub best_ask: Option<Decimal>,
    pub best_ask_size: Option<Decimal>,
    pub open_24h: Option<Decimal>,
    pub low_24h: Option<Decimal>,
    pub high_24h: Option<Decimal>,
    pub volume_24h: Decimal,
    /// Where the `_24h` fields begin.
    pub window_start: Time,
}

/// The response to a request.
#[derive(Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(crate) enum Response<'a> {
    Subscriptions { channels: Vec<Subscription<'a>> },
    Error { message: &'static str, reason: String },
}

#[derive(Serialize)]
pub(crate) struct Subscription<'a> {
    pub name: Channel,
    pub product_ids: Vec<&'a str>,
}

pub(crate) fn side(is_buy: bool) -> &'static str {
    if is_buy { "buy" } else { "sell" }
}
