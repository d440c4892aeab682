//! Mirrors the book that subscribers have built, and encodes the messages that change it.
//!
//! No message may remove more quantity than a subscriber's order has, or refer to an order that was
//! not published. [`Publisher::show`] and [`Publisher::executed`] therefore compare the current
//! order with its published state.

use crate::ledger::{LiveOrder, OrderKey};
use crate::{FeedDay, Output, StreamId, Streams};
use lockstep_record::event::Executed;
use lockstep_record::{Locate, MatchNumber, OrderReference, Scale};
use lockstep_wire::itch::{
    AddOrder, BrokenTrade, CrossTrade, Header, MESSAGE_LENGTH_MAX, NetOrderImbalance, OrderCancel,
    OrderDelete, OrderExecuted, OrderExecutedWithPrice, OrderReplace, StockDirectory, SystemEvent,
    Trade, TradingAction, scale_field,
};
use std::collections::HashMap;

/// Event codes of the System Event message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum SystemCode {
    StartOfMessages = b'O',
    StartOfSystemHours = b'S',
    StartOfMarketHours = b'Q',
    EndOfMarketHours = b'M',
    EndOfSystemHours = b'E',
    EndOfMessages = b'C',
}

/// What the feed has reported of a live order.
#[derive(Clone, Copy, Debug)]
pub struct Shown {
    locate: u16,
    reference: OrderReference,
    shares: u32,
    price: i64,
}

/// What the feed has reported of an instrument.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Listed {
    pub symbol: [u8; 8],
    pub locate: Locate,
    pub lot: u32,
    pub scale: Scale,
    /// True if its prices can be negative.
    pub is_signed: bool,
    /// The venue's code for its trading state.
    pub state: u8,
    /// True if it was retired or has expired. It is not in the directory of the next day.
    pub is_retired: bool,
}

/// The ITCH code for a trading state. Call phases are "quotation only".
pub fn action(state: u8) -> u8 {
    match state {
        b'T' => b'T',
        b'H' | b'C' => b'H',
        _ => b'Q',
    }
}

/// What an auction would do if it traded now.
#[derive(Clone, Copy, Debug)]
pub struct Imbalance {
    /// Valid only if `paired` is not 0.
    pub price: i64,
    pub paired: u64,
    pub shares: u64,
    /// `B`, `S` or `N`.
    pub side: u8,
}

#[derive(Debug)]
pub struct Publisher<O> {
    pub streams: Streams<O>,
    shown: HashMap<OrderKey, Shown>,
    /// The locate codes in the day's directory, by instrument id.
    locates: HashMap<u32, u16>,
    /// The day's midnight, in ns since the Unix epoch.
    midnight: u64,
    pub timestamp: u64,
}

impl<O: Output> Publisher<O> {
    pub fn new(streams: Streams<O>) -> Self {
        Self {
            streams,
            shown: HashMap::new(),
            locates: HashMap::new(),
            midnight: 0,
            timestamp: 0,
        }
    }

    pub fn begin(&mut self, day: &FeedDay) {
        self.streams.begin_day(day);
        self.midnight = day.midnight;
        self.locates.clear();
        self.shown.clear();
    }

    fn emit(&mut self, encode: impl FnOnce(&mut [u8]) -> usize) {
        let mut message = [0; MESSAGE_LENGTH_MAX];
        let length = encode(&mut message);
        self.streams.send(StreamId::ITCH, &message[..length]);
    }

    fn header(&self, locate: u16) -> Header {
        Header {
            locate,
            tracking: 0,
            time_ns: self.timestamp.saturating_sub(self.midnight),
        }
    }

    fn locate(&mut self, instrument: u32) -> u16 {
        self.locates.get(&instrument).copied().unwrap_or(0)
    }

    fn price(&mut self, price: i64) -> i32 {
        price as i32
    }

    pub fn system(&mut self, code: SystemCode) {
        let message = SystemEvent {
            header: self.header(0),
            code: code as u8,
        };
        self.emit(|out| message.encode(out));
    }

    /// Publishes a Stock Directory message. Fields that this venue lacks are "not available".
    pub fn directory(&mut self, instrument: u32, listed: &Listed) {
        let code = u16::try_from(listed.locate.0).ok();
        self.locates.extend(code.map(|code| (instrument, code)));
        let locate = self.locate(instrument);
        let message = StockDirectory {
            header: self.header(locate),
            stock: listed.symbol,
            market_category: b' ',
            financial_status: b' ',
            round_lot_size: listed.lot,
            round_lots_only: if listed.lot > 1 { b'Y' } else { b'N' },
            issue_classification: b' ',
            issue_sub_type: *b"  ",
            authenticity: b'P',
            short_sale_threshold: b' ',
            ipo_flag: b' ',
            luld_tier: b' ',
            etp_flag: b' ',
            etp_leverage: scale_field(listed.scale, listed.is_signed),
            inverse: b'N',
        };
        self.emit(|out| message.encode(out));
    }

    pub fn trading_action(&mut self, instrument: u32, listed: &Listed) {
        let locate = self.locate(instrument);
        let message = TradingAction {
            header: self.header(locate),
            stock: listed.symbol,
            state: action(listed.state),
            reserved: b' ',
            reason: *b"    ",
        };
        self.emit(|out| message.encode(out));
    }

    /// Sets the displayed quantity of an order.
    pub fn show(&mut self, order: &LiveOrder, shares: u32) {
        let Some(shown) = self.shown.get(&order.key).copied() else {
            return self.add(order, shares);
        };
        let same = (shown.price, shown.reference) == (order.price.0, order.reference);
        if shares == 0 {
            self.hide(&order.key);
        } else if !same || shares > shown.shares {
            // ITCH cannot increase an order's quantity, so delete the order and add it at the back
            // of its level.
            self.hide(&order.key);
            self.add(order, shares);
        } else if shares < shown.shares {
            let message = OrderCancel {
                header: self.header(shown.locate),
                order_reference: shown.reference,
                shares: shown.shares - shares,
            };
            self.emit(|out| message.encode(out));
            self.shown.insert(order.key, Shown { shares, ..shown });
        }
    }

    fn add(&mut self, order: &LiveOrder, shares: u32) {
        if shares == 0 {
            return;
        }
        let price = self.price(order.price.0);
        let locate = self.locate(order.instrument.0);
        let message = AddOrder {
            header: self.header(locate),
            order_reference: order.reference,
            side: if order.side == b'B' { b'B' } else { b'S' },
            shares,
            stock: order.symbol,
            price,
        };
        self.emit(|out| message.encode(out));
        self.record_shown(order, shares, locate);
    }

    fn record_shown(&mut self, order: &LiveOrder, shares: u32, locate: u16) {
        let shown = Shown {
            locate,
            reference: order.reference,
            shares,
            price: order.price.0,
        };
        self.shown.insert(order.key, shown);
    }

    /// Removes an order from the market's view.
    pub fn hide(&mut self, key: &OrderKey) {
        if let Some(shown) = self.shown.remove(key) {
            let message = OrderDelete {
                header: self.header(shown.locate),
                order_reference: shown.reference,
            };
            self.emit(|out| message.encode(out));
        }
    }

    /// Replaces one order by another. Either may be invisible.
    pub fn replace(&mut self, original: &OrderKey, order: &LiveOrder, shares: u32) {
        match self.shown.get(original).copied() {
            Some(shown) if shares != 0 => {
                self.shown.remove(original);
                let message = OrderReplace {
                    header: self.header(shown.locate),
                    original_reference: shown.reference,
                    order_reference: order.reference,
                    shares,
                    price: self.price(order.price.0),
                };
                self.emit(|out| message.encode(out));
                self.record_shown(order, shares, shown.locate);
            }
            _ => {
                self.hide(original);
                self.add(order, shares);
            }
        }
    }

    /// Reports a trade of a resting order in continuous trading. The invisible part becomes a separate trade message.
    pub fn executed(&mut self, executed: &Executed, order: &LiveOrder) {
        let shown = self.shown.get(&order.key).copied();
        let taken = self.take(executed, order, true);
        let hidden = executed.quantity - taken;
        debug_assert!(hidden == 0 || shown.is_none());
        if hidden != 0 {
            let locate = self.locate(order.instrument.0);
            let message = Trade {
                header: self.header(locate),
                order_reference: OrderReference(0),
                side: b'B',
                shares: hidden,
                stock: order.symbol,
                price: self.price(executed.price.0),
                match_number: executed.match_number,
            };
            self.emit(|out| message.encode(out));
        }
    }

    /// Reports an auction execution. Only the displayed quantity is removed; the Cross Trade
    /// message carries the volume.
    pub fn crossed(&mut self, executed: &Executed, order: &LiveOrder) {
        self.take(executed, order, false);
    }

    /// Removes the displayed part of an execution. Returns that quantity.
    fn take(&mut self, executed: &Executed, order: &LiveOrder, printable: bool) -> u32 {
        let Some(shown) = self.shown.get(&order.key).copied() else {
            return 0;
        };
        let shares = executed.quantity.min(shown.shares);
        let price = self.price(executed.price.0);
        let (header, match_number) = (self.header(shown.locate), executed.match_number);
        let order_reference = shown.reference;
        if printable && shown.price == executed.price.0 {
            let message = OrderExecuted {
                header,
                order_reference,
                shares,
                match_number,
            };
            self.emit(|out| message.encode(out));
        } else {
            // An auction's volume comes with the Cross Trade message.
            let message = OrderExecutedWithPrice {
                header,
                order_reference,
                shares,
                match_number,
                printable: if printable { b'Y' } else { b'N' },
                price,
            };
            self.emit(|out| message.encode(out));
        }
        let left = shown.shares - shares;
        if left == 0 {
            self.shown.remove(&order.key);
        } else {
            let shares = left;
            self.shown.insert(order.key, Shown { shares, ..shown });
        }
        shares
    }

    pub fn cross(&mut self, instrument: u32, symbol: [u8; 8], cross: &Cross) {
        let locate = self.locate(instrument);
        let message = CrossTrade {
            header: self.header(locate),
            shares: cross.shares,
            stock: symbol,
            price: self.price(cross.price),
            match_number: MatchNumber(cross.match_number),
            cross_type: cross.kind,
        };
        self.emit(|out| message.encode(out));
    }

    pub fn imbalance(&mut self, instrument: u32, listed: &Listed, imbalance: &Imbalance) {
        let locate = self.locate(instrument);
        let price = self.price(imbalance.price);
        let message = NetOrderImbalance {
            header: self.header(locate),
            paired_shares: imbalance.paired,
            imbalance_shares: imbalance.shares,
            // `O`: there are too few orders for a price.
            imbalance_direction: if imbalance.paired == 0 {
                b'O'
            } else {
                imbalance.side
            },
            stock: listed.symbol,
            far_price: price,
            near_price: price,
            reference_price: price,
            cross_type: match listed.state {
                b'V' => b'H',
                b'L' => b'C',
                _ => b'O',
            },
            // Not available.
            price_variation: b' ',
        };
        self.emit(|out| message.encode(out));
    }

    pub fn broken(&mut self, match_number: u64) {
        let message = BrokenTrade {
            header: self.header(0),
            match_number: MatchNumber(match_number),
        };
        self.emit(|out| message.encode(out));
    }
}

/// The executions of an auction in one instrument.
#[derive(Clone, Copy, Debug)]
pub struct Cross {
    pub shares: u64,
    pub price: i64,
    /// Its first match number.
    pub match_number: u64,
    /// ITCH's cross type.
    pub kind: u8,
}
