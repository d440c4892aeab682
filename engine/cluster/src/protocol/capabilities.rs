//! The capabilities that each node reports when it connects: release, hash of the binary, features, state layout and memory. The
//! leader logs them. It activates no feature that a node does not support, and raises no capacity that a node cannot hold.

use lockstep_core::image::IMAGE_VERSION;
use lockstep_core::{REGISTRY, supported_features};
use lockstep_record::command::ReportMember;
use lockstep_runtime::platform::Platform;
use zerocopy::little_endian::{U16, U32};
use zerocopy::{FromBytes, Immutable, IntoBytes};

/// The number of features that fit in a control message. The log record holds more. A release that
/// needs more must send a new message, and only to peers that support it: each hello carries the
/// sender's release.
const FEATURES_SENT: usize = 28;

const _: () = assert!(REGISTRY.len() <= FEATURES_SENT);

/// The capabilities of the running binary, which may differ from the file that is now at its path.
pub fn of_this_binary(node: u64, platform: &dyn Platform) -> ReportMember {
    let capacity = platform.capacity();
    ReportMember {
        node,
        binary_hash: platform.binary_hash(),
        features: supported_features(&capacity),
        // Rounded as in the control message, so that every leader logs the same report.
        state_bytes_max: u64::from(kibibytes(capacity.state_bytes_max)) << 10,
        release: BuildVersion::of_this_binary().0,
        image_version: IMAGE_VERSION as u16,
    }
}

fn kibibytes(bytes: u64) -> u32 {
    u32::try_from(bytes >> 10).unwrap_or(u32::MAX)
}

/// Version of a binary, without a suffix such as `-dev`. A cluster may have mixed versions during
/// an upgrade.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BuildVersion(pub [u16; 3]);

impl BuildVersion {
    pub fn of_this_binary() -> Self {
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

/// A report in a control message. The connection identifies the node.
#[derive(FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(super) struct CapabilitiesBody {
    binary_hash: [u8; 16],
    features: [u8; FEATURES_SENT],
    state_kib_max: U32,
    release: [U16; 3],
    image_version: U16,
}

impl CapabilitiesBody {
    pub fn new(report: &ReportMember) -> Self {
        Self {
            binary_hash: report.binary_hash,
            features: std::array::from_fn(|at| report.features[at]),
            state_kib_max: kibibytes(report.state_bytes_max).into(),
            release: report.release.map(U16::new),
            image_version: report.image_version.into(),
        }
    }

    /// The report, with node 0.
    pub fn to_report(&self) -> ReportMember {
        ReportMember {
            node: 0,
            binary_hash: self.binary_hash,
            features: std::array::from_fn(|at| self.features.get(at).copied().unwrap_or(0)),
            state_bytes_max: u64::from(self.state_kib_max.get()) << 10,
            release: self.release.map(U16::get),
            image_version: self.image_version.get(),
        }
    }
}
