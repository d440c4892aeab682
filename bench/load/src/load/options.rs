//! The options of a load run, and their limits.

use super::error::LoadError;
use super::schedule::Profile;
use super::stream::{Market, Mix};
use crate::measure::thread::Idle;
use lockstep_client::SESSIONS_MAX;
use lockstep_net::DriverKind;
use lockstep_wire::soup::Login;
use serde::Serialize;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

/// Limits of the options.
pub const RATE_PER_S_MAX: u64 = 50_000_000;
pub const IN_FLIGHT_MAX: usize = 1 << 20;

/// When requests are sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Pace {
    /// Open loop: this rate over all sessions, spread by `LoadOptions::profile`.
    Rate { per_s: u64 },
    /// Closed loop: each session keeps this many requests in flight.
    Window { requests: usize },
}

/// The options of a load run.
#[derive(Clone, Debug)]
pub struct LoadOptions {
    /// The venue, or any node of its cluster.
    pub address: SocketAddr,
    /// Further nodes, which are tried after a failure.
    pub other_addresses: Vec<SocketAddr>,
    pub driver: DriverKind,
    /// Sessions that send; at least one.
    pub logins: Vec<Login>,
    /// Sessions that are logged in and only exchange heartbeats.
    pub idle_logins: Vec<Login>,
    /// Every session trades in all of these. At least one.
    pub markets: Vec<Market>,
    pub pace: Pace,
    pub profile: Profile,
    pub mix: Mix,
    pub seed: u64,
    pub warm_up: Duration,
    pub duration: Duration,
    /// Maximum number of requests in flight per session.
    pub in_flight_max: usize,
    /// Maximum number of resting orders per session.
    pub resting_max: usize,
    pub core: Option<usize>,
    pub idle: Idle,
    /// The venue's policy, for the report.
    pub policy: String,
    /// The venue's thread layout, for the report.
    pub server_layout: String,
    /// The venue's metrics file, to report its counters for the run.
    pub counters: Option<PathBuf>,
    /// The venue's process id. Its threads are sampled before and after the measurement.
    pub venue_pid: Option<u32>,
}

impl LoadOptions {
    /// The usual mix of requests, from a generator that parks because it shares the cores with the
    /// servers.
    ///
    /// # Panics
    /// If `addresses` is empty.
    pub fn parked(
        addresses: &[SocketAddr],
        logins: Vec<Login>,
        markets: Vec<Market>,
        pace: Pace,
        duration: Duration,
    ) -> Self {
        Self {
            address: addresses[0],
            other_addresses: addresses[1..].to_vec(),
            driver: DriverKind::Auto,
            logins,
            idle_logins: Vec::new(),
            markets,
            pace,
            profile: Profile::Even,
            mix: Mix::default(),
            seed: 1,
            warm_up: (duration / 5).min(Duration::from_millis(500)),
            duration,
            in_flight_max: 16_384,
            resting_max: 1_000,
            core: None,
            idle: Idle::Park,
            policy: String::new(),
            server_layout: String::new(),
            counters: None,
            venue_pid: None,
        }
    }

    pub(super) fn check(&self) -> Result<(), LoadError> {
        let (rate, window) = match self.pace {
            Pace::Rate { per_s } => (per_s, 1),
            Pace::Window { requests } => (1, requests),
        };
        let sessions = self.logins.len() + self.idle_logins.len();
        let in_flight = self.in_flight_max;
        let checks = [
            ("rate", rate, (1..=RATE_PER_S_MAX).contains(&rate), "1 to 50,000,000 per second"),
            ("window", window as u64, (1..=in_flight).contains(&window), "1 up to the in-flight limit"),
            ("in-flight limit", in_flight as u64, (1..=IN_FLIGHT_MAX).contains(&in_flight), "1 to 1,048,576"),
            ("number of sessions", sessions as u64, sessions <= SESSIONS_MAX, "at most 10,000"),
            ("number of sending sessions", self.logins.len() as u64, !self.logins.is_empty(), "at least 1"),
            ("number of markets", self.markets.len() as u64, !self.markets.is_empty(), "at least 1"),
        ];
        match checks.iter().find(|(_, _, is_legal, _)| !is_legal) {
            Some((what, given, _, legal)) => Err(LoadError::Option { what, given: *given, legal }),
            None => Ok(()),
        }
    }
}
