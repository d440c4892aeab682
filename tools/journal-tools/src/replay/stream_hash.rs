//! Counts and hashes the outbound streams that a replay generates, to check what a client was sent.
//!
//! The hash covers the packets as they were sent. A stream file also has a checksum after each packet.

use lockstep_record::event::{Control, Delivery, Event, EventSink};
use lockstep_wire::ouch::{SEQUENCED_LENGTH_MAX, encode_sequenced};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

/// One session's stream of the trading day.
#[derive(Clone, Default, Debug)]
pub struct StreamOfDay {
    /// Number of the day's first message.
    pub first_number: u64,
    /// Number of the last message.
    pub last_number: u64,
    pub bytes: u64,
    hash: Sha256,
}

impl StreamOfDay {
    pub fn sha256(&self) -> [u8; 32] {
        self.hash.clone().finalize().into()
    }
}

/// Hashes the messages that the state machine reports.
#[derive(Default, Debug)]
pub struct StreamHashes {
    pub sessions: BTreeMap<u32, StreamOfDay>,
    pub session_name: Option<[u8; 10]>,
    /// Whether the replay began within the day, so that its first messages are missing.
    pub is_partial: bool,
}

impl EventSink for StreamHashes {
    fn deliver(&mut self, to: &Delivery, event: Event<'_>) {
        let mut packet = [0; SEQUENCED_LENGTH_MAX];
        let length = encode_sequenced(to, &event, &mut packet);
        let stream = self.sessions.entry(to.session.0).or_default();
        if stream.bytes == 0 {
            stream.first_number = to.number.0;
        }
        stream.last_number = to.number.0;
        stream.bytes += length as u64;
        stream.hash.update(&packet[..length]);
    }

    fn control(&mut self, control: &Control) {
        if let Control::DayOpened { session_name, .. } | Control::DayRolled { session_name, .. } = control {
            self.is_partial = false;
            self.sessions.clear();
            self.session_name = Some(*session_name);
        }
    }
}
