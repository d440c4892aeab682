//! Shows which sessions have kernel bypass, changes it, and copies their packets (docs/bypass.md).
//!
//! Only the gateway's driver knows and changes this. It answers between two duty cycles, and this side waits for it
//! without blocking its thread.

use super::commands::{Reply, json};
use super::server::CommandContext;
use super::views;
use lockstep_api::admin::protocol::{
    CarrierView, CarriersView, ENTRIES_MAX, PacketsView, Problem, ProblemCode, SetBypass,
};
use lockstep_net::{BypassOrder, BypassReport, BypassRequests, BypassView, XdpMode};
use lockstep_runtime::task::Steps;
use std::collections::BTreeMap;
use std::time::Duration;

/// Longer than a gateway without work sleeps.
const PATIENCE: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(1);

/// Asks the gateway's driver about kernel bypass.
#[derive(Debug)]
pub struct Carriers {
    /// `None`: the bypass is off.
    pub requests: Option<BypassRequests>,
    pub steps: Steps,
    /// When somebody last asked for packets.
    pub captured_at_ns: u64,
}

impl Carriers {
    /// Passes a request to the gateway's driver. Returns its answer, and how the bypass is attached.
    async fn ask(&self, order: BypassOrder) -> Result<(&BypassReport, BypassView), Problem> {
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

impl CommandContext {
    pub(super) async fn set_bypass(&mut self, set: SetBypass, identity: &str) -> Reply {
        let order = match set.permitted {
            true => BypassOrder::LetLeave(set.session),
            false => BypassOrder::GiveBack(set.session),
        };
        let mut view = self.carriers(order).await?;
        let is_there = |id| view.sessions.iter().any(|it| it.session == id);
        if let Some(id) = set.session.filter(|&id| !is_there(id)) {
            return Err(views::not_found(format!("session {id} is not logged in")));
        }
        let (permitted, session) = (set.permitted, set.session);
        let selected = |it: &&CarrierView| session.is_none_or(|id| id == it.session);
        let mut bypassed = view.sessions.iter().filter(selected).filter(|it| it.bypass);
        if !permitted && let Some(first) = bypassed.next() {
            let what = format!(
                "{} of the selected sessions cannot fall back to the kernel, first session {}: {}. They stay bypassed \
                 and retry every 100 ms; remove the cause, then check `admin show carriers`",
                1 + bypassed.count(),
                first.session,
                view.last_fallback_error.as_deref().unwrap_or_default(),
            );
            return Err(Problem::new(ProblemCode::Refused, what));
        }
        tracing::info!(identity, permitted, session, "kernel bypass was changed");
        view.sessions.truncate(ENTRIES_MAX);
        json(&view)
    }

    /// The state with one page of the sessions, and the cursor of the next page.
    pub(super) async fn show_carriers(
        &mut self,
        after: u32,
    ) -> Result<(CarriersView, Option<u32>), Problem> {
        let mut view = self.carriers(BypassOrder::Look).await?;
        view.sessions.retain(|it| it.session > after);
        let next =
            (view.sessions.len() > ENTRIES_MAX).then(|| view.sessions[ENTRIES_MAX - 1].session);
        view.sessions.truncate(ENTRIES_MAX);
        Ok((view, next))
    }

    /// Copies packets from now on, and returns those since the last request.
    pub(super) async fn capture_packets(&mut self, identity: &str) -> Reply {
        /// The event log says who reads packets, but not for each request of the same capture.
        const SAME_CAPTURE_NS: u64 = 5_000_000_000;
        let (_, answer) = self.carriers.ask(BypassOrder::Capture).await?;
        let now_ns = self.carriers.steps.now_ns();
        let last_ns = std::mem::replace(&mut self.carriers.captured_at_ns, now_ns);
        if last_ns == 0 || now_ns - last_ns > SAME_CAPTURE_NS {
            tracing::info!(identity, "packets with kernel bypass are copied");
        }
        json(&PacketsView {
            packets: hex::encode(&answer.packets),
            missed: answer.packets_missed,
        })
    }

    /// Carries out `order`, and returns the state after it.
    pub(super) async fn carriers(&mut self, order: BypassOrder) -> Result<CarriersView, Problem> {
        let (report, answer) = self.carriers.ask(order).await?;
        let ids: Vec<u32> = answer
            .sessions
            .iter()
            .map(|(session, _)| *session)
            .collect();
        let users = views::users(&self.queries, &ids).await?;
        Ok(CarriersView {
            interface: report.card.name.clone(),
            native: report.mode == XdpMode::Native,
            native_refused: report.native_refused.clone(),
            zero_copy: report.is_zero_copy,
            carried: answer.stats.carried,
            taken: answer.stats.taken,
            returned: answer.stats.returned,
            fallbacks_failed: answer.stats.fallbacks_failed,
            last_fallback_error: (answer.stats.last_failure).map(|(_, error)| error.to_string()),
            packets_received: answer.stats.frames_received,
            packets_sent: answer.stats.frames_sent,
            packets_returned: answer.stats.frames_returned,
            packets_lost: answer.frames_lost,
            sessions: by_session(&answer, &users),
        })
    }
}

/// One line for each session. The driver may still know the last connection of a session that has logged in again.
fn by_session(answer: &BypassView, users: &BTreeMap<u32, String>) -> Vec<CarrierView> {
    let mut sessions: Vec<_> = answer
        .sessions
        .iter()
        .map(|&(session, carriage)| CarrierView {
            session,
            user: users.get(&session).cloned().unwrap_or_default(),
            bypass: carriage.is_carried,
            reason: carriage.why.map(|why| why.text().to_owned()),
        })
        .collect();
    sessions.sort_by_key(|it| (it.session, !it.bypass));
    sessions.dedup_by_key(|it| it.session);
    sessions
}
