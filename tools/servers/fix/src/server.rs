//! The listeners, the limits on connections, and the clean stop.

use crate::config::Config;
use crate::connected::ConnectedSessions;
use crate::connection::{self, CLOSE_TIMEOUT};
use crate::metrics::{self, Metrics};
use crate::operator::Operator;
use crate::registry::Registry;
use crate::session::Settings;
use crate::shared::Shared;
use axum::Router;
use axum::http::header::CONTENT_TYPE;
use lockstep_runtime::address_list::AddressList;
use lockstep_server_common::admission::{Admissions, ConnectionLimits, Refused};
use lockstep_server_common::http::HttpServer;
use lockstep_server_common::listener::{self, Acceptor, Listener};
use lockstep_server_common::tls::{self, TlsAcceptor, TlsError};
use lockstep_server_common::translator::login::Gateways;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use std::{fmt, io, thread};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

const THREADS_MAX: usize = 4;
const SEND_BUFFER_BYTES: u32 = 256 << 10;
const SCRAPES_MAX: usize = 8;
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

/// Fetches the process id and the metrics of each draining process. It may block.
pub type DrainingMetrics = Box<dyn Fn() -> Vec<(u32, String)> + Send + Sync>;

/// A running translator, with its own threads.
pub struct Server {
    /// Empty while the server does not accept.
    acceptors: Vec<Acceptor>,
    runtime: Runtime,
    shared: Arc<Shared>,
    admissions: Arc<Admissions>,
    scrapes: HttpServer,
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Server")
    }
}

impl Server {
    /// Checks the files that `config` names, except the state file.
    pub fn check(config: &Config) -> Result<(), ServerError> {
        Ok(tls_acceptor(config).map(drop)?)
    }

    /// `gateways` has the addresses of `config.gateways`. The server has no connections before [`Self::accept`].
    pub fn start(
        config: Config,
        gateways: AddressList,
        draining_metrics: DrainingMetrics,
    ) -> Result<Self, ServerError> {
        let tls = tls_acceptor(&config)?;
        if let Some(address) = config.proxy_source {
            std::net::TcpListener::bind((address, 0)).map_err(|error| ServerError::ProxySource { address, error })?;
        }
        let threads = thread::available_parallelism().map_or(1, |count| count.get().min(THREADS_MAX));
        let runtime = Builder::new_multi_thread().worker_threads(threads).thread_name("fix").enable_all().build();
        let runtime = runtime.map_err(ServerError::Threads)?;
        let metrics = Metrics::default();
        let registry = Registry::open_counting(&config.state_file, metrics.state_write_failures.clone());
        let registry = registry.map_err(state_file_error(&config.state_file))?;
        let admissions = Admissions::new(ConnectionLimits {
            unauthenticated_per_address_max: config.logons_per_address_max as usize,
            ..ConnectionLimits::new(config.connections_max as usize)
        });
        let shared = Arc::new(Shared {
            settings: Settings {
                comp_id: config.comp_id.clone(),
                resend_buffer_bytes: config.resend_buffer_bytes as usize,
                stale_after_ns: config.stale_after.as_nanos() as u64,
                partition: config.partition,
            },
            gateways: Gateways::new(gateways, config.proxy_source),
            config,
            tls,
            registry,
            connected: ConnectedSessions::default(),
            metrics,
            is_stopping: AtomicBool::new(false),
            next_warning_ns: AtomicU64::new(0),
        });
        let scrapes = metrics_server(Arc::clone(&shared), draining_metrics);
        Ok(Self { acceptors: Vec::new(), runtime, shared, admissions, scrapes })
    }

    /// Begins to accept from listeners of [`listen`], which other processes may share.
    pub fn accept(
        &mut self,
        clients: &std::net::TcpListener,
        scrapes: Option<&std::net::TcpListener>,
    ) -> io::Result<()> {
        let serve = |listener| serve_clients(listener, Arc::clone(&self.shared), Arc::clone(&self.admissions));
        self.acceptors.push(Acceptor::spawn(&self.runtime, clients, serve)?);
        if let Some(listener) = scrapes {
            self.acceptors.push(self.scrapes.accept(&self.runtime, listener)?);
        }
        Ok(())
    }

    /// Stops accepting. Open connections continue.
    pub fn drain(&mut self) {
        self.acceptors.clear();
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
    listener::bind(address, SEND_BUFFER_BYTES)
}

fn tls_acceptor(config: &Config) -> Result<Option<TlsAcceptor>, TlsError> {
    config.tls.as_ref().map(|files| tls::acceptor(&files.certificate, &files.key)).transpose()
}

/// Responds with the metrics to one request per connection, whatever its path.
fn metrics_server(shared: Arc<Shared>, draining_metrics: DrainingMetrics) -> HttpServer {
    let fetch = Arc::new(Mutex::new(draining_metrics));
    let router = Router::new().fallback(move || async move {
        // The blocking task holds the lock, so that abandoned scrapes cannot accumulate threads.
        let fetch = fetch.lock_owned().await;
        let draining = spawn_blocking(move || (*fetch)()).await.unwrap_or_default();
        let content_type = "application/openmetrics-text; version=1.0.0; charset=utf-8";
        ([(CONTENT_TYPE, content_type)], metrics::merge(&shared.metrics.text(), &draining))
    });
    HttpServer::for_scrapes(router, SCRAPES_MAX, SCRAPE_TIMEOUT)
}

async fn serve_clients(mut listener: Listener, shared: Arc<Shared>, admissions: Arc<Admissions>) {
    loop {
        let (socket, address) = listener.accept().await;
        match admissions.admit(address.ip()) {
            Ok(admission) => {
                if admission.has_displaced {
                    shared.metrics.count_refusal("limit");
                }
                shared.metrics.connections.inc();
                let shared = Arc::clone(&shared);
                tokio::spawn(async move {
                    connection::serve(socket, address, Arc::clone(&shared), admission).await;
                    shared.metrics.connections.dec();
                });
            }
            Err(refused) => {
                let limit = match refused {
                    Refused::Total => "connections_max",
                    Refused::PerAddress => "logons_per_address_max",
                };
                shared.metrics.count_refusal("limit");
                shared.warn(format_args!("refused a connection from {address}: `{limit}` is reached"));
            }
        }
    }
}
