//! The ClOrdIDs of the trading day, as 64-bit hashes.

use serde::{Deserialize, Serialize};
use std::collections::HashSet;

/// A hash table pauses its session while it grows, so there are many small ones.
const SHARDS: usize = 256;
/// Each shard has between one and two times this many, so at least the last two million ids are known.
const GENERATION_MAX: usize = 8192;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct UsedIds(Vec<[HashSet<u64>; 2]>);

impl UsedIds {
    pub fn insert(&mut self, id: u128) {
        self.0.resize_with(SHARDS, Default::default);
        let hash = hash(id);
        let [current, previous] = &mut self.0[hash as usize % SHARDS];
        if current.len() == GENERATION_MAX {
            std::mem::swap(current, previous);
            current.clear();
        }
        current.insert(hash);
    }

    pub fn contains(&self, id: u128) -> bool {
        let hash = hash(id);
        self.0.get(hash as usize % SHARDS).is_some_and(|shard| shard.iter().any(|set| set.contains(&hash)))
    }
}

/// The hashes are stored, so the function must not change. `mix` is the finaliser of SplitMix64.
fn hash(id: u128) -> u64 {
    let mix = |mut value: u64| {
        value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        value ^ (value >> 31)
    };
    mix(mix((id >> 64) as u64) ^ id as u64)
}
