//! `lockstep-dev bench fix`: the cost of the FIX translator, in front of a gateway and one node.
//!
//! Orders alternate between a buy and a sell at one price, so each has two reports and the book stays empty.

mod clients;

use crate::binary::BinaryArgs;
use anyhow::{Context, Result};
use clap::{Args, value_parser};
use clients::{Client, Protocol};
use lockstep_bench::measure::setting::Setting;
use lockstep_bench::measure::stats::{median, per_second};
use lockstep_bench::preset::{HIGH_RATE_LIMIT, Load, Preset, SELF_TRADES};
use lockstep_bench::runner::options::DirArgs;
use lockstep_bench::runner::table::{cells, list, report_table};
use lockstep_bench::runner::{Report, Target, file_error, progress};
use lockstep_venue_runner::child::WithDeadline;
use serde::Serialize;
use std::path::Path;
use std::process::Command;
use std::{fmt, fs};

const RATIO_MAX: f64 = 1.35;
/// The orders that the client sends at once while processor time is measured.
const BURST: u32 = 100;
/// The kernel counts processor time in ticks of 10 ms.
const CPU_NS_MIN: u64 = 500_000_000;

#[derive(Debug, Args)]
pub struct FixArgs {
    /// Orders for the processor time, sent in bursts of 100
    #[arg(long, value_name = "N", default_value_t = 500_000, value_parser = value_parser!(u32).range(100..=10_000_000))]
    orders: u32,
    /// Number of interleaved rounds for the latency
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// Orders of each round and path, sent one at a time
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = value_parser!(u32).range(1..=10_000))]
    samples: u32,
    #[command(flatten)]
    binary: BinaryArgs,
    #[command(flatten)]
    dir: DirArgs,
}

#[derive(Debug, Serialize)]
pub struct FixReport {
    setting: Setting,
    /// The median round trip of each round.
    fix_p50_ns: Vec<u64>,
    relay_p50_ns: Vec<u64>,
    /// The median of the rounds' ratios.
    ratio: f64,
    orders: u32,
    orders_per_cpu_second: Option<u64>,
}

pub fn run(args: &FixArgs) -> Result<FixReport> {
    args.dir.with(|dir| {
        let binary = args.binary.path()?;
        let mut venue = Preset::single(&binary, dir)?;
        venue.set_policy("local")?;
        venue.set_all(&[HIGH_RATE_LIMIT, SELF_TRADES])?;
        venue.postpone_roll()?;
        venue.gateway.set("gateway.stale_after", "\"1m\"")?;
        venue.gateway.set("gateway.grace", "\"2m\"")?;
        venue.nodes[0].format()?;
        venue.start_nodes()?;
        let load = venue.prepare_load(&binary, 2)?;
        venue.start_gateway()?;
        measure(args, &binary, &venue, &load)
    })
}

fn measure(args: &FixArgs, binary: &Path, venue: &Preset, load: &Load) -> Result<FixReport> {
    let gateway = venue.gateway.address;
    let config = venue.gateway.directory().join("fix.toml");
    let text = format!("listen = \"127.0.0.1:0\"\ngateways = [\"{gateway}\"]\nstale_after = \"1m\"\n");
    fs::write(&config, text).map_err(file_error(&config))?;
    let mut translator = Command::new(binary).args(["fix", "--end-with-parent", "--config"]).arg(config).start()?;
    let address = translator.wait_for_line("fix: listening on ")?.parse()?;
    let mut fix = Client::log_on(Protocol::Fix, address, &load.logins[0], load.markets[0])?;
    let mut ouch = Client::log_on(Protocol::Ouch, clients::start_relay(gateway)?, &load.logins[1], load.markets[0])?;

    let mut fix_p50_ns = Vec::new();
    let mut relay_p50_ns = Vec::new();
    // The first round is the warm-up.
    for _ in progress::track("rounds", 0..args.rounds as usize + 1) {
        for (client, rounds) in [(&mut fix, &mut fix_p50_ns), (&mut ouch, &mut relay_p50_ns)] {
            // An even number leaves no order for the other client to trade with.
            let samples: Result<Vec<_>> = (0..args.samples.next_multiple_of(2)).map(|_| client.trade(1)).collect();
            rounds.push(median(samples?));
        }
    }
    fix_p50_ns.remove(0);
    relay_p50_ns.remove(0);
    drop(ouch);

    let bursts = args.orders / BURST;
    let before_ns = cpu_time_ns(translator.id())?;
    for _ in 0..bursts {
        fix.trade(BURST)?;
    }
    let cpu_ns = cpu_time_ns(translator.id())? - before_ns;
    Ok(FixReport {
        setting: Setting::new(
            "auto",
            "local",
            "a node, a gateway, the translator and the client on one machine, parked",
        )
        .with_changes(venue.changes().into_iter().chain([r#"stale_after = "1m" in fix.toml"#.to_owned()])),
        ratio: median(fix_p50_ns.iter().zip(&relay_p50_ns).map(|(fix, relay)| *fix as f64 / *relay as f64)),
        fix_p50_ns,
        relay_p50_ns,
        orders: bursts * BURST,
        orders_per_cpu_second: (cpu_ns >= CPU_NS_MIN).then(|| per_second((bursts * BURST).into(), cpu_ns)),
    })
}

/// User and system time of all threads: `utime` and `stime` of proc_pid_stat(5).
fn cpu_time_ns(pid: u32) -> Result<u64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let (_, fields) = stat.rsplit_once(") ").context("/proc/PID/stat has no command")?;
    let ticks: u64 = fields.split(' ').skip(11).take(2).map(str::parse::<u64>).sum::<Result<_, _>>()?;
    Ok(ticks * 1_000_000_000 / rustix::param::clock_ticks_per_second())
}

impl Report for FixReport {
    fn setting(&self) -> Option<&Setting> {
        Some(&self.setting)
    }

    fn targets(&self) -> Vec<Target> {
        vec![Target::at_most("p50, translator / byte relay", self.ratio, RATIO_MAX)]
    }
}

impl fmt::Display for FixReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.orders_per_cpu_second {
            Some(rate) => writeln!(f, "{} orders: {rate} per processor second of the translator", self.orders)?,
            None => writeln!(f, "{} orders are too few to measure the processor time: raise --orders", self.orders)?,
        }
        let mut table = report_table(["path", "p50 µs", "rounds"]);
        for (name, ns) in [("FIX, translator", &self.fix_p50_ns), ("OUCH, byte relay", &self.relay_p50_ns)] {
            let us = ns.iter().map(|ns| ns / 1_000);
            table.row(cells![name, median(us.clone()), list(us)]);
        }
        table.fmt(f)
    }
}
