//! The request channel to the gateway's kernel bypass driver, which responds between two duty cycles.

use super::views;
use lockstep_api::admin::protocol::{Problem, ProblemCode};
use lockstep_runtime::task::Steps;
use lockstep_xdp::{BypassCommand, BypassReport, BypassRequests, BypassView};
use std::time::Duration;

/// Longer than a gateway without work sleeps.
const PATIENCE: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(1);

/// Asks the gateway's driver about kernel bypass.
#[derive(Debug)]
pub struct BypassControl {
    /// `None`: the bypass is off.
    pub requests: Option<BypassRequests>,
    pub steps: Steps,
    /// When somebody last asked for packets.
    pub captured_at_ns: u64,
}

impl BypassControl {
    /// Passes a request to the gateway's driver. Returns its answer, and how the bypass is attached.
    pub(super) async fn ask(
        &self,
        order: BypassCommand,
    ) -> Result<(&BypassReport, BypassView), Problem> {
        let off =
            || views::not_found("kernel bypass is off (`network.bypass` in the configuration)");
        let requests = self.requests.as_ref().ok_or_else(off)?;
        let report = requests.report().ok_or_else(|| {
            views::not_found("this host does not allow kernel bypass; the event log says why")
        })?;
        let until_ns = self.steps.now_ns() + PATIENCE.as_nanos() as u64;
        requests.put(order);
        let answer = self.steps.wait_until(until_ns, PAUSE, || requests.take());
        let Some(answer) = answer.await else {
            requests.withdraw();
            let what = "the gateway did not answer in time";
            return Err(Problem::new(ProblemCode::TimedOut, what));
        };
        Ok((report, answer))
    }
}
