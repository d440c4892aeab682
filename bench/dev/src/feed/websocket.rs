//! Many WebSocket subscribers of a `lockstep feed` process, of which some never read.
//!
//! All follow the measured product. The stalled ones also follow a busy product, which overflows their queues during
//! the run. If all followed that one, the bench would measure only how fast its own thread reads.

use super::FeedArgs;
use super::subscribers::{PRODUCTS, Readers, Subscriber};
use super::trace::{self, Traced};
use super::venue::{TIMEOUT, Venue, wait_for};
use anyhow::{Context, Result};
use lockstep_bench::load::options::Pace;
use lockstep_bench::load::run::run as run_load;
use lockstep_bench::load::stream::Mix;
use lockstep_bench::measure::clock::Clock;
use lockstep_bench::measure::latency::{Latency, Summary};
use lockstep_bench::measure::setting::Setting;
use lockstep_bench::measure::thread::join;
use lockstep_bench::runner::table::latency_table;
use lockstep_bench::runner::{Report, Target, progress};
use lockstep_venue_runner::child::WithDeadline;
use serde::Serialize;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Instant;
use std::{fmt, fs};

/// More than the kernel and the WebSocket library hold for a connection that is not read.
const BUFFER_BYTES_MAX: u64 = 768 << 10;
/// Less than half the length of a `match`, which every second request of the busy load causes.
const BYTES_PER_REQUEST_MIN: u64 = 90;
/// The default of `--memory-max`.
const MEMORY_MIB_MAX: f64 = 256.0;

#[derive(Debug, Serialize)]
pub struct WebsocketReport {
    setting: Setting,
    rate_per_s: u64,
    readers: usize,
    /// Totals of the readers.
    messages: u64,
    gaps: u64,
    /// Readers that were disconnected, or did not get the last measured request.
    incomplete: usize,
    stalled: Vec<Stalled>,
    /// From the sending of a request to the first message that reflects it, for each reader.
    level2: Summary,
    matches: Summary,
    /// Resident memory of `lockstep feed`: with all subscribers before the load, at its peak, and after the run.
    rss_kib: [u64; 3],
}

/// What a stalled subscriber finds when it reads after the run.
#[derive(Debug, Serialize)]
struct Stalled {
    messages: u64,
    gaps: u64,
    end: Option<String>,
}

pub fn run(args: &FeedArgs, dir: &Path) -> Result<WebsocketReport> {
    lockstep_node::descriptors::raise(u64::from(args.subscribers) + 256)?;
    let venue = Venue::create(args, &dir.join("node"), false, true)?.start(0)?;
    let mut process = Command::new(&venue.preset.nodes[0].binary)
        .args(["feed", "--listen", "127.0.0.1:0", "--upstream", &venue.feed()?.to_string()])
        .args(["--backlog-max", &format!("{}KiB", args.backlog_max >> 10)])
        .start()?;
    let address = process.wait_for_line("listening on ")?;
    wait_for("`lockstep feed`", || is_ready(&address).unwrap_or(false))?;
    let clock = Clock::start();
    let stalled = (args.subscribers / 100).max(1);
    let mut readers = Readers::new(subscribe(&address, args.subscribers - stalled, 1, clock)?)?;
    let stalled = subscribe(&address, stalled, PRODUCTS.len(), clock)?;
    let idle_kib = memory_kib(process.id(), "VmRSS:")?;
    progress::status("measuring".to_owned());
    let traced = measure(args, &venue, &mut readers, clock)?;
    let rss_kib = [idle_kib, memory_kib(process.id(), "VmHWM:")?, memory_kib(process.id(), "VmRSS:")?];
    let all = &readers.all;
    let last = traced[traced.len() - 1].number;
    let [level2, matches] = latencies(all, &traced);
    Ok(WebsocketReport {
        setting: Setting::new(
            "epoll",
            "local",
            "a node, `lockstep feed` and all clients on one machine, parked threads",
        )
        .with_changes(venue.preset.changes()),
        rate_per_s: args.rate(),
        readers: all.len(),
        messages: all.iter().map(|it| it.messages).sum(),
        gaps: all.iter().map(|it| it.gaps).sum(),
        incomplete: all.iter().filter(|it| it.end.is_some() || !it.has_reached(last)).count(),
        stalled: stalled.into_iter().map(|it| read_stalled(it, clock)).collect::<Result<_>>()?,
        level2,
        matches,
        rss_kib,
    })
}

fn is_ready(address: &str) -> io::Result<bool> {
    let mut stream = TcpStream::connect(address)?;
    let mut response = String::new();
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(b"GET /ready HTTP/1.0\r\n\r\n")?;
    stream.read_to_string(&mut response)?;
    Ok(response.split(' ').nth(1) == Some("200"))
}

/// Connects `count` subscribers of the first `products` products.
fn subscribe(address: &str, count: u32, products: usize, clock: Clock) -> Result<Vec<Subscriber>> {
    let all = (0..count).map(|_| Subscriber::connect(address, &PRODUCTS[..products]));
    let mut all = all.collect::<Result<Vec<_>>>()?;
    all.iter_mut().try_for_each(|it| it.read_snapshots(products, clock))?;
    Ok(all)
}

/// Runs both loads, and reads until every reader has the last measured request.
fn measure(args: &FeedArgs, venue: &Venue, readers: &mut Readers, clock: Clock) -> Result<Vec<Traced>> {
    let traced = std::thread::scope(|scope| {
        let busy = scope.spawn(|| overflow(args, venue));
        let traced = scope.spawn(|| trace::run(args, venue, clock));
        while !(busy.is_finished() && traced.is_finished()) {
            readers.poll(clock)?;
        }
        join(busy).and(join(traced))
    })?;
    let last = traced[traced.len() - 1].number;
    let until = Instant::now() + TIMEOUT / 4;
    while readers.all.iter().any(|it| it.end.is_none() && !it.has_reached(last)) && Instant::now() < until {
        readers.poll(clock)?;
    }
    Ok(traced)
}

/// Trades the busy product until the queue of a stalled subscriber must have overflowed.
fn overflow(args: &FeedArgs, venue: &Venue) -> Result<()> {
    let wanted = (args.backlog_max + BUFFER_BYTES_MAX) / BYTES_PER_REQUEST_MIN;
    let per_s = ((wanted as f64 / args.duration().as_secs_f64()) as u64).clamp(1, 10_000);
    let mut options = venue.load(1..2, 1, Pace::Rate { per_s }, args.duration());
    options.mix = Mix { enter: 0, cancel: 0, replace: 0, cross: 1 };
    let mut completed = 0;
    while completed < wanted {
        completed += run_load(&options)?.report.counts.completed;
    }
    Ok(())
}

fn read_stalled(mut subscriber: Subscriber, clock: Clock) -> Result<Stalled> {
    while subscriber.read(clock)? {}
    let Subscriber { messages, gaps, end, .. } = subscriber;
    Ok(Stalled { messages, gaps, end })
}

/// The latencies of `level2` and of `matches`.
fn latencies(readers: &[Subscriber], traced: &[Traced]) -> [Summary; 2] {
    let mut level2 = Latency::new();
    let mut matches = Latency::new();
    for reader in readers {
        for request in traced {
            let first = reader.updates.partition_point(|it| it.number < request.number);
            if let Some(update) = reader.updates.get(first) {
                level2.record(update.at_ns.saturating_sub(request.sent_ns));
            }
            if let Ok(at) = reader.matches.binary_search_by_key(&request.number, |it| it.number) {
                matches.record(reader.matches[at].at_ns.saturating_sub(request.sent_ns));
            }
        }
    }
    [level2.summary(), matches.summary()]
}

fn memory_kib(pid: u32, field: &str) -> Result<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let value = status.lines().find_map(|line| line.strip_prefix(field)?.split_whitespace().next());
    Ok(value.with_context(|| format!("`lockstep feed` has no {field}"))?.parse()?)
}

impl Report for WebsocketReport {
    fn setting(&self) -> Option<&Setting> {
        Some(&self.setting)
    }

    fn invalid_reasons(&self) -> Vec<String> {
        let is_closed = |it: &&Stalled| it.end.as_ref().is_some_and(|end| end.starts_with("1008 "));
        let others = self.stalled.iter().filter(|it| !is_closed(it));
        others.map(|it| format!("a stalled subscriber was not closed with code 1008: {it:?}")).collect()
    }

    fn targets(&self) -> Vec<Target> {
        let gaps = self.gaps + self.stalled.iter().map(|it| it.gaps).sum::<u64>();
        vec![
            Target::at_most("gaps", gaps as f64, 0.0),
            Target::at_most("incomplete readers", self.incomplete as f64, 0.0),
            Target::at_most("peak RSS, MiB", self.rss_kib[1] as f64 / 1024.0, MEMORY_MIB_MAX),
        ]
    }
}

impl fmt::Display for WebsocketReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let readers = self.readers;
        let messages = self.messages;
        let rate = self.rate_per_s;
        writeln!(f, "{readers} readers got {messages} messages, at {rate} requests/s")?;
        let [idle, peak, last] = self.rss_kib.map(|kib| kib as f64 / 1024.0);
        writeln!(f, "RSS in MiB: {idle:.1} before the load, {peak:.1} at the peak, {last:.1} after it")?;
        for it in &self.stalled {
            let end = it.end.as_deref().unwrap_or("still open");
            writeln!(f, "stalled: {} messages, {} gaps, then: {end}", it.messages, it.gaps)?;
        }
        write!(f, "{}", latency_table([("level2", &self.level2), ("matches", &self.matches)]))
    }
}
