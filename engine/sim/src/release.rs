//! Releases of the program: what a node has, what the operator does with features, and why a node may then refuse.
//!
//! A program of an earlier release is today's without its last features. It cannot tell them from unknown ones.

use crate::random::Random;
use crate::rule::{Broken, Rule};
use crate::scenario::Trouble;
use crate::venue;
use crate::world::World;
use lockstep_api::admin::protocol::{
    Command, FeatureEvent, FeatureGuard, FeatureTime, FeatureValue, RevertFeature,
    SetProtocolLevel, TransferLeadership,
};
use lockstep_core::{Feature, REGISTRY};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::feature_value;

/// The number of the last feature of today's program.
pub const TODAY: u32 = REGISTRY.len() as u32;

/// The program on a host.
#[derive(Clone, Copy, Debug)]
pub struct Installed {
    /// Number of its last feature.
    pub release: u32,
    /// The operator has put an older program in the place of a newer one, or has activated a feature without this node.
    /// Then the node may meet a feature that it lacks.
    pub may_lack: bool,
}

impl Default for Installed {
    fn default() -> Self {
        Self {
            release: TODAY,
            may_lack: false,
        }
    }
}

impl Installed {
    pub fn change(&mut self, release: u32) {
        let is_older = release < self.release;
        self.may_lack = release != TODAY && (self.may_lack || is_older);
        self.release = release;
    }
}

/// One of the last three releases before today's, or today's.
pub fn some_release(random: &mut Random) -> u32 {
    TODAY - random.below(4) as u32
}

/// Restarts a node with another program. A leader may hand over before.
pub fn restart(world: &mut World, at: usize, random: &mut Random) {
    if random.happens(30) {
        let command = Command::TransferLeadership(TransferLeadership::default());
        if let Some(node) = &world.machines[at].node {
            world.operator.give(&node.commands, command, &world.diary);
        }
        return;
    }
    let release = some_release(random);
    world.diary.note(format_args!(
        "host {at} gets a program with {release} features"
    ));
    if release != world.machines[at].program.release {
        world.diary.count_fault(Trouble::Releases);
    }
    world.machines[at].install(release);
    match random.happens(50) {
        true => world.stop(at),
        false => world.kill(at),
    }
}

/// A command that activates a feature, changes its value or takes it back. `now_ns` is the wall clock.
pub fn change_rules(world: &mut World, random: &mut Random) -> Command {
    // A feature with a migration is activated often enough to come back within one run.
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
                // Of the other features, only the last change.
                default: at.is_some() || feature.number.is_multiple_of(2),
                planned: false,
            })
        }
        4 => Command::SetProtocolLevel(SetProtocolLevel {
            session: (1 + random.below(u64::from(venue::MEMBERS)) as u32).into(),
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
            if world.is_group() && random.happens(20) {
                let at = random.below(world.machines.len() as u64);
                world.machines[at as usize].program.may_lack = true;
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
            })
        }
    }
}

/// A value with which members can still trade.
fn some_value(feature: &Feature, random: &mut Random) -> u64 {
    match feature.name {
        "quantity_max" => 300 + random.below(1_000),
        "price_max" => feature.highest / 2 + random.below(1_000),
        "reduced_percent_min" => 1 + random.below(90),
        _ => feature.highest.min(1 + random.below(50)),
    }
}

/// Handles the end of a node that met a feature which its program lacks. The operator installs today's.
pub fn lacks_feature(world: &mut World, at: usize, fatal: &Fatal) -> Result<bool, Broken> {
    let program = world.machines[at].program;
    if fatal.code != ExitCode::NewerFormat || program.release == TODAY {
        return Ok(false);
    }
    if !program.may_lack {
        let what = format!(
            "nobody has excepted node {at}, whose program has {} features, and a feature stops it: {fatal}",
            program.release
        );
        return Err(Broken::new(Rule::Refusals, what));
    }
    world
        .diary
        .note(format_args!("host {at} gets today's program"));
    world.machines[at].install(TODAY);
    Ok(true)
}
