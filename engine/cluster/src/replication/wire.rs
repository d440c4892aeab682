//! The sending side of a connection that is up.

use crate::protocol::channel::Channel;
use crate::protocol::frame::Content;
use lockstep_net::{ConnectionId, Connections};

/// Writes frames through a channel into the send buffer of its connection. The caller checks [`Self::capacity`] first.
#[derive(Debug)]
pub struct Wire<'a> {
    channel: &'a mut Channel,
    id: ConnectionId,
    connections: &'a mut Connections,
}

impl<'a> Wire<'a> {
    pub fn new(channel: &'a mut Channel, id: ConnectionId, connections: &'a mut Connections) -> Self {
        Self { channel, id, connections }
    }

    /// How many bytes of frames fit now.
    pub fn capacity(&self) -> usize {
        self.channel.capacity(self.connections.send_capacity(self.id))
    }

    /// See [`Channel::begin_frame`].
    pub fn begin_frame(&mut self, content: &Content, payload_length: usize) {
        let out = sink(self.connections, self.id);
        self.channel.begin_frame(content, payload_length, out);
    }

    /// Writes part of the frame's payload.
    pub fn write(&mut self, bytes: &[u8]) {
        self.channel.write(bytes, sink(self.connections, self.id));
    }

    /// See [`Channel::flush`].
    pub fn flush(&mut self) {
        self.channel.flush(sink(self.connections, self.id));
    }
}

fn sink(connections: &mut Connections, id: ConnectionId) -> impl FnMut(&[u8]) {
    move |bytes| {
        let is_whole = connections.send(id, bytes) == bytes.len();
        debug_assert!(is_whole || !connections.is_open(id), "the capacity was checked");
    }
}
