//! The requests of a run. They depend only on the mix, the seed and the order in which the sessions send. They never
//! depend on a response, so an open loop is reproducible.
//!
//! ```text
//! enter    a day order at a price that never trades: a bid below the market's price, or an offer above it
//! cancel   of such an order
//! replace  of such an order, to another price that never trades
//! cross    a day order at the market's price, which trades with a cross of the other side
//! ```
//! Sessions have no common order of arrival, so either of two crosses may be the aggressor. Each session always crosses
//! on the same side. A firm whose sessions are all on one side therefore never trades with itself.

use crate::echo::{CROSS_MARK, CROSS_MARK_AT};
use lockstep_client::request::{LimitOrder, TimeInForce, encode_cancel, encode_enter, encode_replace, user_ref_after};
use lockstep_record::{Price, Quantity, Side};
use lockstep_venue_runner::random::Random;
use serde::Serialize;
use std::collections::VecDeque;

/// Classes of requests, each with its own histogram.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Class {
    /// New order → Accepted.
    Enter,
    /// Cancel → Canceled.
    Cancel,
    /// Replace → Replaced.
    Replace,
    /// Order that trades → Accepted.
    Cross,
}

impl Class {
    pub const ALL: [Self; 4] = [Self::Enter, Self::Cancel, Self::Replace, Self::Cross];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Enter => "enter",
            Self::Cancel => "cancel",
            Self::Replace => "replace",
            Self::Cross => "cross",
        }
    }
}

/// Weights of the request classes. A trade takes two crosses.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct Mix {
    pub enter: u32,
    pub cancel: u32,
    pub replace: u32,
    pub cross: u32,
}

impl Default for Mix {
    /// Similar to the LOBSTER samples: 48 % new, 37 % cancelled, 10 to 16 % executed.
    fn default() -> Self {
        Self { enter: 430, cancel: 390, replace: 50, cross: 130 }
    }
}

impl Mix {
    /// New orders only.
    pub const ENTER_ONLY: Self = Self { enter: 1, cancel: 0, replace: 0, cross: 0 };
}

/// An instrument in which the load trades, in its units.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Market {
    pub symbol: [u8; 8],
    /// The price of all trades.
    pub price: u64,
    pub tick: u64,
    pub quantity: Quantity,
}

impl Market {
    /// 100 shares at 100.00, for an instrument with the default scale and tick size.
    pub const fn plain(symbol: [u8; 8]) -> Self {
        Self { symbol, price: 1_000_000, tick: 100, quantity: Quantity(100) }
    }
}

/// Number of ticks over which resting orders are spread.
const SPREAD_TICKS: u64 = 50;
/// The most crosses of one side that wait for the other side, in each market. Otherwise faster sessions would pile up
/// orders until they reach their firm's limit.
const IMBALANCE_MAX: i32 = 32;

/// An encoded request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Written {
    pub class: Class,
    /// The user reference in its response.
    pub user_ref: u32,
    /// The user reference of the order that it cancels or replaces; 0 for a new order.
    pub target: u32,
    pub length: usize,
}

impl Written {
    /// Writes the cancel of an order.
    pub fn cancel(user_ref: u32, out: &mut [u8]) -> Self {
        Self { class: Class::Cancel, user_ref, target: user_ref, length: encode_cancel(user_ref, Quantity::ZERO, out) }
    }
}

/// The requests of all sessions. Every session trades in every market.
///
/// The first session's crosses buy, the second's sell, the third's buy, and so on. A lone session does both.
#[derive(Debug)]
pub struct Requests {
    weights: [u32; 4],
    markets: Vec<Market>,
    /// For each market, the crosses that buy less those that sell.
    imbalances: Vec<i32>,
    resting_max: usize,
    streams: Vec<Stream>,
}

/// The state of one session.
#[derive(Debug)]
struct Stream {
    random: Random,
    /// Oldest first, without the crosses.
    resting: VecDeque<Resting>,
    first_user_ref: u32,
    next_user_ref: u32,
    fingerprint: u64,
}

#[derive(Clone, Copy, Debug)]
struct Resting {
    user_ref: u32,
    side: Side,
    market: u32,
}

impl Requests {
    /// Creates a session for each of `first_user_refs`. At `resting_max` resting orders, its enters become cancels.
    ///
    /// # Panics
    /// If `markets` is empty.
    pub fn new(mix: Mix, markets: &[Market], resting_max: usize, seed: u64, first_user_refs: &[u32]) -> Self {
        assert!(!markets.is_empty());
        let resting_max = resting_max.max(1);
        let stream = |(session, &first_user_ref)| Stream {
            random: Random::part(seed, session),
            resting: VecDeque::with_capacity(resting_max + 1),
            first_user_ref,
            next_user_ref: first_user_ref,
            fingerprint: 0,
        };
        Self {
            weights: [mix.enter, mix.cancel, mix.replace, mix.cross],
            markets: markets.to_vec(),
            imbalances: vec![0; markets.len()],
            resting_max,
            streams: (0..).zip(first_user_refs).map(stream).collect(),
        }
    }

    /// For each session, the hash of its requests so far, with user references relative to its first.
    pub fn fingerprints(&self) -> Vec<u64> {
        self.streams.iter().map(|stream| stream.fingerprint).collect()
    }

    /// Writes the session's next request.
    #[inline]
    pub fn next(&mut self, session: usize, out: &mut [u8]) -> Written {
        let random = &mut self.streams[session].random;
        let class = Class::ALL[random.weighted(&self.weights)];
        let index = random.below(self.markets.len() as u64) as usize;
        let cross_side = if class == Class::Cross { self.take_cross(session, index) } else { None };
        let stream = &mut self.streams[session];
        let written = match (class, cross_side) {
            (_, Some(side)) => stream.cross(&self.markets[index], side, out),
            (Class::Cancel, _) if !stream.resting.is_empty() => Written::cancel(stream.pick().user_ref, out),
            (Class::Replace, _) if !stream.resting.is_empty() => stream.replace(&self.markets, out),
            _ if stream.resting.len() >= self.resting_max => Written::cancel(stream.pick().user_ref, out),
            _ => stream.enter(&self.markets, index, out),
        };
        let number = written.user_ref.wrapping_sub(stream.first_user_ref);
        let word = u64::from(number) << 8 | written.class as u64;
        stream.fingerprint = (stream.fingerprint.rotate_left(5) ^ word).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        written
    }

    /// Removes the session's resting orders, and returns their user references. Crosses are not among them.
    pub fn take_resting(&mut self, session: usize) -> Vec<u32> {
        self.streams[session].resting.drain(..).map(|order| order.user_ref).collect()
    }

    /// Counts a cross, and returns its side. `None` if that side is too far ahead of the other.
    fn take_cross(&mut self, session: usize, market: usize) -> Option<Side> {
        let imbalance = &mut self.imbalances[market];
        let buys = if self.streams.len() == 1 { *imbalance == 0 } else { session.is_multiple_of(2) };
        let (side, after) = if buys { (Side::Buy, *imbalance + 1) } else { (Side::Sell, *imbalance - 1) };
        if after.abs() > IMBALANCE_MAX {
            return None;
        }
        *imbalance = after;
        Some(side)
    }
}

impl Stream {
    fn take_user_ref(&mut self) -> u32 {
        let user_ref = self.next_user_ref;
        self.next_user_ref = user_ref_after(user_ref);
        user_ref
    }

    /// A price on `side` that never trades.
    fn resting_price(&mut self, market: &Market, side: Side) -> Price {
        let away = market.tick * (1 + self.random.below(SPREAD_TICKS));
        let price = match side {
            Side::Buy => market.price.saturating_sub(away).max(market.tick),
            Side::Sell => market.price + away,
        };
        Price(price.cast_signed())
    }

    fn enter(&mut self, markets: &[Market], index: usize, out: &mut [u8]) -> Written {
        let side = if self.random.chance(500) { Side::Buy } else { Side::Sell };
        let price = self.resting_price(&markets[index], side);
        let written = self.write_enter(&markets[index], side, price, out);
        self.resting.push_back(Resting { user_ref: written.user_ref, side, market: index as u32 });
        written
    }

    fn cross(&mut self, market: &Market, side: Side, out: &mut [u8]) -> Written {
        let written = self.write_enter(market, side, Price(market.price.cast_signed()), out);
        out[CROSS_MARK_AT] = CROSS_MARK;
        Written { class: Class::Cross, ..written }
    }

    fn write_enter(&mut self, market: &Market, side: Side, price: Price, out: &mut [u8]) -> Written {
        let user_ref = self.take_user_ref();
        let Market { symbol, quantity, .. } = *market;
        let order = LimitOrder { user_ref, side, quantity, symbol, price, time_in_force: TimeInForce::Day };
        Written { class: Class::Enter, user_ref, target: 0, length: encode_enter(&order, out) }
    }

    fn replace(&mut self, markets: &[Market], out: &mut [u8]) -> Written {
        let original = self.pick();
        let market = &markets[original.market as usize];
        let price = self.resting_price(market, original.side);
        let user_ref = self.take_user_ref();
        self.resting.push_back(Resting { user_ref, ..original });
        let length = encode_replace(original.user_ref, user_ref, market.quantity, price, TimeInForce::Day, out);
        Written { class: Class::Replace, user_ref, target: original.user_ref, length }
    }

    /// Removes and returns a random resting order. Half of the time it is one of the newest four,
    /// because real cancels mostly hit recent orders.
    fn pick(&mut self) -> Resting {
        let count = self.resting.len();
        let span = if self.random.chance(500) { count.min(4) } else { count };
        let back = self.random.below(span as u64) as usize;
        self.resting.swap_remove_back(count - 1 - back).expect("the caller has checked that an order rests")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_wire::ouch::Inbound;
    use std::collections::BTreeMap;

    const MARKETS: [Market; 2] = [
        Market { symbol: *b"ONE     ", price: 1_000_000, tick: 100, quantity: Quantity(100) },
        Market { symbol: *b"TWO     ", price: 1_200, tick: 1, quantity: Quantity(7) },
    ];

    fn requests(seed: u64, sessions: usize) -> Requests {
        Requests::new(Mix::default(), &MARKETS, 100, seed, &vec![1; sessions])
    }

    /// The side and the symbol of each cross among the session's next requests.
    fn crosses(requests: &mut Requests, session: usize, count: usize) -> Vec<(u8, [u8; 8])> {
        let mut crosses = Vec::new();
        for _ in 0..count {
            let mut out = [0; 64];
            let written = requests.next(session, &mut out);
            if let Ok(Inbound::EnterOrder(order)) = Inbound::parse(&out[..written.length]) {
                assert_eq!(order.client_order_id()[0] == CROSS_MARK, written.class == Class::Cross);
                crosses.extend((written.class == Class::Cross).then(|| (order.side(), order.symbol())));
            }
        }
        crosses
    }

    #[test]
    fn every_request_is_valid_in_its_market_and_only_crosses_can_trade() {
        let mut requests = requests(1, 1);
        let mut open = BTreeMap::new();
        let mut last = 0;
        let mut out = [0; 64];
        for _ in 0..20_000 {
            let written = requests.next(0, &mut out);
            let (market, side, price, quantity) = match Inbound::parse(&out[..written.length]).expect("own encoding") {
                Inbound::EnterOrder(order) => {
                    assert_eq!((order.user_ref_num(), written.target), (written.user_ref, 0));
                    let market = MARKETS.iter().find(|it| it.symbol == order.symbol()).expect("a market");
                    (market, order.side(), order.price(), order.quantity())
                }
                Inbound::ReplaceOrder(replace) => {
                    assert_eq!(replace.user_ref_num(), written.user_ref);
                    assert_eq!(replace.original_user_ref_num(), written.target);
                    let (market, side) = open.remove(&written.target).expect("an open order");
                    (market, side, replace.price(), replace.quantity())
                }
                Inbound::CancelOrder(cancel) => {
                    assert_eq!((cancel.user_ref_num(), written.class), (written.target, Class::Cancel));
                    open.remove(&written.target).expect("an open order");
                    continue;
                }
                other => panic!("{other:?}"),
            };
            last += 1;
            let price = price.0.cast_unsigned();
            assert_eq!((written.user_ref, quantity, price % market.tick), (last, market.quantity.0, 0));
            if written.class == Class::Cross {
                assert_eq!(price, market.price);
            } else {
                assert!(if side == b'B' { price < market.price } else { price > market.price });
                open.insert(written.user_ref, (market, side));
            }
            assert!(open.len() <= 100);
        }
        let mut resting = requests.take_resting(0);
        resting.sort_unstable();
        assert!(!open.is_empty() && resting.iter().eq(open.keys()));
    }

    #[test]
    fn each_of_several_sessions_crosses_on_one_side_in_every_market() {
        let mut requests = requests(1, 4);
        for (session, side) in b"BSBS".iter().copied().enumerate() {
            let mut crosses = crosses(&mut requests, session, 200);
            crosses.sort_unstable();
            crosses.dedup();
            assert_eq!(crosses, MARKETS.map(|market| (side, market.symbol)));
        }
    }

    #[test]
    fn a_lone_session_buys_and_sells_in_turn() {
        let crosses = crosses(&mut requests(1, 1), 0, 1_000);
        let sides = Vec::from_iter(crosses.iter().filter(|it| it.1 == MARKETS[0].symbol).map(|it| it.0));
        assert!(sides.len() > 20 && sides.as_chunks().0.iter().all(|pair| pair == b"BS"), "{sides:?}");
    }

    #[test]
    fn a_fast_session_does_not_pile_up_crosses() {
        let mut requests = requests(1, 2);
        let limit = MARKETS.len() * IMBALANCE_MAX as usize;
        assert_eq!(crosses(&mut requests, 0, 10_000).len(), limit);
        assert_eq!(crosses(&mut requests, 1, 10_000).len(), 2 * limit);
    }

    #[test]
    fn follows_the_mix_and_is_deterministic() {
        let run = |seed| {
            let mut requests = requests(seed, 2);
            let mut counts = [0_u32; 4];
            for number in 0..20_000 {
                counts[requests.next(number % 2, &mut [0; 64]).class as usize] += 1;
            }
            (counts, requests.fingerprints())
        };
        let (counts, fingerprints) = run(7);
        assert_ne!(run(8).1, fingerprints);
        assert_eq!(run(7), (counts, fingerprints));
        let per_mille = counts.map(|count| count / 20);
        assert!(per_mille[0].abs_diff(415) < 20, "{per_mille:?}");
        assert!(per_mille[1].abs_diff(405) < 20, "{per_mille:?}");
        assert!(per_mille[2].abs_diff(50) < 10, "{per_mille:?}");
        assert!(per_mille[3].abs_diff(130) < 10, "{per_mille:?}");
    }
}
