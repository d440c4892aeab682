//! Invariants that must hold after every step, under any fault.

use crate::node::{Batch, Disk};
use crate::world::Node;
use lockstep_raft::{AcknowledgePolicy, Membership, NodeId, NodeSet};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

#[derive(Default)]
pub struct Invariants {
    leaders: BTreeMap<u64, NodeId>,
    /// The chain hash after each committed batch, from index 1.
    chains: Vec<u64>,
}

impl Invariants {
    /// The highest commit index of any node.
    pub fn committed(&self) -> u64 {
        self.chains.len() as u64
    }

    /// The operator accepts the loss of everything that node `id` does not have.
    pub fn accept_loss(&mut self, nodes: &[Node], id: NodeId) {
        self.chains.truncate(disk_of(nodes, id).last() as usize);
    }

    pub fn terms_led(&self) -> usize {
        self.leaders.len()
    }

    /// Election safety and leader completeness: a term has at most one leader, and it has every
    /// committed batch.
    pub fn begin_leading(&mut self, nodes: &[Node], id: NodeId, term: u64) {
        let other = self.leaders.insert(term, id);
        assert!(other.is_none(), "INVARIANT election-safety: {other:?} and {id} lead term {term}");
        let disk = disk_of(nodes, id);
        if let Some(chain) = self.chains.last() {
            assert!(
                disk.has(self.committed(), *chain, false),
                "INVARIANT leader-completeness: node {id} leads term {term} without batch {}",
                self.committed()
            );
        }
    }

    /// Checks batches that node `id` has committed. `membership` was in effect before them.
    pub fn commit(&mut self, nodes: &[Node], id: NodeId, batches: RangeInclusive<u64>, membership: Membership) {
        let disk = disk_of(nodes, id);
        // A new membership takes effect when it is committed. Later batches may be committed by it
        // or by the previous one.
        let mut memberships = vec![membership];
        let mut policy = membership.policy;
        for index in batches {
            assert!(index <= disk.last(), "INVARIANT commit-within-log: node {id} does not have batch {index}");
            let batch = &disk.log[index as usize - 1];
            let next = batch.membership.map_or(policy, |next| next.policy);
            // The batch that changes the policy is committed under the stricter of both.
            let promised = match next {
                AcknowledgePolicy::Durable => next,
                AcknowledgePolicy::Replicated => policy,
            };
            policy = next;
            match self.chains.get(index as usize - 1) {
                Some(known) => assert_eq!(*known, batch.chain, "INVARIANT state-machine-safety: {index} on node {id}"),
                None => {
                    assert_eq!(self.committed() + 1, index);
                    self.chains.push(batch.chain);
                    assert!(
                        memberships.iter().any(|members| is_on_quorum(nodes, members, batch, promised)),
                        "INVARIANT quorum-durability: batch {index} is on no quorum of {memberships:?} under {promised:?}"
                    );
                }
            }
            memberships.extend(batch.membership);
        }
    }
}

/// Whether a quorum has a committed batch, in memory or on disk as the policy requires.
fn is_on_quorum(nodes: &[Node], members: &Membership, batch: &Batch, policy: AcknowledgePolicy) -> bool {
    let holds = |voter: &NodeId| {
        let disk = disk_of(nodes, *voter);
        match policy {
            // Its acknowledgement was in flight when the disk lost the batch.
            _ if disk.is_damaged => true,
            AcknowledgePolicy::Durable => disk.has(batch.index, batch.chain, true),
            // A node that lost its log buffer had the batch, and is restricted.
            AcknowledgePolicy::Replicated => disk.has(batch.index, batch.chain, false) || disk.has_data_loss,
        }
    };
    let majority = |voters: &NodeSet| voters.is_empty() || voters.iter().filter(holds).count() > voters.len() / 2;
    majority(&members.voters) && majority(&members.leaving_voters)
}

fn disk_of(nodes: &[Node], id: NodeId) -> &Disk {
    &nodes.iter().find(|node| node.id == id).unwrap().disk
}
