//! The one declaration of an instrument's fields (decision 0064).
//!
//! The TOML key, the command-line option, the admin JSON, the difference of `admin apply`, `show instrument`, the
//! journal tools and the configuration reference are derived from [`InstrumentFields`]. To add a field, declare it
//! there and add its row to `InstrumentFields::parts`.

use super::expiry::Expiry;
use super::text::{List, entries, parse_list};
use crate::error::ValueError;
use crate::values::real::{self, OrNone};
use crate::values::units::{FeeRate, Milliseconds, Percent, Stored, Value};
use clap::{Args, ValueEnum};
use lockstep_core::Features;
use lockstep_core::inspect::AuctionParameters;
use lockstep_record::PartTag;
use lockstep_record::codes::{allocation_method, collar_action};
use lockstep_runtime::notation::Decimal;
use serde::{Deserialize, Serialize};
use std::str::FromStr;
use std::sync::LazyLock;

/// The settings of an instrument. An absent field keeps its current value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
pub struct InstrumentFields {
    /// A unique name of up to 32 characters, such as SHIB-USDT, or `none`. Commands accept it in place of the symbol.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// International Securities Identification Number, or `none`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "ISIN")]
    pub isin: Option<String>,
    /// The asset that is bought and sold, such as BTC, or `none`. Fixed once the instrument has had an order.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "CURRENCY")]
    pub base_currency: Option<String>,
    /// The currency of prices, such as USD, or `none`. Fixed once the instrument has had an order.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "CURRENCY")]
    pub quote_currency: Option<String>,
    /// Decimal places of a price, 0 to 12. Each additional place divides the highest possible price by 10: with 4
    /// places it is 199,999.99. Fixed once the instrument has had an order.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "N")]
    pub price_decimals: Option<u8>,
    /// Decimal places of a quantity, 0 to 9. Each additional place divides the largest possible quantity by 10: with 0
    /// places it is 2,147,483,647. Fixed once the instrument has had an order.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "N")]
    pub quantity_decimals: Option<u8>,
    /// Count quantities in multiples of this number, a power of ten up to 1000000000. Use it instead of
    /// `quantity_decimals` for an asset that trades in very large quantities.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "QUANTITY", conflicts_with = "quantity_decimals")]
    pub quantity_unit: Option<Decimal>,
    /// Minimum price increment. The default is 0.01 if `price_decimals` is 4, and otherwise 1 in the last decimal
    /// place.
    #[serde(default, deserialize_with = "real::price", skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "PRICE")]
    pub tick_size: Option<Decimal>,
    /// The lowest valid price: 0, or a negative multiple of the tick size. `none` allows only positive prices. A
    /// negative value also lowers the highest possible price by the same amount.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "PRICE", allow_negative_numbers = true)]
    pub price_min: Option<OrNone>,
    /// The highest price of an order, a trade and the settlement, or `none`. Requires the feature `instrument_limits`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "PRICE")]
    pub price_max: Option<OrNone>,
    /// Quantity of one lot. The default is the smallest quantity that the instrument can express.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "QUANTITY")]
    pub lot_size: Option<Decimal>,
    /// Maximum quantity of an order, at most 2,147,483,647 times the smallest quantity. With 4 price decimals and whole
    /// quantities, the default is 999,999, the limit of OUCH. Otherwise the default is the maximum.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "QUANTITY")]
    pub order_quantity_max: Option<Decimal>,
    /// Minimum price times quantity of an order, in the quote currency, or `none`. Requires the feature
    /// `instrument_limits`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "AMOUNT")]
    pub order_notional_min: Option<OrNone>,
    /// Maximum net position of each firm in this instrument, long or short, including its open orders, or `none`. A
    /// firm's own limits apply too. Requires the feature `instrument_limits`.
    #[serde(default, deserialize_with = "real::quantity_or_none", skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "QUANTITY")]
    pub position_max: Option<OrNone>,
    /// Tick sizes for higher prices: up to 20 bands in ascending order of price. `tick_size` applies below the first
    /// band. An empty list (`none` on the command line) removes all bands.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "FROM_PRICE:TICK_SIZE,...", value_parser = parse_list::<TickBand>)]
    pub tick_bands: Option<List<TickBand>>,
    /// How an aggressor's quantity is allocated among the displayed orders at one price (docs/reference/matching.md).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long)]
    pub allocation: Option<AllocationMethod>,
    /// Minimum quantity of a pro-rata allocation. Valid only together with the allocation `pro-rata`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "QUANTITY", requires = "allocation")]
    pub allocation_minimum: Option<Decimal>,
    /// Percentage of the aggressor's quantity, 1 to 100, that is allocated first to the oldest order at a price. Valid
    /// only together with the allocation `top-share`, which requires it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "1..100", requires = "allocation")]
    pub top_share: Option<u32>,
    /// Width of the price band (collar): the maximum distance of a trade from the reference price, at most 100%. 0%
    /// disables the collar.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "PERCENT")]
    pub static_collar: Option<Value<Percent>>,
    /// A second limit on the distance from the reference price, like `static_collar`. If both are set, the narrower one
    /// applies.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "PERCENT")]
    pub dynamic_collar: Option<Value<Percent>>,
    /// Maximum distance of a trade from the reference price, in ticks. 0 disables the collar. If you change `tick_size`
    /// and omit this value, it is converted so that the price band keeps its width.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "N")]
    pub static_collar_ticks: Option<u32>,
    /// Like `dynamic_collar`, in ticks. 0 disables the collar. If you change `tick_size` and omit this value, it is
    /// converted so that the price band keeps its width.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "N")]
    pub dynamic_collar_ticks: Option<u32>,
    /// What happens to an order that would trade outside the price band, which the collars define.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long)]
    pub collar_action: Option<CollarAction>,
    /// The first centre of the price band, or `none`. It is used only while the instrument has no reference price; to
    /// change an existing one, use `lockstep admin set-reference-price`. A funded instrument with a collar rejects all
    /// orders until it has a reference price.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "PRICE", allow_negative_numbers = true)]
    pub initial_reference_price: Option<OrNone>,
    /// Minimum value, in the quote currency, that displayed orders must have to move the reference price. `none`
    /// selects the default, which is 500 times `order_notional_min`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "AMOUNT")]
    pub reference_notional_min: Option<OrNone>,
    /// How far the reference price may move before an operator must set a new one, at most 100%. Slow moves, of less
    /// than this percentage per day, do not count towards the limit. 0% selects the default, which is five times the
    /// wider collar.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "PERCENT")]
    pub reference_drift_max: Option<Value<Percent>>,
    /// Duration of a volatility auction that a collar triggers, at most 24h.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "DURATION")]
    pub auction_duration: Option<Value<Milliseconds>>,
    /// Maximum random extension of such a volatility auction, at most 1h.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "DURATION")]
    pub auction_random_end: Option<Value<Milliseconds>>,
    /// Interval at which the indicative price is published during an auction, 10ms to 1h. 0s publishes only one, at the
    /// start.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "DURATION")]
    pub indication_interval: Option<Value<Milliseconds>>,
    /// When the contract expires, such as 2027-03-19T16:00:00Z, or `never`. It then closes for good, its orders are
    /// cancelled, and it awaits `lockstep admin settle`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "TIME|never")]
    pub expires_at: Option<Expiry>,
    /// Require funds for orders: each order reserves its maximum cost from its firm's balance, and each trade exchanges
    /// the two currencies between the firms (docs/how-to/funds.md). It requires the feature `funds`, and cannot be
    /// undone once the instrument has had an order.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    pub funded: Option<bool>,
    /// On a funded instrument, the fee of the resting order and of both sides in an auction, such as 0.1%: at most 10%,
    /// with up to 4 decimal places. The default is 0%.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "PERCENT")]
    pub maker_fee: Option<Value<FeeRate>>,
    /// Like `maker_fee`, for the aggressor.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "PERCENT")]
    pub taker_fee: Option<Value<FeeRate>>,
    /// Makes a buyer pay its fee in the quote currency, on top of the price, so that it receives the whole quantity. A
    /// buy order reserves a fee at this rate, so `maker_fee` and `taker_fee` must not exceed it. The rate cannot change
    /// while the instrument has open orders. With the default, 0%, each side's fee is deducted from the asset that it
    /// receives.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "PERCENT")]
    pub quote_fee_max: Option<Value<FeeRate>>,
}

impl InstrumentFields {
    /// Omits the keys of inactive features, which an earlier release could not read.
    pub(crate) fn omit_inactive(&mut self, features: &Features) {
        if !features.funds {
            self.funded = None;
        }
        if !features.has_quote_fees() {
            self.quote_fee_max = None;
        }
        if !features.has_price_bands() {
            self.initial_reference_price = None;
            self.reference_notional_min = None;
            self.reference_drift_max = None;
        }
        if !features.instrument_limits {
            for limit in [&mut self.price_max, &mut self.order_notional_min, &mut self.position_max] {
                limit.take_if(|it| it.0.is_none());
            }
        }
    }

    /// The fields that are stored in one record part each, with the tag of that part.
    fn parts(&mut self) -> Vec<(PartTag, &mut dyn PartField)> {
        vec![
            (PartTag::STATIC_COLLAR, &mut self.static_collar),
            (PartTag::DYNAMIC_COLLAR, &mut self.dynamic_collar),
            (PartTag::STATIC_COLLAR_TICKS, &mut self.static_collar_ticks),
            (PartTag::DYNAMIC_COLLAR_TICKS, &mut self.dynamic_collar_ticks),
            (PartTag::COLLAR_ACTION, &mut self.collar_action),
            (PartTag::AUCTION_DURATION, &mut self.auction_duration),
            (PartTag::AUCTION_RANDOM_END, &mut self.auction_random_end),
            (PartTag::INDICATION_INTERVAL, &mut self.indication_interval),
        ]
    }

    /// The tag and the stored value of each part field that is set.
    pub(super) fn part_values(&self) -> Vec<(PartTag, u64)> {
        let mut fields = self.clone();
        let parts = fields.parts().into_iter();
        let set = parts.filter_map(|(tag, field)| Some((tag, field.get()?)));
        set.collect()
    }

    /// Sets each part field to the stored value that `value` returns for its tag, and no other field.
    pub(super) fn from_parts(value: impl Fn(PartTag) -> Option<u64>) -> Self {
        let mut fields = Self::default();
        for (tag, field) in fields.parts() {
            field.set(value(tag));
        }
        fields
    }

    /// The key and the formatted value of one part. `None` if the part is not a field or the value is invalid.
    pub(super) fn part_entry(tag: PartTag, raw: u64) -> Option<(String, String)> {
        entries(&Self::from_parts(|other| (other == tag).then_some(raw))).pop()
    }

    /// The documentation of the field `key`, on one line.
    pub(super) fn help(key: &str) -> Option<String> {
        let command = Self::augment_args(clap::Command::new(""));
        let help = command.get_arguments().find(|it| it.get_id() == key)?.get_help()?;
        // clap removes the final full stop.
        Some(format!("{help}."))
    }

    /// The key of the field that is stored in this part.
    pub fn part_key(tag: PartTag) -> Option<&'static str> {
        let (_, key) = PART_KEYS.iter().find(|(other, _)| *other == tag)?;
        Some(key)
    }

    /// Formats the stored value of the part field `key`: 500 is `5%` for a collar.
    pub fn format_part(key: &str, raw: u64) -> Option<String> {
        let (tag, _) = PART_KEYS.iter().find(|(_, other)| other == key)?;
        Self::part_entry(*tag, raw).map(|(_, text)| text)
    }
}

/// Cached, because the journal tools look up every field of every record.
static PART_KEYS: LazyLock<Vec<(PartTag, String)>> = LazyLock::new(|| {
    let key = |tag| {
        let (key, _) = InstrumentFields::part_entry(tag, AuctionParameters::NONE.get(tag)?)?;
        Some((tag, key))
    };
    AuctionParameters::tags().filter_map(key).collect()
});

/// An optional field, accessed by its stored value.
trait PartField {
    fn get(&self) -> Option<u64>;
    fn set(&mut self, raw: Option<u64>);
}

impl<T: Stored> PartField for Option<T> {
    fn get(&self) -> Option<u64> {
        self.raw()
    }

    fn set(&mut self, raw: Option<u64>) {
        *self = raw.and_then(T::from_raw);
    }
}

/// The tick size that applies from a price up to the next band.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TickBand {
    /// Lowest price of the band.
    #[serde(deserialize_with = "real::price")]
    pub from_price: Decimal,
    /// Tick size in the band; a multiple of the instrument's `tick_size`.
    #[serde(deserialize_with = "real::price")]
    pub tick_size: Decimal,
}

impl FromStr for TickBand {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        let (from_price, tick_size) = text.split_once(':').ok_or(ValueError::NotTickBand)?;
        Ok(Self { from_price: from_price.parse()?, tick_size: tick_size.parse()? })
    }
}

// The discriminant is the letter in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
#[repr(u8)]
pub enum AllocationMethod {
    /// The oldest order first.
    PriceTime = allocation_method::PRICE_TIME,
    /// In proportion to the orders' quantities.
    ProRata = allocation_method::PRO_RATA,
    /// A percentage to the oldest order, the rest to the other orders.
    TopShare = allocation_method::TOP_SHARE,
}

// The discriminant is the letter in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
#[repr(u8)]
pub enum CollarAction {
    /// The order is rejected.
    Reject = collar_action::REJECT,
    /// A volatility auction starts.
    Auction = collar_action::AUCTION,
    /// The order trades up to the edge of the price band, and its remainder rests at that price.
    Reprice = collar_action::REPRICE,
}

impl Stored for CollarAction {
    fn from_raw(raw: u64) -> Option<Self> {
        let mut all = Self::value_variants().iter().copied();
        all.find(|action| *action as u64 == raw)
    }

    fn raw(&self) -> Option<u64> {
        Some(*self as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_help_of_each_part_field_is_its_description_in_the_schema() {
        let schema = schemars::schema_for!(InstrumentFields);
        for (tag, _) in InstrumentFields::default().parts() {
            let key = InstrumentFields::part_key(tag).unwrap();
            let description = schema.as_value()["properties"][key]["description"].as_str().unwrap();
            assert_eq!(InstrumentFields::help(key), Some(description.replace('\n', " ")));
        }
    }

    #[test]
    fn fields_and_state_have_the_same_parts() {
        let mut fields = InstrumentFields::default();
        let mut declared: Vec<_> = fields.parts().into_iter().map(|(tag, _)| tag).collect();
        let mut stored: Vec<_> = AuctionParameters::tags().collect();
        declared.sort_unstable();
        stored.sort_unstable();
        assert_eq!(declared, stored);
        assert_eq!(PART_KEYS.len(), stored.len());
    }

    #[test]
    fn parts_are_named_and_formatted_by_their_field() {
        let key = InstrumentFields::part_key(PartTag::STATIC_COLLAR);
        assert_eq!(key, Some("static_collar"));
        assert_eq!(InstrumentFields::part_key(PartTag::OPERATOR), None);
        let format = InstrumentFields::format_part;
        assert_eq!(format("static_collar", 500).as_deref(), Some("5%"));
        assert_eq!(format("auction_duration", 1_500).as_deref(), Some("1s500ms"));
        assert_eq!(format("quantity", 500), None);
    }

    #[test]
    fn command_line_toml_and_json_use_the_same_notation() {
        #[derive(clap::Parser)]
        struct Line {
            #[command(flatten)]
            fields: InstrumentFields,
        }
        let options = |line: &str| {
            let words = line.split(' ');
            <Line as clap::Parser>::try_parse_from(words).unwrap().fields
        };
        let fields = options("define --static-collar 2.5% --tick-bands 10.00:0.05,50.00:0.10");
        let json = r#"{"tick_bands":[{"from_price":"10.00","tick_size":"0.05"},{"from_price":"50.00","tick_size":"0.10"}],"static_collar":"2.5%"}"#;
        assert_eq!(serde_json::to_string(&fields).unwrap(), json);
        assert_eq!(serde_json::from_str(json).ok().as_ref(), Some(&fields));
        let toml = "static_collar = \"2.5%\"\n\
            tick_bands = [{ from_price = 10.0, tick_size = 0.05 }, { from_price = 50.0, tick_size = 0.1 }]";
        assert_eq!(toml::from_str(toml).ok(), Some(fields));
        assert_eq!(options("define --tick-bands none").tick_bands, Some(Vec::new()));
        assert_eq!(options("define"), InstrumentFields::default());
    }
}
