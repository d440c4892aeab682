//! `lockstep journal trace`: shows an order's life cycle, with every command, event and
//! replacement.
//!
//! A *chain* is an order and its successive replacements, identified by the sequence number of the
//! record that entered the first order. The log is replayed twice: to find the chains that match
//! the given name, and then to print them.

mod cause;

use crate::arguments::JournalArguments;
use crate::filter::key;
use crate::print::event_fields::{event_fields, event_name};
use crate::print::fields;
use crate::print::letters;
use crate::print::output::Failure;
use crate::print::readable::{decimals, field};
use crate::print::record_line::{RecordLine, fields_text};
use crate::print::words::Names;
use crate::read::journal_dir::ArchiveArguments;
use crate::replay::extent::Extent;
use crate::replay::{LogSink, after_back_out, replay};
use crate::scales::scale_of_record;
use cause::{Cause, MassCancels};
use clap::Args;
use lockstep_core::StateMachine;
use lockstep_feed::order_tracker::{LIFE_BEFORE, LiveOrder, OrderKey, OrderTracker};
use lockstep_journal::BatchHeader;
use lockstep_record::command::{CancelOrder, DefineSession, EnterOrder, ModifyOrder, ReplaceOrder};
use lockstep_record::event::{CancelReason, Control, Delivery, Event, EventSink, RejectingRule};
use lockstep_record::{ClientOrderId, InstrumentId, Kind, Locate, Record, Scale, Sequence};
use lockstep_runtime::fatal::ExitCode;
use lockstep_runtime::notation::utc::Utc;
use lockstep_wire::soup::User;
use serde_json::{Value, json};
use std::collections::{BTreeSet, HashMap};
use std::io::Write;
use zerocopy::IntoBytes;

/// Maximum number of chains with the same name. A client may give every order the same id.
pub const CHAINS_MAX: usize = 10_000;

#[derive(Args)]
#[command(allow_missing_positional = true)]
pub struct TraceArguments {
    #[command(flatten)]
    journal: JournalArguments,
    /// Order reference (42), session and UserRefNum (3:17, ALFA01:17), the same with UserRefIdx (3:1:17), client order
    /// id (id:ABC), or match number (match:7)
    #[arg(value_name = "ORDER", value_parser = parse_name)]
    name: Name,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    extent: Extent,
    #[command(flatten)]
    archive: ArchiveArguments,
}

/// The possible names of an order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Name {
    Reference(u64),
    /// Keys are reused each day, so one may match many orders.
    Key(OrderKey),
    /// An order number of the session that this user has at the time.
    OfUser([u8; 6], OrderKey),
    ClientOrderId(ClientOrderId),
    Match(u64),
}

impl Name {
    /// Returns whether no order in a missing part of the log can have the same name.
    fn is_unique(self) -> bool {
        matches!(self, Self::Reference(_) | Self::Match(_))
    }
}

#[derive(Debug, thiserror::Error)]
#[error(
    "invalid order `{argument}`: expected an order reference (42), SESSION:NUMBER (3:17) or \
     USER:NUMBER (ALFA01:17), SESSION:INDEX:NUMBER (3:1:17), id:CLIENT-ORDER-ID or match:NUMBER"
)]
struct InvalidName {
    argument: String,
}

fn parse_name(text: &str) -> Result<Name, InvalidName> {
    let wrong = || InvalidName { argument: text.to_owned() };
    if let Some(id) = text.strip_prefix("id:") {
        return ClientOrderId::new(id).map(Name::ClientOrderId).ok_or_else(wrong);
    }
    if let Some(number) = text.strip_prefix("match:") {
        return number.parse().map(Name::Match).map_err(|_| wrong());
    }
    if !text.contains(':') {
        return text.parse().map(Name::Reference).map_err(|_| wrong());
    }
    OrderKey::parse(text).map(Name::Key).or_else(|| of_user(text)).ok_or_else(wrong)
}

/// `USER:NUMBER` or `USER:INDEX:NUMBER`.
fn of_user(text: &str) -> Option<Name> {
    let (user, rest) = text.split_once(':')?;
    let user = User::new(user).ok()?;
    let key = OrderKey::parse(&format!("0:{rest}"))?;
    Some(Name::OfUser(*user.padded(), key))
}

pub fn run(arguments: &TraceArguments, out: &mut impl Write) -> Result<(), Failure> {
    let opened = arguments.journal.open_with_archive(&arguments.archive)?;
    let search = Search {
        name: arguments.name,
        tracker: OrderTracker::default(),
        sequence: 0,
        entering: false,
        found: BTreeSet::new(),
        too_many: false,
    };
    let (extent, omitted) = after_back_out(&opened, &arguments.extent)?;
    let extent = Extent { needed_after: Some(0), ..extent };
    let (mut replayed, search) = replay(&opened, &extent, search)?;
    replayed.omitted = omitted;
    replayed.check_binary()?;
    let mut result = replayed.result(&arguments.extent);
    if search.too_many {
        let message = format!("more than {CHAINS_MAX} orders match: use a more specific identifier");
        return Err(Failure::new(ExitCode::Usage, message));
    }
    let from = replayed.first_sequence;
    if search.found.is_empty() {
        result?;
        if from > 1 {
            return Err(replayed.incomplete(&opened, "no such order").into());
        }
        let message = "no such order in the log";
        return Err(Failure::new(ExitCode::CheckFailed, message));
    }
    // After a back-out, the orders that began since are the usual subject, also under a name that is reused.
    let has_whole_chains = search.found.iter().all(|chain| *chain < LIFE_BEFORE);
    if result.is_ok() && from > 1 && !(has_whole_chains && arguments.name.is_unique()) {
        if has_whole_chains && replayed.omitted.is_some() {
            replayed.warn_of_back_out();
        } else {
            result = Err(replayed.incomplete(&opened, "the order is traced only"));
        }
    }
    let printer = Printer {
        chains: search.found,
        json: arguments.json,
        out,
        tracker: OrderTracker::default(),
        keys: HashMap::new(),
        matches: HashMap::new(),
        names: Names::default(),
        mass_cancels: MassCancels::default(),
        now: Now::default(),
        failure: None,
    };
    // A running node keeps appending. Stop where the search stopped.
    let last = replayed.machine.last_sequence().0;
    let extent = Extent { until: Some(last), ..extent };
    replay(&opened, &extent, printer)?;
    result.map_err(Failure::from)
}

/// Finds the chains that match a name.
struct Search {
    name: Name,
    tracker: OrderTracker,
    sequence: u64,
    /// True if the current record enters an order.
    entering: bool,
    found: BTreeSet<u64>,
    too_many: bool,
}

impl Search {
    fn find(&mut self, chain: u64) {
        if self.found.len() < CHAINS_MAX {
            self.found.insert(chain);
        } else {
            self.too_many |= !self.found.contains(&chain);
        }
    }

    /// Records which session belongs to the requested user.
    fn define(&mut self, session: u32, user: [u8; 6]) {
        if let Name::OfUser(wanted, key) = &mut self.name {
            if user == *wanted {
                key.session = session;
            } else if key.session == session {
                key.session = 0;
            }
        }
    }

    /// Returns whether an enter or replace request matches the name, regardless of its outcome.
    fn named_by(&self, record: &Record<'_>, number: u32, client_order_id: [u8; 14]) -> bool {
        match self.name {
            Name::Key(wanted) | Name::OfUser(_, wanted) => key(record, number) == wanted,
            Name::ClientOrderId(wanted) => {
                client_order_id.trim_ascii_end() == wanted.as_bytes()
                    || ClientOrderId::of_parts(record.parts()) == wanted
            }
            Name::Reference(_) | Name::Match(_) => false,
        }
    }
}

impl EventSink for Search {
    fn defined(&mut self, record: &Record<'_>) {
        if let Some(defined) = record.body::<DefineSession>() {
            self.define(defined.session.to_native(), defined.user);
        }
    }

    fn record(&mut self, sequence: Sequence, record: &Record<'_>) {
        self.tracker.record(sequence.0);
        self.sequence = sequence.0;
        self.entering = false;
        if let Some(order) = record.body::<EnterOrder>() {
            self.entering = true;
            if self.named_by(record, order.user_ref_num.to_native(), order.client_order_id) {
                self.find(sequence.0);
            }
        } else if let Some(replace) = record.body::<ReplaceOrder>() {
            let original = key(record, replace.original_user_ref_num.to_native());
            if self.named_by(record, replace.user_ref_num.to_native(), replace.client_order_id)
                && let Some(order) = self.tracker.get(&original)
            {
                self.find(order.life);
            }
        }
    }

    fn deliver(&mut self, to: &Delivery, event: Event<'_>) {
        let Some(touched) = self.tracker.event(to, &event) else {
            return;
        };
        let order = &touched.after;
        let found = match (self.name, &event.plain()) {
            (Name::Reference(wanted), _) => order.reference.0 == wanted,
            (Name::Match(wanted), Event::Executed(e)) => e.match_number.0 == wanted,
            _ => false,
        };
        if found {
            self.find(order.life);
        }
    }

    fn control(&mut self, _: &Control) {}
}

impl LogSink for Search {
    fn begin(&mut self, machine: &StateMachine) -> Result<(), Failure> {
        self.tracker.begin(machine);
        for session in machine.sessions() {
            self.define(session.session.0, session.user);
        }
        let is_named = |order: &&LiveOrder| match self.name {
            Name::Key(wanted) | Name::OfUser(_, wanted) => order.key == wanted,
            Name::Reference(wanted) => order.reference.0 == wanted,
            Name::ClientOrderId(wanted) => {
                order.client_order_id.trim_ascii_end() == wanted.as_bytes() || order.long_client_order_id == wanted
            }
            Name::Match(_) => false,
        };
        let chains = Vec::from_iter(self.tracker.live().filter(is_named).map(|order| order.life));
        chains.into_iter().for_each(|chain| self.find(chain));
        Ok(())
    }
}

/// The batch and record that are being applied.
#[derive(Default)]
struct Now {
    batch: Option<BatchHeader>,
    sequence: u64,
    /// A copy of the record, as words because records are aligned. It is empty before the batch's first record, where
    /// timers cause the events.
    record: Vec<u64>,
    /// The record's chain, if it is a requested one.
    chain: Option<u64>,
    /// The name and the number of the order rule that has refused the record's request.
    rule: Option<(String, u32)>,
}

/// Prints the chains.
struct Printer<'a, W> {
    chains: BTreeSet<u64>,
    json: bool,
    out: &'a mut W,
    tracker: OrderTracker,
    /// The chain of each order key, retained after the order has ended.
    keys: HashMap<OrderKey, u64>,
    /// Match numbers of their trades, with the session.
    matches: HashMap<(u32, u64), u64>,
    names: Names,
    mass_cancels: MassCancels,
    now: Now,
    failure: Option<Failure>,
}

impl<W: Write> Printer<'_, W> {
    /// The requested chain that a request concerns, if any.
    fn chain_of(&mut self, sequence: u64, record: &Record<'_>) -> Option<u64> {
        if let Some(order) = record.body::<EnterOrder>() {
            let key = key(record, order.user_ref_num.to_native());
            // Until the order is accepted, the key may belong to an earlier order.
            let ours = self.chains.contains(&sequence);
            if ours {
                self.keys.entry(key).or_insert(sequence);
            }
            return ours.then_some(sequence);
        }
        if let Some(replace) = record.body::<ReplaceOrder>() {
            let original = key(record, replace.original_user_ref_num.to_native());
            return self.keys.get(&original).copied();
        }
        let number = if let Some(cancel) = record.body::<CancelOrder>() {
            cancel.user_ref_num.to_native()
        } else {
            record.body::<ModifyOrder>()?.user_ref_num.to_native()
        };
        self.keys.get(&key(record, number)).copied()
    }

    fn print_record(&mut self, chain: u64, sequence: u64, record: &Record<'_>) {
        let Some(batch) = self.now.batch else {
            return;
        };
        let line = RecordLine {
            batch: &batch,
            sequence,
            record,
            scale: scale_of_record(record, &self.tracker),
            after_break: false,
            log_buffer: false,
        };
        let text = if self.json {
            let mut object = line.to_json();
            object["chain"] = chain.into();
            object["type"] = "command".into();
            object.to_string()
        } else {
            let fields = fields_text(record, line.scale, &[]);
            let user = self.names.participant(record.header().source.session.0).1;
            let kind = fields::kind_name(record.header().kind);
            format!("{sequence:>10} {} {kind:<20} {user:<6} {fields}", Utc(batch.timestamp))
        };
        self.print_line(&text);
    }

    fn print_event(&mut self, chain: u64, to: &Delivery, event: &Event<'_>, order: Option<&LiveOrder>) {
        let timestamp = self.now.batch.map_or(0, |batch| batch.timestamp);
        let mut named = event_fields(event);
        if let (Event::Rejected(_) | Event::Canceled(_), Some((name, number))) = (event, self.now.rule.take()) {
            named.extend([("rule", name.into()), ("rule_number", number.into())]);
        }
        let scale = order.map(|order| order.scale);
        let open = order.map(|order| ("open", Value::from(order.open.0)));
        let all: fields::Fields = named.iter().cloned().chain(open).collect();
        let cause = self.cause(chain, event);
        let text = if self.json {
            let object = json!({
                "type": "event",
                "chain": chain,
                "sequence": self.now.sequence,
                "time": Utc(timestamp).to_string(),
                "time_ns": timestamp,
                "event": event_name(event),
                "session": to.session.0,
                "number": to.number.0,
                "cause": cause.as_ref().map(|it| fields::kind_name(it.kind)),
                "cause_session": cause.as_ref().map(|it| it.session),
                "cause_sequence": cause.as_ref().map(|it| it.sequence),
                "cause_text": cause.as_ref().map(|it| &it.text),
                "fields": fields::object(named),
                "decimal": decimals(all.iter().map(|(name, value)| (name, value)), scale),
                "order": order.map(|o| json!({ "reference": o.reference.to_string(), "open": o.open.0 })),
            });
            object.to_string()
        } else {
            self.event_text(to, event, &all, scale, cause)
        };
        self.print_line(&text);
    }

    /// The record that has caused an event of `chain`. `None` if the passing of time has.
    fn cause(&self, chain: u64, event: &Event<'_>) -> Option<Cause> {
        let current = Record::parse(self.now.record.as_bytes()).ok().map(|(record, _)| record);
        let is_direct =
            self.now.chain == Some(chain) || current.is_some_and(|it| it.header().kind == Kind::OPERATOR_CANCEL);
        if let Event::Canceled(canceled) = event
            && !is_direct
        {
            if let Some(cause) = self.mass_cancels.find(chain, canceled.reason) {
                return Some(cause.clone());
            }
            if canceled.reason == CancelReason::Timeout {
                return None;
            }
        }
        current.map(|record| Cause::of(self.now.sequence, &record, &self.names))
    }

    /// `sequence time event user field=value … (cause)`
    fn event_text(
        &self,
        to: &Delivery,
        event: &Event<'_>,
        named: &fields::Fields,
        scale: Option<Scale>,
        cause: Option<Cause>,
    ) -> String {
        let time = Utc(self.now.batch.map_or(0, |batch| batch.timestamp));
        let user = self.names.participant(to.session.0).1;
        let mut words = vec![format!("{:>10} {time}   {:<18} {user:<6}", self.now.sequence, event_name(event))];
        for (name, value) in named.iter().filter(|(_, value)| !value.is_null()) {
            match (*name, value) {
                ("reason", _) => {
                    words.push(field(name, &letters::reason(event).map_or(value.clone(), Value::from), None))
                }
                ("reason_name", _) => {}
                ("state", _) => words.push(format!("state={}", if value == "L" { "live" } else { "ended" })),
                (_, Value::Object(options)) => {
                    words.extend(options.iter().map(|(name, value)| format!("+{}", field(name, value, scale))));
                }
                _ => words.push(field(name, value, scale)),
            }
        }
        match cause {
            None => words.push("(caused by a timer)".to_owned()),
            // That record is the line above.
            Some(cause)
                if self.now.chain.is_some() && (cause.sequence, cause.session) == (self.now.sequence, to.session.0) => {
            }
            Some(Cause { sequence, text, .. }) => words.push(format!("(caused by sequence {sequence}: {text})")),
        }
        words.join(" ")
    }

    fn print_line(&mut self, line: &str) {
        if self.failure.is_none()
            && let Err(error) = writeln!(self.out, "{line}")
        {
            self.failure = Some(error.into());
        }
    }
}

impl<W: Write> EventSink for Printer<'_, W> {
    fn listed(&mut self, instrument: InstrumentId, locate: Locate) {
        self.tracker.listed(instrument, locate);
    }

    fn defined(&mut self, record: &Record<'_>) {
        self.tracker.defined(record);
        self.names.defined(record);
    }

    fn record(&mut self, sequence: Sequence, record: &Record<'_>) {
        self.tracker.record(sequence.0);
        self.now.sequence = sequence.0;
        self.now.chain = self.chain_of(sequence.0, record);
        self.now.rule = None;
        self.now.record.clear();
        self.now.record.extend(record.bytes().as_chunks().0.iter().map(|word| u64::from_ne_bytes(*word)));
        let live = self.keys.keys().filter_map(|key| self.tracker.get(key));
        self.mass_cancels.note(sequence.0, record, live, &self.names);
        if let Some(chain) = self.now.chain {
            self.print_record(chain, sequence.0, record);
        }
    }

    fn deliver(&mut self, to: &Delivery, event: Event<'_>) {
        let touched = self.tracker.event(to, &event);
        if let Some(touched) = &touched {
            let order = &touched.after;
            if !self.chains.contains(&order.life) {
                // On another day the same number belongs to another order.
                if touched.before.is_none() {
                    self.keys.remove(&order.key);
                }
                return;
            }
            self.keys.insert(order.key, order.life);
            if let Event::Executed(e) = &event.plain() {
                self.matches.insert((to.session.0, e.match_number.0), order.life);
            }
            return self.print_event(order.life, to, &event, Some(order));
        }
        if matches!(event, Event::Rejected(_)) {
            self.mass_cancels.forget(self.now.sequence);
        }
        // The event concerns an order that has ended, or a request without effect.
        let chain = match &event {
            Event::Broken(e) => self.matches.get(&(to.session.0, e.match_number.0)).copied(),
            Event::Rejected(_) => self.now.chain,
            _ => None,
        };
        if let Some(chain) = chain {
            self.print_event(chain, to, &event, None);
        }
    }

    fn rejected_by(&mut self, rule: RejectingRule<'_>) {
        self.now.rule = self.now.chain.map(|_| (rule.name.to_owned(), rule.number));
    }

    fn control(&mut self, control: &Control) {
        if let Control::OperatorResult { sequence, refusal: Some(_), .. } = control {
            self.mass_cancels.forget(sequence.0);
        }
    }
}

impl<W: Write> LogSink for Printer<'_, W> {
    fn begin(&mut self, machine: &StateMachine) -> Result<(), Failure> {
        self.names.begin(machine);
        self.tracker.begin(machine);
        let ours = |order: &&LiveOrder| self.chains.contains(&order.life);
        let ours = self.tracker.live().filter(ours);
        self.keys = ours.map(|order| (order.key, order.life)).collect();
        Ok(())
    }

    fn batch(&mut self, header: &BatchHeader) {
        self.now.batch = Some(*header);
        self.now.record.clear();
        self.now.chain = None;
        // Timer events are printed with the sequence number of the next record.
        self.now.sequence = header.first_sequence;
    }

    fn batch_applied(&mut self, machine: &StateMachine) -> Result<(), Failure> {
        if !machine.is_removing_orders() {
            self.mass_cancels.forget_disconnects();
        }
        self.failure.take().map_or(Ok(()), Err)
    }
}
