//! The results of `bench codec`.

use lockstep_bench::measure::hash::ResultHash;
use lockstep_bench::measure::setting::Setting;
use lockstep_bench::measure::stats::percentile;
use lockstep_bench::runner::Report;
use lockstep_bench::runner::table::{cells, decimal, report_table};
use serde::Serialize;
use std::fmt;

/// One kind of operation, measured in several rounds. Times are in picoseconds, because an operation may take less than
/// a nanosecond.
#[derive(Clone, Debug, Serialize)]
pub struct Row {
    pub name: &'static str,
    /// Number of operations per round.
    pub operations: u64,
    pub rounds_ps: Vec<u64>,
    pub median_ps: u64,
    pub best_ps: u64,
    pub worst_ps: u64,
    /// The same in every round and on every machine.
    pub result_hash: ResultHash,
}

impl Row {
    pub(super) fn new(name: &'static str, operations: u64) -> Self {
        Self {
            name,
            operations,
            rounds_ps: Vec::new(),
            median_ps: 0,
            best_ps: 0,
            worst_ps: 0,
            result_hash: ResultHash::default(),
        }
    }

    /// Adds a round. Panics if its result hash differs from that of earlier rounds, which means
    /// that it did different work.
    pub(super) fn round(&mut self, elapsed_ns: u64, hash: ResultHash) {
        assert!(
            self.rounds_ps.is_empty() || self.result_hash == hash,
            "{}: two rounds with different results",
            self.name
        );
        self.result_hash = hash;
        let per = u128::from(elapsed_ns) * 1_000 / u128::from(self.operations.max(1));
        self.rounds_ps.push(u64::try_from(per).unwrap_or(u64::MAX));
        [self.best_ps, self.median_ps, self.worst_ps] =
            [0, 50, 100].map(|percent| percentile(self.rounds_ps.iter().copied(), percent));
    }
}

#[derive(Clone, Debug, Serialize)]
pub struct CodecReport {
    pub setting: Setting,
    pub rows: Vec<Row>,
}

impl Report for CodecReport {
    fn setting(&self) -> Option<&Setting> {
        Some(&self.setting)
    }
}

impl fmt::Display for CodecReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = report_table(["operation", "count", "median ns", "best", "worst", "result hash"]);
        let ns = |ps: u64| decimal(ps as f64 / 1e3);
        for row in &self.rows {
            table.row(cells![
                row.name,
                row.operations,
                ns(row.median_ps),
                ns(row.best_ps),
                ns(row.worst_ps),
                row.result_hash
            ]);
        }
        table.fmt(f)
    }
}
