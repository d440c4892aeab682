//! Recovery of a cluster node, which must apply only batches that are known to be committed.

use super::memory::{Machine, formatted};
use super::*;

/// A killed replica whose log ends with two uncommitted batches, on disk or only in the log buffer.
fn killed_with_an_uncommitted_end<S: Storage>(disk: S, is_on_disk: bool) -> (Machine<S>, End) {
    let mut machine = Machine::new(disk);
    let mut node = machine.start();
    node.open_day(1);
    node.trade(20);
    let committed = *node.recovered.log.appender.tail();
    let hash = node.recovered.machine.state_hash();
    for _ in 0..2 {
        let order = node.next_order();
        node.publish(BatchKind::Commands, &[order]);
    }
    if is_on_disk {
        node.drain();
    }
    let term = node.recovered.log.term.0;
    let tail = *node.recovered.log.appender.tail();
    node.kill();
    machine.commit_mode = CommitMode::Cluster;
    let end = End { committed, hash, tail, term };
    (machine, end)
}

struct End {
    committed: LogTail,
    /// Hash of the state at `committed`.
    hash: [u8; 32],
    tail: LogTail,
    term: u64,
}

/// Regression: a fast follower restarted, applied its whole log, and was ahead of its cluster.
#[test]
fn replica_applies_only_committed_batches() {
    let _guard = ONE_AT_A_TIME.lock().unwrap_or_else(|e| e.into_inner());
    for (is_on_disk, uses_one_thread) in [(true, true), (true, false), (false, true)] {
        let (mut machine, end) = killed_with_an_uncommitted_end(formatted(), is_on_disk);
        let mut node = machine.try_start(uses_one_thread).unwrap();
        let recovered = &mut node.recovered;
        assert_eq!(recovered.machine.state_hash(), end.hash);
        let log = &mut recovered.log;
        assert_eq!((log.committed, log.tail), (end.committed, end.tail));
        let member = log.member.as_mut().unwrap();
        assert_eq!(log.term.0, end.term, "recovery must not begin a term");
        assert_eq!(member.terms, [(1, end.term)]);
        // Consensus reads the remaining batches at once; the engine reads them once they are
        // committed.
        assert!(log.engine_reader.next_committed().is_none());
        let mut rest = Vec::new();
        while let Some(batch) = log.consensus_reader.next_published() {
            rest.push((batch.header.index, batch.end()));
        }
        assert_eq!(rest.last(), Some(&(end.tail.index, end.tail.position)));
        assert_eq!(rest.len(), 2);
        let (index, position) = rest[0];
        log.buffer.publish_commit(index, position);
        assert!(log.engine_reader.next_committed().is_some());
        assert!(log.engine_reader.next_committed().is_none());
    }
}

/// The last batches are truncated, and the replica then stops cleanly. It must keep the newest term
/// and vote.
#[test]
fn truncated_tail_stays_truncated_after_restart() {
    let _guard = ONE_AT_A_TIME.lock().unwrap_or_else(|e| e.into_inner());
    let (mut machine, end) = killed_with_an_uncommitted_end(formatted(), true);
    let mut node = machine.start();
    let log = &mut node.recovered.log;
    let member = log.member.as_mut().unwrap();
    let voted = HardState { term: end.term + 5, vote: 3, ..*member.hard_state.state() };
    member.hard_state.store(&voted).unwrap();
    member.follower.truncate(&end.committed).unwrap();
    while !member.follower.poll_truncated() {
        log.writer.do_work().unwrap();
        while log.consensus_reader.next_published().is_some() {}
    }
    while !log.writer.is_drained() {
        log.writer.do_work().unwrap();
    }
    let stopped = node.stop();
    assert_eq!(stopped.0, end.hash);
    let node = machine.start();
    let log = &node.recovered.log;
    assert_eq!((log.committed, log.tail), (end.committed, end.committed));
    let member = log.member.as_ref().unwrap();
    let state = member.hard_state.state();
    assert_eq!((state.term, state.vote), (voted.term, voted.vote));
    assert!(reported().iter().any(|line| line.contains("stopped cleanly")));
}

/// Regression: a frozen leader resumed and had to truncate its last batches. The journal writer
/// opened the segment a second time to overwrite them, hit its own lock, and exited the process.
#[test]
fn truncates_the_active_segment() {
    let _guard = ONE_AT_A_TIME.lock().unwrap_or_else(|e| e.into_inner());
    let directory = tempfile::tempdir().unwrap();
    let disk = DirectStorage::create(directory.path()).unwrap();
    format(&disk.create_directory(JOURNAL_DIRECTORY).unwrap(), &FORMAT).unwrap();
    let (mut machine, end) = killed_with_an_uncommitted_end(disk, true);
    let mut node = machine.start();
    let log = &mut node.recovered.log;
    let mut rest = Vec::new();
    while let Some(batch) = log.consensus_reader.next_published() {
        rest.push(batch.bytes().to_vec());
    }
    assert_eq!(rest.len(), 2);
    let follower = &mut log.member.as_mut().unwrap().follower;
    for _ in 0..3 {
        follower.truncate(&end.committed).unwrap();
        while !follower.poll_truncated() {
            log.writer.do_work().unwrap();
            while log.consensus_reader.next_published().is_some() {}
        }
        for batch in &rest {
            follower.append(batch).unwrap();
        }
        while !log.writer.is_drained() {
            log.writer.do_work().unwrap();
        }
    }
    assert_eq!(follower.tail().index, end.tail.index);
}

/// A snapshot stores one term. Earlier terms are read from the segments in which they began.
#[test]
fn replica_recovers_terms_of_whole_journal() {
    let _guard = ONE_AT_A_TIME.lock().unwrap_or_else(|e| e.into_inner());
    let mut machine = Machine::new(formatted());
    machine.start().open_day(1);
    let mut expected = Vec::new();
    for _ in 0..6 {
        let mut node = machine.start();
        let first = node.recovered.log.appender.tail().index + 1;
        // Enough data that terms change in several segments, and more than once in one of them.
        let is_long = expected.len() % 2 == 0;
        node.reserved = if is_long { 40_000 } else { 0 };
        node.trade(if is_long { 4_200 } else { 60 });
        expected.push((first, node.recovered.log.term.0));
        node.stop();
    }
    let journal = machine.disk.open_directory(JOURNAL_DIRECTORY).unwrap();
    let meta = read_meta(&journal).unwrap();
    let all = terms_before(&journal, &meta, (u64::MAX, u64::MAX), 0).unwrap();
    assert_eq!(all[all.len() - 6..], expected);
    assert_eq!(all[0].0, 1);
    let (index, term) = expected[3];
    let before = terms_before(&journal, &meta, (index + 2, term), 0).unwrap();
    assert_eq!(before, all[..=all.len() - 3]);
    // Regression: for a peer that lagged by a few days, the leader decompressed its whole archive.
    let (needed, _) = expected[5];
    let recent = terms_before(&journal, &meta, (u64::MAX, u64::MAX), needed).unwrap();
    assert!((2..=needed).contains(&recent[0].0), "{recent:?}");
    assert!(all.ends_with(&recent[1..]) && recent.last().unwrap().1 == expected[5].1);
}
