//! Limits on what one client may cost: its logins, its rate of requests, and the matching work that it has queued.

mod api_keys;
pub(crate) mod logins;
pub(crate) mod rate_limit;
pub(crate) mod turns;
pub(crate) mod window;
