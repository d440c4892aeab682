//! `lockstep demo --stay`: the 24/7 preset with a moving market and every service in front of it, until Ctrl-C.
//!
//! The user may kill any process. The demo restarts it after a while, as a service manager would.

use super::layout::{Layout, Node};
use super::market::{self, Market};
use super::output::print_line;
use super::{DemoError, SEED, TIMEOUT};
use lockstep_runtime::counters::{CounterId, read_counter};
use lockstep_runtime::process::signals;
use lockstep_venue_runner::process::{VenueError, VenueProcess};
use serde::Deserialize;
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// Long enough to see a dead node in the consoles.
const RESTART_DELAY: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// What the user's firms have of each asset, and the market's firms, whose fees must never use it up.
const USER_DEPOSITS: [(&str, &str); 5] =
    [("USD", "1000000"), ("USDT", "1000000"), ("BTC", "10"), ("ETH", "100"), ("SHIB", "1000000000")];
const MARKET_DEPOSIT: &str = "1000000000000000";

/// What `admin issue-key --json` prints.
#[derive(Deserialize)]
struct ApiKey {
    key: String,
    secret: String,
    passphrase: String,
}

struct Service {
    name: String,
    command: Command,
    log: PathBuf,
    state: State,
}

enum State {
    Running(VenueProcess),
    Down { since: Instant },
}

pub fn run(binary: &Path, path: &Path, node_count: usize) -> Result<(), DemoError> {
    let layout = Layout::create(binary, &path.join("live"), node_count)?;
    let mut services = start_nodes(&layout)?;
    let written = write_shortcuts(&layout, &fund_and_issue_key(&layout)?);
    written.map_err(|error| DemoError::Directory { what: "cannot write to", path: layout.path.clone(), error })?;
    // The front ends start after the funding, so that the consoles' charts do not mark the seeding of the venue.
    services.extend(start_front_ends(&layout)?);
    let mut market = Market::new(&layout.market_password, layout.gateway, SEED)?;
    let mut leader = None;
    while !signals::stop_requested() {
        market.step().map_err(DemoError::of_clients)?;
        services.iter_mut().try_for_each(Service::supervise)?;
        let has = |at: usize, id| {
            services[at].pid().is_some() && read_counter(&layout.nodes[at].log_buffer.1, id).is_ok_and(|it| it == 1)
        };
        // The known leader comes first: while a killed one starts again, its metrics file still says that it serves.
        let found = leader.into_iter().chain(0..node_count).find(|at| has(*at, CounterId::Serving));
        let Some(at) = found else { continue };
        if leader == Some(at) || !market.has_depth() {
            continue;
        }
        if leader.is_some() {
            print_line(&format!("node {} is the new leader", at + 1));
        } else if (0..node_count).all(|at| has(at, CounterId::FeedLive)) && layout.services().all(is_listening) {
            print_instructions(&layout, &services, at);
        } else {
            continue;
        }
        leader = found;
    }
    for service in services.into_iter().rev() {
        // The id of a process that has been reaped must not get a signal.
        if let State::Running(mut process) = service.state
            && process.is_running()?
        {
            process.stop()?;
        }
    }
    print_line("the venue stopped cleanly");
    Ok(())
}

fn is_listening(address: SocketAddr) -> bool {
    TcpStream::connect(address).is_ok()
}

fn start_nodes(layout: &Layout) -> Result<Vec<Service>, VenueError> {
    let start = |(id, node): (u32, &Node)| Service::start(layout, format!("node {id}"), "serve", Some(&node.config));
    let mut nodes: Vec<_> = (1..).zip(&layout.nodes).map(start).collect::<Result<_, _>>()?;
    for node in &mut nodes {
        if let State::Running(process) = &mut node.state {
            process.wait_listening()?;
        }
    }
    Ok(nodes)
}

fn start_front_ends(layout: &Layout) -> Result<Vec<Service>, VenueError> {
    let feeds = Vec::from_iter(layout.nodes.iter().map(|node| node.feed.to_string())).join(",");
    let consoles = (1..).zip(&layout.nodes).map(|(id, node)| format!("--console={id}=http://{}/", node.console));
    let consoles = Vec::from_iter(consoles).join(" ");
    let mut services = Vec::new();
    // With the feeds of all nodes, a console's market outlives its node.
    for (id, node) in (1..).zip(&layout.nodes) {
        let arguments = format!("monitor --upstream {feeds} --listen {} {consoles}", node.console);
        services.push(Service::start(layout, format!("console {id}"), &arguments, Some(&node.config))?);
    }
    let feed = format!("feed --upstream {feeds} --listen {} --trading-api gateway-1/trading.toml", layout.json_feed);
    for (name, arguments) in [
        ("gateway", "gateway --config gateway-1/gateway.toml"),
        ("FIX translator", "fix --config gateway-1/fix.toml"),
        ("JSON feed", &feed),
    ] {
        services.push(Service::start(layout, name.to_owned(), arguments, None)?);
    }
    Ok(services)
}

fn fund_and_issue_key(layout: &Layout) -> Result<ApiKey, DemoError> {
    // An election can interrupt a command. Each can be repeated.
    let admin = |arguments: &str| {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            match layout.run(&format!("admin --config node-1/venue.toml {arguments}")) {
                Err(_) if signals::stop_requested() => return Err(DemoError::Interrupted),
                Err(_) if Instant::now() < deadline => std::thread::sleep(POLL_INTERVAL),
                result => return result,
            }
        }
    };
    for (id, (asset, amount)) in (1..).zip(USER_DEPOSITS) {
        let [maker, taker] = market::FIRMS.map(|firm| (firm, MARKET_DEPOSIT));
        for (firm, amount) in [("ALFA", amount), ("BETA", amount), maker, taker] {
            admin(&format!("deposit {firm} {amount} {asset} --id {id}"))?;
        }
    }
    let key = admin("issue-key BOT1 --firm ALFA --key-file gateway-1/trading.key --json")?;
    Ok(serde_json::from_str(&key).expect("this binary has printed it"))
}

impl Service {
    fn start(layout: &Layout, name: String, arguments: &str, config: Option<&Path>) -> Result<Self, VenueError> {
        let mut command = layout.command(&format!("{arguments} --end-with-parent"));
        if let Some(config) = config {
            command.arg("--config").arg(config);
        }
        let log = layout.path.join(format!("{}.log", name.replace(' ', "-")));
        let state = State::Running(VenueProcess::spawn_logged(&mut command, log.clone())?);
        Ok(Self { name, command, log, state })
    }

    fn pid(&self) -> Option<u32> {
        match &self.state {
            State::Running(process) => Some(process.id()),
            State::Down { .. } => None,
        }
    }

    /// Restarts the process once it has been down for [`RESTART_DELAY`].
    fn supervise(&mut self) -> Result<(), VenueError> {
        match &mut self.state {
            State::Running(process) => {
                // Ctrl-C also reaches the services.
                if !process.is_running()? && !signals::stop_requested() {
                    print_line(&format!("{} is down; it restarts in {} s", self.name, RESTART_DELAY.as_secs()));
                    self.state = State::Down { since: Instant::now() };
                }
            }
            State::Down { since } if since.elapsed() >= RESTART_DELAY => {
                let process = VenueProcess::spawn_logged(&mut self.command, self.log.clone())?;
                print_line(&format!("{} restarted, pid {}", self.name, process.id()));
                self.state = State::Running(process);
            }
            State::Down { .. } => {}
        }
        Ok(())
    }
}

/// Puts `./lockstep` and `bot.py` into the venue's directory, so that the instructions fit one screen.
fn write_shortcuts(layout: &Layout, ApiKey { key, secret, passphrase }: &ApiKey) -> std::io::Result<()> {
    let trading = layout.trading;
    let bot = format!(
        r#"import ccxt
venue = ccxt.coinbaseexchange({{"apiKey": "{key}", "secret": "{secret}", "password": "{passphrase}"}})
venue.urls["api"] = {{"public": "http://{trading}", "private": "http://{trading}"}}
order = venue.create_order("BTC/USD", "market", "buy", 0.01)
print("bought", order["filled"], "at", order["average"], "and have", venue.fetch_balance()["BTC"]["total"])
"#
    );
    std::fs::write(layout.path.join("bot.py"), bot)?;
    std::os::unix::fs::symlink(&layout.binary, layout.path.join("lockstep"))
}

fn print_instructions(layout: &Layout, services: &[Service], leader: usize) {
    let pid = |at: usize| services[at].pid().expect("its feed is live");
    let console = |at: usize| {
        let role = if at == leader { "leader" } else { "follower" };
        format!("console of node {} ({role}, pid {}): http://{}/", at + 1, pid(at), layout.nodes[at].console)
    };
    let consoles = Vec::from_iter((0..layout.nodes.len()).map(console)).join("\n");
    // A follower, if there is one, still answers after the leader was killed.
    let config = format!("node-{}/venue.toml", (leader + 1) % layout.nodes.len() + 1);
    let Layout { gateway, fix, json_feed, passwords: [alfa, beta], .. } = layout;
    let directory = layout.path.display();
    let down_s = RESTART_DELAY.as_secs();
    let leader_pid = pid(leader);
    print_line(&format!(
        r"
A funded 24/7 venue now trades until Ctrl-C. Paste these into another terminal.
cd '{directory}'
# Buy some bitcoin, and then again as a bot, which needs `pip install ccxt`:
LOCKSTEP_PASSWORD={alfa} ./lockstep order --address {gateway} \
  --user ALFA01 buy 0.01 BTC-USD --market
python3 bot.py
# See the order book, and change a matching rule:
./lockstep admin --config {config} show book BTC-USD
./lockstep feature --config {config} activate post_only_reprice=on
# Kill the leader, which restarts after {down_s} s:
kill -9 {leader_pid}

FIX 4.4 (docs/reference/fix.md): address {fix},
  SenderCompID BETA01, TargetCompID LOCKSTEP, Password {beta}
market data: http://{json_feed}/products, and ITCH at {}
{consoles}",
        layout.nodes[0].feed
    ));
}
