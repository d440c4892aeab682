//! `lockstep-dev bench pauses`: the longest duty cycle that each record, admin command and timer causes in a large
//! venue (`docs/reference/pauses.md`, decision 0155).
//!
//! The clock is simulated, so every round has the same duty cycles. A virtual machine counts stolen time as processor
//! time, which can only lengthen a cycle. So each cycle's time is its minimum over the rounds.

mod agents;
mod case;
mod cases;
mod cluster;
mod connections;
mod control;
mod definition;
mod order;
mod size;
mod thread_time;
mod venue;

use agents::Cycles;
use anyhow::{Result, ensure};
use case::{Case, Start};
use clap::Args;
use lockstep_bench::measure::setting::Setting;
use lockstep_bench::runner::options::DirArgs;
use lockstep_bench::runner::table::{cells, report_table};
use lockstep_bench::runner::{Report, Target, file_error, progress};
use serde::Serialize;
use size::Size;
use std::fmt;
use std::path::Path;
use venue::{Measurement, Venue};

/// The target for every case that is not atomic.
const PAUSE_NS_MAX: u64 = 2_000_000;
/// The publisher repeats the engine's work, and then derives ITCH and drop copy from it.
const PUBLISHER_NS_MAX: u64 = 2 * PAUSE_NS_MAX;

#[derive(Clone, Debug, Args)]
pub struct PausesArgs {
    /// Run only the cases whose name contains one of these texts
    #[arg(value_name = "CASE")]
    filters: Vec<String>,
    #[command(flatten)]
    dir: DirArgs,
    /// Divide the size of the venue by this
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    shrink: u32,
    /// Number of rounds, each with a new venue
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = clap::value_parser!(u16).range(1..=100))]
    rounds: u16,
}

#[derive(Debug, Serialize)]
pub struct PausesReport {
    setting: Setting,
    size: Size,
    rounds: u16,
    pauses: Vec<Pause>,
    /// The cases in a cluster, whose `longest_ns` is that of consensus.
    cluster: Vec<Pause>,
    /// The cases that did not have their intended effect.
    failures: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Pause {
    case: &'static str,
    cycles: usize,
    /// The longest duty cycle of sequencer, consensus and engine together.
    longest_ns: u64,
    order_entry_longest_ns: u64,
    publisher_longest_ns: u64,
    lists_drop_copy: bool,
    /// Set if the operation is atomic: what its time is proportional to.
    item: Option<&'static str>,
    items: u32,
}

pub fn run(arguments: &PausesArgs) -> Result<PausesReport> {
    let filters = &arguments.filters;
    let is_selected = |name: &str| filters.is_empty() || filters.iter().any(|text| name.contains(text));
    let selected = Vec::from_iter(cases::all().filter(|case| is_selected(case.name)));
    let in_cluster = Vec::from_iter(cluster::CASES.iter().filter(|case| is_selected(case.name)));
    ensure!(selected.len() + in_cluster.len() != 0, "no case has one of {filters:?} in its name");
    let size = Size::divided_by(arguments.shrink);
    let mut results = Vec::from_iter(selected.iter().map(|_| Vec::new()));
    arguments.dir.with(|dir| {
        for _ in 0..arguments.rounds {
            let mut round = Vec::new();
            for cases in selected.chunk_by(|one, next| (one.start == Start::Bare) == (next.start == Start::Bare)) {
                round.extend(run_in_new_venue(cases, size, &dir.join("venue"))?);
            }
            for (of_case, result) in results.iter_mut().zip(round) {
                of_case.push(result);
            }
        }
        Ok(())
    })?;
    let mut pauses = Vec::new();
    let mut failures = Vec::new();
    for (case, rounds) in selected.into_iter().zip(results) {
        match Pause::of(case, rounds) {
            Ok(pause) => pauses.push(pause),
            Err(error) => failures.push(format!("{}: {error:#}", case.name)),
        }
    }
    let mut cluster = Vec::new();
    for case in in_cluster {
        let rounds = (0..arguments.rounds).map(|_| case.run((cluster::REQUESTS / arguments.shrink).into()));
        match rounds.collect::<Result<Vec<_>>>().and_then(|rounds| Pause::of_cycles(case.name, &rounds)) {
            Ok(pause) => cluster.push(pause),
            Err(error) => failures.push(format!("{}: {error:#}", case.name)),
        }
    }
    let setting = Setting::new("none", "local", "agents stepped on one thread");
    Ok(PausesReport { setting, size, rounds: arguments.rounds, pauses, cluster, failures })
}

fn run_in_new_venue(cases: &[&Case], size: Size, directory: &Path) -> Result<Vec<Result<Measurement>>> {
    std::fs::create_dir(directory).map_err(file_error(directory))?;
    let mut venue = Venue::new(size, directory)?;
    let mut results = Vec::new();
    let define = if cases[0].start == Start::Bare { definition::define_bare } else { definition::define };
    let defined = define(&mut venue);
    if defined.is_ok() {
        results.extend(progress::track("cases", cases.iter()).map(|case| case.run(&mut venue)));
    }
    venue.agents.finish()?;
    defined?;
    std::fs::remove_dir_all(directory).map_err(file_error(directory))?;
    Ok(results)
}

impl Pause {
    fn of(case: &Case, rounds: Vec<Result<Measurement>>) -> Result<Self> {
        let rounds = rounds.into_iter().collect::<Result<Vec<_>>>()?;
        let items = rounds[0].items;
        let cycles = Vec::from_iter(rounds.into_iter().map(|round| round.cycles));
        Ok(Self {
            item: case.item,
            items,
            lists_drop_copy: case.lists_drop_copy,
            ..Self::of_cycles(case.name, &cycles)?
        })
    }

    fn of_cycles(case: &'static str, rounds: &[Cycles]) -> Result<Self> {
        let longest = |times: fn(&Cycles) -> &[u64]| longest_of_minima(&Vec::from_iter(rounds.iter().map(times)));
        Ok(Self {
            case,
            cycles: rounds[0].order_path_ns.len(),
            longest_ns: longest(|cycles| &cycles.order_path_ns)?,
            order_entry_longest_ns: longest(|cycles| &cycles.order_entry_ns)?,
            publisher_longest_ns: longest(|cycles| &cycles.publisher_ns)?,
            lists_drop_copy: false,
            item: None,
            items: 0,
        })
    }

    fn longest_us(&self) -> [u64; 3] {
        [self.longest_ns, self.order_entry_longest_ns, self.publisher_longest_ns].map(|ns| ns / 1_000)
    }
}

/// Takes each duty cycle's shortest time over the rounds, and returns the longest of those. Fails if the rounds differ
/// in their number of cycles.
fn longest_of_minima(rounds: &[&[u64]]) -> Result<u64> {
    let mut minima = rounds[0].to_vec();
    for round in rounds {
        ensure!(round.len() == minima.len(), "one round had {} duty cycles, another {}", minima.len(), round.len());
        for (minimum, time) in minima.iter_mut().zip(*round) {
            *minimum = (*minimum).min(*time);
        }
    }
    Ok(minima.into_iter().max().unwrap_or(0))
}

impl Report for PausesReport {
    fn setting(&self) -> Option<&Setting> {
        Some(&self.setting)
    }

    fn invalid_reasons(&self) -> Vec<String> {
        self.failures.clone()
    }

    fn targets(&self) -> Vec<Target> {
        let bounded = || self.pauses.iter().chain(&self.cluster).filter(|pause| pause.item.is_none());
        let order_path = bounded().map(|it| (it.case, it.longest_ns.max(it.order_entry_longest_ns)));
        let publisher = bounded().filter(|it| !it.lists_drop_copy).map(|it| (it.case, it.publisher_longest_ns));
        let mut targets = longest_and_missed("order path", &Vec::from_iter(order_path), PAUSE_NS_MAX);
        targets.extend(longest_and_missed("publisher", &Vec::from_iter(publisher), PUBLISHER_NS_MAX));
        targets
    }
}

/// The targets of the longest case, and of every other one that exceeds `limit_ns`.
fn longest_and_missed(agents: &str, cases: &[(&str, u64)], limit_ns: u64) -> Vec<Target> {
    let longest = cases.iter().max_by_key(|(_, ns)| *ns);
    let shown = cases.iter().filter(|case| case.1 > limit_ns || Some(*case) == longest);
    let target = |(case, ns): &(&str, u64)| {
        Target::at_most(&format!("{case}: {agents}, ms"), *ns as f64 / 1e6, limit_ns as f64 / 1e6)
    };
    shown.map(target).collect()
}

impl fmt::Display for PausesReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Size { firms, sessions, instruments, assets, orders, deep } = self.size;
        writeln!(f, "{firms} firms, {sessions} sessions, {instruments} instruments, {assets} assets")?;
        writeln!(f, "{orders} open orders, of which {deep} are in one session and one book")?;
        writeln!(f, "processor time of the longest duty cycle; each is the least of {} rounds\n", self.rounds)?;
        let mut table = report_table(["case", "cycles", "matching µs", "order entry µs", "publisher µs", "atomic"]);
        for pause in &self.pauses {
            let Pause { case, cycles, longest_ns, items, .. } = *pause;
            let atomic = match pause.item {
                Some(item) => format!("{items} x {} ns per {item}", longest_ns / u64::from(items)),
                None => String::new(),
            };
            let [matching, order_entry, publisher] = pause.longest_us();
            table.row(cells![case, cycles, matching, order_entry, publisher, atomic]);
        }
        writeln!(f, "{table}")?;
        let mut table = report_table(["in a cluster", "cycles", "replication µs", "order entry µs", "publisher µs"]);
        for pause in &self.cluster {
            let [replication, order_entry, publisher] = pause.longest_us();
            table.row(cells![pause.case, pause.cycles, replication, order_entry, publisher]);
        }
        table.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Arguments, Command};
    use clap::Parser;
    use lockstep_bench::runner::Verdict;
    use std::path::PathBuf;

    #[test]
    fn every_case_has_its_effect_and_only_atomic_ones_may_be_long() {
        let directory = tempfile::tempdir().unwrap();
        let words = "bench pauses --shrink 1000 --rounds 1 --dir".split(' ').map(PathBuf::from);
        let words = words.chain([directory.path().join("bench")]);
        let Command::Pauses(arguments) = Arguments::parse_from(words).command else { unreachable!() };
        let mut report = run(&arguments).unwrap();
        assert!(report.failures.is_empty(), "{:#?}", report.failures);
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);

        for pause in report.pauses.iter_mut().chain(&mut report.cluster) {
            pause.longest_ns = PAUSE_NS_MAX + u64::from(pause.item.is_some());
            (pause.order_entry_longest_ns, pause.publisher_longest_ns) = (0, 0);
        }
        assert_eq!(report.verdict(), Verdict::Ok);
        report.cluster[0].publisher_longest_ns = PUBLISHER_NS_MAX + 1;
        assert_eq!(report.verdict(), Verdict::TargetMissed);
        report.cluster.clear();
        report.pauses.iter_mut().find(|pause| pause.item.is_none()).unwrap().longest_ns += 1;
        assert_eq!(report.verdict(), Verdict::TargetMissed);
    }

    #[test]
    fn a_long_cycle_counts_only_if_every_round_has_it() {
        assert_eq!(longest_of_minima(&[&[90, 5, 1], &[2, 6, 80]]).unwrap(), 5);
        assert!(longest_of_minima(&[&[1, 90], &[1]]).is_err());
    }

    #[test]
    fn the_reference_lists_every_case_in_its_section() {
        let page = include_str!("../../../../docs/reference/pauses.md");
        let (atomic, bounded) = page.split_once("\n## Bounded operations").unwrap();
        for case in cases::all() {
            let section = if case.item.is_some() { atomic } else { bounded };
            assert!(section.contains(&format!("\n| {} |", case.name)), "docs/reference/pauses.md: {}", case.name);
        }
        let (_, others) = page.split_once("\n## Other agents").unwrap();
        let listing = cases::all().filter(|case| case.lists_drop_copy).map(|case| case.name);
        for name in listing.chain(cluster::CASES.iter().map(|case| case.name)) {
            assert!(others.contains(&format!("\n| {name} |")), "docs/reference/pauses.md: {name}");
        }
    }
}
