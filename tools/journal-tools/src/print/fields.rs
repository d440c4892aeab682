//! The named fields of a record, for text and JSON output.
//!
//! Values are shown as they are in the journal, even if they are invalid in the protocol.

use lockstep_config::definition::InstrumentFields;
use lockstep_config::values::units::{FeeRate, Unit};
use lockstep_record::command::visit_fields;
use lockstep_record::field::FieldValue;
use lockstep_record::{Kind, Part, PartTag, Policy, Record};
use lockstep_runtime::notation::{Decimal, WITHHELD};
use serde_json::{Map, Value};
use std::fmt::Write;
use std::net::Ipv6Addr;

/// Values with their names, in the order of the layout.
pub type Fields = Vec<(&'static str, Value)>;

/// Letters from the wire protocol. Bytes that are not visible ASCII become `\xNN`.
pub fn text(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for byte in bytes {
        match byte {
            b' '..=b'~' => text.push(char::from(*byte)),
            // Writing to a String cannot fail.
            _ => drop(write!(text, "\\x{byte:02x}")),
        }
    }
    text
}

/// Text without the spaces that pad it.
pub fn trimmed(bytes: &[u8]) -> String {
    text(bytes.trim_ascii_spaces())
}

/// Appends text without its padding to a buffer, so that nothing is allocated.
pub fn put_text(bytes: &[u8], out: &mut Vec<u8>) {
    for byte in bytes.trim_ascii_spaces() {
        match byte {
            b' '..=b'~' => out.push(*byte),
            // Writing to a Vec cannot fail.
            _ => drop(std::io::Write::write_fmt(out, format_args!("\\x{byte:02x}"))),
        }
    }
}

/// Like [`put_text`], for text without padding in a file that may be opened in a spreadsheet. It also escapes a first
/// character that begins a formula, a space at either end, and the semicolon, at which some locales begin a new cell.
/// The backslash is escaped so that every `\xNN` stands for one byte.
pub fn put_spreadsheet_text(bytes: &[u8], out: &mut Vec<u8>) {
    for (index, byte) in bytes.iter().enumerate() {
        let is_plain = match byte {
            b'=' | b'+' | b'-' | b'@' => index != 0,
            b' ' => index != 0 && index + 1 != bytes.len(),
            b';' | b'\\' => false,
            _ => byte.is_ascii_graphic(),
        };
        if is_plain {
            out.push(*byte);
        } else {
            // Writing to a Vec cannot fail.
            drop(std::io::Write::write_fmt(out, format_args!("\\x{byte:02x}")));
        }
    }
}

pub trait Padded {
    fn trim_ascii_spaces(&self) -> &Self;
}

impl Padded for [u8] {
    /// Removes only spaces, because other white space is not padding.
    fn trim_ascii_spaces(&self) -> &Self {
        let used = |byte: &u8| *byte != b' ';
        let Some(first) = self.iter().position(used) else {
            return &[];
        };
        let last = self.iter().rposition(used).unwrap_or(first);
        &self[first..=last]
    }
}

/// A client's address, as in the record of a login.
pub fn address(bytes: [u8; 16]) -> String {
    let address = Ipv6Addr::from(bytes);
    match address.to_ipv4_mapped() {
        Some(address) => address.to_string(),
        None => address.to_string(),
    }
}

fn json(value: FieldValue<'_>) -> Value {
    match value {
        FieldValue::Unsigned(number) => number.into(),
        FieldValue::Signed(number) => number.into(),
        // A string, because many JSON parsers round integers above 2^53.
        FieldValue::Id(id) => id.to_string().into(),
        FieldValue::Amount(amount) => amount.to_string().into(),
        FieldValue::Letter(letter) => text(&[letter]).into(),
        FieldValue::Text(padded) => trimmed(padded).into(),
        FieldValue::Hex(bytes) => hex::encode(bytes).into(),
        FieldValue::Address(bytes) => address(bytes).into(),
        FieldValue::Release(parts) => parts.map(|part| part.to_string()).join(".").into(),
        FieldValue::Nodes(nodes) => nodes.iter().copied().filter(|node| *node != 0).collect(),
    }
}

/// The fields of a record's body. `None` if this build does not support the kind, the version or the length.
pub fn body(record: &Record<'_>) -> Option<Fields> {
    let mut fields = Fields::new();
    visit_fields(record, &mut |name, value| {
        // With a token and a gateway's key, a reader could take over the connection.
        fields.push((name, if name == "token" { WITHHELD.into() } else { json(value) }));
    })?;
    Some(fields)
}

/// The name of a kind, or its number.
pub fn kind_name(kind: Kind) -> String {
    kind.name().map_or_else(|| format!("kind_{}", kind.0), str::to_owned)
}

pub fn policy_name(policy: Policy) -> &'static str {
    match policy {
        Policy::Reject => "reject",
        Policy::Ignore => "ignore",
        Policy::Halt => "halt",
    }
}

/// How to read the value of a part.
enum PartValue {
    Integer,
    Signed,
    Text,
    /// Two u32 values: a price, and the tick size from this price on.
    Band,
    /// A feature guard: counted event, threshold and window in ns.
    Guard,
    /// A list of u32 values.
    List,
    /// Price decimals and quantity exponent.
    Scale,
    /// A currency and its value in the limit currency.
    Rate,
    /// The maker fee and the taker fee.
    Fees,
    /// One fee rate.
    Fee,
    /// A u128 with 18 decimal places.
    Amount,
    /// A token, which is never shown, and a grace period in ns.
    Gateway,
    /// No value: the part is present or not.
    Flag,
    /// Never shown.
    Secret,
    /// An idempotency key. The fields after it are not shown.
    Key,
}

/// Name and type of a part. `None` if this build does not support the tag.
fn part_known(tag: PartTag) -> Option<(&'static str, PartValue)> {
    use PartValue::{Band, Guard, Integer, List, Secret, Signed, Text};
    Some(match tag {
        PartTag::FIRM => ("firm", Text),
        PartTag::MIN_QUANTITY => ("min_quantity", Integer),
        PartTag::CUSTOMER_TYPE => ("customer_type", Text),
        PartTag::MAX_FLOOR => ("max_floor", Integer),
        PartTag::PRICE_TYPE => ("price_type", Text),
        PartTag::PEG_OFFSET => ("peg_offset", Signed),
        PartTag::DISCRETION_PRICE => ("discretion_price", Signed),
        PartTag::DISCRETION_PRICE_TYPE => ("discretion_price_type", Text),
        PartTag::DISCRETION_PEG_OFFSET => ("discretion_peg_offset", Signed),
        PartTag::POST_ONLY => ("post_only", Text),
        PartTag::RANDOM_RESERVES => ("random_reserves", Integer),
        PartTag::ROUTE => ("route", Text),
        PartTag::EXPIRE_TIME => ("expire_time", Integer),
        PartTag::TRADE_NOW => ("trade_now", Text),
        PartTag::HANDLE_INST => ("handle_inst", Text),
        PartTag::GROUP_ID => ("group_id", Integer),
        PartTag::SHARES_LOCATED => ("shares_located", Text),
        PartTag::LOCATE_BROKER => ("locate_broker", Text),
        PartTag::SIDE => ("side", Text),
        PartTag::USER_REF_IDX => ("user_ref_idx", Integer),
        PartTag::STOP_PRICE => ("stop_price", Signed),
        PartTag::STOP_KIND => ("stop_kind", Text),
        PartTag::TRAIL_OFFSET => ("trail_offset", Signed),
        PartTag::SELF_TRADE_PREVENTION => ("self_trade_prevention", Text),
        PartTag::EXPIRE_DATE_TIME => ("expire_date_time", Integer),
        PartTag::ATTRIBUTED => ("attributed", Text),
        PartTag::OPERATOR => ("operator", Text),
        PartTag::COMMAND => ("command", Text),
        PartTag::OPERATOR_REQUEST => ("operator_request", Integer),
        PartTag::STAGED => ("staged", Integer),
        PartTag::IDEMPOTENCY_KEY => ("idempotency_key", PartValue::Key),
        PartTag::ALLOCATION => ("allocation", Text),
        PartTag::ALLOCATION_MINIMUM => ("allocation_minimum", Integer),
        PartTag::RANDOM_SEED => ("random_seed", Integer),
        PartTag::AFTER_OUTAGE => ("after_outage", Integer),
        PartTag::CLOCK_CHANGE => ("clock_change", PartValue::Flag),
        PartTag::PASSWORD_HASH => ("password_hash", Secret),
        PartTag::CREDENTIAL_SEQUENCE => ("credential_sequence", Integer),
        PartTag::GATEWAY_LOGIN => ("gateway_login", PartValue::Gateway),
        PartTag::STALE => ("stale", PartValue::Flag),
        PartTag::TIME_ZONE => ("time_zone", Text),
        PartTag::HOLIDAYS => ("holidays", List),
        PartTag::HALF_DAYS => ("half_days", List),
        PartTag::TOP_SHARE => ("top_share", Integer),
        PartTag::PERMITTED_FIRM => ("permitted_firm", Integer),
        PartTag::BROKER => ("broker", Integer),
        PartTag::SELF_TRADE_GROUP => ("self_trade_group", Integer),
        PartTag::SELF_TRADE_MODE => ("self_trade_mode", Text),
        PartTag::DROP_COPY => ("drop_copy", Text),
        PartTag::COLLAR_ACTION => ("collar_action", Text),
        PartTag::EXPIRES_AT => ("expires_at", Integer),
        PartTag::TICK_BAND => ("tick_band", Band),
        PartTag::FEATURE_NAME => ("feature_name", Text),
        PartTag::FEATURE_TEXT => ("feature_text", Text),
        PartTag::FEATURE_RELEASE => ("feature_release", Text),
        PartTag::FEATURE_AT => ("feature_at", Integer),
        PartTag::FEATURE_GUARD => ("feature_guard", Guard),
        PartTag::FEATURE_NO_GUARDS => ("feature_no_guards", Integer),
        PartTag::FEATURE_EXEMPT_NODE => ("feature_exempt_node", Integer),
        PartTag::FEATURE_PLAN => ("feature_plan", Integer),
        PartTag::FEATURE_LAST => ("feature_last", Integer),
        PartTag::FEATURE_LETTERS => ("feature_letters", Text),
        PartTag::FEATURE_VALUE => ("feature_value", Text),
        PartTag::CANCEL_ONLY_UNTIL => ("cancel_only_until", Integer),
        PartTag::OPEN_ORDERS => ("open_orders", Text),
        PartTag::INSTRUMENT => ("instrument", Text),
        PartTag::SCALE => ("scale", PartValue::Scale),
        PartTag::INSTRUMENT_NAME => ("instrument_name", Text),
        PartTag::BASE_CURRENCY => ("base_currency", Text),
        PartTag::QUOTE_CURRENCY => ("quote_currency", Text),
        PartTag::ISIN => ("isin", Text),
        PartTag::ORDER_QUANTITY_MAX => ("order_quantity_max", Integer),
        PartTag::QUANTITY_EXPONENT => ("quantity_exponent", Signed),
        PartTag::RATE => ("rate", PartValue::Rate),
        PartTag::PRICE_MIN => ("price_min", Signed),
        PartTag::PRICE_MAX => ("price_max", Integer),
        PartTag::POSITION_MAX => ("position_max", Integer),
        PartTag::ORDER_NOTIONAL_MIN => ("order_notional_min", Integer),
        PartTag::INITIAL_REFERENCE_PRICE => ("initial_reference_price", Signed),
        PartTag::REFERENCE_NOTIONAL_MIN => ("reference_notional_min", Integer),
        PartTag::ASSETS_MAX => ("assets_max", Integer),
        PartTag::REFERENCE_DRIFT_MAX => ("reference_drift_max", Integer),
        PartTag::STATIC_COLLAR_TICKS => ("static_collar_ticks", Integer),
        PartTag::DYNAMIC_COLLAR_TICKS => ("dynamic_collar_ticks", Integer),
        PartTag::FENCING => ("fencing", Text),
        PartTag::BALANCES => ("balances", Text),
        PartTag::SESSION_TERMS => ("session_terms", Text),
        PartTag::FUNDING => ("funding", PartValue::Fees),
        PartTag::QUOTE_FEE_MAX => ("quote_fee_max", PartValue::Fee),
        PartTag::TRANSFER_SERIES => ("transfer_series", Integer),
        PartTag::TRANSFER_PAYEE => ("transfer_payee", Integer),
        PartTag::CASH_ORDER_QUANTITY => ("cash_order_quantity", PartValue::Amount),
        PartTag::KEEP_PRIORITY => ("keep_priority", Text),
        PartTag::ORDER_SCALE => ("order_scale", PartValue::Scale),
        PartTag::LONG_CLIENT_ORDER_ID => ("long_client_order_id", Text),
        PartTag::RULE_SOURCE => ("rule_source", Text),
        PartTag::RULE_FIELDS => ("rule_fields", Text),
        PartTag::RULE_NAME => ("rule_name", Text),
        _ => (InstrumentFields::part_key(tag)?, Integer),
    })
}

/// The part's name, or its number.
pub fn part_name(tag: PartTag) -> String {
    part_known(tag).map_or_else(|| format!("tag_{}", tag.0), |(name, _)| name.to_owned())
}

/// The part's value. In hexadecimal if its tag or length is not known.
pub fn part_value(part: &Part<'_>) -> Value {
    let hex = || Value::from(hex::encode(part.value));
    match part_known(part.tag) {
        Some((_, PartValue::Text)) => trimmed(part.value).into(),
        Some((_, PartValue::Integer)) => integer(part).map_or_else(hex, Value::from),
        Some((_, PartValue::Signed)) => signed(part).map_or_else(hex, Value::from),
        Some((_, PartValue::Scale)) => match *part.value {
            [decimals, exponent] => format!("{decimals}:{}", exponent as i8).into(),
            _ => hex(),
        },
        Some((_, PartValue::Rate)) => match part.value.as_chunks::<8>() {
            ([currency, rate], []) => {
                let rate = Decimal::new(u64::from_le_bytes(*rate).into(), -9).trimmed();
                format!("{}:{rate}", trimmed(currency)).into()
            }
            _ => hex(),
        },
        Some((_, PartValue::Fee)) => part.u32().map_or_else(hex, |rate| FeeRate::format(rate.into()).into()),
        Some((_, PartValue::Amount)) => part
            .alpha()
            .map_or_else(hex, |bytes| lockstep_record::Amount(u128::from_le_bytes(bytes)).to_string().into()),
        Some((_, PartValue::Fees)) => part.u64().map_or_else(hex, |fees| {
            format!("maker:{},taker:{}", FeeRate::format(fees & 0xFFFF_FFFF), FeeRate::format(fees >> 32)).into()
        }),
        Some((_, PartValue::Key)) => {
            lockstep_record::Idempotency::decode(part.value).map_or_else(hex, |part| part.key.to_string().into())
        }
        Some((_, PartValue::Band)) => {
            part.u64().map_or_else(hex, |band| format!("{}:{}", band as u32, band >> 32).into())
        }
        Some((_, PartValue::Guard)) => match part.value.as_chunks::<8>() {
            ([window, rest, lifetime], [warn_only]) => {
                let counts = text(&rest[6..7]);
                let firms = rest[7];
                let [window, rest, lifetime] = [window, rest, lifetime].map(|word| u64::from_le_bytes(*word));
                let reason = (rest >> 32) as u16;
                let most = rest as u32;
                format!("{counts}:{reason}:{most}:{window}:{firms}:{lifetime}:{warn_only}").into()
            }
            _ => hex(),
        },
        Some((_, PartValue::List)) => match part.value.as_chunks::<4>() {
            (words, []) => {
                let word = |word: &[u8; 4]| u32::from_le_bytes(*word).to_string();
                words.iter().map(word).collect::<Vec<_>>().join(",").into()
            }
            _ => hex(),
        },
        Some((_, PartValue::Gateway)) => lockstep_record::GatewayLogin::decode(part.value)
            .map_or(WITHHELD.into(), |login| format!("{WITHHELD}:{}", login.grace_ns).into()),
        Some((_, PartValue::Flag)) => 1.into(),
        Some((_, PartValue::Secret)) => WITHHELD.into(),
        None => hex(),
    }
}

fn signed(part: &Part<'_>) -> Option<i64> {
    part.u8().map(|byte| i64::from(byte as i8)).or_else(|| part.i32().map(i64::from)).or_else(|| part.i64())
}

fn integer(part: &Part<'_>) -> Option<u64> {
    part.u8()
        .map(u64::from)
        .or_else(|| part.u16().map(u64::from))
        .or_else(|| part.u32().map(u64::from))
        .or_else(|| part.u64())
}

/// The fields as one JSON object.
pub fn object(fields: Fields) -> Map<String, Value> {
    let named = fields.into_iter();
    named.map(|(name, value)| (name.to_owned(), value)).collect()
}

/// A value as one word in a line.
pub fn word(value: &Value) -> String {
    match value {
        Value::String(text) if text.is_empty() || text.contains([' ', '"', '=']) => {
            format!("{text:?}")
        }
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_record::command::{DayClose, Login, SetInstrumentState};
    use lockstep_record::{Body, RECORD_LENGTH_MAX, RecordWriter, Source};

    #[repr(align(8))]
    struct Aligned([u8; RECORD_LENGTH_MAX]);

    fn shown<B: Body>(body_value: &B) -> Option<Fields> {
        let mut buffer = Aligned([0; RECORD_LENGTH_MAX]);
        let length = RecordWriter::new(&mut buffer.0, Source::default(), body_value).finish();
        let (record, _) = Record::parse(&buffer.0[..length]).unwrap();
        body(&record)
    }

    /// The constants of a type in the record crate's source, with their names: `pub const NAME: Self = Self(NUMBER);`.
    fn constants(of: &str) -> Vec<(&'static str, u16)> {
        let source = include_str!("../../../../journal/record/src/record.rs");
        let (_, rest) = source.split_once(of).expect("the type's constants");
        let (own, _) = rest.split_once("\n}\n").expect("their end");
        let constant = |line: &'static str| {
            let line = line.trim().strip_prefix("pub const ")?;
            let (name, value) = line.split_once(": Self = Self(")?;
            Some((name, value.strip_suffix(");")?.parse().ok()?))
        };
        own.lines().filter_map(constant).collect()
    }

    /// Regression: collars, tick bands (270 to 280) and a session's self-trade prevention were shown as `tag_270` and
    /// hexadecimal for weeks, because nothing enforced adding new parts here. This test reads the record
    /// crate's source.
    #[test]
    fn every_part_has_a_name() {
        let tags = constants("impl PartTag {");
        assert!(tags.len() >= 40, "{}", tags.len());
        for (name, number) in tags {
            let wanted = name.to_ascii_lowercase();
            let remedy = "name it in `part_known` of tools/journal-tools/src/print/fields.rs";
            assert_eq!(part_name(PartTag(number)), wanted, "PartTag::{name}: {remedy}");
        }
    }

    #[test]
    fn every_named_kind_is_decoded() {
        let mut named = 0;
        for kind in (0..=u16::MAX).map(Kind).filter(|kind| kind.name().is_some()) {
            let mut buffer = Aligned([0; RECORD_LENGTH_MAX]);
            let decoded = (0..=512u16).step_by(8).any(|body_length| {
                let length = 24 + u32::from(body_length);
                buffer.0[0..4].copy_from_slice(&length.to_le_bytes());
                buffer.0[4..6].copy_from_slice(&kind.0.to_le_bytes());
                buffer.0[6] = 1;
                buffer.0[20..22].copy_from_slice(&body_length.to_le_bytes());
                let (record, _) = Record::parse(&buffer.0[..length as usize]).unwrap();
                body(&record).is_some()
            });
            assert!(decoded, "{}", kind_name(kind));
            named += 1;
        }
        assert!(named >= 33, "{named}");
    }

    #[test]
    fn values_are_shown_as_they_are() {
        let mut peer_address = [0; 16];
        peer_address[10..].copy_from_slice(&[0xff, 0xff, 127, 0, 0, 1]);
        let login = Login {
            connection: 9,
            requested_number: u64::MAX,
            peer_address,
            peer_port: 4000,
            user: *b"ALICE ",
            requested_session: [b' '; 10],
            _reserved: [0; 14],
        };
        let fields = object(shown(&login).unwrap());
        assert_eq!(fields["peer_address"], "127.0.0.1");
        assert_eq!(fields["requested_number"], u64::MAX);
        assert_eq!(fields["user"], "ALICE");
        assert_eq!(fields["requested_session"], "");
        let state = SetInstrumentState { instrument: 3, state: 0xfe, _reserved: [0; 3] };
        assert_eq!(object(shown(&state).unwrap())["state"], "\\xfe");
        assert_eq!(shown(&DayClose { _reserved: 0 }), Some(vec![]));
    }

    #[test]
    fn parts_are_read_by_tag_and_width() {
        let part = |tag, value| Part { tag, policy: Policy::Reject, value };
        assert_eq!(part_value(&part(PartTag::MIN_QUANTITY, &[1, 2, 0, 0])), 513);
        assert_eq!(part_value(&part(PartTag::PEG_OFFSET, &[0xff; 4])), -1);
        assert_eq!(part_value(&part(PartTag::FIRM, b"AB  ")), "AB");
        assert_eq!(part_value(&part(PartTag::MIN_QUANTITY, &[1, 2, 3])), "010203");
        assert_eq!(part_value(&part(PartTag(99), b"\x00\xff")), "00ff");
        let band = [10_000u32.to_le_bytes(), 500u32.to_le_bytes()].concat();
        assert_eq!(part_value(&part(PartTag::TICK_BAND, &band)), "10000:500");
        assert_eq!(part_value(&part(PartTag::TICK_BAND, &[1, 2])), "0102");
        assert_eq!(part_name(PartTag(99)), "tag_99");
    }
}
