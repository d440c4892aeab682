//! Compares the statistics of the model with those of recorded files, within allowed ranges.
//!
//! The ranges are wide, because the model is one market and not the average of the recorded ones.
//! The table is in `docs/design/flow-model.md`, and a test keeps it up to date.

use super::recorded::of_file;
use super::statistics::{Statistics, of_flow};
use crate::measure::setting::Setting;
use crate::runner::Report;
use anyhow::Result;
use lockstep_testkit::model::options::{FlowOptions, SymbolOptions};
use serde::Serialize;
use std::fmt;
use std::path::Path;

/// Number of events of the model that are used for its statistics.
pub const EVENTS: usize = 200_000;

/// One statistic: how to calculate it, and the range that the model's value must be in.
struct Row {
    name: &'static str,
    of: fn(&Statistics) -> Option<u64>,
    band: (u64, u64),
}

const fn row(name: &'static str, of: fn(&Statistics) -> Option<u64>, low: u64, high: u64) -> Row {
    Row { name, of, band: (low, high) }
}

/// Every statistic of the table.
const ROWS: [Row; 25] = [
    row("new orders, ‰ of events", |s| Some(s.new_per_mille), 470, 540),
    row("cancels, ‰", |s| Some(s.cancel_per_mille), 320, 420),
    row("executions, ‰", |s| Some(s.execution_per_mille), 100, 170),
    row("partial cancels, ‰ of cancels", |s| Some(s.partial_per_mille), 0, 10),
    row("replaces, ‰ of cancels", |s| s.replace_per_mille, 5, 250),
    row("executions per aggressor, ‰", |s| Some(s.fills_per_mille), 1_100, 1_600),
    row("aggressors on the previous one's side, ‰", |s| Some(s.same_side_per_mille), 740, 840),
    row("new orders that improve, ‰", |s| Some(s.improving_per_mille), 270, 450),
    row("new orders that join the best, ‰", |s| Some(s.joining_per_mille), 110, 170),
    row("gap p25, ‰ of its mean", |s| Some(s.gap_per_mille_of_mean[1]), 0, 10),
    row("gap p50", |s| Some(s.gap_per_mille_of_mean[2]), 1, 10),
    row("gap p75", |s| Some(s.gap_per_mille_of_mean[3]), 130, 550),
    row("gap p95", |s| Some(s.gap_per_mille_of_mean[4]), 5_000, 6_000),
    row("gap p99", |s| Some(s.gap_per_mille_of_mean[5]), 14_000, 18_000),
    row("gaps below 1 % of the mean, ‰", |s| Some(s.short_gaps_per_mille), 500, 650),
    row("size p25", |s| Some(s.size[1]), 15, 22),
    row("size p50", |s| Some(s.size[2]), 18, 100),
    row("size p95", |s| Some(s.size[4]), 190, 310),
    row("size, mean", |s| Some(s.size_mean), 50, 130),
    row("execution size p50", |s| Some(s.execution_size[2]), 25, 80),
    row("execution size p95", |s| Some(s.execution_size[4]), 130, 220),
    row("spread p50, ticks", |s| Some(s.spread_ticks[2]), 12, 23),
    row("spread p95", |s| Some(s.spread_ticks[4]), 22, 44),
    row("mid move over 100 events p50, half ticks", |s| Some(s.move_half_ticks[2]), 12, 24),
    row("mid move p95", |s| Some(s.move_half_ticks[4]), 40, 70),
];

/// One row of the table.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Line {
    pub statistic: &'static str,
    /// `None` if the file's format does not show this statistic.
    pub files: Vec<Option<u64>>,
    pub model: u64,
    pub low: u64,
    pub high: u64,
}

impl Line {
    pub fn is_within(&self) -> bool {
        (self.low..=self.high).contains(&self.model)
    }
}

/// The table.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct FlowReport {
    /// Name of each file, with its number of events.
    pub files: Vec<(String, u64)>,
    pub model_events: u64,
    pub lines: Vec<Line>,
}

/// The options of the compared flow: one symbol, everything else with default values.
pub fn described(seed: u64) -> FlowOptions {
    FlowOptions::new(seed, vec![SymbolOptions::new(*b"MODEL   ", 2_200_000)])
}

/// Calculates the statistics of the files and of the model.
pub fn compare(files: &[&Path], seed: u64) -> Result<FlowReport> {
    let recorded: Vec<Statistics> = files.iter().map(|path| of_file(path)).collect::<Result<_, _>>()?;
    let model = of_flow(&described(seed), EVENTS)?;
    let name = |path: &&Path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let end = name.find(['_', '.']).unwrap_or(name.len());
        name[..end].to_owned()
    };
    let lines = ROWS.iter().map(|row| Line {
        statistic: row.name,
        files: recorded.iter().map(row.of).collect(),
        model: (row.of)(&model).unwrap_or(0),
        low: row.band.0,
        high: row.band.1,
    });
    Ok(FlowReport {
        files: files.iter().map(name).zip(recorded.iter().map(|statistics| statistics.events)).collect(),
        model_events: model.events,
        lines: lines.collect(),
    })
}

impl Report for FlowReport {
    fn setting(&self) -> Option<&Setting> {
        None
    }

    fn invalid_reasons(&self) -> Vec<String> {
        let outside = self.lines.iter().filter(|line| !line.is_within());
        outside.map(|line| format!("`{}` is outside its band", line.statistic)).collect()
    }
}

/// Prints Markdown, because the table is part of `docs/design/flow-model.md`.
impl fmt::Display for FlowReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "| statistic |")?;
        for (name, _) in &self.files {
            write!(f, " {name} |")?;
        }
        writeln!(f, " model | band |")?;
        write!(f, "|---|")?;
        self.files.iter().try_for_each(|_| write!(f, "--:|"))?;
        writeln!(f, "--:|--:|")?;
        write!(f, "| events |")?;
        for (_, events) in &self.files {
            write!(f, " {events} |")?;
        }
        write!(f, " {} | |", self.model_events)?;
        for line in &self.lines {
            write!(f, "\n| {} |", line.statistic)?;
            for file in &line.files {
                match file {
                    Some(value) => write!(f, " {value} |")?,
                    None => write!(f, " – |")?,
                }
            }
            let (low, high) = (line.low, line.high);
            let outside = if line.is_within() { "" } else { " OUTSIDE" };
            write!(f, " {} | {low}..{high}{outside} |", line.model)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::PathBuf;

    /// The files in the order of the document.
    fn files() -> Option<Vec<PathBuf>> {
        let names = [
            "data/AMZN_message_kv6003.csv.xz",
            "data/AAPL_2012-06-21_34200000_57600000_message_10_head.csv.xz",
            "data/ritch_example_framed.itch.gz",
        ];
        names.into_iter().map(lockstep_testkit::test_data::file).collect()
    }

    #[test]
    fn model_is_within_bands_for_many_seeds() {
        for seed in 1..=5 {
            let report = compare(&[], seed).expect("valid options");
            assert!(report.invalid_reasons().is_empty(), "seed {seed}\n{report}");
        }
    }

    /// A different market must fall outside the bands, which shows that the test above can fail.
    #[test]
    fn another_market_is_distinguished_from_this_one() {
        let mut options = described(1);
        options.behaviour.cancel *= 4;
        options.behaviour.gaps_ppm = &[1_000_000, 1_000_001];
        let other = of_flow(&options, 50_000).expect("valid");
        let outside = ROWS.iter().filter(|row| {
            let value = (row.of)(&other).unwrap_or(0);
            !(row.band.0..=row.band.1).contains(&value)
        });
        let names: Vec<_> = outside.map(|row| row.name).collect();
        assert!(names.contains(&"gap p50") && names.len() > 4, "{names:?}");
    }

    #[test]
    fn documented_table_is_up_to_date() {
        let Some(files) = files() else { return };
        let paths: Vec<_> = files.iter().map(PathBuf::as_path).collect();
        let report = compare(&paths, 1).expect("readable files");
        println!("{report}");
        let document = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/design/flow-model.md");
        let text = std::fs::read_to_string(document).expect("docs/design/flow-model.md");
        assert!(text.contains(&report.to_string()), "docs/design/flow-model.md is out of date; expected:\n{report}");
    }
}
