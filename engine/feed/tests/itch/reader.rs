//! A strict ITCH subscriber, written from the specification. It uses none of the venue's code.
//!
//! It panics on anything that a correct feed cannot send: an unknown order or locate, a reference that the session has
//! used, a reduction by too much, time that goes back, or a book that is crossed while its instrument trades.

use std::collections::{BTreeMap, HashMap, HashSet};

/// Reference, price and quantity.
pub type Order = (u64, i64, u64);

const LENGTHS: [(u8, usize); 13] = [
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
];

#[derive(Clone, Copy)]
struct Fields<'a>(&'a [u8]);

impl Fields<'_> {
    fn number(self, at: usize, length: usize) -> u64 {
        let bytes = self.0[at..at + length].iter();
        bytes.fold(0, |sum, byte| sum << 8 | u64::from(*byte))
    }

    fn price(self, at: usize) -> i64 {
        (self.number(at, 4) as i32).into()
    }

    fn letter(self, at: usize) -> char {
        self.0[at].into()
    }
}

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Instrument {
    pub symbol: Vec<u8>,
    pub lot_size: u64,
    /// Bytes 34 to 37 of Stock Directory.
    pub scale: u64,
    /// `None` until the day's first Trading Action.
    pub state: Option<char>,
    /// Bids and asks, each in priority order.
    pub sides: [Vec<Order>; 2],
}

#[derive(Default)]
pub struct Reader {
    /// The day's directory, by locate.
    pub instruments: BTreeMap<u64, Instrument>,
    /// After a roll, the instruments that the new directory has not listed yet.
    pub rolled: BTreeMap<u64, Instrument>,
    /// Locate and side of every reference of the session.
    references: HashMap<u64, (u64, usize)>,
    printed: HashSet<u64>,
    /// Printable volume of all instruments.
    pub volume: u64,
    pub time_ns: u64,
}

impl Reader {
    /// Applies a message, and returns it as text.
    pub fn read(&mut self, bytes: &[u8]) -> String {
        let m = Fields(bytes);
        assert!(LENGTHS.contains(&(bytes[0], bytes.len())), "{bytes:?}");
        let kind = m.letter(0);
        let locate = m.number(1, 2);
        let time_ns = m.number(5, 6);
        let begins_day = kind == 'S' && matches!(m.letter(11), 'O' | 'S');
        assert!(begins_day || time_ns >= self.time_ns, "time goes back");
        self.time_ns = time_ns;
        let text = match kind {
            'S' => self.system(locate, m.letter(11)),
            'R' => self.directory(locate, m),
            _ => self.of_instrument(kind, locate, m),
        };
        if let Some(instrument) = self.instruments.get(&locate)
            && instrument.state == Some('T')
            && let [Some(bid), Some(ask)] = instrument.sides.each_ref().map(|side| side.first())
        {
            assert!(bid.1 < ask.1, "crossed after {kind} {text}: {instrument:?}");
        }
        format!("{kind} {text}")
    }

    fn system(&mut self, locate: u64, code: char) -> String {
        assert_eq!(locate, 0);
        match code {
            'O' => *self = Self::default(),
            'S' => self.rolled = std::mem::take(&mut self.instruments),
            _ => assert!("QMEC".contains(code)),
        }
        code.into()
    }

    fn directory(&mut self, locate: u64, m: Fields<'_>) -> String {
        assert_ne!(locate, 0);
        let carried = self.rolled.remove(&locate).map(|it| Instrument { state: None, ..it });
        let instrument = self.instruments.entry(locate);
        let instrument = instrument.or_insert(carried.unwrap_or_default());
        let symbol = m.0[11..19].to_vec();
        let scale = m.number(34, 4);
        // The sign may change under live orders, but not the units. The value 1 means four price decimals.
        let units = |field: u64| if field == 1 { 0x04_0000 } else { field & 0xFF_FFFF };
        let is_same = (&symbol, units(scale)) == (&instrument.symbol, units(instrument.scale));
        assert!(is_same || instrument.sides.iter().all(Vec::is_empty));
        instrument.symbol = symbol;
        instrument.scale = scale;
        instrument.lot_size = m.number(21, 4);
        format!("[{locate}]")
    }

    fn of_instrument(&mut self, kind: char, locate: u64, m: Fields<'_>) -> String {
        let instrument = self.instruments.get_mut(&locate);
        let instrument = instrument.unwrap_or_else(|| panic!("{kind}: unknown locate {locate}"));
        let symbols = [('H', 11), ('A', 24), ('P', 24), ('Q', 19), ('I', 28)];
        if let Some((_, at)) = symbols.into_iter().find(|(of, _)| *of == kind) {
            assert_eq!(m.0[at..at + 8], instrument.symbol);
        }
        let first = m.number(11, 8);
        match kind {
            'H' => {
                instrument.state = Some(m.letter(19));
                let reason = String::from_utf8_lossy(&m.0[21..25]);
                format!("[{locate}] {} {reason}", m.letter(19)).trim_end().to_owned()
            }
            'A' => {
                let side = "BS".find(m.letter(19)).expect("a side");
                let order = (first, m.price(32), m.number(20, 4));
                self.add(locate, side, order);
                format!("{first} {} {} @{}", m.letter(19), order.2, order.1)
            }
            'U' => {
                let (side, _) = self.reduce(locate, first, None);
                let order = (m.number(19, 8), m.price(31), m.number(27, 4));
                self.add(locate, side, order);
                format!("{first} to {} {} @{}", order.0, order.2, order.1)
            }
            'D' => {
                self.reduce(locate, first, None);
                first.to_string()
            }
            'X' => {
                let (_, left) = self.reduce(locate, first, Some(m.number(19, 4)));
                assert_ne!(left, 0, "a full cancel is a delete");
                format!("{first} {}", m.number(19, 4))
            }
            'E' => {
                self.reduce(locate, first, Some(m.number(19, 4)));
                format!("{first} {}", self.print(m.number(19, 4), m.number(23, 8)))
            }
            'C' => {
                assert_eq!(m.letter(31), 'N');
                self.reduce(locate, first, Some(m.number(19, 4)));
                format!("{first} {} match {}", m.number(19, 4), m.number(23, 8))
            }
            'P' => {
                assert_eq!((first, m.letter(19)), (0, 'B'), "it identifies a hidden order");
                self.print(m.number(20, 4), m.number(36, 8))
            }
            'Q' => self.print(first, m.number(31, 8)),
            'I' => format!("{first} paired"),
            _ => format!("[{locate}] match {first}"),
        }
    }

    fn print(&mut self, quantity: u64, match_number: u64) -> String {
        assert!(quantity != 0 && self.printed.insert(match_number));
        self.volume += quantity;
        format!("{quantity} match {match_number}")
    }

    fn orders(&mut self, locate: u64, side: usize) -> &mut Vec<Order> {
        &mut self.instruments.get_mut(&locate).unwrap().sides[side]
    }

    /// The order goes behind all orders of its price.
    fn add(&mut self, locate: u64, side: usize, order: Order) {
        let used = self.references.insert(order.0, (locate, side));
        assert!(used.is_none(), "reference {} is used again", order.0);
        assert!(order.0 != 0 && order.2 != 0);
        let sign = [-1, 1][side];
        let orders = self.orders(locate, side);
        let at = orders.partition_point(|other| sign * other.1 <= sign * order.1);
        orders.insert(at, order);
    }

    /// Removes a quantity, or else the whole order. Returns its side and what is left.
    fn reduce(&mut self, locate: u64, reference: u64, quantity: Option<u64>) -> (usize, u64) {
        let (of, side) = self.references[&reference];
        assert!(of == locate && quantity != Some(0));
        let orders = self.orders(locate, side);
        let at = orders.iter().position(|order| order.0 == reference);
        let at = at.unwrap_or_else(|| panic!("order {reference} is gone"));
        let left = quantity.map_or(Some(0), |quantity| orders[at].2.checked_sub(quantity));
        orders[at].2 = left.expect("at most the displayed quantity");
        let left = orders[at].2;
        if left == 0 {
            orders.remove(at);
        }
        (side, left)
    }
}
