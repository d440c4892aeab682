//! Frozen bytes of the log that the days of `released.rs` cannot check: those days are only read, and they compare only
//! events and state.

use crate::common::*;
use lockstep_core::BACK_OUT_COMMAND;
use lockstep_record::PartTag;
use lockstep_record::batch::BatchKind;
use lockstep_record::command::ClusterCommand;

#[test]
fn batch_kinds_keep_their_numbers() {
    let golden = [
        (1, BatchKind::Commands),
        (2, BatchKind::TermStart),
        (3, BatchKind::Membership),
        (5, BatchKind::TermStartAfterOutage),
        // From release 0.4.0.
        (6, BatchKind::AfterOutage),
    ];
    let known = Vec::from_iter((0..=u8::MAX).filter_map(|byte| Some((byte, BatchKind::from_u8(byte)?))));
    assert_eq!(known, golden);
    for (byte, kind) in golden {
        assert_eq!(kind as u8, byte);
    }
}

/// From release 0.4.0. The record has no event, and changes no state.
#[test]
fn a_back_out_record_keeps_its_text() {
    assert_eq!(BACK_OUT_COMMAND, "back_out ");
    let record = |text: &str| operator(ClusterCommand { node: 1 }).option(PartTag::COMMAND, text);
    let mut driver = Driver::logging();
    driver.send(&[record("transfer_leadership")]);
    driver.send(&[record("back_out sha256=ab")]);
    driver.send(&[record("back_outs")]);
    let (batch, _) = &driver.log.as_ref().unwrap()[1];
    assert_eq!(driver.machine.back_out_index(), batch.index);
}
