//! `StateMachine`: the whole state in one struct, and the allocation of its tables for the capacity limits.

use crate::book::pool::OrderPool;
use crate::state::bounds::{Bounds, Capacity};
use crate::state::cancels::expiry::Expiry;
use crate::state::cancels::order_counts::OrderCounts;
use crate::state::cancels::pending_cancels::PendingCancels;
use crate::state::cluster::admin_commands::CommandResults;
use crate::state::cluster::leader_state::LeaderState;
use crate::state::cluster::member::Members;
use crate::state::cluster::suspension::Suspension;
use crate::state::definition::directory::Directory;
use crate::state::definition::firm::Firms;
use crate::state::definition::instrument::Instruments;
use crate::state::definition::reserved::Reserved;
use crate::state::definition::staging::Staging;
use crate::state::definition::tick::TickTables;
use crate::state::digest::Digest;
use crate::state::execution::touched::Touched;
use crate::state::execution::work::Work;
use crate::state::features::active::ActiveFeatures;
use crate::state::features::confirmation::Confirmation;
use crate::state::features::order_rule::OrderRules;
use crate::state::features::values::Features;
use crate::state::market::calendar::Calendar;
use crate::state::market::day::{Day, DayTimes};
use crate::state::orders::client_order_ids::ClientOrderIds;
use crate::state::orders::extension::Extensions;
use crate::state::orders::order::{Detail, FREE_DETAIL};
use crate::state::orders::peg::Pegs;
use crate::state::orders::stop::Stops;
use crate::state::risk::Risk;
use crate::state::sessions::session::{Sessions, owner_session};
use crate::state::timers::Timers;
use crate::table::{Progress, grow_in_steps};
use alloc::boxed::Box;
use alloc::vec::Vec;
use lockstep_random::Random;
use lockstep_record::{InstrumentId, Locate, LogIndex, Sequence, Term, Timestamp};

impl StateMachine {
    /// Allocates and pre-faults the tables for new capacity limits, or for more reserved orders.
    pub(crate) fn grow(&mut self, bounds: &Bounds, progress: Progress<'_>) {
        let open_orders_max_before = self.bounds.open_orders_max;
        self.bounds = *bounds;
        let Bounds { open_orders_max: orders_max, instruments_max, sessions_max, firms_max, price_levels_max } =
            self.table_bounds();
        self.command_results.reserve();
        self.firms.grow(firms_max, progress);
        self.sessions.grow(sessions_max, progress);
        self.sessions.sweeps.grow(&self.features);
        self.pending_cancels.grow(sessions_max, &self.features);
        self.instruments.grow(instruments_max, progress);
        self.ticks.grow(instruments_max, progress);
        self.directory.grow(instruments_max, progress);
        self.order_rules.grow(instruments_max, firms_max, progress);
        self.risk.grow(instruments_max, sessions_max, firms_max, progress);
        // The hash seed is the same on every node, and a client can neither know nor choose it.
        let seed = self.applied.timestamp.0;
        self.pool.grow(orders_max, price_levels_max, seed, progress);
        self.extensions.grow(orders_max, instruments_max, progress);
        self.expiry.grow(instruments_max);
        self.timers.grow(instruments_max);
        self.uncross_timers.grow(instruments_max);
        let slots_max = Extensions::slots_max(orders_max);
        self.stops.grow(slots_max, instruments_max, seed, progress);
        self.pegs.grow(slots_max, instruments_max, seed, progress);
        self.touched.grow(instruments_max);
        let details = orders_max as usize + 1;
        grow_in_steps(&mut self.details, details, FREE_DETAIL, progress);
        self.client_order_ids.grow(orders_max, progress);
        self.sessions.broker_orders.grow(firms_max, orders_max, progress);
        if bounds.open_orders_max != open_orders_max_before {
            self.sessions.order_counts = self.order_counts(progress);
        }
    }

    /// The sizes of the tables. A table that is smaller than its capacity limit never fills up, so no outcome depends
    /// on its size.
    fn table_bounds(&self) -> Bounds {
        let reserved = self.capacity.orders_reserved.unwrap_or(u32::MAX);
        Bounds {
            // Any order may need an extension, and there is one for four slots.
            open_orders_max: self.bounds.open_orders_max.min(reserved.saturating_mul(4)),
            price_levels_max: self.bounds.price_levels_max.min(reserved.saturating_mul(2)),
            ..self.bounds
        }
    }

    /// Makes sure that the tables suffice for a batch with this many records. It allocates only if
    /// [`Capacity::orders_reserved`] is set, and then at least doubles them.
    #[inline]
    pub fn reserve_orders(&mut self, record_count: u32) {
        let Some(reserved) = self.capacity.orders_reserved else {
            return;
        };
        // A record adds at most one order. A replacement needs one more slot until its original ends. The sum
        // saturates, because `record_count` comes from the log.
        let needed = self.open_order_count().saturating_add(record_count).saturating_add(2);
        if needed > reserved {
            self.capacity.orders_reserved = Some(needed.max(reserved.saturating_mul(2)));
            if self.bounds != Bounds::default() {
                self.grow(&self.bounds.clone(), &mut || ());
            }
        }
    }

    /// The locate of the instrument with the id in a record. 0 if the id is 0 or unknown.
    pub(crate) fn locate(&self, id: u32) -> Locate {
        self.instruments.locate(InstrumentId(id))
    }

    /// Counts the live orders of all sessions again.
    pub(crate) fn order_counts(&self, progress: Progress<'_>) -> OrderCounts {
        let mut order_counts = OrderCounts::new();
        // Collisions influence outcomes, so the size must not depend on the orders that this process has reserved.
        order_counts.grow(self.bounds.open_orders_max, progress);
        for slot in self.pool.live_slots(progress) {
            let order = self.pool.order(slot);
            order_counts.enter(owner_session(order.owner), order.instrument(), &self.details[slot as usize]);
        }
        order_counts
    }
}

/// How far the log has been applied: the last batch, and the last record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Applied {
    pub term: Term,
    pub index: LogIndex,
    pub sequence: Sequence,
    pub timestamp: Timestamp,
}

/// The last order reference and the last match number assigned.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LastNumbers {
    pub reference: u64,
    pub match_number: u64,
}

/// Counts of records that had no other effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Counters {
    /// Records of a session or connection that does not exist or no longer exists.
    pub stale: u64,
    /// Operator commands that are out of range or contradict the state, and records of unknown kind
    /// with the reject policy.
    pub refused: u64,
    /// Client requests that the engine ignores without a response.
    pub silent: u64,
}

/// The deterministic state machine: it takes committed batches and reports events.
#[derive(Debug)]
pub struct StateMachine {
    pub(crate) capacity: Capacity,
    pub(crate) bounds: Bounds,
    pub(crate) features: Features,
    pub(crate) active: ActiveFeatures,
    pub(crate) members: Box<Members>,
    pub(crate) confirmation: Confirmation,
    pub(crate) staging: Staging,
    pub(crate) applied: Applied,
    pub(crate) command_results: CommandResults,
    pub(crate) day: Day,
    pub(crate) calendar: Calendar,
    pub(crate) leader_state: LeaderState,
    /// Only with the feature `corrections_0_4`. Enabling the venue ends it.
    pub(crate) suspension: Option<Suspension>,
    /// See [`Self::timeline_term_max`]. It is 0 without the feature `corrections_0_4`, and on the first timeline.
    pub(crate) timeline_term: Term,
    pub(crate) firms: Firms,
    pub(crate) sessions: Sessions,
    pub(crate) instruments: Instruments,
    pub(crate) pool: OrderPool,
    /// By slot of the pool. One dummy entry at the end stands in for `NONE`, so that links can be written without a
    /// branch.
    pub(crate) details: Vec<Detail>,
    /// Empty without the feature `corrections_0_4`.
    pub(crate) client_order_ids: ClientOrderIds,
    pub(crate) extensions: Extensions,
    pub(crate) expiry: Expiry,
    /// Empty without the feature `corrections_0_4`, and between days.
    pub(crate) pending_cancels: PendingCancels,
    /// The next timed change of each instrument.
    pub(crate) timers: Timers,
    /// The next timed change of each instrument that may uncross its book.
    pub(crate) uncross_timers: Timers,
    /// The end of the reconnect period after the last outage (`matching/market/outage.rs`); 0 = none.
    pub(crate) auctions_from: Timestamp,
    /// The random number generator. Its state is the same on every node, because it depends only on the log: each new
    /// day mixes in the timestamp of its batch, which a client can neither choose nor predict. Anyone with access to
    /// the log can compute the numbers.
    pub(crate) random: Random,
    pub(crate) stops: Stops,
    pub(crate) pegs: Pegs,
    /// Instruments whose cascade must run; see `matching/execution/cascade.rs`.
    pub(crate) touched: Touched,
    pub(crate) work: Work,
    pub(crate) risk: Risk,
    pub(crate) ticks: TickTables,
    pub(crate) directory: Directory,
    pub(crate) reserved: Reserved,
    pub(crate) order_rules: OrderRules,
    /// Seed for the random refresh sizes of reserve orders. It comes from the record that opens the
    /// day.
    pub(crate) random_seed: u64,
    pub(crate) last: LastNumbers,
    pub(crate) counters: Counters,
    pub(crate) digest: Digest,
    /// True if a batch failed half-way. The state must then not be used.
    pub(crate) stopped: bool,
    /// See [`Self::back_out_index`].
    pub(crate) back_out_index: LogIndex,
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
            members: Box::new(Members::NONE),
            confirmation: Confirmation::default(),
            staging: Staging::default(),
            suspension: None,
            timeline_term: Term(0),
            applied: Applied { term: Term(0), index: LogIndex(0), sequence: Sequence(0), timestamp: Timestamp(0) },
            command_results: CommandResults::default(),
            day: Day {
                open: false,
                has_rolled: false,
                date: 0,
                midnight: 0,
                session_name: [b' '; 10],
                timeline: 0,
                forked_from: [b' '; 10],
                times: DayTimes::of_midnight(0, 0),
            },
            calendar: Calendar::NONE,
            leader_state: LeaderState::default(),
            firms: Firms::new(),
            sessions: Sessions::new(),
            instruments: Instruments::new(),
            pool: OrderPool::new(),
            details: Vec::new(),
            client_order_ids: ClientOrderIds::default(),
            extensions: Extensions::new(),
            expiry: Expiry::new(),
            pending_cancels: PendingCancels::default(),
            timers: Timers::new(),
            uncross_timers: Timers::new(),
            auctions_from: Timestamp(0),
            random: Random(0),
            stops: Stops::new(),
            pegs: Pegs::new(),
            touched: Touched::new(),
            work: Work::default(),
            risk: Risk::new(),
            ticks: TickTables::new(),
            directory: Directory::default(),
            reserved: Reserved::default(),
            order_rules: OrderRules::default(),
            random_seed: 0,
            last: LastNumbers::default(),
            counters: Counters::default(),
            digest: Digest::START,
            stopped: false,
            back_out_index: LogIndex(0),
        }
    }
}
