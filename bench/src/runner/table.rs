//! The tables of all reports.

use crate::measure::latency::{Summary, us};
use comfy_table::{CellAlignment, presets};
use std::fmt::{self, Display};

/// Makes a table row from values of different types.
macro_rules! cells {
    ($($cell:expr),* $(,)?) => { [$($cell.to_string()),*] };
}
pub(crate) use cells;

/// A table without borders. Columns of numbers are right-aligned, and every line ends with a newline.
pub(crate) struct Table {
    /// The first row is the header.
    rows: Vec<Vec<String>>,
}

impl Table {
    pub fn new<const N: usize>(header: [&str; N]) -> Self {
        Self {
            rows: vec![header.map(str::to_owned).into()],
        }
    }

    /// A table with the percentiles of each named histogram, in µs.
    pub fn latencies<'a>(rows: impl IntoIterator<Item = (&'a str, &'a Summary)>) -> Self {
        let mut table = Self::new([
            "µs", "count", "min", "p50", "p90", "p99", "p99.9", "p99.99", "max",
        ]);
        for (name, it) in rows {
            let percentiles = [it.min, it.p50, it.p90, it.p99, it.p99_9, it.p99_99, it.max];
            table.row(
                cells![name, it.count]
                    .into_iter()
                    .chain(percentiles.map(us)),
            );
        }
        table
    }

    pub fn row(&mut self, cells: impl IntoIterator<Item = String>) {
        self.rows.push(cells.into_iter().collect());
    }

    fn is_numeric(&self, column: usize) -> bool {
        let mut cells = self.rows[1..].iter().filter_map(|row| row.get(column));
        cells.all(|cell| matches!(cell.as_str(), "" | "-") || cell.parse::<f64>().is_ok())
    }
}

impl Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = comfy_table::Table::new();
        table.load_style(presets::NOTHING);
        table.add_rows(&self.rows);
        for (index, column) in table.column_iter_mut().enumerate() {
            column.set_padding((0, 2));
            if self.is_numeric(index) {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
        table
            .lines()
            .try_for_each(|line| writeln!(f, "{}", line.trim_end()))
    }
}

/// Formats a ratio or another fraction with two decimal places.
pub(crate) fn decimal(value: f64) -> String {
    format!("{value:.2}")
}

/// Formats a ratio that is given in thousandths.
pub(crate) fn per_mille(value: u64) -> String {
    format!("{}.{:03}", value / 1000, value % 1000)
}

/// Joins the values of all rounds into one cell.
pub(crate) fn list(values: impl IntoIterator<Item = impl Display>) -> String {
    let values = values.into_iter().map(|value| value.to_string());
    values.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_aligned_right_and_text_left() {
        let mut table = Table::new(["pass", "ratio", "note"]);
        table.row(cells!["verify", decimal(0.5), "slow"]);
        table.row(cells!["apply", 1000, ""]);
        assert_eq!(
            table.to_string(),
            "pass    ratio  note\nverify   0.50  slow\napply    1000\n"
        );
    }
}
