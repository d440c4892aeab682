//! The load generator: sends requests to a venue, in an open or closed loop, and measures the latency of each.
//!
//! ```text
//! options     what to send, to which venue, at which pace
//! stream      the requests, determined by mix and seed
//! session     requests in flight and their responses
//! refusal     rejects and cancels, with their remedies
//! recorder    histograms, counts, send delay
//! schedule    when requests are due
//! entry       connecting and logging in
//! terms       the scale, tick size and limits of the instruments
//! run         the main loop: due times, sending, responses
//! idle        background sessions that only stay logged in
//! intervals   latency over time
//! server      the venue's counters
//! threads     context switches and page faults of the venue's threads
//! report      figures, their setting, and whether they are valid
//! baseline    a venue against the echo server, interleaved
//! sweep       the highest sustained rate
//! calibration tests against a server whose capacity, delay and stalls are known
//! ```
//! Latency runs from the time at which a request was *due*, so a stalled venue or generator cannot
//! hide its queue (no coordinated omission). The generator also measures its own send delay, and
//! marks a run invalid if that may have affected the figures.

pub mod baseline;
#[cfg(test)]
mod calibration;
mod entry;
pub mod error;
mod idle;
pub mod intervals;
pub mod options;
pub mod recorder;
mod recovery;
pub mod refusal;
pub mod report;
pub mod run;
pub mod schedule;
pub mod server;
pub mod session;
pub mod stream;
pub mod sweep;
pub mod terms;
pub mod threads;
