//! The events of a run: the last ones as text, and a digest of all of them.

use crate::aim::Aim;
use crate::scenario::Trouble;
use std::collections::{BTreeMap, VecDeque};
use std::fmt::Display;
use std::io::Write;
use std::sync::{Arc, Mutex, PoisonError};

/// The number of events that a failure prints.
const LAST: usize = 40;

/// Clones share their content, so that the hook for panics can print it.
#[derive(Clone, Debug, Default)]
pub struct Diary(Arc<Mutex<Pages>>);

#[derive(Debug, Default)]
struct Pages {
    now_ns: u64,
    last: VecDeque<(u64, String)>,
    digest: u64,
    events: u64,
    fired: BTreeMap<Trouble, u64>,
    aimed: BTreeMap<Aim, u64>,
    is_traced: bool,
}

impl Diary {
    /// Creates a diary that also prints each event at once.
    pub fn traced() -> Self {
        let diary = Self::default();
        diary.with(|pages| pages.is_traced = true);
        diary
    }

    fn with<T>(&self, work: impl FnOnce(&mut Pages) -> T) -> T {
        work(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Sets the simulated time of the next events.
    pub fn set_now_ns(&self, now_ns: u64) {
        self.with(|pages| pages.now_ns = now_ns);
    }

    pub fn note(&self, event: impl Display) {
        let event = event.to_string();
        self.with(|pages| {
            let time = pages.now_ns;
            // FNV-1a gives the same result on every machine and in every build.
            for byte in time.to_le_bytes().iter().chain(event.as_bytes()) {
                pages.digest = (pages.digest ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
            }
            pages.events += 1;
            if pages.is_traced {
                // The reader of this output may have stopped.
                let _ = writeln!(std::io::stdout(), "  {} {event}", Seconds(time));
            }
            if pages.last.len() == LAST {
                pages.last.pop_front();
            }
            pages.last.push_back((time, event));
        });
    }

    /// Counts a fault that has taken effect. A fault that was only attempted does not count.
    pub fn count_fault(&self, fault: Trouble) {
        self.with(|pages| *pages.fired.entry(fault).or_default() += 1);
    }

    /// How often each fault has fired. Those that never did have no entry.
    pub fn fired(&self) -> BTreeMap<Trouble, u64> {
        self.with(|pages| pages.fired.clone())
    }

    /// Counts a fault that has hit the step at which it was aimed.
    pub fn count_aim(&self, aim: Aim) {
        self.with(|pages| *pages.aimed.entry(aim).or_default() += 1);
    }

    pub fn aimed(&self) -> BTreeMap<Aim, u64> {
        self.with(|pages| pages.aimed.clone())
    }

    /// Two runs with the same digest had the same events.
    pub fn digest(&self) -> u64 {
        self.with(|pages| pages.digest)
    }

    pub fn event_count(&self) -> u64 {
        self.with(|pages| pages.events)
    }

    /// One line for each event, the newest last.
    pub fn last_events(&self) -> Vec<String> {
        let line = |(time, event): &(u64, String)| format!("{} {event}", Seconds(*time));
        self.with(|pages| pages.last.iter().map(line).collect())
    }
}

/// Simulated time, formatted for people.
#[derive(Clone, Copy, Debug)]
pub struct Seconds(pub u64);

impl Display for Seconds {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let us = self.0 / 1_000;
        write!(f, "{:>6}.{:06} s", us / 1_000_000, us % 1_000_000)
    }
}
