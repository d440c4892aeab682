//! Keeps helper threads off the cores of pinned agents, where each wake-up would delay an agent by tens of
//! microseconds.
//!
//! A thread inherits the allowed cores from the thread that starts it. So this is called once, before any other thread
//! starts; agents then pin themselves, and take the nice value from the layout.
#![allow(unsafe_code)]

use std::io;
use std::mem::size_of;

/// The cores on which the calling thread may run.
pub fn cores() -> io::Result<Vec<u32>> {
    let mask = mask()?;
    // SAFETY: CPU_ISSET reads the set within the bound of `CPU_SETSIZE`.
    let is_set = |core: usize| unsafe { libc::CPU_ISSET(core, &mask) };
    let all = 0..libc::CPU_SETSIZE as usize;
    Ok(all
        .filter(|core| is_set(*core))
        .map(|core| core as u32)
        .collect())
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
    // SAFETY: a `cpu_set_t` is an array of integers, and zeros are a valid value: the empty set.
    let mut mask: libc::cpu_set_t = unsafe { std::mem::zeroed() };
    for core in left {
        // SAFETY: the core came from a set of the same size.
        unsafe { libc::CPU_SET(core as usize, &mut mask) };
    }
    // SAFETY: thread 0 is the calling one; the kernel reads the set, whose size is given, and keeps nothing.
    let result =
        unsafe { libc::sched_setaffinity(0, size_of::<libc::cpu_set_t>(), &raw const mask) };
    if result == 0 {
        Ok(true)
    } else {
        Err(io::Error::last_os_error())
    }
}

fn mask() -> io::Result<libc::cpu_set_t> {
    // SAFETY: as above, zeros are the empty set.
    let mut mask: libc::cpu_set_t = unsafe { std::mem::zeroed() };
    // SAFETY: thread 0 is the calling one; the kernel writes at most the size given.
    let result = unsafe { libc::sched_getaffinity(0, size_of::<libc::cpu_set_t>(), &raw mut mask) };
    if result == 0 {
        Ok(mask)
    } else {
        Err(io::Error::last_os_error())
    }
}

/// Sets the nice value of the calling thread, if one is wanted. If the host refuses, this is logged.
pub fn take_nice(wanted: Option<i32>) {
    if let Some(nice) = wanted
        && let Err(error) = set_nice(nice)
    {
        tracing::warn!(nice, %error, "this thread keeps the process's nice value");
    }
}

/// Sets the nice value of the calling thread only.
fn set_nice(nice: i32) -> io::Result<()> {
    // SAFETY: who 0 of PRIO_PROCESS is the calling thread on Linux; no memory is passed.
    let result = unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, nice) };
    if result == 0 {
        Ok(())
    } else {
        Err(io::Error::last_os_error())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A higher nice value needs no privilege. Other threads keep theirs.
    #[test]
    fn a_nice_value_is_the_threads_own() {
        let nice = || {
            // SAFETY: as in `set_nice`.
            unsafe { libc::getpriority(libc::PRIO_PROCESS, 0) }
        };
        let before = nice();
        let set = std::thread::spawn(move || {
            set_nice((before + 3).min(19)).expect("one's own may be lowered");
            nice()
        });
        assert_eq!(set.join().expect("no panic"), (before + 3).min(19));
        assert_eq!(nice(), before);
    }

    /// Story: on two cores, the thread that fills segments with zeros was moved to the spinning agents' core and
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
