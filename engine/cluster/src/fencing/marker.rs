//! Remembers that the group has gone on without this node.
//!
//! The node hears it once, and ends. If nobody who could repeat it is up at the next start, the nodes of a lost site would trade again by
//! themselves, and the orders of one site would be lost. So a file in the journal folder keeps it. `cluster rejoin` sets that folder aside.
//!
//! A node with this file starts only to tell the others of its site, which may not have heard it. Then it ends again.

use super::timeline::TimelineRank;
use lockstep_journal::storage::{Storage, StorageError, replace_file};
use lockstep_pipeline::journal::storage_fatal;
use lockstep_raft::NodeId;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use std::fmt;

/// The file in the journal folder.
pub const NAME: &str = "superseded";

type Write = dyn Fn(&str) -> Result<(), StorageError> + Send;

/// Writes the file.
pub struct Marker(Box<Write>);

impl fmt::Debug for Marker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Mark")
    }
}

impl Marker {
    pub fn new<S: Storage>(journal: &S) -> Self {
        let journal = journal.clone();
        Self(Box::new(move |text| {
            replace_file(&journal, NAME, text.as_bytes())
        }))
    }

    /// Returns why the node ends, after that is on disk. `by`: the history that goes on.
    pub fn end(&self, node: NodeId, by: TimelineRank) -> Fatal {
        let what = format!(
            "the group has gone on without node {node}: an operator has forced another node to go on alone. What only this node has is \
             not lost: `lockstep cluster loss` lists it. Then `lockstep cluster rejoin` brings this machine back (docs/disaster.md, \"Site A \
             is lost\"). Only if every node that went on is lost for good: remove the file `{NAME}` from the journal folder, on each node of this site"
        );
        let TimelineRank {
            lineage,
            records_log2,
        } = by;
        if let Err(error) = (self.0)(&format!("{what}\n{lineage} {records_log2}\n")) {
            tracing::error!(%error, "cluster: this cannot be written down: do not start this node before `lockstep cluster rejoin`");
        }
        Fatal::new(ExitCode::Removed, what)
    }
}

/// Which history has gone on without this node, if it has heard of one.
pub fn read<S: Storage>(journal: &S) -> Result<Option<TimelineRank>, Fatal> {
    let text = match journal.map(NAME) {
        Err(StorageError::NotFound { .. }) => return Ok(None),
        bytes => bytes.map_err(|e| storage_fatal(&e))?,
    };
    let text = String::from_utf8_lossy(&text);
    let mut numbers = text.lines().nth(1).unwrap_or_default().split(' ');
    let timeline_rank = (|| {
        Some(TimelineRank {
            lineage: numbers.next()?.parse().ok()?,
            records_log2: numbers.next()?.parse().ok()?,
        })
    })();
    // Without the numbers it can tell nobody.
    let why = || Fatal::new(ExitCode::Removed, text.lines().next().unwrap_or(NAME));
    timeline_rank.map(Some).ok_or_else(why)
}
