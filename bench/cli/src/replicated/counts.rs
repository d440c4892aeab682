//! Counts the packets, system calls and context switches that one request costs. The host's noise barely changes them.

use super::venue::Venue;
use anyhow::Result;
use lockstep_bench::load::options::LoadOptions;
use lockstep_bench::load::run::run_marking;
use lockstep_bench::load::threads::ThreadSampler;
use lockstep_bench::measure::segments::Segments;
use lockstep_bench::measure::system_calls::{SystemCalls, SystemCallsError};
use serde::Serialize;
use std::io;
use thiserror::Error;

/// A count divided by the requests.
#[derive(Clone, PartialEq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Count {
    PerRequest(f64),
    /// The reason why the count could not be taken.
    NotAvailable(String),
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct RequestCounts {
    /// TCP segments on all connections of the nodes, the gateway, the clients and the subscriber, in both directions.
    pub segments: Count,
    /// System calls and context switches are those of all threads of the leader.
    pub system_calls: Count,
    pub context_switches: Count,
}

/// The counters at the start or at the end of the load.
#[derive(Debug)]
struct Reading<'a> {
    segments: io::Result<Segments>,
    system_calls: Result<u64, CallCountError<'a>>,
    /// Whether the threads were sampled. The sampler keeps their figures.
    sampled: io::Result<()>,
}

#[derive(Debug, Error)]
enum CallCountError<'a> {
    #[error("{0}")]
    NotStarted(&'a SystemCallsError),
    #[error("{0}")]
    Read(io::Error),
}

impl RequestCounts {
    /// Runs the load once, and counts from its first request to its last response. That includes the heartbeats.
    pub fn measure(venue: &Venue, options: &LoadOptions) -> Result<Self> {
        let leader = venue.leader()?.id();
        let hosts = venue.hosts();
        let counter = SystemCalls::start(leader);
        let mut threads = ThreadSampler::new(Some(leader), None);
        let mut readings = Vec::new();
        let outcome = run_marking(options, &mut || {
            let sampled = if threads.is_waiting() { threads.sample_before() } else { threads.sample_after() };
            let system_calls = match &counter {
                Ok(counter) => counter.count().map_err(CallCountError::Read),
                Err(error) => Err(CallCountError::NotStarted(error)),
            };
            readings.push(Reading { segments: Segments::read(&hosts), system_calls, sampled });
        })?;
        let [before, after] = <[_; 2]>::try_from(readings).expect("a complete run marks its start and its end");
        before.sampled?;
        after.sampled?;
        let threads = threads.finish().expect("both samples were taken").threads;
        let switches = threads.iter().map(|it| it.voluntary_switches + it.involuntary_switches).sum();
        let requests = outcome.report.counts.sent.max(1) as f64;
        let per_request = |count: u64| Count::PerRequest(count as f64 / requests);
        let segments = match (before.segments, after.segments) {
            (Ok(before), Ok(after)) => per_request(after.since(&before)),
            (Err(error), _) | (_, Err(error)) => Count::NotAvailable(format!("sock_diag: {error}; load tcp_diag")),
        };
        let system_calls = match (before.system_calls, after.system_calls) {
            (Ok(before), Ok(after)) => per_request(after - before),
            (Err(error), _) | (_, Err(error)) => Count::NotAvailable(error.to_string()),
        };
        Ok(Self { segments, system_calls, context_switches: per_request(switches) })
    }
}
