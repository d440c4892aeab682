//! Exports the ITCH stream with the bytes and numbers of the live feed, one file for each trading day.
//!
//! A day that was reopened has more than one trading session, and a file for each. A file that begins within a session
//! has a GLIMPSE snapshot beside it, with the book before its first message.

use super::selection::{Day, Selection};
use super::{NewFile, Written};
use crate::print::output::Failure;
use crate::replay::LogSink;
use lockstep_core::{Capacity, StateMachine};
use lockstep_feed::{Checkpoint, Feed, FeedDay, Mark, Output, StreamId};
use lockstep_journal::BatchView;
use lockstep_record::command::DayRoll;
use lockstep_record::{Record, SessionName};
use lockstep_wire::itch::EndOfSnapshot;
use serde_json::{Value, json};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// An unfinished BinaryFILE. Each message is length-prefixed.
struct ItchFile {
    /// The file name extension.
    kind: &'static str,
    file: NewFile,
    messages: u64,
}

impl ItchFile {
    fn create(directory: &Path, stem: &str, kind: &'static str) -> Result<Self, Failure> {
        Ok(Self { kind, file: NewFile::create(directory, &format!("{stem}.{kind}"))?, messages: 0 })
    }

    fn message(&mut self, message: &[u8]) -> Result<(), Failure> {
        self.messages += 1;
        self.frame(message).map_err(|error| self.file.failed(&error))
    }

    fn frame(&mut self, message: &[u8]) -> io::Result<()> {
        self.file.write_all(&(message.len() as u16).to_be_bytes())?;
        self.file.write_all(message)
    }

    /// Marks the file as complete with a length of zero, and finishes it.
    fn end(mut self) -> Result<Written, Failure> {
        self.frame(&[]).map_err(|error| self.file.failed(&error))?;
        self.finish()
    }

    fn finish(self) -> Result<Written, Failure> {
        let (path, bytes) = self.file.finish()?;
        Ok(Written { name: self.kind, path, bytes, count: self.messages })
    }
}

/// The part of a session's stream that one file holds.
struct Slice {
    date: u32,
    session: String,
    stem: String,
    first_number: u64,
    /// Of the session's stream, from its beginning to the end of the file.
    checksum: u64,
}

/// The files of the selected days.
#[derive(Default)]
pub struct Files {
    directory: PathBuf,
    selection: Selection,
    /// The day and time of the current event.
    day: Day,
    timestamp: u64,
    itch: Mark,
    /// During a batch that may begin a file within a session: the messages that build the current book. A snapshot can
    /// be taken only between batches, so the batch's messages so far follow it.
    book: Option<Vec<Box<[u8]>>>,
    slices: Vec<Slice>,
    written: Vec<Written>,
    current: Option<ItchFile>,
    failure: Option<Failure>,
}

impl Files {
    /// A file is named after its session if that begins with the date. Otherwise it is named by date, with a number if
    /// the name is taken.
    fn file_stem(&self, day: u32, name: &str) -> String {
        let date = day.to_string();
        let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric());
        let stem = match SessionName::parse(name.as_bytes()) {
            _ if is_plain && name.starts_with(&date) => name.to_owned(),
            Some(parsed) if parsed.timeline != 0 => format!("{date}-{name}"),
            _ => date,
        };
        if self.slices.iter().all(|slice| slice.stem != stem) {
            return stem;
        }
        let earlier = self.slices.iter().filter(|slice| slice.date == day);
        format!("{stem}-{}", earlier.count() + 1)
    }

    fn is_selected(&self) -> bool {
        self.day.is_open && self.selection.contains(&self.day, self.timestamp)
    }

    fn begin_file(&mut self) -> Result<(), Failure> {
        let session = String::from_utf8_lossy(self.day.session_name.trim_ascii());
        let stem = self.file_stem(self.day.date, &session);
        let next_number = self.itch.count + 1;
        let file = ItchFile::create(&self.directory, &stem, "itch")?;
        if next_number > 1 {
            let book = self.book.as_ref();
            let book = book.expect("a snapshot is taken before each batch that joins or rolls");
            let mut snapshot = ItchFile::create(&self.directory, &stem, "glimpse")?;
            book.iter().try_for_each(|message| snapshot.message(message))?;
            let mut end = [0; EndOfSnapshot::LENGTH];
            EndOfSnapshot { next_number }.encode(&mut end);
            snapshot.message(&end)?;
            self.written.push(snapshot.end()?);
        }
        self.current = Some(file);
        self.slices.push(Slice {
            date: self.day.date,
            session: session.into_owned(),
            stem,
            first_number: next_number,
            checksum: self.itch.checksum,
        });
        Ok(())
    }

    fn end_file(&mut self) -> Result<(), Failure> {
        let ended = self.current.take().map(ItchFile::end).transpose()?;
        self.written.extend(ended);
        Ok(())
    }

    /// Keeps the first failure for the end of the batch, because [`Output`] cannot fail.
    fn attempt(&mut self, step: impl FnOnce(&mut Self) -> Result<(), Failure>) {
        if self.failure.is_none() {
            self.failure = step(self).err();
        }
    }
}

impl Output for Files {
    fn begin_day(&mut self, day: &FeedDay) {
        self.attempt(Self::end_file);
        self.day = Day { date: day.date, session_name: day.session_name, is_open: true };
        if !day.is_rolled {
            self.itch = Mark::default();
            self.book.iter_mut().for_each(Vec::clear);
        }
        if self.is_selected() {
            self.attempt(Self::begin_file);
        }
    }

    fn message(&mut self, stream: StreamId, _: Mark, message: &[u8]) {
        if stream != StreamId::ITCH {
            return;
        }
        self.itch.add(message);
        if let Some(book) = &mut self.book {
            book.push(message.into());
        }
        self.attempt(|files| match (&mut files.current, files.slices.last_mut()) {
            (Some(file), Some(slice)) => {
                slice.checksum = files.itch.checksum;
                file.message(message)
            }
            _ => Ok(()),
        });
    }

    fn end_session(&mut self) {
        self.day.is_open = false;
        self.attempt(Self::end_file);
    }
}

/// Creates the sink of a replay that writes the selected days to `directory`.
pub fn new(selection: Selection, directory: &Path) -> Feed<Files> {
    let files = Files { selection, directory: directory.to_owned(), ..Files::default() };
    let machine = StateMachine::new(Capacity::default());
    Feed::resume(&machine, Checkpoint::default(), files)
}

/// The last day; session, first number and checksum of each ITCH file; whether the last one reaches the end of its day;
/// and the checksum of all streams after the last replayed batch, which nodes compare.
pub fn report(feed: &Feed<Files>) -> Value {
    let files = feed.output();
    let each = |field: fn(&Slice) -> Value| files.slices.iter().map(field).collect::<Value>();
    json!({
        "day": files.slices.last().map(|slice| slice.date),
        "sessions": each(|slice| slice.session.as_str().into()),
        "first_numbers": each(|slice| slice.first_number.into()),
        "itch_checksums": each(|slice| format!("{:016x}", slice.checksum).into()),
        "complete": files.current.is_none(),
        "feed_checksum": format!("{:016x}", feed.checkpoint().checksum()),
    })
}

/// Finishes the last file. Returns the ITCH files in log order, then the snapshots.
pub fn finish(feed: Feed<Files>) -> Result<Vec<Written>, Failure> {
    let mut files = feed.into_output();
    if let Some(failure) = files.failure {
        return Err(failure);
    }
    let last = files.current.map(ItchFile::finish).transpose()?;
    files.written.extend(last);
    files.written.sort_by_key(|file| file.name != "itch");
    Ok(files.written)
}

impl LogSink for Feed<Files> {
    fn resume(&mut self, machine: &StateMachine, checkpoint: Checkpoint) {
        let mut files = std::mem::take(self.output_mut());
        (files.day, files.itch) = (Day::of(machine), checkpoint.mark(StreamId::ITCH));
        *self = Feed::resume(machine, checkpoint, files);
    }

    fn before_batch(&mut self, batch: &BatchView<'_>, machine: &StateMachine) {
        let files = self.output_mut();
        files.timestamp = batch.header.timestamp;
        let joins = files.slices.is_empty() && files.is_selected();
        if joins || has_roll(batch) {
            let mut book = Vec::new();
            self.glimpse(machine, |message| book.push(message.into()));
            // End of Snapshot is written with the file's first number.
            book.pop();
            self.output_mut().book = Some(book);
        }
        if joins {
            self.output_mut().attempt(Files::begin_file);
        }
        Feed::batch(self, batch.header.timestamp);
    }

    fn batch_applied(&mut self, machine: &StateMachine) -> Result<(), Failure> {
        Feed::batch_applied(self, machine);
        let files = self.output_mut();
        files.book = None;
        files.failure.take().map_or(Ok(()), Err)
    }

    fn is_done(&self) -> bool {
        let files = self.output();
        files.selection.ends_before(&files.day)
    }
}

fn has_roll(batch: &BatchView<'_>) -> bool {
    let mut rest = batch.body();
    while let Ok((record, after)) = Record::parse(rest) {
        if record.body::<DayRoll>().is_some() {
            return true;
        }
        rest = after;
    }
    false
}
