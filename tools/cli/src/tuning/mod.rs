//! Derives a thread layout and the host's settings from its topology. `init --tuned` writes them, and `doctor` checks
//! them with the same functions, so the two cannot disagree (decision 0097).
//!
//! [`topology`] and [`nic`] read the host. [`layout`], [`settings`] and [`text`] are pure functions of what they read.

#[cfg(test)]
pub mod fixtures;
pub mod host;
pub mod layout;
pub mod nic;
pub mod settings;
pub mod text;
pub mod topology;
