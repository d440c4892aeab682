//! Runs a gateway as a child process, with its own directory and key, for tests.

use crate::cluster::{Cluster, write_key};
use crate::venue::VenueDir;
use lockstep_config::GatewayConfig;
use lockstep_runtime::counters::{CounterId, read_counter};
use lockstep_venue_runner::process::{START_MAX, VenueError, VenueProcess, free_addresses};
use std::fmt::Display;
use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// A gateway's directory, with a configuration and a key. Dropping this value removes only the metrics file.
#[derive(Debug)]
pub struct GatewayDir {
    pub path: PathBuf,
    /// Where clients connect. It is the same after a restart.
    pub address: SocketAddr,
}

impl GatewayDir {
    /// Creates the directory `path` for a gateway to the client addresses `nodes`. `more` has further lines for
    /// `[gateway]`, then other tables. No node accepts its key yet.
    pub fn create(path: &Path, nodes: &[impl Display], more: &str) -> Result<Self, VenueError> {
        let this = Self { path: path.to_owned(), address: free_addresses(1)?[0] };
        let mut key = [0; 32];
        getrandom::fill(&mut key).map_err(io::Error::from)?;
        fs::create_dir(path)?;
        write_key(&this.key(), &key)?;
        let nodes = Vec::from_iter(nodes.iter().map(ToString::to_string));
        let text = format!("[network]\nlisten = \"{}\"\n\n[gateway]\nnodes = {nodes:?}\n{more}\n", this.address);
        fs::write(this.config(), text)?;
        Ok(this)
    }

    /// As [`Self::create`], for the present nodes of a cluster, which all accept its key.
    pub fn for_cluster(path: &Path, cluster: &Cluster, more: &str) -> Result<Self, VenueError> {
        let nodes = Vec::from_iter(cluster.nodes.iter().map(|node| node.clients));
        let this = Self::create(path, &nodes, more)?;
        for node in &cluster.nodes {
            this.authorize(&node.directory)?;
        }
        Ok(this)
    }

    /// As [`Self::create`], for a single node, which accepts its key. The node's `listen` needs a fixed port.
    pub fn for_venue(path: &Path, venue: &VenueDir, more: &str) -> Result<Self, VenueError> {
        let this = Self::create(path, &[&venue.plan.listen], more)?;
        this.authorize(venue)?;
        Ok(this)
    }

    /// Copies the key to a node, which accepts it within a second. Returns the path of the copy.
    pub fn authorize(&self, node: &VenueDir) -> Result<PathBuf, VenueError> {
        let keys = node.path.join("gateway-keys");
        let name = self.path.file_name().unwrap_or_default();
        let copy = keys.join(name).with_added_extension("key");
        fs::create_dir_all(&keys)?;
        fs::copy(self.key(), &copy)?;
        Ok(copy)
    }

    pub fn config(&self) -> PathBuf {
        self.path.join("gateway.toml")
    }

    fn key(&self) -> PathBuf {
        self.path.join("gateway.key")
    }

    /// Standard error of all runs, one after the other.
    pub fn log(&self) -> PathBuf {
        self.path.join("gateway.log")
    }

    /// The metrics file.
    pub fn counters(&self) -> PathBuf {
        GatewayConfig::metrics_file_of(&self.config())
    }

    /// A counter of the gateway, running or not; 0 if it has none yet. It may be 100 ms old.
    pub fn counter(&self, id: CounterId) -> u64 {
        read_counter(&self.counters(), id).unwrap_or(0)
    }

    /// Runs `command gateway` without waiting. `command` is the binary, or a wrapper that executes it.
    pub fn spawn(&self, mut command: Command) -> Result<VenueProcess, VenueError> {
        command.args(["gateway", "--end-with-parent", "--config"]);
        VenueProcess::spawn_logged(command.arg(self.config()), self.log())
    }

    /// Runs `binary gateway` and waits until it listens.
    pub fn start(&self, binary: &Path) -> Result<VenueProcess, VenueError> {
        let mut process = self.spawn(Command::new(binary))?;
        process.wait_listening()?;
        Ok(process)
    }

    /// Waits until the gateway follows a leader.
    pub fn await_leader(&self) -> Result<(), VenueError> {
        let until = Instant::now() + START_MAX;
        while self.counter(CounterId::GatewayHasLeader) == 0 {
            if Instant::now() >= until {
                return Err(VenueError::Timeout {
                    what: "serve its gateway",
                    timeout: START_MAX,
                    log: fs::read_to_string(self.log())?,
                });
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        Ok(())
    }
}

impl Drop for GatewayDir {
    fn drop(&mut self) {
        let _ = fs::remove_file(self.counters());
    }
}
