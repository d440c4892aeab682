//! Upgrades, downgrades and feature changes, and the exits that they justify.

use super::World;
use crate::invariant::{Invariant, Violation};
use crate::plan::fault::FaultKind;
use crate::random::Random;
use crate::release::{CURRENT, some_release};
use crate::venue;
use lockstep_admin_api::protocol::{
    Command, FeatureEvent, FeatureGuard, FeatureTime, FeatureValue, RevertFeature, SetProtocolLevel, TransferLeadership,
};
use lockstep_core::{Feature, REGISTRY};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::feature_value;

/// Restarts a node with another release, or transfers its leadership.
pub fn restart(world: &mut World, at: usize, random: &mut Random) {
    if random.happens(30) {
        let command = Command::TransferLeadership(TransferLeadership::default());
        if let Some(node) = &world.machines[at].node {
            world.operator.give(&node.commands, command, &world.trace);
        }
        return;
    }
    let release = some_release(random);
    world.trace.note(format_args!("host {at} gets a release with {release} features"));
    if release != world.machines[at].binary.release {
        world.trace.count_fault(FaultKind::Releases);
    }
    world.machines[at].install(release);
    if random.happens(50) { world.stop(at) } else { world.kill(at) }
}

/// A command that activates a feature, changes its value or reverts it.
pub fn change_features(world: &mut World, random: &mut Random) -> Command {
    // Activate a feature with a migration often enough that it is reactivated within one run.
    let feature = match REGISTRY.iter().find(|feature| feature.migrates) {
        Some(migrates) if random.happens(25) => migrates,
        _ => random.pick(&REGISTRY),
    };
    let name = feature.name.to_owned();
    match random.below(10) {
        0..=3 => {
            let at = random.happens(20).then_some(FeatureTime::DayOpen);
            Command::RevertFeature(RevertFeature {
                name,
                symbol: None,
                at,
                // For the other features, revert only the last change.
                default: at.is_some() || feature.number.is_multiple_of(2),
                planned: false,
                discard_state: false,
            })
        }
        4 => Command::SetProtocolLevel(SetProtocolLevel {
            session: (1 + random.below(u64::from(venue::CLIENTS)) as u32).into(),
            level: random.below(2) as u8,
        }),
        _ => {
            let value = feature_value(feature, some_value(feature, random));
            let soon_ns = world.true_ns() + random.below(3_000_000_000);
            let at = match random.below(8) {
                0 => Some(FeatureTime::DayOpen),
                1..=2 => Some(FeatureTime::Time(soon_ns)),
                _ => None,
            };
            let guard = FeatureGuard {
                counts: FeatureEvent::Rejects,
                reason: None,
                threshold: random.below(4) as u32,
                window_ns: 1_000_000_000,
                firms: Some(1),
                lifetime_ns: None,
                warn_only: false,
            };
            let mut without = Vec::new();
            if world.is_cluster() && random.happens(20) {
                let at = random.below(world.machines.len() as u64);
                world.machines[at as usize].binary.may_be_outdated = true;
                without.push(at + 1);
            }
            Command::ActivateFeature(FeatureValue {
                name,
                value,
                symbol: None,
                at,
                guards: random.happens(20).then_some(guard).into_iter().collect(),
                no_guards: false,
                without,
                discard_state: false,
            })
        }
    }
}

/// A value with which clients can still trade.
fn some_value(feature: &Feature, random: &mut Random) -> u64 {
    match feature.name {
        "quantity_max" => 300 + random.below(1_000),
        "price_max" => feature.highest / 2 + random.below(1_000),
        "reduced_percent_min" => 1 + random.below(90),
        _ => feature.highest.min(1 + random.below(50)),
    }
}

/// Handles the exit of a node that reached an unsupported feature: the operator installs the
/// current release.
pub fn handle_unsupported_feature(world: &mut World, at: usize, fatal: &Fatal) -> Result<bool, Violation> {
    let binary = world.machines[at].binary;
    if fatal.code != ExitCode::NewerFormat || binary.release == CURRENT {
        return Ok(false);
    }
    if !binary.may_be_outdated {
        let what = format!(
            "node {at}, whose release has {} features, was not exempted but a feature stops it: {fatal}",
            binary.release
        );
        return Err(Violation::new(Invariant::ExpectedExit, what));
    }
    world.trace.note(format_args!("host {at} gets the current release"));
    world.machines[at].install(CURRENT);
    Ok(true)
}
