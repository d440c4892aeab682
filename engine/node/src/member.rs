//! Builds the consensus of a node that is a member of a group: its log, its links to the others, and its helpers.

use crate::path::LogShare;
use crate::stage::MakeAgent;
use lockstep_api::config::{AcknowledgePolicy, Config, JOURNAL_FOLDER};
use lockstep_cluster::{
    ClusterTime, GroupConsensus, GroupParts, HardStateHelper, Identity, LinkCounters,
    MemberAddress, OperatorRequests, PastHelper, cut_off, members, superseded,
};
use lockstep_journal::filling::Offer;
use lockstep_journal::folder::{
    AcknowledgementPolicy, HardStateLoad, LOSS_TERM_NEXT, MemberStart, OWED_UNKNOWN, read_meta,
};
use lockstep_journal::reader::{JournalReader, ReadError, ReadOptions, oldest_index};
use lockstep_journal::seal::SealKey;
use lockstep_journal::storage::{Storage, StorageError, Volatility};
use lockstep_journal::{ClusterId, Lineage, LogTail};
use lockstep_net::Waker;
use lockstep_order_entry::Network;
use lockstep_pipeline::addresses::NodeAddress;
use lockstep_pipeline::consensus_agent::ConsensusParts;
use lockstep_pipeline::digests::DigestTrail;
use lockstep_pipeline::journal::{read_fatal, storage_code, storage_fatal};
use lockstep_pipeline::logins::SharedLogins;
use lockstep_raft::Restriction;
use lockstep_raft::{
    HardState, LogEnd, LogEntry, LogIndex, LogState, Membership, NodeId, TailBatch, Term,
};
use lockstep_record::batch::BatchKind;
use lockstep_record::command::ReportMember;
use lockstep_runtime::agent::Now;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::helper::Helper;
use lockstep_runtime::platform::SharedPlatform;
use lockstep_storage::drill::Drill;
use lockstep_storage::recovery::MemberLog;
use std::sync::Arc;

/// Share of the log buffer's length that the newest batches take again, for other nodes.
const WINDOW_SHARE: u64 = 4;

/// Shortest content of `cluster.key_file`.
const GROUP_KEY_LENGTH_MIN: usize = 32;

/// Consensus of a member, and the helpers that work for it.
#[allow(missing_debug_implementations)]
pub struct MemberParts {
    pub agent: MakeAgent,
    pub helpers: Vec<Box<dyn Helper>>,
    /// Where operators ask.
    pub requests: OperatorRequests,
}

/// What consensus shares with other parts of the node.
#[derive(Debug)]
pub struct WithOthers {
    /// The engine writes them.
    pub digests: Arc<DigestTrail>,
    /// The gateway's helpers write and read them.
    pub logins: Arc<SharedLogins>,
    /// What this node's program has.
    pub report: ReportMember,
    /// Wakes the operator's helper.
    pub operator: Waker,
    pub counters: LinkCounters,
    /// Sets the clock that the whole node uses.
    pub time: ClusterTime,
    /// The members according to the recovered state machine.
    pub logged_members: Vec<NodeId>,
}

/// The ends of a member's log.
#[derive(Clone, Copy, Debug)]
pub struct LogEnds {
    pub committed: LogTail,
    pub tail: LogTail,
}

/// `consensus_parts`: of the consensus agent.
pub fn build<S: Storage, N: Network + 'static>(
    config: &Config,
    consensus_parts: ConsensusParts,
    mut member: MemberLog<S>,
    ends: LogEnds,
    log: &LogShare<S>,
    with_others: WithOthers,
    from_outside: (SharedPlatform, N, SealKey),
) -> Result<MemberParts, Fatal> {
    let (platform, mut network, key) = from_outside;
    let Some(this) = config.cluster.this_member() else {
        unreachable!("the configuration was checked");
    };
    let drill = Drill::read(&log.storage).map_err(|e| storage_fatal(&e))?;
    let (cluster_id, key) = match drill.as_ref().map(|drill| drill.key(&key)) {
        Some(key) => (ids(&key).0, key),
        None => (log.meta.cluster_id, key),
    };
    let stored = *member.hard_state.state();
    let [id, _] = halves(stored.log_buffer_id.0);
    let start = MemberStart {
        generation: member.hard_state.generation(),
        id,
    };
    let logged = &with_others.logged_members;
    let is_member_in_log = logged.contains(&NodeId(this.node));
    let mut assumed = configured_membership(config);
    // The hard state of a restored node names no members, and neither does the snapshot that it starts from.
    if is_member_in_log && !stored.group.is_group() && member.members.is_none() {
        member.members = last_membership(ends, log).unwrap_or_else(|error| {
            tracing::warn!(%error, "cluster: cannot search the log for its members; `cluster.members` is used");
            None
        });
        assumed.lineage = last_lineage(ends, log).map_err(|e| read_fatal(&e))?;
        assumed.highest_node = logged
            .iter()
            .copied()
            .fold(assumed.highest_node, NodeId::max);
    }
    let (changed_at, membership) = membership(assumed, &member)?;
    let lineage = log.meta.lineage.numbered(membership.lineage);
    let foreign_after = match stored.group.is_group() || is_member_in_log {
        true => foreign_after(changed_at, lineage, ends, log)?,
        false => None,
    };
    let was = number_before(config);
    let may_found = may_found(config, was, stored.group.is_group())?;
    let superseded_by = superseded::read(&log.storage)?;
    // Batches that a node has although it never connected to a peer, and that name no cluster, were written by a single node.
    let was_single = !stored.group.is_group()
        && logged.is_empty()
        && stored.members.highest() == 0
        && ends.tail.index != 0;
    let is_only_copy = was_single || membership.nodes() == [NodeId(this.node)];
    let loss_term = resolve_loss(&mut member, ends.tail.term, is_only_copy);
    let state = log_state((changed_at, membership), &member, ends, log)?;
    member.follower.set_lineage(lineage);
    let cut_off = cut_off::CutOff::read(&log.storage).map_err(|e| storage_fatal(&e))?;
    let (votes, to_votes) = HardStateHelper::new(member.hard_state, log.storage.clone(), cut_off);
    let offer = Offer::new(
        log.storage.clone(),
        log.streams.clone(),
        log.meta,
        Arc::clone(&log.buffer),
    );
    let (past, to_past) =
        PastHelper::new(log.storage.clone(), log.archive.clone(), log.meta, offer);
    let (requests, from_operator) = lockstep_cluster::operator_requests();
    for member in &config.cluster.members {
        consensus_parts.status.addresses.learn(NodeAddress {
            node: member.node,
            link: member.address,
            clients: member.clients.clone(),
        });
    }
    let parts = GroupParts {
        config: lockstep_raft::Config {
            node: NodeId(this.node),
            heartbeat_ns: config.cluster.heartbeat_ms * 1_000_000,
            election_timeout_ns: config.cluster.election_timeout_ms * 1_000_000,
        },
        identity: Identity {
            node: NodeId(this.node),
            cluster_id,
            journal_id: log.meta.journal_id,
            segment_data_length: log.meta.segment_data_length,
            ring_length: log.buffer.identity().ring_length,
            group: members::to_stored(changed_at, &membership),
            lineage: members::has_lineage(&stored.group, NodeId(this.node))
                .then_some(membership.lineage),
            digits: 0,
            start,
            key,
        },
        listen: this.address,
        others: others(config, &membership),
        hard_state: HardState {
            term: Term(stored.term),
            vote: (stored.vote != 0).then_some(NodeId(stored.vote)),
        },
        loss_term,
        journals: stored.members,
        first_lineage: log.meta.lineage,
        foreign_after,
        may_found,
        is_member_in_log,
        is_drill: drill.is_some(),
        was,
        may_forget: stored.policy != Some(AcknowledgementPolicy::Durable),
        is_volatile: !config.acknowledge.allow_volatile
            && matches!(log.storage.volatility(), Ok(Volatility::Volatile(_))),
        cut_off,
        group: stored.group,
        log: state,
        committed: ends.committed,
        follower: member.follower,
        window_bytes: (config.journal.log_buffer_bytes / WINDOW_SHARE) as usize,
        platform: Arc::clone(&platform),
        superseded_by,
        mark: superseded::Mark::new(&log.storage),
        status: Arc::clone(&consensus_parts.status),
        time: with_others.time,
        digests: with_others.digests,
        logins: with_others.logins,
        report: with_others.report,
        operator_waker: with_others.operator,
        votes: to_votes,
        past: to_past,
        operator: from_operator,
        counters: with_others.counters,
    };
    let limits = lockstep_cluster::limits(parts.others.len());
    let agent: MakeAgent = Box::new(move || {
        let driver = network.driver(&limits);
        let driver =
            driver.map_err(|e| Fatal::new(ExitCode::Setup, format!("network driver: {e}")))?;
        let now = Now {
            monotonic_ns: platform.monotonic_ns(),
        };
        Ok(Box::new(
            consensus_parts.into_agent(GroupConsensus::new(parts, driver, now)?),
        ))
    });
    Ok(MemberParts {
        agent,
        helpers: vec![Box::new(votes), Box::new(past)],
        requests,
    })
}

/// Returns the loss term to start with (decision 0054). After possible data loss, the only copy of a log starts a new timeline. A replica
/// is restricted instead: it either catches up, or an operator runs `recover` or `promote`, which start a timeline themselves.
///
/// The evidence stays in the hard state until consensus replaces it by the result, in one write.
fn resolve_loss<S: Storage>(member: &mut MemberLog<S>, log_term: u64, is_only_copy: bool) -> u64 {
    let stored = member.hard_state.state();
    let has_lost_data = member.owed_index == OWED_UNKNOWN;
    if is_only_copy && stored.needs_new_loss_term(log_term, has_lost_data) {
        stored.next_loss_term(log_term)
    } else if stored.loss_term == LOSS_TERM_NEXT {
        member.owed_index = OWED_UNKNOWN;
        0
    } else {
        stored.loss_term
    }
}

fn halves(id: [u8; 16]) -> [u64; 2] {
    let number = u128::from_le_bytes(id);
    [number as u64, (number >> 64) as u64]
}

/// Refuses to start a member of a group without its group. It may lack acknowledged orders, and the others may go on without it.
pub fn refuse_to_run_alone<S: Storage>(data: &S) -> Result<(), Fatal> {
    // Recovery reports what cannot be read.
    let read = || {
        let journal = data.open_folder(JOURNAL_FOLDER).ok()?;
        let meta = read_meta(&journal).ok()?;
        let load = HardStateLoad::read(&journal, &meta).ok()?;
        members::of_stored(&load.state.group)
    };
    match read().filter(|group| group.voters.len() > 1) {
        Some(group) => {
            let what = format!(
                "this journal belongs to a group with the nodes {:?}. Alone it may lack acknowledged orders: put the section \
                 `[cluster]` back into the configuration",
                group.voters
            );
            Err(Fatal::new(ExitCode::Configuration, what))
        }
        None => Ok(()),
    }
}

/// Who belongs to the group, what it acknowledges by, and the batch that says so. The configuration counts only at the group's
/// first start. Otherwise two nodes with different files could count two majorities that have no node in common.
fn membership<S: Storage>(
    configured: Membership,
    member: &MemberLog<S>,
) -> Result<(u64, Membership), Fatal> {
    let stored = member.hard_state.state().group;
    let (index, membership) = match (&member.members, members::of_stored(&stored)) {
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
            group = ?membership.policy,
            file = ?configured.policy,
            "cluster: `acknowledge.policy` differs from what the group acknowledges by. The group's counts; correct the file. \
             `lockstep cluster policy` changes it"
        );
    }
    if configured.voters != membership.voters {
        tracing::warn!(
            voters = ?membership.voters,
            "cluster: `cluster.members` names other nodes than those that vote. Those that vote count; correct the file. \
             `lockstep cluster replace` changes them"
        );
    }
    Ok((index, membership))
}

/// Reads the committed log from batch `first` on.
fn committed_from<S: Storage>(
    first: u64,
    ends: LogEnds,
    log: &LogShare<S>,
) -> Result<JournalReader<S>, ReadError> {
    let read = ReadOptions {
        until: Some(ends.committed.position),
        ..ReadOptions::ALL
    };
    JournalReader::new(log.storage.clone(), &log.meta, read).seek_index(first)
}

/// Index and records of the last committed membership change in the journal.
fn last_membership<S: Storage>(
    ends: LogEnds,
    log: &LogShare<S>,
) -> Result<Option<(u64, Vec<u8>)>, ReadError> {
    let Some(oldest) = oldest_index(&log.storage, &log.meta)? else {
        return Ok(None);
    };
    let (mut reader, mut last) = (committed_from(oldest, ends, log)?, None);
    while let Some(batch) = reader.next_batch()? {
        if batch.header.kind == BatchKind::Membership as u8 {
            last = Some((batch.header.index, batch.body().to_vec()));
        }
    }
    // A later change may lie behind a gap.
    Ok(last.filter(|_| reader.tail().index == ends.committed.index))
}

/// The timeline of the last committed batch. A journal that began with a state sync may lack the promotion that started it.
fn last_lineage<S: Storage>(ends: LogEnds, log: &LogShare<S>) -> Result<u64, ReadError> {
    let last = committed_from(ends.committed.index, ends, log)?.peek()?;
    let [first, _] = halves(log.meta.lineage.0);
    Ok(last.map_or(0, |header| halves(header.lineage.0)[0] ^ first))
}

/// What the configuration says of a new group.
pub fn configured_membership(config: &Config) -> Membership {
    let members = config.cluster.members.iter();
    let members: Vec<_> = members.map(|member| NodeId(member.node)).collect();
    let Some(membership) = Membership::of_voters(&members) else {
        unreachable!("the configuration was checked");
    };
    membership.with_policy(match config.acknowledge.policy {
        AcknowledgePolicy::Durable => lockstep_raft::AcknowledgePolicy::Durable,
        _ => lockstep_raft::AcknowledgePolicy::Replicated,
    })
}

/// All members except this node. A node that joins the group learns its members from the log, and knows only those of its
/// configuration before.
fn others(config: &Config, membership: &Membership) -> Vec<MemberAddress> {
    let mut others = membership.nodes();
    let configured = &config.cluster.members;
    if !membership.is_member(NodeId(config.cluster.node)) {
        others.extend(configured.iter().map(|member| NodeId(member.node)));
    }
    others.sort_unstable();
    others.dedup();
    others.retain(|node| node.0 != config.cluster.node);
    let address = |node: NodeId| {
        let member = configured.iter().find(|member| member.node == node.0);
        member.map(|member| member.address)
    };
    let others = others.into_iter().map(|node| MemberAddress {
        node,
        address: address(node),
    });
    others.collect()
}

fn membership_of(kind: u8, records: &[u8]) -> Result<Option<Membership>, Fatal> {
    let found = members::of_batch(kind, records);
    found.map_err(|e| Fatal::new(ExitCode::JournalDamaged, e.to_string()))
}

/// What recovery has found, in the words of the consensus core.
fn log_state<S: Storage>(
    (changed_at, membership): (u64, Membership),
    member: &MemberLog<S>,
    ends: LogEnds,
    log: &LogShare<S>,
) -> Result<LogState, Fatal> {
    // Nobody else has what a group of one has confirmed, or relies on it. So it goes on with what is there, like a node alone. Standbys
    // and learners may have more than the only voter.
    let is_alone = membership.nodes().len() == 1;
    // A truncated batch that a later one calls committed may have been committed without this node, unless this is the only voter.
    let has_lost_data = match member.owed_index {
        0 => false,
        OWED_UNKNOWN => true,
        _ => membership.voters.len() == 1,
    };
    let restriction = if is_alone {
        None
    } else if has_lost_data {
        Some(Restriction::DataLoss)
    } else {
        (member.has_truncated_tail || member.owed_index != 0).then_some(Restriction::TruncatedTail)
    };
    let terms = member.terms.iter();
    let (tail, committed_membership) = tail((changed_at, membership), ends, log)?;
    Ok(LogState {
        terms: terms
            .map(|(index, term)| (LogIndex(*index), Term(*term)))
            .collect(),
        committed: LogEnd {
            index: LogIndex(ends.committed.index),
            position: ends.committed.position.0,
        },
        membership,
        committed_membership,
        tail,
        stored_position: ends.tail.position.0,
        restriction,
    })
}

/// In the data folder of a node that `cluster rejoin` has prepared: the number that it had.
pub const REJOINED_NAME: &str = "rejoined";

/// The number that this machine had before `cluster rejoin`.
#[expect(
    clippy::disallowed_methods,
    reason = "`cluster rejoin` writes this marker while the node is stopped"
)]
fn number_before(config: &Config) -> Option<NodeId> {
    let old = std::fs::read_to_string(config.data.directory.join(REJOINED_NAME)).ok()?;
    // Whatever it says, the machine was a node of a lost site.
    Some(NodeId(old.trim().parse().unwrap_or_default()))
}

/// Refuses to fill the empty journal of a node that still has the number of a lost site.
pub fn refuse_old_number(config: &Config) -> Result<(), Fatal> {
    may_found(config, number_before(config), false).map(drop)
}

/// Whether this node may begin a new group. One of a lost site may only join the group that has gone on, and under a new number:
/// otherwise the nodes of that site would begin a second, empty venue.
fn may_found(config: &Config, was: Option<NodeId>, knows_group: bool) -> Result<bool, Fatal> {
    let node = config.cluster.node;
    match was {
        None => Ok(true),
        Some(was) if was.0 != node || knows_group => Ok(false),
        Some(_) => {
            let what = format!(
                "cluster.node = {node}: this machine comes from a site that was lost, and needs a new number. `lockstep cluster add` on \
                 the leader of the group names it (docs/disaster.md)"
            );
            Err(Fatal::new(ExitCode::Configuration, what))
        }
    }
}

/// The last batch before those that this node wrote when it was to go on alone, if a crash came before that was settled. Nobody else
/// has them, and with them this node would win elections that it must lose.
fn foreign_after<S: Storage>(
    changed_at: u64,
    lineage: Lineage,
    ends: LogEnds,
    log: &LogShare<S>,
) -> Result<Option<LogIndex>, Fatal> {
    let read = ReadOptions {
        from: ends.committed,
        until: Some(ends.tail.position),
        verify: false,
    };
    let mut reader = JournalReader::new(log.storage.clone(), &log.meta, read);
    while let Some(batch) = reader.next_batch().map_err(|e| read_fatal(&e))? {
        let header = &batch.header;
        // Older releases did not write the lineage of a group.
        let is_known = header.lineage != Lineage::ZERO;
        if is_known && header.lineage != lineage && header.index > changed_at {
            return Ok(Some(LogIndex(header.index - 1)));
        }
    }
    Ok(None)
}

/// The batches of which only the group knows whether they are committed. `changed_at`: the batch with the present members. What
/// earlier ones say of the members is outdated.
///
/// Also returns [`LogState::committed_membership`]. Recovery's commit index can be behind it: the hard state has a membership
/// before its commit is published, and recovery stops before a poison record.
fn tail<S: Storage>(
    (changed_at, present): (u64, Membership),
    ends: LogEnds,
    log: &LogShare<S>,
) -> Result<(Vec<TailBatch>, LogIndex), Fatal> {
    let read = ReadOptions {
        from: ends.committed,
        until: Some(ends.tail.position),
        verify: false,
    };
    let mut reader = JournalReader::new(log.storage.clone(), &log.meta, read);
    let mut tail = Vec::new();
    let (mut last_membership, mut committed) = (0, 0);
    while let Some(batch) = reader.next_batch().map_err(|e| read_fatal(&e))? {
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
            entry: LogEntry {
                index: LogIndex(header.index),
                term: Term(header.term),
                position: batch.end().0,
            },
            membership: membership.filter(|_| header.index > changed_at),
        });
    }
    Ok((tail, LogIndex(committed)))
}

/// Of the group with this key. So its journals belong together, wherever and whenever they are made.
pub fn ids(key: &SealKey) -> (ClusterId, Lineage) {
    let id = |what: &[u8]| {
        let mut id = [0; 16];
        id.copy_from_slice(&key.mac(what)[..16]);
        id
    };
    (
        ClusterId(id(b"id of the cluster")),
        Lineage(id(b"first lineage")),
    )
}

/// The key by which the nodes of the group know each other; `None`: this node runs alone.
#[expect(
    clippy::disallowed_methods,
    reason = "the key file is not part of the node's data"
)]
pub fn read_key(config: &Config) -> Result<Option<SealKey>, Fatal> {
    let Some(path) = config
        .cluster
        .key_file
        .as_ref()
        .filter(|_| config.cluster.is_group())
    else {
        return Ok(None);
    };
    let hint = "make it once (`head -c 32 /dev/urandom > FILE`) and copy it to all nodes";
    let bytes = std::fs::read(path)
        .map(zeroize::Zeroizing::new)
        .map_err(|e| {
            let error = StorageError::from_io("read", path, &e);
            Fatal::new(
                storage_code(&error),
                format!("cluster.key_file: {error}; {hint}"),
            )
        })?;
    // Who connects, or answers in the place of a node, can try keys against a proof on machines of his own. No one can try all of 32
    // random bytes.
    if bytes.len() < GROUP_KEY_LENGTH_MIN {
        let what = format!(
            "cluster.key_file: {} has {} bytes, and the key of a group needs {GROUP_KEY_LENGTH_MIN}, chosen at random: {hint}",
            path.display(),
            bytes.len()
        );
        return Err(Fatal::new(ExitCode::Configuration, what));
    }
    let key = SealKey::new(&bytes);
    let key =
        key.map_err(|e| Fatal::new(ExitCode::Configuration, format!("cluster.key_file: {e}")))?;
    Ok(Some(key))
}
