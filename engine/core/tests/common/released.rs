//! Logs of releases, in `tests/released`, with the digest after each batch and the state hash at the end.
//!
//! A file holds streams: `u32 batches · batches · state hash 32`. A batch is `u8 kind · 3 zeros · u32 records · u32
//! length · u64 term · u64 timestamp · u64 digest · records`, little-endian.

use super::*;
use std::path::PathBuf;

pub struct Stream {
    pub batches: Vec<(BatchInfo, Records, u64)>,
    pub state_hash: [u8; 32],
}

pub fn directory() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).with_file_name("released")
}

/// Each file with its name.
pub fn all() -> Vec<(String, Vec<Stream>)> {
    let files = std::fs::read_dir(directory()).unwrap();
    let mut files: Vec<_> = files.map(|file| file.unwrap().path()).collect();
    files.sort();
    let read = |path: &PathBuf| {
        let name = path.file_stem().unwrap().to_string_lossy().into_owned();
        (name, decode(&std::fs::read(path).unwrap()))
    };
    files.iter().map(read).collect()
}

fn take<const N: usize>(rest: &mut &[u8]) -> [u8; N] {
    let (taken, after) = rest.split_first_chunk().unwrap();
    *rest = after;
    *taken
}

fn decode(mut rest: &[u8]) -> Vec<Stream> {
    let mut streams = Vec::new();
    while !rest.is_empty() {
        let count = u32::from_le_bytes(take(&mut rest));
        let mut batches = Vec::new();
        let mut first = 1;
        for index in 1..=u64::from(count) {
            let [kind, 0, 0, 0] = take(&mut rest) else {
                panic!("corrupt release log");
            };
            let [records, length] = [(); 2].map(|()| u32::from_le_bytes(take(&mut rest)));
            let [term, timestamp, digest] = [(); 3].map(|()| u64::from_le_bytes(take(&mut rest)));
            let (bytes, after) = rest.split_at(length as usize);
            rest = after;
            let batch = BatchInfo {
                kind: BatchKind::from_u8(kind).unwrap(),
                term: Term(term),
                index: LogIndex(index),
                first_sequence: Sequence(first),
                record_count: records,
                timestamp: Timestamp(timestamp),
                feature_set_version: 0,
            };
            first += u64::from(records);
            batches.push((batch, Records::of(bytes, records), digest));
        }
        let state_hash = take(&mut rest);
        streams.push(Stream { batches, state_hash });
    }
    streams
}

/// Appends a stream to the bytes of a file. A machine calculates its digests.
pub fn encode(log: &[(BatchInfo, Records)], out: &mut Vec<u8>) {
    let mut machine = StateMachine::new(Capacity::default());
    out.extend((log.len() as u32).to_le_bytes());
    for (batch, records) in log {
        records.with(|bytes| {
            machine.apply(batch, bytes, &mut NullSink).unwrap();
            out.extend([batch.kind as u8, 0, 0, 0]);
            out.extend(batch.record_count.to_le_bytes());
            out.extend((bytes.len() as u32).to_le_bytes());
            for word in [batch.term.0, batch.timestamp.0, machine.digest()] {
                out.extend(word.to_le_bytes());
            }
            out.extend(bytes);
        });
    }
    out.extend(machine.state_hash());
}
