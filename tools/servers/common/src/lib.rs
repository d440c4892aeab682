//! What the JSON feed, the FIX translator and the monitor share. It uses an async runtime, so a node's threads use only
//! [`state_file`].
#![forbid(unsafe_code)]

pub mod admission;
pub mod clock;
pub mod cpu_budget;
pub mod http;
pub mod listener;
pub mod state_file;
pub mod throttle;
pub mod tls;
pub mod translator;
