//! What the operator's side does when its node begins to lead a group: it continues from the state as it is then.
//!
//! The log has no calendar and no passwords: they come from this node's configuration file. It also looks at its own disks.

use super::audit::audit_record;
use super::context::CommandContext;
use super::engine_state::EngineState;
use super::{days, views};
use crate::schedule::Schedule;
use lockstep_api::admin::protocol::{Command, Problem, ProblemCode};
use lockstep_api::config::definition::record;
use lockstep_api::proposals::{self, OPERATOR, Proposal};
use lockstep_core::{Handover, StateMachine, inspect};
use lockstep_order_entry::{credentials, passwords};
use lockstep_record::command::SetGrace;
use lockstep_record::{LogIndex, Term, Timestamp};
use lockstep_runtime::task::Steps;
use lockstep_wire::soup::User;
use std::sync::Arc;
use std::time::Duration;

/// Between two looks whether the engine has come to the term.
const ENGINE_PAUSE: Duration = Duration::from_micros(200);
/// The grace period of a new group. `set-grace` changes it.
const GRACE: Duration = Duration::from_secs(30);

/// What the log lacked of the configuration after a batch.
#[derive(Clone, Debug)]
pub struct Prepared {
    pub index: LogIndex,
    pub proposals: Vec<Proposal>,
}

/// The state after the term's first batch.
#[derive(Clone, Copy, Debug)]
struct Begun {
    index: LogIndex,
    day: inspect::DayView,
    handover: Handover,
    is_cancel_only: bool,
    grace_ns: u64,
    /// The log knows what this node's program has.
    is_reported: bool,
}

impl CommandContext {
    /// Takes over from the last leader, then lets clients log in. Returns false if the term ended meanwhile. `prepared`: as
    /// of the node's start.
    ///
    /// Definitions of the configuration are proposed only at a start of the group, which lasts until a leader has
    /// completed this function. What an operator changes later survives a change of the leader.
    pub async fn begin_term(
        &mut self,
        term: Term,
        steps: &Steps,
        prepared: Option<Prepared>,
    ) -> bool {
        let Some(begun) = self.state_of(term, steps).await else {
            return false;
        };
        if let Some(watch) = &mut self.watch {
            watch.begin_term();
        }
        if let Some(entry) = self.status.audit.due(begun.handover.term)
            && !self.submitter.push(&[audit_record(&entry)]).await
        {
            return false;
        }
        let has_new_file = self.read_file_again();
        let is_start = begun.handover.term.0 < self.status.leader_history.first_term();
        // The others apply the term's first batch meanwhile.
        if !is_start && !self.settle_logins_by_state().await {
            return false;
        }
        if !begun.is_reported && !self.report_members().await {
            return false;
        }
        self.take_over_day(&begun, steps.now_ns());
        self.space.begin_term(begun.is_cancel_only);
        let now_ns = self.venue_now_ns();
        let due = match self.status.leader_history.follows_outage() {
            true => self.schedule.due_at_start(now_ns),
            false => self.schedule.due(now_ns),
        };
        let has_handed_over = !is_start && due.is_empty();
        if has_handed_over && !self.hand_over().await {
            return false;
        }
        self.await_agreement(begun.index, steps).await;
        let mut proposals = Vec::new();
        if is_start {
            // Only the term's first batch has come since.
            let prepared = prepared.filter(|p| !has_new_file && begun.index.0 == p.index.0 + 1);
            let Some(definitions) = self.definitions(&begun, prepared).await else {
                return false;
            };
            proposals = definitions;
        }
        proposals.extend(due.into_iter().map(Proposal::new));
        let records: Vec<_> = proposals.into_iter().map(|p| p.record).collect();
        let results = self.submitter.submit_at_start(&records, OPERATOR).await;
        if results.iter().any(Option::is_none) {
            return false;
        }
        // The sessions of the definitions are in the log only now.
        if is_start && !self.settle_logins_by_state().await {
            return false;
        }
        if !has_handed_over && !self.hand_over().await {
            return false;
        }
        self.status.set_serving(term);
        self.status.leading() == Some(term)
    }

    /// Writes to the log that this leader goes on. If nothing else is due, it is stored while the others apply the term's first
    /// batch. It is in the log before the first login, because that is written later. Returns false if the node stops.
    async fn hand_over(&mut self) -> bool {
        let handover = days::handover(self.schedule.announced_ns(), OPERATOR);
        self.submitter.push(&[handover]).await
    }

    /// Waits until the engine has applied everything that earlier leaders have left. `None`: the term has ended.
    async fn state_of(&mut self, term: Term, steps: &Steps) -> Option<Begun> {
        let report = self.watch.as_ref().map(|watch| watch.report);
        while self.status.leading() == Some(term) {
            let asked = self
                .queries
                .ask(None, move |machine: &StateMachine, answer| {
                    let mut members = machine.members().iter();
                    let begun = Begun {
                        index: machine.last_index(),
                        day: machine.day(),
                        handover: machine.handover(),
                        is_cancel_only: machine.is_cancel_only(),
                        grace_ns: machine.grace_period(),
                        is_reported: members.any(|member| Some(member.report) == report),
                    };
                    *answer = Some((machine.last_term(), begun));
                });
            let seen = asked.await.flatten();
            if let Some((_, begun)) = seen.filter(|(seen, _)| *seen == term) {
                return Some(begun);
            }
            steps.pause(ENGINE_PAUSE).await;
        }
        None
    }

    /// Waits until a majority has the state that this node has after batch `index`, so that a node whose state is wrong
    /// answers nobody. Others may lag: then their digests are compared while clients are served.
    async fn await_agreement(&mut self, index: LogIndex, steps: &Steps) {
        let patience_ns = self.config.cluster.election_timeout_ms * 1_000_000;
        let until_ns = steps.now_ns() + patience_ns;
        let agreed = || (self.status.confirmed_index() >= index).then_some(());
        let agreed = steps.wait_until(until_ns, ENGINE_PAUSE, agreed).await;
        if agreed.is_none() {
            tracing::warn!(%index, "cluster: clients are served before a majority has said that it has the same state");
        }
    }

    /// Continues the trading day as it was when clients were last served. What fell due since then is due now.
    fn take_over_day(&mut self, begun: &Begun, now_ns: u64) {
        let unserved_ns = self.status.leader_history.unserved_ns(now_ns);
        let served_until_ns = unserved_ns.map_or(0, |ns| self.venue_now_ns().saturating_sub(ns));
        let day = &begun.day;
        let open_date = day.open.then_some(day.date);
        let platform = Arc::clone(&self.platform);
        self.schedule = Schedule::new(self.config.day.clone(), open_date, day.date, platform);
        self.schedule
            .resume(served_until_ns.max(begun.handover.until.0));
        if begun.handover.closes_at != Timestamp(0) {
            self.schedule.continue_close(begun.handover.closes_at.0);
        }
    }

    /// What the log lacks of the configuration. `None`: the engine does not answer.
    async fn definitions(
        &mut self,
        begun: &Begun,
        prepared: Option<Prepared>,
    ) -> Option<Vec<Proposal>> {
        let mut all = match prepared {
            Some(prepared) => prepared.proposals,
            None => {
                let state = EngineState::new(&self.queries);
                let all = proposals::explained_proposals(&self.config, &state).await;
                (!state.has_failed()).then_some(all)?
            }
        };
        if self.schedule.is_left_open() {
            proposals::leave_day_times(&mut all);
        }
        if begun.handover.term == Term(0) && begun.grace_ns == 0 {
            let grace = GRACE.as_nanos() as u64;
            all.push(Proposal::new(record(&SetGrace { grace }, &[], OPERATOR)));
        }
        Some(all)
    }

    /// Puts the passwords of the file into force, for the users that the sessions have in the log. Returns false if the
    /// engine does not answer.
    async fn settle_logins_by_state(&mut self) -> bool {
        let Ok(bounds) = views::bounds(&self.queries).await else {
            return false;
        };
        // Nobody is served yet, so the engine may answer this at once and not in pages.
        let all = Vec::with_capacity(bounds.sessions_max as usize);
        let users = self.queries.ask(all, |machine, users| {
            let sessions = machine.sessions().take(users.capacity());
            users.extend(sessions.map(|session| (session.session.0, session.user)));
        });
        let Some(users) = users.await else {
            return false;
        };
        let users = users.iter();
        let users = users.filter_map(|(id, user)| Some((*id, User::new(&views::text(user)).ok()?)));
        let users: Vec<_> = users.collect();
        // The file was checked when it was read.
        let wanted = passwords::credentials(&self.config).unwrap_or_default();
        let counting = credentials::at_startup(&users, &wanted);
        if counting.len() < users.len() {
            let without = users
                .iter()
                .find(|(id, _)| counting.iter().all(|c| c.session != *id));
            tracing::warn!(
                count = users.len() - counting.len(),
                first_session = without.map(|(id, _)| id),
                "sessions have no password in this node's configuration file, and cannot log in"
            );
        }
        self.passwords.replace(counting);
        true
    }

    /// Only the leader's commands count; views are answered everywhere.
    pub(super) fn check_leads(&self, command: &Command) -> Result<(), Problem> {
        let cluster = &self.config.cluster;
        let is_local = command.attributes().runs_on_any_node;
        if !cluster.is_enabled() || is_local || self.status.is_serving() {
            return Ok(());
        }
        // Without this decision no node serves clients.
        let decides = matches!(command, Command::SkipPoison(_)) && self.status.held().is_some();
        if decides && self.status.leading().is_some() {
            return Ok(());
        }
        Err(self.not_leader())
    }

    pub(super) fn not_leader(&self) -> Problem {
        let (cluster, leader) = (&self.config.cluster, self.status.leader());
        let what = match cluster.nodes.iter().find(|member| member.node == leader) {
            Some(member) if leader != cluster.node => format!(
                "node {leader} leads the group: give the command there, with that node's configuration (clients reach it at {})",
                member.clients
            ),
            None if leader != 0 => {
                format!("node {leader} leads the group: give the command there")
            }
            _ => "no node leads the group at the moment; try again".to_owned(),
        };
        Problem::new(ProblemCode::NotLeader, what)
    }
}
