//! Connects the processes of a cluster that has several hosts: the feeds, the monitors and Prometheus.
//!
//! The sample configurations bind these to loopback, where no other host can reach them. Here they get each host's
//! private address. A feed then accepts only the hosts that `init` was given, and a monitor requires a token.

use super::host::{GATEWAY_MONITOR_PORT, TRADING_METRICS_PORT, local};
use super::node_file::NodeFile;
use super::written::{Content, Written};
use super::{io_fatal, random_key};
use lockstep_config::{ClusterNode, Config};
use lockstep_runtime::fatal::Fatal;
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use toml_edit::Array;
use zeroize::Zeroizing;

pub const TOKEN_NAME: &str = "monitor.token";
/// The directory with the files of Prometheus.
pub const MONITORING: &str = "monitoring";

/// Follows the next steps if the feeds stay on loopback, although the nodes have several hosts.
pub const NAMES_WARNING: &str = "\
warning: each node's feed stays on loopback, because only IP addresses can be given access to it. If `lockstep feed` runs
on another host, set `feed.listen` and `feed.networks` in each venue.toml, or run `init` again with IP addresses.
";

/// The hosts of a cluster, all of which have an IP address other than loopback.
pub struct Site {
    /// The nodes' addresses for peers, and the gateways'.
    hosts: Vec<IpAddr>,
    /// Set for the packaged services, which start a monitor beside each node and gateway.
    token: Option<Zeroizing<String>>,
}

impl Site {
    /// `None` if one of the `hosts` is a name or a loopback address.
    pub fn new(hosts: impl Iterator<Item = Option<IpAddr>>, is_service: bool) -> Result<Option<Self>, Fatal> {
        let hosts: Option<Vec<_>> = hosts.map(|host| host.filter(|ip| !ip.is_loopback())).collect();
        let Some(mut hosts) = hosts else { return Ok(None) };
        hosts.sort_unstable();
        hosts.dedup();
        let token = if is_service { Some(hex::encode(random_key()?.as_flattened()).into()) } else { None };
        Ok(Some(Self { hosts, token }))
    }

    pub fn has_monitoring(&self) -> bool {
        self.token.is_some()
    }

    /// Moves a node's feed and monitor from loopback to its address for peers. `is_chosen` says whether the operator
    /// has set the `listen` of a section, which then stays.
    pub fn configure(
        &self,
        file: &mut NodeFile,
        this: &ClusterNode,
        is_chosen: impl Fn(&str) -> bool,
    ) -> Result<(), Fatal> {
        let config = file.config()?;
        let ip = this.address.socket_addr().expect("all hosts have IP addresses").ip();
        let private = |listen: SocketAddr| SocketAddr::new(ip, listen.port()).to_string();
        if let Some(feed) = config.feed.filter(|feed| feed.listen.ip().is_loopback() && !is_chosen("feed")) {
            file.set("feed", "listen", private(feed.listen));
            if feed.networks.is_empty() {
                file.set("feed", "networks", Array::from_iter(self.hosts.iter().map(IpAddr::to_string)));
            }
        }
        let monitor = config.monitor;
        if self.has_monitoring() && monitor.listen.ip().is_loopback() && !is_chosen("monitor") {
            file.set("monitor", "listen", private(monitor.listen));
            file.set("monitor", "token_file", TOKEN_NAME);
        }
        Ok(())
    }

    /// Writes the monitors' token into the directory of a node or a gateway.
    pub fn write_token(&self, directory: &Path, written: &mut Written) -> Result<(), Fatal> {
        let Some(token) = &self.token else { return Ok(()) };
        written.write(&directory.join(TOKEN_NAME), Content::Key, token.as_bytes())
    }

    /// Writes the files of Prometheus below `parent`. The first of the `gateways` has the trading API, if there is one.
    pub fn write_monitoring(
        &self,
        parent: &Path,
        nodes: &[&Config],
        gateways: &[IpAddr],
        has_trading_api: bool,
        written: &mut Written,
    ) -> Result<(), Fatal> {
        let directory = parent.join(MONITORING);
        fs::create_dir(&directory).map_err(io_fatal("create", &directory))?;
        self.write_token(&directory, written)?;
        let monitors = Vec::from_iter(nodes.iter().map(|node| reachable(node.monitor.listen, node)));
        let of_gateways =
            Vec::from_iter(gateways.iter().zip(GATEWAY_MONITOR_PORT..).map(|(ip, port)| (*ip, port).into()));
        let of_api = Vec::from_iter(has_trading_api.then(|| (gateways[0], TRADING_METRICS_PORT).into()));
        let mut text = "# Written by `lockstep init` (docs/how-to/deploy.md). Paths are relative to this file.\n\
            global:\n  scrape_interval: 5s\n  evaluation_interval: 5s\n\nrule_files:\n  - alerts.yml\n\nscrape_configs:\n"
            .to_owned();
        let cluster = match nodes[0].cluster.partition {
            0 => "production".to_owned(),
            partition => format!("partition-{partition}"),
        };
        let jobs = [
            ("lockstep", true, monitors),
            ("lockstep-gateway", true, of_gateways),
            ("lockstep-trading", false, of_api),
        ];
        for (job, has_token, targets) in jobs.iter().filter(|(.., targets)| !targets.is_empty()) {
            text += &format!("  - job_name: {job}\n");
            if *has_token {
                text += &format!("    authorization:\n      credentials_file: {TOKEN_NAME}\n");
            }
            let targets = Vec::from_iter(targets.iter().map(|target| format!("\"{target}\""))).join(", ");
            text += &format!(
                "    static_configs:\n      - labels:\n          cluster: {cluster}\n        targets: [{targets}]\n"
            );
        }
        written.write(&directory.join("prometheus.yml"), Content::Plain, text.as_bytes())
    }
}

/// The argument of `lockstep feed --upstream`. `None` if no node has a feed.
pub fn upstream<'a>(nodes: impl Iterator<Item = &'a Config>) -> Option<String> {
    let feeds = nodes.filter_map(|node| Some(reachable(node.feed.as_ref()?.listen, node).to_string()));
    let mut feeds = Vec::from_iter(feeds);
    feeds.dedup();
    (!feeds.is_empty()).then(|| feeds.join(","))
}

/// The address at which other hosts reach a node's listener, if that is bound to all interfaces.
fn reachable(listen: SocketAddr, node: &Config) -> SocketAddr {
    match node.cluster.this_node().and_then(|this| this.address.socket_addr()) {
        Some(peer) if listen.ip().is_unspecified() => SocketAddr::new(peer.ip(), listen.port()),
        _ => local(listen),
    }
}
