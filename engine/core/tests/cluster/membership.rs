//! An activation is refused until every node of the cluster has reported that it supports the
//! feature.

use crate::common::*;
use lockstep_core::{Capacity, FEATURES_MAX, supported_features};
use lockstep_record::batch::BatchKind;
use lockstep_record::command::ReportMember;
use lockstep_record::event::*;
use lockstep_record::*;

fn report(node: u64, features: [u8; FEATURES_MAX]) -> Command {
    operator(ReportMember {
        node,
        binary_hash: [node as u8; 16],
        features,
        state_bytes_max: 0,
        release: [0, 1, 0],
        image_version: 8,
    })
}

/// The features that this binary supports.
fn known() -> [u8; FEATURES_MAX] {
    supported_features(&Capacity::default())
}

/// A cluster of three in which node 3 has not reported.
fn group() -> Driver {
    let mut driver = venue();
    driver.send(&[members([1, 2, 3, 0, 0, 0, 0])]);
    driver.send(&[report(1, known()), report(2, known())]);
    driver
}

fn without(command: Command, node: u64) -> Command {
    command.option(PartTag::FEATURE_EXEMPT_NODE, node.to_le_bytes())
}

fn at(command: Command, time: u64) -> Command {
    command.option(PartTag::FEATURE_AT, time.to_le_bytes())
}

/// Scenario: support was checked only when the committed record was applied, and nodes crashed
/// (kafka#12207). One server of eight still ran the old binary (Knight Capital, 2012).
#[test]
fn activation_requires_every_node_up_or_down() {
    let mut driver = group();
    let lacks = Some(Refusal::FeatureMember);
    let limit = || activate("quantity_max", 100);
    assert_eq!(refusal(&mut driver, limit()), lacks);
    // It supports only the first feature.
    let mut features = [0; FEATURES_MAX];
    features[0] = known()[0];
    assert_eq!(refusal(&mut driver, report(3, features)), None);
    assert_eq!(refusal(&mut driver, limit()), None);
    let price = || activate("price_max", 500);
    assert_eq!(refusal(&mut driver, price()), lacks);
    assert_eq!(refusal(&mut driver, without(price(), 2)), lacks);
    assert_eq!(refusal(&mut driver, without(price(), 3)), None);
    // An exemption applies to one command.
    assert_eq!(refusal(&mut driver, revert("price_max")), None);
    assert_eq!(refusal(&mut driver, price()), lacks);
    driver.reload().unwrap();
}

#[test]
fn planned_change_is_dropped_if_a_node_lacks_support() {
    let mut driver = group();
    let soon = driver.timestamp + 100;
    driver.send(&[report(3, known())]);
    driver.send(&[at(activate("looks_max", 5), soon), at(activate("displays_max", 5), soon)]);
    driver.reload().unwrap();
    // Node 3 restarts with an older binary.
    let mut older = known();
    older[3] = 0;
    driver.send(&[report(3, older)]);
    driver.timestamp = soon;
    assert_eq!(lines(&driver.send(&[])), ["-: feature 3: 100 -> 5 A", "-: feature 4: 1000 -> 1000 D FeatureMember"]);
    // An operator exempts it.
    let later = soon + 100;
    driver.send(&[without(at(activate("looks_max", 5), later), 3)]);
    driver.reload().unwrap();
    driver.timestamp = later;
    assert_eq!(lines(&driver.send(&[])), ["-: feature 4: 1000 -> 5 A"]);
}

/// Consensus determines the membership. The leader's own list applies only to a new cluster.
#[test]
fn only_consensus_changes_membership() {
    let mut driver = group();
    let other = || members([1, 2, 4, 0, 0, 0, 0]);
    assert_eq!(refusal(&mut driver, other()), Some(Refusal::Taken));
    assert_eq!(refusal(&mut driver, report(4, known())), Some(Refusal::Undefined));
    let mut records = Records::default();
    other().write(&mut records);
    driver.try_apply(BatchKind::Membership, &records).unwrap();
    let nodes = driver.machine.members().iter().map(|m| (m.report.node, m.since.sequence.0 != 0));
    assert!(nodes.eq([(1, true), (2, true), (4, false)]));
    assert_eq!(refusal(&mut driver, report(4, known())), None);
    assert_eq!(refusal(&mut driver, activate("quantity_max", 100)), None);
}

/// Regression: an activation was refused because one node had an old binary, and that node still
/// stopped: it validated the record against its own features instead of the log.
#[test]
fn binary_without_the_feature_refuses_identically() {
    let mut driver = group();
    let newer = || {
        let mut command = activate("quantity_max", 100);
        if let Request::ActivateFeature(body) = &mut command.request {
            body.feature = 31;
        }
        command
    };
    assert_eq!(refusal(&mut driver, newer()), Some(Refusal::FeatureMember));
    driver.reload().unwrap();
    // If the log permits the activation, the node must stop.
    let mut records = Records::default();
    [1, 2, 3].into_iter().fold(newer(), without).write(&mut records);
    let error = driver.try_apply(BatchKind::Commands, &records).unwrap_err();
    assert!(error.to_string().contains("quantity_max (number 31)"), "{error}");
}

#[test]
fn report_of_a_standalone_node_is_kept_and_blocks_nothing() {
    let mut driver = venue();
    let recorded = |driver: &Driver| -> Vec<_> {
        let reports = driver.machine.recorded_nodes().map(|it| it.report);
        reports.map(|it| (it.node, it.features[255])).collect()
    };
    let mut features = [0; FEATURES_MAX];
    for fingerprint in [1, 2] {
        features[255] = fingerprint;
        assert_eq!(refusal(&mut driver, report(0, features)), None);
        driver.reload().unwrap();
        assert_eq!(recorded(&driver), [(0, fingerprint)]);
    }
    assert_eq!(refusal(&mut driver, activate("quantity_max", 100)), None);
    // The node becomes the first of a cluster.
    assert_eq!(refusal(&mut driver, members([1, 0, 0, 0, 0, 0, 0])), None);
    assert_eq!(recorded(&driver), [(1, 0)]);
}
