//! The baseline's leader and followers. The leader holds the echo server's responses until two of the three have a
//! position.
//!
//! An append and its reply have the sizes of the cluster protocol. Only their first 8 bytes have a meaning: the log
//! position at the end of the append, and the acknowledged position.

use super::Role;
use super::disk::Disk;
use crate::echo::{Echo, RESPONSE_LENGTH_MAX};
use anyhow::Result;
use lockstep_journal::{BATCH_HEADER_LENGTH, batch_length};
use lockstep_net::{AnyDriver, Close, CloseReason, ConnectionId, Connections, Driver, Handler, ListenerId, WaitSet};
use lockstep_wire::ouch::inbound;
use lockstep_wire::soup::split_client;
use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;

/// A frame without batches, and the length and tag of its Noise message (docs/reference/cluster-protocol.md).
const FRAME_LENGTH: usize = 80 + 18;
pub(super) const APPEND_LENGTH_MAX: usize = 256 << 10;

/// The length of a request's record (docs/reference/journal-format.md). A login or a query counts as a cancel.
fn record_length(request: &[u8]) -> u64 {
    match request.first() {
        Some(&inbound::EnterOrder::TYPE) => 72,
        Some(&inbound::ReplaceOrder::TYPE) => 64,
        _ => 32,
    }
}

fn position_in(frame: &[u8]) -> u64 {
    u64::from_le_bytes(*frame.first_chunk().expect("a frame is longer than a position"))
}

/// A response that waits for the commit of its request.
struct Held {
    position: u64,
    client: ConnectionId,
    bytes: [u8; RESPONSE_LENGTH_MAX],
    length: usize,
}

struct Peer {
    connection: ConnectionId,
    sent: u64,
    acknowledged: u64,
}

pub(super) struct Leader {
    echo: Echo,
    disk: Disk,
    peers: [Peer; 2],
    /// The length of the records that this duty cycle has received. They form one batch.
    body_length: u64,
    held: VecDeque<Held>,
    append: Vec<u8>,
}

impl Leader {
    pub fn connect(driver: &mut AnyDriver, [second, third]: [SocketAddr; 2], disk: Disk) -> Result<Self> {
        let connections = [driver.connect(second)?, driver.connect(third)?];
        Ok(Self {
            echo: Echo::new(),
            disk,
            peers: connections.map(|connection| Peer { connection, sent: 0, acknowledged: 0 }),
            body_length: 0,
            held: VecDeque::with_capacity(1 << 14),
            append: vec![0; APPEND_LENGTH_MAX],
        })
    }

    fn replicate(&mut self, driver: &mut AnyDriver) -> usize {
        let mut work = 0;
        for peer in &mut self.peers {
            let length = ((self.disk.appended - peer.sent) as usize).min(APPEND_LENGTH_MAX - FRAME_LENGTH);
            if length > 0 && driver.send_capacity(peer.connection) >= FRAME_LENGTH + length {
                peer.sent += length as u64;
                self.append[..8].copy_from_slice(&peer.sent.to_le_bytes());
                work += driver.send(peer.connection, &self.append[..FRAME_LENGTH + length]);
            }
        }
        work
    }

    fn release(&mut self, connections: &mut Connections, commit: u64) -> usize {
        let mut work = 0;
        while let Some(held) = self.held.front().filter(|held| held.position <= commit) {
            if connections.is_open(held.client) && connections.send_capacity(held.client) < held.length {
                break;
            }
            work += connections.send(held.client, &held.bytes[..held.length]);
            self.held.pop_front();
        }
        work
    }
}

impl Role for Leader {
    fn do_work(&mut self, driver: &mut AnyDriver) -> Result<usize> {
        if self.body_length > 0 {
            self.disk.appended += batch_length(std::mem::take(&mut self.body_length));
        }
        let mut positions = [self.disk.poll_acknowledged()?, self.peers[0].acknowledged, self.peers[1].acknowledged];
        positions.sort_unstable();
        let work = self.release(driver.connections(), positions[1]) + self.replicate(driver);
        // The submission of a write takes time, so the messages leave first.
        driver.flush();
        Ok(work + self.disk.submit()?)
    }

    fn prepare_wait(&mut self, wait: &mut WaitSet) {
        self.disk.prepare_wait(wait);
    }
}

impl Handler for Leader {
    fn received(&mut self, connections: &mut Connections, from: ConnectionId, bytes: &[u8]) -> usize {
        let mut consumed = 0;
        if let Some(peer) = self.peers.iter_mut().find(|peer| peer.connection == from) {
            for reply in bytes.as_chunks::<FRAME_LENGTH>().0 {
                peer.acknowledged = position_in(reply);
                consumed += FRAME_LENGTH;
            }
            return consumed;
        }
        while let Ok(Some(frame)) = split_client(&bytes[consumed..]) {
            consumed += frame.length();
            self.body_length += record_length(frame.payload);
            let position = self.disk.appended + BATCH_HEADER_LENGTH as u64 + self.body_length;
            let mut hold = |response: &[u8]| {
                let mut bytes = [0; RESPONSE_LENGTH_MAX];
                bytes[..response.len()].copy_from_slice(response);
                self.held.push_back(Held { position, client: from, bytes, length: response.len() });
            };
            if !self.echo.packet(frame.packet_type, frame.payload, &mut hold) {
                connections.close(from, Close::AfterFlush);
            }
        }
        consumed
    }

    fn accepted(&mut self, _: &mut Connections, _: ListenerId, _: ConnectionId, _: SocketAddr) {}

    fn connected(&mut self, _: &mut Connections, _: ConnectionId, _: Result<(), io::ErrorKind>) {}

    fn sendable(&mut self, _: &mut Connections, _: ConnectionId) {}

    fn closed(&mut self, _: &mut Connections, _: ConnectionId, _: CloseReason) {}
}

pub(super) struct Follower {
    disk: Disk,
    leader: Option<ConnectionId>,
    replied: u64,
}

impl Follower {
    pub fn new(disk: Disk) -> Self {
        Self { disk, leader: None, replied: 0 }
    }
}

impl Role for Follower {
    fn do_work(&mut self, driver: &mut AnyDriver) -> Result<usize> {
        let acknowledged = self.disk.poll_acknowledged()?;
        if let Some(leader) = self.leader
            && acknowledged > self.replied
            && driver.send_capacity(leader) >= FRAME_LENGTH
        {
            let mut reply = [0; FRAME_LENGTH];
            reply[..8].copy_from_slice(&acknowledged.to_le_bytes());
            driver.send(leader, &reply);
            driver.flush();
            self.replied = acknowledged;
        }
        self.disk.submit()
    }

    fn prepare_wait(&mut self, wait: &mut WaitSet) {
        self.disk.prepare_wait(wait);
    }
}

impl Handler for Follower {
    fn received(&mut self, _: &mut Connections, _: ConnectionId, bytes: &[u8]) -> usize {
        let mut rest = bytes;
        while rest.len() >= FRAME_LENGTH {
            let end = position_in(rest);
            let Some(next) = rest[FRAME_LENGTH..].get(end.wrapping_sub(self.disk.appended) as usize..) else { break };
            self.disk.appended = end;
            rest = next;
        }
        bytes.len() - rest.len()
    }

    fn accepted(&mut self, _: &mut Connections, _: ListenerId, connection: ConnectionId, _: SocketAddr) {
        self.leader = Some(connection);
    }

    fn connected(&mut self, _: &mut Connections, _: ConnectionId, _: Result<(), io::ErrorKind>) {}

    fn sendable(&mut self, _: &mut Connections, _: ConnectionId) {}

    fn closed(&mut self, _: &mut Connections, _: ConnectionId, _: CloseReason) {}
}
