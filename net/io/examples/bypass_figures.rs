//! Compares kernel bypass with the kernel's network stack, on two virtual network cards in namespaces of their own.
//!
//! `cargo run --release -p lockstep-net --example bypass_figures -- [SECONDS [TABLE…]]`, as root, on an idle machine
//! with two cores. `SECONDS` is the time for each table, by default 10; all tables take about nine times as long. Nothing of the
//! host changes. `TABLE` is `venues`, `turns`, `both`, `floor`, `many`, `flood` or `loss`. The last table compares the figures with the limits that they must keep. As for `lockstep bench`, the exit code is 3 if one is
//! not kept, and 1 if other programs used the processor, so that the figures mean little.
//!
//! An echo server spins on one core and a client on the other, with one message of 60 bytes on its way. Kernel and
//! bypass take turns, so a change of the machine's load meets both.

#[path = "../tests/common"]
mod common {
    pub mod wire;
}
#[path = "../../xdp/tests/bypassed/wire.rs"]
mod wire;

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use lockstep_net::{
    CloseReason, ConnectionId, Connections, Driver, DriverKind, Handler, Limits, ListenerId,
};
use lockstep_xdp::{
    BareNic, BypassCommand, BypassRequests, BypassSetup, BypassView, FallbackReason, HostDriver,
    PacketLoss,
};
use wire::Wire;

const MESSAGE: [u8; 60] = [7; 60];
const TURN: Duration = Duration::from_millis(20);
/// After a change, the first round trips are not counted, except for the longest one.
const CHANGE: Duration = Duration::from_millis(5);
const TIMEOUT: Duration = Duration::from_secs(10);
/// The two threads that spin.
const CLIENT_CORE: usize = 0;
const SERVER_CORE: usize = 1;

/// Sends back what it receives, or only counts it.
struct End {
    echoes: bool,
    received: usize,
    is_connected: bool,
}

impl Handler for End {
    fn accepted(&mut self, _: &mut Connections, _: ListenerId, _: ConnectionId, _: SocketAddr) {}

    fn connected(&mut self, _: &mut Connections, _: ConnectionId, result: Result<(), ErrorKind>) {
        result.expect("the echo server listens");
        self.is_connected = true;
    }

    fn received(&mut self, to: &mut Connections, id: ConnectionId, bytes: &[u8]) -> usize {
        self.received += bytes.len();
        if self.echoes {
            to.send(id, bytes);
        }
        bytes.len()
    }

    fn sendable(&mut self, _: &mut Connections, _: ConnectionId) {}

    fn closed(&mut self, _: &mut Connections, _: ConnectionId, _: CloseReason) {}
}

fn driver(nic: &str, requests: &BypassRequests) -> HostDriver {
    let setup = BypassSetup {
        nic: nic.to_owned(),
        listen: None,
        bypasses_all: true,
        bypassed_max: u32::MAX,
        requests: requests.clone(),
    };
    HostDriver::with_bypass(DriverKind::Auto, &Limits::default(), &setup).expect("kernel bypass")
}

/// A running echo server; stops when dropped.
struct Server {
    address: SocketAddr,
    requests: BypassRequests,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Server {
    fn start() -> Self {
        Self::on(|requests| driver(wire::NIC, requests))
    }

    /// Without kernel bypass, so that the card has no XDP program.
    fn of_kernel() -> Self {
        Self::on(|_| HostDriver::new(DriverKind::Auto, &Limits::default()).expect("a driver"))
    }

    fn on(make: impl FnOnce(&BypassRequests) -> HostDriver + Send + 'static) -> Self {
        let (requests, stop) = (BypassRequests::default(), Arc::new(AtomicBool::new(false)));
        let (sender, address) = mpsc::channel();
        let (its_requests, its_stop) = (requests.clone(), Arc::clone(&stop));
        let thread = thread::spawn(move || {
            wire::stay_on_core(SERVER_CORE);
            let mut driver = make(&its_requests);
            let any = SocketAddr::new(wire::VENUE.parse().unwrap(), 0);
            let (_, bound) = driver.listen(any, 1024).expect("listen");
            sender.send(bound).unwrap();
            let mut echo = End {
                echoes: true,
                received: 0,
                is_connected: false,
            };
            while !its_stop.load(Ordering::Relaxed) {
                driver.poll(&mut echo);
                driver.flush();
            }
        });
        Self {
            address: address.recv().expect("the server's thread listens"),
            requests,
            stop,
            thread: Some(thread),
        }
    }

    fn ask(&self, order: BypassCommand) -> BypassView {
        let answer = self.requests.ask(order, TIMEOUT);
        answer.expect("the server's thread answers")
    }

    fn permit(&self, bypass: bool) {
        self.ask(match bypass {
            true => BypassCommand::Enable(None),
            false => BypassCommand::FallBack(None),
        });
    }

    fn bypassed(&self) -> u64 {
        self.ask(BypassCommand::Query).stats.bypassed
    }

    /// Why the kernel has the last connection.
    fn reason(&self) -> &'static str {
        let sessions = self.ask(BypassCommand::Query).sessions;
        let why = sessions
            .last()
            .and_then(|(_, path_status)| path_status.reason);
        why.map_or("no reason", FallbackReason::text)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn connect(wire: &Wire, address: SocketAddr) -> TcpStream {
    let stream = wire.as_client(|| TcpStream::connect(address).expect("connect"));
    stream.set_nodelay(true).unwrap();
    stream.set_nonblocking(true).unwrap();
    stream
}

/// One round trip of an ordinary client, in ns.
fn plain_round(stream: &mut TcpStream) -> u64 {
    let sent_at = Instant::now();
    stream.write_all(&MESSAGE).unwrap();
    let (mut bytes, mut filled) = ([0; MESSAGE.len()], 0);
    while filled < bytes.len() {
        match stream.read(&mut bytes[filled..]) {
            Ok(0) => panic!("the server has closed the connection"),
            Ok(count) => filled += count,
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) => panic!("{error}"),
        }
    }
    sent_at.elapsed().as_nanos() as u64
}

/// Round trips in ns.
#[derive(Default)]
struct Times(Vec<u64>);

impl Times {
    fn at(&mut self, per_mille: usize) -> f64 {
        self.0.sort_unstable();
        let last = self.0.len().checked_sub(1).expect("a measurement");
        self.0[last * per_mille / 1000] as f64 / 1000.0
    }
}

/// A figure that must not exceed a limit.
struct Bar {
    name: &'static str,
    value: f64,
    limit: f64,
}

impl Bar {
    fn is_kept(&self) -> bool {
        self.value <= self.limit
    }
}

/// Prints both columns. Returns the ratios of p50 and p99.
fn table(title: &str, names: [&str; 2], times: &mut [Times; 2]) -> [f64; 2] {
    println!(
        "\n{title}\n  µs      {:>10} {:>10}   ratio",
        names[0], names[1]
    );
    let mut ratios = Vec::new();
    for (name, per_mille) in [("p50", 500), ("p99", 990), ("p99.9", 999), ("max", 1000)] {
        let [one, other] = times.each_mut().map(|times| times.at(per_mille));
        println!("  {name:<7} {one:>10.2} {other:>10.2} {:>7.2}", other / one);
        ratios.push(other / one);
    }
    [ratios[0], ratios[1]]
}

enum Step {
    /// Whether the bypass is permitted from now on.
    Change(bool),
    Round,
}

/// Measures kernel and bypass by turns on one connection. Returns the ratios of p50 and p99, and by how many ms a change of
/// carrier makes the longest answer of its time longer.
///
/// The machine itself delays some answers by milliseconds. So the time after a change is compared with an equally long
/// time without one.
fn compare(
    title: &str,
    seconds: u64,
    server: &Server,
    mut step: impl FnMut(Step) -> u64,
) -> ([f64; 2], f64) {
    let (mut times, mut longest, mut lost_turns) = <([Times; 2], [Times; 2], u32)>::default();
    let mut last_reason = "none";
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(seconds) {
        for bypass in [false, true] {
            for (has_changed, longest) in [false, true].into_iter().zip(&mut longest) {
                if has_changed {
                    step(Step::Change(bypass));
                }
                let (began, mut most) = (Instant::now(), 0);
                while began.elapsed() < CHANGE {
                    most = most.max(step(Step::Round));
                }
                longest.0.push(most);
            }
            let (mut turn, started) = (Vec::with_capacity(4_000), Instant::now());
            while started.elapsed() < TURN {
                turn.push(step(Step::Round));
            }
            if (server.bypassed() == 1) == bypass {
                times[usize::from(bypass)].0.extend(turn);
            } else {
                lost_turns += 1;
                last_reason = server.reason();
            }
        }
    }
    let ratios = table(title, ["kernel", "bypass"], &mut times);
    println!("  turns with the wrong carrier, not counted: {lost_turns} ({last_reason})");
    let title = format!("{title}: the longest answer in 5 ms");
    table(&title, ["no change", "change"], &mut longest);
    let [without, with] = longest.each_mut().map(|times| times.at(950));
    (ratios, (with - without) / 1000.0)
}

/// A venue as it is with `bypass = "off"`, and one with kernel bypass, by turns.
fn venues(wire: &Wire, seconds: u64, bars: &mut Vec<Bar>) {
    const TURNS: u32 = 5;
    let turn = Duration::from_secs(seconds) / (2 * TURNS);
    let mut times = <[Times; 2]>::default();
    for _ in 0..TURNS {
        for (has_bypass, times) in [false, true].into_iter().zip(&mut times) {
            let server = match has_bypass {
                true => Server::start(),
                false => Server::of_kernel(),
            };
            let mut stream = connect(wire, server.address);
            let began = Instant::now();
            while began.elapsed() < turn / 10 || has_bypass && server.bypassed() == 0 {
                plain_round(&mut stream);
            }
            let began = Instant::now();
            while began.elapsed() < turn {
                times.0.push(plain_round(&mut stream));
            }
            assert!(!has_bypass || server.bypassed() == 1, "the kernel has it");
        }
    }
    let title = "a server without and one with kernel bypass, the client is an ordinary one";
    let [p50, p99] = table(title, ["off", "bypass"], &mut times);
    let mut add = |name, value, limit| bars.push(Bar { name, value, limit });
    add("p50 of a venue with bypass, to one without", p50, 0.9);
    add("p99 of a venue with bypass, to one without", p99, 0.9);
}

fn plain_client(wire: &Wire, seconds: u64, bars: &mut Vec<Bar>) {
    let server = Server::start();
    let mut stream = connect(wire, server.address);
    let title = "the same connection with the kernel and with bypass, in turns of 20 ms";
    let ([p50, p99], change_ms) = compare(title, seconds, &server, |step| match step {
        Step::Round => plain_round(&mut stream),
        Step::Change(bypass) => {
            server.permit(bypass);
            0
        }
    });
    let mut add = |name, value, limit| bars.push(Bar { name, value, limit });
    add("p50 of a connection with bypass, to the kernel", p50, 0.9);
    add("p99 of a connection with bypass, to the kernel", p99, 0.9);
    add("delay by a change of carrier, ms (p95)", change_ms, 2.0);
}

/// A client with kernel bypass. It must be created, used and dropped on the client's side, because sockets that return to
/// the kernel are made by its thread.
struct QuickClient {
    driver: HostDriver,
    end: End,
    id: ConnectionId,
}

impl QuickClient {
    fn connect(server: &Server) -> Self {
        let mut driver = driver(wire::CLIENT_NIC, &BypassRequests::default());
        let id = driver.connect(server.address).expect("connect");
        let mut end = End {
            echoes: false,
            received: 0,
            is_connected: false,
        };
        while !end.is_connected {
            driver.flush();
            driver.poll(&mut end);
        }
        Self { driver, end, id }
    }

    fn round(&mut self) -> u64 {
        let sent_at = Instant::now();
        self.end.received = 0;
        self.driver.send(self.id, &MESSAGE);
        while self.end.received < MESSAGE.len() {
            self.driver.flush();
            self.driver.poll(&mut self.end);
        }
        sent_at.elapsed().as_nanos() as u64
    }
}

fn both_ends(wire: &Wire, seconds: u64, bars: &mut Vec<Bar>) {
    let server = Server::start();
    let measure = || {
        let mut client = QuickClient::connect(&server);
        compare("both ends have kernel bypass", seconds, &server, |step| {
            match step {
                Step::Round => return client.round(),
                Step::Change(bypass) => {
                    server.permit(bypass);
                    match bypass {
                        true => client.driver.enable_bypass(None),
                        false => client.driver.fall_back(None),
                    }
                }
            }
            0
        })
    };
    let ([p50, _], _) = wire.as_client(measure);
    bars.push(Bar {
        name: "p50 with bypass at both ends, to the kernel",
        value: p50,
        limit: 0.7,
    });
}

/// Echoes frames without TCP for some time. Returns the round trips.
fn bare_rounds(wire: &Wire, time: Duration) -> Vec<u64> {
    let at = |host: &str, port| SocketAddr::new(host.parse().unwrap(), port);
    let venue = at(wire::VENUE, 9_000);
    let client = at(lockstep_xdp::VirtualWire::CLIENT, 40_000);
    let stop = Arc::new(AtomicBool::new(false));
    let its_stop = Arc::clone(&stop);
    let (ready, is_ready) = mpsc::channel();
    let server = thread::spawn(move || {
        wire::stay_on_core(SERVER_CORE);
        let mut nic = BareNic::new(wire::NIC, venue, client).expect("the venue's card");
        ready.send(()).unwrap();
        while !its_stop.load(Ordering::Relaxed) {
            if nic.receive() {
                nic.send(&MESSAGE);
            }
        }
    });
    is_ready.recv().expect("the server's thread is ready");
    let rounds = wire.as_client(|| {
        let mut nic = BareNic::new(wire::CLIENT_NIC, client, venue).expect("the client's card");
        let (mut rounds, began) = (Vec::new(), Instant::now());
        while began.elapsed() < time {
            let sent_at = Instant::now();
            nic.send(&MESSAGE);
            while !nic.receive() {
                assert!(sent_at.elapsed() < TIMEOUT, "a frame was lost");
            }
            rounds.push(sent_at.elapsed().as_nanos() as u64);
        }
        rounds
    });
    stop.store(true, Ordering::Relaxed);
    server.join().expect("the server ends");
    rounds
}

/// Compares kernel bypass at both ends with frames without TCP, by turns.
fn floor(wire: &Wire, seconds: u64, bars: &mut Vec<Bar>) {
    const TURNS: u32 = 5;
    let turn = Duration::from_secs(seconds) / (2 * TURNS);
    let mut times = <[Times; 2]>::default();
    for _ in 0..TURNS {
        times[0].0.extend(bare_rounds(wire, turn));
        let server = Server::start();
        let rounds = wire.as_client(|| {
            let mut client = QuickClient::connect(&server);
            let (mut rounds, mut began) = (Vec::new(), Instant::now());
            while began.elapsed() < turn {
                let round = client.round();
                let bypassed = client
                    .driver
                    .bypass_stats()
                    .map_or(0, |stats| stats.bypassed);
                match bypassed {
                    0 if rounds.is_empty() => began = Instant::now(),
                    _ => rounds.push(round),
                }
            }
            rounds
        });
        times[1].0.extend(rounds);
    }
    let title = "frames without TCP, and kernel bypass at both ends";
    let [p50, _] = table(title, ["frames", "bypass"], &mut times);
    bars.push(Bar {
        name: "p50 with bypass at both ends, to frames without TCP",
        value: p50,
        limit: 1.25,
    });
}

/// A thousand sessions in user space, of which ten send, compared with one session alone.
fn many_sessions(wire: &Wire, seconds: u64, bars: &mut Vec<Bar>) {
    const SESSIONS: usize = 1_000;
    const AT_WORK: usize = 10;
    let server = Server::start();
    let mut streams = vec![connect(wire, server.address)];
    let mut times = <[Times; 2]>::default();
    for (count, times) in [1, SESSIONS].into_iter().zip(&mut times) {
        streams.resize_with(count, || connect(wire, server.address));
        let began = Instant::now();
        while server.bypassed() < count as u64 && began.elapsed() < 2 * TIMEOUT {
            for stream in &mut streams {
                plain_round(stream);
            }
        }
        let (started, mut next) = (Instant::now(), 0);
        while started.elapsed() < Duration::from_secs(seconds).min(TIMEOUT / 2) / 2 {
            times.0.push(plain_round(&mut streams[next]));
            next = (next + 1) % count.min(AT_WORK);
        }
        bars.push(Bar {
            name: "sessions without kernel bypass, of 1 and of 1,000",
            value: count as f64 - server.bypassed() as f64,
            limit: count as f64 / 20.0,
        });
    }
    let title = "1,000 sessions with kernel bypass, 10 of them at work";
    let [p50, _] = table(title, ["1 alone", "of 1,000"], &mut times);
    bars.push(Bar {
        name: "p50 of 10 sessions among 1,000, to one alone",
        value: p50,
        limit: 1.2,
    });
}

/// Round trips with the bypass while strangers open 10,000 connections a second, and without them, by turns of half a second.
///
/// On a venue's host, the kernel handles such packets on another core than the gateway's. This machine has no third core, so
/// the client sends them between two round trips. Then nobody waits for the core on which the kernel handles them.
fn flooded(wire: &Wire, seconds: u64, bars: &mut Vec<Bar>) {
    const PERIOD: Duration = Duration::from_micros(100);
    let server = Server::start();
    let SocketAddr::V4(address) = server.address else {
        panic!("the wire has IPv4 addresses");
    };
    let mut stream = connect(wire, server.address);
    let mut strangers = wire.as_client(|| wire::Strangers::new(address));
    let mut times = <[Times; 2]>::default();
    for _ in 0..seconds {
        for (is_flood, times) in [false, true].into_iter().zip(&mut times) {
            while server.bypassed() == 0 {
                plain_round(&mut stream);
            }
            let (started, mut next) = (Instant::now(), Duration::ZERO);
            while started.elapsed() < Duration::from_millis(500) {
                // As many as are due, so that a pause of the machine does not lower the rate.
                while is_flood && next < started.elapsed() {
                    strangers.knock();
                    next += PERIOD;
                }
                times.0.push(plain_round(&mut stream));
            }
        }
        server.permit(true);
    }
    println!(
        "\n{} packets a second from strangers",
        2 * strangers.sent / seconds
    );
    let title = "requests to open a connection, from strangers";
    let [_, p99] = table(title, ["none", "flood"], &mut times);
    bars.push(Bar {
        name: "p99 while strangers open connections, to none",
        value: p99,
        limit: 1.5,
    });
}

/// How long a client waits for an answer that was lost. So few are lost that hardly any is lost twice.
fn lost_answers(wire: &Wire, seconds: u64, bars: &mut Vec<Bar>) {
    /// No other answer takes as long, and user space repeats a lost one after 5 ms.
    const SLOW_NS: u64 = 3_000_000;
    const LOST_OF_A_MILLION: u32 = 2_000;
    let server = Server::start();
    let mut stream = connect(wire, server.address);
    let lose = || {
        PacketLoss::of_received(wire::CLIENT_NIC, LOST_OF_A_MILLION).expect("Linux 6.6 or later")
    };
    let _loss = wire.as_client(lose);
    let is_slow = |time: &u64| *time > SLOW_NS;
    let [mut bypassed, mut returned, mut kernel] = <[Times; 3]>::default();
    let (half, began) = (Duration::from_secs(seconds) / 2, Instant::now());
    while began.elapsed() < half {
        // After a loss the kernel serves the connection for a while.
        server.permit(true);
        while server.bypassed() == 0 {
            let time = Some(plain_round(&mut stream));
            returned.0.extend(time.filter(is_slow));
        }
        let mut rounds = (0..5_000).map(|_| plain_round(&mut stream));
        let lost = rounds.find(is_slow);
        // After the last loss, the connection may have returned to the kernel in the meantime.
        match server.bypassed() {
            0 => returned.0.extend(lost),
            _ => bypassed.0.extend(lost),
        }
    }
    server.permit(false);
    let began = Instant::now();
    while began.elapsed() < half {
        let time = Some(plain_round(&mut stream));
        kernel.0.extend(time.filter(is_slow));
    }
    println!(
        "\nlost answers arrive after\n  µs                         count        p50        p99        max"
    );
    for (name, bar, times) in [
        (
            "with bypass",
            "a lost answer with bypass, ms (p99)",
            &mut bypassed,
        ),
        (
            "soon after a return",
            "a lost answer after a return, ms (p99)",
            &mut returned,
        ),
        (
            "with the kernel",
            "a lost answer with the kernel, ms (p99)",
            &mut kernel,
        ),
    ] {
        if times.0.is_empty() {
            println!("  {name:<20} {:>11}", 0);
            continue;
        }
        let [p50, p99, max] = [500, 990, 1000].map(|per_mille| times.at(per_mille));
        let count = times.0.len();
        println!("  {name:<20} {count:>11} {p50:>10.0} {p99:>10.0} {max:>10.0}");
        bars.push(Bar {
            name: bar,
            value: p99 / 1000.0,
            limit: 30.0,
        });
    }
}

/// Processor time in ticks: that of all programs, and that of this one.
fn processor_ticks() -> [u64; 2] {
    let read = |path| std::fs::read_to_string(path).expect("/proc");
    let number = |text: &str| text.parse::<u64>().unwrap_or(0);
    let all = read("/proc/stat");
    let words: Vec<u64> = (all.lines().next().unwrap_or("").split_whitespace())
        .map(number)
        .collect();
    // Programs, with and without lower priority, the kernel for them, and other virtual machines. Not interrupts.
    let all = words[1] + words[2] + words[3] + words[8];
    let own = read("/proc/self/stat");
    let (_, rest) = own.rsplit_once(')').expect("a name in parentheses");
    let words: Vec<u64> = rest.split_whitespace().map(number).collect();
    [all, words[11] + words[12]]
}

type Part = fn(&Wire, u64, &mut Vec<Bar>);

fn main() -> ExitCode {
    /// Share of one processor that other programs may use, in percent.
    const OTHERS_MAX: f64 = 5.0;
    let seconds = std::env::args().nth(1);
    let seconds = seconds.map_or(10, |text| text.parse().expect("a number of seconds"));
    let chosen: Vec<String> = std::env::args().skip(2).collect();
    let wire = Wire::new();
    wire::stay_on_core(CLIENT_CORE);
    let (began, before, mut bars) = (Instant::now(), processor_ticks(), Vec::new());
    let parts: [(&str, Part); 7] = [
        ("venues", venues),
        ("turns", plain_client),
        ("both", both_ends),
        ("floor", floor),
        ("many", many_sessions),
        ("flood", flooded),
        ("loss", lost_answers),
    ];
    for (name, part) in parts {
        if chosen.is_empty() || chosen.iter().any(|it| it == name) {
            part(&wire, seconds, &mut bars);
        }
    }
    let after = processor_ticks();
    let [all, own] = [0, 1].map(|at| (after[at] - before[at]) as f64);
    // A tick is 10 ms.
    let others = (all - own).max(0.0) / began.elapsed().as_secs_f64();
    println!("\nlimits");
    for bar in &bars {
        let verdict = if bar.is_kept() { "kept" } else { "NOT KEPT" };
        println!(
            "  {:<58} {:>6.2} ≤ {:<5} {verdict}",
            bar.name, bar.value, bar.limit
        );
    }
    println!("other programs used {others:.1} % of a processor");
    if others > OTHERS_MAX {
        println!("INVALID: repeat this on an idle machine");
        return ExitCode::FAILURE;
    }
    ExitCode::from(if bars.iter().all(Bar::is_kept) { 0 } else { 3 })
}
