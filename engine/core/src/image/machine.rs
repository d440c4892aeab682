//! The values that belong to no subject: the log position, the digest, the last assigned numbers and the counters.

use super::walk::Walk;
use crate::state::digest::Digest;
use crate::state::machine::{Applied, Counters};

pub(crate) fn walk_applied(walk: &mut impl Walk, applied: &mut Applied, digest: &mut Digest) {
    let Applied { term, index, sequence, timestamp } = applied;
    walk.u64(&mut term.0);
    walk.u64(&mut index.0);
    walk.u64(&mut sequence.0);
    walk.u64(&mut timestamp.0);
    walk.u64(&mut digest.0);
}

pub(crate) fn walk_last_numbers(walk: &mut impl Walk, last_reference: &mut u64, last_match: &mut u64) {
    walk.u64(last_reference);
    walk.u64(last_match);
}

pub(crate) fn walk_counters(walk: &mut impl Walk, counters: &mut Counters) {
    let Counters { stale, refused, silent } = counters;
    walk.u64(stale);
    walk.u64(refused);
    walk.u64(silent);
}
