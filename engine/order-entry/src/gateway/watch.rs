//! The watch connections of gateways: they carry the node's status, and the confirmations for all links of a gateway.
//!
//! **Invariant:** a link ends with its watch connection. So a gateway that is frozen or revoked loses even the links
//! that the node is not reading, such as one whose login waits for a hash, and a confirmation is never silently lost.

use super::link::{Link, Role, send};
use crate::{CLOSES_MAX, Closing, Connection, OrderEntry, Out, StreamSource, slot_of};
use lockstep_net::ConnectionId;
use lockstep_pipeline::secrets::gateway_keys::{GatewayKey, GatewayKeys};
use lockstep_pipeline::status::upgrade_status::UpgradeStatus;
use lockstep_record::command::DisconnectReason;
use lockstep_runtime::keyed_hash::KeyedHash;
use lockstep_runtime::platform::SharedPlatform;
use lockstep_wire::link::{Hello, Key, NodePacket, Status};
use std::net::SocketAddr;
use std::sync::Arc;

/// What order entry needs to serve gateways.
#[derive(Debug)]
pub struct Gateways {
    /// `cluster.partition`.
    pub(crate) partition: u8,
    keys: GatewayKeys,
    /// A copy of `keys`, with its version.
    known: (u64, Arc<[GatewayKey]>),
    pub(crate) platform: SharedPlatform,
    /// Makes a nonce from each value of `nonces`.
    random: KeyedHash,
    nonces: u64,
    watches: Vec<Watch>,
    upgrade: Arc<UpgradeStatus>,
    /// True if `upgrade.gateways` is out of date.
    has_changed: bool,
}

#[derive(Clone, Copy, Debug)]
struct Watch {
    id: ConnectionId,
    hello: Hello,
    peer: SocketAddr,
    sender: Sender,
    /// The gateway's `network.connections_max`. `None` before its first heartbeat, and before release 0.5.0.
    clients_max: Option<u32>,
    /// What it was sent last, with the version of the nodes' addresses.
    sent: Option<(Status, u64)>,
    /// True once its connection is closed or being closed. Its links are closed in the next duty cycle.
    has_ended: bool,
}

/// Who has opened a watch connection, according to its last heartbeat.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Sender {
    /// A gateway, with its release unless it is 0.3.0 or has not sent a heartbeat yet.
    Gateway(Option<[u16; 3]>),
    /// A command that waits for an upgrade. It has no clients, so it does not count as a gateway.
    Command,
}

impl Gateways {
    /// `seed` must be random, and used for nothing else.
    pub fn new(partition: u8, keys: GatewayKeys, platform: SharedPlatform, seed: [u8; 16]) -> Self {
        Self {
            partition,
            known: (keys.version(), keys.all()),
            keys,
            platform,
            random: KeyedHash(seed),
            nonces: 0,
            watches: Vec::new(),
            upgrade: Arc::default(),
            has_changed: false,
        }
    }

    /// Publishes the gateways' releases in `upgrade`, and answers upgrade queries from it.
    pub fn sharing(self, upgrade: Arc<UpgradeStatus>) -> Self {
        Self { upgrade, ..self }
    }

    pub(super) fn set_release(&mut self, id: ConnectionId, release: Option<[u16; 3]>) {
        self.set_sender(id, Sender::Gateway(release));
    }

    pub(super) fn set_clients_max(&mut self, id: ConnectionId, count: u32) {
        if let Some(watch) = self.watches.iter_mut().find(|watch| watch.id == id) {
            watch.clients_max = Some(count);
        }
    }

    /// The most clients of the gateway that has this watch connection, if it has reported that.
    pub(crate) fn clients_max(&self, id: ConnectionId) -> Option<u32> {
        self.watches.iter().find(|watch| watch.id == id)?.clients_max
    }

    fn set_sender(&mut self, id: ConnectionId, sender: Sender) {
        if let Some(watch) = self.watches.iter_mut().find(|watch| watch.id == id)
            && watch.sender != sender
        {
            watch.sender = sender;
            self.has_changed = true;
        }
    }

    /// The watch connections of gateways, each with the gateway's release.
    fn connected(&self) -> impl Iterator<Item = (&Watch, Option<[u16; 3]>)> {
        self.watches.iter().filter_map(|watch| match watch.sender {
            Sender::Gateway(release) => Some((watch, release)),
            Sender::Command => None,
        })
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.watches.is_empty()
    }

    pub(crate) fn key(&self, fingerprint: u64) -> Option<&GatewayKey> {
        let mut keys = self.known.1.iter();
        keys.find(|key| key.fingerprint() == fingerprint)
    }

    pub(super) fn next_nonce(&mut self) -> [u8; 16] {
        self.nonces += 2;
        let [low, high] = [self.nonces, self.nonces + 1].map(|n| u128::from(self.random.of(n)));
        (high << 64 | low).to_le_bytes()
    }

    /// The watch connection of the gateway that sent `hello`.
    pub(super) fn watch_of(&self, hello: &Hello) -> Option<ConnectionId> {
        let name = |hello: &Hello| (hello.fingerprint, hello.instance);
        let mut live = self.watches.iter().filter(|watch| !watch.has_ended);
        let watch = live.find(|watch| name(&watch.hello) == name(hello));
        watch.map(|watch| watch.id)
    }
}

impl<S: StreamSource> OrderEntry<S> {
    /// Makes `id` its gateway's watch connection, in place of any older one.
    pub(super) fn begin_watch(&mut self, id: ConnectionId, link: Link, out: &mut impl Out) {
        if let Some(older) = self.gateways.watch_of(&link.hello) {
            self.drop_connection(older, DisconnectReason::IoError, false, out);
        }
        let now_ns = self.now_ns;
        let Some(connection) = self.connection(id) else {
            return;
        };
        let role = Role::Watch;
        connection.link = Some(Link { role, ..link });
        connection.soup.skip_login();
        connection.soup.begin(now_ns);
        let peer = connection.peer;
        let sender = Sender::Gateway(None);
        self.gateways.watches.push(Watch {
            id,
            hello: link.hello,
            peer,
            sender,
            clients_max: None,
            sent: None,
            has_ended: false,
        });
        self.gateways.has_changed = true;
        self.log_gateway(id, "gateway connected", None);
        self.serve_watches(out);
    }

    /// Call it when a watch connection is closed, by either side.
    pub(crate) fn end_watch(&mut self, id: ConnectionId, peer: SocketAddr) {
        let mut watches = self.gateways.watches.iter_mut();
        if let Some(watch) = watches.find(|watch| watch.id == id && !watch.has_ended) {
            watch.has_ended = true;
            self.log_gateway_at(peer, true, "gateway disconnected", None);
        }
    }

    /// Sends what has changed, and closes the links of gateways that are gone.
    pub(crate) fn serve_watches(&mut self, out: &mut impl Out) {
        self.refresh_gateway_keys(out);
        self.close_gateways_after(self.now_ns - self.read_ns, out);
        let status = self.status_for_gateways();
        for at in 0..self.gateways.watches.len() {
            let watch = self.gateways.watches[at];
            if !watch.has_ended && watch.sent != Some(status) {
                self.send_status(watch.id, out);
            }
        }
        self.end_orphaned_links();
    }

    /// Closes the connections of gateways for which a stall of this node was too long. Requests in their sockets may be
    /// stale by now, and only the gateway knows their age. It resumes the links, and marks those requests.
    pub(super) fn close_gateways_after(&mut self, stall_ns: u64, out: &mut impl Out) {
        let is_too_long = |_: &Gateways, hello: &Hello| stall_ns >= hello.stale_after_ns;
        self.close_watches(is_too_long, "this node was stalled", out);
    }

    /// Follows a change of the keys, and closes the connections of gateways whose key is gone.
    pub(super) fn refresh_gateway_keys(&mut self, out: &mut impl Out) {
        let gateways = &mut self.gateways;
        let version = gateways.keys.version();
        if version != gateways.known.0 {
            gateways.known = (version, gateways.keys.all());
            let is_revoked = |all: &Gateways, hello: &Hello| all.key(hello.fingerprint).is_none();
            self.close_watches(is_revoked, "its key was removed", out);
        }
    }

    fn close_watches(&mut self, must_close: impl Fn(&Gateways, &Hello) -> bool, why: &'static str, out: &mut impl Out) {
        for at in 0..self.gateways.watches.len() {
            let watch = self.gateways.watches[at];
            if !watch.has_ended && must_close(&self.gateways, &watch.hello) {
                self.log_gateway(watch.id, "closing a gateway's connections", Some(why));
                self.drop_connection(watch.id, DisconnectReason::IoError, false, out);
            }
        }
        self.end_orphaned_links();
    }

    /// Ends all links of the gateways that are gone at once, because their unread requests may be stale. Closing the
    /// sockets takes much longer, and is left to [`Self::close_next_orphans`].
    fn end_orphaned_links(&mut self) {
        while let Some(at) = self.gateways.watches.iter().position(|watch| watch.has_ended) {
            let watch = Some(self.gateways.watches.swap_remove(at).id);
            self.gateways.has_changed = true;
            // A link that its peer has closed meanwhile may have passed its slot to one of the new orphans.
            let connections = &self.connections;
            self.orphans.retain(|&id| connections[slot_of(id)].as_ref().is_some_and(|c| c.id == id));
            let is_orphan =
                |c: &&mut Connection| c.closing == Closing::No && c.link.is_some_and(|link| link.watch == watch);
            for slot in 0..self.connections.len() {
                if let Some(link) = self.connections[slot].as_mut().filter(is_orphan) {
                    let id = link.id;
                    link.closing = Closing::Queued;
                    self.disconnect(id, DisconnectReason::IoError);
                    self.orphans.push_back(id);
                }
            }
            assert!(self.orphans.len() <= self.connections.len(), "a slot has at most one orphan");
        }
        if std::mem::take(&mut self.gateways.has_changed) {
            self.publish_gateways();
        }
    }

    /// Closes the sockets of up to [`CLOSES_MAX`] ended links. Returns their number.
    #[cold]
    pub(crate) fn close_next_orphans(&mut self, out: &mut impl Out) -> usize {
        let mut closed = 0;
        while closed < CLOSES_MAX
            && let Some(id) = self.orphans.pop_front()
        {
            self.close(id, false, out);
            closed += 1;
        }
        closed
    }

    #[cold]
    fn publish_gateways(&self) {
        let gateways = &self.gateways;
        gateways.upgrade.gateways.set(gateways.connected().map(|(watch, release)| (watch.peer, release)).collect());
        self.counters.gateways.set(gateways.connected().count() as u64);
        if let Some(cluster) = &self.redirector {
            cluster.set_gateway(gateways.connected().next().map_or(0, |(watch, _)| watch.hello.fingerprint));
        }
    }

    /// Responds to a command that waits until the nodes run `binary`.
    pub(super) fn report_upgrade(&mut self, id: ConnectionId, binary: u64, out: &mut impl Out) {
        self.gateways.set_sender(id, Sender::Command);
        let progress = self.gateways.upgrade.progress(binary, self.now_ns);
        self.send_to_watch(id, &NodePacket::Upgrade(progress), out);
    }

    fn status_for_gateways(&self) -> (Status, u64) {
        let term = self.serving_term();
        let single = Status { term, ..Status::default() };
        let cluster = self.redirector.as_ref();
        cluster.map_or((single, 0), |cluster| cluster.for_gateways(term))
    }

    /// Sends the status, which is also the heartbeat, and before it the nodes' addresses if they have changed.
    pub(crate) fn send_status(&mut self, id: ConnectionId, out: &mut impl Out) {
        let (status, version) = self.status_for_gateways();
        let mut watches = self.gateways.watches.iter_mut();
        let Some(watch) = watches.find(|watch| watch.id == id) else {
            return;
        };
        let before = watch.sent.replace((status, version));
        let mut is_sent = true;
        if let Some(cluster) = &self.redirector
            && before.is_none_or(|before| before.1 != version)
        {
            let nodes = cluster.order_ports();
            for (index, (node, address)) in nodes.iter().enumerate() {
                let packet = NodePacket::Address { index: index as u8, count: nodes.len() as u8, node: *node, address };
                is_sent &= send(id, &packet, out);
            }
        }
        if is_sent {
            self.send_to_watch(id, &NodePacket::Status(status), out);
        } else {
            self.drop_connection(id, DisconnectReason::IoError, false, out);
        }
    }

    /// Passes a confirmation for the link `id` to its gateway.
    pub(crate) fn confirm(&mut self, id: ConnectionId, token: u64, applied: u64, out: &mut impl Out) {
        if let Some(watch) = self.connection(id).and_then(|c| c.link?.watch) {
            self.send_to_watch(watch, &NodePacket::Confirmed { token, applied }, out);
        }
    }

    /// A gateway that does not read its watch connection loses it.
    fn send_to_watch(&mut self, id: ConnectionId, packet: &NodePacket<'_>, out: &mut impl Out) {
        if !send(id, packet, out) {
            self.drop_connection(id, DisconnectReason::IoError, false, out);
        }
    }
}
