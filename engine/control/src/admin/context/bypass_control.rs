//! The request channel to the order entry agent's kernel bypass driver, which responds between two
//! duty cycles.

use crate::admin::views;
use lockstep_api::admin::protocol::{Problem, ProblemCode};
use lockstep_runtime::task::Steps;
use lockstep_xdp::{BypassCommand, BypassReport, BypassRequests, BypassView};
use std::time::Duration;

/// Longer than the sleep of an idle order entry agent.
const TIMEOUT: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(1);

/// Client of the kernel bypass driver.
#[derive(Debug)]
pub struct BypassControl {
    /// `None`: the bypass is off.
    pub requests: Option<BypassRequests>,
    pub steps: Steps,
    /// Time of the last capture request.
    pub captured_at_ns: u64,
}

impl BypassControl {
    /// Sends a command to the driver. Returns how the bypass is attached, and the response.
    pub(crate) async fn ask(&self, command: BypassCommand) -> Result<(&BypassReport, BypassView), Problem> {
        let off = || views::not_found("kernel bypass is off (`network.bypass` in the configuration)");
        let requests = self.requests.as_ref().ok_or_else(off)?;
        let report = requests.report().ok_or_else(|| {
            views::not_found("kernel bypass is unavailable on this host; see the event log for the cause")
        })?;
        let until_ns = self.steps.now_ns() + TIMEOUT.as_nanos() as u64;
        requests.put(command);
        let response = self.steps.wait_until(until_ns, PAUSE, || requests.take());
        let Some(response) = response.await else {
            requests.cancel();
            let what = "timed out waiting for the order entry agent";
            return Err(Problem::new(ProblemCode::TimedOut, what));
        };
        Ok((report, response))
    }
}
