//! Reads the operators' commands back from a node's journal.

use super::harness::Cluster;
use super::leadership::LONG;
use lockstep_config::JOURNAL_DIRECTORY;
use lockstep_journal::directory::read_meta;
use lockstep_journal::reader::{JournalReader, ReadOptions};
use lockstep_journal::storage::Storage;
use lockstep_record::{Kind, PartTag, Record};

/// Returns each record of this kind in a node's journal, as `COMMAND by OPERATOR`.
pub fn recorded(cluster: &mut Cluster, at: usize, kind: Kind) -> Vec<String> {
    cluster.run_for(LONG);
    let journal = cluster.nodes[at].disk.open_directory(JOURNAL_DIRECTORY).unwrap();
    let meta = read_meta(&journal).unwrap();
    let mut reader = JournalReader::new(journal, &meta, ReadOptions::ALL);
    let mut found = Vec::new();
    while let Some(batch) = reader.next_batch().unwrap() {
        let mut rest = batch.body();
        while let Ok((record, after)) = Record::parse(rest) {
            let text = |tag| String::from_utf8_lossy(record.parts().find(tag).map_or(&[], |part| part.value));
            if record.header().kind == kind {
                found.push(format!("{} by {}", text(PartTag::COMMAND), text(PartTag::OPERATOR)));
            }
            rest = after;
        }
    }
    found
}
