//! Finds the point in a replayed stream from which the responses are to this connection's requests.
//!
//! A response to Account Query repeats only the query's channel, and the replay has such responses for every earlier
//! connection of the user, also of other programs. So a marker is four queries on random channels: an earlier marker
//! has the same ones with a probability of about 2^-32. The venue handles a connection's requests in order, and none
//! of an older connection after them.

use crate::request::encode_channel_query;
use lockstep_wire::ouch::{OptionTag, Outbound};
use std::hash::{BuildHasher, RandomState};

const QUERIES: usize = 4;

/// A number that differs between programs, and between their runs.
pub fn random_seed() -> u64 {
    RandomState::new().hash_one(())
}

/// The first requests of one connection.
#[derive(Clone, Copy, Debug)]
pub struct Marker {
    channels: [u8; QUERIES],
    sent: usize,
    /// The channels of the latest responses, oldest first.
    received: [u8; QUERIES],
}

impl Marker {
    /// `random` must differ for each connection.
    pub fn new(random: u64) -> Self {
        let channels = std::array::from_fn(|at| ((random >> (16 * at)) as u16 % 255) as u8 + 1);
        Self { channels, sent: 0, received: [0; QUERIES] }
    }

    /// Writes the next query, if one remains, and returns its length.
    pub fn next_query(&mut self, out: &mut [u8]) -> Option<usize> {
        let channel = *self.channels.get(self.sent)?;
        self.sent += 1;
        Some(encode_channel_query(channel, out))
    }

    /// Call it for each message of the stream.
    pub fn handle_response(&mut self, message: &Outbound<'_>) {
        let options = message.appendage();
        // The restatement of an earlier connection may end between two of the responses.
        let is_plain =
            matches!(message, Outbound::AccountQueryResponse(_)) && options.find(OptionTag::OPEN_ORDERS).is_none();
        if is_plain && !self.is_passed() {
            self.received.rotate_left(1);
            self.received[QUERIES - 1] = options.user_ref_idx();
        }
    }

    /// Whether all missed messages have arrived.
    pub fn is_passed(&self) -> bool {
        self.received == self.channels
    }
}
