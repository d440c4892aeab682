//! The queries that wait for the store's worker, and who has asked them.
//!
//! Replays use the worker one at a time, so drop copy, logins and retransmissions wait for at most one of their reads.

use super::FeedServer;
use super::streaming::CHUNK_BYTES;
use super::subscriber::Phase;
use crate::store::{Query, Response};
use lockstep_journal::storage::Storage;
use lockstep_net::{ConnectionId, Connections};
use lockstep_wire::mold::Request;
use std::collections::VecDeque;
use std::net::SocketAddr;

/// A connection has at most one query, but may close before the response. Beyond this many, it asks again later.
const QUERIES_MAX: usize = 16_384;
/// Beyond this many, a retransmission request that needs a file is dropped.
const DATAGRAM_QUERIES_MAX: usize = 256;

#[derive(Clone, Copy, Debug)]
pub(super) enum Requester {
    Subscriber(ConnectionId),
    Replay(ConnectionId),
    Datagram(Request, SocketAddr),
}

#[derive(Debug, Default)]
pub(super) struct Reads {
    /// Of the queries that the worker has, in order.
    requesters: VecDeque<Requester>,
    /// Replays that wait for the worker, in order.
    replays: VecDeque<ConnectionId>,
    is_replay_pending: bool,
}

impl Reads {
    pub fn is_empty(&self) -> bool {
        self.requesters.is_empty()
    }

    pub fn forget(&mut self, id: ConnectionId) {
        self.replays.retain(|other| *other != id);
    }
}

impl<S: Storage> FeedServer<S> {
    /// Has the worker read what a subscriber needs next. The subscriber is not served until the response.
    pub(super) fn request_read(&mut self, id: ConnectionId) {
        let has_space = self.reads.requesters.len() < QUERIES_MAX;
        let Some(subscriber) = self.subscribers.get_mut(&id).filter(|_| has_space) else {
            return;
        };
        subscriber.is_reading = true;
        match subscriber.phase {
            Phase::Seeking(cursor) => self.submit(Requester::Subscriber(id), Query::FirstNumber(cursor)),
            Phase::Following(cursor) => self.submit(Requester::Subscriber(id), Query::Packets(cursor, CHUNK_BYTES)),
            Phase::Replaying(_) => {
                self.reads.replays.push_back(id);
                self.submit_replay();
            }
            _ => unreachable!("only streams are read"),
        }
    }

    /// Returns false if the request is dropped.
    pub(super) fn request_retransmission(&mut self, request: Request, source: SocketAddr, query: Query) -> bool {
        let has_space = self.reads.requesters.len() < DATAGRAM_QUERIES_MAX;
        if has_space {
            self.submit(Requester::Datagram(request, source), query);
        }
        has_space
    }

    fn submit(&mut self, requester: Requester, query: Query) {
        self.reads.requesters.push_back(requester);
        self.store.request(query);
    }

    fn submit_replay(&mut self) {
        while !self.reads.is_replay_pending
            && let Some(id) = self.reads.replays.pop_front()
        {
            // The server may have ended the connection meanwhile.
            if let Some(&Phase::Replaying(cursor)) = self.subscribers.get(&id).map(|it| &it.phase) {
                self.reads.is_replay_pending = true;
                self.submit(Requester::Replay(id), Query::Packets(cursor, CHUNK_BYTES));
            }
        }
    }

    pub(super) fn poll_read(&mut self) -> Option<(Requester, Response)> {
        let requester = *self.reads.requesters.front()?;
        let response = self.store.poll_response()?;
        self.reads.requesters.pop_front();
        if let Requester::Replay(_) = requester {
            self.reads.is_replay_pending = false;
            self.submit_replay();
        }
        Some((requester, response))
    }

    pub(super) fn handle_read(&mut self, id: ConnectionId, response: Response, out: &mut Connections) {
        let Some(subscriber) = self.subscribers.get_mut(&id) else {
            return;
        };
        subscriber.is_reading = false;
        match response {
            Response::FirstNumber(first) => _ = self.serve_login(id, Some(first), out),
            Response::Packets(Ok(fetched)) => self.send_fetched(id, &fetched, out),
            Response::Packets(Err(error)) => _ = self.handle_read_error(id, error, out),
        }
    }
}
