//! Listening sockets, which several processes may share, and the tasks that accept from them.

use crate::clock::Now;
use lockstep_runtime::event_log::Bucket;
use std::net::SocketAddr;
use std::time::Duration;
use std::{fmt, io, net};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinHandle;

const BACKLOG: u32 = 4096;
const WARNING_PERIOD_NS: u64 = 10_000_000_000;

/// Binds a non-blocking socket for an [`Acceptor`]. Without a fixed send buffer the kernel would buffer megabytes for
/// each stalled client. Linux doubles the value.
pub fn bind(address: SocketAddr, send_buffer_bytes: u32) -> io::Result<net::TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    // Accepted sockets inherit both options.
    socket.set_send_buffer_size(send_buffer_bytes)?;
    socket.set_nodelay(true)?;
    socket.bind(address)?;
    Builder::new_current_thread().enable_io().build()?.block_on(async { socket.listen(BACKLOG)?.into_std() })
}

/// The task that accepts from one socket. Dropping it blocks until the task has ended. Open connections continue.
#[derive(Debug)]
pub struct Acceptor {
    pub address: SocketAddr,
    runtime: Handle,
    task: JoinHandle<()>,
}

impl Acceptor {
    pub fn spawn<F>(runtime: &Runtime, socket: &net::TcpListener, serve: impl FnOnce(Listener) -> F) -> io::Result<Self>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let _context = runtime.enter();
        let address = socket.local_addr()?;
        let socket = TcpListener::from_std(socket.try_clone()?)?;
        let task = tokio::spawn(serve(Listener { socket, warnings: Bucket::new(1, WARNING_PERIOD_NS) }));
        Ok(Self { address, runtime: runtime.handle().clone(), task })
    }
}

impl Drop for Acceptor {
    fn drop(&mut self) {
        self.task.abort();
        let _ = self.runtime.block_on(&mut self.task);
    }
}

#[derive(Debug)]
pub struct Listener {
    socket: TcpListener,
    warnings: Bucket,
}

impl Listener {
    pub async fn accept(&mut self) -> (TcpStream, SocketAddr) {
        loop {
            match self.socket.accept().await {
                Ok(accepted) => return accepted,
                Err(error) => self.warn(&error),
            }
            // The error, such as a lack of descriptors, would repeat at once.
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    pub(crate) fn warn(&mut self, why: &dyn fmt::Display) {
        if let Some(suppressed) = self.warnings.take(Now::read().monotonic_ns) {
            tracing::warn!(suppressed, "cannot accept a connection: {why}");
        }
    }
}
