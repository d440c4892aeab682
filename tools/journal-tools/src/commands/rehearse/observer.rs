//! Reduces the events of one state machine to the responses that a rehearsal compares.
//!
//! A response has no stream number, order reference or match number, because one rejected order shifts all later ones.
//! Responses to queries are omitted: Trading Terms states the new limit even if no order reaches it.

use crate::print::fields::trimmed;
use crate::print::readable::is_market;
use lockstep_core::{Feature, StateMachine};
use lockstep_feed::order_tracker::{LiveOrder, OrderKey, OrderTracker};
use lockstep_record::command::{ActivateFeature, ConfirmFeature, EnterOrder, ReplaceOrder};
use lockstep_record::event::{
    CancelReason, Control, Delivery, Event, EventSink, OrderState, Refusal, RejectReason, UserRef,
};
use lockstep_record::ouch::side;
use lockstep_record::{InstrumentId, Kind, Locate, PartTag, Price, Quantity, Record, Scale, Sequence, SessionId};
use lockstep_runtime::notation::Decimal;
use std::fmt;

/// An instrument as participants know it. Contracts that reuse a symbol with the same scale count as one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Instrument {
    /// Spaces for all symbols that are not defined, of which a client can send any number.
    symbol: [u8; 8],
    scale: [u8; 2],
}

impl Instrument {
    fn new(symbol: [u8; 8], scale: Option<Scale>) -> Self {
        Self { symbol: scale.map_or([b' '; 8], |_| symbol), scale: scale.unwrap_or_default().to_bytes() }
    }

    pub fn symbol(self) -> String {
        trimmed(&self.symbol)
    }

    pub fn scale(self) -> Scale {
        Scale::from_bytes(self.scale).expect("the bytes are those of a scale")
    }
}

/// The order to which a response refers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Order {
    pub key: OrderKey,
    pub instrument: Instrument,
    pub is_buy: bool,
    /// The firm that the order names; spaces = that of its session.
    firm: [u8; 4],
}

impl From<&LiveOrder> for Order {
    fn from(order: &LiveOrder) -> Self {
        let instrument = Instrument::new(order.symbol, Some(order.scale));
        Self { key: order.key, instrument, is_buy: order.side == side::BUY, firm: order.firm }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// A new order or a replacement.
    Accepted {
        quantity: Quantity,
        price: Price,
        state: OrderState,
    },
    Rejected(RejectReason),
    Executed {
        quantity: Quantity,
        price: Price,
    },
    Canceled {
        quantity: Quantity,
        reason: CancelReason,
    },
    Modified {
        quantity: Quantity,
    },
    /// A stop order was triggered, or a post-only order was repriced.
    PriorityUpdate(Price),
    Displayed {
        quantity: Quantity,
    },
}

impl Outcome {
    fn of(event: &Event<'_>) -> Option<Self> {
        let accepted = |quantity, price, state| Self::Accepted { quantity, price, state };
        Some(match event.plain() {
            Event::Accepted(e) => accepted(e.terms.quantity, e.terms.price, e.terms.state),
            Event::Replaced(e) => accepted(e.terms.quantity, e.terms.price, e.terms.state),
            Event::Rejected(e) => Self::Rejected(e.reason),
            Event::Executed(e) => Self::Executed { quantity: e.quantity, price: e.price },
            Event::Canceled(e) => Self::Canceled { quantity: e.quantity, reason: e.reason },
            Event::SelfMatchCanceled(e) => Self::Canceled { quantity: e.decrement, reason: CancelReason::SelfMatch },
            Event::Modified(e) => Self::Modified { quantity: e.quantity },
            Event::PriorityUpdate(e) => Self::PriorityUpdate(e.price),
            Event::Restated(e) => Self::Displayed { quantity: e.display_quantity? },
            _ => return None,
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Response {
    /// The record that caused it; for a timer, the record before.
    pub sequence: u64,
    pub order: Order,
    pub outcome: Outcome,
}

impl Response {
    /// The code of the firm for which the response counts. A rejected order may name any firm, so that counts only if
    /// it is permitted.
    pub fn firm(&self, machine: &StateMachine) -> [u8; 4] {
        let session = SessionId(self.order.key.session);
        let named = self.order.firm;
        let code = |firm: u32| machine.firm_of(firm).map(|firm| firm.code);
        let is_permitted = || machine.session_permitted_firms(session).iter().any(|firm| code(firm.0) == Some(named));
        if named != [b' '; 4] && (!matches!(self.outcome, Outcome::Rejected(_)) || is_permitted()) {
            return named;
        }
        machine.session(session).and_then(|session| code(session.firm.0)).unwrap_or([b' '; 4])
    }
}

impl fmt::Display for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scale = self.order.instrument.scale();
        let size = |quantity: Quantity| Decimal::quantity(quantity, scale).trimmed();
        let at = |price: Price| {
            if is_market(price, Some(scale)) {
                "market".to_owned()
            } else {
                Decimal::price(price.0, scale).short().to_string()
            }
        };
        write!(f, "{} {} ", if self.order.is_buy { "buy" } else { "sell" }, self.order.key)?;
        match self.outcome {
            Outcome::Accepted { quantity, price, state } => {
                let end = if state == OrderState::Dead { " and canceled" } else { "" };
                write!(f, "accepted{end}: {} at {}", size(quantity), at(price))
            }
            Outcome::Rejected(reason) => write!(f, "rejected: {}", reject_name(reason)),
            Outcome::Executed { quantity, price } => write!(f, "executed: {} at {}", size(quantity), at(price)),
            Outcome::Canceled { quantity, reason } => write!(f, "canceled: {}, {reason:?}", size(quantity)),
            Outcome::Modified { quantity } => write!(f, "modified: {}", size(quantity)),
            Outcome::PriorityUpdate(price) => write!(f, "triggered or repriced: {}", at(price)),
            Outcome::Displayed { quantity } => write!(f, "displays {}", size(quantity)),
        }
    }
}

pub fn reject_name(reason: RejectReason) -> String {
    format!("0x{:02X} {reason:?}", reason as u16)
}

/// Collects the output of one batch.
pub struct Observer {
    pub responses: Vec<Response>,
    /// Sequences of the logins, resumes and operator commands that were refused.
    pub refused: Vec<u64>,
    /// Sequences of the operator commands that name a match number or an order reference.
    pub numbered: Vec<u64>,
    tracker: OrderTracker,
    sequence: u64,
    /// The order that the current record enters or replaces. A reject names neither its instrument nor its firm.
    request: Option<Order>,
    /// The number of the rehearsed feature.
    feature: u32,
    /// True if the current record activates that feature. It only schedules a change that the range does not reach, so
    /// its refusal affects no order.
    is_about_feature: bool,
}

impl Observer {
    pub fn new(machine: &StateMachine, rehearsed: &Feature) -> Self {
        let mut tracker = OrderTracker::default();
        tracker.begin(machine);
        let sequence = machine.last_sequence().0;
        Self {
            responses: Vec::new(),
            refused: Vec::new(),
            numbered: Vec::new(),
            tracker,
            sequence,
            request: None,
            feature: rehearsed.number,
            is_about_feature: false,
        }
    }

    pub fn clear(&mut self) {
        self.responses.clear();
        self.refused.clear();
        self.numbered.clear();
    }

    /// Discards the output of the records after `last`.
    pub fn truncate(&mut self, last: u64) {
        self.responses.retain(|response| response.sequence <= last);
        self.refused.retain(|sequence| *sequence <= last);
    }

    fn order_in(&self, record: &Record<'_>) -> Option<Order> {
        let index = record.parts().find(PartTag::USER_REF_IDX).and_then(|part| part.u8()).unwrap_or(0);
        let key = |number| OrderKey::new(record.header().source.session.0, UserRef { number, index });
        if let Some(replace) = record.body::<ReplaceOrder>() {
            let original = self.tracker.get(&key(replace.original_user_ref_num.to_native()))?;
            return Some(Order { key: key(replace.user_ref_num.to_native()), ..Order::from(original) });
        }
        let enter = record.body::<EnterOrder>()?;
        let firm = record.parts().find(PartTag::FIRM).and_then(|part| part.value.try_into().ok());
        Some(Order {
            key: key(enter.user_ref_num.to_native()),
            instrument: Instrument::new(enter.symbol, self.tracker.scales().of_symbol(enter.symbol)),
            is_buy: enter.side == side::BUY,
            firm: firm.unwrap_or([b' '; 4]),
        })
    }
}

impl EventSink for Observer {
    fn record(&mut self, sequence: Sequence, record: &Record<'_>) {
        self.sequence = sequence.0;
        self.request = self.order_in(record);
        let kind = record.header().kind;
        self.is_about_feature = record.body::<ActivateFeature>().is_some_and(|it| it.feature == self.feature)
            || record.body::<ConfirmFeature>().is_some_and(|it| it.feature == self.feature);
        if matches!(kind, Kind::BREAK_TRADE | Kind::OPERATOR_CANCEL) {
            self.numbered.push(sequence.0);
        }
    }

    fn defined(&mut self, record: &Record<'_>) {
        self.tracker.defined(record);
    }

    fn listed(&mut self, instrument: InstrumentId, locate: Locate) {
        self.tracker.listed(instrument, locate);
    }

    fn deliver(&mut self, to: &Delivery, event: Event<'_>) {
        let order = match event {
            Event::Rejected(_) => self.request,
            _ => self.tracker.event(to, &event).map(|touched| Order::from(&touched.after)),
        };
        if let Some((order, outcome)) = order.zip(Outcome::of(&event)) {
            self.responses.push(Response { sequence: self.sequence, order, outcome });
        }
    }

    fn control(&mut self, control: &Control) {
        let is_refused = match control {
            Control::LoginRejected { .. } | Control::ResumeRefused { .. } => true,
            // A rehearsal activates the features that its rule needs before the log does.
            Control::OperatorResult { refusal: Some(Refusal::FeatureUnchanged), .. } => false,
            Control::OperatorResult { refusal, .. } => refusal.is_some() && !self.is_about_feature,
            _ => false,
        };
        if is_refused {
            self.refused.push(self.sequence);
        }
    }
}
