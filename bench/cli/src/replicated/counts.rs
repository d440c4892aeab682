//! Counts the packets, system calls and context switches that one request costs. The host's noise barely changes them.

use super::venue::Venue;
use anyhow::Result;
use lockstep_bench::load::options::LoadOptions;
use lockstep_bench::load::run::run_marking;
use lockstep_bench::load::threads::ThreadSampler;
use lockstep_bench::measure::segments::Segments;
use lockstep_bench::measure::system_calls::SystemCalls;
use serde::Serialize;
use std::fmt::Display;

/// A count divided by the requests.
#[derive(Clone, PartialEq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Count {
    PerRequest(f64),
    /// With the reason.
    NotAvailable(String),
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct RequestCounts {
    /// On all connections of the nodes, the gateway, the clients and the subscriber, in both directions.
    pub segments: Count,
    /// Of all threads of the leader, like the context switches.
    pub system_calls: Count,
    pub context_switches: Count,
}

impl RequestCounts {
    /// Runs the load once, and counts from its first request to its last response. That includes the heartbeats.
    pub fn measure(venue: &Venue, options: &LoadOptions) -> Result<Self> {
        let leader = venue.leader_process()?;
        let hosts = venue.hosts();
        let counter = SystemCalls::start(leader);
        let mut threads = ThreadSampler::new(Some(leader), None);
        let mut readings = Vec::new();
        let outcome = run_marking(options, &mut || {
            let sampled = if threads.is_waiting() { threads.sample_before() } else { threads.sample_after() };
            let calls = counter.as_ref().map_err(reason).and_then(|counter| counter.count().map_err(reason));
            let segments = Segments::read(&hosts).map_err(|error| format!("sock_diag: {error}; load tcp_diag"));
            readings.push((segments, calls, sampled));
        })?;
        let [before, after] = <[_; 2]>::try_from(readings).expect("a complete run marks its start and its end");
        before.2.and(after.2)?;
        let threads = threads.finish().expect("both samples were taken").threads;
        let switches = threads.iter().map(|it| it.voluntary_switches + it.involuntary_switches).sum();
        let requests = outcome.report.counts.sent.max(1) as f64;
        let per_request = |count: Result<u64, String>| {
            count.map_or_else(Count::NotAvailable, |count| Count::PerRequest(count as f64 / requests))
        };
        Ok(Self {
            segments: per_request(before.0.and_then(|before| Ok(after.0?.since(&before)))),
            system_calls: per_request(before.1.and_then(|before| Ok(after.1? - before))),
            context_switches: per_request(Ok(switches)),
        })
    }
}

fn reason(error: impl Display) -> String {
    error.to_string()
}
