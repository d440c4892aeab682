//! State sync: before its first start, a new node copies the newest snapshot and segments of a peer (see
//! [`lockstep_journal::state_sync`]), so that it need not replay the whole log.
//!
//! It retries until it succeeds, because no node may have the beginning of the log any more. The node starts with an
//! empty journal only if a peer has nothing worth copying, or if it may be bootstrapping a new cluster.
#![expect(
    clippy::disallowed_methods,
    reason = "state sync runs before the node starts, on its own sockets and threads"
)]

mod link;

use crate::handshake::Identity;
use crate::keys::ClusterKeys;
use crate::membership::bootstrap::configured_membership;
use crate::protocol::control::ChunkHeader;
use crate::protocol::members;
use crate::replication::outbox::CHUNKS_IN_FLIGHT_MAX;
use link::{Link, LocalNode, Refusal, SharedProgress};
use lockstep_config::{Config, HostPort, JOURNAL_DIRECTORY, STREAM_DIRECTORY};
use lockstep_journal::directory::{LOCK_NAME, NodeStart, read_meta};
use lockstep_journal::state_sync::{Chunk, ChunkPosition, StateSyncError, StateSyncReceiver, is_unfinished};
use lockstep_journal::storage::{DirectStorage, Storage, StorageError};
use lockstep_pipeline::journal::storage_fatal;
use lockstep_raft::NodeId;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::platform::SharedPlatform;
use lockstep_storage::drill::Drill;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

/// After this many refusals, a node that may bootstrap a cluster and was never offered a file starts empty. Its status
/// then shows why its peers refuse it.
const BOOTSTRAP_ATTEMPTS: u32 = 5;
/// The pause between two attempts. It doubles up to [`PAUSE_MAX`] while they make no progress.
const PAUSE: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// The interval between progress lines.
const REPORT_PERIOD: Duration = Duration::from_secs(5);
/// The interval at which an unchanged reason to wait is repeated.
const REMINDER_PERIOD: Duration = Duration::from_secs(60);

/// The peers in the configuration.
type PeerAddresses = [(NodeId, HostPort)];

/// Runs a state sync, if the journal is empty and a peer offers files. It calls `on_attempt` before each attempt to
/// reach one.
pub fn run(
    config: &Config,
    data: &DirectStorage,
    keys: &ClusterKeys,
    platform: &SharedPlatform,
    report: fn(&str),
    on_attempt: impl Fn(),
) -> Result<(), Fatal> {
    let node = config.cluster.node;
    let peers = config.cluster.nodes.iter();
    let peers = peers.filter(|member| member.node != node);
    let peers: Vec<_> = peers.map(|member| (NodeId(member.node), member.address.clone())).collect();
    // Recovery reports what is wrong with the directory.
    let Ok(journal) = data.open_directory(JOURNAL_DIRECTORY) else { return Ok(()) };
    let Ok(meta) = read_meta(&journal) else { return Ok(()) };
    if peers.is_empty() {
        return Ok(());
    }
    if Drill::read(&journal).map_err(|e| storage_fatal(&e))?.is_some() {
        return Ok(());
    }
    let _lock = match journal.lock(LOCK_NAME) {
        Err(StorageError::Locked { .. }) => return Ok(()),
        locked => locked.map_err(|e| storage_fatal(&e))?,
    };
    let streams = data.create_directory(STREAM_DIRECTORY);
    let streams = streams.map_err(|e| storage_fatal(&e))?;
    let local = LocalNode {
        identity: Identity {
            node: NodeId(node),
            partition: config.cluster.partition,
            cluster_id: meta.cluster_id,
            journal_id: meta.journal_id,
            segment_data_length: meta.segment_data_length,
            // This node accepts no batches yet.
            ring_length: 0,
            membership: members::to_stored(0, &configured_membership(config)),
            timeline_id: None,
            records_log2: 0,
            start: NodeStart::default(),
            allows_cleartext: !config.cluster.encryption,
        },
        keys: keys.clone(),
        platform: Arc::clone(platform),
        copied: SharedProgress::default(),
    };
    let is_joining = config.cluster.join.is_some();
    let begin = || StateSyncReceiver::begin(&journal, &streams, &meta);
    sync_with_retries(begin, &local, peers, is_joining, report, on_attempt)
}

/// Repeats attempts until the copy is complete, or the node may start empty. `begin` opens the receiver of an attempt.
fn sync_with_retries(
    begin: impl Fn() -> Result<Option<StateSyncReceiver<DirectStorage>>, StateSyncError>,
    local: &LocalNode,
    mut peers: Vec<(NodeId, HostPort)>,
    is_joining: bool,
    report: fn(&str),
    on_attempt: impl Fn(),
) -> Result<(), Fatal> {
    let node = local.identity.node.0;
    let platform = &local.platform;
    let mut must_copy = is_joining;
    let mut failures = 0;
    let mut most_done = 0;
    let mut reported = None::<(String, Instant)>;
    loop {
        // State sync applies only to a journal that never had a batch, or whose state sync was
        // interrupted.
        let mut receiver = match begin() {
            Ok(Some(receiver)) => receiver,
            Ok(None) => return Ok(()),
            Err(why) => {
                report(&format!("cluster: cannot begin a state sync: {why}"));
                return Ok(());
            }
        };
        on_attempt();
        let outcome = sync_once(&mut receiver, local, &peers, report);
        let done = receiver.copied().done;
        must_copy |= receiver.is_resumed() || receiver.file_count() != 0;
        let why = match outcome {
            Ok(Outcome::Complete) => match receiver.finish() {
                Ok(_) => return Ok(()),
                Err(StateSyncError::Storage(error)) => return Err(storage_fatal(&error)),
                Err(why) => why.to_string(),
            },
            Ok(Outcome::NothingOffered) => return receiver.clear().map_err(|e| storage_fatal(&e)),
            Ok(Outcome::NoResponse) if must_copy => {
                let peers = peers.iter().map(|(node, address)| format!("node {node} at {address}"));
                format!("no peer responds ({})", peers.collect::<Vec<_>>().join(", "))
            }
            Ok(Outcome::NoResponse) => {
                report(
                    "cluster: no peer responds, so this node starts empty. This is normal when a new cluster bootstraps",
                );
                return Ok(());
            }
            Err(Refusal::NotAMember) => {
                must_copy = true;
                format!(
                    "node {node} is not a member yet. Run `lockstep cluster add {node}` on a running node, with `--standby` if this node is \
                    to have no vote. If that command refuses the id, `lockstep cluster add` proposes one for `cluster.node`"
                )
            }
            Err(Refusal::Other(why)) => {
                receiver.pause().map_err(|e| storage_fatal(&e))?;
                why
            }
        };
        if platform.must_stop() {
            return Err(stopped());
        }
        failures = if done > most_done { 1 } else { failures + 1 };
        most_done = most_done.max(done);
        if !must_copy && failures >= BOOTSTRAP_ATTEMPTS {
            return Ok(());
        }
        let is_known = |(known, at): &(String, Instant)| *known == why && at.elapsed() < REMINDER_PERIOD;
        if !reported.as_ref().is_some_and(is_known) {
            report(&format!("cluster: state sync waits: {why}"));
            if must_copy {
                tracing::warn!("{}{why}", lockstep_runtime::health::WAITING);
            }
            reported = Some((why, Instant::now()));
        }
        // Try another peer first.
        peers.rotate_left(1);
        let doublings = if must_copy { (failures - 1).min(8) } else { 0 };
        sleep((PAUSE * (1 << doublings)).min(PAUSE_MAX), platform)?;
    }
}

/// Fails as soon as the process must stop.
fn sleep(pause: Duration, platform: &SharedPlatform) -> Result<(), Fatal> {
    let begun = Instant::now();
    while begun.elapsed() < pause {
        std::thread::sleep(PAUSE);
        if platform.must_stop() {
            return Err(stopped());
        }
    }
    Ok(())
}

/// Refuses to start after an incomplete state sync, if the configuration has no peers from which to
/// complete it.
pub fn refuse_incomplete(data: &DirectStorage) -> Result<(), Fatal> {
    // Recovery reports what cannot be read.
    let journal = data.open_directory(JOURNAL_DIRECTORY);
    match journal.and_then(|journal| is_unfinished(&journal)) {
        Ok(true) => Err(Fatal::new(
            ExitCode::Configuration,
            "this journal is an incomplete state sync. Restore the section `[cluster]` with the peers in the configuration, and the next \
            start completes it; or delete the data directory, which has no data of its own, and format it again",
        )),
        _ => Ok(()),
    }
}

fn stopped() -> Fatal {
    Fatal::stop("stopped during state sync; the next start resumes it")
}

/// The result of an attempt.
enum Outcome {
    /// All files are there.
    Complete,
    /// No peer has files worth copying.
    NothingOffered,
    NoResponse,
}

/// A peer that offers files, and the first chunk of its file list.
struct Source {
    node: NodeId,
    link: Link,
    header: ChunkHeader,
    list: Vec<u8>,
}

/// Makes one attempt. After an error, the next one may succeed.
fn sync_once(
    receiver: &mut StateSyncReceiver<DirectStorage>,
    local: &LocalNode,
    peers: &PeerAddresses,
    report: fn(&str),
) -> Result<Outcome, Refusal> {
    let mut leader = None;
    let mut chosen = None;
    let mut refusal = None;
    // For each peer that has nothing worth copying, whether it leads.
    let mut empty = Vec::new();
    let mut is_member = true;
    for (node, address) in peers {
        let Some(opened) = Link::open(local, *node, address) else {
            continue; // The peer is down, or the cluster is bootstrapping.
        };
        let offered = opened.and_then(|mut link| {
            link.request(ChunkPosition::default())?;
            let (header, list) = link.next_chunk()?;
            Ok(Source { node: *node, link, header, list })
        });
        match offered {
            Ok(source) if source.header.at.list == 0 => {
                refusal = Some(format!("node {node} cannot read its files"));
            }
            Ok(source) if source.header.list_length == 0 => empty.push(source.header.leads),
            // Prefer a follower, to keep load off the leader, unless that has failed.
            Ok(source) if source.header.leads && !receiver.is_resumed() => leader = Some(source),
            Ok(source) => {
                chosen = Some(source);
                break;
            }
            Err(Refusal::NotAMember) => is_member = false,
            Err(why) => refusal = Some(format!("node {node} cannot serve the state sync: {why}")),
        }
    }
    let Some(source) = chosen.or(leader) else {
        // A partial copy is given up only if the leader, or every peer, has the log from its beginning. Another peer
        // may be new itself.
        let is_certain = !receiver.is_resumed() || empty.len() == peers.len();
        return without_source(&empty, is_member, is_certain, refusal);
    };
    let is_over = &AtomicBool::new(false);
    std::thread::scope(|scope| {
        for other in peers.iter().filter(|(node, _)| *node != source.node) {
            scope.spawn(move || report_progress(local, other, is_over));
        }
        let copied = copy(receiver, source, local, report);
        is_over.store(true, Ordering::Release);
        copied
    })?;
    Ok(Outcome::Complete)
}

/// The result of an attempt in which no peer has offered files. `empty`: for each peer that has none worth copying,
/// whether it leads. `is_certain`: followers among them suffice.
fn without_source(
    empty: &[bool],
    is_member: bool,
    is_certain: bool,
    refusal: Option<String>,
) -> Result<Outcome, Refusal> {
    match refusal {
        // The leader has admitted this node, so a peer that refuses it has a stale membership.
        _ if empty.contains(&true) => Ok(Outcome::NothingOffered),
        // The other peers may have a stale membership, or may be new themselves.
        _ if !is_member => Err(Refusal::NotAMember),
        _ if !empty.is_empty() && is_certain => Ok(Outcome::NothingOffered),
        Some(refusal) => Err(refusal.into()),
        None if empty.is_empty() => Ok(Outcome::NoResponse),
        None => Err("no node offers its files now".to_owned().into()),
    }
}

/// Reports the progress to a peer until the copy is over. So `cluster add` on a running node can show
/// it, whichever peer is the source.
fn report_progress(local: &LocalNode, (node, address): &(NodeId, HostPort), is_over: &AtomicBool) {
    let is_over = || is_over.load(Ordering::Acquire) || local.platform.must_stop();
    while !is_over() {
        // The link's keepalive thread sends the reports.
        if let Some(Ok(mut link)) = Link::open(local, *node, address) {
            while !is_over() && link.idle().is_ok() {}
        }
        if !is_over() {
            std::thread::sleep(PAUSE);
        }
    }
}

/// Copies all files of `source`. Chunk requests are pipelined, so that the round-trip time does not
/// limit throughput.
fn copy(
    receiver: &mut StateSyncReceiver<DirectStorage>,
    source: Source,
    local: &LocalNode,
    report: fn(&str),
) -> Result<(), Refusal> {
    let Source { node, mut link, header, list } = source;
    let take = |receiver: &mut StateSyncReceiver<_>, header: &ChunkHeader, bytes| {
        let chunk = Chunk { at: header.at, length: header.list_length, bytes };
        let taken = receiver.take(&chunk);
        taken.map_err(|why| Refusal::Other(format!("node {node}: {why}")))
    };
    take(receiver, &header, list)?;
    let begun = Instant::now();
    let mut bytes_taken = 0;
    let mut reported = begun;
    let mut next = receiver.wanted();
    let mut in_flight = 0;
    while receiver.wanted().is_some() {
        while in_flight < CHUNKS_IN_FLIGHT_MAX
            && let Some(at) = next
        {
            link.request(at)?;
            next = receiver.wanted_after(at);
            in_flight += 1;
        }
        let (header, bytes) = link.next_chunk()?;
        in_flight -= 1;
        bytes_taken += bytes.len() as u64;
        take(receiver, &header, bytes)?;
        if in_flight == 0 {
            // The files are known only after the last chunk of the list.
            next = receiver.wanted();
        }
        let copied = receiver.copied();
        *local.copied.lock().unwrap_or_else(PoisonError::into_inner) = copied;
        if reported.elapsed() > REPORT_PERIOD {
            reported = Instant::now();
            let done = copied.done >> 20;
            let all = copied.all >> 20;
            report(&format!("cluster: state sync: {done} of {all} MiB copied"));
        }
    }
    report(&format!(
        "cluster: state sync copied {} files with {} MiB from node {node} in {} ms; only the rest of the log is replicated",
        receiver.file_count(),
        bytes_taken >> 20,
        begun.elapsed().as_millis()
    ));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a follower that had missed `cluster add` kept the new node waiting, although the leader had admitted
    /// it.
    #[test]
    fn the_leader_overrules_a_peer_with_a_stale_membership() {
        let outcome = |leads| without_source(&[leads], false, true, None);
        assert!(matches!(outcome(true), Ok(Outcome::NothingOffered)));
        assert!(matches!(outcome(false), Err(Refusal::NotAMember)));
    }
}
