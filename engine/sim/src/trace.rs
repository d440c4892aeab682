//! The events of a run: the last ones as text, and a digest of all of them.

use crate::plan::aim::Aim;
use crate::plan::fault::FaultKind;
use std::collections::{BTreeMap, VecDeque};
use std::fmt::Display;
use std::io::Write;
use std::sync::{Arc, Mutex, PoisonError};

/// The number of events that a failure prints.
const LAST: usize = 40;

/// The event trace of a run. Clones share their content, so that the panic hook can print it.
#[derive(Clone, Debug, Default)]
pub struct Trace(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    now_ns: u64,
    last: VecDeque<(u64, String)>,
    digest: u64,
    events: u64,
    fired: BTreeMap<FaultKind, u64>,
    aimed: BTreeMap<Aim, u64>,
    is_printing: bool,
}

impl Trace {
    /// Creates a trace that also prints each event as it happens.
    pub fn printing() -> Self {
        let trace = Self::default();
        trace.with(|state| state.is_printing = true);
        trace
    }

    fn with<T>(&self, work: impl FnOnce(&mut State) -> T) -> T {
        work(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Sets the simulated time of the next events.
    pub fn set_now_ns(&self, now_ns: u64) {
        self.with(|state| state.now_ns = now_ns);
    }

    pub fn note(&self, event: impl Display) {
        let event = event.to_string();
        self.with(|state| {
            let time = state.now_ns;
            // FNV-1a gives the same result on every machine and in every build.
            for byte in time.to_le_bytes().iter().chain(event.as_bytes()) {
                state.digest = (state.digest ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
            }
            state.events += 1;
            if state.is_printing {
                // The pipe may be closed.
                let _ = writeln!(std::io::stdout(), "  {} {event}", Seconds(time));
            }
            if state.last.len() == LAST {
                state.last.pop_front();
            }
            state.last.push_back((time, event));
        });
    }

    /// Counts a fault that has taken effect. A fault that was only attempted does not count.
    pub fn count_fault(&self, fault: FaultKind) {
        self.with(|state| *state.fired.entry(fault).or_default() += 1);
    }

    /// How often each fault has fired. Those that never did have no entry.
    pub fn fired(&self) -> BTreeMap<FaultKind, u64> {
        self.with(|state| state.fired.clone())
    }

    /// Counts a fault that has hit the step at which it was aimed.
    pub fn count_aim(&self, aim: Aim) {
        self.with(|state| *state.aimed.entry(aim).or_default() += 1);
    }

    pub fn aimed(&self) -> BTreeMap<Aim, u64> {
        self.with(|state| state.aimed.clone())
    }

    /// Two runs with the same digest had the same events.
    pub fn digest(&self) -> u64 {
        self.with(|state| state.digest)
    }

    pub fn event_count(&self) -> u64 {
        self.with(|state| state.events)
    }

    /// One line for each event, the newest last.
    pub fn last_events(&self) -> Vec<String> {
        let line = |(time, event): &(u64, String)| format!("{} {event}", Seconds(*time));
        self.with(|state| state.last.iter().map(line).collect())
    }
}

/// Simulated time in ns, displayed in seconds.
#[derive(Clone, Copy, Debug)]
pub struct Seconds(pub u64);

impl Display for Seconds {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let us = self.0 / 1_000;
        write!(f, "{:>6}.{:06} s", us / 1_000_000, us % 1_000_000)
    }
}
