//! The progress bar of long commands. It is drawn on standard error, and only if that is a terminal.

use super::journal_dir::OpenedJournal;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use std::time::Duration;

/// A progress bar, cleared when it is dropped.
#[derive(Debug)]
pub struct Progress {
    bar: ProgressBar,
    /// Log position of the first segment, in bytes. It is not 0 if the log was trimmed.
    start: u64,
}

impl Progress {
    /// Progress through the segments of a journal; see [`Self::reach`].
    pub fn of_log(verb: &'static str, opened: &OpenedJournal) -> Self {
        let length = opened.meta.segment_data_length;
        let total = opened.segments.len() as u64 * length;
        let first = opened.segments.first().unwrap_or(&0);
        Self { bar: bar(verb, total, "{binary_bytes}/{binary_total_bytes}"), start: first.saturating_mul(length) }
    }

    /// Progress through a number of files; see [`Self::file_done`].
    pub fn of_files(verb: &'static str, count: usize) -> Self {
        Self { bar: bar(verb, count as u64, "{pos}/{len} files"), start: 0 }
    }

    /// Advances to a log position, in bytes.
    pub fn reach(&self, position: u64) {
        self.bar.set_position(position.saturating_sub(self.start));
    }

    pub fn file_done(&self) {
        self.bar.inc(1);
    }

    /// Removes the bar for good, so that it does not mix with standard output. Returns the time since its creation.
    pub fn finish(&self) -> Duration {
        self.bar.finish_and_clear();
        self.bar.set_draw_target(ProgressDrawTarget::hidden());
        self.bar.elapsed()
    }
}

fn bar(verb: &'static str, total: u64, counts: &str) -> ProgressBar {
    let template = format!("{verb} {{wide_bar}} {counts}, {{eta}} left");
    let style = ProgressStyle::with_template(&template).expect("the template is valid");
    ProgressBar::new(total).with_style(style)
}
