//! Drop copy sessions (docs/how-to/drop-copy.md).
//!
//! **Invariant:** a session id is for order entry or for drop copy from its first definition on, and a drop copy
//! session keeps its user and its firm. Every message of a drop copy stream was therefore made for the user who can
//! replay it.

use crate::matching::definition::staging::Pending;
use crate::state::bounds::SESSIONS_MAX;
use crate::state::machine::StateMachine;
use crate::state::sessions::drop_copy::{DROP_COPY_SESSIONS_MAX, DropCopy, DropCopySession};
use lockstep_record::event::Refusal;
use lockstep_record::{FirmId, PartTag, Record, SessionId};

impl StateMachine {
    /// Checks the drop copy part of a session's definition. Returns `None` for an order entry session.
    pub(crate) fn check_drop_copy(
        &self,
        record: &Record<'_>,
        id: SessionId,
        user: [u8; 6],
        firm: FirmId,
        pending: &Pending,
    ) -> Result<Option<DropCopySession>, Refusal> {
        let scope = match record.parts().find(PartTag::DROP_COPY) {
            Some(part) => Some(part.u8().and_then(DropCopy::from_u8).ok_or(Refusal::Value)?),
            None => None,
        };
        // Release 0.3.0 refuses this letter in the same way.
        if scope == Some(DropCopy::Funds) && !self.features.has_funds_drop_copy() {
            return Err(Refusal::Value);
        }
        let before = self.drop_copy_session(id, pending);
        if self.has_session(id, pending) && before.is_some() != scope.is_some() {
            return Err(Refusal::SessionKindFixed);
        }
        let Some(scope) = scope else {
            return Ok(None);
        };
        // The feed's store needs one id for a stream of its own.
        if id.0 == SESSIONS_MAX {
            return Err(Refusal::Value);
        }
        if before.is_some_and(|before| (before.user, before.firm) != (user, firm)) {
            return Err(Refusal::DropCopyOwnerFixed);
        }
        let has_stream = |it: Option<DropCopySession>| it.is_some_and(|it| it.scope.has_stream());
        if scope.has_stream() && !has_stream(before) {
            let unchanged =
                self.sessions.index.drop_copy_sessions().filter(|id| !pending.drop_copy.contains_key(&id.0));
            let ids = unchanged.chain(pending.drop_copy.keys().copied().map(SessionId));
            let streams = ids.filter(|id| has_stream(self.drop_copy_session(*id, pending)));
            if streams.count() >= DROP_COPY_SESSIONS_MAX {
                return Err(Refusal::DropCopyCapacity);
            }
        }
        Ok(Some(DropCopySession { user, firm, scope }))
    }

    pub(crate) fn has_funds_drop_copy(&self) -> bool {
        self.sessions.index.drop_copy_sessions().any(|id| self.sessions.get(id).drop_copy == Some(DropCopy::Funds))
    }

    fn drop_copy_session(&self, id: SessionId, pending: &Pending) -> Option<DropCopySession> {
        pending.drop_copy.get(&id.0).copied().or_else(|| {
            let session = self.sessions.find(id)?;
            Some(DropCopySession { user: session.user, firm: session.firm, scope: session.drop_copy? })
        })
    }

    /// Ends the connections of a drop copy session. They are not in the log, so this renews the credential: each node
    /// closes the connections that were verified against an older one. It has no effect on an order entry session.
    pub(crate) fn end_drop_copy_logins(&mut self, id: SessionId) {
        let session = self.sessions.get_mut(id);
        if session.drop_copy.is_some() {
            let before = *session;
            session.credential_sequence = self.applied.sequence;
            self.sessions.credential_sequence = self.applied.sequence;
            self.sessions.reindex(id, &before);
        }
    }
}
