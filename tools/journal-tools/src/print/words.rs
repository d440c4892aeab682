//! Messages and commands in words, with names instead of ids.

use crate::print::event_fields::{event_fields, event_name, event_user_ref};
use crate::print::fields::{self, trimmed};
use crate::print::letters;
use crate::print::readable::{field, is_market};
use crate::print::record_line::{fields_text, value_of_feature};
use lockstep_admin_api::protocol::{FEE_ACCOUNT, IdOrName};
use lockstep_cli_common::reasons::{cancel_reason, reject_reason};
use lockstep_config::values::api_key::KeyMark;
use lockstep_core::{Feature, StateMachine};
use lockstep_feed::order_tracker::LiveOrder;
use lockstep_pipeline::timeline;
use lockstep_record::codes::{entry_state, scope, trading_state};
use lockstep_record::command::{
    ActivateFeature, CancelTransfer, DefineFirm, DefineInstrument, DefineSession, OperatorMassCancel, RevertFeature,
    SetEntryState, SetInstrumentState, SetRuleFields, Transfer,
};
use lockstep_record::event::{Event, SystemEventCode};
use lockstep_record::ouch::side;
use lockstep_record::{Body, Direction, FirmId, Kind, PartTag, Price, Quantity, Record, Scale, TransferTerms};
use lockstep_runtime::notation::{Decimal, escaped};
use std::collections::HashMap;

/// Kinds that nodes write automatically, without an operator's intent.
pub const AUTOMATIC_KINDS: [Kind; 3] = [Kind::HANDOVER, Kind::SET_MEMBERS, Kind::REPORT_MEMBER];

/// The parts that say who has sent a command.
pub const SIGNATURE: [PartTag; 3] = [PartTag::OPERATOR, PartTag::OPERATOR_REQUEST, PartTag::IDEMPOTENCY_KEY];

/// The codes of the firms that a message or a request concerns.
pub struct Parties {
    pub session_firm: String,
    /// The firm of the order, if that is another one, as in a broker session.
    customer: Option<String>,
}

impl Parties {
    /// `order_firm` is empty if no order names a firm.
    pub fn new(session_firm: String, order_firm: String) -> Self {
        let is_customer = !order_firm.is_empty() && order_firm != session_firm;
        Self { session_firm, customer: is_customer.then_some(order_firm) }
    }

    /// The customer, or else the session's firm.
    pub fn owner(&self) -> &str {
        self.customer.as_deref().unwrap_or(&self.session_firm)
    }

    pub fn include(&self, code: &str) -> bool {
        code.eq_ignore_ascii_case(&self.session_firm) || code.eq_ignore_ascii_case(self.owner())
    }

    /// Names the customer at the end of a line. Empty if there is none.
    pub fn suffix(&self) -> String {
        match &self.customer {
            Some(code) => format!(", for firm {code}"),
            None => String::new(),
        }
    }
}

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

    /// Empty if no firm has this id.
    pub fn firm_code(&self, firm: FirmId) -> String {
        self.firms.get(&firm.0).cloned().unwrap_or_default()
    }

    /// The code of a session's firm, and its user.
    pub fn participant(&self, session: u32) -> (String, String) {
        let (user, firm) = self.sessions.get(&session).cloned().unwrap_or_default();
        (self.firm_code(FirmId(firm)), user)
    }

    /// The code of the firm for which an order trades.
    pub fn firm_of(&self, order: &LiveOrder) -> String {
        Some(trimmed(&order.firm))
            .filter(|code| !code.is_empty())
            .unwrap_or_else(|| self.participant(order.key.session).0)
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
        self.find(noun, id).map_or_else(|| id.to_string(), |name| IdOrName::argument(name))
    }

    /// A transfer, a key's revocation, or a change of a trading state or of order entry, as the `lockstep admin`
    /// command that repeats it, new values of a rule's fields as the `lockstep rule` command, and a mass cancel or a
    /// change of a feature in words. Any other record as its kind and its fields, omitting the parts in `without`.
    pub fn command(&self, record: &Record<'_>, scale: Option<Scale>, without: &[PartTag]) -> String {
        let words =
            self.emergency_command(record).or_else(|| self.transfer(record)).or_else(|| self.mass_cancel(record));
        let words = words.or_else(|| self.rule_fields(record));
        if let Some(command) = words.or_else(|| revocation(record)).or_else(|| self.feature_change(record, without)) {
            return command;
        }
        let body = fields::body(record).unwrap_or_default();
        let scope = body.iter().find(|(name, _)| *name == "scope").and_then(|(_, scope)| scope.as_str());
        let text = fields_text(record, scale, without);
        let named = |word: &str| {
            let (noun, id) = word.split_once('=')?;
            let noun = match (noun, scope.map(str::as_bytes)) {
                ("id", Some(&[scope::SESSION])) => "session",
                ("id", Some(&[scope::FIRM])) => "firm",
                _ => noun,
            };
            Some(format!("{noun}={}", self.find(noun, id.parse().ok()?)?))
        };
        let words: Vec<_> = text.split(' ').map(|word| named(word).unwrap_or_else(|| word.to_owned())).collect();
        let kind = fields::kind_name(record.header().kind).replace('_', " ");
        format!("{kind} {}", words.join(" ")).trim_end().to_owned()
    }

    /// A record that an operator, a wallet or the schedule has written, with its author. `None` for any other record,
    /// and for those that nodes write by themselves.
    pub fn signed_command(&self, record: &Record<'_>, scale: Option<Scale>) -> Option<String> {
        let by = record.parts().find(PartTag::OPERATOR).filter(|by| by.value != timeline::IDENTITY.as_bytes())?;
        if AUTOMATIC_KINDS.contains(&record.header().kind) {
            return None;
        }
        let command = self.command(record, scale, &SIGNATURE);
        Some(format!("{command}, by \"{}\"", escaped(&String::from_utf8_lossy(by.value))))
    }

    /// Any record: a command as [`Self::signed_command`] has it, and otherwise its kind, its sender and its fields.
    pub fn record(&self, record: &Record<'_>, scale: Option<Scale>) -> String {
        self.signed_command(record, scale).unwrap_or_else(|| {
            format!("{} {}", self.request(record), fields_text(record, scale, &SIGNATURE)).trim_end().to_owned()
        })
    }

    /// A record's kind, and the user whose session has sent it.
    pub fn request(&self, record: &Record<'_>) -> String {
        let header = record.header();
        let kind = fields::kind_name(header.kind);
        match header.source.session.0 {
            0 => kind,
            session => format!("{kind} of {}", self.name("session", session)),
        }
    }

    fn transfer(&self, record: &Record<'_>) -> Option<String> {
        let account =
            |firm: FirmId| if firm == FirmId::FEES { FEE_ACCOUNT.to_owned() } else { self.name("firm", firm.0) };
        if let Some(cancel) = record.body::<CancelTransfer>().map(CancelTransfer::from_archived) {
            return Some(format!("cancel-transfer {} --id {}", account(FirmId(cancel.firm)), cancel.id));
        }
        let TransferTerms { firm, series, id, asset, direction, amount, payee } =
            TransferTerms::read(&Transfer::from_archived(record.body::<Transfer>()?), record.parts())?;
        let action = match (direction, payee) {
            (Direction::Deposit, _) => format!("deposit {}", account(firm)),
            (Direction::Withdrawal, None) => format!("withdraw {}", account(firm)),
            (Direction::Withdrawal, Some(payee)) => format!("transfer {} {}", account(firm), account(payee)),
            (Direction::BookedDebit | Direction::BookedCredit, _) => format!("book-difference {}", account(firm)),
        };
        let sign = if direction == Direction::BookedDebit { "-" } else { "" };
        // Only its wallet may repeat the transfer of a series, so that one must not read as a command.
        Some(if series == 0 {
            format!("{action} {sign}{amount} {asset} --id {id}")
        } else {
            format!("number {id} of the wallet's series {series} ({action} {amount} {asset})")
        })
    }

    fn rule_fields(&self, record: &Record<'_>) -> Option<String> {
        let it = SetRuleFields::from_archived(record.body::<SetRuleFields>()?);
        let text = |tag| Some(escaped(&String::from_utf8_lossy(record.parts().find(tag)?.value)).into_owned());
        let (name, values) = (text(PartTag::RULE_NAME)?, text(PartTag::RULE_FIELDS)?);
        let owner = match it.firm {
            0 => format!("--symbol {}", self.name("instrument", it.instrument)),
            firm => format!("--firm {}", self.name("firm", firm)),
        };
        Some(format!("rule set {name} {} {values} {owner}", it.rule))
    }

    fn mass_cancel(&self, record: &Record<'_>) -> Option<String> {
        let it = record.body::<OperatorMassCancel>()?;
        let ids = [("session", it.session), ("firm", it.firm), ("instrument", it.instrument)];
        let ids = ids.into_iter().map(|(noun, id)| (noun, id.to_native())).filter(|(_, id)| *id != 0);
        let mut filters: Vec<_> = ids.map(|(noun, id)| format!("{noun} {}", self.name(noun, id))).collect();
        filters.extend((it.by_group != 0).then(|| format!("group {}", it.group_id.to_native())));
        filters.extend(letters::word("side", it.side).map(|side| format!("side {side}")));
        Some(format!(
            "mass cancel for {}",
            if filters.is_empty() { "the venue".to_owned() } else { filters.join(", ") }
        ))
    }

    /// `None` for an unknown feature, and for an activation with further parts, such as a guard.
    fn feature_change(&self, record: &Record<'_>, without: &[PartTag]) -> Option<String> {
        let (change, instrument) = if let Some(it) = record.body::<RevertFeature>() {
            (format!("revert {}", Feature::of_number(it.feature.to_native())?.name), it.instrument)
        } else {
            let it = record.body::<ActivateFeature>()?;
            let feature = Feature::of_number(it.feature.to_native())?;
            let value = it.value.to_native();
            let own = feature.activation_parts().map(|(tag, _)| tag);
            if record.parts().any(|part| !own.contains(&part.tag) && !without.contains(&part.tag)) {
                return None;
            }
            let setting = value_of_feature(record)("value", value).unwrap_or_else(|| format!("value={value}"));
            (format!("activate {}", setting.replacen("value", feature.name, 1)), it.instrument)
        };
        Some(match instrument.to_native() {
            0 => format!("feature {change}"),
            id => format!("feature {change} for instrument {}", self.name("instrument", id)),
        })
    }

    fn emergency_command(&self, record: &Record<'_>) -> Option<String> {
        if let Some(set) = record.body::<SetInstrumentState>() {
            let verb = match set.state {
                trading_state::HALTED => "halt",
                trading_state::TRADING => "resume",
                trading_state::CLOSED => "close",
                _ => return None,
            };
            return Some(format!("{verb} {}", self.name("instrument", set.instrument.to_native())));
        }
        let set = record.body::<SetEntryState>()?;
        let verb = match set.state {
            entry_state::ENABLED => "enable",
            entry_state::DISABLED => "disable",
            entry_state::KILLED => "kill",
            _ => return None,
        };
        let noun = match set.scope {
            scope::SESSION => "session",
            scope::FIRM => "firm",
            scope::VENUE => return Some(format!("{verb} --venue")),
            _ => return None,
        };
        Some(format!("{verb} --{noun} {}", self.name(noun, set.id.to_native())))
    }
}

/// `None` unless the record revokes an API key. Only its password hash shows that, and hashes are never printed.
fn revocation(record: &Record<'_>) -> Option<String> {
    let session = record.body::<DefineSession>()?;
    let hash = record.parts().find(PartTag::PASSWORD_HASH)?;
    let mark = KeyMark::parse(str::from_utf8(hash.value).ok()?)?;
    mark.is_revoked.then(|| format!("revoke-key {}", trimmed(&session.user)))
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
            let fee = match event {
                Event::ExecutedWithFee(it) => format!(", fee {} {}", it.fee, it.asset),
                _ => String::new(),
            };
            let terms = terms(order, it.quantity, it.price);
            format!("{subject} executed: {terms}, match number {}{fee}", it.match_number)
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
        (Event::AccountQueryResponse(_), _) => "response to an account query".to_owned(),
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
pub fn terms(order: &LiveOrder, quantity: Quantity, price: Price) -> String {
    let side = if order.side == side::BUY { "buy" } else { "sell" };
    let quantity = Decimal::quantity(i128::from(quantity), order.scale).trimmed();
    let price = if is_market(price, Some(order.scale)) {
        "market".to_owned()
    } else {
        Decimal::price(i128::from(price.0), order.scale).short().to_string()
    };
    format!("{side} {quantity} {} at {price}", trimmed(&order.symbol))
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_config::values::api_key::revoked_hash;
    use lockstep_record::{Currency, InstrumentId, Policy, RECORD_LENGTH_MAX, RecordWriter, Source};

    #[repr(align(8))]
    struct Aligned([u8; RECORD_LENGTH_MAX]);

    fn words(body: &impl Body, parts: &[(PartTag, &[u8])]) -> String {
        let mut buffer = Aligned([0; RECORD_LENGTH_MAX]);
        let mut writer = RecordWriter::new(&mut buffer.0, Source::default(), body);
        for (tag, value) in parts {
            writer.part(*tag, Policy::Ignore, value);
        }
        let length = writer.finish();
        let (record, _) = Record::parse(&buffer.0[..length]).unwrap();
        let firms = [(1, "ALFA".to_owned())].into();
        let symbols = [(2, "BTC-USD".to_owned())].into();
        Names { firms, symbols, ..Names::default() }.command(&record, None, &[])
    }

    /// An operator who had to reissue these commands got `group_id=0 by_group=0 side=\x00` and `feature=1`.
    #[test]
    fn lost_commands_are_in_words() {
        let cancel = OperatorMassCancel { session: 0, firm: 1, instrument: 2, group_id: 0, by_group: 0, side: 0 };
        assert_eq!(words(&cancel, &[]), "mass cancel for firm ALFA, instrument BTC-USD");
        let feature = Feature::of_name("quantity_max").unwrap();
        let activation = feature.activation_for(InstrumentId(2), 50_000);
        let expected = "feature activate quantity_max=50000 for instrument BTC-USD";
        assert_eq!(words(&activation, &feature.activation_parts()), expected);
        let revert = RevertFeature { feature: feature.number, instrument: 0 };
        assert_eq!(words(&revert, &[]), "feature revert quantity_max");
    }

    /// Regression: a lost revocation read like any other definition of a session, so the key stayed valid.
    #[test]
    fn a_lost_revocation_is_the_command_that_repeats_it() {
        let session = DefineSession {
            session: 3,
            firm: 1,
            user: *b"BOT1  ",
            cancel_on_disconnect: 0,
            order_entry: 1,
            _reserved: [0; 8],
        };
        assert_eq!(words(&session, &[(PartTag::PASSWORD_HASH, revoked_hash(None).expose())]), "revoke-key BOT1");
        let valid = b"$argon2id$v=19$m=19456,t=2,p=1,keyid=TEs$c29tZXNhbHQ$aGFzaGhhc2hoYXNo";
        assert!(words(&session, &[(PartTag::PASSWORD_HASH, valid)]).starts_with("define session"));
    }

    /// Regression: the command named the code 1001, which `lockstep admin` reads as an id.
    #[test]
    fn a_code_that_is_a_number_does_not_read_as_an_id() {
        let names = Names { firms: HashMap::from([(7, "1001".to_owned())]), ..Names::default() };
        assert_eq!([names.name("firm", 7), names.name("firm", 8)], ["name:1001", "8"]);
    }

    #[test]
    fn a_lost_transfer_is_the_command_that_repeats_it() {
        let asset = Currency::new(b"BTC").unwrap();
        let amount = "0.25".parse().unwrap();
        let deposit = TransferTerms::manual(FirmId(1), 7, asset, Direction::Deposit, amount);
        assert_eq!(words(&deposit.body(), &[]), "deposit ALFA 0.25 BTC --id 7");
        let withdrawal = TransferTerms { firm: FirmId::FEES, direction: Direction::Withdrawal, ..deposit };
        assert_eq!(words(&withdrawal.body(), &[]), "withdraw fee-account 0.25 BTC --id 7");
        assert_eq!(words(&CancelTransfer { id: 7, firm: 1, _reserved: [0; 4] }, &[]), "cancel-transfer ALFA --id 7");
    }
}
