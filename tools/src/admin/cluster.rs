//! `lockstep cluster …`: status, leadership, membership and disaster recovery of a cluster.

use super::connection::NodeConnection;

use super::{ClientOptions, confirm, execute, print, rejoin, site, table};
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
    pub(super) options: ClientOptions,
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
    let options = &arguments.options;
    let connection = &mut NodeConnection::new(options);
    let command = match &arguments.command {
        Subcommands::Protocol(command) => Command::from(command.clone()),
        Subcommands::Digest => {
            let view: ClusterView = connection.view(Command::ShowCluster)?;
            print(options, &view, || table::cluster::digests(&view))?;
            return table::cluster::check_digests(&view);
        }
        Subcommands::Loss(loss) => return journal::cluster_loss(loss, options.json),
        Subcommands::Rejoin => return rejoin::rejoin(options),
    };
    confirm::confirm(options, &command, connection)?;
    match command {
        Command::ShowCluster => {
            let view: ClusterView = connection.view(command)?;
            print(options, &view, || table::cluster::status(&view))?;
            table::cluster::check_leader(&view)
        }
        Command::AcceptLoss(_) => {
            let reply = connection.execute(command)?;
            print(options, &reply, || {
                "data loss accepted; `lockstep cluster status` shows the leader\n".to_owned()
            })
        }
        Command::ReplaceNode(ReplaceNode { node, by }) => join(options, connection, by, |by| {
            Command::ReplaceNode(ReplaceNode { node, by })
        }),
        Command::AddNode(AddNode { node, standby }) => join(options, connection, node, |node| {
            Command::AddNode(AddNode { node, standby })
        }),
        Command::RemoveNode(RemoveNode { node }) => remove(options, connection, node),
        Command::SetPolicy(set) => set_policy(options, connection, set.policy),
        Command::SwitchSite(switch) => site::switch(options, connection, switch.to),
        Command::PromoteNode(promote) => site::promote(options, connection, promote),
        Command::SkipPoison(poison) => skip(options, connection, poison.sequence),
        command => execute(options, command, connection),
    }
}

/// Returns when the removal is committed.
fn remove(
    options: &ClientOptions,
    connection: &mut NodeConnection<'_>,
    node: u64,
) -> Result<(), Fatal> {
    let mut has_left = "is not a member of the cluster.";
    loop {
        let change: MembershipChange = connection.view(Command::RemoveNode(RemoveNode { node }))?;
        if change.state == ChangeState::Done {
            // The removal is complete even if this query fails.
            let after = connection.view::<ClusterView>(Command::ShowCluster);
            let note = after.map_or("", |view| {
                let voters = view.members.iter().filter(|member| member.voter);
                site::policy_note(voters.count(), view.policy)
            });
            return print(options, &change, || {
                format!("node {node} {has_left}\n{note}")
            });
        }
        has_left =
            "has been removed. Stop it, and delete it from `cluster.nodes` on the other nodes.";
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// The output of `cluster skip` for a stopped node.
#[derive(Serialize)]
struct Skipped {
    skipped: u64,
}

/// A standalone node cannot start with a poison record, so the decision is written to its journal directory.
fn skip(
    options: &ClientOptions,
    connection: &mut NodeConnection<'_>,
    sequence: u64,
) -> Result<(), Fatal> {
    let command = Command::SkipPoison(SkipPoison { sequence });
    // If the file is unreadable, the connection attempt reports the error.
    // With `--socket`, a file that happens to be found may belong to another node.
    let config = options
        .config
        .load()
        .ok()
        .filter(|_| options.socket.is_none());
    let Some(config) = config.filter(|config| !config.cluster.is_enabled()) else {
        return execute(options, command, connection);
    };
    let directory = config::journal_directory(&config);
    crate::output::announce_target(&directory);
    let journal = DirectStorage::open(&directory);
    let journal = journal.map_err(|e| Fatal::new(storage_code(&e), e.to_string()))?;
    let (user, process) = (own_uid(), std::process::id());
    let note = options.note.as_ref().map(|note| format!(": {note}"));
    let by = format!("uid {user} pid {process}{}", note.unwrap_or_default());
    match skip_while_stopped(&journal, sequence, &by) {
        Err(fatal) if fatal.code == ExitCode::JournalLocked => {
            execute(options, command, connection)
        }
        Err(fatal) => Err(fatal),
        Ok(()) => print(options, &Skipped { skipped: sequence }, || {
            format!("record {sequence} is skipped; start the node\n")
        }),
    }
}

/// Interval between polls of a change in progress.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Interval between progress lines during state sync.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Polls a membership change to completion, and prints each new state. `next` builds the request
/// for a node id. A request without an id changes nothing, and all later requests carry the id that
/// the leader proposed, so at most one node is added.
fn join(
    options: &ClientOptions,
    connection: &mut NodeConnection<'_>,
    mut node: Option<u64>,
    next: impl Fn(Option<u64>) -> Command,
) -> Result<(), Fatal> {
    let (mut printed, mut printed_at) = (None, Instant::now());
    // A node is briefly silent after state sync. It must not be formatted again.
    let mut needs_instructions = true;
    loop {
        let view: MembershipChange = connection.view(next(node))?;
        let is_due = view.copied.is_some() && printed_at.elapsed() >= PROGRESS_INTERVAL;
        if Some(view.state) != printed || is_due {
            printed_at = Instant::now();
            let is_standby = matches!(next(node), Command::AddNode(AddNode { standby: true, .. }));
            print(options, &view, || match view.state {
                ChangeState::AwaitingNode if !needs_instructions => {
                    format!("waiting for node {} to respond\n", view.node)
                }
                _ => progress(&view, is_standby),
            })?;
            needs_instructions &=
                !matches!(view.state, ChangeState::AwaitingNode | ChangeState::Copying);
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
        printed = Some(view.state);
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Returns when the change is committed.
fn set_policy(
    options: &ClientOptions,
    connection: &mut NodeConnection<'_>,
    policy: ClusterPolicy,
) -> Result<(), Fatal> {
    let mut dry_run = false;
    loop {
        let view: PolicyView =
            connection.view(Command::SetPolicy(SetPolicy { policy, dry_run }))?;
        dry_run |= view.started;
        if view.done {
            let medium = match policy {
                ClusterPolicy::Durable => "on disk",
                ClusterPolicy::Replicated => "in memory",
            };
            return print(options, &view, || {
                format!("orders are now acknowledged when {medium} on a quorum\n")
            });
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn progress(view: &MembershipChange, is_standby: bool) -> String {
    let node = view.node;
    match view.state {
        ChangeState::Done if is_standby => format!(
            "node {node} is a standby: caught up and non-voting. `lockstep cluster status` shows its replication lag.\n"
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
            let entry = match view.replaces {
                Some(old) => format!("node {node} instead of node {old}"),
                None => format!("node {node} added"),
            };
            format!(
                "Start node {node} now. Configure it like the other nodes, with `cluster.node = {node}`, its own addresses \
                 and directories, and {entry} in `cluster.nodes`. Copy the cluster key and `journal.meta` from the journal directory of \
                 this node. Then run `lockstep format --config venue.toml --like journal.meta` and `lockstep serve --config venue.toml`.\n"
            )
        }
        ChangeState::Copying => {
            let copied = view.copied.map(table::cluster::mebibytes);
            format!(
                "node {node} is copying the recent log from a peer (state sync): {}\n",
                copied.unwrap_or_default()
            )
        }
        ChangeState::CatchingUp => {
            let lag = view.lag_batches.unwrap_or(0);
            format!("node {node} is catching up: {lag} batches behind\n")
        }
        ChangeState::Connecting => format!(
            "node {node} has caught up but is not connected to all peers yet: see its event log, or `lockstep cluster status` on it\n"
        ),
        ChangeState::Reconfiguring => "committing the membership change\n".to_owned(),
        ChangeState::Done if view.replaces == Some(node) => format!(
            "node {node} was already replaced or removed. `lockstep cluster status` shows the members.\n"
        ),
        ChangeState::Done => {
            format!("node {node} is now a voter. Add it to `cluster.nodes` on the other nodes.\n")
        }
        ChangeState::Stuck => format!("node {node} cannot catch up\n"),
    }
}
