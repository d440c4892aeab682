//! The main loop of a replay: reads rows, exchanges messages, and enforces the response timeout.

use super::link::{LinkError, VenueLink, exchange};
use super::plan::Planner;
use super::replay::{Replay, ReplayOptions};
use super::report::{Counts, Ended, Report};
use std::time::{Duration, Instant};
use thiserror::Error;

/// A recorded file, and the rules that turn its rows into requests.
pub trait Recording {
    type Counts: Counts;
    /// Why the file cannot be read.
    type Error: std::error::Error + Send + Sync + 'static;

    /// Reads the next row and adds its requests and comparisons to the plan. Returns the number of the row, from 1, or
    /// `None` at the end of the file.
    fn plan_row(&mut self, planner: &mut Planner) -> Result<Option<u64>, Self::Error>;

    /// The counts of planned and skipped rows.
    fn into_counts(self) -> Self::Counts;
}

/// Why a replay could not run. Wrong or missing responses are not errors; they appear in the
/// report.
#[derive(Debug, Error)]
pub enum ReplayError<E> {
    #[error(transparent)]
    File(E),
    #[error(transparent)]
    Link(#[from] LinkError),
}

/// Replays `recording` through `link`. Calls `progress` with the row number about every thousand rows.
pub fn run<R: Recording, L: VenueLink>(
    mut recording: R,
    link: &mut L,
    options: ReplayOptions,
    progress: &mut dyn FnMut(u64),
) -> Result<Report<R::Counts>, ReplayError<R::Error>> {
    let started = Instant::now();
    let mut replay = Replay::new(options);
    let mut rows = 0;
    let mut at_end = false;
    let mut last_activity = started;
    let ended = loop {
        while !at_end && replay.wants_rows() {
            let row = if rows < options.rows_max {
                recording.plan_row(replay.planner()).map_err(ReplayError::File)?
            } else {
                None
            };
            at_end = row.is_none();
            rows = row.unwrap_or(rows);
            if at_end {
                replay.planner().finish(options.cancels_at_end);
            } else if rows.is_multiple_of(1000) {
                progress(rows);
            }
        }
        let is_busy = exchange(&mut replay, link)?;
        if replay.has_given_up() {
            break Ended::GaveUp;
        } else if at_end && replay.is_idle() {
            break Ended::Complete;
        } else if is_busy {
            last_activity = Instant::now();
        } else if last_activity.elapsed() > options.response_timeout {
            let row = replay.waiting_for_row();
            break Ended::Silent { row };
        } else {
            link.wait(Duration::from_millis(1));
        }
    };
    let requests = replay.requests();
    let responses = replay.responses();
    let (compared, mismatches) = replay.into_result();
    Ok(Report {
        plan: recording.into_counts(),
        compared,
        mismatches,
        ended,
        requests,
        responses,
        elapsed_ns: u64::try_from(started.elapsed().as_nanos()).unwrap_or(u64::MAX),
    })
}
