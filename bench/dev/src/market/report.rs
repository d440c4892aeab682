//! The result of a replay, as a table and as JSON.

use super::levels::{Determined, Level};
use super::plan::Event;
use lockstep_bench::measure::hash::ResultHash;
use lockstep_bench::runner::table::{cells, report_table};
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;

/// How a replay ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Ended {
    /// Every row was sent, acknowledged and compared.
    Complete,
    /// There were too many mismatches.
    GaveUp,
    /// The response to a request of `row` timed out.
    Silent { row: u64 },
}

/// How much was compared. A LOBSTER file has rows, levels and open orders to compare; an ITCH file has events and open
/// orders.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Compared {
    /// Rows of which both sides were compared: `rows_in_full` and `rows_but_last_level`.
    pub rows: u64,
    /// Rows of which every visible level was compared.
    pub rows_in_full: u64,
    /// Rows of which everything was compared except the last level of one side, which the file had not determined.
    pub rows_but_last_level: u64,
    /// Rows of which only one side could be compared. They are not in `rows`.
    pub rows_one_side: u64,
    pub levels: u64,
    /// Number of executions that were compared with price-time priority.
    pub fills: u64,
    /// Events that the venue reproduced exactly: order, quantity, price, both sides of a trade.
    pub reproduced: BTreeMap<Event, u64>,
    /// Number of orders open at the end of the file. Each was compared with the venue's responses.
    pub open_orders: u64,
    /// Hash over every compared level according to the responses, or over every reproduced event and open order.
    pub hash: ResultHash,
}

impl Compared {
    /// Number of reproduced events.
    pub fn events(&self) -> u64 {
        self.reproduced.values().sum()
    }

    /// Counts a row.
    pub(super) fn row(&mut self, bids: &Determined, asks: &Determined) {
        let is_whole_row = bids.is_something() && asks.is_something();
        let count = match (is_whole_row, bids.is_complete && asks.is_complete) {
            (false, _) => &mut self.rows_one_side,
            (true, true) => &mut self.rows_in_full,
            (true, false) => &mut self.rows_but_last_level,
        };
        *count += 1;
        self.rows += u64::from(is_whole_row);
    }
}

/// One difference between a venue and a file.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Mismatch {
    /// The row that was being compared or awaiting a response; 0 if there is none.
    pub row: u64,
    pub what: String,
}

/// A line of the table: name, count, note.
pub type Line = (String, u64, String);

pub fn line(name: &str, count: u64, note: &str) -> Line {
    (name.to_owned(), count, note.to_owned())
}

/// The counts of a plan. Every row is in exactly one of them.
pub trait Counts: Serialize {
    /// What the file's format calls a row.
    const ROW: &'static str;

    /// The lines about what was compared.
    fn compared_lines(&self, compared: &Compared) -> Vec<Line>;

    /// The lines about what was planned and skipped.
    fn plan_lines(&self) -> Vec<Line>;
}

/// The result of one replay.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Report<C> {
    pub plan: C,
    pub compared: Compared,
    pub mismatches: Vec<Mismatch>,
    pub ended: Ended,
    pub requests: u64,
    pub responses: u64,
    pub elapsed_ns: u64,
}

impl<C> Report<C> {
    /// Returns whether every request completed and there was no mismatch.
    pub fn is_clean(&self) -> bool {
        self.ended == Ended::Complete && self.mismatches.is_empty()
    }
}

impl<C: Counts> fmt::Display for Report<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let responses = format!("{} responses", self.responses);
        let mut lines = self.plan.compared_lines(&self.compared);
        lines.push(line("mismatches", self.mismatches.len() as u64, ""));
        lines.extend(self.plan.plan_lines());
        lines.push(line("requests sent", self.requests, &responses));
        lines.push(line("time", self.elapsed_ns / 1_000_000, "ms"));
        let mut table = report_table(["", "count", ""]);
        for (name, count, note) in lines {
            table.row(cells![name, count, note]);
        }
        write!(f, "{table}result hash {}", self.compared.hash)?;
        for Mismatch { row, what } in &self.mismatches {
            write!(f, "\nmismatch: {} {row}: {what}", C::ROW)?;
        }
        match self.ended {
            Ended::Complete => Ok(()),
            Ended::GaveUp => write!(f, "\ngave up: too many mismatches"),
            Ended::Silent { row } => {
                write!(f, "\nthe venue stopped responding at {} {row}", C::ROW)
            }
        }
    }
}

/// Formats levels for a mismatch message.
pub(super) struct Shown<'a>(pub &'a [Level]);

impl fmt::Display for Shown<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str("nothing");
        }
        for (index, level) in self.0.iter().enumerate() {
            let space = if index == 0 { "" } else { " " };
            write!(f, "{space}{}×{}", level.price, level.quantity)?;
        }
        Ok(())
    }
}
