//! The request channels to the kernel bypass of the clients' driver and the peers'. Each responds between two duty
//! cycles.

use crate::admin::views;
use lockstep_admin_api::protocol::{Problem, ProblemCode};
use lockstep_runtime::task::Steps;
use lockstep_xdp::{BypassCommand, BypassReport, BypassRequests, BypassView};
use std::time::Duration;

/// Longer than the sleep of an idle order entry agent.
const TIMEOUT: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(1);

/// Client of the kernel bypass drivers.
#[derive(Debug)]
pub struct BypassControl {
    /// `None`: that bypass is off.
    pub clients: Option<BypassRequests>,
    pub peers: Option<BypassRequests>,
    pub steps: Steps,
    /// Time of the last capture request.
    pub captured_at_ns: u64,
}

impl BypassControl {
    /// Sends a command to each driver that has kernel bypass. Returns how each is attached, and its response.
    pub(crate) async fn ask(&self, command: BypassCommand) -> Result<Vec<(&BypassReport, BypassView)>, Problem> {
        // Only clients are captured.
        let peers = self.peers.as_ref().filter(|_| command != BypassCommand::Capture);
        let drivers = Vec::from_iter(self.clients.iter().chain(peers));
        if drivers.is_empty() {
            return Err(views::not_found("kernel bypass is off (`network.bypass` in the configuration)"));
        }
        let mut responses = Vec::new();
        for requests in drivers {
            if let Some(report) = requests.report() {
                responses.push((report, self.ask_one(requests, command).await?));
            }
        }
        if responses.is_empty() {
            return Err(views::not_found("kernel bypass is unavailable on this host; see the event log for the cause"));
        }
        Ok(responses)
    }

    async fn ask_one(&self, requests: &BypassRequests, command: BypassCommand) -> Result<BypassView, Problem> {
        let until_ns = self.steps.now_ns() + TIMEOUT.as_nanos() as u64;
        requests.put(command);
        self.steps.wait_until(until_ns, PAUSE, || requests.take()).await.ok_or_else(|| {
            requests.cancel();
            Problem::new(ProblemCode::TimedOut, "timed out waiting for the order entry agent")
        })
    }
}
