//! `lockstep feed`: the market data as JSON over WebSocket and REST, and the trading API.

use crate::upgrade::drain::command::{self, StatusArguments, UpgradeArguments};
use crate::upgrade::drain::{self, Directory, Handler, Listeners, Service};
use clap::{Args, Subcommand};
use lockstep_client::feed::Start;
use lockstep_config::values::units::{Bytes, Unit};
use lockstep_runtime::address_list::AddressList;
use lockstep_runtime::event_log::{self, LogConfig};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::host_port::HostPort;
use lockstep_runtime::process::signals;
use lockstep_web::trading::{self, Trading};
use lockstep_web::{Limits, Now, Server, SharedHub, StateFile, Upstream};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::fmt::Display;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Descriptors other than the subscribers': standard streams, the listener, upstream connections, the runtime's, those
/// of upgrades.
const DESCRIPTORS_RESERVED: u32 = 64;
/// A queue must hold at least the longest response to a request.
const SIZE_MIN: u64 = 64 << 10;
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Args)]
pub struct FeedArguments {
    #[command(subcommand)]
    command: Option<FeedCommand>,
    /// `feed.listen` of one or more nodes, separated by commas; names are resolved again every few seconds
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',', default_value = "127.0.0.1:9100")]
    upstream: Vec<HostPort>,
    /// IP address and port for WebSocket and REST; port 0 picks a free one
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:9180")]
    listen: SocketAddr,
    /// Keep candles, statistics and recent trades in this file, and fetch what a restart has missed. Default:
    /// `$LOCKSTEP_FEED_STATE_FILE`
    #[arg(long, value_name = "FILE", global = true)]
    state_file: Option<PathBuf>,
    /// Also serve the trading API, with the settings in this file (docs/how-to/trading-api.md). Default:
    /// `$LOCKSTEP_FEED_TRADING`, if that file exists
    #[arg(long, value_name = "FILE")]
    trading_api: Option<PathBuf>,
    /// Maximum number of connections; up to 32 of them are reserved for REST and health checks
    #[arg(
        long,
        value_name = "N",
        default_value_t = Limits::default().connections_max,
        value_parser = clap::value_parser!(u32).range(1..=1_000_000)
    )]
    connections_max: u32,
    /// Disconnect a subscriber whose unsent data exceeds this size
    #[arg(long, value_name = "SIZE", default_value = size(Limits::default().backlog_bytes_max), value_parser = parse_size)]
    backlog_max: usize,
    /// Disconnect the slowest subscribers when the unsent data of all subscribers exceeds this size
    #[arg(long, value_name = "SIZE", default_value = size(Limits::default().memory_bytes_max), value_parser = parse_size)]
    memory_max: usize,
    /// Terminate immediately, as on SIGKILL, when the parent process exits
    #[arg(long)]
    end_with_parent: bool,
    /// Take the listener from the supervisor at the other end of standard input
    #[arg(long, hide = true)]
    successor: bool,
}

#[derive(Subcommand)]
enum FeedCommand {
    /// List the processes of the running feed: the one that accepts connections, and older ones that still serve theirs
    Status(StatusArguments),
    /// Start a new process for new connections, without disconnecting a subscriber
    ///
    /// The new process gets the options of the running feed, which must include a state file. The old process keeps its
    /// subscribers, and exits when the last one has disconnected. If the new process fails to start or to catch up,
    /// nothing changes.
    Upgrade(UpgradeArguments),
}

fn size(bytes: usize) -> &'static str {
    Bytes::format(bytes as u64).leak()
}

fn parse_size(text: &str) -> Result<usize, String> {
    let bytes = Bytes::parse(text).map_err(|why| why.to_string())?;
    if bytes < SIZE_MIN {
        return Err(format!("the minimum is {}", Bytes::format(SIZE_MIN)));
    }
    usize::try_from(bytes).map_err(|error| error.to_string())
}

pub fn run(arguments: &FeedArguments) -> Result<(), Fatal> {
    let path = arguments.state_file.clone().or_else(|| std::env::var_os("LOCKSTEP_FEED_STATE_FILE").map(PathBuf::from));
    let Some(command) = &arguments.command else {
        let result = serve(arguments, path.as_deref());
        return if arguments.successor { result.inspect_err(drain::report) } else { result };
    };
    let missing = "name the feed's --state-file; a feed that runs without one takes no commands, and needs a restart";
    let directory = Directory::open(&path.ok_or_else(|| Fatal::new(ExitCode::Usage, missing))?)?;
    let status = |options| command::print_status(&directory.command::<Status>(&status_request())?, options, "");
    let plain = StatusArguments::default();
    match command {
        FeedCommand::Status(options) => status(options),
        FeedCommand::Upgrade(options) => command::upgrade(&directory, options).and_then(|()| status(&plain)),
    }
}

fn serve(arguments: &FeedArguments, state_file: Option<&Path>) -> Result<(), Fatal> {
    let setup = |what: &str, error: io::Error| Fatal::new(ExitCode::Setup, format!("{what}: {error}"));
    signals::install().map_err(|error| setup("signal handlers", error))?;
    if arguments.end_with_parent {
        signals::end_with_parent().map_err(|error| setup("--end-with-parent", error))?;
    }
    event_log::start(&LogConfig::default())?;
    crate::serve::abort_on_panic();
    let trading_file = trading_file(arguments);
    let invalid = |why: &dyn Display| {
        let path = trading_file.as_deref().unwrap_or(Path::new("")).display();
        Fatal::new(ExitCode::Configuration, format!("{path}: {why}"))
    };
    let mut config = trading_file.as_deref().map(trading::Config::load).transpose().map_err(|why| invalid(&why))?;
    let hub = SharedHub::new(Limits {
        connections_max: reserve_descriptors(arguments.connections_max, config.as_mut())?,
        backlog_bytes_max: arguments.backlog_max,
        memory_bytes_max: arguments.memory_max,
    });
    let (file, start) = match state_file {
        Some(path) => {
            let unusable = |error| setup(&format!("cannot use {} (--state-file)", path.display()), error);
            let (file, start) = StateFile::open(path, &hub).map_err(unusable)?;
            (Some(file), start)
        }
        None => (None, Start::Snapshot),
    };
    let nodes = AddressList::start("--upstream", &arguments.upstream)
        .map_err(|error| setup("cannot start the resolver's thread", error))?;
    let mut settings = vec![("--listen", arguments.listen)];
    if let Some(config) = &config {
        settings.push(("the trading API's `listen`", config.listen));
        settings.extend(config.metrics_listen.map(|address| ("the trading API's `metrics_listen`", address)));
    }
    let mut trading = None;
    if let Some(config) = config
        && let Some(file) = &trading_file
    {
        let history_path = config.history_path(file, state_file);
        trading = Some(Trading::new(config, history_path, &hub).map_err(|why| invalid(&why))?);
    }
    let (listeners, addresses) = Listeners::open(arguments.successor, &settings, lockstep_web::listen)?;
    let directory = state_file.map(Directory::create).transpose()?;
    let is_any_live = |directory: &Directory| {
        directory.query::<Status>(&status_request(), PEER_TIMEOUT).received.iter().any(|it| it.result.is_live)
    };
    let server = if trading.is_some() { Server::beside_trading(&hub) } else { Server::new(&hub) };
    let feed = Feed {
        server: server.map_err(|error| setup("cannot start threads", error))?,
        trading,
        hub,
        nodes,
        start,
        upstream: None,
        state_file: file,
        must_be_live: arguments.successor && directory.as_ref().is_some_and(is_any_live),
    };
    let trading = addresses.get(1).map_or(String::new(), |address| format!(", trading on {address}"));
    let gateways = feed.trading.as_ref().map(Trading::gateways);
    drain::run(feed, gateways, listeners, directory.as_ref(), &format!("listening on {}{trading}", addresses[0]))
}

/// The trading API's configuration file, or `None` if the API is not to be served.
fn trading_file(arguments: &FeedArguments) -> Option<PathBuf> {
    if let Some(path) = &arguments.trading_api {
        return Some(path.clone());
    }
    // The systemd unit always sets the variable, so a missing file is no error.
    let path = PathBuf::from(std::env::var_os("LOCKSTEP_FEED_TRADING")?);
    match path.try_exists() {
        Ok(false) => None,
        // Loading the file reports why it is inaccessible.
        Ok(true) | Err(_) => Some(path),
    }
}

fn status_request() -> Value {
    json!({ "command": "status" })
}

#[derive(Serialize, Deserialize)]
struct Status {
    is_live: bool,
}

/// The JSON feed as a service that can be drained. The thread that polls it also reads the upstream feed.
struct Feed {
    server: Server,
    trading: Option<Trading>,
    hub: SharedHub,
    nodes: AddressList,
    start: Start,
    /// `None` until a name has resolved.
    upstream: Option<Upstream>,
    /// Only the process that accepts connections saves the state file.
    state_file: Option<StateFile>,
    /// A successor does not replace a live process until it has caught up. During an outage it does not wait.
    must_be_live: bool,
}

impl Service for Feed {
    fn poll(&mut self) -> Result<(), Fatal> {
        let nodes = self.nodes.current();
        match &mut self.upstream {
            Some(upstream) => {
                upstream.set_nodes(&nodes);
                upstream.poll();
            }
            None if nodes.is_empty() => std::thread::sleep(drain::POLL_INTERVAL),
            None => {
                let opened = Upstream::starting_at(self.start, &nodes, &self.hub);
                self.upstream = Some(opened.map_err(|e| Fatal::new(ExitCode::Setup, format!("network driver: {e}")))?);
            }
        }
        if let Some(file) = &mut self.state_file
            && self.server.is_accepting()
        {
            file.poll();
        }
        Ok(())
    }

    fn is_ready(&self) -> bool {
        !self.must_be_live || self.hub.lock().is_live(Now::read())
    }

    fn accept(&mut self, listeners: &[TcpListener]) -> io::Result<()> {
        self.server.accept(&listeners[0])?;
        if let Some(trading) = &mut self.trading {
            trading.accept(&listeners[1..], &self.server)?;
        }
        Ok(())
    }

    fn drain(&mut self) {
        self.server.drain();
        if let Some(trading) = &mut self.trading {
            trading.drain();
        }
    }

    fn connections(&self) -> u64 {
        self.server.connections().into()
    }

    fn handler(&self) -> Handler {
        let hub = self.hub.clone();
        Arc::new(move |_, _| json!(Status { is_live: hub.lock().is_live(Now::read()) }))
    }

    fn stop(mut self) {
        if let Some(trading) = &mut self.trading {
            trading.drain();
        }
        if !self.server.is_accepting() {
            // A draining process must not overwrite the state that its successor saves.
            self.state_file = None;
        }
        self.server.stop();
        if let Some(file) = self.state_file {
            file.close();
        }
    }
}

/// Raises the limit of open files. If the host allows too few, all limits shrink in proportion, so that no kind of
/// connection can displace another or the upstream's. Returns the limit of public connections.
fn reserve_descriptors(connections_max: u32, trading: Option<&mut trading::Config>) -> Result<u32, Fatal> {
    let needed = connections_max + trading.as_ref().map_or(0, |config| config.descriptors_max());
    let wanted = needed + DESCRIPTORS_RESERVED;
    let limit = lockstep_node::descriptors::raise(wanted.into())
        .map_err(|error| Fatal::new(ExitCode::Setup, format!("cannot raise the open files limit: {error}")))?;
    // The host's limit may be below even the reserve, which leaves nothing for connections.
    let usable = limit.min(wanted.into()).saturating_sub(DESCRIPTORS_RESERVED.into());
    let share = |count: u32| (u64::from(count) * usable / u64::from(needed)) as u32;
    let allowed = share(connections_max);
    if allowed < connections_max {
        let mut what = format!(
            "open files: the host allows {limit}, so at most {allowed} connections are served, not {connections_max}"
        );
        if let Some(config) = trading {
            config.connections_max = share(config.connections_max);
            config.keys_max = share(config.keys_max);
            what += &format!(", and {} keys with {} connections", config.keys_max, config.connections_max);
        }
        what += &format!(": ulimit -n {wanted} (systemd: LimitNOFILE={wanted})");
        if allowed == 0 {
            return Err(Fatal::new(ExitCode::Setup, what));
        }
        event_log::print(&what);
    }
    Ok(allowed)
}
