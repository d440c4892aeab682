//! `lockstep feature …`: shows and changes the rules of matching of a running venue.

mod change;

use super::connection::NodeConnection;
use super::{Reach, print, table, values};
use crate::journal::time::Utc;
use crate::journal::{self, ArchiveArguments};
use crate::output::complain;
use change::{change, confirm, revert, show_orders};
use clap::{Args, Subcommand};
use lockstep_api::admin::protocol::{
    ClusterView, Command, FeatureChecked, FeatureEvent, FeatureGuard, FeatureMember,
    FeatureOperators, FeatureTime, FeatureValue, FeatureView, FinaliseFeature, MemberView,
    RevertFeature, SetFeatureOperators, StatusView,
};
use lockstep_control::admin;
use lockstep_core::StateMachine;
use lockstep_record::event::RejectReason;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::escaped;
use std::path::PathBuf;

#[derive(Args)]
pub struct FeatureArguments {
    #[command(flatten)]
    pub(super) reach: Reach,
    /// Answer `list`, `show`, `check`, `operators`, `members` and `history` from this data directory and not from a running
    /// node; replays the log
    #[arg(long, value_name = "DIR", global = true, conflicts_with_all = ["config", "socket"])]
    journal: Option<PathBuf>,
    #[command(subcommand)]
    command: FeatureCommand,
}

/// Where the answers come from.
enum Source<'a> {
    Node(NodeConnection<'a>),
    /// The state at the end of a log.
    Log(Box<StateMachine>),
}

impl<'a> Source<'a> {
    fn new(arguments: &'a FeatureArguments) -> Result<Self, Fatal> {
        Ok(match &arguments.journal {
            None => Self::Node(NodeConnection::new(&arguments.reach)),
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
            Self::Log(machine) => admin::check_in(machine, wanted)
                .map_err(|problem| Fatal::new(ExitCode::CheckFailed, problem.message)),
        }
    }

    fn members(&mut self) -> Result<Vec<FeatureMember>, Fatal> {
        match self {
            Self::Node(node) => node.view(Command::ShowFeatureMembers),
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
    fn node(&mut self) -> Result<&mut NodeConnection<'a>, Fatal> {
        match self {
            Self::Node(node) => Ok(node),
            Self::Log(_) => {
                let what = "only a running node can do this: leave `--journal` out";
                Err(Fatal::new(ExitCode::Usage, what))
            }
        }
    }
}

#[derive(Subcommand)]
enum FeatureCommand {
    /// All features of this node, with their present values
    List,
    /// One feature: what it changes, its range, since when it is active
    Show { name: String },
    /// Whether an activation would be accepted now; changes nothing
    Check {
        #[arg(value_name = "NAME=VALUE", value_parser = setting)]
        setting: FeatureValue,
        /// For this instrument only
        #[arg(long)]
        symbol: Option<String>,
    },
    /// Give a feature a value, from the next record of the log on; in a group, ask the leader
    Activate {
        #[arg(value_name = "NAME=VALUE", value_parser = setting)]
        setting: FeatureValue,
        /// For this instrument only: at once, and without guards
        #[arg(long, conflicts_with_all = ["at", "guard"])]
        symbol: Option<String>,
        /// Not at once, but at this time (UTC as 2026-01-02T09:30:00Z), or when the next day opens: `day-open`
        #[arg(long, value_name = "TIME", value_parser = time)]
        at: Option<FeatureTime>,
        /// Revert the change when it causes more events than this: rejects=100/10s, reject-0x13=5/1s, collar-cancels=10/1m,
        /// trades-through=5/1s or volatility-auctions=3/10m; up to four. Options after commas: firms=N, from how many firms the
        /// events must come (3); for=DURATION, when the guard expires (24h); warn, to log a warning and not revert
        #[arg(long, value_name = "WHAT=MOST/WINDOW[,OPTION]...", value_parser = guard)]
        guard: Vec<FeatureGuard>,
        /// With the value in force: remove its guards
        #[arg(long, conflicts_with_all = ["symbol", "at", "guard"])]
        no_guards: bool,
        /// A node of the group that need not have the feature; it stops at this command, also if the change is planned
        #[arg(long, value_name = "NODE")]
        without: Vec<u64>,
    },
    /// Take back the last change of a feature, from the next record on: the value before it is in force again. Also drops a planned
    /// change
    Revert {
        name: String,
        /// Only the value that this instrument has of its own
        #[arg(long, conflicts_with = "at")]
        symbol: Option<String>,
        /// Take back all changes: matching works as without the feature; with --symbol, the instrument has the venue's value
        #[arg(long)]
        default: bool,
        /// Not at once, but at this time, or when the next day opens: `day-open`
        #[arg(long, value_name = "TIME", value_parser = time, requires = "default")]
        at: Option<FeatureTime>,
        /// Drop only what is planned or waits for a second operator; the value in force stays
        #[arg(long, conflicts_with_all = ["at", "default"])]
        planned: bool,
    },
    /// Make an active feature permanent: it keeps its value, and nobody can change or revert it
    Finalise { name: String },
    /// Confirm what another operator has asked for
    Confirm {
        /// The feature; or `operators`, if one operator shall be enough again
        name: String,
        /// Only if this record asked for it, as `lockstep feature operators` shows
        #[arg(long)]
        record: Option<u64>,
    },
    /// How many operators an activation needs, and what waits for the second one; with a number, changes this: if 2, one asks
    /// and another user confirms within ten minutes
    Operators {
        #[arg(value_parser = clap::value_parser!(u8).range(1..=2))]
        operators: Option<u8>,
    },
    /// What the programs of the group's nodes have; a feature is activated only when all nodes have it
    Members,
    /// Every change: when, by whom, and what it changed; replays the log
    History {
        /// The data directory, or the journal folder in it [default: that of the running node]
        directory: Option<PathBuf>,
        #[command(flatten)]
        archive: ArchiveArguments,
    },
}

impl FeatureCommand {
    /// Whether it only asks. Then any node answers.
    fn is_question(&self) -> bool {
        matches!(
            self,
            Self::List
                | Self::Show { .. }
                | Self::Check { .. }
                | Self::Members
                | Self::Operators { operators: None }
        )
    }
}

fn setting(text: &str) -> Result<FeatureValue, String> {
    let wrong = || format!("`{text}`: write it as NAME=VALUE, such as quantity_max=50000");
    let (name, value) = text.split_once('=').ok_or_else(wrong)?;
    Ok(FeatureValue {
        name: name.to_owned(),
        value: value.to_owned(),
        ..FeatureValue::default()
    })
}

fn time(text: &str) -> Result<FeatureTime, String> {
    match text {
        "day-open" => Ok(FeatureTime::DayOpen),
        text => journal::time::parse(text).map(|at| FeatureTime::Time(at.0)),
    }
}

fn guard(text: &str) -> Result<FeatureGuard, String> {
    let wrong = || format!("`{text}`: write it as rejects=100/10s");
    let mut options = text.split(',');
    let threshold = options.next().and_then(|first| first.split_once('='));
    let (what, bound) = threshold.ok_or_else(wrong)?;
    let (most, window) = bound.split_once('/').ok_or_else(wrong)?;
    let (counts, reason) = match what {
        "rejects" => (FeatureEvent::Rejects, None),
        "collar-cancels" => (FeatureEvent::CollarCancels, None),
        "volatility-auctions" => (FeatureEvent::VolatilityAuctions, None),
        "trades-through" => (FeatureEvent::TradesThrough, None),
        what => {
            let code = what.strip_prefix("reject-0x").ok_or_else(wrong)?;
            let code = u16::from_str_radix(code, 16).map_err(|_| wrong())?;
            if !RejectReason::ALL.iter().any(|known| *known as u16 == code) {
                return Err(format!(
                    "`{what}`: no request is rejected with this code; docs/wire-protocol.md lists all"
                ));
            }
            (FeatureEvent::Rejects, Some(code))
        }
    };
    let mut guard = FeatureGuard {
        counts,
        reason,
        most: most.parse().map_err(|_| wrong())?,
        window_ns: values::duration(window)?,
        firms: None,
        lifetime_ns: None,
        warn_only: false,
    };
    for option in options {
        let unknown =
            || format!("`{option}`: the options of a guard are firms=3, for=24h and warn");
        match option.split_once('=') {
            Some(("firms", firms)) => guard.firms = Some(firms.parse().map_err(|_| unknown())?),
            Some(("for", lifetime)) => guard.lifetime_ns = Some(values::duration(lifetime)?),
            None if option == "warn" => guard.warn_only = true,
            _ => return Err(unknown()),
        }
    }
    Ok(guard)
}

pub fn feature(arguments: &FeatureArguments) -> Result<(), Fatal> {
    let reach = &arguments.reach;
    if let FeatureCommand::History { directory, archive } = &arguments.command {
        if let (Some(one), Some(other)) = (directory, &arguments.journal) {
            let [one, other] = [one, other].map(|path| path.display().to_string());
            let what = format!(
                "two folders, {} and {}: `history` shows one log, so leave `--journal` out",
                escaped(&one),
                escaped(&other)
            );
            return Err(Fatal::new(ExitCode::Usage, what));
        }
        let directory = directory.as_ref().or(arguments.journal.as_ref());
        return history(reach, directory, archive);
    }
    let mut source = Source::new(arguments)?;
    if let Source::Node(node) = &mut source
        && arguments.command.is_question()
    {
        tell_if_behind(node);
    }
    match &arguments.command {
        FeatureCommand::List => {
            let all = source.features()?;
            print(reach, &serde_json::json!(all), || {
                Ok(table::feature::list(&all))
            })
        }
        FeatureCommand::Show { name } => {
            let found = source
                .features()?
                .into_iter()
                .find(|feature| feature.name == *name);
            let feature = found.ok_or_else(|| {
                let what = format!("no feature {}; see `lockstep feature list`", escaped(name));
                Fatal::new(ExitCode::CheckFailed, what)
            })?;
            print(reach, &serde_json::json!(feature), || {
                Ok(table::feature::one(&feature))
            })
        }
        FeatureCommand::Check { setting, symbol } => {
            let checked = source.check(&FeatureValue {
                symbol: symbol.clone(),
                ..setting.clone()
            })?;
            let answer = serde_json::json!(checked);
            if reach.json || checked.refusal.is_none() {
                print(reach, &answer, || Ok(table::feature::checked(&checked)))?;
            }
            match checked.refusal {
                None => Ok(()),
                Some(why) => Err(Fatal::new(
                    ExitCode::CheckFailed,
                    format!("it would be refused: {}", escaped(&why)),
                )),
            }
        }
        FeatureCommand::Activate {
            setting,
            symbol,
            at,
            guard,
            no_guards,
            without,
        } => {
            let wanted = FeatureValue {
                symbol: symbol.clone(),
                at: *at,
                guards: guard.clone(),
                no_guards: *no_guards,
                without: without.clone(),
                ..setting.clone()
            };
            let node = source.node()?;
            show_orders(reach, &wanted, node)?;
            change(reach, Command::ActivateFeature(wanted), node)
        }
        FeatureCommand::Revert {
            name,
            symbol,
            at,
            default,
            planned,
        } => {
            let wanted = RevertFeature {
                name: name.clone(),
                symbol: symbol.clone(),
                at: *at,
                default: *default,
                planned: *planned,
            };
            revert(reach, wanted, source.node()?)
        }
        FeatureCommand::Finalise { name } => {
            let name = name.clone();
            let command = Command::FinaliseFeature(FinaliseFeature { name });
            let node = source.node()?;
            if !reach.yes {
                super::confirm::confirm(&command, node)?;
            }
            change(reach, command, node)
        }
        FeatureCommand::Confirm { name, record } => confirm(reach, name, *record, source.node()?),
        FeatureCommand::Operators { operators: None } => {
            let operators = source.operators()?;
            print(reach, &serde_json::json!(operators), || {
                Ok(table::feature::operators(&operators))
            })
        }
        FeatureCommand::Operators {
            operators: Some(operators),
        } => {
            let operators = *operators;
            let command = Command::SetFeatureOperators(SetFeatureOperators { operators });
            change(reach, command, source.node()?)
        }
        FeatureCommand::Members => {
            let members = source.members()?;
            let answer = serde_json::json!(members);
            print(reach, &answer, || Ok(table::feature::members(&members)))
        }
        FeatureCommand::History { .. } => unreachable!("see above"),
    }
}

/// `directory`: if it is left out, that of the running node.
fn history(
    reach: &Reach,
    directory: Option<&PathBuf>,
    archive: &ArchiveArguments,
) -> Result<(), Fatal> {
    let directory = match directory {
        Some(directory) => directory.clone(),
        None => {
            let mut node = NodeConnection::new(reach);
            tell_if_behind(&mut node);
            let status: StatusView = node.view(Command::ShowStatus)?;
            // The path may be relative to the node's working directory.
            PathBuf::from(format!("/proc/{}/cwd", status.pid)).join(status.data_directory)
        }
    };
    journal::feature_history(&directory, archive, reach.json)
}

/// Says on standard error if the node may not know the present rules: it has no contact to the leader of its group, or has not
/// applied all that it knows to be committed.
fn tell_if_behind(node: &mut NodeConnection<'_>) {
    // A node that runs alone has no group, and a node that does not answer is reported by the question itself.
    let Ok(group) = node.view::<ClusterView>(Command::ShowCluster) else {
        return;
    };
    let Some(why) = behind(&group) else {
        return;
    };
    let as_of = node.view::<StatusView>(Command::ShowStatus);
    let as_of = as_of.map_or_else(
        |_| String::new(),
        |status| {
            let at = Utc(status.timestamp);
            format!(
                " It knows the log up to record {} at {at}.",
                status.sequence
            )
        },
    );
    complain(format_args!(
        "node {} {why}, so the rules may be others by now.{as_of} Ask the leader",
        group.node
    ));
}

/// Why a node may not know the present rules.
fn behind(group: &ClusterView) -> Option<&'static str> {
    let Some(leader) = group.leader else {
        return Some("knows no node that leads its group");
    };
    let is_cut_off = |member: &MemberView| member.node == leader && !member.connected;
    if leader != group.node && group.members.iter().any(is_cut_off) {
        Some("has no connection to the node that led its group")
    } else if group.applied < group.committed {
        Some("has not caught up with its group")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Story: a node that was cut off from its group showed the rules of an hour ago as the present ones.
    #[test]
    fn a_node_that_may_not_know_the_present_rules_says_so() {
        let group = |leader: Option<u64>, connected: bool, applied: u64| {
            let member = |node: u64, connected: bool| serde_json::json!({"node": node, "clients": "", "votes": true, "connected": connected});
            let view = serde_json::json!({
                "node": 1, "role": "follower", "term": 3, "leader": leader, "policy": "durable", "committed": 9,
                "applied": applied, "members": [member(1, false), member(2, connected)],
            });
            serde_json::from_value::<ClusterView>(view).unwrap()
        };
        assert_eq!(behind(&group(Some(2), true, 9)), None);
        assert_eq!(behind(&group(Some(1), false, 9)), None);
        assert!(behind(&group(None, true, 9)).is_some());
        assert!(behind(&group(Some(2), false, 9)).is_some());
        assert!(behind(&group(Some(2), true, 8)).is_some());
    }

    #[test]
    fn a_setting_has_a_name_and_a_value() {
        let read = setting("price_max=199.99").unwrap();
        assert_eq!((&*read.name, &*read.value), ("price_max", "199.99"));
        assert!(setting("price_max").unwrap_err().contains("NAME=VALUE"));
    }

    #[test]
    fn a_guard_says_what_how_often_and_in_which_time() {
        let read = guard("reject-0x13=5/1m").unwrap();
        assert_eq!(
            (read.counts, read.reason),
            (FeatureEvent::Rejects, Some(0x13))
        );
        assert_eq!((read.most, read.window_ns), (5, 60_000_000_000));
        let read = guard("rejects=5/1m,firms=2,for=1h,warn").unwrap();
        assert_eq!(
            (read.firms, read.lifetime_ns, read.warn_only),
            (Some(2), Some(3_600_000_000_000), true)
        );
        for wrong in [
            "rejects=5/1m,firm=2",
            "rejects",
            "rejects=5",
            "rejects=5/",
            "fills=1/1s",
            "rejects=-1/1s",
        ] {
            assert!(guard(wrong).is_err(), "{wrong}");
        }
    }
}
