//! The sending side of a connection that is up.

use crate::protocol::channel::{Channel, Output};
use crate::protocol::frame::Content;
use lockstep_net::{ConnectionId, Connections};

/// Writes frames through a channel into the send buffer of its connection. The caller checks [`Self::capacity`] first.
#[derive(Debug)]
pub struct Wire<'a> {
    channel: &'a mut Channel,
    buffer: SendBuffer<'a>,
}

impl<'a> Wire<'a> {
    pub fn new(channel: &'a mut Channel, id: ConnectionId, connections: &'a mut Connections) -> Self {
        Self { channel, buffer: SendBuffer { id, connections } }
    }

    /// How many bytes of frames fit now.
    pub fn capacity(&self) -> usize {
        self.channel.capacity(self.buffer.connections.send_capacity(self.buffer.id))
    }

    /// See [`Channel::begin_frame`].
    pub fn begin_frame(&mut self, content: &Content, payload_length: usize) {
        self.channel.begin_frame(content, payload_length, &mut self.buffer);
    }

    /// Writes part of the frame's payload.
    pub fn write(&mut self, bytes: &[u8]) {
        self.channel.write(bytes, &mut self.buffer);
    }

    /// See [`Channel::flush`].
    pub fn flush(&mut self) {
        self.channel.flush(&mut self.buffer);
    }
}

#[derive(Debug)]
struct SendBuffer<'a> {
    id: ConnectionId,
    connections: &'a mut Connections,
}

impl Output for SendBuffer<'_> {
    fn write(&mut self, bytes: &[u8]) {
        let is_whole = self.connections.send(self.id, bytes) == bytes.len();
        debug_assert!(is_whole || !self.connections.is_open(self.id), "the capacity was checked");
    }

    fn reserve(&mut self, length: usize) -> Option<&mut [u8]> {
        self.connections.reserve(self.id, length)
    }
}
