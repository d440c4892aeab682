//! One-line descriptions of a restart, for the node's event log and for the admin commands.

use lockstep_api::admin::protocol::{ProbationView, RestartState, RestartView};
use lockstep_runtime::notation::escaped;

/// The state of a restart, on one line.
pub fn restart(restart: &RestartView) -> String {
    let text = |it: &Option<String>| escaped(it.as_deref().unwrap_or("unknown")).into_owned();
    let new = text(&restart.version);
    let previous = text(&restart.previous_version);
    // The node has escaped it.
    let reason = restart.reason.as_deref().unwrap_or("unknown");
    let binary = escaped(&restart.binary);
    match restart.state {
        RestartState::Checking => format!("checking {binary}"),
        RestartState::Starting if restart.reason.is_some() => {
            format!("the restart with {binary} was interrupted, and the node is rejoining")
        }
        RestartState::Starting => {
            format!("replacing {previous} with {binary}, {new}, which must rejoin and pass its probation")
        }
        RestartState::RollingBack => {
            format!("{binary} failed to start: {reason}; starting {previous} again")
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

/// The verdict of a probation as the leader, on one line.
pub fn probation(ProbationView { leader, previous }: &ProbationView) -> String {
    format!(
        "the new binary has passed its probation as the leader: the verdict rests on {} orders, of which {} failed ({} of {} before)",
        leader.orders, leader.failed, previous.failed, previous.orders
    )
}
