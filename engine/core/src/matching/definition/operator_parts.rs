//! The extension parts that an operator's record may carry.

use crate::state::features::registry::{Feature, FeatureId};
use crate::state::machine::StateMachine;
use crate::state::market::collar::AuctionParameters;
use lockstep_record::PartTag;

/// Returns whether an operator's record may carry this part.
pub(crate) fn is_operator_part(tag: PartTag) -> bool {
    OPERATOR_PARTS.contains(&tag)
        || AuctionParameters::tags().any(|known| known == tag)
        || Feature::of_part(tag).is_some()
}

impl Feature {
    /// The feature that introduced a part. Such a part must have the policy `Reject`, so that a release
    /// without the feature refuses its record instead of halting.
    pub fn of_part(tag: PartTag) -> Option<&'static Self> {
        match tag {
            PartTag::PRICE_MAX | PartTag::POSITION_MAX | PartTag::ORDER_NOTIONAL_MIN => {
                Some(Self::get(FeatureId::InstrumentLimits))
            }
            PartTag::FUNDING => Some(Self::get(FeatureId::Funds)),
            PartTag::QUOTE_FEE_MAX | PartTag::CLOCK_CHANGE | PartTag::TRANSFER_SERIES | PartTag::TRANSFER_PAYEE => {
                Some(Self::get(FeatureId::Corrections0_3))
            }
            PartTag::ASSETS_MAX
            | PartTag::INITIAL_REFERENCE_PRICE
            | PartTag::REFERENCE_NOTIONAL_MIN
            | PartTag::REFERENCE_DRIFT_MAX => Some(Self::get(FeatureId::Corrections0_4)),
            PartTag::BROKER => Some(Self::get(FeatureId::Corrections0_4)),
            _ => None,
        }
    }
}

impl StateMachine {
    /// Returns whether a part belongs to an inactive feature. It is then unknown, as it is to a release without the
    /// feature.
    pub(crate) fn is_inactive_part(&self, tag: PartTag) -> bool {
        Feature::of_part(tag).is_some_and(|feature| self.features.value(feature) == feature.default)
    }
}

/// The parts of operators' records, except those of [`AuctionParameters`] and of features.
const OPERATOR_PARTS: &[PartTag] = &[
    PartTag::OPERATOR,
    PartTag::OPERATOR_REQUEST,
    PartTag::PERMITTED_FIRM,
    PartTag::TICK_BAND,
    PartTag::PRICE_MIN,
    PartTag::SCALE,
    PartTag::INSTRUMENT_NAME,
    PartTag::BASE_CURRENCY,
    PartTag::QUOTE_CURRENCY,
    PartTag::ISIN,
    PartTag::ORDER_QUANTITY_MAX,
    PartTag::QUANTITY_EXPONENT,
    PartTag::RATE,
    PartTag::EXPIRES_AT,
    PartTag::SELF_TRADE_GROUP,
    PartTag::SELF_TRADE_MODE,
    PartTag::DROP_COPY,
    PartTag::ALLOCATION,
    PartTag::ALLOCATION_MINIMUM,
    PartTag::TOP_SHARE,
    PartTag::RANDOM_SEED,
    PartTag::AFTER_OUTAGE,
    PartTag::PASSWORD_HASH,
    PartTag::TIME_ZONE,
    PartTag::HOLIDAYS,
    PartTag::HALF_DAYS,
    PartTag::FEATURE_NAME,
    PartTag::FEATURE_TEXT,
    PartTag::FEATURE_RELEASE,
    PartTag::FEATURE_AT,
    PartTag::FEATURE_GUARD,
    PartTag::FEATURE_NO_GUARDS,
    PartTag::FEATURE_EXEMPT_NODE,
    PartTag::FEATURE_PLAN,
    PartTag::FEATURE_LAST,
    PartTag::FEATURE_LETTERS,
    PartTag::FEATURE_VALUE,
    PartTag::FENCING,
];
