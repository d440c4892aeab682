//! Simulated releases of the binary.
//!
//! An earlier release is the current one without its last features, which it treats as unknown.

use crate::random::Random;
use lockstep_core::REGISTRY;

/// The number of the last feature of the current release.
pub const CURRENT: u32 = REGISTRY.len() as u32;

/// The release that is installed on a host.
#[derive(Clone, Copy, Debug)]
pub struct Installed {
    /// Number of its last feature.
    pub release: u32,
    /// The operator has downgraded this node, or exempted it from an activation, so it may reach a
    /// feature that it does not support.
    pub may_be_outdated: bool,
}

impl Default for Installed {
    fn default() -> Self {
        Self { release: CURRENT, may_be_outdated: false }
    }
}

impl Installed {
    pub fn change(&mut self, release: u32) {
        let is_older = release < self.release;
        self.may_be_outdated = release != CURRENT && (self.may_be_outdated || is_older);
        self.release = release;
    }
}

/// The current release, or an earlier one with at least eight features.
pub fn some_release(random: &mut Random) -> u32 {
    CURRENT - random.below(u64::from(CURRENT - 7)) as u32
}
