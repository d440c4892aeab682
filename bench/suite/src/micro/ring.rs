//! `bench ring`: measures one hand-off through a ring, on one thread and between two cores.
//!
//! The baseline for two cores is a cache line ping-pong.

use super::{MicroReport, Row};
use crate::measure::clock::Clock;
use crate::measure::hash::ResultHash;
use crate::measure::setting::Setting;
use crate::measure::thread::{PinError, pin};
use crate::runner::progress;
use anyhow::Result;
use clap::Args;
use crossbeam_utils::CachePadded;
use lockstep_runtime::ring::{self, Consumer, Producer};
use std::hint::{black_box, spin_loop};
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::yield_now;

const RING_BYTES: usize = 1 << 20;
/// Size of a frame's payload: about that of an order's record.
const PAYLOAD_BYTES: usize = 72;
const TAG: u32 = 1;

#[derive(Clone, Debug, Args)]
pub struct RingArgs {
    /// Number of operations per round. The hand-offs between cores use a tenth of it.
    #[arg(long, value_name = "N", default_value_t = 5_000_000, value_parser = clap::value_parser!(u64).range(1_000..=1 << 36))]
    pub operations: u64,
    /// Number of rounds
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub rounds: u32,
    /// Cores of the two threads. Without them the threads are not pinned and yield, which measures the scheduler.
    #[arg(long, num_args = 2, value_names = ["CORE", "CORE"])]
    pub cores: Vec<usize>,
}

/// How a thread waits and where it runs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Placement {
    core: Option<usize>,
}

impl Placement {
    /// The placements of two threads: on the given cores, or not pinned.
    pub(crate) fn two(cores: &[usize]) -> [Self; 2] {
        [0, 1].map(|at| Self { core: cores.get(at).copied() })
    }

    pub(crate) fn enter(self) -> Result<(), PinError> {
        self.core.map_or(Ok(()), pin)
    }

    #[inline]
    pub(crate) fn wait(self) {
        if self.core.is_some() {
            spin_loop();
        } else {
            yield_now();
        }
    }
}

pub fn run(arguments: &RingArgs) -> Result<MicroReport> {
    let [here, there] = Placement::two(&arguments.cores);
    here.enter()?;
    let layout = match arguments.cores[..] {
        [a, b] => format!("cores {a} and {b} spin"),
        _ => "unpinned yield".to_owned(),
    };
    let hand_offs = (arguments.operations / 10).max(100);
    let mut rows = vec![
        Row::new("sum of numbers (baseline)", arguments.operations),
        Row::new("frame through a ring, one thread", arguments.operations),
        Row::new("cache line to the other core", hand_offs),
        Row::new("frame to the other core", hand_offs),
        Row::new("stream of frames to the other core", arguments.operations),
    ];
    for _ in progress::track("rounds", 0..arguments.rounds) {
        baseline(&mut rows[0]);
        one_thread(&mut rows[1])?;
        cache_line(&mut rows[2], here, there)?;
        hand_off(&mut rows[3], here, there)?;
        stream(&mut rows[4], here, there)?;
    }
    Ok(MicroReport { setting: Setting::new("none", "none", &layout), rows })
}

fn frame(number: u64) -> [u8; PAYLOAD_BYTES] {
    let mut payload = [0; PAYLOAD_BYTES];
    payload[..8].copy_from_slice(&number.to_le_bytes());
    payload
}

#[inline]
fn take(consumer: &mut Consumer) -> Option<u64> {
    let payload = consumer.peek()?.payload;
    let number = payload.first_chunk().map(|c| u64::from_le_bytes(*c));
    consumer.advance();
    number
}

fn record(row: &mut Row, elapsed_ns: u64, sum: u64) {
    let mut hash = ResultHash::default();
    hash.number(sum);
    row.round(elapsed_ns, hash);
}

fn baseline(row: &mut Row) {
    let clock = Clock::start();
    let begun_ns = clock.now_ns();
    let mut sum = 0u64;
    for number in 0..row.operations {
        sum = sum.wrapping_add(black_box(number));
    }
    let elapsed_ns = clock.now_ns() - begun_ns;
    record(row, elapsed_ns, sum);
}

fn pair() -> io::Result<(Producer, Consumer)> {
    let (producer, mut consumers) = ring::create(RING_BYTES, 1)?;
    let consumer = consumers.pop();
    Ok((producer, consumer.unwrap_or_else(|| unreachable!("the ring has one consumer"))))
}

/// The cost in a fused layout, where one core writes and reads.
fn one_thread(row: &mut Row) -> io::Result<()> {
    let (mut producer, mut consumer) = pair()?;
    let clock = Clock::start();
    let begun_ns = clock.now_ns();
    let mut sum = 0u64;
    for number in 0..row.operations {
        assert!(producer.push(TAG, &frame(number)), "an emptied ring is full");
        sum = sum.wrapping_add(take(&mut consumer).unwrap_or(0));
        consumer.publish();
    }
    let elapsed_ns = clock.now_ns() - begun_ns;
    record(row, elapsed_ns, sum);
    Ok(())
}

/// Times `first` on this thread while `second` runs on another thread and sums what it receives.
/// Neither starts until both are pinned. If pinning fails, `first` is skipped.
fn both(there: Placement, first: impl FnOnce(), second: impl FnOnce() -> u64 + Send) -> Result<(u64, u64), PinError> {
    const GOOD: u64 = 1;
    const BAD: u64 = 2;
    let ready = AtomicU64::new(0);
    std::thread::scope(|scope| {
        let handle = scope.spawn(|| {
            let entered = there.enter();
            let state = if entered.is_ok() { GOOD } else { BAD };
            ready.store(state, Ordering::Release);
            entered.map(|()| second())
        });
        while ready.load(Ordering::Acquire) == 0 {
            yield_now();
        }
        let clock = Clock::start();
        let begun_ns = clock.now_ns();
        if ready.load(Ordering::Acquire) == GOOD {
            first();
        }
        match handle.join() {
            Ok(sum) => sum.map(|sum| (clock.now_ns() - begun_ns, sum)),
            Err(panic) => std::panic::resume_unwind(panic),
        }
    })
}

/// The lowest possible cost of a hand-off: half of a round trip with one cache line in each direction.
fn cache_line(row: &mut Row, here: Placement, there: Placement) -> Result<(), PinError> {
    let ping = CachePadded::new(AtomicU64::new(0));
    let pong = CachePadded::new(AtomicU64::new(0));
    let count = row.operations / 2;
    let first = || {
        for number in 1..=count {
            ping.store(number, Ordering::Release);
            while pong.load(Ordering::Acquire) != number {
                here.wait();
            }
        }
    };
    let second = || {
        let mut sum = 0u64;
        for number in 1..=count {
            while ping.load(Ordering::Acquire) != number {
                there.wait();
            }
            sum = sum.wrapping_add(number);
            pong.store(number, Ordering::Release);
        }
        sum
    };
    let (elapsed_ns, sum) = both(there, first, second)?;
    record(row, elapsed_ns, sum);
    Ok(())
}

/// Half of a round trip over two rings: the cost of a hand-off in a split layout.
fn hand_off(row: &mut Row, here: Placement, there: Placement) -> Result<()> {
    let (mut ping, mut ping_end) = pair()?;
    let (mut pong, mut pong_end) = pair()?;
    let count = row.operations / 2;
    let first = || {
        for number in 1..=count {
            push(&mut ping, number, here);
            pop(&mut pong_end, here);
        }
    };
    let second = || {
        let mut sum = 0u64;
        for _ in 0..count {
            let number = pop(&mut ping_end, there);
            sum = sum.wrapping_add(number);
            push(&mut pong, number, there);
        }
        sum
    };
    let (elapsed_ns, sum) = both(there, first, second)?;
    record(row, elapsed_ns, sum);
    Ok(())
}

/// Cost of one hand-off between two cores (or threads that are not pinned) in picoseconds, measured over `count` of
/// them.
pub(crate) fn hand_off_ps([here, there]: [Placement; 2], count: u64) -> Result<u64> {
    let mut row = Row::new("frame to the other core", count);
    hand_off(&mut row, here, there)?;
    Ok(row.median_ps)
}

/// Streams frames as fast as one side can write and the other can read.
fn stream(row: &mut Row, here: Placement, there: Placement) -> Result<()> {
    let (mut producer, mut consumer) = pair()?;
    let count = row.operations;
    let first = || (0..count).for_each(|number| push(&mut producer, number, here));
    let second = || {
        let mut sum = 0u64;
        for _ in 0..count {
            sum = sum.wrapping_add(pop(&mut consumer, there));
        }
        sum
    };
    let (elapsed_ns, sum) = both(there, first, second)?;
    record(row, elapsed_ns, sum);
    Ok(())
}

#[inline]
fn push(producer: &mut Producer, number: u64, placement: Placement) {
    let payload = frame(number);
    while !producer.push(TAG, &payload) {
        placement.wait();
    }
}

#[inline]
fn pop(consumer: &mut Consumer, placement: Placement) -> u64 {
    loop {
        if let Some(number) = take(consumer) {
            consumer.publish();
            return number;
        }
        placement.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Smoke test: each row transfers all frames.
    #[test]
    fn every_row_transfers_all_frames() {
        let arguments = RingArgs { operations: 2_000, rounds: 2, cores: Vec::new() };
        let report = run(&arguments).expect("runs unpinned");
        let hashes: Vec<_> = report.rows.iter().map(|row| row.result_hash).collect();
        assert_eq!(hashes[0], hashes[1], "the same numbers: {report}");
        assert_eq!(hashes[0], hashes[4], "the same numbers: {report}");
        assert_eq!(report.rows[2].operations, 200);
    }

    #[test]
    fn missing_core_fails_without_hanging() {
        let arguments = RingArgs { operations: 1_000, rounds: 1, cores: vec![0, 100_000] };
        let error = run(&arguments).expect_err("no such core");
        assert!(error.to_string().contains("100000"), "{error}");
    }
}
