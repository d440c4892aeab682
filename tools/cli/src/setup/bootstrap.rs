//! `lockstep init --hosts`: writes one directory for each node of a new cluster.

use super::gateways::{self, KEYS_DIRECTORY};
use super::host::{Endpoint, Host, bound};
use super::node_file::{KEY_NAME, NodeFile, Setting, integer};
use super::site::{self, MONITORING, Site};
use super::written::{Content, Written};
use super::{exists, first_start, io_fatal, random_key, refused, system, trading};
use clap::Args;
use lockstep_config::{ClusterNode, Config, HostPort};
use lockstep_runtime::fatal::Fatal;
use lockstep_runtime::notation::Table;
use std::fs;
use std::path::{Component, Path, PathBuf};
use toml_edit::Array;
use zeroize::Zeroizing;

#[derive(Args)]
#[group(skip)]
pub struct ClusterArguments {
    /// Write a cluster with a voter on each of these hosts, as the directories node-1, node-2 and so on
    ///
    /// A host is `HOST[:PORT][/HOST[:PORT]]`: the address for peers (port 9501), then the address for clients (the same
    /// host, port 9001). Further nodes on the same host get the next ports.
    #[arg(long, value_name = "HOST", value_delimiter = ',')]
    pub hosts: Vec<Host>,
    /// Hosts of the standbys, which replicate the log but do not vote
    #[arg(long, value_name = "HOST", value_delimiter = ',', requires = "hosts")]
    standbys: Vec<Host>,
    /// Write a gateway for each of these hosts, as the directories gateway-1, gateway-2 and so on [default: one, on the
    /// first node's host]
    ///
    /// A host is `HOST[:PORT]`, the address for clients (port 9002, or the next free one). Without --hosts, this only
    /// adds gateways to the venue of an existing configuration.
    #[arg(long, value_name = "HOST", value_delimiter = ',')]
    pub gateways: Vec<Endpoint>,
    /// Take the venue and all settings from this file instead of the sample
    #[arg(long, value_name = "FILE", requires = "hosts")]
    pub template: Option<PathBuf>,
    /// Set a key in each node's configuration, such as data.directory=/var/lib/lockstep
    #[arg(long, value_name = "KEY=VALUE", requires = "hosts")]
    set: Vec<Setting>,
}

/// The files of one node, validated but not written yet.
struct Planned {
    directory: PathBuf,
    file: NodeFile,
    config: Config,
}

/// Writes the nodes' directories into `parent`. Returns the operator's next steps.
pub fn write(
    arguments: &ClusterArguments,
    template: &NodeFile,
    has_trading_api: bool,
    parent: &Path,
    written: &mut Written,
) -> Result<String, Fatal> {
    let members = members(arguments, template)?;
    let gateway_hosts = match &arguments.gateways[..] {
        [] => vec![Endpoint::of(&members[0].clients)],
        hosts => hosts.to_vec(),
    };
    let peer_hosts = members.iter().map(|it| Endpoint::of(&it.address).ip());
    let site = Site::new(peer_hosts.chain(gateway_hosts.iter().map(Endpoint::ip)), system::is_service_file(template))?;
    let has_monitoring = site.as_ref().is_some_and(Site::has_monitoring);
    let nodes = plan(arguments, template, &members, site.as_ref(), parent)?;
    let is_service = nodes.iter().all(|node| system::is_service(&node.config));
    let taken = members.iter().flat_map(|it| [it.address.clone(), it.clients.clone()]).collect();
    let is_used = |name: &str| exists(&parent.join(name));
    let gateways = gateways::plan(&gateway_hosts, &nodes[0].config, is_service, has_monitoring, taken, is_used)?;
    if has_monitoring && is_used(MONITORING) {
        return Err(refused(format_args!("{MONITORING} exists: run the command in an empty directory")));
    }
    let key = random_key()?;
    let mut table = Table::new(["directory", "role", "peers connect to", "clients connect to"]);
    for Planned { directory, file, config } in &nodes {
        fs::create_dir(directory).map_err(io_fatal("create", directory))?;
        written.write(&directory.join("venue.toml"), Content::PasswordHashes, file.to_string().as_bytes())?;
        written.write(&directory.join(KEY_NAME), Content::Key, key.as_flattened())?;
        site.iter().try_for_each(|site| site.write_token(directory, written))?;
        for gateway in &gateways {
            gateway.authorize(&directory.join(KEYS_DIRECTORY), written)?;
        }
        let cluster = &config.cluster;
        if has_own_data(config) {
            let permission = first_start::permit(&directory.join(&config.data.directory), cluster.node)?;
            written.add(&permission, Content::Plain);
        }
        let is_standby = cluster.standbys.contains(&cluster.node);
        table.extend(cluster.this_node().map(|this| {
            vec![
                format!("node-{}", this.node),
                if is_standby { "standby" } else { "voter" }.to_owned(),
                this.address.to_string(),
                this.clients.to_string(),
            ]
        }));
    }
    for gateway in &gateways {
        gateway.write(&parent.join(&gateway.name), written)?;
        site.iter().try_for_each(|site| site.write_token(&parent.join(&gateway.name), written))?;
        table.row([&*gateway.name, "gateway", "", &gateway.listen.to_string()]);
    }
    let [token, gateway_token] =
        if has_monitoring { [system::INSTALL_TOKEN, system::INSTALL_GATEWAY_TOKEN] } else { [""; 2] };
    let commands: &[&str] = if is_service {
        &[token, system::INSTALL, system::NEXT]
    } else if nodes.iter().all(|node| has_own_data(&node.config)) {
        &["  lockstep serve\n"]
    } else {
        &["  lockstep format    # once, because `data.directory` is elsewhere\n  lockstep serve\n"]
    };
    let mut next = format!(
        "{table}\nnext: move each directory to its host, keep no copy, and run in a node's:\n{}and in a gateway's:\n{gateway_token}{}",
        commands.concat(),
        gateways::start_commands(is_service)
    );
    if has_trading_api {
        next += &write_trading_api(&nodes, &gateways[0], has_monitoring, parent, written)?;
    }
    if let Some(site) = site.as_ref().filter(|site| site.has_monitoring()) {
        let configs = Vec::from_iter(nodes.iter().map(|node| &node.config));
        let hosts = Vec::from_iter(gateways.iter().map(|gateway| bound(&gateway.listen).ip()));
        site.write_monitoring(parent, &configs, &hosts, has_trading_api, written)?;
        next += &format!("The directory {MONITORING} has the files for Prometheus (docs/how-to/deploy.md).\n");
    }
    let is_remote = |node: &Planned| node.config.cluster.this_node().is_some_and(|it| !is_loopback(&it.address));
    let has_local_feed = |node: &Planned| node.config.feed.as_ref().is_some_and(|it| it.listen.ip().is_loopback());
    if site.is_none() && nodes.iter().any(|node| is_remote(node) && has_local_feed(node)) {
        next += site::NAMES_WARNING;
    }
    Ok(next)
}

/// Writes the files of the trading API, which runs beside this gateway. Returns the operator's next steps.
fn write_trading_api(
    nodes: &[Planned],
    gateway: &gateways::Planned,
    has_monitoring: bool,
    parent: &Path,
    written: &mut Written,
) -> Result<String, Fatal> {
    let directory = parent.join(&gateway.name);
    let files = trading::write(&directory, bound(&gateway.listen), has_monitoring, written)?;
    let upstream = site::upstream(nodes.iter().map(|node| &node.config));
    let upstream = upstream.map_or_else(String::new, |feeds| format!("--upstream {feeds}"));
    let first = &nodes[0];
    let is_service = system::is_service(&first.config);
    let mut next = format!("and in {}, for ccxt (docs/how-to/trading-api.md):\n", gateway.name);
    if is_service {
        let options = format!("# The options of the service lockstep-feed.\nOPTIONS={upstream}\n");
        written.write(&directory.join(system::FEED_OPTIONS_NAME), Content::Plain, options.as_bytes())?;
        next += &[system::INSTALL_TRADING, system::START_FEED].concat();
    } else {
        next += &format!("  lockstep feed --state-file feed.state --trading-api {} {upstream}\n", trading::CONFIG_NAME);
    }
    // `admin issue-key` runs on a node, and derives each secret from the master key.
    let this = first.config.cluster.this_node().expect("the file lists its own node");
    let is_beside = [&this.address, &this.clients].iter().any(|it| it.host() == gateway.listen.host());
    if !is_beside && !is_loopback(&gateway.listen) {
        for (file, content) in files.iter().zip([Content::Plain, Content::Key]) {
            let bytes = Zeroizing::new(fs::read(file).map_err(io_fatal("read", file))?);
            written.write(&first.directory.join(file.file_name().expect("a file")), content, &bytes)?;
        }
        next += "node-1 has a copy of the trading API's master key, so run `lockstep admin issue-key` there";
        next += &if is_service { format!(", after:\n{}", system::INSTALL_MASTER_KEY) } else { ".\n".to_owned() };
    }
    Ok(next)
}

fn is_loopback(address: &HostPort) -> bool {
    bound(address).ip().is_loopback()
}

/// The voters, and then the standbys.
fn members(arguments: &ClusterArguments, template: &NodeFile) -> Result<Vec<ClusterNode>, Fatal> {
    let mut nodes: Vec<ClusterNode> = Vec::new();
    for (id, host) in (1..).zip(arguments.hosts.iter().chain(&arguments.standbys)) {
        let node = host.node(id, template.client_port(), &nodes);
        nodes.push(node.map_err(refused)?);
    }
    Ok(nodes)
}

fn plan(
    arguments: &ClusterArguments,
    template: &NodeFile,
    nodes: &[ClusterNode],
    site: Option<&Site>,
    parent: &Path,
) -> Result<Vec<Planned>, Fatal> {
    let standbys = nodes[arguments.hosts.len()..].iter();
    let standbys: Array = standbys.map(|it| integer(it.node)).collect();
    let plan_node = |this: &ClusterNode| {
        let directory = parent.join(format!("node-{}", this.node));
        if exists(&directory) {
            let path = directory.display();
            return Err(refused(format_args!("{path} exists: run the command in an empty directory")));
        }
        let mut file = template.clone();
        file.set_cluster(this.node, nodes);
        file.set("cluster", "key_file", KEY_NAME);
        file.remove("logins", "gateway_keys");
        if !standbys.is_empty() {
            file.set("cluster", "standbys", standbys.clone());
        }
        file.listen_at(this, nodes);
        file.apply(&arguments.set);
        if let Some(site) = site {
            site.configure(&mut file, this, |section| arguments.set.iter().any(|it| it.is(section, "listen")))?;
        }
        let config = file.config()?;
        let is_neighbour = |it: &ClusterNode| it.node != this.node && it.address.host() == this.address.host();
        if !has_own_data(&config) && nodes.iter().any(is_neighbour) {
            return Err(refused(format_args!(
                "the nodes on {} would share data.directory = {:?}: use a path within the node's directory",
                this.address.host(),
                config.data.directory
            )));
        }
        Ok(Planned { directory, file, config })
    };
    nodes.iter().map(plan_node).collect()
}

/// Whether the data directory is within the node's directory, and so moves with it.
fn has_own_data(config: &Config) -> bool {
    let mut parts = config.data.directory.components();
    parts.all(|part| matches!(part, Component::Normal(_) | Component::CurDir))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use lockstep_config::GatewayConfig;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        cluster: ClusterArguments,
    }

    fn init(line: &str, parent: &Path) -> Result<String, Fatal> {
        let template = "[data]\ndirectory = \"data\"\n[network]\nlisten = \"127.0.0.1:7000\"\n[feed]\nlisten = \"127.0.0.1:9100\"\n";
        let line = Line::parse_from(line.split(' '));
        write(&line.cluster, &NodeFile::parse(template).unwrap(), false, parent, &mut Written::default())
    }

    #[test]
    fn nodes_share_the_key_and_the_membership() {
        let parent = tempfile::tempdir().unwrap();
        let line = "init --hosts localhost,localhost,a3 --standbys 10.0.1.1/192.0.2.1:8 --set cluster.heartbeat=20ms";
        init(line, parent.path()).unwrap();
        let load = |node| Config::load(&parent.path().join(format!("node-{node}/venue.toml")));
        let key = |config: &Config| fs::read(config.cluster.key_file.as_ref().unwrap()).unwrap();
        let first = load(1).unwrap();
        assert_eq!(key(&first).len(), 32);
        let gateway = GatewayConfig::load(&parent.path().join("gateway-1/gateway.toml")).unwrap();
        let gateway_key = fs::read(&gateway.gateway.key_file).unwrap();
        assert_ne!(gateway_key, key(&first));
        assert_eq!(gateway.network.listen.to_string(), "127.0.0.1:9002");
        assert_eq!(gateway.gateway.nodes.len(), 4);
        let listens = ["127.0.0.1:7000", "127.0.0.1:7001", "0.0.0.0:7000", "192.0.2.1:8"];
        for (node, listen) in (1..).zip(listens) {
            let config = load(node).unwrap();
            assert_eq!(config.network.listen.to_string(), listen);
            let feed = config.feed.as_ref().unwrap().listen.to_string();
            assert_eq!(feed, if node == 2 { "127.0.0.1:9101" } else { "127.0.0.1:9100" });
            assert_eq!(config.monitor.listen.port(), 9190 + u16::from(node == 2));
            let cluster = &config.cluster;
            assert_eq!((cluster.node, cluster.heartbeat_ms), (node, 20));
            assert_eq!(cluster.listen.is_some(), node <= 2, "localhost stays local");
            assert_eq!(cluster.nodes, first.cluster.nodes);
            assert_eq!(cluster.standbys, [4]);
            assert_eq!(key(&config), key(&first));
            let copy = gateways::keys_of(&config).join("gateway-1.key");
            assert_eq!(fs::read(copy).unwrap(), gateway_key);
        }
        let why = init(line, parent.path()).unwrap_err().message;
        assert!(why.contains("node-1 exists"), "{why}");
        assert_eq!(key(&load(2).unwrap()), key(&first));
    }

    /// Regression: the feeds stayed on loopback, so a trading API on its own host had no products.
    #[test]
    fn the_feeds_of_several_hosts_accept_exactly_those_hosts() {
        let feed = |options: &str| {
            let parent = tempfile::tempdir().unwrap();
            let next = init(&format!("init {options}"), parent.path()).unwrap();
            let feed = Config::load(&parent.path().join("node-2/venue.toml")).unwrap().feed.unwrap();
            let networks = Vec::from_iter(feed.networks.into_iter().map(String::from));
            (format!("{} {}", feed.listen, networks.join(" ")), next.contains("stays on loopback"))
        };
        let hosts = "--hosts 10.0.0.1/192.0.2.1,10.0.0.2/192.0.2.2 --standbys 10.0.1.1 --gateways 10.0.0.8";
        assert_eq!(feed(hosts), ("10.0.0.2:9100 10.0.0.1/32 10.0.0.2/32 10.0.0.8/32 10.0.1.1/32".to_owned(), false));
        assert_eq!(feed(&format!("{hosts} --set feed.listen=127.0.0.1:7")), ("127.0.0.1:7 ".to_owned(), false));
        assert_eq!(feed("--hosts 127.0.0.1,127.0.0.2"), ("127.0.0.2:9100 ".to_owned(), false));
        assert_eq!(feed("--hosts 10.0.0.1,10.0.0.2 --gateways a"), ("127.0.0.1:9100 ".to_owned(), true));
    }

    #[test]
    fn a_refusal_writes_nothing() {
        let parent = tempfile::tempdir().unwrap();
        for (line, reason) in [
            ("--hosts a,b,c,d,e,f,g,h", "at most 7"),
            ("--hosts a:1,a:1", "used twice"),
            ("--hosts a,b --gateways a:9501", "used twice"),
            ("--hosts a,b --set cluster.speed=1", "speed"),
            ("--hosts a,b,b --set data.directory=/d", "would share"),
        ] {
            let why = init(&format!("init {line}"), parent.path()).unwrap_err();
            assert!(why.message.contains(reason), "{why}");
            assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 0);
        }
    }
}
