//! Log replication: carries out in the log buffer, on disk and towards each peer what the Raft core decides.

pub mod catch_up;
pub mod hard_state;
pub mod log;
pub mod outbox;
pub mod pace;
pub mod window;
pub mod wire;
