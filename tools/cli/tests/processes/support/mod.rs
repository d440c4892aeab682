//! Helpers that several test files share. No file in this directory has tests.

pub mod admin;
pub mod bypass;
pub mod calendar;
pub mod capabilities;
pub mod cluster;
pub mod fix;
pub mod fixture;
pub mod gateway;
pub mod guides;
pub mod handover;
pub mod monitor;
pub mod mounts;
pub mod preset;
pub mod process;
pub mod raw;
pub mod restart;
pub mod snapshots;
pub mod systemd;
pub mod wait;
