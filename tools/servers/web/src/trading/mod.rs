//! The trading API: a translator from Coinbase Exchange's private REST and WebSocket API to OUCH (decision 0138).
//!
//! ```text
//! http              REST requests and the WebSocket channel `user`; `keys` checks their signatures
//! operations        an order, a cancel or a query: sends it, and waits for its outcome
//! service           the keys that are in use; each is an `active_key`, and `link` is its OUCH connection
//! session           one key's protocol state, without I/O; with `subscribers`
//! history           turns its stream into `rows`; `catch_up` reads what it has missed
//! early_cancels     interrupts a long catch-up for a cancel
//! store             the database of those rows, from which `http` serves lists
//! ```
//! **Invariants:**
//! - A request reaches only the session of the key that has signed it, and no login precedes that check. A read-only
//!   key also reads the stored rows of the keys that the venue lists for its firm.
//! - No request is ever sent twice, and no order before the stream has been read up to the login. A login ends the
//!   session's earlier connection, so the history then has every order that any process has sent.
//! - The threads that serve orders run only signed connections, no public handler, and never take the hub's lock.
//! - An error other than 504 means that nothing was executed.

mod active_key;
mod catch_up;
mod config;
mod early_cancels;
mod errors;
mod history;
mod http;
mod keys;
mod link;
mod metrics;
mod operations;
mod products;
mod request;
mod rows;
#[cfg(test)]
mod script;
mod service;
mod session;
mod store;
mod subscribers;
#[cfg(test)]
mod tests;

pub use config::{Config, ConfigError};
pub use http::lists::fuzz_list_parameters;
pub use keys::{Key, KeyError, KeyKind, MasterKey, MasterKeys};
pub use request::fuzz_request;
pub use store::{FuzzHistory, FuzzStream};

use crate::hub::SharedHub;
use crate::rest;
use crate::server::{Server, core_count, start_runtime};
use axum::Router;
use axum::middleware::map_response_with_state;
use axum::routing::get;
use lockstep_runtime::address_list::AddressList;
use lockstep_runtime::host_port::{HostPort, HostPortError};
use lockstep_server_common::admission::{Admissions, ConnectionLimits};
use lockstep_server_common::http::{HttpServer, Timeouts};
use lockstep_server_common::listener::Acceptor;
use lockstep_server_common::tls::{self, TlsAcceptor, TlsError};
use lockstep_server_common::translator::login::Gateways;
use service::Service;
use std::io;
use std::net::TcpListener;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

/// A request that crosses the close has an unknown outcome, so the idle timeouts avoid the usual periods of polling.
const TIMEOUTS: Timeouts = Timeouts {
    first_header: Duration::from_secs(10),
    request: Duration::from_secs(60),
    // A connection that has fetched market data may carry an order next. aiohttp reuses one for 15 s.
    idle: Duration::from_secs(24),
    idle_authenticated: Duration::from_secs(402),
    lifetime: Duration::MAX,
};
const _: () = assert!(TIMEOUTS.idle_authenticated.as_secs() < active_key::IDLE_TIMEOUT.as_secs());
/// How long a stop or an upgrade waits for the responses to requests that have been sent.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// The time for the last responses and Close frames to be written.
const DRAIN_STEP: Duration = Duration::from_millis(20);
const SCRAPES_MAX: usize = 8;
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(5);

/// Why the trading API cannot start.
#[derive(Debug, thiserror::Error)]
pub enum TradingError {
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("`gateways`: {0:?}: {1}")]
    GatewayName(String, HostPortError),
    #[error("`gateways`: {0}")]
    Resolver(io::Error),
    #[error("cannot create the history {0:?}: {1}; set `history_file` to a path that this user can write")]
    History(PathBuf, io::Error),
}

/// The trading API of a feed process. It has no threads and no logins unless it accepts.
#[expect(missing_debug_implementations, reason = "it holds keys")]
pub struct Trading {
    config: Config,
    key: MasterKeys,
    tls: Option<TlsAcceptor>,
    gateways: AddressList,
    hub: SharedHub,
    history: store::Settings,
    running: Option<Running>,
}

struct Running {
    acceptors: Vec<Acceptor>,
    service: Arc<Service>,
    admissions: Arc<Admissions>,
    /// Serves the signed connections and the logins.
    runtime: Runtime,
    /// Accepts, performs TLS handshakes, and reads the requests of connections that are not signed yet.
    handshakes: Runtime,
    /// Writes to the signed WebSockets, which may also have market data.
    writers: Runtime,
}

impl Trading {
    /// Reads the files that `config` names, and resolves its gateways. The database at `history_path` is opened only
    /// when it accepts, and a predecessor has released it.
    pub fn new(config: Config, history_path: PathBuf, hub: &SharedHub) -> Result<Self, TradingError> {
        let parse = |text: &String| text.parse().map_err(|why| TradingError::GatewayName(text.clone(), why));
        let names: Vec<HostPort> = config.gateways.iter().map(parse).collect::<Result<_, _>>()?;
        let gateways = AddressList::start("gateways", &names).map_err(TradingError::Resolver)?;
        let key = MasterKeys::load(config.key_files())?;
        let tls = config.tls.as_ref().map(|files| tls::acceptor(&files.certificate, &files.key)).transpose()?;
        store::open_lock_file(&history_path).map_err(|why| TradingError::History(history_path.clone(), why))?;
        let history =
            store::Settings { path: history_path, days: config.history_days, bytes_max: config.history_bytes_max };
        Ok(Self { config, key, tls, gateways, hub: hub.clone(), history, running: None })
    }

    /// The way to the venue.
    pub fn gateways(&self) -> Gateways {
        Gateways::new(self.gateways.clone(), self.config.proxy_source)
    }

    /// Begins to accept. `listeners` has that of `listen`, and then that of `metrics_listen` if it is set.
    /// Public requests and WebSockets run on the threads of `public`.
    pub fn accept(&mut self, listeners: &[TcpListener], public: &Server) -> io::Result<()> {
        self.drain();
        let runtime = start_runtime("trading", core_count())?;
        let handshakes = start_runtime("handshake", core_count().div_ceil(2))?;
        let writers = start_runtime("user", core_count().div_ceil(2))?;
        let context = runtime.enter();
        let service = Arc::new(Service::new(
            self.config.clone(),
            self.key.clone(),
            self.gateways.clone(),
            &self.hub,
            self.history.clone(),
            writers.handle().clone(),
        )?);
        drop(context);
        let connections_max = self.config.connections_max as usize;
        // A twelfth always remains for new connections.
        let admissions = Admissions::new(ConnectionLimits {
            subscribers_max: connections_max / 6,
            authenticated_max: connections_max / 4 * 3,
            ..ConnectionLimits::new(connections_max)
        });
        let router = rest::router(&self.hub, &public.budgets, Some(service.clone()))
            .merge(http::routes::router(&service))
            .layer(map_response_with_state(Arc::clone(&public.budgets.cheap), http::signed::meter_refusal));
        let api = HttpServer { tls: self.tls.clone(), router, admissions: Arc::clone(&admissions), timeouts: TIMEOUTS };
        let scraped = Arc::clone(&service);
        let metrics = Router::new().route("/metrics", get(async move || scraped.scrape()));
        let metrics = HttpServer::for_scrapes(metrics, SCRAPES_MAX, SCRAPE_TIMEOUT);
        let acceptors = [api, metrics].into_iter().zip(listeners).map(|(server, it)| server.accept(&handshakes, it));
        let acceptors = acceptors.collect::<io::Result<_>>()?;
        self.running = Some(Running { acceptors, service, admissions, runtime, handshakes, writers });
        Ok(())
    }

    /// Closes every connection and login, so that another process can take the keys over.
    pub fn drain(&mut self) {
        let Some(Running { acceptors, service, admissions, runtime, handshakes, writers }) = self.running.take() else {
            return;
        };
        drop(acceptors);
        service.close();
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        while service.requests.load(Ordering::Relaxed) != 0 && Instant::now() < deadline {
            std::thread::sleep(DRAIN_STEP);
        }
        std::thread::sleep(DRAIN_STEP);
        admissions.evict_all();
        handshakes.shutdown_timeout(DRAIN_TIMEOUT);
        writers.shutdown_timeout(DRAIN_TIMEOUT);
        runtime.shutdown_timeout(DRAIN_TIMEOUT);
        service.venue.store.stop();
    }
}
