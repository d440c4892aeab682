//! After its upgrade, a gateway's first process stays as the parent of all later ones.
//!
//! A container or a supervisor watches that process, and may kill the others when it exits. Only systemd follows a
//! successor. The successors share a process group, so the parent need not know which of them serves, and they may be
//! of any release.

use lockstep_net::WaitSet;
use lockstep_runtime::event_log;
use lockstep_runtime::process::signals;
use rustix::process::{self, Pid, Signal, WaitOptions};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;
use std::{env, io};

/// Set for the descendants of a process that stays.
const VARIABLE: &str = "LOCKSTEP_GATEWAY_PARENT";
const SLEEP_MAX: Duration = Duration::from_secs(10);

/// Whether systemd or an earlier process stands in for the gateway, so that this process may exit after a handover.
fn is_followed() -> bool {
    env::var_os(VARIABLE).is_some() || env::var_os("NOTIFY_SOCKET").is_some() && sd_notify::booted().unwrap_or(false)
}

/// Call it before `successor` is started.
pub(super) fn prepare(successor: &mut Command) -> io::Result<()> {
    if !is_followed() {
        // A later successor is orphaned by its own predecessor, and then becomes a child of this process.
        process::set_child_subreaper(Some(process::getpid()))?;
        successor.process_group(0).env(VARIABLE, "1");
    }
    Ok(())
}

/// If this process must stay, forwards signals to `successor` and its descendants until the last gateway has ended, and
/// returns its exit code.
pub(super) fn stay(successor: u32, mut sleep: WaitSet) -> Option<i32> {
    if is_followed() {
        return None;
    }
    let group = Pid::from_raw(successor.cast_signed())?;
    let _ = rustix::thread::set_name(c"gateway-parent");
    // Without it, an exit is noticed after `SLEEP_MAX`.
    let _ = signals::wake_on_child_exit();
    let mut is_terminated = false;
    loop {
        sleep.begin(SLEEP_MAX);
        // Process 1 also inherits unrelated orphans. A group exists until its last process is reaped.
        while let Ok(Some((_, status))) = process::wait(WaitOptions::NOHANG) {
            if process::test_kill_process_group(group).is_err() {
                // As a shell reports it.
                return status.exit_status().or(status.terminating_signal().map(|signal| 128 + signal));
            }
        }
        if signals::stop_requested() && !std::mem::replace(&mut is_terminated, true) {
            let _ = process::kill_process_group(group, Signal::TERM);
        }
        if signals::take_reopen_request() {
            event_log::reopen();
            let _ = process::kill_process_group(group, Signal::USR1);
        }
        sleep.wait();
    }
}
