//! A cluster of the 24/7 preset, made as an operator makes it: with `init --hosts` and `admin prepare-load`.
//!
//! **Invariant:** the measured binary writes its own configuration, and every later edit, other than of an
//! address, is in [`Preset::changes`].

use crate::load::options::LoadOptions;
use crate::load::stream::Market;
use crate::load::terms::{self, Values};
use crate::runner::file_error;
use crate::runner::options::parse_login;
use anyhow::{Context, Result, bail, ensure};
use lockstep_api::config::{Config, GatewayConfig};
use lockstep_client::request::symbol;
use lockstep_harness::child::WithDeadline;
use lockstep_harness::process::{START_MAX, VenueProcess};
use lockstep_journal::storage::Volatility;
use lockstep_runtime::counters::{CounterId, counters_path, read_counter};
use lockstep_runtime::notation::Decimal;
use lockstep_runtime::process::signals;
use lockstep_wire::soup::Login;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use toml_edit::{DocumentMut, Value};

/// The directories that `init` has written. Dropping this value stops their processes.
#[derive(Debug)]
pub struct Preset {
    /// In the order of their ids, from 1.
    pub nodes: Vec<Service>,
    pub gateway: Service,
}

/// A node or a gateway.
#[derive(Debug)]
pub struct Service {
    binary: PathBuf,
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

impl Preset {
    /// Runs `binary init` in the new directory `dir`. The hosts are in the notation of its option `--hosts`.
    pub fn init(binary: &Path, dir: &Path, hosts: &[String], gateway_host: &str) -> Result<Self> {
        fs::create_dir(dir).map_err(file_error(dir))?;
        let arguments = ["init", "--preset", "continuous", "--hosts", &hosts.join(","), "--gateways", gateway_host];
        run(Command::new(binary).args(arguments).current_dir(dir).env_remove("LOCKSTEP_CONFIG"))?;
        let service = |command, config, address, counters| {
            let binary = binary.to_owned();
            Service { binary, command, config, address, counters, process: None, changes: BTreeSet::new() }
        };
        let mut nodes = Vec::new();
        for id in 1..=hosts.len() {
            let path = dir.join(format!("node-{id}/venue.toml"));
            let config = Config::load(&path)?;
            nodes.push(service("serve", path, config.network.listen, counters_path(&config.data.directory, None)));
        }
        let path = dir.join("gateway-1/gateway.toml");
        let address = GatewayConfig::load(&path)?.network.listen;
        let counters = GatewayConfig::metrics_file_of(&path);
        let mut preset = Self { nodes, gateway: service("gateway", path, address, counters) };
        if Volatility::of(dir).map_err(file_error(dir))? != Volatility::Durable {
            preset.set("acknowledge.allow_volatile", "true")?;
        }
        Ok(preset)
    }

    /// [`Service::set`] on every node.
    pub fn set(&mut self, key: &str, value: &str) -> Result<()> {
        self.nodes.iter_mut().try_for_each(|node| node.set(key, value))
    }

    /// Lets each feed listen on a free port of `host`. Like the addresses that `init` gets, this is not a change.
    pub fn move_feed(&mut self, host: IpAddr) -> Result<()> {
        let address = format!("\"{}\"", SocketAddr::new(host, 0));
        self.nodes.iter().try_for_each(|node| node.write("feed.listen", &address))
    }

    /// How the files differ from what `init` wrote, each as `KEY = VALUE`.
    pub fn changes(&self) -> BTreeSet<String> {
        self.nodes.iter().chain([&self.gateway]).flat_map(|service| service.changes.iter().cloned()).collect()
    }

    /// The index of the node that serves clients.
    pub fn leader(&self) -> Option<usize> {
        self.nodes.iter().position(|node| node.process.is_some() && node.counter(CounterId::Serving) == 1)
    }

    /// Waits for a leader, and returns its index.
    pub fn await_leader(&self) -> Result<usize> {
        wait_for("a leader", || self.leader())
    }

    /// Creates and funds the load's firms. `tool` is a binary of this release, whichever release the nodes run.
    pub fn prepare_load(&self, tool: &Path, sessions: u32) -> Result<PreparedLoad> {
        let mut command = Command::new(tool);
        command.args(["admin", "prepare-load", "--yes", "--json", "--sessions", &sessions.to_string(), "--config"]);
        let reply = run(command.arg(&self.nodes[self.await_leader()?].config))?;
        serde_json::from_str(&reply).context("the reply of `admin prepare-load`")
    }
}

impl Drop for Preset {
    /// Only a clean shutdown removes the log buffers. The leader stops last, so that no other node starts a term.
    fn drop(&mut self) {
        let leader = self.leader().unwrap_or(0);
        self.nodes.rotate_left(leader);
        for service in self.nodes.iter_mut().chain([&mut self.gateway]).rev() {
            let _ = service.stop();
        }
        for service in self.nodes.iter().chain([&self.gateway]) {
            let _ = fs::remove_file(&service.counters);
        }
    }
}

impl Service {
    /// Sets a key such as `network.bypass` for the next start. `value` is in TOML.
    pub fn set(&mut self, key: &str, value: &str) -> Result<()> {
        self.changes.insert(format!("{key} = {value}"));
        self.write(key, value)
    }

    fn write(&self, key: &str, value: &str) -> Result<()> {
        self.edit(|document| {
            *key.split('.').fold(document.as_item_mut(), |item, name| &mut item[name]) = value.parse::<Value>()?.into();
            Ok(())
        })
    }

    /// Removes a table for the next start.
    pub fn remove(&mut self, table: &str) -> Result<()> {
        self.changes.insert(format!("no [{table}]"));
        self.edit(|document| document.remove(table).map(drop).with_context(|| format!("the preset has no [{table}]")))
    }

    fn edit(&self, change: impl FnOnce(&mut DocumentMut) -> Result<()>) -> Result<()> {
        let mut document = fs::read_to_string(&self.config).map_err(file_error(&self.config))?.parse()?;
        change(&mut document)?;
        fs::write(&self.config, document.to_string()).map_err(file_error(&self.config))
    }

    /// Starts the process, and waits until it listens. It has the calling thread's cores and network namespace, and is
    /// killed when that thread ends.
    pub fn start(&mut self) -> Result<()> {
        let mut command = Command::new(&self.binary);
        command.args([self.command, "--end-with-parent", "--config"]).arg(&self.config);
        let mut process = VenueProcess::spawn_logged(&mut command, self.config.with_extension("log"))?;
        process.wait_listening()?;
        self.process = Some(process);
        Ok(())
    }

    /// Stops the process cleanly, even if it is frozen.
    pub fn stop(&mut self) -> Result<()> {
        if let Some(process) = self.process.take() {
            process.thaw()?;
            process.stop()?;
        }
        Ok(())
    }

    /// 0 if it has no such counter yet.
    pub fn counter(&self, id: CounterId) -> u64 {
        read_counter(&self.counters, id).unwrap_or(0)
    }
}

/// The reply of `admin prepare-load`.
#[derive(Debug, Deserialize)]
pub struct PreparedLoad {
    logins: Vec<String>,
    markets: Vec<PreparedMarket>,
}

#[derive(Debug, Deserialize)]
struct PreparedMarket {
    symbol: String,
    price: Decimal,
    quantity: Decimal,
}

impl PreparedLoad {
    pub fn logins(&self) -> Result<Vec<Login>> {
        self.logins.iter().map(|login| Ok(parse_login(login)?)).collect()
    }

    /// Asks the venue of `options` for the units of the instruments.
    pub fn markets(&self, options: &LoadOptions) -> Result<Vec<Market>> {
        let symbols = self.markets.iter().map(|market| symbol(&market.symbol).context("invalid symbol"));
        let symbols = symbols.collect::<Result<Vec<_>>>()?;
        let terms = terms::query(options, &symbols)?;
        ensure!(terms.len() == symbols.len(), "the venue has the terms of only {} instruments", terms.len());
        let market = |(market, terms): (&PreparedMarket, _)| {
            let values = Values { price: market.price, tick_size: None, quantity: Some(market.quantity) };
            values.market(symbol(&market.symbol).expect("checked above"), Some(terms))
        };
        self.markets.iter().zip(&terms).map(market).collect()
    }
}

/// Runs a command, and returns its standard output.
pub fn run(command: &mut Command) -> Result<String> {
    let program = PathBuf::from(command.get_program());
    let output = command.output_in_time().map_err(file_error(&program))?;
    ensure!(output.status.success(), "{command:?} failed: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Polls until there is a value. Fails after a minute, or after Ctrl-C.
pub fn wait_for<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> Result<T> {
    let until = Instant::now() + START_MAX;
    while Instant::now() < until {
        ensure!(!signals::stop_requested(), "interrupted");
        if let Some(value) = poll() {
            return Ok(value);
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    bail!("timed out after {START_MAX:?} waiting for {what}; see the nodes' logs")
}
