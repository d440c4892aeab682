//! Measures the round trip to each peer with pings, which every release answers.
//!
//! A ping waits in the same buffers as the log. So its round trip includes congestion, as that of a commit does.

use super::Peers;
use lockstep_raft::NodeId;

/// The round trip is the shortest of this many samples, so that one pause of a thread does not count.
const SAMPLES: usize = 4;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RoundTrip {
    /// The newest first. They outlive a connection, because a key rotation replaces that.
    samples_ns: [Option<u64>; SAMPLES],
    /// See [`Peers::sent_after_ns`].
    pub sent_after_ns: u64,
}

impl RoundTrip {
    pub fn handle_pong(&mut self, pinged_ns: u64, now_ns: u64) {
        // Only a faulty peer answers a ping that was not sent yet.
        let Some(sample_ns) = now_ns.checked_sub(pinged_ns) else { return };
        self.samples_ns.rotate_right(1);
        self.samples_ns[0] = Some(sample_ns);
        self.sent_after_ns = self.sent_after_ns.max(pinged_ns);
    }

    fn ns(&self) -> Option<u64> {
        self.samples_ns.into_iter().flatten().min()
    }
}

impl Peers {
    /// The round trip to each connected peer that has answered a ping, in ns.
    pub fn round_trips(&self) -> impl Iterator<Item = (NodeId, u64)> {
        self.peers.iter().filter(|peer| peer.is_up).filter_map(|peer| Some((peer.node, peer.round_trip.ns()?)))
    }

    pub fn round_trip_ns(&self, node: NodeId) -> Option<u64> {
        self.round_trips().find(|(other, _)| *other == node).map(|(_, ns)| ns)
    }

    /// The monotonic time after which `node` has sent whatever arrives from it now: that of the last ping that it has
    /// answered, or of the handshake. This bounds the age of a report without relying on the peer's clock.
    pub fn sent_after_ns(&self, node: NodeId) -> u64 {
        self.index_of(node).map_or(0, |at| self.peers[at].round_trip.sent_after_ns)
    }
}
