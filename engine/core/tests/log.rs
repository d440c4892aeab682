//! Capacity limits, batches and records in a log: which errors stop the node and which do not.

use crate::common::*;
use lockstep_core::{ApplyError, Capacity, StateMachine};
use lockstep_record::batch::BatchKind;
use lockstep_record::event::*;
use lockstep_record::*;
use std::assert_matches;

#[test]
fn limits_above_node_capacity_stop_the_node() {
    let capacity = Capacity { state_bytes_max: 10_000, ..Capacity::default() };
    let mut driver = Driver { machine: StateMachine::new(capacity), ..Driver::default() };
    let mut records = Records::default();
    bounds(64, 32).write(&mut records);
    let error = driver.try_apply(BatchKind::Commands, &records).unwrap_err();
    let ApplyError::BoundsExceedNode { sequence, source } = error else {
        panic!("{error}");
    };
    assert_eq!((sequence, source.held_bytes), (Sequence(1), 10_000));
    // The state must not be used after the error.
    let again = driver.try_apply(BatchKind::Commands, &Records::default());
    assert_eq!(again.unwrap_err(), ApplyError::Stopped);
}

#[test]
fn raising_limits_preserves_state() {
    let mut driver = venue();
    let commands: Vec<_> =
        (1..=64).map(|n| command(1, 1, enter(n, b'B', n, 10_000 + i64::from(n % 20) * 100))).collect();
    driver.send(&commands);
    let orders: Vec<_> = driver.machine.book_orders(InstrumentId(1), Side::Buy).collect();
    assert_eq!(orders.len(), 64);
    let output = driver.send(&[command(1, 1, enter(65, b'B', 1, 10_000))]);
    assert_eq!(lines(&output), ["1: rejected #65 0x0F"]);
    driver.send(&[bounds(1_000, 100)]);
    assert!(driver.machine.book_orders(InstrumentId(1), Side::Buy).eq(orders));
    let output = driver.send(&[command(1, 1, enter(66, b'B', 1, 10_000)), command(1, 1, cancel(3, 0))]);
    assert_eq!(lines(&output)[1], "1: canceled #3 3 U");
}

#[test]
fn batches_must_continue_the_log() {
    let good = |driver: &mut Driver| driver.batch(BatchKind::Commands, 0);
    type Change = fn(&mut BatchInfo);
    let cases: &[(&str, Change)] = &[
        ("batch has index", |b| b.index.0 += 1),
        ("begins at record", |b| b.first_sequence.0 -= 1),
        ("begins at record", |b| b.record_count = u32::MAX),
        ("has term", |b| b.term.0 = 0),
        ("has time", |b| b.timestamp.0 -= 1),
    ];
    for (expected, change) in cases {
        let mut driver = venue();
        let mut batch = good(&mut driver);
        change(&mut batch);
        let error = driver.machine.apply(&batch, &[], &mut NullSink).unwrap_err().to_string();
        // u32::MAX records in no bytes: the first is missing.
        let short = batch.record_count != 0 && error.contains("record 13");
        assert!(error.contains(expected) || short, "{expected}: {error}");
    }
}

#[test]
fn unknown_records_follow_their_policy() {
    let mut driver = venue();
    let raw = |kind: u16, version: u8, policy: u8, body: usize| {
        let mut bytes = vec![0u8; 24 + body];
        let length = bytes.len() as u32;
        bytes[0..4].copy_from_slice(&length.to_le_bytes());
        bytes[4..6].copy_from_slice(&kind.to_le_bytes());
        bytes[6] = version;
        bytes[7] = policy;
        bytes[20..22].copy_from_slice(&(body as u16).to_le_bytes());
        let mut records = Records::default();
        records.push(&bytes);
        records
    };
    let refused = driver.machine.counters().refused;
    driver.try_apply(BatchKind::Commands, &raw(999, 1, 1, 8)).unwrap();
    assert_eq!(driver.machine.counters().refused, refused);
    driver.try_apply(BatchKind::Commands, &raw(999, 1, 0, 8)).unwrap();
    driver.try_apply(BatchKind::Commands, &raw(Kind::ENTER_ORDER.0, 2, 0, 48)).unwrap();
    assert_eq!(driver.machine.counters().refused, refused + 2);
    let halted =
        |kind, version, body| venue().try_apply(BatchKind::Commands, &raw(kind, version, 2, body)).unwrap_err();
    assert_matches!(halted(999, 1, 8), ApplyError::HaltPolicy { kind: Kind(999), version: 1, .. });
    assert_matches!(halted(68, 9, 32), ApplyError::HaltPolicy { version: 9, .. });
    // A known kind and version with a different body is corruption, not schema evolution.
    assert_matches!(halted(68, 1, 40), ApplyError::BodyLength { length: 40, .. });
    let mut records = Records::default();
    let mut order = command(1, 1, enter(1, b'B', 1, 100));
    order.parts.push((500, Policy::Halt, vec![]));
    order.write(&mut records);
    let error = driver.try_apply(BatchKind::Commands, &records).unwrap_err();
    assert_matches!(error, ApplyError::HaltPart { tag: 500, .. });
}

/// Regression: a leader with a newer release wrote requests of a new kind with the reject policy.
/// The client never received a response.
#[test]
fn requests_of_an_unknown_kind_are_rejected_by_their_number() {
    let mut driver = venue();
    let of_kind = |kind: u16, command: Command| {
        let mut records = Records::default();
        command.with_bytes(|bytes| {
            let mut bytes = bytes.to_vec();
            bytes[4..6].copy_from_slice(&kind.to_le_bytes());
            bytes[7] = Policy::Reject as u8;
            records.push(&bytes);
        });
        records
    };
    let mut send = |records: &Records| {
        let output = driver.try_apply(BatchKind::Commands, records).unwrap();
        lines(&output)
    };
    let request = command(1, 1, cancel(5, 0));
    let on_channel = request.clone().option(PartTag::USER_REF_IDX, [4]);
    assert_eq!(send(&of_kind(40, request.clone())), ["1: rejected #5 0x0F"]);
    // The number is consumed, so a resubmission gets no second response.
    assert!(send(&of_kind(40, request)).is_empty());
    assert_eq!(send(&of_kind(40, on_channel)), ["1: rejected #5/4 0x0F"]);
    let of_old_connection = command(1, 0, cancel(6, 0));
    assert!(send(&of_kind(40, of_old_connection)).is_empty());
    // A newer version of a known kind has its number at the known offset.
    let mut newer = Records::default();
    command(2, 1, enter(9, b'B', 1, 10_000)).with_bytes(|bytes| {
        let mut bytes = bytes.to_vec();
        bytes[6] = 2;
        newer.push(&bytes);
    });
    assert_eq!(send(&newer), ["2: rejected #9 0x0F"]);
    let later = of_kind(40, command(1, 1, cancel(6, 0)));
    let command = close_day().option(PartTag::OPERATOR_REQUEST, 7u64.to_le_bytes());
    assert_eq!(send(&of_kind(4_000, command)), ["-: operator's request 7: Some(UnknownKind)"]);
    driver.send(&[activate("reject_reasons", 1)]);
    let output = driver.try_apply(BatchKind::Commands, &later).unwrap();
    assert_eq!(lines(&output), ["1: rejected #6 0x103"]);
}
