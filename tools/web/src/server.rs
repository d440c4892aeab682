//! Accepts connections, within the limit, and serves HTTP/1.1 on them.

use crate::hub::SharedHub;
use crate::limits::Now;
use crate::rest::{self, ConnectionPermit};
use crate::throttle::Throttle;
use axum::Router;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use lockstep_runtime::event_log::Bucket;
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Write};
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

/// For a request's header, and between the requests of a connection.
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
const HEADER_BYTES_MAX: usize = 16 << 10;
/// After this time an HTTP connection takes no further request, and after twice this time it is dropped. So a client
/// that never reads cannot hold a response for ever. A WebSocket is not affected.
const HTTP_LIFETIME: Duration = Duration::from_secs(30);
/// Without a fixed size the kernel would buffer megabytes for each stalled subscriber. Linux doubles the value.
const SEND_BUFFER_BYTES: u32 = 128 << 10;
const LISTEN_BACKLOG: u32 = 4096;
/// The connections that WebSockets leave for health checks and REST, unless that is more than an eighth of the limit.
const HTTP_RESERVED_MAX: u32 = 32;
/// How long a stop waits for the subscribers' Close frames.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);
const OVERLOADED: &[u8] = b"HTTP/1.1 503 Service Unavailable\r\nconnection: close\r\n\
    content-type: application/json\r\n\r\n{\"message\":\"too many connections\"}";

/// The HTTP and WebSocket server, with its own threads.
#[derive(Debug)]
pub struct Server {
    runtime: Runtime,
    router: Router,
    hub: SharedHub,
    permits: Arc<Semaphore>,
    acceptor: Option<(SocketAddr, JoinHandle<()>)>,
}

impl Server {
    /// Serves `hub` within its limits, after [`Self::accept`].
    ///
    /// Clients that hold connections cannot keep a health check out: WebSockets do not get the whole limit, and at the limit
    /// the source address with the most other connections loses its oldest.
    pub fn new(hub: &SharedHub) -> io::Result<Self> {
        let connections_max = hub.connections_max();
        let router = rest::router(hub, connections_max - HTTP_RESERVED_MAX.min(connections_max / 8));
        let runtime = &mut Builder::new_multi_thread();
        Self::launch(runtime, hub, router)
    }

    /// Serves another application on two threads. `application` gets the routes of `hub`, and returns all routes.
    ///
    /// WebSockets get a quarter of the limit.
    pub fn for_application(hub: &SharedHub, application: impl FnOnce(Router) -> Router) -> io::Result<Self> {
        let router = application(rest::router(hub, hub.connections_max() / 4));
        let mut runtime = Builder::new_multi_thread();
        Self::launch(runtime.worker_threads(2), hub, router)
    }

    fn launch(runtime: &mut Builder, hub: &SharedHub, router: Router) -> io::Result<Self> {
        let runtime = runtime.thread_name("web").enable_all().build()?;
        let permits = Arc::new(Semaphore::new(hub.connections_max() as usize));
        Ok(Self { runtime, router, hub: hub.clone(), permits, acceptor: None })
    }

    /// Begins to accept from a listener of [`listen`], which other processes may share.
    pub fn accept(&mut self, listener: &std::net::TcpListener) -> io::Result<()> {
        self.drain();
        let _context = self.runtime.enter();
        let listener = TcpListener::from_std(listener.try_clone()?)?;
        let address = listener.local_addr()?;
        self.acceptor = Some((address, tokio::spawn(accept(listener, self.router.clone(), Arc::clone(&self.permits)))));
        Ok(())
    }

    /// Stops accepting. Open connections continue.
    pub fn drain(&mut self) {
        if let Some((_, acceptor)) = self.acceptor.take() {
            acceptor.abort();
            let _ = self.runtime.block_on(acceptor);
        }
    }

    /// Where it accepts connections, if it does.
    pub fn address(&self) -> Option<SocketAddr> {
        self.acceptor.as_ref().map(|(address, _)| *address)
    }

    pub fn is_accepting(&self) -> bool {
        self.acceptor.is_some()
    }

    pub fn connections(&self) -> u32 {
        self.hub.connections_max() - self.permits.available_permits() as u32
    }

    /// Closes every subscriber with code 1001, and ends the threads.
    pub fn stop(mut self) {
        self.drain();
        self.hub.lock().close_all();
        let connections_max = self.hub.connections_max();
        self.runtime.block_on(async {
            let _ = timeout(STOP_TIMEOUT, self.permits.acquire_many(connections_max)).await;
        });
    }
}

/// Binds a non-blocking listener for [`Server::accept`].
pub fn listen(address: SocketAddr) -> io::Result<std::net::TcpListener> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    socket.set_reuseaddr(true)?;
    // Accepted sockets inherit both.
    socket.set_send_buffer_size(SEND_BUFFER_BYTES)?;
    socket.set_nodelay(true)?;
    socket.bind(address)?;
    Builder::new_current_thread().enable_io().build()?.block_on(async { socket.listen(LISTEN_BACKLOG)?.into_std() })
}

async fn accept(listener: TcpListener, router: Router, permits: Arc<Semaphore>) {
    let mut evictable = VecDeque::new();
    let mut warnings = Bucket::new(1, 10_000_000_000);
    let mut warn = |what: &dyn std::fmt::Display| {
        if let Some(suppressed) = warnings.take(Now::read().monotonic_ns) {
            tracing::warn!(suppressed, "cannot accept a connection: {what}");
        }
    };
    loop {
        let (stream, peer) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                warn(&error);
                // The error, such as a lack of descriptors, would repeat at once.
                sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        if let Some(permit) = acquire(&permits, &mut evictable).await {
            let task = tokio::spawn(serve(stream, router.clone(), Arc::new(permit)));
            evictable.push_back((peer.ip(), task));
        } else {
            warn(&"--connections-max is reached");
            // The socket is non-blocking, and its buffer is empty.
            let _ = (stream.into_std()).and_then(|mut stream| stream.write_all(OVERLOADED));
        }
    }
}

/// Takes a free slot, or ends tasks until one is free. A connection's task ends when it becomes a WebSocket.
async fn acquire(
    permits: &Arc<Semaphore>,
    evictable: &mut VecDeque<(IpAddr, JoinHandle<()>)>,
) -> Option<OwnedSemaphorePermit> {
    evictable.retain(|(_, task)| !task.is_finished());
    loop {
        if let Ok(permit) = Arc::clone(permits).try_acquire_owned() {
            return Some(permit);
        }
        let (_, oldest) = evictable.remove(victim(evictable)?)?;
        oldest.abort();
        let _ = oldest.await;
    }
}

/// The index of the oldest connection of the source address that holds the most. `connections` is oldest first.
fn victim<T>(connections: &VecDeque<(IpAddr, T)>) -> Option<usize> {
    let mut counts = BTreeMap::new();
    for (source, _) in connections {
        *counts.entry(source).or_insert(0_usize) += 1;
    }
    let most = counts.values().max()?;
    connections.iter().position(|(source, _)| counts[source] == *most)
}

async fn serve(stream: TcpStream, router: Router, permit: ConnectionPermit) {
    let throttle = Arc::new(Mutex::new(Throttle::new()));
    let router = TowerToHyperService::new(router);
    let service = service_fn(move |mut request: hyper::Request<Incoming>| {
        request.extensions_mut().insert(Arc::clone(&permit));
        let (throttle, router) = (Arc::clone(&throttle), router.clone());
        async move {
            throttle.lock().await.admit().await;
            router.call(request).await
        }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .max_buf_size(HEADER_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades();
    let mut connection = pin!(connection);
    // An error is the client's, and ends only its connection.
    if timeout(HTTP_LIFETIME, &mut connection).await.is_err() {
        connection.as_mut().graceful_shutdown();
        let _ = timeout(HTTP_LIFETIME, connection).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn source_with_the_most_connections_loses_its_oldest() {
        let among = |hosts: &[u8]| victim(&hosts.iter().map(|host| (IpAddr::from([10, 0, 0, *host]), ())).collect());
        assert_eq!(among(&[1, 2, 3, 2]), Some(1));
        assert_eq!(among(&[3, 1, 2]), Some(0));
        assert_eq!(among(&[]), None);
    }
}
