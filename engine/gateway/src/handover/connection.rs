//! The frozen form of a driver's released connections. The driver's own types may change; these may not.

use super::{InvalidMessage, Message};
use lockstep_net::{CloseReason, ConnectionId, ListenerId, Released, Stage};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// One connection without its socket and buffers; see [`Released`]. An absent field is zero, false or null.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ConnectionRecord {
    id: u64,
    stage: StageRecord,
    #[serde(default, skip_serializing_if = "is_default")]
    unread_bytes: usize,
    #[serde(default, skip_serializing_if = "is_default")]
    unsent_bytes: usize,
    #[serde(default, skip_serializing_if = "is_default")]
    paused: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    held: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    wants_sendable: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    peer_finished: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    finish_reported: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    bypass_label: Option<u32>,
}

#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum StageRecord {
    Accepted { listener: u32, peer: SocketAddr },
    Open,
    Draining(#[serde(with = "ReasonRecord")] CloseReason),
    Lingering(#[serde(with = "ReasonRecord")] CloseReason),
    Closed(#[serde(with = "ReasonRecord")] CloseReason),
    ConnectFailed,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "CloseReason", rename_all = "snake_case")]
enum ReasonRecord {
    PeerClosed,
    Reset,
    Local,
    TailOverflow,
    Error(i32),
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Returns a [`Message::Connections`] and its payload: the unread and then the unsent bytes of each connection.
pub fn encode_connections<S>(released: &[Released<S>]) -> (Message, Vec<u8>) {
    let mut payload = Vec::new();
    let record = |connection: &Released<S>| {
        payload.extend_from_slice(&connection.unread);
        payload.extend_from_slice(&connection.unsent);
        ConnectionRecord {
            id: connection.id.0,
            stage: connection.stage.into(),
            unread_bytes: connection.unread.len(),
            unsent_bytes: connection.unsent.len(),
            paused: connection.paused,
            held: connection.held,
            wants_sendable: connection.wants_sendable,
            peer_finished: connection.peer_finished,
            finish_reported: connection.finish_reported,
            bypass_label: connection.bypass_label,
        }
    };
    let connections = released.iter().map(record).collect();
    (Message::Connections { connections }, payload)
}

/// Joins records with their payload and sockets.
///
/// # Errors
/// If bytes or sockets are missing or left over.
pub fn decode_connections<S>(
    records: &[ConnectionRecord],
    mut payload: &[u8],
    mut sockets: impl Iterator<Item = S>,
) -> Result<Vec<Released<S>>, InvalidMessage> {
    let mismatch = |what| InvalidMessage(format!("its {what} do not match its connections"));
    let mut released = Vec::with_capacity(records.len());
    for record in records {
        let mut take = |count| payload.split_off(..count).ok_or_else(|| mismatch("bytes"));
        let stage = Stage::from(record.stage);
        let socket = stage.has_socket().then(|| sockets.next().ok_or_else(|| mismatch("descriptors")));
        released.push(Released {
            id: ConnectionId(record.id),
            socket: socket.transpose()?,
            stage,
            unread: take(record.unread_bytes)?.to_vec(),
            unsent: take(record.unsent_bytes)?.to_vec(),
            paused: record.paused,
            held: record.held,
            wants_sendable: record.wants_sendable,
            peer_finished: record.peer_finished,
            finish_reported: record.finish_reported,
            bypass_label: record.bypass_label,
        });
    }
    match (payload, sockets.next()) {
        ([], None) => Ok(released),
        ([], Some(_)) => Err(mismatch("descriptors")),
        _ => Err(mismatch("bytes")),
    }
}

impl From<Stage> for StageRecord {
    fn from(stage: Stage) -> Self {
        match stage {
            Stage::Accepted(ListenerId(listener), peer) => Self::Accepted { listener, peer },
            Stage::Open => Self::Open,
            Stage::Draining(reason) => Self::Draining(reason),
            Stage::Lingering(reason) => Self::Lingering(reason),
            Stage::Closed(reason) => Self::Closed(reason),
            Stage::ConnectFailed => Self::ConnectFailed,
        }
    }
}

impl From<StageRecord> for Stage {
    fn from(record: StageRecord) -> Self {
        match record {
            StageRecord::Accepted { listener, peer } => Self::Accepted(ListenerId(listener), peer),
            StageRecord::Open => Self::Open,
            StageRecord::Draining(reason) => Self::Draining(reason),
            StageRecord::Lingering(reason) => Self::Lingering(reason),
            StageRecord::Closed(reason) => Self::Closed(reason),
            StageRecord::ConnectFailed => Self::ConnectFailed,
        }
    }
}
