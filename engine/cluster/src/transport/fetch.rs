//! Fetches chunks from peers for the repair worker, with the messages of a state sync.

use super::Peers;
use crate::protocol::control::{ChunkHeader, ControlMessage};
use crate::replication::catch_up::{ReadChunk, checksum};
use lockstep_journal::state_sync::{Chunk, ChunkPosition};
use lockstep_net::Connections;
use lockstep_pipeline::status::repairs::{FetchRequest, FetchResponse, Repairs};
use lockstep_raft::NodeId;

/// A peer that takes longer counts as having no copy. It may have to decompress an archived segment first.
const TIMEOUT_NS: u64 = 10_000_000_000;

/// The outstanding request.
#[derive(Debug)]
pub(super) struct Fetch {
    node: NodeId,
    at: ChunkPosition,
    until_ns: u64,
    response: Option<Chunk>,
}

impl Peers {
    /// Sends the worker's request, and returns the response to it. Returns the amount of work.
    #[inline]
    pub fn poll_fetch(&mut self, repairs: &Repairs, connections: &mut Connections) -> usize {
        if self.fetch.is_some() {
            self.finish_fetch(repairs);
            return usize::from(self.fetch.is_none());
        }
        let Some(request) = repairs.take_request() else {
            return 0;
        };
        self.begin_fetch(request, repairs, connections);
        1
    }

    #[cold]
    fn begin_fetch(&mut self, request: FetchRequest, repairs: &Repairs, to: &mut Connections) {
        let connected = self.peers.iter().filter(|peer| peer.is_up);
        let nodes = connected.map(|peer| peer.node);
        let Some(node) = nodes.filter(|node| node.0 >= request.node_min).min() else {
            return repairs.respond(FetchResponse::NoPeer);
        };
        let control = ControlMessage::ChunkRequest(request.at);
        self.send_control(to, |other| (other == node).then_some(control));
        self.fetch = Some(Fetch { node, at: request.at, until_ns: self.now_ns + TIMEOUT_NS, response: None });
    }

    /// Repeats the outstanding request if it was for `node`, whose connection is new. The old one may have lost it.
    pub(super) fn repeat_fetch(&mut self, node: NodeId, to: &mut Connections) {
        if let Some(&Fetch { at, .. }) = self.fetch.as_ref().filter(|it| it.node == node && it.response.is_none()) {
            self.send_control(to, |other| (other == node).then_some(ControlMessage::ChunkRequest(at)));
        }
    }

    #[cold]
    fn finish_fetch(&mut self, repairs: &Repairs) {
        let is_over = self
            .fetch
            .as_ref()
            .is_some_and(|fetch| fetch.response.is_some() || !self.is_up(fetch.node) || self.now_ns >= fetch.until_ns);
        if let Some(Fetch { node, response, .. }) = self.fetch.take_if(|_| is_over) {
            let node = node.0;
            let chunk = response.unwrap_or_default();
            repairs.respond(FetchResponse::Chunk { node, chunk });
        }
    }

    /// Handles a chunk from a peer. One that was not requested is dropped.
    pub(super) fn handle_fetched(&mut self, node: NodeId, header: &ChunkHeader, bytes: &[u8]) {
        let is_awaited = |fetch: &&mut Fetch| (fetch.node, fetch.at) == (node, header.at);
        if let Some(fetch) = self.fetch.as_mut().filter(is_awaited) {
            let is_intact = checksum(bytes) == header.checksum;
            fetch.response = Some(Chunk {
                at: header.at,
                length: header.list_length,
                bytes: if is_intact { bytes.to_vec() } else { Vec::new() },
            });
        }
    }

    /// Replaces [`Self::send_waiting`] in a node that has no log yet: responds to one request of each peer with `read`.
    /// Returns the number of chunks sent.
    pub fn serve_chunks(
        &mut self,
        connections: &mut Connections,
        mut read: impl FnMut(ChunkPosition) -> Chunk,
    ) -> usize {
        let mut work = 0;
        for (at, peer) in self.peers.iter_mut().enumerate() {
            let Some((outbox, mut wire)) = peer.wire(connections) else {
                continue;
            };
            if let Some(requested) = outbox.begin_chunk(|_| true) {
                outbox.handle_chunk(ReadChunk::new(at, requested, read(requested)));
            }
            work += outbox.send_chunk(false, &mut wire);
            outbox.send_keepalive(self.now_ns, super::KEEPALIVE_NS, &mut wire);
            wire.flush();
        }
        work
    }
}
