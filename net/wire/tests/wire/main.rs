//! Black-box tests of this crate, with one file per property.

mod document;
mod drop_copy;
mod events;
mod golden_inbound;
mod golden_outbound;
mod itch;
mod malformed;
mod mold;
mod records;
mod round_trip;
mod sessions;
mod splits;
mod violations;

use lockstep_record::{ConnectionEpoch, Gateway, RECORD_LENGTH_MAX, Record, SessionId, Source};
use lockstep_wire::ouch::Inbound;
use proptest::prelude::ProptestConfig;

/// Runs more cases than proptest's default, because they are cheap here. `PROPTEST_CASES` can raise
/// the number.
fn many_cases() -> ProptestConfig {
    let default = ProptestConfig::default();
    ProptestConfig { cases: default.cases.max(4096), ..default }
}

/// Bytes written by hand, field by field.
fn concat(fields: &[&[u8]]) -> Vec<u8> {
    fields.concat()
}

fn source() -> Source {
    Source { session: SessionId(3), epoch: ConnectionEpoch(9), gateway: Gateway(1) }
}

/// Memory for a record, aligned as in the journal.
#[repr(align(8))]
struct RecordBuffer([u8; RECORD_LENGTH_MAX]);

impl RecordBuffer {
    /// Writes the message as a record. The rest of the memory keeps its content.
    fn written(message: &Inbound<'_>) -> (Self, usize) {
        let mut buffer = Self([0xEE; RECORD_LENGTH_MAX]);
        let length = message.write_record(source(), &mut buffer.0);
        assert_eq!(length, message.record_length());
        assert!(buffer.0[length..].iter().all(|&byte| byte == 0xEE));
        (buffer, length)
    }

    fn record(&self, length: usize) -> Record<'_> {
        let (record, rest) = Record::parse(&self.0[..length]).expect("a record with valid framing");
        assert!(rest.is_empty());
        assert_eq!(record.header().source, source());
        record
    }
}
