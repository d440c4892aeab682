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

/// Removes `taken` from the cores of the calling thread and of threads that it starts later. Returns false, and changes
/// nothing, if no core would be left.
pub fn keep_off(taken: &[u32]) -> io::Result<bool> {
    let left: Vec<u32> = cores()?
        .into_iter()
        .filter(|core| !taken.contains(core))
        .collect();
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
            (
                keep_off(&all).expect("a mask"),
                all == cores().expect("cores"),
            )
        });
        assert_eq!(seen.join().expect("no panic"), (false, true));
    }
}
