//! Derives the initial state of a replica from the configuration, the hard state and the recovered log.

use crate::address::resolver::Names;
use crate::address::{self, AddressBook};
use crate::admin::AdminRequester;
use crate::fencing::fenced_nodes::FencedNodes;
use crate::fencing::marker;
use crate::handshake::{Identity, retired_keys};
use crate::health::cluster_time::ClusterTime;
use crate::keys::{ClusterKeys, KeyProblem};
use crate::mailbox;
use crate::membership::bootstrap::configured_membership;
use crate::protocol::members;
use crate::replica::parts::{AdminLink, Fencing, Host, MembershipState, Persistence, ReplicaParts};
use crate::replication::catch_up::CatchUpReader;
use crate::replication::hard_state::{HardStateWriter, PersistentState};
use crate::transport::{LinkCounters, LocalKeys};
use lockstep_config::{Config, HostPort};
use lockstep_journal::directory::{self, AcknowledgementPolicy, JournalMeta, LOSS_TERM_NEXT, NodeStart};
use lockstep_journal::reader::{JournalReader, ReadError, ReadOptions, oldest_index};
use lockstep_journal::seal::SealKey;
use lockstep_journal::storage::{Storage, StorageError, Volatility};
use lockstep_journal::{ClusterId, LogBuffer, LogTail, TimelineId};
use lockstep_net::Waker;
use lockstep_pipeline::journal::{read_fatal, storage_code, storage_fatal};
use lockstep_pipeline::secrets::logins::SharedLogins;
use lockstep_pipeline::status::Status;
use lockstep_raft::{
    HardState, LogEnd, LogEntry, LogIndex, LogState, Membership, NodeId, Restriction, TailBatch, Term,
};
use lockstep_record::batch::BatchKind;
use lockstep_record::command::ReportMember;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::platform::SharedPlatform;
use lockstep_runtime::worker::Worker;
use lockstep_storage::drill::Drill;
use lockstep_storage::recovery::ReplicaLog;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

/// The window of recent batches is this fraction (1/n) of the log buffer's length.
const WINDOW_SHARE: u64 = 4;

/// A replica that is ready to start, and its worker threads.
#[allow(missing_debug_implementations)]
pub struct Prepared {
    pub parts: ReplicaParts,
    pub workers: Vec<Box<dyn Worker>>,
    pub requests: AdminRequester,
}

/// The node's log, as the replica and its worker threads read it.
#[derive(Debug)]
pub struct LogFiles<S> {
    pub buffer: Arc<LogBuffer>,
    pub storage: S,
    /// Holds the segments that retention has removed from `storage`.
    pub archive: Option<S>,
    /// The stream directories of earlier trading days, which state sync copies.
    pub streams: Option<S>,
    pub meta: JournalMeta,
}

/// What consensus shares with other parts of the node.
#[derive(Debug)]
pub struct SharedParts {
    /// The login cache, which the workers of order entry write and read.
    pub logins: Arc<SharedLogins>,
    /// This node's capabilities.
    pub report: ReportMember,
    /// Wakes the admin server.
    pub operator: Waker,
    pub counters: LinkCounters,
    /// Sets the clock that the whole node uses.
    pub time: ClusterTime,
    /// The members according to the recovered state machine.
    pub logged_members: Vec<NodeId>,
    /// See [`lockstep_storage::recovery::Recovered::waited_ns`].
    pub waited_ns: u64,
}

/// The committed end and the last end of the recovered log.
#[derive(Clone, Copy, Debug)]
pub struct LogEnds {
    pub committed: LogTail,
    pub tail: LogTail,
}

/// Derives the replica's initial state from the configuration and from what recovery has found.
pub fn prepare<S: Storage>(
    config: &Config,
    status: Arc<Status>,
    mut recovered: ReplicaLog<S>,
    ends: LogEnds,
    log: &LogFiles<S>,
    shared: SharedParts,
    (platform, keys): (SharedPlatform, ClusterKeys),
) -> Result<Prepared, Fatal> {
    let Some(this) = config.cluster.this_node() else {
        unreachable!("the configuration was validated");
    };
    let drill = Drill::read(&log.storage).map_err(|e| storage_fatal(&e))?;
    let cluster_id = match &drill {
        Some(drill) => ids(&drill.key(&keys.current())).0,
        None => log.meta.cluster_id,
    };
    let stored = *recovered.hard_state.state();
    let [id, _] = halves(stored.log_buffer_id.0);
    let start = NodeStart { generation: recovered.hard_state.generation(), id };
    let logged = &shared.logged_members;
    let is_member_in_log = logged.contains(&NodeId(this.node));
    let assumed = assumed_membership(config, &mut recovered, logged, ends, log)?;
    let (changed_at, membership) = membership(assumed, &recovered)?;
    let timeline_id = log.meta.timeline_id.numbered(membership.timeline_id);
    let truncate_after = if stored.membership.is_cluster() || is_member_in_log {
        truncate_after(changed_at, timeline_id, ends, log)?
    } else {
        None
    };
    let superseded_by = marker::read(&log.storage)?;
    let evidence = loss_evidence(&stored, logged, ends);
    let state = log_state(changed_at, membership, &recovered, restriction(&evidence), ends, log)?;
    recovered.follower.set_timeline(timeline_id);
    // A drill connects to no node, so it could never notify those that production has fenced.
    let fenced = match drill {
        Some(_) => FencedNodes::default(),
        None => FencedNodes::read(&log.storage).map_err(|e| storage_fatal(&e))?,
    };
    let retired = retired_keys::read(&log.storage).map_err(|e| storage_fatal(&e))?;
    let persisted = persistent_state(&stored, &evidence, fenced, retired.version());
    let (writer, to_writer) =
        HardStateWriter::new(recovered.hard_state, log.storage.clone(), fenced, &retired, Arc::clone(&status));
    let (reader, to_catch_up) = CatchUpReader::new(
        log.storage.clone(),
        log.archive.clone(),
        log.streams.clone(),
        log.meta,
        Arc::clone(&log.buffer),
        Arc::clone(&status.repairs),
    );
    let (requests, from_admin) = mailbox::create();
    let (channel, relay) = crate::forwarding::create();
    let requests = AdminRequester { requests, channel };
    let known = address::file::read(&log.storage).map_err(|e| storage_fatal(&e))?;
    let (names, resolver) = Names::new(Arc::clone(&platform));
    let addresses = AddressBook::new(&config.cluster, &known, Arc::clone(&status), names);
    let current = members::to_stored(changed_at, &membership);
    let peer_wait_ns = config.cluster.peer_wait_ms.saturating_mul(1_000_000);
    let election_timeout_ns = config.cluster.election_timeout_ms * 1_000_000;
    let mut workers: Vec<Box<dyn Worker>> = vec![Box::new(writer), Box::new(reader), Box::new(resolver)];
    workers.extend(keys.watcher().map(|watcher| Box::new(watcher) as _));
    let parts = ReplicaParts {
        config: lockstep_raft::Config {
            node: NodeId(this.node),
            heartbeat_ns: config.cluster.heartbeat_ms * 1_000_000,
            election_timeout_ns,
        },
        identity: Identity {
            node: NodeId(this.node),
            partition: config.cluster.partition,
            cluster_id,
            journal_id: log.meta.journal_id,
            segment_data_length: log.meta.segment_data_length,
            ring_length: log.buffer.identity().ring_length,
            membership: current,
            timeline_id: members::has_timeline(&stored.membership, NodeId(this.node)).then_some(membership.timeline_id),
            records_log2: 0,
            start,
            allows_cleartext: !config.cluster.encryption,
        },
        listen: listen_address(config.cluster.listen, &this.address),
        peers: peers(config, &membership),
        addresses,
        is_drill: drill.is_some(),
        keys: LocalKeys::new(keys, retired, drill),
        is_volatile: !config.acknowledge.allow_volatile
            && matches!(log.storage.volatility(), Ok(Volatility::Volatile(_))),
        superseded_by,
        committed: ends.committed,
        truncate_after,
        follower: recovered.follower,
        window_bytes: (config.journal.log_buffer_bytes / WINDOW_SHARE) as usize,
        catch_up: to_catch_up,
        time: shared.time,
        counters: shared.counters,
        persistence: Persistence {
            writer: to_writer,
            stored: persisted,
            clean_inputs: None,
            acknowledged: stored.acknowledged,
        },
        log: state,
        truncated_end: evidence.truncated_end,
        torn_commit: stored.torn_commit,
        commit_bound: stored.commit_bound,
        // Repairs before this start may have used up some or all of the wait.
        voter_wait_ns: stored.awaits_voters.then_some(peer_wait_ns.saturating_sub(shared.waited_ns)),
        // The recovery of a restored node has asked no standby, because only its log names them.
        standby_wait_ns: if stored.membership.is_cluster() { 0 } else { peer_wait_ns },
        membership: MembershipState {
            current,
            may_bootstrap: config.cluster.join.is_none(),
            is_member_in_log,
            meta: log.meta,
        },
        fencing: Fencing {
            nodes: fenced,
            marker: marker::Marker::new(&log.storage),
            previous_id: config.cluster.previous_node.map(NodeId),
        },
        admin: AdminLink {
            requests: from_admin,
            relay,
            waker: shared.operator,
            leading: None,
            silence_ns: election_timeout_ns,
        },
        host: Host { status, platform, logins: shared.logins, capabilities: shared.report },
    };
    Ok(Prepared { parts, workers, requests })
}

/// The membership that applies unless the hard state or the log names one. For a restored node, this also searches the
/// log for its last membership change, and stores that in `recovered`. `logged` are the state machine's members.
fn assumed_membership<S: Storage>(
    config: &Config,
    recovered: &mut ReplicaLog<S>,
    logged: &[NodeId],
    ends: LogEnds,
    log: &LogFiles<S>,
) -> Result<Membership, Fatal> {
    let stored = *recovered.hard_state.state();
    let is_member_in_log = logged.contains(&NodeId(config.cluster.node));
    let mut assumed = configured_membership(config);
    // The hard state of a restored node names no members, and neither does the snapshot that it starts from.
    if is_member_in_log && !stored.membership.is_cluster() && recovered.members.is_none() {
        recovered.members = last_membership(ends, log).unwrap_or_else(|error| {
            tracing::warn!(%error, "cluster: cannot search the log for its members; `cluster.nodes` is used");
            None
        });
        assumed.timeline_id = last_timeline(ends, log).map_err(|e| read_fatal(&e))?;
        assumed.highest_node = logged.iter().copied().fold(assumed.highest_node, NodeId::max);
    }
    Ok(assumed)
}

/// The hard state with the evidence of data loss that the replica starts with. No peer can have more of a log that a
/// single node wrote, so the evidence about such a log is resolved here instead of in an election.
fn loss_evidence(stored: &directory::HardState, logged: &[NodeId], ends: LogEnds) -> directory::HardState {
    let names_cluster = stored.membership.is_cluster() || !logged.is_empty();
    let has_had_peer = stored.members.highest() != 0;
    let was_single_node = ends.tail.index != 0 && !names_cluster && !has_had_peer;
    if was_single_node { stored.for_sole_copy(&ends.tail) } else { *stored }
}

/// The replica's view of what its disk has at the start. `evidence` is the result of [`loss_evidence`].
fn persistent_state(
    stored: &directory::HardState,
    evidence: &directory::HardState,
    fenced: FencedNodes,
    retired_keys_version: u64,
) -> PersistentState {
    // In a cluster, this placeholder only restricts the node, and an election decides on the loss term.
    let loss_term = if evidence.loss_term == LOSS_TERM_NEXT { Term(0) } else { Term(evidence.loss_term) };
    PersistentState {
        hard_state: HardState { term: Term(stored.term), vote: (stored.vote != 0).then_some(NodeId(stored.vote)) },
        restriction: restriction(evidence),
        awaits_voters: stored.awaits_voters,
        has_unsynced_acks: stored.policy != Some(AcknowledgementPolicy::Durable),
        loss_term,
        acknowledged: stored.acknowledged,
        journals: stored.members,
        membership: stored.membership,
        fenced,
        address_revision: 0,
        retired_keys_version,
    }
}

/// The restriction that follows from the evidence in `stored`. The evidence stays in the hard state until the node has
/// caught up, or until one write replaces it by a loss term.
fn restriction(stored: &directory::HardState) -> Option<Restriction> {
    if stored.evidence().has_lost_writes {
        return Some(Restriction::DataLoss);
    }
    let is_truncated = stored.has_truncated_tail || stored.owed_index != 0 || stored.truncated_end != 0;
    is_truncated.then_some(Restriction::TruncatedTail)
}

fn halves(id: [u8; 16]) -> [u64; 2] {
    let number = u128::from_le_bytes(id);
    [number as u64, (number >> 64) as u64]
}

/// Returns the membership and the index of its batch. The configuration applies only at bootstrap.
/// Otherwise two nodes with different files could count two disjoint quorums.
fn membership<S: Storage>(configured: Membership, recovered: &ReplicaLog<S>) -> Result<(u64, Membership), Fatal> {
    let stored = recovered.hard_state.state().membership;
    let (index, membership) = match (&recovered.members, members::of_stored(&stored)) {
        (Some((index, records)), _) if *index > stored.index => {
            let kind = BatchKind::Membership as u8;
            (*index, membership_of(kind, records)?)
        }
        (_, known) => (stored.index, known),
    };
    let Some(membership) = membership else {
        return Ok((0, configured));
    };
    if membership.policy != configured.policy {
        tracing::warn!(
            cluster = %membership.policy,
            file = %configured.policy,
            "cluster: `acknowledge.policy` differs from the cluster's stored policy, which takes precedence; correct the file. \
            `lockstep cluster policy` changes the stored policy"
        );
    }
    Ok((index, membership))
}

/// Reads the committed log from batch `first` on.
fn committed_from<S: Storage>(first: u64, ends: LogEnds, log: &LogFiles<S>) -> Result<JournalReader<S>, ReadError> {
    let read = ReadOptions { until: Some(ends.committed.position), ..ReadOptions::ALL };
    JournalReader::new(log.storage.clone(), &log.meta, read).seek_index(first)
}

/// Index and records of the last committed membership change in the journal.
fn last_membership<S: Storage>(ends: LogEnds, log: &LogFiles<S>) -> Result<Option<(u64, Vec<u8>)>, ReadError> {
    let Some(oldest) = oldest_index(&log.storage, &log.meta)? else {
        return Ok(None);
    };
    let mut reader = committed_from(oldest, ends, log)?;
    let mut last = None;
    while let Some(batch) = reader.next_batch()? {
        if batch.header.kind == BatchKind::Membership as u8 {
            last = Some((batch.header.index, batch.body().to_vec()));
        }
    }
    // A later change may lie behind a gap.
    Ok(last.filter(|_| reader.tail().index == ends.committed.index))
}

/// The timeline of the last committed batch. A journal that began with a state sync may not contain the promotion that
/// started it.
fn last_timeline<S: Storage>(ends: LogEnds, log: &LogFiles<S>) -> Result<u64, ReadError> {
    let last = committed_from(ends.committed.index, ends, log)?.peek()?;
    let [first, _] = halves(log.meta.timeline_id.0);
    Ok(last.map_or(0, |header| halves(header.timeline_id.0)[0] ^ first))
}

/// All members except this node. A joining node also uses the nodes of its configuration, until it
/// has replicated the membership.
pub(crate) fn peers(config: &Config, membership: &Membership) -> Vec<NodeId> {
    let mut nodes = membership.nodes();
    let configured = &config.cluster.nodes;
    if !membership.is_member(NodeId(config.cluster.node)) {
        nodes.extend(configured.iter().map(|peer| NodeId(peer.node)));
    }
    nodes.sort_unstable();
    nodes.dedup();
    nodes.retain(|node| node.0 != config.cluster.node);
    nodes
}

/// See [`ReplicaParts::listen`]. The IPv6 wildcard accepts IPv4 connections too.
pub(crate) fn listen_address(
    configured: Option<SocketAddr>,
    advertised: &HostPort,
) -> (SocketAddr, Option<SocketAddr>) {
    let port = advertised.port();
    match configured.or(advertised.socket_addr()) {
        Some(address) => (address, None),
        None => ((Ipv6Addr::UNSPECIFIED, port).into(), Some((Ipv4Addr::UNSPECIFIED, port).into())),
    }
}

fn membership_of(kind: u8, records: &[u8]) -> Result<Option<Membership>, Fatal> {
    let found = members::of_batch(kind, records);
    found.map_err(|e| Fatal::new(ExitCode::JournalDamaged, e.to_string()))
}

/// Converts the result of recovery for the Raft core.
fn log_state<S: Storage>(
    changed_at: u64,
    membership: Membership,
    recovered: &ReplicaLog<S>,
    restriction: Option<Restriction>,
    ends: LogEnds,
    log: &LogFiles<S>,
) -> Result<LogState, Fatal> {
    let terms = recovered.terms.iter();
    let (tail, committed_membership) = tail(changed_at, membership, ends, log)?;
    Ok(LogState {
        terms: terms.map(|(index, term)| (LogIndex(*index), Term(*term))).collect(),
        committed: LogEnd { index: LogIndex(ends.committed.index), position: ends.committed.position.0 },
        membership,
        committed_membership,
        tail,
        stored_position: ends.tail.position.0,
        restriction,
    })
}

/// Recovery has just verified the uncommitted batches, so their segment was deleted or damaged since. The next start
/// repairs it.
fn changed_since_recovery(error: &ReadError) -> Fatal {
    Fatal::new(ExitCode::Io, format!("the journal has changed during the start; start the node again: {error}"))
}

/// The last batch before those of a forced promotion that a crash has undone. No other node has
/// those batches, and with them this node would win elections that it must lose.
fn truncate_after<S: Storage>(
    changed_at: u64,
    timeline_id: TimelineId,
    ends: LogEnds,
    log: &LogFiles<S>,
) -> Result<Option<LogIndex>, Fatal> {
    let read = ReadOptions { from: ends.committed, until: Some(ends.tail.position), verify: false };
    let mut reader = JournalReader::new(log.storage.clone(), &log.meta, read);
    while let Some(batch) = reader.next_batch().map_err(|e| changed_since_recovery(&e))? {
        let header = &batch.header;
        // Older releases did not write the timeline into a cluster's batches.
        let is_known = header.timeline_id != TimelineId::ZERO;
        if is_known && header.timeline_id != timeline_id && header.index > changed_at {
            return Ok(Some(LogIndex(header.index - 1)));
        }
    }
    Ok(None)
}

/// The batches that are not known to be committed. `changed_at`: the batch with the current
/// membership. Memberships in earlier batches are obsolete.
///
/// Also returns [`LogState::committed_membership`]. Recovery's commit index can be behind it: the hard state has a
/// membership before its commit is published, and recovery stops before a poison record.
fn tail<S: Storage>(
    changed_at: u64,
    present: Membership,
    ends: LogEnds,
    log: &LogFiles<S>,
) -> Result<(Vec<TailBatch>, LogIndex), Fatal> {
    let read = ReadOptions { from: ends.committed, until: Some(ends.tail.position), verify: false };
    let mut reader = JournalReader::new(log.storage.clone(), &log.meta, read);
    let mut tail = Vec::new();
    let mut last_membership = 0;
    let mut committed = 0;
    while let Some(batch) = reader.next_batch().map_err(|e| changed_since_recovery(&e))? {
        let header = &batch.header;
        let membership = membership_of(header.kind, batch.body())?;
        if header.commit_index >= last_membership {
            committed = last_membership;
        }
        if membership.is_some() {
            last_membership = header.index;
        }
        if header.index == changed_at && membership == Some(present) {
            committed = changed_at;
        }
        tail.push(TailBatch {
            entry: LogEntry { index: LogIndex(header.index), term: Term(header.term), position: batch.end().0 },
            membership: membership.filter(|_| header.index > changed_at),
        });
    }
    Ok((tail, LogIndex(committed)))
}

/// Derives the cluster id and the first timeline id from the key. So all journals of a cluster
/// match, wherever they are formatted.
pub fn ids(key: &SealKey) -> (ClusterId, TimelineId) {
    let id = |what: &[u8]| {
        let mut id = [0; 16];
        id.copy_from_slice(&key.mac(what)[..16]);
        id
    };
    (ClusterId(id(b"id of the cluster")), TimelineId(id(b"first lineage")))
}

/// Reads the cluster keys; `None`: this is a single node.
pub fn read_key(config: &Config) -> Result<Option<ClusterKeys>, Fatal> {
    let path = config.cluster.key_file.as_deref();
    let keys = path.filter(|_| config.cluster.is_enabled()).map(ClusterKeys::read);
    keys.transpose().map_err(|why| {
        let code = match &why.problem {
            KeyProblem::Read(error) => storage_code(&StorageError::from_io("read", &why.path, error)),
            _ => ExitCode::Configuration,
        };
        Fatal::new(code, why.to_string())
    })
}
