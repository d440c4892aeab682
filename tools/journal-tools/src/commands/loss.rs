//! `lockstep cluster loss`: lists what an old site acknowledged and the cluster lost in a forced
//! promotion or recovery.
//!
//! Both logs are identical up to the point of divergence. The rest of the old log is replayed, and
//! every message that it produced is listed: these acknowledgements are void. Commands from
//! operators, the schedule and the configuration are listed too, because they are also lost. Without a second log,
//! `removed.rs` lists the records that only the node's `.cut` files or its backup have.

pub(crate) mod removed;

use crate::arguments::JournalArguments;
use crate::print::event_fields::{event_fields, event_name};
use crate::print::fields::{self, trimmed};
use crate::print::output::Failure;
use crate::print::readable::decimals;
use crate::print::record_line::record_decimals;
use crate::print::words::{self, AUTOMATIC_KINDS, Names, Parties, SIGNATURE};
use crate::read::cursor::Cursor;
use crate::read::journal_dir::{self, ArchiveArguments, OpenedJournal};
use crate::read::log_end;
use crate::replay::extent::Extent;
use crate::replay::{LogSink, replay};
use crate::scales::scale_of_record;
use clap::Args;
use lockstep_cli_common::output::{counted, print_error};
use lockstep_core::StateMachine;
use lockstep_feed::order_tracker::OrderTracker;
use lockstep_journal::{BatchHeader, BatchView};
use lockstep_pipeline::timeline;
use lockstep_record::Scale;
use lockstep_record::event::{Control, Delivery, Event, EventSink};
use lockstep_record::{InstrumentId, Kind, Locate, PartTag, Record, Sequence};
use lockstep_runtime::fatal::ExitCode;
use lockstep_runtime::notation::utc::Utc;
use removed::Source;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::path::PathBuf;

#[derive(Args)]
#[command(mut_arg("directory", |arg| {
    arg.help("Data directory of a node; with --new, that of a node of the old site, a backup or a `.cut` file [default: from the configuration]")
}))]
#[command(group(clap::ArgGroup::new("divergence").args(["new", "after"])))]
pub struct LossArguments {
    #[command(flatten)]
    journal: JournalArguments,
    /// Data directory (or a copy) of the promoted node, or of a node that has joined it
    #[arg(long, value_name = "DIR")]
    new: Option<PathBuf>,
    /// Instead of --new: the last sequence number that both logs share, which is one less than the number that `cluster
    /// promote` printed
    #[arg(long, value_name = "SEQ")]
    after: Option<u64>,
    /// List only the messages to this firm's sessions or about its orders, without commands, so that you can send the
    /// list to the firm
    #[arg(long, value_name = "FIRM")]
    firm: Option<String>,
}

pub fn run(arguments: &LossArguments, json: bool, out: &mut impl Write) -> Result<(), Failure> {
    let archive = ArchiveArguments::named(None);
    let firm = arguments.firm.as_deref();
    let path = arguments.journal.directory.path()?;
    if let Some(source) = Source::at(&path) {
        let Some(new) = &arguments.new else {
            let message = format!("{} is no data directory: add --new with the one to compare it with", path.display());
            return Err(Failure::new(ExitCode::Usage, message));
        };
        return removed::list(&journal_dir::open_with_archive(new, None, &archive)?, &[source], firm, json, out);
    }
    let old = arguments.journal.open_with_archive(&archive)?;
    if arguments.new.is_none() && arguments.after.is_none() {
        return removed::list(&old, &Source::of_node(&old)?, firm, json, out);
    }
    // A restored backup has a log, although no node has run with it.
    let has_run = old.hard_state.as_ref().is_none_or(|h| h.state.policy.is_some());
    let is_unused = old.segments.is_empty() || (!has_run && Cursor::new(&old).next_batch()?.is_none());
    if is_unused {
        let message = format!(
            "{}: no node has ever run with this journal. After `lockstep join`, the old one is in `journal.aside-N` next to it",
            old.directory.display()
        );
        return Err(Failure::new(ExitCode::CheckFailed, message));
    }
    let Common { after, index } = match (&arguments.new, arguments.after) {
        (Some(new), _) => last_common_batch(&old, &journal_dir::open_with_archive(new, None, &archive)?)?,
        (None, after) => Common { after: after.unwrap_or(0), index: 0 },
    };
    let lost = Lost {
        after,
        common_index: index,
        is_common: true,
        json,
        out: &mut *out,
        firm,
        names: Names::default(),
        lists: BTreeMap::new(),
        tracker: OrderTracker::default(),
        now: (0, 0),
        committed_index: log_end::committed_index(&old)?,
        is_committed: true,
        command_line: None,
        counts: Counts::default(),
        failure: None,
    };
    // The old site's last responses are in batches that no later batch shows to be committed.
    let extent = Extent { with_uncommitted: true, needed_after: Some(after), ..Extent::default() };
    let (replayed, lost) = replay(&old, &extent, lost)?;
    let Lost { counts, lists, names, .. } = lost;
    // Even if the replay ended at damage, these are lost.
    print_lists(&lists, out)?;
    replayed.result(&extent)?;
    replayed.warn_of_torn_tail();
    if after > replayed.machine.last_sequence().0 {
        let message = format!(
            "the old journal ends with record {}, before record {after}: use the journal of the old site's last leader",
            replayed.machine.last_sequence().0
        );
        return Err(Failure::new(ExitCode::CheckFailed, message));
    }
    if let Some(firm) = arguments.firm.as_ref().filter(|firm| !names.has_firm(firm)) {
        let message = format!("the old journal has no firm with the code {firm:?}; omit --firm to list all firms");
        return Err(Failure::new(ExitCode::CheckFailed, message));
    }
    let recipient = if arguments.firm.is_some() { "this firm" } else { "a client" };
    print_totals(&counts, after, replayed.machine.last_sequence().0, recipient, json, out)
}

/// A section of the text output.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum List {
    Session { firm: String, user: String },
    Commands,
}

fn print_lists(lists: &BTreeMap<List, Vec<String>>, out: &mut impl Write) -> Result<(), Failure> {
    for (list, lines) in lists {
        match list {
            List::Session { firm, user } => {
                writeln!(out, "Firm {firm}, session {user}: {}", counted(lines.len() as u64, "lost message"))?;
            }
            List::Commands => writeln!(out, "Lost commands:")?,
        }
        lines.iter().try_for_each(|line| writeln!(out, "  {line}"))?;
        writeln!(out)?;
    }
    Ok(())
}

/// Prints the totals. `after` is the last common record, and `last` the old site's last record.
fn print_totals(
    counts: &Counts,
    after: u64,
    last: u64,
    recipient: &str,
    json: bool,
    out: &mut impl Write,
) -> Result<(), Failure> {
    if json {
        let total = json!({
            "type": "total",
            "after": after,
            "last": last,
            "accepted": counts.accepted,
            "executed": counts.executed,
            "messages": counts.messages,
            "sessions": counts.sessions.len(),
            "commands": counts.commands,
            "uncertain": counts.uncertain,
        });
        writeln!(out, "{total}")?;
        return Ok(());
    }
    match counts.messages {
        0 if counts.commands == 0 => writeln!(
            out,
            "This journal has no message to {recipient} after record {after}, and ends with record {last}. If it is \
             not that of the old site's last leader, check that one too."
        )?,
        messages => writeln!(
            out,
            "{messages} messages to {} sessions are lost: {} accepted orders, {} executions. They follow record \
             {after}; the old log ends with {last}.",
            counts.sessions.len(),
            counts.accepted,
            counts.executed
        )?,
    }
    if counts.commands > 0 {
        writeln!(
            out,
            "{} commands from operators, the schedule or the configuration are lost too. Reissue those that still apply on the \
             current leader, except a wallet's transfers.",
            counts.commands
        )?;
    }
    if counts.uncertain > 0 {
        writeln!(
            out,
            "{} of these are marked `uncertain`: they are in the last batches, and this journal does not show whether they were \
             committed and sent.",
            counts.uncertain
        )?;
    }
    Ok(())
}

/// The end of what two logs have in common.
struct Common {
    /// The sequence of the last record.
    after: u64,
    /// The index of the last batch; 0 if it is not known. Batches without records can follow the last record.
    index: u64,
}

/// Returns the last common batch of two logs, before they diverge or one of them ends.
fn last_common_batch(old: &OpenedJournal, new: &OpenedJournal) -> Result<Common, Failure> {
    if old.meta.cluster_id != new.meta.cluster_id {
        let message = "the two journals belong to different clusters";
        return Err(Failure::new(ExitCode::CheckFailed, message));
    }
    let mut left = Cursor::new(old);
    let mut right = Cursor::new(new);
    let first = old.first_sequence().max(new.first_sequence());
    for cursor in [&mut left, &mut right] {
        while cursor.tail().next_sequence < first && cursor.next_batch()?.is_some() {}
    }
    if left.tail().index != right.tail().index || left.tail().header_checksum != right.tail().header_checksum {
        let message = format!(
            "the two journals have no batch in common before record {first}: use other copies, or pass --after"
        );
        return Err(Failure::new(ExitCode::Incomplete, message));
    }
    let mut timeline_id = None;
    let mut term = None;
    loop {
        let (common, index) = (left.tail().next_sequence - 1, left.tail().index);
        let a = left.next_batch()?;
        let b = right.next_batch()?;
        let a = a.map(Compared::of);
        let b = b.map(Compared::of);
        if let (Some(a), Some(b)) = (&a, &b)
            && a.header.header_checksum == b.header.header_checksum
        {
            timeline_id = Some(a.header.timeline_id);
            term = Some(a.header.term);
            continue;
        }
        // The surviving site started a new timeline here, or later if its log was longer than this
        // old node's.
        let begins = |mut batch: Option<Compared>, cursor: &mut Cursor<'_>| {
            while let Some(next) = batch {
                let is_promoted = timeline_id.is_some_and(|before| before != next.header.timeline_id);
                if is_promoted || next.starts_timeline {
                    return Ok::<_, Failure>(true);
                }
                batch = cursor.next_batch()?.map(Compared::of);
            }
            Ok(false)
        };
        // Another batch of the same term comes from the same leader, so the old site has written it.
        let is_old_short = a.is_none() && b.as_ref().is_some_and(|b| Some(b.header.term) == term);
        if begins(b, &mut right)? {
            if is_old_short {
                print_error(format_args!(
                    "the old journal ends with record {common}, but the old site's leader wrote more: this result may \
                     be incomplete. Use the journal of the old site's last leader"
                ));
            }
            return Ok(Common { after: common, index });
        }
        let message = match begins(a, &mut left)? {
            true => "the first directory contains the promoted node's journal: swap the two directories",
            // Two copies of one node could both have been promoted, but these were not.
            false if old.meta.journal_id == new.meta.journal_id => {
                "both directories contain the same journal: specify one from the old site and one from the promoted node"
            }
            false => {
                "neither journal shows a forced promotion or recovery after they diverge: --new must be the promoted node, or a node that joined \
                 it later"
            }
        };
        return Err(Failure::new(ExitCode::CheckFailed, message));
    }
}

/// What the comparison needs of a batch.
struct Compared {
    header: BatchHeader,
    /// After `cluster recover` or a restore, only a record marks the new timeline; the headers do not.
    starts_timeline: bool,
}

impl Compared {
    fn of(batch: BatchView<'_>) -> Self {
        let mut records = std::iter::successors(Record::parse(batch.body()).ok(), |(_, rest)| Record::parse(rest).ok());
        Self {
            starts_timeline: records.any(|(record, _)| record.header().kind == Kind::START_TIMELINE),
            header: batch.header,
        }
    }
}

#[derive(Clone, Default)]
struct Counts {
    messages: u64,
    accepted: u64,
    executed: u64,
    sessions: BTreeSet<u32>,
    commands: u64,
    /// Messages and commands in batches that are not known to be committed.
    uncertain: u64,
}

/// Lists the messages and commands after the point of divergence.
struct Lost<'a, W> {
    after: u64,
    /// The last batch that the new log is known to have, and whether it has the current batch.
    common_index: u64,
    is_common: bool,
    json: bool,
    out: &'a mut W,
    /// The only firm whose messages are listed.
    firm: Option<&'a str>,
    names: Names,
    lists: BTreeMap<List, Vec<String>>,
    tracker: OrderTracker,
    /// Sequence and time of the current record.
    now: (u64, u64),
    /// The last batch known to be committed, and whether the current batch is.
    committed_index: u64,
    is_committed: bool,
    /// The line for an operator command, held back until it is known not to have been rejected.
    command_line: Option<String>,
    counts: Counts,
    failure: Option<Failure>,
}

impl<W: Write> Lost<'_, W> {
    fn message_json(&self, to: &Delivery, user: &str, firm: &str, event: &Event<'_>, scale: Option<Scale>) -> String {
        let (sequence, timestamp) = self.now;
        let named = event_fields(event);
        let object = json!({
            "type": "lost",
            "sequence": sequence,
            "time": Utc(timestamp).to_string(),
            "time_ns": timestamp,
            "event": event_name(event),
            "session": to.session.0,
            "user": user,
            "firm": firm,
            "number": to.number.0,
            "decimal": decimals(named.iter().map(|(name, value)| (name, value)), scale),
            "fields": fields::object(named),
            "committed": self.is_committed,
        });
        object.to_string()
    }

    /// Formats a record that carries an operator identity.
    fn command_line(&self, record: &Record<'_>) -> Option<String> {
        let (sequence, timestamp) = self.now;
        let kind = record.header().kind;
        if sequence <= self.after || self.firm.is_some() || AUTOMATIC_KINDS.contains(&kind) {
            return None;
        }
        let by = record.parts().find(PartTag::OPERATOR).filter(|by| by.value != timeline::IDENTITY.as_bytes())?;
        let by = String::from_utf8_lossy(by.value);
        let kind = fields::kind_name(kind);
        let scale = scale_of_record(record, &self.tracker);
        if self.json {
            let parts = record.parts().filter(|part| !SIGNATURE.contains(&part.tag));
            let parts = parts.map(|part| (fields::part_name(part.tag), fields::part_value(&part)));
            let object = json!({
                "type": "command",
                "sequence": sequence,
                "time": Utc(timestamp).to_string(),
                "time_ns": timestamp,
                "kind": kind,
                "by": by,
                "fields": fields::body(record).map(fields::object),
                "decimal": record_decimals(record, scale),
                "parts": parts.collect::<serde_json::Map<_, _>>(),
                "committed": self.is_committed,
            });
            return Some(object.to_string());
        }
        Some(format!("{} {} (sequence {sequence})", Utc(timestamp), self.names.signed_command(record, scale)?))
    }

    fn flush_command(&mut self) {
        if let Some(line) = self.command_line.take() {
            self.counts.commands += 1;
            self.add(List::Commands, &line);
        }
    }

    /// JSON is printed at once, in the order of the log.
    fn add(&mut self, list: List, line: &str) {
        self.counts.uncertain += u64::from(!self.is_committed);
        if !self.json {
            let mark = if self.is_committed { "" } else { " [uncertain]" };
            self.lists.entry(list).or_default().push(format!("{line}{mark}"));
        } else if self.failure.is_none()
            && let Err(error) = writeln!(self.out, "{line}")
        {
            self.failure = Some(error.into());
        }
    }
}

impl<W: Write> EventSink for Lost<'_, W> {
    fn record(&mut self, sequence: Sequence, record: &Record<'_>) {
        self.flush_command();
        self.now.0 = sequence.0;
        self.command_line = self.command_line(record);
    }

    fn listed(&mut self, instrument: InstrumentId, locate: Locate) {
        self.tracker.listed(instrument, locate);
    }

    fn defined(&mut self, record: &Record<'_>) {
        self.tracker.defined(record);
        self.names.defined(record);
    }

    fn deliver(&mut self, to: &Delivery, event: Event<'_>) {
        let touched = self.tracker.event(to, &event);
        if self.is_common || self.now.0 <= self.after {
            return;
        }
        let (firm, user) = self.names.participant(to.session.0);
        let order = touched.map(|touched| touched.after);
        let customer = match event {
            Event::Broken(broken) => self.names.firm_code(broken.firm),
            _ => order.map(|order| trimmed(&order.firm)).unwrap_or_default(),
        };
        let parties = Parties::new(firm, customer);
        if self.firm.is_some_and(|only| !parties.include(only)) {
            return;
        }
        self.flush_command();
        self.counts.messages += 1;
        self.counts.accepted += u64::from(matches!(event, Event::Accepted(_)));
        self.counts.executed += u64::from(matches!(event.plain(), Event::Executed(_)));
        self.counts.sessions.insert(to.session.0);
        let line = if self.json {
            self.message_json(to, &user, parties.owner(), &event, order.map(|order| order.scale))
        } else {
            let message = words::message(&event, order.as_ref());
            format!("{} #{} {message}{}", Utc(self.now.1), to.number.0, parties.suffix())
        };
        self.add(List::Session { firm: parties.session_firm, user }, &line);
    }

    fn control(&mut self, control: &Control) {
        if let Control::OperatorResult { refusal, .. } = control
            && refusal.is_some()
        {
            self.command_line = None;
        }
    }
}

impl<W: Write> LogSink for Lost<'_, W> {
    fn begin(&mut self, machine: &StateMachine) -> Result<(), Failure> {
        self.tracker.begin(machine);
        self.names.begin(machine);
        // The replay may start after the point of divergence.
        if machine.last_sequence().0 > self.after {
            let message = format!(
                "the old journal does not reach back to record {}: use a complete copy that includes its archived segments",
                self.after
            );
            Err(Failure::new(ExitCode::Incomplete, message))
        } else {
            Ok(())
        }
    }

    fn batch(&mut self, header: &BatchHeader) {
        // Timer events precede the batch's first record.
        self.now = (header.first_sequence, header.timestamp);
        self.is_committed = header.index <= self.committed_index;
        self.is_common = header.index <= self.common_index;
    }

    fn batch_applied(&mut self, _: &StateMachine) -> Result<(), Failure> {
        self.flush_command();
        self.failure.take().map_or(Ok(()), Err)
    }
}
