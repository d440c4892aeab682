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
    pub(crate) id: FeatureId,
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

/// The fields that most features have in common. `release` has no default, because a rollback relies on it.
const fn plain(id: FeatureId, release: &'static str) -> Feature {
    Feature {
        id,
        number: id.number(),
        name: "",
        text: "",
        value_type: FeatureType::Flag,
        lowest: 0,
        highest: 1,
        default: 0,
        release,
        needs: 0,
        migrates: false,
        per_instrument: false,
    }
}

/// A feature of this binary, as the code names it. The discriminant is the feature's number in the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u32)]
pub(crate) enum FeatureId {
    QuantityMax = 1,
    PriceMax = 2,
    DisplaysMax = 3,
    ScanLimit = 4,
    PostOnlyReprice = 5,
    LiveAllocation = 6,
    ReducedPercentMin = 7,
    RepriceTicksMax = 8,
    ProfessionalCustomers = 9,
    Attribution = 10,
    WorkMax = 11,
    Rules = 12,
    OrderRule = 13,
    RejectReasons = 14,
    MarketStatus = 15,
    Funds = 16,
    InstrumentLimits = 17,
    LivePrices = 18,
    Partition = 19,
    Corrections0_3 = 20,
    Rules2 = 21,
    Corrections0_4 = 22,
    Corrections0_5 = 23,
    NamedRules = 24,
    OrderRule2 = 25,
    OrderRule3 = 26,
    OrderRule4 = 27,
    /// No release has it. It stays last, and so always takes the next free number.
    #[cfg(feature = "future")]
    OrdersMax,
}

impl FeatureId {
    pub(crate) const fn number(self) -> u32 {
        self as u32
    }
}

/// The feature of each slot for an order rule.
const SLOT_FEATURES: [FeatureId; RULE_SLOTS] =
    [FeatureId::OrderRule, FeatureId::OrderRule2, FeatureId::OrderRule3, FeatureId::OrderRule4];

/// The fields that the slots after the first have in common.
const fn named_rule_slot(id: FeatureId) -> Feature {
    Feature {
        text: "number of a further named rule in force; `lockstep rule deploy` chooses a free one of these features",
        value_type: FeatureType::Number,
        highest: u32::MAX as u64,
        needs: FeatureId::NamedRules.number(),
        ..plain(id, "0.5.0")
    }
}

/// Features up to this number have a fixed field in every image. Later ones appear only in the list
/// of active features.
pub(crate) const LAST_FIXED_FIELD: u32 = FeatureId::ScanLimit.number();

/// All features, by number.
pub const REGISTRY: [Feature; ENTRIES.len()] = *ENTRIES.first_chunk().unwrap();

const ENTRIES: &[Feature] = &[
    Feature {
        name: "quantity_max",
        text: "maximum quantity of a new order or replacement",
        value_type: FeatureType::Number,
        lowest: 1,
        highest: OUCH_QUANTITY_MAX as u64,
        default: OUCH_QUANTITY_MAX as u64,
        per_instrument: true,
        ..plain(FeatureId::QuantityMax, "0.1.0")
    },
    Feature {
        name: "price_max",
        text: "highest limit or stop price of a new order or replacement",
        value_type: FeatureType::Price,
        lowest: 1,
        highest: PRICE_CEILING,
        default: PRICE_CEILING,
        per_instrument: true,
        ..plain(FeatureId::PriceMax, "0.1.0")
    },
    Feature {
        name: "displays_max",
        text: "how often a new iceberg order may refresh its displayed quantity",
        value_type: FeatureType::Number,
        lowest: 1,
        highest: 1_000,
        default: 100,
        per_instrument: true,
        ..plain(FeatureId::DisplaysMax, "0.1.0")
    },
    Feature {
        name: "looks_max",
        text: "price levels or orders that are searched for a minimum quantity",
        value_type: FeatureType::Number,
        lowest: 1,
        highest: 10_000,
        default: 1_000,
        per_instrument: true,
        ..plain(FeatureId::ScanLimit, "0.1.0")
    },
    Feature {
        name: "post_only_reprice",
        text: "a post-only order that would trade rests at the next price instead of being cancelled",
        per_instrument: true,
        ..plain(FeatureId::PostOnlyReprice, "0.1.0")
    },
    Feature {
        name: "live_allocation",
        text: "an instrument's allocation may change on an open day while it has orders",
        ..plain(FeatureId::LiveAllocation, "0.1.0")
    },
    Feature {
        name: "reduced_percent_min",
        text: "smallest part of its first quantity, in percent, to which a client may reduce an order; below it, the order is cancelled",
        value_type: FeatureType::Number,
        highest: 100,
        migrates: true,
        ..plain(FeatureId::ReducedPercentMin, "0.1.0")
    },
    Feature {
        name: "reprice_ticks_max",
        text: "most ticks by which post_only_reprice may change a price; beyond it, the order is cancelled",
        value_type: FeatureType::Number,
        lowest: 1,
        highest: PRICE_CEILING,
        default: PRICE_CEILING,
        needs: FeatureId::PostOnlyReprice.number(),
        per_instrument: true,
        ..plain(FeatureId::RepriceTicksMax, "0.1.0")
    },
    Feature {
        name: "professional_customers",
        text: "orders can have CustomerType P, professional; going back cancels these orders",
        ..plain(FeatureId::ProfessionalCustomers, "0.1.0")
    },
    Feature {
        name: "attribution",
        text: "orders can show their firm to the other side of a trade; sessions of protocol level 1 are told",
        ..plain(FeatureId::Attribution, "0.1.0")
    },
    Feature {
        name: "work_max",
        text: "most executions of one order; after this much work, triggered orders continue with the next record",
        value_type: FeatureType::Number,
        lowest: 1,
        highest: 1_000_000,
        default: 10_000,
        ..plain(FeatureId::WorkMax, "0.1.0")
    },
    Feature {
        name: "rules",
        text: "operators can define order rules; a revert deletes them",
        ..plain(FeatureId::Rules, "0.2.0")
    },
    Feature {
        name: "order_rule",
        text: "number of the rule that new orders and replacements must pass",
        value_type: FeatureType::Number,
        highest: u32::MAX as u64,
        needs: FeatureId::Rules.number(),
        ..plain(FeatureId::OrderRule, "0.2.0")
    },
    Feature {
        name: "reject_reasons",
        text: "a rejected request has a distinct reason code instead of 0x0F, other",
        ..plain(FeatureId::RejectReasons, "0.2.0")
    },
    Feature {
        name: "market_status",
        text: "ITCH reports cancel-only periods, and that the market is open after a roll",
        ..plain(FeatureId::MarketStatus, "0.2.0")
    },
    Feature {
        name: "funds",
        text: "firms have balances, and an order on a funded instrument holds what it could cost",
        ..plain(FeatureId::Funds, "0.2.0")
    },
    Feature {
        name: "instrument_limits",
        text: "an instrument can have a position limit, a highest price and a minimum notional; a revert deletes them",
        ..plain(FeatureId::InstrumentLimits, "0.2.0")
    },
    Feature {
        name: "live_prices",
        text: "tick size and price_min can change with open orders; settlements are published; a broken trade is not \
            the last price",
        ..plain(FeatureId::LivePrices, "0.2.0")
    },
    Feature {
        name: "partition",
        text: "the cluster's number in the top 8 bits of order references and match numbers; set by init, and final",
        value_type: FeatureType::Number,
        highest: lockstep_record::PARTITION_MAX as u64,
        ..plain(FeatureId::Partition, "0.2.0")
    },
    Feature {
        name: "corrections_0_3",
        text: "market buys, fees in the quote currency, final transfers, session terms, collars that recentre, checks of modifies",
        ..plain(FeatureId::Corrections0_3, "0.3.0")
    },
    Feature {
        name: "rules_2",
        text: "order rules can have version 2 of the language, with state for each firm; a revert deletes such rules",
        needs: FeatureId::Rules.number(),
        ..plain(FeatureId::Rules2, "0.3.0")
    },
    Feature {
        name: "corrections_0_4",
        text: "a price band that follows the book, withdrawals that a stop freezes, a lasting suspension, defaults for firms",
        needs: FeatureId::Corrections0_3.number(),
        ..plain(FeatureId::Corrections0_4, "0.4.0")
    },
    Feature {
        name: "corrections_0_5",
        text: "a minimum value for iceberg slices, room for orders in the price band, auctions that agree with that band",
        needs: FeatureId::Corrections0_4.number(),
        ..plain(FeatureId::Corrections0_5, "0.5.0")
    },
    Feature {
        name: "named_rules",
        text: "four named order rules can be in force, and operators can set their fields; a revert deletes such rules",
        needs: FeatureId::Rules.number(),
        ..plain(FeatureId::NamedRules, "0.5.0")
    },
    Feature { name: "order_rule_2", ..named_rule_slot(FeatureId::OrderRule2) },
    Feature { name: "order_rule_3", ..named_rule_slot(FeatureId::OrderRule3) },
    Feature { name: "order_rule_4", ..named_rule_slot(FeatureId::OrderRule4) },
    // No release has it: see `engine/core/next-release`.
    #[cfg(feature = "future")]
    Feature {
        name: "orders_max",
        text: "most orders that the venue takes after the activation",
        value_type: FeatureType::Number,
        lowest: 1,
        highest: u32::MAX as u64,
        default: u32::MAX as u64,
        ..plain(FeatureId::OrdersMax, "99.1.0")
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
        assert!(feature.number as usize == at + 1, "each `FeatureId` needs an entry, in the order of the numbers");
        assert!(feature.needs < feature.number);
        assert!(feature.lowest <= feature.default && feature.default <= feature.highest);
        assert!(feature.name.len() <= NAME_LENGTH_MAX && feature.text.len() <= TEXT_LENGTH_MAX);
        assert!(feature.release.len() <= RELEASE_LENGTH_MAX);
        at += 1;
    }
};

impl Feature {
    pub(crate) fn get(id: FeatureId) -> &'static Self {
        Self::at(id.number())
    }

    /// The feature with a number that the registry has. Panics for any other number.
    pub(crate) fn at(number: u32) -> &'static Self {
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
        SLOT_FEATURES.iter().position(|id| *id == self.id)
    }

    /// Returns whether release 0.1.0 has the feature, so that no node can lack it.
    pub fn is_in_every_release(&self) -> bool {
        self.number <= FeatureId::WorkMax.number()
    }

    /// The features that every venue should have on. They are features only so that old logs replay unchanged. A
    /// release adds at most one (decision 0129).
    pub fn corrections() -> impl Iterator<Item = &'static Self> {
        let ids = [
            FeatureId::RejectReasons,
            FeatureId::MarketStatus,
            FeatureId::LivePrices,
            FeatureId::Corrections0_3,
            FeatureId::Corrections0_4,
            FeatureId::Corrections0_5,
        ];
        ids.into_iter().map(Self::get)
    }

    /// Returns whether it is `price_max` or `quantity_max`. Their default means no limit, whatever its number is.
    pub fn limits_orders(&self) -> bool {
        matches!(self.id, FeatureId::PriceMax | FeatureId::QuantityMax)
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
        match feature.id {
            FeatureId::QuantityMax => u64::from(self.quantity_max),
            FeatureId::PriceMax => self.price_max,
            FeatureId::DisplaysMax => u64::from(self.displays_max),
            FeatureId::ScanLimit => u64::from(self.scan_limit),
            FeatureId::PostOnlyReprice => u64::from(self.post_only_reprice),
            FeatureId::LiveAllocation => u64::from(self.live_allocation),
            FeatureId::ReducedPercentMin => u64::from(self.reduced_percent_min),
            FeatureId::RepriceTicksMax => u64::from(self.reprice_ticks_max),
            FeatureId::ProfessionalCustomers => u64::from(self.professional_customers),
            FeatureId::Attribution => u64::from(self.attribution),
            FeatureId::WorkMax => u64::from(self.work_max),
            FeatureId::Rules => u64::from(self.rules),
            FeatureId::OrderRule => u64::from(self.order_rules[0]),
            FeatureId::RejectReasons => u64::from(self.reject_reasons),
            FeatureId::MarketStatus => u64::from(self.market_status),
            FeatureId::Funds => u64::from(self.funds),
            FeatureId::InstrumentLimits => u64::from(self.instrument_limits),
            FeatureId::LivePrices => u64::from(self.live_prices),
            FeatureId::Partition => u64::from(self.partition),
            FeatureId::Corrections0_3 => u64::from(self.corrections_0_3),
            FeatureId::Rules2 => u64::from(self.rules_2),
            FeatureId::Corrections0_4 => u64::from(self.corrections_0_4),
            FeatureId::Corrections0_5 => u64::from(self.corrections_0_5),
            FeatureId::NamedRules => u64::from(self.named_rules),
            FeatureId::OrderRule2 => u64::from(self.order_rules[1]),
            FeatureId::OrderRule3 => u64::from(self.order_rules[2]),
            FeatureId::OrderRule4 => u64::from(self.order_rules[3]),
            #[cfg(feature = "future")]
            FeatureId::OrdersMax => u64::from(self.orders_max),
        }
    }

    /// Gives a feature another value, which must be in its range.
    pub(crate) fn set(&mut self, feature: &Feature, value: u64) {
        debug_assert!(feature.allows(value));
        // Ranges of these types fit 32 bits.
        let small = value as u32;
        match feature.id {
            FeatureId::QuantityMax => self.quantity_max = small,
            FeatureId::PriceMax => self.price_max = value,
            FeatureId::DisplaysMax => self.displays_max = small,
            FeatureId::ScanLimit => self.scan_limit = small,
            FeatureId::PostOnlyReprice => self.post_only_reprice = value == 1,
            FeatureId::LiveAllocation => self.live_allocation = value == 1,
            FeatureId::ReducedPercentMin => self.reduced_percent_min = small,
            FeatureId::RepriceTicksMax => self.reprice_ticks_max = small,
            FeatureId::ProfessionalCustomers => self.professional_customers = value == 1,
            FeatureId::Attribution => self.attribution = value == 1,
            FeatureId::WorkMax => self.work_max = small,
            FeatureId::Rules => self.rules = value == 1,
            FeatureId::OrderRule => self.order_rules[0] = small,
            FeatureId::RejectReasons => self.reject_reasons = value == 1,
            FeatureId::MarketStatus => self.market_status = value == 1,
            FeatureId::Funds => self.funds = value == 1,
            FeatureId::InstrumentLimits => self.instrument_limits = value == 1,
            FeatureId::LivePrices => self.live_prices = value == 1,
            FeatureId::Partition => self.partition = value as u8,
            FeatureId::Corrections0_3 => self.corrections_0_3 = value == 1,
            FeatureId::Rules2 => self.rules_2 = value == 1,
            FeatureId::Corrections0_4 => self.corrections_0_4 = value == 1,
            FeatureId::Corrections0_5 => self.corrections_0_5 = value == 1,
            FeatureId::NamedRules => self.named_rules = value == 1,
            FeatureId::OrderRule2 => self.order_rules[1] = small,
            FeatureId::OrderRule3 => self.order_rules[2] = small,
            FeatureId::OrderRule4 => self.order_rules[3] = small,
            #[cfg(feature = "future")]
            FeatureId::OrdersMax => self.orders_max = small,
        }
        self.has_order_rule = self.order_rules != [0; RULE_SLOTS];
    }
}
