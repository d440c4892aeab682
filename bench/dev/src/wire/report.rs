//! The figures of `bench wire`, and whether the host was quiet enough to compare two binaries.

use super::legs::Role;
use super::site::{DataPath, Round};
use lockstep_bench::measure::setting::Setting;
use lockstep_bench::measure::stats::{median, percentile};
use lockstep_bench::runner::Report;
use lockstep_bench::runner::table::{cells, decimal, report_table};
use serde::Serialize;
use std::fmt;

/// A ratio must be known to within this fraction. So must that of a binary to itself be 1.
const NOISE_MAX: f64 = 0.1;
/// Otherwise the figures would describe a selection of the requests.
const RECOGNISED_PERCENT_MIN: u64 = 80;
/// With fewer rounds, a median has no 95 % confidence interval.
const ROUNDS_MIN: usize = 6;
/// The legs that a request of a direct client waits for.
const CRITICAL_PATH: [Role; 2] = [Role::Leader, Role::Follower];

/// One leg of one binary, over all rounds.
#[derive(Debug, Serialize)]
struct Figures {
    p50_ns: u64,
    p99_ns: u64,
    requests: u64,
    /// The requests whose packets were recognised, and took the right data path.
    samples: u64,
}

/// The median of the rounds' ratios of p50, and its 95 % confidence interval.
#[derive(Clone, Copy, PartialEq, Debug, Serialize)]
struct Ratio {
    median: f64,
    low: f64,
    high: f64,
}

#[derive(Debug, Serialize)]
pub struct Row {
    role: Role,
    leg: &'static str,
    data_path: DataPath,
    current: Figures,
    previous: Figures,
    /// Current divided by previous. `None` if too few rounds have samples.
    ratio: Option<Ratio>,
}

impl Row {
    /// `rounds` are those of the current and the previous binary, and `index` is that of the leg in a round.
    pub fn new(role: Role, leg: &'static str, index: usize, data_path: DataPath, rounds: [&[Round]; 2]) -> Self {
        let [current, previous] = rounds.map(|rounds| {
            let all = || rounds.iter().flat_map(|round| round.legs[index].iter().copied());
            let requests = rounds.iter().map(|round| round.requests).sum();
            Figures { p50_ns: median(all()), p99_ns: percentile(all(), 99), requests, samples: all().count() as u64 }
        });
        let p50 =
            |round: &Round| (!round.legs[index].is_empty()).then(|| median(round.legs[index].iter().copied()) as f64);
        let ratios =
            rounds[0].iter().zip(rounds[1]).filter_map(|(current, previous)| Some(p50(current)? / p50(previous)?));
        Self { role, leg, data_path, current, previous, ratio: Ratio::of(ratios.collect()) }
    }

    fn name(&self) -> String {
        format!("{:?}: {}, {:?}", self.role, self.leg, self.data_path).to_lowercase()
    }

    /// Why the leg was not measured well enough, apart from noise.
    fn fault(&self) -> Option<String> {
        let name = self.name();
        let is_selection = |it: &&Figures| it.samples * 100 < it.requests * RECOGNISED_PERCENT_MIN;
        if let Some(Figures { samples, requests, .. }) = [&self.current, &self.previous].into_iter().find(is_selection)
        {
            return Some(format!(
                "{name}: only {samples} of {requests} requests had the expected packets and data path"
            ));
        }
        self.ratio.is_none().then(|| format!("{name}: fewer than {ROUNDS_MIN} rounds"))
    }

    fn is_noisy(&self, is_against_itself: bool) -> bool {
        self.ratio.is_some_and(|Ratio { median, low, high }| {
            let is_uncertain = low < median * (1.0 - NOISE_MAX) || high > median * (1.0 + NOISE_MAX);
            is_uncertain || (is_against_itself && (median - 1.0).abs() > NOISE_MAX)
        })
    }
}

impl Ratio {
    /// The interval is from the order statistics of the sign test, with the normal approximation.
    fn of(mut ratios: Vec<f64>) -> Option<Self> {
        let count = Some(ratios.len()).filter(|count| *count >= ROUNDS_MIN)?;
        ratios.sort_by(f64::total_cmp);
        let outside = ((count as f64 - 1.96 * (count as f64).sqrt() - 1.0) / 2.0) as usize;
        Some(Self { low: ratios[outside], high: ratios[count - 1 - outside], median: median(ratios) })
    }
}

#[derive(Debug, Serialize)]
pub struct WireReport {
    pub setting: Setting,
    pub version: String,
    /// `None` if the binary is compared with itself.
    pub previous_version: Option<String>,
    pub rounds: u32,
    pub rows: Vec<Row>,
}

impl Report for WireReport {
    fn setting(&self) -> Option<&Setting> {
        Some(&self.setting)
    }

    fn invalid_reasons(&self) -> Vec<String> {
        let noisy = self.rows.iter().filter(|row| row.is_noisy(self.previous_version.is_none())).count();
        let noise = format!("the host is too noisy for {noisy} of {} ratios: raise --rounds", self.rows.len());
        self.rows.iter().filter_map(Row::fault).chain((noisy > 0).then_some(noise)).collect()
    }
}

impl fmt::Display for WireReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let previous = self.previous_version.as_deref().unwrap_or("a second cluster of the same binary");
        writeln!(f, "measured: {}\nprevious: {previous}", self.version)?;
        writeln!(f, "\none request at a time, in {} interleaved rounds", self.rounds)?;
        let us = |ns: u64| format!("{:.1}", ns as f64 / 1e3);
        let mut table =
            report_table(["µs", "samples", "p50", "p99", "previous p50", "p99", "p50 ratio", "95 % interval", ""]);
        for row @ Row { current, previous, ratio, .. } in &self.rows {
            let times = [current.p50_ns, current.p99_ns, previous.p50_ns, previous.p99_ns].map(us);
            let ratio = ratio.map(|it| [decimal(it.median), format!("{} to {}", decimal(it.low), decimal(it.high))]);
            let note = cells![if row.is_noisy(self.previous_version.is_none()) { "too noisy" } else { "" }];
            table.row(
                cells![row.name(), current.samples]
                    .into_iter()
                    .chain(times)
                    .chain(ratio.unwrap_or_default())
                    .chain(note),
            );
        }
        write!(f, "{table}")?;
        if CRITICAL_PATH.iter().all(|role| self.rows.iter().any(|row| row.role == *role)) {
            let [kernel, bypass] = DataPath::ALL.map(|data_path| {
                let rows =
                    self.rows.iter().filter(|row| row.data_path == data_path && CRITICAL_PATH.contains(&row.role));
                us(rows.map(|row| row.current.p50_ns).sum())
            });
            writeln!(
                f,
                "The medians of leader and follower add up to {kernel} µs with the kernel, and {bypass} µs with bypass."
            )?;
            writeln!(f, "That sum leaves out the network, and is not a measured round trip.")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `times_ns` gives the time of the current and the previous binary in each of 40 rounds.
    fn row(times_ns: impl Fn(u64) -> [u64; 2]) -> Row {
        let round = |ns| Round { requests: 10, legs: vec![vec![ns; if ns == 0 { 0 } else { 10 }]] };
        let [current, previous] = [0, 1].map(|side| Vec::from_iter((0..40).map(|it| round(times_ns(it)[side]))));
        Row::new(Role::Follower, "leg", 0, DataPath::Kernel, [&current, &previous])
    }

    #[test]
    fn a_host_that_drifts_by_a_factor_of_two_does_not_change_the_ratio() {
        let faster = row(|round| [800, 1_000].map(|ns| ns * (40 + round) / 40));
        assert_eq!(faster.ratio, Some(Ratio { median: 0.8, low: 0.8, high: 0.8 }));
        assert!(faster.fault().is_none() && !faster.is_noisy(false));
        assert!(faster.is_noisy(true), "a binary differs from itself");
    }

    #[test]
    fn a_few_outliers_are_harmless_but_constant_noise_is_reported() {
        assert!(!row(|round| [if round % 8 == 0 { 3_000 } else { 1_000 }, 1_000]).is_noisy(true));
        assert!(row(|round| [600 + 20 * round, 1_000]).is_noisy(false));
    }

    #[test]
    fn a_leg_that_was_rarely_seen_is_invalid() {
        let rare = row(|round| [1_000, if round < 10 { 0 } else { 1_000 }]);
        assert!(rare.fault().is_some_and(|why| why.contains("only 300 of 400")), "{rare:?}");
    }
}
