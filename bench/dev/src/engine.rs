//! `bench engine`: measures the whole state machine, from records to encoded OUCH messages, without network or journal.
//!
//! Three kinds of passes are interleaved: an empty loop that only parses the records; throughput,
//! in batches; and latency, with one record per batch and the time-stamp counter read around it.
//! Every pass must produce the same digest, which covers each field of each event.

pub mod report;
pub mod stream;

use crate::book::report::Run;
use crate::ticks::{TickHistogram, Ticks};
use anyhow::{Result, bail, ensure};
use clap::Args;
use lockstep_bench::measure::setting::Setting;
use lockstep_bench::measure::thread::{Idle, describe, pin};
use lockstep_bench::runner::progress;
use lockstep_core::{ApplyError, Capacity, StateMachine};
use lockstep_record::Record;
use lockstep_record::event::{Control, Delivery, Event, EventSink};
use lockstep_wire::ouch::{SEQUENCED_LENGTH_MAX, encode_sequenced};
use report::EngineReport;
use std::hint::black_box;
use stream::{Log, Stream, make};

pub const SESSIONS_MAX: i64 = 99_999;
pub const INSTRUMENTS_MAX: i64 = 9_999;
/// Size of the output ring, which stands in for an egress ring. A power of two.
const RING_LENGTH: usize = 1 << 20;
/// Number of sessions of each firm.
const FIRM_SESSIONS: u32 = 10;

/// Measures the whole state machine.
#[derive(Clone, Debug, Args)]
pub struct EngineArgs {
    /// Number of timed commands.
    #[arg(long, value_name = "N", default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1..=100_000_000))]
    pub commands: u32,
    /// Number of sessions
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=SESSIONS_MAX))]
    pub sessions: u32,
    /// Number of instruments
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=INSTRUMENTS_MAX))]
    pub instruments: u32,
    /// Approximate number of resting orders.
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    pub live_orders: u32,
    /// Number of records in a batch.
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=1_024))]
    pub batch: u32,
    /// Number of rounds of all passes. The report shows the medians.
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    pub rounds: u16,
    /// Seed of the generated orders
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Also define risk limits and throttles, which are checked for every order but never reached.
    #[arg(long)]
    pub protections: bool,
    /// Also deploy an order rule that rejects no order: 1, a price band; 2, a throttle and an order-to-trade ratio.
    #[arg(long = "with-rule", value_name = "VERSION", value_parser = clap::value_parser!(u16).range(1..=2))]
    pub rule: Option<u16>,
    /// Fund all instruments: each order holds funds, and each trade is settled with fees.
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    #[arg(action = clap::ArgAction::Set, default_value_t = false)]
    pub funded: bool,
    /// Pin to this core.
    #[arg(long, value_name = "CORE")]
    pub core: Option<usize>,
}

impl EngineArgs {
    pub(crate) fn firms(&self) -> u32 {
        self.sessions.div_ceil(FIRM_SESSIONS).min(999)
    }

    pub(crate) fn firm_of(&self, session: u32) -> u32 {
        1 + (session - 1) % self.firms()
    }
}

/// Encodes the events like the venue's egress.
#[derive(Debug)]
pub struct Wire {
    ring: Box<[u8]>,
    at: usize,
    pub messages: u64,
    pub bytes: u64,
}

impl Default for Wire {
    fn default() -> Self {
        Self {
            // Non-zero, so that the pages are prefaulted. Zeroed memory (also when the compiler
            // infers the zeros) is mapped lazily, which caused 90 page faults in the timed pass.
            ring: vec![1; RING_LENGTH + SEQUENCED_LENGTH_MAX].into(),
            at: 0,
            messages: 0,
            bytes: 0,
        }
    }
}

impl EventSink for Wire {
    #[inline(always)]
    fn deliver(&mut self, to: &Delivery, event: Event<'_>) {
        let length = encode_sequenced(to, &event, &mut self.ring[self.at..]);
        self.at = (self.at + length) & (RING_LENGTH - 1);
        self.messages += 1;
        self.bytes += length as u64;
    }

    fn control(&mut self, _: &Control) {}
}

/// A state machine before the first timed record.
struct Ready {
    machine: StateMachine,
    wire: Wire,
    log: Log,
}

impl Ready {
    fn new(stream: &Stream) -> Result<Self, ApplyError> {
        let mut ready =
            Self { machine: StateMachine::new(Capacity::default()), wire: Wire::default(), log: Log::default() };
        ready.apply(stream, 0, stream.prefill, 1)?;
        ready.wire.messages = 0;
        ready.wire.bytes = 0;
        Ok(ready)
    }

    /// Applies the records in batches of `batch`.
    #[inline(always)]
    fn apply(&mut self, stream: &Stream, mut at: usize, end: usize, batch: usize) -> Result<(), ApplyError> {
        while at < end {
            let count = batch.min(end - at);
            let info = self.log.batch(count as u32);
            let records = stream.records.range(at, count);
            self.machine.apply_for(&info, records, &[], &mut self.wire)?;
            at += count;
        }
        Ok(())
    }
}

/// Results of the rounds.
#[derive(Debug, Default)]
pub(crate) struct Measured {
    pub empty: Vec<Run>,
    pub machine: Vec<Run>,
    pub latency: Vec<TickHistogram>,
    pub messages: u64,
    pub bytes: u64,
    pub digest: u64,
}

/// Runs all passes.
pub fn run(arguments: &EngineArgs) -> Result<EngineReport> {
    if let Some(core) = arguments.core {
        pin(core)?;
    }
    let stream = make(arguments)?;
    let refused = stream.counts.rejected * 100 > u64::from(arguments.commands);
    if refused || stream.counts.accepted == 0 {
        bail!("the generated stream has too many rejects or no accepted order: {:?}", stream.counts);
    }
    ensure!(!arguments.funded || stream.settlements > 0, "the generated stream settles no trade: raise --commands");
    let ticks = Ticks::calibrate();
    let measured = measure(&stream, arguments, &ticks)?;
    let layout = describe(arguments.core, Idle::Spin);
    let setting = Setting::new("none", "none", &format!("one thread, {layout}"));
    Ok(EngineReport::new(&measured, &stream, arguments, &ticks, setting))
}

fn measure(stream: &Stream, arguments: &EngineArgs, ticks: &Ticks) -> Result<Measured> {
    let mut measured = Measured::default();
    let mut latency_digest = None;
    for round in progress::track("rounds", 0..arguments.rounds) {
        measured.empty.push(Run::of(|| empty(stream)));
        let (run, ready) = throughput(stream, arguments.batch as usize)?;
        measured.machine.push(run);
        let digest = ready.machine.digest();
        if round == 0 {
            measured.digest = digest;
            measured.messages = ready.wire.messages;
            measured.bytes = ready.wire.bytes;
        }
        same(digest, measured.digest)?;
        drop(ready);
        let (histogram, digest) = latency(stream, ticks)?;
        // Different batching gives different timestamps, which are in every message, so the latency
        // passes have their own digest.
        same(digest, *latency_digest.get_or_insert(digest))?;
        measured.latency.push(histogram);
    }
    Ok(measured)
}

fn same(got: u64, wanted: u64) -> Result<()> {
    ensure!(
        got == wanted,
        "two passes over the same commands gave the digests {got:016x} and {wanted:016x}: this is a bug in the engine; please report it"
    );
    Ok(())
}

/// Only parses the records.
#[inline(never)]
fn empty(stream: &Stream) {
    for at in stream.prefill..stream.records.len() {
        if let Ok((record, _)) = Record::parse(stream.records.range(at, 1)) {
            black_box(record.header().kind);
        }
    }
}

fn throughput(stream: &Stream, batch: usize) -> Result<(Run, Ready), ApplyError> {
    let mut ready = Ready::new(stream)?;
    let mut result = Ok(());
    let run = Run::of(|| result = timed(&mut ready, stream, batch));
    result.map(|()| (run, ready))
}

#[inline(never)]
fn timed(ready: &mut Ready, stream: &Stream, batch: usize) -> Result<(), ApplyError> {
    ready.apply(stream, stream.prefill, stream.records.len(), batch)
}

#[inline(never)]
fn latency(stream: &Stream, ticks: &Ticks) -> Result<(TickHistogram, u64), ApplyError> {
    let mut ready = Ready::new(stream)?;
    let mut histogram = TickHistogram::new();
    for at in stream.prefill..stream.records.len() {
        let info = ready.log.batch(1);
        let record = stream.records.range(at, 1);
        let begin = ticks.begin();
        let result = ready.machine.apply_for(&info, record, &[], &mut ready.wire);
        histogram.record(ticks.end().saturating_sub(begin));
        result?;
    }
    Ok((histogram, ready.machine.digest()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arguments(protections: bool) -> EngineArgs {
        EngineArgs {
            commands: 20_000,
            sessions: 50,
            instruments: 10,
            live_orders: 500,
            batch: 64,
            rounds: 2,
            seed: 1,
            protections,
            rule: protections.then_some(2),
            funded: false,
            core: None,
        }
    }

    /// Smoke test: the stream contains every kind of event, and the passes agree.
    #[test]
    fn a_small_stream_runs_and_reports() {
        for protections in [false, true] {
            let report = run(&arguments(protections)).expect("runs");
            let counts = report.events;
            assert_eq!(counts.rejected, 0, "{report}");
            assert!(counts.accepted > 8_000 && counts.canceled > 6_000, "{report}");
            assert!(counts.executed > 2_000 && counts.replaced > 700, "{report}");
            assert!(counts.self_trades_prevented > 0 && counts.silent < 400, "{report}");
            let json = serde_json::to_value(&report).expect("json");
            for field in ["commands_per_s", "digest", "page_faults", "bytes_per_order", "setting"] {
                assert!(!json[field].is_null(), "{field}");
            }
            assert!(json["latency_ns"]["p99_9"].as_u64() > Some(0));
        }
    }

    #[test]
    fn the_rule_is_in_force() {
        for version in [1, 2] {
            let arguments = EngineArgs { rule: Some(version), ..arguments(true) };
            let ready = Ready::new(&make(&arguments).expect("makes")).expect("applies");
            assert_eq!(ready.machine.rule_in_force(0).map(|stored| stored.rule.version() as u16), Some(version));
        }
    }

    /// Balances must not change the outcome of any order, or the two streams could not be compared.
    #[test]
    fn a_funded_stream_has_the_same_orders_and_settles_each_trade() {
        let funded = EngineArgs { funded: true, rounds: 1, ..arguments(false) };
        let [plain, stream] = [&arguments(false), &funded].map(|arguments| make(arguments).expect("makes"));
        assert_eq!(stream.counts, plain.counts);
        assert_eq!((plain.settlements, stream.settlements), (0, plain.counts.executed / 2));
        assert!(run(&funded).expect("runs").funded);
    }

    /// The passes encode the same events that the generator of the stream received.
    #[test]
    fn every_event_is_encoded() {
        let arguments = arguments(false);
        let stream = make(&arguments).expect("makes");
        let (_, ready) = throughput(&stream, 64).expect("runs");
        let c = stream.counts;
        let events = c.accepted + c.executed + c.canceled + c.replaced + c.self_trades_prevented;
        assert_eq!(ready.wire.messages, events);
        assert!(ready.wire.bytes > events * 20);
    }
}
