//! What an operator's commands can see and do in one process.

use crate::connected::Connected;
use crate::registry::Registry;
use crate::shared::Shared;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use std::{fmt, io, thread};

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A handle to a running translator. Its methods may block.
#[derive(Clone)]
pub struct Operator(pub(crate) Arc<Shared>);

impl fmt::Debug for Operator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Operator")
    }
}

impl Operator {
    pub fn connected(&self) -> Vec<Arc<Connected>> {
        self.0.connected.list()
    }

    /// Logs `user` out, and waits up to `timeout` for the end of the session. Returns whether it was logged on in this
    /// process.
    pub fn disconnect(&self, user: &str, timeout: Duration) -> io::Result<bool> {
        let Some(session) = self.connected().into_iter().rfind(|it| it.user == user) else {
            return Ok(false);
        };
        session.must_log_out.store(true, Ordering::Relaxed);
        let started = Instant::now();
        while Arc::strong_count(&session) > 1 {
            if started.elapsed() >= timeout {
                let text =
                    format!("the session of {user} has not ended within {timeout:?}; check the translator's log");
                return Err(io::Error::new(io::ErrorKind::TimedOut, text));
            }
            thread::sleep(POLL_INTERVAL);
        }
        Ok(true)
    }

    pub fn registry(&self) -> &Registry {
        &self.0.registry
    }

    /// This process's metrics, as OpenMetrics text.
    pub fn metrics(&self) -> String {
        self.0.metrics.text()
    }
}
