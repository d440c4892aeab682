//! The network driver that uses io_uring, the Linux queue for asynchronous system calls.
//!
//! A connection has at most one receive and one send in progress, and a listener one accept. The kernel reads and
//! writes the connection's own buffers, so the driver copies nothing. (Decision 0005 compares this with provided
//! buffers.)
//!
//! Therefore the work of one poll is bounded, whatever a peer does: each connection has one budget
//! in each direction, and each listener accepts one connection. A paused connection has no receive
//! in progress.
//!
//! **Invariant:** the memory of a connection is not freed or reused while an operation may use it. So a connection's
//! slot becomes free only when all its operations have completed.
#![allow(unsafe_code)]

mod operation;
mod release;
mod ring;

use std::io;
use std::marker::PhantomData;
use std::mem::ManuallyDrop;
use std::net::{SocketAddr, TcpStream};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::time::Duration;

use rustix::net::SocketAddrAny;

use crate::clock::Clock;
use crate::connection::id::{ConnectionId, ListenerId};
use crate::connection::inbox::Inboxes;
use crate::connection::slot::Phase;
use crate::connections::{CloseProgress, Connections};
use crate::delivery::Delivery;
use crate::driver::{Driver, Handler};
use crate::error::NetError;
use crate::kernel::unavailable;
use crate::lending::Lender;
use crate::limits::Limits;
use crate::socket::{self, Mode};
use crate::stats::DriverStats;
use crate::wait::WaitSet;

use operation::{Kind, Outstanding, WAKE_SOURCES_MAX, operations_max};
pub(crate) use ring::Ring;

#[derive(Debug)]
struct Listener {
    socket: OwnedFd,
    accepting: bool,
    /// True if there were no descriptors or memory. It is tried again when something was freed, or later.
    stalled: bool,
}

/// Number of polls between two checks of deadlines and stalled listeners.
const HOUSEKEEPING_POLLS: u32 = 256;
/// How often a dropped driver waits for the kernel to release its memory.
const DROP_WAITS_MAX: u32 = 100;
const DROP_WAIT: Duration = Duration::from_millis(10);
/// The memory that operations use. If the kernel does not release it, it is leaked instead of freed.
#[derive(Debug)]
struct Memory {
    connections: Connections,
    inboxes: Inboxes,
    addresses: Box<[SocketAddrAny]>,
}

/// The io_uring driver: `SINGLE_ISSUER | DEFER_TASKRUN | TASKRUN_FLAG`, Linux 6.1 or later. With
/// [`Limits::shares_wait`] it uses `COOP_TASKRUN` instead of `DEFER_TASKRUN`.
///
/// An idle poll makes no system call: it reads the completion queue's tail and the TASKRUN flag. The driver must stay
/// on the thread that created it:
///
/// ```compile_fail
/// fn sendable<T: Send>() {}
/// sendable::<lockstep_net::UringDriver>();
/// ```
#[derive(Debug)]
pub struct UringDriver {
    ring: Ring,
    memory: ManuallyDrop<Memory>,
    /// By slot.
    sockets: Box<[Option<TcpStream>]>,
    outstanding: Box<[Outstanding]>,
    listeners: Vec<Listener>,
    dirty: Vec<u32>,
    due: Vec<u32>,
    polls_to_housekeeping: u32,
    /// Which descriptors of the thread's wait the ring polls. It does so only if it busy-polls.
    armed: [bool; WAKE_SOURCES_MAX],
    /// The ring belongs to this thread.
    _not_send: PhantomData<*const ()>,
}

impl UringDriver {
    /// Creates a driver on the thread that will poll it.
    ///
    /// # Errors
    /// [`NetError::Limit`], [`NetError::Memory`], or [`NetError::IoUring`] with what the host lacks.
    pub fn new(limits: &Limits) -> Result<Self, NetError> {
        limits.check()?;
        let operations = operations_max(limits.connections_max, limits.listeners_max);
        let ring = Ring::new(operations.next_power_of_two(), operations.next_power_of_two(), limits.shares_wait)
            .map_err(|error| NetError::IoUring(unavailable::explain(&error)))?;
        let count = limits.connections_max as usize;
        let memory = Memory {
            connections: Connections::new(limits, Clock::system())?,
            inboxes: Inboxes::map(limits)?,
            addresses: vec![SocketAddr::from(([0; 4], 0)).into(); count].into_boxed_slice(),
        };
        Ok(Self {
            ring,
            memory: ManuallyDrop::new(memory),
            sockets: (0..count).map(|_| None).collect(),
            outstanding: vec![Outstanding::default(); count].into_boxed_slice(),
            listeners: Vec::with_capacity(limits.listeners_max as usize),
            dirty: Vec::with_capacity(count),
            due: Vec::with_capacity(count),
            polls_to_housekeeping: HOUSEKEEPING_POLLS,
            armed: [false; WAKE_SOURCES_MAX],
            _not_send: PhantomData,
        })
    }

    pub(crate) fn busy_poll(&mut self, time: Duration) -> io::Result<()> {
        self.ring.busy_poll(time)
    }

    fn arm_listener(&mut self, index: u32) {
        let listener = &mut self.listeners[index as usize];
        listener.accepting = true;
        listener.stalled = false;
        self.ring.push_accept(listener.socket.as_raw_fd(), Kind::Accept.tag(index));
    }

    fn socket_of(&self, index: u32) -> RawFd {
        let socket = self.sockets[index as usize].as_ref();
        socket.expect("a live slot has a socket").as_raw_fd()
    }

    /// Queues the next operation that the slot needs.
    fn drive(&mut self, index: u32) {
        if self.memory.connections.slot(index).lent {
            return self.memory.connections.mark_dirty(index);
        }
        let outstanding = self.outstanding[index as usize];
        match self.memory.connections.phase(index) {
            Phase::Free => {}
            Phase::Connecting if outstanding.connecting => {}
            Phase::Connecting => self.push_connect(index),
            Phase::Aborting => self.drive_abort(index),
            Phase::Open | Phase::Draining | Phase::Lingering => {
                self.drive_send(index);
                self.drive_receive(index);
                self.drive_close(index);
            }
        }
    }

    fn push_connect(&mut self, index: u32) {
        let socket = self.socket_of(index);
        self.outstanding[index as usize].connecting = true;
        let address = &self.memory.addresses[index as usize];
        let pointer = address.as_ptr().cast();
        let length = address.addr_len();
        // SAFETY: the table of addresses never moves, and this entry is written only when the slot is
        // taken, which cannot be before `connecting` is cleared by the completion.
        unsafe { self.ring.push_connect(socket, pointer, length, Kind::Connect.tag(index)) };
    }

    fn drive_send(&mut self, index: u32) {
        let connections = &self.memory.connections;
        if self.outstanding[index as usize].sending || !connections.slot(index).wants_send() {
            return;
        }
        let range = connections.out_front(index);
        let pointer = connections.out_pool().pointer(index, &range);
        let length = range.len();
        let socket = self.socket_of(index);
        self.outstanding[index as usize].sending = true;
        // SAFETY: `OutPosition` gives no queued byte out for writing until `sent` consumed it, and the
        // slot is not finished before `sending` is cleared; both happen at the completion.
        unsafe { self.ring.push_send(socket, pointer, length, Kind::Send.tag(index)) };
    }

    fn drive_receive(&mut self, index: u32) {
        let outstanding = self.outstanding[index as usize];
        if outstanding.receiving || !self.memory.connections.slot(index).wants_bytes() {
            return;
        }
        let Some(range) = self.memory.inboxes.arm(index) else {
            return;
        };
        let pointer = self.memory.inboxes.pointer(index, &range);
        let length = range.len();
        let socket = self.socket_of(index);
        self.outstanding[index as usize].receiving = true;
        let wait_first = outstanding.drained;
        let tag = Kind::Receive.tag(index);
        // SAFETY: `Inboxes` shows nothing beyond the kept bytes and moves nothing outside `arm`, which
        // is not called again, nor the slot finished, before the completion clears `receiving`.
        unsafe { self.ring.push_receive(socket, pointer, length, wait_first, tag) };
    }

    fn drive_close(&mut self, index: u32) {
        let outstanding = self.outstanding[index as usize];
        if outstanding.sending {
            return;
        }
        match self.memory.connections.close_progress(index) {
            CloseProgress::Waiting => {}
            CloseProgress::AllSent => {
                if let Some(socket) = &self.sockets[index as usize] {
                    socket::finish_sending(socket);
                }
            }
            CloseProgress::BothEnded if outstanding.uses_slot() => {}
            CloseProgress::BothEnded => {
                self.sockets[index as usize] = None;
                self.memory.connections.finish(index);
            }
        }
    }

    fn drive_abort(&mut self, index: u32) {
        if self.cancel_next(index) {
            finish_aborted(&mut self.memory.connections, &mut self.sockets[index as usize], index);
        }
    }

    /// Returns true if no operation uses the slot. Otherwise cancels one, unless a cancel is in progress.
    fn cancel_next(&mut self, index: u32) -> bool {
        let outstanding = &mut self.outstanding[index as usize];
        if let Some(kind) = outstanding.next_to_cancel() {
            outstanding.cancelling = true;
            self.ring.push_cancel(kind.tag(index), Kind::Cancel.tag(index));
        }
        !outstanding.uses_slot()
    }

    fn complete<H: Handler>(&mut self, handler: &mut H, completion: (u64, i32, u32)) {
        let (user_data, result, flags) = completion;
        let kind = Kind::of(user_data);
        let index = user_data as u32;
        if matches!(kind, Kind::Wake | Kind::CancelAccept) {
            if kind == Kind::Wake {
                self.armed[index as usize] = false;
            }
            return;
        }
        let Memory { connections, inboxes, .. } = &mut *self.memory;
        let mut delivery = Delivery { connections, inboxes, handler };
        if kind == Kind::Accept {
            let listener = &mut self.listeners[index as usize];
            let sockets = &mut self.sockets;
            return complete_accept(&mut delivery, sockets, listener, ListenerId(index), result);
        }
        // This also shows that the rule in `Outstanding` holds: memory was not released too early.
        let phase = delivery.connections.phase(index);
        assert!(phase != Phase::Free, "a slot was freed with an operation in flight");
        let outstanding = &mut self.outstanding[index as usize];
        outstanding.ended(kind);
        match kind {
            Kind::Accept | Kind::Wake | Kind::CancelAccept => {}
            // The slot may have another operation to cancel.
            Kind::Cancel => delivery.connections.mark_dirty(index),
            Kind::Connect => {
                delivery.connected(index, if result < 0 { Err(-result) } else { Ok(()) });
            }
            Kind::Receive => {
                outstanding.drained = !Ring::socket_has_more(flags);
                complete_receive(&mut delivery, index, result);
            }
            Kind::Send => complete_send(&mut delivery, index, result),
        }
        let slot = connections.slot(index);
        if slot.phase == Phase::Aborting && !slot.lent && !outstanding.uses_slot() {
            finish_aborted(connections, &mut self.sockets[index as usize], index);
        }
    }

    /// Work that can wait: deadlines of graceful closes, and listeners that had no descriptors.
    fn housekeeping(&mut self) {
        self.polls_to_housekeeping = HOUSEKEEPING_POLLS;
        self.memory.connections.abort_overdue_closes();
        self.memory.connections.refill_accepts();
        for listener in &mut self.listeners {
            listener.stalled = false;
        }
        self.rearm_listeners();
    }

    fn rearm_listeners(&mut self) {
        if !self.memory.connections.may_accept() {
            return;
        }
        for index in 0..self.listeners.len() {
            let listener = &self.listeners[index];
            if !listener.accepting && !listener.stalled {
                self.arm_listener(index as u32);
            }
        }
    }

    fn drive_dirty(&mut self) {
        if !self.memory.connections.needs_flush() {
            return;
        }
        let mut dirty = std::mem::take(&mut self.dirty);
        self.memory.connections.take_dirty(&mut dirty);
        // The kernel sends in this order, so a connection with little to send does not wait for one with much.
        dirty.retain(|&index| {
            let is_long = self.memory.connections.sends_long(index);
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
}

/// Resets the connection. The kernel does not use its memory any more.
fn finish_aborted(connections: &mut Connections, socket: &mut Option<TcpStream>, index: u32) {
    if let Some(socket) = socket.take() {
        socket::reset_on_close(&socket);
    }
    connections.finish(index);
}

/// Takes ownership of the result of an accept. Call it once for each completion.
fn accepted_socket(result: i32) -> Option<TcpStream> {
    // SAFETY: the kernel just installed this descriptor for our accept.
    (result >= 0).then(|| unsafe { TcpStream::from_raw_fd(result) })
}

fn complete_accept<H: Handler>(
    delivery: &mut Delivery<'_, H>,
    sockets: &mut [Option<TcpStream>],
    listener: &mut Listener,
    id: ListenerId,
    result: i32,
) {
    listener.accepting = false;
    if let Some(socket) = accepted_socket(result) {
        delivery.connections.count_accept();
        let Ok(peer) = socket.peer_addr() else {
            // It was reset in the meantime.
            delivery.connections.stats.accept_errors += 1;
            return;
        };
        if let Some(index) = delivery.accepted(id, peer) {
            sockets[index as usize] = Some(socket);
        }
        return;
    }
    delivery.connections.stats.accept_errors += 1;
    listener.stalled = socket::accept_should_wait(-result);
}

fn complete_receive<H: Handler>(delivery: &mut Delivery<'_, H>, index: u32, result: i32) {
    match result {
        1.. => delivery.received(index, result as usize),
        0 => delivery.peer_finished(index),
        _ if socket::is_transient(-result) => delivery.connections.mark_dirty(index),
        _ => delivery.failed(index, -result),
    }
}

fn complete_send<H: Handler>(delivery: &mut Delivery<'_, H>, index: u32, result: i32) {
    match result {
        0.. => delivery.connections.sent(index, result as usize),
        _ if socket::is_transient(-result) => delivery.connections.mark_dirty(index),
        _ => delivery.failed(index, -result),
    }
}

impl Driver for UringDriver {
    fn listen(&mut self, address: SocketAddr, backlog: u32) -> Result<(ListenerId, SocketAddr), NetError> {
        let limits = *self.memory.connections.limits();
        let max = limits.listeners_max;
        if self.listeners.len() >= max as usize {
            return Err(NetError::ListenersFull { max });
        }
        let (socket, bound) =
            socket::listen(address, backlog, Mode::Blocking).map_err(|source| NetError::Listen { address, source })?;
        let id = ListenerId(self.listeners.len() as u32);
        self.listeners.push(Listener { socket, accepting: false, stalled: false });
        self.arm_listener(id.0);
        Ok((id, bound))
    }

    fn connect(&mut self, address: SocketAddr) -> Result<ConnectionId, NetError> {
        let stream = socket::stream(address, Mode::Blocking).map_err(|source| NetError::Socket { address, source })?;
        let memory = &mut *self.memory;
        let max = memory.connections.limits().connections_max;
        let admitted = memory.connections.admit(Phase::Connecting);
        let index = admitted.ok_or(NetError::ConnectionsFull { max })?;
        self.sockets[index as usize] = Some(stream);
        memory.addresses[index as usize] = address.into();
        Ok(memory.connections.id(index))
    }

    fn poll<H: Handler>(&mut self, handler: &mut H) -> usize {
        if !self.ring.has_completions() && self.ring.should_enter() {
            self.ring.enter();
        }
        let events_max = self.memory.connections.limits().events_per_poll_max as usize;
        let mut work = 0;
        while work < events_max
            && let Some(completion) = self.ring.next_completion()
        {
            self.complete(handler, completion);
            work += 1;
        }
        if work > 0 {
            self.rearm_listeners();
        }
        let Memory { connections, inboxes, .. } = &mut *self.memory;
        work += Delivery { connections, inboxes, handler }.run_due(&mut self.due);
        self.polls_to_housekeeping -= 1;
        if self.polls_to_housekeeping == 0 {
            self.housekeeping();
        }
        let stats = &mut self.memory.connections.stats;
        stats.polls += 1;
        stats.enters = self.ring.enters;
        work
    }

    fn prepare_wait(&mut self, wait: &mut WaitSet) {
        // The kernel busy-polls only for a thread that waits in the ring.
        let may_wait = wait.descriptors().len() <= WAKE_SOURCES_MAX && !wait.timeout().is_zero();
        if self.ring.busy_polls() && may_wait {
            for (index, descriptor) in wait.descriptors().enumerate() {
                if !std::mem::replace(&mut self.armed[index], true) {
                    self.ring.push_poll(descriptor, Kind::Wake.tag(index as u32));
                }
            }
            self.wait(wait.timeout());
            return wait.skip();
        }
        wait.watch(self.ring.descriptor());
        self.drive_dirty();
        self.polls_to_housekeeping = 1;
        if self.ring.should_enter() {
            self.ring.enter();
        }
        if self.ring.has_completions() || self.memory.connections.has_due() {
            wait.skip();
        }
    }

    fn wait(&mut self, timeout: Duration) {
        self.drive_dirty();
        if !self.ring.has_completions() && !self.memory.connections.has_due() {
            self.ring.enter_and_wait(timeout);
        }
        self.polls_to_housekeeping = 1;
    }

    fn flush(&mut self) {
        self.drive_dirty();
        if self.ring.is_urgent() {
            self.ring.enter();
            self.memory.connections.stats.enters = self.ring.enters;
        }
    }

    fn name(&self) -> &'static str {
        "io_uring"
    }

    fn connections(&mut self) -> &mut Connections {
        &mut self.memory.connections
    }

    fn stats(&self) -> &DriverStats {
        &self.memory.connections.stats
    }
}

impl Lender for UringDriver {
    const MODE: Mode = Mode::Blocking;

    fn parts(&mut self) -> (&mut Connections, &mut Inboxes) {
        let memory = &mut *self.memory;
        (&mut memory.connections, &mut memory.inboxes)
    }

    fn socket(&mut self, index: u32) -> &mut Option<TcpStream> {
        &mut self.sockets[index as usize]
    }

    fn try_release(&mut self, index: u32) -> bool {
        self.cancel_next(index)
    }

    fn take_back(&mut self, index: u32, _: bool) {
        self.outstanding[index as usize].drained = false;
        self.memory.connections.mark_dirty(index);
    }
}

impl UringDriver {
    fn outstanding_any(&self) -> bool {
        self.outstanding.iter().any(|outstanding| outstanding.uses_slot())
    }

    /// Cancels all operations and waits until the kernel uses none of our memory. Returns false if this takes too long.
    fn quiesce(&mut self) -> bool {
        self.ring.push_cancel_all(Kind::Cancel.tag(u32::MAX));
        self.ring.enter();
        for _ in 0..DROP_WAITS_MAX {
            while let Some((user_data, result, _)) = self.ring.next_completion() {
                if Kind::of(user_data) == Kind::Accept {
                    drop(accepted_socket(result));
                }
                if let Some(outstanding) = self.outstanding.get_mut(user_data as u32 as usize) {
                    outstanding.ended(Kind::of(user_data));
                }
            }
            if !self.outstanding_any() {
                return true;
            }
            self.ring.enter_and_wait(DROP_WAIT);
        }
        false
    }
}

impl Drop for UringDriver {
    fn drop(&mut self) {
        if self.quiesce() {
            // SAFETY: dropped once, here; no operation points into it any more.
            unsafe { ManuallyDrop::drop(&mut self.memory) };
        }
    }
}
