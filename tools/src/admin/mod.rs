//! `lockstep admin …`, `lockstep cluster …` and `lockstep feature …`, clients of a node's admin socket, and `lockstep counters`.
//!
//! It prints tables, or the node's answer as JSON with `--json`. The exit code is 1 if the state machine refused the
//! command, and 26 if the result is unknown. It must also work with a broken configuration file (`socket`) and with a
//! node that does not answer (`--timeout`).

mod capture;

mod cluster;

mod confirm;
mod connection;
mod counters;
mod define;
mod feature;
mod pages;
mod password;
mod rejoin;
mod site;
mod socket;

pub mod table;

pub use cluster::ClusterArguments;
pub use counters::{CountersArguments, counters};
pub use feature::FeatureArguments;

use clap::{Args, Subcommand};

use connection::NodeConnection;
use define::Define;
use lockstep_api::admin::client::ClientError;
use lockstep_api::admin::protocol::{
    AdminCommand, Command, Problem, ProblemCode, Reply, ShowCommand,
};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::parse_duration;
use serde::Serialize;
use std::cell::Cell;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Args)]
pub struct AdminArguments {
    #[command(flatten)]
    reach: Reach,
    #[command(subcommand)]
    command: Subcommands,
}

/// How to reach a node, and how to talk to it.
#[derive(Args)]
pub struct Reach {
    #[command(flatten)]
    config: crate::config_file::ConfigFile,
    /// Admin socket of the node [default: from the configuration]
    #[arg(long, value_name = "PATH", global = true, conflicts_with = "config")]
    socket: Option<PathBuf>,
    /// Print the node's answer as JSON
    #[arg(long, global = true)]
    json: bool,
    /// A reason; the log stores it with your identity
    #[arg(long, value_name = "TEXT", global = true)]
    note: Option<String>,
    /// Do not ask before commands that cannot be undone
    #[arg(long, global = true)]
    yes: bool,
    /// Give up if the node has not answered after this time; default: 10s, for a reload 60s
    #[arg(long, value_name = "DURATION", global = true, value_parser = patience)]
    timeout: Option<Duration>,
    /// The node has received a request of this process that may have changed something.
    #[arg(skip)]
    has_acted: Cell<bool>,
}

impl Reach {
    /// Once a request may have taken effect, no failure may claim that nothing was done, whatever fails later: a poll, the next
    /// step, decoding or printing. A refusal keeps its exit code.
    fn truthful(&self, result: Result<(), Fatal>) -> Result<(), Fatal> {
        result.map_err(|mut why| {
            if self.has_acted.get() {
                why.message = why
                    .message
                    .replace("nothing was done", "earlier steps of the command stand");
                if ![ExitCode::CheckFailed, ExitCode::Unconfirmed].contains(&why.code) {
                    why.code = ExitCode::Unconfirmed;
                    why.message += ". The command was sent before this, and may have taken effect";
                }
            }
            why
        })
    }
}

#[derive(Subcommand)]
enum Subcommands {
    /// Read a password from standard input, and print its hash for `password_argon2id`
    HashPassword,
    /// Query the node and its state
    #[command(subcommand)]
    Show(ShowCommand),
    /// Short for `show status`
    Status,
    /// Define a firm, session or instrument, or change the given fields of one
    #[command(subcommand)]
    Define(Box<Define>),
    #[command(flatten)]
    Protocol(AdminCommand),
    /// Write the packets of bypassed connections, which tcpdump cannot see, to a pcap file
    Capture(capture::CaptureArguments),
}

/// Longer than the node itself waits for the result of a command.
const PATIENCE: Duration = Duration::from_secs(10);
/// A reload may send thousands of definitions to the log.
const RELOAD_PATIENCE: Duration = Duration::from_secs(60);

fn patience(text: &str) -> Result<Duration, String> {
    let patience = Duration::from_nanos(parse_duration(text).map_err(|e| e.to_string())?);
    let is_some = !patience.is_zero();
    is_some
        .then_some(patience)
        .ok_or_else(|| "give it some time".to_owned())
}

pub fn run(arguments: &AdminArguments) -> Result<(), Fatal> {
    arguments.reach.truthful(admin(arguments))
}

pub fn cluster(arguments: &ClusterArguments) -> Result<(), Fatal> {
    arguments.reach.truthful(cluster::cluster(arguments))
}

pub fn feature(arguments: &FeatureArguments) -> Result<(), Fatal> {
    arguments.reach.truthful(feature::feature(arguments))
}

fn admin(arguments: &AdminArguments) -> Result<(), Fatal> {
    let reach = &arguments.reach;
    let mut connection = match arguments.command {
        Subcommands::Protocol(AdminCommand::Reload(_)) => NodeConnection::for_reload(reach),
        _ => NodeConnection::new(reach),
    };
    let command = match &arguments.command {
        Subcommands::HashPassword => return password::print_hash(),
        Subcommands::Capture(capture) => return capture.run(&mut connection),
        Subcommands::Show(show) => show.clone().into(),
        Subcommands::Status => Command::ShowStatus,
        Subcommands::Define(define) => define.request()?,
        Subcommands::Protocol(command) => command.clone().into(),
    };
    confirm::confirm(reach, &command, &mut connection)?;
    execute(reach, command, &mut connection)
}

/// Sends a command and prints its reply. Fails unless every record of the command was applied.
fn execute(
    reach: &Reach,
    command: Command,
    connection: &mut NodeConnection<'_>,
) -> Result<(), Fatal> {
    let hint = with_verification_hint(&command);
    let reply = match command {
        Command::ShowOrders(query) => pages::orders(query, connection)?.into(),
        Command::ShowBook(query) => pages::book(query, connection)?.into(),
        command => connection.execute(command).map_err(&hint)?,
    };
    print(reach, &reply, || table::render(&reply))?;
    match &reply {
        Reply::Records(result) => table::verdict(result).map_err(hint),
        _ => Ok(()),
    }
}

/// Adds to an error that leaves the result of `command` unknown how to find out whether it took effect.
fn with_verification_hint(command: &Command) -> impl Fn(Fatal) -> Fatal + use<> {
    let (is_view, verification) = (command.is_view(), command.attributes().verification);
    move |mut fatal| {
        if fatal.code == ExitCode::Unconfirmed && !is_view {
            fatal.message += &format!(
                ". Sent, not yet confirmed: its sequence is not known, and it may have taken effect. Run `lockstep \
                 {verification}` to see; `lockstep journal inspect DIR --show records` lists every command that is in the log"
            );
        }
        fatal
    }
}

fn client_fatal(error: &ClientError) -> Fatal {
    let code = match error {
        ClientError::NoSocket(_) | ClientError::NotRunning(_) => ExitCode::NotRunning,
        ClientError::Forbidden(_) => ExitCode::NotPermitted,
        ClientError::NotSent { .. } => ExitCode::NotRunning,
        ClientError::NotAnswered { .. } => ExitCode::Unconfirmed,
        ClientError::Answer(_) => ExitCode::NewerFormat,
        ClientError::Problem(problem) => problem_code(problem),
    };
    Fatal::new(code, format!("admin: {error}"))
}

fn problem_code(problem: &Problem) -> ExitCode {
    match problem.code {
        ProblemCode::NotPermitted => ExitCode::NotPermitted,
        ProblemCode::Malformed => ExitCode::Usage,
        ProblemCode::Version => ExitCode::NewerFormat,
        ProblemCode::Configuration => ExitCode::Configuration,
        ProblemCode::TimedOut | ProblemCode::Unreported => ExitCode::Unconfirmed,
        ProblemCode::NotFound
        | ProblemCode::Stopping
        | ProblemCode::NotLeader
        | ProblemCode::Refused => ExitCode::CheckFailed,
    }
}

/// Prints `reply` as JSON with `--json`, and otherwise the result of `text`. A closed pipe is not an error.
fn print(
    reach: &Reach,
    reply: &impl Serialize,
    text: impl FnOnce() -> String,
) -> Result<(), Fatal> {
    if !reach.json {
        return crate::output::print(&text());
    }
    let json = serde_json::to_string(reply).map_err(|e| Fatal::new(ExitCode::Io, e.to_string()))?;
    crate::output::print(&(json + "\n"))
}
