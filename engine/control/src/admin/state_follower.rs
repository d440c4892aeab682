//! Copies credentials and the calendar from the applied state to where they are used: the password workers and the
//! schedule. Every node does this, so a new leader has both at once.

use super::context::CommandContext;
use lockstep_api::config::{DayConfig, DayOpening};
use lockstep_core::{Calendar, Credential, StateMachine};
use lockstep_order_entry::passwords::Passwords;
use lockstep_pipeline::queries::{EngineQueries, PAGE_ENTRIES, PAGE_SCAN};
use lockstep_record::{Sequence, SessionId};

/// The state that the copies reflect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Followed {
    /// [`StateMachine::access_sequence`].
    sequence: Sequence,
    /// [`StateMachine::is_seeded`].
    pub(super) is_seeded: bool,
}

impl Followed {
    /// Makes the first copies, from the recovered state.
    pub fn start(machine: &StateMachine) -> (Self, Passwords, DayConfig) {
        let passwords = Passwords::default();
        let credentials = machine.sessions();
        let credentials = credentials.filter_map(|session| machine.credential(session.session));
        credentials.for_each(|credential| passwords.update(&credential));
        let followed = Self::of(machine);
        (followed, passwords, followed.calendar(machine.calendar()))
    }

    fn of(machine: &StateMachine) -> Self {
        Self {
            sequence: machine.access_sequence(),
            is_seeded: machine.is_seeded(),
        }
    }

    /// The calendar to run. A venue without any definition opens no day, because its time zone and hours are not known
    /// yet; neither does a node that cannot read the logged calendar.
    fn calendar(&self, logged: Option<&Calendar>) -> DayConfig {
        let manual = || DayConfig {
            opening: DayOpening::Operator,
            ..DayConfig::default()
        };
        match logged.map(DayConfig::of) {
            Some(Ok(calendar)) => calendar,
            Some(Err(error)) => {
                tracing::error!(
                    error,
                    "cannot read the venue's calendar, so this node opens and closes no trading day; upgrade its binary"
                );
                manual()
            }
            None if self.is_seeded => DayConfig::default(),
            None => manual(),
        }
    }
}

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
        let calendar = now.calendar(calendar.as_ref());
        if *self.schedule.calendar() != calendar {
            self.schedule.set_config(calendar, self.venue_now_ns());
        }
        self.followed = now;
        true
    }
}

/// One page of the credentials that changed after record `copied`, from session `first` on, and the first id of the next
/// page.
async fn changed_credentials(
    queries: &EngineQueries,
    copied: Sequence,
    first: u32,
) -> Option<(Vec<Credential>, u32)> {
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
