//! A session's connection through a gateway process, which outlives the links that carry it.

use lockstep_record::{GatewayLogin, ResumeRefusal};

/// The session's latest login, if it came through a gateway process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct GatewayConnection {
    pub login: GatewayLogin,
    /// Requests of every kind that were applied since the login, on all links.
    pub requests: u64,
    /// Why it can no longer be resumed. While this is `None`, a day is open, and the session is connected or awaits
    /// reconnection.
    pub ended: Option<ResumeRefusal>,
}

impl GatewayConnection {
    pub const fn new(login: GatewayLogin) -> Self {
        Self { login, requests: 0, ended: None }
    }
}
