//! The operator worker's takeover when its node becomes leader: it continues from the replicated
//! state.

use super::commands::days;
use super::context::CommandContext;
use super::node::audit::audit_record;
use crate::schedule::Schedule;
use lockstep_config::definition::record;
use lockstep_config::proposals::OPERATOR;
use lockstep_core::{LeaderState, StateMachine, inspect};
use lockstep_record::command::SetGrace;
use lockstep_record::{LogIndex, Term, Timestamp};
use lockstep_runtime::task::Steps;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Poll interval while waiting for the engine to reach the term.
const ENGINE_PAUSE: Duration = Duration::from_micros(200);
/// After waiting this long for the log, an attempt ends, so that the admin socket is served while the leader cannot
/// commit.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(500);
/// The grace period of a new cluster. `set-grace` changes it.
const GRACE: Duration = Duration::from_secs(30);

/// The state after the term's first batch.
#[derive(Clone, Copy, Debug)]
struct TermStart {
    index: LogIndex,
    day: inspect::DayView,
    leader_state: LeaderState,
    is_cancel_only: bool,
    grace_ns: u64,
    /// The log has the capabilities of this node's binary.
    is_reported: bool,
}

impl CommandContext {
    /// Takes over from the previous leader, then allows logins. Returns false if the term ended meanwhile, or a wait
    /// timed out. The next attempt continues from the state, as a later leader would.
    pub async fn begin_term(&mut self, term: Term, steps: &Steps) -> bool {
        self.submitter.begin_term(term);
        if !self.submitter.await_start_records(ATTEMPT_TIMEOUT).await {
            return false;
        }
        let Some(start) = self.state_of(term, steps).await else {
            return false;
        };
        if !self.establish_suspension(term).await {
            return false;
        }
        self.restarts.begin_term(steps.now_ns());
        if let Some(monitor) = &mut self.monitor {
            monitor.begin_term();
        }
        if let Some(entry) = self.status.audit.due(start.leader_state.term) {
            self.submitter.push(&[audit_record(&entry)]);
        }
        if !start.is_reported && !self.report_members().await {
            return false;
        }
        if !self.seed().await {
            return false;
        }
        self.take_over_day(&start, steps.now_ns());
        self.space.begin_term(start.is_cancel_only);
        let now_ns = self.venue_now_ns();
        let mut due = if self.status.leader_history.follows_outage() {
            self.schedule.due_at_start(now_ns)
        } else {
            self.schedule.due(now_ns)
        };
        if !due.is_empty() && self.renew_suspension().await.is_err() {
            return false;
        }
        if start.leader_state.term == Term(0) && start.grace_ns == 0 {
            let grace = GRACE.as_nanos() as u64;
            due.insert(0, record(&SetGrace { grace }, &[], OPERATOR));
        }
        let has_handed_over = due.is_empty();
        if has_handed_over {
            self.log_leader_state();
        }
        self.await_agreement(term, start.index, steps).await;
        let results = self.submitter.submit_at_start(&due, OPERATOR).await;
        if results.iter().any(Option::is_none) {
            return false;
        }
        if !has_handed_over {
            self.log_leader_state();
        }
        if !self.submitter.flush() {
            return false;
        }
        self.status.set_serving(term);
        self.status.leading() == Some(term)
    }

    /// Logs that this leader has taken over. If nothing else is due, the record is stored while the
    /// followers apply the term's first batch. It precedes the first login, which is written later.
    fn log_leader_state(&mut self) {
        let leader_state = days::handover_record(self.schedule.announced_ns(), OPERATOR);
        self.submitter.push(&[leader_state]);
    }

    /// Waits until the engine has applied all batches of earlier terms. `None` if the term has
    /// ended, or the wait has timed out.
    async fn state_of(&mut self, term: Term, steps: &Steps) -> Option<TermStart> {
        let report = self.monitor.as_ref().map(|monitor| monitor.report);
        let until_ns = steps.now_ns() + ATTEMPT_TIMEOUT.as_nanos() as u64;
        while self.status.leading() == Some(term) && steps.now_ns() < until_ns {
            let query = self.queries.ask(None, move |machine: &StateMachine, result| {
                let mut members = machine.members().iter();
                let start = TermStart {
                    index: machine.last_index(),
                    day: machine.day(),
                    leader_state: machine.leader_state(),
                    is_cancel_only: machine.is_cancel_only(),
                    grace_ns: machine.grace_period(),
                    is_reported: members.any(|member| Some(member.report) == report),
                };
                *result = Some((machine.last_term(), start));
            });
            let applied = query.await.flatten();
            if let Some((_, start)) = applied.filter(|(applied, _)| *applied == term) {
                return Some(start);
            }
            steps.pause(ENGINE_PAUSE).await;
        }
        None
    }

    /// Waits until a majority confirms this node's state digest after batch `index`, so that a
    /// diverged node serves no client. If peers lag, the wait times out and their digests are
    /// compared while clients are served.
    async fn await_agreement(&mut self, term: Term, index: LogIndex, steps: &Steps) {
        let timeout_ns = self.status.voters_timeout_ns.load(Ordering::Relaxed);
        debug_assert!(timeout_ns > 0, "the replica publishes its timeout before a term's first batch is applied");
        let until_ns = steps.now_ns() + timeout_ns;
        let agreed = || (self.status.confirmed_index() >= index || self.status.leading() != Some(term)).then_some(());
        let agreed = steps.wait_until(until_ns, ENGINE_PAUSE, agreed).await;
        if agreed.is_none() {
            tracing::warn!(%index, "cluster: serving clients before a majority has confirmed the state digest");
        }
    }

    /// Continues the trading day as it was when clients were last served. What fell due since then is due now.
    fn take_over_day(&mut self, start: &TermStart, now_ns: u64) {
        let unserved_ns = self.status.leader_history.unserved_ns(now_ns);
        let served_until_ns = unserved_ns.map_or(0, |ns| self.venue_now_ns().saturating_sub(ns));
        let day = &start.day;
        let open_date = day.open.then_some(day.date);
        let platform = Arc::clone(&self.platform);
        let calendar = self.schedule.calendar().clone();
        self.schedule = Schedule::new(calendar, open_date, day.date, platform);
        self.schedule.resume(served_until_ns.max(start.leader_state.until.0));
        if start.leader_state.closes_at != Timestamp(0) {
            self.schedule.continue_close(start.leader_state.closes_at.0);
        }
    }
}
