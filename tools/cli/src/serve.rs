//! `lockstep serve`, `lockstep join` and `lockstep format`.

use crate::config_file::{ConfigFile, load_node};
use crate::setup::join::{JoinArguments, configure};
use crate::upgrade::restart::{Launch, NodeRestarter};
use clap::Args;
use lockstep_config::Config;
use lockstep_control::admin::AdminServer;
use lockstep_journal::storage::DirectStorage;
use lockstep_node::{Node, NodeOptions, feed};
use lockstep_pipeline::poison::{Poison, mark, write_poison};
use lockstep_runtime::event_log;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::escaped;
use lockstep_runtime::platform::ThisMachine;
use lockstep_runtime::process::{quick_close, signals};
use std::backtrace::{Backtrace, BacktraceStatus};
use std::ffi::OsStr;
use std::io::Write;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

/// Poll interval during start-up. Order entry does not signal that it has started listening.
const STARTUP_POLL: Duration = Duration::from_millis(1);
/// Poll interval afterwards. A signal or the node's exit wakes the main thread earlier.
const IDLE_POLL: Duration = Duration::from_secs(60);

#[derive(Args, Default)]
pub struct ServeArguments {
    #[command(flatten)]
    config: ConfigFile,
    /// Validate the configuration as for a new venue, and the cluster key; print the configuration with all defaults,
    /// and exit
    #[arg(long)]
    check_config: bool,
    /// Start although the clock is far from the time of the last batch; use it once, after verifying the clock
    #[arg(long)]
    accept_clock: bool,
    /// Terminate immediately, as on SIGKILL, when the parent process exits
    #[arg(long)]
    end_with_parent: bool,
}

#[derive(Args)]
pub struct FormatArguments {
    #[command(flatten)]
    config: ConfigFile,
}

/// Prints a line. A broken pipe must not stop a venue.
fn print_line(text: &str) {
    let mut out = std::io::stdout().lock();
    let _ = writeln!(out, "{text}").and_then(|()| out.flush());
}

/// The journal of the running venue, for the panic hook.
static JOURNAL: OnceLock<PathBuf> = OnceLock::new();

/// Marks the record that caused the panic, if any, so that the next start does not apply it.
/// Returns a line for the log.
fn mark_poison(why: &str) -> Option<String> {
    let sequence = mark::current()?.0;
    let journal = JOURNAL.get()?;
    let machine = ThisMachine::shared();
    let poison = Poison {
        sequence,
        binary_hash: machine.binary_hash(),
        boot: machine.boot_id().unwrap_or_default(),
        why: why.to_owned(),
    };
    let written = DirectStorage::open(journal).and_then(|journal| write_poison(&journal, &poison));
    Some(match written {
        Ok(()) => {
            format!("panicked while applying record {sequence}; the next start will not apply it again")
        }
        Err(error) => format!("panicked while applying record {sequence}; cannot write the poison marker: {error}"),
    })
}

/// Makes a panic abort the process, as in release builds. A failed assertion is a bug, and a venue
/// that has lost a thread must not continue. The message goes through the event log, so that a
/// stalled reader cannot block the abort.
pub fn abort_on_panic() {
    std::panic::set_hook(Box::new(|panic| {
        let thread = std::thread::current();
        let name = thread.name().unwrap_or("<unnamed>").to_owned();
        let mut text = format!("thread {name} {panic}");
        let poison = mark_poison(&text);
        let backtrace = Backtrace::capture();
        if backtrace.status() == BacktraceStatus::Captured {
            text += &format!("\n{backtrace}");
        }
        if let Some(line) = poison {
            text += &format!("\n{line}");
        }
        event_log::exit_message(&text);
        std::process::abort();
    }));
}

pub fn format(arguments: &FormatArguments) -> Result<(), Fatal> {
    let config = arguments.config.load()?;
    let directory = lockstep_node::format_journal(&config)?;
    print_line(&format!("created the journal {}", directory.display()));
    Ok(())
}

/// The warning that a preloaded library, such as Onload, is ignored: a static binary has no dynamic
/// loader.
fn preload_line(preloaded: Option<&OsStr>, is_static: bool) -> Option<String> {
    let library = preloaded.filter(|text| !text.is_empty() && is_static)?;
    Some(format!(
        "warning: LD_PRELOAD={} has no effect, because this binary is statically linked; docs/reference/bypass.md describes how to build one for Onload",
        escaped(&library.to_string_lossy())
    ))
}

/// `feed on ADDRESS[ multicast GROUP][ drop-copy ADDRESS]`
fn feed_line(config: &Config, node: &Node) -> Option<String> {
    let (public, drop_copy) = node.feed_addresses()?;
    let mut line = format!("feed on {public}");
    line.extend(config.feed.as_ref()?.multicast.map(|group| format!(" multicast {group}")));
    line.extend(drop_copy.map(|address| format!(" drop-copy {address}")));
    Some(line)
}

/// Makes this machine a node of a cluster, and runs the node unless a supervisor will.
pub fn join(arguments: &JoinArguments) -> Result<(), Fatal> {
    match configure(arguments)? {
        Some(path) => serve(&ServeArguments { config: ConfigFile::at(path), ..ServeArguments::default() }),
        None => Ok(()),
    }
}

/// Checks the groups of the admin socket and the cluster key, as a start does.
pub fn check_access(config: &Config) -> Result<(), Fatal> {
    AdminServer::access(config)?;
    lockstep_cluster::startup::read_key(config).map(drop)
}

pub fn serve(arguments: &ServeArguments) -> Result<(), Fatal> {
    let path = arguments.config.path()?;
    let launch = Launch::new(path.clone(), arguments.accept_clock, arguments.end_with_parent);
    if let Some(result) = launch.supervise_restart() {
        return result;
    }
    let config = load_node(&path)?;
    let file = escaped(&path.to_string_lossy()).into_owned();
    if arguments.check_config {
        config.check_seed()?;
        check_access(&config)?;
        feed::check_addresses(&config, feed::Ports::MayBeInUse)?;
        print_line(&format!("# effective configuration, from {file}\n{}", config.effective()));
        if let Some(warning) = config.redirect_warning() {
            eprintln!("warning: {warning}");
        }
        return Ok(());
    }
    lockstep_node::refuse_second_start(&config)?;
    if let Some(result) = launch.supervise_back_out(&config).or_else(|| launch.supervise_for_capabilities(&config)) {
        return result;
    }
    // From here on only the logging thread writes to standard output and standard error.
    event_log::start(&config.log)?;
    let _ = JOURNAL.set(lockstep_config::journal_directory(&config));
    abort_on_panic();
    event_log::print(&format!("configuration {file}"));
    if let Some(warning) = config.redirect_warning() {
        event_log::print(&format!("warning: {warning}"));
    }
    let preloaded = std::env::var_os("LD_PRELOAD");
    if let Some(line) = preload_line(preloaded.as_deref(), cfg!(target_feature = "crt-static")) {
        event_log::print(&line);
    }
    launch.install_signals()?;
    let client_addresses = config.feed.iter().map(|feed| feed.listen).chain([config.network.listen]);
    let client_ports = client_addresses.map(|address| address.port()).collect();
    let quick_close = config.cluster.is_enabled().then(|| quick_close::start(client_ports));
    if let Some(Err(error)) = &quick_close {
        event_log::print(&format!(
            "warning: if this process is killed, its peers will detect that with a delay: {error}"
        ));
    }
    crate::setup::first_start::create_journal(&config)?;
    let restarter = NodeRestarter::new(&path, &config);
    let options = NodeOptions {
        allocation_count: Some(lockstep_runtime::allocation::count),
        accept_clock: arguments.accept_clock,
        has_quick_close: matches!(quick_close, Some(Ok(_))),
        report: event_log::print,
        restarter: restarter.clone(),
    };
    match Node::start(&config, &options) {
        Err(fatal) if fatal.is_stop() => event_log::print(&fatal.message),
        started => run(started?, &config, &restarter)?,
    }
    event_log::finish(event_log::FLUSH_TIMEOUT);
    if !restarter.is_due() {
        return Ok(());
    }
    if let Some(Ok(process)) = quick_close {
        quick_close::stop(process).map_err(|e| Fatal::new(ExitCode::Setup, format!("restart: {e}")))?;
    }
    // This check comes last, because `execve` forgets the request.
    if signals::stop_requested() {
        return Ok(());
    }
    Err(launch.restart())
}

/// Runs the node until a signal, a fatal error or a restart, and stops it.
fn run(mut node: Node, config: &Config, restarter: &NodeRestarter) -> Result<(), Fatal> {
    let attached = restarter.attach(node.waker(), node.status().clone());
    attached.map_err(|e| Fatal::new(ExitCode::Setup, format!("thread restart: {e}")))?;
    let mut listening = false;
    while !signals::stop_requested() && !node.has_stopped() {
        restarter.poll_back_out().map_err(|e| Fatal::new(ExitCode::Io, format!("cannot record the back-out: {e}")))?;
        if restarter.is_due() {
            node.prepare_restart();
            break;
        }
        if !listening && let Some((address, driver)) = node.listening() {
            listening = true;
            if let Some(line) = feed_line(config, &node) {
                event_log::print(&line);
            }
            event_log::print(&format!("listening on {address} driver {driver}"));
        }
        if signals::take_reopen_request() {
            event_log::reopen();
        }
        node.wait(if listening { IDLE_POLL } else { STARTUP_POLL });
    }
    if let Some(state) = node.stop()? {
        event_log::print(&format!("state hash {} sequence {}", hex::encode(state.hash), state.sequence.0));
    }
    event_log::print("stopped cleanly");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: Solarflare users ran the venue under Onload, which silently had no effect.
    #[test]
    fn warns_about_ineffective_ld_preload() {
        let onload = Some(OsStr::new("libonload.so"));
        assert!(preload_line(onload, true).is_some_and(|line| line.contains("libonload.so")));
        assert_eq!(preload_line(onload, false), None);
        assert_eq!(preload_line(Some(OsStr::new("")), true), None);
        assert_eq!(preload_line(None, true), None);
    }
}
