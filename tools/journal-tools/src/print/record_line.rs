//! Prints one record as a line of text or as a JSON object.

use super::fields;
use super::readable::{decimals, field};
use lockstep_journal::BatchHeader;
use lockstep_record::codes::feature_type;
use lockstep_record::command::ActivateFeature;
use lockstep_record::{PartTag, Record, Scale};
use lockstep_runtime::notation::short_price;
use lockstep_runtime::notation::utc::Utc;
use serde_json::{Value, json};

/// A record with its location in the log.
pub struct RecordLine<'a> {
    pub batch: &'a BatchHeader,
    pub sequence: u64,
    pub record: &'a Record<'a>,
    /// Of the record's instrument, if that is known.
    pub scale: Option<Scale>,
    /// True if the log has a break before it.
    pub after_break: bool,
    /// True if it is only in the log buffer so far.
    pub log_buffer: bool,
}

impl RecordLine<'_> {
    pub fn to_json(&self) -> Value {
        let header = self.record.header();
        let known = fields::body(self.record);
        let body = known.is_none().then(|| self.body_hex());
        let parts: Vec<Value> = self
            .record
            .parts()
            .map(|part| {
                json!({
                    "tag": part.tag.0,
                    "name": fields::part_name(part.tag),
                    "policy": fields::policy_name(part.policy),
                    "value": fields::part_value(&part),
                })
            })
            .collect();
        let mut object = json!({
            "sequence": self.sequence,
            "time": Utc(self.batch.timestamp).to_string(),
            "time_ns": self.batch.timestamp,
            "index": self.batch.index,
            "term": self.batch.term,
            "position": self.batch.position.0,
            "kind": fields::kind_name(header.kind),
            "version": header.version,
            "policy": fields::policy_name(header.policy),
            "session": header.source.session.0,
            "epoch": header.source.epoch.0,
            "gateway": header.source.gateway.0,
            "decimal": record_decimals(self.record, self.scale),
            "fields": known.map(fields::object),
            "body": body,
            "parts": parts,
            "after_break": self.after_break,
            "log_buffer": self.log_buffer,
        });
        // The field is reserved, and 0 in every cluster. It would be mistaken for `cluster.partition`.
        if header.partition.0 != 0 {
            object["partition"] = header.partition.0.into();
        }
        object
    }

    /// `sequence time kind session.epoch field=value … +part=value …`
    pub fn to_text(&self) -> String {
        let header = self.record.header();
        let mut line = format!(
            "{:>10} {} {:<20} s{}.{} {}",
            self.sequence,
            Utc(self.batch.timestamp),
            fields::kind_name(header.kind),
            header.source.session.0,
            header.source.epoch.0,
            fields_text(self.record, self.scale, &[])
        );
        if self.after_break {
            line += " [after a break]";
        }
        if self.log_buffer {
            line += " [log buffer]";
        }
        line
    }

    fn body_hex(&self) -> String {
        body_hex(self.record)
    }
}

/// The prices and quantities of a record's body and parts: see [`decimals`].
pub fn record_decimals(record: &Record<'_>, scale: Option<Scale>) -> Value {
    let body = fields::body(record).unwrap_or_default().into_iter();
    let parts = record.parts();
    let parts = parts.map(|part| (fields::part_name(part.tag), fields::part_value(&part)));
    let all: Vec<_> = body.map(|(name, value)| (name.to_owned(), value)).chain(parts).collect();
    decimals(all.iter().map(|(name, value)| (name, value)), scale)
}

/// Formats `field=value … +part=value …` in human-readable notation, omitting the parts in
/// `without`.
pub fn fields_text(record: &Record<'_>, scale: Option<Scale>, without: &[PartTag]) -> String {
    let mut words = Vec::new();
    match fields::body(record) {
        Some(named) => {
            let of_feature = value_of_feature(record);
            words.extend(named.iter().map(|(name, value)| {
                let text = value.as_u64().and_then(|value| of_feature(name, value));
                text.unwrap_or_else(|| field(name, value, scale))
            }));
        }
        None => {
            let version = record.header().version;
            words.push(format!("version={version} body={}", body_hex(record)));
        }
    }
    for part in record.parts().filter(|part| !without.contains(&part.tag)) {
        let name = fields::part_name(part.tag);
        let value = fields::part_value(&part);
        words.push(format!("+{}", field(&name, &value, scale)));
    }
    words.join(" ")
}

/// Formats the values of an activation. The record carries their type, because the feature may be
/// from a later release.
pub fn value_of_feature(record: &Record<'_>) -> impl Fn(&str, u64) -> Option<String> {
    let value_type = record.body::<ActivateFeature>().map(|body| body.value_type);
    move |name, value| {
        let is_value = matches!(name, "value" | "default_value" | "lowest" | "highest");
        let text = match value_type.filter(|_| is_value)? {
            feature_type::PRICE => short_price(value),
            feature_type::FLAG => ["off", "on"].get(value as usize)?.to_string(),
            feature_type::LETTER => char::from(u8::try_from(value).ok()?).to_string(),
            // The value is in a part, which is shown too.
            feature_type::TEXT if name == "value" => "text".to_owned(),
            _ => return None,
        };
        Some(format!("{name}={text}"))
    }
}

fn body_hex(record: &Record<'_>) -> String {
    let length = usize::from(record.header().body_length);
    let body = &record.bytes()[lockstep_record::RECORD_HEADER_LENGTH..];
    hex::encode(&body[..length])
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_record::{Policy, RECORD_LENGTH_MAX, RecordWriter, Source};

    #[repr(align(8))]
    struct Aligned([u8; RECORD_LENGTH_MAX]);

    /// An auditor may read a future log with this release's tools. They must show what a later
    /// release activated, even if no current feature has that value type.
    #[test]
    fn shows_value_of_unknown_feature() {
        let line = |value_type: u8, value: u64, parts: &[(PartTag, &[u8])]| {
            let body = ActivateFeature {
                value,
                lowest: value,
                highest: value,
                default_value: value,
                feature: 77,
                instrument: 0,
                value_type,
                scope: b'V',
                migrates: 0,
                withdraws: 0,
                needs: 0,
            };
            let mut buffer = Aligned([0; RECORD_LENGTH_MAX]);
            let mut writer = RecordWriter::new(&mut buffer.0, Source::default(), &body);
            for (tag, value) in parts {
                writer.part(*tag, Policy::Ignore, value);
            }
            let length = writer.finish();
            let (record, _) = Record::parse(&buffer.0[..length]).unwrap();
            fields_text(&record, None, &[])
        };
        let letters: &[u8] = b"N none, O oldest";
        let cases = [
            (b'F', 1, PartTag::FEATURE_NAME, &b"speed_bump"[..], ["value=on", "feature_name=speed_bump"]),
            (b'N', 350, PartTag::FEATURE_RELEASE, b"7.1.0", ["value=350", "feature_release=7.1.0"]),
            (b'P', 25_000, PartTag::FEATURE_TEXT, b"a share", ["value=2.5", "feature_text=\"a share\""]),
            (b'L', u64::from(b'O'), PartTag::FEATURE_LETTERS, letters, ["value=O", "N none, O oldest"]),
            (b'T', 0, PartTag::FEATURE_VALUE, b"AAPL,MSFT", ["value=text", "feature_value=AAPL,MSFT"]),
        ];
        for (value_type, value, tag, part, wanted) in cases {
            let line = line(value_type, value, &[(tag, part)]);
            assert!(wanted.iter().all(|part| line.contains(part)), "{line}");
        }
    }
}
