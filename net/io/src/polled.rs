//! A driver for any transport that reports when a socket is ready: epoll, and the in-memory network.
//!
//! Every socket is registered once and reports its changes. This driver tracks which sockets are ready. It must
//! never read a paused connection, nor read one connection twice in a poll.

use std::io;
use std::marker::PhantomData;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use crate::clock::Clock;
use crate::connection::close_reason::CloseReason;
use crate::connection::id::{ConnectionId, ListenerId};
use crate::connection::inbox::Inboxes;
use crate::connection::slot::Phase;
use crate::connections::{CloseProgress, Connections};
use crate::delivery::Delivery;
use crate::driver::{Driver, Handler};
use crate::error::NetError;
use crate::handover::{self, Handover, Sockets};
use crate::lending::Lender;
use crate::limits::Limits;
use crate::socket::{self, Mode};
use crate::stats::DriverStats;
use crate::transport::{Event, Transport};
use crate::wait::WaitSet;

/// The readiness of a slot's socket, accumulated from its events.
#[derive(Copy, Clone, Default, Debug)]
struct Readiness {
    registered: bool,
    readable: bool,
    writable: bool,
    /// True if a FIN or an error is pending. Then a short read does not mean that the socket is empty.
    ended: bool,
    /// True if it is in the queue of sockets to read in the next poll.
    queued: bool,
}

#[derive(Debug)]
struct Listener<L> {
    socket: L,
    readable: bool,
    /// True if there were not enough descriptors or memory. It is tried again later.
    stalled: bool,
}

impl<L> Listener<L> {
    fn may_accept(&self) -> bool {
        self.readable && !self.stalled
    }
}

/// Number of polls between two checks of deadlines and stalled listeners.
const HOUSEKEEPING_POLLS: u32 = 256;

/// After a park, only the first of this many polls asks for events. The thread usually parks again within them, and
/// that wait ends at once if an event has arrived meanwhile.
const POLLS_PER_PARK: u32 = 5;

/// The token of a listener. Connections have other tokens, because the upper half of theirs is at least 1.
const fn listener_token(index: u32) -> u64 {
    index as u64
}

/// The driver of a transport `T`.
#[derive(Debug)]
pub struct PolledDriver<T: Transport> {
    transport: T,
    connections: Connections,
    inboxes: Inboxes,
    /// By slot.
    sockets: Box<[Option<T::Socket>]>,
    /// Destinations of outgoing connections, by slot.
    addresses: Box<[Option<SocketAddr>]>,
    readiness: Box<[Readiness]>,
    listeners: Vec<Listener<T::Listener>>,
    /// Sockets to read in the next poll, each once.
    ready: Vec<u32>,
    /// Empty between calls. Exchanged with `ready`, `dirty` and `due` while these are handled.
    spare_ready: Vec<u32>,
    dirty: Vec<u32>,
    due: Vec<u32>,
    polls_to_housekeeping: u32,
    /// The polls since the thread last parked. The count stops at [`POLLS_PER_PARK`].
    polls_since_park: u32,
    /// Like the io_uring driver, it must stay on the thread that created it.
    _not_send: PhantomData<*const ()>,
}

impl<T: Transport> PolledDriver<T> {
    /// Creates a driver on the thread that will poll it. Checks `limits`.
    pub(crate) fn over(transport: T, clock: Clock, limits: &Limits) -> Result<Self, NetError> {
        let count = limits.connections_max as usize;
        Ok(Self {
            connections: Connections::new(limits, clock)?,
            transport,
            inboxes: Inboxes::map(limits)?,
            sockets: (0..count).map(|_| None).collect(),
            addresses: vec![None; count].into_boxed_slice(),
            readiness: vec![Readiness::default(); count].into_boxed_slice(),
            listeners: Vec::with_capacity(limits.listeners_max as usize),
            ready: Vec::with_capacity(count),
            spare_ready: Vec::with_capacity(count),
            dirty: Vec::with_capacity(count),
            due: Vec::with_capacity(count),
            polls_to_housekeeping: HOUSEKEEPING_POLLS,
            polls_since_park: POLLS_PER_PARK,
            _not_send: PhantomData,
        })
    }

    /// Records an event, unless its connection is gone.
    fn record_event<H: Handler>(&mut self, handler: &mut H, event: Event) {
        if event.token >> 32 == 0 {
            self.listeners[event.token as usize].readable = true;
            return;
        }
        let index = event.token as u32;
        if self.connections.id(index) != ConnectionId(event.token) {
            return;
        }
        let readiness = &mut self.readiness[index as usize];
        readiness.ended |= event.ended;
        readiness.writable |= event.writable;
        readiness.readable |= event.readable;
        if event.writable {
            self.connections.mark_dirty(index);
        }
        if self.connections.phase(index) == Phase::Connecting && event.writable {
            self.finish_connecting(handler, index);
        }
        if event.readable {
            self.queue_read(index);
        }
    }

    fn finish_connecting<H: Handler>(&mut self, handler: &mut H, index: u32) {
        let Some(socket) = &self.sockets[index as usize] else {
            return;
        };
        let outcome = self.transport.outcome(socket);
        let result = outcome.map_err(|error| errno_of(&error));
        let connections = &mut self.connections;
        let inboxes = &mut self.inboxes;
        Delivery { connections, inboxes, handler }.connected(index, result);
    }

    fn queue_read(&mut self, index: u32) {
        let readiness = &mut self.readiness[index as usize];
        if !readiness.queued {
            readiness.queued = true;
            debug_assert!(self.ready.len() < self.ready.capacity());
            self.ready.push(index);
        }
    }

    /// Accepts at most one connection from each listener, so that a flood costs only one accept per
    /// poll. One token serves all listeners, because a flood on the first would otherwise take every token.
    fn accept<H: Handler>(&mut self, handler: &mut H) -> usize {
        let mut work = 0;
        for (index, listener) in self.listeners.iter_mut().enumerate() {
            if !listener.may_accept() || work == 0 && !self.connections.may_accept() {
                continue;
            }
            work += 1;
            let connections = &mut self.connections;
            let inboxes = &mut self.inboxes;
            let mut delivery = Delivery { connections, inboxes, handler };
            match self.transport.accept(&listener.socket) {
                Ok((socket, peer)) => {
                    delivery.connections.count_accept();
                    if let Some(slot) = delivery.accepted(ListenerId(index as u32), peer) {
                        self.sockets[slot as usize] = Some(socket);
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    listener.readable = false;
                }
                Err(error) => {
                    delivery.connections.stats.accept_errors += 1;
                    listener.stalled = socket::accept_should_wait(errno_of(&error));
                    // A connection that was reset early costs as much as any other.
                    if !listener.stalled {
                        delivery.connections.count_accept();
                    }
                }
            }
        }
        work
    }

    /// Reads each readable socket once.
    fn read_ready<H: Handler>(&mut self, handler: &mut H) -> usize {
        let mut ready = std::mem::replace(&mut self.ready, std::mem::take(&mut self.spare_ready));
        let count = ready.len();
        for index in ready.drain(..) {
            self.readiness[index as usize].queued = false;
            self.read(handler, index);
        }
        self.spare_ready = ready;
        count
    }

    fn read<H: Handler>(&mut self, handler: &mut H, index: u32) {
        let connections = &mut self.connections;
        let inboxes = &mut self.inboxes;
        let slot = connections.slot(index);
        if !slot.wants_bytes() || !self.readiness[index as usize].readable {
            return;
        }
        let (Some(range), Some(socket)) = (inboxes.arm(index), &self.sockets[index as usize]) else {
            return;
        };
        let space = range.len();
        let result = self.transport.receive(socket, inboxes.armed(index, range));
        let mut delivery = Delivery { connections, inboxes, handler };
        let readiness = &mut self.readiness[index as usize];
        match result {
            Ok(0) => {
                readiness.readable = false;
                delivery.peer_finished(index);
            }
            Ok(count) => {
                readiness.readable = count == space || readiness.ended;
                delivery.received(index, count);
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => readiness.readable = false,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => delivery.failed(index, errno_of(&error)),
        }
        if readiness.readable {
            self.queue_read(index);
        }
    }

    /// Does what the slot needs next.
    fn drive(&mut self, index: u32) {
        if self.connections.slot(index).lent {
            return self.connections.mark_dirty(index);
        }
        match self.connections.phase(index) {
            Phase::Free => {}
            Phase::Connecting => self.start_connecting(index),
            Phase::Aborting => {
                if let Some(socket) = self.sockets[index as usize].take() {
                    self.transport.reset(socket);
                }
                self.finish(index);
            }
            Phase::Open | Phase::Draining | Phase::Lingering => {
                if !self.readiness[index as usize].registered && !self.register(index) {
                    return;
                }
                self.drive_send(index);
                let wants_bytes = self.connections.slot(index).wants_bytes();
                if wants_bytes && self.readiness[index as usize].readable {
                    self.queue_read(index);
                }
                match self.connections.close_progress(index) {
                    CloseProgress::Waiting => {}
                    CloseProgress::AllSent => {
                        if let Some(socket) = &self.sockets[index as usize] {
                            self.transport.finish_sending(socket);
                        }
                    }
                    CloseProgress::BothEnded => self.finish(index),
                }
            }
        }
    }

    fn start_connecting(&mut self, index: u32) {
        if self.readiness[index as usize].registered {
            return;
        }
        let (Some(socket), Some(address)) = (&self.sockets[index as usize], self.addresses[index as usize]) else {
            return;
        };
        // The first event after registering signals the result, whether it is immediate or not.
        match self.transport.connect(socket, address) {
            Ok(()) => drop(self.register(index)),
            Err(error) => self.connections.connect_failed(index, errno_of(&error)),
        }
    }

    /// Registers the socket. If this fails, ends the connection with the reason.
    fn register(&mut self, index: u32) -> bool {
        let token = self.connections.id(index).0;
        let socket = self.sockets[index as usize].as_ref();
        let socket = socket.expect("a live slot has a socket");
        if let Err(error) = self.transport.register(socket, token) {
            let reason = CloseReason::Error(errno_of(&error));
            self.connections.abort(index, reason);
            return false;
        }
        let readiness = &mut self.readiness[index as usize];
        readiness.registered = true;
        // An accepted socket is writable, so try to send without waiting for the first event.
        readiness.writable = self.connections.phase(index) == Phase::Open;
        true
    }

    fn drive_send(&mut self, index: u32) {
        let slot = self.connections.slot(index);
        if !slot.wants_send() || !self.readiness[index as usize].writable {
            return;
        }
        let Some(socket) = &self.sockets[index as usize] else {
            return;
        };
        let range = self.connections.out_front(index);
        let length = range.len();
        let bytes = self.connections.out_pool().bytes(index, range);
        match self.transport.send(socket, bytes) {
            Ok(count) => {
                self.readiness[index as usize].writable = count == length;
                self.connections.sent(index, count);
            }
            Err(error) => self.send_failed(index, &error),
        }
    }

    fn send_failed(&mut self, index: u32, error: &io::Error) {
        match error.kind() {
            io::ErrorKind::WouldBlock => self.readiness[index as usize].writable = false,
            io::ErrorKind::Interrupted => self.connections.mark_dirty(index),
            _ => self.connections.abort(index, CloseReason::of_errno(errno_of(error))),
        }
    }

    fn finish(&mut self, index: u32) {
        let readiness = &mut self.readiness[index as usize];
        *readiness = Readiness { queued: readiness.queued, ..Readiness::default() };
        self.sockets[index as usize] = None;
        self.connections.finish(index);
    }

    /// Work that can wait: deadlines of graceful closes, and listeners that had no descriptors.
    fn housekeeping(&mut self) {
        self.polls_to_housekeeping = HOUSEKEEPING_POLLS;
        self.connections.abort_overdue_closes();
        self.connections.refill_accepts();
        for listener in &mut self.listeners {
            listener.stalled = false;
        }
    }

    fn has_work(&self) -> bool {
        let accepts = self.connections.may_accept() && self.listeners.iter().any(Listener::may_accept);
        accepts || !self.ready.is_empty() || self.connections.has_due()
    }
}

fn errno_of(error: &io::Error) -> i32 {
    error.raw_os_error().unwrap_or(libc::EIO)
}

impl<T: Transport> Driver for PolledDriver<T> {
    fn listen(&mut self, address: SocketAddr, backlog: u32) -> Result<(ListenerId, SocketAddr), NetError> {
        let limits = *self.connections.limits();
        let max = limits.listeners_max;
        if self.listeners.len() >= max as usize {
            return Err(NetError::ListenersFull { max });
        }
        let index = self.listeners.len() as u32;
        let (socket, bound) = self
            .transport
            .listen(address, backlog, listener_token(index))
            .map_err(|source| NetError::Listen { address, source })?;
        self.listeners.push(Listener { socket, readable: false, stalled: false });
        Ok((ListenerId(index), bound))
    }

    fn connect(&mut self, address: SocketAddr) -> Result<ConnectionId, NetError> {
        let socket = self.transport.socket(address);
        let socket = socket.map_err(|source| NetError::Socket { address, source })?;
        let max = self.connections.limits().connections_max;
        let admitted = self.connections.admit(Phase::Connecting);
        let index = admitted.ok_or(NetError::ConnectionsFull { max })?;
        self.sockets[index as usize] = Some(socket);
        self.addresses[index as usize] = Some(address);
        Ok(self.connections.id(index))
    }

    fn poll<H: Handler>(&mut self, handler: &mut H) -> usize {
        if !(1..POLLS_PER_PARK).contains(&self.polls_since_park) {
            self.connections.stats.enters += self.transport.fetch();
        }
        self.polls_since_park = POLLS_PER_PARK.min(self.polls_since_park + 1);
        while let Some(event) = self.transport.next_event() {
            self.record_event(handler, event);
        }
        let mut work = self.read_ready(handler) + self.accept(handler);
        let connections = &mut self.connections;
        let inboxes = &mut self.inboxes;
        work += Delivery { connections, inboxes, handler }.run_due(&mut self.due);
        self.polls_to_housekeeping -= 1;
        if self.polls_to_housekeeping == 0 {
            self.housekeeping();
        }
        self.connections.stats.polls += 1;
        work
    }

    fn prepare_wait(&mut self, wait: &mut WaitSet) {
        self.flush();
        if self.has_work() {
            wait.skip();
        }
        self.transport.watch(wait);
        self.polls_since_park = 0;
        self.polls_to_housekeeping = 1;
    }

    fn wait(&mut self, timeout: Duration) {
        self.flush();
        if !self.has_work() {
            self.transport.wait(timeout);
        }
        self.polls_since_park = POLLS_PER_PARK;
        self.polls_to_housekeeping = 1;
    }

    fn flush(&mut self) {
        if !self.connections.needs_flush() {
            return;
        }
        let mut dirty = std::mem::take(&mut self.dirty);
        self.connections.take_dirty(&mut dirty);
        // As in the io_uring driver, a connection with little to send does not wait for one with much.
        dirty.retain(|&index| {
            let is_long = self.connections.sends_long(index);
            if !is_long {
                self.drive(index);
            }
            is_long
        });
        for index in dirty.drain(..) {
            self.drive(index);
        }
        self.dirty = dirty;
    }

    fn name(&self) -> &'static str {
        T::NAME
    }

    fn connections(&mut self) -> &mut Connections {
        &mut self.connections
    }

    fn stats(&self) -> &DriverStats {
        &self.connections.stats
    }
}

impl<T: Transport> Handover for PolledDriver<T> {
    type Socket = T::Socket;
    type Listener = T::Listener;

    fn release(&mut self) -> Result<Sockets<T::Socket, T::Listener>, NetError> {
        self.ready.clear();
        self.readiness.fill(Readiness::default());
        let connections =
            handover::release_all(&mut self.connections, &mut self.inboxes, &mut self.sockets, |socket| {
                self.transport.reset(socket)
            });
        let listeners = self.listeners.drain(..).map(|it| it.socket).collect();
        Ok(Sockets { listeners, connections })
    }

    fn adopt(&mut self, sockets: Sockets<T::Socket, T::Listener>) -> Result<(), NetError> {
        sockets.check(&self.connections, self.listeners.len())?;
        for socket in sockets.connections.iter().flat_map(|it| &it.socket) {
            self.transport.adopt(socket)?;
        }
        for (index, socket) in (0..).zip(sockets.listeners) {
            self.transport.adopt_listener(&socket, listener_token(index))?;
            self.listeners.push(Listener { socket, readable: true, stalled: false });
        }
        handover::adopt_all(&mut self.connections, &mut self.inboxes, &mut self.sockets, sockets.connections);
        Ok(())
    }
}

impl<T: Transport<Socket = TcpStream>> Lender for PolledDriver<T> {
    const MODE: Mode = Mode::NonBlocking;

    fn parts(&mut self) -> (&mut Connections, &mut Inboxes) {
        (&mut self.connections, &mut self.inboxes)
    }

    fn socket(&mut self, index: u32) -> &mut Option<TcpStream> {
        &mut self.sockets[index as usize]
    }

    /// Between two calls the kernel uses nothing of the connection.
    fn try_release(&mut self, _: u32) -> bool {
        true
    }

    fn take_back(&mut self, index: u32, is_new: bool) {
        let readiness = &mut self.readiness[index as usize];
        // The first `drive` registers a new socket. Events of an old one may have been missed.
        readiness.registered &= !is_new;
        readiness.readable = true;
        readiness.writable = true;
        self.connections.mark_dirty(index);
    }
}
