//! State machine events as comparable values, and sinks that collect them.

use super::*;

/// A state machine event as a comparable value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Output {
    Event { session: u32, number: u64, time_ns: u64, message: Message },
    Control(Control),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Terms {
    pub instrument: u32,
    pub user_ref: UserRef,
    pub side: u8,
    pub quantity: u32,
    pub symbol: [u8; 8],
    pub price: i64,
    pub time_in_force: u8,
    pub display: u8,
    pub order_reference: u64,
    pub capacity: u8,
    pub intermarket_sweep: u8,
    pub cross_type: u8,
    pub state: OrderState,
    pub client_order_id: [u8; 14],
    pub options: Vec<(u16, Vec<u8>)>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Message {
    System(SystemEventCode),
    Accepted(Terms),
    Replaced(u32, Terms),
    Canceled(Canceled),
    SelfMatchCanceled(SelfMatchCanceled),
    Executed(Executed),
    ExecutedWith(ExecutedWith),
    ExecutedWithFee(ExecutedWithFee),
    Broken(Broken),
    Rejected(Rejected),
    SessionTerms(SessionTerms),
    CancelPending(UserRef),
    CancelReject(UserRef),
    PriorityUpdate(PriorityUpdate),
    Modified(Modified),
    Restated(Restated),
    MassCancelResponse(MassCancelResponse),
    DisableResponse(EntryResponse),
    EnableResponse(EntryResponse),
    AccountQueryResponse(AccountQueryResponse),
    /// With the executed quantity.
    OpenOrder(u32, Terms),
    TradingTerms(TradingTerms),
    Balance(Balance),
    FirmSession(FirmSession),
}

fn terms(instrument: InstrumentId, terms: &OrderTerms<'_>) -> Terms {
    Terms {
        instrument: instrument.0,
        user_ref: terms.user_ref,
        side: terms.side as u8,
        quantity: terms.quantity.0,
        symbol: terms.symbol,
        price: terms.price.0,
        time_in_force: terms.time_in_force as u8,
        display: terms.display as u8,
        order_reference: terms.order_reference.0,
        capacity: terms.capacity as u8,
        intermarket_sweep: terms.intermarket_sweep as u8,
        cross_type: terms.cross_type as u8,
        state: terms.state,
        client_order_id: terms.client_order_id,
        options: terms.options.map(|part| (part.tag.0, part.value.to_vec())).collect(),
    }
}

/// Collects all events.
#[derive(Default)]
pub struct Recorder(pub Vec<Output>);

impl EventSink for Recorder {
    fn deliver(&mut self, to: &Delivery, event: Event<'_>) {
        let message = match event {
            Event::System(code) => Message::System(code),
            Event::Accepted(e) => Message::Accepted(terms(e.instrument, &e.terms)),
            Event::Replaced(e) => Message::Replaced(e.original, terms(e.instrument, &e.terms)),
            Event::Canceled(e) => Message::Canceled(*e),
            Event::SelfMatchCanceled(e) => Message::SelfMatchCanceled(*e),
            Event::Executed(e) => Message::Executed(*e),
            Event::ExecutedWith(e) => Message::ExecutedWith(*e),
            Event::ExecutedWithFee(e) => Message::ExecutedWithFee(*e),
            Event::FirmSession(e) => Message::FirmSession(*e),
            Event::Balance(e) => Message::Balance(*e),
            Event::Broken(e) => Message::Broken(*e),
            Event::Rejected(e) => Message::Rejected(*e),
            Event::CancelPending(e) => Message::CancelPending(e),
            Event::CancelReject(e) => Message::CancelReject(e),
            Event::PriorityUpdate(e) => Message::PriorityUpdate(*e),
            Event::Modified(e) => Message::Modified(*e),
            Event::Restated(e) => Message::Restated(*e),
            Event::MassCancelResponse(e) => Message::MassCancelResponse(*e),
            Event::DisableResponse(e) => Message::DisableResponse(*e),
            Event::EnableResponse(e) => Message::EnableResponse(*e),
            Event::AccountQueryResponse(e) => Message::AccountQueryResponse(*e),
            Event::SessionTerms(e) => Message::SessionTerms(*e),
            Event::TradingTerms(e) => Message::TradingTerms(*e),
            Event::OpenOrder(e) => Message::OpenOrder(e.executed.0, terms(e.instrument, &e.terms)),
        };
        let session = to.session.0;
        let number = to.number.0;
        let time_ns = to.time_ns;
        self.0.push(Output::Event { session, number, time_ns, message });
    }

    fn control(&mut self, control: &Control) {
        self.0.push(Output::Control(*control));
    }
}

/// Collects the events at the start of a batch and those of each record separately.
pub(super) struct ByRecord(pub(super) Vec<Recorder>);

impl ByRecord {
    fn now(&mut self) -> &mut Recorder {
        self.0.last_mut().unwrap()
    }
}

impl EventSink for ByRecord {
    fn record(&mut self, _sequence: Sequence, _record: &Record<'_>) {
        self.0.push(Recorder::default());
    }

    fn deliver(&mut self, to: &Delivery, event: Event<'_>) {
        self.now().deliver(to, event);
    }

    fn control(&mut self, control: &Control) {
        self.now().control(control);
    }
}
