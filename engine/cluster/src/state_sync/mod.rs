//! State sync: before its first start, a new node copies the newest snapshot and segments of a peer (see
//! [`lockstep_journal::state_sync`]), so that it need not replay the whole log.
//!
//! This only saves time. If no peer can help, the node starts with an empty journal and replicates the log from its beginning.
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
use lockstep_api::config::{Config, HostPort, JOURNAL_DIRECTORY, STREAM_DIRECTORY};
use lockstep_journal::directory::{LOCK_NAME, NodeStart, read_meta};
use lockstep_journal::state_sync::{Chunk, ChunkPosition, StateSyncReceiver, is_unfinished};
use lockstep_journal::storage::{DirectStorage, Storage, StorageError};
use lockstep_pipeline::journal::storage_fatal;
use lockstep_raft::NodeId;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::platform::SharedPlatform;
use lockstep_storage::drill::Drill;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

/// After this many failed attempts without progress, the node replicates the log from its
/// beginning.
const ATTEMPTS: u32 = 5;
/// The attempt limit for a node that has a partial copy, which may have taken hours.
const ATTEMPTS_WITH_FILES: u32 = 60;
const PAUSE: Duration = Duration::from_millis(200);
/// Like [`PAUSE`], for a node that has a partial copy.
const PAUSE_WITH_FILES: Duration = Duration::from_secs(1);
/// The retry delay for a node that is not a member yet. Each attempt adds a line to a peer's log.
const PAUSE_NOT_A_MEMBER: Duration = Duration::from_secs(2);
/// The interval between progress lines.
const REPORT_PERIOD: Duration = Duration::from_secs(5);
/// The interval between reminders that this node is not a member yet.
const REMINDER_PERIOD: Duration = Duration::from_secs(60);

/// The peers in the configuration.
type PeerAddresses = [(NodeId, HostPort)];

/// Runs a state sync, if the journal is empty and a peer offers files.
pub fn run(
    config: &Config,
    data: &DirectStorage,
    keys: &ClusterKeys,
    platform: &SharedPlatform,
    report: fn(&str),
) -> Result<(), Fatal> {
    let node = config.cluster.node;
    let peers = config.cluster.nodes.iter();
    let peers = peers.filter(|member| member.node != node);
    let mut peers: Vec<_> = peers
        .map(|member| (NodeId(member.node), member.address.clone()))
        .collect();
    let journal = data.open_directory(JOURNAL_DIRECTORY).ok();
    // Recovery reports what is wrong with the directory.
    let journal = journal.and_then(|journal| Some((read_meta(&journal).ok()?, journal)));
    let Some((meta, journal)) = journal.filter(|_| !peers.is_empty()) else {
        return Ok(());
    };
    if Drill::read(&journal)
        .map_err(|e| storage_fatal(&e))?
        .is_some()
    {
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
    let (mut attempt, mut most_done, mut has_reported) = (0, 0, false);
    let mut reminded = None::<Instant>;
    loop {
        // State sync applies only to a journal that never had a batch, or whose state sync was
        // interrupted.
        let mut receiver = match StateSyncReceiver::begin(&journal, &streams, &meta) {
            Ok(Some(receiver)) => receiver,
            Ok(None) => return Ok(()),
            Err(why) => {
                report(&format!("cluster: cannot begin a state sync: {why}"));
                return Ok(());
            }
        };
        let outcome = sync_once(&mut receiver, &local, &peers, report);
        let done = receiver.copied().done;
        let has_files = receiver.is_resumed() || done > 0;
        let mut tries = 1;
        let why = match outcome {
            Ok(Outcome::Complete) => match receiver.finish() {
                Ok(_) => return Ok(()),
                Err(why) => {
                    // A complete copy was wasted, so this counts as several attempts.
                    tries = ATTEMPTS_WITH_FILES / ATTEMPTS;
                    Some(why.to_string())
                }
            },
            Ok(Outcome::NothingOffered) => break,
            Ok(Outcome::NoResponse) => None,
            // The node could start with an empty journal. But retention may have removed the first
            // batches by the time it is added.
            Err(Refusal::NotAMember) => {
                if reminded.is_none_or(|at| at.elapsed() > REMINDER_PERIOD) {
                    reminded = Some(Instant::now());
                    report(&format!(
                        "cluster: node {node} is not a member yet, so it waits. Run `lockstep cluster add {node}` on a running node, with \
                        `--standby` if this node is to have no vote. If that command refuses the id, `lockstep cluster add` proposes one \
                        for `cluster.node`"
                    ));
                }
                std::thread::sleep(PAUSE_NOT_A_MEMBER);
                if platform.must_stop() {
                    return Err(stopped());
                }
                continue;
            }
            Err(Refusal::Other(why)) => {
                receiver.pause().map_err(|e| storage_fatal(&e))?;
                Some(why)
            }
        };
        if platform.must_stop() {
            return Err(stopped());
        }
        if let Some(why) = why {
            attempt = if done > most_done { 0 } else { attempt } + tries;
            most_done = most_done.max(done);
            report(&format!("cluster: {why} (attempt {attempt})"));
            // Try another peer first.
            peers.rotate_left(1);
        } else if !std::mem::replace(&mut has_reported, true) {
            report("cluster: the state sync is incomplete, and no peer responds: waiting for one");
        }
        let (attempts, pause) = if has_files {
            (ATTEMPTS_WITH_FILES, PAUSE_WITH_FILES)
        } else {
            (ATTEMPTS, PAUSE)
        };
        if attempt >= attempts {
            break;
        }
        std::thread::sleep(pause);
        if platform.must_stop() {
            return Err(stopped());
        }
    }
    let begun = StateSyncReceiver::begin(&journal, &streams, &meta);
    let emptied = begun.and_then(|begun| Ok(begun.map_or(Ok(()), |begun| begun.clear())?));
    emptied.map_err(|why| {
        let what = format!("cluster: the journal cannot be emptied: {why}");
        Fatal::new(ExitCode::Io, what)
    })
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
    /// No peer has files worth copying, or no peer responds and this node has no files.
    NothingOffered,
    /// No peer responds, and an interrupted transfer has left files.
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
    let (mut leader, mut chosen, mut refusal) = (None, None, None);
    let (mut has_no_peers, mut is_member) = (true, true);
    for (node, address) in peers {
        let Some(opened) = Link::open(local, *node, address) else {
            continue; // The peer is down, or the cluster is bootstrapping.
        };
        has_no_peers = false;
        let offered = opened.and_then(|mut link| {
            link.request(ChunkPosition::default())?;
            let (header, list) = link.next_chunk()?;
            Ok(Source {
                node: *node,
                link,
                header,
                list,
            })
        });
        match offered {
            Ok(source) if source.header.list_length == 0 => {}
            // Prefer a follower, to keep load off the leader.
            Ok(source) if source.header.leads => leader = Some(source),
            Ok(source) => {
                chosen = Some(source);
                break;
            }
            Err(Refusal::NotAMember) => is_member = false,
            Err(why) => refusal = Some(format!("node {node} cannot serve the state sync: {why}")),
        }
    }
    let Some(source) = chosen.or(leader) else {
        return match refusal {
            // The other peers may have a stale membership, or may be new themselves.
            _ if !is_member => Err(Refusal::NotAMember),
            Some(refusal) => Err(refusal.into()),
            None if has_no_peers && receiver.is_resumed() => Ok(Outcome::NoResponse),
            // This node was offered files before. The peers that respond now may be new too, or
            // cannot read their disks.
            None if receiver.is_resumed() => Err("no node offers its files now".to_owned().into()),
            None => {
                if has_no_peers {
                    report(
                        "cluster: no peer responds. This is normal when a new cluster bootstraps. If this node joins an existing \
                        cluster, restart it when it can reach its peers: state sync then copies only the newest part of the log",
                    );
                }
                Ok(Outcome::NothingOffered)
            }
        };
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
    let Source {
        node,
        mut link,
        header,
        list,
    } = source;
    let take = |receiver: &mut StateSyncReceiver<_>, header: &ChunkHeader, bytes| {
        let chunk = Chunk {
            at: header.at,
            length: header.list_length,
            bytes,
        };
        let taken = receiver.take(&chunk);
        taken.map_err(|why| Refusal::Other(format!("node {node}: {why}")))
    };
    take(receiver, &header, list)?;
    let begun = Instant::now();
    let (mut bytes_taken, mut reported) = (0, begun);
    let (mut next, mut in_flight) = (receiver.wanted(), 0);
    while receiver.wanted().is_some() {
        while in_flight < CHUNKS_IN_FLIGHT_MAX
            && let Some(at) = next
        {
            link.request(at)?;
            (next, in_flight) = (receiver.wanted_after(at), in_flight + 1);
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
            let (done, all) = (copied.done >> 20, copied.all >> 20);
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
