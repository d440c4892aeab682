//! The progress bar of all benches, on standard error. Unless that is a terminal, only status lines are printed.
//!
//! Drawing allocates, makes system calls and needs a core, so it must not overlap a measurement.
//! The bar therefore has its own thread and no timer. It is redrawn only when a bench reports a
//! step between two timed sections, and the bench waits until that is done.

use indicatif::{ProgressBar, ProgressStyle};
use std::io::{IsTerminal, Write};
use std::sync::OnceLock;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

/// Status lines that follow each other more quickly would flood a log file.
const LINE_INTERVAL_MIN: Duration = Duration::from_secs(1);

static DRAWER: OnceLock<SyncSender<Update>> = OnceLock::new();

enum Update {
    Steps {
        unit: &'static str,
        done: usize,
        total: usize,
    },
    Status(String),
    Clear,
    /// Does nothing. The channel has no buffer, so sending this returns only after the previous update was drawn.
    Barrier,
}

/// Starts the drawing thread. Call it before pinning the calling thread, whose core a new thread inherits.
pub(crate) fn enable() {
    let (sender, receiver) = sync_channel(0);
    if DRAWER.set(sender).is_ok() {
        // Without the thread, every update fails and the bench runs without a bar.
        let thread = std::thread::Builder::new().name("progress".to_owned());
        let _ = thread.spawn(move || draw(&receiver));
    }
}

/// Yields `items`, and advances the bar before each one.
pub fn track<I: ExactSizeIterator>(unit: &'static str, items: I) -> impl Iterator<Item = I::Item> {
    let total = items.len();
    items.enumerate().map(move |(done, item)| {
        send(Update::Steps { unit, done, total });
        item
    })
}

/// Shows a line of text, for work whose length is unknown or that cannot be interrupted.
pub fn status(text: String) {
    send(Update::Status(text));
}

/// Removes the bar, so that other output can follow.
pub(crate) fn clear() {
    send(Update::Clear);
}

fn send(update: Update) {
    if let Some(drawer) = DRAWER.get() {
        let _ = drawer.send(update).and_then(|()| drawer.send(Update::Barrier));
    }
}

fn draw(updates: &Receiver<Update>) {
    let style = |template| ProgressStyle::with_template(template).expect("the template is valid");
    let mut bar = ProgressBar::no_length();
    let mut printed: Option<Instant> = None;
    for update in updates {
        match update {
            Update::Steps { unit, done, total } => {
                bar.set_style(style("{bar:30} {pos}/{len} {msg}"));
                bar.update(|state| {
                    state.set_len(total as u64);
                    state.set_pos(done as u64);
                });
                bar.set_message(unit);
            }
            Update::Status(text) if !std::io::stderr().is_terminal() => {
                if printed.is_none_or(|at| at.elapsed() >= LINE_INTERVAL_MIN) {
                    printed = Some(Instant::now());
                    let _ = writeln!(std::io::stderr(), "{text}");
                }
            }
            Update::Status(text) => {
                bar.set_style(style("{msg}"));
                bar.set_message(text);
            }
            Update::Clear => {
                bar.finish_and_clear();
                bar = ProgressBar::no_length();
            }
            Update::Barrier => {}
        }
    }
}
