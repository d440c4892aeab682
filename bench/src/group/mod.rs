//! `bench group`: what replication costs.
//!
//! *Stored by a majority*: two members run on a core each. The thread of the leader makes one batch after another and takes
//! the time until the group has stored it; there are no clients. In turns with that, the same threads send as many bytes
//! there and back over the same kind of connection, and both make raw synchronous writes at the same moment. (The members share
//! one disk, which takes longer for two writes than for one. On two machines each has its own.)
//!
//! *The leader's work* (`work.rs`): what a record costs the leader of three on its consensus thread.
//!
//! Two machines cannot be measured here: the network is this machine's loopback, and both members share its disk.

mod echo;
mod member;
mod work;

use crate::bed::{self, BedError};
use crate::engine::stream::Stream;
use crate::journal::{JournalBenchError, Raw};
use crate::measure::latency::{Latency, SUMMARY_HEADING, Summary, us};
use crate::measure::setting::Setting;
use crate::measure::thread::PinError;
use crate::micro::ring::Place;
use clap::Args;
use echo::Echo;
use lockstep_cluster::frame::HEAD_LENGTH;
use lockstep_cluster::limits;
use lockstep_core::ApplyError;
use lockstep_journal::folder::FolderError;
use lockstep_journal::storage::{DirectStorage, StorageError};
use lockstep_net::NetError;
use lockstep_order_entry::{Network, Sockets};
use lockstep_runtime::fatal::Fatal;
use lockstep_runtime::platform::ThisMachine;
use lockstep_testkit::cluster::free_addresses;
use member::{Member, config};
use serde::Serialize;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU8, AtomicU32, Ordering};
use std::time::{Duration, Instant};
use thiserror::Error;
use work::Work;

/// Batches, and then as many echoes, in one turn.
const TURN: u32 = 100;
/// Raw writes in one turn.
const TURN_WRITES: u32 = 25;
/// Bytes of a raw write.
const WRITE_LENGTH: usize = 4096;
/// Turns that are not counted.
const WARM_UP: u32 = 3;
const PATIENCE: Duration = Duration::from_secs(20);
/// How often the helpers of the other member have a turn.
const HELP_EVERY: Duration = Duration::from_millis(1);
/// A batch that takes longer may need the leader's helpers: for a vote, or for the next segment.
const HELP_AFTER: Duration = Duration::from_millis(20);
const LIVE_ORDERS: u32 = 1_000;

#[derive(Clone, Debug, Args)]
pub struct GroupArgs {
    /// An existing folder on the file system to measure; files created in it are removed.
    #[arg(long, value_name = "FOLDER")]
    pub folder: PathBuf,
    /// Batches for each policy.
    #[arg(long, default_value_t = 5_000, value_parser = clap::value_parser!(u32).range(500..=100_000))]
    pub batches: u32,
    /// Cores of the two members, which spin. Without them the threads are not pinned and yield.
    #[arg(long, num_args = 2, value_names = ["CORE", "CORE"])]
    pub cores: Vec<usize>,
    /// Print one JSON object instead of the table.
    #[arg(long)]
    pub json: bool,
}

#[derive(Debug, Error)]
pub enum GroupBenchError {
    #[error(transparent)]
    Stream(#[from] ApplyError),
    #[error(transparent)]
    Bed(#[from] BedError),
    #[error("{0}")]
    Node(#[from] Fatal),
    #[error(transparent)]
    Journal(#[from] JournalBenchError),
    #[error(transparent)]
    Folder(#[from] FolderError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Net(#[from] NetError),
    #[error(transparent)]
    Pin(#[from] PinError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the members elect no leader")]
    NoLeader,
    #[error("the leader changed during the measurement: the machine is too busy for it")]
    LeaderChanged,
    #[error("a thread of the bench panicked")]
    Thread,
}

/// Times of one policy, in ns.
#[derive(Clone, Debug, Serialize)]
pub struct Stored {
    pub policy: &'static str,
    /// Bytes of a batch with its frame.
    pub bytes: usize,
    pub group: Summary,
    pub echo: Summary,
    pub raw_write: Summary,
    /// What `group` is compared with, and how much of it was used; at most 1 is good.
    pub p50_bar_ns: u64,
    pub p50_share: f64,
    pub p99_bar_ns: Option<u64>,
    pub p99_share: Option<f64>,
}

#[derive(Clone, Debug, Serialize)]
pub struct GroupReport {
    pub bench: &'static str,
    pub setting: Setting,
    pub stored: Vec<Stored>,
    pub work: Work,
}

pub fn run(arguments: &GroupArgs) -> Result<GroupReport, GroupBenchError> {
    let layout = match arguments.cores[..] {
        [a, b] => format!("two members, cores {a} and {b} spin"),
        _ => "two members, unpinned yield".to_owned(),
    };
    let turns = arguments.batches.div_ceil(TURN) + WARM_UP;
    let stream = bed::commands(turns * TURN, LIVE_ORDERS, 1)?;
    let mut stored = Vec::new();
    for policy in ["replicated", "durable"] {
        let name = format!("bench.group.{policy}");
        stored.push(bed::in_new_folder(&arguments.folder, &name, |folder| {
            measure(arguments, &stream, policy, turns, folder)
        })?);
    }
    let work = bed::in_new_folder(&arguments.folder, "bench.group.work", |folder| {
        work::measure(folder, arguments.batches)
    })?;
    Ok(GroupReport {
        bench: "group",
        setting: Setting::new("auto", "replicated and durable", &layout),
        stored,
        work,
    })
}

/// What the member that does not lead does now.
const FOLLOW: u8 = 0;
const ECHO: u8 = 1;
const WRITE: u8 = 2;
const END: u8 = 3;

/// What both threads know.
struct Shared {
    mode: AtomicU8,
    /// Raw writes that the leader has begun, and those that the other member has done.
    writes_begun: AtomicU32,
    writes_done: AtomicU32,
    /// Where the echo of each member listens.
    echoes: [OnceLock<SocketAddr>; 2],
}

struct Times {
    group: Latency,
    echo: Latency,
    raw_write_ns: Vec<u64>,
}

fn measure(
    arguments: &GroupArgs,
    stream: &Stream,
    policy: &'static str,
    turns: u32,
    folder: &Path,
) -> Result<Stored, GroupBenchError> {
    let addresses: Vec<_> = free_addresses(2)?;
    let places = Place::two(&arguments.cores);
    // The longest batch of one record.
    let lengths =
        (stream.filling..stream.records.len()).map(|at| stream.records.range(at, 1).len());
    let record = lengths.max().unwrap_or_default() as u64;
    let bytes = HEAD_LENGTH + lockstep_journal::batch_length(record) as usize;
    let shared = Shared {
        mode: AtomicU8::new(FOLLOW),
        writes_begun: AtomicU32::new(0),
        writes_done: AtomicU32::new(0),
        echoes: Default::default(),
    };
    let work = |at: usize| -> Result<Option<Times>, GroupBenchError> {
        places[at].enter()?;
        let folder = folder.join(format!("node-{}", at + 1));
        let config = config(&folder, at + 1, &addresses, policy)?;
        let disk = DirectStorage::create(&folder)?;
        let sockets = Sockets::new(&config.network);
        let driver = sockets.for_nodes().driver(&limits(1))?;
        let member = Member::new(&config, &disk, sockets, ThisMachine::shared(), &folder)?;
        let echo = Echo::new(driver, bytes, HEAD_LENGTH)?;
        let raw = Raw::create(&folder.join("raw"), 1 << 20)?;
        let mut side = MeasuringSide {
            at,
            member,
            echo,
            raw,
            shared: &shared,
            place: places[at],
        };
        side.run(stream, turns)
    };
    // The other one must not wait for a side that has ended.
    let side = |at| {
        let result = work(at);
        if !matches!(result, Ok(None)) {
            shared.mode.store(END, Ordering::Release);
        }
        result
    };
    let (one, two) = std::thread::scope(|scope| {
        let other = scope.spawn(|| side(1));
        (side(0), other.join().map_err(|_| GroupBenchError::Thread))
    });
    let times = one?.or(two??).ok_or(GroupBenchError::NoLeader)?;
    Ok(Stored::new(policy, bytes, &times))
}

struct MeasuringSide<'a, D> {
    at: usize,
    member: Member<DirectStorage>,
    echo: Echo<D>,
    raw: Raw,
    shared: &'a Shared,
    place: Place,
}

impl<D: lockstep_net::Driver> MeasuringSide<'_, D> {
    /// The leader measures, and the other one does its part.
    fn run(&mut self, stream: &Stream, turns: u32) -> Result<Option<Times>, GroupBenchError> {
        // Each side runs once.
        let _ = self.shared.echoes[self.at].set(self.echo.address);
        let begun = Instant::now();
        let mut helped = begun;
        loop {
            match self.shared.mode.load(Ordering::Acquire) {
                FOLLOW if self.member.leads() => return self.lead(stream, turns).map(Some),
                FOLLOW => {
                    if self.member.cycle()? == 0 {
                        self.place.wait();
                    }
                    if helped.elapsed() > HELP_EVERY {
                        self.member.help();
                        helped = Instant::now();
                    }
                    if self.member.ends.status.leader() == 0 && begun.elapsed() > PATIENCE {
                        return Err(GroupBenchError::NoLeader);
                    }
                }
                ECHO => self.echo.poll(),
                WRITE => {
                    let done = self.shared.writes_done.load(Ordering::Relaxed);
                    if self.shared.writes_begun.load(Ordering::Acquire) != done {
                        self.raw.singles(WRITE_LENGTH, 1, &mut Vec::new())?;
                        self.shared.writes_done.store(done + 1, Ordering::Release);
                    }
                }
                _ => return Ok(None),
            }
        }
    }

    fn lead(&mut self, stream: &Stream, turns: u32) -> Result<Times, GroupBenchError> {
        let mut times = Times {
            group: Latency::new(),
            echo: Latency::new(),
            raw_write_ns: Vec::new(),
        };
        for at in 0..stream.filling {
            self.store(stream.records.range(at, 1))?;
        }
        let other = self.shared.echoes[1 - self.at].get();
        let other = *other.ok_or(GroupBenchError::NoLeader)?;
        self.shared.mode.store(ECHO, Ordering::Release);
        self.echo.connect(other)?;
        let begun = Instant::now();
        while !self.echo.is_connected() {
            self.echo.poll();
            if begun.elapsed() > PATIENCE {
                return Err(GroupBenchError::NoLeader);
            }
        }
        let mut next = stream.filling;
        for turn in 0..turns {
            if turn == WARM_UP {
                times.group.clear();
                times.echo.clear();
                times.raw_write_ns.clear();
            }
            self.shared.mode.store(FOLLOW, Ordering::Release);
            for _ in 0..TURN {
                let took = self.store(stream.records.range(next, 1))?;
                times.group.record(took.as_nanos() as u64);
                next += 1;
            }
            self.shared.mode.store(WRITE, Ordering::Release);
            for _ in 0..TURN_WRITES {
                times.raw_write_ns.push(self.write_with_the_other()?);
            }
            self.shared.mode.store(ECHO, Ordering::Release);
            for _ in 0..TURN {
                let (begun, answers) = (Instant::now(), self.echo.answers());
                self.echo.ask();
                while self.echo.answers() == answers {
                    self.echo.poll();
                    if !self.echo.is_connected() {
                        return Err(GroupBenchError::LeaderChanged);
                    }
                }
                times.echo.record(begun.elapsed().as_nanos() as u64);
            }
        }
        Ok(times)
    }

    /// Both members write at the same moment. Returns the time until both writes are done, in ns.
    fn write_with_the_other(&mut self) -> Result<u64, GroupBenchError> {
        let begun = Instant::now();
        let number = self.shared.writes_begun.fetch_add(1, Ordering::AcqRel) + 1;
        self.raw.singles(WRITE_LENGTH, 1, &mut Vec::new())?;
        while self.shared.writes_done.load(Ordering::Acquire) != number {
            if self.shared.mode.load(Ordering::Relaxed) == END {
                return Err(GroupBenchError::LeaderChanged);
            }
            std::hint::spin_loop();
        }
        Ok(begun.elapsed().as_nanos() as u64)
    }

    /// Puts one record into a batch of its own. Returns how long it took until the group had stored it.
    fn store(&mut self, record: &[u8]) -> Result<Duration, GroupBenchError> {
        let member = &mut self.member;
        while !member.ends.push(record) {
            member.cycle()?;
        }
        let before = member.buffer.published_index();
        let begun = Instant::now();
        while !member.is_committed() || member.buffer.published_index() == before {
            let now = member.now();
            member.sequencer.do_work(now)?;
            member.consensus.do_work(now)?;
            member.journal.do_work(now)?;
            if !member.leads() {
                return Err(GroupBenchError::LeaderChanged);
            }
            if begun.elapsed() > HELP_AFTER {
                member.help();
            }
            if self.shared.mode.load(Ordering::Relaxed) == END {
                return Err(GroupBenchError::LeaderChanged);
            }
        }
        let took = begun.elapsed();
        while member.cycle()? > 0 {}
        member.help();
        Ok(took)
    }
}

impl Stored {
    fn new(policy: &'static str, bytes: usize, times: &Times) -> Self {
        let mut raw = Latency::new();
        times.raw_write_ns.iter().for_each(|ns| raw.record(*ns));
        let (group, echo, raw_write) = (times.group.summary(), times.echo.summary(), raw.summary());
        let share = |used: u64, bar: u64| used as f64 / bar.max(1) as f64;
        let (p50_bar_ns, p99_bar_ns) = match policy {
            "durable" => (raw_write.p50 * 115 / 100 + echo.p50 * 3 / 2, None),
            _ => (echo.p50 * 3 / 2, Some(echo.p99 * 2)),
        };
        Self {
            policy,
            bytes,
            p50_bar_ns,
            p50_share: share(group.p50, p50_bar_ns),
            p99_bar_ns,
            p99_share: p99_bar_ns.map(|bar| share(group.p99, bar)),
            group,
            echo,
            raw_write,
        }
    }
}

fn verdict(is_good: bool) -> &'static str {
    if is_good { "reached" } else { "MISSED" }
}

/// Highest cost of a record on the leader's consensus thread, at a million records a second.
const RECORD_NS_MAX: f64 = 150.0;

impl GroupReport {
    /// Whether every target that the report prints is met.
    pub fn is_good(&self) -> bool {
        let is_met = |stored: &Stored| {
            stored.p50_share <= 1.0 && stored.p99_share.is_none_or(|share| share <= 1.0)
        };
        self.stored.iter().all(is_met) && self.work.ns_per_record <= RECORD_NS_MAX
    }
}

impl fmt::Display for GroupReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.setting)?;
        for stored in &self.stored {
            writeln!(
                f,
                "\nstored by a majority, `{}`, {} bytes",
                stored.policy, stored.bytes
            )?;
            writeln!(f, "{SUMMARY_HEADING}")?;
            writeln!(f, "{}", stored.group.row("group"))?;
            writeln!(f, "{}", stored.echo.row("echo"))?;
            writeln!(f, "{}", stored.raw_write.row("raw write"))?;
            let bar = us(stored.p50_bar_ns);
            let said = verdict(stored.p50_share <= 1.0);
            writeln!(
                f,
                "bar: p50 at most {bar} µs, {:.0} % of it used: {said}",
                stored.p50_share * 100.0
            )?;
            if let (Some(bar), Some(share)) = (stored.p99_bar_ns, stored.p99_share) {
                let (bar, said) = (us(bar), verdict(share <= 1.0));
                writeln!(
                    f,
                    "bar: p99 at most {bar} µs, {:.0} % of it used: {said}",
                    share * 100.0
                )?;
            }
        }
        let work = &self.work;
        writeln!(
            f,
            "\nthe leader's consensus with two followers: {:.0} ns a batch of {} records, {:.1} ns a record",
            work.ns_per_batch, work.records_per_batch, work.ns_per_record
        )?;
        write!(
            f,
            "bar: at most {RECORD_NS_MAX:.0} ns a record: {}",
            verdict(work.ns_per_record <= RECORD_NS_MAX)
        )
    }
}
