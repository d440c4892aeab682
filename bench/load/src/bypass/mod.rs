//! `bench bypass`: compares kernel bypass with the kernel's network stack, on the NICs of two machines.
//!
//! ```text
//! lockstep bench bypass --interface eth1       on the first machine: echoes messages
//! lockstep bench bypass --peer 192.0.2.10      on the second one: measures, prints both columns
//! lockstep bench bypass --cable eth1 eth2      both sides, on two local NICs connected by a cable
//! lockstep bench bypass                        both sides, on local virtual NICs
//! ```
//! One 60-byte message is in flight. The client selects kernel or bypass in its messages,
//! interleaved every 20 ms on the same connection, so that changes in host load affect both. Each
//! response carries its data path, and only counts if that is the selected one.

mod client;
mod server;

use crate::measure::latency::{Latency, Summary};
use crate::measure::pauses::{PauseMeter, Pauses, Spoiled};
use crate::measure::setting::Setting;
use crate::measure::thread::{Idle, describe, pin};
use crate::measure::thread::{in_own_thread, join};
use crate::runner::options::{DAY, duration_in};
use crate::runner::table::{cells, decimal, latency_table};
use crate::runner::{Report, progress};
use anyhow::{Result, anyhow};
use clap::Args;
use client::Client;
use lockstep_xdp::VirtualWire;
use serde::Serialize;
use server::Server;
use std::fmt;
use std::io::{self, Write};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const MESSAGE_BYTES: usize = 60;
/// First byte of a request: the selected data path. First byte of a response: the one that was
/// used.
const KERNEL: u8 = 0;
const BYPASS: u8 = 1;

const ROUND: Duration = Duration::from_millis(20);
/// Round trips within this time after a switch only count towards the maximum.
const SWITCH_TIME: Duration = Duration::from_millis(5);
/// A response that takes longer means that the connection is broken.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Args)]
pub struct BypassArgs {
    /// NIC for kernel bypass on this machine. Without --peer, runs the echo server on it until
    /// Ctrl-C
    #[arg(long, value_name = "NAME")]
    pub interface: Option<String>,
    /// Address of the echo server to measure against
    #[arg(long, value_name = "ADDRESS")]
    pub peer: Option<IpAddr>,
    /// Measure between two local NICs that are connected by a cable. Nothing else may use them
    #[arg(long, num_args = 2, value_names = ["NIC", "NIC"], conflicts_with_all = ["interface", "peer"])]
    pub cable: Vec<String>,
    /// Port of the echo server
    #[arg(long, default_value_t = 9_777)]
    pub port: u16,
    /// How long to measure
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration_in(Duration::from_millis(1)..=DAY))]
    pub duration: Duration,
    /// Core of the thread, which always spins
    #[arg(long, value_name = "CORE")]
    pub core: Option<usize>,
}

/// Latencies with the kernel and with kernel bypass, in ns.
#[derive(Clone, Debug, Serialize)]
pub struct BypassReport {
    pub setting: Setting,
    /// How kernel bypass uses the echo server's NIC. Empty if the server is remote; it prints this
    /// itself.
    pub nic: String,
    pub kernel: Summary,
    pub bypass: Summary,
    pub pauses: Pauses,
    pub spoiled: Spoiled,
    /// The longest round trip during a switch of the data path.
    pub change_ns_max: u64,
    /// Responses that took the wrong data path. They are excluded from both columns.
    pub uncounted: u64,
    /// Why the server fell back to the kernel while bypass was selected; empty if it never did.
    pub reason: String,
}

impl Report for BypassReport {
    fn setting(&self) -> Option<&Setting> {
        Some(&self.setting)
    }

    fn invalid_reasons(&self) -> Vec<String> {
        if self.kernel.count == 0 || self.bypass.count == 0 {
            vec!["the connection was never bypassed".to_owned()]
        } else if self.uncounted * 10 > self.bypass.count {
            // The round trips that stayed bypassed are then a selection of the good ones.
            vec![format!(
                "{} round trips took the wrong data path, and only {} were bypassed",
                self.uncounted, self.bypass.count
            )]
        } else {
            Vec::new()
        }
    }
}

impl fmt::Display for BypassReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.nic.is_empty() {
            writeln!(f, "{}", self.nic)?;
        }
        let mut table = latency_table([("kernel", &self.kernel), ("bypass", &self.bypass)]);
        let figures = |it: &Summary| [it.min, it.p50, it.p90, it.p99, it.p99_9, it.p99_99];
        let pairs = figures(&self.bypass).into_iter().zip(figures(&self.kernel));
        let ratios = pairs.map(|(bypass, kernel)| decimal(bypass as f64 / kernel.max(1) as f64));
        table.row(cells!["bypass / kernel", ""].into_iter().chain(ratios));
        writeln!(
            f,
            "{table}longest round trip while switching: {} µs; round trips on the wrong data path: {}",
            self.change_ns_max / 1000,
            self.uncounted
        )?;
        f.write_str(&self.pauses.explain(&self.spoiled))?;
        if !self.reason.is_empty() {
            writeln!(f, "fallback reason: {}", self.reason)?;
        }
        Ok(())
    }
}

/// Measures, or runs the echo server until `stop` is set and returns `None`.
pub fn run(args: &BypassArgs, out: &mut dyn Write, stop: &AtomicBool) -> Result<Option<BypassReport>> {
    let interface = args.interface.as_deref();
    match (args.peer, interface) {
        (Some(peer), _) => {
            let address = SocketAddr::new(peer, args.port);
            measure(address, interface, args).map(Some)
        }
        (None, Some(interface)) => {
            args.core.map(pin).transpose()?;
            let any = SocketAddr::from(([0, 0, 0, 0], args.port));
            let mut server = Server::new(interface, any)?;
            let line = server.describe();
            writeln!(out, "{line}\non the other machine: lockstep bench bypass --peer ADDRESS --port {}", args.port)?;
            server.serve(stop);
            Ok(None)
        }
        (None, None) => on_this_machine(args).map(Some),
    }
}

/// Runs both sides on this machine, in separate threads because they leave the host's network
/// namespace.
fn on_this_machine(args: &BypassArgs) -> Result<BypassReport> {
    let cable_error = |error| anyhow!("cannot take these NICs for the measurement ({error}); it needs root and `ip`");
    let virtual_error = |error: io::Error| {
        anyhow!("virtual NICs need root and `ip` ({error}); for real ones, use --cable, or --interface and --peer")
    };
    let stop = AtomicBool::new(false);
    let both = || {
        let (wire, nic) = match args.cable.as_slice() {
            [venue, client] => {
                let wire = VirtualWire::over_cable([venue, client]);
                (wire.map_err(cable_error)?, venue.as_str())
            }
            _ => {
                let wire = VirtualWire::new(1);
                let wire = wire.map_err(virtual_error)?;
                (wire, VirtualWire::NIC)
            }
        };
        let venue: IpAddr = VirtualWire::VENUE.parse().expect("an address");
        let address = SocketAddr::new(venue, args.port);
        let (ready, is_ready) = std::sync::mpsc::channel();
        std::thread::scope(|scope| {
            let server = scope.spawn(|| {
                let created = Server::new(nic, address);
                // The other thread waits for this.
                let _ = ready.send(created.as_ref().ok().map(Server::describe));
                created.map(|mut server| server.serve(&stop))
            });
            let report = match is_ready.recv() {
                Ok(Some(nic)) => wire.as_client(|| {
                    let report = measure(address, None, args)?;
                    Ok(BypassReport { nic, ..report })
                }),
                // The server's own error is returned below.
                _ => Err(io::ErrorKind::NotConnected.into()),
            };
            stop.store(true, Ordering::Relaxed);
            join(server)?;
            report.map_err(virtual_error)?
        })
    };
    in_own_thread(both)
}

fn measure(address: SocketAddr, interface: Option<&str>, args: &BypassArgs) -> Result<BypassReport> {
    // Not earlier: a server thread on this machine would inherit the core, and both would spin on it.
    args.core.map(pin).transpose()?;
    let mut client = Client::connect(address, interface)?;
    let mut times = [Latency::new(), Latency::new()];
    let mut changes = Latency::new();
    let mut uncounted = 0;
    progress::status(format!("measuring for {:?}", args.duration));
    let began = Instant::now();
    let mut pauses = Pauses::default();
    while began.elapsed() < args.duration {
        for chosen in [KERNEL, BYPASS] {
            client.choose(chosen);
            let changed = Instant::now();
            while changed.elapsed() < SWITCH_TIME {
                changes.record(client.round(&mut || {})?.0);
            }
            // A switch may block in the kernel, which is not a pause.
            let mut meter = PauseMeter::start();
            while changed.elapsed() < SWITCH_TIME + ROUND {
                let (ns, data_path) = client.round(&mut || meter.cycle())?;
                if data_path == chosen { times[usize::from(chosen)].record(ns) } else { uncounted += 1 }
            }
            pauses = Pauses::sum([pauses, meter.pauses]);
        }
    }
    let layout = format!(
        "client {}, {}",
        describe(args.core, Idle::Spin),
        match interface {
            Some(interface) => format!("with kernel bypass on {interface}, too"),
            None => "kernel socket".to_owned(),
        }
    );
    Ok(BypassReport {
        setting: Setting::new(client.driver(), "none", &layout),
        nic: String::new(),
        kernel: times[0].summary(),
        bypass: times[1].summary(),
        pauses,
        spoiled: pauses.in_closed_loop(1, times[0].count().min(times[1].count())),
        change_ns_max: changes.summary().max,
        uncounted,
        reason: client.reason(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn args() -> BypassArgs {
        BypassArgs {
            interface: None,
            peer: None,
            cable: Vec::new(),
            port: 9_777,
            duration: Duration::from_secs(1),
            core: None,
        }
    }

    /// The figures are meaningless here, but both columns must have samples. This is one test
    /// because two would compete for cores.
    #[test]
    fn measures_both_paths_on_virtual_and_cabled_nics() {
        let host = || {
            // Enters a private network namespace, in which the test can create NICs.
            if let Err(error) = VirtualWire::new(1) {
                return eprintln!("SKIP: {error}");
            }
            measure_until_valid("venue0", &[]);
            measure_until_valid("port0", &["port0", "port1"]);
        };
        std::thread::spawn(host).join().unwrap();
    }

    /// Retries, because on a busy machine a round may be too short for the switch.
    fn measure_until_valid(nic: &str, cable: &[&str]) {
        const TRIES: u32 = 20;
        let mut report = String::new();
        for _ in 0..TRIES {
            if !cable.is_empty() {
                let mut ip = std::process::Command::new("timeout");
                ip.args("10m ip link add port0 type veth peer name port1".split(' '));
                assert!(ip.status().unwrap().success());
            }
            let args = BypassArgs { cable: cable.iter().map(|&nic| nic.to_owned()).collect(), ..args() };
            let measured = run(&args, &mut Vec::new(), &AtomicBool::new(false));
            let measured = measured.unwrap().unwrap();
            assert!(measured.nic.starts_with(nic), "{measured}");
            report = measured.to_string();
            if measured.kernel.count > 0 && measured.bypass.count > 0 {
                // Regression: one bypassed round trip made a run valid, however many had fallen back.
                let fallen_back = BypassReport { uncounted: measured.bypass.count, ..measured.clone() };
                assert!(!fallen_back.invalid_reasons().is_empty());
                assert!(BypassReport { uncounted: 0, ..measured }.invalid_reasons().is_empty());
                return assert!(report.contains("bypass / kernel"), "{report}");
            }
        }
        panic!("{report}");
    }

    #[test]
    fn reports_missing_nic_and_unreachable_peer() {
        let stop = AtomicBool::new(true);
        let of = |args: BypassArgs| run(&args, &mut Vec::new(), &stop).unwrap_err().to_string();
        let interface = Some("lockstep-none".to_owned());
        let error = of(BypassArgs { interface, ..args() });
        assert!(error.contains("lockstep-none"), "{error}");
        let error = of(BypassArgs { cable: ["lockstep-a", "lockstep-b"].map(str::to_owned).into(), ..args() });
        assert!(error.contains("root"), "{error}");
        // Nothing listens on this loopback port.
        let peer = Some(IpAddr::from([127, 0, 0, 1]));
        let error = of(BypassArgs { peer, port: 1, ..args() });
        assert!(error.contains("--interface NIC"), "{error}");
    }
}
