//! The configuration of the FIX translator that `init` writes for each gateway. It runs on the gateway's host.

use super::host::{Endpoint, FIX_METRICS_PORT, FIX_PORT, bound, local};
use super::{refused, system};
use lockstep_config::HostPort;
use lockstep_runtime::fatal::Fatal;
use std::net::{Ipv4Addr, SocketAddr};

pub const CONFIG_NAME: &str = "fix.toml";

/// The address from which the translator connects to a gateway on `listen`, which trusts PROXY headers from it. Other
/// local clients get 127.0.0.1. IPv6 has no second loopback address.
pub fn proxy_source(listen: SocketAddr) -> Option<Ipv4Addr> {
    listen.is_ipv4().then_some(Ipv4Addr::new(127, 70, 73, 88))
}

/// The lines of a translator's configuration that set [`proxy_source`].
pub fn proxy_setting(gateway: SocketAddr) -> String {
    proxy_source(gateway).map_or(String::new(), |source| {
        format!("# It is in the gateway's `network.proxies`, so that the venue sees each client's address.\nproxy_source = \"{source}\"\n")
    })
}

/// The file for the host's `gateway`, which is number `index` of the venue from 0. Adds its address to `taken`.
pub fn text(
    gateway: &HostPort,
    partition: u8,
    index: u16,
    is_service: bool,
    taken: &mut Vec<HostPort>,
) -> Result<String, Fatal> {
    let listen = Endpoint::of(gateway).first_free(FIX_PORT, taken).map_err(refused)?;
    taken.push(listen.clone());
    let listen = bound(&listen);
    let gateway = local(bound(gateway));
    let metrics_port = FIX_METRICS_PORT + index;
    let proxy = proxy_setting(gateway);
    let partition = if partition == 0 { String::new() } else { format!("partition = {partition}\n") };
    let state_file = if is_service { system::FIX_STATE } else { "fix.state" };
    let text = format!(
        "# The FIX translator of this host's gateway, written by `lockstep init` (docs/how-to/fix.md).
# docs/reference/fix-session.md lists all settings.

# The listen address for FIX clients. Without a [tls] section, nothing is encrypted.
listen = \"{listen}\"
gateways = [\"{gateway}\"]
{partition}{proxy}# Keeps sequence numbers and orders across restarts and crashes.
state_file = \"{state_file}\"
metrics_listen = \"127.0.0.1:{metrics_port}\"
"
    );
    lockstep_fix::Config::parse(&text).map_err(|why| refused(format_args!("{CONFIG_NAME} would be invalid: {why}")))?;
    Ok(text)
}
