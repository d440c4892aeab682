//! One node or three, of which at most the first publishes, and the load on them.

use super::FeedArgs;
use anyhow::{Context, Result, ensure};
use lockstep_bench::load::options::{LoadOptions, Pace};
use lockstep_bench::load::report::LoadOutcome;
use lockstep_bench::preset::{self, HIGH_RATE_LIMIT, Load, ORDER_PATH, PATIENT, Preset, SELF_TRADES, SMALL};
use lockstep_net::DriverKind;
use lockstep_runtime::counters::CounterId;
use lockstep_venue_runner::process::free_addresses;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

pub const TIMEOUT: Duration = Duration::from_secs(60);
pub const SESSIONS: u32 = 4;
/// The publisher's thread is the second in the configuration.
pub const PUBLISHER_THREAD: &str = "agents-1";

/// The nodes are stopped when it is dropped.
pub struct Venue {
    pub preset: Preset,
    /// The first node's multicast group, if it publishes.
    pub group: Option<SocketAddrV4>,
    /// `None` until [`Self::prepare_load`].
    load: Option<Load>,
}

impl Venue {
    /// Writes one node under `local`, or three under `replicated`, into the new directory `path`.
    pub fn create(args: &FeedArgs, path: &Path, is_cluster: bool, has_feed: bool) -> Result<Self> {
        let binary = args.binary.path()?;
        let mut preset = if is_cluster { Preset::cluster(&binary, path, 3)? } else { Preset::single(&binary, path)? };
        preset.set_all(&SMALL)?;
        preset.set_all(&[HIGH_RATE_LIMIT, SELF_TRADES, ("network.driver", "\"epoll\"")])?;
        preset.postpone_roll()?;
        if is_cluster {
            preset.set_policy("replicated")?;
            preset.set_all(&PATIENT)?;
        } else {
            preset.set_policy("local")?;
            preset.nodes[0].format()?;
        }
        preset.nodes[usize::from(has_feed)..].iter_mut().try_for_each(|node| node.remove("feed"))?;
        // Concurrent runs differ in the port and in the group.
        let [a, b, ..] = std::process::id().to_le_bytes();
        let group = SocketAddrV4::new(Ipv4Addr::new(239, 192, a, b), free_addresses(1)?[0].port());
        if has_feed {
            let first = &mut preset.nodes[0];
            first.set("feed.multicast", &format!("\"{group}\""))?;
            first.set("feed.multicast_interface", "\"127.0.0.1\"")?;
            first.set("feed.multicast_ttl", "0")?;
            first.set("feed.retransmit_networks", r#"["127.0.0.0/8"]"#)?;
            let thread = |agents| format!(r#"{{ idle = "park", agents = {agents} }}"#);
            first.set("thread", &format!("[{}, {}]", thread(ORDER_PATH), thread(r#"["publisher"]"#)))?;
        }
        let order_thread = format!(r#"[{{ idle = "park", agents = {ORDER_PATH} }}]"#);
        preset.nodes[usize::from(has_feed)..].iter_mut().try_for_each(|node| node.set("thread", &order_thread))?;
        Ok(Self { preset, group: has_feed.then_some(group), load: None })
    }

    /// Starts the nodes. In a cluster, the node at index `leader` leads.
    pub fn start(mut self, leader: usize) -> Result<Self> {
        self.preset.start_nodes()?;
        self.preset.lead(leader)?;
        self.prepare_load()?;
        self.wait_published()?;
        Ok(self)
    }

    pub fn prepare_load(&mut self) -> Result<()> {
        self.load = Some(self.preset.prepare_load(&self.preset.nodes[0].binary, SESSIONS)?);
        Ok(())
    }

    /// The address of the first node's TCP feed.
    pub fn feed(&self) -> Result<SocketAddr> {
        self.preset.nodes[0].process.as_ref().and_then(|process| process.feed()).context("the venue has no feed")
    }

    /// Waits until the first node has published all that any node has applied. Returns the last ITCH number, 0 without
    /// a feed.
    pub fn wait_published(&self) -> Result<u64> {
        let first = &self.preset.nodes[0];
        if self.group.is_some() {
            wait_for("a live feed", || first.counter(CounterId::FeedLive) == 1)?;
            let applied = self.preset.nodes.iter().map(|it| it.counter(CounterId::AppliedIndex));
            let applied = applied.max().unwrap_or(0);
            wait_for("the publisher", || first.counter(CounterId::FeedIndex) >= applied)?;
        }
        Ok(first.counter(CounterId::FeedMessages))
    }

    /// The usual mix of requests from the sessions with these indices, in the market with this index.
    pub fn load(&self, sessions: Range<usize>, market: usize, pace: Pace, duration: Duration) -> LoadOptions {
        let all = self.load.as_ref().expect("the load is prepared");
        let load = Load { logins: all.logins[sessions].to_vec(), markets: vec![all.markets[market]] };
        LoadOptions { driver: DriverKind::Epoll, ..load.options(&self.preset.addresses(), pace, duration) }
    }
}

/// How these venues differ from the preset.
pub fn changes<'a>(venues: impl IntoIterator<Item = &'a Venue>) -> BTreeSet<String> {
    venues.into_iter().flat_map(|venue| venue.preset.changes()).collect()
}

/// Fails unless every request of the run was completed, without a failover.
pub fn check_complete(outcome: &LoadOutcome) -> Result<()> {
    let counts = outcome.report.counts;
    ensure!(
        counts.completed == counts.sent && counts.sent > 0 && counts.failovers + counts.out_of_order == 0,
        "the load did not run cleanly: {counts:?}"
    );
    Ok(())
}

pub fn wait_for(what: &str, mut is_done: impl FnMut() -> bool) -> Result<()> {
    preset::wait_for(what, || is_done().then_some(()))
}
