//! Kernel bypass commands: status, enabling and disabling per session, and packet capture
//! (docs/how-to/bypass.md).
//!
//! The drivers of the order thread own this state and respond between two duty cycles. The
//! handlers wait without blocking the thread.

use crate::admin::context::CommandContext;
use crate::admin::records::malformed;
use crate::admin::views;
use lockstep_admin_api::protocol::{
    BypassLink, BypassSession, BypassStatus, ENTRIES_MAX, PacketsView, Problem, ProblemCode, SetBypass,
};
use lockstep_net::BypassLabel;
use lockstep_xdp::{BypassCommand, BypassReport, BypassView, XdpMode};

impl CommandContext {
    pub(crate) async fn set_bypass(&mut self, set: &SetBypass, identity: &str) -> Result<BypassStatus, Problem> {
        let session = match (&set.session, set.all) {
            (Some(session), false) => Some(views::session_id(&self.queries, session).await?),
            (None, true) => None,
            _ => return Err(malformed("specify exactly one of `session` and `all`")),
        };
        let permitted = set.permitted;
        let command = if permitted { BypassCommand::Enable(session) } else { BypassCommand::FallBack(session) };
        let mut view = self.bypass_status(command).await?;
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
        if let Some(link) = view.links.iter().find(|link| link.bypass && !permitted && set.all) {
            let what = format!(
                "the link to node {} cannot fall back to the kernel: {}. It stays bypassed and retries every 100 ms; \
                 remove the cause, then check `admin show bypass`",
                link.node,
                view.last_fallback_error.as_deref().unwrap_or_default(),
            );
            return Err(Problem::new(ProblemCode::Refused, what));
        }
        tracing::info!(identity, permitted, session, "kernel bypass changed");
        view.sessions.truncate(ENTRIES_MAX);
        Ok(view)
    }

    /// The state with one page of the sessions, and the cursor of the next page.
    pub(crate) async fn show_bypass(&mut self, after: u32) -> Result<(BypassStatus, Option<u32>), Problem> {
        let mut view = self.bypass_status(BypassCommand::Query).await?;
        view.sessions.retain(|it| it.session > after);
        let next = (view.sessions.len() > ENTRIES_MAX).then(|| view.sessions[ENTRIES_MAX - 1].session);
        view.sessions.truncate(ENTRIES_MAX);
        Ok((view, next))
    }

    /// Starts or continues a capture, and returns the packets captured since the last request.
    pub(crate) async fn capture_packets(&mut self, identity: &str) -> Result<PacketsView, Problem> {
        /// Requests within this interval belong to one capture, which is logged once.
        const SAME_CAPTURE_NS: u64 = 5_000_000_000;
        let (_, response) = self.bypass.ask(BypassCommand::Capture).await?.remove(0);
        let now_ns = self.bypass.steps.now_ns();
        let last_ns = std::mem::replace(&mut self.bypass.captured_at_ns, now_ns);
        if last_ns == 0 || now_ns - last_ns > SAME_CAPTURE_NS {
            tracing::info!(identity, "capture of bypassed packets started");
        }
        Ok(PacketsView { packets: hex::encode(&response.packets), missed: response.packets_missed })
    }

    /// Executes `command`, and returns the resulting status.
    pub(super) async fn bypass_status(&mut self, command: BypassCommand) -> Result<BypassStatus, Problem> {
        let responses = self.bypass.ask(command).await?;
        let (report, _) = responses[0];
        let (mut sessions, links) = connections(&responses);
        let users = views::users(&self.queries, &Vec::from_iter(sessions.iter().map(|it| it.session))).await?;
        for session in &mut sessions {
            session.user = users.get(&session.session).cloned().unwrap_or_default();
        }
        let sum = |of: fn(&BypassView) -> u64| responses.iter().map(|(_, view)| of(view)).sum();
        let last_failure = responses.iter().find_map(|(_, view)| view.stats.last_failure);
        Ok(BypassStatus {
            interface: report.nic.name.clone(),
            native: report.mode == XdpMode::Native,
            native_refused: report.native_refused.clone(),
            zero_copy: report.is_zero_copy,
            bypassed: sum(|it| it.stats.bypassed),
            takeovers: sum(|it| it.stats.taken),
            fallbacks: sum(|it| it.stats.returned),
            fallbacks_failed: sum(|it| it.stats.fallbacks_failed),
            last_fallback_error: last_failure.map(|(_, error)| error.to_string()),
            packets_received: sum(|it| it.stats.frames_received),
            packets_sent: sum(|it| it.stats.frames_sent),
            packets_passed: sum(|it| it.stats.frames_returned),
            packets_lost: sum(|it| it.frames_lost),
            sessions,
            links,
        })
    }
}

/// One entry for each session, without its user, and one for each peer. A driver may still list the previous connection
/// of one that has connected again.
fn connections(responses: &[(&BypassReport, BypassView)]) -> (Vec<BypassSession>, Vec<BypassLink>) {
    let (mut sessions, mut links) = (Vec::new(), Vec::new());
    let all = responses.iter().flat_map(|(report, view)| view.connections.iter().map(|it| (&report.nic.name, *it)));
    for (nic, (label, path_status)) in all {
        let bypass = path_status.is_bypassed;
        let reason = path_status.reason.map(|reason| reason.text().to_owned());
        match label {
            BypassLabel::Session(session) => {
                sessions.push(BypassSession { session, user: String::new(), bypass, reason })
            }
            BypassLabel::Link(node) => links.push(BypassLink { node, interface: nic.clone(), bypass, reason }),
        }
    }
    sessions.sort_by_key(|it| (it.session, !it.bypass));
    sessions.dedup_by_key(|it| it.session);
    links.sort_by_key(|it| (it.node, !it.bypass));
    links.dedup_by_key(|it| it.node);
    (sessions, links)
}
