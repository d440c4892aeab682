//! Compares a ladder, including its cache slots and its trie, with an ordered set.

use super::*;
use alloc::collections::BTreeSet;
use proptest::prelude::*;

type Lane = (Best, Ladder);
const EMPTY: Lane = (Best::NONE, Ladder::EMPTY);

fn occupy(pool: &mut LevelPool, (best, ladder): &mut Lane, key: u32) {
    let id = pool.occupy(best, ladder, Key(key));
    *pool.level_mut(id) = Level { head: 0, tail: 0, quantity: 1 };
}

fn vacate(pool: &mut LevelPool, (best, ladder): &mut Lane, key: u32) {
    let id = pool.find_occupied(ladder, Key(key));
    *pool.level_mut(id) = EMPTY_LEVEL;
    pool.vacate(best, ladder, id);
}

/// Mostly keys that share many digits.
fn key() -> impl Strategy<Value = u32> {
    prop_oneof![
        0..200u32,
        // Several leaves per cache slot, so that they evict each other.
        0..1_500u32,
        (0..40u32).prop_map(|i| i * 1024),
        (0..40u32).prop_map(|i| i * 65_536 + 3),
        (0..=30u32).prop_map(|i| (1 << i) | 5),
        0..=TICK_MAX,
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    /// Compares the trie with an ordered set after every step: same keys, same best, same order. The pool never
    /// holds more leaves and nodes than levels.
    #[test]
    fn agrees_with_an_ordered_set(keys in proptest::collection::vec(key(), 1..300)) {
        let mut pool = LevelPool::new();
        pool.grow(300, &mut || ());
        let mut lane = EMPTY;
        let mut set = BTreeSet::new();
        for key in keys {
            if set.remove(&key) {
                vacate(&mut pool, &mut lane, key);
            } else {
                set.insert(key);
                occupy(&mut pool, &mut lane, key);
            }
            prop_assert_eq!(pool.check(&lane.0, &lane.1), Ok(set.len() as u32));
            prop_assert_eq!(pool.occupied() as usize, set.len());
            prop_assert_eq!(pool.worst_key(&lane.1), set.last().copied().map(Key));
            for probe in [key, key.saturating_sub(1), key.wrapping_add(1) & TICK_MAX, 0] {
                let id = pool.at_or_behind(&lane.1, Key(probe));
                let found = (id != NONE).then(|| pool.key(id).0);
                prop_assert_eq!(found, set.range(probe..).next().copied());
                prop_assert_eq!(pool.find_occupied(&lane.1, Key(probe)) != NONE, set.contains(&probe));
            }
        }
        let mut walked = Vec::new();
        let mut id = lane.0.level;
        while id != NONE {
            walked.push(pool.key(id).0);
            id = pool.behind(&lane.1, id);
        }
        prop_assert!(walked.iter().eq(set.iter()));
        for key in set {
            vacate(&mut pool, &mut lane, key);
        }
        prop_assert!(lane.1.root == NONE && lane.0.is_none());
        prop_assert!(lane.1.bases == [NONE; CACHE_SLOTS]);
        // Everything is back on the free lists.
        let free = |mut at: u32, next: &dyn Fn(u32) -> u32| {
            let mut count = 0;
            while at != NONE {
                count += 1;
                at = next(at);
            }
            count
        };
        prop_assert_eq!(free(pool.free_leaf, &|i| pool.leaves[i as usize].base), 300);
        prop_assert_eq!(free(pool.free_node, &|i| pool.nodes[i as usize].prefix), 300);
    }
}

#[test]
fn best_is_the_highest_bid_and_the_lowest_ask() {
    for (side, best) in [(Side::Buy, 9), (Side::Sell, 3)] {
        let mut pool = LevelPool::new();
        pool.grow(4, &mut || ());
        let mut lane = EMPTY;
        for tick in [7, 3, 9] {
            occupy(&mut pool, &mut lane, Key::of(side, tick).0);
        }
        assert_eq!(lane.0.key.tick(side), best);
    }
}

/// Regression: an isolated price 112 or more ticks better than the rest rearranged all leaves near
/// the best price, on every insertion and every removal.
#[test]
fn isolated_price_moves_no_other_leaf() {
    for ahead in (1..500).chain([1_000, 10_000, 99_999]) {
        let mut pool = LevelPool::new();
        pool.grow(201, &mut || ());
        let mut lane = EMPTY;
        for level in 0..200 {
            occupy(&mut pool, &mut lane, 100_000 + 16 * level);
        }
        let mut leaves = Vec::new();
        for _ in 0..3 {
            occupy(&mut pool, &mut lane, 100_000 - ahead);
            assert_eq!(lane.0.key, Key(100_000 - ahead));
            vacate(&mut pool, &mut lane, 100_000 - ahead);
            assert_eq!(lane.0.key, Key(100_000));
            leaves.push((lane.1.bases, lane.1.root, lane.1.trie_min_base, pool.free_node));
        }
        // The first insertion may evict one leaf from its cache slot.
        assert_eq!(leaves[1], leaves[0], "{ahead} ticks in front");
        assert_eq!(leaves[2], leaves[0], "{ahead} ticks in front");
    }
}
