//! Decodes the requests of WebSocket subscribers.
//!
//! Unknown fields are ignored: Coinbase's clients add credentials to a subscription.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use thiserror::Error;

/// The longest request, in bytes.
pub const REQUEST_BYTES_MAX: usize = 32 << 10;
/// The most pairs of channel and product in a request, and of a connection.
pub const SUBSCRIPTIONS_MAX: usize = 1024;
/// Beside the trading API, the pairs of a connection without a key count against the next two limits once it has more
/// than so many. So no subscriber can keep another from following a few products.
pub const SUBSCRIPTIONS_UNCOUNTED: usize = 32;
/// The most such pairs of one address. Each causes at least a message a second, on threads that keys use too.
pub const ADDRESS_SUBSCRIPTIONS_MAX: usize = 16 * SUBSCRIPTIONS_MAX;
/// The most such pairs of all addresses.
pub const TOTAL_SUBSCRIPTIONS_MAX: usize = 4 * ADDRESS_SUBSCRIPTIONS_MAX;
/// Stands for all products, also later ones, in a subscription to `status` that names none. No product has this id.
pub(crate) const ALL_PRODUCTS: &str = "*";
/// The most characters of a client's text that an error repeats.
const ECHO_LENGTH_MAX: usize = 200;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Channel {
    Level2,
    Matches,
    Ticker,
    Heartbeat,
    Status,
}

impl Channel {
    pub const ALL: [Self; 5] = [Self::Level2, Self::Matches, Self::Ticker, Self::Heartbeat, Self::Status];

    fn parse(name: &str) -> Result<Self, RequestError> {
        match name {
            "level2" | "level2_batch" => Ok(Self::Level2),
            "matches" => Ok(Self::Matches),
            "ticker" => Ok(Self::Ticker),
            "heartbeat" => Ok(Self::Heartbeat),
            "status" => Ok(Self::Status),
            _ => Err(RequestError::Channel(echo(name))),
        }
    }
}

/// A well-formed request. Its products may not exist.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    Subscribe(BTreeSet<(Channel, String)>),
    /// A channel without a product stands for all its products.
    Unsubscribe(BTreeSet<(Channel, Option<String>)>),
}

/// Why a request was refused. It has then changed nothing.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum RequestError {
    #[error("{0}")]
    Malformed(String),
    #[error("{0} is not a valid channel; use level2, level2_batch, matches, ticker, heartbeat or status")]
    Channel(String),
    #[error("{0} is not a valid product; GET /products lists them")]
    Product(String),
    #[error("`channels` is empty; name at least one")]
    NoChannel,
    #[error("`product_ids` is empty; name at least one product for each channel")]
    NoProduct,
    #[error("a connection has at most {SUBSCRIPTIONS_MAX} pairs of channel and product; open another")]
    TooMany,
    #[error(
        "without a key, {whose} may have {max} pairs of channel and product beyond {SUBSCRIPTIONS_UNCOUNTED} for each \
         connection; subscribe to less, or first to `user` with a trading key"
    )]
    TooManyWithoutKey { whose: &'static str, max: usize },
    #[error("no reference data has arrived from the venue yet; retry when GET /ready succeeds")]
    NotReady,
}

#[derive(Deserialize)]
struct Text {
    r#type: Action,
    #[serde(default)]
    product_ids: Vec<String>,
    channels: Vec<ChannelText>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Action {
    Subscribe,
    Unsubscribe,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "a channel must be a name, or an object with `name` and `product_ids`")]
enum ChannelText {
    Name(String),
    Object {
        name: String,
        #[serde(default)]
        product_ids: Vec<String>,
    },
}

impl Request {
    /// Accepts any bytes. The request's `product_ids` apply to every channel, in addition to the channel's own.
    pub fn parse(bytes: &[u8]) -> Result<Self, RequestError> {
        let text: Text =
            serde_json::from_slice(bytes).map_err(|error| RequestError::Malformed(echo(&error.to_string())))?;
        if text.channels.is_empty() {
            return Err(RequestError::NoChannel);
        }
        let mut pairs = Vec::new();
        for channel in &text.channels {
            let (channel, own) = match channel {
                ChannelText::Name(name) => (Channel::parse(name)?, &[][..]),
                ChannelText::Object { name, product_ids } => (Channel::parse(name)?, &product_ids[..]),
            };
            let count = text.product_ids.len() + own.len();
            if pairs.len() + count.max(1) > SUBSCRIPTIONS_MAX {
                return Err(RequestError::TooMany);
            }
            if count == 0 {
                pairs.push((channel, None));
            }
            let products = text.product_ids.iter().chain(own);
            pairs.extend(products.map(|product| (channel, Some(echo(product)))));
        }
        let pairs = pairs.into_iter();
        match text.r#type {
            Action::Unsubscribe => Ok(Self::Unsubscribe(pairs.collect())),
            Action::Subscribe => pairs
                .map(|(channel, product)| match product {
                    Some(product) => Ok((channel, product)),
                    None if channel == Channel::Status => Ok((channel, ALL_PRODUCTS.to_owned())),
                    None => Err(RequestError::NoProduct),
                })
                .collect::<Result<_, _>>()
                .map(Self::Subscribe),
        }
    }
}

/// Shortens a client's text. No product id is that long, so a shortened one stays unknown.
pub(crate) fn echo(text: &str) -> String {
    text.chars().take(ECHO_LENGTH_MAX).collect()
}
