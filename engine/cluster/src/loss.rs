//! How many records a forced recovery loses, and whether the operator has accepted that (decision 0059).

use super::notice::Place;
use super::promotion::Outlook;
use lockstep_api::admin::protocol::AcceptedLoss;
use lockstep_raft::{Member, NodeId, NodeSet};
use thiserror::Error;

/// The loss is, or may be, greater than the operator has accepted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum LossExceeded {
    #[error(
        "The loss is unknown: this node lacks {lacks} records ({lacks_ms} ms) that other nodes have reported, and voters that are \
         unreachable or have lost data may have acknowledged any number more. If no node that has them can be started, accept it with \
         `--accept-loss unknown`"
    )]
    Unknown { lacks: u64, lacks_ms: u64 },
    #[error(
        "This node lacks {lacks} records that other nodes have reported, and `--accept-loss` permits {accepted}. If no node that has \
         them can be started, accept it with `--accept-loss {lacks}`"
    )]
    Records { lacks: u64, accepted: u64 },
}

impl LossExceeded {
    pub fn check(accepted: AcceptedLoss, outlook: &Outlook) -> Result<(), LossExceeded> {
        let (lacks, lacks_ms) = (outlook.lacks, outlook.lacks_ns / 1_000_000);
        match accepted {
            AcceptedLoss::Records(_) if !outlook.is_loss_known => {
                Err(LossExceeded::Unknown { lacks, lacks_ms })
            }
            AcceptedLoss::Records(accepted) if lacks > accepted => {
                Err(LossExceeded::Records { lacks, accepted })
            }
            AcceptedLoss::Records(_) | AcceptedLoss::Unknown => Ok(()),
        }
    }
}

/// Whether every acknowledged record is on this node or a connected one. That is so only if each quorum contains one of them with an
/// intact log. What a lost voter has last reported is no limit: it may have served clients for any time after that.
pub fn is_known(member: &Member, connected: &[(NodeId, Place)]) -> bool {
    let is_intact = |node: NodeId| {
        if node == member.node() {
            return !member.is_recovering() && member.health().counts();
        }
        let mut others = connected.iter();
        others.any(|(other, place)| *other == node && place.restriction.is_none())
    };
    let meets_every_quorum = |voters: NodeSet| {
        voters.iter().filter(|node| !is_intact(*node)).count() <= voters.len() / 2
    };
    let membership = member.membership();
    // After a membership change, quorums may have existed that this node does not know.
    !membership.is_joint()
        && member.pending_membership().is_none()
        && meets_every_quorum(membership.voters)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Story: `--accept-loss 1` meant "any number" on a restarted standby, and 70 records were lost.
    #[test]
    fn a_number_is_a_limit_and_never_covers_an_unknown_loss() {
        for (accepted, lacks, is_loss_known, is_accepted) in [
            ("0", 0, true, true),
            ("70", 70, true, true),
            ("69", 70, true, false),
            ("1", 0, false, false),
            ("18446744073709551615", 0, false, false),
            ("unknown", 70, false, true),
        ] {
            let outlook = Outlook {
                lacks,
                is_loss_known,
                ..Outlook::default()
            };
            let accepted: AcceptedLoss = accepted.parse().unwrap();
            assert_eq!(
                LossExceeded::check(accepted, &outlook).is_ok(),
                is_accepted,
                "{accepted:?}"
            );
        }
    }
}
