//! The files of the trading API that `init --preset continuous` writes for the first gateway's host.

use super::host::{TRADING_METRICS_PORT, local};
use super::written::{Content, Written};
use super::{exists, fix, random_key};

use lockstep_runtime::fatal::Fatal;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

pub const CONFIG_NAME: &str = "trading.toml";
const KEY_NAME: &str = "trading.key";

/// Writes the configuration for a gateway that listens on `gateway`, and a master key. An existing file is kept,
/// because the issued secrets depend on the key. If the site `has_monitoring`, other hosts can read the metrics.
/// Returns both paths.
pub fn write(
    directory: &Path,
    gateway: SocketAddr,
    has_monitoring: bool,
    written: &mut Written,
) -> Result<[PathBuf; 2], Fatal> {
    let key_file = directory.join(KEY_NAME);
    if !exists(&key_file) {
        written.write(&key_file, Content::Key, random_key()?.as_flattened())?;
    }
    let gateway = local(gateway);
    let metrics =
        SocketAddr::new(if has_monitoring { gateway.ip() } else { Ipv4Addr::LOCALHOST.into() }, TRADING_METRICS_PORT);
    let proxy = fix::proxy_setting(gateway);
    let text = format!(
        "# The trading API of `lockstep feed --trading-api`, written by `lockstep init` (docs/how-to/trading-api.md).
# docs/reference/trading-api.md lists all settings.

# Any other address than loopback needs a [tls] section.
listen = \"127.0.0.1:9181\"
gateways = [\"{gateway}\"]
{proxy}# Every API secret is derived from this key. Keep a copy.
key_file = \"{KEY_NAME}\"
# The metrics need no token, so admit only Prometheus and the nodes to this port.
metrics_listen = \"{metrics}\"
"
    );
    let config = directory.join(CONFIG_NAME);
    if !exists(&config) {
        written.write(&config, Content::Plain, text.as_bytes())?;
    }
    Ok([config, key_file])
}
