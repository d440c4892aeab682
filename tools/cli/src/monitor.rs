//! `lockstep monitor`: metrics, health checks and the web console of one node.

use crate::config_file::ConfigFile;
use clap::Args;
use lockstep_config::{Config, GatewayConfig, HostPort, MonitorConfig, counters_file};
use lockstep_monitor::{Monitor, Sources};
use lockstep_runtime::event_log::{self, LogConfig};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::process::{affinity, signals};
use std::net::SocketAddr;
use std::path::PathBuf;

#[derive(Args)]
pub struct MonitorArguments {
    #[command(flatten)]
    config: ConfigFile,
    /// IP address and port; port 0 picks a free one [default: `monitor.listen`, or 127.0.0.1:9190]
    #[arg(long, value_name = "ADDRESS")]
    listen: Option<SocketAddr>,
    /// File with the secret that clients must send; required beyond loopback [default: `monitor.token_file`]
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Host names under which clients reach the monitor, separated by commas [default: `monitor.host_names`]
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    host_name: Vec<String>,
    /// The consoles to link to, separated by commas [default: `monitor.consoles`]
    #[arg(long, value_name = "NODE=URL", value_delimiter = ',')]
    console: Vec<String>,
    /// The node's metrics file; with it, no configuration file is needed or searched for
    #[arg(long, value_name = "FILE")]
    metrics: Option<PathBuf>,
    /// Admin socket of the node, for the console [default: from the configuration]
    #[arg(long, value_name = "PATH")]
    socket: Option<PathBuf>,
    /// `feed.listen` of one or more nodes, separated by commas, for the console [default: this node's]
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    upstream: Vec<HostPort>,
    /// Terminate immediately, as on SIGKILL, when the parent process exits
    #[arg(long)]
    end_with_parent: bool,
}

/// Runs until SIGTERM or SIGINT, whether or not the node runs.
pub fn run(arguments: &MonitorArguments) -> Result<(), Fatal> {
    signals::install().map_err(|e| Fatal::new(ExitCode::Setup, format!("signal handlers: {e}")))?;
    if arguments.end_with_parent {
        signals::end_with_parent().map_err(|e| Fatal::new(ExitCode::Setup, format!("--end-with-parent: {e}")))?;
    }
    let (settings, sources) = arguments.resolve()?;
    event_log::start(&LogConfig::default())?;
    crate::serve::abort_on_panic();
    event_log::print(&format!("metrics file {}", sources.metrics_file.display()));
    let mut monitor = Monitor::start(&settings, sources)?;
    event_log::print(&format!("listening on {}", monitor.address()));
    // Without systemd there is nothing to notify.
    let _ = sd_notify::notify(&[sd_notify::NotifyState::Ready]);
    while !signals::stop_requested() {
        monitor.poll()?;
    }
    monitor.stop();
    event_log::print("stopped cleanly");
    event_log::finish(event_log::FLUSH_TIMEOUT);
    Ok(())
}

impl MonitorArguments {
    /// The configuration's values, overridden by the flags. Also moves this process off the node's pinned cores.
    fn resolve(&self) -> Result<(MonitorConfig, Sources), Fatal> {
        let only = |metrics_file| Sources { metrics_file, admin_socket: None, feeds: Vec::new() };
        let (mut settings, mut sources) = match (&self.metrics, self.config.find_gateway()) {
            (Some(file), _) if self.config.named().is_none() => (MonitorConfig::default(), only(file.clone())),
            (_, Some(file)) => {
                let config = GatewayConfig::load(&file)?;
                let _ = affinity::keep_off(config.thread.core.as_slice());
                (config.monitor, only(GatewayConfig::metrics_file_of(&file)))
            }
            _ => {
                let config = self.config.load()?;
                // No thread exists yet, so all inherit this. A failure only leaves the choice of cores to the
                // scheduler.
                let _ = affinity::keep_off(&config.pinned_cores());
                let sources = sources_of(&config);
                (config.monitor, sources)
            }
        };
        settings.listen = self.listen.unwrap_or(settings.listen);
        settings.token_file = self.token_file.clone().or(settings.token_file);
        if !self.host_name.is_empty() {
            settings.host_names.clone_from(&self.host_name);
        }
        if !self.console.is_empty() {
            settings.consoles.clone_from(&self.console);
        }
        sources.metrics_file = self.metrics.clone().unwrap_or(sources.metrics_file);
        sources.admin_socket = self.socket.clone().or(sources.admin_socket);
        if !self.upstream.is_empty() {
            sources.feeds.clone_from(&self.upstream);
        }
        Ok((settings, sources))
    }
}

fn sources_of(config: &Config) -> Sources {
    let socket = || config.admin.socket_path(&config.data.directory);
    let feeds = config.feed.iter().map(|feed| feed.listen);
    Sources {
        metrics_file: counters_file(config),
        admin_socket: config.admin.enabled.then(socket),
        // Only the node knows which port the kernel has chosen.
        feeds: feeds.filter(|address| address.port() != 0).map(HostPort::from).collect(),
    }
}
