//! Keeps the memory of the process from being swapped out (`memory.lock`), because reading a swapped page costs
//! milliseconds.
//!
//! Pages are locked when they are first used, so mapped files are not read without need. This also locks later
//! mappings. With a limit on locked memory such a mapping could fail in the middle of the day, so the start refuses a
//! limit. This module also loads the binary's own pages, and counts page faults.
#![expect(clippy::disallowed_methods, reason = "reads /proc about the real process")]
#![allow(unsafe_code)]

use rustix::mm::{Advice, MlockAllFlags, madvise, mlockall};
use rustix::process::{Resource, getrlimit};
use std::io;
use thiserror::Error;

#[derive(Debug, Error)]
pub enum LockError {
    #[error(
        "cannot lock memory ({source}): set `ulimit -l unlimited` (systemd: LimitMEMLOCK=infinity) or memory.lock = false"
    )]
    Refused { source: io::Error },
    #[error(
        "the limit of locked memory is {limit_bytes} bytes, which is too little for the whole day: \
         set `ulimit -l unlimited` (systemd: LimitMEMLOCK=infinity) or memory.lock = false"
    )]
    Limited { limit_bytes: u64 },
}

/// CAP_IPC_LOCK (linux/capability.h). With it, no limit on locked memory applies.
const IPC_LOCK: u32 = 14;

/// Loads and maps the binary's own code and constants. So a function that is seldom used (a halt, a kill) waits
/// neither for the disk nor for a page fault. Needs Linux 5.14 (`MADV_POPULATE_READ`).
pub fn prefault_binary() -> io::Result<()> {
    let maps = std::fs::read_to_string("/proc/self/maps")?;
    let here = prefault_binary as *const () as usize;
    for (begin, end) in binary_ranges(&maps, here) {
        // SAFETY: the range is a mapping of this process that is only read, and stays: it is the binary itself.
        unsafe { madvise(begin as *mut _, end - begin, Advice::LinuxPopulateRead) }?;
    }
    Ok(())
}

/// The read-only mappings (proc_pid_maps(5)) of the file which has `here` in one of its mappings.
fn binary_ranges(maps: &str, here: usize) -> Vec<(usize, usize)> {
    let lines: Vec<_> = maps.lines().filter_map(mapping).collect();
    let binary = lines.iter().find(|(begin, end, _, _)| (*begin..*end).contains(&here)).map(|(_, _, _, inode)| *inode);
    let is_wanted = |rights: &str, inode: &str| rights.starts_with("r-") && inode != "0" && Some(inode) == binary;
    lines
        .iter()
        .filter(|(_, _, rights, inode)| is_wanted(rights, inode))
        .map(|(begin, end, _, _)| (*begin, *end))
        .collect()
}

/// Begin, end, permissions and inode in a line.
fn mapping(line: &str) -> Option<(usize, usize, &str, &str)> {
    let mut fields = line.split_ascii_whitespace();
    let (begin, end) = fields.next()?.split_once('-')?;
    let address = |text| usize::from_str_radix(text, 16).ok();
    let rights = fields.next()?;
    // Offset and device come before it.
    let inode = fields.nth(2)?;
    Some((address(begin)?, address(end)?, rights, inode))
}

/// Number of page faults of this process that needed no disk, since its start.
pub fn minor_faults() -> Option<u64> {
    // SAFETY: all-zero is a valid `rusage`: numbers only.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: the kernel writes one `rusage`.
    let result = unsafe { libc::getrusage(libc::RUSAGE_SELF, &raw mut usage) };
    (result == 0).then_some(usage.ru_minflt as u64)
}

/// Locks present and later mappings in memory, each page when it is first used.
pub fn lock() -> Result<(), LockError> {
    if let Some(limit_bytes) = getrlimit(Resource::Memlock).current
        && !may_exceed_the_limit()
    {
        return Err(LockError::Limited { limit_bytes });
    }
    let flags = MlockAllFlags::CURRENT | MlockAllFlags::FUTURE | MlockAllFlags::ONFAULT;
    mlockall(flags).map_err(|errno| LockError::Refused { source: errno.into() })
}

fn may_exceed_the_limit() -> bool {
    std::fs::read_to_string("/proc/self/status").is_ok_and(|status| may_lock_everything(&status))
}

/// Whether a process with this `/proc/PID/status` has CAP_IPC_LOCK, so that no limit on locked memory applies to it.
pub fn may_lock_everything(status: &str) -> bool {
    let mut lines = status.lines();
    let effective = lines.find_map(|line| line.strip_prefix("CapEff:"));
    effective.and_then(|hex| u64::from_str_radix(hex.trim(), 16).ok()).is_some_and(|set| set >> IPC_LOCK & 1 == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locking_succeeds_or_names_the_remedy() {
        match lock() {
            Ok(()) => rustix::mm::munlockall().unwrap(),
            Err(error) => assert!(error.to_string().contains("ulimit -l unlimited"), "{error}"),
        }
    }

    /// Regression: `bench engine` counted one page fault in each run, on the page of a function that is seldom called.
    #[test]
    fn binary_is_prefaulted() {
        const MAPS: &str = "\
            1000-2000 r--p 00000000 fe:00 77 /bin/lockstep\n\
            2000-5000 r-xp 00001000 fe:00 77 /bin/lockstep\n\
            5000-6000 rw-p 00004000 fe:00 77 /bin/lockstep\n\
            7000-8000 r-xp 00000000 fe:00 78 /lib/other.so\n\
            8000-9000 r--p 00000000 00:00 0\n\
            9000-a000 r-xp 00000000 00:00 0 [vdso]\n";
        let both = vec![(0x1000, 0x2000), (0x2000, 0x5000)];
        assert_eq!(binary_ranges(MAPS, 0x2fff), both);
        assert_eq!(binary_ranges(MAPS, 0x7000), vec![(0x7000, 0x8000)]);
        for elsewhere in [0x8000, 0x9000, 0xf000] {
            assert!(binary_ranges(MAPS, elsewhere).is_empty());
        }
        let maps = std::fs::read_to_string("/proc/self/maps").unwrap();
        let here = prefault_binary as *const () as usize;
        let ranges = binary_ranges(&maps, here);
        assert!(ranges.iter().any(|(begin, end)| (*begin..*end).contains(&here)));
        match prefault_binary() {
            Ok(()) => assert!(minor_faults().unwrap() > 0),
            // The kernel is older than 5.14.
            Err(error) => assert_eq!(error.raw_os_error(), Some(libc::EINVAL)),
        }
    }

    #[test]
    fn the_capability_is_read_from_the_effective_set() {
        let status = |set: &str| format!("Name:\tx\nCapPrm:\t{set}\nCapEff:\t{set}\n");
        assert!(may_lock_everything(&status("000001ffffffffff")));
        assert!(may_lock_everything(&status("0000000000004000")));
        assert!(!may_lock_everything(&status("0000000000003fff")));
        assert!(!may_lock_everything("CapPrm:\tffff\n") && !may_lock_everything(""));
    }
}
