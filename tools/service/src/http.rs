//! Serves HTTP/1.1 within limits. At the connection limit, the source address with the most connections loses its
//! oldest, so that idle clients cannot keep a health check out.

use crate::listener::{Acceptor, Listener};
use crate::throttle::Throttle;
use crate::tls::TlsAcceptor;
use axum::Router;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Write};
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// For a request's header, and between the requests of a connection.
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
const HEADER_BYTES_MAX: usize = 16 << 10;
const OVERLOADED: &[u8] = b"HTTP/1.1 503 Service Unavailable\r\nconnection: close\r\n\
    content-type: application/json\r\n\r\n{\"message\":\"too many connections\"}";

/// One of the allowed connections. Each request has it as an extension, in an `Arc`, and a WebSocket keeps it.
#[derive(Debug)]
pub struct Connection {
    pub peer: SocketAddr,
    is_authenticated: AtomicBool,
    _permit: OwnedSemaphorePermit,
}

impl Connection {
    /// Exempts its next request from the throttle of anonymous clients. The application then has its own limit.
    pub fn mark_authenticated(&self) {
        self.is_authenticated.store(true, Ordering::Relaxed);
    }
}

#[derive(Clone)]
#[expect(missing_debug_implementations, reason = "`TlsAcceptor` has none")]
pub struct HttpServer {
    pub tls: Option<TlsAcceptor>,
    pub router: Router,
    /// Has a permit for each further connection that is allowed.
    pub permits: Arc<Semaphore>,
    /// For how long a connection takes further requests. With `None` it takes only one.
    pub keep_alive: Option<Duration>,
    /// A connection is dropped this long after `keep_alive`, so that a client that never reads cannot hold a response
    /// for ever. A WebSocket is not affected.
    pub last_request_timeout: Duration,
}

impl HttpServer {
    pub fn accept(&self, runtime: &Runtime, socket: &TcpListener) -> io::Result<Acceptor> {
        Acceptor::spawn(runtime, socket, |listener| accept(listener, self.clone()))
    }
}

async fn accept(mut listener: Listener, server: HttpServer) {
    let mut evictable = VecDeque::new();
    loop {
        let (stream, peer) = listener.accept().await;
        if let Some(permit) = acquire(&server.permits, &mut evictable).await {
            let connection = Connection { peer, is_authenticated: AtomicBool::new(false), _permit: permit };
            evictable.push_back((peer.ip(), tokio::spawn(handshake(stream, server.clone(), Arc::new(connection)))));
        } else {
            listener.warn(&"the limit of connections is reached");
            // The socket is non-blocking, and its buffer is empty.
            let _ = stream.into_std().and_then(|mut stream| stream.write_all(OVERLOADED));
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

async fn handshake(stream: TcpStream, server: HttpServer, connection: Arc<Connection>) {
    let Some(tls) = &server.tls else { return serve(stream, server, connection).await };
    // The future is boxed so that connections without TLS do not pay for its buffers.
    if let Ok(Ok(stream)) = Box::pin(timeout(HEADER_TIMEOUT, tls.accept(stream))).await {
        Box::pin(serve(stream, server, connection)).await;
    }
}

async fn serve(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    server: HttpServer,
    connection: Arc<Connection>,
) {
    let throttle = Arc::new(Mutex::new(Throttle::default()));
    let router = TowerToHyperService::new(server.router);
    let service = service_fn(move |mut request: hyper::Request<Incoming>| {
        request.extensions_mut().insert(Arc::clone(&connection));
        let is_authenticated = connection.is_authenticated.swap(false, Ordering::Relaxed);
        let throttle = Arc::clone(&throttle);
        let router = router.clone();
        async move {
            if !is_authenticated {
                throttle.lock().await.admit().await;
            }
            router.call(request).await
        }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .keep_alive(server.keep_alive.is_some())
        .max_buf_size(HEADER_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades();
    let mut connection = pin!(connection);
    // An error is the client's, and ends only its connection.
    if let Some(keep_alive) = server.keep_alive {
        if timeout(keep_alive, &mut connection).await.is_ok() {
            return;
        }
        connection.as_mut().graceful_shutdown();
    }
    let _ = timeout(server.last_request_timeout, connection).await;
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
