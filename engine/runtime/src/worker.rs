//! Workers: background work off the order path, done in steps.
//!
//! A worker has no thread of its own. It never waits for another part of the node inside a step, but a step may take as
//! long as the disk does. A node runs each worker on a thread off the pinned cores; the simulator calls it step by
//! step. An unnecessary call does no harm.

use crate::agent::Now;
use crate::platform::SharedPlatform;
use crate::process::capabilities::{self, Retain};
use lockstep_journal::pace::pause;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

/// When a worker is to run again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Wake {
    AtOnce,
    /// After a pause that depends on how long this step took ([`lockstep_journal::pace::pause`]), so that the journal
    /// can use the disk most of the time.
    Paced,
    After(Duration),
    /// When it is woken because there is work.
    WhenWoken,
    /// Never: it has finished.
    Over,
}

/// Background work in steps.
pub trait Worker: Send {
    fn name(&self) -> &'static str;

    /// Called once on the worker's thread, if it has one, to create what belongs to that thread.
    fn begin(&mut self) {}

    /// Runs one bounded step. A failure is reported, but does not end the node.
    fn do_work(&mut self, now: Now) -> Wake;

    /// Blocks until there may be work, at most `timeout`. Called only between two steps, and only if the worker has a
    /// thread. By default, unparking the thread ends it.
    fn sleep(&mut self, timeout: Duration) {
        std::thread::park_timeout(timeout);
    }

    /// Called once after the last step, when the node stops cleanly.
    fn finish(&mut self, now: Now) {
        let _ = now;
    }

    /// Whether a stop waits for the current step. False only for a worker that writes nothing, and whose step may block
    /// for long.
    fn is_awaited_at_stop(&self) -> bool {
        true
    }
}

impl Worker for Box<dyn Worker> {
    fn name(&self) -> &'static str {
        (**self).name()
    }

    fn begin(&mut self) {
        (**self).begin();
    }

    fn do_work(&mut self, now: Now) -> Wake {
        (**self).do_work(now)
    }

    fn sleep(&mut self, timeout: Duration) {
        (**self).sleep(timeout);
    }

    fn finish(&mut self, now: Now) {
        (**self).finish(now);
    }

    fn is_awaited_at_stop(&self) -> bool {
        (**self).is_awaited_at_stop()
    }
}

/// A worker that waits to be woken runs again after this time in any case.
const SLEEP_MAX: Duration = Duration::from_secs(3_600);

/// Runs a worker on a thread, until it has finished or `done` is set. To end it, set `done`, then unpark the thread.
/// Start workers before the agents' threads are pinned, so that they stay off those cores.
#[expect(clippy::disallowed_methods, reason = "runs a worker on a thread; the simulator steps it instead")]
pub fn start_worker(
    mut worker: impl Worker + 'static,
    platform: &SharedPlatform,
    done: &Arc<AtomicBool>,
) -> std::io::Result<JoinHandle<()>> {
    let platform = Arc::clone(platform);
    let done = Arc::clone(done);
    std::thread::Builder::new().name(worker.name().into()).spawn(move || {
        let now = || Now { monotonic_ns: platform.monotonic_ns() };
        capabilities::restrict(Retain::Nothing);
        worker.begin();
        while !done.load(Ordering::Acquire) {
            let begun = now();
            match worker.do_work(begun) {
                Wake::AtOnce => {}
                Wake::Paced => {
                    let took = now().monotonic_ns - begun.monotonic_ns;
                    std::thread::sleep(pause(Duration::from_nanos(took)));
                }
                Wake::After(wait) => worker.sleep(wait),
                Wake::WhenWoken => worker.sleep(SLEEP_MAX),
                Wake::Over => return,
            }
        }
        worker.finish(now());
    })
}
