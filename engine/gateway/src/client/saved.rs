//! Converts a client to and from its part of the handover state.

use super::link::{Link, Stage};
use super::{Client, Ending, LoginPacket, Phase};
use crate::context::Context;
use crate::requests::Requests;
use crate::state::{ClientState, EndingState, LinkState, PhaseState, PreludeState};
use data_encoding::BASE64;
use lockstep_net::ConnectionId;
use lockstep_order_entry::Prelude;
use lockstep_wire::link::Departure;
use lockstep_wire::soup::ServerSession;
use zeroize::Zeroizing;

const ENDINGS: [(Ending, EndingState); 5] = [
    (Ending::Logout, EndingState::Logout),
    (Ending::Gone(Departure::Lost), EndingState::Lost),
    (Ending::Gone(Departure::TimedOut), EndingState::TimedOut),
    (Ending::Gone(Departure::Violation), EndingState::Violation),
    (Ending::Gone(Departure::GatewayStop), EndingState::GatewayStop),
];

impl Client {
    /// A link that is still in its handshake is added to `abandoned`.
    pub fn export(&self, cx: &Context, abandoned: &mut Vec<u64>) -> ClientState {
        let link = match self.link.stage {
            Stage::Requested(id) => Some(LinkState::Requested(id.0)),
            Stage::Open(id) => Some(LinkState::Open(id.0)),
            Stage::Finished(id) => Some(LinkState::Finished(id.0)),
            _ => {
                abandoned.extend(self.link.id().map(|id| id.0));
                None
            }
        };
        let ending = ENDINGS.iter().find(|it| Some(it.0) == self.ending);
        assert_eq!(ending.is_some(), self.ending.is_some());
        ClientState {
            connection: self.socket.map(|id| id.0),
            number: self.number,
            accepted_ns: self.accepted_ns,
            address: self.address,
            user: self.user,
            phase: self.export_phase(),
            ending: ending.map(|it| it.1),
            token: self.token,
            confirmed: self.requests.confirmed(),
            requests: self.requests.entries().to_vec(),
            request_bytes: self.requests.entries().len(),
            sent_bytes: self.requests.sent_bytes() as u64,
            paused_ns: self.paused_ns,
            backlog_ns: self.backlog.exported(self.paused_ns.is_some(), &cx.clock),
            link,
            is_link_paused: self.link.is_paused,
            unlinked_ns: self.link.unlinked_ns,
            sent_ns: self.soup.sent_ns(),
            link_sent_ns: self.link.sent_ns,
        }
    }

    fn export_phase(&self) -> PhaseState {
        match self.phase {
            Phase::AwaitingLogin => PhaseState::AwaitingLogin(match self.prelude {
                Prelude::Nothing => PreludeState::Nothing,
                Prelude::Header => PreludeState::Header,
                Prelude::RestOfHeader(length) => PreludeState::RestOfHeader(length as u16),
            }),
            Phase::LoggingIn { ref packet, received_ns, session } => {
                PhaseState::LoggingIn { packet: BASE64.encode(&*packet.0), received_ns, session }
            }
            Phase::Trading { session, next_number } => PhaseState::Trading { session, next_number },
            Phase::Reading => PhaseState::Reading,
            Phase::Ended => PhaseState::Ended,
        }
    }

    /// The error names what is invalid. The client's idle timer starts again.
    pub fn import(index: u32, state: &ClientState, mut requests: Requests, cx: &Context) -> Result<Self, &'static str> {
        let sent_bytes = usize::try_from(state.sent_bytes).unwrap_or(usize::MAX);
        if !requests.restore(state.confirmed, &state.requests, sent_bytes) {
            return Err("requests");
        }
        let (phase, prelude) = import_phase(&state.phase)?;
        let ending = ENDINGS.iter().find(|it| Some(it.1) == state.ending);
        let mut backlog = state.backlog_ns;
        backlog.extend(&cx.clock);
        Ok(Self {
            index,
            socket: state.connection.map(ConnectionId),
            number: state.number,
            accepted_ns: state.accepted_ns,
            address: state.address,
            user: state.user,
            prelude,
            soup: import_session(state, cx),
            link: import_link(state, &phase, cx)?,
            phase,
            ending: ending.map(|it| it.0),
            requests,
            paused_ns: state.paused_ns,
            backlog,
            kept_bytes: 0,
            token: state.token,
        })
    }

    pub fn is_trading(&self) -> bool {
        matches!(self.phase, Phase::Trading { .. })
    }
}

fn import_phase(state: &PhaseState) -> Result<(Phase, Prelude), &'static str> {
    let mut prelude = Prelude::Nothing;
    let phase = match *state {
        PhaseState::AwaitingLogin(saved) => {
            prelude = match saved {
                PreludeState::Nothing => Prelude::Nothing,
                PreludeState::Header => Prelude::Header,
                PreludeState::RestOfHeader(length) => Prelude::RestOfHeader(length.into()),
            };
            Phase::AwaitingLogin
        }
        PhaseState::LoggingIn { ref packet, received_ns, session } => {
            let bytes = Zeroizing::new(BASE64.decode(packet.as_bytes()).unwrap_or_default());
            let packet = bytes.as_slice().try_into().map_err(|_| "login")?;
            Phase::LoggingIn { packet: LoginPacket(Zeroizing::new(packet)), received_ns, session }
        }
        PhaseState::Trading { session, next_number } => Phase::Trading { session, next_number },
        PhaseState::Reading => Phase::Reading,
        PhaseState::Ended => Phase::Ended,
    };
    Ok((phase, prelude))
}

fn import_session(state: &ClientState, cx: &Context) -> ServerSession {
    let timing = cx.settings.timing;
    let mut soup = ServerSession::logged_in(cx.clock.now_ns, timing);
    if state.paused_ns.is_some() {
        soup.handle_reading_paused();
    }
    match state.phase {
        PhaseState::AwaitingLogin(_) => soup = ServerSession::new(state.accepted_ns, timing),
        PhaseState::Trading { .. } | PhaseState::Reading if state.ending.is_none() => {}
        PhaseState::Trading { .. } if state.ending == Some(EndingState::Logout) && state.connection.is_some() => {}
        // A pending login decodes no input and has no timers. Login Accepted replaces the session.
        _ => soup.end(),
    }
    soup.handle_sent(state.sent_ns);
    soup
}

fn import_link(state: &ClientState, phase: &Phase, cx: &Context) -> Result<Link, &'static str> {
    let stage = match (state.link, phase) {
        (None, Phase::AwaitingLogin | Phase::Ended) => Stage::Unused,
        (None, Phase::LoggingIn { .. } | Phase::Trading { .. }) => Stage::Waiting,
        (Some(LinkState::Requested(id)), Phase::LoggingIn { .. } | Phase::Trading { .. }) => {
            Stage::Requested(ConnectionId(id))
        }
        (Some(LinkState::Open(id)), Phase::Trading { .. } | Phase::Reading) => Stage::Open(ConnectionId(id)),
        (Some(LinkState::Finished(id)), Phase::Trading { .. }) => Stage::Finished(ConnectionId(id)),
        _ => return Err("link"),
    };
    Ok(Link {
        stage,
        is_paused: state.is_link_paused,
        attempt_ns: 0,
        heard_ns: cx.clock.now_ns,
        sent_ns: state.link_sent_ns,
        unlinked_ns: state.unlinked_ns,
    })
}
