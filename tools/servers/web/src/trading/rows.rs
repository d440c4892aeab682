//! An order and a fill, as the history stores them and as clients get them.
//!
//! The stored form has no field names, so a change to these types needs a new `FORMAT_VERSION` in `store/tables.rs`.

use super::products::Product;
use crate::definition::Time;
use crate::messages::side;
use crate::trades::trade_id;
use lockstep_record::ouch::{liquidity, self_trade};
use lockstep_record::{Amount, Quantity, Scale};
use lockstep_runtime::notation::Decimal;
use lockstep_server_common::translator::stored_quantity;
use lockstep_server_common::translator::terms::{Instructions, tif};
use lockstep_wire::ouch::outbound::ExecutedView;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::ops::Deref;
use std::sync::Arc;

/// Coinbase's values of `stp`, with the letters of OUCH's option SelfTradePrevention.
pub const SELF_TRADE_MODES: [(&str, u8); 4] = [
    ("dc", self_trade::DECREMENT),
    ("co", self_trade::CANCEL_OLDEST),
    ("cn", self_trade::CANCEL_NEWEST),
    ("cb", self_trade::CANCEL_BOTH),
];

/// OUCH's ClOrdID: a short `client_oid`, or the hash of a long one.
pub type ClientId = [u8; 14];

/// A product as it was when an order was entered. Each row stores it, because the venue may delete the product. The
/// instrument's id is not in the row, but in `store/listings.rs`.
#[derive(Clone, Debug)]
pub struct Listing(pub Arc<Product>);

/// A live order's name in OUCH.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct UserRef {
    pub channel: u8,
    pub number: u32,
}

/// What an order was entered with, except its product and quantity, in its instrument's units.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OrderTerms {
    pub is_buy: bool,
    pub price: Option<i64>,
    pub stop_price: Option<i64>,
    /// One of [`tif`].
    pub time_in_force: u8,
    pub is_post_only: bool,
    /// The `funds` of a buy, in the units of [`Amount`].
    pub cash: Option<u128>,
    pub self_trade: Option<u8>,
}

/// The `size` and `funds` of a request. The stream has only the quantity that was calculated from them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Requested {
    #[serde(default, with = "stored_quantity::optional")]
    pub size: Option<Quantity>,
    pub funds: Option<u128>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Status {
    Live,
    /// The order ended at this time.
    Done(u64),
    /// The order ended in a gap, before this time. Whether it was filled is not known.
    EndedInGap(u64),
}

/// Sums over an order's fills.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Totals {
    /// Prices times quantities.
    pub value: i128,
    /// In the quote currency, in the units of [`Amount`].
    pub fees: u128,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Order {
    /// The order reference with which the order was accepted or restated.
    pub id: u64,
    /// The present order reference. A triggered stop gets a new one.
    pub reference: u64,
    /// `None` from a gap in which the venue may have reused the number, until the venue restates the order.
    pub user_ref: Option<UserRef>,
    pub client_id: Option<ClientId>,
    /// Also `None` if the stream has only its hash, which happens only without the feature `corrections_0_4`.
    pub client_oid: Option<Box<str>>,
    pub symbol: [u8; 8],
    /// `None` if the instrument no longer exists, and the stream lacks its scale.
    pub product: Option<Listing>,
    pub terms: OrderTerms,
    /// `None` if the order was rebuilt from the stream.
    pub requested: Option<Requested>,
    /// The price at which the order rests. The price band can move that from its limit.
    pub price: Option<i64>,
    #[serde(with = "stored_quantity")]
    pub quantity: Quantity,
    #[serde(with = "stored_quantity")]
    pub open: Quantity,
    /// The executed quantity. It includes broken trades, as do the totals. A query subtracts those.
    #[serde(with = "stored_quantity")]
    pub filled: Quantity,
    /// `None` if some of the order's fills are in a gap.
    pub totals: Option<Totals>,
    pub has_broken_trade: bool,
    pub created_ns: u64,
    /// The order was entered in a gap, and `created_ns` is the end of that gap.
    pub is_restated: bool,
    pub status: Status,
    /// The part of `quantity` that was cancelled while the order stayed live. A retry still has the whole `quantity`.
    #[serde(with = "stored_quantity")]
    pub decrement: Quantity,
    /// The number that the order had before a fork in skipped messages. It matters only while `user_ref` is `None`.
    pub former_user_ref: Option<UserRef>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Fill {
    pub order_id: u64,
    pub product: Listing,
    /// The public trade's id.
    pub trade_id: u64,
    pub is_buy: bool,
    pub is_taker: bool,
    pub price: i64,
    #[serde(with = "stored_quantity")]
    pub quantity: Quantity,
    pub time_ns: u64,
    /// In the units of [`Amount`].
    fee: u128,
    /// The fee was deducted from the base currency.
    is_fee_in_base: bool,
}

/// An order as clients get it. The library coinbasepro fails on a null in the fields that are omitted here.
#[derive(Serialize)]
pub struct OrderJson<'a> {
    id: String,
    client_oid: Option<&'a str>,
    product_id: &'a str,
    side: &'static str,
    r#type: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    price: Option<Decimal>,
    size: Decimal,
    funds: Option<Decimal>,
    stop_price: Option<Decimal>,
    time_in_force: &'static str,
    post_only: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    stp: Option<&'static str>,
    created_at: Time,
    status: &'static str,
    settled: bool,
    done_at: Option<Time>,
    done_reason: Option<&'static str>,
    filled_size: Decimal,
    #[serde(skip_serializing_if = "Option::is_none")]
    executed_value: Option<Decimal>,
    #[serde(skip_serializing_if = "Option::is_none")]
    fill_fees: Option<Decimal>,
}

#[derive(Serialize)]
pub struct FillJson<'a> {
    trade_id: u64,
    order_id: String,
    product_id: &'a str,
    side: &'static str,
    price: Decimal,
    size: Decimal,
    fee: Decimal,
    paid_fee: Decimal,
    paid_fee_currency: &'a str,
    liquidity: &'static str,
    settled: bool,
    created_at: Time,
}

impl Deref for Listing {
    type Target = Product;

    fn deref(&self) -> &Product {
        &self.0
    }
}

impl Serialize for Listing {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        (&self.id, self.symbol, self.scale.to_bytes(), &self.base, &self.quote).serialize(to)
    }
}

impl<'de> Deserialize<'de> for Listing {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let (id, symbol, scale, base, quote) = Deserialize::deserialize(from)?;
        let scale = Scale::from_bytes(scale).ok_or_else(|| serde::de::Error::custom("unknown scale"))?;
        Ok(Self(Arc::new(Product { id, instrument: None, symbol, scale, base, quote, fee_rates: None })))
    }
}

impl OrderTerms {
    pub fn new(is_buy: bool, instructions: &Instructions) -> Self {
        let Instructions { price, stop_price, time_in_force, is_post_only, cash, self_trade, .. } = *instructions;
        Self { is_buy, price, stop_price, time_in_force, is_post_only, cash, self_trade }
    }
}

impl Order {
    pub fn done_ns(&self) -> Option<u64> {
        match self.status {
            Status::Live => None,
            Status::Done(time_ns) | Status::EndedInGap(time_ns) => Some(time_ns),
        }
    }

    pub fn is_done(&self) -> bool {
        self.status != Status::Live
    }

    /// Whether the order ends in the step in which the venue accepts it.
    pub fn is_immediate(&self) -> bool {
        matches!(self.terms.time_in_force, tif::IOC | tif::FOK)
    }

    /// The size that clients get. As at Coinbase, a partial cancel lowers it, and the final one does not.
    pub fn size(&self) -> Quantity {
        self.quantity.saturating_sub(self.decrement)
    }

    /// The part of the size that was not executed. Both operands come from the stream, so their difference saturates.
    pub fn unfilled(&self) -> Quantity {
        self.size().saturating_sub(self.filled)
    }

    pub fn done_reason(&self) -> &'static str {
        if self.unfilled().is_zero() { "filled" } else { "canceled" }
    }

    pub fn type_name(&self) -> &'static str {
        if self.price.is_some() { "limit" } else { "market" }
    }

    pub fn product_id(&self) -> Option<&str> {
        self.product.as_ref().map(|product| product.id.as_str())
    }

    /// `None` if the order's product or its outcome is not known.
    pub fn json(&self) -> Option<OrderJson<'_>> {
        let product = self.product.as_ref()?;
        if matches!(self.status, Status::EndedInGap(_)) {
            return None;
        }
        let time_in_force = match self.terms.time_in_force {
            tif::IOC => "IOC",
            tif::FOK => "FOK",
            tif::GTC => "GTC",
            _ => "GTT",
        };
        let self_trade = SELF_TRADE_MODES.iter().find(|(_, letter)| Some(*letter) == self.terms.self_trade);
        Some(OrderJson {
            id: self.id.to_string(),
            client_oid: self.client_oid.as_deref(),
            product_id: &product.id,
            side: side(self.terms.is_buy),
            r#type: self.type_name(),
            price: self.price.map(|units| product.price(units)),
            size: product.size(self.size()),
            funds: self.terms.cash.map(amount),
            stop_price: self.terms.stop_price.map(|units| product.price(units)),
            time_in_force,
            post_only: self.terms.is_post_only,
            stp: self_trade.map(|(name, _)| *name),
            created_at: Time(self.created_ns),
            status: if self.is_done() { "done" } else { "open" },
            settled: self.is_done(),
            done_at: self.done_ns().map(Time),
            done_reason: self.is_done().then(|| self.done_reason()),
            filled_size: product.size(self.filled),
            executed_value: self.totals.map(|totals| Decimal::notional(totals.value, product.scale)),
            fill_fees: self.totals.map(|totals| amount(totals.fees)),
        })
    }
}

impl Fill {
    /// `None` if the order's product is not known well enough: a fee cannot be valued without the currencies.
    pub fn new(order: &Order, message: &ExecutedView<'_>, time_ns: u64) -> Option<Self> {
        let fee = message.fee();
        let product = order.product.clone()?;
        if fee.is_some() && product.quote.is_empty() {
            return None;
        }
        Some(Self {
            order_id: order.id,
            trade_id: trade_id(message.match_number()),
            is_buy: order.terms.is_buy,
            is_taker: message.liquidity() == liquidity::REMOVED,
            price: message.price().0,
            quantity: Quantity(message.quantity()),
            time_ns,
            fee: fee.map_or(0, |fee| fee.amount.0),
            is_fee_in_base: fee.is_some_and(|fee| fee.asset.trim_ascii_end() != product.quote.as_bytes()),
            product,
        })
    }

    /// Price times quantity.
    pub fn value(&self) -> i128 {
        i128::from(self.price) * i128::from(self.quantity)
    }

    /// ccxt takes every fee to be in the quote currency, so one in the base currency is valued at the trade's price.
    pub fn fee_in_quote(&self) -> u128 {
        if !self.is_fee_in_base {
            return self.fee;
        }
        let unit = 10u128.pow(self.product.scale.price_decimals().into());
        let price = u128::from(self.price.unsigned_abs());
        (self.fee / unit).saturating_mul(price).saturating_add(self.fee % unit * price / unit)
    }

    /// The rate that was charged, which is a whole number of millionths. The product's rates may have changed since.
    pub fn fee_rate(&self) -> Decimal {
        let scale = self.product.scale;
        let basis =
            if self.is_fee_in_base { self.product.size(self.quantity) } else { Decimal::notional(self.value(), scale) };
        let millionths = match basis.to_units::<u128>(-(Amount::DECIMALS as i8)) {
            Ok(basis) if basis != 0 => (self.fee as f64 / basis as f64 * 1e6).round(),
            _ => 0.0,
        };
        Decimal::new(millionths as i128, -6)
    }

    /// `trade_id_offset` depends on the kind of the key that reads the fill.
    pub fn json(&self, trade_id_offset: u64) -> FillJson<'_> {
        let product = &self.product;
        FillJson {
            trade_id: self.trade_id + trade_id_offset,
            order_id: self.order_id.to_string(),
            product_id: &product.id,
            side: side(self.is_buy),
            price: product.price(self.price),
            size: product.size(self.quantity),
            fee: amount(self.fee_in_quote()),
            paid_fee: amount(self.fee),
            paid_fee_currency: if self.is_fee_in_base { &product.base } else { &product.quote },
            liquidity: if self.is_taker { "T" } else { "M" },
            settled: true,
            created_at: Time(self.time_ns),
        }
    }
}

/// The real value of an [`Amount`]'s units.
pub fn amount(units: u128) -> Decimal {
    Decimal::new(units.try_into().unwrap_or(i128::MAX), -(Amount::DECIMALS as i8)).trimmed()
}
