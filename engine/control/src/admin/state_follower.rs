//! Copies credentials and the calendar from the applied state to where they are used: the password workers and the
//! schedule. Every node does this, so a new leader has both at once.

use super::context::CommandContext;
use super::context::followed::Followed;
use lockstep_core::{Credential, StateMachine};
use lockstep_pipeline::queries::{EngineQueries, PAGE_ENTRIES};
use lockstep_record::{Sequence, SessionId};

impl CommandContext {
    /// Refreshes the copies if the engine has reported a change. Otherwise it does not query the engine.
    pub(crate) async fn poll_state(&mut self) {
        if self.status.access_sequence() > self.followed.sequence {
            self.follow_state().await;
        }
    }

    /// Refreshes the copies. Returns false if the engine times out; the next call then repeats the work.
    pub(crate) async fn follow_state(&mut self) -> bool {
        let query = self.queries.ask(None, |machine: &StateMachine, result| {
            let calendar = machine.calendar().copied();
            *result = Some((Followed::of(machine), calendar));
        });
        let Some((now, calendar)) = query.await.flatten() else {
            return false;
        };
        if now == self.followed {
            return true;
        }
        let Some(changed) = changed_credentials(&self.queries, self.followed.sequence).await else {
            return false;
        };
        changed.iter().for_each(|it| self.passwords.update(it));
        self.passwords.set_copied(now.sequence);
        let calendar = now.calendar(calendar.as_ref());
        if *self.schedule.calendar() != calendar {
            self.schedule.set_config(calendar, self.venue_now_ns());
        }
        self.followed = now;
        true
    }
}

/// The credentials that changed after record `copied`, oldest change first. One that changes meanwhile moves to the end
/// of that order, so none is missed.
pub(super) async fn changed_credentials(queries: &EngineQueries, copied: Sequence) -> Option<Vec<Credential>> {
    let mut changed: Vec<Credential> = Vec::new();
    loop {
        let after = match changed.last() {
            Some(last) => (last.sequence, last.session),
            // The highest id skips every session that record `copied` itself has changed.
            None => (copied, SessionId(u32::MAX)),
        };
        let query = queries.ask(Vec::with_capacity(PAGE_ENTRIES), move |machine, page| {
            page.extend(machine.credentials_after(after).take(PAGE_ENTRIES));
        });
        let page = query.await?;
        changed.extend_from_slice(&page);
        if page.len() < PAGE_ENTRIES {
            return Some(changed);
        }
    }
}
