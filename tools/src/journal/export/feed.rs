//! Exports a trading day as the public market data feed (`lockstep_feed`), one file for each trading session.
//!
//! A day that was reopened has more than one trading session.

use super::super::output::Failure;
use super::super::replay::LogSink;
use super::{NewFile, Written};
use lockstep_core::StateMachine;
use lockstep_feed::{Feed, Output};
use lockstep_journal::BatchHeader;
use lockstep_record::event::{Control, Delivery, Event, EventSink};
use lockstep_record::{Record, Sequence};
use lockstep_runtime::fatal::ExitCode;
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

    /// Writes a length of zero, which ends the file.
    fn end(&mut self) -> io::Result<()> {
        self.file.write_all(&[0, 0])
    }
}

/// The files of the requested day.
struct Files {
    /// The requested date or trading session; `None` = the last date.
    wanted: Option<String>,
    directory: PathBuf,
    /// Date of the day that was written; 0 = none.
    date: u32,
    /// Names of the sessions that were written.
    sessions: Vec<String>,
    /// Files of that day's earlier sessions.
    earlier: Vec<ItchFile>,
    current: ItchFile,
    complete: bool,
    failure: Option<Failure>,
}

impl Files {
    fn is_wanted_session(&self, name: &str) -> bool {
        // The first session of a day is named after the date, and a date selects all sessions of
        // that day.
        let is_date = |wanted: &str| wanted.bytes().all(|byte| byte.is_ascii_digit());
        let wanted = self.wanted.as_deref();
        wanted.is_some_and(|wanted| !is_date(wanted) && wanted.eq_ignore_ascii_case(name))
    }

    fn wants(&self, date: u32, name: &str) -> bool {
        let wanted = self.wanted.as_ref();
        wanted.is_none_or(|wanted| *wanted == date.to_string()) || self.is_wanted_session(name)
    }

    /// The venue names sessions after their date. If a log has other names, its files are named by date, with a number
    /// if the date has several sessions.
    fn file_stem(&self, date: u32, name: &str) -> String {
        let date_text = date.to_string();
        let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric());
        if is_plain && name.starts_with(&date_text) {
            name.to_owned()
        } else if lockstep_record::SessionName::parse(name.as_bytes())
            .is_some_and(|name| name.timeline != 0)
        {
            format!("{date_text}-{name}")
        } else if self.date == date {
            format!("{date_text}-{}", self.sessions.len() + 1)
        } else {
            date_text
        }
    }

    fn keep(&mut self, written: io::Result<()>) {
        if let Err(error) = written {
            let failure = self.current.file.failed(&error);
            self.failure.get_or_insert(failure);
        }
    }
}

impl Output for Files {
    fn begin(&mut self, date: u32, session: &str) -> bool {
        if !self.wants(date, session) {
            return false;
        }
        let name = format!("{}.itch", self.file_stem(date, session));
        let file = match NewFile::begin(&self.directory, &name) {
            Ok(file) => file,
            Err(failure) => {
                self.failure.get_or_insert(failure);
                return false;
            }
        };
        let before = std::mem::replace(&mut self.current, ItchFile { file, messages: 0 });
        if self.date == date {
            self.earlier.push(before);
        } else {
            self.earlier.clear();
            self.sessions.clear();
        }
        self.sessions.push(session.to_owned());
        self.date = date;
        self.complete = false;
        true
    }

    fn message(&mut self, message: &[u8]) {
        let written = self.current.message(message);
        self.keep(written);
    }

    fn end(&mut self) {
        let written = self.current.end();
        self.keep(written);
        self.complete = true;
    }
}

/// Receives the events of a replay and writes the requested day.
pub struct DayFeed {
    feed: Feed<Files>,
    /// Date of the last day that began before the replayed part.
    date_before: u32,
}

impl DayFeed {
    pub fn new(wanted: Option<String>, directory: &Path) -> Result<Self, Failure> {
        // This placeholder is never written. Creating it fails early if the directory is not
        // writable.
        let file = NewFile::begin(directory, "day.itch")?;
        let files = Files {
            wanted,
            directory: directory.to_owned(),
            date: 0,
            sessions: Vec::new(),
            earlier: Vec::new(),
            current: ItchFile { file, messages: 0 },
            complete: false,
            failure: None,
        };
        Ok(Self {
            feed: Feed::new(files),
            date_before: 0,
        })
    }

    pub fn report(&self) -> Value {
        let files = self.feed.output();
        json!({ "day": files.date, "sessions": files.sessions, "complete": files.complete })
    }

    /// Returns whether the requested day began in the replayed part.
    pub fn has_day(&self) -> bool {
        self.feed.output().date != 0
    }

    /// Returns whether the requested day had a session before the replayed part, which would then be missing.
    pub fn misses_earlier_session(&self) -> bool {
        let files = self.feed.output();
        let is_one_wanted = files
            .sessions
            .iter()
            .any(|name| files.is_wanted_session(name));
        files.date != 0 && files.date == self.date_before && !is_one_wanted
    }

    /// Gives each session's file its final name.
    pub fn finish(self) -> Result<Vec<Written>, Failure> {
        let files = self.feed.into_output();
        if files.date == 0 {
            let message = match files.wanted {
                Some(wanted) => format!("no trading day or session {wanted} is in the log"),
                None => "no trading day is in the log".to_owned(),
            };
            return Err(Failure::new(ExitCode::CheckFailed, message));
        }
        let mut written = files.earlier;
        written.push(files.current);
        for itch in &written {
            itch.file.refuse_to_overwrite()?;
        }
        let written = written.into_iter().map(|itch| {
            let (path, bytes) = itch.file.finish()?;
            Ok(Written {
                name: "itch",
                path,
                bytes,
                count: itch.messages,
            })
        });
        written.collect()
    }
}

impl EventSink for DayFeed {
    fn record(&mut self, sequence: Sequence, record: &Record<'_>) {
        self.feed.record(sequence, record);
    }

    fn defined(&mut self, record: &Record<'_>) {
        self.feed.defined(record);
    }

    fn deliver(&mut self, to: &Delivery, event: Event<'_>) {
        self.feed.deliver(to, event);
    }

    fn control(&mut self, control: &Control) {
        self.feed.control(control);
    }
}

impl LogSink for DayFeed {
    fn begin(&mut self, machine: &StateMachine) -> Result<(), Failure> {
        self.feed.begin(machine);
        self.date_before = machine.day().date;
        Ok(())
    }

    fn batch(&mut self, header: &BatchHeader) {
        self.feed.batch(header.timestamp);
    }

    fn batch_applied(&mut self, machine: &StateMachine) -> Result<(), Failure> {
        let result = self.feed.batch_applied(machine);
        if let Some(failure) = self.feed.output_mut().failure.take() {
            return Err(failure);
        }
        result.map_err(|error| Failure::new(ExitCode::CheckFailed, error.to_string()))
    }
}
