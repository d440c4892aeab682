//! `lockstep admin …`, `lockstep cluster …` and `lockstep feature …`, clients of a node's admin socket, and `lockstep counters`.
//!
//! It prints tables, or the node's answer as JSON with `--json`. The exit code is 1 if the state machine refused the
//! command, and 26 if the result is unknown. It must also work with a broken configuration file (`socket`) and with a
//! node that does not answer (`--timeout`).

mod auction;
mod capture;
mod carriers;
mod cluster;
mod command;
mod confirm;
mod connection;
mod counters;
mod define;
mod feature;
mod password;
mod rejoin;
mod site;
mod socket;
mod supervision;
pub mod table;
mod values;

pub use cluster::ClusterArguments;
pub use counters::{CountersArguments, counters};
pub use feature::FeatureArguments;

use clap::{Args, Subcommand};
use command::{Show, StateName};
use connection::NodeConnection;
use define::Define;
use lockstep_api::admin::client::ClientError;
use lockstep_api::admin::protocol::{
    CloseDayIn, Command, Commanded, LEVELS_MAX, OpenDayOf, Problem, ProblemCode,
};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use std::cell::Cell;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Args)]
pub struct AdminArguments {
    #[command(flatten)]
    reach: Reach,
    #[command(subcommand)]
    command: AdminCommand,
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
enum AdminCommand {
    /// Read a password from standard input, print the hash for `password_argon2id`
    HashPassword,
    /// Show the node and its state
    #[command(subcommand)]
    Show(Show),
    /// Show the node and its state, like `show status`
    Status,
    /// Open today's trading day, or one that begins today and has another date
    OpenDay {
        /// YYYY-MM-DD or YYYYMMDD; must be after the last day's date
        #[arg(long, value_parser = values::date)]
        date: Option<u32>,
    },
    /// Close the trading day now: day orders are cancelled, streams end
    CloseDay,
    /// Close the trading day after some seconds; until then `keep-day` can cancel this
    CloseDayIn {
        /// At most 3600
        seconds: u64,
    },
    /// Cancel a close that `close-day-in` has announced
    KeepDay,
    /// Open a day again that was closed by mistake, as a new trading session; its day orders are gone
    ReopenDay,
    /// Halt an instrument, or all: no entry, no replacement; cancels work
    Halt(command::Which),
    /// Resume trading in an instrument, or all
    Resume(command::Which),
    /// Close an instrument, or all: like a halt, but reported as closed
    Close(command::Which),
    /// Set any trading state of an instrument, or of all; an auction then ends only by another command
    SetState {
        state: StateName,
        #[command(flatten)]
        which: command::Which,
    },
    #[command(flatten)]
    Auction(auction::AuctionCommand),
    /// Define a firm, session or instrument, or change the given fields of one
    #[command(subcommand)]
    Define(Box<Define>),
    #[command(flatten)]
    Supervise(supervision::Supervision),
    /// Permit kernel bypass for a session or all, or give the connections back to the kernel
    Bypass(carriers::BypassArguments),
    /// Write the packets of connections with kernel bypass to a file for Wireshark and tcpdump, which cannot see them
    Capture(capture::CaptureArguments),
    /// Compare the configuration file with the running venue; with --apply, put the differences into effect
    Reload {
        /// Put the differences of definitions and passwords into effect
        #[arg(long)]
        apply: bool,
        /// Only show the differences (the default)
        #[arg(long, conflicts_with = "apply")]
        dry_run: bool,
    },
}

/// Longer than the node itself waits for the result of a command.
const PATIENCE: Duration = Duration::from_secs(10);
/// A reload may send thousands of definitions to the log.
const RELOAD_PATIENCE: Duration = Duration::from_secs(60);

fn patience(text: &str) -> Result<Duration, String> {
    let patience = Duration::from_nanos(values::duration(text)?);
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
        AdminCommand::Reload { .. } => NodeConnection::for_reload(reach),
        _ => NodeConnection::new(reach),
    };
    match &arguments.command {
        AdminCommand::HashPassword => password::print_hash(),
        AdminCommand::Show(show) => look(reach, show, &mut connection),
        AdminCommand::Status => look(reach, &Show::Status, &mut connection),
        AdminCommand::Bypass(bypass) => {
            let request = bypass.request(&mut connection)?;
            show_answer(reach, &request, &mut connection)
        }
        AdminCommand::Capture(capture) => capture.run(&mut connection),
        command => {
            let request = command.request(&mut connection)?;
            if !reach.yes {
                confirm::confirm(&request, &mut connection)?;
            }
            put(reach, request, &mut connection)
        }
    }
}

impl AdminCommand {
    /// The request for a command that may change something.
    fn request(&self, connection: &mut NodeConnection<'_>) -> Result<Command, Fatal> {
        Ok(match self {
            Self::HashPassword => unreachable!("it asks no node"),
            Self::Show(show) => show.request(connection)?,
            Self::Status => Show::Status.request(connection)?,
            Self::OpenDay { date: None } => Command::OpenDay,
            Self::OpenDay { date: Some(date) } => Command::OpenDayOf(OpenDayOf { date: *date }),
            Self::CloseDay => Command::CloseDay,
            Self::CloseDayIn { seconds } => Command::CloseDayIn(CloseDayIn {
                delay_ms: seconds.saturating_mul(1000),
            }),
            Self::KeepDay => Command::KeepDay,
            Self::ReopenDay => Command::ReopenDay,
            Self::Halt(which) => which.request(command::HALTED)?,
            Self::Resume(which) => which.request(command::TRADING)?,
            Self::Close(which) => which.request(command::CLOSED)?,
            Self::SetState { state, which } => which.request(state.state())?,
            Self::Auction(auction) => auction.request()?,
            Self::Define(define) => define.request(connection)?,
            Self::Supervise(supervision) => supervision.request(connection)?,
            Self::Bypass(bypass) => bypass.request(connection)?,
            Self::Capture(_) => Command::CapturePackets,
            Self::Reload { apply, .. } => command::reload(*apply),
        })
    }
}

fn look(reach: &Reach, show: &Show, connection: &mut NodeConnection<'_>) -> Result<(), Fatal> {
    match show {
        // Asks for one page after another, so that no answer is large, however many orders there are.
        Show::Orders { session, count } => {
            let session = connection.session(session)?;
            let count = count.unwrap_or(u32::MAX);
            let orders = command::all_orders(session, count, |command| connection.view(command))?;
            let json = serde_json::json!({ "orders": orders });
            print(reach, &json, || Ok(table::orders(&orders)))
        }
        // Also asks for several pages, because a book may have more levels than fit into one answer.
        Show::Book { symbol, levels } if *levels > LEVELS_MAX => {
            let book = command::whole_book(symbol, *levels, |command| connection.view(command))?;
            print(reach, &serde_json::json!(book), || Ok(table::book(&book)))
        }
        show => {
            let request = show.request(connection)?;
            show_answer(reach, &request, connection)
        }
    }
}

fn show_answer(
    reach: &Reach,
    request: &Command,
    connection: &mut NodeConnection<'_>,
) -> Result<(), Fatal> {
    let answer = connection.ask(request.clone())?;
    print(reach, &answer, || table::view(request, &answer))
}

/// Adds to an error how to find out whether a command took effect, if this is not known. `look`: the command that shows it.
fn with_look(look: &'static str) -> impl Fn(Fatal) -> Fatal {
    move |mut fatal| {
        if fatal.code == ExitCode::Unconfirmed {
            fatal.message += &unconfirmed(look);
        }
        fatal
    }
}

fn put(reach: &Reach, request: Command, connection: &mut NodeConnection<'_>) -> Result<(), Fatal> {
    let look = look_for(&request);
    let answer = connection.ask(request).map_err(with_look(look))?;
    let commanded: Commanded = read(&answer)?;
    print(reach, &answer, || Ok(table::commanded(&commanded)))?;
    table::verdict(&commanded).map_err(with_look(look))
}

/// The message for a command whose result is not known. `look` is the command that shows it.
fn unconfirmed(look: &str) -> String {
    format!(
        ". Sent, not yet confirmed: its sequence is not known, and it may have taken effect. Run `lockstep {look}` \
         to see; `lockstep journal inspect DIR --show records` lists every command that is in the log"
    )
}

/// The command that shows whether this one took effect.
fn look_for(command: &Command) -> &'static str {
    match command {
        Command::SetEntry(_) | Command::DisconnectSession(_) => "admin show sessions",
        Command::MassCancel(_) | Command::CancelOrder(_) => "admin show orders SESSION",
        Command::OpenDay | Command::OpenDayOf(_) | Command::CloseDay => "admin show day",
        Command::SetState(_) | Command::StartAuction(_) | Command::RetireInstrument(_) => {
            "admin show instruments"
        }
        Command::Reload(_) => "admin reload",
        Command::ActivateFeature(_)
        | Command::RevertFeature(_)
        | Command::FinaliseFeature(_)
        | Command::ConfirmFeature(_) => "feature list",
        Command::SetFeatureOperators(_) => "feature operators",
        _ => "admin show status",
    }
}

fn read<T: serde::de::DeserializeOwned>(answer: &serde_json::Value) -> Result<T, Fatal> {
    serde::Deserialize::deserialize(answer)
        .map_err(|e| client_fatal(&ClientError::Answer(e.to_string())))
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

/// Prints the answer as JSON, or as text made by `human`. If the reader of a pipe has gone, that is no error.
fn print(
    reach: &Reach,
    json: &serde_json::Value,
    human: impl FnOnce() -> Result<String, Fatal>,
) -> Result<(), Fatal> {
    let text = if reach.json {
        format!("{json}\n")
    } else {
        human()?
    };
    crate::output::print(&text)
}
