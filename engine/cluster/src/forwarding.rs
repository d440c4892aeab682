//! Carries forwarded admin requests and their responses between the control threads of two nodes, as opaque bytes.
//!
//! [`AdminChannel`] runs on the control thread: it splits and reassembles messages. [`Relay`] runs on the consensus
//! thread, and only copies fragments. Nothing is retransmitted: a message is lost with its connection.
//!
//! **Invariant:** a message has at most one fragment in flight, so it never queues much data in front of a heartbeat.

use crate::protocol::control::{AdminFragment, AdminKind};
use lockstep_admin_api::frame::{REQUEST_LENGTH_MAX, RESPONSE_LENGTH_MAX};
use lockstep_raft::{NodeId, Term};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

/// The maximum payload of a fragment, in bytes.
const FRAGMENT_BYTES: usize = 64 << 10;
/// Space for the operator's identity, in addition to the longest request.
const ENVELOPE_BYTES: usize = 1 << 10;
/// The maximum number of incomplete messages in each direction. The oldest is dropped first.
pub const TRANSFERS_MAX: usize = 16;
/// The capacity of each queue between the two threads, in fragments.
const QUEUE_MAX: usize = 128;

/// A complete message to or from `peer`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AdminMessage {
    pub peer: NodeId,
    pub kind: AdminKind,
    /// Chosen by the sender of a request, and repeated in the response.
    pub number: u64,
    /// In a request: the term in which the receiver is believed to lead.
    pub term: Term,
    pub bytes: Vec<u8>,
}

/// What [`AdminChannel::poll`] returns.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ChannelEvent {
    /// A message, and its sender's commit index.
    Message(AdminMessage, u64),
    /// The request with this number was not sent completely, so it cannot be executed.
    Undelivered(u64),
    /// The connection has changed, so responses from this peer may be lost.
    Disconnected(NodeId),
}

#[derive(Debug)]
struct Fragment {
    peer: NodeId,
    header: AdminFragment,
    bytes: Vec<u8>,
}

#[derive(Debug)]
enum Input {
    Received(Fragment),
    /// The peer is not connected.
    Unsent(Fragment),
    Connection(NodeId),
}

/// Creates both ends.
pub fn create() -> (AdminChannel, Relay) {
    let (to_relay, from_control) = sync_channel(QUEUE_MAX);
    let (to_control, from_relay) = sync_channel(QUEUE_MAX);
    let channel = AdminChannel { to_relay, from_relay, outgoing: Vec::new(), incoming: Vec::new(), events: Vec::new() };
    let relay = Relay { to_control, from_control, waiting: Vec::new() };
    (channel, relay)
}

/// The control thread's end. After [`Self::send`] and [`Self::poll`], wake the consensus thread.
#[derive(Debug)]
pub struct AdminChannel {
    to_relay: SyncSender<Fragment>,
    from_relay: Receiver<Input>,
    /// Messages that await the acknowledgement of a fragment, with the number of bytes sent.
    outgoing: Vec<(AdminMessage, usize)>,
    incoming: Vec<AdminMessage>,
    events: Vec<ChannelEvent>,
}

impl AdminMessage {
    fn has(&self, peer: NodeId, header: &AdminFragment) -> bool {
        (self.peer, self.kind, self.number) == (peer, header.kind, header.number)
    }
}

impl AdminChannel {
    pub fn send(&mut self, message: AdminMessage) {
        self.send_from(message, 0);
    }

    /// Continues the transfers. `None` if nothing has arrived; the list may be empty otherwise.
    pub fn poll(&mut self) -> Option<Vec<ChannelEvent>> {
        let inputs: Vec<_> = self.from_relay.try_iter().take(QUEUE_MAX).collect();
        if inputs.is_empty() && self.events.is_empty() {
            return None;
        }
        for input in inputs {
            match input {
                Input::Received(fragment) if fragment.header.is_acknowledgement => {
                    let acknowledged = self.take_outgoing(&fragment);
                    if let Some((message, sent)) = acknowledged {
                        self.send_from(message, sent);
                    }
                }
                Input::Received(fragment) => self.receive(fragment),
                Input::Unsent(fragment) if fragment.header.is_acknowledgement => {}
                Input::Unsent(fragment) => {
                    self.take_outgoing(&fragment);
                    self.report_undelivered(fragment.header.kind, fragment.header.number);
                }
                Input::Connection(peer) => self.disconnect(peer),
            }
        }
        Some(std::mem::take(&mut self.events))
    }

    fn send_from(&mut self, message: AdminMessage, offset: usize) {
        let end = message.bytes.len().min(offset + FRAGMENT_BYTES);
        let fragment = Fragment {
            peer: message.peer,
            header: AdminFragment {
                kind: message.kind,
                is_acknowledgement: false,
                number: message.number,
                offset: offset as u64,
                length: message.bytes.len() as u64,
                term: message.term.0,
                committed: 0,
            },
            bytes: message.bytes[offset..end].to_vec(),
        };
        if self.to_relay.try_send(fragment).is_err() {
            self.report_undelivered(message.kind, message.number);
        } else if end < message.bytes.len() {
            if self.outgoing.len() == TRANSFERS_MAX {
                let (oldest, _) = self.outgoing.remove(0);
                self.report_undelivered(oldest.kind, oldest.number);
            }
            self.outgoing.push((message, end));
        }
    }

    fn take_outgoing(&mut self, fragment: &Fragment) -> Option<(AdminMessage, usize)> {
        let mut all = self.outgoing.iter();
        let at = all.position(|(message, _)| message.has(fragment.peer, &fragment.header))?;
        Some(self.outgoing.remove(at))
    }

    /// Drops the message if the fragment does not continue it, or if it is too long.
    fn receive(&mut self, Fragment { peer, header, bytes }: Fragment) {
        let at = self.incoming.iter().position(|it| it.has(peer, &header));
        let begun = at.map(|at| self.incoming.remove(at));
        let mut message = begun.unwrap_or(AdminMessage {
            peer,
            kind: header.kind,
            number: header.number,
            term: Term(header.term),
            bytes: Vec::new(),
        });
        let length_max = REQUEST_LENGTH_MAX.max(RESPONSE_LENGTH_MAX) + ENVELOPE_BYTES;
        let end = (message.bytes.len() + bytes.len()) as u64;
        let continues = header.offset == message.bytes.len() as u64;
        if !continues || end > header.length || header.length > length_max as u64 {
            return;
        }
        message.bytes.extend(bytes);
        if end == header.length {
            let complete = ChannelEvent::Message(message, header.committed);
            return self.events.push(complete);
        }
        if self.incoming.len() == TRANSFERS_MAX {
            self.incoming.remove(0);
        }
        self.incoming.push(message);
        let header = AdminFragment { is_acknowledgement: true, ..header };
        let bytes = Vec::new();
        // Without the acknowledgement, the request times out.
        let _ = self.to_relay.try_send(Fragment { peer, header, bytes });
    }

    fn disconnect(&mut self, peer: NodeId) {
        self.incoming.retain(|message| message.peer != peer);
        while let Some(at) = self.outgoing.iter().position(|(it, _)| it.peer == peer) {
            let (message, _) = self.outgoing.remove(at);
            self.report_undelivered(message.kind, message.number);
        }
        self.events.push(ChannelEvent::Disconnected(peer));
    }

    fn report_undelivered(&mut self, kind: AdminKind, number: u64) {
        if kind == AdminKind::Request {
            self.events.push(ChannelEvent::Undelivered(number));
        }
    }
}

/// The result of an attempt to send a fragment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FragmentSent {
    Yes,
    BufferFull,
    NotConnected,
}

/// The consensus thread's end. If the control thread's queue is full, input is dropped, and its request times out.
#[derive(Debug)]
pub struct Relay {
    to_control: SyncSender<Input>,
    from_control: Receiver<Fragment>,
    /// Fragments that wait for space in a send buffer.
    waiting: Vec<Fragment>,
}

impl Relay {
    pub fn handle_fragment(&self, peer: NodeId, header: AdminFragment, bytes: Vec<u8>) {
        if bytes.len() <= FRAGMENT_BYTES {
            let fragment = Fragment { peer, header, bytes };
            let _ = self.to_control.try_send(Input::Received(fragment));
        }
    }

    pub fn handle_connection(&self, peer: NodeId) {
        let _ = self.to_control.try_send(Input::Connection(peer));
    }

    /// Passes queued fragments to `send`, with this node's commit index. Returns how many were sent or given up.
    #[inline]
    pub fn send(
        &mut self,
        committed: u64,
        mut send: impl FnMut(NodeId, AdminFragment, &[u8]) -> FragmentSent,
    ) -> usize {
        let space = QUEUE_MAX - self.waiting.len();
        self.waiting.extend(self.from_control.try_iter().take(space));
        let mut at = 0;
        let before = self.waiting.len();
        while let Some(fragment) = self.waiting.get_mut(at) {
            fragment.header.committed = committed;
            match send(fragment.peer, fragment.header, &fragment.bytes) {
                FragmentSent::Yes => drop(self.waiting.remove(at)),
                FragmentSent::BufferFull => at += 1,
                FragmentSent::NotConnected => {
                    let unsent = Input::Unsent(self.waiting.remove(at));
                    let _ = self.to_control.try_send(unsent);
                }
            }
        }
        before - self.waiting.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: NodeId = NodeId(2);

    fn request(length: usize) -> AdminMessage {
        AdminMessage {
            peer: PEER,
            kind: AdminKind::Request,
            number: 7,
            term: Term(3),
            bytes: (0..length).map(|at| (at % 251) as u8).collect(),
        }
    }

    /// Returns the number of fragments.
    fn carry(from: &mut Relay, to: &Relay) -> usize {
        from.send(9, |peer, header, bytes| {
            to.handle_fragment(peer, header, bytes.to_vec());
            FragmentSent::Yes
        })
    }

    #[test]
    fn long_message_has_one_fragment_in_flight() {
        let (mut sender, mut near) = create();
        let (mut receiver, mut far) = create();
        let message = request(3 * FRAGMENT_BYTES + 1);
        sender.send(message.clone());
        assert_eq!(near.send(9, |_, _, _| FragmentSent::BufferFull), 0);
        for _ in 0..3 {
            assert_eq!(carry(&mut near, &far), 1);
            assert_eq!(receiver.poll(), Some(Vec::new()));
            assert_eq!(carry(&mut far, &near), 1);
            assert_eq!(sender.poll(), Some(Vec::new()));
        }
        assert_eq!(carry(&mut near, &far), 1);
        let complete = ChannelEvent::Message(message, 9);
        assert_eq!(receiver.poll(), Some(vec![complete]));
    }

    #[test]
    fn only_an_incomplete_request_is_reported_as_undelivered() {
        let undelivered = ChannelEvent::Undelivered(7);
        let lost = ChannelEvent::Disconnected(PEER);
        for (length, sent, events) in [
            (1, FragmentSent::Yes, vec![lost.clone()]),
            (1, FragmentSent::NotConnected, vec![undelivered.clone(), lost.clone()]),
            (FRAGMENT_BYTES + 1, FragmentSent::Yes, vec![undelivered, lost]),
        ] {
            let (mut sender, mut relay) = create();
            sender.send(request(length));
            relay.send(0, |_, _, _| sent);
            relay.handle_connection(PEER);
            assert_eq!(sender.poll(), Some(events));
        }
    }

    #[test]
    fn invalid_and_unfinished_messages_stay_within_the_limits() {
        let (mut receiver, relay) = create();
        let mut receive = |number, offset, length, count| {
            let kind = AdminKind::Request;
            let is_acknowledgement = false;
            let header = AdminFragment { kind, is_acknowledgement, number, offset, length, term: 1, committed: 1 };
            relay.handle_fragment(PEER, header, vec![0; count]);
            assert_eq!(receiver.poll().unwrap_or_default(), []);
            receiver.incoming.len()
        };
        assert_eq!(receive(1, 0, u64::MAX, 1), 0, "too long");
        assert_eq!(receive(1, 0, 1, 2), 0, "longer than announced");
        assert_eq!(receive(1, 0, 1 << 20, FRAGMENT_BYTES + 1), 0);
        assert_eq!((receive(1, 0, 3, 1), receive(1, 2, 3, 2)), (1, 0), "a gap");
        let unfinished = (0..100).map(|number| receive(number, 0, 2, 1));
        assert_eq!(unfinished.max(), Some(TRANSFERS_MAX));
    }
}
