//! Damages every byte of a small journal, with and without each kind of witness.
//!
//! The result is always one from the table. It is never a wrong state, and never loses a batch that is proven to be
//! complete.

use super::*;
use std::collections::BTreeMap;

/// How the run ended, and which evidence of its end still exists.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Left {
    Nothing,
    LogBuffer,
    HardState,
    CleanStop,
}

const BATCHES: u64 = 8;

/// Returns a corrupted value for a byte. Over several rounds, every field gets every kind of
/// change.
fn damaged(byte: u8, at: u64, round: u64) -> u8 {
    match (at + round) % 5 {
        0 => byte ^ 0x01,
        1 => 0,
        2 => byte ^ 0x80,
        3 => 0xff,
        _ => !byte,
    }
}

fn crashed(left: Left, lag: u64) -> Crashed {
    let crashed = Crashed::new(BATCHES, 0, lag, left == Left::CleanStop);
    if left == Left::HardState {
        crashed.set_commit(BATCHES);
    }
    crashed
}

/// The batch that contains the byte at `position`; padding belongs to none.
fn owner(crashed: &Crashed, position: LogPosition) -> Option<u64> {
    let found = crashed.appended.iter().find(|(published, body)| {
        let end = published.position.plus((192 + body.len()) as u64);
        (published.position..end).contains(&position)
    });
    found.map(|(published, _)| published.index)
}

/// The highest index that is proven without the damaged batch.
fn proven(crashed: &Crashed, left: Left, lag: u64, damaged: u64) -> u64 {
    let count = crashed.appended.len() as u64;
    let by_commit =
        (1..=count).filter(|index| *index != damaged).map(|index| index.saturating_sub(lag)).max().unwrap_or(0);
    match left {
        Left::Nothing => by_commit,
        Left::LogBuffer => count,
        Left::HardState | Left::CleanStop => count,
    }
}

fn check(crashed: &Crashed, left: Left, lag: u64, position: LogPosition) -> &'static str {
    let ring = (left == Left::LogBuffer).then_some(&crashed.ring[..]);
    let count = crashed.appended.len() as u64;
    let Some(damaged) = owner(crashed, position) else {
        let recovery = crashed.recover(ring).unwrap();
        assert_eq!(recovery.tail.index, count, "padding and gaps are not part of the log");
        return "padding";
    };
    let proven = proven(crashed, left, lag, damaged);
    match crashed.recover(ring) {
        Ok(recovery) => {
            assert!(recovery.tail.index >= proven, "lost {damaged}, {proven} is proven");
            assert!([damaged - 1, count].contains(&recovery.tail.index));
            assert_eq!(recovery.cut().is_some(), recovery.tail.index < count);
            if recovery.tail.index == count { "repaired" } else { "cut" }
        }
        Err(RecoveryError::Damaged(damage)) => {
            assert!(damaged <= proven, "refused {damaged}, only {proven} is proven");
            assert_eq!((damage.index, left == Left::LogBuffer), (damaged, false));
            "refused"
        }
        Err(other) => panic!("{other}"),
    }
}

#[test]
fn every_damaged_byte_has_an_outcome_of_the_table() {
    let runs = [
        (Left::Nothing, 1, 0),
        (Left::Nothing, 3, 1),
        (Left::LogBuffer, 1, 2),
        (Left::HardState, 3, 3),
        (Left::CleanStop, 3, 4),
    ];
    for (left, lag, round) in runs {
        let outcomes = damage_every_byte(left, lag, round);
        println!("{left:?}, lag {lag}: {outcomes:?}");
        let expected = match left {
            Left::Nothing => &["cut", "padding", "refused"][..],
            Left::LogBuffer => &["padding", "repaired"],
            Left::HardState | Left::CleanStop => &["padding", "refused"],
        };
        assert!(outcomes.keys().eq(expected), "{left:?} {lag}: {outcomes:?}");
    }
}

fn damage_every_byte(left: Left, lag: u64, round: u64) -> BTreeMap<&'static str, u64> {
    let crashed = crashed(left, lag);
    let mut outcomes = BTreeMap::new();
    let end = crashed.appended.last().unwrap().0.end();
    let mut count = 0;
    for at in 0..end.0 {
        let position = LogPosition(at);
        let name = segment_name(position.segment(DATA));
        let good = crashed.storage.get(&name).unwrap();
        let byte = good[(BLOCK_LENGTH + position.offset_in_segment(DATA)) as usize];
        let bad = [round, round + 1].map(|round| damaged(byte, at, round));
        let Some(bad) = bad.into_iter().find(|bad| *bad != byte) else {
            continue;
        };
        crashed.damage(position, |_| bad);
        let outcome = check(&crashed, left, lag, position);
        *outcomes.entry(outcome).or_insert(0) += 1;
        count += 1;
        // Applying every decision would take too long, so a sample is used.
        if at % 97 == 0 && outcome != "refused" && outcome != "padding" {
            apply_on_a_copy(&crashed, left);
        }
        crashed.storage.put(&name, &good);
    }
    assert_eq!(count, end.0, "no byte left out");
    outcomes
}

fn apply_on_a_copy(crashed: &Crashed, left: Left) {
    let copy = Crashed {
        storage: crashed.storage.copy(),
        meta: crashed.meta,
        ring: crashed.ring.clone(),
        appended: crashed.appended.clone(),
        boot_id: crashed.boot_id,
    };
    let ring = (left == Left::LogBuffer).then_some(&copy.ring[..]);
    copy.recover_and_apply(ring);
}

/// Damages the other files: header blocks of segments, meta file, hard state.
#[test]
fn every_damaged_byte_of_the_other_files_too() {
    let crashed = crashed(Left::Nothing, 1);
    for name in crashed.storage.list().unwrap() {
        let good = crashed.storage.get(&name).unwrap();
        let length = if name.ends_with(".segment") { 4096 } else { good.len() };
        for at in 0..length {
            crashed.damage_file(&name, at, |byte| byte ^ 0x04);
            match (read_meta(&crashed.storage), name.as_str()) {
                (Err(_), META_NAME) => {}
                (Ok(meta), _) => {
                    assert_eq!(meta, crashed.meta);
                    let recovery = crashed.recover(None).unwrap();
                    assert_eq!(recovery.tail.index, BATCHES);
                }
                (Err(error), _) => panic!("{name} {at}: {error}"),
            }
            crashed.storage.put(&name, &good);
        }
    }
}

/// Truncates the last write at every byte, as a crash may leave it.
#[test]
fn every_length_of_a_torn_last_write() {
    let crashed = Crashed::new(BATCHES, 0, 1, false);
    let end = crashed.appended.last().unwrap().0.end();
    let begin = crashed.position(BATCHES - 1);
    let files = contents(&crashed.storage);
    for at in begin.0..end.0 {
        crashed.zero_from(LogPosition(at));
        let position = LogPosition(at);
        let whole = crashed.appended.iter().take_while(|(published, body)| {
            published.position.plus((192 + body.len()) as u64) <= position
            // The records and the magic end in non-zero bytes, so a shorter batch is never valid.
        });
        let recovery = crashed.recover(None).unwrap();
        assert_eq!(recovery.tail.index, whole.count() as u64, "cut at {at}");
        let recovery = crashed.recover(Some(&crashed.ring)).unwrap();
        assert_eq!(recovery.tail.index, BATCHES);
        for (name, bytes) in &files {
            crashed.storage.put(name, bytes);
        }
    }
}
