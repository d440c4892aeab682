//! After a handover to another binary, the old process stays for a while, and starts as the gateway again if the new
//! one crashes or hangs (decision 0144).
//!
//! The old process remains the service's main process meanwhile, so systemd does not restart the new binary.

use lockstep_config::GatewayConfig;
use lockstep_runtime::counters::CountersView;
use lockstep_runtime::event_log;
use lockstep_runtime::fatal::Fatal;
use lockstep_runtime::health::{Health, NodeState};
use lockstep_runtime::process::signals;
use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};
use sd_notify::NotifyState;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

pub(super) const PROBATION: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The new process hangs after this many polls in a row without progress. Polls are counted, not time, so that a pause
/// of the whole host does not count.
const STALLED_POLLS_MAX: u32 = 60;

/// The running binary rejects the configuration, so a rollback would fail.
#[derive(Debug, thiserror::Error)]
#[error("the running binary could not start again: {0}. Add the keys of a new release only after its upgrade")]
pub(super) struct NoRollback(Fatal);

/// How the new process has failed its probation.
#[derive(Debug, thiserror::Error)]
pub(super) enum ProbationError {
    #[error("it ended with exit code {0}")]
    Exited(i32),
    #[error("it ended with signal {0}")]
    Killed(i32),
    #[error("it hangs")]
    Hangs,
}

/// Fails if this binary could not start again after `binary` has failed its probation.
pub(super) fn check_rollback(binary: &Path, config: &Path) -> Result<(), NoRollback> {
    match GatewayConfig::load(config) {
        Err(why) if !super::is_this_binary(binary) => Err(NoRollback(why)),
        _ => Ok(()),
    }
}

/// Returns when the new process has passed, has stopped cleanly, or was told to stop. The error is why it has failed.
pub(super) fn watch(child: &Child, config: &Path) -> Result<(), ProbationError> {
    let metrics = GatewayConfig::metrics_file_of(config);
    let mut polls_left = PROBATION.as_millis() / POLL_INTERVAL.as_millis();
    let mut stalled_polls = 0;
    while (polls_left > 0 || stalled_polls > 0) && !signals::stop_requested() {
        // The child is not reaped here, so that systemd or the first process gets the exit status of a clean stop.
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        if let Ok(Some(status)) = waitid(WaitId::Pid(Pid::from_child(child)), options) {
            return match (status.exit_status(), status.terminating_signal()) {
                (Some(0), _) => Ok(()),
                (Some(code), _) => Err(ProbationError::Exited(code)),
                (None, signal) => Err(ProbationError::Killed(signal.unwrap_or(0))),
            };
        }
        // A gateway runs without its metrics file if it cannot create one.
        let health = CountersView::open(&metrics).map(|view| view.health());
        let is_stalled =
            matches!(health, Ok(Health::Frozen { .. } | Health::Up { state: Some(NodeState::Stalled), .. }));
        stalled_polls = if is_stalled { stalled_polls + 1 } else { 0 };
        if stalled_polls == STALLED_POLLS_MAX {
            return Err(ProbationError::Hangs);
        }
        if sd_notify::watchdog_enabled().is_some() {
            let _ = sd_notify::notify(&[NotifyState::Watchdog]);
        }
        std::thread::sleep(POLL_INTERVAL);
        // A stall at the end of the probation extends it, so the loop can continue at 0.
        polls_left = polls_left.saturating_sub(1);
    }
    Ok(())
}

/// Replaces this process by a new gateway of its own binary, even if that file was replaced. Returns only if that
/// fails.
///
/// Call it on the control thread, which has kept the capabilities of kernel bypass.
pub(super) fn start_again() -> io::Error {
    event_log::finish(event_log::FLUSH_TIMEOUT);
    let mut arguments = std::env::args_os();
    let mut command = Command::new("/proc/self/exe");
    command.arg0(arguments.next().unwrap_or_default());
    command.args(arguments.filter(|argument| argument != "--successor")).exec()
}
