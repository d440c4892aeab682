//! Seals finished segments and snapshots, one bounded chunk per step.

use super::chain::SealChain;
use super::loss::{ChainState, earlier_losses};
use super::{SealError, SealKey, SealKind};
use crate::LogPosition;
use crate::directory::JournalMeta;
use crate::primitives::position::BLOCK_LENGTH;
use crate::segment::{segment_name, segment_number};
use crate::snapshot::{self, snapshot_name};
use crate::storage::{Storage, StorageFile, WriteMode};
use sha2::{Digest, Sha256};

/// Bytes hashed in one duty cycle, which takes some 200 µs.
const CHUNK_LENGTH: usize = 256 << 10;

/// A partially hashed file.
#[derive(Debug)]
struct Hashing<F> {
    kind: SealKind,
    number: u64,
    file: F,
    offset: u64,
    end: u64,
    begin: u64,
    hash: Sha256,
}

/// Hashes finished files and appends their seals. The caller provides the thread; reads block.
#[derive(Debug)]
pub struct Sealer<S: Storage> {
    storage: S,
    meta: JournalMeta,
    key: Option<SealKey>,
    /// `None` until a step has read both chains. That takes longer as they grow, so a start does not wait for it.
    chains: Option<Chains<S>>,
    losses: Vec<SealError>,
    hashing: Option<Hashing<S::File>>,
    buffer: Vec<u8>,
}

#[derive(Debug)]
struct Chains<S: Storage> {
    segments: SealChain<S>,
    snapshots: SealChain<S>,
}

impl<S: Storage> Sealer<S> {
    /// With a `key`, new seals carry a MAC.
    pub fn new(storage: &S, meta: &JournalMeta, key: Option<SealKey>) -> Self {
        let buffer = vec![0; CHUNK_LENGTH];
        Self { storage: storage.clone(), meta: *meta, key, chains: None, losses: Vec::new(), hashing: None, buffer }
    }

    /// Segments below this number are sealed. 0 until the chains have been read.
    pub fn sealed_segments(&self) -> u64 {
        let last = self.chains.as_ref().and_then(|chains| chains.segments.last());
        last.map_or(0, |last| last.number + 1)
    }

    /// Snapshots up to this index are sealed. 0 until the chains have been read.
    pub fn sealed_snapshots(&self) -> u64 {
        let last = self.chains.as_ref().and_then(|chains| chains.snapshots.last());
        last.map_or(0, |last| last.number)
    }

    /// The signs of lost seals that were found since the last call. The caller must report them, because they may be
    /// tampering.
    pub fn take_losses(&mut self) -> Vec<SealError> {
        std::mem::take(&mut self.losses)
    }

    fn open(&mut self, kind: SealKind) -> Result<SealChain<S>, SealError> {
        let state = ChainState::read(&self.storage, &self.meta, kind)?;
        self.losses.extend(state.defect.clone());
        let chain = SealChain::open(&self.storage, &self.meta, &state, self.key.clone())?;
        self.losses.extend(earlier_losses(&self.storage, kind)?);
        Ok(chain)
    }

    /// Does one unit of work. Returns 0 if everything is sealed. All batches before `committed`
    /// must be committed and in the segments.
    pub fn do_work(&mut self, committed: LogPosition) -> Result<usize, SealError> {
        let is_whole = |chains: &Chains<S>| !chains.segments.is_shortened() && !chains.snapshots.is_shortened();
        if !self.chains.as_ref().is_some_and(is_whole) {
            self.chains = None;
            self.hashing = None;
            let segments = self.open(SealKind::Segment)?;
            self.chains = Some(Chains { segments, snapshots: self.open(SealKind::Snapshot)? });
        }
        match self.hashing.take() {
            Some(hashing) => self.hash(hashing)?,
            None => match self.next(committed)? {
                Some(hashing) => self.hashing = Some(hashing),
                None => return Ok(0),
            },
        }
        Ok(1)
    }

    fn next(&self, committed: LogPosition) -> Result<Option<Hashing<S::File>>, SealError> {
        let names = self.storage.list()?;
        let finished = committed.segment(self.meta.segment_data_length);
        // A new chain starts with the first segment that exists. After that, no segment may be left out.
        let next_segment = match self.sealed_segments() {
            0 => names.iter().filter_map(|name| segment_number(name)).min(),
            number => Some(number),
        };
        if let Some(number) = next_segment
            && number < finished
        {
            let end = BLOCK_LENGTH + self.meta.segment_data_length;
            let kind = SealKind::Segment;
            let name = segment_name(number);
            return Ok(Some(self.begin(kind, number, &name, BLOCK_LENGTH, end)?));
        }
        let last = self.sealed_snapshots();
        let mut snapshots = snapshot::list(&self.storage)?.into_iter();
        let Some(index) = snapshots.find(|index| *index > last) else {
            return Ok(None);
        };
        let name = snapshot_name(index);
        let end = self.storage.open(&name, WriteMode::Buffered)?.length()?;
        Ok(Some(self.begin(SealKind::Snapshot, index, &name, 0, end)?))
    }

    fn begin(
        &self,
        kind: SealKind,
        number: u64,
        name: &str,
        begin: u64,
        end: u64,
    ) -> Result<Hashing<S::File>, SealError> {
        Ok(Hashing {
            kind,
            number,
            file: self.storage.open(name, WriteMode::Buffered)?,
            offset: begin,
            end,
            begin,
            hash: Sha256::new(),
        })
    }

    fn hash(&mut self, mut hashing: Hashing<S::File>) -> Result<(), SealError> {
        let length = CHUNK_LENGTH.min((hashing.end - hashing.offset) as usize);
        let chunk = &mut self.buffer[..length];
        let read = hashing.file.read_at(hashing.offset, chunk)?;
        // Missing bytes of a short file count as zeros, as in recovery.
        chunk[read..].fill(0);
        hashing.hash.update(chunk);
        hashing.offset += length as u64;
        if hashing.offset < hashing.end {
            self.hashing = Some(hashing);
            return Ok(());
        }
        let content = hashing.hash.finalize().into();
        let length = hashing.end - hashing.begin;
        let chains = self.chains.as_mut().expect("the chains are opened before a file is hashed");
        let chain = match hashing.kind {
            SealKind::Segment => &mut chains.segments,
            SealKind::Snapshot => &mut chains.snapshots,
        };
        chain.append(hashing.number, content, length)?;
        Ok(())
    }
}
