//! The visible price levels of an order book, and how a row and its message determine the next row.
//!
//! Only what the file determines is compared. When a level becomes empty, a deeper one comes into
//! view. It cannot be predicted, so it is never compared.

use super::message::{EventKind, Message};
use lockstep_record::Side;
use lockstep_venue_runner::model::is_better;

/// One price level.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Level {
    /// In 1/10,000.
    pub price: u64,
    /// Never 0 in `Levels`.
    pub quantity: u64,
}

/// The levels of one side, best first, without duplicates.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Levels(Vec<Level>);

impl Levels {
    /// Appends a level. Returns false and does nothing if it is not worse than the last one.
    pub fn push_worst(&mut self, side: Side, level: Level) -> bool {
        let sorted = self.0.last().is_none_or(|last| is_better(side, last.price, level.price));
        if sorted {
            self.0.push(level);
        }
        sorted
    }

    pub fn as_slice(&self) -> &[Level] {
        &self.0
    }

    pub fn best(&self) -> Option<Level> {
        self.0.first().copied()
    }

    pub fn worst(&self) -> Option<Level> {
        self.0.last().copied()
    }

    pub fn quantity_at(&self, price: u64) -> u64 {
        let level = self.0.iter().find(|level| level.price == price);
        level.map_or(0, |level| level.quantity)
    }

    /// Adds quantity at a price.
    fn add(&mut self, side: Side, price: u64, quantity: u64) {
        let at = self.0.partition_point(|level| is_better(side, level.price, price));
        match self.0.get_mut(at) {
            Some(level) if level.price == price => level.quantity += quantity,
            _ => self.0.insert(at, Level { price, quantity }),
        }
    }

    /// Reduces a level. Returns `None` if its quantity is too small, otherwise whether it is now
    /// empty.
    fn take(&mut self, price: u64, quantity: u64) -> Option<bool> {
        let at = self.0.iter().position(|level| level.price == price)?;
        let left = self.0[at].quantity.checked_sub(quantity)?;
        if left == 0 {
            self.0.remove(at);
        } else {
            self.0[at].quantity = left;
        }
        Some(left == 0)
    }
}

/// Both sides of the book after a row.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct BookRow {
    pub bids: Levels,
    pub asks: Levels,
}

impl BookRow {
    pub fn side(&self, side: Side) -> &Levels {
        match side {
            Side::Buy => &self.bids,
            Side::Sell => &self.asks,
        }
    }

    pub fn side_mut(&mut self, side: Side) -> &mut Levels {
        match side {
            Side::Buy => &mut self.bids,
            Side::Sell => &mut self.asks,
        }
    }
}

/// What is known of one side after a row, from the row before and the message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Determined {
    /// The levels that are known, best first, at most as many as the file shows.
    pub levels: Levels,
    /// False if a deeper level came into view, which cannot be predicted.
    pub is_complete: bool,
}

impl Determined {
    /// Returns whether there is anything to compare: a level, or the fact that there is none.
    pub fn is_something(&self) -> bool {
        self.is_complete || !self.levels.as_slice().is_empty()
    }

    /// Returns whether `shown`, the whole visible side, agrees with everything that is known.
    pub fn agrees_with(&self, shown: &[Level]) -> bool {
        let levels = self.levels.as_slice();
        if self.is_complete { shown == levels } else { shown.len() >= levels.len() && shown[..levels.len()] == *levels }
    }
}

/// Why a message cannot be applied to the visible levels.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Inapplicable {
    /// It is below the visible levels, so the book that is compared does not change.
    OutsideView,
    /// A cancel or execution that exceeds the level's quantity, or at a price without a level.
    NotInBook,
    /// An execution away from the best price.
    NotAtBest,
    /// A new order that would trade with the opposite visible side.
    Crossing,
}

/// The effect of a message on the visible book.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Effect {
    /// Kinds 5, 6 and 7.
    None,
    Adds,
    Takes,
    Inapplicable(Inapplicable),
}

/// Returns the effect of `message` on the levels `before`, in a file with `depth` levels on each side.
pub fn effect(before: &BookRow, message: &Message, depth: usize) -> Effect {
    if !message.kind.is_visible() {
        return Effect::None;
    }
    let Message { side, price, .. } = *message;
    let own = before.side(side);
    let is_full = own.as_slice().len() == depth;
    let is_outside = own.worst().is_some_and(|worst| is_better(side, worst.price, price));
    if is_full && is_outside {
        return Effect::Inapplicable(Inapplicable::OutsideView);
    }
    if message.kind == EventKind::New {
        let opposite = before.side(side.opposite()).best();
        let crosses = opposite.is_some_and(|best| !is_better(side, best.price, price));
        return if crosses { Effect::Inapplicable(Inapplicable::Crossing) } else { Effect::Adds };
    }
    if own.quantity_at(price) < u64::from(message.size) {
        return Effect::Inapplicable(Inapplicable::NotInBook);
    }
    if message.kind == EventKind::Execution && own.best().is_some_and(|best| best.price != price) {
        return Effect::Inapplicable(Inapplicable::NotAtBest);
    }
    Effect::Takes
}

/// Returns what `before` and `message` determine of one side afterwards. `message` must be valid according to `effect`,
/// or have no effect.
pub fn determine(before: &BookRow, message: &Message, effect: Effect, side: Side, depth: usize) -> Determined {
    let mut levels = before.side(side).clone();
    let mut is_complete = true;
    let quantity = u64::from(message.size);
    if side == message.side {
        match effect {
            Effect::Adds => {
                levels.add(side, message.price, quantity);
                levels.0.truncate(depth);
            }
            Effect::Takes => {
                let was_full = levels.0.len() == depth;
                let is_gone = levels.take(message.price, quantity);
                is_complete = !(was_full && is_gone == Some(true));
            }
            Effect::None | Effect::Inapplicable(_) => {}
        }
    }
    Determined { levels, is_complete }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn book(bids: &[(u64, u64)], asks: &[(u64, u64)]) -> BookRow {
        let mut row = BookRow::default();
        for (side, levels) in [(Side::Buy, bids), (Side::Sell, asks)] {
            for (price, quantity) in levels {
                let price = *price;
                let quantity = *quantity;
                assert!(row.side_mut(side).push_worst(side, Level { price, quantity }));
            }
        }
        row
    }

    fn message(kind: EventKind, side: Side, size: u32, price: u64) -> Message {
        Message { time_ns: 0, kind, order_id: 1, size, price, side }
    }

    /// (name, message, effect, levels of the message's side after it, complete)
    type Case = (&'static str, Message, Effect, &'static [(u64, u64)], bool);

    const CASES: &[Case] = {
        use EventKind::{Delete, Execution, Halt, HiddenExecution, New};
        const fn of(kind: EventKind, side: Side, size: u32, price: u64) -> Message {
            Message { time_ns: 0, kind, order_id: 1, size, price, side }
        }
        const BIDS: &[(u64, u64)] = &[(100, 10), (99, 20)];
        &[
            ("improves", of(New, Side::Buy, 5, 101), Effect::Adds, &[(101, 5), (100, 10)], true),
            ("joins", of(New, Side::Buy, 5, 99), Effect::Adds, &[(100, 10), (99, 25)], true),
            ("below view", of(New, Side::Buy, 5, 98), Effect::Inapplicable(Inapplicable::OutsideView), BIDS, true),
            ("crosses", of(New, Side::Buy, 5, 105), Effect::Inapplicable(Inapplicable::Crossing), BIDS, true),
            ("part", of(Delete, Side::Buy, 15, 99), Effect::Takes, &[(100, 10), (99, 5)], true),
            ("empties", of(Delete, Side::Buy, 10, 100), Effect::Takes, &[(99, 20)], false),
            ("too much", of(Delete, Side::Buy, 11, 100), Effect::Inapplicable(Inapplicable::NotInBook), BIDS, true),
            ("trades", of(Execution, Side::Buy, 4, 100), Effect::Takes, &[(100, 6), (99, 20)], true),
            ("away", of(Execution, Side::Buy, 4, 99), Effect::Inapplicable(Inapplicable::NotAtBest), BIDS, true),
            ("hidden", of(HiddenExecution, Side::Buy, 4, 102), Effect::None, BIDS, true),
            ("halt", of(Halt, Side::Buy, 0, 0), Effect::None, BIDS, true),
        ]
    };

    #[test]
    fn every_kind_determines_what_it_should() {
        let before = book(&[(100, 10), (99, 20)], &[(105, 7), (106, 8)]);
        for (name, message, expected, after, is_complete) in CASES {
            let got = effect(&before, message, 2);
            assert_eq!(got, *expected, "{name}");
            let side = determine(&before, message, got, Side::Buy, 2);
            assert_eq!(side.levels, book(after, &[]).bids, "{name}");
            assert_eq!(side.is_complete, *is_complete, "{name}");
            let other = determine(&before, message, got, Side::Sell, 2);
            assert_eq!(other.levels, before.asks, "{name}");
            assert!(other.is_complete, "{name}");
        }
    }

    #[test]
    fn a_side_with_fewer_levels_than_the_file_stays_determined_when_one_empties() {
        let before = book(&[(100, 10)], &[]);
        let delete = message(EventKind::Delete, Side::Buy, 10, 100);
        let side = determine(&before, &delete, effect(&before, &delete, 2), Side::Buy, 2);
        assert!(side.levels.as_slice().is_empty() && side.is_complete);
        assert!(side.agrees_with(&[]));
        let stray = Level { price: 99, quantity: 1 };
        assert!(!side.agrees_with(&[stray]));
    }

    #[test]
    fn an_incomplete_side_is_compared_as_far_as_it_goes() {
        let side = Determined { levels: book(&[(100, 10)], &[]).bids, is_complete: false };
        assert!(side.agrees_with(book(&[(100, 10), (98, 1)], &[]).bids.as_slice()));
        assert!(side.agrees_with(book(&[(100, 10)], &[]).bids.as_slice()));
        assert!(!side.agrees_with(book(&[(100, 11), (98, 1)], &[]).bids.as_slice()));
        assert!(!side.agrees_with(&[]));
    }

    #[test]
    fn rejects_unsorted_levels() {
        let mut asks = Levels::default();
        let at = |price| Level { price, quantity: 1 };
        assert!(asks.push_worst(Side::Sell, at(10)));
        assert!(!asks.push_worst(Side::Sell, at(10)));
        assert!(!asks.push_worst(Side::Sell, at(9)));
        assert!(asks.push_worst(Side::Sell, at(11)));
        assert_eq!(asks.as_slice().len(), 2);
    }
}
