//! Compares the OUCH output of each past trading day with what the node has recorded in the day's stream directory.
//!
//! Only data with a valid CRC can show a difference. So a damaged or expired file is never taken for a wrong binary.

use super::REMEDY;
use super::report::Days;
use lockstep_journal::storage::DirectStorage;
use lockstep_journal::stream::{DayEnd, StreamDay, StreamMark, StreamMarks, StreamScan};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_storage::streams::day_directories;
use std::path::PathBuf;

/// Bytes of a stream file that are read at a time.
const READ_LENGTH: usize = 128 << 10;

const NOT_REPLAYED: &str = "before the start of the replay";
const NOT_RETAINED: &str = "the node does not retain the stream files";
const DAMAGED: &str = "the node's stream files are damaged, incomplete or unreadable";

pub struct PastDays {
    /// The node's directory of stream directories.
    root: PathBuf,
    /// The messages of the first day that precede the replay. Their checksum comes from a snapshot, not from this
    /// binary.
    skipped: u64,
    /// Oldest first. Consecutive days with the same outcome share an entry, because the report must fit into a pipe.
    days: Vec<Days>,
}

impl PastDays {
    /// `start` describes the streams at the start of the replay.
    pub fn new(root: PathBuf, start: &StreamMarks) -> Self {
        let retained = DirectStorage::open(&root).and_then(|root| day_directories(&root)).unwrap_or_default();
        let mut days = Self { root, skipped: messages(start), days: Vec::new() };
        let first = start.day().directory();
        for name in retained.into_iter().rev().filter(|name| *name < first) {
            days.push(name, 0, Some(NOT_REPLAYED));
        }
        days
    }

    /// Compares the replay's marks at the end of a day. Returns whether all streams could be compared.
    pub fn compare(&mut self, own: &StreamMarks) -> Result<bool, Fatal> {
        let name = own.day().directory();
        let path = self.root.join(&name);
        let is_compared = match DirectStorage::open(&path) {
            Ok(directory) => compare_day(&directory, own)?,
            Err(_) => false,
        };
        let replayed = messages(own) - std::mem::take(&mut self.skipped);
        if is_compared {
            self.push(name, replayed, None);
        } else {
            // Retention may also remove the directory during the comparison.
            let is_expired = matches!(path.try_exists(), Ok(false));
            let why = if is_expired { NOT_RETAINED } else { DAMAGED };
            self.push(name, 0, Some(why));
        }
        Ok(is_compared)
    }

    pub fn report(&self) -> Vec<Days> {
        self.days.clone()
    }

    fn push(&mut self, name: String, messages: u64, not_compared: Option<&str>) {
        match self.days.last_mut() {
            Some(days) if days.not_compared.as_deref() == not_compared => {
                days.last = name;
                days.count += 1;
                days.messages += messages;
            }
            _ => {
                let not_compared = not_compared.map(str::to_owned);
                self.days.push(Days { first: name.clone(), last: name, count: 1, messages, not_compared });
            }
        }
    }
}

fn messages(marks: &StreamMarks) -> u64 {
    marks.iter().map(|(_, mark)| mark.packets).sum()
}

/// Returns whether the directory has a reference for every stream. A difference is an error.
fn compare_day(directory: &DirectStorage, own: &StreamMarks) -> Result<bool, Fatal> {
    let Ok(Some(end)) = DayEnd::read(directory) else { return Ok(false) };
    if end.marks().day() != own.day() {
        return Ok(false);
    }
    let mut is_complete = true;
    let only_of_node = end.sessions().filter(|session| own.get(*session).packets == 0);
    for session in own.iter().map(|(session, _)| session).chain(only_of_node) {
        let replayed = own.get(session);
        let mut sent = end.of(session);
        // Until a day is sealed, its file `ended` has the lengths but no checksums.
        if !end.is_sealed() {
            match checksum_of_file(directory, session, sent) {
                Some(checksum) => sent.checksum = checksum,
                None => {
                    // The lengths of a damaged file's stream are still compared.
                    is_complete = false;
                    sent.checksum = replayed.checksum;
                }
            }
        }
        if sent != replayed {
            return Err(difference(own.day(), session, sent, replayed));
        }
    }
    Ok(is_complete)
}

/// `None` unless the file has all packets of `mark`, each with a valid CRC.
fn checksum_of_file(directory: &DirectStorage, session: u32, mark: StreamMark) -> Option<u32> {
    let mut scan = StreamScan::new(session, mark, false);
    let mut buffer = vec![0; READ_LENGTH];
    while !scan.advance(directory, &mut buffer).ok()? {}
    Some(scan.checksum())
}

fn difference(day: StreamDay, session: u32, sent: StreamMark, replayed: StreamMark) -> Fatal {
    let describe =
        |it: StreamMark| format!("{} messages, {} bytes, checksum {:08x}", it.packets, it.bytes, it.checksum);
    let what = format!(
        "the OUCH stream of session {session} differs on day {}: the node has recorded {}, and this binary has {}. {REMEDY}",
        day.directory(),
        describe(sent),
        describe(replayed),
    );
    Fatal::new(ExitCode::CheckFailed, what)
}
