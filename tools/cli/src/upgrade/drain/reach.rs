//! Keeps a translator that cannot reach the venue from replacing one that can.

use super::{Directory, Handler, State};
use lockstep_runtime::event_log;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_server_common::translator::login::Gateways;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// This outlasts an election, and a gateway that is down before one that works.
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);
const PROBE_COMMAND: &str = "probe";

/// Call it in a successor before it becomes ready. During an outage it passes, because it may be the remedy.
pub fn check(gateways: &Gateways, directory: &Directory) -> Result<(), Fatal> {
    let Err(why) = gateways.probe(PROBE_TIMEOUT) else {
        return Ok(());
    };
    let responses = directory.query::<Value>(&json!({ "command": PROBE_COMMAND }), 2 * PROBE_TIMEOUT);
    let mut serving = responses.received.iter().filter(|it| it.state == State::Serving);
    // A release before 0.5.0 does not know the command.
    if serving.all(|it| it.result["reaches_venue"] == false) {
        event_log::print(&format!(
            "warning: neither this process nor the one that it replaces reaches the venue: {why}"
        ));
        return Ok(());
    }
    Err(Fatal::new(ExitCode::CheckFailed, format!("it cannot reach the venue, so the running process stays: {why}")))
}

/// Adds the response to a successor's probe. A service without `gateways` has nothing to lose.
pub fn with_probe(handler: Handler, gateways: Option<Arc<Gateways>>) -> Handler {
    Arc::new(move |request, state| {
        if request["command"] != PROBE_COMMAND {
            return handler(request, state);
        }
        json!({ "reaches_venue": gateways.as_ref().is_some_and(|it| it.probe(PROBE_TIMEOUT).is_ok()) })
    })
}
