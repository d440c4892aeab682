//! Keeps worker threads off the cores of pinned agents, where each wake-up would delay an agent by tens of
//! microseconds.
//!
//! A thread inherits the allowed cores from the thread that starts it. So this is called once, before any other thread
//! starts; agents then pin themselves, and take the nice value from the layout.

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use std::io;

/// The cores on which the calling thread may run.
pub fn cores() -> io::Result<Vec<u32>> {
    let mask = sched_getaffinity(None)?;
    let cores = (0..CpuSet::MAX_CPU).filter(|core| mask.is_set(*core));
    Ok(cores.map(|core| core as u32).collect())
}

/// Removes `taken` from the cores of the calling thread and of threads that it starts later, and their SMT siblings
/// too unless only those are left. Returns false, and changes nothing, if no core would be left.
pub fn keep_off(taken: &[u32]) -> io::Result<bool> {
    let siblings: Vec<u32> = taken.iter().copied().flat_map(siblings).collect();
    let left = remaining(cores()?, taken, &siblings);
    if left.is_empty() {
        return Ok(false);
    }
    let mut mask = CpuSet::new();
    for core in left {
        mask.set(core as usize);
    }
    sched_setaffinity(None, &mask)?;
    Ok(true)
}

fn remaining(mut cores: Vec<u32>, taken: &[u32], siblings: &[u32]) -> Vec<u32> {
    cores.retain(|core| !taken.contains(core));
    if cores.iter().any(|core| !siblings.contains(core)) {
        cores.retain(|core| !siblings.contains(core));
    }
    cores
}

/// The hardware threads of the physical core of `core`; none if the kernel does not report them.
#[expect(clippy::disallowed_methods, reason = "only the real process runs this")]
fn siblings(core: u32) -> Vec<u32> {
    let path = format!("/sys/devices/system/cpu/cpu{core}/topology/thread_siblings_list");
    let text = std::fs::read_to_string(path).unwrap_or_default();
    parse_cores(text.trim()).unwrap_or_default()
}

/// Parses the kernel's CPU list format. Empty text is an empty list.
pub fn parse_cores(text: &str) -> Option<Vec<u32>> {
    /// More cores than any host has. This limit is needed because the text comes from a file.
    const CORES_MAX: u32 = 1 << 16;
    let mut cores = Vec::new();
    for part in text.split(',').filter(|p| !p.is_empty()) {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let first: u32 = first.trim().parse().ok()?;
        let last: u32 = last.trim().parse().ok()?;
        if last >= CORES_MAX {
            return None;
        }
        cores.extend(first..=last);
    }
    Some(cores)
}

/// Sets the nice value of the calling thread, if one is configured. A refusal is logged.
pub fn take_nice(wanted: Option<i32>) {
    if let Some(nice) = wanted
        && let Err(error) = set_nice(nice)
    {
        tracing::warn!(nice, %error, "this thread keeps the process's nice value");
    }
}

/// Sets the nice value of the calling thread only.
fn set_nice(nice: i32) -> io::Result<()> {
    // On Linux, the nice value belongs to a thread.
    Ok(rustix::process::setpriority_process(None, nice)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_cpu_lists() {
        assert_eq!(parse_cores(""), Some(vec![]));
        assert_eq!(parse_cores("3"), Some(vec![3]));
        assert_eq!(parse_cores("0-2,5,7-8"), Some(vec![0, 1, 2, 5, 7, 8]));
        assert_eq!(parse_cores("x"), None);
        assert_eq!(parse_cores("0-4294967295"), None);
    }

    /// Regression: workers ran on the SMT sibling of a spinning core, and took its execution units and its L1 cache.
    #[test]
    fn smt_siblings_are_used_only_if_nothing_else_is_left() {
        assert_eq!(remaining(vec![0, 1, 2, 3], &[1], &[1, 3]), [0, 2]);
        assert_eq!(remaining(vec![1, 3], &[1], &[1, 3]), [3]);
    }

    /// A higher nice value needs no privilege. Other threads keep theirs.
    #[test]
    fn a_nice_value_is_the_threads_own() {
        let nice = || rustix::process::getpriority_process(None).unwrap();
        let before = nice();
        let set = std::thread::spawn(move || {
            set_nice((before + 3).min(19)).expect("one's own may be lowered");
            nice()
        });
        assert_eq!(set.join().expect("no panic"), (before + 3).min(19));
        assert_eq!(nice(), before);
    }

    /// Regression: on two cores, the thread that fills segments with zeros was moved to the spinning agents' core and
    /// interrupted it 500 times a second.
    #[test]
    fn threads_started_later_stay_off_the_cores_in_use() {
        let all = cores().expect("cores");
        let Some((taken, left)) = all.split_last().filter(|(_, left)| !left.is_empty()) else {
            println!("SKIP: this test needs two cores");
            return;
        };
        let taken = *taken;
        // This runs on its own thread, so that the other tests keep their cores.
        let seen = std::thread::spawn(move || {
            assert!(keep_off(&[taken]).expect("a mask"));
            let started = std::thread::spawn(|| cores().expect("cores"));
            started.join().expect("no panic")
        });
        assert_eq!(seen.join().expect("no panic"), left);
        assert_eq!(cores().expect("cores"), all);
    }

    #[test]
    fn the_last_core_is_never_taken() {
        let seen = std::thread::spawn(|| {
            let all = cores().expect("cores");
            (keep_off(&all).expect("a mask"), all == cores().expect("cores"))
        });
        assert_eq!(seen.join().expect("no panic"), (false, true));
    }
}
