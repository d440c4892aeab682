//! `lockstep admin …`, `lockstep cluster …` and `lockstep feature …`, clients of a node's admin socket, and
//! `lockstep counters`.
//!
//! They print sentences or tables, or the reply as JSON with `--json`. The exit code is 1 if the state machine
//! refused the command, and 26 if the result is unknown. They must also work with an invalid
//! configuration file (`--socket`) and with an unresponsive node (`--timeout`).

mod ambiguity;
mod apply;
mod capture;
mod release;

pub mod cluster;

mod confirm;
pub(crate) mod connection;
mod counters;
mod define;
mod feature;
mod keys;
mod outcome;
mod pages;
mod prepare_load;
mod rule;
mod rule_state;

pub mod table;

pub use cluster::ClusterArguments;
pub use counters::{CountersArguments, counters};
pub use feature::FeatureArguments;
pub use release::rollback::RollbackArguments;
pub use release::upgrade::UpgradeArguments;
pub use rule::RuleArguments;

use crate::password;
use crate::timeout::parse_timeout;
use clap::{Args, Subcommand};

use connection::NodeConnection;
use connection::startup::Purpose;
use define::Define;
use lockstep_admin_api::client::ClientError;
use lockstep_admin_api::protocol::{
    AdminCommand, Command, CommandResult, FirmDetail, IdempotencyKey, Problem, ProblemCode, SessionDetail, ShowCommand,
    ShowFirm, ShowSession,
};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use serde::Serialize;
use std::cell::Cell;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Args)]
pub struct AdminArguments {
    #[command(flatten)]
    options: ClientOptions,
    #[command(subcommand)]
    command: Subcommands,
}

/// Connection and output options shared by all admin commands.
#[derive(Args, Default)]
pub struct ClientOptions {
    #[command(flatten)]
    config: crate::config_file::ConfigFile,
    /// Admin socket of the node [default: from the configuration]
    #[arg(long, value_name = "PATH", global = true, conflicts_with = "config")]
    socket: Option<PathBuf>,
    /// Print the reply as JSON
    #[arg(long, global = true)]
    json: bool,
    /// A reason; the log stores it with your identity
    #[arg(long, value_name = "TEXT", global = true)]
    note: Option<String>,
    /// Do not prompt before irreversible commands
    #[arg(long, global = true)]
    yes: bool,
    /// Response timeout, and how long a command with an unknown outcome is retried [default: 10s; 60s for `apply`,
    /// `export` and `promote`]
    #[arg(long, value_name = "DURATION", global = true, value_parser = parse_timeout)]
    timeout: Option<Duration>,
    /// To repeat a command whose outcome was unknown, pass the key that it printed; the command then takes effect only
    /// once [default: a random key]
    #[arg(long, value_name = "NUMBER", global = true)]
    idempotency_key: Option<u64>,
    /// The key of the last request that had one.
    #[arg(skip)]
    sent_key: Cell<Option<IdempotencyKey>>,
    /// Set once the node has received a request from this process that may have taken effect.
    #[arg(skip)]
    has_acted: Cell<bool>,
}

impl ClientOptions {
    /// Once a request may have taken effect, no failure may claim that nothing was done, whatever fails later: a poll,
    /// the next step, decoding or printing. A refusal keeps its exit code.
    fn qualify_error(&self, result: Result<(), Fatal>) -> Result<(), Fatal> {
        result.map_err(|mut why| {
            if self.has_acted.get() {
                why.message = why.message.replace("nothing was done", "earlier steps of the command remain in effect");
                if ![ExitCode::CheckFailed, ExitCode::Unconfirmed].contains(&why.code) {
                    why.code = ExitCode::Unconfirmed;
                    why.message += ". The command was already sent and may have taken effect";
                }
            }
            if let (ExitCode::Unconfirmed, Some(key)) = (why.code, self.sent_key.get()) {
                why.message +=
                    &format!(". To retry safely, on any node, repeat the command with `--idempotency-key {}`", key.0);
            }
            why
        })
    }
}

#[derive(Subcommand)]
#[expect(clippy::large_enum_variant, reason = "one value exists per admin request")]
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
    /// Issue a key for the trading API, and print its credentials (docs/how-to/api-keys.md)
    IssueKey(keys::IssueKey),
    /// Revoke a key of the trading API, and close its connections
    RevokeKey(keys::RevokeKey),
    /// Create and fund firms for a load test on a staging venue, and print the command that runs it
    ///
    /// It refuses if any other firm has a balance, a pending transfer or an open order. It is safe to repeat; each run
    /// sets a new password, and cancels the orders of earlier runs. If deposits need a second operator, that operator
    /// runs the same command (docs/how-to/measure.md).
    PrepareLoad(prepare_load::PrepareLoad),
    /// Apply a file's firms, sessions, instruments and calendar: show the changes, then make all of them or none
    Apply(apply::ApplyArguments),
    /// Print the venue's firms, sessions, instruments and calendar as a file for `apply`, without password hashes
    Export,
    #[command(flatten)]
    Protocol(AdminCommand),
    /// Write the packets of bypassed connections, which tcpdump cannot see, to a pcap file
    Capture(capture::CaptureArguments),
}

/// Longer than the node's own timeout for the result of a command.
const TIMEOUT: Duration = Duration::from_secs(10);
/// A definition may have thousands of entries. A promotion probes the peers for up to 12 s, and may take effect until
/// then.
const LONG_TIMEOUT: Duration = Duration::from_secs(60);

pub fn run(arguments: &AdminArguments) -> Result<(), Fatal> {
    arguments.options.qualify_error(admin(arguments))
}

pub fn cluster(arguments: &ClusterArguments) -> Result<(), Fatal> {
    let result = cluster::cluster(arguments).map_err(|why| with_prefix("cluster", why));
    arguments.options.qualify_error(result)
}

pub fn feature(arguments: &FeatureArguments) -> Result<(), Fatal> {
    let result = feature::feature(arguments).map_err(|why| with_prefix("feature", why));
    arguments.options.qualify_error(result)
}

pub fn rule(arguments: &RuleArguments) -> Result<(), Fatal> {
    let result = rule::rule(arguments).map_err(|why| with_prefix("rule", why));
    arguments.options.qualify_error(result)
}

pub fn upgrade(arguments: &UpgradeArguments) -> Result<(), Fatal> {
    release::upgrade::upgrade(arguments).map_err(|why| with_prefix("upgrade", why))
}

pub fn rollback(arguments: &RollbackArguments) -> Result<(), Fatal> {
    release::rollback::rollback(arguments).map_err(|why| with_prefix("rollback", why))
}

/// Names `command` in an error from the code that it shares with `lockstep admin`.
fn with_prefix(command: &str, mut fatal: Fatal) -> Fatal {
    if let Some(rest) = fatal.message.strip_prefix("admin: ") {
        fatal.message = format!("{command}: {rest}");
    }
    fatal
}

fn admin(arguments: &AdminArguments) -> Result<(), Fatal> {
    let options = &arguments.options;
    let mut connection = match arguments.command {
        Subcommands::Apply(_) | Subcommands::Export => NodeConnection::for_long_command(options),
        _ => NodeConnection::new(options),
    };
    match &arguments.command {
        Subcommands::HashPassword => password::print_hash(),
        Subcommands::Capture(capture) => capture.run(&mut connection),
        Subcommands::Apply(apply) => apply.run(options, &mut connection),
        Subcommands::IssueKey(issue) => issue.run(options, &mut connection),
        Subcommands::RevokeKey(revoke) => revoke.run(options, &mut connection),
        Subcommands::PrepareLoad(prepare) => prepare.run(options, &mut connection),
        Subcommands::Export => apply::export(options, &mut connection),
        Subcommands::Show(show) => show_view(options, show.clone().into(), &mut connection),
        Subcommands::Status => show_view(options, Command::ShowStatus, &mut connection),
        Subcommands::Define(define) => change(options, &define.request()?, &mut connection),
        Subcommands::Protocol(command) => change(options, command, &mut connection),
    }
}

fn show_view(options: &ClientOptions, command: Command, connection: &mut NodeConnection<'_>) -> Result<(), Fatal> {
    let purpose = match command {
        Command::ShowStatus | Command::ShowCluster => Purpose::Status,
        _ => Purpose::Command,
    };
    connection.connect(purpose)?;
    ambiguity::check_firm(&command, connection)?;
    execute(options, command, connection)
}

fn change(options: &ClientOptions, change: &AdminCommand, connection: &mut NodeConnection<'_>) -> Result<(), Fatal> {
    let command = Command::from(change.clone());
    ambiguity::check_firm(&command, connection)?;
    confirm::confirm(options, &command, connection)?;
    if let AdminCommand::SetBypass(set) = change {
        let hint = with_verification_hint(&command);
        let reply = connection.execute(command).map_err(hint)?;
        return print(options, &reply, || outcome::bypass(set, connection) + &table::render(&reply));
    }
    if !command.appends_records() {
        return execute(options, command, connection);
    }
    append(options, command, connection, |result, connection| outcome::describe(change, result, connection))
}

/// Sends a command that appends records, and prints its result. Fails unless every record was applied.
fn append(
    options: &ClientOptions,
    command: Command,
    connection: &mut NodeConnection<'_>,
    text: impl FnOnce(&CommandResult, &mut NodeConnection<'_>) -> String,
) -> Result<(), Fatal> {
    let hint = with_verification_hint(&command);
    let result: CommandResult = connection.view(command).map_err(&hint)?;
    print(options, &result, || text(&result, connection))?;
    table::verdict(&result).map_err(hint)
}

/// A lookup that fails is not an error, because the command has taken effect.
impl outcome::Names for NodeConnection<'_> {
    fn user(&mut self, session: u32) -> Option<String> {
        let found = self.view::<SessionDetail>(Command::ShowSession(ShowSession { session: session.into() }));
        Some(found.ok()?.session.user)
    }

    fn code(&mut self, firm: u32) -> Option<String> {
        let found = self.view::<FirmDetail>(Command::ShowFirm(ShowFirm { firm: firm.into() }));
        Some(found.ok()?.firm.code)
    }
}

/// Sends a command that appends no records, and prints its reply.
fn execute(options: &ClientOptions, command: Command, connection: &mut NodeConnection<'_>) -> Result<(), Fatal> {
    let hint = with_verification_hint(&command);
    let reply = match command {
        Command::RestartNode(request) => return release::restart::restart(options, connection, request),
        Command::ShowOrders(query) => pages::orders(query, connection)?.into(),
        Command::ShowBook(query) => pages::book(query, connection)?.into(),
        command => connection.execute(command).map_err(hint)?,
    };
    print(options, &reply, || table::render(&reply))
}

/// Returns a function that appends, to an error with an unknown result, how to check whether
/// `command` took effect.
fn with_verification_hint(command: &Command) -> impl Fn(Fatal) -> Fatal + use<> {
    let is_view = command.is_view();
    let verification = command.attributes().verification;
    move |mut fatal| {
        if fatal.code == ExitCode::Unconfirmed && !is_view {
            fatal.message += &format!(
                ". Sent, not yet confirmed: its sequence is unknown, and it may have taken effect. Run `lockstep \
                 {verification}` to check; `lockstep journal inspect DIR --show records` lists every logged command"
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
        ClientError::NoResponse { .. } => ExitCode::Unconfirmed,
        ClientError::InvalidResponse(_) => ExitCode::NewerFormat,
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
        ProblemCode::TimedOut | ProblemCode::Unreported | ProblemCode::Unknown => ExitCode::Unconfirmed,
        ProblemCode::NotFound | ProblemCode::Stopping | ProblemCode::NotLeader | ProblemCode::Refused => {
            ExitCode::CheckFailed
        }
    }
}

/// Prints `reply` as JSON with `--json`, and otherwise the result of `text`. A closed pipe is not an error.
fn print(options: &ClientOptions, reply: &impl Serialize, text: impl FnOnce() -> String) -> Result<(), Fatal> {
    if !options.json {
        return crate::output::print(&text());
    }
    let json = serde_json::to_string(reply).map_err(|e| Fatal::new(ExitCode::Io, e.to_string()))?;
    crate::output::print(&(json + "\n"))
}
