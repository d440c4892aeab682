//! `lockstep serve` and `lockstep format`.

use crate::config_file::ConfigFile;
use clap::Args;
use lockstep_api::config;
use lockstep_api::config::Config;
use lockstep_journal::storage::DirectStorage;
use lockstep_node::{Node, NodeOptions};
use lockstep_pipeline::poison::{Poison, mark, write_poison};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::escaped;
use lockstep_runtime::platform::ThisMachine;
use lockstep_runtime::{event_log, quick_close, signals};
use std::backtrace::{Backtrace, BacktraceStatus};
use std::ffi::OsStr;
use std::io::Write;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

/// The gateway does not call when it has begun to listen, so a start checks again after this time …
const STARTING: Duration = Duration::from_millis(1);
/// … and a running venue sleeps until a signal or the node's end wakes it.
const CALM: Duration = Duration::from_secs(60);

#[derive(Args)]
pub struct ServeArguments {
    #[command(flatten)]
    config: ConfigFile,
    /// Validate the configuration, print it with all defaults, and exit
    #[arg(long)]
    check_config: bool,
    /// Create the journal if its directory does not exist; an existing directory is never modified
    #[arg(long)]
    create_journal: bool,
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
    /// `journal.meta` of an existing node; required to join a cluster that began as a single node
    #[arg(long, value_name = "FILE")]
    like: Option<PathBuf>,
}

/// Prints a line. Standard output may be a pipe whose reader has gone, which must not stop a venue.
fn say(text: &str) {
    let mut out = std::io::stdout().lock();
    let _ = writeln!(out, "{text}").and_then(|()| out.flush());
}

/// The journal of the running venue, for the panic hook.
static JOURNAL: OnceLock<PathBuf> = OnceLock::new();

/// If a record caused the panic, the next start must not apply it. Returns a line for people.
fn note_poison(why: &str) -> Option<String> {
    let sequence = mark::current()?.0;
    let (journal, machine) = (JOURNAL.get()?, ThisMachine::shared());
    let poison = Poison {
        sequence,
        program: machine.program(),
        boot: machine.boot_id().unwrap_or_default(),
        why: why.to_owned(),
    };
    let noted = DirectStorage::open(journal).and_then(|journal| write_poison(&journal, &poison));
    Some(match noted {
        Ok(()) => {
            format!("it applied record {sequence}, and the next start will not apply it again")
        }
        Err(error) => format!("it applied record {sequence}; this could not be noted: {error}"),
    })
}

/// Makes a panic end the whole process, as in release builds. A failed assertion is a fault of this program, and a
/// venue that has lost a thread must not continue. The message goes through the event log, so that a stalled reader
/// cannot prevent the end.
fn abort_on_panic() {
    std::panic::set_hook(Box::new(|panic| {
        let thread = std::thread::current();
        let name = thread.name().unwrap_or("without a name").to_owned();
        let mut text = format!("thread {name} {panic}");
        let poison = note_poison(&text);
        let backtrace = Backtrace::capture();
        if backtrace.status() == BacktraceStatus::Captured {
            text += &format!("\n{backtrace}");
        }
        if let Some(line) = poison {
            text += &format!("\n{line}");
        }
        event_log::last_words(&text);
        std::process::abort();
    }));
}

pub fn format(arguments: &FormatArguments) -> Result<(), Fatal> {
    let config = arguments.config.load()?;
    let folder = lockstep_node::format_journal(&config, arguments.like.as_deref())?;
    say(&format!("made the journal {}", folder.display()));
    Ok(())
}

/// The line for an operator who expects a preloaded library to work, for example Onload. A static program has no loader
/// that would load it.
fn preload_line(preloaded: Option<&OsStr>, is_static: bool) -> Option<String> {
    let library = preloaded.filter(|text| !text.is_empty() && is_static)?;
    Some(format!(
        "warning: LD_PRELOAD={} has no effect, because this program is static; docs/bypass.md says how to build one for Onload",
        escaped(&library.to_string_lossy())
    ))
}

pub fn serve(arguments: &ServeArguments) -> Result<(), Fatal> {
    let path = arguments.config.path()?;
    let config = Config::load(&path)?;
    let effective = format!(
        "# effective configuration, from {}\n{}",
        escaped(&path.to_string_lossy()),
        config.effective()
    );
    if arguments.check_config {
        say(&effective);
        return Ok(());
    }
    lockstep_node::refuse_second_start(&config)?;
    // From here on only the log's thread writes to standard output and standard error.
    event_log::start(&config.log)?;
    let _ = JOURNAL.set(config::journal_directory(&config));
    abort_on_panic();
    event_log::say(&effective);
    let preloaded = std::env::var_os("LD_PRELOAD");
    if let Some(line) = preload_line(preloaded.as_deref(), cfg!(target_feature = "crt-static")) {
        event_log::say(&line);
    }
    signals::install().map_err(|e| Fatal::new(ExitCode::Setup, format!("signal handlers: {e}")))?;
    if arguments.end_with_parent {
        signals::end_with_parent()
            .map_err(|e| Fatal::new(ExitCode::Setup, format!("parent's end: {e}")))?;
    }
    if config.cluster.is_enabled()
        && let Err(error) = quick_close::start()
    {
        event_log::say(&format!(
            "warning: if this process is killed, the other nodes will notice it later: {error}"
        ));
    }
    if arguments.create_journal && !config::journal_directory(&config).exists() {
        lockstep_node::format_journal(&config, None)?;
    }
    let options = NodeOptions {
        allocation_count: Some(crate::allocation::count),
        accept_clock: arguments.accept_clock,
        report: event_log::say,
    };
    let started = Node::start(&config, &options);
    let mut node = match started {
        Err(fatal) if fatal.is_stop() => {
            event_log::say(&fatal.message);
            event_log::finish(event_log::LAST_LINES_PATIENCE);
            return Ok(());
        }
        started => started?,
    };
    let mut listening = false;
    while !signals::stop_requested() && !node.has_stopped() {
        if !listening && let Some((address, driver)) = node.listening() {
            listening = true;
            event_log::say(&format!("listening on {address} driver {driver}"));
        }
        if signals::take_reopen_request() {
            event_log::reopen();
        }
        node.wait(if listening { CALM } else { STARTING });
    }
    if let Some(state) = node.stop()? {
        event_log::say(&format!(
            "state hash {} sequence {}",
            hex::encode(state.hash),
            state.sequence.0
        ));
    }
    event_log::say("stopped cleanly");
    event_log::finish(event_log::LAST_LINES_PATIENCE);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Story: owners of Solarflare cards started the venue under Onload. It ran as usual, and nothing was faster.
    #[test]
    fn a_preloaded_library_without_effect_is_told() {
        let onload = Some(OsStr::new("libonload.so"));
        assert!(preload_line(onload, true).is_some_and(|line| line.contains("libonload.so")));
        assert_eq!(preload_line(onload, false), None);
        assert_eq!(preload_line(Some(OsStr::new("")), true), None);
        assert_eq!(preload_line(None, true), None);
    }
}
