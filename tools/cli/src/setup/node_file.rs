//! Edits a configuration file, and keeps its comments and all other settings.

use super::host::{CLIENT_PORT, FEED_PORTS, MONITOR_PORTS, bound};
use super::{io_fatal, refused};
use lockstep_config::{ClusterNode, Config, MonitorConfig};
use lockstep_runtime::fatal::Fatal;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::path::Path;
use std::str::FromStr;
use toml_edit::{Array, DocumentMut, InlineTable, Value};

/// The default of `cluster.key_file`, beside the configuration.
pub const KEY_NAME: &str = "cluster.key";

/// The argument of `--set`.
#[derive(Clone, Debug)]
pub struct Setting {
    section: String,
    key: String,
    value: Value,
}

impl FromStr for Setting {
    type Err = &'static str;

    /// A value that is not TOML is a string, so `8MiB` needs no quotes.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let expected = "expected SECTION.KEY=VALUE, such as data.directory=/var/lib/lockstep";
        let (name, value) = text.split_once('=').ok_or(expected)?;
        let (section, key) = name.split_once('.').ok_or(expected)?;
        Ok(Self {
            section: section.to_owned(),
            key: key.to_owned(),
            value: value.parse().unwrap_or_else(|_| value.into()),
        })
    }
}

impl Setting {
    pub fn is(&self, section: &str, key: &str) -> bool {
        self.section == section && self.key == key
    }
}

#[derive(Clone, Debug)]
pub struct NodeFile(DocumentMut);

impl NodeFile {
    pub fn parse(text: &str) -> Result<Self, String> {
        let document = text.parse::<DocumentMut>();
        document.map(Self).map_err(|error| error.to_string())
    }

    pub fn read(path: &Path) -> Result<Self, Fatal> {
        let text = std::fs::read_to_string(path).map_err(io_fatal("read", path))?;
        Self::parse(&text).map_err(|why| refused(format_args!("{}: {why}", path.display())))
    }

    /// Validates the file. Its paths stay relative.
    pub fn config(&self) -> Result<Config, Fatal> {
        Config::parse(&self.to_string())
            .map_err(|why| refused(format_args!("the configuration would be invalid: {why}")))
    }

    /// The port of `network.listen`, or the default.
    pub fn client_port(&self) -> u16 {
        let port = self.address("network", "listen").map(|address| address.port());
        port.filter(|port| *port != 0).unwrap_or(CLIENT_PORT)
    }

    fn address(&self, section: &str, key: &str) -> Option<SocketAddr> {
        self.text(section, key)?.parse().ok()
    }

    pub fn text(&self, section: &str, key: &str) -> Option<&str> {
        self.0.get(section)?.get(key)?.as_str()
    }

    pub fn set(&mut self, section: &str, key: &str, value: impl Into<Value>) {
        let section = self.0.entry(section).or_insert_with(toml_edit::table);
        // Anything but a table is invalid here, and `config` reports a key that is not known.
        if !section.is_table_like() {
            *section = toml_edit::table();
        }
        section[key] = toml_edit::value(value);
    }

    /// Makes a new venue start with every correction, unless the file has chosen its features.
    pub fn seed_corrections(&mut self) {
        if !self.0.contains_key("seed") {
            let names = lockstep_core::Feature::corrections().map(|feature| feature.name);
            self.set("seed", "features", Array::from_iter(names));
        }
    }

    pub fn apply(&mut self, settings: &[Setting]) {
        for setting in settings {
            self.set(&setting.section, &setting.key, setting.value.clone());
        }
    }

    /// Makes this the file of node `this`, and removes what described another node's place in a cluster.
    pub fn set_cluster(&mut self, this: u64, nodes: &[ClusterNode]) {
        for key in ["standbys", "join", "previous_node"] {
            self.remove("cluster", key);
        }
        self.set("cluster", "node", integer(this));
        if self.0["cluster"].get("key_file").is_none() {
            self.set("cluster", "key_file", KEY_NAME);
        }
        let mut entries = Array::new();
        for node in nodes {
            let entry = InlineTable::from_iter([
                ("node", integer(node.node)),
                ("address", node.address.to_string().into()),
                ("clients", node.clients.to_string().into()),
            ]);
            entries.push_formatted(Value::from(entry).decorated("\n  ", ""));
        }
        entries.set_trailing_comma(true);
        entries.set_trailing("\n");
        self.set("cluster", "nodes", entries);
    }

    /// Sets the bound addresses from the advertised ones. `nodes` are the cluster's.
    pub fn listen_at(&mut self, this: &ClusterNode, nodes: &[ClusterNode]) {
        self.place_feed(this, nodes);
        self.place_monitor(this, nodes);
        self.set("network", "listen", bound(&this.clients).to_string());
        self.remove("cluster", "listen");
        if this.address.socket_addr().is_none() && bound(&this.address).ip().is_loopback() {
            self.set("cluster", "listen", bound(&this.address).to_string());
        }
    }

    /// For a copy of another node's file: moves the listeners on that node's address `old` to this node's, and lets the
    /// new host's monitor connect to its feed.
    pub fn move_listeners(&mut self, old: IpAddr, new: IpAddr) {
        for (section, key) in [("feed", "listen"), ("feed", "drop_copy_listen"), ("monitor", "listen")] {
            if let Some(address) = self.address(section, key).filter(|it| it.ip() == old && !old.is_loopback()) {
                self.set(section, key, SocketAddr::new(new, address.port()).to_string());
            }
        }
        let networks =
            self.0.get_mut("feed").and_then(|feed| feed.as_table_like_mut()?.get_mut("networks")?.as_array_mut());
        if let Some(networks) = networks.filter(|it| !it.is_empty() && old != new) {
            networks.push(new.to_string());
        }
    }

    /// Keeps the feeds of nodes on one host apart. The ports depend on the node's id, because the peers' are not known
    /// here.
    fn place_feed(&mut self, this: &ClusterNode, nodes: &[ClusterNode]) {
        let is_neighbour = |it: &ClusterNode| it.node != this.node && it.clients.host() == this.clients.host();
        let clients = bound(&this.clients).ip();
        for key in ["listen", "drop_copy_listen"] {
            let Some(mut address) = self.address("feed", key) else {
                continue;
            };
            if address.ip().is_loopback() && clients.is_loopback() {
                address.set_ip(clients);
            }
            if address.port() != 0 && nodes.iter().any(is_neighbour) {
                let has_default = key == "listen";
                address.set_port(port_of(this, address.port(), &FEED_PORTS, has_default));
            }
            self.set("feed", key, address.to_string());
        }
    }

    /// Keeps the monitors of nodes on one host apart, like their feeds. All loopback addresses count as one host.
    fn place_monitor(&mut self, this: &ClusterNode, nodes: &[ClusterNode]) {
        let is_local = |it: &ClusterNode| bound(&it.clients).ip().is_loopback();
        let is_neighbour = |it: &ClusterNode| {
            let is_same_host = it.clients.host() == this.clients.host();
            it.node != this.node && (is_same_host || (is_local(it) && is_local(this)))
        };
        let address = self.address("monitor", "listen");
        let mut address = address.unwrap_or(MonitorConfig::default().listen);
        if address.port() != 0 && nodes.iter().any(is_neighbour) {
            address.set_port(port_of(this, address.port(), &MONITOR_PORTS, true));
            self.set("monitor", "listen", address.to_string());
        }
    }

    pub fn remove(&mut self, section: &str, key: &str) {
        if self.0.contains_key(section)
            && let Some(section) = self.0[section].as_table_like_mut()
        {
            section.remove(key);
        }
    }
}

impl fmt::Display for NodeFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A node id in TOML. One that does not fit becomes negative, which the validation rejects.
pub fn integer(node: u64) -> Value {
    node.cast_signed().into()
}

/// The port of `node` on a shared host: `port`, plus an offset that depends on its id and is less than the number of
/// `ports`. `has_default`: the setting's default is the first of `ports`.
fn port_of(node: &ClusterNode, port: u16, ports: &Range<u16>, has_default: bool) -> u16 {
    // The file may be a copy of a neighbour's.
    let first = if has_default && ports.contains(&port) { ports.start } else { port };
    let offset = node.node.saturating_sub(1) % ports.len() as u64;
    first.saturating_add(offset as u16)
}
