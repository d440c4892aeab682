//! The figures of a load run, the conditions of the measurement, and whether the run is valid.

use super::intervals::IntervalSummary;
use super::options::{LoadOptions, Pace};
use super::recorder::{Counts, Recorder};
use super::refusal::Refusal;
use super::schedule::{Profile, requests_in};
use super::server::ServerReport;
use super::stream::{Class, Mix};
use super::threads::{OwnThreads, VenueThreads};
use crate::measure::hash::ResultHash;
use crate::measure::hgrm::write_hgrm;
use crate::measure::hlog::write_hlog;
use crate::measure::latency::{Bucket, CurvePoint, Latency, Summary};
use crate::measure::pauses::{Pauses, Spoiled};
use crate::measure::setting::Setting;
use crate::measure::stats::per_second;
use crate::runner::Report;
use crate::runner::table::latency_table;
use lockstep_net::DriverStats;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The report of a run, with its raw histograms.
#[derive(Debug)]
pub struct LoadOutcome {
    pub report: LoadReport,
    pub recorder: Recorder,
}

/// Latencies above which a response counts as slow, in ns.
pub const SLOW_NS: [u64; 6] = [50_000, 100_000, 200_000, 500_000, 1_000_000, 5_000_000];

pub(super) const LEFT_ORDERS: &str =
    "some of the load's orders are still open: cancel them with `lockstep admin mass-cancel` or `prepare-load`";

/// An open loop has kept up if the responses within the measurement are at most this far below its requests.
const SHORTFALL_PERCENT_MAX: u64 = 1;

/// A closed loop with fewer requests in flight is about latency, and does not try to saturate the venue.
const SATURATING_WINDOW_MIN: u64 = 128;

/// What has kept a run's throughput down.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Bottleneck {
    Venue,
    /// The generator's own delay can explain the missing responses, so the run says nothing about the venue.
    Generator,
}

/// Results of a run. Latencies are in ns, from the time at which a request was due to its response.
#[derive(Clone, Debug, Serialize)]
pub struct LoadReport {
    pub setting: Setting,
    pub pace: Pace,
    /// Only for an open loop.
    pub profile: Profile,
    pub mix: Mix,
    pub seed: u64,
    pub sessions: usize,
    pub idle_sessions: usize,
    pub warm_up_ns: u64,
    /// Shorter than requested if `is_interrupted`.
    pub duration_ns: u64,
    pub is_interrupted: bool,
    /// Whether the run could not cancel all its orders.
    pub has_left_orders: bool,
    /// The rate at which responses arrived during the measurement, without rejects.
    pub completed_per_s: u64,
    /// Whether that rate exceeds the offered one, because the warm-up has left a backlog.
    pub has_earlier_backlog: bool,
    /// `None` if an open loop has kept up, or a closed loop has kept its window full.
    pub bottleneck: Option<Bottleneck>,
    /// Whether the send delay is a large part of the latency.
    pub is_generator_late: bool,
    /// Whether the only fault is that a session's throttle has rejected requests.
    #[serde(skip)]
    pub(super) is_only_throttled: bool,
    pub counts: Counts,
    pub all: Summary,
    pub classes: BTreeMap<Class, Summary>,
    /// The generator's own delay: from when a request was due until it was passed to the driver, without the time in
    /// which the venue accepted no requests.
    pub send_delay: Summary,
    /// The host's pauses of the generator, including those in the warm-up.
    pub pauses: Pauses,
    pub spoiled: Spoiled,
    /// Number of system calls and bytes of the client's driver.
    pub driver_enters: u64,
    pub driver_bytes_sent: u64,
    pub driver_bytes_received: u64,
    /// The responses that were missing, refusals or unexpected. They are also in `invalid`.
    #[serde(skip)]
    pub faults: Vec<String>,
    /// Why the figures are not valid; empty for a valid run.
    pub invalid: Vec<String>,
    /// Hash of the sent requests. It is the same for the same seed, mix and number of requests.
    pub request_hash: ResultHash,
    /// The venue's counters, if they were requested.
    pub server: Option<ServerReport>,
    /// Context switches and page faults of the venue's threads, if its process id was given.
    pub venue_threads: Option<VenueThreads>,
    /// Context switches and page faults of the load generator's threads, if they are pinned.
    pub own_threads: Option<VenueThreads>,
    /// Number of responses that took longer than each value of `SLOW_NS`.
    pub slower: [u64; SLOW_NS.len()],
    /// Percentiles of all kinds of requests together.
    pub curve: Vec<CurvePoint>,
    pub buckets: Vec<Bucket>,
    pub intervals: Vec<IntervalSummary>,
}

/// Results that are not in the recorder.
pub(super) struct Observed {
    /// One hash per session, over its requests.
    pub fingerprints: Vec<u64>,
    pub stats: DriverStats,
    pub pauses: Pauses,
    /// The requests that were due within the measurement, but were never sent.
    pub unsent: u64,
    pub is_interrupted: bool,
    pub has_left_orders: bool,
    pub server: Option<ServerReport>,
    pub threads: Option<VenueThreads>,
    pub own_threads: Option<VenueThreads>,
}

impl LoadReport {
    pub(super) fn new(options: &LoadOptions, setting: Setting, recorder: &Recorder, observed: Observed) -> Self {
        let mut all = Latency::new();
        let mut classes = BTreeMap::new();
        for class in Class::ALL {
            let latency = recorder.latency(class);
            all.add(latency);
            if latency.count() > 0 {
                classes.insert(class, latency.summary());
            }
        }
        let mut request_hash = ResultHash::default();
        let Observed {
            fingerprints,
            stats,
            pauses,
            unsent,
            is_interrupted,
            has_left_orders,
            server,
            threads,
            own_threads,
        } = observed;
        fingerprints.into_iter().for_each(|fingerprint| request_hash.number(fingerprint));
        let curve = all.curve();
        let buckets = all.buckets();
        let slower = SLOW_NS.map(|ns| all.count_above(ns));
        let all = all.summary();
        let send_delay = recorder.send_delay().summary();
        let duration_ns = recorder.span().to_ns - recorder.span().from_ns;
        let spoiled = match options.pace {
            Pace::Rate { .. } => pauses.in_open_loop(),
            Pace::Window { requests } => {
                pauses.in_closed_loop((requests * options.logins.len()) as u64, recorder.counts.sent)
            }
        };
        let faults = faults(&recorder.counts, &recorder.refusals, options.logins.len(), all.count);
        let late = late_generator(options.pace, &all, &send_delay, &spoiled);
        let due = send_delay.count + unsent;
        let [due_per_s, completed_per_s] = [due, recorder.answered].map(|count| per_second(count, duration_ns));
        let bottleneck = match options.pace {
            Pace::Rate { per_s } => open_bottleneck(options.profile, per_s, recorder, due),
            Pace::Window { requests } => {
                // Little's law gives the mean number of requests in flight.
                let window = (requests * options.logins.len()) as u64;
                let is_half_empty = requests_in(all.mean, completed_per_s) < window / 2;
                (window >= SATURATING_WINDOW_MIN && is_half_empty).then_some(Bottleneck::Generator)
            }
        };
        let behind = bottleneck.map(|bottleneck| match bottleneck {
            Bottleneck::Generator if matches!(options.pace, Pace::Window { .. }) => format!(
                "the generator kept only {} requests in flight, so the server may complete more than \
                 {completed_per_s} requests/s: give the generator a dedicated core",
                requests_in(all.mean, completed_per_s)
            ),
            Bottleneck::Venue if recorder.counts.failovers > 0 => format!(
                "the leader changed, and only {completed_per_s} of {due_per_s} requests/s were completed: repeat the run"
            ),
            Bottleneck::Venue => format!(
                "the venue completed only {completed_per_s} of {due_per_s} requests/s, so the latency grows with the \
                 duration: lower the rate, or find the highest one with --sweep"
            ),
            Bottleneck::Generator => format!(
                "the generator fell up to {} ms behind, so only {completed_per_s} of {due_per_s} requests/s were \
                 completed: give it a dedicated core or lower the rate",
                recorder.own_delay_ns_max() / 1_000_000
            ),
        });
        Self {
            setting,
            pace: options.pace,
            profile: options.profile,
            mix: options.mix,
            seed: options.seed,
            sessions: options.logins.len(),
            idle_sessions: options.idle_logins.len(),
            warm_up_ns: ns(options.warm_up),
            duration_ns,
            is_interrupted,
            has_left_orders,
            completed_per_s,
            has_earlier_backlog: matches!(options.pace, Pace::Rate { .. })
                && recorder.answered > due + tolerated(options.profile, due),
            bottleneck,
            is_generator_late: late.is_some(),
            is_only_throttled: faults.len() == 1 && recorder.refusals.contains_key(&Refusal::THROTTLED),
            counts: recorder.counts,
            all,
            classes,
            send_delay,
            driver_enters: stats.enters,
            driver_bytes_sent: stats.bytes_sent,
            driver_bytes_received: stats.bytes_received,
            // Rejected or lost requests also lower the rate, but need another remedy.
            invalid: if faults.is_empty() { Vec::from_iter(behind.or(late)) } else { faults.clone() },
            faults,
            pauses,
            spoiled,
            request_hash,
            server,
            venue_threads: threads,
            own_threads,
            slower,
            curve,
            buckets,
            intervals: recorder.intervals().summaries(),
        }
    }

    pub fn is_valid(&self) -> bool {
        self.invalid.is_empty()
    }

    /// A line that explains why nothing has traded in a run with one session. Otherwise empty.
    pub(super) fn trading_note(&self) -> &'static str {
        if self.sessions == 1 && self.counts.executions == 0 && self.classes.contains_key(&Class::Cross) {
            "nothing has traded: the venue prevents self-trades, so trades need the sessions of two firms\n"
        } else {
            ""
        }
    }
}

impl LoadOutcome {
    /// Writes `PREFIX-CLASS.hgrm` for each measured kind of request, and `PREFIX-all.hgrm`. Returns the paths.
    pub fn write_hgrm_files(&self, prefix: &Path) -> io::Result<Vec<PathBuf>> {
        let mut all = Latency::new();
        let mut paths = Vec::new();
        for class in Class::ALL {
            let latency = self.recorder.latency(class);
            all.add(latency);
            if latency.count() > 0 {
                paths.push(write_one(prefix, class.name(), latency)?);
            }
        }
        paths.push(write_one(prefix, "all", &all)?);
        Ok(paths)
    }

    /// Writes the histograms of the intervals, for all kinds of requests together, as an interval log.
    pub fn write_hlog_file(&self, path: &Path) -> io::Result<()> {
        let mut file = BufWriter::new(File::create(path)?);
        let intervals = self.recorder.intervals();
        let length = Duration::from_nanos(intervals.length_ns());
        let pieces = intervals.iter().map(|(from_ns, latency)| (Duration::from_nanos(from_ns), length, latency));
        write_hlog(pieces, &mut file)?;
        file.flush()
    }
}

fn write_one(prefix: &Path, name: &str, latency: &Latency) -> io::Result<PathBuf> {
    let mut file_name = prefix.file_name().unwrap_or_default().to_os_string();
    file_name.push(format!("-{name}.hgrm"));
    let path = prefix.with_file_name(file_name);
    let mut file = BufWriter::new(File::create(&path)?);
    write_hgrm(latency, &mut file)?;
    file.flush()?;
    Ok(path)
}

/// By how many the responses of an open loop may differ from the `due` requests of its measurement.
fn tolerated(profile: Profile, due: u64) -> u64 {
    // The responses to the last request or burst may arrive just after the end.
    let burst = if let Profile::Bursts { requests } = profile { requests } else { 1 };
    due * SHORTFALL_PERCENT_MAX / 100 + burst
}

/// Compares the responses of an open loop with the `due` requests of its measurement.
fn open_bottleneck(profile: Profile, per_s: u64, recorder: &Recorder, due: u64) -> Option<Bottleneck> {
    let tolerated = tolerated(profile, due);
    let missing = due.saturating_sub(recorder.answered + recorder.skipped);
    if missing <= tolerated {
        None
    } else if missing <= tolerated.saturating_add(requests_in(recorder.own_delay_ns_max(), per_s)) {
        Some(Bottleneck::Generator)
    } else {
        Some(Bottleneck::Venue)
    }
}

/// Whether a percentile of the send delay is too large a part of the same percentile of the latency.
pub(super) fn is_late(delay_ns: u64, latency_ns: u64) -> bool {
    delay_ns.saturating_mul(10) > latency_ns
}

/// Says so if the generator's own delay is a large part of the latency.
fn late_generator(pace: Pace, all: &Summary, send_delay: &Summary, spoiled: &Spoiled) -> Option<String> {
    let is_open = matches!(pace, Pace::Rate { .. });
    // A pause delays the generator too, so its send delay is checked at a percentile that pauses have not spoiled.
    let (name, delay_ns, latency_ns) = if !spoiled.contains("p99") {
        ("p99", send_delay.p99, all.p99)
    } else if !spoiled.contains("p90") {
        ("p90", send_delay.p90, all.p90)
    } else {
        ("p50", send_delay.p50, all.p50)
    };
    (is_open && is_late(delay_ns, latency_ns)).then(|| {
        format!(
            "the generator's {name} send delay of {delay_ns} ns exceeds a tenth of the {name} of {latency_ns} ns: \
             give it a dedicated core or lower the rate"
        )
    })
}

/// The responses that were missing, refusals or unexpected, in a run that measured `measured` requests.
fn faults(counts: &Counts, refusals: &BTreeMap<Refusal, u64>, sessions: usize, measured: u64) -> Vec<String> {
    let mut why = Vec::from_iter((measured == 0).then(|| "nothing was measured".to_owned()));
    for (refusal, count) in refusals {
        // A lone session has no other firm to trade with, and the report says that nothing has traded.
        let is_expected = *refusal == Refusal::DAY_ENDED || (*refusal == Refusal::SELF_TRADE && sessions == 1);
        if !is_expected {
            why.push(format!("{count} orders were {refusal}"));
        }
    }
    for (count, what) in [
        (counts.timed_out, "requests got no response: check `lockstep cluster status` and the nodes' logs"),
        (counts.executed_by_others, "orders traded that should only rest: another client has orders near --price"),
        (counts.out_of_order, "responses were out of order or unsolicited"),
        (counts.unreadable, "responses could not be parsed"),
        (
            counts.unfilled,
            "pairs of orders did not trade: the instrument is in an auction, or --price is outside its band",
        ),
    ] {
        if count > 0 {
            why.push(format!("{count} {what}"));
        }
    }
    why
}

fn ns(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

impl Report for LoadReport {
    fn setting(&self) -> Option<&Setting> {
        Some(&self.setting)
    }

    fn invalid_reasons(&self) -> Vec<String> {
        self.invalid.clone()
    }
}

impl fmt::Display for LoadReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.pace {
            Pace::Rate { per_s } => {
                write!(f, "open loop, {per_s} requests/s, {}", self.profile)?;
            }
            Pace::Window { requests } => write!(f, "closed loop, {requests} in flight per session")?,
        }
        let Counts { sent, completed, stalls, executions, ignored, .. } = self.counts;
        writeln!(
            f,
            " · {} session(s), {} idle · {} ms measured after {} ms · seed {}",
            self.sessions,
            self.idle_sessions,
            self.duration_ns / 1_000_000,
            self.warm_up_ns / 1_000_000,
            self.seed
        )?;
        if self.is_interrupted {
            writeln!(f, "interrupted: these are the results so far")?;
        }
        if self.has_left_orders {
            writeln!(f, "{LEFT_ORDERS}")?;
        }
        if self.counts.failovers > 0 {
            let count = self.counts.failovers;
            writeln!(f, "sessions followed a new leader {count} time(s); the latencies include the outage")?;
        }
        let classes = self.classes.iter().map(|(class, summary)| (class.name(), summary));
        let totals = [("all", &self.all), ("send delay", &self.send_delay)];
        write!(f, "{}{}", latency_table(classes.chain(totals)), self.pauses.explain(&self.spoiled))?;
        writeln!(
            f,
            "{sent} sent, {completed} completed, {}/s · {} trades · {stalls} stalls · {} driver calls · request hash {}",
            self.completed_per_s,
            executions / 2,
            self.driver_enters,
            self.request_hash
        )?;
        if self.has_earlier_backlog {
            writeln!(f, "that rate includes late responses to requests from before the measurement: raise --warm-up")?;
        }
        if ignored > 0 {
            writeln!(f, "{ignored} cancels and replaces got no response, because their orders had already ended")?;
        }
        write!(f, "{}", self.trading_note())?;
        if let Some(server) = &self.server {
            writeln!(f, "{server}")?;
        }
        if let Some(threads) = &self.venue_threads {
            writeln!(f, "\nthe venue\n{threads}")?;
        }
        if let Some(threads) = &self.own_threads {
            write!(f, "\nthe load generator\n{}", OwnThreads(threads))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PACE: Pace = Pace::Rate { per_s: 1 };

    fn summary(p99: u64) -> Summary {
        Summary { count: 1, p99, ..Summary::default() }
    }

    #[test]
    fn the_send_delay_is_checked_below_the_spoiled_percentiles() {
        let spoiled = Pauses { observed_ns: 100, total_ns: 1, ..Pauses::default() }.in_open_loop();
        for (p90, is_late) in [(10, false), (11, true)] {
            let all = Summary { p90: 100, ..summary(1000) };
            let send_delay = Summary { p90, ..summary(900) };
            assert_eq!(late_generator(PACE, &all, &send_delay, &spoiled).is_some(), is_late);
        }
    }

    #[test]
    fn a_late_generator_makes_an_open_loop_invalid() {
        let late = |pace, delay| late_generator(pace, &summary(1000), &summary(delay), &Spoiled::default());
        assert_eq!(late(PACE, 100), None);
        assert!(late(PACE, 101).is_some_and(|why| why.contains("send delay of 101 ns")));
        assert_eq!(late(Pace::Window { requests: 1 }, 101), None);
    }

    #[test]
    fn everything_unexpected_is_a_fault() {
        let counts = Counts { unfilled: 2, out_of_order: 3, unreadable: 4, timed_out: 5, ..Counts::default() };
        let refusals = [Refusal::Rejected(2), Refusal::Canceled(b'S'), Refusal::SELF_TRADE, Refusal::DAY_ENDED];
        let refusals = BTreeMap::from(refusals.map(|refusal| (refusal, 1)));
        assert_eq!(faults(&counts, &refusals, 2, 1).len(), 7);
        assert_eq!(faults(&counts, &refusals, 1, 1).len(), 6, "a lone session cannot avoid self-trade prevention");
        assert_eq!(faults(&Counts::default(), &BTreeMap::new(), 2, 0), ["nothing was measured"]);
    }
}
