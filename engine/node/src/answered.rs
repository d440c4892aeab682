//! Reads from the metrics file of a node's previous run what that has last told its clients (decision 0127).
//!
//! The log has no digest of its last batches, so nothing else shows that another binary replays them differently.

use lockstep_pipeline::status::digests::BatchDigest;
use lockstep_record::Term;
use lockstep_runtime::counters::{ChecksumKind, CounterId, CountersView};
use std::path::Path;

/// The digest after the last batch for which the previous run responded to clients. `None` unless that run was of
/// `node`, and has recently served clients. Call it before the metrics file is replaced.
pub fn last_answered(metrics: &Path, node: u64) -> Option<BatchDigest> {
    let view = CountersView::open(metrics).ok()?;
    let value = |id| view.find(id).map(|offset| view.value(offset));
    if value(CounterId::NodeId) != Some(node) {
        return None;
    }
    let index = value(CounterId::AnsweredIndex)?;
    let digests = view.checksums(ChecksumKind::Digest).ok()?;
    let (_, digest) = digests.into_iter().find(|(found, _)| *found == index)?;
    Some(BatchDigest { term: Term(value(CounterId::AnsweredTerm)?), index, digest })
}
