//! The tables of all reports.

use crate::measure::latency::{Summary, us};
use lockstep_runtime::notation::Table;
use std::fmt::Display;

/// Makes a table row from values of different types.
#[macro_export]
macro_rules! cells {
    ($($cell:expr),* $(,)?) => { [$($cell.to_string()),*] };
}
pub use crate::cells;

/// A table whose columns of numbers are right-aligned.
pub fn report_table<const N: usize>(header: [&str; N]) -> Table {
    Table::new(header).align_numbers()
}

/// A table with the percentiles of each named histogram, in µs.
pub fn latency_table<'a>(rows: impl IntoIterator<Item = (&'a str, &'a Summary)>) -> Table {
    let mut table = report_table(["µs", "count", "min", "p50", "p90", "p99", "p99.9", "p99.99", "max"]);
    for (name, it) in rows {
        let percentiles = [it.min, it.p50, it.p90, it.p99, it.p99_9, it.p99_99, it.max];
        let cells = cells![name, it.count].into_iter();
        table.row(cells.chain(percentiles.map(us)));
    }
    table
}

/// Formats a ratio or another fraction with two decimal places.
pub fn decimal(value: f64) -> String {
    format!("{value:.2}")
}

/// Formats a ratio that is given in thousandths.
pub(crate) fn per_mille(value: u64) -> String {
    format!("{}.{:03}", value / 1000, value % 1000)
}

/// Joins the values of all rounds into one cell.
pub fn list(values: impl IntoIterator<Item = impl Display>) -> String {
    let values = values.into_iter().map(|value| value.to_string());
    values.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_aligned_right_and_text_left() {
        let mut table = report_table(["pass", "ratio", "note"]);
        table.row(cells!["verify", decimal(0.5), "slow"]);
        table.row(cells!["apply", 1000, ""]);
        assert_eq!(table.to_string(), "pass    ratio  note\nverify   0.50  slow\napply    1000\n");
    }
}
