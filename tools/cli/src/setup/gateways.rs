//! Writes the files of gateways: a configuration, a new key and a FIX translator's configuration for each, and the
//! nodes' copies of those keys.

use super::host::{Endpoint, GATEWAY_MONITOR_PORT, bound, local};
use super::site::TOKEN_NAME;
use super::written::{Content, Written};
use super::{exists, fix, io_fatal, random_key, refused, system, trading};
use lockstep_config::{Config, GATEWAY_CLIENTS_MAX, GATEWAY_PORT, GatewayConfig, HostPort};
use lockstep_runtime::fatal::Fatal;
use lockstep_runtime::notation::Table;
use std::fs::{self, DirBuilder};
use std::net::SocketAddr;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

const CONFIG_NAME: &str = "gateway.toml";
/// The default of `gateway.key_file`.
const KEY_NAME: &str = "gateway.key";
/// The default of `logins.gateway_keys`.
pub const KEYS_DIRECTORY: &str = "gateway-keys";

/// The files of one gateway, validated but not written yet.
pub struct Planned {
    /// `gateway-N`: the name of its directory, and of the nodes' copies of its key.
    pub name: String,
    pub listen: HostPort,
    text: String,
    fix_text: String,
    key: Zeroizing<[[u8; 16]; 2]>,
}

/// Plans a gateway on each of `hosts`, for the venue of the node that has `config`. It avoids the addresses `taken`,
/// and each name that `is_used`. If the site `has_monitoring`, other hosts can reach each gateway's monitor.
pub fn plan(
    hosts: &[Endpoint],
    config: &Config,
    is_service: bool,
    has_monitoring: bool,
    mut taken: Vec<HostPort>,
    is_used: impl Fn(&str) -> bool,
) -> Result<Vec<Planned>, Fatal> {
    let names = (1_u16..).map(|number| (number, format!("gateway-{number}")));
    let names = names.filter(|(_, name)| !is_used(name));
    let plan_one = |(host, (number, name)): (&Endpoint, (u16, String))| {
        let listen = host.first_free(GATEWAY_PORT, &taken).map_err(refused)?;
        taken.push(listen.clone());
        let index = (number - 1) % 80;
        let text = text(config, &listen, GATEWAY_MONITOR_PORT + index, has_monitoring);
        GatewayConfig::parse(&text).map_err(|why| refused(format_args!("{CONFIG_NAME} would be invalid: {why}")))?;
        let fix_text = fix::text(&listen, config.cluster.partition, index, is_service, &mut taken)?;
        Ok(Planned { name, listen, text, fix_text, key: random_key()? })
    };
    hosts.iter().zip(names).map(plan_one).collect()
}

fn text(config: &Config, listen: &HostPort, monitor_port: u16, has_monitoring: bool) -> String {
    let partition = config.cluster.partition;
    let connections_max = config.network.connections_max.min(GATEWAY_CLIENTS_MAX);
    let nodes = Vec::from_iter(nodes_of(config).iter().map(|node| format!("\"{node}\""))).join(", ");
    let listen = bound(listen);
    let proxies = fix::proxy_source(listen).map_or(String::new(), |source| {
        format!(
            "# The address from which this host's FIX translator and trading API connect.\nproxies = [\"{source}\"]\n"
        )
    });
    let partition = if partition == 0 { String::new() } else { format!("partition = {partition}\n") };
    let monitor = if has_monitoring {
        format!("listen = \"{}\"\ntoken_file = \"{TOKEN_NAME}\"", SocketAddr::new(listen.ip(), monitor_port))
    } else {
        format!("listen = \"127.0.0.1:{monitor_port}\"")
    };
    format!(
        "# A gateway, written by `lockstep init`. Start it with `lockstep gateway` in this directory (docs/how-to/gateway.md).
# docs/reference/configuration.md lists all settings.

[gateway]
# The client addresses of all nodes.
nodes = [{nodes}]
{partition}# Each node has a copy of this key in its directory {KEYS_DIRECTORY}.
key_file = \"{KEY_NAME}\"

[network]
# The listen address for clients. The protocol is not encrypted, so use a firewall or a tunnel (docs/how-to/security.md).
listen = \"{listen}\"
# The most clients. The nodes' key of this name must cover the clients of all gateways.
connections_max = {connections_max}
{proxies}
[monitor]
{monitor}
"
    )
}

impl Planned {
    /// Writes the gateway's own files into a directory, which is created if necessary.
    pub fn write(&self, directory: &Path, written: &mut Written) -> Result<(), Fatal> {
        self.write_split(directory, &directory.join(fix::CONFIG_NAME), written)
    }

    /// As [`Self::write`], with the translator's configuration elsewhere. An existing one is kept.
    fn write_split(&self, directory: &Path, fix_file: &Path, written: &mut Written) -> Result<(), Fatal> {
        fs::create_dir_all(directory).map_err(io_fatal("create", directory))?;
        if !exists(fix_file) {
            written.write(fix_file, Content::Plain, self.fix_text.as_bytes())?;
        }
        written.write(&directory.join(KEY_NAME), Content::Key, self.key.as_flattened())?;
        written.write(&directory.join(CONFIG_NAME), Content::Plain, self.text.as_bytes())
    }

    /// Writes a node's copy of the key into its `logins.gateway_keys`, and returns its path.
    pub fn authorize(&self, keys: &Path, written: &mut Written) -> Result<PathBuf, Fatal> {
        let created = DirBuilder::new().recursive(true).mode(0o700).create(keys);
        created.map_err(io_fatal("create", keys))?;
        let path = key_path(keys, &self.name);
        written.write(&path, Content::Key, self.key.as_flattened())?;
        Ok(path)
    }
}

fn key_path(keys: &Path, name: &str) -> PathBuf {
    keys.join(format!("{name}.key"))
}

/// The client addresses of the nodes that a node's configuration knows.
fn nodes_of(config: &Config) -> Vec<HostPort> {
    if config.cluster.is_enabled() {
        return Vec::from_iter(config.cluster.nodes.iter().map(|it| it.clients.clone()));
    }
    vec![local(config.network.listen).into()]
}

fn plan_for(config: &Config, hosts: &[Endpoint], parent: &Path, has_token: bool) -> Result<Vec<Planned>, Fatal> {
    let keys = keys_of(config);
    let is_used = |name: &str| exists(&key_path(&keys, name)) || exists(&parent.join(name));
    plan(hosts, config, system::is_service(config), has_token, nodes_of(config), is_used)
}

pub fn keys_of(config: &Config) -> PathBuf {
    config.logins.gateway_keys.clone()
}

/// Writes the gateway of a new single node, whose configuration is `node_file`: beside that file, or for the packaged
/// service. Returns the path of its configuration; `None` if a gateway's file is already there, which is kept.
pub fn write_first(node_file: &Path, has_trading_api: bool, written: &mut Written) -> Result<Option<PathBuf>, Fatal> {
    let config = Config::load(node_file)?;
    let is_service = node_file == Path::new(system::CONFIG);
    let directory = if is_service { Path::new(system::GATEWAY_CONFIG).parent() } else { node_file.parent() };
    let directory = directory.unwrap_or(Path::new("."));
    let files = [CONFIG_NAME, KEY_NAME].map(|name| directory.join(name));
    if files.iter().any(|file| exists(file)) {
        return Ok(None);
    }
    let fix_file = if is_service { system::FIX_CONFIG.into() } else { directory.join(fix::CONFIG_NAME) };
    let host = Endpoint::of(&nodes_of(&config)[0]);
    for gateway in plan_for(&config, &[host], directory, false)? {
        gateway.authorize(&keys_of(&config), written)?;
        gateway.write_split(directory, &fix_file, written)?;
        if has_trading_api {
            let feed_directory = if is_service { Path::new(system::FEED_DIRECTORY) } else { directory };
            let trading_files = trading::write(feed_directory, bound(&gateway.listen), false, written)?;
            if is_service {
                for file in &trading_files {
                    system::share(file)?;
                }
            }
        }
    }
    if is_service {
        files.iter().chain([&fix_file]).try_for_each(|file| system::share(file))?;
    }
    Ok(files.into_iter().next())
}

/// Adds gateways to the venue of an existing node, as directories in `parent`. Returns the files and the next steps.
pub fn add(config: &Config, hosts: &[Endpoint], parent: &Path) -> Result<String, Fatal> {
    let mut table = Table::new(["directory", "clients connect to", "this node's copy of the key"]);
    let mut written = Written::default();
    let read = |path: &Path| fs::read(path).map(Zeroizing::new).map_err(io_fatal("read", path));
    let token = config.monitor.token_file.as_deref().map(read).transpose()?;
    for gateway in plan_for(config, hosts, parent, token.is_some())? {
        let directory = parent.join(&gateway.name);
        gateway.write(&directory, &mut written)?;
        if let Some(token) = &token {
            written.write(&directory.join(TOKEN_NAME), Content::Key, token)?;
        }
        let copy = gateway.authorize(&keys_of(config), &mut written)?;
        let listen = gateway.listen.to_string();
        let copy = copy.display().to_string();
        table.row([gateway.name, listen, copy]);
    }
    let mut next = format!("{written}\n{table}\nnext: ");
    if config.cluster.is_enabled() {
        next +=
            "copy these keys into the same directory of every other node, standbys too; no restart is needed.\nThen ";
    }
    let nodes = Vec::from_iter(nodes_of(config).iter().map(ToString::to_string)).join(", ");
    let is_service = system::is_service(config);
    let install_token = if is_service && token.is_some() { system::INSTALL_GATEWAY_TOKEN } else { "" };
    Ok(format!(
        "{next}move each directory to its host, which must reach {nodes}, and run in it:\n{install_token}{}",
        start_commands(is_service)
    ))
}

/// The commands that start a gateway in its directory.
pub fn start_commands(is_service: bool) -> &'static str {
    if is_service { system::INSTALL_GATEWAY } else { "  lockstep gateway\n" }
}

/// A warning if a node has no gateway's key. Gateways could not follow it if it became the leader.
pub fn missing_keys(config: &Config) -> Option<String> {
    let keys = keys_of(config);
    let mut files = fs::read_dir(&keys).into_iter().flatten().flatten();
    let has_key = files.any(|file| file.path().extension().is_some_and(|it| it == "key"));
    (!has_key).then(|| {
        format!(
            "warning: {} has no key, so this node refuses all gateways. If the venue has any, copy that directory from another \
             node; no restart is needed\n",
            keys.display()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gateway_gets_the_nodes_connections_and_its_translator_the_partition() {
        let hosts = ["10.0.0.8".parse().unwrap()];
        let text = "[data]\ndirectory = 'd'\n[network]\nlisten = '10.0.0.1:9001'\nconnections_max = 9000\n[cluster]\npartition = 3";
        let planned = plan(&hosts, &Config::parse(text).unwrap(), false, false, Vec::new(), |_| false).unwrap();
        assert_eq!(GatewayConfig::parse(&planned[0].text).unwrap().network.connections_max, GATEWAY_CLIENTS_MAX);
        assert_eq!(lockstep_fix::Config::parse(&planned[0].fix_text).unwrap().partition, 3);
    }

    /// Regression: Prometheus could not reach the monitor of an added gateway until its file was edited.
    #[test]
    fn an_added_gateway_is_monitored_like_the_nodes() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        let monitor = "monitor = { listen = '10.0.0.1:9190', token_file = 'secret' }";
        fs::write(at("venue.toml"), format!("data.directory = 'd'\nnetwork.listen = '10.0.0.1:9001'\n{monitor}"))
            .unwrap();
        fs::write(at("secret"), "the token").unwrap();
        add(&Config::load(&at("venue.toml")).unwrap(), &["10.0.0.8".parse().unwrap()], directory.path()).unwrap();
        let monitor = GatewayConfig::load(&at("gateway-1/gateway.toml")).unwrap().monitor;
        assert_eq!(monitor.listen.to_string(), "10.0.0.8:9290");
        assert_eq!(fs::read(monitor.token_file.unwrap()).unwrap(), b"the token");
    }

    #[test]
    fn each_further_gateway_gets_its_own_name_and_key_and_replaces_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        let read = |name: &str| fs::read(at(name)).unwrap();
        let text = "[data]\ndirectory = \"d\"\n[network]\nlisten = \"0.0.0.0:9001\"";
        fs::write(at("venue.toml"), text).unwrap();
        let config = Config::load(&at("venue.toml")).unwrap();
        assert!(missing_keys(&config).is_some());

        let first = write_first(&at("venue.toml"), true, &mut Written::default()).unwrap().unwrap();
        let trading = lockstep_web::trading::Config::load(&at("trading.toml")).unwrap();
        assert_eq!(trading.gateways, ["127.0.0.1:9002"]);
        lockstep_web::trading::MasterKey::load(&trading.key_file).unwrap();
        let first = GatewayConfig::load(&first).unwrap();
        assert_eq!(first.gateway.nodes[0].to_string(), "127.0.0.1:9001");
        assert_eq!(first.network.listen.to_string(), "127.0.0.1:9002");
        assert_eq!(missing_keys(&config), None);
        assert_eq!(write_first(&at("venue.toml"), true, &mut Written::default()).unwrap(), None);

        let hosts = ["10.0.0.8", "10.0.0.8"].map(|host| host.parse().unwrap());
        add(&config, &hosts, directory.path()).unwrap();
        let third = GatewayConfig::load(&at("gateway-3/gateway.toml")).unwrap();
        assert_eq!(third.network.listen.to_string(), "10.0.0.8:9003");
        assert_ne!(third.monitor.listen, first.monitor.listen);
        let [first_fix, third_fix] =
            ["fix.toml", "gateway-3/fix.toml"].map(|it| lockstep_fix::Config::load(&at(it)).unwrap());
        assert_eq!([first_fix.listen.to_string(), third_fix.listen.to_string()], ["127.0.0.1:9878", "10.0.0.8:9879"]);
        assert_eq!(third_fix.gateways, ["10.0.0.8:9003"]);
        assert_eq!(third.network.proxies, [third_fix.proxy_source.unwrap().to_string().parse().unwrap()]);
        let own = ["", "gateway-2/", "gateway-3/"].map(|it| read(&format!("{it}gateway.key")));
        let copies = [1, 2, 3].map(|it| read(&format!("gateway-keys/gateway-{it}.key")));
        assert_eq!(own, copies);
        assert!(own[0] != own[1] && own[1] != own[2] && own[0].len() == 32);
    }
}
