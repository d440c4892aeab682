//! The properties of a link between two hosts, and random numbers that follow from a seed.

use std::time::Duration;

use lockstep_random::Random;

/// The link from one host to another, in one direction. The default is fast and has no faults.
///
/// Probabilities are per million and apply to each write; 0 means never.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub struct Link {
    /// Minimum one-way latency.
    pub delay: Duration,
    /// Highest random time that is added for each segment.
    pub jitter: Duration,
    /// Highest rate of one connection; 0 = no limit.
    pub bytes_per_second: u64,
    /// All connections that leave a host on such links wait in one queue, and so share that rate.
    pub is_shared: bool,
    /// Bytes travel in segments of random length from 1 to this number. With 1, each byte is its own segment. With
    /// `u32::MAX`, a write is never split.
    pub segment_bytes_max: u32,
    /// Highest number of bytes of one connection that were written and not yet read, in the buffers
    /// of both ends and in flight. If the peer does not read, this blocks the writer.
    pub buffer_bytes: u32,
    /// Probability that the connection is reset at both ends.
    pub resets_per_million: u32,
    /// Probability that the connection is black-holed permanently, without an error at either end.
    pub black_holes_per_million: u32,
    /// Probability that a connection is refused although a listener exists.
    pub refusals_per_million: u32,
    /// Probability that a datagram is lost.
    pub datagram_losses_per_million: u32,
    /// Probability that a datagram arrives twice.
    pub datagram_duplicates_per_million: u32,
    /// Probability that a datagram is delayed by up to 2 ms more, so that later ones overtake it. `jitter` reorders
    /// datagrams too.
    pub datagram_delays_per_million: u32,
}

impl Default for Link {
    fn default() -> Self {
        Self {
            delay: Duration::from_micros(10),
            jitter: Duration::ZERO,
            bytes_per_second: 0,
            is_shared: false,
            segment_bytes_max: u32::MAX,
            buffer_bytes: 256 * 1024,
            resets_per_million: 0,
            black_holes_per_million: 0,
            refusals_per_million: 0,
            datagram_losses_per_million: 0,
            datagram_duplicates_per_million: 0,
            datagram_delays_per_million: 0,
        }
    }
}

impl Link {
    /// Latency of one segment.
    pub(super) fn latency(&self, random: &mut Random) -> Duration {
        let jitter_ns = u64::try_from(self.jitter.as_nanos()).unwrap_or(u64::MAX);
        if jitter_ns == 0 {
            return self.delay;
        }
        self.delay + Duration::from_nanos(random.below(jitter_ns.saturating_add(1)))
    }

    /// How long this number of bytes occupies a connection's wire.
    pub(super) fn transmission(&self, bytes: usize) -> Duration {
        match self.bytes_per_second {
            0 => Duration::ZERO,
            rate => {
                let ns = bytes as u128 * 1_000_000_000 / u128::from(rate);
                Duration::from_nanos(u64::try_from(ns).unwrap_or(u64::MAX))
            }
        }
    }

    /// Length of the next segment of a write of `bytes`, at least 1.
    pub(super) fn segment(&self, bytes: usize, random: &mut Random) -> usize {
        match self.segment_bytes_max {
            u32::MAX => bytes,
            max => bytes.min(1 + random.below(u64::from(max.max(1))) as usize),
        }
    }
}

/// Whether a fault happens. It draws a number only if the fault is possible, so that a fault which is switched off
/// changes no other random number.
pub(super) fn happens(random: &mut Random, per_million: u32) -> bool {
    per_million > 0 && random.below(1_000_000) < u64::from(per_million)
}
