//! The listeners, the limits on connections, and the clean stop.

use crate::config::Config;
use crate::connected::ConnectedSessions;
use crate::connection::{self, Admission, Admissions, CLOSE_TIMEOUT};
use crate::metrics::Metrics;
use crate::operator::Operator;
use crate::registry::Registry;
use crate::searches::Searches;
use crate::session::Settings;
use crate::shared::{DrainingMetrics, Shared};
use crate::tls::TlsError;
use lockstep_runtime::address_list::AddressList;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use std::{fmt, io, thread};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::runtime::{Builder, Runtime};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{sleep, timeout};

const THREADS_MAX: usize = 4;
const LISTEN_BACKLOG: u32 = 4096;
/// Without a fixed size the kernel would buffer megabytes for each stalled client. Linux doubles the value.
const SEND_BUFFER_BYTES: u32 = 256 << 10;
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(5);
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    #[error("cannot use {} (`state_file`): {error}", path.display())]
    StateFile { path: PathBuf, error: io::Error },
    #[error("cannot connect from {address} (`proxy_source`): {error}; give an address of this host")]
    ProxySource { address: IpAddr, error: io::Error },
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("cannot start threads: {0}")]
    Threads(io::Error),
}

/// A running translator, with its own threads.
pub struct Server {
    runtime: Runtime,
    shared: Arc<Shared>,
    admissions: Arc<Admissions>,
    /// Empty while it does not accept.
    acceptors: Vec<JoinHandle<()>>,
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Server")
    }
}

impl Server {
    /// Checks the files that `config` names, except the state file.
    pub fn check(config: &Config) -> Result<(), ServerError> {
        Ok(config.tls.iter().try_for_each(|tls| crate::tls::acceptor(tls).map(drop))?)
    }

    /// `gateways` has the addresses of `config.gateways`. It has no connections before [`Self::accept`].
    pub fn start(
        config: Config,
        gateways: AddressList,
        draining_metrics: DrainingMetrics,
    ) -> Result<Self, ServerError> {
        let tls = config.tls.as_ref().map(crate::tls::acceptor).transpose()?;
        if let Some(address) = config.proxy_source {
            std::net::TcpListener::bind((address, 0)).map_err(|error| ServerError::ProxySource { address, error })?;
        }
        let threads = thread::available_parallelism().map_or(1, |count| count.get().min(THREADS_MAX));
        let runtime = Builder::new_multi_thread().worker_threads(threads).thread_name("fix").enable_all().build();
        let runtime = runtime.map_err(ServerError::Threads)?;
        // The caller has bound the listener first: release 0.2.0 keeps the port until it has written its state file.
        let metrics = Metrics::default();
        let registry = Registry::open_counting(&config.state_file, metrics.state_write_failures.clone());
        let registry = registry.map_err(state_file_error(&config.state_file))?;
        let shared = Arc::new(Shared {
            settings: Settings {
                comp_id: config.comp_id.clone(),
                resend_buffer_bytes: config.resend_buffer_bytes as usize,
                stale_after_ns: config.stale_after.as_nanos() as u64,
                partition: config.partition,
            },
            config,
            gateways,
            last_gateway: AtomicUsize::new(0),
            searches: Searches::default(),
            tls,
            registry,
            connected: ConnectedSessions::default(),
            metrics,
            draining_metrics,
            is_stopping: AtomicBool::new(false),
            next_warning_ns: AtomicU64::new(0),
        });
        Ok(Self { runtime, shared, admissions: Arc::default(), acceptors: Vec::new() })
    }

    /// Begins to accept from listeners of [`listen`], which other processes may share.
    pub fn accept(
        &mut self,
        clients: &std::net::TcpListener,
        scrapes: Option<&std::net::TcpListener>,
    ) -> io::Result<()> {
        let _context = self.runtime.enter();
        let register = |listener: &std::net::TcpListener| TcpListener::from_std(listener.try_clone()?);
        let serve = serve_clients(register(clients)?, Arc::clone(&self.shared), Arc::clone(&self.admissions));
        self.acceptors.push(tokio::spawn(serve));
        if let Some(listener) = scrapes {
            self.acceptors.push(tokio::spawn(serve_metrics(register(listener)?, Arc::clone(&self.shared))));
        }
        Ok(())
    }

    /// Stops accepting. Open connections continue.
    pub fn drain(&mut self) {
        for acceptor in self.acceptors.drain(..) {
            acceptor.abort();
            let _ = self.runtime.block_on(acceptor);
        }
    }

    pub fn connections(&self) -> u64 {
        self.shared.metrics.connections.get() as u64
    }

    pub fn operator(&self) -> Operator {
        Operator(Arc::clone(&self.shared))
    }

    /// Logs every client out, and waits until their states are saved.
    pub fn stop(mut self) {
        self.drain();
        let shared = &self.shared;
        shared.is_stopping.store(true, Ordering::Relaxed);
        while !shared.registry.close() {
            thread::sleep(STOP_POLL_INTERVAL);
        }
        let deadline = Instant::now() + CLOSE_TIMEOUT;
        while shared.metrics.connections.get() > 0 && Instant::now() < deadline {
            thread::sleep(STOP_POLL_INTERVAL);
        }
        drop(self.runtime);
    }
}

fn state_file_error(path: &Path) -> impl FnOnce(io::Error) -> ServerError {
    move |error| ServerError::StateFile { path: path.to_owned(), error }
}

/// Binds a non-blocking listener for [`Server::accept`].
pub fn listen(address: SocketAddr) -> io::Result<std::net::TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    // Accepted sockets inherit both.
    socket.set_send_buffer_size(SEND_BUFFER_BYTES)?;
    socket.set_nodelay(true)?;
    socket.bind(address)?;
    Builder::new_current_thread().enable_io().build()?.block_on(async { socket.listen(LISTEN_BACKLOG)?.into_std() })
}

async fn accept(listener: &TcpListener, shared: &Shared) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok(accepted) => return accepted,
            Err(error) => shared.warn(format_args!("cannot accept a connection: {error}")),
        }
        // The error, such as a lack of descriptors, would repeat at once.
        sleep(Duration::from_millis(100)).await;
    }
}

async fn serve_metrics(listener: TcpListener, shared: Arc<Shared>) {
    loop {
        let (socket, _) = accept(&listener, &shared).await;
        let shared = Arc::clone(&shared);
        // A task of its own, so that a scrape survives the start of a drain.
        let scrape = tokio::spawn(async move {
            let fetch = Arc::clone(&shared);
            let draining = spawn_blocking(move || (fetch.draining_metrics)()).await.unwrap_or_default();
            let _ = timeout(SCRAPE_TIMEOUT, shared.metrics.serve(socket, &draining)).await;
        });
        let _ = scrape.await;
    }
}

async fn serve_clients(listener: TcpListener, shared: Arc<Shared>, admissions: Arc<Admissions>) {
    loop {
        let (socket, address) = accept(&listener, &shared).await;

        match Admission::new(&shared, &admissions, address.ip()) {
            Ok(admission) => drop(tokio::spawn(connection::serve(socket, address, Arc::clone(&shared), admission))),
            Err(limit) => {
                shared.metrics.count_refusal("limit");
                shared.warn(format_args!("refused a connection from {address}: `{limit}` is reached"));
            }
        }
    }
}
