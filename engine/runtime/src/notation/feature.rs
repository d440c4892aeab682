//! Feature values as text, by the type that the registry declares.

use super::{NotationError, parse_price, short_price};
use lockstep_core::{Feature, FeatureType};

/// A feature's value as people write it.
pub fn feature_value(feature: &Feature, value: u64) -> String {
    match feature.value_type {
        FeatureType::Flag if value == 0 => "off".to_owned(),
        FeatureType::Flag => "on".to_owned(),
        FeatureType::Number => value.to_string(),
        FeatureType::Price => short_price(value),
    }
}

/// Reads a feature's value. The state machine decides whether it is in range.
pub fn parse_feature_value(feature: &Feature, text: &str) -> Result<u64, NotationError> {
    match feature.value_type {
        FeatureType::Flag => match text {
            "off" => Ok(0),
            "on" => Ok(1),
            _ => Err(NotationError::NotFlag(text.to_owned())),
        },
        FeatureType::Number => {
            let digits = !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
            let number = || NotationError::NotNumber(text.to_owned());
            let too_large = |_| NotationError::TooLarge(text.to_owned());
            digits.then_some(text).ok_or_else(number)?;
            text.parse().map_err(too_large)
        }
        FeatureType::Price => parse_price(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_from_the_screen_can_be_typed_again() {
        for feature in &lockstep_core::REGISTRY {
            for value in [feature.lowest, feature.default, feature.highest] {
                let text = feature_value(feature, value);
                assert_eq!(parse_feature_value(feature, &text), Ok(value), "{text}");
            }
            for wrong in ["", "+5", "-1", "yes", "1e3", "99999999999999999999999", " 7"] {
                let error = parse_feature_value(feature, wrong);
                assert!(error.is_err(), "{}={wrong}", feature.name);
            }
        }
    }
}
