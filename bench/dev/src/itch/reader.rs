//! Reads ITCH 5.0 files, plain or `.gz`, as a stream.
//!
//! The framing is BinaryFILE: a big-endian u16 length, then the message. A zero length or EOF ends
//! the stream. Messages that change displayed orders are decoded; for all other messages only the
//! type is returned. A length that does not match the message's type is an error.

use flate2::read::MultiGzDecoder;
use lockstep_record::Side;
use lockstep_record::ouch::side;
use lockstep_wire::itch::{self, Message};
use std::fs::File;
use std::io::{self, BufReader, ErrorKind, Read};
use std::path::{Path, PathBuf};
use thiserror::Error;

const READ_BYTES: usize = 1 << 16;

/// The content of a message, if it concerns displayed orders.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ItchKind {
    /// `R`: the name of a stock.
    Stock { symbol: [u8; 8] },
    /// `A` and `F`.
    Add { order: u64, side: Side, shares: u32, symbol: [u8; 8], price: u64 },
    /// `E`, or `C` with its own price.
    Execute { order: u64, shares: u32, printed: Option<u64> },
    /// `X`: a partial cancel.
    Cancel { order: u64, shares: u32 },
    /// `D`: the rest of the order is removed.
    Delete { order: u64 },
    /// `U`
    Replace { original: u64, order: u64, shares: u32, price: u64 },
    /// Any other type, known or not.
    Other(u8),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ItchMessage {
    /// Number of the message in the file, from 1.
    pub number: u64,
    pub locate: u16,
    /// ns after midnight.
    pub time_ns: u64,
    pub kind: ItchKind,
}

/// An error in a file.
#[derive(Debug, Error)]
pub enum ItchError {
    #[error("cannot read {path}: {source}")]
    Read { path: PathBuf, source: io::Error },
    #[error("{path} message {number}: the message is truncated")]
    Truncated { path: PathBuf, number: u64 },
    #[error("{path} message {number}: type `{kind}` has {found} bytes, expected {expected}")]
    Length { path: PathBuf, number: u64, kind: char, found: usize, expected: usize },
    #[error("{path} message {number}: {what}")]
    Field { path: PathBuf, number: u64, what: FieldError },
}

/// An invalid field of a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum FieldError {
    #[error("the quantity is 0")]
    ZeroQuantity,
    #[error("the side is neither B nor S")]
    UnknownSide,
}

/// A file, read message by message.
pub struct ItchFile {
    path: PathBuf,
    input: Box<dyn Read>,
    buffer: Vec<u8>,
    number: u64,
    is_over: bool,
}

impl std::fmt::Debug for ItchFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ItchFile({} at {})", self.path.display(), self.number)
    }
}

/// Returns whether the file name contains `itch`.
pub fn is_itch(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name.to_ascii_lowercase().contains("itch")
}

impl ItchFile {
    /// Opens a file. `.gz` is decompressed while reading.
    pub fn open(path: &Path) -> Result<Self, ItchError> {
        let file = File::open(path).map_err(|source| ItchError::Read { path: path.to_owned(), source })?;
        let is_gz = path.extension().is_some_and(|extension| extension == "gz");
        let file = BufReader::with_capacity(READ_BYTES, file);
        let input: Box<dyn Read> = if is_gz {
            Box::new(BufReader::with_capacity(READ_BYTES, MultiGzDecoder::new(file)))
        } else {
            Box::new(file)
        };
        Ok(Self::from_input(path, input))
    }

    /// Reads from decompressed bytes. The path is only used in error messages.
    pub fn from_input(path: &Path, input: Box<dyn Read>) -> Self {
        Self { path: path.to_owned(), input, buffer: Vec::with_capacity(64), number: 0, is_over: false }
    }

    /// The next message; `None` at the end.
    pub fn next_message(&mut self) -> Result<Option<ItchMessage>, ItchError> {
        if self.is_over {
            return Ok(None);
        }
        let number = self.number + 1;
        let mut length = [0; 2];
        let got = self.fill_length(&mut length)?;
        let length = usize::from(u16::from_be_bytes(length));
        if got == 0 || (got == 2 && length == 0) {
            self.is_over = true;
            return Ok(None);
        }
        if got == 1 {
            return Err(self.truncated(number));
        }
        self.buffer.resize(length, 0);
        match self.input.read_exact(&mut self.buffer) {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
                return Err(self.truncated(number));
            }
            Err(source) => return Err(self.unreadable(source)),
        }
        self.number = number;
        self.decode(number).map(Some)
    }

    fn truncated(&self, number: u64) -> ItchError {
        ItchError::Truncated { path: self.path.clone(), number }
    }

    fn unreadable(&self, source: io::Error) -> ItchError {
        ItchError::Read { path: self.path.clone(), source }
    }

    /// Reads the length field. Returns the number of available bytes.
    fn fill_length(&mut self, length: &mut [u8; 2]) -> Result<usize, ItchError> {
        let mut got = 0;
        while got < 2 {
            match self.input.read(&mut length[got..]) {
                Ok(0) => break,
                Ok(more) => got += more,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(source) => return Err(self.unreadable(source)),
            }
        }
        Ok(got)
    }

    fn decode(&self, number: u64) -> Result<ItchMessage, ItchError> {
        let message = match Message::parse(&self.buffer) {
            Ok(message) => message,
            Err(itch::ItchError::Length { message, length, expected, .. }) => {
                return Err(ItchError::Length {
                    path: self.path.clone(),
                    number,
                    kind: char::from(message),
                    found: length,
                    expected,
                });
            }
            // The message is from another version of the format, and cannot affect displayed
            // orders.
            Err(_) => {
                let kind = self.buffer.first().copied().unwrap_or(0);
                return Ok(ItchMessage { number, locate: 0, time_ns: 0, kind: ItchKind::Other(kind) });
            }
        };
        let kind = order_event(&message).map_err(|what| ItchError::Field { path: self.path.clone(), number, what })?;
        let header = message.header();
        Ok(ItchMessage {
            number,
            locate: header.locate,
            time_ns: header.time_ns,
            kind: kind.unwrap_or(ItchKind::Other(self.buffer[0])),
        })
    }
}

/// The message's effect on displayed orders, if any.
fn order_event(message: &Message<'_>) -> Result<Option<ItchKind>, FieldError> {
    let some = |shares: u32| {
        if shares == 0 { Err(FieldError::ZeroQuantity) } else { Ok(shares) }
    };
    let add = |order, side, shares, symbol, price: i32| {
        Ok(ItchKind::Add {
            order,
            side: match side {
                side::BUY => Side::Buy,
                side::SELL => Side::Sell,
                _ => return Err(FieldError::UnknownSide),
            },
            shares: some(shares)?,
            symbol,
            price: u64::from(price.cast_unsigned()),
        })
    };
    Ok(Some(match message {
        Message::StockDirectory(m) => ItchKind::Stock { symbol: m.stock() },
        Message::AddOrder(m) => {
            let order = m.order_reference().0;
            add(order, m.side(), m.shares(), m.stock(), m.price())?
        }
        Message::AddAttributedOrder(m) => {
            let order = m.order_reference().0;
            add(order, m.side(), m.shares(), m.stock(), m.price())?
        }
        Message::OrderExecuted(m) => {
            ItchKind::Execute { order: m.order_reference().0, shares: some(m.shares())?, printed: None }
        }
        Message::OrderExecutedWithPrice(m) => ItchKind::Execute {
            order: m.order_reference().0,
            shares: some(m.shares())?,
            printed: Some(u64::from(m.price().cast_unsigned())),
        },
        Message::OrderCancel(m) => ItchKind::Cancel { order: m.order_reference().0, shares: some(m.shares())? },
        Message::OrderDelete(m) => ItchKind::Delete { order: m.order_reference().0 },
        Message::OrderReplace(m) => ItchKind::Replace {
            original: m.original_reference().0,
            order: m.order_reference().0,
            shares: some(m.shares())?,
            price: u64::from(m.price().cast_unsigned()),
        },
        _ => return Ok(None),
    }))
}
