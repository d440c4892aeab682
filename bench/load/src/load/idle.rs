//! Sessions that only stay logged in while others are measured.
//!
//! They have their own driver. It is only polled while no measured request is in flight or due
//! soon, so that its work is not attributed to the venue.

use super::entry;
use super::error::LoadError;
use super::options::LoadOptions;
use super::recorder::Recorder;
use crate::measure::clock::Clock;
use lockstep_client::Client;
use lockstep_net::{AnyDriver, Limits};

/// Poll interval.
const POLL_INTERVAL_NS: u64 = 250_000;
/// The sessions are not polled if a measured request is due within this time.
const QUIET_NS: u64 = 25_000;
/// After this delay they are polled anyway, so that they stay logged in under a load without gaps.
const OVERDUE_NS: u64 = 10_000_000;
/// Event budget per poll, which keeps it short. The events are the venue's heartbeats.
const EVENTS_PER_POLL_MAX: u32 = 8;

pub(super) struct IdleSessions {
    client: Client<AnyDriver>,
    recorder: Recorder,
    due_ns: u64,
}

impl IdleSessions {
    /// Logs the sessions in.
    pub(super) fn enter(options: &LoadOptions) -> Result<Self, LoadError> {
        let logins = &options.idle_logins;
        let limits = Limits {
            connections_max: logins.len().max(1) as u32,
            events_per_poll_max: EVENTS_PER_POLL_MAX,
            ..Limits::default()
        };
        let driver = AnyDriver::new(options.driver, &limits)?;
        let mut client = Client::new(driver, Clock::start());
        let mut recorder = Recorder::new(logins.len(), 1, 0);
        entry::enter(&mut client, &mut recorder, logins, options)?;
        Ok(Self { client, recorder, due_ns: 0 })
    }

    /// Called in every cycle of the measuring loop, with the number of measured requests in flight
    /// and the time until the next one is due.
    #[inline]
    pub(super) fn poll(
        &mut self,
        options: &LoadOptions,
        now_ns: u64,
        outstanding: usize,
        ahead_ns: u64,
    ) -> Result<(), LoadError> {
        let is_quiet = outstanding == 0 && ahead_ns >= QUIET_NS;
        if now_ns < self.due_ns || !(is_quiet || now_ns >= self.due_ns + OVERDUE_NS) {
            return Ok(());
        }
        self.due_ns = now_ns + POLL_INTERVAL_NS;
        self.client.flush();
        self.client.poll(&mut self.recorder);
        match self.recorder.ended() {
            Some((session, why)) => {
                let user = entry::user_name(&options.idle_logins[session]);
                Err(LoadError::Ended { session, user, why })
            }
            None => Ok(()),
        }
    }

    pub(super) fn leave(mut self) {
        self.client.log_out_all(&mut self.recorder);
    }
}
