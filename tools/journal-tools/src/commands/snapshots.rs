//! `lockstep snapshot list | verify | show | take`: works with the snapshots of a journal.

use crate::arguments::JournalArguments;
use crate::print::output::{Failure, row};
use crate::read::journal_dir::OpenedJournal;
use crate::replay::extent::Extent;
use crate::replay::replay;
use clap::{Args, Subcommand};
use lockstep_admin_api::client::{AdminClient, ClientError};
use lockstep_admin_api::protocol::{Command, ShowSnapshot, SnapshotState, SnapshotView};
use lockstep_config::AdminConfig;
use lockstep_core::{Capacity, StateMachine};
use lockstep_feed::{Checkpoint, Discard, Feed, StreamId};
use lockstep_journal::snapshot::{SnapshotFile, SnapshotHeader, snapshot_name};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::Table;
use lockstep_runtime::notation::utc::Utc;
use lockstep_storage::snapshot::{LoadedSnapshot, Unusable, load, take};
use serde_json::{Value, json};
use std::io::Write;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Interval for polling the status of a requested snapshot.
const POLL: Duration = Duration::from_millis(20);
/// The snapshot agent may first have to apply a day of the log.
const TAKE_TIMEOUT: Duration = Duration::from_secs(3_600);

#[derive(Subcommand)]
pub enum SnapshotCommand {
    /// List every snapshot with its header fields
    List(ListArguments),
    /// Load snapshots and verify their checksums, state hashes and log positions
    Verify(VerifyArguments),
    /// Show the contents of a snapshot
    Show(ShowArguments),
    /// Snapshot the committed state without interrupting trading: through the running node if it has a snapshot agent
    /// and permits this user, otherwise in this process
    Take(TakeArguments),
}

#[derive(Args)]
pub struct ListArguments {
    #[command(flatten)]
    journal: JournalArguments,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Args)]
pub struct VerifyArguments {
    #[command(flatten)]
    common: ListArguments,
    /// Verify only the snapshot with this batch index
    #[arg(long, value_name = "INDEX")]
    snapshot: Option<u64>,
    /// Replay the log up to each snapshot, and compare the state hashes and feed checkpoints
    #[arg(long)]
    replay: bool,
}

#[derive(Args)]
pub struct TakeArguments {
    #[command(flatten)]
    common: ListArguments,
    /// Admin socket of the node [default: from the configuration, or admin.sock in DIR]
    #[arg(long, value_name = "PATH")]
    socket: Option<PathBuf>,
    /// Take the snapshot in this process, even if the node is running
    #[arg(long, conflicts_with = "socket")]
    in_process: bool,
}

#[derive(Args)]
pub struct ShowArguments {
    #[command(flatten)]
    common: ListArguments,
    /// Batch index of the snapshot [default: the newest]
    #[arg(long, value_name = "INDEX")]
    snapshot: Option<u64>,
}

pub fn run(command: &SnapshotCommand) -> Result<(), Fatal> {
    let mut out = std::io::BufWriter::new(std::io::stdout().lock());
    let result = match command {
        SnapshotCommand::List(arguments) => list(arguments, &mut out),
        SnapshotCommand::Verify(arguments) => verify(arguments, &mut out),
        SnapshotCommand::Show(arguments) => show(arguments, &mut out),
        SnapshotCommand::Take(arguments) => take_one(arguments, &mut out),
    };
    let flushed = out.flush().map_err(Failure::from);
    match result.and(flushed) {
        Ok(()) => Ok(()),
        Err(failure) => failure.into_fatal(),
    }
}

fn header_json(header: &SnapshotHeader) -> Value {
    let info = &header.info;
    let tail = &header.info.tail;
    json!({
        "index": tail.index,
        "sequence": tail.next_sequence - 1,
        "term": tail.term,
        "time": Utc(tail.timestamp).to_string(),
        "time_ns": tail.timestamp,
        "bytes": header.file_length,
        "state_hash": hex::encode(info.state_hash),
        "digest": format!("{:016x}", info.digest),
        "image_version": info.image_version,
        "feature_set_version": info.feature_set_version,
        "day_opened_by": (info.stream_index != 0).then_some(info.stream_index),
        "position": tail.position.0,
        "unbalanced": header.is_unbalanced(),
    })
}

fn list(arguments: &ListArguments, out: &mut impl Write) -> Result<(), Failure> {
    let opened = arguments.journal.open()?;
    let mut rows = Vec::new();
    for listed in &opened.snapshots {
        let file = SnapshotFile::open(&opened.storage, listed.index, opened.meta.cluster_id);
        rows.push((listed.index, file.map(|file| file.header().clone())));
    }
    if arguments.json {
        let rows = rows.iter().map(|(index, header)| match header {
            Ok(header) => header_json(header),
            Err(error) => json!({ "index": index, "unusable": error.to_string() }),
        });
        writeln!(out, "{}", json!({ "snapshots": rows.collect::<Vec<_>>() }))?;
        return Ok(());
    }
    let header = ["index", "sequence", "time", "bytes", "state hash"];
    let mut table = Table::new(header).align_numbers();
    for (index, header) in &rows {
        match header {
            Ok(header) => table.row([
                index.to_string(),
                (header.info.tail.next_sequence - 1).to_string(),
                Utc(header.info.tail.timestamp).to_string(),
                header.file_length.to_string(),
                hex::encode(header.info.state_hash)
                    + if header.is_unbalanced() { ", LEDGER DOES NOT ADD UP" } else { "" },
            ]),
            Err(error) => {
                let reason = format!("unusable: {error}");
                table.row([index.to_string().as_str(), "-", "-", "-", &reason]);
            }
        }
    }
    Ok(write!(out, "{table}")?)
}

fn load_one(opened: &OpenedJournal, index: u64) -> Result<LoadedSnapshot, Unusable> {
    let file = SnapshotFile::open(&opened.storage, index, opened.meta.cluster_id)?;
    load(&file, Capacity::default())
}

fn verify(arguments: &VerifyArguments, out: &mut impl Write) -> Result<(), Failure> {
    let opened = arguments.common.journal.open()?;
    let with_archive = arguments.replay.then(|| arguments.common.journal.open_with_archive(&Default::default()));
    let with_archive = with_archive.transpose()?;
    let chosen = |index: &u64| arguments.snapshot.is_none_or(|wanted| wanted == *index);
    let indices: Vec<u64> = opened.snapshots.iter().map(|listed| listed.index).collect();
    let indices: Vec<u64> = indices.into_iter().filter(chosen).collect();
    if let (Some(wanted), true) = (arguments.snapshot, indices.is_empty()) {
        return Err(not_found(wanted));
    }
    let mut rows = Vec::new();
    let mut bad = 0u64;
    for index in indices {
        let verdict = match (load_one(&opened, index), &with_archive) {
            (Err(unusable), _) => Verdict::Unusable(unusable.to_string()),
            (Ok(loaded), Some(log)) => compare_with_replay(log, &loaded)?,
            (Ok(_), None) => Verdict::Usable,
        };
        bad += u64::from(matches!(verdict, Verdict::Unusable(_)));
        rows.push((index, verdict));
    }
    let unreplayed = rows.iter().filter(|(_, verdict)| matches!(verdict, Verdict::NotReplayed(_))).count();
    if arguments.common.json {
        let rows = rows.iter().map(|(index, verdict)| match verdict {
            Verdict::Usable => json!({ "index": index, "error": null }),
            Verdict::NotReplayed(why) => json!({ "index": index, "error": null, "not_replayed": why }),
            Verdict::Unusable(why) => json!({ "index": index, "error": why }),
        });
        writeln!(out, "{}", json!({ "snapshots": rows.collect::<Vec<_>>(), "unusable": bad }))?;
    } else {
        for (index, verdict) in &rows {
            let text = match verdict {
                Verdict::Usable => "ok".to_owned(),
                Verdict::NotReplayed(why) => format!("loads, but was NOT REPLAYED: {why}"),
                Verdict::Unusable(why) => why.clone(),
            };
            row(out, &snapshot_name(*index), text)?;
        }
    }
    match bad {
        0 if unreplayed > 0 => {
            let message = format!("{unreplayed} of {} snapshots could not be compared with a replay", rows.len());
            Err(Failure::new(ExitCode::Incomplete, message))
        }
        0 => Ok(()),
        bad => {
            let message = format!("{bad} of {} snapshots are unusable", rows.len());
            Err(Failure::new(ExitCode::CheckFailed, message))
        }
    }
}

enum Verdict {
    Usable,
    /// The snapshot loads, but `--replay` could not compare it, for this reason.
    NotReplayed(String),
    Unusable(String),
}

fn not_found(index: u64) -> Failure {
    let message = format!("there is no snapshot after batch {index}");
    Failure::new(ExitCode::CheckFailed, message)
}

/// Compares a snapshot with the state after replaying the log up to the same batch.
fn compare_with_replay(opened: &OpenedJournal, loaded: &LoadedSnapshot) -> Result<Verdict, Failure> {
    let extent = Extent { until_index: Some(loaded.header.info.tail.index), ..Extent::default() };
    let empty = StateMachine::new(Capacity::default());
    let feed = Feed::resume(&empty, Checkpoint::default(), Discard);
    let replayed = replay(opened, &extent, feed).and_then(|it| Ok(it.0.result(&extent).map(|()| it)?));
    let (replayed, feed) = match replayed {
        Err(Failure::Fatal(why)) if why.code == ExitCode::Incomplete => return Ok(Verdict::NotReplayed(why.message)),
        Ok((replayed, _)) if replayed.batches == 0 => {
            return Ok(Verdict::NotReplayed("the log before it was trimmed".to_owned()));
        }
        other => other?,
    };
    let hash = replayed.machine.state_hash();
    let same = hash == loaded.header.info.state_hash && replayed.machine.last_index() == loaded.machine.last_index();
    if same && *feed.checkpoint() != loaded.checkpoint {
        return Ok(Verdict::Unusable(format!(
            "a replay gives the feed checksum {:016x}, the snapshot has {:016x}",
            feed.checkpoint().checksum(),
            loaded.checkpoint.checksum()
        )));
    }
    if same {
        return Ok(Verdict::Usable);
    }
    let index = replayed.machine.last_index();
    Ok(Verdict::Unusable(format!("a replay gives the state hash {} after batch {index}", hex::encode(hash))))
}

fn show(arguments: &ShowArguments, out: &mut impl Write) -> Result<(), Failure> {
    let opened = arguments.common.journal.open()?;
    let newest = opened.snapshots.last().map(|listed| listed.index);
    let Some(index) = arguments.snapshot.or(newest) else {
        let message = "the journal has no snapshot";
        return Err(Failure::new(ExitCode::CheckFailed, message));
    };
    if !opened.snapshots.iter().any(|listed| listed.index == index) {
        return Err(not_found(index));
    }
    let loaded =
        load_one(&opened, index).map_err(|unusable| Failure::new(ExitCode::CheckFailed, unusable.to_string()))?;
    let header = &loaded.header;
    let machine = &loaded.machine;
    let sections = header
        .sections
        .iter()
        .map(|section| json!({ "tag": section.tag, "offset": section.offset, "length": section.length }));
    let mut object = header_json(header);
    object["sections"] = sections.collect::<Vec<_>>().into();
    object["open_orders"] = machine.open_order_count().into();
    object["sessions"] = machine.sessions().count().into();
    object["firms"] = machine.firms().count().into();
    object["instruments"] = machine.instruments().count().into();
    object["itch_messages"] = loaded.checkpoint.mark(StreamId::ITCH).count.into();
    object["feed_checksum"] = format!("{:016x}", loaded.checkpoint.checksum()).into();
    if arguments.common.json {
        writeln!(out, "{object}")?;
        return Ok(());
    }
    let plain = object.as_object().into_iter().flatten();
    for (name, value) in plain.filter(|(name, _)| *name != "sections") {
        row(out, name, crate::print::fields::word(value))?;
    }
    for section in &header.sections {
        let text = format!("offset {} length {}", section.offset, section.length);
        row(out, &format!("section {}", section.tag), text)?;
    }
    Ok(())
}

fn take_one(arguments: &TakeArguments, out: &mut impl Write) -> Result<(), Failure> {
    let opened = arguments.common.journal.open()?;
    let (header, by) = match take_on_node(&opened, arguments)? {
        Some(index) => {
            let file = SnapshotFile::open(&opened.storage, index, opened.meta.cluster_id);
            let file = file.map_err(|error| Failure::new(ExitCode::Io, error.to_string()))?;
            let new = opened.snapshots.iter().all(|listed| listed.index != index);
            (new.then(|| file.header().clone()), "node")
        }
        None => {
            let mut report = |line: &str| lockstep_cli_common::output::print_error(line);
            let log_buffer = arguments.common.journal.log_buffer.clone();
            let taken = take(&opened.storage, log_buffer, &mut report)?;
            (taken, "this process")
        }
    };
    if arguments.common.json {
        let taken = header.as_ref().map(header_json);
        writeln!(out, "{}", json!({ "taken": taken, "by": by }))?;
        return Ok(());
    }
    match header {
        Some(header) => {
            let tail = &header.info.tail;
            row(out, "taken", snapshot_name(tail.index))?;
            row(out, "by", by)?;
            row(out, "sequence", tail.next_sequence - 1)?;
            row(out, "bytes", header.file_length)?;
            row(out, "state hash", hex::encode(header.info.state_hash))?;
        }
        None => row(out, "taken", "none: the newest snapshot is up to date")?,
    }
    Ok(())
}

/// Requests a snapshot from a running node and waits for it. Returns its index, or `None` if no
/// snapshot agent is available.
fn take_on_node(opened: &OpenedJournal, arguments: &TakeArguments) -> Result<Option<u64>, Failure> {
    if arguments.in_process || !opened.is_live() {
        return Ok(None);
    }
    let data = opened.directory.parent().unwrap_or(&opened.directory);
    let beside = || AdminConfig::default().socket_path(data);
    let configured = || arguments.common.journal.directory.admin_socket();
    let path = arguments.socket.clone().or_else(configured).unwrap_or_else(beside);
    let refused = |error: ClientError| Failure::new(ExitCode::CheckFailed, error.to_string());
    let named = arguments.socket.is_some();
    let mut client = match AdminClient::connect(&path) {
        Ok(client) => client,
        Err(error) if named => return Err(refused(error)),
        Err(_) => return Ok(None),
    };
    let view: SnapshotView = match client.ask(Command::TakeSnapshot, Some("snapshot take")) {
        Ok(view) => view,
        // The node has no such agent, or this user may only read its files.
        Err(ClientError::Problem(_)) if !named => return Ok(None),
        Err(error) => return Err(refused(error)),
    };
    await_snapshot(&mut client, view, TAKE_TIMEOUT).map(Some)
}

/// Polls the node until the snapshot that `view` describes is taken. Returns its index.
fn await_snapshot(client: &mut AdminClient, mut view: SnapshotView, timeout: Duration) -> Result<u64, Failure> {
    let refused = |error: ClientError| Failure::new(ExitCode::CheckFailed, error.to_string());
    let ticket = view.ticket;
    let begun = Instant::now();
    loop {
        match view.state {
            SnapshotState::Taken => return Ok(view.index),
            SnapshotState::Failed => {
                let message = "the node's snapshot failed: see its event log";
                return Err(Failure::new(ExitCode::CheckFailed, message));
            }
            SnapshotState::Waiting if begun.elapsed() >= timeout => {
                let message = format!("the node took no snapshot within {timeout:?}: see its event log");
                return Err(Failure::new(ExitCode::Unconfirmed, message));
            }
            SnapshotState::Waiting => std::thread::sleep(POLL),
        }
        view = client.ask(Command::ShowSnapshot(ShowSnapshot { ticket }), None).map_err(refused)?;
    }
}
