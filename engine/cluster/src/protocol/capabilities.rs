//! The capabilities that each node reports when it connects: release, hash of the binary, features, state layout and
//! memory. The leader logs them. It activates no feature that a node does not support, and raises no capacity that a
//! node cannot hold.

use super::release::BuildVersion;
use lockstep_core::image::IMAGE_VERSION;
use lockstep_core::supported_features;
use lockstep_record::command::ReportMember;
use lockstep_runtime::platform::Platform;
use zerocopy::little_endian::{U16, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes};

/// The capabilities of the running binary, which may differ from the file that is now at its path.
pub fn of_this_binary(node: u64, platform: &dyn Platform) -> ReportMember {
    let capacity = platform.capacity();
    ReportMember {
        node,
        binary_hash: platform.binary_hash(),
        features: supported_features(&capacity),
        state_bytes_max: capacity.state_bytes_max,
        release: BuildVersion::of_this_binary().0,
        image_version: IMAGE_VERSION as u16,
    }
}

/// A report in a control message. The features follow the message, and the connection identifies the node.
#[derive(FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(super) struct CapabilitiesBody {
    binary_hash: [u8; 16],
    state_bytes_max: U64,
    release: [U16; 3],
    image_version: U16,
    _unused: [u8; 24],
}

impl CapabilitiesBody {
    pub fn new(report: &ReportMember) -> Self {
        Self {
            binary_hash: report.binary_hash,
            state_bytes_max: report.state_bytes_max.into(),
            release: report.release.map(U16::new),
            image_version: report.image_version.into(),
            _unused: [0; 24],
        }
    }

    /// The report, with node 0. `None` if `payload` is too short for the features.
    pub fn to_report(&self, payload: &[u8]) -> Option<ReportMember> {
        Some(ReportMember {
            node: 0,
            binary_hash: self.binary_hash,
            features: *payload.first_chunk()?,
            state_bytes_max: self.state_bytes_max.get(),
            release: self.release.map(U16::get),
            image_version: self.image_version.get(),
        })
    }
}
