//! The publisher's own state machine and feed, from one resume to the next failure.

use super::multicast::Multicast;
use super::source::Source;
use super::{PublisherParts, failure};
use crate::store::{Resumed, StoreQueue};
use lockstep_core::Capacity;
use lockstep_feed::{Checkpoint, Feed, FeedDay, Mark, Output, StreamId};
use lockstep_journal::storage::Storage;
use lockstep_pipeline::poison::{Exclusions, read_skips};
use lockstep_record::Sequence;
use lockstep_runtime::counters::Counter;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_storage::replay::Replayer;

/// A duty cycle ends after this many batches or records. The store and the last datagram are flushed at its end.
const BATCHES_MAX: usize = 256;
const RECORDS_MAX: u64 = 4096;
/// The live orders for which the state machine has memory at its start: about 30 MB.
const ORDERS_RESERVED: u32 = 1 << 14;

/// Batches whose messages are not multicast.
#[derive(Clone, Copy, Debug)]
pub(super) struct Muted {
    /// Up to this one, they were due before the publisher resumed.
    pub index: u64,
    /// Only batches with an earlier timestamp.
    pub before_ns: u64,
}

#[derive(Debug)]
struct Outputs<S: Storage> {
    store: StoreQueue<S>,
    multicast: Option<Multicast>,
}

impl<S: Storage> Output for Outputs<S> {
    fn begin_day(&mut self, day: &FeedDay) {
        self.multicast.iter_mut().for_each(|it| it.begin_day(day));
        self.store.begin_day(day);
    }

    #[inline(always)]
    fn message(&mut self, stream: StreamId, mark: Mark, message: &[u8]) {
        if let (StreamId::ITCH, Some(multicast)) = (stream, &mut self.multicast) {
            multicast.push(message);
        }
        self.store.message(stream, mark, message);
    }

    fn end_session(&mut self) {
        self.multicast.iter_mut().for_each(Multicast::end_session);
        self.store.end_session();
    }
}

#[derive(Debug)]
pub(super) struct Follower<S: Storage> {
    source: Source<S>,
    replayer: Replayer,
    feed: Feed<Outputs<S>>,
    /// The poison record before which the engine held when the skips were read. It may have skipped it since.
    held: Option<Sequence>,
}

impl<S: Storage> Follower<S> {
    /// Blocks while it loads a snapshot. It takes `multicast` only if it succeeds.
    pub fn resume(
        parts: &PublisherParts<S>,
        multicast: &mut Option<Multicast>,
        segment_batches: Counter,
    ) -> Result<Self, Fatal> {
        let log = &parts.log;
        // The engine stores a skip before it ends its hold, so this order cannot miss one.
        let held = parts.status.held();
        let skips = skips(&log.journal)?;
        // Growing a table pauses the feed for some milliseconds. A venue that multicasts prefers to spend the memory.
        let orders_reserved = if multicast.is_some() { None } else { Some(ORDERS_RESERVED) };
        let resumed =
            parts.store.resume(&log.journal, &log.meta, Capacity { orders_reserved, ..parts.platform.capacity() });
        let Resumed { machine, checkpoint, tail, writer } = resumed.map_err(|e| failure(&e))?;
        multicast.iter_mut().for_each(|it| it.resume(&checkpoint));
        let outputs = Outputs { store: parts.store.queue(writer), multicast: multicast.take() };
        Ok(Self {
            source: Source::new(log.clone(), tail, segment_batches),
            feed: Feed::resume(&machine, checkpoint, outputs),
            replayer: Replayer::after_snapshot(machine).clustered(parts.is_clustered).excluding(skips),
            held,
        })
    }

    pub fn into_multicast(self) -> Option<Multicast> {
        self.feed.into_output().multicast
    }

    /// The last applied batch.
    pub fn index(&self) -> u64 {
        self.source.tail().index
    }

    pub fn checkpoint(&self) -> &Checkpoint {
        self.feed.checkpoint()
    }

    pub fn multicast(&mut self) -> Option<&mut Multicast> {
        self.feed.output_mut().multicast.as_mut()
    }

    /// Applies some of the batches that the engine has applied. Returns how many.
    pub fn follow(&mut self, parts: &PublisherParts<S>, muted: Muted) -> Result<usize, Fatal> {
        let Self { source, replayer, feed, held } = self;
        let engine = parts.status.applied();
        let mut batches = 0;
        let until = engine.index.0.max(parts.status.applied_index().0);
        let sequence_max = source.tail().next_sequence + RECORDS_MAX;
        while batches < BATCHES_MAX && source.tail().next_sequence < sequence_max {
            let is_applied = source.next(until, |batch| {
                let header = &batch.header;
                if held.take_if(|held| held.0 < header.next_sequence()).is_some() {
                    replayer.set_exclusions(skips(&parts.log.journal)?);
                }
                if let Some(multicast) = &mut feed.output_mut().multicast {
                    multicast.set_muted(header.index <= muted.index || header.timestamp < muted.before_ns);
                }
                feed.batch(header.timestamp);
                replayer.apply_for(batch, &mut *feed)?;
                feed.batch_applied(&replayer.machine);
                if header.index == engine.index.0 && replayer.machine.digest() != engine.digest {
                    let what = format!("its state differs from the engine's after batch {}", header.index);
                    return Err(Fatal::new(ExitCode::Diverged, what));
                }
                let checksums = &parts.status.feed.checksums;
                checksums.record(header.index, feed.checkpoint().checksum());
                Ok(())
            })?;
            if !is_applied {
                break;
            }
            batches += 1;
        }
        Ok(batches)
    }

    pub fn store(&mut self) -> &mut StoreQueue<S> {
        &mut self.feed.output_mut().store
    }
}

/// An unresolved poison record needs no exclusion, because the publisher never passes the engine.
fn skips<S: Storage>(journal: &S) -> Result<Exclusions, Fatal> {
    Ok(Exclusions { skips: read_skips(journal)?, poison: None })
}
