//! The rule for possible data loss (decision 0126): a timeline continues only if no quorum of its voters may have
//! acknowledged a batch after the end of the log that continues it. A single node and a sole voter are such a quorum by
//! themselves.
//!
//! Recovery, repair and tools only store [`Evidence`]. A single node applies the rule at its start, and a cluster at
//! each election.

use super::{Acknowledged, HardState, LOSS_TERM_NEXT, OWED_UNKNOWN};
use crate::{LogPosition, LogTail};

/// What suggests that one copy of the log lacks batches that its node has acknowledged. The default value means no
/// evidence.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Evidence {
    /// The copy has lost writes that left no trace, so nothing limits how many: it was copied, rolled back or truncated
    /// by an operator, a segment is short, another copy shows that it was longer, or its acknowledgements were not
    /// synced.
    pub has_lost_writes: bool,
    /// See [`HardState::truncated_end`].
    pub truncated_end: u64,
}

/// Whether acknowledged batches may be missing from a log that ends at `end`. `voters` has one entry for each voter.
pub fn is_possible_data_loss(voters: &[Evidence], end: LogPosition) -> bool {
    let may_have_had_more = |voter: &&Evidence| voter.has_lost_writes || voter.truncated_end > end.0;
    voters.iter().filter(may_have_had_more).count() > voters.len() / 2
}

impl HardState {
    /// The evidence about this copy.
    pub fn evidence(&self) -> Evidence {
        let has_lost_writes = self.owed_index == OWED_UNKNOWN || self.loss_term == LOSS_TERM_NEXT;
        Evidence { has_lost_writes, truncated_end: self.truncated_end }
    }

    /// This state with [`Evidence::has_lost_writes`], in the form that every release reads.
    #[must_use]
    pub fn with_lost_writes(self) -> Self {
        let loss_term = if self.is_only_copy() { LOSS_TERM_NEXT } else { self.loss_term };
        let owed_index = if self.membership.is_cluster() { OWED_UNKNOWN } else { self.owed_index };
        Self { loss_term, owed_index, ..self }
    }

    /// Applies the rule to a log that only this node has acknowledged, and that ends at `tail`. The result replaces the
    /// evidence: after possible data loss, the next term starts a new timeline.
    #[must_use]
    pub fn for_sole_copy(self, tail: &LogTail) -> Self {
        let term = self.term.max(tail.term);
        // Nothing is acknowledged before the first term. After a restore, however, the term itself may be lost.
        let may_have_traded = term != 0 || self.loss_term == LOSS_TERM_NEXT;
        let is_lost = may_have_traded && is_possible_data_loss(&[self.evidence()], tail.position);
        let loss_term = if !is_lost {
            self.loss_term
        } else if self.loss_term == LOSS_TERM_NEXT {
            // The placeholder stands for the next term, which is known only now.
            term + 1
        } else {
            self.loss_term.max(term + 1)
        };
        let judged = Self { loss_term, owed_index: 0, has_truncated_tail: false, truncated_end: 0, ..self };
        assert_eq!(judged.evidence(), Evidence::default(), "the next start would judge the same evidence again");
        assert!(!is_lost || loss_term > tail.term, "the next term would continue the timeline that has lost data");
        judged
    }

    /// Whether this copy has acknowledged a batch after `tail`, whose loss no timeline covers.
    pub fn has_acknowledged_after(&self, tail: &LogTail) -> bool {
        let Acknowledged { term, index } = self.acknowledged;
        (term, index) > (tail.term, tail.index) && term >= self.loss_term
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_quorum_whose_losses_reach_beyond_the_log_is_possible_data_loss() {
        let intact = Evidence::default();
        let short = Evidence { has_lost_writes: true, ..intact };
        let explained = Evidence { truncated_end: 4096, ..intact };
        let unexplained = Evidence { truncated_end: 4160, ..intact };
        for (voters, is_loss) in [
            (&[intact][..], false),
            (&[explained], false),
            (&[unexplained], true),
            (&[short], true),
            (&[short, intact], false),
            (&[short, explained, explained], false),
            (&[short, unexplained, intact], true),
            (&[short, short, intact, intact, intact], false),
            (&[unexplained, unexplained, unexplained, intact, intact], true),
            (&[], false),
        ] {
            assert_eq!(is_possible_data_loss(voters, LogPosition(4096)), is_loss, "{voters:?}");
        }
    }
}
