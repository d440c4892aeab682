//! Measurement primitives: clocks, latency histograms, statistics and the machine's description.

pub mod clock;
pub mod hash;
pub mod hgrm;
pub mod hlog;
pub mod latency;
pub mod pauses;
pub mod segments;
pub mod setting;
pub mod stats;
pub mod system_calls;
pub mod thread;
