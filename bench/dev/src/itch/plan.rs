//! Turns the messages of an ITCH file into requests of two sessions.
//!
//! ```text
//! A F   day order of the maker                 E C   IOC of the taker at the order's price and size
//! X D   cancel of that quantity                U     replace
//! ```
//! Every order belongs to a lane of its stock: an instrument in which its events are possible.
//!
//! ```text
//! lane 0    the stock itself: orders that do not cross its book
//! lane 1, 2 bids and asks that would be marketable in lane 0
//! lane 3…   one order each: orders that execute out of priority (`survey`)
//! ```
//! The same messages always give the same plan.

use super::counts::{ItchCounts, Skip};
use super::reader::{ItchError, ItchFile, ItchKind, ItchMessage};
use super::survey::{Survey, survey};
use crate::market::book::FileOrder;
use crate::market::plan::{Event, ORDER_QUANTITY_MAX, Planner, Role};
use crate::market::run::Recording;
use lockstep_core::PRICE_CEILING;
use lockstep_record::Side;
use lockstep_wire::itch;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::path::Path;

const FIRST_SOLO_LANE: u16 = 3;
/// Maximum number of lanes that a symbol can encode.
const LANES_MAX: u16 = 36 * 36;

/// What a venue needs for the replay of a file.
#[derive(Clone, Debug)]
pub struct Needs {
    pub survey: Survey,
    /// By stock and lane. Lane 0 is the stock itself.
    pub instruments: BTreeMap<(u16, u16), [u8; 8]>,
    /// Peak number of live orders.
    pub live_max: usize,
}

/// Determines the requirements by reading the file twice.
pub fn needs(path: &Path, messages_max: u64) -> Result<Needs, ItchError> {
    let survey = survey(&mut ItchFile::open(path)?, messages_max)?;
    let mut recording = ItchRecording::new(ItchFile::open(path)?, survey);
    let mut planner = Planner::new([0; 3]);
    let mut live_max = 0;
    while recording.counts.messages < messages_max
        && let Some(message) = recording.file.next_message()?
    {
        recording.plan_message(&message, &mut planner);
        planner.steps.clear();
        live_max = live_max.max(planner.book().live_count());
    }
    Ok(Needs { survey: recording.survey, instruments: recording.instruments, live_max })
}

#[derive(Debug, Default)]
struct Lanes {
    free: BTreeSet<u16>,
    used: u16,
}

/// An ITCH file being replayed.
#[derive(Debug)]
pub struct ItchRecording {
    file: ItchFile,
    survey: Survey,
    skipped_orders: HashSet<u64>,
    symbols: HashMap<u16, [u8; 8]>,
    lanes: HashMap<u16, Lanes>,
    instruments: BTreeMap<(u16, u16), [u8; 8]>,
    counts: ItchCounts,
}

impl Recording for ItchRecording {
    type Counts = ItchCounts;
    type Error = ItchError;

    fn plan_row(&mut self, planner: &mut Planner) -> Result<Option<u64>, ItchError> {
        let Some(message) = self.file.next_message()? else {
            return Ok(None);
        };
        planner.begin_row(message.number);
        self.plan_message(&message, planner);
        Ok(Some(message.number))
    }

    fn into_counts(self) -> ItchCounts {
        let stocks: BTreeSet<_> = self.instruments.keys().map(|(locate, _)| *locate).collect();
        ItchCounts { stocks: stocks.len() as u64, instruments: self.instruments.len() as u64, ..self.counts }
    }
}

impl ItchRecording {
    pub fn new(file: ItchFile, survey: Survey) -> Self {
        Self {
            file,
            survey,
            skipped_orders: HashSet::new(),
            symbols: HashMap::new(),
            lanes: HashMap::new(),
            instruments: BTreeMap::new(),
            counts: ItchCounts::default(),
        }
    }

    fn plan_message(&mut self, message: &ItchMessage, planner: &mut Planner) {
        self.counts.messages += 1;
        match message.kind {
            ItchKind::Add { order, side, shares, symbol, price } => {
                self.symbols.insert(message.locate, symbol);
                let terms = FileOrder::new(message.locate, order, side, shares, price);
                if planner.book().get(order).is_some() {
                    self.counts.skip(Skip::Duplicate);
                } else {
                    self.enter(Event::Add, order, terms, planner);
                }
            }
            ItchKind::Execute { order, shares, printed } => {
                let terms = self.reduce(Event::Execute, order, Some(shares), planner);
                if let (Some(terms), Some(printed)) = (terms, printed) {
                    self.counts.printed_at_other_price += u64::from(printed != terms.price);
                }
            }
            ItchKind::Cancel { order, shares } => {
                self.reduce(Event::Cancel, order, Some(shares), planner);
            }
            ItchKind::Delete { order } => {
                self.reduce(Event::Delete, order, None, planner);
            }
            ItchKind::Replace { original, order, shares, price } => {
                self.replace(original, order, shares, price, planner)
            }
            ItchKind::Stock { .. } => self.counts.skip(Skip::Other(char::from(itch::StockDirectory::TYPE))),
            ItchKind::Other(kind) => self.counts.skip(match kind {
                itch::Trade::TYPE => Skip::HiddenTrade,
                itch::CrossTrade::TYPE => Skip::CrossTrade,
                other => Skip::Other(char::from(other)),
            }),
        }
    }

    /// Returns the order if it is live with at least this open quantity. Otherwise counts the
    /// message as skipped.
    fn find(&mut self, order: u64, shares: u32, planner: &Planner) -> Option<FileOrder> {
        let found = planner.book().get(order).copied();
        match found {
            Some(terms) if terms.open >= shares => return found,
            Some(_) => self.counts.skip(Skip::MoreThanOpen),
            None if self.skipped_orders.contains(&order) => self.counts.skip(Skip::OrderSkipped),
            None => self.counts.skip(Skip::NeverAdded),
        }
        None
    }

    /// Executes or cancels a quantity of an order, or all of it for `None`. Returns the order's
    /// previous state.
    fn reduce(&mut self, event: Event, order: u64, shares: Option<u32>, planner: &mut Planner) -> Option<FileOrder> {
        let before = self.find(order, shares.unwrap_or(0), planner)?;
        let shares = shares.unwrap_or(before.open);
        if event == Event::Execute {
            planner.execute(Some(event), &[(order, shares)]);
        } else {
            planner.cancel(Some(event), order, shares);
        }
        if shares == before.open {
            self.free_lane(&before);
        }
        Some(before)
    }

    fn replace(&mut self, original: u64, order: u64, shares: u32, price: u64, planner: &mut Planner) {
        if order != original && planner.book().get(order).is_some() {
            return self.counts.skip(Skip::Duplicate);
        }
        let Some(before) = self.find(original, 0, planner) else {
            return;
        };
        let total = planner.executed(original).saturating_add(shares);
        let book = planner.book();
        let crosses = before.lane == 0 && book.would_trade(before.locate, 0, before.side, price);
        if is_legal(total, price) && !crosses {
            // The order stays in the same book, so the venue can replace it.
            return planner.replace(Some(Event::Replace), original, order, shares, price);
        }
        self.counts.replaces_split += 1;
        planner.cancel(None, original, before.open);
        self.free_lane(&before);
        let terms = FileOrder { open: shares, price, ..before };
        self.enter(Event::Replace, order, terms, planner);
    }

    /// Enters an order in a lane, if OUCH and the lanes allow it.
    fn enter(&mut self, event: Event, order: u64, terms: FileOrder, planner: &mut Planner) {
        let is_legal = is_legal(terms.open, terms.price);
        let Some(lane) = is_legal.then(|| self.lane(&terms, planner)).flatten() else {
            self.skipped_orders.insert(order);
            return self.counts.skip(Skip::NotEnterable);
        };
        self.counts.lane(lane);
        let terms = FileOrder { lane, ..terms };
        let stock = self.symbols.get(&terms.locate).copied();
        let symbol = lane_symbol(stock.unwrap_or([b' '; 8]), terms.locate, lane);
        self.instruments.insert((terms.locate, lane), symbol);
        planner.enter(Some(event), Role::Maker, symbol, order, terms);
    }

    /// Selects a lane in which the order is neither marketable nor executes out of priority.
    fn lane(&mut self, terms: &FileOrder, planner: &Planner) -> Option<u16> {
        if self.survey.out_of_priority.contains(&terms.root) {
            let lanes = self.lanes.entry(terms.locate).or_default();
            return lanes.free.pop_first().or_else(|| {
                let lane = FIRST_SOLO_LANE + lanes.used;
                let is_there = lane < LANES_MAX;
                lanes.used += u16::from(is_there);
                is_there.then_some(lane)
            });
        }
        let book = planner.book();
        let crosses = book.would_trade(terms.locate, 0, terms.side, terms.price);
        Some(match (crosses, terms.side) {
            (false, _) => 0,
            (true, Side::Buy) => 1,
            (true, Side::Sell) => 2,
        })
    }

    /// Releases the lane of a closed order for reuse.
    fn free_lane(&mut self, terms: &FileOrder) {
        if terms.lane >= FIRST_SOLO_LANE {
            let lanes = self.lanes.entry(terms.locate).or_default();
            lanes.free.insert(terms.lane);
        }
    }
}

/// Returns whether OUCH accepts an order or chain with this quantity and price.
fn is_legal(shares: u32, price: u64) -> bool {
    (1..=ORDER_QUANTITY_MAX).contains(&shares) && (1..=PRICE_CEILING).contains(&price)
}

/// Name of a lane's instrument: the stock itself, or `#` and two numbers in base 36.
fn lane_symbol(stock: [u8; 8], locate: u16, lane: u16) -> [u8; 8] {
    if lane == 0 {
        return stock;
    }
    let text = format!("#{}.{}", base36(locate), base36(lane));
    let mut symbol = [b' '; 8];
    for (to, from) in symbol.iter_mut().zip(text.bytes()) {
        *to = from;
    }
    symbol
}

fn base36(mut number: u16) -> String {
    let mut digits = Vec::new();
    loop {
        let digit = (number % 36) as u8;
        digits.push(if digit < 10 { b'0' + digit } else { b'A' + digit - 10 });
        number /= 36;
        if number == 0 {
            break;
        }
    }
    digits.iter().rev().map(|digit| char::from(*digit)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lane_symbols_are_unique_and_valid() {
        let name = |locate, lane| lane_symbol(*b"AAPL    ", locate, lane);
        assert_eq!(name(1, 0), *b"AAPL    ");
        assert_eq!(name(1, 2), *b"#1.2    ");
        assert_eq!(name(u16::MAX, LANES_MAX - 1), *b"#1EKF.ZZ");
        let mut seen = BTreeSet::new();
        for locate in [1, 35, 36, 65_535] {
            for lane in 1..LANES_MAX {
                assert!(seen.insert(name(locate, lane)));
            }
        }
    }
}
