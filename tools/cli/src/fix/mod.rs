//! `lockstep fix`: FIX 4.4 order entry, translated to OUCH.

mod operator;

use crate::config_file::ConfigFile;
use crate::upgrade::drain::{self, Directory, Handler, Listeners, Service};
use clap::Args;
use lockstep_fix::{Config, Server, ServerError};
use lockstep_runtime::address_list::AddressList;
use lockstep_runtime::event_log::{self, LogConfig};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::host_port::HostPort;
use lockstep_runtime::platform::ThisMachine;
use lockstep_runtime::process::signals;
use lockstep_server_common::tls::TlsError;
use lockstep_server_common::translator::login::Gateways;
use operator::FixCommand;
use std::io;
use std::net::TcpListener;
use std::sync::Arc;

/// The descriptors of one session: the client's connection, the journal, and two connections to the venue during a
/// login.
const DESCRIPTORS_PER_SESSION: u64 = 4;
/// The other descriptors: standard streams, listeners, the runtime's, those of upgrades and commands.
const DESCRIPTORS_RESERVED: u64 = 64;

#[derive(Args)]
pub struct FixArguments {
    #[command(subcommand)]
    command: Option<FixCommand>,
    #[command(flatten)]
    config: ConfigFile,
    /// Validate the configuration, the certificate and its key, and exit
    #[arg(long)]
    check_config: bool,
    /// Terminate immediately, as on SIGKILL, when the parent process exits
    #[arg(long)]
    end_with_parent: bool,
    /// Take the listeners from the supervisor at the other end of standard input
    #[arg(long, hide = true)]
    successor: bool,
}

pub fn run(arguments: &FixArguments) -> Result<(), Fatal> {
    let result = execute(arguments);
    if arguments.successor { result.inspect_err(drain::report) } else { result }
}

fn execute(arguments: &FixArguments) -> Result<(), Fatal> {
    let path = arguments.config.fix_path()?;
    let invalid =
        |error: &dyn std::fmt::Display| Fatal::new(ExitCode::Configuration, format!("{}: {error}", path.display()));
    let config = Config::load(&path).map_err(|error| invalid(&error))?;
    if let Some(command) = &arguments.command {
        if arguments.check_config {
            return Err(Fatal::new(ExitCode::Usage, "--check-config takes no command; run it on its own"));
        }
        return operator::run(&Directory::open(&config.state_file)?, command);
    }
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
    serve(arguments, config, &gateways)
}

fn serve(arguments: &FixArguments, mut config: Config, gateways: &[HostPort]) -> Result<(), Fatal> {
    let setup = |what: &str, error: io::Error| Fatal::new(ExitCode::Setup, format!("{what}: {error}"));
    signals::install().map_err(|error| setup("signal handlers", error))?;
    if arguments.end_with_parent {
        signals::end_with_parent().map_err(|error| setup("--end-with-parent", error))?;
    }
    event_log::start(&LogConfig::default())?;
    crate::serve::abort_on_panic();

    let wanted = DESCRIPTORS_PER_SESSION * config.connections_max + DESCRIPTORS_RESERVED;
    let limit = lockstep_node::descriptors::raise(wanted).map_err(|error| setup("open files limit", error))?;
    if limit < wanted {
        config.connections_max = limit.saturating_sub(DESCRIPTORS_RESERVED) / DESCRIPTORS_PER_SESSION;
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

    let gateways = AddressList::start("`gateways`", gateways).map_err(|error| setup("resolver thread", error))?;
    let mut settings = vec![("`listen`", config.listen)];
    settings.extend(config.metrics_listen.map(|address| ("`metrics_listen`", address)));
    let (listeners, addresses) = Listeners::open(arguments.successor, &settings, lockstep_fix::listen)?;
    let directory = Arc::new(Directory::create(&config.state_file)?);
    let peers = Arc::clone(&directory);
    let route = Gateways::new(gateways.clone(), config.proxy_source);
    let server = Server::start(config, gateways, Box::new(move || operator::draining_metrics(&peers)));
    let server = server.map_err(|error| fatal(&error))?;
    if let Some(address) = addresses.get(1) {
        event_log::print(&format!("fix: metrics on {address}"));
    }
    drain::run(server, Some(route), listeners, Some(&directory), &format!("fix: listening on {}", addresses[0]))
}

impl Service for Server {
    fn poll(&mut self) -> Result<(), Fatal> {
        std::thread::sleep(drain::POLL_INTERVAL);
        Ok(())
    }

    fn is_ready(&self) -> bool {
        true
    }

    fn accept(&mut self, listeners: &[TcpListener]) -> io::Result<()> {
        Server::accept(self, &listeners[0], listeners.get(1))
    }

    fn drain(&mut self) {
        Server::drain(self);
    }

    fn connections(&self) -> u64 {
        Server::connections(self)
    }

    fn handler(&self) -> Handler {
        let operator = self.operator();
        Arc::new(move |request, state| operator::handle(&operator, request, state))
    }

    fn stop(self) {
        Server::stop(self);
    }
}

fn fatal(error: &ServerError) -> Fatal {
    let code = match error {
        ServerError::StateFile { .. } | ServerError::Tls(TlsError::Processor) | ServerError::Threads(_) => {
            ExitCode::Setup
        }
        ServerError::ProxySource { .. } | ServerError::Tls(_) => ExitCode::Configuration,
    };
    Fatal::new(code, error.to_string())
}
