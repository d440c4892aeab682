//! `lockstep admin restart`: requests a restart, and waits for its outcome.

use super::connection::NodeConnection;
use super::{ClientOptions, print, table};
use lockstep_api::admin::protocol::{Command, RestartNode, RestartState, RestartStatus, RestartView};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The node's checks before its turn begins.
const CHECKS_TIMEOUT: Duration = Duration::from_secs(150);

pub fn restart(
    options: &ClientOptions,
    connection: &mut NodeConnection<'_>,
    mut request: RestartNode,
) -> Result<(), Fatal> {
    // The node has another working directory.
    let binary = std::path::absolute(&request.binary).ok();
    let binary = binary.and_then(|path| path.into_os_string().into_string().ok());
    request.binary = binary.unwrap_or(request.binary);
    let until = Instant::now() + CHECKS_TIMEOUT + Duration::from_millis(request.lease_ms().into());
    let mut restart: RestartView = connection.view(Command::RestartNode(request))?;
    while !restart.state.is_outcome() && Instant::now() < until {
        std::thread::sleep(POLL_INTERVAL);
        match connection.view(Command::ShowRestart) {
            Ok(RestartStatus { last: Some(last), .. }) if last.id == restart.id => restart = last,
            // The node was killed during its checks, or has received another request since.
            Ok(_) => break,
            Err(_) => connection.disconnect(),
        }
    }
    let text = table::restart(&restart);
    let failure = match restart.state {
        RestartState::Done | RestartState::Checked => {
            return print(options, &restart, || text + "\n");
        }
        state if state.is_outcome() => Fatal::new(ExitCode::CheckFailed, format!("admin: {text}")),
        _ => Fatal::new(
            ExitCode::Unconfirmed,
            format!(
                "admin: the outcome is unknown; last seen: {text}. Run `lockstep admin show restart`, and read the node's event log"
            ),
        ),
    };
    print(options, &restart, String::new)?;
    Err(failure)
}
