//! An agent and its position in the shutdown order, which is the same for threaded and stepped
//! nodes.

use lockstep_config::AgentName;
use lockstep_runtime::agent::{Agent, Now, Stop};
use lockstep_runtime::fatal::Fatal;

/// Creates an agent on the thread that will run it, because an io_uring ring belongs to its thread.
pub type MakeAgent = Box<dyn FnOnce() -> Result<Box<dyn Agent>, Fatal> + Send>;

/// Wraps an agent that can be created on any thread.
pub(crate) fn prebuilt<A: Agent + Send + 'static>(agent: A) -> MakeAgent {
    Box::new(move || Ok(Box::new(agent)))
}

/// Returns an agent's position in the shutdown order: pipeline order, with order entry after the
/// stream store because it sends the last responses.
fn stop_order(name: AgentName) -> usize {
    match name {
        AgentName::Sequencer => 0,
        AgentName::Journal => 1,
        AgentName::Consensus => 2,
        AgentName::Engine => 3,
        AgentName::Stream => 4,
        AgentName::OrderEntry => 5,
        AgentName::Snapshot => 6,
        AgentName::Publisher => 7,
        AgentName::FeedServer => 8,
    }
}

/// Marks the optional agents that a node lacks as finished, so that later ones do not wait for them at a shutdown.
pub(crate) fn skip_absent_agents(stop: &Stop, agents: &[(AgentName, MakeAgent)]) {
    for name in AgentName::OPTIONAL {
        if agents.iter().all(|(present, _)| *present != name) {
            stop.set_finished(stop_order(name));
        }
    }
}

/// How long the engine keeps its thread before the other agents run again.
const ENGINE_SLICE_NS: u64 = 1_000_000;

/// Runs one duty cycle of each agent on a thread. Returns the work count.
///
/// During a long batch the other agents keep running, as if the engine had its own thread, so
/// heartbeats, replication and client connections do not depend on batch duration. A hung engine
/// never yields, so its thread stops sending heartbeats.
#[inline]
pub fn run_cycle(stages: &mut [Stage], mut clock: impl FnMut() -> Now) -> Result<usize, Fatal> {
    let mut now = clock();
    let mut work = 0;
    for at in 0..stages.len() {
        if stages[at].name != AgentName::Engine {
            work += stages[at].agent.do_work(now)?;
            continue;
        }
        let (before, rest) = stages.split_at_mut(at);
        let (engine, after) = rest.split_at_mut(1);
        let mut result = Ok(());
        work += engine[0].agent.do_work_yielding(now, &mut || {
            let later = clock();
            if result.is_ok() && later.monotonic_ns - now.monotonic_ns >= ENGINE_SLICE_NS {
                let mut others = after.iter_mut().chain(before.iter_mut());
                result = others.try_for_each(|stage| stage.agent.do_work(later).map(drop));
                now = clock();
            }
        })?;
        result?;
    }
    Ok(work)
}

/// An agent and its shutdown progress.
pub struct Stage {
    name: AgentName,
    pub(super) agent: Box<dyn Agent>,
    /// Set once the agent has been notified of the shutdown.
    stopping: Option<StopReport>,
}

impl std::fmt::Debug for Stage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Stage({:?})", self.name)
    }
}

impl Stage {
    pub fn new(name: AgentName, agent: Box<dyn Agent>) -> Self {
        Self { name, agent, stopping: None }
    }

    pub fn name(&self) -> AgentName {
        self.name
    }

    pub fn is_finished(&self, stop: &Stop) -> bool {
        stop.is_finished(stop_order(self.name))
    }

    /// Runs one duty cycle, in normal operation or during shutdown. Returns the work count.
    pub fn do_work(&mut self, now: Now, stop: &Stop) -> Result<usize, Fatal> {
        let work = if !stop.is_requested() { self.agent.do_work(now) } else { self.stop_work(now, stop) };
        work.map_err(Fatal::after_recovery)
    }

    /// Runs one duty cycle of a clean shutdown. Agents finish in pipeline order; downstream agents
    /// keep working until their input is drained.
    pub(super) fn stop_work(&mut self, now: Now, stop: &Stop) -> Result<usize, Fatal> {
        let position = stop_order(self.name);
        let Some(report) = &mut self.stopping else {
            self.agent.on_stop_requested();
            stop.set_notified();
            self.stopping = Some(StopReport::new(now));
            return Ok(1);
        };
        if stop.is_finished(position) {
            return Ok(0);
        }
        // Check before doing the work, so that all output of the finished upstream agents is
        // already in this agent's input.
        let may_finish = stop.may_finish(position);
        let work = self.agent.do_work(now)?;
        if may_finish {
            if self.agent.on_stop(now)? {
                stop.set_finished(position);
                return Ok(work + 1);
            }
            report.poll(now, self.agent.as_ref());
        }
        Ok(work)
    }
}

/// Logs which agent a slow shutdown is waiting for, and why. Agents finish one at a time, so only
/// one logs.
#[derive(Debug)]
struct StopReport {
    begun: Now,
    due_ns: u64,
}

impl StopReport {
    const PERIOD_NS: u64 = 1_000_000_000;

    fn new(begun: Now) -> Self {
        Self { begun, due_ns: begun.monotonic_ns + Self::PERIOD_NS }
    }

    fn poll(&mut self, now: Now, agent: &dyn Agent) {
        if let Some(seconds) = self.due(now) {
            let (agent, awaits) = (agent.name(), agent.awaits());
            tracing::warn!(seconds, agent, "still stopping, waiting for {awaits}");
        }
    }

    /// If a report is due, returns the seconds since the shutdown began.
    fn due(&mut self, now: Now) -> Option<u64> {
        if now.monotonic_ns < self.due_ns {
            return None;
        }
        self.due_ns = now.monotonic_ns + Self::PERIOD_NS;
        Some((now.monotonic_ns - self.begun.monotonic_ns) / Self::PERIOD_NS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_stop_is_reported_once_a_second() {
        let at = |ms: u64| Now { monotonic_ns: 5_000_000_000 + ms * 1_000_000 };
        let mut report = StopReport::new(at(0));
        let reports: Vec<_> =
            [0, 999, 1_000, 1_500, 1_999, 2_000, 7_300, 7_400].into_iter().map(|ms| report.due(at(ms))).collect();
        let expected = [None, None, Some(1), None, None, Some(2), Some(7), None];
        assert_eq!(reports, expected);
    }
}
