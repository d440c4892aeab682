//! `lockstep cluster …`: status, leadership, membership and disaster recovery of a cluster.

mod change_deadline;
mod membership;
mod site;

use super::connection::NodeConnection;
use super::connection::socket;
use super::connection::startup::Purpose;
use super::{ClientOptions, append, confirm, execute, outcome, print, table};
use crate::journal::{self, commands::loss::LossArguments};
use change_deadline::ChangeDeadline;
use clap::{Args, Subcommand};
use lockstep_admin_api::client::AdminClient;
use lockstep_admin_api::protocol::{
    ChangeState, ClusterCommand, ClusterPolicy, ClusterView, Command, MembershipChange, PolicyView, RemoveNode,
    SetPolicy, SkipPoison, StatusView,
};
use lockstep_control::admin::{identity, own_uid};
use lockstep_journal::storage::DirectStorage;
use lockstep_pipeline::journal::storage_code;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_storage::recovery::skip_while_stopped;
use membership::{Membership, RejoinArguments};
use serde::Serialize;
use std::path::Path;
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
    /// Check that the connected nodes have the same state as this node, and produce the same messages for clients
    Digest,
    /// List the records that a node's log has lost; with --new, the messages that a forced promotion lost
    ///
    /// The command finds lost records in the node's backup and in its `.cut` files, which hold what was truncated from
    /// the log. It needs no running node.
    Loss(LossArguments),
    /// Bring the machines of fenced nodes back as standbys, under new ids; prints a command for each of them
    Rejoin(RejoinArguments),
}

pub fn cluster(arguments: &ClusterArguments) -> Result<(), Fatal> {
    let options = &arguments.options;
    let connection = &mut NodeConnection::new(options);
    let command = match &arguments.command {
        Subcommands::Protocol(command) => Command::from(command.clone()),
        Subcommands::Digest => return digest(options, connection),
        Subcommands::Loss(loss) => return journal::cluster_loss(loss, options.json),
        Subcommands::Rejoin(rejoin) => {
            return Membership { options, connection }.rejoin(rejoin);
        }
    };
    if matches!(command, Command::PromoteNode(_)) {
        *connection = NodeConnection::for_long_command(options);
    }
    confirm::confirm(options, &command, connection)?;
    match command {
        Command::ShowCluster => status(options, connection),
        Command::AcceptLoss(_) => {
            let reply = connection.execute(command)?;
            let then = StatusView::SUSPENDED;
            print(options, &reply, || {
                format!("data loss accepted; `lockstep cluster status` shows the leader.\nThen {then}\n")
            })
        }
        Command::ReplaceNode(replace) => Membership { options, connection }.replace(replace),
        Command::AddNode(add) => Membership { options, connection }.add(add),
        Command::RemoveNode(RemoveNode { node }) => remove(options, connection, node),
        Command::SetPolicy(set) => set_policy(options, connection, set.policy),
        Command::SwitchSite(switch) => site::switch(options, connection, switch),
        Command::PromoteNode(promote) => site::promote(options, connection, promote),
        Command::SkipPoison(poison) => skip(options, connection, poison.sequence),
        command => execute(options, command, connection),
    }
}

/// How long `cluster digest` waits for a comparison. A node that has just restarted is compared only after it has
/// reconnected, and until then an earlier divergence is still reported.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(5);
const COMPARISON_POLL_PERIOD: Duration = Duration::from_millis(100);

fn digest(options: &ClientOptions, connection: &mut NodeConnection<'_>) -> Result<(), Fatal> {
    let deadline = Instant::now() + COMPARISON_TIMEOUT;
    loop {
        let view: ClusterView = connection.view(Command::ShowCluster)?;
        let outcome = table::cluster::check_digests(&view);
        if outcome.is_ok() || table::cluster::has_mismatch(&view) || Instant::now() >= deadline {
            print(options, &view, || table::cluster::digests(&view))?;
            return outcome;
        }
        std::thread::sleep(COMPARISON_POLL_PERIOD);
    }
}

/// The output of `cluster status`.
#[derive(Serialize)]
struct Status {
    #[serde(flatten)]
    view: ClusterView,
    /// Absent on the leader, and if the leader has not responded.
    #[serde(skip_serializing_if = "Option::is_none")]
    leader_view: Option<ClusterView>,
}

/// How long `cluster status` waits for the leader. It is needed most when the leader hangs.
const LEADER_VIEW_TIMEOUT: Duration = Duration::from_secs(2);

fn status(options: &ClientOptions, connection: &mut NodeConnection<'_>) -> Result<(), Fatal> {
    connection.connect(Purpose::Status)?;
    let view = connection.view(Command::ShowCluster)?;
    let status = Status { leader_view: socket::path(options).ok().and_then(|it| leader_view(&it, &view)), view };
    print(options, &status, || table::cluster::status(&status.view, status.leader_view.as_ref()))?;
    table::cluster::check_can_commit(&status.view, status.leader_view.as_ref())
}

/// `None` if the responding node leads, or if its leader is unreachable or has just been replaced.
pub fn leader_view(socket: &Path, view: &ClusterView) -> Option<ClusterView> {
    let leader = view.leader.filter(|leader| *leader != view.node && table::cluster::reaches(view, *leader))?;
    let mut node = AdminClient::connect_within(socket, LEADER_VIEW_TIMEOUT).ok()?;
    let reported: ClusterView = node.ask(Command::ShowLeaderView, None).ok()?;
    (reported.node == leader && reported.leader == Some(leader)).then_some(reported)
}

/// Returns when the removal is committed.
fn remove(options: &ClientOptions, connection: &mut NodeConnection<'_>, node: u64) -> Result<(), Fatal> {
    let mut has_left = "is not a member of the cluster.";
    let deadline = ChangeDeadline::new(options);
    loop {
        let change: MembershipChange = connection.view(Command::RemoveNode(RemoveNode { node }))?;
        if change.state == ChangeState::Done {
            // The removal is complete even if this query fails.
            let after = connection.view::<ClusterView>(Command::ShowCluster);
            let note = after.map_or("", |view| {
                let voters = view.members.iter().filter(|member| member.voter);
                site::policy_note(voters.count(), view.policy)
            });
            return print(options, &change, || format!("node {node} {has_left}\n{note}"));
        }
        has_left = "has been removed.";
        deadline.pause()?;
    }
}

/// The output of `cluster skip` for a stopped node.
#[derive(Serialize)]
struct Skipped {
    skipped: u64,
}

/// A standalone node cannot start with a poison record, so the decision is written to its journal directory.
fn skip(options: &ClientOptions, connection: &mut NodeConnection<'_>, sequence: u64) -> Result<(), Fatal> {
    let mut send = || {
        let command = Command::SkipPoison(SkipPoison { sequence });
        let effect = format!("record {sequence} is skipped");
        append(options, command, connection, |result, _| outcome::text(Some(effect), result))
    };
    // If the file is unreadable, the connection attempt reports the error.
    // With `--socket`, a file that happens to be found may belong to another node.
    let config = options.config.load().ok().filter(|_| options.socket.is_none());
    let Some(config) = config.filter(|config| !config.cluster.is_enabled()) else {
        return send();
    };
    let directory = lockstep_config::journal_directory(&config);
    crate::output::announce_target(&directory);
    let journal = DirectStorage::open(&directory);
    let journal = journal.map_err(|e| Fatal::new(storage_code(&e), e.to_string()))?;
    let by = identity(&config, own_uid(), std::process::id().cast_signed(), options.note.as_deref());
    let by = by.map_err(|what| Fatal::new(ExitCode::Usage, what.to_string()))?;
    match skip_while_stopped(&journal, sequence, &by) {
        Err(fatal) if fatal.code == ExitCode::JournalLocked => send(),
        Err(fatal) => Err(fatal),
        Ok(()) => {
            print(options, &Skipped { skipped: sequence }, || format!("record {sequence} is skipped; start the node\n"))
        }
    }
}

/// Returns when the change is committed.
fn set_policy(
    options: &ClientOptions,
    connection: &mut NodeConnection<'_>,
    policy: ClusterPolicy,
) -> Result<(), Fatal> {
    let mut dry_run = false;
    let deadline = ChangeDeadline::new(options);
    loop {
        let view: PolicyView = connection.view(Command::SetPolicy(SetPolicy { policy, dry_run }))?;
        dry_run |= view.started;
        if view.done {
            let medium = match policy {
                ClusterPolicy::Durable => "on disk",
                ClusterPolicy::Replicated => "in memory",
            };
            return print(options, &view, || format!("orders are now acknowledged when {medium} on a quorum\n"));
        }
        deadline.pause()?;
    }
}
