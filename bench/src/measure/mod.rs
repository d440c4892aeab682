//! The tools of every measurement: clock, latency histograms, description of the machine, and report.

pub mod clock;
pub mod cost;
pub mod hash;
pub mod hgrm;
pub mod hlog;
pub mod latency;
pub mod setting;
pub mod stats;
pub mod thread;
pub mod thread_time;
pub mod ticks;
