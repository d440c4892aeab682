//! `lockstep cluster …`: status, leadership, membership and disaster recovery of a cluster.

use super::connection::NodeConnection;

use super::{Reach, confirm, execute, print, rejoin, site, table};
use crate::journal::{self, loss::LossArguments};
use clap::{Args, Subcommand};
use lockstep_api::admin::protocol::{
    AddNode, ChangeState, ClusterCommand, ClusterPolicy, ClusterView, Command, MembershipChange,
    PolicyView, RemoveNode, ReplaceNode, SetPolicy, SkipPoison,
};
use lockstep_api::config;
use lockstep_control::admin::own_uid;
use lockstep_journal::storage::DirectStorage;
use lockstep_pipeline::journal::storage_code;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_storage::recovery::skip_while_stopped;
use serde::Serialize;
use std::time::{Duration, Instant};

#[derive(Args)]
pub struct ClusterArguments {
    #[command(flatten)]
    pub(super) reach: Reach,
    #[command(subcommand)]
    command: Subcommands,
}

#[derive(Subcommand)]
enum Subcommands {
    #[command(flatten)]
    Protocol(ClusterCommand),
    /// Check that all nodes have the same state
    Digest,
    /// List the messages that a fenced site sent to clients and a forced promotion lost; needs no running node
    Loss(LossArguments),
    /// Set the journal of a stopped, fenced node aside, and format an empty one so that it can rejoin with a new id
    Rejoin,
}

pub fn cluster(arguments: &ClusterArguments) -> Result<(), Fatal> {
    let reach = &arguments.reach;
    let connection = &mut NodeConnection::new(reach);
    let command = match &arguments.command {
        Subcommands::Protocol(command) => Command::from(command.clone()),
        Subcommands::Digest => {
            let view: ClusterView = connection.view(Command::ShowCluster)?;
            print(reach, &view, || table::cluster::digests(&view))?;
            return table::cluster::check_digests(&view);
        }
        Subcommands::Loss(loss) => return journal::cluster_loss(loss, reach.json),
        Subcommands::Rejoin => return rejoin::rejoin(reach),
    };
    confirm::confirm(reach, &command, connection)?;
    match command {
        Command::ShowCluster => {
            let view: ClusterView = connection.view(command)?;
            print(reach, &view, || table::cluster::status(&view))?;
            table::cluster::check_leader(&view)
        }
        Command::AcceptLoss(_) => {
            let reply = connection.execute(command)?;
            print(reach, &reply, || {
                "the loss is accepted; `lockstep cluster status` shows who leads\n".to_owned()
            })
        }
        Command::ReplaceNode(ReplaceNode { node, by }) => join(reach, connection, by, |by| {
            Command::ReplaceNode(ReplaceNode { node, by })
        }),
        Command::AddNode(AddNode { node, standby }) => join(reach, connection, node, |node| {
            Command::AddNode(AddNode { node, standby })
        }),
        Command::RemoveNode(RemoveNode { node }) => remove(reach, connection, node),
        Command::SetPolicy(set) => set_policy(reach, connection, set.policy),
        Command::SwitchSite(switch) => site::switch(reach, connection, switch.to),
        Command::PromoteNode(promote) => site::promote(reach, connection, promote),
        Command::SkipPoison(poison) => skip(reach, connection, poison.sequence),
        command => execute(reach, command, connection),
    }
}

/// Returns when the removal is committed.
fn remove(reach: &Reach, connection: &mut NodeConnection<'_>, node: u64) -> Result<(), Fatal> {
    let mut has_left = "is no member of the group.";
    loop {
        let change: MembershipChange = connection.view(Command::RemoveNode(RemoveNode { node }))?;
        if change.state == ChangeState::Done {
            // The removal is complete even if this query fails.
            let after = connection.view::<ClusterView>(Command::ShowCluster);
            let note = after.map_or("", |view| {
                let voters = view.members.iter().filter(|member| member.voter);
                site::policy_note(voters.count(), view.policy)
            });
            return print(reach, &change, || format!("node {node} {has_left}\n{note}"));
        }
        has_left = "is no member any more. Stop it, and take it out of `cluster.nodes` of the other files.";
        std::thread::sleep(STEP_PAUSE);
    }
}

/// The output of `cluster skip` for a stopped node.
#[derive(Serialize)]
struct Skipped {
    skipped: u64,
}

/// A standalone node cannot start with a poison record, so the decision is written to its journal directory.
fn skip(reach: &Reach, connection: &mut NodeConnection<'_>, sequence: u64) -> Result<(), Fatal> {
    let command = Command::SkipPoison(SkipPoison { sequence });
    // If the file cannot be read, the connection says so.
    // With `--socket`, a file that happens to be found may belong to another node.
    let config = reach.config.load().ok().filter(|_| reach.socket.is_none());
    let Some(config) = config.filter(|config| !config.cluster.is_enabled()) else {
        return execute(reach, command, connection);
    };
    let directory = config::journal_directory(&config);
    crate::output::announce_target(&directory);
    let journal = DirectStorage::open(&directory);
    let journal = journal.map_err(|e| Fatal::new(storage_code(&e), e.to_string()))?;
    let (user, process) = (own_uid(), std::process::id());
    let note = reach.note.as_ref().map(|note| format!(": {note}"));
    let by = format!("uid {user} pid {process}{}", note.unwrap_or_default());
    match skip_while_stopped(&journal, sequence, &by) {
        Err(fatal) if fatal.code == ExitCode::JournalLocked => execute(reach, command, connection),
        Err(fatal) => Err(fatal),
        Ok(()) => print(reach, &Skipped { skipped: sequence }, || {
            format!("record {sequence} is taken out of the log; start the venue\n")
        }),
    }
}

/// Between two requests for the next step.
const STEP_PAUSE: Duration = Duration::from_millis(200);
/// Between two lines that say how far a copy is.
const COPY_PAUSE: Duration = Duration::from_secs(5);

/// Asks for one step after the other, and tells each new state. `next`: the request for the node with this number. A request without
/// a number changes nothing, and every request after the leader's proposal has that one, so only one node is ever added.
fn join(
    reach: &Reach,
    connection: &mut NodeConnection<'_>,
    mut node: Option<u64>,
    next: impl Fn(Option<u64>) -> Command,
) -> Result<(), Fatal> {
    let (mut told, mut told_at) = (None, Instant::now());
    loop {
        let view: MembershipChange = connection.view(next(node))?;
        let is_due = view.copied.is_some() && told_at.elapsed() >= COPY_PAUSE;
        if Some(view.state) != told || is_due {
            told_at = Instant::now();
            let is_standby = matches!(next(node), Command::AddNode(AddNode { standby: true, .. }));
            print(reach, &view, || progress(&view, is_standby))?;
        }
        match view.state {
            ChangeState::Done => return Ok(()),
            ChangeState::Stuck => {
                let what = "cluster: the new node needs older batches than the leader's journal has (docs/cluster.md)";
                return Err(Fatal::new(ExitCode::CheckFailed, what));
            }
            ChangeState::Proposed => {
                node = Some(view.node);
                continue;
            }
            _ => {}
        }
        told = Some(view.state);
        std::thread::sleep(STEP_PAUSE);
    }
}

/// Returns when the change is committed.
fn set_policy(
    reach: &Reach,
    connection: &mut NodeConnection<'_>,
    policy: ClusterPolicy,
) -> Result<(), Fatal> {
    let mut dry_run = false;
    loop {
        let view: PolicyView =
            connection.view(Command::SetPolicy(SetPolicy { policy, dry_run }))?;
        dry_run |= view.started;
        if view.done {
            let place = match policy {
                ClusterPolicy::Durable => "on the disks",
                ClusterPolicy::Replicated => "in the memory",
            };
            return print(reach, &view, || {
                format!("from now on an order is acknowledged when it is {place} of a majority\n")
            });
        }
        std::thread::sleep(STEP_PAUSE);
    }
}

fn progress(view: &MembershipChange, is_standby: bool) -> String {
    let node = view.node;
    match view.state {
        ChangeState::Done if is_standby => format!(
            "node {node} is a standby: it has the whole log and no vote. `lockstep cluster status` says what it lacks at any time.\n"
        ),
        ChangeState::Proposed => {
            let arguments = match view.replaces {
                Some(old) => format!("replace {old} --by {node}"),
                None if is_standby => format!("add --standby {node}"),
                None => format!("add {node}"),
            };
            format!(
                "the new node is node {node}. If this command is interrupted, resume with `lockstep cluster {arguments}`\n"
            )
        }
        ChangeState::AwaitingNode => {
            let place = match view.replaces {
                Some(old) => format!("node {node} in the place of node {old}"),
                None => format!("node {node} as a further one"),
            };
            format!(
                "Start node {node} now. Its configuration is that of any other node, with `cluster.node = {node}`, its own addresses \
                 and folders, and {place} in `cluster.nodes`. Copy the group's key and `journal.meta` from the journal folder of \
                 this node. Then `lockstep format --config venue.toml --like journal.meta` and `lockstep serve --config venue.toml`.\n"
            )
        }
        ChangeState::Copying => {
            let copied = view.copied.map(table::cluster::mebibytes);
            format!(
                "node {node} copies the newest part of the log from another node: {}\n",
                copied.unwrap_or_default()
            )
        }
        ChangeState::CatchingUp => {
            let lacks = view.lag_batches.unwrap_or(0);
            format!("node {node} gets the log; it lacks {lacks} batches\n")
        }
        ChangeState::Connecting => format!(
            "node {node} has the log, and does not reach all other nodes yet: its log and `cluster status` there name them\n"
        ),
        ChangeState::Reconfiguring => "the group changes its members\n".to_owned(),
        ChangeState::Done if view.replaces == Some(node) => format!(
            "node {node} is no member any more: it was replaced or removed before. `lockstep cluster status` shows the members.\n"
        ),
        ChangeState::Done => {
            format!(
                "node {node} votes. Put it into `cluster.nodes` of the other nodes' files too.\n"
            )
        }
        ChangeState::Stuck => format!("node {node} cannot catch up\n"),
    }
}
