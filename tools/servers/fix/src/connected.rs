//! The sessions that are logged on in this process.

use crate::time::Now;
use lockstep_wire::soup::User;
use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, Weak};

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

    pub fn list(&self) -> Vec<Arc<Connected>> {
        self.0.lock().expect("a panic ends the process").iter().filter_map(Weak::upgrade).collect()
    }
}
