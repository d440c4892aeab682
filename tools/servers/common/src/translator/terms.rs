//! An instrument's Trading Terms, and an order's instructions in its units. Nothing is rounded.

use crate::translator::stored_quantity;
use lockstep_record::ouch::{flag, post_only, stop_kind};
use lockstep_record::{Amount, Price, Quantity, Scale};
use lockstep_runtime::notation::Decimal;
use lockstep_wire::Field;
use lockstep_wire::ouch::inbound::AccountQuery;
use lockstep_wire::ouch::outbound::TradingTerms;
use lockstep_wire::ouch::{Appendage, AppendageBuffer, OptionTag};
use serde::{Deserialize, Serialize};

/// The longest name of an instrument.
pub const NAME_LENGTH_MAX: usize = 32;

/// The values of FIX's OrdType (40).
pub mod order_type {
    pub const MARKET: u8 = b'1';
    pub const LIMIT: u8 = b'2';
    pub const STOP: u8 = b'3';
    pub const STOP_LIMIT: u8 = b'4';
}

/// The values of FIX's TimeInForce (59). OUCH has the same ones, except FOK.
pub mod tif {
    pub use lockstep_record::ouch::tif::{DAY, GTC, GTD, IOC};

    pub const FOK: u8 = b'4';
}

/// An instrument's Trading Terms.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Terms {
    pub symbol: [u8; 8],
    #[serde(deserialize_with = "known_scale")]
    pub scale: [u8; 2],
    tick_size: u32,
    #[serde(with = "stored_quantity")]
    pub lot_size: Quantity,
    price_min: i64,
    price_max: i64,
    #[serde(with = "stored_quantity")]
    pub quantity_max: Quantity,
    /// Counts the terms that the session has received.
    pub number: u64,
    /// The venue has accepted an order since, so the scale can no longer change. The other values can.
    pub is_scale_fixed: bool,
}

/// Reads a stored scale, and refuses one that [`Terms::scale`] could not convert.
fn known_scale<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<[u8; 2], D::Error> {
    let bytes = <[u8; 2]>::deserialize(deserializer)?;
    if Scale::from_bytes(bytes).is_none() {
        return Err(serde::de::Error::custom(format_args!("this release does not know the scale {bytes:?}")));
    }
    Ok(bytes)
}

/// What a replace can change, except the quantity, in the instrument's units.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Instructions {
    /// `None` for a market order.
    pub price: Option<i64>,
    pub stop_price: Option<i64>,
    /// One of [`tif`].
    pub time_in_force: u8,
    pub expire_ns: Option<u64>,
    /// 0 unless it is an iceberg order.
    #[serde(with = "stored_quantity")]
    pub max_floor: Quantity,
    #[serde(with = "stored_quantity")]
    pub min_quantity: Quantity,
    pub is_post_only: bool,
    /// CashOrderQty, in the units of [`Amount`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cash: Option<u128>,
    /// The OUCH letter of the order's own self-trade prevention mode.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub self_trade: Option<u8>,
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
        push(&mut options, OptionTag::SESSION_TERMS, flag::YES);
    }
    AccountQuery {}.encode(options.appendage(), bytes)
}

pub fn push(options: &mut AppendageBuffer, tag: OptionTag, value: impl Field) {
    options.push(tag, value).expect("an appendage has room for every option");
}

/// A price or quantity that the terms do not allow.
#[derive(Debug, thiserror::Error)]
#[error("{value} must be a multiple of the {step_name} size {step}, from {min} to {max}")]
pub struct OffGrid {
    value: Decimal,
    step_name: &'static str,
    step: Decimal,
    min: Decimal,
    max: Decimal,
}

impl Terms {
    /// `None` if this release does not know the scale.
    pub fn new(values: TradingTerms, number: u64) -> Option<Self> {
        let is_scale_known = Scale::from_bytes(values.scale).is_some();
        if !is_scale_known {
            return None;
        }
        Some(Self {
            symbol: values.symbol,
            scale: values.scale,
            tick_size: values.tick_size,
            lot_size: Quantity(values.lot_size),
            price_min: values.price_min.0,
            price_max: values.price_max.0,
            quantity_max: Quantity(values.quantity_max),
            number,
            is_scale_fixed: false,
        })
    }

    pub fn scale(&self) -> Scale {
        Scale::from_bytes(self.scale).expect("checked when the terms were received or loaded")
    }

    /// A quantity in units, from one lot to `max`.
    pub fn quantity(&self, value: Decimal, max: Quantity) -> Result<Quantity, Box<OffGrid>> {
        if let Ok(units) = value.to_quantity(self.scale()).map(Quantity)
            && (Quantity(1)..=max).contains(&units)
            && units.is_multiple_of(self.lot_size)
        {
            return Ok(units);
        }
        let [step, max] = [self.lot_size, max].map(|units| Decimal::quantity(units, self.scale()).trimmed());
        Err(Box::new(OffGrid { value, step_name: "lot", step, min: step, max }))
    }

    /// A price in units. The range excludes the market prices, so a limit order never becomes a market order.
    pub fn price(&self, value: Decimal) -> Result<i64, Box<OffGrid>> {
        let [tick, min, max] = [self.tick_size.into(), self.price_min, self.price_max];
        if let Ok(units) = value.to_price(self.scale())
            && (min..=max).contains(&units)
            && units.checked_rem(tick) == Some(0)
        {
            return Ok(units);
        }
        let [step, min, max] = [tick, min, max].map(|units| Decimal::price(units, self.scale()).trimmed());
        Err(Box::new(OffGrid { value, step_name: "tick", step, min, max }))
    }
}

impl Instructions {
    /// Reads an order as the venue states it.
    pub fn from_wire(open: Quantity, price: Price, time_in_force: u8, options: Appendage<'_>) -> Self {
        let min_quantity = options.value(OptionTag::MIN_QUANTITY).map_or(Quantity::ZERO, Quantity);
        let is_stop = options.value::<u8>(OptionTag::STOP_KIND).is_some_and(|kind| kind != stop_kind::NONE);
        let stop_price = match options.value::<i64>(OptionTag::STOP_PRICE) {
            // A price of 0 means "no stop", unless StopKind states that the order is one.
            Some(0) if !is_stop => None,
            stated => stated,
        };
        Self {
            price: if price.is_market() { None } else { Some(price.0) },
            stop_price,
            time_in_force: if time_in_force == tif::IOC && min_quantity == open { tif::FOK } else { time_in_force },
            expire_ns: options.value(OptionTag::EXPIRE_DATE_TIME),
            max_floor: options.value(OptionTag::MAX_FLOOR).map_or(Quantity::ZERO, Quantity),
            min_quantity,
            is_post_only: options.value(OptionTag::POST_ONLY) == Some(post_only::YES),
            cash: options.value::<Amount>(OptionTag::CASH_ORDER_QUANTITY).map(|amount| amount.0),
            self_trade: options.value(OptionTag::SELF_TRADE_PREVENTION),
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

    /// The OUCH options of an order or a replace. A FIX replace states the whole order, but an OUCH replace inherits
    /// the options that it omits. So the result omits none of those, except the self-trade prevention mode, for which
    /// OUCH has no value that means "the session's".
    pub fn options(&self, is_replace: bool) -> AppendageBuffer {
        let mut options = self.options_without_stop(is_replace);
        if let Some(price) = self.stop_price {
            push(&mut options, OptionTag::STOP_PRICE, price);
            push(&mut options, OptionTag::STOP_KIND, stop_kind::FIXED);
        } else if is_replace {
            push(&mut options, OptionTag::STOP_KIND, stop_kind::NONE);
        }
        options
    }

    /// All options but the stop's. A replace with them does not change whether a stop order has been triggered.
    pub fn options_without_stop(&self, is_replace: bool) -> AppendageBuffer {
        let mut options = AppendageBuffer::new();
        if !self.min_quantity.is_zero() {
            push(&mut options, OptionTag::MIN_QUANTITY, self.min_quantity.0);
        }
        if !self.max_floor.is_zero() || is_replace {
            push(&mut options, OptionTag::MAX_FLOOR, self.max_floor.0);
        }
        if self.is_post_only || is_replace {
            push(&mut options, OptionTag::POST_ONLY, if self.is_post_only { post_only::YES } else { post_only::NO });
        }
        if let Some(units) = self.cash {
            push(&mut options, OptionTag::CASH_ORDER_QUANTITY, Amount(units));
        }
        if let Some(at) = self.expire_ns {
            push(&mut options, OptionTag::EXPIRE_DATE_TIME, at);
        }
        if let Some(mode) = self.self_trade {
            push(&mut options, OptionTag::SELF_TRADE_PREVENTION, mode);
        }
        if is_replace {
            push(&mut options, OptionTag::KEEP_PRIORITY, flag::YES);
        }
        options
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_scale_is_loaded_only_if_it_is_known() {
        use serde::de::value::{Error, SeqDeserializer};
        let load = |bytes: [u8; 2]| known_scale(SeqDeserializer::<_, Error>::new(bytes.into_iter()));
        assert_eq!(load([2, 0]), Ok([2, 0]));
        assert!(load([200, 0]).is_err());
    }
}
