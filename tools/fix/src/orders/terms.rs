//! Converts an order to its instrument's units, without rounding, and checks it.
//!
//! The venue repeats these checks. They are made here too because an invalid OUCH replace cancels its original, and so
//! that a reject can name the limit.

use super::refusal::{Reason, Refusal};
use super::request::OrderRequest;

use lockstep_record::{Amount, Price, Scale};
use lockstep_runtime::notation::Decimal;
use lockstep_wire::Field;
use lockstep_wire::ouch::inbound::AccountQuery;
use lockstep_wire::ouch::outbound::TradingTerms;
use lockstep_wire::ouch::{Appendage, AppendageBuffer, OptionTag};
use serde::{Deserialize, Serialize};

/// The longest name of an instrument.
pub const NAME_LENGTH_MAX: usize = 32;

/// The values of OrdType (40).
mod order_type {
    pub const MARKET: u8 = b'1';
    pub const LIMIT: u8 = b'2';
    pub const STOP: u8 = b'3';
    pub const STOP_LIMIT: u8 = b'4';
}

/// The values of TimeInForce (59). OUCH has the same ones, except FOK.
mod tif {
    pub const DAY: u8 = b'0';
    pub const GTC: u8 = b'1';
    pub const IOC: u8 = b'3';
    pub const FOK: u8 = b'4';
    pub const GTD: u8 = b'6';
}

/// An instrument's Trading Terms.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Terms {
    pub symbol: [u8; 8],
    pub scale: [u8; 2],
    tick_size: u32,
    lot_size: u32,
    price_min: i64,
    price_max: i64,
    quantity_max: u32,
    /// Counts the terms that the session has received.
    pub number: u64,
    /// The venue has accepted an order since, so the scale can no longer change. The other values can.
    pub is_scale_fixed: bool,
}

/// What a replace can change, except the quantity, in the instrument's units.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Instructions {
    /// `None` for a market order.
    pub price: Option<i64>,
    pub stop_price: Option<i64>,
    /// The value in FIX.
    pub time_in_force: u8,
    pub expire_ns: Option<u64>,
    /// 0 unless it is an iceberg order.
    pub max_floor: u32,
    pub min_quantity: u32,
    pub is_post_only: bool,
    /// CashOrderQty, in the units of [`Amount`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cash: Option<u128>,
}

/// Writes an Account Query for the Trading Terms of a symbol or name of at most [`NAME_LENGTH_MAX`] bytes, for the
/// Session Terms, or for both. Returns its length.
pub fn encode_query(name: Option<&[u8]>, wants_session_terms: bool, bytes: &mut [u8]) -> usize {
    let mut options = AppendageBuffer::new();
    if let Some(name) = name {
        let mut padded = [b' '; NAME_LENGTH_MAX];
        padded[..name.len()].copy_from_slice(name);
        push(&mut options, OptionTag::INSTRUMENT, padded);
    }
    if wants_session_terms {
        push(&mut options, OptionTag::SESSION_TERMS, b'Y');
    }
    AccountQuery {}.encode(options.appendage(), bytes)
}

pub fn push(options: &mut AppendageBuffer, tag: OptionTag, value: impl Field) {
    options.push(tag, value).expect("an appendage has room for every option");
}

/// The checks that need no Trading Terms.
pub fn check_combination(order: &OrderRequest, now_ns: u64) -> Result<(), Refusal> {
    use order_type::*;
    if let Some(field) = &order.unsupported {
        return Err(Refusal::new(Reason::Unsupported, format!("{field} is not supported")));
    }
    let kind = order.order_type;
    let lifetime = order.time_in_force;
    let has_limit = matches!(kind, LIMIT | STOP_LIMIT);
    let is_stop = matches!(kind, STOP | STOP_LIMIT);
    let is_immediate = matches!(lifetime, tif::IOC | tif::FOK);
    let may_rest = has_limit && !is_immediate;
    let rules = [
        (has_limit || matches!(kind, MARKET | STOP), "OrdType (40) must be 1 market, 2 limit, 3 stop or 4 stop limit"),
        (
            is_immediate || matches!(lifetime, tif::DAY | tif::GTC | tif::GTD),
            "TimeInForce (59) must be 0 day, 1 GTC, 3 IOC, 4 FOK or 6 GTD",
        ),
        (has_limit == order.price.is_some(), "Price (44) is required with OrdType 2 and 4, and allowed with no other"),
        (
            is_stop == order.stop_price.is_some(),
            "StopPx (99) is required with OrdType 3 and 4, and allowed with no other",
        ),
        (
            (lifetime == tif::GTD) == order.expire_ns.is_some(),
            "ExpireTime (126) is required with TimeInForce 6, and allowed with no other",
        ),
        (order.expire_ns.is_none_or(|at| at > now_ns), "ExpireTime (126) has passed"),
        (!(is_stop && is_immediate), "a stop order cannot be IOC or FOK"),
        (may_rest || !order.is_post_only, "a post-only order needs a limit price, and cannot be IOC or FOK"),
        (may_rest || order.max_floor.is_none(), "an iceberg order needs a limit price, and cannot be IOC or FOK"),
        (lifetime == tif::IOC || order.min_quantity.is_none(), "MinQty (110) is allowed only with TimeInForce 3"),
        (
            order.cash.is_none() || (order.side, kind) == (b'B', MARKET),
            "CashOrderQty (152) is allowed only with Side 1 and OrdType 1",
        ),
        (
            order.cash.is_none() || (lifetime != tif::FOK && order.min_quantity.is_none()),
            "an order with CashOrderQty (152) cannot be FOK or have MinQty (110)",
        ),
    ];
    rules.iter().find(|rule| !rule.0).map_or(Ok(()), |rule| Err(Refusal::new(Reason::Unsupported, rule.1)))
}

impl Terms {
    /// `None` if this release does not know the scale.
    pub fn new(values: TradingTerms, number: u64) -> Option<Self> {
        Scale::from_bytes(values.scale).map(|_| Self {
            symbol: values.symbol,
            scale: values.scale,
            tick_size: values.tick_size,
            lot_size: values.lot_size,
            price_min: values.price_min.0,
            price_max: values.price_max.0,
            quantity_max: values.quantity_max,
            number,
            is_scale_fixed: false,
        })
    }

    fn scale(&self) -> Scale {
        Scale::from_bytes(self.scale).expect("the constructor has checked it")
    }

    /// Returns the total quantity and the instructions of an order whose chain has `executed` so far. The quantity is 0
    /// if only CashOrderQty limits it.
    pub fn convert(&self, order: &OrderRequest, executed: u32) -> Result<(u32, Instructions), Refusal> {
        let real = |units: u32| Decimal::quantity(units, self.scale()).trimmed();
        let total = order.quantity.map(|it| self.quantity("OrderQty", it, self.quantity_max)).transpose()?;
        let total = total.unwrap_or(0);
        let open = total.saturating_sub(executed);
        let max_floor = order.max_floor.map(|it| self.quantity("MaxFloor", it, self.quantity_max)).transpose()?;
        if let Some(floor) = max_floor.filter(|floor| u64::from(*floor) * 100 < u64::from(total)) {
            let text = format!("MaxFloor {} must be at least a hundredth of OrderQty {}", real(floor), real(total));
            return Err(Refusal::new(Reason::Quantity, text));
        }
        let min_quantity = order.min_quantity.map(|it| self.quantity("MinQty", it, open)).transpose()?;
        let instructions = Instructions {
            price: order.price.map(|it| self.price("Price", it)).transpose()?,
            stop_price: order.stop_price.map(|it| self.price("StopPx", it)).transpose()?,
            time_in_force: order.time_in_force,
            expire_ns: order.expire_ns,
            max_floor: max_floor.unwrap_or(0),
            min_quantity: if order.time_in_force == tif::FOK { open } else { min_quantity.unwrap_or(0) },
            is_post_only: order.is_post_only,
            cash: order.cash.map(cash_units).transpose()?,
        };
        Ok((total, instructions))
    }

    fn quantity(&self, field: &str, value: Decimal, max: u32) -> Result<u32, Refusal> {
        let lot = self.lot_size;
        let is_valid = |units: &u32| (1..=max).contains(units) && units.is_multiple_of(lot);
        value.to_quantity(self.scale()).ok().filter(is_valid).ok_or_else(|| {
            let [lot, max] = [lot, max].map(|units| Decimal::quantity(units, self.scale()).trimmed());
            let text = format!("{field} {value} must be a multiple of the lot size {lot}, from {lot} to {max}");
            Refusal::new(Reason::Quantity, text)
        })
    }

    /// The range excludes the market prices, so a limit order never becomes a market order.
    fn price(&self, field: &str, value: Decimal) -> Result<i64, Refusal> {
        let [tick, min, max] = [self.tick_size.into(), self.price_min, self.price_max];
        let is_valid = |units: &i64| (min..=max).contains(units) && units.checked_rem(tick) == Some(0);
        value.to_price(self.scale()).ok().filter(is_valid).ok_or_else(|| {
            let [tick, min, max] = [tick, min, max].map(|units| Decimal::price(units, self.scale()).trimmed());
            let text = format!("{field} {value} must be a multiple of the tick size {tick}, from {min} to {max}");
            Refusal::new(Reason::Other, text)
        })
    }
}

fn cash_units(value: Decimal) -> Result<u128, Refusal> {
    let units = value.to_units(-(Amount::DECIMALS as i8)).ok();
    units.filter(|units| (1..=Amount::MAX.0).contains(units)).ok_or_else(|| {
        let text =
            format!("CashOrderQty {value} must be above 0, with at most 20 digits before the point and 18 after it");
        Refusal::new(Reason::Quantity, text)
    })
}

impl Instructions {
    /// Reads an order as the venue states it.
    pub fn from_wire(open: u32, price: Price, time_in_force: u8, options: Appendage<'_>) -> Self {
        let min_quantity = options.value(OptionTag::MIN_QUANTITY).unwrap_or(0);
        let is_stop = options.value::<u8>(OptionTag::STOP_KIND).is_some_and(|kind| kind != b'N');
        Self {
            price: (!price.is_market()).then_some(price.0),
            stop_price: options.value::<i64>(OptionTag::STOP_PRICE).filter(|price| is_stop || *price != 0),
            time_in_force: if time_in_force == tif::IOC && min_quantity == open { tif::FOK } else { time_in_force },
            expire_ns: options.value(OptionTag::EXPIRE_DATE_TIME),
            max_floor: options.value(OptionTag::MAX_FLOOR).unwrap_or(0),
            min_quantity,
            is_post_only: options.value(OptionTag::POST_ONLY) == Some(b'P'),
            cash: options.value::<Amount>(OptionTag::CASH_ORDER_QUANTITY).map(|amount| amount.0),
        }
    }

    pub fn order_type(&self) -> u8 {
        match (self.stop_price, self.price) {
            (None, None) => order_type::MARKET,
            (None, Some(_)) => order_type::LIMIT,
            (Some(_), None) => order_type::STOP,
            (Some(_), Some(_)) => order_type::STOP_LIMIT,
        }
    }

    pub fn wire_price(&self) -> Price {
        self.price.map_or(Price::MARKET, Price)
    }

    pub fn wire_time_in_force(&self) -> u8 {
        if self.time_in_force == tif::FOK { tif::IOC } else { self.time_in_force }
    }

    /// A FIX replace states the whole order, but an OUCH replace inherits the options that it omits. So it omits none
    /// of those.
    pub fn options(&self, is_replace: bool) -> AppendageBuffer {
        let mut options = AppendageBuffer::new();
        if self.min_quantity != 0 {
            push(&mut options, OptionTag::MIN_QUANTITY, self.min_quantity);
        }
        if self.max_floor != 0 || is_replace {
            push(&mut options, OptionTag::MAX_FLOOR, self.max_floor);
        }
        if self.is_post_only || is_replace {
            push(&mut options, OptionTag::POST_ONLY, if self.is_post_only { b'P' } else { b'N' });
        }
        if let Some(price) = self.stop_price {
            push(&mut options, OptionTag::STOP_PRICE, price);
            push(&mut options, OptionTag::STOP_KIND, b'S');
        } else if is_replace {
            push(&mut options, OptionTag::STOP_KIND, b'N');
        }
        if let Some(units) = self.cash {
            push(&mut options, OptionTag::CASH_ORDER_QUANTITY, Amount(units));
        }
        if let Some(at) = self.expire_ns {
            push(&mut options, OptionTag::EXPIRE_DATE_TIME, at);
        }
        options
    }
}
