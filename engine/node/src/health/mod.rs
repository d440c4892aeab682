//! Reports the node's state and heartbeat in the metrics file, and to systemd (sd_notify(3)); decision 0094.
//!
//! It has its own thread, which never touches the data directory, so it also reports during recovery and while a disk
//! is stalled. It feeds the watchdog only while every thread of the order path, and the control thread, makes progress.

mod notify;
mod watch;

pub use notify::Notifier;
pub(crate) use watch::STOP_TIMEOUT;

use lockstep_pipeline::status::Status;
use lockstep_runtime::agent::Now;
use lockstep_runtime::counters::{Counter, Counters};
use lockstep_runtime::health::{HEARTBEAT_PERIOD, NodeState, heartbeat_clock_ns};
use lockstep_runtime::platform::SharedPlatform;
use lockstep_runtime::pulse::Pulse;
use lockstep_runtime::worker::{Wake, Worker, start_worker};
use sd_notify::NotifyState;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;
use watch::{Sample, Stall, Verdict, Watch};

/// The watchdog is fed this many times within its timeout, if that is more often than the heartbeat.
const FEEDS_PER_TIMEOUT: u32 = 4;
const PERIOD_MIN: Duration = Duration::from_millis(10);

/// The main thread's handle. Dropping it ends the reports.
#[derive(Debug)]
pub struct HealthReporter(Arc<Mutex<Reporter>>);

impl HealthReporter {
    /// Starts the thread, in the state `starting`.
    pub fn start(counters: &Counters, platform: &SharedPlatform) -> std::io::Result<Self> {
        let watchdog = sd_notify::watchdog_enabled();
        let period = watchdog.map_or(HEARTBEAT_PERIOD, |timeout| timeout / FEEDS_PER_TIMEOUT);
        let period = period.clamp(PERIOD_MIN, HEARTBEAT_PERIOD);
        let notifier = std::env::var_os("NOTIFY_SOCKET").and_then(|address| {
            Notifier::new(&address).inspect_err(|error| tracing::warn!(%error, "cannot use NOTIFY_SOCKET")).ok()
        });
        let reporter = Arc::new(Mutex::new(Reporter {
            watch: Watch::new(period),
            state: counters.state(),
            heartbeat: counters.heartbeat(),
            has_watchdog: watchdog.is_some(),
            threads: Vec::new(),
            cluster: None,
            stall: None,
            notifier,
            sent: None,
            has_sent_ready: false,
            is_restarting: false,
        }));
        let worker = HealthWorker { reporter: Arc::downgrade(&reporter), period };
        start_worker(worker, platform, &Arc::default())?;
        Ok(Self(reporter))
    }

    /// Reports a new state before it returns.
    pub fn set_state(&self, state: NodeState) {
        let mut reporter = lock(&self.0);
        let verdict = reporter.watch.set_state(state);
        reporter.report(verdict);
    }

    /// Suppresses `STOPPING=1`, after which systemd would wait for the process to exit, and then kill it.
    pub fn set_restarting(&self) {
        lock(&self.0).is_restarting = true;
    }

    /// Adds a thread of the order path.
    pub fn watch(&self, name: String, pulse: Arc<Pulse>) {
        let thread = Watched { name, pulse, last: 0, is_control: false };
        lock(&self.0).threads.push(thread);
    }

    /// Adds the control thread.
    pub fn watch_control(&self, pulse: Arc<Pulse>) {
        let name = "operator (admin commands, calendar)".to_owned();
        lock(&self.0).threads.push(Watched { name, pulse, last: 0, is_control: true });
    }

    /// Adds the leader to the status line of a cluster node.
    pub fn show_leader(&self, status: Arc<Status>) {
        lock(&self.0).cluster = Some(status);
    }
}

fn lock(reporter: &Mutex<Reporter>) -> MutexGuard<'_, Reporter> {
    reporter.lock().unwrap_or_else(PoisonError::into_inner)
}

struct HealthWorker {
    reporter: Weak<Mutex<Reporter>>,
    period: Duration,
}

impl Worker for HealthWorker {
    fn name(&self) -> &'static str {
        "health"
    }

    fn do_work(&mut self, _: Now) -> Wake {
        let Some(reporter) = self.reporter.upgrade() else {
            return Wake::Over;
        };
        lock(&reporter).sample();
        Wake::After(self.period)
    }
}

#[derive(Debug)]
struct Watched {
    name: String,
    pulse: Arc<Pulse>,
    last: u64,
    is_control: bool,
}

/// The content of the status line.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Summary {
    state: NodeState,
    stall: Option<Stall>,
    /// Cluster only: whether this node leads, and the known leader (0 = none).
    leadership: Option<(bool, u64)>,
}

/// The lock around it makes the main thread and the health thread one writer of the cells.
#[derive(Debug)]
struct Reporter {
    watch: Watch,
    state: Counter,
    heartbeat: Counter,
    has_watchdog: bool,
    threads: Vec<Watched>,
    cluster: Option<Arc<Status>>,
    /// The stall of the previous report.
    stall: Option<Stall>,
    notifier: Option<Notifier>,
    /// What the service manager has received. A notification that fails is repeated with the next report.
    sent: Option<Summary>,
    has_sent_ready: bool,
    is_restarting: bool,
}

impl Reporter {
    fn sample(&mut self) {
        let samples = self.threads.iter_mut().map(|thread| {
            let pulse = thread.pulse.get();
            let is_silent = std::mem::replace(&mut thread.last, pulse) == pulse;
            // An idle control thread may sleep through a sample, which must not cost a read of /proc.
            let is_blocked = is_silent && (!thread.is_control || self.stall.is_some()) && thread.pulse.is_blocked();
            Sample { pulse, is_blocked, is_control: thread.is_control }
        });
        let verdict = self.watch.handle_samples(samples);
        self.report(verdict);
    }

    fn report(&mut self, verdict: Verdict) {
        let Verdict { state, stall, .. } = verdict;
        self.state.set(state as u64);
        self.heartbeat.set(heartbeat_clock_ns());
        let cluster = self.cluster.as_ref();
        let leadership = cluster.map(|status| (status.leading().is_some(), status.leader()));
        let summary = Summary { state, stall, leadership };
        match (std::mem::replace(&mut self.stall, stall), stall) {
            (None, Some(_)) => {
                let line = self.status_line(summary);
                tracing::warn!("this node is not ready, because it is {line}");
            }
            (Some(_), None) if state != NodeState::Stopping => {
                tracing::info!("resolved: every thread makes progress again");
            }
            _ => {}
        }
        let line = (self.sent != Some(summary)).then(|| self.status_line(summary));
        let Some(notifier) = &mut self.notifier else {
            self.sent = Some(summary);
            return;
        };
        if let Some(line) = line
            && notifier.send(&NotifyState::Status(&line))
            && (state != NodeState::Stopping || self.is_restarting || notifier.send(&NotifyState::Stopping))
        {
            self.sent = Some(summary);
        }
        if verdict.is_started && !self.has_sent_ready {
            self.has_sent_ready = notifier.send(&NotifyState::Ready);
        }
        if verdict.feeds_watchdog && self.has_watchdog {
            notifier.send(&NotifyState::Watchdog);
        }
    }

    fn status_line(&self, summary: Summary) -> String {
        if let Some(Stall { thread, is_blocked }) = summary.stall {
            let what = if is_blocked { "is blocked in I/O" } else { "makes no progress" };
            return format!("stalled: thread {} {what}", self.threads[thread].name);
        }
        match (summary.state, summary.leadership) {
            (NodeState::Running, Some((true, _))) => "running as leader".to_owned(),
            (NodeState::Running, Some((false, 0))) => "running without a leader".to_owned(),
            (NodeState::Running, Some((false, node))) => format!("running; node {node} is leader"),
            (state, _) => state.name().replace('_', " "),
        }
    }
}
