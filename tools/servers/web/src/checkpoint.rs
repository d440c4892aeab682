//! The hub's market at one position of the ITCH stream, so that a new process can continue from there (decision 0091).
//!
//! ```text
//! header as one line of JSON | reference data and book, as messages after a big-endian u16 length | CRC-32C of all that
//! ```

use crate::product::Product;
use crate::stream::FeedPosition;
use crate::trades::Trades;
use crc32c::crc32c;
use lockstep_client::feed::{Book, InstrumentBook};
use lockstep_record::Side;
use lockstep_record::ouch::side;
use lockstep_wire::itch::{self, AddOrder, InstrumentReference, StockDirectory, TradingAction, scale_field};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use thiserror::Error;

const VERSION: u32 = 1;

/// Why bytes cannot be restored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum CheckpointError {
    #[error("its checksum is wrong")]
    Checksum,
    #[error("it does not have format version {VERSION}")]
    Format,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Header {
    version: u32,
    /// ns since the Unix epoch.
    pub saved_at: u64,
    #[serde(default)]
    pub partition: u8,
    pub position: FeedPosition,
    /// By instrument id.
    pub trades: BTreeMap<u32, Trades>,
}

/// A copy of the market. It has the book, because an execution's price is that of its order.
#[derive(Debug)]
pub struct Checkpoint {
    pub(crate) header: Header,
    messages: Vec<u8>,
}

impl Checkpoint {
    pub(crate) fn new(partition: u8, position: FeedPosition, book: &Book, products: &[Product], saved_at: u64) -> Self {
        let trades = products.iter().map(|it| (it.definition.reference.instrument, it.trades.clone())).collect();
        let mut checkpoint =
            Self { header: Header { version: VERSION, saved_at, partition, position, trades }, messages: Vec::new() };
        for product in products {
            checkpoint.push(InstrumentReference::LENGTH, |out| product.definition.reference.encode(out));
        }
        book.instruments().for_each(|it| checkpoint.push_book(it));
        checkpoint
    }

    fn push(&mut self, length_max: usize, encode: impl FnOnce(&mut [u8]) -> usize) {
        let at = self.messages.len() + size_of::<u16>();
        self.messages.resize(at + length_max, 0);
        let length = encode(&mut self.messages[at..]);
        self.messages.truncate(at + length);
        self.messages[at - size_of::<u16>()..at].copy_from_slice(&(length as u16).to_be_bytes());
    }

    /// Only the fields that [`Book`] reads have a meaning.
    fn push_book(&mut self, instrument: &InstrumentBook) {
        let header = itch::Header { locate: instrument.locate, tracking: 0, time_ns: 0 };
        let stock = instrument.symbol;
        let directory = StockDirectory {
            header,
            stock,
            market_category: b' ',
            financial_status: b' ',
            round_lot_size: instrument.lot_size.0,
            round_lots_only: b' ',
            issue_classification: b' ',
            issue_sub_type: *b"  ",
            authenticity: b' ',
            short_sale_threshold: b' ',
            ipo_flag: b' ',
            luld_tier: b' ',
            etp_flag: b' ',
            etp_leverage: scale_field(instrument.scale, instrument.is_signed),
            inverse: b' ',
        };
        self.push(StockDirectory::LENGTH, |out| directory.encode(out));
        let reason = if instrument.is_cancel_only { TradingAction::CANCEL_ONLY } else { *b"    " };
        let action = TradingAction { header, stock, state: instrument.state, reserved: b' ', reason };
        self.push(TradingAction::LENGTH, |out| action.encode(out));
        for (side, letter) in [(Side::Buy, side::BUY), (Side::Sell, side::SELL)] {
            for order in instrument.orders(side) {
                let order_reference = order.reference;
                let shares = order.quantity;
                let price = order.price.0 as i32;
                let add = AddOrder { header, order_reference, side: letter, shares: shares.0, stock, price };
                self.push(AddOrder::LENGTH, |out| add.encode(out));
            }
        }
    }

    /// The book and the reference data.
    pub(crate) fn market(&self) -> Result<(Book, Vec<InstrumentReference>), CheckpointError> {
        let mut book = Book::default();
        let mut instruments = Vec::new();
        let mut rest = &self.messages[..];
        while let Some((length, after)) = rest.split_first_chunk() {
            let message;
            (message, rest) =
                after.split_at_checked(u16::from_be_bytes(*length).into()).ok_or(CheckpointError::Format)?;
            if let Ok(instrument) = InstrumentReference::parse(message) {
                instruments.push(instrument);
            } else {
                book.apply(message).map_err(|_| CheckpointError::Format)?;
            }
        }
        Ok((book, instruments))
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = serde_json::to_vec(&self.header).expect("JSON can have integers as keys");
        bytes.push(b'\n');
        bytes.extend(&self.messages);
        bytes.extend(crc32c(&bytes).to_be_bytes());
        bytes
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, CheckpointError> {
        let intact = bytes.split_last_chunk().filter(|(body, sum)| crc32c(body) == u32::from_be_bytes(**sum));
        let (body, _) = intact.ok_or(CheckpointError::Checksum)?;
        let end = body.iter().position(|byte| *byte == b'\n').ok_or(CheckpointError::Format)?;
        let header = serde_json::from_slice::<Header>(&body[..end]).ok();
        let header = header.filter(|it| it.version == VERSION && it.position.next_number > 0);
        Ok(Self { header: header.ok_or(CheckpointError::Format)?, messages: body[end + 1..].to_vec() })
    }
}
