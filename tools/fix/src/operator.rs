//! What an operator's commands can see and do in one process.

use crate::registry::Registry;
use crate::server::Shared;
use crate::time::Now;
use lockstep_wire::soup::User;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};
use std::{fmt, io, thread};

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A session that is logged on. Its connection holds it until the user's state is saved.
#[derive(Debug)]
pub struct Connected {
    pub user: String,
    pub address: SocketAddr,
    /// ns since the Unix epoch.
    pub since_ns: u64,
    pub(crate) must_log_out: AtomicBool,
}

#[derive(Default)]
pub struct ConnectedSessions(Mutex<Vec<Weak<Connected>>>);

impl ConnectedSessions {
    /// The session is listed until the result is dropped.
    pub fn add(&self, user: User, address: SocketAddr) -> Arc<Connected> {
        let user = user.as_bytes().trim_ascii().escape_ascii().to_string();
        let session =
            Arc::new(Connected { user, address, since_ns: Now::read().unix_ns, must_log_out: AtomicBool::new(false) });
        let mut all = self.0.lock().expect("a panic ends the process");
        all.retain(|it| it.strong_count() > 0);
        all.push(Arc::downgrade(&session));
        session
    }
}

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
        self.0.connected.0.lock().expect("a panic ends the process").iter().filter_map(Weak::upgrade).collect()
    }

    /// Logs `user` out, and waits up to `timeout` for the end of the session. Returns whether it was logged on in this process.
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
