//! Checks one file. If it is damaged, tries the sources in turn: the archive, each connected peer, and a replay of the
//! log.

use super::RepairParts;
use super::rebuild::{Rebuild, RebuildError};
use lockstep_journal::LogPosition;
use lockstep_journal::repair::{Check, FileName, FileServer, Remote, RepairError, Step, Window};
use lockstep_journal::state_sync::{Chunk, ChunkPosition};
use lockstep_journal::storage::Storage;
use lockstep_pipeline::status::repairs::{FetchRequest, FetchResponse};
use std::fmt;

#[derive(Debug)]
enum Source<S: Storage> {
    Archive(FileServer<S>),
    /// The connected peer with this id, or the next higher one.
    Peer {
        node: u64,
        is_waiting: bool,
    },
    Replay(Box<Rebuild<S>>),
}

impl<S: Storage> Source<S> {
    fn first(parts: &RepairParts<S>) -> Self {
        let archive = parts.archive.clone();
        let length = parts.meta.segment_data_length;
        Self::Archive(FileServer::new(None, None, archive, length))
    }

    fn peer(node: u64) -> Self {
        let is_waiting = false;
        Self::Peer { node, is_waiting }
    }
}

impl<S: Storage> fmt::Display for Source<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Archive(_) => f.write_str("the archive"),
            Self::Peer { node, .. } => write!(f, "node {node}"),
            Self::Replay(_) => f.write_str("a replay of the log"),
        }
    }
}

/// The result of a step.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Outcome {
    Busy,
    /// A peer's response is awaited.
    Waiting,
    Intact,
    /// With the last source.
    Repaired(String),
    /// With what is missing, and why each source has failed.
    Failed(String),
}

#[derive(Debug)]
pub(super) struct Job<S: Storage> {
    pub file: FileName,
    check: Box<dyn Check<S>>,
    /// A replay applies no later batch.
    commit_index: u64,
    remote: Remote,
    source: Source<S>,
    /// The progress of the check when the first source was last tried; `None` until damage is found.
    round_progress: Option<u64>,
    /// Why each source has failed since then.
    failures: Vec<String>,
    /// The peers among them that have responded. A timeout does not show that a peer has no copy.
    asked: Vec<u64>,
    /// Whether the last request to a peer got a response.
    has_response: bool,
    /// Whether the job has failed because no source could help, and not because of this disk.
    is_exhausted: bool,
}

impl<S: Storage> Job<S> {
    pub fn new(parts: &RepairParts<S>, file: FileName, check: impl Check<S> + 'static, commit_index: u64) -> Self {
        Self {
            file,
            check: Box::new(check),
            commit_index,
            remote: Remote::default(),
            source: Source::first(parts),
            round_progress: None,
            failures: Vec::new(),
            asked: Vec::new(),
            has_response: false,
            is_exhausted: false,
        }
    }

    /// Whether the file needs bytes from elsewhere.
    pub fn is_damaged(&self) -> bool {
        self.round_progress.is_some()
    }

    /// After [`Outcome::Failed`]: the peers that have no intact copy. `None` if the cause is another.
    pub fn peers_without_copy(self) -> Option<Vec<u64>> {
        self.is_exhausted.then_some(self.asked)
    }

    /// After [`Outcome::Failed`]: see [`Check::salvage`]. A failure to write leaves the file as damaged as it was.
    pub fn salvage(&mut self, window: &mut Window<S::File>) -> bool {
        self.is_exhausted && self.check.salvage(window) == Ok(true)
    }

    /// See [`Check::has_reached_end`].
    pub fn has_reached_end(&self) -> bool {
        self.check.has_reached_end()
    }

    pub fn step(&mut self, parts: &RepairParts<S>, window: &mut Window<S::File>) -> Outcome {
        if let Source::Peer { node: wanted, is_waiting: true } = self.source {
            match parts.repairs.take_response() {
                None => return Outcome::Waiting,
                Some(FetchResponse::NoPeer) => return self.end_round(parts, window),
                Some(FetchResponse::Chunk { node, chunk }) => {
                    (self.source, self.has_response) = (Source::peer(node), FileName::of(chunk.at).is_some());
                    // Each source vouches only for its own bytes.
                    if node == wanted {
                        self.remote.handle_chunk(&chunk);
                    } else {
                        self.remote = Remote::default();
                    }
                }
            }
        }
        match self.check.step(window, &mut self.remote) {
            Ok(Step::Continue) => Outcome::Busy,
            Ok(Step::Fetch(at)) => self.fetch(at, parts, window),
            Ok(Step::SourceFailed(why)) => self.try_next_source(why, parts, window),
            Ok(Step::Intact) => Outcome::Intact,
            Ok(Step::Repaired) if self.is_damaged() => Outcome::Repaired(self.source.to_string()),
            Ok(Step::Repaired) => Outcome::Repaired("its intact parts".to_owned()),
            Err(error) => {
                if error == RepairError::InUse {
                    self.round_progress.get_or_insert(0);
                }
                Outcome::Failed(error.to_string())
            }
        }
    }

    fn fetch(&mut self, at: ChunkPosition, parts: &RepairParts<S>, window: &mut Window<S::File>) -> Outcome {
        self.round_progress.get_or_insert(self.check.progress());
        match &mut self.source {
            Source::Archive(server) => {
                // Only committed batches are archived.
                let chunk = server.read(at, u64::MAX, LogPosition(u64::MAX));
                self.remote.handle_chunk(&chunk.unwrap_or_else(|error| {
                    self.failures.push(error.to_string());
                    Chunk::default()
                }));
                Outcome::Busy
            }
            Source::Peer { node, is_waiting } => {
                *is_waiting = true;
                let node_min = *node;
                parts.repairs.request(FetchRequest { node_min, at });
                Outcome::Waiting
            }
            Source::Replay(rebuild) => match rebuild.step(&mut *self.check) {
                Ok(false) => Outcome::Busy,
                Ok(true) => Outcome::Repaired(self.source.to_string()),
                Err(why) => self.fail_replay(&why, window),
            },
        }
    }

    fn try_next_source(&mut self, why: &str, parts: &RepairParts<S>, window: &mut Window<S::File>) -> Outcome {
        self.remote = Remote::default();
        if parts.has_archive() || !matches!(self.source, Source::Archive(_)) {
            self.failures.push(format!("{} {why}", self.source));
        }
        if let (Source::Peer { node, .. }, true) = (&self.source, std::mem::take(&mut self.has_response)) {
            self.asked.push(*node);
        }
        self.source = match self.source {
            Source::Archive(_) if parts.is_clustered => Source::peer(0),
            Source::Peer { node, .. } if node < u64::MAX => Source::peer(node + 1),
            _ => return self.end_round(parts, window),
        };
        Outcome::Busy
    }

    /// The archive and all peers were tried. They may be damaged in different places, so they are tried again if that
    /// has helped.
    fn end_round(&mut self, parts: &RepairParts<S>, window: &mut Window<S::File>) -> Outcome {
        self.remote = Remote::default();
        let progress = self.check.progress();
        if self.round_progress.is_some_and(|before| progress > before) {
            (self.round_progress, self.source) = (Some(progress), Source::first(parts));
            self.failures.clear();
            self.asked.clear();
            return Outcome::Busy;
        }
        match self.source {
            Source::Peer { node: 0, .. } => self.failures.push("no peer is connected".to_owned()),
            Source::Archive(_) if !parts.has_archive() => {
                self.failures.push("there is no peer and no archive".to_owned());
            }
            _ => {}
        }
        match Rebuild::begin(parts, self.file, progress, self.commit_index) {
            Ok(None) => self.fail(window),
            Err(why) => self.fail_replay(&why, window),
            Ok(Some(rebuild)) => {
                self.source = Source::Replay(Box::new(rebuild));
                Outcome::Busy
            }
        }
    }

    fn fail_replay(&mut self, why: &RebuildError, window: &mut Window<S::File>) -> Outcome {
        self.failures.push(format!("a replay fails: {why}"));
        self.fail(window)
    }

    fn fail(&mut self, window: &mut Window<S::File>) -> Outcome {
        self.is_exhausted = true;
        let missing = self.check.missing(window);
        let failures = self.failures.join("; ");
        Outcome::Failed(format!("{missing} ({failures})"))
    }
}
