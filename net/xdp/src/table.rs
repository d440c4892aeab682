//! Finds the slot of a connection by the addresses in a frame.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hash, Hasher, RandomState};

use crate::frame::Tuple;

/// Slots by the addresses and ports in the peers' frames.
pub(crate) type SlotByTuple = HashMap<Tuple, u32, Secret>;

/// A random per-process seed, so that an attacker cannot choose ports whose hashes collide.
#[derive(Clone, Debug)]
pub(crate) struct Secret(u64);

/// Needs a few instructions, because every frame is looked up. The standard one takes as long as the rest of the
/// search.
#[derive(Debug)]
pub(crate) struct TupleHasher(u64);

impl Default for Secret {
    fn default() -> Self {
        Self(RandomState::new().build_hasher().finish())
    }
}

impl BuildHasher for Secret {
    type Hasher = TupleHasher;

    fn build_hasher(&self) -> TupleHasher {
        TupleHasher(self.0)
    }
}

impl Hasher for TupleHasher {
    fn write_u64(&mut self, word: u64) {
        /// Any odd number with about as many ones as zeros.
        const FACTOR: u128 = 0x9e37_79b9_7f4a_7c15;
        let product = u128::from(self.0 ^ word) * FACTOR;
        self.0 = product as u64 ^ (product >> 64) as u64;
    }

    fn write(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            self.write_u64(byte.into());
        }
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

impl Hash for Tuple {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let [a, b, c, d, e, f, g, h, ports @ ..] = self.0;
        state.write_u64(u64::from_ne_bytes([a, b, c, d, e, f, g, h]));
        state.write_u64(u32::from_ne_bytes(ports).into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A table uses the lowest bits for the bucket and the highest seven to compare, so both must differ among clients
    /// of one host.
    #[test]
    fn clients_of_one_host_are_spread_over_the_table() {
        const BUCKETS: usize = 1 << 10;
        for _ in 0..20 {
            let secret = Secret::default();
            let mut buckets = vec![0; BUCKETS];
            let mut marks = vec![0; 128];
            for port in 40_000..40_000 + BUCKETS as u16 {
                let [high, low] = port.to_be_bytes();
                let hash = secret.hash_one(Tuple([10, 0, 0, 2, 10, 0, 0, 1, high, low, 35, 40]));
                buckets[hash as usize % BUCKETS] += 1;
                marks[(hash >> 57) as usize] += 1;
            }
            // Random numbers would give 6 and 20.
            assert!(*buckets.iter().max().unwrap() <= 12, "{secret:?}");
            assert!(*marks.iter().max().unwrap() <= 40, "{secret:?}");
        }
    }
}
