//! Executes one run.

use crate::invariant::{Invariant, Violation};
use crate::journals;
use crate::plan::run::{Run, Summary};
use crate::trace::Trace;
use crate::world::{World, faults};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Runs a simulation. Afterwards `trace` has the last events, even if an invariant was violated.
pub fn simulate(run: &Run, trace: &Trace) -> Result<Summary, Violation> {
    let simulated = catch_unwind(AssertUnwindSafe(|| {
        if run.scenario.is_journals_only { journals::simulate(run, trace) } else { simulate_venue(run, trace) }
    }));
    simulated.unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
        Err(Violation::new(Invariant::NoPanic, text.unwrap_or("a panic without a message")))
    })
}

/// A venue with its clients and its operator.
fn simulate_venue(run: &Run, trace: &Trace) -> Result<Summary, Violation> {
    let world = World::new(run.seed, run.scenario, &run.without, trace);
    let mut world =
        world.map_err(|e| Violation::new(Invariant::ExpectedExit, format!("the simulator's own memory: {e}")))?;
    world.run(run.ticks * 1_000_000)?;
    faults::count_disk_faults(&world);
    Ok(summary(&world))
}

fn summary(world: &World) -> Summary {
    let checker = world.gateways.as_ref().map(|it| &it.checker);
    let sent = checker.iter().flat_map(|it| it.connections.values());
    let sent: usize = sent.map(|connection| connection.sent.len()).sum();
    Summary {
        digest: world.trace.digest(),
        simulated_ns: world.now_ns,
        steps: world.steps,
        starts: world.starts,
        requests: world.clients.iter().map(|it| it.requests).sum::<u64>() + sent as u64,
        records: world.auditor.records(),
        messages: world.auditor.compared_messages,
        feed_messages: world.feed_messages(),
        states: world.auditor.compared_states,
        commands: world.operator.completed,
        deduplicated: world.operator.deduplicated,
        broker_trades: world.auditor.broker_trades(),
        raised: world.operator.raised,
        raises_refused: world.operator.raises_refused,
        resumes: checker.map_or(0, |it| it.resumes),
        stale_requests: checker.map_or(0, |it| it.stale_requests),
        rolls_with_link: checker.map_or(0, |it| it.rolls_with_link),
        rolls_in_outage: checker.map_or(0, |it| it.rolls_in_outage),
        events: world.trace.event_count(),
        fired: world.trace.fired(),
        aimed: world.trace.aimed(),
    }
}
