//! Reads ITCH files into the client's order book, and panics if a file is inconsistent.
//!
//! The reader that is independent of the venue's code is in `engine/feed/tests/itch`.

use lockstep_client::feed::Book;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs;
use std::path::Path;

/// One message of an ITCH file.
pub struct Message {
    pub bytes: Vec<u8>,
}

impl Message {
    pub fn kind(&self) -> u8 {
        self.bytes[0]
    }
    pub fn number(&self, at: usize, length: usize) -> u64 {
        let bytes = &self.bytes[at..at + length];
        bytes.iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte))
    }
}

/// Message sizes from Nasdaq's specification. A message of another size is not ITCH.
const SIZES: &[(u8, usize)] = &[
    (b'S', 12),
    (b'R', 39),
    (b'H', 25),
    (b'A', 36),
    (b'E', 31),
    (b'C', 36),
    (b'X', 23),
    (b'D', 19),
    (b'U', 35),
    (b'P', 44),
    (b'Q', 40),
    (b'I', 50),
    (b'B', 19),
    (b'G', 21),
];

/// Returns the messages, and whether the file marks its end.
pub fn messages(path: &Path) -> (Vec<Message>, bool) {
    let bytes = fs::read(path).unwrap();
    let mut rest = &bytes[..];
    let mut found = Vec::new();
    while !rest.is_empty() {
        let length = usize::from(u16::from_be_bytes([rest[0], rest[1]]));
        if length == 0 {
            assert_eq!(rest.len(), 2, "bytes after the end marker");
            return (found, true);
        }
        let message = Message { bytes: rest[2..2 + length].to_vec() };
        let size = SIZES.iter().find(|(kind, _)| *kind == message.kind());
        assert_eq!(size.map(|(_, size)| *size), Some(length), "{}", message.kind());
        found.push(message);
        rest = &rest[2 + length..];
    }
    (found, false)
}

/// Order references in order of priority, by locate code, side and price.
pub type Queues = BTreeMap<(u64, u8, u64), Vec<u64>>;

/// The queues that the Add Order messages build.
pub fn added_queues(messages: &[Message]) -> Queues {
    let mut queues = Queues::new();
    for m in messages.iter().filter(|m| m.kind() == b'A') {
        let level = (m.number(1, 2), m.bytes[19], m.number(32, 4));
        queues.entry(level).or_default().push(m.number(11, 8));
    }
    queues
}

/// Quantity by price on one side of the book.
pub type Side = BTreeMap<u64, u64>;

/// The state that a reader of the feed builds up.
#[derive(Default)]
pub struct Reader {
    orders: Book,
    /// Trading state by locate code.
    pub states: HashMap<u64, u8>,
    pub events: Vec<u8>,
    pub kinds: BTreeMap<char, u64>,
    /// Volume of printable trades, excluding auctions.
    pub volume: u64,
    /// Volume of auctions.
    pub crossed: u64,
    /// Match numbers of all trades and of broken trades.
    pub matches: HashSet<u64>,
    pub broken: Vec<u64>,
    last_ns: u64,
}

impl Reader {
    pub fn read(messages: &[Message]) -> Self {
        let mut reader = Self::default();
        for message in messages {
            reader.take(message);
        }
        reader
    }

    /// Starts with the book and the states of the GLIMPSE snapshot beside an ITCH file, if it has one.
    pub fn before(path: &Path) -> Self {
        let mut reader = Self::default();
        let path = path.with_extension("glimpse");
        if path.exists() {
            let (mut snapshot, is_complete) = messages(&path);
            assert!(is_complete && snapshot.pop().unwrap().kind() == b'G');
            let read = Self::read(&snapshot);
            reader.orders = read.orders;
            reader.states = read.states;
        }
        reader
    }

    pub fn take(&mut self, m: &Message) {
        *self.kinds.entry(char::from(m.kind())).or_default() += 1;
        let locate = m.number(1, 2);
        let time = m.number(5, 6);
        assert!(time >= self.last_ns, "time goes back");
        self.last_ns = time;
        let update = self.orders.apply(&m.bytes).unwrap();
        match (m.kind(), update.trade) {
            (b'S', _) => self.events.push(m.bytes[11]),
            (b'H', _) => drop(self.states.insert(locate, m.bytes[19])),
            (b'B', _) => self.broken.push(m.number(11, 8)),
            (b'Q', Some(trade)) => self.crossed += trade.quantity,
            (_, Some(trade)) => self.volume += trade.quantity,
            (_, None) => {}
        }
        self.matches.extend(update.trade.map(|it| it.match_number.0));
    }

    /// Number of messages read.
    pub fn count(&self) -> usize {
        self.kinds.values().sum::<u64>() as usize
    }

    /// Returns the quantity by locate code, side and price in two's complement.
    pub fn book(&self) -> BTreeMap<(u64, u8, u64), u64> {
        use lockstep_record::Side::{Buy, Sell};
        let mut book = BTreeMap::new();
        for instrument in self.orders.instruments() {
            for (side, letter) in [(Buy, b'B'), (Sell, b'S')] {
                for level in instrument.levels(side) {
                    let price = u64::from(level.price.0 as u32);
                    book.insert((instrument.locate.into(), letter, price), level.quantity);
                }
            }
        }
        book
    }

    pub fn side(&self, locate: u64, wanted: u8) -> Side {
        let levels = self.book().into_iter();
        levels
            .filter(|((of, letter, _), _)| (*of, *letter) == (locate, wanted))
            .map(|((.., price), quantity)| (price, quantity))
            .collect()
    }
}
