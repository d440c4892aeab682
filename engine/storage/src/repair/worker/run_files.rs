//! Watches the files whose identity belongs to one run of the node, so that they cannot be replaced while it lasts.
//!
//! If one is deleted, the node stops cleanly, which restores the hard state and the meta file and makes the log buffer
//! unnecessary. It then exits with a code after which it is restarted, and that start creates the others (decision
//! 0110).

use lockstep_journal::directory::{HARD_STATE_NAME, LOCK_NAME, META_NAME};
use lockstep_journal::storage::{Storage, exists};
use lockstep_pipeline::status::Status;
use lockstep_runtime::agent::Stop;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use std::path::PathBuf;
use std::sync::Arc;

#[derive(Debug)]
pub struct RunFiles {
    names: Vec<&'static str>,
    log_buffer: PathBuf,
    status: Arc<Status>,
    stop: Arc<Stop>,
}

impl RunFiles {
    pub fn new<S: Storage>(journal: &S, log_buffer: PathBuf, status: Arc<Status>, stop: Arc<Stop>) -> Self {
        // A lock in memory has no file.
        let lock = (exists(journal, LOCK_NAME) == Ok(true)).then_some(LOCK_NAME);
        Self { names: [HARD_STATE_NAME, META_NAME].into_iter().chain(lock).collect(), log_buffer, status, stop }
    }

    #[expect(clippy::disallowed_methods, reason = "the log buffer is always a real file")]
    pub(super) fn check<S: Storage>(&self, journal: &S) {
        let deleted = match self.names.iter().find(|name| exists(journal, name) == Ok(false)) {
            Some(name) => format!("{}/{name}", journal.describe()),
            // With the policy `durable`, nothing that was acknowledged is only in the log buffer.
            None if self.status.may_defer_writes() && matches!(self.log_buffer.try_exists(), Ok(false)) => {
                format!("the log buffer {}", self.log_buffer.display())
            }
            None => return,
        };
        let what = format!("{deleted} was deleted, so the node has stopped cleanly; start it again, nothing is lost");
        self.stop.request_with(Fatal::new(ExitCode::Io, what));
    }
}
