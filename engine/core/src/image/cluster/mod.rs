//! The cluster's members, the leader's state, the recent admin commands, a suspension and the timeline's term in the
//! image.

mod admin_commands;
pub(crate) mod leader_state;
mod member;
mod suspension;
mod timeline;
