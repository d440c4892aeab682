//! Pegged orders: the price that each one follows, and their priority within an instrument.
//!
//! A pegged order is held outside the book. Its price is computed on demand from the displayed
//! quote, so a quote change modifies no order. Two rankings (`book/ranking.rs`) find the best one: by
//! offset, for orders whose offset determines their price, and by limit, for orders that are capped
//! by their limit. This module does not allocate after `grow`.

use crate::book::ladder::TICK_MAX;
use crate::book::ranking::Rankings;
use crate::state::market::band::Band;
use crate::state::price::Grid;
use crate::table::{NONE, Progress, grow_in_steps};
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::iter::successors;
use lockstep_record::ouch::price_type;
use lockstep_record::{Price, Side};

/// What a pegged order follows. The value is OUCH's PriceType.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub(crate) enum PegKind {
    /// The best displayed price of its own side.
    Primary = price_type::PRIMARY_PEG,
    /// The best displayed price of the other side.
    Market = price_type::MARKET_PEG,
    /// The midpoint of the two.
    Midpoint = price_type::MIDPOINT_PEG,
}

const KINDS: usize = 3;

impl PegKind {
    pub fn from_u8(letter: u8) -> Option<Self> {
        match letter {
            price_type::PRIMARY_PEG => Some(Self::Primary),
            price_type::MARKET_PEG => Some(Self::Market),
            price_type::MIDPOINT_PEG | price_type::MIDPOINT => Some(Self::Midpoint),
            _ => None,
        }
    }

    fn index(self) -> usize {
        match self {
            Self::Primary => 0,
            Self::Market => 1,
            Self::Midpoint => 2,
        }
    }
}

/// The best displayed prices of an instrument, in ticks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Quote {
    pub bid: Option<u32>,
    pub ask: Option<u32>,
}

/// The terms of a pegged order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Peg {
    pub kind: PegKind,
    /// Added to the price that it follows, in ticks.
    pub offset: i32,
    /// The price with which it was entered: its limit. A market price means no limit.
    pub price: i64,
}

impl Peg {
    /// The order's limit in ticks. `None` if it has no limit.
    pub fn limit(&self, grid: Grid) -> Option<u32> {
        (!Price(self.price).is_market()).then(|| grid.tick(self.price))
    }

    /// The order's offset, which is in ticks of `from`, in ticks of `to`. `None` if that is no whole number.
    pub fn offset_on(&self, from: Grid, to: Grid) -> Option<i32> {
        let offset = i64::from(self.offset) * i64::from(from.tick_size);
        let tick_size = i64::from(to.tick_size);
        i32::try_from(offset / tick_size).ok().filter(|_| offset % tick_size == 0)
    }
}

/// A bid's tick, or the negated tick of an offer. On either side a higher value is a better price,
/// so the same code serves both sides.
type Aggressiveness = i32;

const fn aggressiveness(side: Side, tick: u32) -> Aggressiveness {
    // No overflow: ticks are below 2^31.
    match side {
        Side::Buy => tick as i32,
        Side::Sell => -(tick as i32),
    }
}

/// The values from which the prices of one side's pegged orders are calculated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PegInputs {
    side: Side,
    /// The price that each kind follows, if there is one.
    follows: [Option<Aggressiveness>; KINDS],
    /// The best price allowed: one tick away from the other side's quote, and within the legal prices.
    most: Aggressiveness,
    /// The worst legal price.
    least: Aggressiveness,
}

impl PegInputs {
    pub fn new(side: Side, quote: Quote, tick_max: u32) -> Self {
        let (own, other) = match side {
            Side::Buy => (quote.bid, quote.ask),
            Side::Sell => (quote.ask, quote.bid),
        };
        let middle = own.zip(other).map(|(own, other)| {
            // A midpoint between two ticks is rounded away from the opposite side.
            let up = u64::from(side == Side::Sell);
            ((u64::from(own) + u64::from(other) + up) / 2) as u32
        });
        let tick_max = tick_max.min(TICK_MAX);
        let (best, worst) = match side {
            Side::Buy => (tick_max, 1),
            Side::Sell => (1, tick_max),
        };
        let apart = other.map_or(i32::MAX, |tick| aggressiveness(side, tick) - 1);
        Self {
            side,
            follows: [own, other, middle].map(|tick| tick.map(|tick| aggressiveness(side, tick))),
            most: apart.min(aggressiveness(side, best)),
            least: aggressiveness(side, worst),
        }
    }

    /// Also limits the prices to the edge of a band.
    pub fn within(self, band: Band) -> Self {
        Self { most: self.most.min(aggressiveness(self.side, band.edge(self.side))), ..self }
    }

    /// The tick for this aggressiveness. `None` if it is not a valid price.
    fn tick(&self, wanted: i64) -> Option<u32> {
        let held = wanted.min(i64::from(self.most)) as i32;
        (wanted >= i64::from(self.least) && held >= self.least).then(|| held.unsigned_abs())
    }

    /// The current price of a pegged order with this limit, in ticks. `None` if it has no price
    /// now.
    pub fn price(&self, peg: &Peg, limit: Option<u32>) -> Option<u32> {
        let terms = Terms::new(self.side, peg.offset, limit);
        let follows = self.follows[peg.kind.index()]?;
        let wanted = i64::from(terms.offset) + i64::from(follows);
        self.tick(wanted.min(i64::from(terms.limit)))
    }
}

/// Offset and limit of a pegged order, as aggressiveness.
#[derive(Clone, Copy, Debug)]
struct Terms {
    offset: i32,
    limit: Aggressiveness,
}

impl Terms {
    fn new(side: Side, offset: i32, limit: Option<u32>) -> Self {
        Self {
            offset: match side {
                Side::Buy => offset,
                Side::Sell => offset.saturating_neg(),
            },
            limit: limit.map_or(i32::MAX, |tick| aggressiveness(side, tick)),
        }
    }

    /// The highest price that the order can follow before its limit caps it. If this saturates, no
    /// price to follow can be higher.
    fn reach(&self) -> Aggressiveness {
        self.limit.saturating_sub(self.offset)
    }
}

#[derive(Clone, Copy, Debug)]
struct Node {
    peg: Peg,
    slot: u32,
    reference: u64,
    /// The locate of its instrument; 0 = the node is not in use.
    instrument: u16,
    side: Side,
}

const _: () = assert!(size_of::<Node>() <= 32);

const FREE: Node = Node {
    peg: Peg { kind: PegKind::Primary, offset: 0, price: 0 },
    slot: NONE,
    reference: 0,
    instrument: 0,
    side: Side::Buy,
};

/// The rankings of one instrument: by side and kind, by offset and by limit.
#[derive(Clone, Copy, Debug)]
struct Roots {
    by_offset: [[u32; KINDS]; 2],
    by_limit: [[u32; KINDS]; 2],
    live: u32,
    /// The last quote at which no pegged order crossed another order. `None` if unknown.
    matched_quote: Option<Quote>,
}

const EMPTY: Roots =
    Roots { by_offset: [[NONE; KINDS]; 2], by_limit: [[NONE; KINDS]; 2], live: 0, matched_quote: None };

/// A pegged order and its current price.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct PricedPeg {
    pub slot: u32,
    pub reference: u64,
    pub tick: u32,
}

/// Walks over the pegged orders of one side, best first. Holds the next order of each ranking.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PegWalk {
    peg_inputs: PegInputs,
    by_offset: [u32; KINDS],
    by_limit: [u32; KINDS],
}

/// All pegged orders.
#[derive(Debug)]
pub(crate) struct Pegs {
    /// By index of the order's extension.
    nodes: Vec<Node>,
    /// The value of a node is the highest price that the order can follow before its limit caps it.
    by_offset: Rankings,
    /// The value of a node is the complement of the value in `by_offset`.
    by_limit: Rankings,
    /// By locate.
    trees: Vec<Roots>,
    live: u32,
}

impl Pegs {
    pub fn new() -> Self {
        Self { nodes: Vec::new(), by_offset: Rankings::new(), by_limit: Rankings::new(), trees: Vec::new(), live: 0 }
    }

    /// Grows the capacity to one pegged order per extension.
    pub fn grow(&mut self, extensions: u32, instruments_max: u32, seed: u64, progress: Progress<'_>) {
        grow_in_steps(&mut self.nodes, extensions as usize, FREE, progress);
        self.by_offset.grow(extensions, seed, progress);
        self.by_limit.grow(extensions, seed, progress);
        grow_in_steps(&mut self.trees, instruments_max as usize + 1, EMPTY, progress);
    }

    #[inline(always)]
    pub fn any(&self) -> bool {
        self.live != 0
    }

    pub fn live(&self) -> u32 {
        self.live
    }

    #[inline(always)]
    pub fn any_of(&self, instrument: u32) -> bool {
        self.trees[instrument as usize].live != 0
    }

    /// Returns whether the order with this extension is pegged.
    #[inline(always)]
    pub fn holds(&self, index: u32) -> bool {
        self.live != 0 && self.nodes[index as usize].instrument != 0
    }

    pub fn get(&self, index: u32) -> &Peg {
        &self.nodes[index as usize].peg
    }

    #[cfg(test)]
    pub fn get_mut(&mut self, index: u32) -> &mut Peg {
        &mut self.nodes[index as usize].peg
    }

    /// Stores what an order follows. Call `rank` afterwards to give it its priority.
    pub fn hold(&mut self, index: u32, instrument: u32, side: Side, peg: Peg, slot: u32, reference: u64) {
        self.nodes[index as usize] = Node {
            peg,
            slot,
            reference,
            // Locates fit in 16 bits (`INSTRUMENTS_MAX`).
            instrument: instrument as u16,
            side,
        };
        self.live += 1;
    }

    /// Ranks an order, which must have the highest reference of its instrument's pegged orders. `limit` is its price in
    /// ticks, `None` without a limit.
    pub fn rank(&mut self, index: u32, limit: Option<u32>) {
        let Node { peg, instrument, side, .. } = self.nodes[index as usize];
        let terms = Terms::new(side, peg.offset, limit);
        let trees = &mut self.trees[instrument as usize];
        trees.live += 1;
        // The cached quote does not cover the new order.
        trees.matched_quote = None;
        let side = side as usize;
        let kind = peg.kind.index();
        // The best order has the lowest rank.
        let by_offset = !terms.offset;
        let by_limit = !terms.limit;
        let reach = terms.reach();
        let root = &mut trees.by_offset[side][kind];
        self.by_offset.enter(root, index, by_offset, reach);
        let root = &mut trees.by_limit[side][kind];
        self.by_limit.enter(root, index, by_limit, !reach);
    }

    pub fn remove(&mut self, index: u32) -> Peg {
        let node = self.nodes[index as usize];
        let trees = &mut self.trees[node.instrument as usize];
        trees.live -= 1;
        let side = node.side as usize;
        let kind = node.peg.kind.index();
        let root = &mut trees.by_offset[side][kind];
        self.by_offset.leave(root, index);
        let root = &mut trees.by_limit[side][kind];
        self.by_limit.leave(root, index);
        self.nodes[index as usize] = FREE;
        self.live -= 1;
        node.peg
    }

    /// All pegged orders of an instrument.
    pub fn all_of(&self, instrument: u32) -> impl Iterator<Item = &Peg> {
        let found = |index| (index != NONE).then_some(index);
        let ranking = move |root| {
            let first = self.by_offset.first(root, i32::MIN);
            successors(found(first), move |&index| found(self.by_offset.next(index, i32::MIN)))
        };
        let roots = self.trees[instrument as usize].by_offset;
        roots.into_iter().flatten().flat_map(ranking).map(|index| self.get(index))
    }

    /// Converts the offsets and limits of an instrument's pegged orders, which must be valid on `to`. Their priority
    /// stays.
    pub fn regrid(&mut self, instrument: u32, from: Grid, to: Grid, progress: Progress<'_>) {
        let trees = &mut self.trees[instrument as usize];
        let nodes = &mut self.nodes;
        let terms = |node: &Node| Terms::new(node.side, node.peg.offset, node.peg.limit(to));
        trees.matched_quote = None;
        for root in trees.by_offset.as_flattened_mut() {
            self.by_offset.rerank(root, |index| {
                progress();
                let node = &mut nodes[index as usize];
                node.peg.offset = node.peg.offset_on(from, to).unwrap_or(node.peg.offset);
                (!terms(node).offset, terms(node).reach())
            });
        }
        for root in trees.by_limit.as_flattened_mut() {
            self.by_limit.rerank(root, |index| {
                progress();
                let terms = terms(&nodes[index as usize]);
                (!terms.limit, !terms.reach())
            });
        }
    }

    /// Begins a walk over the pegged orders of one side at the prices that follow from `peg_inputs`.
    pub fn walk(&self, instrument: u32, peg_inputs: PegInputs) -> PegWalk {
        let trees = &self.trees[instrument as usize];
        let mut walk = PegWalk {
            peg_inputs,
            by_offset: trees.by_offset[peg_inputs.side as usize],
            by_limit: trees.by_limit[peg_inputs.side as usize],
        };
        for (kind, follows) in peg_inputs.follows.into_iter().enumerate() {
            let [offset, limit] = [&mut walk.by_offset[kind], &mut walk.by_limit[kind]];
            match follows {
                None => (*offset, *limit) = (NONE, NONE),
                Some(follows) => {
                    *offset = self.by_offset.first(*offset, follows);
                    *limit = self.by_limit.first(*limit, -follows);
                }
            }
        }
        walk
    }

    /// The best pegged order that the walk has not passed, in price-time priority.
    fn peek(&self, walk: &PegWalk) -> Option<(i64, Reverse<u64>, usize, bool)> {
        let mut best = None;
        for (kind, follows) in walk.peg_inputs.follows.into_iter().enumerate() {
            let Some(follows) = follows else { continue };
            let offset = walk.by_offset[kind];
            let limit = walk.by_limit[kind];
            if offset != NONE {
                let wanted = i64::from(!self.by_offset.rank(offset)) + i64::from(follows);
                let reference = Reverse(self.nodes[offset as usize].reference);
                best = best.max(Some((wanted, reference, kind, false)));
            }
            if limit != NONE {
                let wanted = i64::from(!self.by_limit.rank(limit));
                let reference = Reverse(self.nodes[limit as usize].reference);
                best = best.max(Some((wanted, reference, kind, true)));
            }
        }
        best
    }

    /// The next order of a walk. `None` if no other order has a price.
    pub fn next(&self, walk: &mut PegWalk) -> Option<PricedPeg> {
        let (wanted, Reverse(reference), kind, held_back) = self.peek(walk)?;
        let tick = walk.peg_inputs.tick(wanted)?;
        let follows = walk.peg_inputs.follows[kind]?;
        let at = if held_back {
            let at = walk.by_limit[kind];
            walk.by_limit[kind] = self.by_limit.next(at, -follows);
            at
        } else {
            let at = walk.by_offset[kind];
            walk.by_offset[kind] = self.by_offset.next(at, follows);
            at
        };
        Some(PricedPeg { slot: self.nodes[at as usize].slot, reference, tick })
    }

    /// The pegged order of a side that trades first.
    pub fn first(&self, instrument: u32, peg_inputs: &PegInputs) -> Option<PricedPeg> {
        let walk = self.walk(instrument, *peg_inputs);
        let (wanted, Reverse(reference), kind, held_back) = self.peek(&walk)?;
        let at = if held_back { walk.by_limit[kind] } else { walk.by_offset[kind] };
        Some(PricedPeg { slot: self.nodes[at as usize].slot, reference, tick: peg_inputs.tick(wanted)? })
    }

    /// One pegged order of an instrument, with or without a price: bids first, by kind, most aggressive offset first.
    pub fn first_of(&self, instrument: u32) -> Option<u32> {
        let roots = self.trees[instrument as usize].by_offset;
        let root = roots.into_iter().flatten().find(|&root| root != NONE)?;
        Some(self.by_offset.first(root, i32::MIN))
    }

    /// Returns whether at this quote no pegged order of the instrument could trade with another order.
    pub fn is_matched_at(&self, instrument: u32, quote: Quote) -> bool {
        self.trees[instrument as usize].matched_quote == Some(quote)
    }

    /// Invalidates the matched quote, because orders may have rested without being matched against
    /// the pegged orders.
    pub fn clear_matched_quote(&mut self, instrument: u32) {
        self.trees[instrument as usize].matched_quote = None;
    }

    pub fn set_matched_quote(&mut self, instrument: u32, quote: Quote) {
        self.trees[instrument as usize].matched_quote = Some(quote);
    }

    /// Checks the rankings. The error describes the violated invariant.
    pub fn check(&self) -> Result<(), &'static str> {
        let mut live = 0;
        for trees in &self.trees {
            let of = |rankings: &Rankings, roots: &[[u32; KINDS]; 2]| {
                let mut count = 0;
                for &root in roots.iter().flatten() {
                    count += rankings.check(root)?;
                }
                Ok::<u32, &'static str>(count)
            };
            let by_offset = of(&self.by_offset, &trees.by_offset)?;
            if (by_offset, by_offset) != (trees.live, of(&self.by_limit, &trees.by_limit)?) {
                return Err("the rankings of pegged orders and their count disagree");
            }
            live += by_offset;
        }
        if live == self.live { Ok(()) } else { Err("pegged orders and their count disagree") }
    }
}
