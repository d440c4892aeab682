//! Turns events into rows of the tables.

mod audit;
mod definitions;
mod postings;

use super::Written;
use super::selection::{Day, Selection};
use super::table::{Cell, Table, TableWriter, Writers};
use crate::filter::key;
use crate::print::event_fields::{event_name, event_user_ref};
use crate::print::output::Failure;
use crate::replay::LogSink;
use crate::scales::scale_of_record;
use audit::AuditTrail;
use definitions::{Definitions, Owner};
use lockstep_core::StateMachine;
use lockstep_feed::order_tracker::{LIFE_BEFORE, LiveOrder, OrderTracker};
use lockstep_journal::BatchHeader;
use lockstep_record::command::{MassCancel, ReplaceOrder};
use lockstep_record::event::{Control, Delivery, Event, EventSink, Executed, ExecutedWithFee, Posting, RejectingRule};
use lockstep_record::ouch::{liquidity, side};
use lockstep_record::{FirmId, InstrumentId, Locate, PartTag, Price, Quantity, Record, Sequence};
use lockstep_runtime::notation::Decimal;
use postings::{Cause, Postings, amount_cell};
use serde_json::{Value, json};
use std::collections::HashMap;

/// Match numbers of broken trades, with the time of the break in ns since the Unix epoch.
pub type Broken = HashMap<u64, u64>;

/// Number of columns in the widest table.
const CELLS_MAX: usize = 32;

/// One side of a match whose other side has not been seen yet.
struct MatchSide {
    session: u32,
    order: LiveOrder,
    executed: Executed,
}

/// The log location of the current events.
#[derive(Clone, Copy, Default, Debug)]
pub struct Location {
    index: u64,
    position: Option<u64>,
    timestamp: u64,
    sequence: u64,
    day: Day,
    /// Name of the record's kind, or `time` before a batch's first record.
    cause: &'static str,
    session: Option<u32>,
}

/// The files of the tables.
pub struct Out {
    selection: Selection,
    /// Indexed by `Table`.
    writers: [Option<Box<dyn TableWriter>>; Table::ALL.len()],
    failure: Option<Failure>,
}

impl Out {
    pub fn wants(&self, table: Table) -> bool {
        self.writers[table as usize].is_some()
    }

    fn selects(&self, location: &Location) -> bool {
        self.selection.contains(&location.day, location.timestamp)
    }

    /// Writes a row if its location is selected. `cells` follow the location columns.
    pub fn row(&mut self, table: Table, location: &Location, cells: &[Cell<'_>]) {
        if !self.selects(location) {
            return;
        }
        let (None, Some(writer)) = (&self.failure, &mut self.writers[table as usize]) else {
            return;
        };
        let mut whole = [Cell::Empty; CELLS_MAX];
        let day = location.day.is_open.then_some(location.day.date);
        let at: [Cell<'_>; 5] = [
            location.sequence.into(),
            location.index.into(),
            location.position.into(),
            location.timestamp.into(),
            day.into(),
        ];
        whole[..at.len()].copy_from_slice(&at);
        let length = at.len() + cells.len();
        whole[at.len()..length].copy_from_slice(cells);
        self.failure = writer.row(&whole[..length]).err();
    }
}

pub struct Rows {
    out: Out,
    tracker: OrderTracker,
    definitions: Definitions,
    audit: AuditTrail,
    /// The firm that the current record concerns, if it is a broker's request.
    customer: Option<[u8; 4]>,
    postings: Postings,
    pending_sides: HashMap<u64, MatchSide>,
    location: Location,
    broken: Broken,
    /// Of the last settlement, whose final positions follow it.
    settlement_price: Price,
    /// True if the replay has reached the selection.
    has_begun: bool,
}

impl Rows {
    pub fn new(writers: Writers, broken: Broken, selection: Selection) -> Self {
        let mut out = Out { selection, writers: [const { None }; Table::ALL.len()], failure: None };
        for (table, writer) in writers {
            out.writers[table as usize] = Some(writer);
        }
        Self {
            out,
            tracker: OrderTracker::default(),
            definitions: Definitions::default(),
            audit: AuditTrail::default(),
            customer: None,
            postings: Postings::default(),
            pending_sides: HashMap::new(),
            location: Location::default(),
            broken,
            settlement_price: Price(0),
            has_begun: false,
        }
    }

    /// Summary figures, printed with the list of files.
    pub fn report(&self) -> Value {
        let has_trades = self.out.wants(Table::Trades) || self.out.wants(Table::Executions);
        json!({
            "matches_with_one_side": self.pending_sides.len(),
            "broken_trades": has_trades.then_some(self.broken.len()),
        })
    }

    /// Writes the opening rows of a range of time in which the log has no batch. `machine` is the state before it.
    pub fn begin_without_records(&mut self, machine: &StateMachine) {
        if let Some(from) = self.out.selection.from_time {
            self.location.timestamp = self.location.timestamp.max(from.0);
            self.begin_if_selected();
            self.definitions.end_batch(machine, &mut self.out);
        }
    }

    /// Finishes the files. There are none if the selected days are not in the log.
    pub fn finish(self) -> Result<Vec<Written>, Failure> {
        if !self.has_begun && self.out.selection.days.is_some() {
            return Ok(Vec::new());
        }
        if let Some(failure) = self.out.failure {
            return Err(failure);
        }
        let writers = self.out.writers.into_iter().flatten();
        writers.map(|writer| writer.finish()).collect()
    }

    /// Begins the tables of definitions and the ledger when the replay reaches the selection.
    fn begin_if_selected(&mut self) {
        if !self.has_begun && self.out.selects(&self.location) {
            self.has_begun = true;
            self.definitions.list_all(self.location);
            self.postings.open(&self.location, &self.definitions, &mut self.out);
        }
    }

    /// The code of the firm that a record concerns. `None` unless the record is a broker's request. Blank if that names
    /// no firm.
    fn customer_of(&self, record: &Record<'_>) -> Option<[u8; 4]> {
        let session = record.header().source.session.0;
        if !self.definitions.owner(session).is_broker {
            return None;
        }
        let named = if let Some(replace) = record.body::<ReplaceOrder>() {
            let original = self.tracker.get(&key(record, replace.original_user_ref_num.to_native()));
            original.map(|order| self.definitions.firm(session, order.firm))
        } else if let Some(cancel) = record.body::<MassCancel>() {
            Some(cancel.firm)
        } else {
            record.parts().find(PartTag::FIRM).and_then(|part| part.alpha())
        };
        Some(named.unwrap_or([b' '; 4]))
    }

    fn order_row(&mut self, to: &Delivery, event: &Event<'_>, order: Option<&LiveOrder>) {
        let Some(user_ref) = event_user_ref(event) else {
            return;
        };
        let original = match event {
            Event::Replaced(e) => Some(e.original),
            _ => None,
        };
        let (price, quantity) = match event {
            Event::Executed(e) => (Some(e.price), Some(e.quantity)),
            Event::Canceled(e) => (order.map(|o| o.price), Some(e.quantity)),
            Event::SelfMatchCanceled(e) => (Some(e.price), Some(e.decrement)),
            Event::Restated(e) => (order.map(|o| o.price), e.display_quantity),
            _ => (order.map(|o| o.price), order.map(|o| o.open)),
        };
        let letter = match event {
            Event::Canceled(e) => Some(e.reason as u8),
            Event::SelfMatchCanceled(e) => Some(e.strategy),
            Event::Restated(e) => Some(e.reason),
            Event::Broken(e) => Some(e.reason),
            _ => None,
        };
        let code = match event {
            Event::Rejected(e) => Some(format!("0x{:02X}", e.reason as u16)),
            _ => None,
        };
        let reason = code.as_deref().map_or_else(|| letter.as_ref().into(), Cell::Text);
        let match_number = match event {
            Event::Executed(e) => Some(e.match_number.0),
            Event::Broken(e) => Some(e.match_number.0),
            _ => None,
        };
        let client_order_id = match event {
            Event::Rejected(e) => Some(self.audit.name_of(e)),
            Event::Broken(e) => Some(e.client_order_id.trim_ascii_end()),
            _ => order.map(LiveOrder::name),
        };
        let life = order.map(|o| o.life).filter(|life| *life < LIFE_BEFORE);
        let owner = self.definitions.owner(to.session.0);
        let firm = match (order, event) {
            (_, Event::Broken(broken)) => self.definitions.firm_code(broken.firm),
            (Some(order), _) => self.definitions.firm(to.session.0, order.firm),
            (None, _) => self.customer.unwrap_or(owner.firm),
        };
        let cells = [
            to.session.0.into(),
            (&firm).into(),
            (&owner.user).into(),
            to.number.0.into(),
            event_name(event).into(),
            self.location.cause.into(),
            self.location.session.into(),
            order.map(|o| o.reference.0).into(),
            life.into(),
            user_ref.number.into(),
            user_ref.index.into(),
            original.into(),
            order.map(|o| o.instrument.0).into(),
            order.map(|o| &o.symbol).into(),
            order.map(|o| &o.side).into(),
            price.zip(order).map(|(p, o)| price_cell(p, o)).into(),
            quantity.zip(order).map(|(q, o)| quantity_cell(q, o)).into(),
            order.map(|o| quantity_cell(o.open, o)).into(),
            order.map(|o| &o.time_in_force).into(),
            order.map(|o| &o.display).into(),
            order.map(|o| &o.capacity).into(),
            reason,
            match_number.into(),
            client_order_id.map(Cell::ClientId).into(),
        ];
        self.out.row(Table::Orders, &self.location, &cells);
    }

    fn execution_row(&mut self, to: &Delivery, executed: &Executed, fee: Option<&ExecutedWithFee>, order: &LiveOrder) {
        let owner = self.definitions.owner(to.session.0);
        let firm = self.definitions.firm(to.session.0, order.firm);
        let cells = [
            to.session.0.into(),
            (&firm).into(),
            (&owner.user).into(),
            to.number.0.into(),
            executed.match_number.0.into(),
            order.reference.0.into(),
            order.key.number.into(),
            order.key.index.into(),
            order.instrument.0.into(),
            (&order.symbol).into(),
            (&order.side).into(),
            price_cell(executed.price, order),
            quantity_cell(executed.quantity, order),
            (&executed.liquidity).into(),
            quantity_cell(order.open, order),
            Cell::ClientId(order.name()),
            self.broken.get(&executed.match_number.0).copied().into(),
            fee.map(|it| amount_cell(it.fee.0.cast_signed())).into(),
            fee.map(|it| it.asset.as_str()).into(),
        ];
        self.out.row(Table::Executions, &self.location, &cells);
    }

    /// Writes the last settlement, or a firm's final position in it.
    fn settlement_row(&mut self, id: InstrumentId, position: Option<(FirmId, i128)>) {
        let scales = self.tracker.scales();
        let symbol = scales.symbol(id).unwrap_or([b' '; 8]);
        let scale = scales.of(id).unwrap_or_default();
        let price = Decimal::price(self.settlement_price.0, scale);
        let settlement: [Cell<'_>; 3] = [id.0.into(), (&symbol).into(), price.into()];
        let Some((firm, net)) = position else {
            return self.out.row(Table::Settlements, &self.location, &settlement);
        };
        let firm = self.definitions.firm_code(firm);
        let position: [Cell<'_>; 2] = [(&firm).into(), Decimal::quantity(net, scale).into()];
        let cells = [&settlement[..], &position].concat();
        self.out.row(Table::Positions, &self.location, &cells);
    }

    fn post(&mut self, postings: impl IntoIterator<Item = Posting>, cause: &Cause) {
        for posting in postings {
            self.postings.post(&posting, cause, &self.location, &self.definitions, &mut self.out);
        }
    }

    /// Writes a trade when its second side arrives.
    fn trade(&mut self, to: &Delivery, executed: &Executed, order: &LiveOrder) {
        let this_side = MatchSide { session: to.session.0, order: *order, executed: *executed };
        let Some(other) = self.pending_sides.remove(&executed.match_number.0) else {
            self.pending_sides.insert(executed.match_number.0, this_side);
            return;
        };
        let bought = this_side.order.side == side::BUY;
        let aggressor = [&this_side, &other].into_iter().find(|h| h.executed.liquidity == liquidity::REMOVED);
        let aggressor = aggressor.map(|h| if h.order.side == side::BUY { "B" } else { "S" });
        let (buy, sell) = if bought { (&this_side, &other) } else { (&other, &this_side) };
        let firm = |this_side: &MatchSide| self.definitions.firm(this_side.session, this_side.order.firm);
        let user = |this_side: &MatchSide| self.definitions.owner(this_side.session).user;
        let buyer = (firm(buy), user(buy));
        let seller = (firm(sell), user(sell));
        let cells = [
            executed.match_number.0.into(),
            order.instrument.0.into(),
            (&order.symbol).into(),
            price_cell(executed.price, order),
            quantity_cell(executed.quantity, order),
            aggressor.into(),
            buy.session.into(),
            (&buyer.0).into(),
            (&buyer.1).into(),
            buy.order.reference.0.into(),
            sell.session.into(),
            (&seller.0).into(),
            (&seller.1).into(),
            sell.order.reference.0.into(),
            self.broken.get(&executed.match_number.0).copied().into(),
        ];
        self.out.row(Table::Trades, &self.location, &cells);
    }
}

/// Empty for a market order.
fn price_cell(price: Price, order: &LiveOrder) -> Cell<'static> {
    let limit = (!price.is_market()).then_some(price.0);
    limit.map(|units| Decimal::price(units, order.scale)).into()
}

fn quantity_cell(quantity: Quantity, order: &LiveOrder) -> Cell<'static> {
    Decimal::quantity(quantity, order.scale).into()
}

impl EventSink for Rows {
    fn record(&mut self, sequence: Sequence, record: &Record<'_>) {
        self.tracker.record(sequence.0);
        let header = record.header();
        self.location.sequence = sequence.0;
        self.location.cause = header.kind.name().unwrap_or("unknown");
        self.location.session = Some(header.source.session.0);
        self.customer = self.customer_of(record);
        let scale = scale_of_record(record, &self.tracker);
        self.audit.record(record, scale, &self.location, &self.definitions, &mut self.out);
    }

    fn listed(&mut self, instrument: InstrumentId, locate: Locate) {
        self.tracker.listed(instrument, locate);
    }

    fn defined(&mut self, record: &Record<'_>) {
        self.tracker.defined(record);
        self.definitions.define(record, &self.location);
    }

    fn deliver(&mut self, to: &Delivery, event: Event<'_>) {
        let fee = match event {
            Event::ExecutedWithFee(it) => Some(it),
            _ => None,
        };
        let event = event.plain();
        let touched = self.tracker.event(to, &event);
        if !self.out.selects(&self.location) {
            return;
        }
        let order = touched.map(|touched| touched.after);
        if self.out.wants(Table::Orders) && is_order_event(&event) {
            self.order_row(to, &event, order.as_ref());
        }
        match (&event, &order) {
            (Event::Executed(executed), Some(order)) => {
                if self.out.wants(Table::Executions) {
                    self.execution_row(to, executed, fee, order);
                }
                if self.out.wants(Table::Trades) {
                    self.trade(to, executed, order);
                }
            }
            (Event::Rejected(rejected), _) if self.out.wants(Table::Rejects) => {
                let owner = self.definitions.owner(to.session.0);
                let owner = Owner { firm: self.customer.unwrap_or(owner.firm), ..owner };
                self.audit.rejected(to, rejected, &self.location, owner, &mut self.out);
            }
            _ => {}
        }
    }

    fn rejected_by(&mut self, rule: RejectingRule<'_>) {
        self.audit.rejected_by(rule);
    }

    fn wants_final_positions(&self) -> bool {
        true
    }

    fn final_position(&mut self, instrument: InstrumentId, firm: FirmId, net: i128) {
        self.settlement_row(instrument, Some((firm, net)));
    }

    fn control(&mut self, control: &Control) {
        match *control {
            Control::InstrumentExpired { instrument } => self.definitions.expired(instrument, &self.location),
            Control::InstrumentSettled { instrument, price } => {
                self.settlement_price = price;
                self.settlement_row(instrument, None);
            }
            Control::TradeSettled(trade) => {
                let symbol = self.tracker.scales().symbol(trade.instrument);
                self.post(
                    trade.postings(),
                    &Cause { match_number: Some(trade.match_number.0), symbol, transfer: None },
                );
            }
            Control::Transferred(transfer) => {
                self.post(transfer.postings(), &Cause { transfer: Some(transfer.terms), ..Cause::default() });
            }
            _ => {}
        }
        self.location.day.follow(control);
        self.begin_if_selected();
        self.audit.control(control, &self.location, &self.definitions, &mut self.out);
    }
}

/// Returns whether an event concerns a specific order.
fn is_order_event(event: &Event<'_>) -> bool {
    !matches!(
        event,
        Event::System(_)
            | Event::MassCancelResponse(_)
            | Event::DisableResponse(_)
            | Event::EnableResponse(_)
            | Event::AccountQueryResponse(_)
            | Event::OpenOrder(_)
            | Event::TradingTerms(_)
            | Event::SessionTerms(_)
            | Event::Balance(_)
            | Event::FirmSession(_)
    )
}

impl LogSink for Rows {
    fn begin(&mut self, machine: &StateMachine) -> Result<(), Failure> {
        self.location = Location {
            index: machine.last_index().0,
            position: None,
            timestamp: machine.last_timestamp().0,
            sequence: machine.last_sequence().0,
            day: Day::of(machine),
            cause: "snapshot",
            session: None,
        };
        self.tracker.begin(machine);
        self.definitions.take(machine);
        self.postings.take(machine);
        self.begin_if_selected();
        self.definitions.end_batch(machine, &mut self.out);
        self.audit.begin(machine.counters().refused);
        Ok(())
    }

    fn batch(&mut self, header: &BatchHeader) {
        self.location = Location {
            index: header.index,
            position: Some(header.position.0),
            timestamp: header.timestamp,
            sequence: header.first_sequence,
            day: self.location.day,
            cause: "time",
            session: None,
        };
        self.begin_if_selected();
    }

    fn batch_applied(&mut self, machine: &StateMachine) -> Result<(), Failure> {
        self.definitions.end_batch(machine, &mut self.out);
        self.audit.end_batch(machine, &mut self.out);
        self.out.failure.take().map_or(Ok(()), Err)
    }

    fn is_done(&self) -> bool {
        self.out.selection.ends_before(&self.location.day)
    }
}
