//! The drop copy streams: one for each drop copy session, with the order events and transfers of the firms to which it
//! is entitled, and with settlement prices (docs/how-to/drop-copy.md).
//!
//! An event identifies an order only by its user reference, so this module copies the live orders of those firms. It
//! applies no trading rule. Without drop copy sessions it copies nothing, and an event costs one branch.
//!
//! **Invariant:** between batches the copies equal what [`DropCopies::resume`] reads from the state. Otherwise a node
//! that restarts would send other bytes.

mod directory;
mod entitlements;
mod report;

use crate::{FeedDay, Output, Streams};
use directory::Directory;
use entitlements::{Entitlement, Entitlements};
use lockstep_core::inspect::OrderView;
use lockstep_core::{Feature, StateMachine};
use lockstep_record::command::DefineSession;
use lockstep_record::event::{
    Broken, CancelReason, Control, Event, FeatureChange, Replaced, SystemEventCode, Transferred, UserRef,
};
use lockstep_record::ouch::side;
use lockstep_record::{ClientOrderId, InstrumentId, OrderReference, PartTag, Price, Quantity, Record, SessionId, Side};
use lockstep_wire::Fee;
use lockstep_wire::drop_copy::{Report, event};
use report::{Order, Sender};
use std::collections::HashMap;

/// The drop copy part of the feed.
#[derive(Debug, Default)]
pub(crate) struct DropCopies {
    /// `None` while no session has a stream.
    active: Option<Box<Active>>,
    /// True if the current batch has defined a drop copy session.
    is_redefined: bool,
    /// True if the current batch has begun a trading session or rolled a day, and must end with the balances.
    has_balances_due: bool,
    /// Of the current batch, in ns since the Unix epoch.
    timestamp: u64,
}

impl DropCopies {
    pub fn resume(machine: &StateMachine) -> Self {
        Self { active: Active::read(machine), ..Self::default() }
    }

    #[inline(always)]
    pub fn batch(&mut self, timestamp: u64) {
        self.timestamp = timestamp;
    }

    /// Call it for every definition that takes effect. An entitlement narrows at once, and widens after the batch,
    /// when the live orders of the added firms can be read.
    pub fn defined(&mut self, record: &Record<'_>) {
        let defined = record.body::<DefineSession>();
        let defined = defined.and_then(|body| Entitlement::of_record(record, body));
        self.is_redefined |= defined.is_some();
        if let Some(active) = &mut self.active {
            active.directory.defined(record);
            if let Some(entitlement) = defined {
                active.entitlements.narrow(&entitlement);
            }
        }
    }

    /// Call it after a day has begun on `streams`.
    ///
    /// No stream exists between sessions. So a new session repeats the settlement prices, before its day deletes their
    /// contracts, and lists the balances after the batch. A roll lists them too, because earlier days are trimmed.
    pub fn begin_day(&mut self, day: &FeedDay, streams: &mut Streams<impl Output>) {
        self.broadcast(SystemEventCode::StartOfDay, streams);
        let Some(active) = &mut self.active else {
            return;
        };
        active.has_new_day = true;
        if !day.is_rolled || active.directory.has_corrections {
            self.has_balances_due = true;
        }
        if !day.is_rolled {
            let mut out = Sender::new(self.timestamp, streams);
            for (instrument, price) in active.directory.settlement_prices() {
                active.publish_settlement(instrument, price, &mut out);
            }
        }
    }

    #[cold]
    pub fn transferred(&self, transferred: &Transferred, streams: &mut Streams<impl Output>) {
        if let Some(active) = &self.active {
            Sender::new(self.timestamp, streams).transfer(&active.directory, &active.entitlements, transferred);
        }
    }

    /// Follows the features `corrections_0_3` and `corrections_0_4` within a batch.
    #[cold]
    pub fn feature_changed(&mut self, control: &Control) {
        if let Some(active) = &mut self.active
            && let Control::FeatureChanged { feature, after, why, .. } = *control
            && matches!(why, FeatureChange::Activated | FeatureChange::Reverted | FeatureChange::Guarded)
        {
            match Feature::of_number(feature).map(|it| it.name) {
                Some("corrections_0_3") => active.directory.has_corrections = after != 0,
                // The state machine has discarded its ids, and a node that restarts must send the same bytes.
                Some("corrections_0_4") if after == 0 => {
                    active.orders.values_mut().for_each(|order| order.long_client_order_id = ClientOrderId::NONE);
                }
                _ => {}
            }
        }
    }

    /// The state machine repeats a price when a position is corrected. That concerns other firms, and is not reported.
    #[cold]
    pub fn settled(&mut self, instrument: InstrumentId, price: Price, streams: &mut Streams<impl Output>) {
        if let Some(active) = &mut self.active
            && active.directory.settle(instrument, price) != Some(price)
        {
            active.publish_settlement(instrument, price, &mut Sender::new(self.timestamp, streams));
        }
    }

    /// Call it before the session ends on `streams`.
    pub fn end_session(&self, streams: &mut Streams<impl Output>) {
        self.broadcast(SystemEventCode::EndOfDay, streams);
    }

    fn broadcast(&self, code: SystemEventCode, streams: &mut Streams<impl Output>) {
        let mut out = Sender::new(self.timestamp, streams);
        for entitlement in self.active.iter().flat_map(|it| it.entitlements.all()) {
            out.system_event(entitlement, code);
        }
    }

    #[inline(always)]
    pub fn deliver(&mut self, session: SessionId, event: Event<'_>, streams: &mut Streams<impl Output>) {
        if let Some(active) = &mut self.active {
            active.deliver(session, event, &mut Sender::new(self.timestamp, streams));
        }
    }

    #[inline(always)]
    pub fn batch_applied(&mut self, machine: &StateMachine, streams: &mut Streams<impl Output>) {
        if self.is_redefined {
            self.redefine(machine, streams);
        } else if let Some(active) = &mut self.active {
            active.publishes_settlements = machine.features().publishes_settlements();
            if active.has_new_day {
                // The day's beginning may have deleted instruments.
                active.directory = Directory::read(machine);
                active.has_new_day = false;
            }
        }
        if self.has_balances_due {
            self.list_balances(machine, streams);
        }
    }

    #[cold]
    fn list_balances(&mut self, machine: &StateMachine, streams: &mut Streams<impl Output>) {
        self.has_balances_due = false;
        if let Some(active) = &self.active {
            let mut out = Sender::new(self.timestamp, streams);
            for balance in machine.balances() {
                out.balance(&active.directory, active.entitlements.covering(balance.firm), &balance);
            }
        }
    }

    /// Reads the entitlements again, and lists the live orders and balances that each session has not received so far.
    #[cold]
    fn redefine(&mut self, machine: &StateMachine, streams: &mut Streams<impl Output>) {
        self.is_redefined = false;
        let before = self.active.take().map(|active| active.entitlements);
        let before = before.unwrap_or_default();
        self.active = Active::read(machine);
        let Some(active) = &self.active else {
            return;
        };
        let mut out = Sender::new(self.timestamp, streams);
        for entitlement in active.entitlements.all() {
            let former = before.find(entitlement.stream);
            match former {
                Some(former) if former == entitlement => continue,
                Some(_) => {}
                None => out.system_event(entitlement, SystemEventCode::StartOfDay),
            }
            let gains = |firm| entitlement.covers_orders(firm) && !former.is_some_and(|it| it.covers_orders(firm));
            for view in live_orders(machine).filter(|view| gains(view.firm)) {
                let order = Order::of_view(&view);
                let report = out.report(&active.directory, &order, event::OPEN);
                out.send(&active.directory, [entitlement], &order, report, None);
            }
            let is_added = |firm| entitlement.covers(firm) && !former.is_some_and(|it| it.covers(firm));
            for balance in machine.balances().filter(|balance| is_added(balance.firm)) {
                out.balance(&active.directory, [entitlement], &balance);
            }
        }
    }
}

/// By session, oldest order reference first.
fn live_orders(machine: &StateMachine) -> impl Iterator<Item = OrderView> {
    let sessions = machine.sessions();
    sessions.flat_map(|session| machine.open_orders(session.session))
}

#[derive(Debug)]
struct Active {
    entitlements: Entitlements,
    directory: Directory,
    /// The live orders of the firms that an entitlement covers, by [`key`]. Their order never matters.
    orders: HashMap<u64, Order>,
    /// True if a day began in the current batch.
    has_new_day: bool,
    /// Whether the feature `live_prices` was active before the current batch.
    publishes_settlements: bool,
}

/// Session ids have at most 24 bits.
fn key(session: SessionId, user_ref: UserRef) -> u64 {
    u64::from(session.0) << 40 | u64::from(user_ref.index) << 32 | u64::from(user_ref.number)
}

impl Active {
    fn read(machine: &StateMachine) -> Option<Box<Self>> {
        let entitlements = Entitlements::read(machine);
        entitlements.all().first()?;
        let covered = live_orders(machine).filter(|view| entitlements.is_covered(view.firm));
        let orders = covered.map(|view| (key(view.session, view.user_ref), Order::of_view(&view)));
        Some(Box::new(Self {
            orders: orders.collect(),
            entitlements,
            directory: Directory::read(machine),
            has_new_day: false,
            publishes_settlements: machine.features().publishes_settlements(),
        }))
    }

    fn deliver(&mut self, session: SessionId, event: Event<'_>, out: &mut Sender<'_, impl Output>) {
        match event.plain() {
            Event::Accepted(accepted) => {
                let named = accepted.terms.options.find(PartTag::FIRM);
                let firm = self.directory.firm_of_order(session, named.map(|part| part.value));
                if self.entitlements.is_covered(firm) {
                    let order = Order::of_terms(session, firm, accepted.instrument, &accepted.terms);
                    let report = out.report(&self.directory, &order, event::ACCEPTED);
                    self.open(order, accepted.terms.quantity, report, out);
                }
            }
            Event::Replaced(replaced) => self.replace(session, replaced, out),
            Event::Broken(broken) => self.break_trade(session, broken, out),
            plain => self.change(session, plain, fee_of(event), out),
        }
    }

    fn replace(&mut self, session: SessionId, replaced: &Replaced<'_>, out: &mut Sender<'_, impl Output>) {
        let user_ref = UserRef { number: replaced.original, ..replaced.terms.user_ref };
        let Some(original) = self.orders.remove(&key(session, user_ref)) else {
            return;
        };
        let order = Order {
            executed: original.executed,
            ..Order::of_terms(session, original.firm, replaced.instrument, &replaced.terms)
        };
        let report = Report {
            previous_reference: original.reference,
            previous_user_ref_num: replaced.original,
            ..out.report(&self.directory, &order, event::REPLACED)
        };
        self.open(order, replaced.terms.quantity, report, out);
    }

    fn open(&mut self, order: Order, quantity: Quantity, report: Report, out: &mut Sender<'_, impl Output>) {
        self.publish(&order, Report { quantity: quantity.0, ..report }, None, out);
        if !order.leaves.is_zero() {
            self.orders.insert(key(order.session, order.user_ref), order);
        }
    }

    /// Handles the events about an order that is live already.
    fn change(&mut self, session: SessionId, event: Event<'_>, fee: Option<Fee>, out: &mut Sender<'_, impl Output>) {
        let (user_ref, letter) = match event {
            Event::Executed(it) => (it.user_ref, event::EXECUTED),
            Event::Canceled(it) => (it.user_ref, event::CANCELED),
            Event::SelfMatchCanceled(it) => (it.user_ref, event::CANCELED),
            Event::Modified(it) => (it.user_ref, event::MODIFIED),
            Event::PriorityUpdate(it) => (it.user_ref, event::RESTATED),
            // Only an order that is carried into a new trading session is restated with its price.
            Event::Restated(it) if it.display_price.is_some() => (it.user_ref, event::OPEN),
            Event::Restated(it) => (it.user_ref, event::RESTATED),
            _ => return,
        };
        let key = key(session, user_ref);
        let Some(stored) = self.orders.get_mut(&key) else {
            return;
        };
        let reference = stored.reference;
        stored.apply(event);
        let order = *stored;
        if order.leaves.is_zero() {
            self.orders.remove(&key);
        }
        let mut report = out.report(&self.directory, &order, letter);
        if order.reference != reference {
            report.previous_reference = reference;
        }
        match event {
            Event::Executed(it) => {
                report.quantity = it.quantity.0;
                report.execution_price = it.price;
                report.match_number = it.match_number;
                report.liquidity = it.liquidity;
            }
            Event::Canceled(it) => (report.quantity, report.reason) = (it.quantity.0, it.reason as u8),
            Event::SelfMatchCanceled(it) => {
                report.quantity = it.decrement.0;
                report.reason = CancelReason::SelfMatch as u8;
            }
            _ => {}
        }
        self.publish(&order, report, fee, out);
    }

    /// The state keeps neither the price of a trade nor the orders that have ended.
    fn break_trade(&self, session: SessionId, broken: &Broken, out: &mut Sender<'_, impl Output>) {
        let order = Order {
            session,
            user_ref: broken.user_ref,
            firm: broken.firm,
            instrument: broken.instrument,
            reference: OrderReference(0),
            price: Price(0),
            leaves: Quantity::ZERO,
            executed: Quantity::ZERO,
            side: if broken.side == Side::Buy { side::BUY } else { side::SELL },
            time_in_force: b' ',
            client_order_id: broken.client_order_id,
            long_client_order_id: ClientOrderId::NONE,
        };
        let report = Report {
            quantity: broken.quantity.0,
            match_number: broken.match_number,
            reason: broken.reason,
            ..out.report(&self.directory, &order, event::BROKEN)
        };
        self.publish(&order, report, None, out);
    }

    fn publish(&self, order: &Order, report: Report, fee: Option<Fee>, out: &mut Sender<'_, impl Output>) {
        let recipients = self.entitlements.covering(order.firm);
        out.send(&self.directory, recipients, order, report, fee);
    }

    /// A settlement price is public, so every stream has it.
    fn publish_settlement(&self, instrument: InstrumentId, price: Price, out: &mut Sender<'_, impl Output>) {
        if self.publishes_settlements {
            out.settlement(&self.directory, self.entitlements.all(), instrument, price);
        }
    }
}

fn fee_of(event: Event<'_>) -> Option<Fee> {
    match event {
        Event::ExecutedWithFee(it) => Some(Fee { asset: it.asset.padded(), amount: it.fee }),
        _ => None,
    }
}
