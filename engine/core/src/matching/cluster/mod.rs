//! What the log records about the cluster itself: members, changes of leader, timelines, suspensions, the partition
//! number and skipped records.
//!
//! The code here enters no order and makes no trade. A new timeline restarts the sessions' streams. A timeline or a
//! partition number can raise the next order reference and match number.

mod leader_state;
mod member;
mod partition;
mod skip;
mod suspension;
mod timeline;
