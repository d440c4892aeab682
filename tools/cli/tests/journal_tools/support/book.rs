//! The state machine's displayed book, for comparison with market data.

use crate::common::{Command, Request};
use crate::support::itch_reader::Queues;
use lockstep_bench::replay::builder::{BEGIN_NS, Records};
use lockstep_core::StateMachine;
use lockstep_core::inspect::OrderView;
use lockstep_record::{PartTag, Side};
use std::collections::BTreeMap;

/// Quantity by instrument, side and price.
pub type Book = BTreeMap<(u64, u8, u64), u64>;

/// The displayed orders in order of priority, each with its locate code, side and price in two's complement.
fn displayed_orders(machine: &StateMachine) -> Vec<((u64, u8, u64), OrderView)> {
    let mut orders = Vec::new();
    for instrument in machine.instruments() {
        let id = instrument.instrument;
        let locate = u64::from(instrument.locate.0);
        for (side, letter) in [(Side::Buy, b'B'), (Side::Sell, b'S')] {
            let shown = machine.book_orders(id, side).filter(|o| !o.displayed.is_zero());
            orders.extend(shown.map(|o| ((locate, letter, u64::from(o.price.0 as u32)), o)));
        }
    }
    orders
}

pub fn displayed(machine: &StateMachine) -> Book {
    let mut book = Book::new();
    for (level, order) in displayed_orders(machine) {
        *book.entry(level).or_default() += u64::from(order.displayed);
    }
    book
}

pub fn queues(machine: &StateMachine) -> Queues {
    let mut queues = Queues::new();
    for (level, order) in displayed_orders(machine) {
        queues.entry(level).or_default().push(order.display_reference.0);
    }
    queues
}

/// Appends the command, shifting its times from the flow's clock, which starts at 0, to the log's.
pub fn put(command: &Command, records: &mut Records) {
    let mut command = command.clone();
    if let Request::DayOpen(day) = &mut command.request {
        day.midnight += BEGIN_NS;
    }
    if let Request::DayRoll(day) = &mut command.request {
        day.midnight += BEGIN_NS;
        day.times_from += BEGIN_NS;
        day.evening_times_from += BEGIN_NS;
    }
    for (tag, _, value) in &mut command.parts {
        if *tag == PartTag::EXPIRE_DATE_TIME.0
            && let Ok(time) = value[..].try_into()
        {
            *value = u64::from_le_bytes(time).saturating_add(BEGIN_NS).to_le_bytes().to_vec();
        }
    }
    command.with_bytes(|bytes| {
        records.push(|out| {
            out[..bytes.len()].copy_from_slice(bytes);
            bytes.len()
        });
    });
}
