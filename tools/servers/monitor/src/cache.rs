//! The caches between the node and the clients. They make the node's work independent of the number of clients.

use crate::api::Section;
use lockstep_admin_api::protocol::Problem;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// Data that was not refreshed for this long is stale. Every source is read at least every two seconds, plus its pause.
const AGE_MAX: Duration = Duration::from_secs(5);

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("a panic ends the process")
}

/// The host's clock, in ms since the Unix epoch.
pub(crate) fn unix_ms() -> u64 {
    lockstep_web::Now::read().unix_ns / 1_000_000
}

/// The last success and the last error of a source that a thread polls.
pub(crate) struct Polled<T> {
    /// The data is `None` if the node has no such data.
    success: Option<(Instant, Option<T>)>,
    error: Option<String>,
    /// How long an expensive source is left alone after a reading.
    pub pause: Duration,
}

impl<T> Default for Polled<T> {
    fn default() -> Self {
        Self { success: None, error: None, pause: Duration::ZERO }
    }
}

impl<T: Clone> Polled<T> {
    /// Records the node's response. After a problem, the earlier data remains, and is stale.
    pub fn set(&mut self, response: Result<Option<T>, Problem>) {
        match response {
            Ok(data) => {
                self.success = Some((Instant::now(), data));
                self.error = None;
            }
            Err(problem) => self.error = Some(problem.message),
        }
    }

    /// Records why there is no response. The earlier data remains, and is stale.
    pub fn fail(&mut self, error: &impl std::error::Error) {
        self.error = Some(error.to_string());
    }

    pub fn data(&self) -> Option<&T> {
        self.success.as_ref()?.1.as_ref()
    }

    pub fn age(&self) -> Option<Duration> {
        self.success.as_ref().map(|(at, _)| at.elapsed())
    }

    pub fn section(&self) -> Section<T> {
        let age = self.age();
        Section {
            data: self.data().cloned(),
            age_ms: age.map(|age| age.as_millis() as u64),
            stale: self.error.is_some() || age.is_none_or(|age| age > AGE_MAX + self.pause),
            error: self.error.clone(),
        }
    }
}

/// A value that is built on demand, and then reused for a short time.
pub(crate) struct Recent<T> {
    lifetime: Duration,
    built: Mutex<Option<(Instant, T)>>,
}

impl<T: Clone> Recent<T> {
    pub fn new(lifetime: Duration) -> Self {
        Self { lifetime, built: Mutex::new(None) }
    }

    pub fn get(&self, build: impl FnOnce() -> T) -> T {
        let mut built = lock(&self.built);
        built.take_if(|(at, _)| at.elapsed() >= self.lifetime);
        let build = || {
            let value = build();
            // The lifetime begins after the build, so a slow build is shared too.
            (Instant::now(), value)
        };
        built.get_or_insert_with(build).1.clone()
    }
}
