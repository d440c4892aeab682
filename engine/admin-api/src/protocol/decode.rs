//! Decodes responses, including those of a later release, whose replies may have fields that this one does not know.

use super::{FeatureGuard, FeatureValue, OrderCursor, Outcome, Reply, Response, SetRuleFields};
use lockstep_config::definition::{InstrumentFields, ScheduleTimes, TickBand};
use lockstep_config::keys::keys;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Decodes a response whose reply is an `R`.
pub(super) fn response<R: DeserializeOwned + Into<Reply>>(content: &[u8]) -> serde_json::Result<Response> {
    response_with(content, |reply| R::deserialize(reply).map(R::into))
}

/// Decodes a response with `decode`, and retries without unknown fields if that fails. This function is not generic
/// over the reply, so that the envelope's parser is compiled once.
fn response_with(content: &[u8], decode: fn(&Value) -> serde_json::Result<Reply>) -> serde_json::Result<Response> {
    let Response::<Value> { version, id, outcome, next } = serde_json::from_slice(content)?;
    let outcome = match outcome {
        Outcome::Ok(mut reply) => match decode(&reply) {
            Ok(decoded) => Outcome::Ok(decoded),
            Err(_) => {
                drop_unknown_fields("", &mut reply);
                Outcome::Ok(decode(&reply)?)
            }
        },
        Outcome::Error(problem) => Outcome::Error(problem),
    };
    Ok(Response { version, id, outcome, next })
}

/// Recursively removes the keys that [`strict_keys`] does not list. `field` is the name under which `value` appears.
fn drop_unknown_fields(field: &str, value: &mut Value) {
    match value {
        Value::Array(items) => {
            for item in items {
                drop_unknown_fields(field, item);
            }
        }
        Value::Object(object) => {
            if let Some(known) = strict_keys(field) {
                object.retain(|key, _| known.contains(&key.as_str()));
            }
            for (key, value) in object {
                drop_unknown_fields(key, value);
            }
        }
        _ => {}
    }
}

/// The keys of the objects in a reply's `field`, if their type refuses unknown keys because requests have it too.
fn strict_keys(field: &str) -> Option<Vec<&'static str>> {
    match field {
        "definition" => Some([vec!["id", "rename", "symbol"], keys::<InstrumentFields>()].concat()),
        "feature" => Some(keys::<FeatureValue>()),
        "guards" => Some(keys::<FeatureGuard>()),
        "next" => Some(keys::<OrderCursor>()),
        "rule_fields" => Some(keys::<SetRuleFields>()),
        "schedule" => Some(keys::<ScheduleTimes>()),
        "tick_bands" => Some(keys::<TickBand>()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::Command;
    use schemars::generate::SchemaSettings;
    use std::collections::BTreeSet;

    /// Compares [`strict_keys`] with `schema`, which is that of `field`, and with its contents.
    fn compare(field: &str, schema: &Value, strict_fields: &mut BTreeSet<String>) {
        let alternatives = ["anyOf", "allOf"].into_iter().filter_map(|key| schema[key].as_array()).flatten();
        for inner in alternatives.chain(schema.get("items")) {
            compare(field, inner, strict_fields);
        }
        // The key of an enum's variant is its name, so an unknown one must stay an error.
        for variant in schema["oneOf"].as_array().into_iter().flatten() {
            for (name, content) in variant["properties"].as_object().into_iter().flatten() {
                assert_eq!(strict_keys(field), None, "`{field}` is an enum, whose variant would be removed");
                compare(name, content, strict_fields);
            }
        }
        let values = &schema["additionalProperties"];
        if values.is_object() {
            assert_eq!(strict_keys(field), None, "`{field}` is a map, whose entries would be removed");
            assert!(values["type"] == "integer", "the keys of the map `{field}` could be mistaken for fields");
        }
        let Some(properties) = schema["properties"].as_object() else {
            return;
        };
        let is_strict = *values == false || schema["unevaluatedProperties"] == false;
        let expected = is_strict.then(|| properties.keys().map(String::as_str).collect());
        assert_eq!(strict_keys(field).map(BTreeSet::from_iter), expected, "`{field}`");
        if is_strict {
            strict_fields.insert(field.to_owned());
        }
        for (name, property) in properties {
            compare(name, property, strict_fields);
        }
    }

    #[test]
    fn strict_keys_match_the_schemas_of_all_replies() {
        let mut generator = SchemaSettings::default().with(|it| it.inline_subschemas = true).into_generator();
        let mut strict_fields = BTreeSet::new();
        for command in Command::ALL {
            compare("", (command.reply_schema)(&mut generator).as_value(), &mut strict_fields);
        }
        assert!(generator.definitions().is_empty(), "a recursive type was not compared");
        let expected = ["definition", "feature", "guards", "next", "rule_fields", "schedule", "tick_bands"];
        assert_eq!(Vec::from_iter(strict_fields), expected);
    }
}
