//! The trading API: a translator from Coinbase Exchange's private REST and WebSocket API to OUCH (decision 0138).
//!
//! ```text
//! routes, channel   HTTP requests and the WebSocket channel `user`; `keys` checks their signatures
//! operations        an order, a cancel or a query: sends it, and waits for its outcome
//! service           the keys that are in use; `link` is each one's OUCH connection
//! session           one key's protocol state, without I/O; with `history` and `subscribers`
//! ```
//! **Invariants:**
//! - A request reaches only the session of the key that has signed it, and no login precedes that check.
//! - No request is ever sent twice, and none before the stream has been read up to the login. A login ends the
//!   session's earlier connection, so the history then has every order that any process has sent.
//! - An error other than 504 means that nothing was executed.

mod account;
mod channel;
mod config;
mod errors;
mod history;
mod keys;
mod link;
mod metrics;
mod operations;
mod products;
mod request;
mod routes;
mod service;
mod session;
mod subscribers;
#[cfg(test)]
mod tests;

pub use config::{Config, ConfigError};
pub use keys::{Key, KeyError, KeyKind, MasterKey, MasterKeys, new_passphrase};
pub use request::fuzz_request;

use crate::hub::SharedHub;
use crate::rest;
use axum::Router;
use axum::routing::get;
use lockstep_runtime::address_list::AddressList;
use lockstep_runtime::host_port::HostPort;
use lockstep_service::http::HttpServer;
use lockstep_service::listener::Acceptor;
use lockstep_service::tls::{self, TlsAcceptor, TlsError};
use service::Service;
use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Semaphore;

/// After this time an HTTP connection takes no further request.
const HTTP_LIFETIME: Duration = Duration::from_secs(3600);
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
    #[error("`gateways`: {0}")]
    Gateways(String),
}

/// The trading API of a feed process. It has no threads and no logins unless it accepts.
#[expect(missing_debug_implementations, reason = "it holds keys")]
pub struct Trading {
    config: Config,
    key: MasterKeys,
    tls: Option<TlsAcceptor>,
    gateways: AddressList,
    hub: SharedHub,
    running: Option<Running>,
}

struct Running {
    acceptors: Vec<Acceptor>,
    service: Arc<Service>,
    runtime: Runtime,
}

impl Trading {
    /// Reads the files that `config` names, and resolves its gateways.
    pub fn new(config: Config, hub: &SharedHub) -> Result<Self, TradingError> {
        let parse = |text: &String| text.parse().map_err(|why| TradingError::Gateways(format!("{text:?}: {why}")));
        let names: Vec<HostPort> = config.gateways.iter().map(parse).collect::<Result<_, _>>()?;
        let gateways = AddressList::start("gateways", &names).map_err(|why| TradingError::Gateways(why.to_string()))?;
        let key = MasterKeys::load(config.key_files())?;
        let tls = config.tls.as_ref().map(|files| tls::acceptor(&files.certificate, &files.key)).transpose()?;
        Ok(Self { config, key, tls, gateways, hub: hub.clone(), running: None })
    }

    /// Begins to accept. `listeners` has that of `listen`, and then that of `metrics_listen` if it is set.
    pub fn accept(&mut self, listeners: &[TcpListener]) -> io::Result<()> {
        self.drain();
        let runtime = Builder::new_multi_thread().thread_name("trading").enable_all().build()?;
        let service = Arc::new(Service::new(self.config.clone(), self.key.clone(), self.gateways.clone(), &self.hub));
        let connections_max = self.config.connections_max;
        // WebSockets leave a quarter of the connections to REST.
        let public = rest::router(&self.hub, connections_max / 4 * 3, Some(service.clone()));
        let api = HttpServer {
            tls: self.tls.clone(),
            router: public.merge(routes::router(&service)),
            permits: Arc::new(Semaphore::new(connections_max as usize)),
            keep_alive: Some(HTTP_LIFETIME),
            last_request_timeout: account::REQUEST_TIMEOUT * 2,
        };
        let scraped = Arc::clone(&service);
        let metrics = HttpServer {
            tls: None,
            router: Router::new().route("/metrics", get(async move || scraped.metrics.encode())),
            permits: Arc::new(Semaphore::new(SCRAPES_MAX)),
            keep_alive: None,
            last_request_timeout: SCRAPE_TIMEOUT,
        };
        let acceptors = [api, metrics].into_iter().zip(listeners).map(|(server, it)| server.accept(&runtime, it));
        let acceptors = acceptors.collect::<io::Result<_>>()?;
        self.running = Some(Running { acceptors, service, runtime });
        Ok(())
    }

    /// Closes every connection and login, so that another process can take the keys over.
    pub fn drain(&mut self) {
        let Some(Running { acceptors, service, runtime }) = self.running.take() else { return };
        drop(acceptors);
        service.close();
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        while service.requests.load(Ordering::Relaxed) != 0 && Instant::now() < deadline {
            std::thread::sleep(DRAIN_STEP);
        }
        std::thread::sleep(DRAIN_STEP);
        runtime.shutdown_timeout(DRAIN_TIMEOUT);
    }
}
