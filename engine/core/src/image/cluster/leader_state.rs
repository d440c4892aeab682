//! The state that a leader leaves to its successor.

use crate::image::walk::Walk;
use crate::state::cluster::leader_state::LeaderState;

pub(crate) fn walk_leader_state(walk: &mut impl Walk, leader_state: &mut LeaderState) {
    let LeaderState { term, until, closes_at } = leader_state;
    walk.u64(&mut term.0);
    walk.u64(&mut until.0);
    walk.u64(&mut closes_at.0);
    if *leader_state == LeaderState::default() {
        walk.refuse("a handover is empty");
    }
}
