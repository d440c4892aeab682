//! Serves HTTP/1.1 within limits.

mod connection;
mod socket;
#[cfg(test)]
mod tests;

pub use connection::{Connection, Timeouts};

use crate::admission::{Admissions, ConnectionLimits};
use crate::listener::{Acceptor, Listener};
use crate::tls::TlsAcceptor;
use axum::Router;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use socket::Socket;
use std::convert::Infallible;
use std::io::{self, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::{Handle, Runtime};
use tokio::task::yield_now;

const HEADER_BYTES_MAX: usize = 16 << 10;
/// The evicted connections that may still hold a descriptor when another is accepted.
const CLOSING_MAX: usize = 4;
const OVERLOADED: &[u8] = b"HTTP/1.1 503 Service Unavailable\r\nconnection: close\r\n\
    content-type: application/json\r\n\r\n{\"message\":\"too many connections\"}";

#[derive(Clone)]
#[expect(missing_debug_implementations, reason = "`TlsAcceptor` has none")]
pub struct HttpServer {
    pub tls: Option<TlsAcceptor>,
    pub router: Router,
    pub admissions: Arc<Admissions>,
    pub timeouts: Timeouts,
}

impl HttpServer {
    /// Takes one request on each connection, without TLS.
    pub fn for_scrapes(router: Router, connections_max: usize, timeout: Duration) -> Self {
        let admissions = Admissions::new(ConnectionLimits::new(connections_max));
        Self { tls: None, router, admissions, timeouts: Timeouts::single_request(timeout) }
    }

    pub fn accept(&self, runtime: &Runtime, socket: &TcpListener) -> io::Result<Acceptor> {
        Acceptor::spawn(runtime, socket, |listener| accept(listener, self.clone()))
    }
}

async fn accept(mut listener: Listener, server: HttpServer) {
    loop {
        let (stream, peer) = listener.accept().await;
        let Ok(admission) = server.admissions.admit(peer.ip()) else {
            listener.warn(&"the limit of connections is reached");
            // The socket is non-blocking, and its buffer is empty.
            let _ = stream.into_std().and_then(|mut stream| stream.write_all(OVERLOADED));
            continue;
        };
        let is_full = admission.has_displaced;
        let connection = Arc::new(Connection::new(peer, admission, server.timeouts));
        let work = handshake(Socket::new(stream, Arc::clone(&connection)), server.clone(), Arc::clone(&connection));
        connection.spawn(&Handle::current(), Box::pin(work));
        if is_full {
            // A flood must not evict the new connection before its request has been read.
            yield_now().await;
            server.admissions.until_at_most(server.admissions.limits.connections_max + CLOSING_MAX).await;
        }
    }
}

async fn handshake(socket: Socket, server: HttpServer, connection: Arc<Connection>) {
    let Some(tls) = &server.tls else { return serve(socket, server.router, connection).await };
    // The future is boxed so that connections without TLS do not pay for its buffers.
    if let Ok(stream) = Box::pin(tls.accept(socket)).await {
        Box::pin(serve(stream, server.router, connection)).await;
    }
}

async fn serve(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    router: Router,
    connection: Arc<Connection>,
) {
    let router = TowerToHyperService::new(router);
    let service = service_fn(move |mut request: hyper::Request<Incoming>| {
        request.extensions_mut().insert(Arc::clone(&connection));
        let connection = Arc::clone(&connection);
        let router = router.clone();
        async move {
            connection.begin_request().await;
            let Ok(mut response) = router.call(request).await;
            connection.end_request(&mut response).await;
            Ok::<_, Infallible>(response)
        }
    });
    // An error is the client's, and ends only its connection.
    let _ = http1::Builder::new()
        .header_read_timeout(None)
        .max_buf_size(HEADER_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades()
        .await;
}
