//! Lost messages and commands in words, with names instead of ids.

use crate::journal::event_fields::{event_fields, event_name, event_user_ref};
use crate::journal::fields::{self, trimmed};
use crate::journal::readable::{field, is_market};
use crate::journal::record_line::fields_text;
use crate::order::{cancel_reason, reject_reason};
use lockstep_core::StateMachine;
use lockstep_feed::ledger::LiveOrder;
use lockstep_record::command::{DefineFirm, DefineInstrument, DefineSession, SetEntryState, SetInstrumentState};
use lockstep_record::event::{Event, SystemEventCode};
use lockstep_record::{PartTag, Price, Record, Scale};
use lockstep_runtime::notation::Decimal;
use std::collections::HashMap;

/// The names of firms, sessions and instruments, by id.
#[derive(Default)]
pub struct Names {
    firms: HashMap<u32, String>,
    /// The user and the firm's id.
    sessions: HashMap<u32, (String, u32)>,
    symbols: HashMap<u32, String>,
}

impl Names {
    pub fn begin(&mut self, machine: &StateMachine) {
        self.firms.extend(machine.firms().map(|it| (it.firm.0, trimmed(&it.code))));
        self.sessions.extend(machine.sessions().map(|it| (it.session.0, (trimmed(&it.user), it.firm.0))));
        self.symbols.extend(machine.instruments().map(|it| (it.instrument.0, trimmed(&it.symbol))));
    }

    pub fn defined(&mut self, record: &Record<'_>) {
        if let Some(it) = record.body::<DefineFirm>() {
            self.firms.insert(it.firm.to_native(), trimmed(&it.code));
        } else if let Some(it) = record.body::<DefineSession>() {
            self.sessions.insert(it.session.to_native(), (trimmed(&it.user), it.firm.to_native()));
        } else if let Some(it) = record.body::<DefineInstrument>() {
            self.symbols.insert(it.instrument.to_native(), trimmed(&it.symbol));
        }
    }

    pub fn has_firm(&self, code: &str) -> bool {
        self.firms.values().any(|it| it.eq_ignore_ascii_case(code))
    }

    /// The code of a session's firm, and its user.
    pub fn participant(&self, session: u32) -> (String, String) {
        let (user, firm) = self.sessions.get(&session).cloned().unwrap_or_default();
        (self.firms.get(&firm).cloned().unwrap_or_default(), user)
    }

    /// `None` unless `noun` is a firm, session or instrument, and one has this id.
    fn find(&self, noun: &str, id: u32) -> Option<&String> {
        match noun {
            "firm" => self.firms.get(&id),
            "session" => self.sessions.get(&id).map(|(user, _)| user),
            "instrument" => self.symbols.get(&id),
            _ => None,
        }
    }

    fn name(&self, noun: &str, id: u32) -> String {
        self.find(noun, id).cloned().unwrap_or_else(|| id.to_string())
    }

    /// A change of a trading state or of order entry as the `lockstep admin` command that repeats it. Any other record as its
    /// kind and its fields, omitting the parts in `without`.
    pub fn command(&self, record: &Record<'_>, scale: Option<Scale>, without: &[PartTag]) -> String {
        if let Some(command) = self.emergency_command(record) {
            return command;
        }
        let body = fields::body(record).unwrap_or_default();
        let scope = body.iter().find(|(name, _)| *name == "scope").and_then(|(_, scope)| scope.as_str());
        let text = fields_text(record, scale, without);
        let named = |word: &str| {
            let (noun, id) = word.split_once('=')?;
            let noun = match (noun, scope) {
                ("id", Some("S")) => "session",
                ("id", Some("F")) => "firm",
                _ => noun,
            };
            Some(format!("{noun}={}", self.find(noun, id.parse().ok()?)?))
        };
        let words: Vec<_> = text.split(' ').map(|word| named(word).unwrap_or_else(|| word.to_owned())).collect();
        let kind = fields::kind_name(record.header().kind).replace('_', " ");
        format!("{kind} {}", words.join(" ")).trim_end().to_owned()
    }

    fn emergency_command(&self, record: &Record<'_>) -> Option<String> {
        if let Some(set) = record.body::<SetInstrumentState>() {
            let verb = match set.state {
                b'H' => "halt",
                b'T' => "resume",
                b'C' => "close",
                _ => return None,
            };
            return Some(format!("{verb} {}", self.name("instrument", set.instrument.to_native())));
        }
        let set = record.body::<SetEntryState>()?;
        let verb = match set.state {
            b'E' => "enable",
            b'D' => "disable",
            b'K' => "kill",
            _ => return None,
        };
        let noun = match set.scope {
            b'S' => "session",
            b'F' => "firm",
            b'V' => return Some(format!("{verb} --venue")),
            _ => return None,
        };
        Some(format!("{verb} --{noun} {}", self.name(noun, set.id.to_native())))
    }
}

/// A message to a client. `order` is the live order that it concerns.
pub fn message(event: &Event<'_>, order: Option<&LiveOrder>) -> String {
    let subject = event_user_ref(event).map_or_else(String::new, |it| match it.index {
        0 => format!("order {}", it.number),
        index => format!("order {} (index {index})", it.number),
    });
    match (event.plain(), order) {
        (Event::Accepted(it), Some(order)) => {
            let terms = terms(order, it.terms.quantity, it.terms.price);
            format!("{subject} accepted: {terms}, order reference {}", it.terms.order_reference)
        }
        (Event::Replaced(it), Some(order)) => {
            format!("{subject} replaced order {}: {}", it.original, terms(order, it.terms.quantity, it.terms.price))
        }
        (Event::Executed(it), Some(order)) => {
            format!("{subject} executed: {}, match number {}", terms(order, it.quantity, it.price), it.match_number)
        }
        (Event::Canceled(it), Some(order)) => {
            format!(
                "{subject} cancelled: {}, {}",
                terms(order, it.quantity, order.price),
                cancel_reason(it.reason as u8)
            )
        }
        (Event::System(SystemEventCode::StartOfDay), _) => "start of day".to_owned(),
        (Event::System(SystemEventCode::EndOfDay), _) => "end of day".to_owned(),
        (Event::OpenOrder(_), _) => format!("{subject} reported as open"),
        (Event::Broken(it), _) => format!("{subject}: trade {} broken", it.match_number),
        (Event::Rejected(it), _) => format!("{subject} rejected: {}", reject_reason(it.reason as u16)),
        _ => {
            let scale = order.map(|order| order.scale);
            let named = event_fields(event).into_iter().map(|(name, value)| field(name, &value, scale));
            [event_name(event).replace('_', " ")].into_iter().chain(named).collect::<Vec<_>>().join(" ")
        }
    }
}

/// `buy 100 AAPL at 101.25`
fn terms(order: &LiveOrder, quantity: u32, price: Price) -> String {
    let side = if order.side == b'B' { "buy" } else { "sell" };
    let quantity = Decimal::quantity(i128::from(quantity), order.scale).trimmed();
    let price = if is_market(price, Some(order.scale)) {
        "market".to_owned()
    } else {
        Decimal::price(i128::from(price.0), order.scale).short().to_string()
    };
    format!("{side} {quantity} {} at {price}", trimmed(&order.symbol))
}
