//! Counts planned and skipped messages, with the reasons. Every message is counted exactly once.

use crate::market::plan::Event;
use crate::market::report::{Compared, Counts, Line, line};
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;

/// Why a message was not replayed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Skip {
    /// `P`: its order was never displayed.
    HiddenTrade,
    /// `Q`: a trade in an auction.
    CrossTrade,
    /// Not an order message. Holds the message type.
    Other(char),
    /// Refers to an order that the file does not add.
    NeverAdded,
    /// Refers to an order that was skipped.
    OrderSkipped,
    /// Its quantity or price exceeds the OUCH limits.
    NotEnterable,
    MoreThanOpen,
    Duplicate,
}

impl fmt::Display for Skip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::HiddenTrade => f.write_str("type P: trade with a non-displayed order"),
            Self::CrossTrade => f.write_str("type Q: trade in an auction"),
            Self::Other(kind) => write!(f, "type {}: not an order message", kind.escape_default()),
            Self::NeverAdded => f.write_str("refers to an order that the file never added"),
            Self::OrderSkipped => f.write_str("refers to a skipped order"),
            Self::NotEnterable => f.write_str("quantity or price exceeds the OUCH limits"),
            Self::MoreThanOpen => f.write_str("exceeds the open quantity"),
            Self::Duplicate => f.write_str("duplicates a live order reference"),
        }
    }
}

impl Serialize for Skip {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// The counts of a plan: messages and orders.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct ItchCounts {
    pub messages: u64,
    pub stocks: u64,
    /// Instruments that the venue needs: stocks and lanes.
    pub instruments: u64,
    pub skipped: BTreeMap<Skip, u64>,
    /// Orders entered in their stock's own book.
    pub orders_in_stock: u64,
    /// Orders entered in another lane because they were marketable.
    pub orders_crossing: u64,
    /// Orders entered in their own lane because they execute out of priority.
    pub orders_out_of_priority: u64,
    /// Replaces that were split into a cancel and a new order, because the lane changes or the
    /// chain's quantity is too large.
    pub replaces_split: u64,
    /// Executions (`C`) whose reported price differs from the order's. They trade at the order's price.
    pub printed_at_other_price: u64,
}

impl ItchCounts {
    pub(super) fn skip(&mut self, why: Skip) {
        *self.skipped.entry(why).or_default() += 1;
    }

    pub(super) fn lane(&mut self, lane: u16) {
        *match lane {
            0 => &mut self.orders_in_stock,
            1 | 2 => &mut self.orders_crossing,
            _ => &mut self.orders_out_of_priority,
        } += 1;
    }
}

impl Counts for ItchCounts {
    const ROW: &'static str = "message";

    fn compared_lines(&self, compared: &Compared) -> Vec<Line> {
        let stocks = format!("{} stocks", self.stocks);
        let events = compared.events();
        let open = compared.open_orders;
        let mut lines = vec![
            line("messages", self.messages, &stocks),
            line("events reproduced", events, "quantity, price, both sides"),
        ];
        for (event, count) in &compared.reproduced {
            let name = match event {
                Event::Add => "  adds",
                Event::Execute => "  executions",
                Event::Cancel => "  partial cancels",
                Event::Delete => "  deletes",
                Event::Replace => "  replaces",
            };
            lines.push(line(name, *count, ""));
        }
        lines.push(line("open orders compared", open, "at the file's end"));
        lines
    }

    fn plan_lines(&self) -> Vec<Line> {
        let mut lines = Vec::new();
        for (why, count) in &self.skipped {
            lines.push(line("messages skipped", *count, &why.to_string()));
        }
        lines.extend([
            line("orders in their stock's book", self.orders_in_stock, ""),
            line("orders in lanes: crossing", self.orders_crossing, "marketable on entry"),
            line(
                "orders in lanes: out of priority",
                self.orders_out_of_priority,
                "execute while another order has priority",
            ),
            line("split replaces", self.replaces_split, "cancel and new order"),
            line("printed at another price", self.printed_at_other_price, "type C, traded at the order's price"),
            line("instruments", self.instruments, "stocks and lanes"),
        ]);
        lines
    }
}
