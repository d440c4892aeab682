//! `lockstep fix`: FIX 4.4 order entry, translated to OUCH.

use crate::config_file::ConfigFile;
use clap::Args;
use lockstep_fix::{Config, Server, ServerError};
use lockstep_runtime::address_list::AddressList;
use lockstep_runtime::event_log::{self, LogConfig};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::host_port::HostPort;
use lockstep_runtime::platform::ThisMachine;
use lockstep_runtime::signals;
use std::time::Duration;

/// Descriptors other than the two of each session: standard streams, listeners, the runtime's, the state file.
const DESCRIPTORS_RESERVED: u64 = 32;
const SIGNAL_POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Args)]
pub struct FixArguments {
    #[command(flatten)]
    config: ConfigFile,
    /// Validate the configuration, the certificate and its key, and exit
    #[arg(long)]
    check_config: bool,
    /// Terminate immediately, as on SIGKILL, when the parent process exits
    #[arg(long)]
    end_with_parent: bool,
}

/// Runs until SIGTERM or SIGINT.
pub fn run(arguments: &FixArguments) -> Result<(), Fatal> {
    let path = arguments.config.fix_path()?;
    let invalid =
        |error: &dyn std::fmt::Display| Fatal::new(ExitCode::Configuration, format!("{}: {error}", path.display()));
    let mut config = Config::load(&path).map_err(|error| invalid(&error))?;
    let gateways: Result<Vec<HostPort>, _> = config.gateways.iter().map(|name| name.parse()).collect();
    let gateways = gateways.map_err(|error| invalid(&format_args!("`gateways`: {error}")))?;
    if arguments.check_config {
        Server::check(&config).map_err(|error| fatal(&error))?;
        for name in &gateways {
            if let Err(error) = name.resolve(&*ThisMachine::shared()) {
                crate::output::print_error(format!("warning: cannot resolve {name} (`gateways`): {error}"));
            }
        }
        return crate::output::print(&format!("{} is valid\n", path.display()));
    }
    let setup = |what: &str, error: std::io::Error| Fatal::new(ExitCode::Setup, format!("{what}: {error}"));
    signals::install().map_err(|error| setup("signal handlers", error))?;
    if arguments.end_with_parent {
        signals::end_with_parent().map_err(|error| setup("--end-with-parent", error))?;
    }
    event_log::start(&LogConfig::default())?;
    crate::serve::abort_on_panic();

    let wanted = 2 * config.connections_max + DESCRIPTORS_RESERVED;
    let limit = lockstep_node::descriptors::raise(wanted).map_err(|error| setup("open files limit", error))?;
    if limit < wanted {
        config.connections_max = limit.saturating_sub(DESCRIPTORS_RESERVED) / 2;
        event_log::print(&format!(
            "open files: the host allows {limit}, so at most {} connections are served: ulimit -n {wanted} \
             (systemd: LimitNOFILE={wanted})",
            config.connections_max
        ));
    }
    if config.proxy_source.is_none() {
        event_log::print(
            "warning: without `proxy_source`, one client's failed logons can throttle those of all clients",
        );
    }

    let gateways = AddressList::start("`gateways`", &gateways).map_err(|error| setup("resolver thread", error))?;
    let server = Server::start(config, gateways).map_err(|error| fatal(&error))?;
    if let Some(address) = server.metrics_address {
        event_log::print(&format!("fix: metrics on {address}"));
    }
    event_log::print(&format!("fix: listening on {}", server.address));
    if let Err(error) = sd_notify::notify(&[sd_notify::NotifyState::Ready]) {
        event_log::print(&format!("warning: cannot notify the service manager at NOTIFY_SOCKET: {error}"));
    }
    while !signals::stop_requested() {
        std::thread::sleep(SIGNAL_POLL_INTERVAL);
    }
    server.stop().map_err(|error| fatal(&error))?;
    event_log::print("stopped cleanly");
    event_log::finish(event_log::FLUSH_TIMEOUT);
    Ok(())
}

fn fatal(error: &ServerError) -> Fatal {
    let code = match error {
        ServerError::Listen { .. } => ExitCode::Bind,
        ServerError::ProxySource { .. } | ServerError::TlsFile { .. } | ServerError::Tls(_) => ExitCode::Configuration,
        ServerError::StateFile { .. } | ServerError::TlsProcessor | ServerError::Threads(_) => ExitCode::Setup,
    };
    Fatal::new(code, error.to_string())
}
