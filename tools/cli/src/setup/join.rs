//! `lockstep join`: makes this machine a new node of a running cluster, and runs it.
//!
//! `cluster add`, `cluster replace` and `cluster rejoin` print the command. The configuration is replaced in the last
//! step, so the command can be repeated after a crash at any step.

use super::host::{CLIENT_PORT, Host};
use super::node_file::{NodeFile, Setting, integer};
use super::{first_start, gateways, io_fatal, refused, rename, set_aside, sync, system, write_private};
use crate::config_file::{ConfigFile, DEFAULT_PATHS};
use crate::output::{announce_target, print};
use clap::Args;
use lockstep_admin_api::protocol::JoinView;
use lockstep_config::{ClusterIds, ClusterNode, Config, journal_directory};
use lockstep_runtime::fatal::Fatal;
use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};

/// With the node itself, `cluster.nodes` is then full. The node learns the other addresses from its peers.
const PEERS_MAX: usize = 6;

/// The file of a machine that has none.
const DEFAULT_FILE: &str = "\
# Written by `lockstep join`. It has only this node's settings: the venue is defined in the cluster's log.

[data]
directory = \"data\"

[feed]
listen = \"127.0.0.1:9100\"

[snapshot]
every = \"1h\"
";

#[derive(Args)]
pub struct JoinArguments {
    #[command(flatten)]
    config: ConfigFile,
    /// Id of the new node
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    node: u64,
    /// Identity of the cluster
    #[arg(long, value_name = "ID")]
    cluster_id: ClusterIds,
    /// Nodes of the cluster, with hosts as in `init --hosts`
    #[arg(long, value_name = "NODE=HOST", value_delimiter = ',', required = true, value_parser = parse_peer)]
    peers: Vec<ClusterNode>,
    /// The id of the node that this one replaces. If that node ran in this directory, its journal is renamed and kept
    #[arg(long, value_name = "NODE")]
    previous_node: Option<u64>,
    /// The number that the cluster's history got at its last forced promotion; `cluster rejoin` prints it
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    timeline: u64,
    /// This node's addresses, as in `init --hosts` [default: those in the configuration, or this machine's address on
    /// the route to the first peer]
    #[arg(long, value_name = "HOST")]
    host: Option<Host>,
    /// Set a key in this node's configuration, such as data.directory=/var/lib/lockstep
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<Setting>,
    /// Only write the files, so that a supervisor can run `lockstep serve`
    #[arg(long)]
    no_start: bool,
    /// Configure the packaged systemd service in /etc/lockstep/venue.toml; implies --no-start
    #[arg(long)]
    system: bool,
}

fn parse_peer(text: &str) -> Result<ClusterNode, String> {
    let expected = || "expected NODE=HOST, such as 1=10.0.0.1".to_owned();
    let (node, host) = text.split_once('=').ok_or_else(expected)?;
    let node = node.parse().map_err(|_| expected())?;
    host.parse::<Host>()?.node(node, CLIENT_PORT, &[])
}

/// The command line that makes a machine node `node`.
pub fn command_line(node: u64, previous: Option<u64>, view: &JoinView) -> String {
    let peers = view.peers.iter().take(PEERS_MAX);
    let peers = peers.map(|it| format!("{}={}", it.node, Host::abbreviate(&it.address, &it.clients)));
    let mut peers = peers.collect::<Vec<_>>().join(",");
    // Brackets are a pattern to a shell.
    if peers.contains('[') {
        peers = format!("'{peers}'");
    }
    let mut line = format!("lockstep join {node} --peers {peers}");
    // Writing to a string cannot fail.
    if let Some(previous) = previous {
        let _ = write!(line, " --previous-node {previous}");
    }
    if view.timeline != 0 {
        let _ = write!(line, " --timeline {}", view.timeline);
    }
    for setting in &view.settings {
        let _ = write!(line, " --set {setting}");
    }
    format!("{line} --cluster-id {}", view.cluster)
}

/// Writes the node's files. Returns the path of its configuration if this process is to run the node.
pub fn configure(arguments: &JoinArguments) -> Result<Option<PathBuf>, Fatal> {
    let path = if arguments.system {
        arguments.config.named().unwrap_or(system::CONFIG.into())
    } else {
        arguments.config.find().unwrap_or(DEFAULT_PATHS[0].into())
    };
    announce_target(&path);
    print(&prepare(arguments, &path, &mut || Ok(()))?)?;
    if arguments.no_start || system::is_service(&Config::load(&path)?) {
        return Ok(None);
    }
    Ok(Some(path))
}

/// Writes the node's files, and returns a summary. `before_step` runs before each change; an error from it simulates a
/// crash.
fn prepare(
    arguments: &JoinArguments,
    path: &Path,
    before_step: &mut dyn FnMut() -> Result<(), Fatal>,
) -> Result<String, Fatal> {
    let node = arguments.node;
    let shown = path.display();
    let old = path.exists().then(|| Config::load(path)).transpose()?;
    let old_node = old.as_ref().map(|old| old.cluster.node);
    if old_node == Some(node) {
        // No new permission is written: if the journal is missing, this node has lost it.
        return Ok(format!("{shown} is already the configuration of node {node}, and was not changed\n"));
    }
    let mut file = new_file(arguments, path, old.as_ref())?;
    let relative = file.config()?;
    let config = relative.clone().located(path);
    if let Some(key) = config.cluster.key_file.as_ref().filter(|it| !it.exists()) {
        return Err(refused(format_args!(
            "{} does not exist: it must be a copy of the cluster's key, from any node",
            key.display()
        )));
    }
    lockstep_cluster::startup::read_key(&config)?;
    lockstep_node::refuse_second_start(&config)?;
    let leftovers = set_aside::leftovers(&config);
    let previous = arguments.previous_node.filter(|it| Some(*it) == old_node);
    if let Some(leftover) = leftovers.last() {
        check_replaced(arguments, &config, leftover, old_node)?;
    }
    let mut summary = String::new();
    if let Some(previous) = previous {
        if let Some(archive) = &relative.archive.directory {
            // The old archive ends with the old log, which the new one may not continue.
            let next = set_aside::next_archive(archive, previous, node);
            file.set("archive", "directory", &*next.to_string_lossy());
            let _ = writeln!(summary, "the archive of node {node} is {}", next.display());
        }
        before_step()?;
        let copy = set_aside::aside(path, previous);
        fs::copy(path, &copy).and_then(|_| sync(&copy)).map_err(io_fatal("write", &copy))?;
        for leftover in &leftovers {
            before_step()?;
            let kept = set_aside::aside(leftover, previous);
            rename(leftover, &kept)?;
            let _ = writeln!(summary, "kept from node {previous}: {}", kept.display());
        }
    }
    before_step()?;
    first_start::permit(&config.data.directory, node)?;
    let preparing = path.with_extension("preparing");
    write_private(&preparing, file.to_string().as_bytes())?;
    let start = if system::is_service(&config) {
        system::share(&preparing)?;
        "systemctl start lockstep"
    } else {
        "lockstep serve"
    };
    before_step()?;
    rename(&preparing, path)?;
    if let Some(this) = config.cluster.this_node() {
        let _ = writeln!(
            summary,
            "wrote {shown}: node {node}, peers connect to {}, clients to {}. From now on, start it with `{start}`",
            this.address, this.clients
        );
    }
    summary.extend(gateways::missing_keys(&config));
    Ok(summary)
}

/// The existing file or the default one, with the identity and the addresses of the new node.
fn new_file(arguments: &JoinArguments, path: &Path, old: Option<&Config>) -> Result<NodeFile, Fatal> {
    let node = arguments.node;
    let peers = &arguments.peers;
    let mut file = match old {
        Some(_) => NodeFile::read(path)?,
        None => NodeFile::parse(DEFAULT_FILE).map_err(refused)?,
    };
    // The service's own file may name another data directory, whose journal must not be overlooked.
    if arguments.system && !old.is_some_and(system::is_service) {
        system::configure(&mut file);
    }
    // A file that has a peer's address was copied from that peer.
    let is_own = |own: &&ClusterNode| peers.iter().all(|peer| peer.address != own.address);
    let own = old.and_then(|old| old.cluster.this_node()).filter(is_own);
    let this = match (own, &arguments.host) {
        (Some(own), None) => ClusterNode { node, ..own.clone() },
        (_, host) => {
            let host = host.clone().map_or_else(|| detect_host(peers), Ok)?;
            let this = host.node(node, file.client_port(), peers).map_err(refused)?;
            let copied = old.and_then(|old| old.cluster.this_node()?.address.socket_addr());
            if let Some((copied, own)) = copied.zip(this.address.socket_addr()) {
                file.move_listeners(copied.ip(), own.ip());
            }
            file.listen_at(&this, peers);
            this
        }
    };
    file.set_cluster(node, &[peers.as_slice(), &[this]].concat());
    file.set("cluster", "join", arguments.cluster_id.to_string());
    if let Some(previous) = arguments.previous_node {
        file.set("cluster", "previous_node", integer(previous));
    }
    file.apply(&arguments.set);
    Ok(file)
}

fn detect_host(peers: &[ClusterNode]) -> Result<Host, Fatal> {
    let mut routes = peers.iter().map(|peer| Host::towards(&peer.address));
    routes.find_map(Result::ok).ok_or_else(|| {
        refused(
            "this machine has no route to any of --peers, or cannot resolve their names: name its address with --host",
        )
    })
}

/// Refuses unless the data that is in the way belongs to a node that the cluster has given up.
fn check_replaced(
    arguments: &JoinArguments,
    config: &Config,
    leftover: &Path,
    old_node: Option<u64>,
) -> Result<(), Fatal> {
    let is_peer = |node: u64| arguments.peers.iter().any(|peer| peer.node == node);
    let leftover = leftover.display();
    match old_node.filter(|node| *node != 0) {
        None => Err(refused(format_args!("{leftover} exists: move it away, or use another data directory"))),
        Some(old) if is_peer(old) => Err(refused(format_args!(
            "{leftover} belongs to node {old}, which is a member: run the command on the new machine, or in another directory"
        ))),
        Some(old) if arguments.previous_node != Some(old) => Err(refused(format_args!(
            "{leftover} belongs to node {old}: run the command that was printed for that node. If it was removed or is \
             fenced, `--previous-node {old}` sets its journal aside"
        ))),
        Some(_) => match set_aside::objection(config, arguments.cluster_id, arguments.timeline) {
            Some(why) => {
                let journal = journal_directory(config);
                Err(refused(format_args!("{}: {why}", journal.display())))
            }
            None => Ok(()),
        },
    }
}

#[cfg(test)]
mod tests;
