//! One node or gateway of the preset: its configuration file and its process.

use super::run;
use crate::runner::file_error;
use anyhow::{Context, Result};
use lockstep_admin_api::client::AdminClient;
use lockstep_config::{Config, GatewayConfig, JOURNAL_DIRECTORY};
use lockstep_journal::log_buffer;
use lockstep_runtime::counters::{CounterId, CountersView, counters_path, is_in_use, read_counter};
use lockstep_runtime::process::signals;
use lockstep_venue_runner::process::{Ended, START_MAX, STOP_MAX, VenueProcess};
use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use toml_edit::{DocumentMut, Value};

/// A node or a gateway. Dropping it kills the process, and removes its files in shared memory.
#[derive(Debug)]
pub struct Service {
    pub binary: PathBuf,
    /// `serve` or `gateway`.
    command: &'static str,
    pub config: PathBuf,
    /// Where clients connect.
    pub address: SocketAddr,
    pub counters: PathBuf,
    /// `None` while it is stopped.
    pub process: Option<VenueProcess>,
    changes: BTreeSet<String>,
}

impl Service {
    pub(super) fn node(binary: &Path, config: PathBuf) -> Result<Self> {
        let loaded = Config::load(&config)?;
        let counters = counters_path(&loaded.data.directory, None);
        Ok(Self::new(binary, "serve", config, loaded.network.listen, counters))
    }

    pub(super) fn gateway(binary: &Path, config: PathBuf) -> Result<Self> {
        let address = GatewayConfig::load(&config)?.network.listen;
        let counters = GatewayConfig::metrics_file_of(&config);
        Ok(Self::new(binary, "gateway", config, address, counters))
    }

    fn new(binary: &Path, command: &'static str, config: PathBuf, address: SocketAddr, counters: PathBuf) -> Self {
        Self { binary: binary.to_owned(), command, config, address, counters, process: None, changes: BTreeSet::new() }
    }

    /// The directory of the configuration.
    pub fn directory(&self) -> &Path {
        self.config.parent().expect("a file is in a directory")
    }

    /// A node's `data.directory`.
    pub fn data(&self) -> PathBuf {
        self.directory().join("data")
    }

    pub fn journal(&self) -> PathBuf {
        self.data().join(JOURNAL_DIRECTORY)
    }

    /// Connects to a running node's admin socket.
    pub fn admin(&self) -> Result<AdminClient> {
        Ok(AdminClient::connect_within(&self.data().join("admin.sock"), START_MAX)?)
    }

    /// Sets a key such as `network.bypass` for the next start. `value` is in TOML.
    pub fn set(&mut self, key: &str, value: &str) -> Result<()> {
        self.changes.insert(format!("{key} = {value}"));
        self.write(key, value)
    }

    /// Removes a table for the next start.
    pub fn remove(&mut self, table: &str) -> Result<()> {
        self.changes.insert(format!("no [{table}]"));
        self.edit(|document| document.remove(table).map(drop).with_context(|| format!("the preset has no [{table}]")))
    }

    pub(super) fn changes(&self) -> impl Iterator<Item = &String> {
        self.changes.iter()
    }

    /// Sets the address for clients of a gateway, or of a node without a cluster.
    pub fn move_clients(&mut self, address: SocketAddr) -> Result<()> {
        self.address = address;
        self.write("network.listen", &format!("\"{address}\""))
    }

    /// Before a node's first start, makes its data directory a link to the empty directory `target`.
    pub fn move_data(&mut self, target: &Path) -> Result<()> {
        let data = self.data();
        // `init` has left the permission for that start there.
        for entry in fs::read_dir(&data)? {
            let entry = entry?;
            fs::copy(entry.path(), target.join(entry.file_name()))?;
        }
        fs::remove_dir_all(&data)?;
        std::os::unix::fs::symlink(target.canonicalize()?, &data)?;
        self.counters = counters_path(&data, None);
        Ok(())
    }

    pub(super) fn move_feed(&mut self, address: SocketAddr) -> Result<()> {
        self.write("feed.listen", &format!("\"{address}\""))
    }

    /// As [`Self::set`], for an address, which is not listed as a change.
    pub(super) fn write(&self, key: &str, value: &str) -> Result<()> {
        self.edit(|document| {
            *key.split('.').fold(document.as_item_mut(), |item, name| &mut item[name]) = value.parse::<Value>()?.into();
            Ok(())
        })
    }

    fn edit(&self, change: impl FnOnce(&mut DocumentMut) -> Result<()>) -> Result<()> {
        let mut document = fs::read_to_string(&self.config).map_err(file_error(&self.config))?.parse()?;
        change(&mut document)?;
        fs::write(&self.config, document.to_string()).map_err(file_error(&self.config))
    }

    /// Creates the empty journal of a single node.
    pub fn format(&self) -> Result<()> {
        run(Command::new(&self.binary).args(["format", "--config"]).arg(&self.config)).map(drop)
    }

    /// Starts the process, and waits until it listens. It has the calling thread's cores and network namespace, and is
    /// killed when that thread ends.
    pub fn start(&mut self) -> Result<()> {
        Ok(self.spawn(Command::new(&self.binary), &[])?.wait_listening()?)
    }

    /// Starts the process without waiting. `command` is a binary, or a wrapper that executes it.
    pub fn spawn(&mut self, mut command: Command, arguments: &[&str]) -> Result<&mut VenueProcess> {
        command.args([self.command, "--end-with-parent", "--config"]).arg(&self.config).args(arguments);
        Ok(self.process.insert(VenueProcess::spawn_logged(&mut command, self.config.with_extension("log"))?))
    }

    /// Stops the process cleanly, even if it is frozen. Returns `None` if it was not running.
    pub fn stop(&mut self) -> Result<Option<Ended>> {
        self.kill_successor();
        let Some(mut process) = self.process.take() else { return Ok(None) };
        // The id of a process that has been reaped must not get a signal.
        if !process.is_running()? {
            return Ok(Some(process.ended(STOP_MAX)?));
        }
        process.thaw()?;
        Ok(Some(process.stop()?))
    }

    /// Sends SIGKILL, and waits until the process has ended.
    pub fn kill(&mut self) -> Result<()> {
        self.kill_successor();
        self.process.take().map(VenueProcess::kill).transpose()?;
        Ok(())
    }

    /// After an upgrade, the gateway is another process. It shares the first one's output, so a wait for the end of
    /// that output would never return.
    fn kill_successor(&self) {
        if let Some(first) = self.process.as_ref().filter(|_| self.command == "gateway" && is_in_use(&self.counters))
            && let Ok(sample) = CountersView::open(&self.counters).and_then(|view| view.sample())
            && sample.process as u32 != first.id()
        {
            // It may have ended by itself.
            let _ = signals::kill(sample.process as u32);
        }
    }

    /// 0 if it has no such counter yet.
    pub fn counter(&self, id: CounterId) -> u64 {
        read_counter(&self.counters, id).unwrap_or(0)
    }

    /// Kills the process, and removes what a clean shutdown would have removed from shared memory. Errors are ignored:
    /// a file that stays only wastes memory, and `lockstep journal` lists it.
    pub fn discard(&mut self) {
        let _ = self.kill();
        let _ = fs::remove_file(&self.counters);
        let Some(journal) = self.journal().canonicalize().ok().filter(|_| self.command == "serve") else { return };
        for buffer in log_buffer::list(Path::new(log_buffer::DEFAULT_DIRECTORY)) {
            if buffer.directory.canonicalize().is_ok_and(|directory| directory == journal) {
                let _ = fs::remove_file(&buffer.path);
            }
        }
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        self.discard();
    }
}
