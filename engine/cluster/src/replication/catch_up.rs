//! The worker that reads old batches from the segments for lagging peers, and files for state sync and repairs. So
//! neither holds up the log buffer.

use crate::mailbox::{self, Requester, Responder};
use lockstep_journal::archive::{Archive, LayeredStorage};
use lockstep_journal::directory::JournalMeta;
use lockstep_journal::reader::{JournalReader, ReadError, ReadOptions, TermAt, oldest_index, terms_before};
use lockstep_journal::repair::{FileName, FileServer};
use lockstep_journal::state_sync::{Chunk, ChunkPosition, StateSyncSender};
use lockstep_journal::storage::Storage;
use lockstep_journal::{Checksum, LogBuffer, LogPosition, LogTail};
use lockstep_pipeline::status::repairs::Repairs;
use lockstep_runtime::agent::Now;
use lockstep_runtime::event_log::Warnings;
use lockstep_runtime::worker::{Wake, Worker};
use std::sync::Arc;
use std::time::Duration;

/// A response ends with the batch that reaches this size.
const RESPONSE_BYTES: usize = 1 << 20;
/// While files are open for a state sync, the interval between checks whether the new node has
/// abandoned it.
const IDLE_PAUSE: Duration = Duration::from_secs(60);

/// A request for the batches `first..=last`, for a peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BatchRange {
    pub peer: usize,
    pub first: u64,
    pub last: u64,
}

/// A prefix of the requested batches; empty if the disk does not have them (yet).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ReadBatches {
    pub peer: usize,
    pub first: u64,
    pub bytes: Vec<u8>,
    /// Where each batch ends in `bytes`.
    pub ends: Vec<usize>,
    /// The requested batches are no longer in the journal, which begins with this one.
    pub oldest: Option<u64>,
}

impl ReadBatches {
    /// Returns a batch, if the response contains it.
    pub fn get(&self, index: u64) -> Option<&[u8]> {
        let at = usize::try_from(index.checked_sub(self.first)?).ok()?;
        let begin = match at {
            0 => 0,
            _ => *self.ends.get(at - 1)?,
        };
        self.bytes.get(begin..*self.ends.get(at)?)
    }
}

/// Uncommitted batches that a leader is about to replace.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplacedBatches {
    pub position: LogPosition,
    pub bytes: Vec<u8>,
    /// The sequence numbers of their records.
    pub records: std::ops::Range<u64>,
}

impl ReplacedBatches {
    /// Saves the batches in a `.cut` file, and logs that. A failure does not stop the node, which could otherwise never
    /// follow its leader.
    fn keep<S: Storage>(&self, storage: &S) {
        let kept = match lockstep_journal::recovery::keep_replaced(storage, self.position, &self.bytes) {
            Ok(Some(name)) => format!("they are saved in {}/{name}", storage.describe()),
            Ok(None) => "there is no space to save them".to_owned(),
            Err(error) => format!("they cannot be saved: {error}"),
        };
        tracing::warn!(
            "cluster: the leader replaces records {} to {}, which are not known to be committed; {kept}",
            self.records.start,
            self.records.end - 1
        );
    }
}

/// A request to the catch-up reader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ReadRequest {
    Batches(BatchRange),
    /// The terms of the batches from `needed` to `known`, also of those in the archive. The archive may hold years, and
    /// no other peer is served while it is read.
    Terms {
        needed: u64,
        known: TermAt,
    },
    /// A chunk of a file, for a peer.
    Chunk(usize, ChunkPosition),
    /// The only write: it saves the batches in a `.cut` file.
    Keep(ReplacedBatches),
}

#[derive(Debug)]
pub enum ReadResponse {
    Batches(ReadBatches),
    /// The first batch of each term, from the oldest one that can be read. Empty: there are none.
    Terms(Vec<TermAt>),
    Chunk(ReadChunk),
    Kept,
}

/// A state sync chunk that was read for a peer.
#[derive(Debug)]
pub struct ReadChunk {
    pub peer: usize,
    /// The position that the peer requested.
    pub requested: ChunkPosition,
    /// Its list is empty if the files no longer exist.
    pub chunk: Chunk,
    /// The checksum of the chunk's bytes. It is computed here to spare the agent's thread.
    pub checksum: u32,
}

impl ReadChunk {
    pub fn new(peer: usize, requested: ChunkPosition, chunk: Chunk) -> Self {
        Self { peer, requested, checksum: checksum(&chunk.bytes), chunk }
    }
}

/// Reads a chunk of a file that a peer requests by name. If that fails, the chunk is empty.
pub fn read_file<S: Storage>(
    files: &mut FileServer<S>,
    at: ChunkPosition,
    (commit_index, end): (u64, LogPosition),
    warnings: &mut Warnings,
    now_ns: u64,
) -> Chunk {
    files.read(at, commit_index, end).unwrap_or_else(|error| {
        let warning = format_args!("cluster: cannot read a file for a peer's repair: {error}");
        warnings.warn(now_ns, warning);
        Chunk { at, ..Chunk::default() }
    })
}

/// The worker that serves [`ReadRequest`]s.
#[derive(Debug)]
pub struct CatchUpReader<S: Storage> {
    storage: S,
    /// Holds the segments that retention has removed.
    archive: Option<S>,
    meta: JournalMeta,
    requests: Responder<ReadRequest, ReadResponse>,
    offer: StateSyncSender<S>,
    files: FileServer<S>,
    /// When `files` was last used.
    served_ns: Option<u64>,
    /// Whether open files or memory must be released after [`IDLE_PAUSE`].
    is_holding: bool,
    buffer: Arc<LogBuffer>,
    repairs: Arc<Repairs>,
    /// It continues after the last batch that was read.
    reader: Option<JournalReader<LayeredStorage<S>>>,
    /// Peers repeat a request for as long as it fails.
    warnings: Warnings,
}

impl<S: Storage> CatchUpReader<S> {
    pub fn new(
        storage: S,
        archive: Option<S>,
        streams: Option<S>,
        meta: JournalMeta,
        buffer: Arc<LogBuffer>,
        repairs: Arc<Repairs>,
    ) -> (Self, Requester<ReadRequest, ReadResponse>) {
        let (requester, requests) = mailbox::create();
        let offer = StateSyncSender::new(storage.clone(), streams.clone(), meta, Arc::clone(&buffer));
        let length = meta.segment_data_length;
        let worker = Self {
            files: FileServer::new(Some(storage.clone()), streams, archive.clone(), length),
            served_ns: None,
            is_holding: false,
            buffer,
            repairs,
            storage,
            archive,
            meta,
            requests,
            offer,
            reader: None,
            warnings: Warnings::default(),
        };
        (worker, requester)
    }

    /// The journal layered over the current content of its archive.
    fn with_archive(&mut self, now_ns: u64) -> LayeredStorage<S> {
        let opened = self.archive.clone().map(Archive::open);
        match opened {
            Some(Ok(archive)) => LayeredStorage::with_archive(self.storage.clone(), archive),
            Some(Err(error)) => {
                self.warnings.warn(now_ns, format_args!("cluster: the archive cannot be read: {error}"));
                LayeredStorage::new(self.storage.clone())
            }
            None => LayeredStorage::new(self.storage.clone()),
        }
    }

    fn find(&mut self, wanted: &BatchRange, now_ns: u64) -> Result<ReadBatches, ReadError> {
        // Sampled before the read, because a batch after it may not be written yet.
        let end = self.buffer.commit_position().min(self.buffer.durable_position());
        let journal = LayeredStorage::new(self.storage.clone());
        let (mut found, mut stop) = self.read(wanted, journal)?;
        if found.ends.is_empty() {
            let oldest = oldest_index(&self.storage, &self.meta)?;
            if oldest.is_some_and(|oldest| oldest > wanted.first) {
                let storage = self.with_archive(now_ns);
                let archived = self.read(wanted, storage);
                // An archive that cannot be read is one that lacks the batches.
                (found, stop) = archived.unwrap_or((found, stop));
                found.oldest = oldest.filter(|_| found.ends.is_empty());
            }
        }
        // Batches before all that this node has are not damaged. The replica has them fetched.
        let is_trimmed = found.oldest.is_some() && stop == LogPosition(0);
        if found.ends.is_empty() && stop < end && !is_trimmed {
            // The unreadable batch is there, or begins the next segment.
            let number = stop.segment(self.meta.segment_data_length);
            self.repairs.report_unreadable(FileName::Segment(number));
            self.repairs.report_unreadable(FileName::Segment(number + 1));
        }
        Ok(found)
    }

    /// Also returns the position at which it has stopped.
    fn read(
        &mut self,
        wanted: &BatchRange,
        storage: LayeredStorage<S>,
    ) -> Result<(ReadBatches, LogPosition), ReadError> {
        let mut found = ReadBatches { peer: wanted.peer, first: wanted.first, ..ReadBatches::default() };
        let continues = |reader: &JournalReader<_>| reader.tail().index + 1 == wanted.first;
        let mut reader = match self.reader.take().filter(continues) {
            Some(reader) => reader,
            None => {
                let all = ReadOptions { from: LogTail::EMPTY, ..ReadOptions::ALL };
                JournalReader::concurrent(storage, &self.meta, all).seek_index(wanted.first)?
            }
        };
        while reader.tail().index < wanted.last && found.bytes.len() < RESPONSE_BYTES {
            let next = wanted.first + found.ends.len() as u64;
            match reader.next_batch()? {
                Some(batch) if batch.header.index == next => {
                    batch.copy_to(&mut found.bytes);
                    found.ends.push(found.bytes.len());
                }
                // Older batches were removed, or this one is not written yet.
                _ => break,
            }
        }
        // If the reader found nothing, the batch at its position may have been truncated. So it is
        // not reused.
        let stop = reader.tail().position;
        self.reader = (!found.ends.is_empty()).then_some(reader);
        Ok((found, stop))
    }

    fn serve(&mut self, request: &ReadRequest, now: Now) -> ReadResponse {
        let now_ns = now.monotonic_ns;
        match request {
            ReadRequest::Keep(batches) => {
                batches.keep(&self.storage);
                ReadResponse::Kept
            }
            ReadRequest::Batches(wanted) => ReadResponse::Batches(self.find(wanted, now_ns).unwrap_or_else(|error| {
                let batch = wanted.first;
                self.warnings.warn(now_ns, format_args!("cannot serve a lagging peer from batch {batch}: {error}"));
                ReadBatches { peer: wanted.peer, ..ReadBatches::default() }
            })),
            ReadRequest::Chunk(peer, at) if FileName::of(*at).is_some() => {
                self.served_ns = Some(now_ns);
                let end = (self.buffer.commit_index(), self.buffer.durable_position());
                let chunk = read_file(&mut self.files, *at, end, &mut self.warnings, now_ns);
                ReadResponse::Chunk(ReadChunk::new(*peer, *at, chunk))
            }
            ReadRequest::Chunk(peer, at) => {
                let chunk = self.offer.read(*peer, *at, now_ns);
                let chunk = chunk.unwrap_or_else(|error| {
                    self.warnings
                        .warn(now_ns, format_args!("cluster: cannot read this node's files for a state sync: {error}"));
                    None
                });
                ReadResponse::Chunk(ReadChunk::new(*peer, *at, chunk.unwrap_or_default()))
            }
            ReadRequest::Terms { needed, known } => {
                let terms = terms_before(&self.with_archive(now_ns), &self.meta, *known, *needed);
                ReadResponse::Terms(terms.unwrap_or_else(|error| {
                    tracing::warn!(%error, "cluster: the terms of old batches cannot be read");
                    Vec::new()
                }))
            }
        }
    }
}

impl<S: Storage> Worker for CatchUpReader<S>
where
    JournalReader<LayeredStorage<S>>: Send,
{
    fn name(&self) -> &'static str {
        "catch-up"
    }

    fn begin(&mut self) {
        self.requests.wake_this_thread();
    }

    fn do_work(&mut self, now: Now) -> Wake {
        if let Some(request) = self.requests.take() {
            let response = self.serve(&request, now);
            self.requests.respond(response);
        }
        let is_old = |served_ns: &mut u64| now.monotonic_ns - *served_ns >= IDLE_PAUSE.as_nanos() as u64;
        if self.served_ns.take_if(is_old).is_some() {
            self.files.release();
        }
        self.is_holding = self.offer.close_idle(now.monotonic_ns) || self.served_ns.is_some();
        Wake::WhenWoken
    }

    /// A request ends the pause, so it is not returned as [`Wake::After`], which a stepped node would wait out.
    fn sleep(&mut self, timeout: Duration) {
        std::thread::park_timeout(if self.is_holding { IDLE_PAUSE } else { timeout });
    }
}

/// The CRC-32C of a chunk's bytes.
pub fn checksum(bytes: &[u8]) -> u32 {
    let [a, b, c, d, ..] = Checksum::of(bytes).0;
    u32::from_le_bytes([a, b, c, d])
}
