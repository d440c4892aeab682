//! Order options by name, for scripts and printed results.
//!
//! An option that is not in the table is written as `partTAG`, with its value in hexadecimal digits, two for each byte.

use lockstep_record::{Amount, PartTag};

/// How an option's value is written in text and in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Form {
    /// An unsigned number with this length in bytes.
    Unsigned(usize),
    /// A signed number with this length in bytes.
    Signed(usize),
    /// Letters, padded with spaces to this length.
    Letters(usize),
    /// A decimal amount, in 16 bytes.
    Money,
    /// Letters without padding.
    Text,
}
use Form::{Letters, Money, Signed, Text, Unsigned};

/// Name, tag, form.
pub const OPTIONS: &[(&str, PartTag, Form)] = &[
    ("firm", PartTag::FIRM, Letters(4)),
    ("min", PartTag::MIN_QUANTITY, Unsigned(4)),
    ("customer", PartTag::CUSTOMER_TYPE, Letters(1)),
    ("shows", PartTag::MAX_FLOOR, Unsigned(4)),
    ("price-type", PartTag::PRICE_TYPE, Letters(1)),
    ("peg-offset", PartTag::PEG_OFFSET, Signed(4)),
    ("discretion", PartTag::DISCRETION_PRICE, Unsigned(8)),
    ("discretion-type", PartTag::DISCRETION_PRICE_TYPE, Letters(1)),
    ("discretion-offset", PartTag::DISCRETION_PEG_OFFSET, Signed(4)),
    ("post", PartTag::POST_ONLY, Letters(1)),
    ("random-reserves", PartTag::RANDOM_RESERVES, Unsigned(4)),
    ("route", PartTag::ROUTE, Letters(4)),
    ("seconds", PartTag::EXPIRE_TIME, Unsigned(4)),
    ("trade-now", PartTag::TRADE_NOW, Letters(1)),
    ("handling", PartTag::HANDLE_INST, Letters(1)),
    ("group", PartTag::GROUP_ID, Unsigned(2)),
    ("located", PartTag::SHARES_LOCATED, Letters(1)),
    ("locate-broker", PartTag::LOCATE_BROKER, Letters(4)),
    ("side", PartTag::SIDE, Letters(1)),
    ("channel", PartTag::USER_REF_IDX, Unsigned(1)),
    ("stop", PartTag::STOP_PRICE, Signed(8)),
    ("stop-kind", PartTag::STOP_KIND, Letters(1)),
    ("trail", PartTag::TRAIL_OFFSET, Signed(4)),
    ("stp", PartTag::SELF_TRADE_PREVENTION, Letters(1)),
    ("until", PartTag::EXPIRE_DATE_TIME, Unsigned(8)),
    ("attributed", PartTag::ATTRIBUTED, Letters(1)),
    ("balances", PartTag::BALANCES, Letters(1)),
    ("amount", PartTag::CASH_ORDER_QUANTITY, Money),
    ("keep", PartTag::KEEP_PRIORITY, Letters(1)),
    ("scale", PartTag::ORDER_SCALE, Unsigned(2)),
    ("id", PartTag::LONG_CLIENT_ORDER_ID, Text),
    // Options of definitions.
    ("permitted", PartTag::PERMITTED_FIRM, Unsigned(4)),
    ("broker", PartTag::BROKER, Unsigned(1)),
    ("stp-group", PartTag::SELF_TRADE_GROUP, Unsigned(4)),
    ("stp-mode", PartTag::SELF_TRADE_MODE, Letters(1)),
    ("drop-copy", PartTag::DROP_COPY, Letters(1)),
    ("allocation", PartTag::ALLOCATION, Letters(1)),
    ("minimum", PartTag::ALLOCATION_MINIMUM, Unsigned(4)),
    ("top-share", PartTag::TOP_SHARE, Unsigned(4)),
    ("price-min", PartTag::PRICE_MIN, Signed(4)),
    ("price-max", PartTag::PRICE_MAX, Unsigned(4)),
    ("position-max", PartTag::POSITION_MAX, Unsigned(8)),
    ("notional-min", PartTag::ORDER_NOTIONAL_MIN, Unsigned(8)),
    ("static", PartTag::STATIC_COLLAR, Unsigned(4)),
    ("collar-action", PartTag::COLLAR_ACTION, Letters(1)),
    ("auction-ms", PartTag::AUCTION_DURATION, Unsigned(4)),
    ("static-ticks", PartTag::STATIC_COLLAR_TICKS, Unsigned(4)),
    ("dynamic-ticks", PartTag::DYNAMIC_COLLAR_TICKS, Unsigned(4)),
    ("first-price", PartTag::INITIAL_REFERENCE_PRICE, Signed(4)),
    ("depth", PartTag::REFERENCE_NOTIONAL_MIN, Unsigned(8)),
    ("drift", PartTag::REFERENCE_DRIFT_MAX, Unsigned(4)),
    ("seed", PartTag::RANDOM_SEED, Unsigned(8)),
];

/// Parses an option's name and value into its tag and bytes.
pub fn read(name: &str, value: &str) -> Result<(PartTag, Vec<u8>), String> {
    let wrong = || format!("{name}={value}: invalid value for this option");
    if let Some(tag) = name.strip_prefix("part") {
        let tag = PartTag(tag.parse().map_err(|_| wrong())?);
        let digits = value.as_bytes().chunks(2);
        let bytes = digits.map(|two| {
            let two = std::str::from_utf8(two).map_err(|_| wrong())?;
            u8::from_str_radix(two, 16).map_err(|_| wrong())
        });
        return Ok((tag, bytes.collect::<Result<_, _>>()?));
    }
    let row = OPTIONS.iter().find(|row| row.0 == name);
    let &(_, tag, form) = row.ok_or_else(|| format!("'{name}' is no option"))?;
    let bytes = match form {
        Letters(count) if value.len() <= count => {
            let mut bytes = value.as_bytes().to_vec();
            bytes.resize(count, b' ');
            bytes
        }
        Letters(_) => return Err(wrong()),
        Text => value.as_bytes().to_vec(),
        Money => value.parse::<Amount>().map_err(|_| wrong())?.0.to_le_bytes().to_vec(),
        Unsigned(count) => {
            let number: u64 = value.parse().map_err(|_| wrong())?;
            if count < 8 && number >> (8 * count) != 0 {
                return Err(wrong());
            }
            number.to_le_bytes()[..count].to_vec()
        }
        Signed(count) => {
            let number: i64 = value.parse().map_err(|_| wrong())?;
            if count < 8 && i32::try_from(number).is_err() {
                return Err(wrong());
            }
            number.to_le_bytes()[..count].to_vec()
        }
    };
    Ok((tag, bytes))
}

/// Formats an option in script notation.
pub fn write(tag: u16, value: &[u8]) -> String {
    let row = OPTIONS.iter().find(|row| row.1.0 == tag);
    let text = row.and_then(|&(name, _, form)| {
        let value = match form {
            Letters(count) if value.len() == count => String::from_utf8_lossy(value).trim_end().to_string(),
            Unsigned(count) if value.len() == count => {
                let mut bytes = [0; 8];
                bytes[..count].copy_from_slice(value);
                u64::from_le_bytes(bytes).to_string()
            }
            Text => String::from_utf8_lossy(value).into_owned(),
            Money => Amount(u128::from_le_bytes(value.try_into().ok()?)).to_string(),
            Signed(4) if value.len() == 4 => i32::from_le_bytes(value.try_into().unwrap()).to_string(),
            Signed(8) if value.len() == 8 => i64::from_le_bytes(value.try_into().unwrap()).to_string(),
            _ => return None,
        };
        Some(format!("{name}={value}"))
    });
    text.unwrap_or_else(|| {
        let digits: String = value.iter().map(|byte| format!("{byte:02x}")).collect();
        format!("part{tag}={digits}")
    })
}
