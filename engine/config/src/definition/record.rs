//! Builds the records that operators, the configuration and the calendar propose. Each carries its proposer's identity.

use lockstep_core::Feature;
use lockstep_record::{
    Body, Idempotency, PartTag, Parts, Policy, RECORD_HEADER_LENGTH, RECORD_LENGTH_MAX, RecordWriter, Source,
    write_part,
};

/// Encodes an operator's command with the operator's identity.
pub fn record<B: Body>(body: &B, parts: &[(PartTag, Vec<u8>)], operator: &str) -> Vec<u8> {
    let mut out = vec![0; RECORD_LENGTH_MAX];
    let mut writer = RecordWriter::new(&mut out, Source::default(), body);
    for (tag, value) in parts {
        let policy = match *tag {
            // A day must begin even if the feature of this part is not active.
            PartTag::CLOCK_CHANGE => Policy::Ignore,
            tag if Feature::of_part(tag).is_some() => Policy::Reject,
            _ => Policy::Halt,
        };
        writer.part(*tag, policy, value);
    }
    writer.part(PartTag::OPERATOR, Policy::Ignore, operator.as_bytes());
    let length = writer.finish();
    out[..length].to_vec()
}

/// Copies a record as a staged one, which takes effect only with the next `CommitDefinition`.
pub fn staged(record: &[u8], position: u32) -> Vec<u8> {
    let mut part = [0; 16];
    write_part(&mut part, PartTag::STAGED, Policy::Halt, &position.to_le_bytes());
    let mut out = [record, &part].concat();
    let length = out.len() as u32;
    out[0..4].copy_from_slice(&length.to_le_bytes());
    out
}

/// Copies a record with `identity` as its operator, and adds a request number that identifies its result.
///
/// Panics if `record` is not a record, or if it becomes too long.
pub fn signed(record: &[u8], identity: &str, request: u64) -> Vec<u8> {
    let body_end = RECORD_HEADER_LENGTH + usize::from(u16::from_le_bytes([record[20], record[21]]));
    let mut out = vec![0; RECORD_LENGTH_MAX];
    out[..body_end].copy_from_slice(&record[..body_end]);
    let mut length = body_end;
    let parts = Parts::parse(&record[body_end..]).unwrap_or(Parts::NONE);
    for part in parts.filter(|part| part.tag != PartTag::OPERATOR) {
        length += write_part(&mut out[length..], part.tag, part.policy, part.value);
    }
    let tail = &mut out[length..];
    length += write_part(tail, PartTag::OPERATOR, Policy::Ignore, identity.as_bytes());
    let request = request.to_le_bytes();
    let tail = &mut out[length..];
    length += write_part(tail, PartTag::OPERATOR_REQUEST, Policy::Ignore, &request);
    out[0..4].copy_from_slice(&(length as u32).to_le_bytes());
    out[..length].to_vec()
}

/// Appends an idempotency key to a record.
pub fn add_key(record: &mut Vec<u8>, key: Idempotency) {
    let mut part = [0; 32];
    let length = write_part(&mut part, PartTag::IDEMPOTENCY_KEY, Policy::Ignore, &key.encode());
    record.extend_from_slice(&part[..length]);
    let length = record.len();
    assert!(length <= RECORD_LENGTH_MAX, "no space for an idempotency key");
    record[..4].copy_from_slice(&(length as u32).to_le_bytes());
}

/// Copies a record for display, with the value of a password hash removed.
///
/// Panics if `record` is not a record.
pub fn redacted(record: &[u8]) -> Vec<u8> {
    let body_end = RECORD_HEADER_LENGTH + usize::from(u16::from_le_bytes([record[20], record[21]]));
    let mut out = vec![0; record.len()];
    out[..body_end].copy_from_slice(&record[..body_end]);
    let mut length = body_end;
    for part in Parts::parse(&record[body_end..]).unwrap_or(Parts::NONE) {
        let is_secret = part.tag == PartTag::PASSWORD_HASH;
        let value = if is_secret { &[] } else { part.value };
        length += write_part(&mut out[length..], part.tag, part.policy, value);
    }
    out[0..4].copy_from_slice(&(length as u32).to_le_bytes());
    out.truncate(length);
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_record::Record;
    use lockstep_record::command::DayClose;

    /// The identity is replaced, the other parts are kept, and the result is a valid record.
    #[test]
    fn signing_keeps_body_and_parts() {
        let firm = 9u32.to_le_bytes().to_vec();
        let parts = [(PartTag::PERMITTED_FIRM, firm)];
        let plain = record(&DayClose { _reserved: 0 }, &parts, "configuration");
        let bytes = signed(&plain, "uid 7", 41);
        let (mut ring, mut out) = lockstep_runtime::ring::create(4096, 1).unwrap();
        assert!(ring.push(0, &bytes));
        let frame = out[0].peek().unwrap();
        let (parsed, rest) = Record::parse(frame.payload).unwrap();
        assert!(rest.is_empty());
        assert!(parsed.body::<DayClose>().is_some());
        let found: Vec<_> = parsed.parts().map(|p| (p.tag, p.value.to_vec())).collect();
        assert_eq!(
            found,
            [
                (PartTag::PERMITTED_FIRM, 9u32.to_le_bytes().to_vec()),
                (PartTag::OPERATOR, b"uid 7".to_vec()),
                (PartTag::OPERATOR_REQUEST, 41u64.to_le_bytes().to_vec()),
            ]
        );
    }

    #[test]
    fn redaction_removes_only_the_hash() {
        let firm = (PartTag::PERMITTED_FIRM, 9u32.to_le_bytes().to_vec());
        let with = |hash: &[u8]| {
            let parts = [(PartTag::PASSWORD_HASH, hash.to_vec()), firm.clone()];
            record(&DayClose { _reserved: 0 }, &parts, "alice")
        };
        assert_eq!(redacted(&with(b"$argon2id$secret")), with(b""));
    }

    #[test]
    fn record_parses_and_names_its_operator() {
        let bytes = record(&DayClose { _reserved: 0 }, &[], "alice");
        // The parser needs memory aligned to 8 bytes, which a ring provides.
        let (mut ring, mut out) = lockstep_runtime::ring::create(4096, 1).unwrap();
        assert!(ring.push(0, &bytes));
        let frame = out[0].peek().unwrap();
        let (parsed, rest) = Record::parse(frame.payload).unwrap();
        assert!(rest.is_empty());
        let operator = parsed.parts().find(PartTag::OPERATOR).unwrap();
        assert_eq!(operator.value, b"alice");
    }
}
