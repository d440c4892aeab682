//! The connections of a node that cannot recover: it fetches the damaged parts of its files from its peers, and serves
//! its own files to them. To its peers it is a member that sends no Raft message, like a new node during its state
//! sync.

use crate::address::{self, resolver::Names, resolver::Resolver};
use crate::handshake::Identity;
use crate::keys::ClusterKeys;
use crate::membership::bootstrap::configured_membership;
use crate::protocol::control::{ControlMessage, DamageReport};
use crate::protocol::members;
use crate::replica::removed;
use crate::replication::catch_up::read_file;
use crate::startup::{listen_address, peers};
use crate::transport::{self, Callbacks, LinkCounters, LocalKeys, PeerEvent, Peers};
use lockstep_config::{Config, HostPort};
use lockstep_journal::directory::{HardStateLoad, NodeStart};
use lockstep_journal::repair::FileServer;
use lockstep_journal::storage::Storage;
use lockstep_journal::{LogPosition, LogTail};
use lockstep_net::{Driver, Limits};
use lockstep_pipeline::journal::storage_fatal;
use lockstep_pipeline::status::repairs::Repairs;
use lockstep_raft::{Membership, NodeId, NodeSet, Term};
use lockstep_runtime::agent::Now;
use lockstep_runtime::counters::Counters;
use lockstep_runtime::event_log::Warnings;
use lockstep_runtime::fatal::Fatal;
use lockstep_runtime::platform::SharedPlatform;
use lockstep_runtime::worker::Worker;
use lockstep_storage::drill::Drill;
use lockstep_storage::repair::RepairParts;
use std::sync::Arc;
use std::time::Duration;

#[derive(Debug)]
pub struct FileExchange<S: Storage, D> {
    peers: Peers,
    driver: D,
    /// The stored and the configured addresses of the peers.
    addresses: Vec<(NodeId, HostPort)>,
    names: Names,
    resolver: Resolver,
    files: FileServer<S>,
    /// The hard state's commit index. Later batches are served too, but prove nothing by themselves.
    commit_index: u64,
    loss_term: Term,
    holders: Holders,
    /// The index of the stored membership, if this node is in it.
    membership_index: Option<u64>,
    repairs: Arc<Repairs>,
    has_new_peer: bool,
    /// The other voters that have not connected so far.
    absent_voters: Vec<NodeId>,
    /// Whether a peer has reported that another node leads.
    has_leader: bool,
    warnings: Warnings,
}

impl<S: Storage, D: Driver> FileExchange<S, D> {
    /// Listens for peers. `None`: this node has none.
    pub fn new(
        config: &Config,
        parts: &RepairParts<S>,
        platform: SharedPlatform,
        keys: ClusterKeys,
        counters: &Counters,
        driver: impl FnOnce(&Limits) -> Result<D, Fatal>,
    ) -> Result<Option<Self>, Fatal> {
        let journal = &parts.journal;
        let meta = &parts.meta;
        let stored = HardStateLoad::read(journal, meta).map(|load| load.state);
        let stored = stored.unwrap_or_default();
        let membership = members::of_stored(&stored.membership);
        let membership = membership.unwrap_or_else(|| configured_membership(config));
        let nodes = peers(config, &membership);
        let drill = Drill::read(journal).map_err(|e| storage_fatal(&e))?;
        if nodes.is_empty() || drill.is_some() {
            return Ok(None);
        }
        let identity = Identity {
            node: NodeId(config.cluster.node),
            partition: config.cluster.partition,
            cluster_id: meta.cluster_id,
            journal_id: meta.journal_id,
            segment_data_length: meta.segment_data_length,
            ring_length: 0,
            membership: members::to_stored(stored.membership.index, &membership),
            // Without its log, this node cannot rank its timeline. So it neither fences a peer nor acknowledges being
            // fenced.
            timeline_id: None,
            records_log2: 0,
            start: NodeStart::default(),
            allows_cleartext: !config.cluster.encryption,
        };
        let mut driver = driver(&transport::limits(nodes.len()))?;
        let Some(this) = config.cluster.this_node() else {
            unreachable!("the configuration was validated");
        };
        transport::listen(&mut driver, listen_address(config.cluster.listen, &this.address))?;
        let known = address::file::read(journal).map_err(|e| storage_fatal(&e))?;
        let known = known.into_iter().map(|known| (known.node, known.peer));
        let configured = config.cluster.nodes.iter();
        let addresses = known.chain(configured.map(|peer| (peer.node, peer.address.clone())));
        let addresses = addresses.map(|(node, address)| (NodeId(node), address));
        let (names, resolver) = Names::new(Arc::clone(&platform));
        let keys = LocalKeys::new(keys, Arc::default(), None);
        let counters = LinkCounters::new(counters);
        let journals = stored.members;
        let archive = parts.archive.clone();
        let length = meta.segment_data_length;
        let node = NodeId(config.cluster.node);
        let has_log = |peer: &NodeId| membership.is_member(*peer) && stored.members.get(peer.0).is_some();
        let peers = nodes.iter().copied().filter(has_log).collect();
        let mut exchange = Self {
            holders: Holders { node, membership, peers },
            membership_index: members::is_member(&stored.membership, node).then_some(stored.membership.index),
            addresses: addresses.filter(|(node, _)| nodes.contains(node)).collect(),
            names,
            resolver,
            peers: Peers::new(identity, keys, &nodes, journals, platform, counters),
            driver,
            files: FileServer::new(Some(journal.clone()), None, archive, length),
            commit_index: stored.commit_index,
            loss_term: Term(stored.loss_term),
            repairs: Arc::clone(&parts.repairs),
            has_new_peer: false,
            absent_voters: nodes.iter().copied().filter(|peer| membership.is_voter(*peer)).collect(),
            has_leader: false,
            warnings: Warnings::default(),
        };
        if exchange.is_sole_voter() {
            // Whatever a standby has reported as committed was on this disk first.
            let reported = nodes.iter().map(|peer| stored.members.acknowledged(peer.0));
            exchange.peers.seen_acknowledged =
                reported.map(|batch| (Term(batch.term), batch.index)).max().unwrap_or_default();
        }
        exchange.update_routes();
        Ok(Some(exchange))
    }

    fn update_routes(&mut self) {
        let wanted = self.addresses.iter();
        let wanted = wanted.map(|(node, address)| (address.clone(), !self.peers.is_up(*node)));
        self.names.set(&wanted.collect::<Vec<_>>());
        for (node, _) in &self.addresses {
            let own = self.addresses.iter().filter(|(other, _)| other == node);
            let route: Vec<_> = own.flat_map(|(_, name)| self.names.addresses(name)).collect();
            self.peers.set_addresses(*node, &route);
        }
    }

    /// Runs one duty cycle, which blocks while it reads files or resolves a name. Returns the amount of work.
    pub fn do_work(&mut self, now: Now) -> usize {
        self.peers.set_now(now.monotonic_ns);
        self.peers.maintain(&mut None, &mut self.driver);
        let mut work = self.driver.poll(&mut Callbacks { peers: &mut self.peers, log: None });
        let events = Vec::from_iter(std::iter::from_fn(|| self.peers.poll_event()));
        let is_link = |event: &PeerEvent| matches!(event, PeerEvent::Connection(_));
        if self.names.poll(now.monotonic_ns) || events.iter().any(is_link) {
            self.update_routes();
        }
        self.resolver.do_work(now);
        let connections = self.driver.connections();
        for event in events {
            if let PeerEvent::Control(_, ControlMessage::LogReport(position)) = event {
                let is_other_leader = position.leader != 0 && position.leader != self.holders.node.0;
                self.has_leader |= is_other_leader;
            }
            if matches!(event, PeerEvent::Connection(node) if self.peers.is_up(node)) {
                self.has_new_peer = true;
                self.absent_voters.retain(|voter| !self.peers.is_up(*voter));
                let report = DamageReport { damaged_files: 1, is_repairing: true, ..DamageReport::default() };
                let report = ControlMessage::Damage(report);
                self.peers.send_control(connections, |_| Some(report));
            }
        }
        work += self.peers.poll_fetch(&self.repairs, connections);
        let end = (self.commit_index, LogPosition(u64::MAX));
        work += self
            .peers
            .serve_chunks(connections, |at| read_file(&mut self.files, at, end, &mut self.warnings, now.monotonic_ns));
        self.driver.flush();
        work
    }

    /// Whether this node may accept the end of its log, because the peers `asked` have no more. `may_wait` tells
    /// whether an absent peer still has time to connect.
    pub fn has_asked_enough(&self, asked: &[u64], has_later_batch: bool, may_wait: impl Fn(u64) -> bool) -> bool {
        self.holders.is_enough(asked, has_later_batch, may_wait)
    }

    /// Whether this node and the peers `asked` are a quorum.
    pub fn has_asked_quorum(&self, asked: &[u64]) -> bool {
        self.holders.membership.has_quorum(|voter| voter == self.holders.node || asked.contains(&voter.0))
    }

    /// Whether the cluster continued without this node. It then learns the end of the log through Raft, or learns that
    /// it was removed or fenced.
    pub fn has_cluster_moved_on(&self) -> bool {
        self.has_leader || self.check_removed().is_err()
    }

    /// Whether a peer has seen this node acknowledge a batch after `tail`, whose loss no timeline covers.
    pub fn has_acknowledged_after(&self, tail: &LogTail) -> bool {
        let (term, index) = self.peers.seen_acknowledged;
        let is_covered = term < self.loss_term;
        (term, index) > (Term(tail.term), tail.index) && !is_covered
    }

    /// Whether a voter has not connected since this exchange began.
    pub fn has_absent_voter(&self) -> bool {
        !self.absent_voters.is_empty()
    }

    /// Whether this node commits without any other.
    pub fn is_sole_voter(&self) -> bool {
        let Holders { node, membership, .. } = &self.holders;
        membership.voters.as_slice() == [*node] && !membership.is_joint()
    }

    /// Fails if a peer has a later membership without this node. Such a peer serves it no files.
    pub fn check_removed(&self) -> Result<(), Fatal> {
        let is_removed = self.membership_index.is_some_and(|index| self.peers.removed_index() > index);
        if is_removed { Err(removed(self.holders.node)) } else { Ok(()) }
    }

    /// Whether a peer has connected since the last call.
    pub fn take_has_new_peer(&mut self) -> bool {
        std::mem::take(&mut self.has_new_peer)
    }

    /// Blocks until a connection has an event, at most `timeout`.
    pub fn wait(&mut self, timeout: Duration) {
        self.driver.wait(timeout);
    }
}

/// The nodes that may have a copy of this node's last batches (decision 0108).
#[derive(Debug)]
struct Holders {
    node: NodeId,
    membership: Membership,
    /// The other members that have ever connected.
    peers: Vec<NodeId>,
}

impl Holders {
    fn is_enough(&self, asked: &[u64], has_later_batch: bool, may_wait: impl Fn(u64) -> bool) -> bool {
        let was_asked = |node: &NodeId| asked.contains(&node.0);
        let Membership { voters, leaving_voters, learners, .. } = self.membership;
        // An election finds a longer log only among the voters, so a voter asks its standbys. And a truncation may
        // destroy the only copy of a later batch, while any peer may have the batches before that one.
        let is_awaited =
            |peer: &&NodeId| has_later_batch || (self.membership.is_voter(self.node) && learners.contains(**peer));
        if self.peers.iter().filter(is_awaited).any(|peer| !was_asked(peer) && may_wait(peer.0)) {
            return false;
        }
        // This node and the absent voters may have committed the batch among themselves.
        let may_be_committed = |set: NodeSet| {
            let unknown = || set.iter().filter(|node| !was_asked(node));
            unknown().any(|node| node != self.node) && unknown().count() > set.len() / 2
        };
        !(has_later_batch && [voters, leaving_voters].into_iter().any(may_be_committed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The holders as node 1 sees them, after all peers have connected once.
    fn holders(voters: &[u64], standbys: &[u64]) -> Holders {
        let ids = |nodes: &[u64]| nodes.iter().copied().map(NodeId).collect::<Vec<_>>();
        let learners = NodeSet::new(&ids(standbys)).unwrap();
        let membership = Membership { learners, ..Membership::with_voters(&ids(voters)).unwrap() };
        let peers = membership.nodes().into_iter().filter(|node| node.0 != 1).collect();
        Holders { node: NodeId(1), membership, peers }
    }

    #[test]
    fn intact_batches_are_kept_while_the_absent_voters_may_have_committed_them() {
        // The columns: voters, standbys, the peers without a copy, whether intact batches follow, the result.
        for (voters, standbys, asked, has_later_batch, is_enough) in [
            (&[1, 2, 3][..], &[4][..], &[][..], false, true),
            (&[1, 2, 3], &[4], &[2, 4], true, false),
            (&[1, 2, 3], &[4], &[2, 3], true, true),
            (&[1, 2, 3, 4, 5], &[], &[2, 3], true, false),
            (&[1, 2, 3, 4, 5], &[], &[2, 3, 4], true, true),
            (&[2, 3, 4], &[1], &[2], true, false),
            (&[2, 3, 4], &[1], &[2, 3], true, true),
            (&[1], &[2, 3], &[], false, true),
            (&[1], &[2, 3], &[3], true, true),
            (&[1], &[], &[], true, true),
        ] {
            let holders = holders(voters, standbys);
            assert_eq!(holders.is_enough(asked, has_later_batch, |_| false), is_enough, "{voters:?}, {asked:?}");
        }
    }

    #[test]
    fn a_voter_awaits_its_standbys_and_a_node_with_later_batches_awaits_all_peers() {
        // The columns are those of the test above.
        for (voters, standbys, asked, has_later_batch, is_enough) in [
            (&[1, 2, 3][..], &[4][..], &[2, 3][..], false, false),
            (&[1, 2, 3], &[4], &[4], false, true),
            (&[1, 2, 3], &[4], &[2, 3], true, false),
            (&[1, 2, 3], &[4], &[2, 3, 4], true, true),
            (&[1, 2, 3, 4, 5], &[], &[2, 3, 4], true, false),
            (&[1], &[2, 3], &[3], false, false),
            (&[1], &[], &[], true, true),
            (&[2], &[1, 3], &[], false, true),
            (&[2], &[1, 3], &[2], true, false),
            (&[2], &[1, 3], &[2, 3], true, true),
            (&[2, 3, 4], &[1], &[2, 3], true, false),
        ] {
            let holders = holders(voters, standbys);
            assert_eq!(holders.is_enough(asked, has_later_batch, |_| true), is_enough, "{voters:?}, {asked:?}");
        }
    }
}
