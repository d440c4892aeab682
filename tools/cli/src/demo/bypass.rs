//! `lockstep demo --bypass`: compares the latency of the kernel's network stack with kernel bypass,
//! then trades under packet loss.
//!
//! Everything runs on two virtual NICs in private network namespaces, so the host is not modified.
//! The kernel removes them when the demo exits, even if it is killed.

use super::latency::{self, Cores};
use super::output::{log_line, print_line, print_table};
use super::{BUILD_NOTE, DemoError, SEED, SESSIONS, TIMEOUT, log_changes, single_node, stop, verify_streams};
use lockstep_admin_api::client::AdminClient;
use lockstep_admin_api::protocol::{BypassStatus, Command, SetBypass};
use lockstep_bench::load::report::LoadReport;
use lockstep_bench::measure::latency::{Summary, us};
use lockstep_bench::measure::stats::median;
use lockstep_bench::preset::{Load, Preset};
use lockstep_runtime::notation::Table;
use lockstep_runtime::process::signals;
use lockstep_xdp::{PacketLoss, VirtualWire};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

/// Kernel and bypass rounds are interleaved, so that a change in host load affects both.
const ROUNDS: u32 = 4;
/// Any port is free in the private namespace.
const CLIENT_PORT: u16 = 9001;
/// 1 % packet loss.
const LOSS_PPM: u32 = 10_000;
/// Requests per second across all sessions, during packet loss.
const RATE_PER_S: u64 = 600;

struct Demo {
    wire: VirtualWire,
    venue: Preset,
    address: SocketAddr,
    /// The session whose latency is measured.
    lone: Load,
    traders: Load,
    admin: AdminClient,
    cores: Cores,
}

pub fn run(binary: &Path, path: &Path, load: Duration) -> Result<(), DemoError> {
    print_line("This demo runs a venue with kernel bypass (AF_XDP) on a pair of virtual NICs.\n");
    let wire = VirtualWire::new(1).map_err(DemoError::Wire)?;
    let cores = Cores::of_this_machine();
    let address = SocketAddr::new(VirtualWire::VENUE.parse().expect("an IP address"), CLIENT_PORT);
    let mut venue = single_node(binary, &path.join("venue"))?;
    venue.nodes[0].move_clients(address)?;
    venue.set_policy("local")?;
    venue.set("network.bypass", "\"required\"")?;
    cores.tune(&mut venue)?;
    log_changes(&venue);
    venue.start_nodes()?;
    let mut traders = wire.as_client(|| venue.prepare_load(binary, SESSIONS + 1)).map_err(DemoError::Wire)??;
    let lone = Load { logins: traders.logins.split_off(SESSIONS as usize), markets: traders.markets.clone() };
    let mut demo = Demo { wire, admin: venue.nodes[0].admin()?, venue, address, lone, traders, cores };
    let status = demo.status()?;
    log_line(&format!(
        "venue on {address} with kernel bypass on {} (native XDP: {}, zero copy: {})",
        status.interface, status.native, status.zero_copy,
    ));
    demo.compare(load / (2 * ROUNDS))?;
    demo.trade_with_losses(load)?;
    stop(&mut demo.venue.nodes[0])?;
    print_line("\nResult: passed. In step 2, every response arrived exactly once and in order.");
    Ok(())
}

impl Demo {
    fn status(&mut self) -> Result<BypassStatus, DemoError> {
        Ok(self.admin.ask(Command::ShowBypass, None)?)
    }

    /// Measures the same load with and without bypass, in interleaved rounds.
    fn compare(&mut self, each: Duration) -> Result<(), DemoError> {
        print_line(&format!("1. Round trip of one order at a time, in microseconds{BUILD_NOTE}:"));
        log_line(&format!("{}; median of {ROUNDS} rounds", self.cores.describe()));
        let mut rounds: [Vec<Summary>; 2] = Default::default();
        let mut sent = 0;
        let mut responses = 0;
        for _ in 0..ROUNDS {
            for (permitted, summaries) in [false, true].into_iter().zip(&mut rounds) {
                if signals::stop_requested() {
                    return Err(DemoError::Interrupted);
                }
                let set = SetBypass { permitted, session: None, all: true };
                let before: BypassStatus = self.admin.ask(Command::SetBypass(set), None)?;
                match self.measure(each) {
                    Ok(report) => {
                        summaries.push(report.all);
                        // Like the packets, these include the warm-up.
                        responses += if permitted { report.counts.completed } else { 0 };
                    }
                    Err(error) => log_line(&format!("round not measured: {error}")),
                }
                sent += self.status()?.packets_sent - before.packets_sent;
            }
        }
        let [kernel, bypass] = rounds;
        if kernel.is_empty() || bypass.is_empty() {
            print_line("   It could not be measured. The detailed log says why.");
            return Ok(());
        }
        let mut table = Table::new(["", "kernel", "bypass", "ratio"]).align_numbers();
        let figures: [(&str, Figure); 3] =
            [("p50", |summary| summary.p50), ("p99", |summary| summary.p99), ("p99.9", |summary| summary.p99_9)];
        for (name, figure) in figures {
            let of = |rounds: &[Summary]| median(rounds.iter().map(figure));
            let kernel = of(&kernel);
            let bypass = of(&bypass);
            table.row(row(name, kernel, bypass));
        }
        print_table(&table);
        if sent < responses / 2 {
            print_line("   These times are unreliable: on this busy host, the kernel sent most replies.");
        }
        print_line(&format!("   {sent} packets bypassed the kernel."));
        Ok(())
    }

    fn measure(&self, each: Duration) -> anyhow::Result<LoadReport> {
        self.wire.as_client(|| latency::measure(&self.lone, self.address, self.cores, each))?
    }

    /// Drops packets in both directions while all sessions trade, then verifies every response.
    fn trade_with_losses(&mut self, load: Duration) -> Result<(), DemoError> {
        print_line(&format!("2. Drop 1 % of the packets in both directions, while {SESSIONS} clients trade."));
        let before = self.status()?;
        let address = self.address;
        let trade = || -> Result<_, DemoError> {
            let mut flow = self.traders.flow(SEED).map_err(DemoError::of_clients)?;
            flow.stop_when(signals::stop_requested);
            flow.connect(address, TIMEOUT).map_err(DemoError::of_clients)?;
            let loss = PacketLoss::new(VirtualWire::CLIENT_NIC, LOSS_PPM).map_err(DemoError::Wire)?;
            flow.trade(load, RATE_PER_S, &mut |_| !signals::stop_requested()).map_err(DemoError::of_clients)?;
            flow.drain(TIMEOUT).map_err(DemoError::of_clients)?;
            drop(loss);
            if signals::stop_requested() {
                return Err(DemoError::Interrupted);
            }
            let verified = verify_streams(&mut flow, address)?;
            flow.log_out(TIMEOUT).map_err(DemoError::of_clients)?;
            Ok(verified)
        };
        let verified = self.wire.as_client(trade).map_err(DemoError::Wire)??;
        if signals::stop_requested() {
            return Err(DemoError::Interrupted);
        }
        let after = self.status()?;
        print_line(&format!(
            "   Connections fell back to the kernel {} times ({} attempts failed).\n   \
             They were moved to the bypass {} times.",
            after.fallbacks - before.fallbacks,
            after.fallbacks_failed - before.fallbacks_failed,
            after.takeovers - before.takeovers
        ));
        print_line(&format!("   {} packets bypassed the kernel.", after.packets_sent - before.packets_sent));
        verified.print();
        Ok(())
    }
}

type Figure = fn(&Summary) -> u64;

fn row(name: &str, kernel: u64, bypass: u64) -> [String; 4] {
    let percent = bypass * 100 / kernel.max(1);
    let ratio = format!("{}.{:02}", percent / 100, percent % 100);
    [name.to_owned(), us(kernel), us(bypass), ratio]
}
