//! The agent that runs the feed server. It owns the TCP driver, which must be created on the thread that uses it, and
//! the retransmission socket.

use super::FeedServer;
use super::admission::{self, Admission};
use super::authenticator::Authenticator;
use super::reads::Requester;
use super::retransmit::Retransmitter;
use super::streaming::CHUNK_BYTES;
use super::subscriber::{SECOND_NS, STALL_NS_MAX};
use crate::shared::Shared;
use crate::store::{LiveReader, Response};
use lockstep_config::FeedConfig;
use lockstep_journal::storage::Storage;
use lockstep_net::{DatagramSocket, Driver, Endpoint, Limits, WaitSet};
use lockstep_order_entry::Network;
use lockstep_runtime::agent::{Agent, Now};
use lockstep_runtime::counters::Counters;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_wire::{mold, soup};
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

const BACKLOG: u32 = 1_024;
const DATAGRAM_BUFFER_BYTES: u32 = 1 << 20;
/// The most retransmission requests in one duty cycle.
const REQUESTS_PER_CYCLE_MAX: usize = 32;
/// The most responses of the store's worker in one duty cycle.
const READS_PER_CYCLE_MAX: usize = 32;
/// How long a shutdown waits for subscribers that are still receiving.
const STOP_FLUSH_NS_MAX: u64 = SECOND_NS / 2;

/// What [`FeedServerAgent::new`] needs.
#[derive(Debug)]
pub struct FeedServerSetup<S: Storage, N> {
    pub config: FeedConfig,
    /// `cluster.partition`.
    pub partition: u8,
    /// Its sockets are always the kernel's: the agent uses [`Network::for_background`].
    pub network: N,
    pub store: LiveReader<S>,
    pub shared: Arc<Shared>,
    /// Without one, every login on `drop_copy_listen` is denied.
    pub authenticator: Option<Box<dyn Authenticator>>,
}

/// The most file descriptors that the agent's sockets use.
pub fn descriptors_max(config: &FeedConfig) -> usize {
    // Two listeners, the retransmission socket, epoll, and a connection for which no slot is free.
    admission::slots(config) as usize + 5
}

pub struct FeedServerAgent<S: Storage, N: Network> {
    pub(super) server: FeedServer<S>,
    driver: N::Driver,
    addresses: (SocketAddr, Option<SocketAddr>),
    retransmission: Option<(DatagramSocket, Retransmitter)>,
    /// Multicast receivers are invisible, so they are always assumed.
    has_multicast: bool,
    was_idle: bool,
    stop_began_ns: Option<u64>,
}

impl<S: Storage, N: Network> fmt::Debug for FeedServerAgent<S, N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FeedServerAgent").finish_non_exhaustive()
    }
}

impl<S: Storage, N: Network> FeedServerAgent<S, N> {
    /// Binds all sockets. Call this on the thread that will run the agent.
    ///
    /// # Errors
    /// An address cannot be bound, or the driver cannot be created. The message names the key.
    pub fn new(setup: FeedServerSetup<S, N>, counters: &Counters) -> Result<Self, Fatal> {
        let config = &setup.config;
        let mut network = setup.network.for_background();
        let mut driver = network
            .driver(&limits(config))
            .map_err(|error| Fatal::new(ExitCode::Setup, format!("feed server: {error}")))?;
        let mut listen = |key, address| match driver.listen(address, BACKLOG) {
            Ok((_, bound)) => Ok(bound),
            Err(error) => Err(Fatal::new(ExitCode::Bind, format!("feed.{key}: {error}"))),
        };
        let public = listen("listen", config.listen)?;
        let drop_copy = config.drop_copy_listen.map(|address| listen("drop_copy_listen", address)).transpose()?;
        let retransmission = (!config.retransmit_networks.is_empty())
            .then(|| bind_retransmission(&network, public))
            .transpose()?
            .map(|socket| (socket, Retransmitter::new(config, counters)));
        let admission = Admission::new(config);
        let store = setup.store;
        let shared = setup.shared;
        Ok(Self {
            server: FeedServer::new(setup.partition, admission, store, shared, setup.authenticator, counters),
            driver,
            addresses: (public, drop_copy),
            retransmission,
            has_multicast: config.multicast.is_some(),
            was_idle: true,
            stop_began_ns: None,
        })
    }

    /// The bound addresses for market data and for drop copy.
    pub fn addresses(&self) -> (SocketAddr, Option<SocketAddr>) {
        self.addresses
    }

    /// Passes the responses of the store's worker to those who wait for them.
    fn serve_reads(&mut self) -> usize {
        for work in 0..READS_PER_CYCLE_MAX {
            match self.server.poll_read() {
                None => return work,
                Some((Requester::Subscriber(id), response)) => {
                    self.server.handle_read(id, response, self.driver.connections());
                }
                // All replays together get one chunk of a file in a duty cycle.
                Some((Requester::Replay(id), response)) => {
                    self.server.handle_read(id, response, self.driver.connections());
                    return work + 1;
                }
                Some((Requester::Datagram(request, source), response)) => {
                    let (Some((socket, retransmitter)), Response::Packets(fetched)) =
                        (&mut self.retransmission, response)
                    else {
                        unreachable!("a retransmission asks for packets");
                    };
                    if let Some(response) = retransmitter.handle_fetched(&request, fetched, &mut self.server) {
                        drop(socket.send_to(response.as_bytes(), source));
                    }
                }
            }
        }
        READS_PER_CYCLE_MAX
    }

    fn serve_requests(&mut self) -> usize {
        let Some((socket, retransmitter)) = &mut self.retransmission else {
            return 0;
        };
        // One byte more than a request, so that a longer datagram is not truncated to a valid one.
        let mut buffer = [0; mold::HEADER_LENGTH + 1];
        for work in 0..REQUESTS_PER_CYCLE_MAX {
            let Ok(Some((length, source))) = socket.receive(&mut buffer) else {
                return work;
            };
            if self.server.is_stale() {
                continue;
            }
            if let Some(response) = retransmitter.handle_datagram(&buffer[..length], source, &mut self.server) {
                // A response that cannot be sent is a lost datagram, and the receiver asks again.
                drop(socket.send_to(response.as_bytes(), source));
            }
        }
        REQUESTS_PER_CYCLE_MAX
    }
}

fn limits(config: &FeedConfig) -> Limits {
    Limits {
        connections_max: admission::slots(config),
        send_buffer_bytes: 4 * CHUNK_BYTES as u32,
        send_budget_bytes: 2 * CHUNK_BYTES as u32,
        receive_tail_max: soup::CLIENT_FRAME_LENGTH_MAX as u32 + 2,
        close_wait_max: Duration::from_nanos(STALL_NS_MAX),
        shares_wait: true,
        ..Limits::default()
    }
}

fn bind_retransmission(network: &impl Network, address: SocketAddr) -> Result<DatagramSocket, Fatal> {
    let bound = network.bind_datagram(Endpoint::Unicast(address), DATAGRAM_BUFFER_BYTES);
    bound.map_err(|error| {
        let message = format!(
            "feed.listen: cannot bind UDP {address} for retransmission ({error}); choose another port or stop what uses \
             it (ss -lunp shows what does)"
        );
        Fatal::new(ExitCode::Bind, message)
    })
}

impl<S: Storage, N: Network> Agent for FeedServerAgent<S, N> {
    fn name(&self) -> &'static str {
        "feed_server"
    }

    fn do_work(&mut self, now: Now) -> Result<usize, Fatal> {
        self.server.begin_cycle(now.monotonic_ns);
        let mut work = self.driver.poll(&mut self.server);
        // A connection counts before its login, so that the feed is prompt by its first message.
        self.server.shared.set_receivers(self.has_multicast || !self.server.subscribers.is_empty());
        work += self.server.do_work(self.driver.connections()) + self.serve_reads();
        self.driver.flush();
        work += self.serve_requests();
        // A send frees space in a send buffer, which the next duty cycle may fill.
        let counter = &self.server.counters.sent_bytes;
        let sent_bytes = self.driver.stats().bytes_sent;
        if counter.get() != sent_bytes {
            counter.set(sent_bytes);
            work += 1;
        }
        self.was_idle = work == 0 && self.server.reads.is_empty();
        Ok(work)
    }

    fn prepare_wait(&mut self, wait: &mut WaitSet) {
        if let Some((socket, _)) = &self.retransmission {
            socket.prepare_wait(wait);
        }
        self.driver.prepare_wait(wait);
    }

    fn on_stop_requested(&mut self) {
        self.server.is_stopping = true;
    }

    fn on_stop(&mut self, now: Now) -> Result<bool, Fatal> {
        // The first call always waits, so that a duty cycle follows the publisher's last messages.
        let is_first = self.stop_began_ns.is_none();
        let waited_ns = now.monotonic_ns - *self.stop_began_ns.get_or_insert(now.monotonic_ns);
        if is_first || !self.was_idle && waited_ns < STOP_FLUSH_NS_MAX {
            return Ok(false);
        }
        self.server.stop(self.driver.connections());
        self.driver.flush();
        Ok(true)
    }

    fn awaits(&self) -> String {
        "subscribers to read their last messages".to_owned()
    }
}
