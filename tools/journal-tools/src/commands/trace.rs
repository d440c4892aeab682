//! `lockstep journal trace`: shows an order's life cycle, with every command, event and
//! replacement.
//!
//! A *chain* is an order and its successive replacements, identified by the sequence number of the
//! record that entered the first order. The log is replayed twice: to find the chains that match
//! the given name, and then to print them.

use crate::arguments::JournalArguments;
use crate::filter::key;
use crate::print::event_fields::{event_fields, event_name};
use crate::print::fields;
use crate::print::output::Failure;
use crate::print::readable::{decimals, field};
use crate::print::record_line::RecordLine;
use crate::read::journal_dir::ArchiveArguments;
use crate::replay::extent::Extent;
use crate::replay::{LogSink, replay};
use crate::scales::scale_of_record;
use clap::Args;
use lockstep_core::StateMachine;
use lockstep_feed::order_tracker::{LIFE_BEFORE, LiveOrder, OrderKey, OrderTracker};
use lockstep_journal::BatchHeader;
use lockstep_record::command::{CancelOrder, DefineSession, EnterOrder, ModifyOrder, ReplaceOrder};
use lockstep_record::event::{Control, Delivery, Event, EventSink};
use lockstep_record::{ClientOrderId, InstrumentId, Locate, Record, Scale, Sequence};
use lockstep_runtime::fatal::ExitCode;
use lockstep_runtime::notation::utc::Utc;
use lockstep_wire::soup::User;
use serde_json::{Value, json};
use std::collections::{BTreeSet, HashMap};
use std::io::Write;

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
    /// Returns whether these chains are complete and the only matches, although the start of the
    /// log is missing. That requires a unique name, and chains that start in the available part.
    fn is_complete(self, chains: &BTreeSet<u64>) -> bool {
        let once = matches!(self, Self::Reference(_) | Self::Match(_));
        once && chains.iter().all(|chain| *chain < LIFE_BEFORE)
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
    let (replayed, search) = replay(&opened, &arguments.extent, search)?;
    let mut result = replayed.result(&arguments.extent);
    if search.too_many {
        let message = format!("more than {CHAINS_MAX} orders match: use a more specific identifier");
        return Err(Failure::new(ExitCode::Usage, message));
    }
    let from = replayed.first_sequence;
    if search.found.is_empty() {
        result?;
        if from > 1 {
            return Err(opened.incomplete("no such order", from).into());
        }
        let message = "no such order in the log";
        return Err(Failure::new(ExitCode::CheckFailed, message));
    }
    if result.is_ok() && from > 1 && !arguments.name.is_complete(&search.found) {
        result = Err(opened.incomplete("the order is traced only", from));
    }
    let printer = Printer {
        chains: search.found,
        json: arguments.json,
        out,
        tracker: OrderTracker::default(),
        keys: HashMap::new(),
        matches: HashMap::new(),
        now: Now::default(),
        failure: None,
    };
    // A running node keeps appending. Stop where the search stopped.
    let last = replayed.machine.last_sequence().0;
    let extent = Extent { until: Some(last), ..arguments.extent };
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
        Ok(())
    }
}

/// The batch and record that are being applied.
#[derive(Default)]
struct Now {
    batch: Option<BatchHeader>,
    sequence: u64,
    /// False before the batch's first record, where timers cause the events.
    in_record: bool,
    kind: String,
    session: u32,
    /// The record's chain, if it is a requested one.
    chain: Option<u64>,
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
            line.to_text()
        };
        self.print_line(&text);
    }

    fn print_event(&mut self, chain: u64, to: &Delivery, event: &Event<'_>, order: Option<&LiveOrder>) {
        let timestamp = self.now.batch.map_or(0, |batch| batch.timestamp);
        let named = event_fields(event);
        let scale = order.map(|order| order.scale);
        let open = order.map(|order| ("open", Value::from(order.open.0)));
        let all: fields::Fields = named.iter().cloned().chain(open).collect();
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
                "cause": self.now.in_record.then_some(&self.now.kind),
                "cause_session": self.now.in_record.then_some(self.now.session),
                "fields": fields::object(named),
                "decimal": decimals(all.iter().map(|(name, value)| (name, value)), scale),
                "order": order.map(|o| json!({ "reference": o.reference.to_string(), "open": o.open.0 })),
            });
            object.to_string()
        } else {
            self.event_text(timestamp, to, event, &all, scale)
        };
        self.print_line(&text);
    }

    /// `sequence time → event s<session>#<number> field=value … by cause`
    fn event_text(
        &self,
        timestamp: u64,
        to: &Delivery,
        event: &Event<'_>,
        named: &fields::Fields,
        scale: Option<Scale>,
    ) -> String {
        let mut line = format!(
            "{:>10} {}   {:<18} s{}#{}",
            self.now.sequence,
            Utc(timestamp),
            event_name(event),
            to.session.0,
            to.number.0
        );
        for (name, value) in named {
            line += &format!(" {}", field(name, value, scale));
        }
        if !self.now.in_record {
            line += " by time";
        } else if self.now.session != to.session.0 {
            line += &format!(" by {} of s{}", self.now.kind, self.now.session);
        }
        line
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
    }

    fn record(&mut self, sequence: Sequence, record: &Record<'_>) {
        self.tracker.record(sequence.0);
        let header = record.header();
        self.now = Now {
            batch: self.now.batch,
            sequence: sequence.0,
            in_record: true,
            kind: fields::kind_name(header.kind),
            session: header.source.session.0,
            chain: self.chain_of(sequence.0, record),
        };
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

    fn control(&mut self, _: &Control) {}
}

impl<W: Write> LogSink for Printer<'_, W> {
    fn begin(&mut self, machine: &StateMachine) -> Result<(), Failure> {
        self.tracker.begin(machine);
        let ours = |order: &&LiveOrder| self.chains.contains(&order.life);
        let ours = self.tracker.live().filter(ours);
        self.keys = ours.map(|order| (order.key, order.life)).collect();
        Ok(())
    }

    fn batch(&mut self, header: &BatchHeader) {
        self.now.batch = Some(*header);
        self.now.in_record = false;
        // Timer events are printed with the sequence number of the next record.
        self.now.sequence = header.first_sequence;
    }

    fn batch_applied(&mut self, _: &StateMachine) -> Result<(), Failure> {
        self.failure.take().map_or(Ok(()), Err)
    }
}
