//! Faults of the connections between nodes: an attacker on the path, and key rotation.

use super::World;
use crate::plan::fault::FaultKind;
use crate::random::Random;
use crate::venue;

/// Manipulates one of the next writes from host `at` to another node. An earlier attack that still waits is abandoned.
pub fn tamper(world: &mut World, at: usize, random: &mut Random) {
    let count = world.machines.len();
    let other = (at + 1 + random.below(count as u64 - 1) as usize) % count;
    let path = [at, other].map(|at| world.machines[at].host);
    let trace = world.trace.clone();
    let mut random = random.clone();
    // A second attack follows at times, so that it hits the handshake after the first one.
    let mut attacks = 1 + random.below(2);
    let mut spared = random.below(20);
    world.network.intercept(move |from, to, bytes| {
        if [from.ip(), to.ip()] != path || attacks == 0 || bytes.is_empty() {
            return;
        }
        if spared > 0 {
            spared -= 1;
            return;
        }
        (attacks, spared) = (attacks - 1, random.below(4));
        let offset = random.below(bytes.len() as u64) as usize;
        let what = match random.below(4) {
            0 => {
                bytes[offset] ^= 1 << random.below(8);
                "altered"
            }
            1 => {
                bytes.extend_from_within(..);
                "repeated"
            }
            2 => {
                bytes.truncate(offset);
                "truncated"
            }
            _ => {
                bytes.rotate_left(offset.max(1));
                "reordered"
            }
        };
        trace.note(format_args!("a write of {from} to {to} is {what}"));
        trace.count_fault(FaultKind::Tampering);
    });
}

/// Takes the next step of a rotation on one host. As in docs/how-to/rotate-key.md, all hosts finish a step before any
/// takes the next one.
pub fn rotate_key(world: &mut World, from: usize) {
    let hosts = (from..world.machines.len()).chain(0..from);
    let at = hosts.min_by_key(|at| world.machines[*at].rotation_steps).unwrap_or(from);
    let machine = &mut world.machines[at];
    machine.rotation_steps += 1;
    let steps = machine.rotation_steps;
    machine.keys.set(venue::cluster_keys(steps));
    world.trace.note(format_args!("host {at} takes step {steps} of the key rotations"));
    world.trace.count_fault(FaultKind::KeyRotation);
}
