//! What a node stores, day by day. It must not grow with uptime.

use super::World;
use crate::invariant::{Invariant, Violation};
use lockstep_journal::storage::{MemoryStorage, Storage};

/// The days that are compared with the last ones. The retention of streams is reached before them.
const BASELINE: std::ops::Range<usize> = 6..13;

/// The usage at the end of a day. The archive is on another disk.
#[derive(Clone, Copy, Debug)]
pub(super) struct Usage {
    disk_bytes: u64,
    files: u64,
    image_bytes: u64,
}

fn count_files(directory: &MemoryStorage) -> u64 {
    let count = |name: &String| directory.open_directory(name).map_or(1, |it| count_files(&it));
    let names = directory.list().expect("the disk has no faults");
    names.iter().map(count).sum()
}

impl World {
    pub(super) fn usage(&self) -> Usage {
        let disk = self.machines[0].disk.inner();
        let space = disk.space().expect("the disk has no faults");
        let usage = Usage {
            disk_bytes: space.size - space.free,
            files: count_files(disk),
            image_bytes: self.auditor.image_bytes(),
        };
        self.trace.note(format_args!("{usage:?}"));
        usage
    }
}

/// The load of a day is random, so the last days may use half as much again as the baseline. Over 30 days, usage that
/// grows with uptime more than doubles.
pub(super) fn check_flat(days: &[Usage]) -> Result<(), Violation> {
    let last = &days[days.len() - BASELINE.len()..];
    let check = |name: &str, measure: fn(&Usage) -> u64| {
        let most = |days: &[Usage]| days.iter().map(measure).max().unwrap_or(0);
        if most(last) * 2 <= most(&days[BASELINE]) * 3 {
            return Ok(());
        }
        let all: Vec<_> = days.iter().map(measure).collect();
        Err(Violation::new(Invariant::Bounded, format!("{name} by day: {all:?}")))
    };
    check("bytes on the disk", |day| day.disk_bytes)?;
    check("files", |day| day.files)?;
    check("bytes of the state's image", |day| day.image_bytes)
}
