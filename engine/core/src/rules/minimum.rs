//! Minimum quantities: checks whether an order can trade enough shares at once, before anything trades.
//!
//! The search is limited by `Features::looks_max`. If it reaches the limit, the order counts as one that cannot have
//! its minimum. So an order that does not trade is cheap, however many orders rest.
//!
//! An order that has begun to trade must reach its minimum before the work limit stops it. A second search, limited by
//! `Features::work_max`, proves this: it visits an order at least once for each execution.

use crate::book::Limit;
use crate::book::ladder::Key;
use crate::book::pool::{Book, lane};
use crate::book::share::Allocation;
use crate::book::take::Meeting;
use crate::rules::admission::Admitted;
use crate::rules::execution::{Aggressor, Outcome, meeting};
use crate::state::extension::Draw;
use crate::state::machine::StateMachine;
use crate::state::peg::{PegWalk, Turn};
use crate::state::registry::LOOKS_MAX;
use crate::table::NONE;
use lockstep_record::Side;

/// What an aggressor would meet next.
enum Next {
    /// All orders at one price level of the book. The flag says whether they are displayed.
    Level(u32, bool),
    Pegged(Turn),
}

/// Everything from which an aggressor may take, best price first. At a price: displayed orders, then hidden ones, then
/// pegged ones.
struct Prospect<'a> {
    machine: &'a StateMachine,
    book: &'a Book,
    against: Side,
    limit: Limit,
    /// The next displayed level and the next hidden level.
    levels: [u32; 2],
    pegs: Option<PegWalk>,
    peg: Option<Turn>,
}

impl<'a> Prospect<'a> {
    fn new(machine: &'a StateMachine, order: &Aggressor) -> Self {
        let Admitted { side, limit, .. } = order.admitted;
        let (id, against) = (order.instrument, side.opposite());
        let book = &machine.instruments.get(id).book;
        let pegged = machine.pegs.any() && machine.pegs.any_of(id.0);
        let mut pegs = pegged.then(|| machine.pegs.walk(id.0, machine.following(id, against)));
        let peg = pegs.as_mut().and_then(|walk| machine.pegs.next(walk));
        Self {
            machine,
            book,
            against,
            limit,
            levels: [false, true].map(|hidden| book.best[lane(against, hidden)].level),
            pegs,
            peg,
        }
    }
}

impl Iterator for Prospect<'_> {
    type Item = Next;

    fn next(&mut self) -> Option<Next> {
        let pool = &self.machine.pool;
        let [displayed, hidden] = self.levels.map(|level| match level {
            NONE => Key(NONE),
            level => pool.levels.key(level),
        });
        let pegged = self
            .peg
            .map_or(Key(NONE), |peg| Key::of(self.against, peg.tick));
        let best = displayed.min(hidden).min(pegged);
        let in_reach = best != Key(NONE)
            && self
                .limit
                .allows(self.against.opposite(), best.tick(self.against));
        if !in_reach {
            return None;
        }
        if pegged < displayed.min(hidden) {
            let turn = self.peg.take();
            self.peg = self
                .pegs
                .as_mut()
                .and_then(|walk| self.machine.pegs.next(walk));
            return turn.map(Next::Pegged);
        }
        let is_hidden = hidden < displayed;
        let level = &mut self.levels[usize::from(is_hidden)];
        let this = *level;
        let ladder = &self.book.ladders[lane(self.against, is_hidden)];
        *level = pool.levels.behind(ladder, this);
        Some(Next::Level(this, !is_hidden))
    }
}

/// A search in progress: simulates the aggressor before it trades.
struct Look<'a> {
    machine: &'a StateMachine,
    order: &'a Aggressor,
    /// Shares of the aggressor which would be left.
    open: u32,
    /// Shares that would have traded.
    found: u64,
    /// Number of orders that may still be visited.
    left: u32,
}

impl StateMachine {
    /// The outcome of an order that must not trade, because it would miss its minimum quantity. `None` if it may trade.
    #[cold]
    pub(crate) fn miss_minimum(&self, order: &Aggressor) -> Option<Outcome> {
        let is_available = self.can_take_minimum(order);
        let limited = is_available && !self.fits_work_limit(order);
        (limited || !is_available).then(|| Outcome {
            limited,
            ..Outcome::untraded(order)
        })
    }

    /// Returns whether an order whose minimum is available reaches it within the work limit.
    fn fits_work_limit(&self, order: &Aggressor) -> bool {
        let work_max = self.features.work_max;
        // Each execution trades at least one share, unless it is prevented or cancels a pegged order.
        let always_trades = order.self_trade == 0 && !self.pegs.any_of(order.instrument.0);
        (always_trades && order.min_quantity <= work_max)
            || self.looks_enough(order, work_max, Look::pass_rounds)
    }

    /// Returns whether an order could trade its minimum quantity now, if there were no work limit.
    fn can_take_minimum(&self, order: &Aggressor) -> bool {
        // Without self-trade prevention everything that rests may trade, so whole levels can be counted. Reserves are
        // counted only if this is not enough.
        let enough = order.self_trade == 0 && self.counts_enough(order);
        let counts_orders =
            order.self_trade != 0 || self.extensions.first_reserve(order.instrument) != NONE;
        let looks = self.value_for(LOOKS_MAX, order.instrument) as u32;
        enough || (counts_orders && self.looks_enough(order, looks, Look::pass_shared))
    }

    fn counts_enough(&self, order: &Aggressor) -> bool {
        let mut found = 0;
        let looks = self.value_for(LOOKS_MAX, order.instrument) as usize;
        for next in Prospect::new(self, order).take(looks) {
            found += match next {
                Next::Level(level, _) => self.pool.level(level).quantity,
                Next::Pegged(turn) if self.exceeds_notional(&turn) => 0,
                Next::Pegged(turn) => u64::from(self.pool.order(turn.slot).open),
            };
            if found >= u64::from(order.min_quantity) {
                return true;
            }
        }
        false
    }

    /// Visits each order in the sequence in which the aggressor would meet it, with at most `looks` visits.
    /// `pass_shared` visits the displayed orders at a price if the allocation is not price-time.
    fn looks_enough<'a>(
        &'a self,
        order: &'a Aggressor,
        looks: u32,
        pass_shared: fn(&mut Look<'a>, u32),
    ) -> bool {
        let shared = self.instruments.get(order.instrument).allocation != Allocation::PriceTime;
        let mut look = Look {
            machine: self,
            order,
            open: order.open,
            found: 0,
            left: looks,
        };
        for next in Prospect::new(self, order) {
            match next {
                Next::Level(level, true) if shared => pass_shared(&mut look, level),
                Next::Level(level, _) => look.pass_level(level),
                Next::Pegged(turn) => {
                    let pegged = self.pool.order(turn.slot);
                    // Over a notional limit it is cancelled instead of trading. It may fit again by the time that it is
                    // reached, so the search must still allow for self-trade prevention.
                    let is_lost = look.meeting(pegged.owner) == Meeting::Trade
                        && self.exceeds_notional(&turn);
                    look.meet(pegged.owner, if is_lost { 0 } else { pegged.open });
                }
            }
            if look.found >= u64::from(order.min_quantity) {
                return true;
            }
            if look.open == 0 || look.left == 0 {
                return false;
            }
        }
        false
    }
}

impl Look<'_> {
    fn meeting(&self, owner: u32) -> Meeting {
        let own =
            self.order.self_trade != 0 && self.machine.sessions.same_party(self.order.owner, owner);
        if own {
            meeting(self.order.self_trade)
        } else {
            Meeting::Trade
        }
    }

    fn meet(&mut self, owner: u32, shown: u32) {
        self.left = self.left.saturating_sub(1);
        let quantity = shown.min(self.open);
        match self.meeting(owner) {
            Meeting::Trade => {
                self.found += u64::from(quantity);
                self.open -= quantity;
            }
            Meeting::Decrement => self.open -= quantity,
            Meeting::CancelResting => {}
            Meeting::CancelAggressor | Meeting::CancelBoth => self.open = 0,
        }
    }

    /// Counts what is displayed at a price, then what these orders display next, and so on.
    fn pass_level(&mut self, level: u32) {
        for round in 0.. {
            let before = (self.found, self.open);
            let mut anything = false;
            for slot in self.machine.pool.level_orders(level) {
                let order = self.machine.pool.order(slot);
                let shown = self.displays(slot, order.open, round);
                anything |= shown != 0;
                self.meet(order.owner, shown);
                if self.open == 0 || self.left == 0 {
                    return;
                }
            }
            if !anything || before == (self.found, self.open) {
                return;
            }
        }
    }

    /// With a shared allocation it is not known in advance when an order of the aggressor's own party has its turn.
    /// Therefore the search ends at the first price with such an order.
    fn pass_shared(&mut self, level: u32) {
        let mut others = 0;
        for slot in self.machine.pool.level_orders(level) {
            if self.left == 0 {
                return;
            }
            self.left -= 1;
            if self.meeting(self.machine.pool.order(slot).owner) != Meeting::Trade {
                self.open = 0;
                return;
            }
            others += u64::from(self.machine.open_of(slot));
        }
        let traded = others.min(u64::from(self.open));
        self.found += traded;
        self.open -= traded as u32;
    }

    /// Counts a price with a shared allocation round by round. Each order may execute once in a round, so a round counts
    /// only if all orders were visited. `pass_shared` has shown that the minimum is reached before the own party's price.
    fn pass_rounds(&mut self, level: u32) {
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
            self.open -= traded as u32;
            if displayed == 0 || self.open == 0 {
                return;
            }
        }
    }

    /// Shares that an order displays when it is refreshed for the `round`-th time; for 0, the `open` ones.
    fn displays(&self, slot: u32, open: u32, round: u32) -> u32 {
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
            0 => u64::from(extension.max_floor) * u64::from(round - 1),
            _ => (1..round).map(|round| u64::from(size(round))).sum(),
        };
        let left = u64::from(extension.reserve).saturating_sub(before);
        // The rest of an order fits into a u32.
        left.min(u64::from(size(round))) as u32
    }
}
