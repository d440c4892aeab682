//! The copy of a live order, and the encoding of all messages.

use super::directory::Directory;
use super::entitlements::{Entitlement, Entitlements};
use crate::{Output, Streams};
use lockstep_core::inspect::{BalanceView, OrderView};
use lockstep_record::event::{Event, OrderState, OrderTerms, SystemEventCode, Transferred, UserRef};
use lockstep_record::{
    ClientOrderId, Direction, FirmId, InstrumentId, MatchNumber, OrderReference, Price, Quantity, SessionId,
};
use lockstep_wire::Fee;
use lockstep_wire::drop_copy::{Balance, Outcome, Report, Settlement, SystemEvent, Transfer, transfer_kind};

/// What every report states about its order.
#[derive(Clone, Copy, Debug)]
pub(super) struct Order {
    pub session: SessionId,
    pub user_ref: UserRef,
    pub firm: FirmId,
    pub instrument: InstrumentId,
    pub reference: OrderReference,
    pub price: Price,
    pub leaves: Quantity,
    pub executed: Quantity,
    pub side: u8,
    pub time_in_force: u8,
    pub client_order_id: [u8; 14],
    pub long_client_order_id: ClientOrderId,
}

impl Order {
    pub fn of_terms(session: SessionId, firm: FirmId, instrument: InstrumentId, terms: &OrderTerms<'_>) -> Self {
        let is_live = terms.state == OrderState::Live;
        Self {
            session,
            user_ref: terms.user_ref,
            firm,
            instrument,
            reference: terms.order_reference,
            price: terms.price,
            leaves: if is_live { terms.quantity } else { Quantity::ZERO },
            executed: Quantity::ZERO,
            side: terms.side as u8,
            time_in_force: terms.time_in_force as u8,
            client_order_id: terms.client_order_id,
            long_client_order_id: ClientOrderId::of_parts(terms.options),
        }
    }

    pub fn of_view(view: &OrderView) -> Self {
        Self {
            session: view.session,
            user_ref: view.user_ref,
            firm: view.firm,
            instrument: view.instrument,
            reference: view.reference,
            price: view.price,
            leaves: view.open,
            executed: view.executed,
            side: view.side,
            time_in_force: view.time_in_force,
            client_order_id: view.client_order_id,
            long_client_order_id: view.long_client_order_id,
        }
    }

    pub fn apply(&mut self, event: Event<'_>) {
        match event {
            Event::Executed(it) => {
                self.reduce(it.quantity);
                self.executed = self.executed.saturating_add(it.quantity);
            }
            Event::Canceled(it) => self.reduce(it.quantity),
            Event::SelfMatchCanceled(it) => self.reduce(it.decrement),
            Event::Modified(it) => (self.side, self.leaves) = (it.side as u8, it.quantity),
            Event::PriorityUpdate(it) => (self.price, self.reference) = (it.price, it.order_reference),
            _ => {}
        }
    }

    fn reduce(&mut self, quantity: Quantity) {
        debug_assert!(quantity <= self.leaves, "{quantity} is taken from {self:?}");
        self.leaves = self.leaves.saturating_sub(quantity);
    }
}

/// The sessions that receive a message.
pub(super) trait Recipients<'e>: IntoIterator<Item = &'e Entitlement> {}

impl<'e, T: IntoIterator<Item = &'e Entitlement>> Recipients<'e> for T {}

/// Encodes and sends the messages of one batch.
pub(super) struct Sender<'a, O> {
    timestamp: u64,
    date: u32,
    streams: &'a mut Streams<O>,
}

impl<'a, O: Output> Sender<'a, O> {
    pub fn new(timestamp: u64, streams: &'a mut Streams<O>) -> Self {
        Self { timestamp, date: streams.checkpoint().day.map_or(0, |day| day.date), streams }
    }

    pub fn system_event(&mut self, to: &Entitlement, code: SystemEventCode) {
        let message = SystemEvent { timestamp: self.timestamp, code: code as u8, date: self.date };
        self.streams.send(to.stream, &message.encode());
    }

    /// Sends one message for each account whose balance has changed, or a refusal for the first account.
    pub fn transfer(&mut self, directory: &Directory, entitlements: &Entitlements, transferred: &Transferred) {
        let Transferred { terms, refusal, total, payee_total } = *transferred;
        // A refused amount may exceed every balance.
        let amount = i128::try_from(terms.amount.0).unwrap_or(i128::MAX);
        let (kind, signed) = match (terms.direction, terms.payee) {
            (Direction::Deposit, _) => (transfer_kind::DEPOSIT, amount),
            (Direction::Withdrawal, None) => (transfer_kind::WITHDRAWAL, -amount),
            (Direction::Withdrawal, Some(_)) => (transfer_kind::PAID, -amount),
            (Direction::BookedDebit, _) => (transfer_kind::BOOKED, -amount),
            (Direction::BookedCredit, _) => (transfer_kind::BOOKED, amount),
        };
        let own = Outcome {
            timestamp: self.timestamp,
            date: self.date,
            firm: directory.code(terms.firm),
            asset: terms.asset.padded(),
            id: terms.id,
            amount: signed,
            total,
            firm_id: terms.firm.0,
            series: terms.series,
            kind,
            reason: refusal.map_or(0, |why| why as u16),
        };
        let length = if directory.has_corrections { Outcome::LENGTH } else { Transfer::LENGTH };
        self.send_to_each(entitlements.covering(terms.firm), &own.encode_typed()[..length]);
        if let Some(payee) = terms.payee
            && refusal.is_none()
        {
            let firm = directory.code(payee);
            let other =
                Outcome { firm, amount, total: payee_total, firm_id: payee.0, kind: transfer_kind::RECEIVED, ..own };
            self.send_to_each(entitlements.covering(payee), &other.encode());
        }
    }

    pub fn balance<'e>(&mut self, directory: &Directory, to: impl Recipients<'e>, balance: &BalanceView) {
        let firm = directory.code(balance.firm);
        let asset = balance.asset.padded();
        let message = Balance { timestamp: self.timestamp, date: self.date, firm, asset, total: balance.total };
        let message = message.encode_with_id(balance.firm);
        self.send_to_each(to, if directory.has_corrections { &message } else { &message[..Balance::LENGTH] });
    }

    pub fn settlement<'e>(&mut self, directory: &Directory, to: impl Recipients<'e>, id: InstrumentId, price: Price) {
        let (symbol, scale) = directory.instrument(id);
        let timestamp = self.timestamp;
        let date = self.date;
        let message = Settlement { timestamp, date, instrument: id.0, symbol, scale: scale.to_bytes(), price };
        self.send_to_each(to, &message.encode());
    }

    fn send_to_each<'e>(&mut self, recipients: impl Recipients<'e>, message: &[u8]) {
        for to in recipients {
            self.streams.send(to.stream, message);
        }
    }

    /// A report with the fields of the order.
    pub fn report(&self, directory: &Directory, order: &Order, event: u8) -> Report {
        let (symbol, scale) = directory.instrument(order.instrument);
        Report {
            timestamp: self.timestamp,
            event,
            date: self.date,
            firm: directory.code(order.firm),
            session: order.session.0,
            user: directory.session(order.session).user,
            instrument: order.instrument.0,
            symbol,
            scale: scale.to_bytes(),
            side: order.side,
            order_reference: order.reference,
            previous_reference: OrderReference(0),
            user_ref_num: order.user_ref.number,
            user_ref_idx: order.user_ref.index,
            client_order_id: order.client_order_id,
            // A client may write "market" in two ways, and the state does not keep which.
            order_price: if order.price.is_market() { Price::market(scale) } else { order.price },
            quantity: order.leaves.0,
            leaves: order.leaves.0,
            execution_price: Price(0),
            match_number: MatchNumber(0),
            liquidity: b' ',
            reason: b' ',
            time_in_force: order.time_in_force,
            executed: order.executed.0,
            previous_user_ref_num: 0,
        }
    }

    /// Sends a report to sessions that are entitled to the order's firm. The order entry session may belong to another
    /// firm; it is named only to those that are entitled to that firm too.
    pub fn send<'e>(
        &mut self,
        directory: &Directory,
        recipients: impl Recipients<'e>,
        order: &Order,
        report: Report,
        fee: Option<Fee>,
    ) {
        let entered_by = directory.session(order.session).firm;
        for to in recipients {
            if !to.has_orders && fee.is_none() {
                continue;
            }
            let is_named = entered_by == order.firm || to.covers(entered_by);
            let shown = if is_named { report } else { Report { session: 0, user: [b' '; 6], ..report } };
            if !order.long_client_order_id.is_none() {
                let funding = fee.map(|fee| (fee, directory.assets(order.instrument).unwrap_or([[b' '; 8]; 2])));
                self.streams.send(to.stream, &shown.encode_with_id(funding, order.firm, &order.long_client_order_id));
                continue;
            }
            match fee {
                None => self.streams.send(to.stream, &shown.encode()),
                Some(fee) => match directory.assets(order.instrument) {
                    Some(assets) => self.streams.send(to.stream, &shown.encode_with_assets(fee, assets, order.firm)),
                    None => self.streams.send(to.stream, &shown.encode_with_fee(fee)),
                },
            }
        }
    }
}
