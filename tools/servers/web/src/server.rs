//! The threads and the limits with which a hub is served.

use crate::hub::SharedHub;
use crate::rest::{self, Budgets};
use axum::Router;
use lockstep_server_common::admission::{Admissions, ConnectionLimits};
use lockstep_server_common::cpu_budget::CpuBudgets;
use lockstep_server_common::http::{HttpServer, Timeouts};
use lockstep_server_common::listener::{self, Acceptor};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;

/// The lifetime lets a process that drains end.
const TIMEOUTS: Timeouts = Timeouts {
    first_header: Duration::from_secs(10),
    request: Duration::from_secs(60),
    idle: Duration::from_secs(10),
    idle_authenticated: Duration::from_secs(10),
    lifetime: Duration::from_secs(30),
};
/// One client's share of the host's processor time, for each of the [`Budgets`].
const MARKET_DATA_PERCENT: usize = 10;
const CHEAP_PERCENT: usize = 5;
const SEND_BUFFER_BYTES: u32 = 128 << 10;
/// The connections that WebSockets leave for health checks and REST, unless that is more than an eighth of the limit.
const HTTP_RESERVED_MAX: u32 = 32;
/// How long a stop waits for the subscribers' Close frames.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// The HTTP and WebSocket server, with its own threads.
#[expect(missing_debug_implementations, reason = "`HttpServer` has none")]
pub struct Server {
    acceptor: Option<Acceptor>,
    runtime: Runtime,
    http: HttpServer,
    hub: SharedHub,
    /// The trading port shares these budgets, and with them the threads.
    pub(crate) budgets: Budgets,
}

impl Server {
    /// Serves `hub` within its limits, after [`Self::accept`].
    ///
    /// Clients that hold connections cannot keep a health check out: WebSockets do not get the whole limit, and at the
    /// limit the source address with the most other connections loses its oldest.
    pub fn new(hub: &SharedHub) -> io::Result<Self> {
        Self::for_feed(hub, core_count())
    }

    /// Like [`Self::new`], but it leaves half of the cores to the trading API, and limits the subscriptions without a
    /// key.
    pub fn beside_trading(hub: &SharedHub) -> io::Result<Self> {
        hub.lock().is_beside_trading = true;
        Self::for_feed(hub, core_count().div_ceil(2))
    }

    fn for_feed(hub: &SharedHub, thread_count: usize) -> io::Result<Self> {
        let connections_max = hub.connections_max();
        let websockets_max = connections_max - HTTP_RESERVED_MAX.min(connections_max / 8);
        Self::launch(hub, thread_count, websockets_max, |routes| routes)
    }

    /// Serves another application on two threads. `application` gets the routes of `hub`, and returns all routes.
    ///
    /// WebSockets get a quarter of the limit.
    pub fn for_application(hub: &SharedHub, application: impl FnOnce(Router) -> Router) -> io::Result<Self> {
        Self::launch(hub, 2, hub.connections_max() / 4, application)
    }

    fn launch(
        hub: &SharedHub,
        thread_count: usize,
        websockets_max: u32,
        application: impl FnOnce(Router) -> Router,
    ) -> io::Result<Self> {
        let runtime = start_runtime("web", thread_count)?;
        let budget = |percent| CpuBudgets::new(runtime.handle().clone(), percent * core_count());
        let budgets = Budgets { market_data: budget(MARKET_DATA_PERCENT), cheap: budget(CHEAP_PERCENT) };
        let admissions = Admissions::new(ConnectionLimits {
            subscribers_max: websockets_max as usize,
            ..ConnectionLimits::new(hub.connections_max() as usize)
        });
        let router = application(rest::router(hub, &budgets, None));
        let http = HttpServer { tls: None, router, admissions, timeouts: TIMEOUTS };
        Ok(Self { acceptor: None, runtime, http, hub: hub.clone(), budgets })
    }

    /// Begins to accept from a listener of [`listen`], which other processes may share.
    pub fn accept(&mut self, listener: &std::net::TcpListener) -> io::Result<()> {
        self.drain();
        self.acceptor = Some(self.http.accept(&self.runtime, listener)?);
        Ok(())
    }

    /// Stops accepting. Open connections continue.
    pub fn drain(&mut self) {
        self.acceptor = None;
    }

    /// Where the server accepts connections, if it does.
    pub fn address(&self) -> Option<SocketAddr> {
        self.acceptor.as_ref().map(|acceptor| acceptor.address)
    }

    pub fn is_accepting(&self) -> bool {
        self.acceptor.is_some()
    }

    pub fn connections(&self) -> u32 {
        self.http.admissions.open_count() as u32
    }

    /// Closes every subscriber with code 1001, and ends the threads.
    pub fn stop(mut self) {
        self.drain();
        self.hub.lock().close_all();
        self.runtime.block_on(async {
            let _ = timeout(STOP_TIMEOUT, self.http.admissions.until_at_most(0)).await;
        });
    }
}

/// Binds a non-blocking listener for [`Server::accept`].
pub fn listen(address: SocketAddr) -> io::Result<std::net::TcpListener> {
    listener::bind(address, SEND_BUFFER_BYTES)
}

pub(crate) fn start_runtime(name: &str, thread_count: usize) -> io::Result<Runtime> {
    Builder::new_multi_thread().worker_threads(thread_count).thread_name(name).enable_all().build()
}

pub(crate) fn core_count() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}
