//! Definitions as text: padded names, and fields as key-value pairs for display and comparison.

use crate::error::ValueError;
use serde::Serialize;
use std::fmt::Display;
use std::str::FromStr;
use toml::Value;

/// Keys and values in the notation of the configuration file, in declaration order.
pub type Entries = Vec<(String, String)>;

/// The fields of a struct that are set. Those of a nested table have keys such as `limits.long_max`.
pub fn entries(fields: &impl Serialize) -> Entries {
    let table = toml::Table::try_from(fields).unwrap_or_default();
    let mut all = Entries::new();
    for (key, value) in table {
        match value {
            Value::Table(inner) => {
                let entry = |(name, value)| (format!("{key}.{name}"), plain(&value));
                all.extend(inner.into_iter().map(entry));
            }
            value => all.push((key, plain(&value))),
        }
    }
    all
}

/// A value without quotes. A table is written as on the command line: `10.00:0.05`.
fn plain(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(items) => {
            let items: Vec<_> = items.iter().map(plain).collect();
            format!("[{}]", items.join(","))
        }
        Value::Table(table) => table.values().map(plain).collect::<Vec<_>>().join(":"),
        other => other.to_string(),
    }
}

/// One line for each key whose value differs: `static_collar 5% -> 6%`. A missing key has the value `none`.
pub fn changes(before: &Entries, after: &Entries) -> Vec<String> {
    let find = |entries: &Entries, key: &String| {
        let entry = entries.iter().find(|(other, _)| other == key);
        entry.map(|(_, value)| value.clone())
    };
    let removed = before.iter().filter(|(key, _)| find(after, key).is_none());
    let change = |(key, _): &(String, String)| {
        let [old, new] = [before, after].map(|all| find(all, key).unwrap_or("none".to_owned()));
        (old != new).then(|| format!("{key} {old} -> {new}"))
    };
    after.iter().chain(removed).filter_map(change).collect()
}

/// Removes the padding of a fixed-width name.
pub fn trimmed(name: &[u8]) -> String {
    String::from_utf8_lossy(name).trim_end().to_owned()
}

/// Pads a name with spaces on the right. The caller has checked that it fits.
pub fn padded<const N: usize>(text: &str) -> [u8; N] {
    let mut field = [b' '; N];
    for (to, from) in field.iter_mut().zip(text.bytes()) {
        *to = from;
    }
    field
}

/// A list that is one value on the command line. clap would take a `Vec` for a repeated flag.
pub type List<T> = Vec<T>;

/// Parses a comma-separated list. The empty list is `none`, so that an unset shell variable cannot erase a list.
pub fn parse_list<T: FromStr<Err: Display>>(text: &str) -> Result<List<T>, ValueError> {
    let parse = |item: &str| item.parse().map_err(|error: T::Err| ValueError::ListItem(error.to_string()));
    match text {
        "none" => Ok(Vec::new()),
        "" => Err(ValueError::EmptyList),
        _ => text.split(',').map(parse).collect(),
    }
}
