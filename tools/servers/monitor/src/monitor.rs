//! Starts the monitor's threads, and follows the market data.

use crate::access::Access;
use crate::cache::lock;
use crate::poller::{Poller, status_pause};
use crate::routes::{self, Caches};
use crate::sampler;
use lockstep_config::MonitorConfig;
use lockstep_runtime::address_list::AddressList;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::host_port::HostPort;
use lockstep_web::{Limits, Server, SharedHub, Upstream};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

/// They fit the usual limit of 1,024 open files. A quarter of the connections may be WebSockets.
pub(crate) const LIMITS: Limits =
    Limits { connections_max: 256, backlog_bytes_max: 4 << 20, memory_bytes_max: 64 << 20 };
/// How often an idle thread checks for work.
const IDLE: Duration = Duration::from_millis(100);

/// Where the node is. None of these needs to exist yet.
#[derive(Clone, Debug)]
pub struct Sources {
    pub metrics_file: PathBuf,
    pub admin_socket: Option<PathBuf>,
    /// `feed.listen` of one or more nodes. If it is empty, the monitor follows the address that the node reports on the
    /// admin socket, from the first console on.
    pub feeds: Vec<HostPort>,
}

/// A running monitor.
#[allow(missing_debug_implementations)]
pub struct Monitor {
    server: Server,
    caches: Arc<Caches>,
    /// `None` if the monitor follows the address that the node reports.
    configured_feeds: Option<AddressList>,
    /// The subscription, and its addresses.
    upstream: Option<(Upstream, Vec<SocketAddr>)>,
}

impl Monitor {
    /// Listens, and starts the threads. Call [`Self::poll`] in a loop afterwards.
    ///
    /// # Errors
    /// `Configuration` for a missing or invalid token, `Bind` for the address, and `Setup` for a thread.
    pub fn start(config: &MonitorConfig, sources: Sources) -> Result<Self, Fatal> {
        let invalid = |why: String| Fatal::new(ExitCode::Configuration, why);
        let access = Access::new(config).map_err(|why| invalid(why.to_string()))?;
        let consoles = config.console_urls().map_err(|why| invalid(why.to_string()))?;
        let caches = Arc::new(Caches::new(sources.metrics_file, SharedHub::new(LIMITS), consoles));
        caches.sample();
        repeat("sampler", &caches, sampler::PERIOD, Caches::sample)?;
        let mut poller = Poller::new(sources.admin_socket);
        repeat("poller", &caches, IDLE, move |caches| {
            let pause = lock(&caches.sampler).current().map(status_pause);
            poller.poll(&caches.views, pause);
        })?;
        let routes = |feed| routes::router(&caches, access, feed);
        let mut server = Server::for_application(&caches.hub, routes)
            .map_err(|error| Fatal::new(ExitCode::Setup, format!("cannot start threads: {error}")))?;
        lockstep_web::listen(config.listen).and_then(|listener| server.accept(&listener)).map_err(|error| {
            let what = format!("cannot listen on {} (monitor.listen or --listen): {error}", config.listen);
            Fatal::new(ExitCode::Bind, what)
        })?;
        let configured_feeds = if sources.feeds.is_empty() {
            None
        } else {
            let feeds = AddressList::start("--upstream", &sources.feeds)
                .map_err(|e| Fatal::new(ExitCode::Setup, format!("cannot start the resolver's thread: {e}")))?;
            Some(feeds)
        };
        Ok(Self { server, caches, configured_feeds, upstream: None })
    }

    pub fn address(&self) -> SocketAddr {
        self.server.address().expect("it accepts until it is stopped")
    }

    /// Follows the market data for at most 100 ms.
    ///
    /// # Errors
    /// `Setup` if the network driver cannot be created.
    pub fn poll(&mut self) -> Result<(), Fatal> {
        let feeds = self.feeds();
        self.caches.has_feed.store(!feeds.is_empty(), Ordering::Relaxed);
        self.upstream.take_if(|(_, followed)| *followed != feeds);
        match &mut self.upstream {
            Some((upstream, _)) => upstream.poll(),
            None if feeds.is_empty() => thread::sleep(IDLE),
            None => {
                let upstream = Upstream::new(&feeds, &self.caches.hub)
                    .map_err(|e| Fatal::new(ExitCode::Setup, format!("network driver: {e}")))?;
                self.upstream = Some((upstream, feeds));
            }
        }
        Ok(())
    }

    /// Closes all connections. The threads end soon afterwards.
    pub fn stop(self) {
        self.server.stop();
    }

    fn feeds(&self) -> Vec<SocketAddr> {
        if let Some(feeds) = &self.configured_feeds {
            return feeds.current().iter().copied().map(reachable).collect();
        }
        let views = lock(&self.caches.views);
        let feed = views.status.data().and_then(|status| status.feed.as_ref());
        let address = feed.and_then(|feed| feed.listen.parse().ok());
        address.map(reachable).into_iter().collect()
    }
}

/// The address at which this host reaches a listener.
fn reachable(mut address: SocketAddr) -> SocketAddr {
    match address {
        _ if !address.ip().is_unspecified() => {}
        SocketAddr::V4(_) => address.set_ip(Ipv4Addr::LOCALHOST.into()),
        SocketAddr::V6(_) => address.set_ip(Ipv6Addr::LOCALHOST.into()),
    }
    address
}

/// Starts a thread that runs `work` after each `pause`, as long as the caches exist.
fn repeat(
    name: &str,
    caches: &Arc<Caches>,
    pause: Duration,
    mut work: impl FnMut(&Caches) + Send + 'static,
) -> Result<(), Fatal> {
    let caches = Arc::downgrade(caches);
    let run = move || {
        loop {
            thread::sleep(pause);
            let Some(caches) = caches.upgrade() else {
                return;
            };
            work(&caches);
        }
    };
    let thread = thread::Builder::new().name(name.to_owned()).spawn(run);
    let failed = |e| Fatal::new(ExitCode::Setup, format!("cannot start the thread {name}: {e}"));
    thread.map(drop).map_err(failed)
}
