//! Rules that must hold after every step, whatever failed.

use crate::node::{Batch, Disk};
use crate::world::Node;
use lockstep_raft::{AcknowledgePolicy, Membership, NodeId, NodeSet};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

#[derive(Default)]
pub struct Rules {
    leaders: BTreeMap<u64, NodeId>,
    /// The chain hash after each committed batch, from index 1.
    chains: Vec<u64>,
}

impl Rules {
    /// The last batch that any node knows to be committed.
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

    /// There is only one leader in a term, and it has every committed batch.
    pub fn begin_leading(&mut self, nodes: &[Node], id: NodeId, term: u64) {
        let other = self.leaders.insert(term, id);
        assert!(
            other.is_none(),
            "RULE one leader a term: {other:?} and {id} lead term {term}"
        );
        let disk = disk_of(nodes, id);
        if let Some(chain) = self.chains.last() {
            assert!(
                disk.has(self.committed(), *chain, false),
                "RULE committed batches stay: node {id} leads term {term} without batch {}",
                self.committed()
            );
        }
    }

    /// Node `id` considers these batches committed. `membership` was valid before.
    pub fn commit(
        &mut self,
        nodes: &[Node],
        id: NodeId,
        batches: RangeInclusive<u64>,
        membership: Membership,
    ) {
        let disk = disk_of(nodes, id);
        // A new membership is valid when it is committed. Later batches may be committed by it or by the previous one.
        let mut memberships = vec![membership];
        let mut policy = membership.policy;
        for index in batches {
            assert!(
                index <= disk.last(),
                "RULE a node has what it commits: {id} lacks {index}"
            );
            let batch = &disk.log[index as usize - 1];
            let next = batch.membership.map_or(policy, |next| next.policy);
            // The batch that changes the policy has the better promise of both.
            let promised = match next {
                AcknowledgePolicy::Durable => next,
                AcknowledgePolicy::Replicated => policy,
            };
            policy = next;
            match self.chains.get(index as usize - 1) {
                Some(known) => assert_eq!(
                    *known, batch.chain,
                    "RULE committed batches never change: {index} on node {id}"
                ),
                None => {
                    assert_eq!(self.committed() + 1, index);
                    self.chains.push(batch.chain);
                    assert!(
                        memberships
                            .iter()
                            .any(|members| is_at_majority(nodes, members, batch, promised)),
                        "RULE confirmed batches are at a majority: {index} is not, of {memberships:?} by {promised:?}"
                    );
                }
            }
            memberships.extend(batch.membership);
        }
    }
}

/// Whether a confirmed batch is where the policy demands, so that it survives.
fn is_at_majority(
    nodes: &[Node],
    members: &Membership,
    batch: &Batch,
    policy: AcknowledgePolicy,
) -> bool {
    let holds = |voter: &NodeId| {
        let disk = disk_of(nodes, *voter);
        match policy {
            // Its acknowledgement was under way when the disk lost the batch.
            _ if disk.is_damaged => true,
            AcknowledgePolicy::Durable => disk.has(batch.index, batch.chain, true),
            // A node that lost its log buffer had the batch, and knows that it may have forgotten it.
            AcknowledgePolicy::Replicated => {
                disk.has(batch.index, batch.chain, false) || disk.has_data_loss
            }
        }
    };
    let majority = |voters: &NodeSet| {
        voters.is_empty() || voters.iter().filter(holds).count() > voters.len() / 2
    };
    majority(&members.voters) && majority(&members.leaving_voters)
}

fn disk_of(nodes: &[Node], id: NodeId) -> &Disk {
    &nodes.iter().find(|node| node.id == id).unwrap().disk
}
