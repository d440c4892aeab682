//! Which operations of a disk fail, and how.

use super::super::StorageError;
use lockstep_random::{Random, mix};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The fault to inject into an operation. A write-only fault makes any other kind of operation
/// fail.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// EIO; nothing is done.
    Fail,
    /// ENOSPC; nothing is done.
    NoSpace,
    /// Half of the bytes are written, and the operation reports a short write.
    ShortWrite,
    /// This and all later operations fail. Earlier ones are unchanged.
    PowerCut,
    /// Every other sector of the write reaches the disk. This and all later operations fail.
    Torn,
    /// One bit of the written bytes is flipped. The operation reports success.
    Flip,
    /// The bytes are written one block too far. The operation reports success.
    Misdirect,
    /// Nothing is written. The operation reports success.
    Lost,
    /// The operation takes this long, in ns of the disk's time. A power cut in this time keeps any part of a write.
    Stall(u64),
    /// The operation completes only when fault injection stops.
    Hang,
}

impl Fault {
    fn needs_write(self) -> bool {
        use Fault::{Flip, Lost, Misdirect, ShortWrite, Torn};
        matches!(self, Flip | Lost | Misdirect | ShortWrite | Torn)
    }
}

/// How often a fault occurs at random.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FaultChance {
    /// The fault to inject.
    pub fault: Fault,
    /// Its probability per eligible operation, in millionths.
    pub per_million: u32,
    /// The fault occurs only if the path contains this: `""` = everywhere, `journal/` = in that directory.
    pub path: String,
}

/// Planned faults by the number of their operation, and random ones. A random fault depends only on the seed and on the
/// number of its operation, so removing one fault does not move the others.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct FaultPlan {
    /// Planned faults by operation number. Operations count from 1 over the whole disk, including
    /// reads and syncs.
    pub at: BTreeMap<u64, Fault>,
    /// Seed of the random faults, and of what survives a power cut.
    pub seed: u64,
    /// The random faults and their probabilities.
    pub chances: Vec<FaultChance>,
}

impl FaultPlan {
    /// Plans exactly these faults: those of an earlier run, or a part of them.
    pub fn exactly(hits: &[FaultHit]) -> Self {
        Self { at: hits.iter().map(|hit| (hit.operation, hit.fault)).collect(), ..Self::default() }
    }

    fn fault(&self, number: u64, is_write: bool, path: &str) -> Option<Fault> {
        if let Some(fault) = self.at.get(&number) {
            return Some(*fault);
        }
        let mut draw = (mixed(self.seed, number) % 1_000_000) as u32;
        let possible = self
            .chances
            .iter()
            .filter(|chance| (is_write || !chance.fault.needs_write()) && path.contains(&chance.path));
        for chance in possible {
            match draw.checked_sub(chance.per_million) {
                None => return Some(chance.fault),
                Some(rest) => draw = rest,
            }
        }
        None
    }
}

/// A fault that occurred.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FaultHit {
    /// Number of the operation, from 1.
    pub operation: u64,
    /// The injected fault.
    pub fault: Fault,
    /// The kind of operation, such as `write` or `sync`.
    pub what: &'static str,
    /// Path of the file, relative to the disk's root.
    pub path: String,
}

/// A plan in progress.
#[derive(Debug)]
pub(super) struct Faults {
    plan: FaultPlan,
    count: AtomicU64,
    /// Whether the machine has lost power.
    dead: AtomicBool,
    over: AtomicBool,
    hits: Mutex<Vec<FaultHit>>,
}

impl Faults {
    pub fn new(plan: FaultPlan) -> Self {
        Self {
            plan,
            count: AtomicU64::new(0),
            dead: AtomicBool::new(false),
            over: AtomicBool::new(false),
            hits: Mutex::default(),
        }
    }

    /// The same plan, continued after a power cut.
    pub fn restarted(&self) -> Self {
        Self {
            plan: self.plan.clone(),
            count: AtomicU64::new(self.operation_count()),
            dead: AtomicBool::new(false),
            over: AtomicBool::new(self.are_over()),
            hits: Mutex::new(self.hits().clone()),
        }
    }

    pub fn operation_count(&self) -> u64 {
        self.count.load(Ordering::Acquire)
    }

    pub fn hits(&self) -> MutexGuard<'_, Vec<FaultHit>> {
        self.hits.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn end(&self) {
        self.over.store(true, Ordering::Release);
    }

    pub fn are_over(&self) -> bool {
        self.over.load(Ordering::Acquire)
    }

    pub fn has_power(&self) -> bool {
        !self.dead.load(Ordering::Acquire)
    }

    pub fn kill(&self) {
        self.dead.store(true, Ordering::Release);
    }

    /// Returns a function that decides, after a power cut, whether an unsynced change had reached the disk.
    pub fn keeps(&self) -> impl FnMut() -> bool + use<> {
        let seed = mixed(self.plan.seed, self.operation_count());
        let mut draws = 0;
        move || {
            draws += 1;
            mixed(seed, draws) & 1 == 0
        }
    }

    /// Counts one operation. Returns its fault, if there is one.
    pub fn next(&self, operation: &'static str, is_write: bool, path: &str) -> Result<Option<Fault>, StorageError> {
        let number = self.count.fetch_add(1, Ordering::AcqRel) + 1;
        if !self.has_power() {
            return Err(failed(operation, path, libc::EIO));
        }
        if self.are_over() {
            return Ok(None);
        }
        let fault = self.plan.fault(number, is_write, path);
        if let Some(fault) = fault {
            self.hits().push(FaultHit { operation: number, fault, what: operation, path: path.to_owned() });
        }
        Ok(fault)
    }
}

pub(super) fn failed(operation: &'static str, path: &str, code: i32) -> StorageError {
    StorageError::from_code(operation, Path::new(path), code)
}

/// Returns a number that depends on both.
fn mixed(seed: u64, number: u64) -> u64 {
    mix(seed ^ number.wrapping_mul(Random::STEP))
}
