//! Resume: a gateway process continues a client's connection on a new link (docs/decisions/0100).
//!
//! **Invariant:** a resume never replaces another connection of the session, because every login replaces the token.
//! A resume's count of requests is final, because the new epoch makes all later requests of older links ineffective.

use crate::matching::reports::outbox::Outbox;
use crate::state::machine::StateMachine;
use lockstep_record::command::ArchivedResume;
use lockstep_record::event::{ConnectionEnd, Control, EventSink};
use lockstep_record::{Record, ResumeRefusal, SessionId, StreamNumber};

impl StateMachine {
    pub(crate) fn resume<S: EventSink>(&mut self, record: &Record<'_>, body: &ArchivedResume, out: &mut Outbox<'_, S>) {
        let source = record.header().source;
        let id = source.session;
        let gateway = source.gateway;
        let connection = body.connection.to_native();
        self.end_grace_if_overdue(id, out);
        let control = match self.check_resume(id, body) {
            Ok(requests) => {
                self.connect(source, connection, ConnectionEnd::Resumed, out);
                let session = self.sessions.get(id);
                Control::Resumed {
                    gateway,
                    connection,
                    session: id,
                    epoch: session.epoch,
                    session_name: self.day.session_name,
                    first_number: StreamNumber(body.requested_number.to_native()),
                    next_number: StreamNumber(session.next_outbound),
                    requests,
                }
            }
            Err(reason) => Control::ResumeRefused { gateway, connection, reason },
        };
        out.control(&control);
    }

    /// Returns the number of requests applied since the login.
    fn check_resume(&self, id: SessionId, body: &ArchivedResume) -> Result<u64, ResumeRefusal> {
        // A recovery may have lost the session's definition.
        let undefined = match self.day.timeline {
            0 => ResumeRefusal::UnknownSession,
            _ => ResumeRefusal::TimelineChanged,
        };
        let session = self.sessions.find(id).ok_or(undefined)?;
        let token = body.token.to_native();
        let Some(through) = session.through_gateway.filter(|it| it.login.token == token) else {
            // The token was replaced, was lost with a part of the log, or belongs to a connection that read a past day.
            return Err(if session.timeline != self.day.timeline {
                ResumeRefusal::TimelineChanged
            } else if !self.day.open {
                ResumeRefusal::DayClosed
            } else {
                ResumeRefusal::NewerLogin
            });
        };
        if let Some(reason) = through.ended {
            return Err(reason);
        }
        assert!(self.day.open, "the close of the day voids all tokens");
        let readable = session.first_readable..=session.next_outbound;
        if !readable.contains(&body.requested_number.to_native()) {
            return Err(ResumeRefusal::SequenceNumber);
        }
        Ok(through.requests)
    }
}
