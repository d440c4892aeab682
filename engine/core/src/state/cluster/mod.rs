//! What the log records about the cluster itself: members, the leader's state, recent admin commands, and the
//! suspension after possible data loss.

pub(crate) mod admin_commands;
pub(crate) mod leader_state;
pub(crate) mod member;
pub(crate) mod suspension;
