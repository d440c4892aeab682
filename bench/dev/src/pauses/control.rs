//! The control worker's handlers without its loop, so that only the cases open and close days.

use lockstep_config::Config;
use lockstep_control::admin::socket::command_log::{REFUSALS_BURST, REFUSALS_PERIOD_NS};
use lockstep_control::admin::submit::Submitter;
use lockstep_control::admin::{BypassControl, CommandContext, Followed, Restarts};
use lockstep_control::disk_space::SpaceMonitor;
use lockstep_control::schedule::Schedule;
use lockstep_core::StateMachine;
use lockstep_pipeline::queries::{EngineQueries, QuerySlot, RecordResultReceiver};
use lockstep_pipeline::status::Status;
use lockstep_runtime::counters::Counters;
use lockstep_runtime::event_log::Bucket;
use lockstep_runtime::platform::SharedPlatform;
use lockstep_runtime::ring::Producer;
use lockstep_runtime::task::Steps;
use std::sync::Arc;

/// How the handlers are connected to the agents.
pub struct ControlEnds {
    pub operator: Producer,
    pub results: RecordResultReceiver,
    pub queries: Arc<QuerySlot>,
    pub status: Arc<Status>,
    pub space: SpaceMonitor,
}

/// The context of a standalone node. Its clock never advances, so no command times out.
pub fn context(
    config: Config,
    ends: ControlEnds,
    machine: &StateMachine,
    platform: SharedPlatform,
    counters: Counters,
) -> CommandContext {
    let steps = Steps::default();
    let (followed, passwords, _) = Followed::start(machine);
    CommandContext {
        queries: EngineQueries::new(ends.queries, steps.clone()),
        submitter: Submitter::new(ends.operator, ends.results, Arc::default(), steps.clone(), Arc::clone(&ends.status)),
        schedule: Schedule::new(config.day.clone(), None, 0, Arc::clone(&platform)),
        bypass: BypassControl { clients: None, peers: None, steps, captured_at_ns: 0 },
        refusals: Bucket::new(REFUSALS_BURST, REFUSALS_PERIOD_NS),
        restarts: Restarts::new(None),
        space: ends.space,
        status: ends.status,
        config,
        passwords,
        followed,
        counters,
        platform,
        must_compare_file: false,
        cluster: None,
        monitor: None,
        snapshots: None,
        export: None,
        feature_changes: Vec::new(),
        uploads: Default::default(),
        unfinished: Default::default(),
        forwarder: Default::default(),
        repeats: Default::default(),
    }
}
