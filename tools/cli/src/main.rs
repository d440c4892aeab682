//! The `lockstep` binary: every process of a venue, and the tools that operate it. The enum `Command` lists all
//! commands, and `docs/reference/cli.md` is generated from it.
//!
//! Every command exits with an `ExitCode`. A fatal error is printed once, here.

#![cfg_attr(not(test), warn(clippy::print_stdout))]

mod admin;
#[cfg(test)]
mod convention;
mod demo;
mod doctor;
mod feed;
mod fix;
mod gateway;
mod help;
mod init;
mod monitor;
mod order;
mod password;
mod reference;
mod serve;
mod setup;
mod timeout;
mod trading_api;
mod tuning;
mod upgrade;

use ::lockstep_journal_tools as journal;
use clap::{CommandFactory, Parser, Subcommand};
use lockstep_cli_common::{config_file, output, prompt, rule};
use lockstep_journal_tools::commands::snapshotter;
use lockstep_runtime::allocation::CountingAllocator;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::injected;
use std::path::PathBuf;

const FIRST_STEPS: &str = "\
A first venue, in an empty directory:
  lockstep init --preset continuous     write venue.toml, and print the passwords
  lockstep format                       create the journal
  lockstep serve                        run the node; then, in another terminal:
  lockstep admin deposit ALFA 100000 USD --id 1
  lockstep order --user ALFA01 buy 1 BTC-USD 95000
  lockstep admin status

In an emergency: `lockstep admin halt`, `kill` and `mass-cancel`; `lockstep cluster status`.";

#[derive(Parser)]
#[command(
    name = "lockstep",
    version = env!("LOCKSTEP_VERSION"),
    about = "A low-latency exchange engine",
    after_help = FIRST_STEPS,
    max_term_width = 100
)]
struct Arguments {
    /// Configuration file [default: $LOCKSTEP_CONFIG, then ./venue.toml, then /etc/lockstep/venue.toml; for a gateway,
    /// ./gateway.toml and /etc/lockstep-gateway/gateway.toml replace these two]
    #[arg(long, value_name = "FILE", global = true)]
    config: Option<PathBuf>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Write a sample configuration with new passwords to ./venue.toml, or with --hosts the files of a whole cluster
    Init(init::InitArguments),
    /// Make this machine a new node of a cluster, and run it; `cluster add`, `replace` and `rejoin` print the arguments
    Join(setup::join::JoinArguments),
    /// Run a node; SIGTERM stops it cleanly
    Serve(serve::ServeArguments),
    /// Create a node's journal before its first start, unless `init --hosts` or `join` has done that
    Format(serve::FormatArguments),
    /// Hold the clients' connections through failovers and restarts, and relay them to the leader
    ///
    /// It reads ./gateway.toml, or /etc/lockstep-gateway/gateway.toml; `lockstep init` writes both that file and the
    /// key (docs/how-to/gateway.md). It may start before the nodes. SIGTERM disconnects its clients and stops it
    /// cleanly.
    Gateway(gateway::GatewayArguments),
    /// Send one order or cancel as a participant, and print the venue's replies
    ///
    /// The password comes from $LOCKSTEP_PASSWORD, else from the terminal or standard input. The login ends any other
    /// connection of the session. If the session has cancel-on-disconnect, ALL its orders are cancelled when the
    /// command exits, the new one too.
    ///
    /// Exit codes: 0 accepted or cancelled; 1 rejected, no such order, or no day is open; 2 invalid value, nothing was
    /// sent; 24 venue unreachable; 25 wrong user or password; 26 sent, result unknown.
    Order(order::OrderArguments),
    /// Serve the market data as JSON over WebSocket and REST, in the shapes of the Coinbase Exchange feed
    ///
    /// It follows the TCP feed of any live node, and switches nodes without a gap. It reads no configuration file, and
    /// leaves TLS to a reverse proxy (docs/how-to/nginx-feed.conf). SIGTERM stops it cleanly.
    Feed(feed::FeedArguments),
    /// Serve FIX 4.4 order entry, translated to OUCH
    ///
    /// It connects to a gateway as each client. Its default configuration is ./fix.toml, then
    /// /etc/lockstep-fix/fix.toml (docs/reference/fix-session.md). SIGTERM stops it cleanly, and keeps the clients'
    /// sequence numbers.
    Fix(fix::FixArguments),
    /// Serve a node's Prometheus metrics, health checks and read-only web console
    ///
    /// Run one beside each node, and one beside each gateway. It may start before the node, and keeps running when the
    /// node stops or restarts. It reads no key, and needs only the admin role view (docs/how-to/monitoring.md). SIGTERM
    /// stops it cleanly.
    Monitor(monitor::MonitorArguments),
    /// Measure: load generator, host, journal, failover
    Bench(Box<lockstep_bench_cli::BenchArgs>),
    /// Trade on a temporary venue, kill it under load, restart it and verify that nothing was lost
    Demo(demo::DemoArguments),
    /// Inspect, verify, replay, export, archive and repair a journal
    #[command(subcommand)]
    Journal(journal::JournalCommand),
    /// List, verify, show and take snapshots of a journal
    #[command(subcommand)]
    Snapshot(journal::commands::snapshots::SnapshotCommand),
    /// Operate a running venue: status, instruments, sessions, trading days, halts and kill switches
    Admin(Box<admin::AdminArguments>),
    /// Manage a Raft cluster: status, membership, leadership transfer and disaster recovery
    Cluster(admin::ClusterArguments),
    /// Activate and revert matching features on a running venue
    Feature(admin::FeatureArguments),
    /// Check, deploy and show order rules: acceptance logic that a running venue loads from its log
    Rule(admin::RuleArguments),
    /// Check that this binary computes the same results as the running node, without changing anything
    ///
    /// Run it with the new binary, as the node's user. It sends sample requests to a temporary venue, and compares
    /// their records. It replays the node's log and follows it, and compares the digest, the stream checksum and the
    /// feed checksum with the node's. Then the running release must load a snapshot of it. SIGINT or SIGTERM ends the
    /// comparison early, with its report.
    ///
    /// Exit codes: 0 passed; 1 something differs, or the compared records have no order; 17 this release is too old for
    /// the log; 24 the node is not running; 27 the log was trimmed.
    Shadow(upgrade::shadow::ShadowArguments),
    /// Upgrade this host's node or gateway to the new binary, when it is its turn
    ///
    /// Run it with the new binary on every host, at once or one after another. A node first runs `shadow`, as the
    /// node's user. A gateway waits until the leader has passed. If the new binary fails, the previous one runs again,
    /// and the commands that still wait end (docs/how-to/upgrade.md).
    ///
    /// Exit codes: 0 the new binary runs, or the dry run has passed; 1 refused, timed out or rolled back; 26 outcome
    /// unknown; and those of `shadow`.
    Upgrade(admin::UpgradeArguments),
    /// Back out the release that this host's node or gateway runs, and return to the previous binary
    ///
    /// Run it with the running binary on every host at once. When all nodes are ready, they stop after the same batch,
    /// and the previous binary continues from there. Trading pauses for a few seconds (docs/how-to/wrong-release.md).
    ///
    /// Exit codes: 0 the previous binary runs; 1 refused, timed out or failed; 26 outcome unknown.
    Rollback(admin::RollbackArguments),
    /// Check this host's tuning, the node's backup and its cluster, and print a fix for each problem
    Doctor(doctor::DoctorArguments),
    /// Print the counters of a running or stopped node or gateway
    Counters(admin::CountersArguments),

    /// Follow a journal and take periodic snapshots in a separate process
    #[command(hide = true)]
    Snapshotter(snapshotter::SnapshotterArguments),
    /// Print the command reference, docs/reference/cli.md, or write man pages and completions
    #[command(hide = true)]
    Reference(reference::ReferenceArguments),
}

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

fn main() -> std::process::ExitCode {
    lockstep_bench::this_build!().register();
    if cfg!(debug_assertions) {
        let path = std::env::args_os().next().unwrap_or_default();
        injected::select(&path.to_string_lossy(), std::env::var_os(injected::SELF_TEST_VARIABLE).is_some());
    }
    let arguments = Arguments::try_parse().unwrap_or_else(|error| {
        // Only a command line that prints help or an error pays for rendering the groups.
        let grouped = help::grouped(Arguments::command(), "lockstep").try_get_matches();
        grouped.err().unwrap_or(error).exit()
    });
    let result = match arguments.command {
        Command::Bench(_) | Command::Demo(_) if arguments.config.is_some() => {
            let message = "`bench` and `demo` read no configuration: omit --config";
            Err(Fatal::new(ExitCode::Usage, message))
        }
        Command::Feed(_) if arguments.config.is_some() => {
            let message = "`feed` reads no configuration: omit --config, and name the nodes with --upstream";
            Err(Fatal::new(ExitCode::Usage, message))
        }
        Command::Init(a) => init::run(&a),
        Command::Join(a) => serve::join(&a),
        Command::Serve(a) => serve::serve(&a),
        Command::Format(a) => serve::format(&a),
        Command::Gateway(a) => gateway::run(&a),
        Command::Order(a) => order::run(&a),
        Command::Feed(a) => feed::run(&a),
        Command::Fix(a) => fix::run(&a),
        Command::Monitor(a) => monitor::run(&a),
        Command::Bench(c) => lockstep_bench_cli::run(&c),
        Command::Demo(a) => demo::run(&a),
        Command::Journal(c) => journal::run(&c),
        Command::Snapshot(c) => journal::commands::snapshots::run(&c),
        Command::Admin(c) => admin::run(&c),
        Command::Cluster(a) => admin::cluster(&a),
        Command::Feature(a) => admin::feature(&a),
        Command::Rule(a) => admin::rule(&a),
        Command::Shadow(a) => upgrade::shadow::run(&a),
        Command::Upgrade(a) => admin::upgrade(&a),
        Command::Rollback(a) => admin::rollback(&a),
        Command::Doctor(a) => doctor::run(&a),
        Command::Counters(a) => admin::counters(&a),

        Command::Snapshotter(a) => snapshotter::run(&a),
        Command::Reference(a) => reference::run(&a, Arguments::command()),
    };
    match result {
        Ok(()) => std::process::ExitCode::SUCCESS,
        Err(fatal) => {
            upgrade::restart::report_failure(&fatal);
            lockstep_runtime::event_log::exit_message(&format!("lockstep: {fatal}"));
            std::process::ExitCode::from(fatal.code as u8)
        }
    }
}
