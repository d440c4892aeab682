//! The cluster's members, the leader's state, the recent admin commands and a suspension in the image.

mod admin_commands;
pub(crate) mod leader_state;
mod member;
mod suspension;
