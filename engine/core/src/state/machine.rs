//! `StateMachine`: the whole state in one struct, and the only place that allocates its memory.

use crate::book::pool::OrderPool;
use crate::state::active::ActiveFeatures;
use crate::state::bounds::{Bounds, Capacity};
use crate::state::census::Census;
use crate::state::confirmation::Confirmation;
use crate::state::day::{Day, DayTimes};
use crate::state::digest::Digest;
use crate::state::extension::Extensions;
use crate::state::features::Features;
use crate::state::firm::Firms;
use crate::state::handover::Handover;
use crate::state::instrument::Instruments;
use crate::state::member::Members;
use crate::state::order::{Detail, FREE_DETAIL};
use crate::state::peg::Pegs;
use crate::state::risk::Risk;
use crate::state::session::Sessions;
use crate::state::stop::Stops;
use crate::state::tick::TickTables;
use crate::state::timers::Timers;
use crate::state::touched::Touched;
use crate::state::work::Work;
use crate::table::{NONE, grown};
use alloc::vec::Vec;
use lockstep_random::Random;
use lockstep_record::{LogIndex, Sequence, Term, Timestamp};

impl StateMachine {
    /// Allocates the memory for new bounds and writes to all of it. No other function allocates.
    pub(crate) fn grow(&mut self, bounds: &Bounds) {
        self.bounds = *bounds;
        self.firms.grow(bounds.firms_max);
        self.sessions.grow(bounds.sessions_max);
        self.sessions.sweeps.grow(&self.features);
        self.instruments.grow(bounds.instruments_max);
        self.ticks.grow(bounds.instruments_max);
        self.risk.grow(bounds.sessions_max, bounds.firms_max);
        // Key of the hash. It is the same on every node, and no client could know or choose it.
        let seed = self.position.timestamp.0;
        self.pool
            .grow(bounds.open_orders_max, bounds.price_levels_max, seed);
        self.extensions
            .grow(bounds.open_orders_max, bounds.instruments_max);
        self.timers.grow(bounds.instruments_max);
        let room = Extensions::room(bounds.open_orders_max);
        self.stops.grow(room, bounds.instruments_max, seed);
        self.pegs.grow(room, bounds.instruments_max, seed);
        self.touched.grow(bounds.instruments_max);
        grown(
            &mut self.details,
            bounds.open_orders_max as usize + 1,
            FREE_DETAIL,
        );
        self.sessions.census = self.census();
    }

    /// Counts the live orders of all sessions again.
    pub(crate) fn census(&self) -> Census {
        let mut census = Census::new();
        census.grow(self.bounds.open_orders_max);
        for id in self.sessions.defined() {
            let mut slot = self.sessions.get(id).first_order;
            while slot != NONE {
                let detail = &self.details[slot as usize];
                census.enter(id, self.pool.order(slot).instrument(), detail);
                slot = detail.next;
            }
        }
        census
    }
}

/// The position in the log up to which batches were applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Position {
    pub term: Term,
    pub index: LogIndex,
    pub sequence: Sequence,
    pub timestamp: Timestamp,
}

/// Counts of records that had no other effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Counters {
    /// Records of a session or connection which does not exist (any more).
    pub stale: u64,
    /// Definitions and operators' commands that are out of bounds or contradict the state, and records of unknown kind
    /// whose policy is to reject.
    pub refused: u64,
    /// Requests of clients which the rules ignore without an answer.
    pub silent: u64,
}

/// The deterministic state machine: it takes committed batches and reports events.
#[derive(Debug)]
pub struct StateMachine {
    pub(crate) capacity: Capacity,
    pub(crate) bounds: Bounds,
    pub(crate) features: Features,
    pub(crate) active: ActiveFeatures,
    pub(crate) members: Members,
    pub(crate) confirmation: Confirmation,
    pub(crate) position: Position,
    pub(crate) day: Day,
    pub(crate) handover: Handover,
    pub(crate) firms: Firms,
    pub(crate) sessions: Sessions,
    pub(crate) instruments: Instruments,
    pub(crate) pool: OrderPool,
    /// By slot of the pool. One dummy entry at the end stands in for `NONE`, so that links can be written without a
    /// branch.
    pub(crate) details: Vec<Detail>,
    pub(crate) extensions: Extensions,
    /// The next timed change of each instrument.
    pub(crate) timers: Timers,
    /// The same on every node, because it depends only on the log: each `DayOpen` adds the timestamp of its batch, which
    /// no client can choose or know in advance. Whoever reads the log can calculate the numbers.
    pub(crate) random: Random,
    pub(crate) stops: Stops,
    pub(crate) pegs: Pegs,
    /// Instruments that have to be settled; see `rules/settle.rs`.
    pub(crate) touched: Touched,
    pub(crate) work: Work,
    pub(crate) risk: Risk,
    pub(crate) ticks: TickTables,
    /// Seed for the sizes of random displays. It comes from the record that opens the day.
    pub(crate) random_seed: u64,
    /// The last order reference that was given to an order.
    pub(crate) last_reference: u64,
    /// The last match number that was given to a trade.
    pub(crate) last_match: u64,
    pub(crate) counters: Counters,
    pub(crate) digest: Digest,
    /// True if a batch failed half-way. The state must then not be used.
    pub(crate) stopped: bool,
}

impl StateMachine {
    /// Creates the state before the first record. Memory is allocated when `SetBounds` is applied, which is the first
    /// record of each log.
    pub fn new(capacity: Capacity) -> Self {
        Self {
            capacity,
            bounds: Bounds::default(),
            features: Features::default(),
            active: ActiveFeatures::new(),
            members: Members::NONE,
            confirmation: Confirmation::default(),
            position: Position {
                term: Term(0),
                index: LogIndex(0),
                sequence: Sequence(0),
                timestamp: Timestamp(0),
            },
            day: Day {
                open: false,
                date: 0,
                midnight: 0,
                session_name: [b' '; 10],
                timeline: 0,
                forked_from: [b' '; 10],
                times: DayTimes::of_midnight(0, 0),
            },
            handover: Handover::default(),
            firms: Firms::new(),
            sessions: Sessions::new(),
            instruments: Instruments::new(),
            pool: OrderPool::new(),
            details: Vec::new(),
            extensions: Extensions::new(),
            timers: Timers::new(),
            random: Random(0),
            stops: Stops::new(),
            pegs: Pegs::new(),
            touched: Touched::new(),
            work: Work::default(),
            risk: Risk::new(),
            ticks: TickTables::new(),
            random_seed: 0,
            last_reference: 0,
            last_match: 0,
            counters: Counters::default(),
            digest: Digest::START,
            stopped: false,
        }
    }
}
