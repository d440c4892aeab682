//! The options that limit a replay to a part of the log.

use clap::Args;
use lockstep_runtime::notation::utc::{self, Utc};

/// How much of the log is replayed.
#[derive(Args, Clone, Copy, Default, Debug)]
pub struct Extent {
    /// Stop after this sequence number, even in the middle of a batch
    #[arg(long, value_name = "SEQ")]
    pub until: Option<u64>,
    /// Stop after the last batch at or before this time: 2026-01-02T09:30:00.5Z, 2026-01-02T10:30+01:00, or ns since
    /// the Unix epoch
    #[arg(long, value_name = "TIME", value_parser = utc::parse)]
    pub until_time: Option<Utc>,
    /// Stop after this batch.
    #[arg(skip)]
    pub until_index: Option<u64>,
    /// Also apply the tail of a cluster node's log that is not known to be committed.
    #[arg(skip)]
    pub with_uncommitted: bool,
    /// The caller needs the records after this sequence, so the replay does not begin at a later back-out.
    #[arg(skip)]
    pub needed_after: Option<u64>,
    /// The memory for the state, if it is limited as in a node.
    #[arg(skip)]
    pub state_bytes_max: Option<u64>,
    /// Ignore batches that are only in the log buffer
    #[arg(long)]
    pub segments_only: bool,
    /// Start from the snapshot with this batch index [default: the start of the log, or the oldest usable snapshot if
    /// the log was trimmed, or the snapshot of the last `lockstep rollback` if this binary replays the log before it
    /// differently]
    #[arg(long, value_name = "INDEX")]
    pub from_snapshot: Option<u64>,
}
