//! The operator's commands, and the requests by which they reach every process of the translator.

use crate::output::print;
use crate::upgrade::drain::command::{self, StatusArguments, UpgradeArguments};
use crate::upgrade::drain::{Directory, Response, State};
use clap::{ArgGroup, Args, Subcommand, value_parser};
use lockstep_fix::Operator;
use lockstep_runtime::event_log;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::Table;
use lockstep_runtime::notation::utc::Utc;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::time::Duration;

/// How long a process waits for a client's logout. This is shorter than the command waits for a response.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(8);
/// How long to wait for another process's metrics. This is shorter than a scrape may take.
const METRICS_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Subcommand)]
pub enum FixCommand {
    /// List the running translator's processes and sessions, or show one session with its sequence numbers
    Status {
        /// Show only the session of this user
        #[arg(value_name = "USER", value_parser = parse_user)]
        user: Option<String>,
        #[command(flatten)]
        options: StatusArguments,
    },
    /// Start a new process for new logons, without disconnecting a client
    ///
    /// The new process reads the configuration and the certificate again. The old process keeps its connections, and
    /// exits when the last one has closed. Nothing changes if the new process fails to start, or if it cannot reach the
    /// venue although the old one can.
    Upgrade(UpgradeArguments),
    /// Log a client out; it may log on again, and cancel-on-disconnect applies
    Disconnect(UserArgument),
    /// Set the sequence numbers of a session that is not logged on
    SetNumbers(SetNumbers),
}

#[derive(Args, Clone, Serialize, Deserialize)]
pub struct UserArgument {
    /// The session's user, which is its SenderCompID
    #[arg(value_name = "USER", value_parser = parse_user)]
    user: String,
}

#[derive(Args, Clone, Serialize, Deserialize)]
#[command(group = ArgGroup::new("numbers").required(true).multiple(true))]
pub struct SetNumbers {
    #[command(flatten)]
    #[serde(flatten)]
    session: UserArgument,
    /// The MsgSeqNum that the client sends next
    #[arg(long, value_name = "N", group = "numbers", value_parser = value_parser!(u32).range(1..))]
    next_inbound: Option<u32>,
    /// The MsgSeqNum that the client receives next
    #[arg(long, value_name = "N", group = "numbers", value_parser = value_parser!(u32).range(1..))]
    next_outbound: Option<u32>,
}

/// Validates a SoupBinTCP user name, and returns its canonical form: upper case, without padding.
fn parse_user(text: &str) -> Result<String, String> {
    let login = lockstep_wire::soup::Login::new(text, "x", 0).map_err(|error| error.to_string())?;
    Ok(String::from_utf8_lossy(login.user.as_bytes().trim_ascii()).into_owned())
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "command", rename_all = "snake_case")]
enum Request {
    /// Reading a user's numbers can take a second, so it is done only for a named one.
    Status {
        user: Option<String>,
    },
    Disconnect(UserArgument),
    SetNumbers(SetNumbers),
    Metrics,
}

/// A process sets the fields that its request concerns.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Outcome {
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    connected: BTreeMap<String, Connection>,
    /// The users that have ever logged on.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    users: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    numbers: Option<Numbers>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_done: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    metrics: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct Connection {
    address: String,
    since: String,
}

/// A session's sequence numbers. They are `None` if the client must reset them.
#[derive(Serialize, Deserialize)]
struct Numbers {
    next_inbound: Option<u64>,
    next_outbound: Option<u64>,
}

pub fn run(directory: &Directory, command: &FixCommand) -> Result<(), Fatal> {
    let (request, done, otherwise) = match command {
        FixCommand::Status { user, options } => return status(directory, options, user.clone()),
        FixCommand::Upgrade(options) => {
            command::upgrade(directory, options)?;
            return status(directory, &StatusArguments::default(), None);
        }
        FixCommand::Disconnect(session) => {
            let user = &session.user;
            (Request::Disconnect(session.clone()), format!("{user} is logged out"), format!("{user} is not logged on"))
        }
        FixCommand::SetNumbers(numbers) => {
            let done = format!("the numbers of {} are set", numbers.session.user);
            (
                Request::SetNumbers(numbers.clone()),
                done,
                "no process accepts connections; repeat the command".to_owned(),
            )
        }
    };
    let responses = directory.command::<Outcome>(&request)?;
    if responses.received.iter().any(|it| it.result.is_done) {
        return print(&format!("{done}\n"));
    }
    responses.check()?;
    let error = responses.received.into_iter().find_map(|it| it.result.error);
    Err(Fatal::new(ExitCode::CheckFailed, error.unwrap_or(otherwise)))
}

fn status(directory: &Directory, options: &StatusArguments, user: Option<String>) -> Result<(), Fatal> {
    let responses = directory.command::<Outcome>(&Request::Status { user })?;
    let mut rows = BTreeMap::new();
    let mut numbers = String::new();
    for Response { pid, result, .. } in &responses.received {
        for user in &result.users {
            rows.entry(user).or_insert_with(|| [user.as_str(), "-", "-", "-"].map(str::to_owned));
        }
        for (user, Connection { address, since }) in &result.connected {
            rows.insert(user, [user.clone(), pid.to_string(), address.clone(), since.clone()]);
        }
        if let Some(Numbers { next_inbound, next_outbound }) = result.numbers {
            numbers = match (next_inbound, next_outbound) {
                (Some(inbound), Some(outbound)) => format!("\nnext inbound {inbound}, next outbound {outbound}\n"),
                _ => "\nthe client must reset its sequence numbers\n".to_owned(),
            };
        }
    }
    let mut table = Table::new(["user", "process", "client", "since"]);
    table.extend(rows.values());
    command::print_status(&responses, options, &format!("\n{table}{numbers}"))?;
    let error = responses.received.into_iter().find_map(|it| it.result.error);
    match error {
        Some(error) => Err(Fatal::new(ExitCode::CheckFailed, error)),
        None => Ok(()),
    }
}

/// The metrics of the other processes that are draining, by process id. One that does not respond is left out.
pub fn draining_metrics(directory: &Directory) -> Vec<(u32, String)> {
    let responses = directory.query::<Outcome>(&Request::Metrics, METRICS_TIMEOUT).received.into_iter();
    let others = responses.filter(|it| it.pid != std::process::id() && it.state == State::Draining);
    others.filter_map(|it| Some((it.pid, it.result.metrics?))).collect()
}

/// Executes a request in a running process. Only the serving one touches the files of users.
pub fn handle(operator: &Operator, request: Value, state: State) -> Value {
    let mut outcome = Outcome::default();
    let is_serving = state == State::Serving;
    match serde_json::from_value(request) {
        Err(error) => {
            outcome.error = Some(format!("process {} does not know this request: {error}", std::process::id()))
        }
        Ok(Request::Metrics) => outcome.metrics = Some(operator.metrics()),
        Ok(Request::Disconnect(UserArgument { user })) => match operator.disconnect(&user, DISCONNECT_TIMEOUT) {
            Ok(was_logged_on) => outcome.is_done = was_logged_on,
            Err(error) => outcome.error = Some(error.to_string()),
        },
        Ok(Request::SetNumbers(numbers)) if is_serving => match set_numbers(operator, &numbers) {
            Ok(()) => outcome.is_done = true,
            Err(error) => outcome.error = Some(error),
        },
        Ok(Request::SetNumbers(_)) => {}
        Ok(Request::Status { user }) => {
            for session in operator.connected().iter().filter(|it| user.as_ref().is_none_or(|user| *user == it.user)) {
                let since = format!("{:.19}Z", Utc(session.since_ns).to_string());
                outcome
                    .connected
                    .insert(session.user.clone(), Connection { address: session.address.to_string(), since });
            }
            if is_serving && let Err(error) = read_users(operator, user, &mut outcome) {
                outcome.error = Some(format!("cannot read the state: {error}"));
            }
        }
    }
    json!(outcome)
}

fn read_users(operator: &Operator, user: Option<String>, outcome: &mut Outcome) -> io::Result<()> {
    let Some(user) = user else {
        outcome.users = operator.registry().users()?;
        return Ok(());
    };
    let summary = operator.registry().summary(&user)?;
    let summary = summary.ok_or_else(|| io::Error::other(format!("{user} has never logged on here")))?;
    outcome.numbers = Some(Numbers { next_inbound: summary.next_inbound, next_outbound: summary.next_outbound });
    outcome.users.push(user);
    Ok(())
}

fn set_numbers(operator: &Operator, numbers: &SetNumbers) -> Result<(), String> {
    let SetNumbers { session: UserArgument { user }, next_inbound, next_outbound } = numbers;
    match operator.registry().set_numbers(user, next_inbound.map(u64::from), next_outbound.map(u64::from)) {
        Ok(()) => {
            event_log::print(&format!("an operator has set sequence numbers: {}", json!(numbers)));
            Ok(())
        }
        Err(error) if error.kind() == ErrorKind::WouldBlock => {
            Err(format!("{user} is logged on; run `lockstep fix disconnect {user}` first"))
        }
        Err(error) => Err(format!("cannot set the numbers of {user}: {error}")),
    }
}
