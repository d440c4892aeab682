//! A follower's journal: validation of replicated batches, truncation and restarts. The simulator's scenario `journals`
//! combines these at random in a cluster of three.

mod replica;
#[path = "../restart.rs"]
mod restart;

use lockstep_journal::directory::AcknowledgementPolicy;
use lockstep_journal::reader::{JournalReader, ReadOptions};
use lockstep_journal::segment::SegmentSource;
use lockstep_journal::{BATCH_HEADER_LENGTH, BatchHeader, FollowError, LogPosition, LogTail, TruncateError, all_zero};
use replica::{Random, Replica};
use std::assert_matches;

/// A leader with `count` batches, and a follower with none.
fn pair(count: u64) -> (Replica, Replica, Random) {
    let mut random = Random(7);
    let mut leader = Replica::new(1, 1, AcknowledgementPolicy::Durable);
    let follower = Replica::new(2, 2, AcknowledgementPolicy::Durable);
    leader.lead();
    while leader.tail().index < count {
        leader.append(1, &mut random);
    }
    (leader, follower, random)
}

#[test]
fn rejects_and_zeroes_damaged_batch() {
    let (leader, mut replica, _) = pair(3);
    let follower = &mut replica.process().follower;
    let mut damaged_paddings = 0;
    for entry in &leader.log {
        let before = *follower.tail();
        let content = BATCH_HEADER_LENGTH + BatchHeader::decode(&entry.bytes).unwrap().body_length as usize;
        for at in 0..content {
            let mut damaged = entry.bytes.clone();
            damaged[at] ^= 0x10;
            let refused = follower.append(&damaged);
            assert!(refused.is_err(), "byte {at}: {refused:?}");
            assert_eq!(*follower.tail(), before);
        }
        // Damaged padding must be stored as zeros.
        let mut padded = entry.bytes.clone();
        padded[content..].fill(0x10);
        damaged_paddings += u32::from(padded != entry.bytes);
        let published = follower.append(&padded).unwrap();
        assert_eq!(published.end(), entry.end.position);
    }
    assert!(damaged_paddings > 0);
    replica.read();
    replica.drain();
    assert_eq!(replica.log, leader.log);
    let length = leader.tail().position.0 as usize;
    let segment = replica.storage.get("0000000000000000.segment").unwrap();
    assert!(segment[4096 + length..].iter().all(|byte| *byte == 0), "rejected bytes are zeroed");
}

#[test]
fn accepts_fragments_and_discards_partial_batch() {
    let (leader, mut replica, mut random) = pair(20);
    let follower = &mut replica.process().follower;
    for entry in &leader.log {
        let (header, rest) = entry.bytes.split_at(BATCH_HEADER_LENGTH);
        assert_eq!(follower.begin(header), Ok(rest.len() as u64));
        if !rest.is_empty() {
            let half = rest.len() / 2;
            follower.push(&rest[..half]).unwrap();
            let expected = entry.bytes.len() as u64;
            let found = (BATCH_HEADER_LENGTH + half) as u64;
            assert_eq!(follower.finish(), Err(FollowError::Length { expected, found }));
            follower.begin(header).unwrap();
        }
        let mut rest = rest;
        while !rest.is_empty() {
            let length = (1 + random.below(100) as usize).min(rest.len());
            follower.push(&rest[..length]).unwrap();
            rest = &rest[length..];
        }
        follower.finish().unwrap();
    }
    replica.read();
    assert_eq!(replica.log, leader.log);
}

#[test]
fn rejects_misordered_or_misplaced_batch() {
    let (leader, mut replica, _) = pair(3);
    let follower = &mut replica.process().follower;
    let second = &leader.log[1].bytes;
    assert_matches!(follower.append(second), Err(FollowError::Order(_)));
    // The right batch with another position in its header, and a correct checksum.
    let mut moved = leader.log[0].bytes.clone();
    let mut header = BatchHeader::decode(&moved).unwrap();
    header.position = header.position.plus(64);
    moved[..BATCH_HEADER_LENGTH].copy_from_slice(&header.encode());
    let refused = follower.append(&moved);
    assert_matches!(refused, Err(FollowError::Position { .. }));
    assert!(follower.deactivate());
    let refused = follower.append(&leader.log[0].bytes);
    assert_eq!(refused, Err(FollowError::NotActive));
}

#[test]
fn never_truncates_committed_batches() {
    let (leader, mut replica, _) = pair(5);
    replica.receive(&leader.log);
    replica.commit(3);
    let second = replica.end_of(2);
    let mut third = replica.end_of(3);
    let follower = &mut replica.process().follower;
    let refused = TruncateError::Committed { index: 2, commit_index: 3 };
    assert_eq!(follower.truncate(&second), Err(refused));
    assert_eq!(follower.truncate(&LogTail::EMPTY).map_err(drop), Err(()));
    third.header_checksum = second.header_checksum;
    let index = third.index;
    let position = third.position;
    let refused = TruncateError::NotInLog { index, position };
    assert_eq!(follower.truncate(&third), Err(refused));
}

/// Restarts a follower right after it has replaced an uncommitted tail, while its disk may still have the old one.
///
/// Regression: the new leader's log had a gap at the end of a segment. After a crash the follower's disk kept the
/// truncated batches there, so the seals of two nodes would have differed.
#[test]
fn a_restart_after_a_truncation_leaves_the_leaders_bytes_on_disk() {
    let (old, _, mut random) = pair(40);
    let mut gaps = 0;
    for common in 1..old.log.len() {
        for stops_cleanly in [false, true] {
            let [mut leader, mut follower] =
                [1, 2].map(|id| Replica::new(id, random.next(), AcknowledgementPolicy::Durable));
            leader.receive(&old.log[..common]);
            leader.lead();
            for _ in 0..3 {
                leader.append(2, &mut random);
            }
            leader.drain();
            let segment = |index: usize| leader.end_of(index as u64).position.0 / replica::DATA_LENGTH;
            gaps += u32::from(segment(common) != segment(common + 1));

            follower.receive(&old.log);
            follower.drain();
            let end = follower.end_of(common as u64);
            follower.process().follower.truncate(&end).unwrap();
            while !follower.process().follower.poll_truncated() {
                follower.write(&mut random);
                follower.read();
            }
            assert_zeros_after(&follower, &end);
            follower.receive(&leader.log[common..]);
            if stops_cleanly {
                follower.stop_and_start();
            } else {
                follower.kill();
            }
            follower.drain();
            let case = format!("{common} common batches, clean stop: {stops_cleanly}");
            assert!(follower.log == leader.log, "{case}");
            assert!(follower.log_on_disk() == leader.log_on_disk(), "{case}");
            assert_eq!(follower.segment_headers(), leader.segment_headers(), "{case}");
        }
    }
    assert!(gaps > 0, "no new leader began with a gap");
}

/// Remains of truncated batches would look like damage after a power loss.
fn assert_zeros_after(replica: &Replica, end: &LogTail) {
    let mut source = SegmentSource::new(replica.storage.clone(), replica::DATA_LENGTH);
    for number in source.numbers().unwrap().into_iter().filter(|it| *it >= end.position.segment(replica::DATA_LENGTH)) {
        let bytes = source.log(end.position.max(LogPosition(number * replica::DATA_LENGTH))).unwrap();
        assert!(all_zero(bytes), "segment {number} has bytes after batch {}", end.index);
    }
}

/// A peer that is far behind needs no space in the leader's log buffer, because it gets old batches from the segments.
#[test]
fn a_peer_far_behind_is_served_from_segments() {
    let (mut leader, mut replica, _) = pair(400);
    leader.drain();
    leader.commit(390);
    let meta = *leader.process().journal.directory.meta();
    let reader = || JournalReader::concurrent(leader.storage.clone(), &meta, ReadOptions::ALL);
    let follower = &mut replica.process().follower;
    for begin in [1, 17, 300] {
        let mut reader = reader().seek_index(begin).unwrap();
        while let Some(batch) = reader.next_committed(390).unwrap() {
            if batch.header.index == follower.tail().index + 1 {
                follower.append(batch.bytes()).unwrap();
            }
        }
        assert_eq!(reader.tail().index, 390, "nothing that is not committed");
    }
    replica.read();
    assert_eq!(replica.log, leader.log[..390]);
}

/// Regression: the snapshot worker had read ahead into uncommitted batches. They were truncated,
/// the worker applied them anyway, and the node stopped on a digest mismatch.
#[test]
fn read_ahead_never_returns_truncated_batches() {
    let (old, mut replica, mut random) = pair(8);
    replica.receive(&old.log);
    replica.drain();
    let meta = *replica.process().journal.directory.meta();
    let storage = replica.storage.clone();
    let mut state_copy = JournalReader::concurrent(storage, &meta, ReadOptions::ALL);
    while state_copy.next_committed(5).unwrap().is_some() {}
    // Another leader has other batches after 5.
    let (mut new, _, _) = pair(0);
    new.follow();
    new.receive(&old.log[..5]);
    new.lead();
    for _ in 0..3 {
        new.append(2, &mut random);
    }
    let end = replica.end_of(5);
    replica.process().follower.truncate(&end).unwrap();
    replica.drain();
    assert!(replica.process().follower.poll_truncated());
    assert!(state_copy.next_committed(8).unwrap().is_none(), "not on disk yet");
    for entry in &new.log[5..] {
        replica.process().follower.append(&entry.bytes).unwrap();
    }
    replica.drain();
    for entry in &new.log[5..] {
        let batch = state_copy.next_committed(8).unwrap().unwrap();
        assert_eq!(batch.bytes(), entry.bytes);
    }
}

/// Regression: with the policy `replicated`, a replica acknowledges what is in its log buffer.
/// After a power cut it voted as if it still had these batches, and a committed batch was lost.
#[test]
fn lost_log_buffer_restricts_replica() {
    use AcknowledgementPolicy::{Durable, Replicated};
    let mut random = Random(3);
    for (policy, stops, cuts_power, is_restricted) in [
        (Replicated, false, true, true),
        (Replicated, false, false, false),
        (Replicated, true, true, false),
        (Durable, false, true, false),
    ] {
        let mut replica = Replica::new(1, 5, policy);
        replica.lead();
        replica.append(1, &mut random);
        if stops {
            replica.stop();
        }
        if cuts_power {
            replica.cut_power(&mut random)
        } else {
            replica.kill()
        }
        let run = format!("{policy:?}, stops: {stops}, cuts power: {cuts_power}");
        assert_eq!(replica.owed_index != 0, is_restricted, "{run}");
        // The restriction persists over further starts, until the replica has caught up.
        replica.kill();
        assert_eq!(replica.owed_index != 0, is_restricted, "{run}");
        let stored = replica.process().journal.hard_state.state().owed_index;
        assert_eq!(stored, replica.owed_index);
    }
}

/// Regression: a replica acknowledged batches from memory and lost power. It restarted with the
/// policy `durable`, so it treated its short log as complete, and voted for a node without the
/// acknowledged batches.
#[test]
fn policy_change_does_not_hide_data_loss() {
    use AcknowledgementPolicy::{Durable, Replicated};
    let mut random = Random(4);
    for (before, after, is_restricted) in [(Replicated, Durable, true), (Durable, Replicated, false)] {
        let mut replica = Replica::new(1, 5, before);
        replica.lead();
        replica.append(1, &mut random);
        replica.policy = after;
        replica.cut_power(&mut random);
        assert_eq!(replica.owed_index != 0, is_restricted, "{before:?}, then {after:?}");
    }
}
