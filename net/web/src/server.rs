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
use std::io::{self, Write};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::{Mutex, Semaphore};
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
/// How long a stop waits for the subscribers' Close frames.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);
const OVERLOADED: &[u8] = b"HTTP/1.1 503 Service Unavailable\r\nconnection: close\r\n\
    content-type: application/json\r\n\r\n{\"message\":\"too many connections\"}";

/// The HTTP and WebSocket server, with its own threads.
#[derive(Debug)]
pub struct Server {
    runtime: Runtime,
    address: SocketAddr,
    hub: SharedHub,
    permits: Arc<Semaphore>,
    acceptor: JoinHandle<()>,
}

impl Server {
    /// Listens on `address`, and serves `hub` within its limits.
    pub fn start(address: SocketAddr, hub: &SharedHub) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .thread_name("web")
            .enable_all()
            .build()?;
        let listener = runtime.block_on(async { listen(address) })?;
        let address = listener.local_addr()?;
        let connections_max = hub.lock().limits().connections_max;
        let permits = Arc::new(Semaphore::new(connections_max as usize));
        let acceptor = runtime.spawn(accept(listener, rest::router(hub), Arc::clone(&permits)));
        Ok(Self {
            runtime,
            address,
            hub: hub.clone(),
            permits,
            acceptor,
        })
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Closes every subscriber with code 1001, and ends the threads.
    pub fn stop(self) {
        self.acceptor.abort();
        self.hub.lock().close_all();
        let connections_max = self.hub.lock().limits().connections_max;
        self.runtime.block_on(async {
            let _ = timeout(STOP_TIMEOUT, self.permits.acquire_many(connections_max)).await;
        });
    }
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    socket.set_reuseaddr(true)?;
    // Accepted sockets inherit both.
    socket.set_send_buffer_size(SEND_BUFFER_BYTES)?;
    socket.set_nodelay(true)?;
    socket.bind(address)?;
    socket.listen(LISTEN_BACKLOG)
}

async fn accept(listener: TcpListener, router: Router, permits: Arc<Semaphore>) {
    let mut warnings = Bucket::new(1, 10_000_000_000);
    let mut warn = |what: &dyn std::fmt::Display| {
        if let Some(suppressed) = warnings.take(Now::read().monotonic_ns) {
            tracing::warn!(suppressed, "cannot accept a connection: {what}");
        }
    };
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                warn(&error);
                // The error, such as a lack of descriptors, would repeat at once.
                sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        if let Ok(permit) = Arc::clone(&permits).try_acquire_owned() {
            tokio::spawn(serve(stream, router.clone(), Arc::new(permit)));
        } else {
            warn(&"--connections-max is reached");
            // The socket is non-blocking, and its buffer is empty.
            let _ = (stream.into_std()).and_then(|mut stream| stream.write_all(OVERLOADED));
        }
    }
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
