//! Decodes a new order and a subscription, and converts the order to its instrument's units.

use super::errors::{invalid_price, invalid_size};
use super::products::Prices;
use super::rows::{Order, OrderTerms, Requested, SELF_TRADE_MODES};
use crate::request::echo;
use crate::rest::{Failure, bad_request};
use lockstep_record::ouch::flag;
use lockstep_record::{Amount, Price, Quantity, Scale};
use lockstep_runtime::notation::Decimal;
use lockstep_server_common::translator::terms::{Instructions, Terms, tif};
use lockstep_wire::ouch::outbound::TradingTerms;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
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
    post_only: Option<bool>,
    stp: Option<String>,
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

/// A decimal in a JSON string or number. It is read from the source text, because the parser would round a number.
#[derive(Clone, Copy, Debug)]
struct Text(Decimal);

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let source = <&RawValue>::deserialize(from)?.get();
        let invalid = || serde::de::Error::custom(format!("{} is not a decimal such as \"0.25\"", echo(source)));
        parse_decimal(source.trim_matches('"')).map(Self).ok_or_else(invalid)
    }
}

/// Reads a decimal. It may have an exponent, with which Python and JavaScript write small numbers.
fn parse_decimal(text: &str) -> Option<Decimal> {
    const EXPONENT_MAX: i8 = Amount::DECIMALS as i8;
    let Some((mantissa, exponent)) = text.split_once(['e', 'E']) else { return text.parse().ok() };
    let mantissa: Decimal = mantissa.parse().ok()?;
    let places = i8::try_from(mantissa.places()).ok()?;
    let exponent = exponent.parse::<i8>().ok()?.checked_sub(places)?;
    let units: i64 = mantissa.to_units(-places).ok()?;
    if !(-EXPONENT_MAX..=EXPONENT_MAX).contains(&exponent) {
        return None;
    }
    Some(Decimal::new(units.into(), exponent))
}

/// An order in its instrument's units.
#[derive(Clone, Copy, Debug)]
pub struct Entry {
    pub symbol: [u8; 8],
    pub scale: Scale,
    pub is_buy: bool,
    /// 0 if only `funds` limits the order.
    pub quantity: Quantity,
    pub instructions: Instructions,
    pub requested: Requested,
}

impl Entry {
    /// The venue has no sell for an amount of money. This sets the quantity to the whole lots that `funds` are worth at
    /// `bid`, up to `size` and to `available`.
    pub fn size_from_funds(&mut self, terms: &Terms, bid: i64, available: Option<Amount>) -> Result<(), Failure> {
        let scale = self.scale;
        let in_units = |amount: u128, exponent: i8| {
            let places = Amount::DECIMALS.saturating_add_signed(exponent.into());
            match 10u128.checked_pow(places) {
                Some(unit) => amount / unit,
                // One unit exceeds every amount.
                None => 0,
            }
        };
        let funds = self.requested.funds.expect("it is a sell by funds");
        let notional = in_units(funds, scale.price_exponent() + scale.quantity_exponent());
        let mut units = if bid > 0 { notional / u128::from(bid.unsigned_abs()) } else { 0 };
        if let Some(available) = available {
            units = units.min(in_units(available.0, scale.quantity_exponent()));
        }
        if let Some(size) = self.requested.size {
            units = units.min(size.into());
        }
        let units = (units - units % u128::from(terms.lot_size).max(1)).min(u64::MAX.into()) as u64;
        self.quantity = quantity(Decimal::quantity(units, scale), terms)?;
        Ok(())
    }

    /// Refuses a stop that the venue would trigger at once. ccxt states no direction, so such an order was probably
    /// meant to take a profit.
    pub fn check_stop(&self, prices: Prices) -> Result<(), Failure> {
        let Some(stop) = self.instructions.stop_price else { return Ok(()) };
        let opposite = if self.is_buy { prices.best_ask } else { prices.best_bid };
        // After a gap in the market data, the venue's last trade may be the last one seen, or any near the book.
        let candidates = match prices.last_trade {
            Some(trade) => [Some(trade.price), None],
            None => [prices.last_close, opposite],
        };
        let reaches = |market: &i64| if self.is_buy { *market >= stop } else { *market <= stop };
        let Some(market) = candidates.into_iter().flatten().find(reaches) else { return Ok(()) };
        let side = if self.is_buy { "above" } else { "below" };
        let [stop, market] = [stop, market].map(|units| Decimal::price(units, self.scale));
        if !candidates.iter().flatten().all(reaches) {
            return Err(invalid_price(format_args!(
                "stop_price {stop} may be already reached: the market data has had a gap, so until the next trade it \
                 must be {side} {market}"
            )));
        }
        Err(invalid_price(format_args!(
            "stop_price {stop} is already reached: it must be {side} the market price {market}. To take a profit, use \
             a limit order"
        )))
    }
}

fn quantity(size: Decimal, terms: &Terms) -> Result<Quantity, Failure> {
    terms.quantity(size, terms.quantity_max).map_err(|why| invalid_size(format_args!("size {why}")))
}

impl NewOrder {
    /// Decodes a request body, which may be any bytes, and refuses fields that contradict each other.
    pub fn parse(body: &[u8]) -> Result<Self, Failure> {
        let order: Self = serde_json::from_slice(body).map_err(|error| bad_request(echo(&error.to_string())))?;
        order.validate()?;
        Ok(order)
    }

    fn validate(&self) -> Result<(), Failure> {
        let refuse = |why: &str| Err(bad_request(why.to_owned()));
        let is_limit = self.r#type == Type::Limit;
        let is_stop = self.stop_price.is_some();
        let is_immediate = matches!(self.time_in_force, Some(TimeInForce::Ioc | TimeInForce::Fok));
        let is_fok = self.time_in_force == Some(TimeInForce::Fok);
        let direction = if self.is_buy() { Stop::Entry } else { Stop::Loss };
        if is_limit != self.price.is_some() {
            return refuse("`price` is required with type limit, and allowed with no other");
        }
        if self.size.is_none() && self.funds.is_none() {
            return refuse("`size` is required, or for a market order `funds`");
        }
        if self.funds.is_some() && (is_limit || is_stop || is_fok) {
            return refuse("`funds` is only for a market order, without stop or FOK");
        }
        if is_stop && is_immediate {
            return refuse("a stop order cannot be IOC or FOK");
        }
        if self.stop.is_some_and(|stop| !is_stop || stop != direction) {
            return refuse("`stop` needs `stop_price`, and must be entry for a buy and loss for a sell");
        }
        if self.post_only == Some(true) && (!is_limit || is_immediate) {
            return refuse("a post-only order needs type limit, and cannot be IOC or FOK");
        }
        if self.client_oid.as_ref().is_some_and(|id| id.is_empty() || id.len() > CLIENT_OID_BYTES_MAX) {
            return refuse("`client_oid` must have 1 to 64 bytes");
        }
        if self.stp.is_some() && self.self_trade().is_none() {
            return refuse("`stp` must be dc, co, cn or cb");
        }
        Ok(())
    }

    pub fn is_buy(&self) -> bool {
        self.side == Side::Buy
    }

    /// Whether [`Entry::size_from_funds`] must follow [`Self::convert`].
    pub fn is_sell_by_funds(&self) -> bool {
        !self.is_buy() && self.funds.is_some()
    }

    /// Converts the order to the units of `terms`. A price or size that does not fit them is refused, never rounded.
    pub fn convert(&self, terms: &Terms) -> Result<Entry, Failure> {
        let price = |name: &str, value: Option<Text>| {
            value.map(|it| terms.price(it.0).map_err(|why| invalid_price(format_args!("{name} {why}")))).transpose()
        };
        let size = self.size.map(|it| quantity(it.0, terms)).transpose()?;
        let requested = Requested { size, funds: self.cash()?.map(|amount| amount.0) };
        let instructions =
            self.instructions(price("price", self.price)?, price("stop_price", self.stop_price)?, requested);
        let quantity = size.unwrap_or(Quantity::ZERO);
        Ok(Entry {
            symbol: terms.symbol,
            scale: terms.scale(),
            is_buy: self.is_buy(),
            quantity,
            instructions,
            requested,
        })
    }

    /// Whether `order`, which has this request's `client_oid` and product, has all its other terms too. It needs only
    /// the order's scale, because a retry must succeed even if the tick size has changed since.
    pub fn repeats(&self, order: &Order, scale: Scale) -> bool {
        let [price, stop_price] = [self.price, self.stop_price].map(|it| it.map(|it| it.0.to_price(scale)).transpose());
        let size = self.size.map(|it| it.0.to_quantity(scale).map(Quantity)).transpose();
        let (Ok(price), Ok(stop_price), Ok(size), Ok(funds)) = (price, stop_price, size, self.cash()) else {
            return false;
        };
        let requested = Requested { size, funds: funds.map(|amount| amount.0) };
        let terms = OrderTerms::new(self.is_buy(), &self.instructions(price, stop_price, requested));
        let has_quantity = match order.requested {
            Some(original) => original == requested,
            // The stream has only the quantity that the funds were worth.
            None if funds.is_some() => size.is_none_or(|size| size >= order.quantity),
            None => size == Some(order.quantity),
        };
        terms == order.terms && has_quantity
    }

    fn instructions(&self, price: Option<i64>, stop_price: Option<i64>, requested: Requested) -> Instructions {
        let time_in_force = match self.time_in_force {
            Some(TimeInForce::Fok) => tif::FOK,
            Some(TimeInForce::Ioc) => tif::IOC,
            // A market order is IOC, so that it cannot wait for an auction.
            _ if self.r#type == Type::Market && self.stop_price.is_none() => tif::IOC,
            _ => tif::GTC,
        };
        Instructions {
            price,
            stop_price,
            time_in_force,
            expire_ns: None,
            max_floor: Quantity::ZERO,
            min_quantity: if time_in_force == tif::FOK {
                requested.size.unwrap_or(Quantity::ZERO)
            } else {
                Quantity::ZERO
            },
            is_post_only: self.post_only == Some(true),
            cash: if self.is_buy() { requested.funds } else { None },
            self_trade: self.self_trade(),
        }
    }

    fn self_trade(&self) -> Option<u8> {
        let mode = SELF_TRADE_MODES.iter().find(|(name, _)| Some(*name) == self.stp.as_deref());
        mode.map(|(_, letter)| *letter)
    }

    fn cash(&self) -> Result<Option<Amount>, Failure> {
        let Some(Text(funds)) = self.funds else { return Ok(None) };
        match funds.to_units::<u128>(-(Amount::DECIMALS as i8)) {
            Ok(units) if (1..=Amount::MAX.0).contains(&units) => Ok(Some(Amount(units))),
            _ => {
                Err(invalid_size(format_args!("funds {funds} must be above 0 and below 10^20, with at most 18 places")))
            }
        }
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
    /// `None` unless the request subscribes to `user` or unsubscribes from it. The hub reports a malformed request.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let mut rest: Map<String, Value> = serde_json::from_slice(bytes).ok()?;
        let is_subscribe = match rest.get("type")?.as_str()? {
            "subscribe" => true,
            "unsubscribe" => false,
            _ => return None,
        };
        let is_user = |channel: &mut Value| channel.get("name").unwrap_or(channel) == "user";
        let own: Vec<_> = rest.get_mut("channels")?.as_array_mut()?.extract_if(.., is_user).collect();
        if own.is_empty() {
            return None;
        }
        let lists = own.iter().map(|channel| channel.get("product_ids")).chain([rest.get("product_ids")]);
        let ids = lists.flatten().filter_map(Value::as_array).flatten();
        let product_ids = ids.map(|id| id.as_str().map(echo)).collect::<Option<_>>()?;
        Some(Self { is_subscribe, product_ids, rest })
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
        let Ok(order) = NewOrder::parse(bytes) else { return };
        let values = TradingTerms {
            timestamp: 0,
            symbol: *b"BTC-USD ",
            scale,
            tick_size: 5,
            lot_size: 2,
            price_min: Price(5),
            price_max: Price(500_000_000),
            quantity_max: u32::MAX,
            cancel_on_disconnect: flag::NO,
        };
        let terms = Terms::new(values, 0).expect("a valid scale");
        let Ok(mut entry) = order.convert(&terms) else { continue };
        let price = entry.instructions.price.map(|units| Decimal::price(units, entry.scale));
        assert_eq!(price, order.price.map(|it| it.0));
        assert!(order.size.is_none_or(|it| it.0 == Decimal::quantity(entry.quantity, entry.scale)));
        if order.is_sell_by_funds() && entry.size_from_funds(&terms, 5, Some(Amount::MAX)).is_ok() {
            assert!(entry.requested.size.is_none_or(|size| entry.quantity <= size));
        }
    }
}
