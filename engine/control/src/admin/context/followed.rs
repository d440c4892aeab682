//! The state from which a node last copied the credentials and the calendar.

use lockstep_config::{DayConfig, DayOpening};
use lockstep_core::{Calendar, StateMachine};
use lockstep_order_entry::passwords::Passwords;
use lockstep_record::Sequence;

/// The state that the copies reflect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Followed {
    /// [`StateMachine::access_sequence`].
    pub(crate) sequence: Sequence,
    /// [`StateMachine::is_seeded`].
    pub(crate) is_seeded: bool,
}

impl Followed {
    /// Makes the first copies, from the recovered state.
    pub fn start(machine: &StateMachine) -> (Self, Passwords, DayConfig) {
        let passwords = Passwords::default();
        let credentials = machine.sessions();
        let credentials = credentials.filter_map(|session| machine.credential(session.session));
        credentials.for_each(|credential| passwords.update(&credential));
        let followed = Self::of(machine);
        passwords.set_copied(followed.sequence);
        (followed, passwords, followed.calendar(machine.calendar()))
    }

    pub(crate) fn of(machine: &StateMachine) -> Self {
        Self { sequence: machine.access_sequence(), is_seeded: machine.is_seeded() }
    }

    /// The calendar to run. A venue without any definition opens no day, because its time zone and hours are not known
    /// yet; neither does a node that cannot read the logged calendar.
    pub(crate) fn calendar(&self, logged: Option<&Calendar>) -> DayConfig {
        let manual = || DayConfig { opening: DayOpening::Operator, ..DayConfig::default() };
        match logged.map(DayConfig::of) {
            Some(Ok(calendar)) => calendar,
            Some(Err(error)) => {
                tracing::error!(
                    error = error.to_string(),
                    "cannot read the venue's calendar, so this node opens and closes no trading day; upgrade its binary"
                );
                manual()
            }
            None if self.is_seeded => DayConfig::default(),
            None => manual(),
        }
    }
}
