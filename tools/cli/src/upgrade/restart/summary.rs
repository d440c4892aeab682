//! One-line descriptions of a restart, for the node's event log and for the admin commands.

use lockstep_admin_api::protocol::{RestartState, RestartView};
use lockstep_runtime::notation::escaped;

/// Ends the refusal of a back-out that repeating the command cannot help.
pub const OTHER_WAY: &str = "See \"If the back-out is refused\" in docs/how-to/wrong-release.md";
/// The verdict of a probation as the leader.
pub const PASSED: &str = "the new binary has passed its probation as the leader";
/// The reason of a restart that is still `starting` when the node starts without its supervisor, in every release.
pub const INTERRUPTED: &str = "the node was stopped or killed";

/// The state of a restart, on one line.
pub fn restart(restart: &RestartView) -> String {
    let text = |it: &Option<String>| escaped(it.as_deref().unwrap_or("unknown")).into_owned();
    let new = text(&restart.version);
    let previous = text(&restart.previous_version);
    // The node has already escaped the reason.
    let reason = restart.reason.as_deref().unwrap_or("unknown");
    let binary = escaped(&restart.binary);
    match restart.state {
        RestartState::Checking => format!("checking {binary}"),
        RestartState::Starting if reason == INTERRUPTED => {
            format!("the restart with {binary} was interrupted, and the node is rejoining")
        }
        RestartState::Starting if restart.reason.is_some() => format!("{binary} still runs, but {reason}"),
        RestartState::Starting if restart.back_out.is_some() => {
            format!("backing out from {previous} to {binary}, {new}")
        }
        RestartState::Checked if restart.back_out.is_some() => {
            format!("the node is prepared to back out to {binary}, {new}, if all other nodes are")
        }
        RestartState::Starting => {
            format!(
                "replacing {previous} with {binary}, {new}, which must rejoin and pass its probation (trial period)"
            )
        }
        RestartState::RollingBack => {
            format!("{binary} failed to start: {reason}; starting {previous} again")
        }
        RestartState::Checked if restart.reason.is_some() => {
            format!("nothing was changed; the node cannot complete its checks of {binary} yet: {reason}")
        }
        RestartState::Checked => {
            format!("the node could restart with {binary}, {new}; nothing was changed")
        }
        RestartState::Refused => format!("refused, and the node keeps running: {reason}"),
        RestartState::Done => format!("the node runs {binary}, {new}"),
        RestartState::RolledBack => {
            format!("{binary} failed to start: {reason}; {previous} runs again")
        }
        RestartState::Interrupted => format!(
            "the node was stopped or killed during its restart with {binary}, and runs the binary with which it was started since"
        ),
    }
}
