//! The load generator: sends requests to a venue, in an open or closed loop, and measures the latency of each.
//!
//! ```text
//! stream    the requests of a session, from mix and seed alone
//! session   requests in flight and their answers
//! recorder  histograms, counts, lateness
//! schedule  when requests are due
//! entry     sessions on their way in
//! run       the loop: due times, sending, answers
//! idle      sessions beside that only stay logged in      neighbours  … that behave badly
//! intervals latency over time
//! server    the venue's counters beside      threads  what its threads cost the kernel
//! report    figures, their setting, and whether they are valid
//! baseline  a venue against the echo server, interleaved
//! isolation a session alone and with noisy neighbours, interleaved
//! sweep     one rate after another, up to the knee
//! ```
//! Latency runs from the time at which a request was *due*. So a stalled venue or a stalled generator cannot hide its
//! queue (no coordinated omission). The generator also measures how late it sends, and calls a run invalid if that may
//! have changed the figures.

pub mod baseline;
mod entry;
mod idle;
pub mod intervals;
pub mod isolation;
pub mod neighbours;
pub mod recorder;
pub mod report;
pub mod run;
pub mod schedule;
pub mod server;
pub mod session;
pub mod stream;
pub mod sweep;
pub mod threads;
