//! `lockstep cluster loss`: lists what clients were told at an old site and the group does not know, since a node went on alone.
//!
//! Both logs are the same up to the batch after which they parted. What the old one has after it is replayed, and each message that
//! it caused is listed: these are acknowledgements that do not count any more. What operators, the schedule and the configuration
//! decided there is listed too, because the group does not know it either.

use super::arguments::JournalArguments;
use super::cursor::Cursor;
use super::event_fields::{event_fields, event_name};
use super::fields;
use super::folder::{self, ArchiveArguments, Opened};
use super::output::Failure;
use super::readable::field;
use super::record_line::fields_text;
use super::replay::{Extent, LogSink, replay};
use super::verdict;
use clap::Args;
use lockstep_core::StateMachine;
use lockstep_journal::BatchHeader;
use lockstep_record::command::DefineSession;
use lockstep_record::event::{Control, Delivery, Event, EventSink};
use lockstep_record::{Kind, PartTag, Record, Sequence};
use lockstep_runtime::fatal::ExitCode;
use lockstep_runtime::notation::escaped;
use lockstep_runtime::notation::utc::Utc;
use serde_json::json;
use std::collections::{BTreeSet, HashMap};
use std::io::Write;
use std::path::PathBuf;

#[derive(Args)]
#[command(mut_arg("directory", |arg| {
    arg.help("Data directory of a node of the old site [default: from the configuration]")
}))]
pub struct LossArguments {
    #[command(flatten)]
    journal: JournalArguments,
    /// Data directory (or a copy) of the promoted node, or of a node that has joined it
    #[arg(long, value_name = "DIR", required_unless_present = "after")]
    new: Option<PathBuf>,
    /// Instead of --new: the last sequence number that both logs share; `cluster promote` printed the next one
    #[arg(long, value_name = "SEQ", conflicts_with = "new")]
    after: Option<u64>,
}

pub fn run(arguments: &LossArguments, json: bool, out: &mut impl Write) -> Result<(), Failure> {
    let archive = ArchiveArguments::named(None);
    let old = arguments.journal.open_whole(&archive)?;
    if old.segments.is_empty()
        || old
            .hard_state
            .as_ref()
            .is_some_and(|h| h.state.policy.is_none())
    {
        let what = format!(
            "{}: no node has ever run with this journal. After `cluster rejoin`, the old one is in `journal.aside-N` beside it",
            old.folder.display()
        );
        return Err(Failure::new(ExitCode::CheckFailed, what));
    }
    let after = match (&arguments.new, arguments.after) {
        (Some(new), _) => parted(&old, &folder::open_whole(new, None, &archive)?)?,
        (None, after) => after.unwrap_or(0),
    };
    let lost = Lost {
        after,
        json,
        out: &mut *out,
        users: HashMap::new(),
        now: (0, 0),
        committed_index: verdict::committed_index(&old)?,
        is_sure: true,
        decision: None,
        counts: Counts::default(),
        failure: None,
    };
    // The last answers before the end of a site are in batches that no later one shows to be committed.
    let extent = Extent {
        with_uncommitted: true,
        ..Extent::default()
    };
    let (replayed, lost) = replay(&old, &extent, lost)?;
    let counts = lost.counts;
    replayed.result(&extent)?;
    if after > replayed.machine.last_sequence().0 {
        let what = format!(
            "the old journal ends with record {}, before record {after}: name the node of the old site that led last",
            replayed.machine.last_sequence().0
        );
        return Err(Failure::new(ExitCode::CheckFailed, what));
    }
    tell(
        &counts,
        (after, replayed.machine.last_sequence().0),
        json,
        out,
    )
}

/// What is lost in all. `after`: the last record that both sites have. `last`: the last one of the old site.
fn tell(
    counts: &Counts,
    (after, last): (u64, u64),
    json: bool,
    out: &mut impl Write,
) -> Result<(), Failure> {
    if json {
        let total = json!({
            "what": "total",
            "after": after,
            "last": last,
            "accepted": counts.accepted,
            "executed": counts.executed,
            "messages": counts.messages,
            "sessions": counts.sessions.len(),
            "decisions": counts.decisions,
            "unsure": counts.unsure,
        });
        writeln!(out, "{total}")?;
        return Ok(());
    }
    match counts.messages {
        0 if counts.decisions == 0 => writeln!(
            out,
            "Nothing is lost: no client was told anything after record {after}, the last one that both sites have."
        )?,
        messages => writeln!(
            out,
            "{messages} messages to {} sessions are lost: {} accepted orders, {} executions. Both sites have record {after}; the old one \
             ends with {last}.",
            counts.sessions.len(),
            counts.accepted,
            counts.executed
        )?,
    }
    if counts.decisions > 0 {
        writeln!(
            out,
            "{} decisions of operators, the schedule or the configuration are lost too. Give those that still count again, to the node \
             that leads now.",
            counts.decisions
        )?;
    }
    if counts.unsure > 0 {
        writeln!(
            out,
            "{} of these are marked `perhaps`: they are in the last batches, and this journal alone does not show whether they were \
             committed and sent.",
            counts.unsure
        )?;
    }
    Ok(())
}

/// The last record that both logs have before they part, or before one of them ends.
fn parted(old: &Opened, new: &Opened) -> Result<u64, Failure> {
    if old.meta.cluster_id != new.meta.cluster_id {
        let what = "the two journals belong to different groups";
        return Err(Failure::new(ExitCode::CheckFailed, what));
    }
    let (mut left, mut right) = (Cursor::new(old), Cursor::new(new));
    let first = old.first_sequence().max(new.first_sequence());
    for cursor in [&mut left, &mut right] {
        while cursor.tail().next_sequence < first && cursor.next_batch()?.is_some() {}
    }
    if left.tail().index != right.tail().index
        || left.tail().header_checksum != right.tail().header_checksum
    {
        let what = format!(
            "the two journals have no batch in common before record {first}: name other copies, or give --after"
        );
        return Err(Failure::new(ExitCode::Incomplete, what));
    }
    let mut lineage = None;
    loop {
        let common = left.tail().next_sequence - 1;
        let (a, b) = (left.next_batch()?, right.next_batch()?);
        let (a, b) = (a.map(|batch| batch.header), b.map(|batch| batch.header));
        if let (Some(a), Some(b)) = (&a, &b)
            && a.header_checksum == b.header_checksum
        {
            lineage = Some(a.lineage);
            continue;
        }
        // The site that went on alone began a new lineage there, or later: it may have had more than this old node.
        let begins = |mut header: Option<BatchHeader>, cursor: &mut Cursor<'_>| {
            while let Some(next) = header {
                if lineage.is_some_and(|before| before != next.lineage) {
                    return Ok::<_, Failure>(true);
                }
                header = cursor.next_batch()?.map(|batch| batch.header);
            }
            Ok(false)
        };
        if begins(b, &mut right)? {
            return Ok(common);
        }
        let what = match begins(a, &mut left)? {
            true => "the first folder has the journal that went on alone: exchange the two folders",
            // Two copies of one node may both have gone on alone. These have not.
            false if old.meta.journal_id == new.meta.journal_id => {
                "both folders have the same journal: name one of the old site, and one of the node that went on alone"
            }
            false => {
                "neither journal shows that a node went on alone after they part: the second folder must be of that node, or of one that joined \
                 it later"
            }
        };
        return Err(Failure::new(ExitCode::CheckFailed, what));
    }
}

#[derive(Clone, Default)]
struct Counts {
    messages: u64,
    accepted: u64,
    executed: u64,
    sessions: BTreeSet<u32>,
    decisions: u64,
    /// Messages and decisions in batches that are not known to be committed.
    unsure: u64,
}

/// What each node and each leader writes by itself. It says nothing that anybody wanted.
const OF_NO_OPERATOR: [Kind; 4] = [
    Kind::HANDOVER,
    Kind::SET_MEMBERS,
    Kind::REPORT_MEMBER,
    Kind::START_TIMELINE,
];

/// Prints the messages after the logs have parted.
struct Lost<'a, W> {
    after: u64,
    json: bool,
    out: &'a mut W,
    users: HashMap<u32, [u8; 6]>,
    /// Sequence and time of the present record.
    now: (u64, u64),
    /// The last batch that the journal shows to be committed, and whether the present one is.
    committed_index: u64,
    is_sure: bool,
    /// The line of an operator's record, until it is known that the record was not refused.
    decision: Option<String>,
    counts: Counts,
    failure: Option<Failure>,
}

impl<W: Write> Lost<'_, W> {
    fn line(&self, to: &Delivery, event: &Event<'_>) -> String {
        let (sequence, timestamp) = self.now;
        let (name, named) = (event_name(event), event_fields(event));
        let user = self.users.get(&to.session.0).copied().unwrap_or_default();
        let user = String::from_utf8_lossy(&user).trim().to_owned();
        if self.json {
            let object = json!({
                "what": "lost",
                "sequence": sequence,
                "time": Utc(timestamp).to_string(),
                "time_ns": timestamp,
                "event": name,
                "session": to.session.0,
                "user": user,
                "number": to.number.0,
                "fields": fields::object(named),
                "committed": self.is_sure,
            });
            return object.to_string();
        }
        let mut line = format!(
            "{sequence:>10} {} {:<6} #{:<6} {name:<12}",
            Utc(timestamp),
            escaped(&user),
            to.number.0
        );
        for (name, value) in &named {
            line += &format!(" {}", field(name, value));
        }
        line
    }

    /// A record that somebody signed: who, when and what.
    fn decision(&self, record: &Record<'_>) -> Option<String> {
        let (sequence, timestamp) = self.now;
        let kind = record.header().kind;
        if sequence <= self.after || OF_NO_OPERATOR.contains(&kind) {
            return None;
        }
        let by = record.parts().find(PartTag::OPERATOR)?;
        let (by, kind) = (String::from_utf8_lossy(by.value), fields::kind_name(kind));
        let signature = [PartTag::OPERATOR, PartTag::OPERATOR_REQUEST];
        if self.json {
            let parts = record.parts().filter(|part| !signature.contains(&part.tag));
            let parts = parts.map(|part| (fields::part_name(part.tag), fields::part_value(&part)));
            let object = json!({
                "what": "decision",
                "sequence": sequence,
                "time": Utc(timestamp).to_string(),
                "time_ns": timestamp,
                "kind": kind,
                "by": by,
                "fields": fields::body(record).map(fields::object),
                "parts": parts.collect::<serde_json::Map<_, _>>(),
                "committed": self.is_sure,
            });
            return Some(object.to_string());
        }
        Some(format!(
            "{sequence:>10} {} {:<14} {kind:<12} {} by \"{}\"",
            Utc(timestamp),
            "operator",
            fields_text(record, &signature),
            escaped(&by)
        ))
    }

    fn tell_decision(&mut self) {
        if let Some(line) = self.decision.take() {
            self.counts.decisions += 1;
            self.print(&line);
        }
    }

    fn print(&mut self, line: &str) {
        self.counts.unsure += u64::from(!self.is_sure);
        let mark = match self.is_sure || self.json {
            true => "",
            false => " [perhaps]",
        };
        if self.failure.is_none()
            && let Err(error) = writeln!(self.out, "{line}{mark}")
        {
            self.failure = Some(error.into());
        }
    }
}

impl<W: Write> EventSink for Lost<'_, W> {
    fn record(&mut self, sequence: Sequence, record: &Record<'_>) {
        self.tell_decision();
        self.now.0 = sequence.0;
        self.decision = self.decision(record);
        if let Some(defined) = record.body::<DefineSession>() {
            self.users.insert(defined.session.to_native(), defined.user);
        }
    }

    fn deliver(&mut self, to: &Delivery, event: Event<'_>) {
        if self.now.0 <= self.after {
            return;
        }
        self.tell_decision();
        self.counts.messages += 1;
        self.counts.accepted += u64::from(matches!(event, Event::Accepted(_)));
        self.counts.executed += u64::from(matches!(event.plain(), Event::Executed(_)));
        self.counts.sessions.insert(to.session.0);
        let line = self.line(to, &event);
        self.print(&line);
    }

    fn control(&mut self, control: &Control) {
        if let Control::OperatorAnswered { refusal, .. } = control
            && refusal.is_some()
        {
            self.decision = None;
        }
    }
}

impl<W: Write> LogSink for Lost<'_, W> {
    fn begin(&mut self, machine: &StateMachine) -> Result<(), Failure> {
        for session in machine.sessions() {
            self.users.insert(session.session.0, session.user);
        }
        // The replay may begin after the place where the logs parted.
        match machine.last_sequence().0 > self.after {
            true => {
                let what = format!(
                    "the old journal does not reach back to record {}: name its archive's folder as a whole copy",
                    self.after
                );
                Err(Failure::new(ExitCode::Incomplete, what))
            }
            false => Ok(()),
        }
    }

    fn batch(&mut self, header: &BatchHeader) {
        // Events that the passing of time causes come before the batch's first record.
        self.now = (header.first_sequence, header.timestamp);
        self.is_sure = header.index <= self.committed_index;
    }

    fn batch_applied(&mut self, _: &StateMachine) -> Result<(), Failure> {
        self.tell_decision();
        self.failure.take().map_or(Ok(()), Err)
    }
}
