//! An independent check: replays the log from its first batch with its own state machine, and compares the results.
//!
//! It runs the same state machine code as the node, but shares no state with it, and reads the disk
//! without fault injection.
//!
//! When a feature is reverted, the auditor reloads its state from an image, as a restarting node
//! would. That exposes anything the feature left behind in the tables of running nodes.

use crate::checks::brokers::Brokers;
use crate::checks::budgets::Budgets;
use crate::checks::lifetimes::Lifetimes;
use crate::feed::Reference;
use crate::gateway::ConnectionModel;
use crate::invariant::{Invariant, Violation};
use crate::machine::Recovery;
use crate::message::{Key, StreamMessage};
use crate::summaries::text;
use lockstep_config::JOURNAL_DIRECTORY;
use lockstep_config::proposals::OPERATOR;
use lockstep_core::image::{ImageSink, Section};
use lockstep_core::inspect::DayView;
use lockstep_core::{Capacity, Feature, StateMachine};
use lockstep_journal::directory::read_meta;
use lockstep_journal::reader::{JournalReader, ReadOptions};
use lockstep_journal::storage::{MemoryStorage, Storage};
use lockstep_journal::{BatchHeader, BatchView, LogTail};
use lockstep_pipeline::poison::{Exclusions, Skip, mark, read_skips};
use lockstep_pipeline::status::AppliedDigest;
use lockstep_record::event::{Control, Delivery, Event, EventSink, FeatureChange, Refusal, Transferred};
use lockstep_record::{Idempotency, Kind, PartTag, Record, Sequence};
use lockstep_runtime::fatal::ExitCode;
use lockstep_storage::replay::Replayer;
use lockstep_wire::ouch::{SEQUENCED_LENGTH_MAX, encode_sequenced, outbound};
use lockstep_wire::soup::FRAME_HEADER_LENGTH;
use std::collections::{BTreeMap, BTreeSet};

/// The streams that follow from the log: fingerprints by session, from message 1.
#[derive(Debug, Default)]
struct Streams {
    name: [u8; 10],
    now: BTreeMap<u32, Vec<u64>>,
    /// The streams of all earlier trading sessions, by name: a client may read any of them.
    earlier: BTreeMap<[u8; 10], BTreeMap<u32, Vec<u64>>>,
    /// The messages since the last [`Auditor::take_messages`].
    new: Vec<StreamMessage>,
    gap: Option<String>,
    /// Whether a feature was reverted in the last batch.
    has_reverted: bool,
    /// How often one order rule has replaced another.
    rule_swaps: u64,
    /// The idempotency key of the record that is being applied.
    command: Option<Idempotency>,
    /// The keys of all commands whose last record was executed.
    executed: BTreeSet<u64>,
    /// The series, the account (0 in a series) and the id of each transfer that was decided.
    transfers: BTreeSet<(u8, u32, u64)>,
    executed_twice: Option<String>,
    /// The highest order reference so far. A new session restates orders with earlier ones.
    last_reference: u64,
    /// Whether the last batch has accepted or executed an order.
    has_traded: bool,
    /// Whether the last batch has an operator's command that may enable the venue.
    has_enabled: bool,
    lifetimes: Lifetimes,
    budgets: Budgets,
    brokers: Brokers,
    connection_model: ConnectionModel,
}

/// The image of a state.
#[derive(Default)]
struct Image(Vec<(Section, Vec<u8>)>);

impl ImageSink for Image {
    fn section(&mut self, section: Section) {
        self.0.push((section, Vec::new()));
    }

    fn bytes(&mut self, bytes: &[u8]) {
        if let Some((_, section)) = self.0.last_mut() {
            section.extend_from_slice(bytes);
        }
    }
}

impl Streams {
    fn get(&self, message: &StreamMessage) -> Option<u64> {
        let stream = self.day(message.name)?.get(&message.session)?;
        stream.get(message.number as usize - 1).copied()
    }

    fn day(&self, name: [u8; 10]) -> Option<&BTreeMap<u32, Vec<u64>>> {
        if name == self.name { Some(&self.now) } else { self.earlier.get(&name) }
    }
}

impl EventSink for Streams {
    fn deliver(&mut self, to: &Delivery, event: Event<'_>) {
        let mut packet = [0; SEQUENCED_LENGTH_MAX];
        let length = encode_sequenced(to, &event, &mut packet);
        let stream = self.now.entry(to.session.0).or_default();
        if to.number.0 != stream.len() as u64 + 1 {
            let session = to.session.0;
            let number = to.number.0;
            let expected = stream.len() + 1;
            let what = format!("session {session}: the log yields message {number}, expected {expected}");
            self.gap.get_or_insert(what);
        }
        let payload = &packet[FRAME_HEADER_LENGTH..length];
        let message = StreamMessage::of(self.name, to.session.0, to.number.0, payload);
        stream.push(message.fingerprint);
        match message.id {
            Some((Key::MatchNumber(_), _)) => self.has_traded = true,
            Some((Key::OrderReference(reference), _)) if reference > self.last_reference => {
                self.last_reference = reference;
                // A replace that only reduces an order is allowed during a suspension.
                self.has_traded |= payload[0] == outbound::Accepted::TYPE;
            }
            _ => {}
        }
        self.new.push(message);
        self.lifetimes.handle_event(to.session.0, event);
        self.brokers.handle_event(to.session.0, event);
        self.budgets.handle_event(to.session.0, event);
        self.connection_model.handle_event(to.session.0, event);
    }

    fn record(&mut self, sequence: Sequence, record: &Record<'_>) {
        self.connection_model.handle_record(sequence, record);
        self.brokers.handle_record(record);
        self.command = Idempotency::of(record);
        let operator = record.parts().find(PartTag::OPERATOR);
        let is_from_operator =
            operator.is_some_and(|part| part.value != lockstep_pipeline::timeline::IDENTITY.as_bytes());
        if record.header().kind == Kind::SET_ENTRY_STATE && is_from_operator {
            self.has_enabled = true;
        }
    }

    fn control(&mut self, control: &Control) {
        self.lifetimes.handle_control(control);
        self.budgets.handle_control(control);
        self.connection_model.handle_control(control);
        if let (Control::OperatorResult { sequence, refusal, .. }, Some(command)) = (control, self.command) {
            if *refusal != Some(Refusal::Duplicate) && self.executed.contains(&command.key) {
                let what = format!("record {sequence} executes the command with key {} again", command.key);
                self.executed_twice.get_or_insert(what);
            }
            self.executed.extend(command.is_last.then_some(command.key));
        }
        if let Control::Transferred(Transferred { terms, .. }) = control {
            // The id of a manual transfer is unique for its firm, and any other id in its series.
            let firm = if terms.series == 0 { terms.firm.0 } else { 0 };
            if !self.transfers.insert((terms.series, firm, terms.id)) {
                self.executed_twice
                    .get_or_insert(format!("transfer {} of firm {} is decided again", terms.id, terms.firm.0));
            }
        }
        if let Control::FeatureChanged { feature, before, after, why, .. } = control {
            self.has_reverted |= matches!(why, FeatureChange::Reverted | FeatureChange::Guarded);
            let is_swap = *why != FeatureChange::Planned && before != after && *before != 0 && *after != 0;
            self.rule_swaps +=
                u64::from(is_swap && Feature::of_number(*feature).and_then(Feature::rule_slot).is_some());
        }
        if let Control::DayOpened { session_name, .. } = control {
            self.earlier.insert(self.name, std::mem::take(&mut self.now));
            self.name = *session_name;
        }
    }
}

/// The start of a timeline in the log.
#[derive(Clone, Copy, Debug)]
pub struct TimelineStart {
    pub batch: BatchHeader,
    /// [`Auditor::traded_ns`] before the timeline started.
    pub traded_ns: u64,
}

#[derive(Debug)]
pub struct Auditor {
    replayer: Replayer,
    /// The state's digest after each batch, from the first one.
    digests: Vec<u64>,
    tail: LogTail,
    streams: Streams,
    /// Messages that clients have received and that the part of the log read so far does not
    /// contain.
    received: Vec<StreamMessage>,
    /// The messages of batches that no later header shows as committed, with the batch index.
    unproven: Vec<(u64, StreamMessage)>,
    /// The messages that were in `unproven` when a timeline started, since the last
    /// [`Auditor::take_fork_tail`].
    fork_tail: Vec<StreamMessage>,
    /// The batches that were read.
    pub batches: Vec<BatchHeader>,
    pub timelines: Vec<TimelineStart>,
    /// The timestamp of the last batch that has accepted or executed an order.
    pub traded_ns: u64,
    /// Whether no operator has enabled the venue since the last timeline started.
    awaits_operator: bool,
    pub feed: Reference,
    pub compared_messages: u64,
    pub compared_states: u64,
}

impl Default for Auditor {
    fn default() -> Self {
        let machine = StateMachine::new(Capacity::default());
        Self {
            feed: Reference::new(&machine),
            replayer: Replayer::new(machine),
            digests: Vec::new(),
            tail: LogTail::EMPTY,
            streams: Streams::default(),
            received: Vec::new(),
            unproven: Vec::new(),
            fork_tail: Vec::new(),
            batches: Vec::new(),
            timelines: Vec::new(),
            traded_ns: 0,
            awaits_operator: false,
            compared_messages: 0,
            compared_states: 0,
        }
    }
}

impl Auditor {
    pub fn machine(&self) -> &StateMachine {
        &self.replayer.machine
    }

    pub fn day(&self) -> DayView {
        self.machine().day()
    }

    /// How often one order rule has replaced another in the log.
    pub fn rule_swaps(&self) -> u64 {
        self.streams.rule_swaps
    }

    pub fn has_traded_by_amount(&self) -> bool {
        self.streams.budgets.executions != 0
    }

    pub fn broker_trades(&self) -> u64 {
        self.streams.brokers.trades
    }

    pub fn lifetimes(&self) -> &Lifetimes {
        &self.streams.lifetimes
    }

    pub fn connection_model(&self) -> &ConnectionModel {
        &self.streams.connection_model
    }

    pub fn connection_model_mut(&mut self) -> &mut ConnectionModel {
        &mut self.streams.connection_model
    }

    /// Whether the log has the same content under this message's number; `None` if it does not have that number.
    pub fn agrees(&self, message: &StreamMessage) -> Option<bool> {
        Some(self.streams.get(message)? == message.fingerprint)
    }

    /// The size of the state's image.
    pub fn image_bytes(&self) -> u64 {
        let mut image = Image::default();
        self.machine().write_image(&mut image);
        image.0.iter().map(|(_, bytes)| bytes.len() as u64).sum()
    }

    /// The last batch that was read.
    pub fn index(&self) -> u64 {
        self.tail.index
    }

    pub fn tail(&self) -> LogTail {
        self.tail
    }

    /// The number of records applied so far.
    pub fn records(&self) -> u64 {
        self.replayer.records
    }

    /// Reads the log up to batch `index`, or as far as the disk has it.
    pub fn follow(&mut self, disk: &MemoryStorage, index: u64) -> Result<(), Violation> {
        if self.tail.index >= index {
            // Clients may since have received messages of batches that were already read.
            return self.compare_received();
        }
        let failed =
            |e: &dyn std::fmt::Display| Violation::new(Invariant::TotalOrder, format!("the log cannot be read: {e}"));
        let journal = disk.open_directory(JOURNAL_DIRECTORY).map_err(|e| failed(&e))?;
        let meta = read_meta(&journal).map_err(|e| failed(&e))?;
        let options = ReadOptions { from: self.tail, until: None, verify: true };
        let skips = read_skips(&journal).map_err(|e| failed(&e))?;
        self.replayer.set_exclusions(Exclusions { skips: skips.clone(), poison: None });
        let mut reader = JournalReader::concurrent(journal, &meta, options);
        while reader.tail().index < index {
            let Some(batch) = reader.next_batch().map_err(|e| failed(&e))? else {
                break;
            };
            if waits(&batch, &skips) {
                break;
            }
            check_terms(&batch)?;
            // Every seed of the simulator has a calendar.
            if self.machine().calendar().is_some() {
                check_no_file_is_applied(&batch)?;
            }
            self.tail = LogTail::after(&batch.header, batch.position);
            let timeline = self.day().timeline;
            let known = self.streams.new.len();
            self.streams.connection_model.begin_batch(&batch.header, &self.replayer.machine);
            self.feed.apply(&mut self.replayer, &batch, &mut self.streams).map_err(|fatal| {
                let invariant = match fatal.code {
                    ExitCode::Diverged => Invariant::Replay,
                    _ => Invariant::TotalOrder,
                };
                Violation::new(invariant, fatal.message)
            })?;
            self.streams.connection_model.end_batch(&self.replayer.machine)?;
            let committed = batch.header.commit_index;
            self.unproven.retain(|(index, _)| *index > committed);
            let is_fork = self.day().timeline != timeline;
            self.feed.check_batch(&self.replayer.machine, &batch.header, is_fork)?;
            if is_fork && !self.machine().is_suspended() {
                let what = format!("batch {} starts a timeline, and trading is not suspended", batch.header.index);
                return Err(Violation::new(Invariant::Consistency, what));
            }
            self.check_trading(batch.header, is_fork)?;
            if is_fork {
                let tail = self.unproven.drain(..).map(|(_, message)| message);
                self.fork_tail.extend(tail);
            }
            let messages = self.streams.new[known..].iter();
            self.unproven.extend(messages.map(|message| (batch.header.index, *message)));
            self.digests.push(self.replayer.machine.digest());
            if std::mem::take(&mut self.streams.has_reverted) {
                self.reload_state()?;
            }
        }
        if let Some(what) = self.streams.executed_twice.take() {
            return Err(Violation::new(Invariant::Durability, what));
        }
        if let Some(what) = self.streams.budgets.violation.take().or(self.streams.brokers.violation.take()) {
            return Err(Violation::new(Invariant::Consistency, what));
        }
        if let Some(what) = self.streams.lifetimes.violation.take() {
            return Err(Violation::new(Invariant::Expiry, what));
        }
        match self.streams.gap.take() {
            Some(gap) => Err(Violation::new(Invariant::Streams, gap)),
            None => self.compare_received(),
        }
    }

    /// Checks that nothing trades between the start of a timeline and an operator's command.
    fn check_trading(&mut self, batch: BatchHeader, is_fork: bool) -> Result<(), Violation> {
        self.batches.push(batch);
        let has_enabled = std::mem::take(&mut self.streams.has_enabled);
        if is_fork {
            self.timelines.push(TimelineStart { batch, traded_ns: self.traded_ns });
            self.awaits_operator = true;
        } else if has_enabled {
            self.awaits_operator = false;
        }
        if std::mem::take(&mut self.streams.has_traded) {
            self.traded_ns = batch.timestamp;
            if self.awaits_operator {
                let what = format!("batch {} trades on a new timeline that no operator has enabled", batch.index);
                return Err(Violation::new(Invariant::DataLoss, what));
            }
        }
        Ok(())
    }

    /// Reloads the state from its own image.
    fn reload_state(&mut self) -> Result<(), Violation> {
        let mut image = Image::default();
        self.machine().write_image(&mut image);
        let sections: Vec<_> = image.0.iter().map(|(tag, b)| (*tag, &b[..])).collect();
        let loaded = StateMachine::load_image(Capacity::default(), &sections);
        self.replayer.machine = loaded.map_err(|e| Violation::new(Invariant::Replay, e.to_string()))?;
        Ok(())
    }

    /// The messages that the log has yielded since the last call.
    pub fn take_messages(&mut self) -> Vec<StreamMessage> {
        std::mem::take(&mut self.streams.new)
    }

    /// The messages of the uncommitted tails at which timelines have started since the last call.
    pub fn take_fork_tail(&mut self) -> Vec<StreamMessage> {
        std::mem::take(&mut self.fork_tail)
    }

    /// Records a message that a client has received.
    pub fn receive(&mut self, message: StreamMessage) {
        self.received.push(message);
    }

    /// Compares each received message with the log.
    pub fn compare_received(&mut self) -> Result<(), Violation> {
        let mut violation = None;
        let streams = &self.streams;
        let compared = &mut self.compared_messages;
        self.received.retain(|message| {
            let Some(fingerprint) = streams.get(message) else {
                return true;
            };
            *compared += 1;
            if fingerprint != message.fingerprint {
                violation.get_or_insert(*message);
            }
            false
        });
        let Some(message) = violation else {
            return Ok(());
        };
        let session = message.session;
        let number = message.number;
        let what = format!("session {session} received message {number} with content that differs from the log");
        Err(Violation::new(Invariant::Streams, what))
    }

    /// Compares the state of a running node by its digest.
    pub fn compare_running(&mut self, applied: AppliedDigest) -> Result<(), Violation> {
        let index = applied.index.0;
        let Some(replay) = self.digest_after(index) else {
            return Ok(());
        };
        if applied.digest != replay {
            return Err(differs(index, applied.digest, replay));
        }
        self.compared_states += 1;
        self.check_invariants()
    }

    /// The state's digest after a batch, if that batch was read.
    fn digest_after(&self, index: u64) -> Option<u64> {
        let at = index.checked_sub(1)?;
        self.digests.get(at as usize).copied()
    }

    /// Compares the state of a cluster node after its start. It may lag behind its peers.
    pub fn compare_cluster_node(&mut self, disk: &MemoryStorage, recovery: &Recovery) -> Result<(), Violation> {
        self.follow(disk, recovery.index)?;
        if recovery.index == self.tail.index && recovery.index != 0 {
            return self.compare_hash(&recovery.state_hash);
        }
        let index = recovery.index;
        let node = recovery.digest;
        match self.digest_after(index) {
            Some(replay) if replay != node => Err(differs(index, node, replay)),
            None if index != 0 => {
                let what = format!("the node has applied batch {index}, which is not on its disk");
                Err(Violation::new(Invariant::TotalOrder, what))
            }
            _ => Ok(()),
        }
    }

    /// The number of messages that the log yields for a session in a trading session.
    pub fn sent(&self, name: [u8; 10], session: u32) -> u64 {
        let stream = self.streams.day(name).and_then(|day| day.get(&session));
        stream.map_or(0, |stream| stream.len() as u64)
    }

    /// Whether the log has this batch, with the same state after it.
    pub fn has(&self, applied: AppliedDigest) -> bool {
        self.digest_after(applied.index.0) == Some(applied.digest)
    }

    /// The number of messages of the current trading session that this log yields and `other` does
    /// not.
    pub fn messages_without(&self, other: &Self) -> usize {
        let lacking = |(session, ours): (&u32, &Vec<u64>)| {
            let theirs = other.streams.day(self.streams.name);
            let theirs = theirs.and_then(|day| day.get(session));
            let theirs = theirs.map_or(&[][..], Vec::as_slice);
            let alike = ours.iter().zip(theirs).take_while(|(a, b)| a == b);
            ours.len() - alike.count()
        };
        self.streams.now.iter().map(lacking).sum()
    }

    /// Reads the rest of an abandoned timeline from the node with the most up-to-date log, which
    /// has every committed batch.
    pub fn read_to_end<'a>(&mut self, disks: impl Iterator<Item = &'a MemoryStorage>) -> Result<(), Violation> {
        let mut furthest = None;
        for disk in disks {
            let end = self.end_of(disk)?;
            if furthest.is_none_or(|(at, _)| at < end) {
                furthest = Some((end, disk));
            }
        }
        match furthest {
            Some((_, disk)) => self.follow(disk, u64::MAX),
            None => Ok(()),
        }
    }

    /// Term and index of a log's last batch, if the log continues what was read.
    fn end_of(&self, disk: &MemoryStorage) -> Result<(u64, u64), Violation> {
        let failed =
            |e: &dyn std::fmt::Display| Violation::new(Invariant::TotalOrder, format!("the log cannot be read: {e}"));
        let journal = disk.open_directory(JOURNAL_DIRECTORY).map_err(|e| failed(&e))?;
        let meta = read_meta(&journal).map_err(|e| failed(&e))?;
        let options = ReadOptions { from: self.tail, until: None, verify: true };
        let mut reader = JournalReader::concurrent(journal, &meta, options);
        while reader.next_batch().map_err(|e| failed(&e))?.is_some() {}
        Ok((reader.tail().term, reader.tail().index))
    }

    /// At the end of the log: every received message must be in it. `log` names the log in the
    /// violation.
    pub fn check_all_received(&mut self, log: &str) -> Result<(), Violation> {
        self.compare_received()?;
        match self.received.first() {
            Some(message) => {
                let what = format!(
                    "session {} received message {} on day {}, but {log} does not contain it; that log is at day {}",
                    message.session,
                    message.number,
                    text(&message.name),
                    text(&self.streams.name)
                );
                Err(Violation::new(Invariant::Durability, what))
            }
            None => Ok(()),
        }
    }

    pub fn check_invariants(&self) -> Result<(), Violation> {
        let checked = self.machine().check_invariants();
        checked.map_err(|e| Violation::new(Invariant::Consistency, e))
    }

    /// Checks that a node has every committed batch after a start, in the same order, and the same state.
    pub fn compare_recovered(&mut self, disk: &MemoryStorage, recovery: &Recovery) -> Result<(), Violation> {
        if recovery.index < self.tail.index {
            let what = format!(
                "batch {} was committed; after its restart the node's log ends with batch {}",
                self.tail.index, recovery.index
            );
            return Err(Violation::new(Invariant::Durability, what));
        }
        self.follow(disk, recovery.index)?;
        if self.tail.index < recovery.index {
            let what = format!(
                "the node recovered up to batch {}, but its disk does not continue after the committed batch {}",
                recovery.index, self.tail.index
            );
            return Err(Violation::new(Invariant::TotalOrder, what));
        }
        self.check_all_received("the log after a restart")?;
        self.compare_hash(&recovery.state_hash)
    }

    /// Compares every field of the state, not only its digest.
    pub fn compare_hash(&mut self, hash: &[u8; 32]) -> Result<(), Violation> {
        let replay = self.machine().state_hash();
        if replay != *hash {
            let node = hex::encode(hash);
            let replay = hex::encode(replay);
            let index = self.tail.index;
            let what = format!("after batch {index} the node's state is {node}, but a replay gives {replay}");
            return Err(Violation::new(Invariant::Replay, what));
        }
        self.compared_states += 1;
        self.check_invariants()
    }
}

/// Whether a batch has a poison record that no operator has skipped yet.
fn waits(batch: &BatchView<'_>, skips: &[Skip]) -> bool {
    if !cfg!(debug_assertions) {
        return false;
    }
    let mut rest = batch.body();
    let mut sequence = batch.header.first_sequence;
    while let Ok((record, after)) = Record::parse(rest) {
        let is_skipped = || skips.iter().any(|skip| skip.sequence == sequence);
        if mark::is_injected(&record) && !is_skipped() {
            return true;
        }
        rest = after;
        sequence += 1;
    }
    false
}

/// A record queued in an earlier term must never be sequenced: its client has resubmitted it, or
/// its operator has received a failure. The gateway id in a record is derived from the term.
fn check_terms(batch: &BatchView<'_>) -> Result<(), Violation> {
    let term = batch.header.term;
    let due = 1 + (term.max(1) - 1) % u64::from(u16::MAX);
    let mut rest = batch.body();
    while let Ok((record, after)) = Record::parse(rest) {
        let gateway = u64::from(record.header().source.gateway.0);
        if gateway != 0 && gateway != due {
            let index = batch.header.index;
            let what = format!(
                "batch {index} of term {term} has a record that was written in another term, by gateway {gateway}"
            );
            return Err(Violation::new(Invariant::TotalOrder, what));
        }
        if after.is_empty() {
            break;
        }
        rest = after;
    }
    Ok(())
}

/// Checks that a batch of a seeded venue has no definition that a node proposed from its own file.
fn check_no_file_is_applied(batch: &BatchView<'_>) -> Result<(), Violation> {
    const DEFINITIONS: [Kind; 6] = [
        Kind::COMMIT_DEFINITION,
        Kind::DEFINE_FIRM,
        Kind::DEFINE_SESSION,
        Kind::DEFINE_INSTRUMENT,
        Kind::SET_SCHEDULE,
        Kind::SET_CALENDAR,
    ];
    let mut rest = batch.body();
    while let Ok((record, after)) = Record::parse(rest) {
        let kind = record.header().kind;
        let operator = record.parts().find(PartTag::OPERATOR);
        let is_from_file = operator.is_some_and(|part| part.value == OPERATOR.as_bytes());
        if is_from_file && DEFINITIONS.contains(&kind) {
            let index = batch.header.index;
            let kind = kind.name().unwrap_or_default();
            let what = format!("batch {index} has a {kind} record from a node's file");
            return Err(Violation::new(Invariant::Definition, what));
        }
        rest = after;
    }
    Ok(())
}

fn differs(index: u64, node: u64, replay: u64) -> Violation {
    let what = format!("after batch {index} the node's digest is {node:016x}, a replay gives {replay:016x}");
    Violation::new(Invariant::Replay, what)
}
