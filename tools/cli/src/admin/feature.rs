//! `lockstep feature …`: shows and changes the matching rules of a running venue.

mod change;

pub(super) use change::{change, report};

use super::connection::NodeConnection;
use super::{ClientOptions, print, table};
use crate::journal::{self, ArchiveArguments, RehearseArguments, parse_setting};
use crate::output::print_error;
use change::{confirm, revert, show_orders};
use clap::{Args, Subcommand};
use lockstep_admin_api::protocol::{
    ClusterView, Command, FeatureChecked, FeatureCommand, FeatureOperators, FeatureValue, FeatureView, MemberView,
    NodeCapabilities, SetFeatureOperators, StatusView,
};
use lockstep_control::admin;
use lockstep_core::StateMachine;
use lockstep_runtime::notation::utc::Utc;

use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::escaped;
use std::path::{Path, PathBuf};

#[derive(Args)]
pub struct FeatureArguments {
    #[command(flatten)]
    pub(super) options: ClientOptions,
    /// Serve `list`, `show`, `check`, `operators`, `nodes`, `history` and `rehearse` by replaying the log in this data
    /// directory, instead of querying a running node
    #[arg(long, value_name = "DIR", global = true, conflicts_with_all = ["config", "socket"])]
    dir: Option<PathBuf>,
    #[command(subcommand)]
    command: Subcommands,
}

/// The data source for queries.
pub(super) enum Source<'a> {
    Node(NodeConnection<'a>),
    /// The state at the end of a log.
    Log(Box<StateMachine>),
}

impl<'a> Source<'a> {
    pub(super) fn new(options: &'a ClientOptions, directory: Option<&Path>) -> Result<Self, Fatal> {
        Ok(match directory {
            None => Self::Node(NodeConnection::new(options)),
            Some(directory) => Self::Log(Box::new(journal::last_state(directory)?)),
        })
    }

    fn features(&mut self) -> Result<Vec<FeatureView>, Fatal> {
        match self {
            Self::Node(node) => node.view(Command::ShowFeatures),
            Self::Log(machine) => Ok(admin::features_in(machine)),
        }
    }

    fn check(&mut self, wanted: &FeatureValue) -> Result<FeatureChecked, Fatal> {
        match self {
            Self::Node(node) => node.view(Command::CheckFeature(wanted.clone())),
            Self::Log(machine) => {
                admin::check_in(machine, wanted).map_err(|problem| Fatal::new(ExitCode::CheckFailed, problem.message))
            }
        }
    }

    fn members(&mut self) -> Result<Vec<NodeCapabilities>, Fatal> {
        match self {
            Self::Node(node) => node.view(Command::ShowFeatureNodes),
            Self::Log(machine) => Ok(admin::members_in(machine)),
        }
    }

    fn operators(&mut self) -> Result<FeatureOperators, Fatal> {
        match self {
            Self::Node(node) => node.view(Command::ShowFeatureOperators),
            Self::Log(machine) => Ok(admin::operators_in(machine)),
        }
    }

    /// The running node, for commands that change something.
    pub(super) fn node(&mut self) -> Result<&mut NodeConnection<'a>, Fatal> {
        match self {
            Self::Node(node) => Ok(node),
            Self::Log(_) => {
                let what = "this command requires a running node: omit `--dir`";
                Err(Fatal::new(ExitCode::Usage, what))
            }
        }
    }
}

#[derive(Subcommand)]
enum Subcommands {
    /// Show one feature: its effect, range and activation
    Show {
        /// Name of the feature, or of an order rule
        name: String,
    },
    /// Check whether an activation would be accepted now; changes nothing
    Check(Activation),
    /// Replay recorded orders with and without a change, and compare the responses; changes nothing
    ///
    /// It covers the log from the feature's last change on (docs/how-to/rehearsal.md). The exit code is 0 whether or
    /// not the responses differ, and 1 if the activation would be refused or the range has no order.
    Rehearse(RehearseArguments),
    /// Set the value of a feature
    Activate {
        #[command(flatten)]
        activation: Activation,
        /// For an order rule: permanently discard any state that the new version does not keep
        #[arg(long)]
        discard_state: bool,
    },
    #[command(flatten)]
    Protocol(FeatureCommand),
    /// Show or set how many operators a change requires. With 2, one requests it and another confirms within ten
    /// minutes. Also lists the change and the transfers that await confirmation
    Operators {
        /// The new number, 1 or 2 [default: only show it]
        #[arg(value_parser = clap::value_parser!(u8).range(1..=2))]
        operators: Option<u8>,
    },
    /// List every change with its time, operator and effect; replays the log
    History {
        /// The data directory, or the journal directory in it [default: that of the running node]
        directory: Option<PathBuf>,
        #[command(flatten)]
        archive: ArchiveArguments,
    },
}

impl Subcommands {
    /// Whether the command only reads, so that any node serves it.
    fn is_query(&self) -> bool {
        match self {
            Self::Protocol(command) => Command::from(command.clone()).is_view(),
            Self::Activate { .. } | Self::Operators { operators: Some(_) } => false,
            _ => true,
        }
    }
}

/// A [`FeatureValue`] whose name and value are one argument.
#[derive(Args)]
struct Activation {
    /// The feature and its new value, or the name and the number of a stored rule
    #[arg(value_name = "NAME=VALUE", value_parser = parse_setting)]
    setting: (String, String),
    #[command(flatten)]
    options: FeatureValue,
}

impl Activation {
    fn value(&self) -> FeatureValue {
        let (name, value) = self.setting.clone();
        FeatureValue { name, value, ..self.options.clone() }
    }
}

pub fn feature(arguments: &FeatureArguments) -> Result<(), Fatal> {
    let options = &arguments.options;
    if let Subcommands::History { directory, archive } = &arguments.command {
        if let (Some(one), Some(other)) = (directory, &arguments.dir) {
            let [one, other] = [one, other].map(|path| path.display().to_string());
            let what = format!(
                "two directories given, {} and {}: `history` reads one log, so omit `--dir`",
                escaped(&one),
                escaped(&other)
            );
            return Err(Fatal::new(ExitCode::Usage, what));
        }
        let directory = directory.as_ref().or(arguments.dir.as_ref());
        return journal::feature_history(&data_directory(options, directory)?, archive, options.json);
    }
    if let Subcommands::Rehearse(wanted) = &arguments.command {
        return journal::feature_rehearse(&data_directory(options, arguments.dir.as_ref())?, wanted, options.json);
    }
    run_on_state(arguments)
}

/// Runs a subcommand that needs only the current state, from a node or replayed from `--dir`.
fn run_on_state(arguments: &FeatureArguments) -> Result<(), Fatal> {
    let options = &arguments.options;
    let mut source = Source::new(options, arguments.dir.as_deref())?;
    if let Source::Node(node) = &mut source
        && arguments.command.is_query()
    {
        warn_if_stale(node);
    }
    match &arguments.command {
        Subcommands::Protocol(command) => match command.clone().into() {
            Command::ShowFeatures => {
                let all = source.features()?;
                print(options, &all, || table::feature::list(&all))
            }
            Command::ShowFeatureNodes => {
                let members = source.members()?;
                print(options, &members, || table::feature::members(&members))
            }
            Command::RevertFeature(wanted) => revert(options, wanted, source.node()?),
            Command::ConfirmFeature(wanted) => confirm(options, wanted, source.node()?),
            command => {
                let node = source.node()?;
                super::confirm::confirm(options, &command, node)?;
                change(options, command, node)
            }
        },
        Subcommands::Show { name } => {
            let found =
                source.features()?.into_iter().find(|it| it.name == *name || it.rule_name.as_ref() == Some(name));
            let feature = found.ok_or_else(|| {
                let what = format!("no feature or rule {}; see `lockstep feature list`", escaped(name));
                Fatal::new(ExitCode::CheckFailed, what)
            })?;
            print(options, &feature, || table::feature::one(&feature))
        }
        Subcommands::Check(activation) => {
            let checked = source.check(&activation.value())?;
            if options.json || checked.refusal.is_none() {
                print(options, &checked, || table::feature::checked(&checked))?;
            }
            match checked.refusal {
                None => Ok(()),
                Some(why) => Err(Fatal::new(
                    ExitCode::CheckFailed,
                    format!("the activation would be refused: {}", escaped(&why)),
                )),
            }
        }
        Subcommands::Activate { activation, discard_state } => {
            let wanted = activation.value();
            let node = source.node()?;
            let command = Command::ActivateFeature(FeatureValue { discard_state: *discard_state, ..wanted.clone() });
            let command = super::rule_state::with_consent_checked(command, node)?;
            show_orders(options, &wanted, node)?;
            change(options, command, node)
        }
        Subcommands::Operators { operators: None } => {
            let operators = source.operators()?;
            print(options, &operators, || table::feature::operators(&operators))
        }
        &Subcommands::Operators { operators: Some(operators) } => {
            let command = Command::SetFeatureOperators(SetFeatureOperators { operators });
            change(options, command, source.node()?)
        }
        Subcommands::History { .. } | Subcommands::Rehearse(_) => unreachable!("handled by `feature`"),
    }
}

/// `directory`, or else the running node's data directory.
fn data_directory(options: &ClientOptions, directory: Option<&PathBuf>) -> Result<PathBuf, Fatal> {
    if let Some(directory) = directory {
        return Ok(directory.clone());
    }
    let mut node = NodeConnection::new(options);
    warn_if_stale(&mut node);
    let status: StatusView = node.view(Command::ShowStatus)?;
    // The path may be relative to the node's working directory.
    Ok(PathBuf::from(format!("/proc/{}/cwd", status.pid)).join(status.data_directory))
}

/// Warns on standard error if the node's features may be stale: it is not connected to a leader, or
/// has not applied all committed batches.
pub(super) fn warn_if_stale(node: &mut NodeConnection<'_>) {
    // A standalone node has no cluster status, and the query itself reports an unresponsive node.
    let Ok(cluster) = node.view::<ClusterView>(Command::ShowCluster) else {
        return;
    };
    let Some(why) = stale_reason(&cluster) else {
        return;
    };
    let as_of = node.view::<StatusView>(Command::ShowStatus);
    let as_of = as_of.map_or_else(
        |_| String::new(),
        |status| {
            let at = Utc(status.timestamp);
            format!(" It has applied the log up to record {} at {at}.", status.sequence)
        },
    );
    print_error(format_args!("node {} {why}, so this output may be stale.{as_of} Query the leader", cluster.node));
}

/// Why a node's features may be stale.
fn stale_reason(cluster: &ClusterView) -> Option<&'static str> {
    let Some(leader) = cluster.leader else {
        return Some("has no leader");
    };
    let is_lost_leader = |member: &MemberView| member.node == leader && !member.connected;
    if leader != cluster.node && cluster.members.iter().any(is_lost_leader) {
        Some("is not connected to its last known leader")
    } else if cluster.applied < cluster.committed && !cluster.serving {
        // Under load a serving leader is behind too, but only by batches that it has not acknowledged.
        Some("has not applied all committed batches")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a partitioned node showed hour-old rules as current.
    #[test]
    fn detects_stale_node() {
        let cluster = |leader: Option<u64>, connected: bool, applied: u64| {
            let member = |node: u64, connected: bool| serde_json::json!({"node": node, "clients": "", "voter": true, "connected": connected});
            let view = serde_json::json!({
                "node": 1, "role": "follower", "term": 3, "leader": leader, "policy": "durable", "committed": 9,
                "applied": applied, "members": [member(1, false), member(2, connected)],
            });
            serde_json::from_value::<ClusterView>(view).unwrap()
        };
        assert_eq!(stale_reason(&cluster(Some(2), true, 9)), None);
        assert_eq!(stale_reason(&cluster(Some(1), false, 9)), None);
        assert!(stale_reason(&cluster(None, true, 9)).is_some());
        assert!(stale_reason(&cluster(Some(2), false, 9)).is_some());
        assert!(stale_reason(&cluster(Some(2), true, 8)).is_some());
        // Regression: a leader under load told the operator to query the leader.
        assert_eq!(stale_reason(&ClusterView { serving: true, ..cluster(Some(1), true, 8) }), None);
    }

    #[test]
    fn a_setting_has_a_name_and_a_value() {
        let read = parse_setting("price_max=199.99").unwrap();
        assert_eq!((&*read.0, &*read.1), ("price_max", "199.99"));
        assert!(parse_setting("price_max").unwrap_err().to_string().contains("NAME=VALUE"));
    }
}
