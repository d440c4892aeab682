//! The marker file that records that this node is fenced.
//!
//! A fenced node is notified only once, and exits. If no node of the new timeline were up at its next start,
//! the nodes of a lost site would trade again, and the orders of one site would be lost. So a file
//! in the journal directory records the fencing. `lockstep join` sets that directory aside.
//!
//! A node with this file starts only to notify the other nodes of its site. Then it exits again.

use super::timeline::TimelineRank;
use lockstep_journal::storage::{Storage, StorageError, replace_file};
use lockstep_pipeline::journal::storage_fatal;
use lockstep_raft::NodeId;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use std::fmt;

/// The file in the journal directory.
pub const NAME: &str = "superseded";

type Write = dyn Fn(&str) -> Result<(), StorageError> + Send;

/// Writes the file.
pub struct Marker(Box<Write>);

impl fmt::Debug for Marker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Marker")
    }
}

impl Marker {
    pub fn new<S: Storage>(journal: &S) -> Self {
        let journal = journal.clone();
        Self(Box::new(move |text| replace_file(&journal, NAME, text.as_bytes())))
    }

    /// Writes the marker, and returns the error with which the node exits. `by`: the timeline that
    /// supersedes this node's.
    pub fn end(&self, node: NodeId, by: TimelineRank) -> Fatal {
        let what = explanation(node);
        let TimelineRank { timeline_id, records_log2 } = by;
        if let Err(error) = (self.0)(&format!("{what}\n{timeline_id} {records_log2}\n")) {
            tracing::error!(%error, "cluster: cannot write the fencing marker: do not start this node again; `lockstep cluster rejoin` on the new site replaces it");
        }
        Fatal::new(ExitCode::Removed, what)
    }
}

fn explanation(node: impl fmt::Display) -> String {
    format!(
        "node {node} is fenced: an operator has force-promoted another node. Records that only this node has are not lost: \
        `lockstep cluster loss` lists them. To bring this machine back, run `lockstep cluster rejoin {node}` on the new site (docs/how-to/promote.md, \"Site A is \
        lost\"). Only if every node of the new timeline is permanently lost: remove the file `{NAME}` from the journal directory, on \
        each node of this site; everything that the new timeline has acknowledged is then lost"
    )
}

/// Returns the timeline that has fenced this node, if any.
pub fn read<S: Storage>(journal: &S) -> Result<Option<TimelineRank>, Fatal> {
    let text = match journal.map(NAME) {
        Err(StorageError::NotFound { .. }) => return Ok(None),
        bytes => bytes.map_err(|e| storage_fatal(&e))?,
    };
    let text = String::from_utf8_lossy(&text);
    let mut numbers = text.lines().nth(1).unwrap_or_default().split(' ');
    let timeline_rank = (|| {
        Some(TimelineRank { timeline_id: numbers.next()?.parse().ok()?, records_log2: numbers.next()?.parse().ok()? })
    })();
    if timeline_rank.is_none() {
        // Without the rank, this node cannot notify its peers, so it exits immediately.
        let what = format!("{}/{NAME} is damaged, but shows that this {}", journal.describe(), explanation("ID"));
        return Err(Fatal::new(ExitCode::Removed, what));
    }
    Ok(timeline_rank)
}
