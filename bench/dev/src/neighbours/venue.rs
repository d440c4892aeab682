//! A cluster of the preset with a large book, and the measurement beside a neighbour.

use super::NeighboursArgs;
use super::crowd::{Crowd, Order};
use super::quiet::{Quiet, Samples};
use anyhow::{Context, Result, ensure};
use lockstep_bench::load::stream::Market;
use lockstep_bench::measure::thread::join;
use lockstep_bench::preset::{self, PATIENT, Preset, Service};
use lockstep_client::Login;
use lockstep_config::{FEED_DIRECTORY, STREAM_DIRECTORY};
use lockstep_runtime::counters::CounterId;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

pub const STALL: Duration = Duration::from_millis(300);
const LEADER: usize = 0;
/// The sessions of the flood, and those with resting orders.
const FLOODERS: u32 = 200;
const MAKERS: u32 = 20;
/// The most that the preset allows a firm.
pub const MAKER_ORDERS: u64 = 10_000;
const STEADY_SESSIONS: usize = 4;
/// Each order has a cancel, so these are 20,000 requests.
pub const STEADY_ORDERS_PER_S: u64 = 10_000;

/// Runs in a mount namespace of the leader's own, which ends with it. Its arguments are the data directory, the
/// directories that move to the new disk, and the node's command.
const MOUNT_DISK: &str = r#"set -e; data=$1; directories=$2; shift 2; disk=$data/../disk; mkdir "$disk"
truncate -s 16G "$disk.image"; mkfs.ext4 -q -O ^has_journal "$disk.image"; mount -o loop "$disk.image" "$disk"
for name in $directories; do mkdir -p "$disk/$name" "$data/$name"; mount --bind "$disk/$name" "$data/$name"; done
exec "$@""#;

pub struct Venue {
    pub preset: Preset,
    pub feed: SocketAddr,
    /// The neighbours' market, BTC-USD.
    pub market: Market,
    pub flooders: Vec<Login>,
    pub makers: Vec<Login>,
    steady: Vec<Login>,
    quiet: (Login, Order),
    duration: Duration,
}

/// What happens besides the neighbour's work, and where the quiet client connects.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Scene {
    Idle,
    Steady,
    Gateway,
}

impl Venue {
    /// With `has_slow_disk`, the leader's stream files and feed store are on a file system that can be frozen.
    pub fn start(arguments: &NeighboursArgs, dir: &Path, has_slow_disk: bool) -> Result<Self> {
        ensure!(!has_slow_disk || is_root(), "the slow disk needs root: name other cases");
        let binary = arguments.binary.path()?;
        let mut preset = Preset::cluster(&binary, dir, 3)?;
        preset.set_policy("replicated")?;
        preset.set_all(&PATIENT)?;
        preset.set("logins.user_logins_max", "0")?;
        preset.postpone_roll()?;
        for follower in &mut preset.nodes[LEADER + 1..] {
            // All nodes share this machine's cores.
            follower.remove("feed")?;
            follower.start()?;
        }
        let leader = &mut preset.nodes[LEADER];
        let mut command = Command::new(if has_slow_disk { Path::new("unshare") } else { &binary });
        if has_slow_disk {
            command.args(["--mount", "--propagation", "private", "--", "/bin/sh", "-c", MOUNT_DISK, "sh"]);
            command.arg(leader.data()).arg(format!("{STREAM_DIRECTORY} {FEED_DIRECTORY}")).arg(&binary);
        }
        let process = leader.spawn(command, &[])?;
        process.wait_listening()?;
        let feed = process.feed().context("the leader has no feed")?;
        preset.lead(LEADER)?;
        // A gateway has a host of its own. Here it would get a tenth of two cores, and be the bottleneck.
        let mut gateway = Command::new("nice");
        gateway.args(["-n", if is_root() { "-15" } else { "0" }]).arg(&binary);
        preset.gateway.spawn(gateway, &[])?.wait_listening()?;
        let has_leader = || preset.gateway.counter(CounterId::GatewayHasLeader) == 1;
        preset::wait_for("the gateway's link", || has_leader().then_some(()))?;

        let [flooders, makers] = [FLOODERS, MAKERS].map(|sessions| (sessions / arguments.shrink) as usize);
        let load = preset.prepare_load(&binary, (flooders + makers + STEADY_SESSIONS + 1) as u32)?;
        let mut logins = load.logins.iter().copied();
        let [flooders, makers, steady] =
            [flooders, makers, STEADY_SESSIONS].map(|count| Vec::from_iter(logins.by_ref().take(count)));
        let quiet = (logins.next().context("too few logins")?, cancelled_bid(&load.markets[1]));
        let market = load.markets[0];
        let venue = Self { preset, feed, market, flooders, makers, steady, quiet, duration: arguments.duration };
        // A session's first login needs a password hash.
        for logins in load.logins.chunks(32) {
            Crowd::log_in(venue.leader().address, logins)?;
        }
        let book = Vec::from_iter((0..MAKER_ORDERS).map(|level| bid(&market, 96, level % 1_000)));
        Crowd::log_in(venue.leader().address, &venue.makers)?.enter(&book)?;
        Ok(venue)
    }

    pub fn leader(&self) -> &Service {
        &self.preset.nodes[LEADER]
    }

    /// Waits until the previous case has no further effect.
    pub fn settle(&self) -> Result<()> {
        self.preset.await_converged()?;
        let leader = self.leader();
        let is_published = || leader.counter(CounterId::FeedIndex) >= leader.counter(CounterId::AppliedIndex);
        preset::wait_for("the publisher", || is_published().then_some(()))?;
        ensure!(self.preset.leader() == Some(LEADER), "the leader has changed");
        Ok(())
    }

    /// Times the quiet client while `neighbour` runs. That returns how often it has done its work, and must continue
    /// until its argument returns true. Also returns the neighbour's rate per second.
    pub fn measure(
        &self,
        scene: Scene,
        neighbour: impl FnOnce(&dyn Fn() -> bool) -> Result<u64>,
    ) -> Result<(Samples, f64)> {
        let leader = self.leader();
        let address = if scene == Scene::Gateway { self.preset.gateway.address } else { leader.address };
        let is_stopped = &AtomicBool::new(false);
        let is_over = move || is_stopped.load(Ordering::Relaxed);
        let (ready, is_ready) = std::sync::mpsc::channel();
        std::thread::scope(|scope| {
            let quiet = scope.spawn(move || {
                let quiet = Quiet::log_in(address, self.feed, self.quiet.0, self.quiet.1.clone())?;
                drop::<std::sync::mpsc::Sender<()>>(ready);
                quiet.trade(leader, &is_over)
            });
            let steady = scope.spawn(move || {
                if scene == Scene::Steady {
                    let mut crowd = Crowd::log_in(leader.address, &self.steady)?;
                    crowd.send_steadily(&cancelled_bid(&self.market), STEADY_ORDERS_PER_S, &is_over)?;
                    crowd.await_responses()?;
                }
                anyhow::Ok(())
            });
            // This returns when the quiet client has logged in, or has failed to.
            let _ = is_ready.recv();
            let begun = Instant::now();
            let count = neighbour(&|| begun.elapsed() >= self.duration);
            let seconds = begun.elapsed().as_secs_f64();
            is_stopped.store(true, Ordering::Relaxed);
            join(steady)?;
            let samples = join(quiet)?;
            let count = count?;
            ensure!(count != 0, "the neighbour has done nothing");
            Ok((samples, count as f64 / seconds))
        })
    }

    /// Blocks all writes to the leader's stream files and feed store for [`STALL`].
    pub fn stall_disk(&self) -> Result<()> {
        let process = self.leader().process.as_ref().context("the leader does not run")?.id();
        let streams = self.leader().data().canonicalize()?.join(STREAM_DIRECTORY);
        let script = format!(r#"fsfreeze -f "$0" && sleep {} && fsfreeze -u "$0""#, STALL.as_secs_f64());
        let mut command = Command::new("/bin/sh");
        // Ctrl-C must not leave it frozen.
        command.process_group(0).args(["-c", &script, &format!("/proc/{process}/root{}", streams.display())]);
        preset::run(&mut command).map(drop)
    }
}

pub fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// A small bid, `ticks` below this percentage of the market's price.
pub fn bid(market: &Market, percent: u64, ticks: u64) -> Order {
    let price = (market.price * percent / 100 / market.tick - ticks) * market.tick;
    Order::bid(market.symbol, market.quantity.0.div_ceil(50), price)
}

pub fn cancelled_bid(market: &Market) -> Order {
    Order { is_cancelled: true, ..bid(market, 97, 0) }
}
