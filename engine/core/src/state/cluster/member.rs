//! The cluster's nodes, and the capabilities that each has reported for its binary.
//!
//! A feature is activated only when all nodes support it. The check uses only the log, so every
//! node and every replay reaches the same result.

use crate::state::bounds::Capacity;
use crate::state::features::active::Since;
use crate::state::features::registry::{Feature, REGISTRY};
use lockstep_record::command::{ActivateFeature, ReportMember, SetMembers};

/// The start of the text of a `ClusterCommand` record after which a backed-out release applies nothing. The record
/// changes no state.
pub const BACK_OUT_COMMAND: &str = "back_out ";

/// Maximum number of nodes: voters, outgoing voters and learners.
pub const MEMBERS_MAX: usize = 21;
/// Maximum number of features in a report.
pub const FEATURES_MAX: usize = 256;

const _: () = assert!(REGISTRY.len() <= FEATURES_MAX);

/// A node of the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Member {
    /// Its latest report. Before the first one, only the node id is set.
    pub report: ReportMember,
    /// The record with this report; 0 = none yet.
    pub since: Since,
    /// Features from whose activation check an operator has exempted this node, as a bit set by
    /// feature number.
    pub without: [u32; FEATURES_MAX.div_ceil(32)],
}

impl Member {
    pub(crate) const fn new(node: u64) -> Self {
        Self::reporting(ReportMember {
            node,
            binary_hash: [0; 16],
            features: [0; FEATURES_MAX],
            state_bytes_max: 0,
            release: [0; 3],
            image_version: 0,
        })
    }

    /// A node whose report is not in the log yet.
    pub const fn reporting(report: ReportMember) -> Self {
        Self {
            report,
            since: Since { sequence: lockstep_record::Sequence(0), timestamp: lockstep_record::Timestamp(0) },
            without: [0; FEATURES_MAX.div_ceil(32)],
        }
    }

    /// Whether its binary supports the feature, with the same definition.
    pub fn has(&self, feature: &Feature) -> bool {
        self.has_fingerprint(feature.number, feature.fingerprint())
    }

    pub(crate) fn has_fingerprint(&self, number: u32, fingerprint: u8) -> bool {
        let index = (number as usize).checked_sub(1);
        index.and_then(|index| self.report.features.get(index)) == Some(&fingerprint)
    }

    pub fn is_exempt(&self, feature: &Feature) -> bool {
        let (word, bit) = feature.word_and_bit();
        self.without[word] & bit != 0
    }

    pub(crate) fn set_exempt(&mut self, feature: &Feature, is_exempt: bool) {
        let (word, bit) = feature.word_and_bit();
        let word = &mut self.without[word];
        *word = (*word & !bit) | (u32::from(is_exempt) * bit);
    }
}

impl Feature {
    fn index(&self) -> usize {
        self.number as usize - 1
    }

    fn word_and_bit(&self) -> (usize, u32) {
        (self.index() / 32, 1 << (self.index() % 32))
    }

    fn fingerprint(&self) -> u8 {
        fingerprint(self.name.as_bytes(), &self.activation(self.default))
    }
}

/// A one-byte, nonzero fingerprint of a feature's definition, computed from its activation record.
/// Two binaries that define one feature number differently would trade differently.
pub(crate) fn fingerprint(name: &[u8], body: &ActivateFeature) -> u8 {
    let words = [body.lowest, body.highest, body.default_value];
    let words = words.iter().flat_map(|word| word.to_le_bytes());
    let bytes = name.iter().copied().chain([body.value_type]).chain(words);
    // FNV-1a.
    let hash =
        bytes.fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3));
    ((hash >> 32) as u8).max(1)
}

/// The feature fingerprints of this binary, as a node reports them.
pub fn supported_features(capacity: &Capacity) -> [u8; FEATURES_MAX] {
    let mut known = [0; FEATURES_MAX];
    for feature in REGISTRY.iter().filter(|f| f.number <= capacity.features_max) {
        known[feature.index()] = feature.fingerprint();
    }
    known
}

/// The cluster membership, as recorded in the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Members {
    /// The first `count` entries are in use, sorted by node id.
    all: [Member; MEMBERS_MAX],
    count: usize,
    /// The latest report of a standalone node, whose id is 0. It is only a record of what has run: the one binary that
    /// writes an activation supports it.
    pub standalone: Option<Member>,
}

impl Members {
    pub const NONE: Self = Self { all: [Member::new(0); MEMBERS_MAX], count: 0, standalone: None };

    pub fn all(&self) -> &[Member] {
        &self.all[..self.count]
    }

    /// The standalone node, if it has reported, and the nodes of the cluster.
    pub fn recorded(&self) -> impl Iterator<Item = &Member> {
        self.standalone.iter().chain(self.all())
    }

    pub fn all_mut(&mut self) -> &mut [Member] {
        &mut self.all[..self.count]
    }

    pub fn get_mut(&mut self, node: u64) -> Option<&mut Member> {
        self.all_mut().iter_mut().find(|m| m.report.node == node)
    }

    /// Replaces the membership. Remaining nodes keep their reports.
    pub fn set(&mut self, body: &SetMembers) {
        let before = *self;
        *self = Self::NONE;
        let lists = [body.voters, body.leaving_voters, body.learners];
        for node in lists.into_iter().flatten().filter(|node| *node != 0) {
            if self.get_mut(node).is_none() {
                let known = before.all().iter().find(|m| m.report.node == node);
                self.push(known.copied().unwrap_or(Member::new(node)));
            }
        }
        self.all_mut().sort_unstable_by_key(|m| m.report.node);
    }

    /// Appends a node. The array holds as many nodes as a record can list. The caller maintains the
    /// sort order.
    pub fn push(&mut self, member: Member) {
        self.all[self.count] = member;
        self.count += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Scenario: a flag was repurposed, and one of eight servers still ran its old behaviour
    /// (Knight Capital, 2012).
    #[test]
    fn feature_with_different_definition_is_unsupported() {
        let feature = &REGISTRY[0];
        let mut member = Member::new(1);
        assert!(!member.has(feature), "it has not reported yet");
        member.report.features = supported_features(&Capacity::default());
        assert!(REGISTRY.iter().all(|feature| member.has(feature)));
        let others = [
            Feature { name: "quantity_min", ..*feature },
            Feature { lowest: 2, ..*feature },
            Feature { default: 5, ..*feature },
        ];
        for other in others {
            assert!(!member.has(&other), "{other:?}");
        }
    }

    #[test]
    fn remaining_nodes_keep_their_reports() {
        let mut body = SetMembers::with_voters([3, 1, 2, 0, 0, 0, 0]);
        let mut members = Members::NONE;
        members.set(&body);
        let nodes = |members: &Members| {
            let reports = members.all().iter().map(|m| (m.report.node, m.report.release[0]));
            reports.collect::<alloc::vec::Vec<_>>()
        };
        assert_eq!(nodes(&members), [(1, 0), (2, 0), (3, 0)]);
        members.get_mut(2).unwrap().report.release[0] = 7;
        members.get_mut(3).unwrap().report.release[0] = 8;
        body.voters = [1, 2, 4, 0, 0, 0, 0];
        body.learners = [5, 0, 0, 0, 0, 0, 0];
        members.set(&body);
        assert_eq!(nodes(&members), [(1, 0), (2, 7), (4, 0), (5, 0)]);
    }
}
