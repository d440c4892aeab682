//! The threads and the limits with which a hub is served.

use crate::hub::SharedHub;
use crate::rest;
use axum::Router;
use lockstep_service::http::HttpServer;
use lockstep_service::listener::{self, Acceptor};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// After this time an HTTP connection takes no further request, and after twice this time it is dropped.
const HTTP_LIFETIME: Duration = Duration::from_secs(30);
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
}

impl Server {
    /// Serves `hub` within its limits, after [`Self::accept`].
    ///
    /// Clients that hold connections cannot keep a health check out: WebSockets do not get the whole limit, and at the
    /// limit the source address with the most other connections loses its oldest.
    pub fn new(hub: &SharedHub) -> io::Result<Self> {
        let connections_max = hub.connections_max();
        let router = rest::router(hub, connections_max - HTTP_RESERVED_MAX.min(connections_max / 8), None);
        let runtime = &mut Builder::new_multi_thread();
        Self::launch(runtime, hub, router)
    }

    /// Serves another application on two threads. `application` gets the routes of `hub`, and returns all routes.
    ///
    /// WebSockets get a quarter of the limit.
    pub fn for_application(hub: &SharedHub, application: impl FnOnce(Router) -> Router) -> io::Result<Self> {
        let router = application(rest::router(hub, hub.connections_max() / 4, None));
        let mut runtime = Builder::new_multi_thread();
        Self::launch(runtime.worker_threads(2), hub, router)
    }

    fn launch(runtime: &mut Builder, hub: &SharedHub, router: Router) -> io::Result<Self> {
        let runtime = runtime.thread_name("web").enable_all().build()?;
        let permits = Arc::new(Semaphore::new(hub.connections_max() as usize));
        let http = HttpServer {
            router,
            permits,
            keep_alive: Some(HTTP_LIFETIME),
            last_request_timeout: HTTP_LIFETIME,
            tls: None,
        };
        Ok(Self { acceptor: None, runtime, http, hub: hub.clone() })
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

    /// Where it accepts connections, if it does.
    pub fn address(&self) -> Option<SocketAddr> {
        self.acceptor.as_ref().map(|acceptor| acceptor.address)
    }

    pub fn is_accepting(&self) -> bool {
        self.acceptor.is_some()
    }

    pub fn connections(&self) -> u32 {
        self.hub.connections_max() - self.http.permits.available_permits() as u32
    }

    /// Closes every subscriber with code 1001, and ends the threads.
    pub fn stop(mut self) {
        self.drain();
        self.hub.lock().close_all();
        let connections_max = self.hub.connections_max();
        self.runtime.block_on(async {
            let _ = timeout(STOP_TIMEOUT, self.http.permits.acquire_many(connections_max)).await;
        });
    }
}

/// Binds a non-blocking listener for [`Server::accept`].
pub fn listen(address: SocketAddr) -> io::Result<std::net::TcpListener> {
    listener::bind(address, SEND_BUFFER_BYTES)
}
