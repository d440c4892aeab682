//! Decodes a new order and a subscription, and converts the order to its instrument's units.

use super::errors::{invalid_price, invalid_size};
use crate::request::echo;
use crate::rest::{Failure, bad_request};
use lockstep_record::{Amount, Price, Scale};
use lockstep_runtime::notation::Decimal;
use lockstep_translator::terms::{Instructions, Terms, tif};
use lockstep_wire::ouch::outbound::TradingTerms;
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value};

const CLIENT_OID_BYTES_MAX: usize = 64;

/// The body of `POST /orders`. An unknown field is refused, because ignoring it could change the order's meaning.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewOrder {
    pub product_id: String,
    pub client_oid: Option<String>,
    side: Side,
    #[serde(default)]
    r#type: Type,
    price: Option<Text>,
    size: Option<Text>,
    funds: Option<Text>,
    stop_price: Option<Text>,
    stop: Option<Stop>,
    time_in_force: Option<TimeInForce>,
    #[serde(default)]
    post_only: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Side {
    Buy,
    Sell,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Type {
    #[default]
    Limit,
    Market,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Stop {
    Entry,
    Loss,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum TimeInForce {
    Gtc,
    Ioc,
    Fok,
}

/// A decimal in a JSON string. The parser would round a JSON number before it could be checked.
#[derive(Clone, Copy, Debug)]
struct Text(Decimal);

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        String::deserialize(from)?.parse().map(Self).map_err(serde::de::Error::custom)
    }
}

/// An order in its instrument's units.
#[derive(Clone, Copy, Debug)]
pub struct Entry {
    pub symbol: [u8; 8],
    pub scale: Scale,
    pub is_buy: bool,
    /// 0 if only `funds` limits it.
    pub quantity: u32,
    pub instructions: Instructions,
}

impl NewOrder {
    /// Accepts any bytes.
    pub fn parse(body: &[u8]) -> Result<Self, Failure> {
        let order: Self = serde_json::from_slice(body).map_err(|error| bad_request(echo(&error.to_string())))?;
        let is_limit = order.r#type == Type::Limit;
        let is_stop = order.stop_price.is_some();
        let is_immediate = matches!(order.time_in_force, Some(TimeInForce::Ioc | TimeInForce::Fok));
        let is_fok = order.time_in_force == Some(TimeInForce::Fok);
        let id_length = order.client_oid.as_ref().map_or(1, String::len);
        let direction = if order.is_buy() { Stop::Entry } else { Stop::Loss };
        let checks = [
            (is_limit == order.price.is_some(), "`price` is required with type limit, and allowed with no other"),
            (order.size.is_some() || order.funds.is_some(), "`size` is required, or for a market order `funds`"),
            (
                order.funds.is_none() || !(is_limit || is_stop || is_fok),
                "`funds` is only for a market order, without stop or FOK",
            ),
            (!(is_stop && is_immediate), "a stop order cannot be IOC or FOK"),
            (
                order.stop.is_none_or(|it| is_stop && it == direction),
                "`stop` needs `stop_price`, and must be entry for a buy and loss for a sell",
            ),
            (
                !order.post_only || is_limit && !is_immediate,
                "a post-only order needs type limit, and cannot be IOC or FOK",
            ),
            ((1..=CLIENT_OID_BYTES_MAX).contains(&id_length), "`client_oid` must have 1 to 64 bytes"),
        ];
        match checks.into_iter().find(|check| !check.0) {
            Some((_, why)) => Err(bad_request(why.to_owned())),
            None => Ok(order),
        }
    }

    pub fn is_buy(&self) -> bool {
        self.side == Side::Buy
    }

    /// Whether the venue has no such order, so that [`Self::size_from_funds`] must precede [`Self::convert`].
    pub fn is_sell_by_funds(&self) -> bool {
        !self.is_buy() && self.funds.is_some()
    }

    /// Replaces `funds` by the whole lots that they are worth at `bid`, up to `size` and to `available`.
    pub fn size_from_funds(&mut self, terms: &Terms, bid: i64, available: Option<Amount>) -> Result<(), Failure> {
        let scale = terms.scale();
        let in_units = |amount: Amount, exponent: i8| {
            10u128
                .checked_pow(Amount::DECIMALS.saturating_add_signed(exponent.into()))
                .map_or(0, |unit| amount.0 / unit)
        };
        let funds = self.cash()?.unwrap_or(Amount(0));
        let notional = in_units(funds, scale.price_exponent() + scale.quantity_exponent());
        let mut units = notional.checked_div(bid.max(0).unsigned_abs().into()).unwrap_or(0);
        units = units.min(available.map_or(u128::MAX, |it| in_units(it, scale.quantity_exponent())));
        units = units.min(self.quantity(terms)?.map_or(u128::MAX, u128::from));
        let size =
            Decimal::quantity((units - units % u128::from(terms.lot_size.max(1))).min(u64::MAX.into()) as u64, scale);
        self.size = Some(Text(size));
        self.funds = None;
        Ok(())
    }

    pub fn convert(&self, terms: &Terms) -> Result<Entry, Failure> {
        let price = |name: &str, value: Option<Text>| {
            value.map(|it| terms.price(it.0).map_err(|why| invalid_price(format_args!("{name} {why}")))).transpose()
        };
        let quantity = self.quantity(terms)?.unwrap_or(0);
        let time_in_force = match self.time_in_force {
            Some(TimeInForce::Fok) => tif::FOK,
            Some(TimeInForce::Ioc) => tif::IOC,
            // Otherwise a market order could wait for an auction.
            _ if self.r#type == Type::Market && self.stop_price.is_none() => tif::IOC,
            _ => tif::GTC,
        };
        let instructions = Instructions {
            price: price("price", self.price)?,
            stop_price: price("stop_price", self.stop_price)?,
            time_in_force,
            expire_ns: None,
            max_floor: 0,
            min_quantity: if time_in_force == tif::FOK { quantity } else { 0 },
            is_post_only: self.post_only,
            cash: self.cash()?.map(|amount| amount.0),
            self_trade: None,
        };
        Ok(Entry { symbol: terms.symbol, scale: terms.scale(), is_buy: self.is_buy(), quantity, instructions })
    }

    /// Whether an order with these values can be this request's, which has the same `client_oid`.
    pub fn repeats(&self, is_buy: bool, price: Option<Decimal>, size: Decimal) -> bool {
        let has_size = self.funds.is_some() || self.size.is_some_and(|own| own.0 == size);
        self.is_buy() == is_buy && self.price.map(|own| own.0) == price && has_size
    }

    fn quantity(&self, terms: &Terms) -> Result<Option<u32>, Failure> {
        let units = self.size.map(|it| terms.quantity(it.0, terms.quantity_max)).transpose();
        units.map_err(|why| invalid_size(format_args!("size {why}")))
    }

    fn cash(&self) -> Result<Option<Amount>, Failure> {
        let Some(Text(funds)) = self.funds else { return Ok(None) };
        let units = funds.to_units(-(Amount::DECIMALS as i8)).ok().filter(|units| (1..=Amount::MAX.0).contains(units));
        let why =
            || invalid_size(format_args!("funds {funds} must be above 0 and below 10^20, with at most 18 places"));
        Ok(Some(Amount(units.ok_or_else(why)?)))
    }
}

/// The part of a WebSocket request that concerns the channel `user`.
#[derive(Debug)]
pub struct UserRequest {
    pub is_subscribe: bool,
    pub product_ids: Vec<String>,
    /// The request, with only its other channels.
    pub rest: Map<String, Value>,
}

impl UserRequest {
    /// `None` unless it subscribes to that channel or unsubscribes from it. The hub reports a malformed request.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let mut rest: Map<String, Value> = serde_json::from_slice(bytes).ok()?;
        let is_subscribe = match rest.get("type")?.as_str()? {
            "subscribe" => true,
            "unsubscribe" => false,
            _ => return None,
        };
        let is_user = |channel: &mut Value| channel.get("name").unwrap_or(channel) == "user";
        let own: Vec<_> = rest.get_mut("channels")?.as_array_mut()?.extract_if(.., is_user).collect();
        let lists = own.iter().map(|channel| channel.get("product_ids")).chain([rest.get("product_ids")]);
        let ids = lists.flatten().filter_map(Value::as_array).flatten();
        let product_ids = ids.map(|id| id.as_str().map(echo)).collect::<Option<_>>()?;
        (!own.is_empty()).then_some(Self { is_subscribe, product_ids, rest })
    }

    /// A credential. ccxt sends the timestamp as a number.
    pub fn text(&self, name: &str) -> String {
        match self.rest.get(name) {
            Some(Value::String(text)) => text.clone(),
            other => other.map(Value::to_string).unwrap_or_default(),
        }
    }
}

/// For the fuzzer: decodes any bytes as each kind of request, and asserts that an order is never rounded.
#[doc(hidden)]
pub fn fuzz_request(bytes: &[u8]) {
    let _ = UserRequest::parse(bytes).map(|request| request.text("timestamp"));
    for scale in [[2, -5i8 as u8], [12, -9i8 as u8], [0, 9]] {
        let Ok(mut order) = NewOrder::parse(bytes) else { return };
        let values = TradingTerms {
            timestamp: 0,
            symbol: *b"BTC-USD ",
            scale,
            tick_size: 5,
            lot_size: 2,
            price_min: Price(5),
            price_max: Price(500_000_000),
            quantity_max: u32::MAX,
            cancel_on_disconnect: b'N',
        };
        let terms = Terms::new(values, 0).expect("a valid scale");
        if order.is_sell_by_funds() && order.size_from_funds(&terms, 5, Some(Amount::MAX)).is_err() {
            continue;
        }
        if let Ok(entry) = order.convert(&terms) {
            let price = entry.instructions.price.map(|units| Decimal::price(units, terms.scale()));
            assert!(order.repeats(entry.is_buy, price, Decimal::quantity(entry.quantity, terms.scale())));
        }
    }
}
