//! `lockstep demo --bypass`: the same orders with the kernel's network stack and with kernel bypass, and trading goes on
//! while packets are lost.
//!
//! Everything runs on two virtual network cards in namespaces of their own, so nothing of the host changes. The kernel
//! removes them when the demo ends, also when it is interrupted or killed.

use super::latency::{self, Cores, LatencyError};
use super::{DemoError, LogBufferPlace, PATIENCE, SEED, SESSIONS, say, say_table};
use crate::table::Table;
use lockstep_api::admin::client::AdminClient;
use lockstep_api::admin::protocol::{BypassStatus, Command, SetBypass};
use lockstep_bench::measure::latency::{Summary, us};
use lockstep_bench::measure::stats::median;
use lockstep_runtime::signals;
use lockstep_testkit::flow::Flow;
use lockstep_testkit::venue::{self, VenueDir, VenueOptions, VenueProcess};
use lockstep_xdp::{PacketLoss, VirtualWire};
use std::path::Path;
use std::time::Duration;

/// Kernel and bypass are measured by turns, so that a change of the machine's load meets both.
const ROUNDS: u32 = 4;
/// One packet of a hundred.
const LOST_OF_A_MILLION: u32 = 10_000;
/// Requests a second of all sessions together, while packets are lost.
const RATE_PER_S: u64 = 600;

struct Demo {
    wire: VirtualWire,
    folder: VenueDir,
    venue: VenueProcess,
    admin: AdminClient,
    cores: Cores,
}

pub fn run(binary: &Path, path: &Path, load: Duration) -> Result<(), DemoError> {
    let wire = VirtualWire::new(1).map_err(DemoError::Wire)?;
    let log_buffer = LogBufferPlace::new(path, "bypass");
    let cores = Cores::of_this_machine();
    let plan = VenueOptions {
        policy: "local",
        // One more for the latency. It trades in a symbol of its own.
        sessions: SESSIONS + 1,
        symbols: ["AAPL", "MSFT", latency::SYMBOL].map(str::to_owned).into(),
        more: cores.layout().to_owned(),
        network: "bypass = \"required\"".to_owned(),
        listen: format!("{}:0", VirtualWire::VENUE),
        allow_volatile: true,
        log_buffer: Some(log_buffer.0.clone()),
        ..VenueOptions::default()
    };
    let folder = VenueDir::create(path, plan)?;
    venue::format(binary, &folder)?;
    let venue = VenueProcess::start(binary, &folder)?;
    let admin = AdminClient::connect_within(&folder.admin_socket(), PATIENCE)?;
    let mut demo = Demo {
        wire,
        folder,
        venue,
        admin,
        cores,
    };
    let status = demo.status()?;
    say(&format!(
        "venue on {} with kernel bypass on {} (native XDP: {}, zero copy: {}), process {}",
        demo.venue.address,
        status.interface,
        status.native,
        status.zero_copy,
        demo.venue.id()
    ));
    demo.compare(load / (2 * ROUNDS))?;
    demo.trade_with_losses(load)?;
    demo.venue.stop()?;
    say("the venue has stopped cleanly; the virtual network is gone when this command ends");
    Ok(())
}

impl Demo {
    fn status(&mut self) -> Result<BypassStatus, DemoError> {
        Ok(self.admin.ask(Command::ShowBypass, None)?)
    }

    /// Measures the same load with and without bypass, by turns.
    fn compare(&mut self, each: Duration) -> Result<(), DemoError> {
        say(&format!(
            "latency, closed loop, one order in flight, {}, median of {ROUNDS} rounds, µs",
            self.cores.describe()
        ));
        let mut rounds: [Vec<Summary>; 2] = Default::default();
        let mut sent = 0;
        for _ in 0..ROUNDS {
            for (permitted, summaries) in [false, true].into_iter().zip(&mut rounds) {
                if signals::stop_requested() {
                    return Err(DemoError::Interrupted);
                }
                let set = SetBypass {
                    permitted,
                    session: None,
                    all: true,
                };
                let before: BypassStatus = self.admin.ask(Command::SetBypass(set), None)?;
                match self.measure(each) {
                    Ok(summary) => summaries.push(summary),
                    Err(error) => say(&format!("  a round without figures: {error}")),
                }
                sent += self.status()?.packets_sent - before.packets_sent;
            }
        }
        let [kernel, bypass] = rounds;
        if kernel.is_empty() || bypass.is_empty() {
            say("  no figures: this machine is too busy to measure");
            return Ok(());
        }
        let mut table = Table::new(["", "kernel", "bypass", "ratio"]).align_numbers();
        let figures: [(&str, Figure); 3] = [
            ("p50", |summary| summary.p50),
            ("p99", |summary| summary.p99),
            ("p99.9", |summary| summary.p99_9),
        ];
        for (name, figure) in figures {
            let of = |rounds: &[Summary]| median(rounds.iter().map(figure));
            let (kernel, bypass) = (of(&kernel), of(&bypass));
            table.row(row(name, kernel, bypass));
        }
        say_table(&table);
        let answered: u64 = bypass.iter().map(|summary| summary.count).sum();
        if sent < answered / 2 {
            say(
                "  the host is so busy that the kernel carried most answers of both columns: they mean little",
            );
        }
        say(&format!(
            "  {sent} packets left without the kernel. On virtual cards the kernel copies each packet; a real card \
             with zero copy gains more"
        ));
        Ok(())
    }

    fn measure(&self, each: Duration) -> Result<Summary, LatencyError> {
        let (folder, address) = (&self.folder, self.venue.address);
        let load = || latency::load(folder, address, SESSIONS + 1, self.cores, each);
        let loaded = self.wire.as_client(load);
        let failed = |error| LatencyError::Invalid(vec![format!("namespace: {error}")]);
        Ok(loaded.map_err(failed)??.all)
    }

    /// Loses packets in both directions while all sessions trade, and then checks every answer.
    fn trade_with_losses(&mut self, load: Duration) -> Result<(), DemoError> {
        let before = self.status()?;
        let mut folder = self.folder.clone();
        folder
            .plan
            .symbols
            .retain(|symbol| symbol != latency::SYMBOL);
        let address = self.venue.address;
        let trade = || -> Result<_, DemoError> {
            let mut flow =
                Flow::of_first(&folder, SESSIONS, SEED).map_err(DemoError::of_clients)?;
            flow.stop_when(signals::stop_requested);
            flow.connect(address, PATIENCE)
                .map_err(DemoError::of_clients)?;
            let loss = PacketLoss::new(VirtualWire::CLIENT_NIC, LOST_OF_A_MILLION)
                .map_err(DemoError::Wire)?;
            flow.trade(load, RATE_PER_S, &mut |_| !signals::stop_requested())
                .map_err(DemoError::of_clients)?;
            flow.settle(PATIENCE).map_err(DemoError::of_clients)?;
            drop(loss);
            let remembered = flow.totals();
            flow.reread_streams(address, PATIENCE)
                .map_err(DemoError::of_clients)?;
            flow.check_trades().map_err(DemoError::of_clients)?;
            flow.log_out(PATIENCE).map_err(DemoError::of_clients)?;
            Ok(remembered)
        };
        let sums = self.wire.as_client(trade).map_err(DemoError::Wire)??;
        if signals::stop_requested() {
            return Err(DemoError::Interrupted);
        }
        let after = self.status()?;
        say(&format!(
            "one packet of 100 lost, both ways, for {} s: {SESSIONS} sessions sent {} requests\n  \
             the kernel took connections back {} times ({} attempts failed), and they left it {} times\n  \
             every one of {} answers came, once and in order; the day, read again, is the same",
            load.as_secs(),
            sums.requests,
            after.fallbacks - before.fallbacks,
            after.fallbacks_failed - before.fallbacks_failed,
            after.takeovers - before.takeovers,
            sums.acknowledgements
        ));
        Ok(())
    }
}

type Figure = fn(&Summary) -> u64;

fn row(name: &str, kernel: u64, bypass: u64) -> [String; 4] {
    let percent = bypass * 100 / kernel.max(1);
    let ratio = format!("{}.{:02}", percent / 100, percent % 100);
    [name.to_owned(), us(kernel), us(bypass), ratio]
}
