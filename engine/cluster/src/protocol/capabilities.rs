//! The capabilities that each node reports when it connects: release, hash of the binary, features and state layout. The leader logs
//! them, and activates no feature that a node lacks.

use lockstep_core::image::IMAGE_VERSION;
use lockstep_core::{REGISTRY, known_features};
use lockstep_record::command::ReportMember;
use lockstep_runtime::platform::Platform;

/// Length of a report without the node, whose connection says it.
pub const REPORT_LENGTH: usize = 56;
/// Features for which a report between nodes has room. The log has room for more. A release that needs this sends another
/// message to nodes that know it: each node greets with its release.
const FEATURES_SENT: usize = 32;

const _: () = assert!(REGISTRY.len() <= FEATURES_SENT);

/// Of the program that runs, which need not be the file that is now in its place.
pub fn of_this_program(node: u64, platform: &dyn Platform) -> ReportMember {
    ReportMember {
        node,
        program: platform.program(),
        features: known_features(&platform.capacity()),
        release: BuildVersion::of_this_program().0,
        image_version: IMAGE_VERSION as u16,
    }
}

pub fn encode(report: &ReportMember) -> [u8; REPORT_LENGTH] {
    let mut bytes = [0; REPORT_LENGTH];
    bytes[..16].copy_from_slice(&report.program);
    bytes[16..48].copy_from_slice(&report.features[..FEATURES_SENT]);
    let [major, minor, patch] = report.release;
    let numbers = [major, minor, patch, report.image_version];
    for (slot, number) in bytes[48..].chunks_exact_mut(2).zip(numbers) {
        slot.copy_from_slice(&number.to_le_bytes());
    }
    bytes
}

/// The report of an unnamed node.
pub fn decode(bytes: &[u8; REPORT_LENGTH]) -> ReportMember {
    let number = |at: usize| u16::from_le_bytes([bytes[at], bytes[at + 1]]);
    let mut features = [0; 256];
    features[..FEATURES_SENT].copy_from_slice(&bytes[16..16 + FEATURES_SENT]);
    ReportMember {
        node: 0,
        program: std::array::from_fn(|at| bytes[at]),
        features,
        release: [48, 50, 52].map(number),
        image_version: number(54),
    }
}

/// Version of a binary, without a suffix such as `-dev`. Nodes of different versions may form a group for a while.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BuildVersion(pub [u16; 3]);

impl BuildVersion {
    pub fn of_this_program() -> Self {
        let parts = [
            env!("CARGO_PKG_VERSION_MAJOR"),
            env!("CARGO_PKG_VERSION_MINOR"),
            env!("CARGO_PKG_VERSION_PATCH"),
        ];
        Self(parts.map(|part| part.parse().unwrap_or_default()))
    }
}

impl std::fmt::Display for BuildVersion {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let [major, minor, patch] = self.0;
        write!(f, "{major}.{minor}.{patch}")
    }
}
