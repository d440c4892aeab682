//! Shows which sessions have kernel bypass, changes it, and copies their packets (docs/bypass.md).
//!
//! Only the gateway's driver knows and changes this. It answers between two duty cycles, and this side waits for it
//! without blocking its thread.

use super::context::CommandContext;
use super::records::malformed;
use super::views;
use lockstep_api::admin::protocol::{
    BypassSession, BypassStatus, ENTRIES_MAX, PacketsView, Problem, ProblemCode, SetBypass,
};
use lockstep_xdp::{BypassCommand, BypassView, XdpMode};

use std::collections::BTreeMap;

impl CommandContext {
    pub(super) async fn set_bypass(
        &mut self,
        set: &SetBypass,
        identity: &str,
    ) -> Result<BypassStatus, Problem> {
        let session = match (&set.session, set.all) {
            (Some(session), false) => Some(views::session_id(&self.queries, session).await?),
            (None, true) => None,
            _ => return Err(malformed("give exactly one of `session` and `all`")),
        };
        let permitted = set.permitted;
        let order = if permitted {
            BypassCommand::Enable(session)
        } else {
            BypassCommand::FallBack(session)
        };
        let mut view = self.bypass_status(order).await?;
        let is_there = |id| view.sessions.iter().any(|it| it.session == id);
        if let Some(id) = session.filter(|&id| !is_there(id)) {
            return Err(views::not_found(format!("session {id} is not logged in")));
        }

        let selected = |it: &&BypassSession| session.is_none_or(|id| id == it.session);
        let mut bypassed = view.sessions.iter().filter(selected).filter(|it| it.bypass);
        if !permitted && let Some(first) = bypassed.next() {
            let what = format!(
                "{} of the selected sessions cannot fall back to the kernel, first session {}: {}. They stay bypassed \
                 and retry every 100 ms; remove the cause, then check `admin show bypass`",
                1 + bypassed.count(),
                first.session,
                view.last_fallback_error.as_deref().unwrap_or_default(),
            );
            return Err(Problem::new(ProblemCode::Refused, what));
        }
        tracing::info!(identity, permitted, session, "kernel bypass was changed");
        view.sessions.truncate(ENTRIES_MAX);
        Ok(view)
    }

    /// The state with one page of the sessions, and the cursor of the next page.
    pub(super) async fn show_bypass(
        &mut self,
        after: u32,
    ) -> Result<(BypassStatus, Option<u32>), Problem> {
        let mut view = self.bypass_status(BypassCommand::Query).await?;
        view.sessions.retain(|it| it.session > after);
        let next =
            (view.sessions.len() > ENTRIES_MAX).then(|| view.sessions[ENTRIES_MAX - 1].session);
        view.sessions.truncate(ENTRIES_MAX);
        Ok((view, next))
    }

    /// Copies packets from now on, and returns those since the last request.
    pub(super) async fn capture_packets(&mut self, identity: &str) -> Result<PacketsView, Problem> {
        /// The event log says who reads packets, but not for each request of the same capture.
        const SAME_CAPTURE_NS: u64 = 5_000_000_000;
        let (_, answer) = self.bypass.ask(BypassCommand::Capture).await?;
        let now_ns = self.bypass.steps.now_ns();
        let last_ns = std::mem::replace(&mut self.bypass.captured_at_ns, now_ns);
        if last_ns == 0 || now_ns - last_ns > SAME_CAPTURE_NS {
            tracing::info!(identity, "packets with kernel bypass are copied");
        }
        Ok(PacketsView {
            packets: hex::encode(&answer.packets),
            missed: answer.packets_missed,
        })
    }

    /// Carries out `order`, and returns the state after it.
    pub(super) async fn bypass_status(
        &mut self,
        order: BypassCommand,
    ) -> Result<BypassStatus, Problem> {
        let (report, answer) = self.bypass.ask(order).await?;
        let ids: Vec<u32> = answer
            .sessions
            .iter()
            .map(|(session, _)| *session)
            .collect();
        let users = views::users(&self.queries, &ids).await?;
        Ok(BypassStatus {
            interface: report.nic.name.clone(),
            native: report.mode == XdpMode::Native,
            native_refused: report.native_refused.clone(),
            zero_copy: report.is_zero_copy,
            bypassed: answer.stats.bypassed,
            takeovers: answer.stats.taken,
            fallbacks: answer.stats.returned,
            fallbacks_failed: answer.stats.fallbacks_failed,
            last_fallback_error: (answer.stats.last_failure).map(|(_, error)| error.to_string()),
            packets_received: answer.stats.frames_received,
            packets_sent: answer.stats.frames_sent,
            packets_passed: answer.stats.frames_returned,
            packets_lost: answer.frames_lost,
            sessions: by_session(&answer, &users),
        })
    }
}

/// One line for each session. The driver may still know the last connection of a session that has logged in again.
fn by_session(answer: &BypassView, users: &BTreeMap<u32, String>) -> Vec<BypassSession> {
    let mut sessions: Vec<_> = answer
        .sessions
        .iter()
        .map(|&(session, path_status)| BypassSession {
            session,
            user: users.get(&session).cloned().unwrap_or_default(),
            bypass: path_status.is_bypassed,
            reason: path_status.reason.map(|reason| reason.text().to_owned()),
        })
        .collect();
    sessions.sort_by_key(|it| (it.session, !it.bypass));
    sessions.dedup_by_key(|it| it.session);
    sessions
}
