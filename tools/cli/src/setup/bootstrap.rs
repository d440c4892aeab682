//! `lockstep init --hosts`: writes one directory for each node of a new cluster.

use super::gateways::{self, KEYS_DIRECTORY};
use super::host::{Endpoint, Host, bound};
use super::node_file::{KEY_NAME, NodeFile, Setting, integer};
use super::written::{Content, Written};
use super::{exists, first_start, io_fatal, random_key, refused, system, trading};
use clap::Args;
use lockstep_config::{ClusterNode, Config};
use lockstep_runtime::fatal::Fatal;
use lockstep_runtime::notation::Table;
use std::fs;
use std::path::{Component, Path, PathBuf};
use toml_edit::Array;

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
    let nodes = plan(arguments, template, parent)?;
    let is_service = nodes.iter().all(|node| system::is_service(&node.config));
    let gateways = plan_gateways(arguments, &nodes[0].config, is_service, parent)?;
    let key = random_key()?;
    let mut table = Table::new(["directory", "role", "peers connect to", "clients connect to"]);
    for Planned { directory, file, config } in &nodes {
        fs::create_dir(directory).map_err(io_fatal("create", directory))?;
        written.write(&directory.join("venue.toml"), Content::PasswordHashes, file.to_string().as_bytes())?;
        written.write(&directory.join(KEY_NAME), Content::Key, key.as_flattened())?;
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
        table.row([&*gateway.name, "gateway", "", &gateway.listen.to_string()]);
    }
    let commands: &[&str] = if is_service {
        &[system::INSTALL, system::NEXT]
    } else if nodes.iter().all(|node| has_own_data(&node.config)) {
        &["  lockstep serve\n"]
    } else {
        &["  lockstep format    # once, because `data.directory` is elsewhere\n  lockstep serve\n"]
    };
    let mut next = format!(
        "{table}\nnext: move each directory to its host, keep no copy, and run in a node's:\n{}and in a gateway's:\n{}",
        commands.concat(),
        gateways::start_commands(is_service)
    );
    if has_trading_api {
        let first = &gateways[0];
        trading::write(&parent.join(&first.name), bound(&first.listen), written)?;
        let upstream = "--upstream with the `feed.listen` of the nodes";
        next += &format!("and in {}, for ccxt (docs/how-to/trading-api.md):\n", first.name);
        next += &if is_service {
            format!(
                "{}  sudo systemctl edit lockstep-feed    # set OPTIONS to {upstream}\n{}",
                system::INSTALL_TRADING,
                system::START_FEED
            )
        } else {
            format!(
                "  lockstep feed --state-file feed.state --trading-api {}    # add {upstream}\n",
                trading::CONFIG_NAME
            )
        };
    }
    Ok(next)
}

fn plan_gateways(
    arguments: &ClusterArguments,
    config: &Config,
    is_service: bool,
    parent: &Path,
) -> Result<Vec<gateways::Planned>, Fatal> {
    let nodes = &config.cluster.nodes;
    let hosts = match &arguments.gateways[..] {
        [] => &[Endpoint::of(&nodes[0].clients)],
        hosts => hosts,
    };
    let clients = nodes.iter().map(|it| it.clients.clone());
    let peers = nodes.iter().map(|it| it.address.clone());
    let taken = peers.chain(clients).collect();
    let is_used = |name: &str| exists(&parent.join(name));
    gateways::plan(hosts, config, is_service, taken, is_used)
}

fn plan(arguments: &ClusterArguments, template: &NodeFile, parent: &Path) -> Result<Vec<Planned>, Fatal> {
    let mut nodes: Vec<ClusterNode> = Vec::new();
    for (id, host) in (1..).zip(arguments.hosts.iter().chain(&arguments.standbys)) {
        let node = host.node(id, template.client_port(), &nodes);
        nodes.push(node.map_err(refused)?);
    }
    let standbys = nodes[arguments.hosts.len()..].iter();
    let standbys: Array = standbys.map(|it| integer(it.node)).collect();
    let plan_node = |this: &ClusterNode| {
        let directory = parent.join(format!("node-{}", this.node));
        if exists(&directory) {
            let path = directory.display();
            return Err(refused(format_args!("{path} exists: run the command in an empty directory")));
        }
        let mut file = template.clone();
        file.set_cluster(this.node, &nodes);
        file.set("cluster", "key_file", KEY_NAME);
        file.remove("logins", "gateway_keys");
        if !standbys.is_empty() {
            file.set("cluster", "standbys", standbys.clone());
        }
        file.listen_at(this, &nodes);
        file.apply(&arguments.set);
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
