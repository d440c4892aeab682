//! The registry: all features of matching that this binary has.
//!
//! An entry never changes once it is released, and numbers and names are never reused, because the
//! log refers to them permanently. A wider range is therefore a new feature. `tests/features/activation.rs`
//! fails if a released entry changes.

use crate::state::features::values::{Features, OUCH_QUANTITY_MAX, RULE_SLOTS};
use crate::state::price::PRICE_CEILING;
use lockstep_record::codes::{feature_scope, feature_type};
use lockstep_record::command::{ActivateFeature, ArchivedActivateFeature};
use lockstep_record::{Body, InstrumentId, PartTag};

/// The type of a feature's value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum FeatureType {
    /// 0 = off, 1 = on.
    Flag = feature_type::FLAG,
    /// A whole number.
    Number = feature_type::NUMBER,
    /// A real price in 1/10,000, displayed and entered as a decimal.
    Price = feature_type::PRICE,
}

/// A matching parameter that a venue can change at run time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Feature {
    pub number: u32,
    pub name: &'static str,
    /// A one-line description. It is written to the log with each activation.
    pub text: &'static str,
    pub value_type: FeatureType,
    pub lowest: u64,
    pub highest: u64,
    /// The value without the feature.
    pub default: u64,
    /// The first release that has it.
    pub release: &'static str,
    /// The feature that must be active before this one; 0 = none.
    pub needs: u32,
    /// True if live orders get a new field. Then the feature is active 200 ms after its activation at the earliest.
    pub migrates: bool,
    /// True if an instrument can override the value.
    pub per_instrument: bool,
}

/// The fields that most features have in common.
const PLAIN: Feature = Feature {
    number: 0,
    name: "",
    text: "",
    value_type: FeatureType::Flag,
    lowest: 0,
    highest: 1,
    default: 0,
    release: "0.1.0",
    needs: 0,
    migrates: false,
    per_instrument: false,
};

pub(crate) const QUANTITY_MAX: u32 = 1;
pub(crate) const PRICE_MAX: u32 = 2;
pub(crate) const DISPLAYS_MAX: u32 = 3;
pub(crate) const SCAN_LIMIT: u32 = 4;
pub(crate) const POST_ONLY_REPRICE: u32 = 5;
pub(crate) const LIVE_ALLOCATION: u32 = 6;
pub(crate) const REDUCED_PERCENT_MIN: u32 = 7;
pub(crate) const REPRICE_TICKS_MAX: u32 = 8;
pub(crate) const PROFESSIONAL_CUSTOMERS: u32 = 9;
pub(crate) const ATTRIBUTION: u32 = 10;
pub(crate) const WORK_MAX: u32 = 11;
pub(crate) const RULES: u32 = 12;
pub(crate) const ORDER_RULE: u32 = 13;
pub(crate) const REJECT_REASONS: u32 = 14;
pub(crate) const MARKET_STATUS: u32 = 15;
pub(crate) const FUNDS: u32 = 16;
pub(crate) const INSTRUMENT_LIMITS: u32 = 17;
pub(crate) const LIVE_PRICES: u32 = 18;
pub(crate) const PARTITION: u32 = 19;
pub(crate) const CORRECTIONS_0_3: u32 = 20;
pub(crate) const RULES_2: u32 = 21;
pub(crate) const CORRECTIONS_0_4: u32 = 22;
pub(crate) const CORRECTIONS_0_5: u32 = 23;
pub(crate) const NAMED_RULES: u32 = 24;
const ORDER_RULE_2: u32 = 25;
const ORDER_RULE_3: u32 = 26;
const ORDER_RULE_4: u32 = 27;

/// The feature of each slot for an order rule.
const SLOT_FEATURES: [u32; RULE_SLOTS] = [ORDER_RULE, ORDER_RULE_2, ORDER_RULE_3, ORDER_RULE_4];

/// The fields that the slots after the first have in common.
const NAMED_RULE_SLOT: Feature = Feature {
    text: "number of a further named rule in force; `lockstep rule deploy` chooses a free one of these features",
    value_type: FeatureType::Number,
    highest: u32::MAX as u64,
    release: "0.5.0",
    needs: NAMED_RULES,
    ..PLAIN
};

/// Features up to this number have a fixed field in every image. Later ones appear only in the list
/// of active features.
pub(crate) const LAST_FIXED_FIELD: u32 = SCAN_LIMIT;

/// All features, by number.
pub const REGISTRY: [Feature; 27 + cfg!(feature = "future") as usize] = [
    Feature {
        number: QUANTITY_MAX,
        name: "quantity_max",
        text: "maximum quantity of a new order or replacement",
        value_type: FeatureType::Number,
        lowest: 1,
        highest: OUCH_QUANTITY_MAX as u64,
        default: OUCH_QUANTITY_MAX as u64,
        per_instrument: true,
        ..PLAIN
    },
    Feature {
        number: PRICE_MAX,
        name: "price_max",
        text: "highest limit or stop price of a new order or replacement",
        value_type: FeatureType::Price,
        lowest: 1,
        highest: PRICE_CEILING,
        default: PRICE_CEILING,
        per_instrument: true,
        ..PLAIN
    },
    Feature {
        number: DISPLAYS_MAX,
        name: "displays_max",
        text: "how often a new iceberg order may refresh its displayed quantity",
        value_type: FeatureType::Number,
        lowest: 1,
        highest: 1_000,
        default: 100,
        per_instrument: true,
        ..PLAIN
    },
    Feature {
        number: SCAN_LIMIT,
        name: "looks_max",
        text: "price levels or orders that are searched for a minimum quantity",
        value_type: FeatureType::Number,
        lowest: 1,
        highest: 10_000,
        default: 1_000,
        per_instrument: true,
        ..PLAIN
    },
    Feature {
        number: POST_ONLY_REPRICE,
        name: "post_only_reprice",
        text: "a post-only order that would trade rests at the next price instead of being cancelled",
        per_instrument: true,
        ..PLAIN
    },
    Feature {
        number: LIVE_ALLOCATION,
        name: "live_allocation",
        text: "an instrument's allocation may change on an open day while it has orders",
        ..PLAIN
    },
    Feature {
        number: REDUCED_PERCENT_MIN,
        name: "reduced_percent_min",
        text: "smallest part of its first quantity, in percent, to which a client may reduce an order; below it, the order is cancelled",
        value_type: FeatureType::Number,
        highest: 100,
        migrates: true,
        ..PLAIN
    },
    Feature {
        number: REPRICE_TICKS_MAX,
        name: "reprice_ticks_max",
        text: "most ticks by which post_only_reprice may change a price; beyond it, the order is cancelled",
        value_type: FeatureType::Number,
        lowest: 1,
        highest: PRICE_CEILING,
        default: PRICE_CEILING,
        needs: POST_ONLY_REPRICE,
        per_instrument: true,
        ..PLAIN
    },
    Feature {
        number: PROFESSIONAL_CUSTOMERS,
        name: "professional_customers",
        text: "orders can have CustomerType P, professional; going back cancels these orders",
        ..PLAIN
    },
    Feature {
        number: ATTRIBUTION,
        name: "attribution",
        text: "orders can show their firm to the other side of a trade; sessions of protocol level 1 are told",
        ..PLAIN
    },
    Feature {
        number: WORK_MAX,
        name: "work_max",
        text: "most executions of one order; after this much work, triggered orders continue with the next record",
        value_type: FeatureType::Number,
        lowest: 1,
        highest: 1_000_000,
        default: 10_000,
        ..PLAIN
    },
    Feature {
        number: RULES,
        name: "rules",
        text: "operators can define order rules; a revert deletes them",
        release: "0.2.0",
        ..PLAIN
    },
    Feature {
        number: ORDER_RULE,
        name: "order_rule",
        text: "number of the rule that new orders and replacements must pass",
        value_type: FeatureType::Number,
        highest: u32::MAX as u64,
        release: "0.2.0",
        needs: RULES,
        ..PLAIN
    },
    Feature {
        number: REJECT_REASONS,
        name: "reject_reasons",
        text: "a rejected request has a distinct reason code instead of 0x0F, other",
        release: "0.2.0",
        ..PLAIN
    },
    Feature {
        number: MARKET_STATUS,
        name: "market_status",
        text: "ITCH reports cancel-only periods, and that the market is open after a roll",
        release: "0.2.0",
        ..PLAIN
    },
    Feature {
        number: FUNDS,
        name: "funds",
        text: "firms have balances, and an order on a funded instrument holds what it could cost",
        release: "0.2.0",
        ..PLAIN
    },
    Feature {
        number: INSTRUMENT_LIMITS,
        name: "instrument_limits",
        text: "an instrument can have a position limit, a highest price and a minimum notional; a revert deletes them",
        release: "0.2.0",
        ..PLAIN
    },
    Feature {
        number: LIVE_PRICES,
        name: "live_prices",
        text: "tick size and price_min can change with open orders; settlements are published; a broken trade is not \
            the last price",
        release: "0.2.0",
        ..PLAIN
    },
    Feature {
        number: PARTITION,
        name: "partition",
        text: "the cluster's number in the top 8 bits of order references and match numbers; set by init, and final",
        value_type: FeatureType::Number,
        highest: lockstep_record::PARTITION_MAX as u64,
        release: "0.2.0",
        ..PLAIN
    },
    Feature {
        number: CORRECTIONS_0_3,
        name: "corrections_0_3",
        text: "market buys, fees in the quote currency, final transfers, session terms, collars that recentre, checks of modifies",
        release: "0.3.0",
        ..PLAIN
    },
    Feature {
        number: RULES_2,
        name: "rules_2",
        text: "order rules can have version 2 of the language, with state for each firm; a revert deletes such rules",
        release: "0.3.0",
        needs: RULES,
        ..PLAIN
    },
    Feature {
        number: CORRECTIONS_0_4,
        name: "corrections_0_4",
        text: "a price band that follows the book, withdrawals that a stop freezes, a lasting suspension, defaults for firms",
        release: "0.4.0",
        needs: CORRECTIONS_0_3,
        ..PLAIN
    },
    Feature {
        number: CORRECTIONS_0_5,
        name: "corrections_0_5",
        text: "a minimum value for iceberg slices, room for orders in the price band, auctions that agree with that band",
        release: "0.5.0",
        needs: CORRECTIONS_0_4,
        ..PLAIN
    },
    Feature {
        number: NAMED_RULES,
        name: "named_rules",
        text: "four named order rules can be in force, and operators can set their fields; a revert deletes such rules",
        release: "0.5.0",
        needs: RULES,
        ..PLAIN
    },
    Feature { number: ORDER_RULE_2, name: "order_rule_2", ..NAMED_RULE_SLOT },
    Feature { number: ORDER_RULE_3, name: "order_rule_3", ..NAMED_RULE_SLOT },
    Feature { number: ORDER_RULE_4, name: "order_rule_4", ..NAMED_RULE_SLOT },
    // No release has it: see `engine/core/future`.
    #[cfg(feature = "future")]
    Feature {
        number: 28,
        name: "orders_max",
        text: "most orders that the venue takes after the activation",
        value_type: FeatureType::Number,
        lowest: 1,
        highest: u32::MAX as u64,
        default: u32::MAX as u64,
        release: "99.1.0",
        ..PLAIN
    },
];

/// Longest name, text and release in a record, in bytes.
pub const NAME_LENGTH_MAX: usize = 24;
pub const TEXT_LENGTH_MAX: usize = 120;
pub const RELEASE_LENGTH_MAX: usize = 12;

const _: () = {
    let mut at = 0;
    while at < REGISTRY.len() {
        let feature = &REGISTRY[at];
        assert!(feature.number as usize == at + 1);
        assert!(feature.needs < feature.number);
        assert!(feature.lowest <= feature.default && feature.default <= feature.highest);
        assert!(feature.name.len() <= NAME_LENGTH_MAX && feature.text.len() <= TEXT_LENGTH_MAX);
        assert!(feature.release.len() <= RELEASE_LENGTH_MAX);
        at += 1;
    }
};

impl Feature {
    /// The feature with one of the numbers above.
    pub(crate) fn get(number: u32) -> &'static Self {
        // The registry is by number, from 1.
        &REGISTRY[number as usize - 1]
    }

    pub fn of_number(number: u32) -> Option<&'static Self> {
        REGISTRY.iter().find(|feature| feature.number == number)
    }

    pub fn of_name(name: &str) -> Option<&'static Self> {
        REGISTRY.iter().find(|feature| feature.name == name)
    }

    /// The feature whose value is the number of the order rule in a slot, which is below [`RULE_SLOTS`].
    pub fn of_rule_slot(slot: usize) -> &'static Self {
        Self::get(SLOT_FEATURES[slot])
    }

    /// The slot, if the value of this feature is the number of an order rule.
    pub fn rule_slot(&self) -> Option<usize> {
        SLOT_FEATURES.iter().position(|number| *number == self.number)
    }

    /// Returns whether release 0.1.0 has the feature, so that no node can lack it.
    pub fn is_in_every_release(&self) -> bool {
        self.number <= WORK_MAX
    }

    /// The features that every venue should have on. They are features only so that old logs replay unchanged. A
    /// release adds at most one (decision 0129).
    pub fn corrections() -> impl Iterator<Item = &'static Self> {
        let numbers = [REJECT_REASONS, MARKET_STATUS, LIVE_PRICES, CORRECTIONS_0_3, CORRECTIONS_0_4, CORRECTIONS_0_5];
        numbers.into_iter().map(Self::get)
    }

    /// Returns whether it is `price_max` or `quantity_max`. Their default means no limit, whatever its number is.
    pub fn limits_orders(&self) -> bool {
        matches!(self.number, PRICE_MAX | QUANTITY_MAX)
    }

    pub fn allows(&self, value: u64) -> bool {
        (self.lowest..=self.highest).contains(&value)
    }

    /// The body of the record that activates the feature for the whole venue.
    pub fn activation(&self, value: u64) -> ActivateFeature {
        self.activation_for(InstrumentId(0), value)
    }

    /// The body of the record that sets an override for an instrument; instrument 0 = the whole
    /// venue.
    pub fn activation_for(&self, instrument: InstrumentId, value: u64) -> ActivateFeature {
        ActivateFeature {
            value,
            lowest: self.lowest,
            highest: self.highest,
            default_value: self.default,
            feature: self.number,
            instrument: instrument.0,
            value_type: self.value_type as u8,
            scope: if self.per_instrument { feature_scope::INSTRUMENT } else { feature_scope::VENUE },
            migrates: u8::from(self.migrates),
            withdraws: u8::from(self.has_feature_only_orders()),
            needs: self.needs,
        }
    }

    /// The human-readable parts of the activation record.
    pub fn activation_parts(&self) -> [(PartTag, &'static [u8]); 3] {
        [
            (PartTag::FEATURE_NAME, self.name.as_bytes()),
            (PartTag::FEATURE_TEXT, self.text.as_bytes()),
            (PartTag::FEATURE_RELEASE, self.release.as_bytes()),
        ]
    }

    /// Returns whether a record with this feature's name has the same definition.
    pub(crate) fn is_described_by(&self, body: &ArchivedActivateFeature) -> bool {
        let own = self.activation(body.value.to_native());
        let other = ActivateFeature::from_archived(body);
        own == ActivateFeature { instrument: own.instrument, ..other }
    }
}

impl Features {
    /// The current value of a feature.
    pub fn value(&self, feature: &Feature) -> u64 {
        match feature.number {
            QUANTITY_MAX => u64::from(self.quantity_max),
            PRICE_MAX => self.price_max,
            DISPLAYS_MAX => u64::from(self.displays_max),
            SCAN_LIMIT => u64::from(self.scan_limit),
            POST_ONLY_REPRICE => u64::from(self.post_only_reprice),
            LIVE_ALLOCATION => u64::from(self.live_allocation),
            REDUCED_PERCENT_MIN => u64::from(self.reduced_percent_min),
            REPRICE_TICKS_MAX => u64::from(self.reprice_ticks_max),
            PROFESSIONAL_CUSTOMERS => u64::from(self.professional_customers),
            ATTRIBUTION => u64::from(self.attribution),
            WORK_MAX => u64::from(self.work_max),
            RULES => u64::from(self.rules),
            ORDER_RULE => u64::from(self.order_rules[0]),
            REJECT_REASONS => u64::from(self.reject_reasons),
            MARKET_STATUS => u64::from(self.market_status),
            FUNDS => u64::from(self.funds),
            INSTRUMENT_LIMITS => u64::from(self.instrument_limits),
            LIVE_PRICES => u64::from(self.live_prices),
            PARTITION => u64::from(self.partition),
            CORRECTIONS_0_3 => u64::from(self.corrections_0_3),
            RULES_2 => u64::from(self.rules_2),
            CORRECTIONS_0_4 => u64::from(self.corrections_0_4),
            CORRECTIONS_0_5 => u64::from(self.corrections_0_5),
            NAMED_RULES => u64::from(self.named_rules),
            ORDER_RULE_2 => u64::from(self.order_rules[1]),
            ORDER_RULE_3 => u64::from(self.order_rules[2]),
            ORDER_RULE_4 => u64::from(self.order_rules[3]),
            #[cfg(feature = "future")]
            28 => u64::from(self.orders_max),
            _ => unreachable!("the registry has no other feature"),
        }
    }

    /// Gives a feature another value, which must be in its range.
    pub(crate) fn set(&mut self, feature: &Feature, value: u64) {
        debug_assert!(feature.allows(value));
        // Ranges of these types fit 32 bits.
        let small = value as u32;
        match feature.number {
            QUANTITY_MAX => self.quantity_max = small,
            PRICE_MAX => self.price_max = value,
            DISPLAYS_MAX => self.displays_max = small,
            SCAN_LIMIT => self.scan_limit = small,
            POST_ONLY_REPRICE => self.post_only_reprice = value == 1,
            LIVE_ALLOCATION => self.live_allocation = value == 1,
            REDUCED_PERCENT_MIN => self.reduced_percent_min = small,
            REPRICE_TICKS_MAX => self.reprice_ticks_max = small,
            PROFESSIONAL_CUSTOMERS => self.professional_customers = value == 1,
            ATTRIBUTION => self.attribution = value == 1,
            WORK_MAX => self.work_max = small,
            RULES => self.rules = value == 1,
            ORDER_RULE => self.order_rules[0] = small,
            REJECT_REASONS => self.reject_reasons = value == 1,
            MARKET_STATUS => self.market_status = value == 1,
            FUNDS => self.funds = value == 1,
            INSTRUMENT_LIMITS => self.instrument_limits = value == 1,
            LIVE_PRICES => self.live_prices = value == 1,
            PARTITION => self.partition = value as u8,
            CORRECTIONS_0_3 => self.corrections_0_3 = value == 1,
            RULES_2 => self.rules_2 = value == 1,
            CORRECTIONS_0_4 => self.corrections_0_4 = value == 1,
            CORRECTIONS_0_5 => self.corrections_0_5 = value == 1,
            NAMED_RULES => self.named_rules = value == 1,
            ORDER_RULE_2 => self.order_rules[1] = small,
            ORDER_RULE_3 => self.order_rules[2] = small,
            ORDER_RULE_4 => self.order_rules[3] = small,
            #[cfg(feature = "future")]
            28 => self.orders_max = small,
            _ => unreachable!("the registry has no other feature"),
        }
        self.has_order_rule = self.order_rules != [0; RULE_SLOTS];
    }
}
