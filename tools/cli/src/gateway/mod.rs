//! `lockstep gateway`: holds the clients' connections, and follows the leader.

pub mod upgrade;

use crate::config_file::ConfigFile;
use crate::upgrade::self_test;
use clap::{Args, Subcommand};
use lockstep_config::GatewayConfig;
use lockstep_gateway_process::{self as gateway, Control, Host, Predecessor, Start};
use lockstep_net::Driver;
use lockstep_runtime::event_log;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::escaped;
use lockstep_runtime::process::signals;
use std::net::SocketAddr;

#[derive(Args)]
pub struct GatewayArguments {
    #[command(subcommand)]
    command: Option<GatewayCommand>,
    #[command(flatten)]
    config: ConfigFile,
    /// Validate the configuration and the key, print the configuration with all defaults, and exit
    #[arg(long)]
    check_config: bool,
    /// Terminate immediately, as on SIGKILL, when the parent process exits; this no longer applies after `gateway
    /// upgrade`
    #[arg(long)]
    end_with_parent: bool,
    /// Take over from the gateway at the other end of standard input
    #[arg(long, hide = true)]
    successor: bool,
}

#[derive(Subcommand)]
enum GatewayCommand {
    /// Replace the running gateway with a new process, without disconnecting a client
    ///
    /// The gateway starts the binary, which reads the configuration file again, and passes it all sockets. If the new
    /// process fails before it has taken over, the old one continues. If the binary differs from the running one, it
    /// must first pass a self-test. If it then crashes or hangs within 10 s of taking over, the previous binary starts
    /// again. Only root and the gateway's own user may run this command.
    Upgrade(upgrade::UpgradeArguments),
}

pub fn run(arguments: &GatewayArguments) -> Result<(), Fatal> {
    match &arguments.command {
        Some(GatewayCommand::Upgrade(_)) if arguments.check_config => Err(Fatal::new(
            ExitCode::Usage,
            "--check-config does not apply to `upgrade`; run it as a command of its own",
        )),
        Some(GatewayCommand::Upgrade(options)) => upgrade::run(&arguments.config.gateway_path()?, options),
        None if arguments.successor => {
            let predecessor = Predecessor::from_standard_input()?;
            serve(arguments, Some(&predecessor)).inspect_err(|failure| predecessor.report(failure))
        }
        None => serve(arguments, None),
    }
}

/// Runs until SIGTERM, SIGINT or an upgrade, whether or not a node runs.
fn serve(arguments: &GatewayArguments, predecessor: Option<&Predecessor>) -> Result<(), Fatal> {
    let config = GatewayConfig::load(&arguments.config.gateway_path()?)?;
    let file = escaped(&config.file.to_string_lossy()).into_owned();
    if arguments.check_config {
        gateway::settings(&config)?;
        return crate::output::print(&format!("# effective configuration, from {file}\n{}", config.effective()));
    }
    match predecessor {
        None => gateway::refuse_second_start(&config)?,
        Some(predecessor) if predecessor.has_other_binary() => {
            self_test::run(self_test::Scope::NodeAndGateway)?;
        }
        Some(_) => {}
    }
    // After a rollback, the kernel has named the process after /proc/self/exe.
    if rustix::thread::name().is_ok_and(|name| name.as_c_str() == c"exe") {
        let _ = rustix::thread::set_name(c"lockstep");
    }
    // From here on only the logging thread writes to standard output and standard error.
    event_log::start(&config.log)?;
    crate::serve::abort_on_panic();
    event_log::print(&format!("configuration {file}"));
    signals::install().map_err(|e| Fatal::new(ExitCode::Setup, format!("signal handlers: {e}")))?;
    if arguments.end_with_parent {
        signals::end_with_parent().map_err(|e| Fatal::new(ExitCode::Setup, format!("--end-with-parent: {e}")))?;
    }
    let (mut host, control, address) = match predecessor {
        Some(predecessor) => predecessor.take_over(&config, Some(lockstep_runtime::allocation::count))?,
        None => start(&config)?,
    };
    let driver = host.driver.name();
    event_log::print(&format!("listening on {address} driver {driver}"));
    if let Some(handed_over) = control.run(&mut host)? {
        if let Some(code) = handed_over.retire(host, |upgraded| event_log::print(&upgrade::describe(upgraded)))? {
            event_log::finish(event_log::FLUSH_TIMEOUT);
            std::process::exit(code);
        }
    } else {
        host.stop();
        event_log::print("stopped cleanly");
    }
    event_log::finish(event_log::FLUSH_TIMEOUT);
    Ok(())
}

fn start(config: &GatewayConfig) -> Result<(Host, Control, SocketAddr), Fatal> {
    let mut host = Host::prepare(config, Some(lockstep_runtime::allocation::count), Start::Fresh)?;
    let control = Control::start(&host)?;
    let address = host.listen()?;
    control.bind(address);
    host.begin();
    Ok((host, control, address))
}
