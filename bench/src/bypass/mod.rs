//! `bench bypass`: compares kernel bypass with the kernel's network stack, on the network cards of two machines.
//!
//! ```text
//! lockstep bench bypass --interface eth1       on the first machine: echoes messages
//! lockstep bench bypass --peer 192.0.2.10      on the second one: measures, prints both columns
//! lockstep bench bypass --cable eth1 eth2      both on two cards of this machine, which a cable connects
//! lockstep bench bypass                        both on virtual network cards of this machine
//! ```
//! One message of 60 bytes is on its way. The client chooses kernel or bypass in its messages, by turns of 20 ms on the
//! same connection, so that a change of the machines' load affects both. Each answer says which of the two sent it, and
//! counts only if this is what the client has chosen.

mod client;
mod server;
pub mod targets;

use crate::measure::latency::{Latency, Summary};
use crate::measure::setting::Setting;
use crate::measure::thread::{Idle, describe, pin};
use crate::measure::thread::{in_own_thread, join};
use crate::runner::options::{DAY, duration_in};
use crate::runner::table::{Table, cells, decimal};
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
/// First byte of a message: the client's choice. First byte of an answer: which of the two sent it.
const KERNEL: u8 = 0;
const BYPASS: u8 = 1;

const ROUND: Duration = Duration::from_millis(20);
/// After a change, the first round trips are not counted, except for the longest one.
const SWITCH_TIME: Duration = Duration::from_millis(5);
/// No answer takes longer, unless the connection is broken.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Args)]
pub struct BypassArgs {
    /// Network card for kernel bypass on this machine. Without --peer: echo messages there until Ctrl-C
    #[arg(long, value_name = "NAME")]
    pub interface: Option<String>,
    /// Address of the machine that echoes: measure
    #[arg(long, value_name = "ADDRESS")]
    pub peer: Option<IpAddr>,
    /// Two network cards of this machine which a cable connects: measure between them. Nothing else may use them
    #[arg(long, num_args = 2, value_names = ["NIC", "NIC"], conflicts_with_all = ["interface", "peer"])]
    pub cable: Vec<String>,
    /// Port of the machine that echoes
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
    /// How kernel bypass uses the card of the side that echoes. Empty if this is another machine, which prints it there.
    pub card: String,
    pub kernel: Summary,
    pub bypass: Summary,
    /// The longest answer during a change between the two.
    pub change_ns_max: u64,
    /// Answers that were not sent the way the client had chosen. They are in no column.
    pub uncounted: u64,
    /// Why the kernel carried answers that should have had kernel bypass; empty if none did.
    pub reason: String,
}

impl Report for BypassReport {
    fn setting(&self) -> Option<&Setting> {
        Some(&self.setting)
    }

    fn invalid_reasons(&self) -> Vec<String> {
        let is_empty = self.kernel.count == 0 || self.bypass.count == 0;
        Vec::from_iter(is_empty.then(|| "the connection was never bypassed".to_owned()))
    }
}

impl fmt::Display for BypassReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.card.is_empty() {
            writeln!(f, "{}", self.card)?;
        }
        let mut table = Table::latencies([("kernel", &self.kernel), ("bypass", &self.bypass)]);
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
        if !self.reason.is_empty() {
            writeln!(f, "fallback reason: {}", self.reason)?;
        }
        Ok(())
    }
}

/// Measures, or echoes until `stop` is set, and then returns nothing.
pub fn run(
    args: &BypassArgs,
    out: &mut dyn Write,
    stop: &AtomicBool,
) -> Result<Option<BypassReport>> {
    if let Some(core) = args.core {
        pin(core)?;
    }
    let interface = args.interface.as_deref();
    match (args.peer, interface) {
        (Some(peer), _) => {
            let address = SocketAddr::new(peer, args.port);
            measure(address, interface, args).map(Some)
        }
        (None, Some(interface)) => {
            let any = SocketAddr::from(([0, 0, 0, 0], args.port));
            let mut server = Server::new(interface, any)?;
            let line = server.describe();
            writeln!(
                out,
                "{line}\non the other machine: lockstep bench bypass --peer ADDRESS --port {}",
                args.port
            )?;
            server.serve(stop);
            Ok(None)
        }
        (None, None) => on_this_machine(args).map(Some),
    }
}

/// Runs both sides on this machine, in threads of their own, because these leave the host's network.
fn on_this_machine(args: &BypassArgs) -> Result<BypassReport> {
    let cable_error = |error| {
        anyhow!("cannot take these NICs for the measurement ({error}); it needs root and `ip`")
    };
    let virtual_error = |error: io::Error| {
        anyhow!(
            "virtual NICs need root and `ip` ({error}); for real ones, use --cable, or --interface and --peer"
        )
    };
    let stop = AtomicBool::new(false);
    let both = || {
        let (wire, card) = match args.cable.as_slice() {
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
                let made = Server::new(card, address);
                // The other thread waits for this.
                let _ = ready.send(made.as_ref().ok().map(Server::describe));
                made.map(|mut server| server.serve(&stop))
            });
            let report = match is_ready.recv() {
                Ok(Some(card)) => wire.as_client(|| {
                    let report = measure(address, None, args)?;
                    Ok(BypassReport { card, ..report })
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

fn measure(
    address: SocketAddr,
    interface: Option<&str>,
    args: &BypassArgs,
) -> Result<BypassReport> {
    let mut client = Client::connect(address, interface)?;
    let (mut times, mut changes) = ([Latency::new(), Latency::new()], Latency::new());
    let mut uncounted = 0;
    progress::status(format!("measuring for {:?}", args.duration));
    let began = Instant::now();
    while began.elapsed() < args.duration {
        for chosen in [KERNEL, BYPASS] {
            client.choose(chosen);
            let changed = Instant::now();
            while changed.elapsed() < SWITCH_TIME {
                changes.record(client.round()?.0);
            }
            while changed.elapsed() < SWITCH_TIME + ROUND {
                let (ns, data_path) = client.round()?;
                match data_path == chosen {
                    true => times[usize::from(chosen)].record(ns),
                    false => uncounted += 1,
                }
            }
        }
    }
    let layout = format!(
        "client {}, {}",
        describe(args.core, Idle::Spin),
        match interface {
            Some(interface) => format!("with kernel bypass on {interface}, too"),
            None => "an ordinary socket".to_owned(),
        }
    );
    Ok(BypassReport {
        setting: Setting::new(client.driver(), "none", &layout),
        card: String::new(),
        kernel: times[0].summary(),
        bypass: times[1].summary(),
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

    /// The figures mean nothing here, but both columns must have some. One test, because two would take each other's cores.
    #[test]
    fn both_columns_are_measured_on_virtual_cards_and_between_two_of_this_machine() {
        let host = || {
            // A host of this test, so that it can have cards.
            if let Err(error) = VirtualWire::new(1) {
                return eprintln!("SKIP: {error}");
            }
            measure_until_valid("venue0", &[]);
            measure_until_valid("port0", &["port0", "port1"]);
        };
        std::thread::spawn(host).join().unwrap();
    }

    /// On a busy machine, a turn may be too short for the change.
    fn measure_until_valid(card: &str, cable: &[&str]) {
        const TRIES: u32 = 20;
        let mut report = String::new();
        for _ in 0..TRIES {
            if !cable.is_empty() {
                let mut ip = std::process::Command::new("timeout");
                ip.args("10m ip link add port0 type veth peer name port1".split(' '));
                assert!(ip.status().unwrap().success());
            }
            let args = BypassArgs {
                cable: cable.iter().map(|&card| card.to_owned()).collect(),
                ..args()
            };
            let measured = run(&args, &mut Vec::new(), &AtomicBool::new(false));
            let measured = measured.unwrap().unwrap();
            assert!(measured.card.starts_with(card), "{measured}");
            report = measured.to_string();
            if measured.invalid_reasons().is_empty() {
                return assert!(report.contains("bypass / kernel"), "{report}");
            }
        }
        panic!("{report}");
    }

    #[test]
    fn a_card_that_does_not_exist_and_a_machine_that_does_not_answer_are_named() {
        let stop = AtomicBool::new(true);
        let of = |args: BypassArgs| run(&args, &mut Vec::new(), &stop).unwrap_err().to_string();
        let interface = Some("lockstep-none".to_owned());
        let error = of(BypassArgs {
            interface,
            ..args()
        });
        assert!(error.contains("lockstep-none"), "{error}");
        let error = of(BypassArgs {
            cable: ["lockstep-a", "lockstep-b"].map(str::to_owned).into(),
            ..args()
        });
        assert!(error.contains("root"), "{error}");
        // Nobody listens on this port of the loopback device.
        let peer = Some(IpAddr::from([127, 0, 0, 1]));
        let error = of(BypassArgs {
            peer,
            port: 1,
            ..args()
        });
        assert!(error.contains("--interface NIC"), "{error}");
    }
}
