//! The feature `attribution`: an execution can name the counterparty's firm.
//!
//! An order opts in with the option `Attributed`. Only sessions at protocol level 1 receive the
//! field; all other streams are byte-identical to those without the feature. Reverting the feature
//! resets every session to level 0.

use crate::matching::reports::outbox::Outbox;
use crate::state::definition::firm::{BLANK_FIRM, Firms};
use crate::state::machine::StateMachine;
use crate::state::orders::order::{Detail, KEPT_ATTRIBUTED};
use crate::state::sessions::session::{LEVEL_MAX, Sessions};
use lockstep_record::command::ArchivedSetProtocolLevel;
use lockstep_record::event::{Event, EventSink, Executed, ExecutedWith, Refusal};
use lockstep_record::{Record, SessionId};

impl StateMachine {
    pub(crate) fn set_protocol_level<S: EventSink>(
        &mut self,
        _: &Record<'_>,
        body: &ArchivedSetProtocolLevel,
        _: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let id = SessionId(body.session.to_native());
        if self.sessions.find(id).is_none() {
            return Err(Refusal::Undefined);
        }
        if body.level > LEVEL_MAX {
            return Err(Refusal::Value);
        }
        self.sessions.set_level(id, body.level);
        Ok(())
    }
}

/// Reports an execution to a session of any protocol level. `other` is the order on the other side.
#[cold]
pub(crate) fn deliver_execution<S: EventSink>(
    sessions: &mut Sessions,
    firms: &Firms,
    session: SessionId,
    executed: &Executed,
    other: &Detail,
    out: &mut Outbox<'_, S>,
) {
    let Some(counterparty) = counterparty_for(sessions, firms, session, other) else {
        return out.deliver(sessions, session, Event::Executed(executed));
    };
    let executed = ExecutedWith { executed: *executed, counterparty };
    out.deliver(sessions, session, Event::ExecutedWith(&executed));
}

/// The firm of the order `other` as a session may see it. `None` if its protocol level has no such field.
#[inline]
pub(crate) fn counterparty_for(
    sessions: &Sessions,
    firms: &Firms,
    session: SessionId,
    other: &Detail,
) -> Option<[u8; 4]> {
    let has_field = sessions.get(session).level != 0;
    has_field.then(|| if other.kept & KEPT_ATTRIBUTED == 0 { BLANK_FIRM } else { firms.code(other.firm()) })
}
