//! `bench codec`: measures the decoding of one request in order entry and the encoding of one
//! response in the engine, without sockets.
//!
//! Each is compared with an empty loop, and a hash of the results shows that the work was done.

mod report;

use anyhow::Result;
use clap::Args;
use lockstep_bench::measure::clock::Clock;
use lockstep_bench::measure::hash::ResultHash;
use lockstep_bench::measure::setting::Setting;
use lockstep_bench::measure::thread::{Idle, describe, pin};
use lockstep_bench::runner::progress;
use lockstep_client::request::{LimitOrder, TimeInForce, encode_cancel, encode_enter, encode_replace};
use lockstep_record::event::{CancelReason, Canceled, Delivery, Event, Executed, UserRef};
use lockstep_record::ouch::liquidity;
use lockstep_record::{ConnectionEpoch, MatchNumber, Price, Quantity, Record, SessionId, Side, Source, StreamNumber};
use lockstep_wire::ouch::{encode_sequenced, write_command};
use lockstep_wire::soup::{encode_unsequenced, split_client};
use report::{CodecReport, Row};
use std::hint::black_box;

/// Number of distinct messages. They stay in the L1 cache, like freshly received ones.
const MESSAGES: usize = 256;
const OUT_LENGTH: usize = 512;

#[derive(Clone, Debug, Args)]
pub struct CodecArgs {
    /// Number of operations per round.
    #[arg(long, value_name = "N", default_value_t = 5_000_000, value_parser = clap::value_parser!(u64).range(1_000..=1 << 36))]
    pub operations: u64,
    /// Number of rounds
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub rounds: u32,
    /// Pin to this core.
    #[arg(long, value_name = "CORE")]
    pub core: Option<usize>,
}

/// Measures all rows, interleaved round by round.
pub fn run(arguments: &CodecArgs) -> Result<CodecReport> {
    if let Some(core) = arguments.core {
        pin(core)?;
    }
    let setting = Setting::new("none", "none", &describe(arguments.core, Idle::Spin));
    let count = arguments.operations;
    let packets = packets();
    let mut rows = vec![
        Row::new("copy a request (baseline)", count),
        Row::new("request: frame, parse, record", count),
        Row::new("record: check the header and body", count),
        Row::new("response: Executed, framed", count),
        Row::new("response: Canceled, framed", count),
    ];
    let records: Vec<AlignedRecord> = packets.iter().map(|p| AlignedRecord::of(p)).collect();
    let numbers = 0..MESSAGES as u32;
    let executed: Vec<Executed> = numbers.clone().map(executed).collect();
    let canceled: Vec<Canceled> = numbers.map(canceled).collect();
    for _ in progress::track("rounds", 0..arguments.rounds) {
        time(&mut rows[0], |at, out| copy(&packets[at], out));
        time(&mut rows[1], |at, out| decode(&packets[at], out));
        time(&mut rows[2], |at, _| check(records[at].bytes()));
        time(&mut rows[3], |at, out| encode_sequenced(&delivery(at), &Event::Executed(&executed[at]), out));
        time(&mut rows[4], |at, out| encode_sequenced(&delivery(at), &Event::Canceled(&canceled[at]), out));
    }
    Ok(CodecReport { setting, rows })
}

/// Measures one round. `operation(number of the message, output)` returns the length of its output.
///
/// Each operation gets its own function. If it were inlined into the command's code, its loop would
/// compile differently whenever a command is added.
#[inline(never)]
fn time(row: &mut Row, operation: impl Fn(usize, &mut [u8]) -> usize) {
    let mut out = [0u8; OUT_LENGTH];
    let mut hash = ResultHash::default();
    for at in 0..MESSAGES {
        let length = operation(at, &mut out);
        hash.bytes(&out[..length.min(OUT_LENGTH)]);
    }
    let clock = Clock::start();
    let begun_ns = clock.now_ns();
    let mut total = 0;
    for number in 0..row.operations {
        total += operation(number as usize % MESSAGES, black_box(&mut out));
    }
    let elapsed_ns = clock.now_ns() - begun_ns;
    hash.number(black_box(total) as u64);
    row.round(elapsed_ns, hash);
}

/// Framed requests: 80 % enter, 10 % cancel, 10 % replace.
fn packets() -> Vec<Vec<u8>> {
    let mut out = [0u8; OUT_LENGTH];
    (0..MESSAGES as u32)
        .map(|number| {
            let mut payload = [0u8; OUT_LENGTH];
            let price = Price(1_000_000 + i64::from(number) * 100);
            let length = match number % 10 {
                8 => encode_cancel(number, Quantity::ZERO, &mut payload),
                9 => encode_replace(number, number + 1, Quantity(200), price, TimeInForce::Day, &mut payload),
                _ => encode_enter(&order(number, price), &mut payload),
            };
            let whole = encode_unsequenced(&payload[..length], &mut out);
            out[..whole].to_vec()
        })
        .collect()
}

fn order(number: u32, price: Price) -> LimitOrder {
    LimitOrder {
        user_ref: number,
        side: if number.is_multiple_of(2) { Side::Buy } else { Side::Sell },
        quantity: Quantity(100),
        symbol: *b"LOCK    ",
        price,
        time_in_force: TimeInForce::Day,
    }
}

fn source() -> Source {
    Source { session: SessionId(7), epoch: ConnectionEpoch(3), ..Source::default() }
}

#[inline]
fn copy(packet: &[u8], out: &mut [u8]) -> usize {
    out[..packet.len()].copy_from_slice(packet);
    packet.len()
}

/// What order entry does with one packet.
#[inline]
fn decode(packet: &[u8], out: &mut [u8]) -> usize {
    let Ok(Some(frame)) = split_client(packet) else { unreachable!("the generated packets are complete") };
    write_command(frame.payload, source(), out).unwrap_or_else(|_| unreachable!("the generated packets are valid"))
}

/// A record with the alignment of a journal: 8 bytes.
#[derive(Debug)]
struct AlignedRecord {
    bytes: Vec<u8>,
    start: usize,
}

impl AlignedRecord {
    fn of(packet: &[u8]) -> Self {
        let mut bytes = vec![0; OUT_LENGTH + 8];
        let start = bytes.as_ptr().align_offset(8);
        let length = decode(packet, &mut bytes[start..]);
        bytes.truncate(start + length);
        Self { bytes, start }
    }

    fn bytes(&self) -> &[u8] {
        &self.bytes[self.start..]
    }
}

/// The state machine's first check of a record.
#[inline]
fn check(record: &[u8]) -> usize {
    let (record, _) = Record::parse(record).unwrap_or_else(|_| unreachable!("the generated records are valid"));
    usize::from(black_box(record.header().kind.0))
}

fn delivery(at: usize) -> Delivery {
    Delivery { session: SessionId(7), number: StreamNumber(at as u64 + 1), time_ns: 34_200_000_000_000 + at as u64 }
}

fn executed(number: u32) -> Executed {
    Executed {
        user_ref: UserRef { number, index: 0 },
        quantity: Quantity(100),
        price: Price(1_000_000 + i64::from(number) * 100),
        liquidity: liquidity::ADDED,
        match_number: MatchNumber(u64::from(number) + 1),
    }
}

fn canceled(number: u32) -> Canceled {
    Canceled { user_ref: UserRef { number, index: 0 }, quantity: Quantity(100), reason: CancelReason::User }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Smoke test: each row is timed and does its work.
    #[test]
    fn every_row_is_timed_and_does_its_work() {
        let arguments = CodecArgs { operations: 1_000, rounds: 2, core: None };
        let report = run(&arguments).expect("runs unpinned");
        assert_eq!(report.rows.len(), 5);
        let mut hashes: Vec<_> = report.rows.iter().map(|r| r.result_hash.value()).collect();
        hashes.sort_unstable();
        hashes.dedup();
        assert_eq!(hashes.len(), 5, "two rows have the same hash: {report}");
        assert!(report.rows.iter().all(|row| row.rounds_ps.len() == 2));
    }
}
