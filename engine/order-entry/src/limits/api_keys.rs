//! Gives the keys of the trading API only the connections that other sessions do not need (decision 0172).
//!
//! **Invariant:** keys never use the last sixteenth of the connections of this node or of a gateway. That part is for
//! new connections, which have not shown a password yet. When another session logs in there, a key loses its
//! connection.
//!
//! A key's orders do not depend on its connection, and its history continues at its next login.

use crate::gateway::link::Role;
use crate::{Connection, OrderEntry, Out, StreamSource, slot_of};
use lockstep_config::connections_with_keys_max;
use lockstep_net::ConnectionId;
use lockstep_record::ResumeRefusal;
use lockstep_record::command::DisconnectReason;
use lockstep_record::event::LoginRejectReason;
use lockstep_runtime::event_log::LoginRefusal;
use lockstep_wire::link::Refusal;
use lockstep_wire::soup::{DEBUG_PACKET_LENGTH_MAX, FRAME_HEADER_LENGTH, KeysFull, encode_debug};

/// The connections that share one `network.connections_max`.
#[derive(Clone, Copy)]
struct Pool {
    /// The watch connection of the gateway whose clients these are. `None` for all connections of this node.
    gateway: Option<ConnectionId>,
    connections_max: usize,
}

impl Pool {
    fn has(&self, connection: &Connection) -> bool {
        let gateway = connection.link.and_then(|link| link.watch);
        connection.is_authenticated() && (self.gateway.is_none() || self.gateway == gateway)
    }

    /// Writes the Debug packet that names this limit.
    fn explain<'a>(&self, packet: &'a mut [u8; DEBUG_PACKET_LENGTH_MAX]) -> &'a [u8] {
        let process = if self.gateway.is_some() { "gateway" } else { "node" };
        let length = encode_debug(&KeysFull { process, connections_max: self.connections_max }, packet);
        &packet[..length]
    }
}

impl<S: StreamSource> OrderEntry<S> {
    /// Returns whether the verified login of an API key may continue. Otherwise it has been rejected.
    pub(crate) fn admit_api_key(&mut self, id: ConnectionId, out: &mut impl Out) -> bool {
        let Some(pool) = self.full_pool(id) else { return true };
        self.counters.refused.add(1);
        self.log_rejection(id, LoginRefusal::KeysFull);
        out.send_all(id, pool.explain(&mut [0; DEBUG_PACKET_LENGTH_MAX]));
        self.reject_login(id, LoginRejectReason::SessionNotAvailable, out);
        false
    }

    /// Disconnects the newest API keys, until the authenticated connection `id` is not in the part that keys must leave
    /// free. If a password worker has the table of the keys, the next login makes up for that.
    pub(crate) fn displace_api_keys(&mut self, id: ConnectionId, out: &mut impl Out) {
        while let Some(pool) = self.full_pool(id) {
            let newest = self.verifier.passwords.try_with_api_keys(|keys| {
                let connections = self.connections.iter().flatten();
                let of_keys = connections.filter(|it| pool.has(it) && keys.contains(&it.verified.0));
                of_keys.max_by_key(|it| it.number).map(|it| it.id)
            });
            let Some(key) = newest.flatten() else { return };
            self.disconnect_api_key(key, pool, out);
        }
    }

    /// The node's or the gateway's connections, if other sessions than that of `id` use all that keys may have. The
    /// session's own connections are not counted, because a login replaces them.
    fn full_pool(&self, id: ConnectionId) -> Option<Pool> {
        let own = self.connections[slot_of(id)].as_ref().filter(|it| it.id == id && it.is_authenticated())?;
        let gateway = own.link.and_then(|link| link.watch);
        let clients_max = gateway.and_then(|watch| self.gateways.clients_max(watch));
        let of_gateway = clients_max.map(|count| Pool { gateway, connections_max: count as usize });
        let of_node = Pool { gateway: None, connections_max: self.connections_max };
        of_gateway.into_iter().chain([of_node]).find(|pool| {
            let limit = connections_with_keys_max(pool.connections_max);
            let others = self.connections.iter().flatten().filter(|it| pool.has(it) && it.verified != own.verified);
            // Far from the limit, the connections are not scanned.
            self.open > limit && others.count() >= limit
        })
    }

    fn disconnect_api_key(&mut self, id: ConnectionId, pool: Pool, out: &mut impl Out) {
        self.counters.evicted.add(1);
        let why = "another session needs its connection; raise network.connections_max";
        self.log_gateway(id, "disconnecting an API key", Some(why));
        let mut packet = [0; DEBUG_PACKET_LENGTH_MAX];
        let packet = pool.explain(&mut packet);
        let Some(link) = self.connection(id).and_then(|it| it.link.as_mut()) else {
            out.send_all(id, packet);
            return self.drop_connection(id, DisconnectReason::IoError, true, out);
        };
        // The log must not record a lost link, which the gateway could resume.
        link.role = Role::Departed;
        let text = str::from_utf8(&packet[FRAME_HEADER_LENGTH..]).unwrap_or_default();
        self.refuse_link(id, Refusal::Session(ResumeRefusal::Disconnected as u8), text, out);
    }
}
