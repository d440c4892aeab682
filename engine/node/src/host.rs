//! Runs agents on threads: CPU pinning, the duty cycle, idle strategies and clean shutdown.
#![expect(clippy::disallowed_methods, reason = "runs agents on threads; the simulator steps them instead")]

use crate::stage::MakeAgent;
use crate::stage::{Stage, run_cycle};
use lockstep_config::{AgentName, Idle, ThreadConfig};
use lockstep_net::{WaitSet, Waker};
use lockstep_runtime::agent::{Now, Stop};
use lockstep_runtime::fatal::Fatal;
use lockstep_runtime::platform::SharedPlatform;
use lockstep_runtime::process::affinity;
use lockstep_runtime::process::capabilities::{self, Retain};
use lockstep_runtime::pulse::Pulse;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

/// Runs the agents of a thread until the node stops. A thread that parks needs the `waker` that its agents' producers
/// call.
pub fn run_thread(
    config: &ThreadConfig,
    agents: Vec<(AgentName, MakeAgent)>,
    waker: Option<Waker>,
    stop: &Arc<Stop>,
    platform: &SharedPlatform,
    pulse: &Pulse,
) {
    pulse.attach();
    take_core(config.core, config.nice);
    // Order entry needs capabilities to attach kernel bypass, and drops them afterwards.
    if !config.agents.contains(&AgentName::OrderEntry) {
        capabilities::restrict(Retain::Nothing);
    }
    let idler = Idler::new(config.idle, waker, Parker::timeouts(&config.agents));
    if let Err(fatal) = run_stages(idler, agents, stop, platform, pulse) {
        stop.fail(fatal);
    }
}

/// Pins the calling thread and sets its nice value, as far as the host allows.
pub fn take_core(core: Option<u32>, nice: Option<i32>) {
    if let Some(core) = core
        && !core_affinity::set_for_current(core_affinity::CoreId { id: core as usize })
    {
        tracing::warn!(core, "cannot pin this thread to its core; it runs unpinned");
    }
    affinity::take_nice(nice);
}

/// Order entry comes last, because its driver may perform the wait itself.
fn prepare_wait(stages: &mut [Stage], wait: &mut WaitSet) {
    for stage in stages.iter_mut().rev() {
        stage.agent.prepare_wait(wait);
    }
}

fn now(platform: &SharedPlatform) -> Now {
    Now { monotonic_ns: platform.monotonic_ns() }
}

fn run_stages(
    mut idler: Idler,
    agents: Vec<(AgentName, MakeAgent)>,
    stop: &Arc<Stop>,
    platform: &SharedPlatform,
    pulse: &Pulse,
) -> Result<(), Fatal> {
    let mut stages = Vec::with_capacity(agents.len());
    for (name, make) in agents {
        stages.push(Stage::new(name, make()?));
    }
    let stages = &mut stages[..];
    while !stop.is_requested() {
        let work = run_cycle(stages, || pulse.beat(now(platform)))?;
        idler.after(work, |wait| prepare_wait(stages, wait));
    }
    drain(stages, stop, platform)
}

/// How long an idle thread sleeps during shutdown. `sched_yield` is not enough: on Linux 6.18 with
/// autogroup, yielding threads starved the kernel's workers on both cores for up to 25 s, including
/// the one that completes the last write.
pub const STOP_PAUSE: Duration = Duration::from_micros(50);

/// Drains the agents for a clean shutdown ([`Stage::stop_work`]).
fn drain(stages: &mut [Stage], stop: &Arc<Stop>, platform: &SharedPlatform) -> Result<(), Fatal> {
    while !stop.has_failed() && !stages.iter().all(|stage| stage.is_finished(stop)) {
        let at = now(platform);
        let mut work = 0;
        for stage in stages.iter_mut() {
            work += stage.stop_work(at, stop)?;
        }
        if work == 0 {
            std::thread::sleep(STOP_PAUSE);
        }
    }
    Ok(())
}

/// Applies the idle strategy when a duty cycle finds no work.
#[derive(Debug)]
pub struct Idler {
    idle: Idle,
    /// Consecutive duty cycles without work.
    empty: u64,
    /// Only for `park`.
    parker: Option<Parker>,
}

/// The idle strategy `park`. It announces a wait after one empty duty cycle, and sleeps after the next. That cycle
/// finds whatever arrived too early to cause a wake-up.
#[derive(Debug)]
struct Parker {
    wait: WaitSet,
    is_announced: bool,
    /// The timeout of the next wait.
    timeout: Duration,
    timeouts: RangeInclusive<Duration>,
}

impl Parker {
    /// The first park after work ends after this time, and each further one after twice the last. Requests, replication
    /// and disk completions wake the thread. The timeout is for timers, and for producers that wait for space.
    const TIMEOUT_MIN: Duration = Duration::from_millis(1);
    const TIMEOUT_MAX: Duration = Duration::from_millis(5);
    /// No order waits for the feed's agents, and they limit a wait themselves for their short timers.
    const FEED_TIMEOUT_MAX: Duration = Duration::from_millis(50);
    /// The stream store is woken whenever something waits for it. Otherwise it works in large steps, because each
    /// wake-up may take the core from an agent of the order path.
    const STREAM_TIMEOUT: Duration = Duration::from_millis(10);

    /// The first and the longest timeout of a thread with these agents.
    fn timeouts(agents: &[AgentName]) -> RangeInclusive<Duration> {
        if agents == [AgentName::Stream] {
            Self::STREAM_TIMEOUT..=Self::STREAM_TIMEOUT
        } else if agents.iter().all(|name| AgentName::FEED.contains(name)) {
            Self::TIMEOUT_MIN..=Self::FEED_TIMEOUT_MAX
        } else {
            Self::TIMEOUT_MIN..=Self::TIMEOUT_MAX
        }
    }

    fn new(waker: Waker, timeouts: RangeInclusive<Duration>) -> Self {
        Self { wait: WaitSet::new(waker), is_announced: false, timeout: *timeouts.start(), timeouts }
    }

    #[inline]
    fn after_work(&mut self) {
        if std::mem::take(&mut self.is_announced) {
            self.wait.cancel();
        }
        self.timeout = *self.timeouts.start();
    }

    fn after_empty_cycle(&mut self, prepare: impl FnOnce(&mut WaitSet)) {
        if !self.is_announced {
            self.is_announced = true;
            return self.wait.begin(self.timeout);
        }
        prepare(&mut self.wait);
        self.wait.wait();
        self.is_announced = false;
        self.timeout = (self.timeout * 2).min(*self.timeouts.end());
    }
}

impl Idler {
    const BACKOFF_SPINS: u64 = 1_000;
    const BACKOFF_YIELDS: u64 = 1_100;

    pub fn new(idle: Idle, waker: Option<Waker>, timeouts: RangeInclusive<Duration>) -> Self {
        Self { idle, empty: 0, parker: waker.map(|waker| Parker::new(waker, timeouts)) }
    }

    /// `prepare` adds the thread's event sources to a wait.
    #[inline]
    pub fn after(&mut self, work: usize, prepare: impl FnOnce(&mut WaitSet)) {
        if work != 0 {
            if let Some(parker) = &mut self.parker {
                parker.after_work();
            }
            self.empty = 0;
            return;
        }
        self.empty += 1;
        match self.idle {
            Idle::Spin => std::hint::spin_loop(),
            Idle::Yield => std::thread::yield_now(),
            Idle::Backoff if self.empty < Self::BACKOFF_SPINS => std::hint::spin_loop(),
            Idle::Backoff if self.empty < Self::BACKOFF_YIELDS => std::thread::yield_now(),
            Idle::Backoff => std::thread::sleep(Duration::from_micros(50)),
            Idle::Park => {
                let parker = self.parker.as_mut().expect("a thread that parks has a waker");
                parker.after_empty_cycle(prepare);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_runtime::agent::Agent;
    use lockstep_runtime::platform::ThisMachine;
    use std::sync::atomic::AtomicUsize;
    use std::sync::atomic::Ordering;
    use std::time::Instant;

    const WAIT_NS: u64 = 100_000_000;

    /// An agent whose shutdown waits for an external event, as the journal's does for the disk.
    struct Waiting {
        since_ns: Option<u64>,
        cycles: Arc<AtomicUsize>,
    }

    impl Agent for Waiting {
        fn name(&self) -> &'static str {
            "waiting"
        }
        fn do_work(&mut self, _: Now) -> Result<usize, Fatal> {
            self.cycles.fetch_add(1, Ordering::Relaxed);
            Ok(0)
        }
        fn on_stop(&mut self, now: Now) -> Result<bool, Fatal> {
            let since = *self.since_ns.get_or_insert(now.monotonic_ns);
            Ok(now.monotonic_ns - since >= WAIT_NS)
        }
    }

    /// An agent that reports each park timeout that it is given.
    struct Parked(std::sync::mpsc::Sender<Duration>);

    impl Agent for Parked {
        fn name(&self) -> &'static str {
            "parked"
        }
        fn do_work(&mut self, _: Now) -> Result<usize, Fatal> {
            Ok(0)
        }
        fn prepare_wait(&mut self, wait: &mut WaitSet) {
            self.0.send(wait.timeout()).unwrap();
            wait.skip();
        }
    }

    /// Regression: an idle venue woke 2,000 times a second to check for work.
    #[test]
    fn park_timeout_grows_when_idle_and_resets_after_work() {
        let (sender, parked) = std::sync::mpsc::channel();
        let agent = Box::new(Parked(sender));
        let mut stages = [Stage::new(AgentName::Snapshot, agent)];
        let mut idler = Idler::new(Idle::Park, Waker::new().ok(), Parker::timeouts(&AgentName::ALL));
        let mut timeouts_ms = |cycles: u32, work| {
            (0..cycles).for_each(|_| idler.after(work, |it| prepare_wait(&mut stages, it)));
            Vec::from_iter(parked.try_iter().map(|timeout| timeout.as_millis()))
        };
        assert_eq!(timeouts_ms(10, 0), [1, 2, 4, 5, 5]);
        assert!(timeouts_ms(1, 1).is_empty());
        assert_eq!(timeouts_ms(2, 0), [1]);
    }

    /// An engine whose only duty cycle is one long batch.
    struct LongBatch(Arc<Pulse>, Arc<Stop>);

    impl Agent for LongBatch {
        fn name(&self) -> &'static str {
            "engine"
        }
        fn do_work(&mut self, _: Now) -> Result<usize, Fatal> {
            Ok(0)
        }
        fn do_work_yielding(&mut self, _: Now, yield_now: &mut dyn FnMut()) -> Result<usize, Fatal> {
            for _ in 0..3 {
                let before = self.0.get();
                std::thread::sleep(Duration::from_millis(1));
                assert_eq!(self.0.get(), before, "a hung engine has no pulse");
                yield_now();
                assert!(self.0.get() > before);
            }
            self.1.request();
            Ok(1)
        }
    }

    #[test]
    fn the_pulse_continues_within_a_long_batch() {
        let pulse = Arc::<Pulse>::default();
        let stop = Arc::<Stop>::default();
        stop.expect(1);
        // The stages that stop before the engine.
        (0..3).for_each(|stage| stop.set_finished(stage));
        let engine = crate::stage::prebuilt(LongBatch(Arc::clone(&pulse), Arc::clone(&stop)));
        let idler = Idler::new(Idle::Yield, None, Parker::timeouts(&AgentName::ALL));
        let agents = vec![(AgentName::Engine, engine)];
        run_stages(idler, agents, &stop, &ThisMachine::shared(), &pulse).unwrap();
    }

    /// Regression: a shutdown took up to 25 s. Agents waiting for the last disk write yielded a
    /// million times a second, which starved the kernel worker that completes it.
    #[test]
    fn waiting_shutdown_sleeps_instead_of_spinning() {
        let stop = Arc::new(Stop::default());
        let cycles = Arc::new(AtomicUsize::new(0));
        stop.expect(1);
        stop.request();
        let counted = Arc::clone(&cycles);
        let make: MakeAgent = Box::new(|| Ok(Box::new(Waiting { since_ns: None, cycles: counted })));
        let thread = ThreadConfig { core: None, nice: None, idle: Idle::Yield, agents: Vec::new() };
        let begun = Instant::now();
        run_thread(&thread, vec![(AgentName::Sequencer, make)], None, &stop, &ThisMachine::shared(), &Pulse::default());
        assert!(!stop.has_failed());
        // A sleep takes at least the requested time.
        let cycles_max = begun.elapsed().as_nanos() / STOP_PAUSE.as_nanos() + 2;
        let cycles = cycles.load(Ordering::Relaxed);
        assert!((2..=cycles_max).contains(&(cycles as u128)), "{cycles} cycles");
    }
}
