//! The settings of a node that runs as the packaged systemd service (`--system`; decision 0098).
//!
//! The paths and groups are those that `tools/dist/systemd` creates.

use super::node_file::NodeFile;
use super::{io_fatal, sync};
use crate::config_file::{DEFAULT_PATHS, FIX_PATHS, GATEWAY_PATHS};
use lockstep_config::Config;
use lockstep_runtime::fatal::Fatal;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use toml_edit::Array;

/// The file that the service reads.
pub const CONFIG: &str = DEFAULT_PATHS[1];
/// The file that the gateway's service reads. The gateway's user may not enter the node's directory.
pub const GATEWAY_CONFIG: &str = GATEWAY_PATHS[1];
/// The file that the FIX translator's service reads, and the only one that it may write.
pub const FIX_CONFIG: &str = FIX_PATHS[1];
pub const FIX_STATE: &str = "/var/lib/lockstep-fix/fix.state";
/// The directory of the trading API's files, which the feed's service reads if they exist.
pub const FEED_DIRECTORY: &str = "/etc/lockstep-feed";
const DATA: &str = "/var/lib/lockstep";
/// Outside the data directory, which only the node's user may enter.
const SOCKET: &str = "/run/lockstep/admin.sock";

/// The commands that follow `init --system`.
pub const NEXT: &str = "  sudo -u lockstep lockstep format    # creates the journal, once\n  \
    sudo systemctl enable --now lockstep lockstep-monitor\n";
/// The commands that precede [`NEXT`] on a node of a new cluster. `./venue.toml` would hide the installed file.
pub const INSTALL: &str = "  sudo install -o lockstep -g lockstep -m 640 venue.toml /etc/lockstep/\n  \
    sudo install -o lockstep -g lockstep -m 600 cluster.key /etc/lockstep/\n  \
    sudo install -o lockstep -g lockstep -m 600 gateway-keys/* /etc/lockstep/gateway-keys/\n  \
    rm -r venue.toml cluster.key gateway-keys\n";
/// The command that starts an installed gateway.
pub const START_GATEWAY: &str = "  sudo systemctl enable --now lockstep-gateway lockstep-gateway-monitor\n";
/// The command that starts an installed FIX translator.
pub const START_FIX: &str = "  sudo systemctl enable --now lockstep-fix\n";
/// The command that starts the feed, with an installed trading API.
pub const START_FEED: &str = "  sudo systemctl enable --now lockstep-feed\n";
/// The commands that precede [`START_FEED`] in the first gateway's directory.
pub const INSTALL_TRADING: &str = "  sudo install -o lockstep -g lockstep-feed -m 640 trading.toml trading.key feed.env /etc/lockstep-feed/\n  \
    rm trading.toml trading.key feed.env\n";
/// The commands that let a node issue API keys, if the trading API is on another host.
pub const INSTALL_MASTER_KEY: &str = "  sudo install -o lockstep -g lockstep -m 600 trading.toml trading.key /etc/lockstep-feed/\n  \
    rm trading.toml trading.key\n";
/// The file from which the feed's service takes its options.
pub const FEED_OPTIONS_NAME: &str = "feed.env";
/// The commands that precede [`INSTALL`] and [`INSTALL_GATEWAY`] if the monitors have a token.
pub const INSTALL_TOKEN: &str =
    "  sudo install -o lockstep -g lockstep -m 640 monitor.token /etc/lockstep/\n  rm monitor.token\n";
pub const INSTALL_GATEWAY_TOKEN: &str =
    "  sudo install -g lockstep-gateway -m 640 monitor.token /etc/lockstep-gateway/\n  rm monitor.token\n";
/// The commands that install a gateway from its directory, and start it.
pub const INSTALL_GATEWAY: &str = "  sudo install -g lockstep-gateway -m 640 gateway.toml gateway.key /etc/lockstep-gateway/\n  \
    sudo install -g lockstep-fix -m 640 fix.toml /etc/lockstep-fix/\n  \
    rm gateway.toml gateway.key fix.toml\n  sudo systemctl enable --now lockstep-gateway lockstep-gateway-monitor\n";

pub fn configure(file: &mut NodeFile) {
    file.set("data", "directory", DATA);
    // A relative path would be below /etc, which the service cannot write.
    if let Some(archive) = file.text("archive", "directory").map(|path| Path::new(DATA).join(path)) {
        file.set("archive", "directory", &*archive.to_string_lossy());
    }
    file.set("admin", "socket", SOCKET);
    file.set("admin", "view_groups", Array::from_iter(["lockstep"]));
    let operators = Array::from_iter(["lockstep-admin"]);
    file.set("admin", "operate_groups", operators);
}

/// Whether this is the configuration of the service.
pub fn is_service(config: &Config) -> bool {
    config.admin.socket.as_deref() == Some(Path::new(SOCKET))
}

/// [`is_service`] for a file that is not complete yet.
pub fn is_service_file(file: &NodeFile) -> bool {
    file.text("admin", "socket") == Some(SOCKET)
}

/// Lets a file's group read it, durably. The monitor and the operators find the node through its configuration.
pub fn share(path: &Path) -> Result<(), Fatal> {
    let shared = fs::set_permissions(path, Permissions::from_mode(0o640)).and_then(|()| sync(path));
    shared.map_err(io_fatal("chmod", path))
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_runtime::fatal::ExitCode;

    /// Regression: the 24/7 preset had its archive in /etc/lockstep, and the service exited with 13 at its first start.
    #[test]
    fn the_service_can_write_its_archive() {
        for (chosen, expected) in [("archive", "/var/lib/lockstep/archive"), ("/mnt/backup", "/mnt/backup")] {
            let text = format!("[network]\nlisten = '127.0.0.1:1'\n[archive]\ndirectory = '{chosen}'");
            let mut file = NodeFile::parse(&text).unwrap();
            configure(&mut file);
            assert_eq!(file.config().unwrap().located(CONFIG.as_ref()).archive.directory, Some(expected.into()));
        }
    }

    #[test]
    fn the_unit_restarts_after_every_exit_code_that_needs_no_operator() {
        let codes = ExitCode::ALL.iter().filter(|code| code.needs_operator());
        let codes: Vec<_> = codes.map(|code| (*code as u8).to_string()).collect();
        let line = format!("\nRestartPreventExitStatus={}\n", codes.join(" "));
        let unit = include_str!("../../../dist/systemd/lockstep.service");
        assert!(unit.contains(&line), "lockstep.service needs {line}");
        // Regression: a node stopped at a forward clock step, and the restart accepted that clock.
        assert!(ExitCode::Clock.needs_operator());
    }
}
