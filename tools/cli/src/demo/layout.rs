//! The files and addresses of `demo --stay`: what `lockstep init --preset continuous` writes, made to fit one host.

use super::output::log_line;
use super::{DemoError, market};
use crate::password;
use lockstep_config::GatewayConfig;
use lockstep_journal::storage::Volatility;
use lockstep_runtime::counters::counters_path;
use lockstep_venue_runner::child::WithDeadline;
use lockstep_venue_runner::process::{VenueError, create_run_dir, free_addresses};
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};
use toml_edit::{DocumentMut, value};

/// Less memory and disk than the preset takes, and timeouts for a busy host.
const SETTINGS: [&str; 6] = [
    "capacity.open_orders_max=100000",
    "capacity.price_levels_max=100000",
    "journal.segment_bytes=16MiB",
    "journal.log_buffer_bytes=8MiB",
    "cluster.heartbeat=20ms",
    "cluster.election_timeout=300ms",
];
/// The nodes' ports for clients. The gateway has port 9002.
const CLIENT_PORTS: [u16; 3] = [9001, 9003, 9004];

pub struct Node {
    pub config: PathBuf,
    pub feed: SocketAddr,
    pub console: SocketAddr,
    pub log_buffer: TempLogBuffer,
}

/// The paths of a log buffer, in `/dev/shm` if that exists, and of the metrics file beside it. Both are removed on
/// drop.
#[derive(Debug)]
pub struct TempLogBuffer(PathBuf, pub PathBuf);

impl TempLogBuffer {
    /// `path` is the directory of the node's configuration.
    fn new(path: &Path, name: &str) -> Self {
        let memory = Path::new("/dev/shm");
        let file = format!("lockstep-demo-{}-{name}.log", std::process::id());
        let log_buffer = if memory.is_dir() { memory } else { path }.join(file);
        let metrics = counters_path(&path.join("data"), Some(&log_buffer));
        Self(log_buffer, metrics)
    }
}

impl Drop for TempLogBuffer {
    fn drop(&mut self) {
        // A clean stop has already removed it.
        let _ = fs::remove_file(&self.0);
        let _ = fs::remove_file(&self.1);
    }
}

pub struct Layout {
    pub binary: PathBuf,
    pub path: PathBuf,
    pub nodes: Vec<Node>,
    pub gateway: SocketAddr,
    pub fix: SocketAddr,
    pub json_feed: SocketAddr,
    pub trading: SocketAddr,
    /// The passwords of ALFA01 and BETA01.
    pub passwords: [String; 2],
    pub market_password: String,
}

impl Layout {
    /// Writes a venue of up to three nodes into the new directory `path`.
    pub fn create(binary: &Path, path: &Path, node_count: usize) -> Result<Self, DemoError> {
        create_run_dir(Some(path), "live")?;
        let failed = |error| DemoError::Directory { what: "cannot set up", path: path.to_owned(), error };
        let (market_password, hash) = password::generate().map_err(|why| failed(io::Error::other(why.message)))?;
        let mut this = Self {
            binary: binary.to_owned(),
            path: std::path::absolute(path).map_err(failed)?,
            nodes: Vec::new(),
            gateway: address(9002)?,
            fix: address(9878)?,
            json_feed: address(9180)?,
            trading: address(9181)?,
            passwords: Default::default(),
            market_password,
        };
        let mut hosts = Vec::new();
        for (at, client_port) in (0..).zip(&CLIENT_PORTS[..node_count]) {
            let directory = this.path.join(format!("node-{}", at + 1));
            hosts.push(format!("{}/{}", address(9501 + at)?, address(*client_port)?));
            this.nodes.push(Node {
                config: directory.join("venue.toml"),
                feed: address(9100 + at)?,
                console: address(9190 + at)?,
                log_buffer: TempLogBuffer::new(&directory, &format!("live-{}", at + 1)),
            });
        }
        let is_volatile = Volatility::of(path).map_err(failed)? != Volatility::Durable;
        let printed = this.run(&format!(
            "init --preset continuous --hosts {} --gateways {} --set acknowledge.allow_volatile={is_volatile} --set {}",
            hosts.join(","),
            this.gateway,
            SETTINGS.join(" --set ")
        ))?;
        log_line(&format!("changes to the 24/7 preset: two more firms · {}", SETTINGS.join(" · ")));
        let password = |user| printed.split_whitespace().skip_while(|word| *word != user).nth(1);
        this.passwords = ["ALFA01", "BETA01"].map(|user| password(user).expect("the preset has this user").to_owned());
        this.adapt(&market::participants(&hash)).map_err(failed)?;
        Ok(this)
    }

    /// Adds the market's participants, and sets the addresses that `init` has no option for.
    fn adapt(&self, participants: &str) -> io::Result<()> {
        let edit = |path: &Path, more: &str, change: &dyn Fn(&mut DocumentMut)| {
            let mut document = (fs::read_to_string(path)? + more).parse().map_err(io::Error::other)?;
            change(&mut document);
            fs::write(path, document.to_string())
        };
        for node in &self.nodes {
            edit(&node.config, participants, &|file| {
                file["feed"]["listen"] = value(node.feed.to_string());
                file["data"]["log_buffer"] = value(&*node.log_buffer.0.to_string_lossy());
            })?;
        }
        for (name, address) in [("fix.toml", self.fix), ("trading.toml", self.trading)] {
            edit(&self.path.join("gateway-1").join(name), "", &|file| {
                file["listen"] = value(address.to_string());
                file.remove("metrics_listen");
            })?;
        }
        Ok(())
    }

    /// The addresses of the services in front of the nodes.
    pub fn services(&self) -> impl Iterator<Item = SocketAddr> {
        let consoles = self.nodes.iter().map(|node| node.console);
        consoles.chain([self.gateway, self.fix, self.json_feed, self.trading])
    }

    /// `lockstep` in the venue's directory. No argument may contain a space.
    pub fn command(&self, arguments: &str) -> Command {
        let mut command = Command::new(&self.binary);
        command.args(arguments.split(' ')).current_dir(&self.path).env_remove("LOCKSTEP_CONFIG");
        command
    }

    /// Returns the standard output of a [`Self::command`] that has succeeded.
    pub fn run(&self, arguments: &str) -> Result<String, DemoError> {
        let output = self.command(arguments).output_in_time().map_err(VenueError::from)?;
        if !output.status.success() {
            let output = String::from_utf8_lossy(&output.stderr).into_owned();
            return Err(DemoError::Command { arguments: arguments.to_owned(), output });
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

impl Drop for Layout {
    fn drop(&mut self) {
        // A gateway leaves its metrics file behind for its monitor. The file does not exist if the gateway has never
        // started.
        let _ = fs::remove_file(GatewayConfig::metrics_file_of(&self.path.join("gateway-1/gateway.toml")));
    }
}

/// The usual port on 127.0.0.1, or else a free address.
fn address(usual_port: u16) -> Result<SocketAddr, VenueError> {
    let usual = SocketAddr::from(([127, 0, 0, 1], usual_port));
    Ok(if TcpListener::bind(usual).is_ok() { usual } else { free_addresses(1)?[0] })
}
