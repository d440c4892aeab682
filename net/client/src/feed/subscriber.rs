//! Runs a [`FeedHandler`] on a network driver and datagram sockets, in the kernel or in memory.

use super::book::{Book, BookError};
use super::event::{Action, FeedEvent, LinkId, Status};
use super::handler::FeedHandler;
use super::subscription::Subscription;
use crate::clock::{Clock, TimeSource};
use lockstep_net::{
    Close, CloseReason, ConnectionId, Connections, DatagramSocket, Driver, Endpoint, EpollDriver, Handler, Limits,
    ListenerId, NetError, WaitSet, Waker,
};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::time::Duration;

/// Datagrams taken from each socket in one duty cycle.
const DATAGRAMS_PER_POLL_MAX: usize = 256;
const DATAGRAM_BYTES_MAX: usize = 65_536;
/// The requested receive buffer. The kernel caps it at `net.core.rmem_max`.
const SOCKET_BUFFER_BYTES: u32 = 16 << 20;

/// The UDP sockets of a multicast subscription.
#[derive(Debug)]
pub struct MulticastSockets {
    /// A receiver for each feed, usually A and B.
    pub groups: Vec<DatagramSocket>,
    /// Sends retransmission requests and receives the responses.
    pub requests: DatagramSocket,
}

impl MulticastSockets {
    /// Joins `groups` on the interface with this address, in the kernel.
    pub fn join(groups: &[SocketAddrV4], interface: Ipv4Addr) -> io::Result<Self> {
        Self::bind_with(groups, interface, DatagramSocket::bind)
    }

    /// The same on any network. `bind` gets the endpoint and the size of its buffer.
    pub fn bind_with(
        groups: &[SocketAddrV4],
        interface: Ipv4Addr,
        mut bind: impl FnMut(Endpoint, u32) -> io::Result<DatagramSocket>,
    ) -> io::Result<Self> {
        let any = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
        Ok(Self {
            requests: bind(Endpoint::Unicast(any), SOCKET_BUFFER_BYTES)?,
            groups: groups
                .iter()
                .map(|&group| Endpoint::MulticastReceiver { group, interface })
                .map(|endpoint| bind(endpoint, SOCKET_BUFFER_BYTES))
                .collect::<io::Result<_>>()?,
        })
    }
}

/// A subscription that connects, recovers and fails over by itself. Poll it at least once a second.
#[allow(missing_debug_implementations)]
pub struct Subscriber<D = EpollDriver, C = Clock> {
    handler: FeedHandler,
    driver: D,
    clock: C,
    /// By [`LinkId`].
    connections: [Option<ConnectionId>; 2],
    multicast: Option<MulticastSockets>,
    datagram: Vec<u8>,
    /// Created by the first wait for datagrams.
    wait: Option<WaitSet>,
}

impl Subscriber {
    /// Subscribes over the kernel's network. For multicast, add [`Self::with_multicast`].
    ///
    /// Panics if the subscription has no nodes.
    pub fn open(subscription: Subscription) -> Result<Self, NetError> {
        let driver = EpollDriver::new(&Self::driver_limits())?;
        Ok(Self::new(subscription, driver, Clock::start()))
    }

    /// Suitable limits for the driver of a subscriber.
    pub fn driver_limits() -> Limits {
        Limits {
            connections_max: 8,
            listeners_max: 0,
            send_buffer_bytes: 4 * 1024,
            send_budget_bytes: 4 * 1024,
            receive_budget_bytes: 64 * 1024,
            shares_wait: true,
            ..Limits::default()
        }
    }
}

impl<D: Driver, C: TimeSource> Subscriber<D, C> {
    /// Subscribes over any driver; see [`Subscriber::driver_limits`].
    ///
    /// Panics if the subscription has no nodes.
    pub fn new(subscription: Subscription, driver: D, clock: C) -> Self {
        Self {
            handler: FeedHandler::new(subscription, clock.now_ns()),
            driver,
            clock,
            connections: [None; 2],
            multicast: None,
            datagram: Vec::new(),
            wait: None,
        }
    }

    /// Adds the sockets that [`Subscription::multicast`] needs.
    #[must_use]
    pub fn with_multicast(mut self, sockets: MulticastSockets) -> Self {
        self.multicast = Some(sockets);
        self.datagram = vec![0; DATAGRAM_BYTES_MAX];
        self
    }

    /// The position, status, counts and last failure.
    pub fn handler(&self) -> &FeedHandler {
        &self.handler
    }

    /// Whether the status is [`Status::InSync`].
    pub fn is_in_sync(&self) -> bool {
        self.handler.status() == Status::InSync
    }

    /// See [`FeedHandler::set_nodes`].
    pub fn set_nodes(&mut self, nodes: &[SocketAddr]) {
        self.handler.set_nodes(nodes);
    }

    /// See [`FeedHandler::resync`].
    pub fn resync(&mut self) {
        self.handler.resync();
    }

    /// Runs one duty cycle and passes the events to `emit`. Never blocks. Returns the work count.
    pub fn poll(&mut self, mut emit: impl FnMut(FeedEvent<'_>)) -> usize {
        let now_ns = self.clock.now_ns();
        let mut work = self.receive_datagrams(now_ns, &mut emit);
        work += self.driver.poll(&mut Adapter {
            handler: &mut self.handler,
            connections: &mut self.connections,
            now_ns,
            emit: &mut emit,
        });
        self.handler.handle_timers(now_ns, &mut emit);
        while let Some(action) = self.handler.poll_action() {
            self.perform(action, now_ns);
            work += 1;
        }
        self.driver.flush();
        work
    }

    /// Runs one duty cycle and applies the events to `book`.
    ///
    /// # Errors
    /// A message contradicts the book. The book is then emptied and a new snapshot is requested, so
    /// the caller may continue to poll.
    pub fn poll_book(&mut self, book: &mut Book) -> Result<usize, BookError> {
        let mut result = Ok(());
        let work = self.poll(|event| {
            if result.is_ok() {
                result = book.handle_event(&event).map(drop);
            }
        });
        if result.is_err() {
            *book = Book::default();
            self.resync();
        }
        result.map(|()| work)
    }

    /// Blocks until something may have arrived, a timer is due, or `at_most` has passed.
    pub fn wait(&mut self, at_most: Duration) {
        let timeout = at_most.min(self.timeout());
        if self.multicast.is_none() {
            return self.driver.wait(timeout);
        }
        match self.wait.take().or_else(|| Waker::new().ok().map(WaitSet::new)) {
            Some(mut wait) => {
                wait.begin(timeout);
                self.prepare_wait(&mut wait);
                wait.wait();
                self.wait = Some(wait);
            }
            // Without a descriptor for the set, datagrams are polled.
            None => self.driver.wait(timeout.min(Duration::from_millis(1))),
        }
    }

    /// Adds the sockets and the timers to a wait that is shared with other event sources.
    pub fn prepare_wait(&mut self, wait: &mut WaitSet) {
        wait.limit(self.timeout());
        if let Some(MulticastSockets { groups, requests }) = &self.multicast {
            groups.iter().chain([requests]).for_each(|socket| socket.prepare_wait(wait));
        }
        self.driver.prepare_wait(wait);
    }

    fn timeout(&self) -> Duration {
        let now_ns = self.clock.now_ns();
        Duration::from_nanos(self.handler.deadline_ns(now_ns).saturating_sub(now_ns))
    }

    /// Reads the sockets in turn, so that B can fill a gap in A before it is requested. A receive
    /// error counts as a lost datagram.
    fn receive_datagrams(&mut self, now_ns: u64, emit: &mut impl FnMut(FeedEvent<'_>)) -> usize {
        let Some(MulticastSockets { groups, requests }) = &self.multicast else {
            return 0;
        };
        let mut work = 0;
        for _ in 0..DATAGRAMS_PER_POLL_MAX {
            let before = work;
            for socket in groups {
                if let Ok(Some((length, _))) = socket.receive(&mut self.datagram) {
                    self.handler.handle_datagram(&self.datagram[..length], now_ns, emit);
                    work += 1;
                }
            }
            if let Ok(Some((length, source))) = requests.receive(&mut self.datagram) {
                // Any host can send to this socket.
                if self.handler.subscription().nodes.contains(&source) {
                    self.handler.handle_datagram(&self.datagram[..length], now_ns, emit);
                }
                work += 1;
            }
            if work == before {
                break;
            }
        }
        work
    }

    /// Executes an action of the handler. A login or heartbeat that does not fit into the send buffer is dropped.
    fn perform(&mut self, action: Action, now_ns: u64) {
        match action {
            Action::Connect(link, node) => match self.driver.connect(node) {
                Ok(connection) => self.connections[link as usize] = Some(connection),
                Err(error) => self.handler.handle_closed(link, error.to_string(), now_ns),
            },
            Action::Send(link, bytes) => {
                if let Some(connection) = self.connections[link as usize]
                    && self.driver.send_capacity(connection) >= bytes.len()
                {
                    self.driver.send(connection, &bytes);
                }
            }
            Action::Close(link) => {
                if let Some(connection) = self.connections[link as usize].take() {
                    self.driver.close(connection, Close::Now);
                }
            }
            Action::Request(node, request) => {
                if let Some(sockets) = &self.multicast {
                    // A request that cannot be sent is repeated like a lost one.
                    let _ = sockets.requests.send_to(&request.encode(), node);
                }
            }
        }
    }
}

struct Adapter<'a, E> {
    handler: &'a mut FeedHandler,
    connections: &'a mut [Option<ConnectionId>; 2],
    now_ns: u64,
    emit: &'a mut E,
}

impl<E> Adapter<'_, E> {
    fn find(&self, connection: ConnectionId) -> Option<LinkId> {
        [LinkId::Main, LinkId::Reference].into_iter().find(|link| self.connections[*link as usize] == Some(connection))
    }

    fn end(&mut self, connection: ConnectionId, reason: String) {
        if let Some(link) = self.find(connection) {
            self.connections[link as usize] = None;
            self.handler.handle_closed(link, reason, self.now_ns);
        }
    }
}

impl<E: FnMut(FeedEvent<'_>)> Handler for Adapter<'_, E> {
    fn accepted(&mut self, all: &mut Connections, _: ListenerId, id: ConnectionId, _: SocketAddr) {
        all.close(id, Close::Now);
    }

    fn connected(&mut self, all: &mut Connections, connection: ConnectionId, result: Result<(), io::ErrorKind>) {
        match (result, self.find(connection)) {
            (Ok(()), Some(link)) => self.handler.handle_connected(link, self.now_ns),
            (Ok(()), None) => all.close(connection, Close::Now),
            (Err(kind), _) => self.end(connection, format!("cannot connect: {kind}")),
        }
    }

    fn received(&mut self, _: &mut Connections, connection: ConnectionId, bytes: &[u8]) -> usize {
        match self.find(connection) {
            Some(link) => self.handler.handle_bytes(link, bytes, self.now_ns, self.emit),
            None => bytes.len(),
        }
    }

    fn sendable(&mut self, _: &mut Connections, _: ConnectionId) {}

    fn closed(&mut self, _: &mut Connections, connection: ConnectionId, why: CloseReason) {
        self.end(connection, format!("connection closed: {why:?}"));
    }
}
