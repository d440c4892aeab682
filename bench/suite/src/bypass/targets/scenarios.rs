//! The scenarios, each with its targets. A client with bypass must be created, used and dropped in the client's
//! namespace, because a fallback creates its socket on the calling thread.

use super::Run;
use super::echo::{EchoServer, Spinner};
use crate::bypass::client::Client;
use crate::bypass::{BYPASS, KERNEL, MESSAGE_BYTES, ROUND, SWITCH_TIME, TIMEOUT};
use crate::measure::latency::Latency;
use anyhow::{Result, ensure};
use lockstep_xdp::{BareNic, PacketLoss, SynFlood, VirtualWire};
use std::net::{SocketAddr, SocketAddrV4};
use std::time::{Duration, Instant};

/// Rounds of each side in the scenarios that restart the server.
const ROUNDS: u32 = 5;

/// The results of switching one connection between the kernel and bypass.
#[derive(Default)]
struct Switching {
    /// Kernel, bypass.
    latencies: [Latency; 2],
    /// The longest round trip within [`SWITCH_TIME`]: without a switch, and after one. The host itself delays some by milliseconds.
    longest: [Latency; 2],
    /// The fallback reason of each round that ended on the wrong data path.
    discarded: Vec<&'static str>,
}

impl Run {
    fn connect(&self, server: &EchoServer) -> Result<Client> {
        self.wire.as_client(|| Client::connect(server.address, None))?
    }

    pub fn server(&mut self) -> Result<()> {
        let round = self.duration / (2 * ROUNDS);
        let mut latencies = <[Latency; 2]>::default();
        for _ in 0..ROUNDS {
            for (has_bypass, latency) in [false, true].into_iter().zip(&mut latencies) {
                let server = EchoServer::start(self.server_core, has_bypass)?;
                let mut client = self.connect(&server)?;
                ping(&mut client, round / 10, |_| ())?;
                if has_bypass {
                    await_bypass(&server, &mut client, |_| ())?;
                }
                ping(&mut client, round, |ns| latency.record(ns))?;
                ensure!(
                    !has_bypass || server.bypassed()? == 1,
                    "the connection fell back to the kernel: {}",
                    server.fallback_reason()?
                );
            }
        }
        self.add_comparison("server", ["off", "bypass"], &latencies, [Some(0.9), Some(0.9)]);
        Ok(())
    }

    pub fn connection(&mut self) -> Result<()> {
        let server = EchoServer::start(self.server_core, true)?;
        let results = switch(&server, &mut self.connect(&server)?, self.duration)?;
        self.add_switching("connection", &results, [Some(0.9), Some(0.9)]);
        let [without, with] = results.longest.each_ref().map(|it| it.at_ppm(950_000) as f64 / 1e6);
        self.add_target("connection: delay by a switch, p95, ms", with - without, 2.0);
        Ok(())
    }

    pub fn both_ends(&mut self) -> Result<()> {
        let server = EchoServer::start(self.server_core, true)?;
        let results = self.wire.as_client(|| switch(&server, &mut bypass_client(&server)?, self.duration))??;
        self.add_switching("both-ends", &results, [Some(0.7), None]);
        Ok(())
    }

    fn add_switching(&mut self, scenario: &str, results: &Switching, limits: [Option<f64>; 2]) {
        self.add_comparison(scenario, ["kernel", "bypass"], &results.latencies, limits);
        self.add_comparison(scenario, ["longest, no switch", "longest, switch"], &results.longest, [None, None]);
        if let Some(reason) = results.discarded.last() {
            let count = results.discarded.len();
            self.report
                .notes
                .push(format!("{scenario}: {count} rounds on the wrong data path were discarded ({reason})"));
        }
    }

    pub fn raw_frames(&mut self) -> Result<()> {
        let round = self.duration / (2 * ROUNDS);
        let mut latencies = <[Latency; 2]>::default();
        for _ in 0..ROUNDS {
            self.echo_frames(round, &mut latencies[0])?;
            let server = EchoServer::start(self.server_core, true)?;
            self.wire.as_client(|| {
                let (mut client, began) = (bypass_client(&server)?, Instant::now());
                while !client.is_bypassed() {
                    ensure!(began.elapsed() < TIMEOUT, "the client was not bypassed within {TIMEOUT:?}");
                    client.round()?;
                }
                ping(&mut client, round, |ns| latencies[1].record(ns))
            })??;
        }
        self.add_comparison("raw-frames", ["frames", "bypass"], &latencies, [Some(1.25), None]);
        Ok(())
    }

    fn echo_frames(&self, duration: Duration, latency: &mut Latency) -> Result<()> {
        const MESSAGE: [u8; MESSAGE_BYTES] = [7; MESSAGE_BYTES];
        let venue = SocketAddr::new(VirtualWire::VENUE.parse()?, 9_000);
        let client = SocketAddr::new(VirtualWire::CLIENT.parse()?, 40_000);
        let _server = Spinner::start(self.server_core, move || {
            let mut nic = BareNic::new(VirtualWire::NIC, venue, client)?;
            Ok(((), move || {
                if nic.receive() {
                    nic.send(&MESSAGE);
                }
            }))
        })?;
        self.wire.as_client(|| {
            let (mut nic, began) = (BareNic::new(VirtualWire::CLIENT_NIC, client, venue)?, Instant::now());
            while began.elapsed() < duration {
                let sent_at = Instant::now();
                nic.send(&MESSAGE);
                while !nic.receive() {
                    ensure!(sent_at.elapsed() < TIMEOUT, "a raw frame was lost");
                }
                latency.record(sent_at.elapsed().as_nanos() as u64);
            }
            Ok(())
        })?
    }

    pub fn many_sessions(&mut self) -> Result<()> {
        const ACTIVE: usize = 10;
        let server = EchoServer::start(self.server_core, true)?;
        let (mut clients, mut latencies) = (Vec::new(), <[Latency; 2]>::default());
        for (count, latency) in [1, 1_000].into_iter().zip(&mut latencies) {
            while clients.len() < count {
                clients.push(self.connect(&server)?);
            }
            let began = Instant::now();
            while server.bypassed()? < count as u64 && began.elapsed() < 2 * TIMEOUT {
                clients.iter_mut().try_for_each(|client| client.round().map(drop))?;
            }
            let (began, mut next) = (Instant::now(), 0);
            while began.elapsed() < self.duration.min(TIMEOUT / 2) / 2 {
                latency.record(clients[next].round()?.0);
                next = (next + 1) % count.min(ACTIVE);
            }
            let in_kernel = count as f64 - server.bypassed()? as f64;
            self.add_target(&format!("many-sessions: not bypassed, of {count}"), in_kernel, count as f64 / 20.0);
        }
        self.add_comparison("many-sessions", ["one", "10 of 1000"], &latencies, [Some(1.2), None]);
        Ok(())
    }

    /// On a venue's host, the kernel handles SYNs on a different core from order entry. There may be no third core here, so
    /// the client sends them between two round trips.
    pub fn syn_flood(&mut self) -> Result<()> {
        const PERIOD: Duration = Duration::from_micros(100);
        let server = EchoServer::start(self.server_core, true)?;
        let mut client = self.connect(&server)?;
        let target = SocketAddrV4::new(VirtualWire::VENUE.parse()?, server.address.port());
        let mut flood = self.wire.as_client(|| SynFlood::new(target))??;
        let mut latencies = <[Latency; 2]>::default();
        let seconds = self.duration.as_secs();
        for _ in 0..seconds {
            for (is_flooded, latency) in [false, true].into_iter().zip(&mut latencies) {
                await_bypass(&server, &mut client, |_| ())?;
                let (began, mut next) = (Instant::now(), Duration::ZERO);
                while began.elapsed() < Duration::from_millis(500) {
                    // Sends all SYNs that are due, so that a host stall does not lower the rate.
                    while is_flooded && next < began.elapsed() {
                        flood.send();
                        next += PERIOD;
                    }
                    latency.record(client.round()?.0);
                }
            }
            server.set_bypass(true)?;
        }
        self.report.notes.push(format!("syn-flood: {} SYNs per second", 2 * flood.sent() / seconds));
        self.add_comparison("syn-flood", ["none", "flood"], &latencies, [None, Some(1.5)]);
        Ok(())
    }

    pub fn loss(&mut self) -> Result<()> {
        /// A slower round trip counts as a loss: the bypass retransmits after 5 ms.
        const SLOW_NS: u64 = 3_000_000;
        /// Low enough that a response is rarely lost twice.
        const LOSS_PPM: u32 = 2_000;
        let server = EchoServer::start(self.server_core, true)?;
        let mut client = self.connect(&server)?;
        let _loss = self.wire.as_client(|| PacketLoss::of_received(VirtualWire::CLIENT_NIC, LOSS_PPM))??;
        let record_loss = |latency: &mut Latency, ns| {
            if ns > SLOW_NS {
                latency.record(ns);
            }
        };
        let [mut bypass, mut fallback, mut kernel] = <[Latency; 3]>::default();
        let (half, began) = (self.duration / 2, Instant::now());
        while began.elapsed() < half {
            // After a loss, the kernel serves the connection for a while.
            server.set_bypass(true)?;
            await_bypass(&server, &mut client, |ns| record_loss(&mut fallback, ns))?;
            let mut ns = 0;
            for _ in 0..5_000 {
                ns = client.round()?.0;
                if ns > SLOW_NS {
                    break;
                }
            }
            let latency = if server.bypassed()? == 0 { &mut fallback } else { &mut bypass };
            record_loss(latency, ns);
        }
        server.set_bypass(false)?;
        ping(&mut client, half, |ns| record_loss(&mut kernel, ns))?;
        for (path, latency) in [("bypass", bypass), ("after a fallback", fallback), ("kernel", kernel)] {
            let summary = self.add_latency(format!("loss: {path}"), &latency);
            if summary.count > 0 {
                self.add_target(&format!("loss: {path}, p99, ms"), summary.p99 as f64 / 1e6, 30.0);
            }
        }
        Ok(())
    }
}

fn bypass_client(server: &EchoServer) -> Result<Client> {
    Client::connect(server.address, Some(VirtualWire::CLIENT_NIC))
}

/// Exchanges messages for `duration`, and passes each round trip in ns to `record`.
fn ping(client: &mut Client, duration: Duration, mut record: impl FnMut(u64)) -> Result<()> {
    let began = Instant::now();
    while began.elapsed() < duration {
        record(client.round()?.0);
    }
    Ok(())
}

/// Exchanges messages until the server has bypassed the connection.
fn await_bypass(server: &EchoServer, client: &mut Client, mut record: impl FnMut(u64)) -> Result<()> {
    let began = Instant::now();
    while server.bypassed()? == 0 {
        ensure!(began.elapsed() < 2 * TIMEOUT, "the connection was not bypassed: {}", server.fallback_reason()?);
        record(client.round()?.0);
    }
    Ok(())
}

fn switch(server: &EchoServer, client: &mut Client, duration: Duration) -> Result<Switching> {
    let (mut results, began) = (Switching::default(), Instant::now());
    while began.elapsed() < duration {
        for path in [KERNEL, BYPASS] {
            for (switches, longest) in [false, true].into_iter().zip(&mut results.longest) {
                if switches {
                    server.set_bypass(path == BYPASS)?;
                    client.choose(path);
                }
                let mut max_ns = 0;
                ping(client, SWITCH_TIME, |ns| max_ns = max_ns.max(ns))?;
                longest.record(max_ns);
            }
            let mut round = Vec::with_capacity(4_000);
            ping(client, ROUND, |ns| round.push(ns))?;
            if (server.bypassed()? == 1) == (path == BYPASS) {
                round.into_iter().for_each(|ns| results.latencies[usize::from(path)].record(ns));
            } else {
                results.discarded.push(server.fallback_reason()?);
            }
        }
    }
    Ok(results)
}
