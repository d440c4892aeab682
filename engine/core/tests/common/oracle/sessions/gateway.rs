//! The oracle's connections through a gateway, and its cancel-only window.

use crate::oracle::*;

/// The latest login of a session, if it came through a gateway.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Through {
    pub token: u64,
    pub grace: u64,
    pub requests: u64,
    pub void: Option<ResumeRefusal>,
}

impl Through {
    pub fn of(command: &Command) -> Option<Self> {
        let (_, _, value) = command.parts.iter().find(|part| part.0 == 400)?;
        let word = |at: usize| u64::from_le_bytes(value[at..at + 8].try_into().unwrap());
        Some(Self { token: word(0), grace: word(8), requests: 0, void: None })
    }
}

impl Oracle {
    /// The token of the session's latest login, if it had one, and whether it is still valid.
    pub fn token(&self, id: u32) -> Option<(u64, bool)> {
        let through = self.sessions.get(&id)?.through?;
        Some((through.token, through.void.is_none()))
    }

    pub(crate) fn void(&mut self, id: u32, why: ResumeRefusal) {
        let through = &mut self.sessions.get_mut(&id).unwrap().through;
        if let Some(through) = through.as_mut().filter(|it| it.void.is_none()) {
            through.void = Some(why);
        }
    }

    pub(crate) fn resume(&mut self, id: u32, body: &Resume) {
        let gateway = Gateway(GATEWAY);
        let connection = body.connection;
        let session = &self.sessions[&id];
        let through = session.through.filter(|it| it.token == body.token);
        let number = body.requested_number;
        let is_readable = session.first_readable <= number && number <= session.next_outbound;
        let refusal = match through {
            None if self.day_open => Some(ResumeRefusal::NewerLogin),
            None => Some(ResumeRefusal::DayClosed),
            Some(through) => through.void.or((!is_readable).then_some(ResumeRefusal::SequenceNumber)),
        };
        if let Some(reason) = refusal {
            return self.output.push(Output::Control(Control::ResumeRefused { gateway, connection, reason }));
        }
        if session.connected {
            self.end(id, ConnectionEnd::Resumed);
        }
        self.protection.risk.disconnected.remove(&id);
        let session = self.sessions.get_mut(&id).unwrap();
        session.epoch += 1;
        session.connected = true;
        session.connection = connection;
        self.output.push(Output::Control(Control::Resumed {
            gateway,
            connection,
            session: SessionId(id),
            epoch: ConnectionEpoch(session.epoch),
            session_name: self.session_name,
            first_number: StreamNumber(number),
            next_number: StreamNumber(session.next_outbound),
            requests: through.unwrap().requests,
        }));
    }

    pub(crate) fn count_for_gateway(&mut self, id: u32) {
        let session = self.sessions.get_mut(&id).unwrap();
        let Some(through) = &mut session.through else {
            return;
        };
        through.requests += 1;
        if through.requests % 32 == 0 {
            self.output.push(Output::Control(Control::RequestsConfirmed {
                gateway: Gateway(GATEWAY),
                connection: session.connection,
                token: through.token,
                requests: through.requests,
            }));
        }
    }

    pub(crate) fn is_stale(&self, id: u32, options: &Read) -> bool {
        options.is_marked_stale && self.sessions[&id].through.is_some()
    }

    /// Why an order or a replace is rejected before anything else is checked.
    pub(crate) fn restriction(&self, id: u32, options: &Read) -> Option<RejectReason> {
        let reasons = [
            (self.is_stale(id, options), RejectReason::Stale),
            (self.window.is_some(), RejectReason::CancelOnly),
            (self.protection.risk.over_rate, RejectReason::RiskPortMessageRate),
        ];
        reasons.into_iter().find_map(|(applies, reason)| applies.then_some(reason))
    }

    pub(crate) fn start_window(&mut self, duration: u64) {
        if duration != 0 && duration <= 86_400_000_000_000 {
            self.set_window(Some(self.now + duration));
        }
    }

    pub(crate) fn end_due_window(&mut self) {
        if self.window.is_some_and(|until| until <= self.now) {
            self.set_window(None);
        }
    }

    pub(crate) fn set_window(&mut self, until: Option<u64>) {
        let code = match (std::mem::replace(&mut self.window, until), until) {
            (None, None) => return,
            (None, Some(_)) => Some(SystemEventCode::CancelOnly),
            (Some(_), None) => Some(SystemEventCode::CancelOnlyEnded),
            (Some(_), Some(_)) => None,
        };
        let until = Timestamp(until.unwrap_or(0));
        self.output.push(Output::Control(Control::CancelOnly { until }));
        if let Some(code) = code.filter(|_| self.day_open) {
            self.broadcast(code);
        }
    }
}
