//! Streams of earlier trading days: a worker reads them for order entry, seals them, and removes
//! expired ones.
//!
//! Old files are not in memory, so no agent's thread may block on them. Order entry sends queries
//! through one bounded queue and receives responses through another. A file is open only while it
//! is read, so any number of readers needs only three file descriptors. Nothing is sent before the
//! whole file is verified.

use super::day_folder;
use super::ended::{days, prune};
use lockstep_api::config::StreamsConfig;
use lockstep_journal::storage::{Storage, StorageError};
use lockstep_journal::stream::{DayEnd, StreamError, StreamScan, read_packets};
use lockstep_runtime::agent::Now;
use lockstep_runtime::helper::{Helper, Turn};
use std::collections::{BTreeSet, VecDeque};
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::time::Duration;

/// Bytes read at a time while a file is verified.
const PIECE_LENGTH: usize = 256 << 10;
/// Pause after each chunk, which leaves the disk and the core free most of the time.
const PAUSE: Duration = Duration::from_micros(200);
/// Interval between scans for files to seal or remove.
const LOOK_PERIOD: Duration = Duration::from_secs(5);
/// Longest wait for a day's end marker. The store writes it shortly after order entry has begun the
/// next day.
const END_PATIENCE: Duration = Duration::from_secs(5);

/// The position of a reader in a session's file of a past day.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StreamPlace {
    pub day: [u8; 10],
    pub session: u32,
    /// Number of the next packet, and where it begins in the file.
    pub number: u64,
    pub offset: u64,
    /// Length of the file.
    pub end: u64,
}

#[derive(Debug)]
enum Question {
    /// Checks that the stream exists and finds the offset of `number`; 0 = after the last message.
    Find {
        reader: u64,
        place: StreamPlace,
        number: u64,
        is_forked: bool,
    },
    /// Reads up to `room` bytes of packets.
    Read {
        reader: u64,
        place: StreamPlace,
        room: usize,
        buffer: Box<[u8]>,
    },
}

/// The response to one query of `reader`.
#[derive(Debug)]
pub enum Answer {
    Found {
        reader: u64,
        place: StreamPlace,
    },
    /// There is no such day or number, or the files do not match what was sent.
    NotThere {
        reader: u64,
    },
    /// Whole packets in the first `length` bytes, and the cursor after them. `length` is 0 if the
    /// file is no longer readable.
    Packets {
        reader: u64,
        length: usize,
        next: StreamPlace,
        buffer: Box<[u8]>,
    },
}

/// Order entry's handle. Dropping it stops the worker.
#[derive(Debug)]
pub struct EarlierStreams {
    questions: SyncSender<Question>,
    answers: Receiver<Answer>,
    pending: usize,
    pending_max: usize,
}

impl EarlierStreams {
    /// Creates the handle, and the worker that reads and maintains the files. `root` is the streams
    /// directory.
    pub fn new<S: Storage>(root: S, config: &StreamsConfig) -> (Self, Library<S>) {
        // Each reader has at most one pending query, and so has the reader that it replaced.
        let pending_max = 2 * config.readers_max as usize + 1;
        let (questions, to_library) = sync_channel(pending_max);
        let (from_library, answers) = sync_channel(pending_max);
        let library = Library {
            root,
            config: config.clone(),
            searches: VecDeque::new(),
            sealing: None,
            unsealable: BTreeSet::new(),
            next_look_ns: 0,
            buffer: vec![0; PIECE_LENGTH],
            questions: to_library,
            next: None,
            answers: from_library,
        };
        let streams = Self {
            questions,
            answers,
            pending: 0,
            pending_max,
        };
        (streams, library)
    }

    fn has_room(&self) -> bool {
        self.pending < self.pending_max
    }

    /// The caller has checked the capacity, so the queue accepts the query unless the worker has
    /// stopped.
    fn ask(&mut self, question: Question) -> bool {
        let asked = self.questions.try_send(question).is_ok();
        self.pending += usize::from(asked);
        asked
    }

    /// Returns false if too many queries are pending. `is_forked`: the tail of the stream may have
    /// been lost, so a number beyond it means its end.
    pub fn find(
        &mut self,
        reader: u64,
        day: [u8; 10],
        session: u32,
        number: u64,
        is_forked: bool,
    ) -> bool {
        let place = StreamPlace {
            day,
            session,
            number: 0,
            offset: 0,
            end: 0,
        };
        self.has_room()
            && self.ask(Question::Find {
                reader,
                place,
                number,
                is_forked,
            })
    }

    /// Takes the buffer, which is returned with the response. Leaves it in place if too many
    /// queries are pending. Returns false if the worker has stopped.
    pub fn read(
        &mut self,
        reader: u64,
        place: StreamPlace,
        room: usize,
        buffer: &mut Option<Box<[u8]>>,
    ) -> bool {
        if !self.has_room() {
            return true;
        }
        buffer.take().is_none_or(|buffer| {
            self.ask(Question::Read {
                reader,
                place,
                room,
                buffer,
            })
        })
    }

    /// The next response, if any. Costs nothing while no query is pending.
    #[inline]
    pub fn poll(&mut self) -> Option<Answer> {
        if self.pending == 0 {
            return None;
        }
        let answer = self.answers.try_recv().ok()?;
        self.pending -= 1;
        Some(answer)
    }
}

/// A search for a stream.
#[derive(Debug)]
struct Search {
    reader: u64,
    place: StreamPlace,
    number: u64,
    is_forked: bool,
    /// Deadline for the day's end marker to appear.
    until_ns: u64,
    scan: Option<StreamScan>,
}

/// The worker that serves the queries.
#[derive(Debug)]
pub struct Library<S: Storage> {
    root: S,
    config: StreamsConfig,
    searches: VecDeque<Search>,
    sealing: Option<Sealing<S>>,
    /// Days whose files do not match what was sent. Each is logged once.
    unsealable: BTreeSet<String>,
    next_look_ns: u64,
    buffer: Vec<u8>,
    questions: Receiver<Question>,
    /// A query that arrived while the worker slept.
    next: Option<Question>,
    answers: SyncSender<Answer>,
}

#[derive(Debug)]
struct Sealing<S> {
    day: String,
    folder: S,
    end: DayEnd,
    after: u32,
}

impl<S: Storage> Helper for Library<S> {
    fn name(&self) -> &'static str {
        "stream-history"
    }

    /// Handles queries first, then one chunk of each search, then background work.
    fn do_work(&mut self, now: Now) -> Turn {
        let question = match self
            .next
            .take()
            .map_or_else(|| self.questions.try_recv(), Ok)
        {
            Ok(question) => Some(question),
            Err(TryRecvError::Empty) => None,
            Err(TryRecvError::Disconnected) => return Turn::Over,
        };
        if let Some(question) = question {
            self.take(question, now);
            return Turn::AtOnce;
        }
        if let Some(search) = self.searches.pop_front() {
            self.search(search, now);
            return Turn::After(PAUSE);
        }
        if let Some(sealing) = self.sealing.take() {
            self.seal(sealing);
            return Turn::After(PAUSE);
        }
        if now.monotonic_ns >= self.next_look_ns {
            self.look();
            self.next_look_ns = now.monotonic_ns + LOOK_PERIOD.as_nanos() as u64;
            return Turn::AtOnce;
        }
        Turn::After(Duration::from_nanos(self.next_look_ns - now.monotonic_ns))
    }

    /// A query ends the sleep.
    fn sleep(&mut self, timeout: Duration) {
        self.next = self.questions.recv_timeout(timeout).ok();
    }
}

impl<S: Storage> Library<S> {
    /// Sends a response. If order entry is gone, the worker stops at its next poll.
    fn answer(&self, answer: Answer) {
        let _ = self.answers.send(answer);
    }

    fn folder(&self, place: &StreamPlace) -> Result<S, StreamError> {
        Ok(self.root.open_folder(&day_folder(&place.day))?)
    }

    fn take(&mut self, question: Question, now: Now) {
        match question {
            Question::Find {
                reader,
                place,
                number,
                is_forked,
            } => self.searches.push_back(Search {
                reader,
                place,
                number,
                is_forked,
                until_ns: now.monotonic_ns + END_PATIENCE.as_nanos() as u64,
                scan: None,
            }),
            Question::Read {
                reader,
                place,
                room,
                mut buffer,
            } => {
                let target = &mut buffer[..room];
                let read = self.folder(&place).and_then(|folder| {
                    let first = (place.session, place.number);
                    read_packets(&folder, first, (place.offset, place.end), target)
                });
                let mut next = place;
                let length = match read {
                    Ok(read) => {
                        next.number += read.count;
                        next.offset += read.stored_length();
                        read.length
                    }
                    Err(error) => {
                        tracing::warn!(day = day_name(&place), %error, "cannot read the rest of an earlier day's stream");
                        0
                    }
                };
                self.answer(Answer::Packets {
                    reader,
                    length,
                    next,
                    buffer,
                });
            }
        }
    }

    fn search(&mut self, mut search: Search, now: Now) {
        let reader = search.reader;
        match self.search_on(&mut search, now) {
            Ok(Some(answer)) => self.answer(answer),
            Ok(None) => self.searches.push_back(search),
            Err(error) => {
                let day = day_name(&search.place);
                tracing::warn!(day, %error, "the stream of an earlier day does not match what was sent: the login is rejected");
                self.answer(Answer::NotThere { reader });
            }
        }
    }

    /// Verifies one chunk. Returns the response once it is known.
    fn search_on(&mut self, search: &mut Search, now: Now) -> Result<Option<Answer>, StreamError> {
        let reader = search.reader;
        let not_there = Ok(Some(Answer::NotThere { reader }));
        // The day is not retained.
        let Ok(folder) = self.folder(&search.place) else {
            return not_there;
        };
        let Some(scan) = &mut search.scan else {
            let Some(end) = DayEnd::read(&folder)? else {
                let waits = now.monotonic_ns < search.until_ns;
                return if waits { Ok(None) } else { not_there };
            };
            let mark = end.of(search.place.session);
            if search.number == 0 || (search.is_forked && search.number > mark.packets) {
                search.number = mark.packets + 1;
            }
            if search.number > mark.packets + 1 {
                return not_there;
            }
            let (session, sealed) = (search.place.session, end.is_sealed());
            search.place.end = mark.stored_length();
            search.scan = Some(StreamScan::new(session, mark, search.number, sealed));
            return Ok(None);
        };
        if !scan.advance(&folder, &mut self.buffer)? {
            return Ok(None);
        }
        let offset = scan.offset();
        Ok(Some(Answer::Found {
            reader,
            place: StreamPlace {
                number: search.number,
                offset,
                ..search.place
            },
        }))
    }

    /// Removes expired days, and selects the latest unsealed past day for sealing.
    fn look(&mut self) {
        let days = days(&self.root).unwrap_or_default();
        let Some((current, earlier)) = days.split_first() else {
            return;
        };
        match prune(&self.root, &self.config, current) {
            Ok(removed) if removed.is_empty() => {}
            Ok(removed) => tracing::info!(days = removed.join(", "), "removed old stream files"),
            Err(error) => tracing::warn!(%error, "old stream files cannot be removed"),
        }
        for day in earlier {
            if self.unsealable.contains(day) {
                continue;
            }
            let Ok(folder) = self.root.open_folder(day) else {
                continue;
            };
            match DayEnd::read(&folder) {
                Ok(Some(end)) if end.is_sealed() => {}
                Ok(Some(end)) => {
                    self.sealing = Some(Sealing {
                        day: day.clone(),
                        folder,
                        end,
                        after: 0,
                    });
                    return;
                }
                Ok(None) => self.give_up(
                    day,
                    "they are incomplete, and the log to rebuild them is gone",
                ),
                Err(error) => {
                    tracing::warn!(day, %error, "cannot read the stream files of an earlier day; retrying")
                }
            }
        }
    }

    fn seal(&mut self, mut sealing: Sealing<S>) {
        let Sealing {
            folder, end, after, ..
        } = &mut sealing;
        match end.seal(folder, *after, &mut self.buffer) {
            Ok(Some(session)) => {
                sealing.after = session;
                self.sealing = Some(sealing);
            }
            // Further days may be waiting.
            Ok(None) => self.next_look_ns = 0,
            Err(StreamError::Storage(error)) if !matches!(error, StorageError::NotFound { .. }) => {
                tracing::warn!(day = sealing.day, %error, "cannot seal the stream files of an earlier day; retrying");
            }
            Err(error) => self.give_up(&sealing.day, &error.to_string()),
        }
    }

    fn give_up(&mut self, day: &str, why: &str) {
        tracing::warn!(
            day,
            why,
            "stream files of an earlier day are unusable: logins that request it are rejected"
        );
        self.unsealable.insert(day.to_owned());
    }
}

fn day_name(place: &StreamPlace) -> String {
    String::from_utf8_lossy(&place.day).trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_journal::storage::MemoryStorage;

    /// Regression: a participant repeatedly requested earlier days and disconnected. Each query
    /// stayed queued, and other readers lost their connections because the queue was full.
    #[test]
    fn reader_waits_while_query_queue_is_full() {
        let config = StreamsConfig {
            readers_max: 1,
            ..StreamsConfig::default()
        };
        let (mut streams, mut library) = EarlierStreams::new(MemoryStorage::new(), &config);
        let day = *b"  20261121";
        while streams.find(1, day, 1, 1, false) {}
        let place = StreamPlace {
            day,
            session: 1,
            number: 1,
            offset: 0,
            end: 10,
        };
        let mut buffer = Some(vec![0; 8192].into_boxed_slice());
        assert!(streams.read(2, place, 8192, &mut buffer));
        assert!(buffer.is_some(), "the buffer is left for a retry");
        while buffer.is_some() {
            library.do_work(Now { monotonic_ns: 0 });
            streams.poll();
            assert!(streams.read(2, place, 8192, &mut buffer));
        }
    }
}
