//! A follower's journal: validation of replicated batches, truncation and restarts. The simulator's scenario `journals`
//! combines these at random in a cluster of three.

mod member;

use lockstep_journal::folder::AcknowledgementPolicy;
use lockstep_journal::reader::{JournalReader, ReadOptions};
use lockstep_journal::{BATCH_HEADER_LENGTH, BatchHeader, FollowError, LogTail, TruncateError};
use member::{Member, Random};

/// A leader with `count` batches, and a follower with none.
fn pair(count: u64) -> (Member, Member, Random) {
    let mut random = Random(7);
    let mut leader = Member::new(1, 1, AcknowledgementPolicy::Durable);
    let follower = Member::new(2, 2, AcknowledgementPolicy::Durable);
    leader.lead();
    while leader.tail().index < count {
        leader.append(1, &mut random);
    }
    (leader, follower, random)
}

#[test]
fn a_batch_with_any_byte_damaged_is_refused_and_leaves_no_trace() {
    let (leader, mut member, _) = pair(3);
    let follower = &mut member.life().follower;
    for entry in &leader.log {
        let before = *follower.tail();
        for at in 0..entry.bytes.len() {
            let mut damaged = entry.bytes.clone();
            damaged[at] ^= 0x10;
            let refused = follower.append(&damaged);
            assert!(refused.is_err(), "byte {at}: {refused:?}");
            assert_eq!(*follower.tail(), before);
        }
        let published = follower.append(&entry.bytes).unwrap();
        assert_eq!(published.end(), entry.end.position);
    }
    member.read();
    member.drain();
    assert_eq!(member.log, leader.log);
    let length = leader.tail().position.0 as usize;
    let segment = member.storage.get("0000000000000000.segment").unwrap();
    assert!(
        segment[4096 + length..].iter().all(|byte| *byte == 0),
        "nothing of what was refused is left"
    );
}

#[test]
fn batches_come_in_pieces_and_one_that_breaks_off_is_forgotten() {
    let (leader, mut member, mut random) = pair(20);
    let follower = &mut member.life().follower;
    for entry in &leader.log {
        let (header, rest) = entry.bytes.split_at(BATCH_HEADER_LENGTH);
        assert_eq!(follower.begin(header), Ok(rest.len() as u64));
        if !rest.is_empty() {
            let half = rest.len() / 2;
            follower.push(&rest[..half]).unwrap();
            let expected = entry.bytes.len() as u64;
            let found = (BATCH_HEADER_LENGTH + half) as u64;
            assert_eq!(
                follower.finish(),
                Err(FollowError::Length { expected, found })
            );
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
    member.read();
    assert_eq!(member.log, leader.log);
}

#[test]
fn a_batch_out_of_order_or_place_is_refused_with_the_reason() {
    let (leader, mut member, _) = pair(3);
    let follower = &mut member.life().follower;
    let second = &leader.log[1].bytes;
    assert!(matches!(
        follower.append(second),
        Err(FollowError::Order(_))
    ));
    // The right batch with another position in its header, and a correct checksum.
    let mut moved = leader.log[0].bytes.clone();
    let mut header = BatchHeader::decode(&moved).unwrap();
    header.position = header.position.plus(64);
    moved[..BATCH_HEADER_LENGTH].copy_from_slice(&header.encode());
    let refused = follower.append(&moved);
    assert!(
        matches!(refused, Err(FollowError::Place { .. })),
        "{refused:?}"
    );
    assert!(follower.rest());
    let refused = follower.append(&leader.log[0].bytes);
    assert_eq!(refused, Err(FollowError::NotActive));
}

#[test]
fn what_is_committed_is_never_dropped() {
    let (leader, mut member, _) = pair(5);
    member.receive(&leader.log);
    member.commit(3);
    let (second, mut third) = (member.end_of(2), member.end_of(3));
    let follower = &mut member.life().follower;
    let refused = TruncateError::Committed {
        index: 2,
        commit_index: 3,
    };
    assert_eq!(follower.truncate(&second), Err(refused));
    assert_eq!(follower.truncate(&LogTail::EMPTY).map_err(drop), Err(()));
    third.header_checksum = second.header_checksum;
    let (index, position) = (third.index, third.position);
    let refused = TruncateError::NotInLog { index, position };
    assert_eq!(follower.truncate(&third), Err(refused));
}

/// Restarts a follower right after it has replaced an uncommitted tail, while its disk may still have the old one.
///
/// Story: the new leader's log had a gap at the end of a segment. After a crash the follower's disk kept the truncated
/// batches there, so the seals of two nodes would have differed.
#[test]
fn a_restart_after_a_truncation_leaves_the_leaders_bytes_on_disk() {
    let (old, _, mut random) = pair(40);
    let mut gaps = 0;
    for common in 1..old.log.len() {
        for stops_cleanly in [false, true] {
            let [mut leader, mut follower] =
                [1, 2].map(|id| Member::new(id, random.next(), AcknowledgementPolicy::Durable));
            leader.receive(&old.log[..common]);
            leader.lead();
            for _ in 0..3 {
                leader.append(2, &mut random);
            }
            leader.drain();
            let segment =
                |index: usize| leader.end_of(index as u64).position.0 / member::DATA_LENGTH;
            gaps += u32::from(segment(common) != segment(common + 1));

            follower.receive(&old.log);
            follower.drain();
            let end = follower.end_of(common as u64);
            follower.life().follower.truncate(&end).unwrap();
            while !follower.life().follower.poll_truncated() {
                follower.write(&mut random);
                follower.read();
            }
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
            assert_eq!(
                follower.segment_headers(),
                leader.segment_headers(),
                "{case}"
            );
        }
    }
    assert!(gaps > 0, "no new leader began with a gap");
}

/// A peer that is far behind needs no space in the leader's log buffer, because it gets old batches from the segments.
#[test]
fn a_peer_far_behind_is_served_from_segments() {
    let (mut leader, mut member, _) = pair(400);
    leader.drain();
    leader.commit(390);
    let meta = *leader.life().journal.folder.meta();
    let reader = || JournalReader::beside_writer(leader.storage.clone(), &meta, ReadOptions::ALL);
    let follower = &mut member.life().follower;
    for begin in [1, 17, 300] {
        let mut reader = reader().seek_index(begin).unwrap();
        while let Some(batch) = reader.next_committed(390).unwrap() {
            if batch.header.index == follower.tail().index + 1 {
                follower.append(batch.bytes()).unwrap();
            }
        }
        assert_eq!(reader.tail().index, 390, "nothing that is not committed");
    }
    member.read();
    assert_eq!(member.log, leader.log[..390]);
}

/// Story: the snapshot helper had read batches that were not committed yet. The group dropped them, the helper applied
/// them all the same, and the node stopped because its digests differed.
#[test]
fn what_was_read_ahead_and_dropped_is_never_given_as_committed() {
    let (old, mut member, mut random) = pair(8);
    member.receive(&old.log);
    member.drain();
    let meta = *member.life().journal.folder.meta();
    let storage = member.storage.clone();
    let mut shadow = JournalReader::beside_writer(storage, &meta, ReadOptions::ALL);
    while shadow.next_committed(5).unwrap().is_some() {}
    // Another leader has other batches after 5.
    let (mut new, _, _) = pair(0);
    new.follow();
    new.receive(&old.log[..5]);
    new.lead();
    for _ in 0..3 {
        new.append(2, &mut random);
    }
    let end = member.end_of(5);
    member.life().follower.truncate(&end).unwrap();
    member.drain();
    assert!(member.life().follower.poll_truncated());
    assert!(
        shadow.next_committed(8).unwrap().is_none(),
        "not on disk yet"
    );
    for entry in &new.log[5..] {
        member.life().follower.append(&entry.bytes).unwrap();
    }
    member.drain();
    for entry in &new.log[5..] {
        let batch = shadow.next_committed(8).unwrap().unwrap();
        assert_eq!(batch.bytes(), entry.bytes);
    }
}

/// Story: with the policy `replicated`, a member confirms what is in its log buffer. After a power cut it voted as if
/// it still had these batches, and a committed batch was lost.
#[test]
fn a_member_whose_memory_is_gone_says_that_it_may_have_forgotten() {
    use AcknowledgementPolicy::{Durable, Replicated};
    let mut random = Random(3);
    for (policy, stops, cuts_power, owes) in [
        (Replicated, false, true, true),
        (Replicated, false, false, false),
        (Replicated, true, true, false),
        (Durable, false, true, false),
    ] {
        let mut member = Member::new(1, 5, policy);
        member.lead();
        member.append(1, &mut random);
        if stops {
            member.stop();
        }
        match cuts_power {
            true => member.cut_power(&mut random),
            false => member.kill(),
        }
        let run = format!("{policy:?}, stops: {stops}, cuts power: {cuts_power}");
        assert_eq!(member.owed_index != 0, owes, "{run}");
        // The member remembers this over further starts, until its group says that it has caught up.
        member.kill();
        assert_eq!(member.owed_index != 0, owes, "{run}");
        let stored = member.life().journal.hard_state.state().owed_index;
        assert_eq!(stored, member.owed_index);
    }
}

/// Story: a member confirmed batches from memory and lost power. Its configuration said `durable` when it came back, so it
/// took its short log for complete, and voted for a node without the confirmed batches.
#[test]
fn a_new_policy_does_not_hide_what_was_confirmed_by_the_old_one() {
    use AcknowledgementPolicy::{Durable, Replicated};
    let mut random = Random(4);
    for (before, after, owes) in [(Replicated, Durable, true), (Durable, Replicated, false)] {
        let mut member = Member::new(1, 5, before);
        member.lead();
        member.append(1, &mut random);
        member.policy = after;
        member.cut_power(&mut random);
        assert_eq!(member.owed_index != 0, owes, "{before:?}, then {after:?}");
    }
}
