//! Exports the public market data feed (`lockstep_feed`), one self-contained file for each trading day.
//!
//! A day that was reopened has more than one trading session, and a file for each.

use super::super::output::Failure;
use super::super::replay::LogSink;
use super::selection::{Day, Selection};
use super::{NewFile, Written};
use lockstep_core::{Capacity, StateMachine};
use lockstep_feed::{Checkpoint, Feed, FeedDay, Output, StreamId};
use lockstep_journal::BatchHeader;
use lockstep_record::event::{Control, Delivery, Event, EventSink};
use lockstep_record::{InstrumentId, Locate, Record, Sequence, SessionName};
use serde_json::{Value, json};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// An unfinished BinaryFILE. Each message is length-prefixed.
struct ItchFile {
    file: NewFile,
    messages: u64,
}

impl ItchFile {
    fn message(&mut self, message: &[u8]) -> io::Result<()> {
        self.messages += 1;
        self.file.write_all(&(message.len() as u16).to_be_bytes())?;
        self.file.write_all(message)
    }

    fn finish(self) -> Result<Written, Failure> {
        let (path, bytes) = self.file.finish()?;
        Ok(Written {
            name: "itch",
            path,
            bytes,
            count: self.messages,
        })
    }
}

/// The files of the selected days.
#[derive(Default)]
struct Files {
    directory: PathBuf,
    selection: Selection,
    /// The day and time of the current event.
    day: Day,
    timestamp: u64,
    /// Date, session name and file stem of each file that was begun.
    begun: Vec<(u32, String, String)>,
    written: Vec<Written>,
    current: Option<ItchFile>,
    failure: Option<Failure>,
}

impl Files {
    /// A file is named after its session if that begins with the date. Otherwise it is named by date, with a number if the
    /// name is taken.
    fn file_stem(&self, day: u32, name: &str) -> String {
        let date = day.to_string();
        let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric());
        let stem = match SessionName::parse(name.as_bytes()) {
            _ if is_plain && name.starts_with(&date) => name.to_owned(),
            Some(parsed) if parsed.timeline != 0 => format!("{date}-{name}"),
            _ => date,
        };
        if self.begun.iter().all(|(_, _, other)| *other != stem) {
            return stem;
        }
        let earlier = self.begun.iter().filter(|(other, ..)| *other == day);
        format!("{stem}-{}", earlier.count() + 1)
    }

    fn fail(&mut self, failure: Failure) {
        self.failure.get_or_insert(failure);
        self.current = None;
    }
}

impl Output for Files {
    fn begin_day(&mut self, day: &FeedDay) {
        self.end_session();
        let (date, session) = (day.date, day.session());
        if !self.selection.contains(&self.day, self.timestamp) {
            return;
        }
        let stem = self.file_stem(date, session);
        match NewFile::create(&self.directory, &format!("{stem}.itch")) {
            Ok(file) => self.current = Some(ItchFile { file, messages: 0 }),
            Err(failure) => self.fail(failure),
        }
        self.begun.push((date, session.to_owned(), stem));
    }

    fn message(&mut self, stream: StreamId, _: u64, message: &[u8]) {
        if let Some(current) = &mut self.current
            && stream == StreamId::ITCH
            && let Err(error) = current.message(message)
        {
            let failure = current.file.failed(&error);
            self.fail(failure);
        }
    }

    fn end_session(&mut self) {
        let Some(mut current) = self.current.take() else {
            return;
        };
        // A length of zero ends the file.
        let ended = current.file.write_all(&[0, 0]);
        let ended = ended.map_err(|error| current.file.failed(&error));
        match ended.and_then(|()| current.finish()) {
            Ok(written) => self.written.push(written),
            Err(failure) => self.fail(failure),
        }
    }
}

/// Receives the events of a replay and writes the selected days.
pub struct DayFeed {
    feed: Feed<Files>,
}

impl DayFeed {
    pub fn new(selection: Selection, directory: &Path) -> Self {
        let feed = Feed::resume(
            &StateMachine::new(Capacity::default()),
            Checkpoint::default(),
            Files {
                selection,
                directory: directory.to_owned(),
                ..Files::default()
            },
        );
        Self { feed }
    }

    /// The last day, the session of each file, and whether the last file reaches the end of its day.
    pub fn report(&self) -> Value {
        let files = self.feed.output();
        let day = files.begun.last().map(|(date, ..)| date);
        let sessions: Vec<_> = files.begun.iter().map(|(_, name, _)| name).collect();
        json!({ "day": day, "sessions": sessions, "complete": files.current.is_none() })
    }

    pub fn finish(self) -> Result<Vec<Written>, Failure> {
        let mut files = self.feed.into_output();
        files
            .written
            .extend(files.current.map(ItchFile::finish).transpose()?);
        Ok(files.written)
    }
}

impl EventSink for DayFeed {
    fn record(&mut self, sequence: Sequence, record: &Record<'_>) {
        self.feed.record(sequence, record);
    }

    fn defined(&mut self, record: &Record<'_>) {
        self.feed.defined(record);
    }

    fn listed(&mut self, instrument: InstrumentId, locate: Locate) {
        self.feed.listed(instrument, locate);
    }

    fn deliver(&mut self, to: &Delivery, event: Event<'_>) {
        self.feed.deliver(to, event);
    }

    fn control(&mut self, control: &Control) {
        self.feed.output_mut().day.follow(control);
        self.feed.control(control);
    }
}

impl LogSink for DayFeed {
    fn begin(&mut self, machine: &StateMachine) -> Result<(), Failure> {
        let files = std::mem::take(self.feed.output_mut());
        self.feed = Feed::resume(machine, Checkpoint::default(), files);
        self.feed.output_mut().day = Day::of(machine);
        Ok(())
    }

    fn batch(&mut self, header: &BatchHeader) {
        self.feed.batch(header.timestamp);
        let files = self.feed.output_mut();
        files.timestamp = header.timestamp;
    }

    fn batch_applied(&mut self, machine: &StateMachine) -> Result<(), Failure> {
        self.feed.batch_applied(machine);
        if let Some(failure) = self.feed.output_mut().failure.take() {
            return Err(failure);
        }
        Ok(())
    }

    fn is_done(&self) -> bool {
        let files = self.feed.output();
        files.selection.ends_before(&files.day)
    }
}
