//! Three nodes and a gateway of the 24/7 preset, as processes, with the load's firms.

use super::{Policy, ReplicatedArgs, Route, SESSIONS};
use anyhow::{Context, Result};
use lockstep_bench::load::options::{LoadOptions, Pace};
use lockstep_bench::preset::{HIGH_RATE_LIMIT, Load, PATIENT, Preset, SMALL, wait_for};
use lockstep_bench::runner::file_error;
use lockstep_config::Config;
use lockstep_runtime::counters::histogram::CELLS;
use lockstep_runtime::counters::{CounterId, CountersView, STAGES};
use lockstep_venue_runner::process::VenueProcess;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

const NODES: usize = 3;

/// The processes stop when this is dropped.
pub(super) struct Venue {
    pub preset: Preset,
    load: Load,
    has_feed: bool,
}

impl Venue {
    /// Starts the processes in the new directory `dir`, and waits until they serve clients.
    pub fn start(
        binary: &Path,
        dir: &Path,
        policy: Policy,
        has_feed: bool,
        arguments: &ReplicatedArgs,
    ) -> Result<Self> {
        let mut preset = Preset::cluster(binary, dir, NODES)?;
        preset.set_policy(policy.name())?;
        preset.set_all(&[HIGH_RATE_LIMIT])?;
        if !has_feed {
            preset.nodes.iter_mut().try_for_each(|node| node.remove("feed"))?;
        }
        if arguments.small {
            preset.set_all(&[&SMALL[..], &PATIENT].concat())?;
        }
        preset.start_nodes()?;
        let load = preset.prepare_load(&std::env::current_exe()?, SESSIONS)?;
        let mut venue = Self { preset, load, has_feed };
        let is_live = || !has_feed || venue.counters(CounterId::FeedLive).all(|live| live == 1);
        wait_for("the feed of each node", || is_live().then_some(()))?;
        if arguments.path.contains(&Route::Gateway) {
            venue.preset.start_gateway()?;
        }
        Ok(venue)
    }

    /// The load for this venue or for its baseline.
    pub fn load(&self, addresses: &[SocketAddr], pace: Pace, duration: Duration) -> LoadOptions {
        let mut options = self.load.options(addresses, pace, duration);
        if pace == super::ONE_AT_A_TIME {
            options.logins.truncate(1);
        }
        options
    }

    pub fn addresses(&self, route: Route) -> Vec<SocketAddr> {
        match route {
            Route::Direct => self.preset.addresses(),
            Route::Gateway => vec![self.preset.gateway.address],
        }
    }

    /// The loopback address of the nodes and the gateway. It is random, so no other process uses it.
    pub fn hosts(&self) -> Vec<IpAddr> {
        vec![self.preset.gateway.address.ip()]
    }

    pub fn leader(&self) -> Result<&VenueProcess> {
        let leader = &self.preset.nodes[self.preset.await_leader()?];
        Ok(leader.process.as_ref().expect("the nodes run until the venue is dropped"))
    }

    pub fn leader_resident_mb(&self) -> Result<u64> {
        let path = format!("/proc/{}/status", self.leader()?.id());
        let status = std::fs::read_to_string(&path).map_err(file_error(path.as_ref()))?;
        let kib = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.split_whitespace().next());
        Ok(kib.with_context(|| format!("{path} has no VmRSS"))?.parse::<u64>()? * 1024 / 1_000_000)
    }

    pub fn segment_bytes(&self) -> Result<u64> {
        Ok(Config::load(&self.preset.nodes[0].config)?.journal.segment_bytes)
    }

    pub fn term(&self) -> u64 {
        self.counters(CounterId::Term).max().unwrap_or(0)
    }

    /// The cells of the latency histograms, in the order of [`STAGES`]. They are summed over the nodes, because the
    /// leader may change.
    pub fn stage_cells(&self) -> Result<Vec<u64>> {
        let mut sums = vec![0_u64; STAGES.len() * CELLS];
        for node in &self.preset.nodes {
            let path = &node.counters;
            let sample = CountersView::open(path).and_then(|view| view.sample()).map_err(file_error(path))?;
            for (stage, sums) in STAGES.iter().zip(sums.chunks_mut(CELLS)) {
                let cells = sample.series(CounterId::OrderLatency, stage).into_iter().flat_map(|series| &series.cells);
                sums.iter_mut().zip(cells).for_each(|(sum, cell)| *sum = sum.wrapping_add(*cell));
            }
        }
        Ok(sums)
    }

    /// Waits until every feed has caught up, so that this work does not slow the baseline.
    pub fn await_published(&self) -> Result<()> {
        let applied = self.counters(CounterId::AppliedIndex).max().unwrap_or(0);
        let is_current = || !self.has_feed || self.counters(CounterId::FeedIndex).all(|index| index >= applied);
        wait_for("the feeds to catch up", || is_current().then_some(()))
    }

    fn counters(&self, id: CounterId) -> impl Iterator<Item = u64> {
        self.preset.nodes.iter().map(move |node| node.counter(id))
    }
}
