//! `lockstep gateway`: holds the clients' connections, and follows the leader.

use crate::config_file::ConfigFile;
use clap::Args;
use lockstep_api::config::GatewayConfig;
use lockstep_net::Driver;
use lockstep_node::gateway::{self, Host, Start};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::escaped;
use lockstep_runtime::{event_log, signals};

#[derive(Args)]
pub struct GatewayArguments {
    #[command(flatten)]
    config: ConfigFile,
    /// Validate the configuration and the key, print the configuration with all defaults, and exit
    #[arg(long)]
    check_config: bool,
    /// Terminate immediately, as on SIGKILL, when the parent process exits
    #[arg(long)]
    end_with_parent: bool,
}

/// Runs until SIGTERM or SIGINT, whether or not a node runs.
pub fn run(arguments: &GatewayArguments) -> Result<(), Fatal> {
    let config = GatewayConfig::load(&arguments.config.gateway_path()?)?;
    let effective = format!(
        "# effective configuration, from {}\n{}",
        escaped(&config.file.to_string_lossy()),
        config.effective()
    );
    if arguments.check_config {
        gateway::settings(&config)?;
        return crate::output::print(&effective);
    }
    gateway::refuse_second_start(&config)?;
    // From here on only the logging thread writes to standard output and standard error.
    event_log::start(&config.log)?;
    crate::serve::abort_on_panic();
    event_log::print(&effective);
    signals::install().map_err(|e| Fatal::new(ExitCode::Setup, format!("signal handlers: {e}")))?;
    if arguments.end_with_parent {
        signals::end_with_parent()
            .map_err(|e| Fatal::new(ExitCode::Setup, format!("--end-with-parent: {e}")))?;
    }
    let mut host = Host::prepare(&config, Some(crate::allocation::count), Start::Fresh)?;
    let address = host.listen()?;
    host.begin();
    let driver = host.driver.name();
    event_log::print(&format!("listening on {address} driver {driver}"));
    host.run(|| false);
    host.stop();
    event_log::print("stopped cleanly");
    event_log::finish(event_log::FLUSH_TIMEOUT);
    Ok(())
}
