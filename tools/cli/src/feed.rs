//! `lockstep feed`: the market data as JSON over WebSocket and REST.

use clap::Args;
use lockstep_api::config::units::{Bytes, Unit};
use lockstep_client::feed::Start;
use lockstep_runtime::address_list::AddressList;
use lockstep_runtime::event_log::{self, LogConfig};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::host_port::HostPort;
use lockstep_runtime::signals;
use lockstep_web::{Limits, Server, SharedHub, StateFile, Upstream};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

/// Descriptors other than the subscribers': standard streams, the listener, upstream connections, the runtime's.
const DESCRIPTORS_RESERVED: u32 = 32;
/// A queue must hold at least the longest response to a request.
const SIZE_MIN: u64 = 64 << 10;
/// How often the process checks for an address or a signal while no name has resolved.
const UNRESOLVED_POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Args)]
pub struct FeedArguments {
    /// `feed.listen` of one or more nodes, separated by commas; names are resolved again every few seconds
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',', default_value = "127.0.0.1:9100")]
    upstream: Vec<HostPort>,
    /// IP address and port for WebSocket and REST; port 0 picks a free one
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:9180")]
    listen: SocketAddr,
    /// Keep candles, statistics and recent trades in this file, and fetch what a restart has missed. Default: `$LOCKSTEP_FEED_STATE_FILE`
    #[arg(long, value_name = "FILE")]
    state_file: Option<PathBuf>,
    /// Maximum number of connections; WebSockets leave up to 32 of them for REST and health checks
    #[arg(
        long,
        value_name = "N",
        default_value_t = Limits::default().connections_max,
        value_parser = clap::value_parser!(u32).range(1..=1_000_000)
    )]
    connections_max: u32,
    /// Close a subscriber that has more than this unsent
    #[arg(long, value_name = "SIZE", default_value = size(Limits::default().backlog_bytes_max), value_parser = parse_size)]
    backlog_max: usize,
    /// Close the slowest subscribers when all together have more than this unsent
    #[arg(long, value_name = "SIZE", default_value = size(Limits::default().memory_bytes_max), value_parser = parse_size)]
    memory_max: usize,
}

fn size(bytes: usize) -> &'static str {
    Bytes::format(bytes as u64).leak()
}

fn parse_size(text: &str) -> Result<usize, String> {
    let bytes = Bytes::parse(text)?;
    if bytes < SIZE_MIN {
        return Err(format!("the minimum is {}", Bytes::format(SIZE_MIN)));
    }
    usize::try_from(bytes).map_err(|error| error.to_string())
}

/// Runs until SIGTERM or SIGINT. The calling thread follows the upstream feed.
pub fn run(arguments: &FeedArguments) -> Result<(), Fatal> {
    signals::install().map_err(|e| Fatal::new(ExitCode::Setup, format!("signal handlers: {e}")))?;
    event_log::start(&LogConfig::default())?;
    crate::serve::abort_on_panic();
    let hub = SharedHub::new(Limits {
        connections_max: reserve_descriptors(arguments.connections_max)?,
        backlog_bytes_max: arguments.backlog_max,
        memory_bytes_max: arguments.memory_max,
    });
    let open = |path: &PathBuf| {
        StateFile::open(path, &hub)
            .map_err(|e| Fatal::new(ExitCode::Setup, format!("cannot use {} (--state-file): {e}", path.display())))
    };
    // The systemd unit sets the variable: it must also start release 0.1.0, which would refuse the option.
    let path = arguments.state_file.clone().or_else(|| std::env::var_os("LOCKSTEP_FEED_STATE_FILE").map(PathBuf::from));
    let (mut state_file, start) = path.as_ref().map(open).transpose()?.unzip();
    let nodes = AddressList::start("--upstream", &arguments.upstream)
        .map_err(|e| Fatal::new(ExitCode::Setup, format!("cannot start the resolver's thread: {e}")))?;
    let server = Server::start(arguments.listen, &hub).map_err(|error| {
        let what = format!("cannot listen on {} (--listen): {error}", arguments.listen);
        Fatal::new(ExitCode::Bind, what)
    })?;
    event_log::print(&format!("listening on {}", server.address()));
    if let Err(error) = sd_notify::notify(&[sd_notify::NotifyState::Ready]) {
        event_log::print(&format!("warning: cannot notify the service manager at NOTIFY_SOCKET: {error}"));
    }
    let mut upstream: Option<Upstream> = None;
    while !signals::stop_requested() {
        let nodes = nodes.current();
        match &mut upstream {
            Some(upstream) => {
                upstream.set_nodes(&nodes);
                upstream.poll();
            }
            None if nodes.is_empty() => std::thread::sleep(UNRESOLVED_POLL_INTERVAL),
            None => {
                let opened = Upstream::starting_at(start.unwrap_or(Start::Snapshot), &nodes, &hub);
                upstream = Some(opened.map_err(|e| Fatal::new(ExitCode::Setup, format!("network driver: {e}")))?);
            }
        }
        if let Some(file) = &mut state_file {
            file.poll();
        }
    }
    server.stop();
    if let Some(file) = state_file {
        file.close();
    }
    event_log::print("stopped cleanly");
    event_log::finish(event_log::FLUSH_TIMEOUT);
    Ok(())
}

/// Raises the limit of open files. Returns how many connections it allows, so that they cannot displace the upstream's.
fn reserve_descriptors(connections_max: u32) -> Result<u32, Fatal> {
    let wanted = connections_max + DESCRIPTORS_RESERVED;
    let limit = lockstep_node::descriptors::raise(wanted.into())
        .map_err(|error| Fatal::new(ExitCode::Setup, format!("cannot raise the open files limit: {error}")))?;
    let allowed = (limit.min(wanted.into()) as u32).saturating_sub(DESCRIPTORS_RESERVED);
    if allowed < connections_max {
        let what = format!(
            "open files: the host allows {limit}, so at most {allowed} connections are served, not {connections_max}: \
             ulimit -n {wanted} (systemd: LimitNOFILE={wanted})"
        );
        if allowed == 0 {
            return Err(Fatal::new(ExitCode::Setup, what));
        }
        event_log::print(&what);
    }
    Ok(allowed)
}
