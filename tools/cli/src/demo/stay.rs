//! `lockstep demo --stay`: a new venue with a moving market, a console for each node and a FIX translator, until
//! Ctrl-C.
//!
//! The user may kill any node. The demo restarts it after a while, as a service manager would.

use super::market::{self, Market};
use super::{DemoError, SEED, SESSIONS, TempLogBuffer, cluster, print_line};
use lockstep_api::config::MONITOR_PORT;
use lockstep_journal::storage::Volatility;
use lockstep_runtime::signals;
use lockstep_testkit::child::{Running, WithDeadline};
use lockstep_testkit::cluster::{Cluster, LAYOUT, free_addresses};
use lockstep_testkit::venue::{self, VenueDir, VenueError, VenueOptions, VenueProcess};
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

/// Long enough to see a dead node in the consoles.
const RESTART_DELAY: Duration = Duration::from_secs(20);
/// The market does not use this session, so that the user can.
const FIX_SESSION: u32 = SESSIONS + 1;

/// The fields are dropped in this order: the processes before their files.
struct Node {
    state: State,
    _monitor: Running,
    _log_buffer: TempLogBuffer,
    directory: VenueDir,
    console: String,
}

enum State {
    Running(VenueProcess),
    Down { since: Instant },
}

pub fn run(binary: &Path, path: &Path, is_cluster: bool) -> Result<(), DemoError> {
    let mut nodes = Vec::new();
    let directories = create(binary, &path.join("live"), is_cluster)?;
    let feeds = Vec::from_iter(directories.iter().map(|it| &*it.plan.feed_listen)).join(",");
    let consoles = console_addresses(directories.len())?;
    for (id, directory) in (1..).zip(directories) {
        nodes.push(Node::start(binary, id, directory, &feeds, &consoles)?);
    }
    let address = |node: &Node| node.directory.plan.listen.parse().expect("an address");
    let addresses: Vec<SocketAddr> = nodes.iter().map(address).collect();
    let mut market = Market::new(&nodes[0].directory, SESSIONS, &addresses, SEED)?;
    let (_translator, fix_address) = start_translator(binary, &path.join("live/fix.toml"), &addresses)?;
    let mut leader = None;
    while !signals::stop_requested() {
        market.step().map_err(DemoError::of_clients)?;
        for (id, node) in (1..).zip(&mut nodes) {
            node.supervise(binary, id)?;
        }
        let found = addresses.iter().position(|it| Some(*it) == market.leader());
        let Some(at) = found.filter(|_| market.has_depth() && found != leader) else {
            continue;
        };
        match leader.replace(at) {
            None => print_how_to_watch(binary, &nodes, at, &feeds, &fix_address)?,
            Some(_) => print_line(&format!("node {} is the new leader", at + 1)),
        }
    }
    for node in nodes {
        // The id of a process that has been reaped must not get a signal.
        if let State::Running(mut process) = node.state
            && process.is_running()?
        {
            process.stop()?;
        }
    }
    print_line("the venue stopped cleanly");
    Ok(())
}

/// Creates the new directory `path`, and in it the formatted directories of the nodes.
fn create(binary: &Path, path: &Path, is_cluster: bool) -> Result<Vec<VenueDir>, VenueError> {
    venue::create_run_dir(Some(path), "live")?;
    let layout = if is_cluster { LAYOUT } else { venue::ONE_THREAD };
    let mut plan = VenueOptions {
        sessions: FIX_SESSION,
        symbols: Vec::new(),
        more: format!("{layout}\n{}", market::instruments()),
        open_orders_max: 10_000,
        price_levels_max: 10_000,
        feed: Some(String::new()),
        allow_volatile: Volatility::of(path)? != Volatility::Durable,
        segment_bytes: 16 << 20,
        log_buffer_bytes: 8 << 20,
        ..VenueOptions::default()
    };
    if is_cluster {
        let cluster = Cluster::create(binary, path, cluster::NODES, &plan, cluster::CLUSTER)?;
        return Ok(Vec::from_iter(cluster.nodes.into_iter().map(|node| node.directory)));
    }
    // Clients and the monitor must find the node again after a restart.
    let addresses = free_addresses(2)?;
    (plan.listen, plan.feed_listen) = (addresses[0].to_string(), addresses[1].to_string());
    let directory = VenueDir::create(path, plan)?;
    venue::format(binary, &directory)?;
    Ok(vec![directory])
}

/// The monitors' usual ports, or free addresses if one of those is in use.
fn console_addresses(count: usize) -> Result<Vec<SocketAddr>, VenueError> {
    let usual = (MONITOR_PORT..).take(count).map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
    let usual = Vec::from_iter(usual);
    let is_free = usual.iter().all(|address| TcpListener::bind(address).is_ok());
    Ok(if is_free { usual } else { free_addresses(count)? })
}

/// Starts `lockstep fix` directly in front of the nodes, on its usual port if that is free. Returns it and its address.
fn start_translator(binary: &Path, config: &Path, nodes: &[SocketAddr]) -> Result<(Running, String), VenueError> {
    let usual = lockstep_fix::Config::default().listen;
    let listen = if TcpListener::bind(usual).is_ok() { usual } else { free_addresses(1)?[0] };
    let nodes = Vec::from_iter(nodes.iter().map(ToString::to_string));
    std::fs::write(config, format!("listen = \"{listen}\"\ngateways = {nodes:?}\n"))?;
    let mut translator = Command::new(binary).args(["fix", "--end-with-parent", "--config"]).arg(config).start()?;
    let address = translator.wait_for_line("fix: listening on ")?;
    Ok((translator, address))
}

impl Node {
    /// Starts the node and its monitor. With all nodes in `feeds`, the console's market outlives the node.
    fn start(
        binary: &Path,
        id: u16,
        mut directory: VenueDir,
        feeds: &str,
        consoles: &[SocketAddr],
    ) -> Result<Self, VenueError> {
        let log_buffer = TempLogBuffer::new(&directory.path, &format!("live-{id}"));
        directory.plan.log_buffer = Some(log_buffer.0.clone());
        directory.write_config()?;
        let process = VenueProcess::start(binary, &directory)?;
        let mut monitor = Command::new(binary)
            .args(["monitor", "--end-with-parent", "--upstream", feeds, "--listen"])
            .arg(consoles[usize::from(id) - 1].to_string())
            .args((1..).zip(consoles).map(|(id, address)| format!("--console={id}=http://{address}/")))
            .arg("--config")
            .arg(directory.config())
            .start()?;
        Ok(Self {
            state: State::Running(process),
            console: format!("http://{}/", monitor.wait_for_line("listening on ")?),
            _monitor: monitor,
            _log_buffer: log_buffer,
            directory,
        })
    }

    /// Restarts the node once it has been down for [`RESTART_DELAY`].
    fn supervise(&mut self, binary: &Path, id: u16) -> Result<(), VenueError> {
        match &mut self.state {
            State::Running(process) => {
                // Ctrl-C also reaches the nodes.
                if !process.is_running()? && !signals::stop_requested() {
                    let since = Instant::now();
                    let delay = RESTART_DELAY.as_secs();
                    print_line(&format!("node {id} is down; it restarts in {delay} s"));
                    self.state = State::Down { since };
                }
            }
            State::Down { since } if since.elapsed() >= RESTART_DELAY => {
                let process = VenueProcess::spawn(binary, &self.directory, &[])?;
                print_line(&format!("node {id} restarted, pid {}", process.id()));
                self.state = State::Running(process);
            }
            State::Down { .. } => {}
        }
        Ok(())
    }
}

fn print_how_to_watch(binary: &Path, nodes: &[Node], leader: usize, feeds: &str, fix: &str) -> Result<(), VenueError> {
    let mut consoles = String::new();
    let mut kill = String::new();
    for (at, node) in nodes.iter().enumerate() {
        let State::Running(process) = &node.state else {
            continue;
        };
        process.wait_feed_live(&node.directory)?;
        let id = at + 1;
        let pid = process.id();
        let console = &node.console;
        let role = if at == leader { "leader" } else { "follower" };
        consoles += &format!("\nconsole of node {id} ({role}, pid {pid}): {console}");
        if at == leader {
            kill = format!("kill -9 {pid}");
        }
    }
    // A follower, if there is one, still answers after the leader was killed.
    let config = nodes[(leader + 1) % nodes.len()].directory.config();
    let down_s = RESTART_DELAY.as_secs();
    let binary = binary.display();
    let config = config.display();
    let user = VenueDir::user(FIX_SESSION);
    let password = &nodes[leader].directory.password;
    print_line(&format!(
        "\na new venue trades until Ctrl-C. In another terminal you can\n\
         see the order book:\n  {binary} admin --config {config} show book AAPL\n\
         change a matching rule:\n  {binary} feature --config {config} activate quantity_max=5000\n\
         serve its ITCH feed as JSON, at http://127.0.0.1:9180/products:\n  {binary} feed --upstream {feeds}\n\
         trade AAPL with a FIX 4.4 engine (docs/reference/fix.md):\n  \
         address {fix}, SenderCompID {user}, TargetCompID LOCKSTEP, Password {password}\n\
         kill the leader, which restarts after {down_s} s:\n  {kill}\n{consoles}"
    ));
    Ok(())
}
