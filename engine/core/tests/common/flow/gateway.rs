//! Connections through a gateway and the cancel-only window: their commands, and random ones.

use super::{Mix, Step};
use crate::oracle::Oracle;
use crate::*;

/// Logs one of the small venue's sessions in through a gateway, for new messages only.
pub fn gateway_login(session: u32, token: u64, grace_ns: u64) -> Command {
    let mut command = login(session, &USERS[session as usize - 1], 0);
    let value = GatewayLogin { token, grace_ns }.encode().to_vec();
    command.parts.push((PartTag::GATEWAY_LOGIN.0, Policy::Halt, value));
    command
}

pub fn resume(session: u32, token: u64, requested_number: u64) -> Command {
    let body = Resume {
        connection: 100 + u64::from(session),
        requested_number,
        peer_address: [0; 16],
        peer_port: 0,
        _reserved: [0; 6],
        token,
    };
    command(session, 0, body)
}

pub fn disconnected(session: u32, epoch: u32, reason: u8) -> Command {
    command(session, epoch, Disconnect { connection: 0, reason, _reserved: [0; 7] })
}

pub fn stale(mut command: Command) -> Command {
    command.parts.push((PartTag::STALE.0, Policy::Halt, Vec::new()));
    command
}

pub fn start_cancel_only(duration: u64) -> Command {
    operator(StartCancelOnly { duration, _reserved: 0 })
}

impl Step {
    /// Like [`Self::command_of`], but most logins come through a gateway, links are lost and resumed, some requests are
    /// stale, and there are cancel-only windows.
    pub fn gateway_command(&self, oracle: &Oracle) -> Command {
        let session = u32::from(self.session) + 1;
        let epoch = oracle.epoch(session);
        let token = oracle.token(session);
        let is_valid = token.is_some_and(|(_, is_valid)| is_valid);
        let token = token.map_or(1, |(token, _)| token);
        let time = [3, 20, 1_000_000, 4_000_000_000][usize::from(self.price % 4)];
        let command = self.command_of(oracle, Mix::All);
        match (self.variation_value >> 8) % 64 {
            0..=4 => resume(session, token, [0, 1, 1, 1, 1, 2, 2, u64::MAX][usize::from(self.side)]),
            5 => resume(session, token + 1, 1),
            6 => disconnected(session, epoch, [7, 7, 7, 7, 7, 5, 3, 1][usize::from(self.side)]),
            7 if self.side < 3 => start_cancel_only([time % 23, time, u64::MAX][usize::from(self.side)]),
            8 => set_entry_state(b'V', 0, b'E'),
            9..=16 if !is_valid => gateway_login(session, token + 1, time),
            17..=22 if command.session != 0 => stale_request(command),
            // Most connections live long enough for a confirmation.
            _ if matches!(command.request, Request::Login(_)) && self.side != 0 => resume(session, token, 1),
            _ => command,
        }
    }
}

/// Marks the command if it is a client's request.
fn stale_request(command: Command) -> Command {
    match command.request {
        Request::Login(_) | Request::Logout(_) | Request::Disconnect(_) => command,
        _ if command.with_bytes(|bytes| Record::parse(bytes).unwrap().0.header().kind.0 >= 64) => command,
        _ => stale(command),
    }
}
