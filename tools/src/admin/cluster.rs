//! `lockstep cluster …`: shows a group of nodes, and hands its leadership over.

use super::connection::NodeConnection;
use super::site::Promotion;
use super::{Reach, confirm, print, put, read, rejoin, site, table};
use crate::journal::{self, loss::LossArguments};
use clap::{Args, Subcommand, ValueEnum};
use lockstep_api::admin::protocol::{
    AcceptLoss, AcceptedLoss, AddNode, ClusterView, Command, GroupPolicy, JoinView, PolicyView,
    RemoveNode, ReplaceNode, SetPolicy, SkipPoison, TransferLeadership, TransferView,
};
use lockstep_api::config;
use lockstep_control::admin::own_uid;
use lockstep_journal::storage::DirectStorage;
use lockstep_pipeline::journal::storage_code;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_storage::recovery::skip_while_stopped;
use std::time::{Duration, Instant};

#[derive(Args)]
pub struct ClusterArguments {
    #[command(flatten)]
    pub(super) reach: Reach,
    #[command(subcommand)]
    command: ClusterCommand,
}

#[derive(Subcommand)]
enum ClusterCommand {
    /// Who leads, how far each node is, and what would happen if it died; the leader knows most
    Status,
    /// Whether all nodes have the same state
    Digest,
    /// Let a group go on in which too many nodes may have forgotten what they confirmed
    Recover {
        #[command(flatten)]
        loss: LossLimit,
    },
    /// Put a new, empty node in the place of a dead one while the group trades; ask the leader, and repeat it if it was interrupted
    Replace {
        /// The dead node. It never comes back under this number
        node: u64,
        /// Number of the new node [default: the next free one]
        #[arg(long)]
        by: Option<u64>,
    },
    /// Bring a further, empty node into the group while it trades; ask the leader, and repeat it with the node's id if it was interrupted
    Add {
        /// Its number [default: the next free one]
        node: Option<u64>,
        /// It stays without a vote: a standby in another place, which slows nobody down
        #[arg(long)]
        standby: bool,
    },
    /// List every message to clients that an old site has sent and the group does not know, since a node went on alone. Needs no node
    Loss(LossArguments),
    /// Set the journal of an old site's node aside, and prepare an empty one for its return under a new number; the node must not run
    Rejoin,
    /// Move the group to its standbys, which then vote and lead; nothing is lost. Ask the leader. It is safe to repeat
    SwitchSite {
        /// Any node of the site that is to vote
        node: u64,
    },
    /// Let this node go on alone, because the other nodes are lost or cut off
    Promote {
        /// What only they have is lost
        #[arg(long, required = true)]
        force: bool,
        /// How the others were cut off, so that they serve nobody any more; it is kept in the log [default: you are asked]
        #[arg(long, value_name = "TEXT")]
        cut_off: Option<String>,
        #[command(flatten)]
        loss: LossLimit,
        /// Confirm this host's clock, if no peer does and it moves venue time by more than 5 minutes
        #[arg(long)]
        accept_clock: bool,
    },
    /// Take a node out of the group while it trades; ask the leader, and repeat it if it was interrupted
    Remove {
        /// It never comes back under this number
        node: u64,
    },
    /// Change what the group acknowledges by, while it trades; ask the leader
    Policy { policy: Policy },
    /// Take a record out of the log for good, because applying it aborts every node; ask the leader. A venue on one machine must be
    /// stopped
    Skip {
        /// The record that the last start has named
        sequence: u64,
    },
    /// Hand leadership over, for example before the leader is maintained; ask the leader
    Transfer {
        /// The next leader [default: the fittest node]
        node: Option<u64>,
    },
}

#[derive(Args)]
struct LossLimit {
    /// The most records that may be lost. A loss whose size cannot be determined needs `unknown`
    #[arg(long, value_name = "RECORDS|unknown", default_value = "0")]
    accept_loss: AcceptedLoss,
}

#[derive(Clone, Copy, ValueEnum)]
enum Policy {
    /// An order is acknowledged when it is on the disks of a majority
    Durable,
    /// An order is acknowledged when it is in the memory of a majority; a power cut of a majority can take it
    Replicated,
}

pub fn cluster(arguments: &ClusterArguments) -> Result<(), Fatal> {
    let reach = &arguments.reach;
    let mut connection = NodeConnection::new(reach);
    match &arguments.command {
        ClusterCommand::Status => {
            let answer = connection.ask(Command::ShowCluster)?;
            print(reach, &answer, || {
                Ok(table::cluster::status(&read(&answer)?))
            })?;
            table::cluster::check_leader(&read(&answer)?)
        }
        ClusterCommand::Digest => {
            let answer = connection.ask(Command::ShowCluster)?;
            print(reach, &answer, || {
                Ok(table::cluster::digests(&read(&answer)?))
            })?;
            let view: ClusterView = read(&answer)?;
            table::cluster::check_digests(&view)
        }
        ClusterCommand::Recover { loss } => {
            let records = loss.accept_loss;
            let command = Command::AcceptLoss(AcceptLoss { records });
            if !reach.yes {
                confirm::confirm(&command, &mut connection)?;
            }
            let answer = connection.ask(command)?;
            print(reach, &answer, || {
                Ok("the loss is accepted; `lockstep cluster status` shows who leads\n".to_owned())
            })
        }
        ClusterCommand::Replace { node, by } => {
            let next = |by| Command::ReplaceNode(ReplaceNode { node: *node, by });
            if !reach.yes {
                confirm::confirm(&next(*by), &mut connection)?;
            }
            join(reach, &mut connection, *by, next)
        }
        ClusterCommand::Add { node, standby } => {
            let standby = *standby;
            let next = |node| Command::AddNode(AddNode { node, standby });
            join(reach, &mut connection, *node, next)
        }
        ClusterCommand::Loss(asked) => journal::cluster_loss(asked, reach.json),
        ClusterCommand::Rejoin => rejoin::rejoin(reach),
        ClusterCommand::SwitchSite { node } => site::switch(reach, &mut connection, *node),
        ClusterCommand::Promote {
            cut_off,
            loss,
            accept_clock,
            ..
        } => {
            let asked = Promotion {
                cut_off: cut_off.as_deref(),
                accept_loss: loss.accept_loss,
                accept_clock: *accept_clock,
            };
            site::promote(reach, &mut connection, &asked)
        }
        ClusterCommand::Remove { node } => {
            let node = *node;
            let remove = Command::RemoveNode(RemoveNode { node });
            if !reach.yes {
                confirm::confirm(&remove, &mut connection)?;
            }
            let mut has_left = "is no member of the group.";
            loop {
                let answer = connection.ask(remove.clone())?;
                let view: JoinView = read(&answer)?;
                if view.state == "done" {
                    // The removal is complete even if this query fails.
                    let after = connection.view::<ClusterView>(Command::ShowCluster);
                    let note = after.map_or("", |view| {
                        let voters = view.members.iter().filter(|member| member.votes);
                        site::policy_note(voters.count(), view.policy == "durable")
                    });
                    return print(reach, &answer, || {
                        Ok(format!("node {node} {has_left}\n{note}"))
                    });
                }
                has_left = "is no member any more. Stop it, and take it out of `cluster.members` of the other files.";
                std::thread::sleep(STEP_PAUSE);
            }
        }
        ClusterCommand::Policy { policy } => {
            let policy = match policy {
                Policy::Durable => GroupPolicy::Durable,
                Policy::Replicated => GroupPolicy::Replicated,
            };
            set_policy(reach, &mut connection, policy)
        }
        ClusterCommand::Skip { sequence } => skip(reach, &mut connection, *sequence),
        ClusterCommand::Transfer { node } => {
            let command = TransferLeadership { to: *node };
            let answer = connection.ask(Command::TransferLeadership(command))?;
            print(reach, &answer, || {
                let TransferView { from, to, after_ms } = read(&answer)?;
                if from == to {
                    return Ok(format!("node {to} already leads; nothing was changed\n"));
                }
                Ok(format!(
                    "node {to} leads, {after_ms} ms after node {from} was asked to hand over\n"
                ))
            })
        }
    }
}

/// A node that runs alone does not start with a poison record, so its journal takes the decision.
fn skip(reach: &Reach, connection: &mut NodeConnection<'_>, sequence: u64) -> Result<(), Fatal> {
    let command = Command::SkipPoison(SkipPoison { sequence });
    if !reach.yes {
        confirm::confirm(&command, connection)?;
    }
    // If the file cannot be read, the connection says so.
    // With `--socket`, a file that happens to be found may belong to another node.
    let config = reach.config.load().ok().filter(|_| reach.socket.is_none());
    let Some(config) = config.filter(|config| !config.cluster.is_group()) else {
        return put(reach, command, connection);
    };
    let directory = config::journal_folder(&config);
    crate::output::announce_target(&directory);
    let journal = DirectStorage::open(&directory);
    let journal = journal.map_err(|e| Fatal::new(storage_code(&e), e.to_string()))?;
    let (user, process) = (own_uid(), std::process::id());
    let note = reach.note.as_ref().map(|note| format!(": {note}"));
    let by = format!("uid {user} pid {process}{}", note.unwrap_or_default());
    match skip_while_stopped(&journal, sequence, &by) {
        Err(fatal) if fatal.code == ExitCode::JournalLocked => put(reach, command, connection),
        Err(fatal) => Err(fatal),
        Ok(()) => {
            let answer = serde_json::json!({ "skipped": sequence });
            print(reach, &answer, || {
                Ok(format!(
                    "record {sequence} is taken out of the log; start the venue\n"
                ))
            })
        }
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
    let (mut told, mut told_at) = (String::new(), Instant::now());
    loop {
        let answer = connection.ask(next(node))?;
        let view: JoinView = read(&answer)?;
        let is_due = view.copied.is_some() && told_at.elapsed() >= COPY_PAUSE;
        if view.state != told || is_due {
            told_at = Instant::now();
            let is_standby = matches!(next(node), Command::AddNode(AddNode { standby: true, .. }));
            print(reach, &answer, || Ok(progress(&view, is_standby)))?;
        }
        match view.state.as_str() {
            "done" => return Ok(()),
            "stuck" => {
                let what = "cluster: the new node needs older batches than the leader's journal has (docs/cluster.md)";
                return Err(Fatal::new(ExitCode::CheckFailed, what));
            }
            "proposed" => {
                node = Some(view.node);
                continue;
            }
            _ => {}
        }
        told = view.state;
        std::thread::sleep(STEP_PAUSE);
    }
}

/// Returns when the change is committed.
fn set_policy(
    reach: &Reach,
    connection: &mut NodeConnection<'_>,
    policy: GroupPolicy,
) -> Result<(), Fatal> {
    let mut only_check = false;
    loop {
        let answer = connection.ask(Command::SetPolicy(SetPolicy { policy, only_check }))?;
        let view: PolicyView = read(&answer)?;
        only_check |= view.started;
        if view.done {
            let place = match policy {
                GroupPolicy::Durable => "on the disks",
                GroupPolicy::Replicated => "in the memory",
            };
            return print(reach, &answer, || {
                Ok(format!(
                    "from now on an order is acknowledged when it is {place} of a majority\n"
                ))
            });
        }
        std::thread::sleep(STEP_PAUSE);
    }
}

fn progress(view: &JoinView, is_standby: bool) -> String {
    let node = view.node;
    match view.state.as_str() {
        "done" if is_standby => format!(
            "node {node} is a standby: it has the whole log and no vote. `lockstep cluster status` says what it lacks at any time.\n"
        ),
        "proposed" => {
            let arguments = match view.replaces {
                Some(old) => format!("replace {old} --by {node}"),
                None if is_standby => format!("add --standby {node}"),
                None => format!("add {node}"),
            };
            format!(
                "the new node is node {node}. If this command is interrupted, resume with `lockstep cluster {arguments}`\n"
            )
        }
        "awaited" => {
            let place = match view.replaces {
                Some(old) => format!("node {node} in the place of node {old}"),
                None => format!("node {node} as a further one"),
            };
            format!(
                "Start node {node} now. Its configuration is that of any other node, with `cluster.node = {node}`, its own addresses \
                 and folders, and {place} in `cluster.members`. Copy the group's key and `journal.meta` from the journal folder of \
                 this node. Then `lockstep format --config venue.toml --like journal.meta` and `lockstep serve --config venue.toml`.\n"
            )
        }
        "copying" => {
            let copied = view.copied.map(table::cluster::mebibytes);
            format!(
                "node {node} copies the newest part of the log from another node: {}\n",
                copied.unwrap_or_default()
            )
        }
        "filling" => {
            let lacks = view.lacks.unwrap_or(0);
            format!("node {node} gets the log; it lacks {lacks} batches\n")
        }
        "apart" => format!(
            "node {node} has the log, and does not reach all other nodes yet: its log and `cluster status` there name them\n"
        ),
        "changing" => "the group changes its members\n".to_owned(),
        "done" if view.replaces == Some(node) => format!(
            "node {node} is no member any more: it was replaced or removed before. `lockstep cluster status` shows the members.\n"
        ),
        "done" => {
            format!(
                "node {node} votes. Put it into `cluster.members` of the other nodes' files too.\n"
            )
        }
        other => format!("{other}\n"),
    }
}
