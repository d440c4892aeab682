//! A hash table that finds a live order by its owner and number.
//!
//! It stores only the slots of orders; the key is in the order itself. Neither its layout nor its hash can influence an
//! outcome.
//!
//! # How it works
//! The table uses linear hashing: as the number of live orders grows, one bucket at a time is
//! split. A small book therefore keeps its index in the CPU cache, and no insertion waits for a
//! full rehash. Sixteen consecutive numbers of one owner use adjacent buckets, because clients
//! number their orders sequentially. The rest of the hash is keyed, so that a client cannot choose
//! colliding numbers.

use crate::table::{NONE, Progress, grow_in_steps};
use alloc::vec::Vec;
use core::hint::select_unpredictable;
use lockstep_prefetch::{prefetch, prefetch_if_present};

/// How many consecutive numbers have adjacent buckets. These buckets fill one cache line.
const GROUP: u32 = 16;
/// Buckets for each live order.
const BUCKETS_PER_ORDER: usize = 2;
/// Buckets that are always in use.
const BUCKETS_MIN: usize = 1024;
const _: () = assert!(BUCKETS_MIN.is_power_of_two());

#[derive(Debug)]
pub(crate) struct OrderIndex {
    /// First order of each bucket, or `NONE`.
    heads: Vec<u32>,
    /// The next order in the same bucket, or `NONE`, by slot.
    next: Vec<u32>,
    /// Buckets in use.
    used: usize,
    /// A power of two minus one, at least `used - 1` and below `2 × used`.
    mask: usize,
    live: usize,
    seed: u64,
}

/// The bucket of a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Bucket(u32);

impl Bucket {
    pub const FIRST: Self = Self(0);
}

/// Mixes every bit of the key into the low bits of the result, which select the bucket.
#[inline(always)]
fn mix(key: u64) -> u64 {
    let product = u128::from(key ^ 0x9E37_79B9_7F4A_7C15) * 0xA076_1D64_78BD_642F;
    (product >> 64) as u64 ^ product as u64
}

impl OrderIndex {
    pub fn new() -> Self {
        let mut index =
            Self { heads: Vec::new(), next: Vec::new(), used: BUCKETS_MIN, mask: BUCKETS_MIN - 1, live: 0, seed: 0 };
        index.grow(0, 0, &mut || ());
        index
    }

    /// Bytes of table per order of capacity.
    pub const fn bytes_per_order() -> usize {
        (BUCKETS_PER_ORDER + 1) * size_of::<u32>()
    }

    /// Grows the capacity to `orders_max` keys. No key changes its bucket, so only an empty table adopts `seed`.
    pub fn grow(&mut self, orders_max: u32, seed: u64, progress: Progress<'_>) {
        let buckets = (orders_max as usize * BUCKETS_PER_ORDER).max(BUCKETS_MIN);
        grow_in_steps(&mut self.heads, buckets, NONE, progress);
        grow_in_steps(&mut self.next, orders_max as usize, NONE, progress);
        if self.live == 0 {
            self.seed = seed;
        }
    }

    #[inline(always)]
    fn bucket(&self, owner: u32, number: u32) -> Bucket {
        let group = u64::from(owner) << 32 | u64::from(number / GROUP);
        // The hash also permutes the buckets within a line: numbers in steps of 16 use all of them.
        let hash = mix(group ^ self.seed) ^ u64::from(number % GROUP);
        let bucket = hash as usize & self.mask;
        // If the bucket has not been split off yet, its orders are still in the lower bucket.
        let bucket = select_unpredictable(bucket < self.used, bucket, bucket & (self.mask >> 1));
        Bucket(bucket as u32)
    }

    /// Loads the bucket of a key, to bring it into the cache.
    #[inline(always)]
    pub fn touch_bucket(&self, owner: u32, number: u32) -> u32 {
        self.at(self.bucket(owner, number))
    }

    /// Prefetches the line of a key's bucket; see [`crate::book::prefetcher`].
    #[inline(always)]
    pub fn warm(&self, owner: u32, number: u32) -> Bucket {
        let bucket = self.bucket(owner, number);
        prefetch_if_present(&self.heads, bucket.0 as usize);
        bucket
    }

    /// Prefetches an order's link, which its removal reads.
    #[inline(always)]
    pub fn warm_next(&self, order: u32) {
        prefetch(&self.next, order as usize);
    }

    /// The first order of a bucket, whatever its key is, or `NONE`.
    #[inline(always)]
    pub fn at(&self, bucket: Bucket) -> u32 {
        self.heads.get(bucket.0 as usize).copied().unwrap_or(NONE)
    }

    /// Finds the order with this key, or `NONE`, and its bucket. `has_key` returns whether an order of the table has
    /// the key.
    #[inline(always)]
    pub fn find(&self, owner: u32, number: u32, has_key: impl Fn(u32) -> bool) -> (u32, Bucket) {
        let bucket = self.bucket(owner, number);
        let mut order = self.heads[bucket.0 as usize];
        while order != NONE && !has_key(order) {
            order = self.next[order as usize];
        }
        (order, bucket)
    }

    /// Adds a key that is not in the table. `key_of` returns the (owner, number) of any order in
    /// the table, including this one. The caller keeps the number of keys within the capacity.
    #[inline(always)]
    pub fn insert(&mut self, owner: u32, number: u32, order: u32, key_of: impl Fn(u32) -> (u32, u32)) {
        self.link(self.bucket(owner, number), order);
        self.live += 1;
        if self.live * BUCKETS_PER_ORDER > self.used {
            self.widen(key_of);
        }
    }

    #[inline(always)]
    fn link(&mut self, bucket: Bucket, order: u32) {
        let head = &mut self.heads[bucket.0 as usize];
        self.next[order as usize] = *head;
        *head = order;
    }

    /// Splits buckets until there are enough for the live orders.
    #[inline(never)]
    fn widen(&mut self, key_of: impl Fn(u32) -> (u32, u32)) {
        let wanted = (self.live * BUCKETS_PER_ORDER).min(self.heads.len());
        while self.used < wanted {
            if self.used > self.mask {
                self.mask = 2 * self.mask + 1;
            }
            let split = self.used & (self.mask >> 1);
            self.used += 1;
            let mut order = core::mem::replace(&mut self.heads[split], NONE);
            while order != NONE {
                let next = self.next[order as usize];
                let (owner, number) = key_of(order);
                self.link(self.bucket(owner, number), order);
                order = next;
            }
        }
    }

    /// Removes a key that is in the table for `order`.
    #[inline(always)]
    pub fn remove(&mut self, owner: u32, number: u32, order: u32) {
        self.remove_at(self.bucket(owner, number), order);
    }

    /// Removes an order from the bucket where `find` has just found it.
    #[inline(always)]
    pub fn remove_at(&mut self, bucket: Bucket, order: u32) {
        let next = self.next[order as usize];
        self.live -= 1;
        let head = &mut self.heads[bucket.0 as usize];
        if *head == order {
            *head = next;
            return;
        }
        let mut before = *head;
        while self.next[before as usize] != order {
            before = self.next[before as usize];
        }
        self.next[before as usize] = next;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeMap;
    use proptest::prelude::*;

    /// Mostly keys that share groups.
    fn key() -> impl Strategy<Value = (u32, u32)> {
        (1..4u32, prop_oneof![1..700u32, (1..300u32).prop_map(|i| i * 1024), 1..=u32::MAX])
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 60, failure_persistence: None, ..ProptestConfig::default() })]

        /// Compares the table with an ordered map while it fills, empties and doubles its capacity.
        /// Exactly the inserted keys are found.
        #[test]
        fn agrees_with_a_map(steps in proptest::collection::vec(key(), 1..3_000), grows_at in 0..3_000usize) {
            const KEYS: u32 = 1_000;
            let mut index = OrderIndex::new();
            index.grow(KEYS, 5, &mut || ());
            let mut keys = [(0, 0); 2 * KEYS as usize];
            let mut free: Vec<u32> = (0..KEYS).collect();
            let mut map = BTreeMap::new();
            for (step, (owner, number)) in steps.into_iter().enumerate() {
                if step == grows_at {
                    index.grow(2 * KEYS, 6, &mut || ());
                    free.extend(KEYS..2 * KEYS);
                }
                let has_key = |order: u32| keys[order as usize] == (owner, number);
                let (found, bucket) = index.find(owner, number, has_key);
                prop_assert_eq!((found != NONE).then_some(found), map.get(&(owner, number)).copied());
                if found != NONE {
                    map.remove(&(owner, number));
                    if number.is_multiple_of(2) {
                        index.remove(owner, number, found);
                    } else {
                        index.remove_at(bucket, found);
                    }
                    free.push(found);
                } else if let Some(order) = free.pop() {
                    keys[order as usize] = (owner, number);
                    index.insert(owner, number, order, |order| keys[order as usize]);
                    map.insert((owner, number), order);
                }
            }
            for (&(owner, number), &order) in &map {
                let has_key = |order: u32| keys[order as usize] == (owner, number);
                prop_assert_eq!(index.find(owner, number, has_key).0, order);
            }
            for ((owner, number), order) in map {
                index.remove(owner, number, order);
            }
            prop_assert!(index.heads.iter().all(|&order| order == NONE));
        }
    }

    /// Chains stay short however a client spaces its numbers, in a full table and in a nearly empty
    /// one.
    #[test]
    fn dense_and_sparse_numbers_have_short_chains() {
        for step in [1u32, 2, 8, 16, 64, 100, 256, 1000, 1024, 4096, 65_536, 65_537] {
            for orders_max in [50_000, 1_000_000] {
                let number = |order: u32| (order + 1).wrapping_mul(step);
                let mut index = OrderIndex::new();
                index.grow(orders_max, 99, &mut || ());
                for order in 0..50_000u32 {
                    index.insert(1, number(order), order, |order| (1, number(order)));
                }
                let compared = core::cell::Cell::new(0);
                for order in 0..50_000u32 {
                    let has_key = |other: u32| {
                        compared.set(compared.get() + 1);
                        other == order
                    };
                    assert_eq!(index.find(1, number(order), has_key).0, order);
                }
                let probes = compared.get();
                assert!(probes < 70_000, "step {step}: {probes} probes for 50,000 keys");
            }
        }
    }

    /// Regression: in a venue with a large capacity, the index of a small book was spread over the
    /// whole table, so nearly every order missed the cache.
    #[test]
    fn few_orders_use_few_buckets() {
        let mut index = OrderIndex::new();
        index.grow(1_000_000, 7, &mut || ());
        for number in 1..1_000_000u32 {
            let order = number % 1_000;
            if number > 1_000 {
                index.remove(1, number - 1_000, order);
            }
            index.insert(1, number, order, |order| {
                let newest = number - number % 1_000 + order;
                (1, if newest > number { newest - 1_000 } else { newest })
            });
        }
        assert!(index.used <= 2 * BUCKETS_MIN, "{} buckets", index.used);
    }
}
