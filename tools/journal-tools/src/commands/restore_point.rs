//! Cuts a restored journal at a point in time, and lists what the backup has after it (decision 0171).
//!
//! **Invariant:** the journal that remains has no trace of a later batch that a start would use: no snapshot, no floor
//! and no skipped record.

use super::repair::cut_failure;
use crate::print::output::{Failure, row, storage_failure};
use crate::print::words::{self, Names};
use crate::read::cursor::Cursor;
use crate::read::journal_dir::OpenedJournal;
use crate::replay::back_out::BackOut;
use crate::replay::extent::Extent;
use crate::replay::start::newest_snapshot;
use crate::replay::{LogSink, Replayed, replay};
use crate::scales::scale_of_record;
use lockstep_cli_common::output::counted;
use lockstep_core::StateMachine;
use lockstep_feed::order_tracker::{LiveOrder, OrderTracker};
use lockstep_journal::recovery::cut_at;
use lockstep_journal::snapshot::{floor_name, raise_floor, snapshot_name};
use lockstep_journal::storage::Storage;
use lockstep_journal::{BatchHeader, LogTail};
use lockstep_pipeline::poison::cut_skips;
use lockstep_record::event::{Control, Delivery, Event, EventSink, NullSink, Transferred};
use lockstep_record::{InstrumentId, Kind, Locate, Record, Sequence};
use lockstep_runtime::fatal::ExitCode;
use lockstep_runtime::notation::utc::Utc;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

/// The file in the journal directory that has the whole list.
const LIST_NAME: &str = "left-behind.txt";
/// So many entries of each sort are printed too.
const PRINTED_MAX: u64 = 50;

#[derive(Clone, Copy)]
enum Sort {
    Trade,
    Transfer,
    /// Such as a kill, or the revocation of a key.
    Command,
}

/// Where a restored log ends, and what the backup has after that.
pub struct RestorePoint {
    tail: LogTail,
    state_hash: String,
    /// The backup's last record.
    last_sequence: u64,
    /// If this binary cannot replay the rest of the backup: the last record whose outcome is listed.
    replayed_sequence: Option<u64>,
    /// The binary that was backed out after the point, if that explains the difference.
    other_binary: String,
    /// By [`Sort`].
    counts: [u64; 3],
    printed: Vec<String>,
    path: PathBuf,
}

/// Cuts the log after the last batch that lies wholly within `extent`. The caller holds the journal's lock.
pub fn cut(opened: &OpenedJournal, extent: &Extent) -> Result<RestorePoint, Failure> {
    let tail = find_tail(opened, extent)?;
    let mut extent = Extent { until_index: Some(tail.index), needed_after: Some(0), ..Extent::default() };
    extent.from_snapshot = newest_snapshot(opened, &extent, |_| true);
    let state_hash = {
        let (replayed, _) = replay(opened, &extent, NullSink)?;
        check_agrees(opened, &replayed, &tail)?;
        replayed.result(&extent)?;
        hex::encode(replayed.machine.state_hash())
    };
    let point = list_rest(opened, &Extent { until_index: None, ..extent }, tail, state_hash)?;
    let storage = &opened.storage;
    if let Some(index) = extent.from_snapshot
        && !can_start_before(opened, index)
    {
        raise_floor(storage, index).map_err(|e| storage_failure(&e))?;
    }
    let snapshots = opened.snapshots.iter().map(|it| it.index).filter(|index| *index > tail.index).map(snapshot_name);
    let floors = opened.floors.iter().filter(|index| **index > tail.index).map(|index| floor_name(*index));
    snapshots.chain(floors).try_for_each(|name| storage.delete(&name)).map_err(|e| storage_failure(&e))?;
    cut_skips(storage, tail.next_sequence - 1)?;
    cut_at(storage, &opened.meta, &opened.first_tail(), tail.position, 0).map_err(|error| cut_failure(&error))?;
    Ok(point)
}

/// Fails if a replay has met a difference that may lie before the point.
fn check_agrees(opened: &OpenedJournal, replayed: &Replayed, point: &LogTail) -> Result<(), Failure> {
    if replayed.differing_index.is_none() || replayed.agreed_index >= point.index {
        return Ok(());
    }
    let agreed = replayed.agreed_sequence(opened)?;
    let message = format!(
        "this binary agrees with the log only up to sequence {agreed}. Use --until {agreed}, or restore with the binary \
         that has applied the later records; nothing was restored"
    );
    Err(Failure::new(ExitCode::Diverged, message))
}

/// A start without stream files replays from before the trading day. Returns whether this binary then reaches the state
/// of the snapshot `index`, which a wrong release may have written.
fn can_start_before(opened: &OpenedJournal, index: u64) -> bool {
    let entry = opened.snapshots.iter().find(|entry| entry.index == index);
    entry.and_then(|entry| opened.snapshot_info(entry)).is_some_and(|info| {
        let before_day = Extent { until_index: Some(info.stream_index.saturating_sub(1)), ..Extent::default() };
        let floor = opened.floors.iter().copied().filter(|floor| *floor <= index).max();
        let from_snapshot = newest_snapshot(opened, &before_day, |_| true).max(floor);
        let extent = Extent { from_snapshot, until_index: Some(index), ..Extent::default() };
        replay(opened, &extent, NullSink).is_ok_and(|(it, _)| it.machine.state_hash() == info.state_hash)
    })
}

fn find_tail(opened: &OpenedJournal, extent: &Extent) -> Result<LogTail, Failure> {
    let refused = |why: String| Failure::new(ExitCode::CheckFailed, format!("{why}; nothing was restored"));
    let mut cursor = Cursor::new(opened);
    let first = *cursor.tail();
    let mut tail = first;
    while let Some(batch) = cursor.next_batch()? {
        let header = batch.header;
        let is_later = extent.until_time.is_some_and(|until| Utc(header.timestamp) > until)
            || extent.until.is_some_and(|until| header.next_sequence() - 1 > until);
        if is_later && tail == first {
            let (sequence, time) = (header.next_sequence() - 1, Utc(header.timestamp));
            return Err(refused(format!(
                "the backup's first batch ends with sequence {sequence} at {time}, which is later"
            )));
        }
        if is_later {
            return Ok(tail);
        }
        tail = *cursor.tail();
        if extent.until == Some(tail.next_sequence - 1) {
            return Ok(tail);
        }
    }
    let (sequence, time) = (tail.next_sequence - 1, Utc(tail.timestamp));
    Err(refused(format!(
        "the backup ends earlier, with sequence {sequence} at {time}. To restore all of it, use --until {sequence}"
    )))
}

/// Lists the rest of the log, whose replay begins as in `extent`.
fn list_rest(
    opened: &OpenedJournal,
    extent: &Extent,
    tail: LogTail,
    state_hash: String,
) -> Result<RestorePoint, Failure> {
    // The release that wrote the rest may be the reason for the restore. This one then knows only the requests.
    let until_index = {
        let (replayed, _) = replay(opened, extent, NullSink)?;
        check_agrees(opened, &replayed, &tail)?;
        replayed.stopped.is_some().then(|| replayed.agreed_index.max(tail.index))
    };
    let path = opened.directory.join(LIST_NAME);
    let failed = |error: io::Error| Failure::new(ExitCode::Io, format!("{}: {error}", path.display()));
    let rest = Rest {
        point: RestorePoint {
            tail,
            state_hash,
            last_sequence: 0,
            replayed_sequence: None,
            other_binary: BackOut::all(opened)
                .iter()
                .find(|it| it.index() > tail.index)
                .map(BackOut::names)
                .unwrap_or_default(),
            counts: [0; 3],
            printed: Vec::new(),
            path: path.clone(),
        },
        file: BufWriter::new(File::create(&path).map_err(failed)?),
        written: Ok(()),
        names: Names::default(),
        tracker: OrderTracker::default(),
        batch: None,
        sequence: 0,
        command: None,
        first_sides: HashMap::new(),
    };
    let (replayed, mut rest) = replay(opened, &Extent { until_index, ..*extent }, rest)?;
    let mut cursor = Cursor::after_index(opened, replayed.machine.last_index().0)?;
    while let Some(batch) = cursor.next_batch()? {
        if rest.point.replayed_sequence.replace(replayed.machine.last_sequence().0).is_none() {
            rest.written = rest
                .written
                .and_then(|()| writeln!(rest.file, "WARNING: {}", rest.point.warning().unwrap_or_default()));
        }
        rest.batch(&batch.header);
        let records = std::iter::successors(Record::parse(batch.body()).ok(), |(_, rest)| Record::parse(rest).ok());
        for (sequence, (record, _)) in (batch.header.first_sequence..).zip(records) {
            rest.record(Sequence(sequence), &record);
            rest.defined(&record);
        }
        rest.list_command();
    }
    rest.point.last_sequence = cursor.tail().next_sequence - 1;
    rest.written.and_then(|()| rest.file.flush()).and_then(|()| rest.file.get_ref().sync_all()).map_err(failed)?;
    Ok(rest.point)
}

impl RestorePoint {
    /// For a journal directory that is renamed afterwards.
    pub fn moved_to(self, journal: &Path) -> Self {
        Self { path: journal.join(LIST_NAME), ..self }
    }

    pub fn print(&self, out: &mut impl Write) -> Result<(), Failure> {
        let LogTail { index, next_sequence, timestamp, .. } = self.tail;
        row(out, "restored up to", format!("sequence {}, at {} (batch {index})", next_sequence - 1, Utc(timestamp)))?;
        row(out, "state hash", &self.state_hash)?;
        let [trades, transfers, commands] = self.counts;
        let sorts = [counted(trades, "trade"), counted(transfers, "transfer"), counted(commands, "other command")];
        row(out, "left behind", format!("{}, up to sequence {}", sorts.join(", "), self.last_sequence))?;
        self.printed.iter().try_for_each(|line| writeln!(out, "  {line}"))?;
        row(out, "whole list", self.path.display())?;
        Ok(self.warning().map_or(Ok(()), |warning| row(out, "warning", warning))?)
    }

    fn warning(&self) -> Option<String> {
        Some(format!(
            "this binary cannot replay the records after sequence {}, so THEIR TRADES ARE NOT LISTED, and a command with \
             `outcome unknown` may have been refused. Restore the whole backup with --drill, and export them there with \
             the binary that has applied them{}",
            self.replayed_sequence?, self.other_binary
        ))
    }

    pub fn to_json(&self) -> Value {
        let [trades, transfers, commands] = self.counts;
        json!({
            "sequence": self.tail.next_sequence - 1,
            "index": self.tail.index,
            "time": Utc(self.tail.timestamp).to_string(),
            "time_ns": self.tail.timestamp,
            "state_hash": self.state_hash,
            "left_behind": {
                "last_sequence": self.last_sequence,
                "not_replayed_after": self.replayed_sequence,
                "trades": trades,
                "transfers": transfers,
                "commands": commands,
                "file": self.path.display().to_string(),
            },
        })
    }
}

/// Lists what happens after the point.
struct Rest {
    point: RestorePoint,
    file: BufWriter<File>,
    written: io::Result<()>,
    names: Names,
    tracker: OrderTracker,
    /// `None` up to the point.
    batch: Option<BatchHeader>,
    sequence: u64,
    /// The current record, until it is known not to have been refused.
    command: Option<(Sort, String)>,
    /// By match number, until the other side of the trade is known.
    first_sides: HashMap<u64, LiveOrder>,
}

impl Rest {
    fn list(&mut self, sort: Sort, text: &str) {
        let Some(batch) = self.batch else { return };
        let unknown = if self.point.replayed_sequence.is_some() { " [outcome unknown]" } else { "" };
        let line = format!("{} {text} (sequence {}){unknown}", Utc(batch.timestamp), self.sequence);
        if self.written.is_ok() {
            self.written = writeln!(self.file, "{line}");
        }
        let count = &mut self.point.counts[sort as usize];
        *count += 1;
        if *count <= PRINTED_MAX {
            self.point.printed.push(line);
        }
    }

    fn list_command(&mut self) {
        if let Some((sort, text)) = self.command.take() {
            self.list(sort, &text);
        }
    }
}

impl EventSink for Rest {
    fn record(&mut self, sequence: Sequence, record: &Record<'_>) {
        self.list_command();
        self.tracker.record(sequence.0);
        self.sequence = sequence.0;
        if self.batch.is_some() && record.header().source.session.0 == 0 {
            let sort = if record.header().kind == Kind::TRANSFER { Sort::Transfer } else { Sort::Command };
            let scale = scale_of_record(record, &self.tracker);
            self.command = self.names.signed_command(record, scale).map(|text| (sort, text));
        }
    }

    fn listed(&mut self, instrument: InstrumentId, locate: Locate) {
        self.tracker.listed(instrument, locate);
    }

    fn defined(&mut self, record: &Record<'_>) {
        self.tracker.defined(record);
        self.names.defined(record);
    }

    fn deliver(&mut self, to: &Delivery, event: Event<'_>) {
        let (Some(touched), Event::Executed(trade)) = (self.tracker.event(to, &event), event.plain()) else { return };
        let number = trade.match_number.0;
        let Some(first) = self.first_sides.remove(&number) else {
            self.first_sides.insert(number, touched.after);
            return;
        };
        let [taker, maker] = [&touched.after, &first].map(|order| self.names.firm_of(order));
        let terms = words::terms(&touched.after, trade.quantity, trade.price);
        self.list(Sort::Trade, &format!("trade {number} of {taker} with {maker}: {terms}"));
    }

    fn control(&mut self, control: &Control) {
        if let Control::OperatorResult { refusal: Some(_), .. }
        | Control::Transferred(Transferred { refusal: Some(_), .. }) = control
        {
            self.command = None;
        }
    }
}

impl LogSink for Rest {
    fn begin(&mut self, machine: &StateMachine) -> Result<(), Failure> {
        self.tracker.begin(machine);
        self.names.begin(machine);
        Ok(())
    }

    fn batch(&mut self, header: &BatchHeader) {
        self.batch = (header.index > self.point.tail.index).then_some(*header);
        // Timer events precede the batch's first record.
        self.sequence = header.first_sequence;
    }

    fn batch_applied(&mut self, _: &StateMachine) -> Result<(), Failure> {
        self.list_command();
        Ok(())
    }
}
