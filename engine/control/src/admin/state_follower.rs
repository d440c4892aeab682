//! Copies credentials and the calendar from the applied state to where they are used: the password workers and the
//! schedule. Every node does this, so a new leader has both at once.

use super::context::CommandContext;
use super::followed::Followed;
use lockstep_core::{Credential, StateMachine};
use lockstep_pipeline::queries::{EngineQueries, PAGE_ENTRIES, PAGE_SCAN};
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
            *result = Some((Followed::of(machine), calendar, machine.bounds()));
        });
        let Some((now, calendar, bounds)) = query.await.flatten() else {
            return false;
        };
        if now == self.followed {
            return true;
        }
        // A credential that changes during the scan has a sequence above `now`, so the next scan reads it again.
        let mut next = 1;
        while next <= bounds.sessions_max {
            let page = changed_credentials(&self.queries, self.followed.sequence, next);
            let Some((changed, after)) = page.await else {
                return false;
            };
            changed.iter().for_each(|it| self.passwords.update(it));
            next = after;
        }
        self.passwords.set_copied(now.sequence);
        let calendar = now.calendar(calendar.as_ref());
        if *self.schedule.calendar() != calendar {
            self.schedule.set_config(calendar, self.venue_now_ns());
        }
        self.followed = now;
        true
    }
}

/// One page of the credentials that changed after record `copied`, from session `first` on, and the first id of the
/// next page.
async fn changed_credentials(queries: &EngineQueries, copied: Sequence, first: u32) -> Option<(Vec<Credential>, u32)> {
    let page = (Vec::with_capacity(PAGE_ENTRIES), first);
    let query = queries.ask(page, move |machine, (changed, next)| {
        while *next < first + PAGE_SCAN && changed.len() < PAGE_ENTRIES {
            let credential = machine.credential(SessionId(*next));
            changed.extend(credential.filter(|credential| credential.sequence > copied));
            *next += 1;
        }
    });
    query.await
}
