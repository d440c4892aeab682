//! Turns the rows of a LOBSTER file into requests and comparisons, row by row.
//!
//! Each row yields the request for its message, then a comparison of the book, then corrections:
//! orders that left the file's view are cancelled, and liquidity that came into view is entered by
//! the `reveal` session. Before each row, the venue's book therefore holds exactly the visible
//! levels.

use super::book::FileOrder;
use super::counts::{NotCompared, PlanCounts, Skip};
use super::levels::{BookRow, Effect, Inapplicable, determine, effect};
use super::lobster::{LobsterError, LobsterFiles, Row};
use super::message::{EventKind, Message};
use super::plan::{Comparison, ORDER_QUANTITY_MAX, Planner, Role, Step};
use super::run::Recording;
use lockstep_record::Side;
use std::collections::HashSet;

/// First synthetic order reference; the file's ids are lower. Synthetic references identify
/// revealed liquidity, and the additional parts of an order that is larger than OUCH allows.
const REVEALED: u64 = 1 << 63;

/// Which order a cancel uses, in order of preference.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Found {
    /// The order that the message refers to.
    Named,
    /// Revealed liquidity, which stands in for it.
    Revealed,
    /// Another reported order, because the queues of file and venue differ.
    Other,
}

/// A LOBSTER file being replayed.
#[derive(Debug)]
pub struct LobsterRecording {
    files: LobsterFiles,
    /// As in OUCH, padded with spaces.
    symbol: [u8; 8],
    before: Option<BookRow>,
    /// Whether the planned book matches the last row exactly.
    in_step: bool,
    /// Ids of orders that the file reported as new.
    added: HashSet<u64>,
    next_revealed: u64,
    counts: PlanCounts,
}

impl Recording for LobsterRecording {
    type Counts = PlanCounts;
    type Error = LobsterError;

    fn plan_row(&mut self, planner: &mut Planner) -> Result<Option<u64>, LobsterError> {
        let Some(row) = self.files.next_row()? else {
            return Ok(None);
        };
        self.counts.depth = self.files.depth().unwrap_or(0);
        self.counts.rows += 1;
        planner.begin_row(row.number);
        match self.before.take() {
            Some(before) => {
                let effect = effect(&before, &row.message, self.counts.depth);
                self.plan_message(&row.message, effect, planner);
                self.plan_comparison(&before, &row, effect, planner);
            }
            None => {
                // The message of the first row is already included in its levels, and what came before is unknown.
                self.record_add(&row.message);
                self.counts.skip(Skip::FirstRow);
                self.counts.not_compared(NotCompared::FirstRow);
            }
        }
        self.follow_view(&row.after, planner);
        self.before = Some(row.after);
        Ok(Some(row.number))
    }

    fn into_counts(self) -> PlanCounts {
        self.counts
    }
}

impl LobsterRecording {
    pub fn new(files: LobsterFiles, symbol: [u8; 8]) -> Self {
        Self {
            files,
            symbol,
            before: None,
            in_step: false,
            added: HashSet::new(),
            next_revealed: REVEALED,
            counts: PlanCounts::default(),
        }
    }

    fn record_add(&mut self, message: &Message) {
        if message.kind == EventKind::New {
            self.added.insert(message.order_id);
        }
    }

    fn plan_message(&mut self, message: &Message, effect: Effect, planner: &mut Planner) {
        self.record_add(message);
        match effect {
            Effect::None => self.counts.skip(match message.kind {
                EventKind::HiddenExecution => Skip::HiddenExecution,
                EventKind::CrossTrade => Skip::CrossTrade,
                _ => Skip::Halt,
            }),
            Effect::Inapplicable(why) => self.counts.skip(match why {
                Inapplicable::OutsideView => Skip::OutsideView,
                Inapplicable::NotInBook => Skip::NotInBook,
                Inapplicable::NotAtBest => Skip::NotAtBest,
                Inapplicable::Crossing => Skip::Crossing,
            }),
            Effect::Adds | Effect::Takes if !self.in_step => self.counts.skip(Skip::OutOfStep),
            Effect::Adds => {
                self.counts.new_orders += 1;
                let level = (message.side, message.price);
                let size = u64::from(message.size);
                let id = Some(message.order_id);
                self.enter(Role::Maker, level, size, id, planner);
            }
            Effect::Takes if message.kind == EventKind::Execution => self.execute(message, planner),
            Effect::Takes => self.cancel(message, planner),
        }
    }

    /// Handles a visible execution: an aggressor with this size at this price on the other side.
    fn execute(&mut self, message: &Message, planner: &mut Planner) {
        let side = message.side;
        let price = message.price;
        let queue = planner.book().level(0, 0, side, price);
        let front = queue.first().map(|(order, _)| *order);
        let is_front = front == Some(message.order_id);
        let is_held = queue.iter().any(|(order, _)| *order == message.order_id);
        let front_is_revealed = front.is_none_or(|order| order >= REVEALED);
        self.counts.execution(is_front, is_held, front_is_revealed);
        let mut left = message.size;
        while left > 0 {
            let quantity = left.min(ORDER_QUANTITY_MAX);
            left -= quantity;
            let queue = planner.book().level(0, 0, side, price);
            planner.execute(None, &allocate(&queue, u64::from(quantity)));
        }
    }

    /// Handles a partial or full cancel of the referenced order or its stand-in.
    fn cancel(&mut self, message: &Message, planner: &mut Planner) {
        let level = (message.side, message.price);
        let named = Some(message.order_id);
        let found = cancel_at(level, named, u64::from(message.size), planner);
        let is_named = found.iter().all(|found| *found == Found::Named);
        let was_added = self.added.contains(&message.order_id);
        self.counts.cancel(is_named, was_added, found.contains(&Found::Other));
    }

    fn plan_comparison(&mut self, before: &BookRow, row: &Row, effect: Effect, planner: &mut Planner) {
        if !self.in_step {
            return self.counts.not_compared(NotCompared::OutOfStep);
        }
        let depth = self.counts.depth;
        let [bids, asks] = [Side::Buy, Side::Sell].map(|side| determine(before, &row.message, effect, side, depth));
        if !bids.agrees_with(row.after.bids.as_slice()) || !asks.agrees_with(row.after.asks.as_slice()) {
            return self.counts.not_compared(NotCompared::FileContradictsItself);
        }
        if bids.is_something() && asks.is_something() {
            self.counts.rows_planned += 1;
        } else {
            self.counts.not_compared(NotCompared::OnlyLevelRevealed);
        }
        planner.steps.push_back(Step::Compare(Comparison::Levels {
            row: row.number,
            symbol: self.symbol,
            depth,
            sides: [bids, asks],
        }));
    }

    /// Brings the planned book in line with the file's visible levels.
    fn follow_view(&mut self, view: &BookRow, planner: &mut Planner) {
        for side in [Side::Buy, Side::Sell] {
            self.leave_view(view, side, planner);
        }
        self.in_step = true;
        for side in [Side::Buy, Side::Sell] {
            self.reveal(view, side, planner);
        }
    }

    fn leave_view(&mut self, view: &BookRow, side: Side, planner: &mut Planner) {
        for price in planner.book().prices(0, 0, side) {
            let shown = view.side(side).quantity_at(price);
            let surplus = held(side, price, planner).saturating_sub(shown);
            if surplus == 0 {
                continue;
            }
            let levels = if shown == 0 { &mut self.counts.levels_left_view } else { &mut self.counts.levels_trimmed };
            *levels += 1;
            let cancelled = cancel_at((side, price), None, surplus, planner);
            self.counts.orders_left_view += cancelled.len() as u64;
        }
    }

    fn reveal(&mut self, view: &BookRow, side: Side, planner: &mut Planner) {
        let is_first_row = self.counts.rows == 1;
        for level in view.side(side).as_slice() {
            let held = held(side, level.price, planner);
            let missing = level.quantity.saturating_sub(held);
            if missing == 0 {
                continue;
            }
            if planner.book().would_trade(0, 0, side, level.price) {
                self.in_step = false;
                self.counts.levels_not_revealed_crossed += 1;
                continue;
            }
            self.counts.revealed(is_first_row, held == 0, missing);
            self.enter(Role::Reveal, (side, level.price), missing, None, planner);
        }
    }

    /// Enters a quantity at a level, split into orders within the OUCH quantity limit. The first
    /// one gets the file's id.
    fn enter(&mut self, role: Role, (side, price): (Side, u64), quantity: u64, id: Option<u64>, planner: &mut Planner) {
        let mut left = quantity;
        let mut id = id.filter(|id| planner.book().get(*id).is_none());
        while left > 0 {
            let open = left.min(u64::from(ORDER_QUANTITY_MAX)) as u32;
            left -= u64::from(open);
            let order = id.take().unwrap_or_else(|| {
                self.next_revealed += 1;
                self.next_revealed
            });
            let terms = FileOrder::new(0, order, side, open, price);
            planner.enter(None, role, self.symbol, order, terms);
        }
    }
}

/// The planned book's quantity at a level.
fn held(side: Side, price: u64, planner: &Planner) -> u64 {
    planner.book().quantity_at(0, 0, side, price)
}

/// Allocates `quantity` to these orders, in sequence.
fn allocate(orders: &[(u64, u32)], quantity: u64) -> Vec<(u64, u32)> {
    let mut left = quantity;
    let mut allocation = Vec::new();
    for (order, open) in orders {
        let taken = left.min(u64::from(*open)) as u32;
        if taken > 0 {
            left -= u64::from(taken);
            allocation.push((*order, taken));
        }
    }
    allocation
}

/// Cancels a quantity at a level: first from the referenced order, then from revealed liquidity,
/// then from any order, oldest first. Returns which orders were used.
fn cancel_at((side, price): (Side, u64), named: Option<u64>, quantity: u64, planner: &mut Planner) -> Vec<Found> {
    let found = |order: u64| match order {
        _ if Some(order) == named => Found::Named,
        REVEALED.. => Found::Revealed,
        _ => Found::Other,
    };
    let mut level = planner.book().level(0, 0, side, price);
    level.sort_by_key(|(order, _)| found(*order));
    let cancel = |(order, taken)| {
        planner.cancel(None, order, taken);
        found(order)
    };
    let allocation = allocate(&level, quantity);
    allocation.into_iter().map(cancel).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEVEL: (Side, u64) = (Side::Buy, 100);

    /// Orders 11 and 12 of the file, with revealed liquidity between them.
    fn planner() -> Planner {
        let mut planner = Planner::new([0; 3]);
        for (order, open) in [(11, 10), (REVEALED, 20), (12, 30)] {
            let terms = FileOrder::new(0, order, LEVEL.0, open, LEVEL.1);
            planner.enter(None, Role::Maker, *b"TEST    ", order, terms);
        }
        planner
    }

    #[test]
    fn executions_take_the_oldest_first() {
        let level = planner().book().level(0, 0, LEVEL.0, LEVEL.1);
        let allocation = allocate(&level, 35);
        assert_eq!(allocation, [(11, 10), (REVEALED, 20), (12, 5)]);
    }

    #[test]
    fn cancels_prefer_the_named_order_then_revealed_ones() {
        let mut planner = planner();
        let found = cancel_at(LEVEL, Some(12), 55, &mut planner);
        assert_eq!(found, [Found::Named, Found::Revealed, Found::Other]);
        let left = planner.book().level(0, 0, LEVEL.0, LEVEL.1);
        assert_eq!(left, [(11, 5)]);
    }
}
