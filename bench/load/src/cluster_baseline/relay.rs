//! The baseline's gateway: it copies bytes between each client and a connection of its own to the leader.

use super::{CONNECTIONS_MAX, Role};
use anyhow::Result;
use lockstep_net::{AnyDriver, Close, CloseReason, ConnectionId, Connections, Driver, Handler, ListenerId};
use std::io;
use std::net::SocketAddr;

pub(super) struct Relay {
    leader: SocketAddr,
    /// The other end of each connection, by slot.
    partners: [Option<ConnectionId>; CONNECTIONS_MAX as usize],
    /// Clients that have no connection to the leader yet.
    accepted: Vec<ConnectionId>,
}

impl Relay {
    pub fn new(leader: SocketAddr) -> Self {
        Self { leader, partners: [None; _], accepted: Vec::new() }
    }

    fn partner(&mut self, connection: ConnectionId) -> &mut Option<ConnectionId> {
        &mut self.partners[connection.slot() as usize]
    }
}

impl Role for Relay {
    fn do_work(&mut self, driver: &mut AnyDriver) -> Result<usize> {
        let work = self.accepted.len();
        while let Some(client) = self.accepted.pop() {
            let link = driver.connect(self.leader)?;
            *self.partner(client) = Some(link);
            *self.partner(link) = Some(client);
        }
        Ok(work)
    }
}

impl Handler for Relay {
    fn accepted(&mut self, connections: &mut Connections, _: ListenerId, client: ConnectionId, _: SocketAddr) {
        connections.pause(client);
        self.accepted.push(client);
    }

    fn connected(&mut self, connections: &mut Connections, link: ConnectionId, result: Result<(), io::ErrorKind>) {
        match result {
            Ok(()) => self.sendable(connections, link),
            Err(_) => self.closed(connections, link, CloseReason::Reset),
        }
    }

    fn received(&mut self, connections: &mut Connections, from: ConnectionId, bytes: &[u8]) -> usize {
        let sent = self.partner(from).map_or(0, |to| connections.send(to, bytes));
        if sent < bytes.len() {
            connections.pause(from);
        }
        sent
    }

    fn sendable(&mut self, connections: &mut Connections, connection: ConnectionId) {
        if let Some(partner) = *self.partner(connection) {
            connections.resume(partner);
        }
    }

    fn closed(&mut self, connections: &mut Connections, connection: ConnectionId, _: CloseReason) {
        if let Some(partner) = self.partner(connection).take() {
            connections.close(partner, Close::AfterFlush);
        }
    }
}
