//! Notifies drivers of changes of their sockets. All changes since the last event was read become one event, in the
//! order of the first change.

use std::collections::VecDeque;
use std::net::SocketAddr;

use super::{EndId, State, World};
use crate::transport::Event;

/// A driver's registration of a socket.
#[derive(Copy, Clone, Debug)]
pub(in crate::memory) struct Watch {
    queue: usize,
    /// The event that was not read yet. If there is one, the socket is in the queue.
    pending: Option<Event>,
    token: u64,
}

/// A socket that a driver can register.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub(in crate::memory) enum Source {
    End(EndId),
    Listener(SocketAddr),
}

impl World {
    pub(in crate::memory) fn new_queue(&mut self) -> usize {
        self.queues.push(VecDeque::new());
        self.queues.len() - 1
    }

    fn watch_of(&mut self, source: Source) -> Option<&mut Watch> {
        match source {
            Source::End(id) => self.ends.get_mut(&id)?.watch.as_mut(),
            Source::Listener(address) => self.listeners.get_mut(&address)?.watch.as_mut(),
        }
    }

    /// Adds a change to the driver's event for this socket.
    pub(in crate::memory) fn signal(&mut self, source: Source, readable: bool, writable: bool, ended: bool) {
        let Some(watch) = self.watch_of(source) else {
            return;
        };
        let queue = watch.queue;
        let is_queued = watch.pending.is_some();
        let event =
            watch.pending.get_or_insert(Event { token: watch.token, readable: false, writable: false, ended: false });
        event.readable |= readable;
        event.writable |= writable;
        event.ended |= ended;
        if !is_queued {
            self.queues[queue].push_back(source);
        }
    }

    pub(in crate::memory) fn next_event_of(&mut self, queue: usize) -> Option<Event> {
        loop {
            let source = self.queues[queue].pop_front()?;
            let event = self.watch_of(source).and_then(|watch| watch.pending.take());
            // `None`: the socket was closed in the meantime.
            if event.is_some() {
                return event;
            }
        }
    }

    pub(in crate::memory) fn watch(&mut self, source: Source, queue: usize, token: u64) {
        let watch = Some(Watch { queue, pending: None, token });
        match source {
            Source::Listener(address) => {
                if let Some(listener) = self.listeners.get_mut(&address) {
                    listener.watch = watch;
                }
            }
            Source::End(id) => {
                let end = self.end_mut(id);
                end.watch = watch;
                let is_over = end.inbound.ended || end.error.is_some();
                let readable = is_over || end.inbound.arrived() > 0;
                let writable = end.state != State::Opening;
                if readable || writable {
                    self.signal(source, readable, writable, is_over);
                }
            }
        }
    }
}
