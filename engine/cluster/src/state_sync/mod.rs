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
use crate::membership::bootstrap::{configured_membership, refuse_previous_node_id};
use crate::protocol::control::SentPiece;
use crate::protocol::members;
use crate::replication::outbox::PIECES_AHEAD_MAX;
use link::{Link, LocalNode, Refusal, SharedCopied};
use lockstep_api::config::{Config, JOURNAL_DIRECTORY, STREAM_DIRECTORY};
use lockstep_journal::folder::{LOCK_NAME, NodeStart, read_meta};
use lockstep_journal::seal::SealKey;
use lockstep_journal::state_sync::{Chunk, ChunkPosition, StateSyncReceiver, is_unfinished};
use lockstep_journal::storage::{DirectStorage, Storage, StorageError};
use lockstep_pipeline::journal::storage_fatal;
use lockstep_raft::NodeId;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::platform::SharedPlatform;
use lockstep_storage::drill::Drill;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

/// After a transfer has failed so often without any progress, the node gets the log from its beginning.
const ATTEMPTS: u32 = 5;
/// The same for a node that has a part of the copy, which may be the work of hours.
const ATTEMPTS_WITH_FILES: u32 = 60;
const PAUSE: Duration = Duration::from_millis(200);
/// As [`PAUSE`], for a node that has a part of the copy.
const PAUSE_WITH_FILES: Duration = Duration::from_secs(1);
/// The same for a node whose group has no place for it yet. Each try is a line in the log of another node.
const PAUSE_NOT_A_MEMBER: Duration = Duration::from_secs(2);
/// Between two lines that say how far the copy is.
const REPORT_PERIOD: Duration = Duration::from_secs(5);
/// Between two lines that say what a node without a place in its group waits for.
const REMINDER_PERIOD: Duration = Duration::from_secs(60);

/// The other nodes that the configuration names.
type PeerAddresses = [(NodeId, SocketAddr)];

/// Fills the journal, if it is empty and another node has what is needed.
pub fn run(
    config: &Config,
    data: &DirectStorage,
    key: &SealKey,
    platform: &SharedPlatform,
    report: fn(&str),
) -> Result<(), Fatal> {
    let node = config.cluster.node;
    let others = config.cluster.nodes.iter();
    let others = others.filter(|member| member.node != node);
    let mut others: Vec<_> = others
        .map(|member| (NodeId(member.node), member.address))
        .collect();
    let journal = data.open_folder(JOURNAL_DIRECTORY).ok();
    // Recovery reports what is wrong with the folder.
    let journal = journal.and_then(|journal| Some((read_meta(&journal).ok()?, journal)));
    let Some((meta, journal)) = journal.filter(|_| !others.is_empty()) else {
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
    let streams = data.create_folder(STREAM_DIRECTORY);
    let streams = streams.map_err(|e| storage_fatal(&e))?;
    let local = LocalNode {
        identity: Identity {
            node: NodeId(node),
            cluster_id: meta.cluster_id,
            journal_id: meta.journal_id,
            segment_data_length: meta.segment_data_length,
            // It takes no batches yet.
            ring_length: 0,
            group: members::to_stored(0, &configured_membership(config)),
            lineage: None,
            records_log2: 0,
            start: NodeStart::default(),
            key: key.clone(),
        },
        platform: Arc::clone(platform),
        copied: SharedCopied::default(),
    };
    let (mut attempt, mut most_done, mut has_reported) = (0, 0, false);
    let mut reminded = None::<Instant>;
    loop {
        // Only a journal that never had a batch is filled, or one whose filling was interrupted.
        let mut filling = match StateSyncReceiver::begin(&journal, &streams, &meta) {
            Ok(Some(filling)) => filling,
            Ok(None) => return Ok(()),
            Err(why) => {
                report(&format!("cluster: this journal cannot be filled: {why}"));
                return Ok(());
            }
        };
        refuse_previous_node_id(config)?;
        let outcome = sync_once(&mut filling, &local, &others, report);
        let done = filling.copied().done;
        let has_files = filling.is_resumed() || done > 0;
        let mut tries = 1;
        let why = match outcome {
            Ok(Outcome::Complete) => match filling.finish() {
                Ok(_) => return Ok(()),
                Err(why) => {
                    // A whole copy was in vain. It is not repeated as often as a try that ended early.
                    tries = ATTEMPTS_WITH_FILES / ATTEMPTS;
                    Some(why.to_string())
                }
            },
            Ok(Outcome::NothingOffered) => break,
            Ok(Outcome::Nobody) => None,
            // It could start with an empty journal. But the group may have removed the first batches by the time it has a place.
            Err(Refusal::NotAMember) => {
                if reminded.is_none_or(|at| at.elapsed() > REMINDER_PERIOD) {
                    reminded = Some(Instant::now());
                    report(&format!(
                        "cluster: the group has no place for node {node} yet, so this node waits. Give `lockstep cluster add {node}` to the \
                         leader, with `--standby` if this node is to stay without a vote. If that command refuses the number, `lockstep \
                         cluster add` names one for `cluster.node` here"
                    ));
                }
                std::thread::sleep(PAUSE_NOT_A_MEMBER);
                if platform.must_stop() {
                    return Err(stopped());
                }
                continue;
            }
            Err(Refusal::Other(why)) => {
                filling.pause().map_err(|e| storage_fatal(&e))?;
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
            // Another node may do better.
            others.rotate_left(1);
        } else if !std::mem::replace(&mut has_reported, true) {
            report(
                "cluster: this new node has a part of the log, and no other node answers: it waits for one",
            );
        }
        let (attempts, pause) = match has_files {
            true => (ATTEMPTS_WITH_FILES, PAUSE_WITH_FILES),
            false => (ATTEMPTS, PAUSE),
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

/// Refuses to start with a part of another node's files, which nobody completes because the configuration has no other nodes any more.
pub fn refuse_incomplete(data: &DirectStorage) -> Result<(), Fatal> {
    // Recovery reports what cannot be read.
    let journal = data.open_folder(JOURNAL_DIRECTORY);
    match journal.and_then(|journal| is_unfinished(&journal)) {
        Ok(true) => Err(Fatal::new(
            ExitCode::Configuration,
            "this journal is a part of a copy of another node's. Put the section `[cluster]` with the other nodes back into the \
             configuration, and the start completes the copy; or delete the data folder, which has nothing of its own, and format it again",
        )),
        _ => Ok(()),
    }
}

fn stopped() -> Fatal {
    Fatal::stop(
        "stopped while this new node copied the log of another one; the next start goes on with what is here",
    )
}

/// What an attempt has brought.
enum Outcome {
    /// All files are there.
    Complete,
    /// Nobody has a log that is worth it, or nobody answers a node without files.
    NothingOffered,
    /// Nobody answers, and an interrupted transfer has left files.
    Nobody,
}

/// A node that offers files, and the beginning of its list.
struct Source {
    node: NodeId,
    link: Link,
    header: SentPiece,
    list: Vec<u8>,
}

/// An error: it may work next time.
fn sync_once(
    filling: &mut StateSyncReceiver<DirectStorage>,
    local: &LocalNode,
    others: &PeerAddresses,
    report: fn(&str),
) -> Result<Outcome, Refusal> {
    let (mut leader, mut chosen, mut refusal) = (None, None, None);
    let (mut is_alone, mut is_member) = (true, true);
    for (node, address) in others {
        let Some(opened) = Link::open(local, *node, *address) else {
            continue; // It is down, or the group starts for the first time.
        };
        is_alone = false;
        let asked = opened.and_then(|mut link| {
            link.request(ChunkPosition::default())?;
            let (header, list) = link.next_piece()?;
            Ok(Source {
                node: *node,
                link,
                header,
                list,
            })
        });
        match asked {
            Ok(source) if source.header.list_length == 0 => {}
            // The leader has enough to do.
            Ok(source) if source.header.leads => leader = Some(source),
            Ok(source) => {
                chosen = Some(source);
                break;
            }
            Err(Refusal::NotAMember) => is_member = false,
            Err(why) => {
                refusal = Some(format!("node {node} does not help to fill this one: {why}"))
            }
        }
    }
    let Some(source) = chosen.or(leader) else {
        return match refusal {
            // Another node may not know yet that it has one, or may be new itself.
            _ if !is_member => Err(Refusal::NotAMember),
            Some(refusal) => Err(refusal.into()),
            None if is_alone && filling.is_resumed() => Ok(Outcome::Nobody),
            // Such a node was offered files before. Those that answer now may be new too, or cannot read their disks.
            None if filling.is_resumed() => Err("no node offers its files now".to_owned().into()),
            None => {
                if is_alone {
                    report(
                        "cluster: no other node answers. At the first start of a new group this is as it should be. If this node joins \
                         a group that has traded, start it again when it reaches the others: it then copies the newest part of the \
                         log, and need not get all of it",
                    );
                }
                Ok(Outcome::NothingOffered)
            }
        };
    };
    let is_over = &AtomicBool::new(false);
    std::thread::scope(|scope| {
        for other in others.iter().filter(|(node, _)| *node != source.node) {
            scope.spawn(move || report_progress(local, *other, is_over));
        }
        let copied = copy(filling, source, local, report);
        is_over.store(true, Ordering::Release);
        copied
    })?;
    Ok(Outcome::Complete)
}

/// Tells another node how far the copy is, until it is over. So `cluster add` on the leader can show it, whoever sends the files.
fn report_progress(local: &LocalNode, (node, address): (NodeId, SocketAddr), is_over: &AtomicBool) {
    let is_over = || is_over.load(Ordering::Acquire) || local.platform.must_stop();
    while !is_over() {
        // The link tells it by itself.
        if let Some(Ok(mut link)) = Link::open(local, node, address) {
            while !is_over() && link.idle().is_ok() {}
        }
        if !is_over() {
            std::thread::sleep(PAUSE);
        }
    }
}

/// Copies all files of `source`. Several pieces are on their way at any time, so that the distance does not slow it down.
fn copy(
    filling: &mut StateSyncReceiver<DirectStorage>,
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
    let take = |filling: &mut StateSyncReceiver<_>, header: &SentPiece, bytes| {
        let piece = Chunk {
            at: header.at,
            length: header.list_length,
            bytes,
        };
        let taken = filling.take(&piece);
        taken.map_err(|why| Refusal::Other(format!("node {node}: {why}")))
    };
    take(filling, &header, list)?;
    let begun = Instant::now();
    let (mut bytes_taken, mut reported) = (0, begun);
    let (mut next, mut asked) = (filling.wanted(), 0);
    while filling.wanted().is_some() {
        while asked < PIECES_AHEAD_MAX
            && let Some(at) = next
        {
            link.request(at)?;
            (next, asked) = (filling.wanted_after(at), asked + 1);
        }
        let (header, bytes) = link.next_piece()?;
        asked -= 1;
        bytes_taken += bytes.len() as u64;
        take(filling, &header, bytes)?;
        if asked == 0 {
            // The last piece of the list says which files there are.
            next = filling.wanted();
        }
        let copied = filling.copied();
        *local.copied.lock().unwrap_or_else(PoisonError::into_inner) = copied;
        if reported.elapsed() > REPORT_PERIOD {
            reported = Instant::now();
            let (done, all) = (copied.done >> 20, copied.all >> 20);
            report(&format!(
                "cluster: this new node copies the log: {done} of {all} MiB are here"
            ));
        }
    }
    report(&format!(
        "cluster: this new node got {} files with {} MiB from node {node} in {} ms, and needs only the rest of the log",
        filling.file_count(),
        bytes_taken >> 20,
        begun.elapsed().as_millis()
    ));
    Ok(())
}
