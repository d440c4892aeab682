//! Runs a gateway as a process: gives the [`Relay`] a node's driver, idle strategy, metrics file and health reports.
//!
//! The relay runs on the calling thread, and its owner gets control between two duty cycles. It never starts
//! `quick_close`, which would shut down sockets that a successor has taken over.
#![forbid(unsafe_code)]
#![expect(clippy::disallowed_methods, reason = "only the real process runs this; the simulator steps the relay itself")]

mod handover;
mod metrics;
mod names;
mod turn;
mod watch;

use lockstep_config::{GatewayConfig, Idle};
use lockstep_gateway::{Relay, Settings};
use lockstep_net::{Driver, Limits, Waker};
use lockstep_node::health::HealthReporter;
use lockstep_node::host::{Idler, STOP_PAUSE, take_core};
use lockstep_node::pipeline::timing;
use lockstep_node::{descriptors, keep_workers_off, setup_fatal, thread_fatal};
use lockstep_order_entry::{Network, Sockets};
use lockstep_pipeline::secrets::gateway_keys::GatewayKey;
use lockstep_runtime::agent::Now;
use lockstep_runtime::event_log;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::health::NodeState;
use lockstep_runtime::housekeeping::{AllocationCount, Housekeeping};
use lockstep_runtime::platform::{SharedPlatform, ThisMachine};
use lockstep_runtime::process::capabilities::{self, Retain};
use lockstep_runtime::process::{mlock, signals};
use lockstep_runtime::pulse::Pulse;
use lockstep_runtime::worker::start_worker;
use lockstep_xdp::{BypassRequests, HostDriver};
use metrics::Metrics;
use names::NodeNames;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

pub use handover::{Control, HandedOver, Predecessor, request_upgrade};
pub use lockstep_gateway::handover::Upgraded;
pub use metrics::refuse_second_start;
pub use turn::{Turn, TurnWatch};

/// The interval between updates of the metrics and of the list of host names.
const TICK_NS: u64 = 100_000_000;
/// The first and the longest sleep of a parked thread. The relay shortens it for its timers.
const PARK_TIMEOUTS: RangeInclusive<Duration> = Duration::from_millis(1)..=Duration::from_millis(50);
/// Descriptors besides the connections: listener, rings, metrics, logs, name lookups and the control socket.
const FILES: u64 = 128;

/// Where a gateway's listener comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Start {
    /// It binds the address itself.
    Fresh,
    /// A running gateway hands over its sockets.
    Successor,
}

/// A gateway. Its life is [`Self::prepare`], [`Self::listen`] or a take-over, [`Self::begin`], [`Self::run`], and
/// [`Self::stop`] or a handover.
#[allow(missing_debug_implementations)]
pub struct Host {
    pub driver: HostDriver,
    pub relay: Relay,
    pub settings: Settings,
    pub platform: SharedPlatform,
    config: GatewayConfig,
    network: Sockets,
    names: NodeNames,
    metrics: Metrics,
    health: HealthReporter,
    pulse: Arc<Pulse>,
    waker: Waker,
    idler: Idler,
    next_tick_ns: u64,
    /// Ends the housekeeping thread of a process that outlives its host.
    is_retired: Arc<AtomicBool>,
}

/// The relay's settings from a configuration. Reads the key.
pub fn settings(config: &GatewayConfig) -> Result<Settings, Fatal> {
    let gateway = &config.gateway;
    let network = &config.network;
    let key = GatewayKey::read(&gateway.key_file)
        .map_err(|why| Fatal::new(ExitCode::Configuration, format!("gateway.key_file: {why}")))?;
    Ok(Settings {
        partition: gateway.partition,
        stale_after: Duration::from_millis(gateway.stale_after_ms.into()),
        grace: Duration::from_millis(gateway.grace_ms.into()),
        timing: timing(network),
        clients_max: network.connections_max,
        request_buffer_bytes: gateway.request_buffer_bytes,
        send_buffer_bytes: network.send_buffer_bytes,
        proxies: network.proxies.clone(),
        ..Settings::new(gateway.nodes.clone(), key)
    })
}

impl Host {
    /// Does all of the start that can fail, except for listening, and changes nothing that a running gateway uses.
    /// Threads that the caller starts before [`Self::begin`] stay off the relay's core, and keep the capabilities of
    /// kernel bypass.
    pub fn prepare(config: &GatewayConfig, allocations: Option<AllocationCount>, start: Start) -> Result<Self, Fatal> {
        keep_workers_off(config.thread.core.as_slice());
        let platform = ThisMachine::shared();
        let mut settings = settings(config)?;
        settings.clients_max = budget_descriptors(&settings)?;
        let parks = config.thread.idle == Idle::Park;
        let limits = Limits {
            shares_wait: parks,
            // A handover and a failover start all connections at once.
            prefaults: true,
            ..settings.limits()
        };
        let mut network = open_network(config, &limits, start)?;
        let metrics = Metrics::stage(config)?;
        let counters = metrics.counters();
        network.count(counters);
        let health = HealthReporter::start(counters, &platform).map_err(|e| thread_fatal("health", &e))?;
        let page_bytes = signals::page_bytes();
        let is_retired = Arc::default();
        Housekeeping::new(counters, allocations, page_bytes, Box::new(()))
            .and_then(|worker| start_worker(worker, &platform, &is_retired))
            .map_err(|e| thread_fatal("housekeeping", &e))?;
        let waker = Waker::new().map_err(setup_fatal("eventfd of the relay's thread"))?;
        signals::wake(vec![waker.clone()]);
        let names = NodeNames::start(&platform, &waker).map_err(|e| thread_fatal("resolver", &e))?;
        let driver =
            network.driver(&limits).map_err(|e| Fatal::new(ExitCode::Setup, format!("network driver: {e}")))?;
        if let Err(error) = mlock::prefault_binary() {
            tracing::warn!(%error, "cannot prefault the binary; its code is paged in on first use");
        }
        let seed = platform.random_id().map_err(setup_fatal("random numbers"))?;
        Ok(Self {
            driver,
            relay: Relay::new(settings.clone(), seed, platform.monotonic_ns()),
            settings,
            platform,
            config: config.clone(),
            network,
            names,
            metrics,
            health,
            pulse: Arc::default(),
            idler: Idler::new(config.thread.idle, parks.then(|| waker.clone()), PARK_TIMEOUTS),
            waker,
            next_tick_ns: 0,
            is_retired,
        })
    }

    /// Ends a sleep of [`Self::run`], which then checks whether it must return.
    pub fn waker(&self) -> Waker {
        self.waker.clone()
    }

    /// Listens on `network.listen`, and returns the bound address.
    pub fn listen(&mut self) -> Result<SocketAddr, Fatal> {
        let address = self.config.network.listen;
        let backlog = self.settings.backlog();
        let (_, bound) = self.driver.listen(address, backlog).map_err(bind_fatal)?;
        self.network.release();
        Ok(bound)
    }

    /// Makes this process the gateway for readers of the metrics and for systemd. Pins the calling thread, and drops
    /// its capabilities.
    pub fn begin(&mut self) {
        self.metrics.update(&self.relay);
        self.metrics.publish();
        self.pulse.attach();
        take_core(self.config.thread.core, self.config.thread.nice);
        let bypass = self.driver.bypass_report();
        capabilities::restrict(bypass.map_or(Retain::Nothing, |_| Retain::Fallback));
        self.health.watch("relay".to_owned(), Arc::clone(&self.pulse));
        self.health.set_state(NodeState::Running);
    }

    /// Relays until a signal requests a stop, or until `must_return`, which is called in each duty cycle. It may be
    /// called again afterwards.
    pub fn run(&mut self, mut must_return: impl FnMut() -> bool) {
        while !signals::stop_requested() && !must_return() {
            let work = self.run_cycle();
            let relay = &self.relay;
            let driver = &mut self.driver;
            self.idler.after(work, |wait| {
                wait.limit(relay.wait_max());
                driver.prepare_wait(wait);
            });
        }
    }

    /// Disconnects all clients with a reason, and reports them to the venue.
    pub fn stop(mut self) {
        self.health.set_state(NodeState::Stopping);
        self.relay.stop(self.driver.connections());
        while !self.relay.is_stopped() {
            if self.run_cycle() == 0 {
                std::thread::sleep(STOP_PAUSE);
            }
        }
        self.network.stop(&mut self.driver);
        self.metrics.update(&self.relay);
    }

    #[inline]
    fn run_cycle(&mut self) -> usize {
        let now_ns = self.platform.monotonic_ns();
        self.pulse.beat(Now { monotonic_ns: now_ns });
        let work = self.relay.do_work(&mut self.driver, now_ns);
        if now_ns >= self.next_tick_ns {
            self.tick(now_ns);
        } else if work == 0 {
            return usize::from(self.names.poll(&mut self.relay, now_ns));
        }
        work
    }

    #[cold]
    fn tick(&mut self, now_ns: u64) {
        self.next_tick_ns = now_ns + TICK_NS;
        self.names.follow(&mut self.relay);
        self.names.poll(&mut self.relay, now_ns);
        self.metrics.update(&self.relay);
        self.network.report_failures(&self.driver, now_ns);
        if signals::take_reopen_request() {
            event_log::reopen();
        }
    }
}

fn bind_fatal(error: impl std::fmt::Display) -> Fatal {
    Fatal::new(ExitCode::Bind, format!("network.listen: {error}"))
}

fn open_network(config: &GatewayConfig, limits: &Limits, start: Start) -> Result<Sockets, Fatal> {
    let mut network = Sockets::of_gateway(config);
    // This forks, so it comes before the large allocations and the listener.
    if let Some(bypass) = network.bypass()
        && let Err(error) = BypassRequests::start_reset_watcher(&[(bypass, limits.connections_max)])
    {
        tracing::warn!(
            %error,
            "no reset watcher: if this process is killed, bypassed clients notice it only at their next request or heartbeat"
        );
    }
    match start {
        Start::Fresh => network.reserve(config.network.listen).map_err(bind_fatal)?,
        Start::Successor => network.set_address(config.network.listen),
    }
    Ok(network)
}

/// Raises the limit of open files, and returns the number of clients that it allows.
fn budget_descriptors(settings: &Settings) -> Result<u32, Fatal> {
    let needed = FILES + u64::from(settings.limits().connections_max);
    let limit = descriptors::raise(needed).map_err(setup_fatal("cannot raise the open files limit"))?;
    let wanted = settings.clients_max;
    let allowed = clients_within(settings, needed, limit);
    let shortage = format!(
        "open files: the host allows {limit}, which is enough for {allowed} clients, not {wanted}: ulimit -n {needed} \
         (systemd: LimitNOFILE={needed})"
    );
    if allowed == 0 {
        return Err(Fatal::new(ExitCode::Setup, shortage));
    } else if allowed < wanted {
        event_log::print(&shortage);
    }
    Ok(allowed)
}

/// Each client needs two descriptors: its connection and its link.
fn clients_within(settings: &Settings, needed: u64, limit: u64) -> u32 {
    let excess = needed.saturating_sub(limit).div_ceil(2);
    u64::from(settings.clients_max).saturating_sub(excess) as u32
}
