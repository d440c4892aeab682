//! The orders of the cases, and the names in them.

use lockstep_config::definition::padded;
use lockstep_record::PartTag;
use lockstep_record::command::EnterOrder;
use lockstep_record::ouch::{capacity, cross, display, flag, side, tif};

/// The session and firm that own the deep book. Like the taker, this firm has a balance in every asset.
pub const MAKER: u32 = 1;
pub const TAKER: u32 = 2;
pub const BROKER: u32 = 3;
/// The instrument with the deep book. Its symbol is `I1`.
pub const DEEP: u32 = 1;

/// Every instrument's reference price: 100,000.00.
pub const REFERENCE_PRICE: i64 = 10_000_000;
pub const MARKET_PRICE: i64 = 0x7FFF_FFFF;
pub const TICK: i64 = 2;
/// Worth about 100 USD.
pub const QUANTITY: u32 = 100;

pub struct Order {
    pub session: u32,
    pub instrument: u32,
    pub side: u8,
    pub price: i64,
    pub quantity: u32,
    pub time_in_force: u8,
    pub display: u8,
    pub cross_type: u8,
    pub options: Vec<(PartTag, Vec<u8>)>,
}

impl Order {
    /// The maker's bid at this level of the deep book, from 0.
    pub fn bid(level: u32) -> Self {
        Self {
            session: MAKER,
            instrument: DEEP,
            side: side::BUY,
            price: REFERENCE_PRICE - TICK * i64::from(level + 1),
            quantity: QUANTITY,
            time_in_force: tif::GTC,
            display: display::VISIBLE,
            cross_type: cross::CONTINUOUS,
            options: Vec::new(),
        }
    }

    /// The taker's order that fills this many bids of the deep book.
    pub fn sell(bids: u32) -> Self {
        Self { session: TAKER, side: side::SELL, quantity: bids * QUANTITY, time_in_force: tif::IOC, ..Self::bid(bids) }
    }

    pub fn with(mut self, tag: PartTag, value: &[u8]) -> Self {
        self.options.push((tag, value.to_vec()));
        self
    }

    pub fn body(&self, user_ref_num: u32) -> EnterOrder {
        EnterOrder {
            price: self.price,
            symbol: symbol(self.instrument),
            user_ref_num,
            quantity: self.quantity,
            side: self.side,
            time_in_force: self.time_in_force,
            display: self.display,
            capacity: capacity::PRINCIPAL,
            intermarket_sweep: flag::NO,
            cross_type: self.cross_type,
            client_order_id: [b' '; 14],
            _reserved: [0; 4],
        }
    }
}

pub fn symbol(instrument: u32) -> [u8; 8] {
    padded(&format!("I{instrument}"))
}

pub fn user(session: u32) -> [u8; 6] {
    padded(&format!("U{session}"))
}

pub fn firm_code(firm: u32) -> [u8; 4] {
    padded(&format!("{firm:04X}"))
}
