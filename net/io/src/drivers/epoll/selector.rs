//! Wraps the epoll descriptor: registers sockets, reads events, waits. It has no connection state.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;

use crate::transport::Event;

const FAILED: EventFlags = EventFlags::HUP.union(EventFlags::ERR);
const ENDED: EventFlags = EventFlags::RDHUP.union(FAILED);
const READABLE: EventFlags = EventFlags::IN.union(ENDED);
const WRITABLE: EventFlags = EventFlags::OUT.union(FAILED);

/// An epoll descriptor, and a buffer for the events of one call.
pub(crate) struct Selector {
    epoll: OwnedFd,
    events: Box<[epoll::Event]>,
    count: usize,
    next: usize,
}

impl std::fmt::Debug for Selector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Selector").field("epoll", &self.epoll).finish_non_exhaustive()
    }
}

impl Selector {
    pub(crate) fn new(events_max: usize) -> io::Result<Self> {
        let epoll = epoll::create(CreateFlags::CLOEXEC)?;
        let none = epoll::Event { flags: EventFlags::empty(), data: EventData::new_u64(0) };
        let events = vec![none; events_max].into_boxed_slice();
        Ok(Self { epoll, events, count: 0, next: 0 })
    }

    /// A descriptor that is readable when there are events.
    pub(crate) fn descriptor(&self) -> BorrowedFd<'_> {
        self.epoll.as_fd()
    }

    /// Registers a connection for its whole life, edge-triggered in both directions. Closing the socket removes it.
    pub(crate) fn add_connection(&self, socket: impl AsFd, token: u64) -> io::Result<()> {
        let edges = EventFlags::IN | EventFlags::OUT | EventFlags::RDHUP | EventFlags::ET;
        self.add(socket, edges, token)
    }

    /// Registers a listener. Each new connection is reported once.
    pub(crate) fn add_listener(&self, socket: impl AsFd, token: u64) -> io::Result<()> {
        self.add(socket, EventFlags::IN | EventFlags::ET, token)
    }

    fn add(&self, socket: impl AsFd, flags: EventFlags, token: u64) -> io::Result<()> {
        let data = EventData::new_u64(token);
        match epoll::add(&self.epoll, &socket, data, flags) {
            // A socket that this driver released and adopted again. Modifying also reports its current state.
            Err(Errno::EXIST) => Ok(epoll::modify(&self.epoll, &socket, data, flags)?),
            added => Ok(added?),
        }
    }

    /// Fetches the pending events without waiting. Read them with `next`.
    pub(crate) fn fetch(&mut self) {
        self.count = match epoll::wait(&self.epoll, &mut *self.events, Some(&Timespec::default())) {
            Ok(count) => count,
            Err(Errno::INTR) => 0,
            Err(errno) => panic!("epoll_wait failed: {errno}"),
        };
        self.next = 0;
    }

    pub(crate) fn next(&mut self) -> Option<Event> {
        let event = *self.events[..self.count].get(self.next)?;
        self.next += 1;
        let flags = event.flags;
        let data = event.data;
        Some(Event {
            token: data.u64(),
            readable: flags.intersects(READABLE),
            writable: flags.intersects(WRITABLE),
            ended: flags.intersects(ENDED),
        })
    }

    /// Blocks until there are events, or `timeout` has passed. The timeout is in nanoseconds, which `epoll_wait` does
    /// not support.
    pub(crate) fn wait(&self, timeout: Duration) {
        let mut polled = [PollFd::new(&self.epoll, PollFlags::IN)];
        // The next `fetch` finds the events, whatever ended the wait.
        let _ = poll(&mut polled, Timespec::try_from(timeout).ok().as_ref());
    }
}
