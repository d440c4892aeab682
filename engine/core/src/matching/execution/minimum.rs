//! Minimum quantity: checks, before anything trades, whether an order can execute its minimum
//! immediately.
//!
//! The scan is limited by `Features::scan_limit`. If it reaches the limit, the minimum counts as
//! unavailable. An order that does not trade is therefore cheap, however many orders rest.
//!
//! An order that has begun to trade must reach its minimum before the work limit stops it. A second
//! scan, limited by `Features::work_max`, guarantees this: it counts at least one visit per
//! execution.
//!
//! With the feature `corrections_0_5` each scan visits an order once. Without it, a scan visits all orders of a price
//! again for each round of refreshes, and only old logs need that.

use crate::book::Limit;
use crate::book::allocation::Allocation;
use crate::book::ladder::Key;
use crate::book::pool::lane;
use crate::book::take::MatchAction;
use crate::matching::execution::execute::self_trade_action;
use crate::matching::request::admission::Admitted;
use crate::matching::request::aggressor::{Aggressor, Outcome};
use crate::state::features::registry::FeatureId;
use crate::state::machine::StateMachine;
use crate::state::orders::extension::{Draw, Extension};
use crate::state::orders::order::Detail;
use crate::state::orders::peg::{PegWalk, PricedPeg};
use crate::state::sessions::session::owner_session;
use crate::table::NONE;
use lockstep_record::event::EventSink;
use lockstep_record::{Locate, Quantity, Side};

/// What an aggressor would match next.
pub(crate) enum Next {
    /// All orders at one price level of the book, and whether they are displayed.
    Level(u32, bool),
    Pegged(PricedPeg),
}

/// Iterates over the liquidity within an aggressor's limit, best price first. At each price:
/// displayed orders, then hidden ones, then pegged ones. The orders that it has returned may be removed meanwhile.
pub(crate) struct Liquidity {
    id: Locate,
    against: Side,
    limit: Limit,
    /// The next displayed level and the next hidden level.
    levels: [u32; 2],
    pegs: Option<PegWalk>,
    peg: Option<PricedPeg>,
}

impl Liquidity {
    pub fn new(machine: &StateMachine, order: &Aggressor) -> Self {
        let Admitted { side, limit, .. } = order.admitted;
        let id = order.instrument;
        let against = side.opposite();
        let book = &machine.instruments.get(id).book;
        let pegged = machine.has_pegs(id);
        let mut pegs = pegged.then(|| machine.pegs.walk(id.0, machine.peg_inputs(id, against)));
        let peg = pegs.as_mut().and_then(|walk| machine.pegs.next(walk));
        Self {
            id,
            against,
            limit,
            levels: [false, true].map(|hidden| book.best[lane(against, hidden)].level),
            pegs,
            peg,
        }
    }

    fn iter(mut self, machine: &StateMachine) -> impl Iterator<Item = Next> {
        core::iter::from_fn(move || self.next(machine))
    }

    pub fn next(&mut self, machine: &StateMachine) -> Option<Next> {
        let pool = &machine.pool;
        let [displayed, hidden] = self.levels.map(|level| match level {
            NONE => Key(NONE),
            level => pool.levels.key(level),
        });
        let pegged = self.peg.map_or(Key(NONE), |peg| Key::of(self.against, peg.tick));
        let best = displayed.min(hidden).min(pegged);
        let in_reach = best != Key(NONE) && self.limit.allows(self.against.opposite(), best.tick(self.against));
        if !in_reach {
            return None;
        }
        if pegged < displayed.min(hidden) {
            let priced = self.peg.take();
            self.peg = self.pegs.as_mut().and_then(|walk| machine.pegs.next(walk));
            return priced.map(Next::Pegged);
        }
        let is_hidden = hidden < displayed;
        let level = &mut self.levels[usize::from(is_hidden)];
        let this = *level;
        let ladder = &machine.instruments.get(self.id).book.ladders[lane(self.against, is_hidden)];
        *level = pool.levels.behind(ladder, this);
        Some(Next::Level(this, !is_hidden))
    }
}

/// A scan in progress: a dry run of the aggressor's matching.
struct Scan<'a> {
    machine: &'a StateMachine,
    order: &'a Aggressor,
    detail: &'a Detail,
    /// The aggressor's quantity that would remain.
    open: Quantity,
    /// Quantity that would have traded.
    found: u64,
    /// Number of orders that may still be visited.
    left: u32,
    purpose: Purpose,
}

/// What a scan finds out.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// Whether the minimum is available.
    Quantity,
    /// Whether the minimum is reached within the work limit. Each refresh of an iceberg order counts as a visit.
    Work,
}

/// The reserves of the iceberg orders at one price with which the aggressor can trade.
#[derive(Default)]
struct Reserves {
    quantity: u64,
    orders: u64,
    /// The most slices into which they can be divided.
    slices_max: u64,
    /// The smallest slice of any of them, apart from its last.
    slice_min: Option<u64>,
}

impl Reserves {
    fn add(&mut self, extension: &Extension) {
        if extension.reserve.is_zero() {
            return;
        }
        let reserve = u64::from(extension.reserve);
        let slice_min = u64::from(extension.max_floor - extension.random);
        self.quantity += reserve;
        self.orders += 1;
        self.slices_max += reserve.div_ceil(slice_min);
        self.slice_min = Some(self.slice_min.unwrap_or(slice_min).min(slice_min));
    }

    /// The most executions that trading `wanted` of them takes. Only one execution of each order can be smaller than
    /// `slice_min`.
    fn executions_max(&self, wanted: u64) -> u64 {
        self.slice_min.map_or(0, |slice_min| self.slices_max.min(wanted.div_ceil(slice_min) + self.orders))
    }
}

impl StateMachine {
    /// The outcome of an order that must not trade, because it would miss its minimum quantity. `None` if it may trade.
    #[cold]
    pub(crate) fn miss_minimum(
        &self,
        order: &Aggressor,
        detail: &Detail,
        sink: &mut impl EventSink,
    ) -> Option<Outcome> {
        let session = owner_session(order.owner);
        let mut level_visits = 0;
        let mut visits = 0;
        // Without self-trade prevention everything that rests may trade, so whole levels can be counted. Reserves are
        // counted only if this is not enough.
        let has_levels = order.self_trade == 0 && self.levels_reach_minimum(order, &mut level_visits);
        let is_available = has_levels || self.orders_reach_minimum(order, detail, &mut visits);
        if is_available && self.fits_work_limit(order, detail, &mut visits) {
            if !has_levels {
                // One reserve may fill the order, so that it never reaches those levels.
                sink.scanned_in_vain(session, level_visits);
            }
            return None;
        }
        sink.scanned_in_vain(session, level_visits + visits);
        Some(Outcome { limited: is_available, ..Outcome::untraded(order) })
    }

    /// Returns whether an order whose minimum is available reaches it within the work limit.
    fn fits_work_limit(&self, order: &Aggressor, detail: &Detail, visits: &mut u32) -> bool {
        let work_max = self.features.work_max;
        // Each execution trades a quantity of at least 1, unless it is prevented or cancels a
        // pegged order.
        let always_trades = order.self_trade == 0 && !self.pegs.any_of(order.instrument.0);
        (always_trades && order.min_quantity <= Quantity(work_max))
            || self.scan_reaches_minimum(order, detail, work_max, Purpose::Work, visits)
    }

    /// Returns whether an order could trade its minimum quantity now, if there were no work limit, although the levels'
    /// totals do not show it.
    fn orders_reach_minimum(&self, order: &Aggressor, detail: &Detail, visits: &mut u32) -> bool {
        let counts_orders = order.self_trade != 0 || self.extensions.first_reserve(order.instrument) != NONE;
        let scan_limit = self.value_at(FeatureId::ScanLimit, order.instrument) as u32;
        counts_orders && self.scan_reaches_minimum(order, detail, scan_limit, Purpose::Quantity, visits)
    }

    fn levels_reach_minimum(&self, order: &Aggressor, visits: &mut u32) -> bool {
        let mut found = 0;
        let scan_limit = self.value_at(FeatureId::ScanLimit, order.instrument) as usize;
        for next in Liquidity::new(self, order).iter(self).take(scan_limit) {
            *visits += 1;
            found += match next {
                Next::Level(level, _) => self.pool.level(level).quantity,
                Next::Pegged(priced) if self.exceeds_notional(&priced) => 0,
                Next::Pegged(priced) => u64::from(self.pool.order(priced.slot).open),
            };
            if found >= u64::from(order.min_quantity) {
                return true;
            }
        }
        false
    }

    /// Visits orders in the sequence in which the aggressor would match them, at most `scan_limit` of them. Adds
    /// their number to `visits`.
    fn scan_reaches_minimum(
        &self,
        order: &Aggressor,
        detail: &Detail,
        scan_limit: u32,
        purpose: Purpose,
        visits: &mut u32,
    ) -> bool {
        let shared = self.instruments.get(order.instrument).allocation != Allocation::PriceTime;
        let mut scan = Scan { machine: self, order, detail, open: order.open, found: 0, left: scan_limit, purpose };
        for next in Liquidity::new(self, order).iter(self) {
            match next {
                Next::Level(level, true) if shared && purpose == Purpose::Quantity => scan.scan_allocated(level),
                Next::Level(level, displayed) if self.features.scans_orders_once() => {
                    scan.scan_once(level, displayed && shared);
                }
                Next::Level(level, true) if shared => scan.scan_rounds(level),
                Next::Level(level, _) => scan.scan_level(level),
                Next::Pegged(priced) => {
                    let pegged = self.pool.order(priced.slot);
                    // Over a notional limit the pegged order is cancelled instead of trading. It
                    // may fit again by the time it is reached, so the scan must still allow for
                    // self-trade prevention.
                    let action = scan.action(priced.slot, pegged.owner);
                    let is_lost = action == MatchAction::Trade && self.exceeds_notional(&priced);
                    scan.match_order(action, if is_lost { Quantity::ZERO } else { pegged.open });
                }
            }
            if scan.found >= u64::from(order.min_quantity) || scan.open.is_zero() || scan.left == 0 {
                break;
            }
        }
        *visits += scan_limit - scan.left;
        scan.found >= u64::from(order.min_quantity)
    }
}

impl Scan<'_> {
    fn action(&self, slot: u32, owner: u32) -> MatchAction {
        let own = self.order.self_trade != 0 && self.machine.is_own_order(self.order, self.detail, slot, owner);
        if own { self_trade_action(self.order.self_trade, &self.machine.features) } else { MatchAction::Trade }
    }

    fn match_order(&mut self, action: MatchAction, offered: Quantity) {
        self.left = self.left.saturating_sub(1);
        let quantity = offered.min(self.open);
        match action {
            MatchAction::Trade => {
                self.found += u64::from(quantity);
                self.open -= quantity;
            }
            MatchAction::Decrement | MatchAction::DecrementSlice => self.open -= quantity,
            MatchAction::CancelResting => {}
            MatchAction::CancelAggressor | MatchAction::CancelBoth => self.open = Quantity::ZERO,
        }
    }

    /// Counts the displayed quantity of a level, then its reserves. The aggressor's own orders end in the first round,
    /// so the sequence of the later slices does not matter. If `is_shared`, that round may execute every order, so
    /// the level counts only if all of them can be visited.
    fn scan_once(&mut self, level: u32, is_shared: bool) {
        let minimum = u64::from(self.order.min_quantity);
        let found_before = self.found;
        let mut reserves = Reserves::default();
        for slot in self.machine.pool.level_orders(level) {
            if !is_shared && (self.found >= minimum || self.open.is_zero()) {
                return;
            }
            if self.left == 0 {
                if is_shared {
                    self.found = found_before;
                }
                return;
            }
            let order = self.machine.pool.order(slot);
            let extension = self.machine.extensions.of(self.machine.details[slot as usize].extension);
            let action = self.action(slot, order.owner);
            if action == MatchAction::Trade {
                self.match_order(action, order.open);
                reserves.add(&extension);
            } else {
                self.match_order(action, order.open + extension.reserve);
            }
        }
        let wanted = minimum.saturating_sub(self.found).min(self.open.into()).min(reserves.quantity);
        if self.purpose == Purpose::Work && wanted != 0 {
            let executions = reserves.executions_max(wanted);
            if executions > u64::from(self.left) {
                self.left = 0;
                return;
            }
            self.left -= executions as u32;
        }
        self.found += wanted;
        self.open -= Quantity(wanted as u32);
    }

    /// Counts the displayed quantity of a level, then each round of refreshes.
    fn scan_level(&mut self, level: u32) {
        for round in 0.. {
            let before = (self.found, self.open);
            let mut anything = false;
            for slot in self.machine.pool.level_orders(level) {
                let order = self.machine.pool.order(slot);
                let shown = self.displays(slot, order.open, round);
                anything |= !shown.is_zero();
                self.match_order(self.action(slot, order.owner), shown);
                if self.open.is_zero() || self.left == 0 {
                    return;
                }
            }
            if !anything || before == (self.found, self.open) {
                return;
            }
        }
    }

    /// Without price-time priority it is not known in advance when an order of the aggressor's own
    /// party matches. The scan therefore ends at the first price with such an order.
    fn scan_allocated(&mut self, level: u32) {
        let mut others = 0;
        for slot in self.machine.pool.level_orders(level) {
            if self.left == 0 {
                return;
            }
            self.left -= 1;
            if self.action(slot, self.machine.pool.order(slot).owner) != MatchAction::Trade {
                self.open = Quantity::ZERO;
                return;
            }
            others += u64::from(self.machine.open_of(slot));
        }
        let traded = others.min(u64::from(self.open));
        self.found += traded;
        self.open -= Quantity(traded as u32);
    }

    /// Counts a level without price-time priority, round by round. Each order may execute once per
    /// round, so a round counts only if all orders were visited. `scan_allocated` has shown that the
    /// minimum is reached before the own party's price.
    fn scan_rounds(&mut self, level: u32) {
        for round in 0.. {
            let mut displayed = 0;
            for slot in self.machine.pool.level_orders(level) {
                if self.left == 0 {
                    return;
                }
                self.left -= 1;
                let open = self.machine.pool.order(slot).open;
                displayed += u64::from(self.displays(slot, open, round));
            }
            let traded = displayed.min(u64::from(self.open));
            self.found += traded;
            self.open -= Quantity(traded as u32);
            if displayed == 0 || self.open.is_zero() {
                return;
            }
        }
    }

    /// An order's displayed quantity after its `round`-th refresh; `open` for round 0.
    fn displays(&self, slot: u32, open: Quantity, round: u32) -> Quantity {
        if round == 0 {
            return open;
        }
        let detail = &self.machine.details[slot as usize];
        let extension = self.machine.extensions.of(detail.extension);
        let draw = Draw {
            seed: self.machine.random_seed,
            reference: detail.reference,
            lot_size: self.machine.instruments.get(self.order.instrument).lot_size,
        };
        let size = |round| extension.next_size(&draw, round);
        let before: u64 = match extension.random {
            Quantity::ZERO => u64::from(extension.max_floor) * u64::from(round - 1),
            _ => (1..round).map(|round| u64::from(size(round))).sum(),
        };
        let left = u64::from(extension.reserve).saturating_sub(before);
        // An order's reserve fits in a u32.
        Quantity(left.min(u64::from(size(round))) as u32)
    }
}
