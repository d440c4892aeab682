//! Counts the system calls of another process, with the tracepoint `raw_syscalls:sys_enter`.
//!
//! While a counter exists, every system call on the host is slightly slower. Never measure latency at the same time.
#![allow(unsafe_code)]

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::fd::FromRawFd;
use thiserror::Error;

const TRACEPOINT_ID: &str = "/sys/kernel/tracing/events/raw_syscalls/sys_enter/id";
const PERF_TYPE_TRACEPOINT: u32 = 2;
const PERF_FLAG_FD_CLOEXEC: libc::c_long = 8;

/// The first version of `perf_event_attr`. With all flags 0, the event counts at once and takes no samples.
#[repr(C)]
struct Attributes {
    kind: u32,
    size: u32,
    config: u64,
    zero: [u64; 6],
}
const _: () = assert!(size_of::<Attributes>() == 64);

#[derive(Debug, Error)]
pub enum SystemCallsError {
    #[error("{TRACEPOINT_ID}: {0}; run as root, after `mount -t tracefs nodev /sys/kernel/tracing`")]
    Tracepoint(io::Error),
    #[error("perf_event_open: {0}; run as root or with CAP_PERFMON, outside a container")]
    Counter(#[from] io::Error),
}

/// One counter for each thread that the process had at the start.
#[derive(Debug)]
pub struct SystemCalls(Vec<File>);

impl SystemCalls {
    pub fn start(process: u32) -> Result<Self, SystemCallsError> {
        let id = fs::read_to_string(TRACEPOINT_ID).and_then(|text| text.trim().parse().map_err(io::Error::other));
        let id = id.map_err(SystemCallsError::Tracepoint)?;
        let mut counters = Vec::new();
        for entry in fs::read_dir(format!("/proc/{process}/task"))? {
            let thread = entry?.file_name().to_string_lossy().parse().map_err(io::Error::other)?;
            match open(id, thread) {
                // The thread has just exited.
                Err(error) if error.raw_os_error() == Some(libc::ESRCH) => {}
                counter => counters.push(counter?),
            }
        }
        Ok(Self(counters))
    }

    /// The calls since the start.
    pub fn count(&self) -> io::Result<u64> {
        let read = |mut counter: &File| {
            let mut bytes = [0; 8];
            counter.read_exact(&mut bytes).map(|()| u64::from_ne_bytes(bytes))
        };
        self.0.iter().map(read).sum()
    }
}

fn open(tracepoint: u64, thread: libc::c_long) -> io::Result<File> {
    const ANY_CORE: libc::c_long = -1;
    const NO_GROUP: libc::c_long = -1;
    let size = size_of::<Attributes>() as u32;
    let mut attributes = Attributes { kind: PERF_TYPE_TRACEPOINT, size, config: tracepoint, zero: [0; 6] };
    // SAFETY: the kernel accesses at most `size` bytes of `attributes`, which outlives the call.
    let descriptor = unsafe {
        libc::syscall(libc::SYS_perf_event_open, &raw mut attributes, thread, ANY_CORE, NO_GROUP, PERF_FLAG_FD_CLOEXEC)
    };
    if descriptor < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the descriptor is new, so nothing else owns it.
    Ok(unsafe { File::from_raw_fd(descriptor as i32) })
}
