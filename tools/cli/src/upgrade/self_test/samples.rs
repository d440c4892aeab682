//! Requests, and the records that an earlier release has made of them.
//!
//! A line of a file has a request and its record, in hexadecimal. The record's source is zeros. **The file of a release
//! never changes.** A new request or option needs a line in the file of its own release.

use lockstep_record::RECORD_HEADER_LENGTH;

const FILES: [&str; 2] =
    [include_str!("../../self_test/samples-0.3.0.txt"), include_str!("../../self_test/samples-0.4.0.txt")];
/// The bytes of a record's header with the session, the connection's epoch and the order entry agent.
const SOURCE: [std::ops::Range<usize>; 2] = [8..16, 18..20];

pub struct Sample {
    /// The payload of an Unsequenced Data packet.
    pub request: Vec<u8>,
    pub record: Vec<u8>,
}

/// The samples of all releases. The first two are a valid order and its cancel.
pub fn all() -> Vec<Sample> {
    let sample = |line: &str| {
        let (request, record) = line.split_once(' ').expect("two columns");
        let [request, record] = [request, record].map(|digits| hex::decode(digits).expect("hexadecimal digits"));
        Sample { request, record }
    };
    FILES.iter().flat_map(|file| file.lines()).map(sample).collect()
}

/// A record as a sample has it.
pub fn without_source(record: &[u8]) -> Vec<u8> {
    assert!(record.len() >= RECORD_HEADER_LENGTH);
    let mut record = record.to_vec();
    SOURCE.into_iter().for_each(|range| record[range].fill(0));
    record
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_wire::ouch::{Inbound, OPTIONS};
    use std::collections::BTreeSet;

    #[test]
    fn every_request_has_a_sample_with_every_option() {
        let mut found = BTreeSet::new();
        for Sample { request, .. } in all() {
            let message = Inbound::parse(&request).unwrap();
            found.extend(message.appendage().elements().map(|element| (request[0], element.tag, element.bytes.len())));
        }
        for (kind, ..) in Inbound::MESSAGES {
            for option in OPTIONS {
                let wanted = (*kind, option.tag, option.width.into());
                assert!(found.contains(&wanted), "no sample of request {} has {}", char::from(*kind), option.name);
            }
        }
    }
}
