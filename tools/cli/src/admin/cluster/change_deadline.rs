//! How often and for how long a command polls a change of the cluster.

use crate::admin::ClientOptions;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use std::time::{Duration, Instant};

/// Interval between polls of a change in progress.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a change may take to be committed, unless `--timeout` is longer.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);

/// The deadline of a change that needs only a commit, and no operator.
pub(crate) struct ChangeDeadline {
    begun: Instant,
    timeout: Duration,
}

impl ChangeDeadline {
    pub fn new(options: &ClientOptions) -> Self {
        Self { begun: Instant::now(), timeout: options.timeout.unwrap_or_default().max(CHANGE_TIMEOUT) }
    }

    /// Waits until the next poll is due.
    pub fn pause(&self) -> Result<(), Fatal> {
        if self.begun.elapsed() >= self.timeout {
            let what = format!(
                "cluster: a change was not committed within {:?}, and may still be; see `lockstep cluster status`, and repeat the command",
                self.timeout
            );
            return Err(Fatal::new(ExitCode::Unconfirmed, what));
        }
        std::thread::sleep(POLL_INTERVAL);
        Ok(())
    }
}
