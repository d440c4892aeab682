//! What a demo prints. Its story fits a screen of 24 lines and 80 columns, and the details go to a log file.
//!
//! Errors of the screen and of the log are ignored, because they say nothing about the venue.

use lockstep_runtime::notation::Table;
use lockstep_venue_runner::flow::Totals;
use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::path::Path;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

/// The name of the log in the demo's working directory.
pub const LOG_NAME: &str = "demo.log";

static LOG: OnceLock<File> = OnceLock::new();

pub fn create_log(directory: &Path) -> io::Result<()> {
    LOG.set(File::create(directory.join(LOG_NAME))?).expect("a process runs one demo");
    Ok(())
}

/// Writes a line of the story to the screen and to the log.
pub fn print_line(text: &str) {
    show_status("");
    let _ = writeln!(io::stdout(), "{text}");
    log_line(text);
}

/// Writes a line only to the log.
pub fn log_line(text: &str) {
    if let Some(mut log) = LOG.get() {
        let _ = writeln!(log, "{text}");
    }
}

pub fn print_table(table: &Table) {
    for line in table.to_string().lines() {
        print_line(&format!("  {line}"));
    }
}

/// On a terminal, shows a line that the next output replaces.
fn show_status(text: &str) {
    const ERASE_LINE: &str = "\r\x1b[K";
    let mut out = io::stdout().lock();
    if out.is_terminal() {
        let _ = write!(out, "{ERASE_LINE}{text}").and_then(|()| out.flush());
    }
}

/// Shows on a terminal that the clients are trading.
pub struct Progress {
    shown: Instant,
}

impl Progress {
    const PERIOD: Duration = Duration::from_millis(100);

    pub fn start() -> Self {
        Self { shown: Instant::now() }
    }

    pub fn show(&mut self, totals: &Totals) {
        if self.shown.elapsed() >= Self::PERIOD {
            self.shown = Instant::now();
            show_status(&format!("   trading: {} orders and {} trades so far", totals.orders, totals.trades));
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        show_status("");
    }
}
