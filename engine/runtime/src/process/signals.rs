//! Turns signals into flags for the main thread: SIGTERM and SIGINT stop the node, SIGHUP and SIGUSR1 reopen its log.
//!
//! The thread sleeps until a signal wakes it. The Rust runtime already ignores SIGPIPE.
#![allow(unsafe_code)]

use lockstep_net::Waker;
use rustix::process::Pid;
pub use rustix::process::Signal;
use signal_hook::consts::{SIGCHLD, SIGHUP, SIGINT, SIGTERM, SIGUSR1};
use std::io;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

static STOP: AtomicBool = AtomicBool::new(false);
static REOPEN_LOG: AtomicBool = AtomicBool::new(false);

/// Wakers of the threads that check the flags.
static WAKERS: OnceLock<Vec<Waker>> = OnceLock::new();

/// Registers the threads that every signal wakes, so that they check the flags. Only the first call in a process
/// counts.
pub fn wake(wakers: Vec<Waker>) {
    let _ = WAKERS.set(wakers);
}

/// Installs the handlers. Call it once, before threads start.
pub fn install() -> io::Result<()> {
    register(SIGTERM, &STOP)?;
    register(SIGINT, &STOP)?;
    register(SIGHUP, &REOPEN_LOG)?;
    register(SIGUSR1, &REOPEN_LOG)
}

/// From now on SIGHUP is a request to stop, as when the terminal of a demo is closed.
pub fn stop_on_hangup() -> io::Result<()> {
    register(SIGHUP, &STOP)
}

/// From now on the exit of a child wakes the registered threads too.
pub fn wake_on_child_exit() -> io::Result<()> {
    static UNREAD: AtomicBool = AtomicBool::new(false);
    register(SIGCHLD, &UNREAD)
}

/// The safe interfaces of `signal_hook` cannot write to an eventfd, or need a thread.
fn register(signal: i32, flag: &'static AtomicBool) -> io::Result<()> {
    let action = move || {
        flag.store(true, Ordering::Release);
        WAKERS.get().into_iter().flatten().for_each(Waker::wake);
    };
    // SAFETY: the action is async-signal-safe: it uses only atomics and the write(2) of a waker, and cannot panic.
    unsafe { signal_hook::low_level::register(signal, action) }.map(drop)
}

/// Returns whether a request to stop has arrived: SIGTERM or SIGINT.
pub fn stop_requested() -> bool {
    STOP.load(Ordering::Acquire)
}

/// Returns whether SIGHUP or SIGUSR1 has arrived since the last call. Then the log file was renamed.
pub fn take_reopen_request() -> bool {
    REOPEN_LOG.swap(false, Ordering::AcqRel)
}

/// Requests a clean shutdown of another process (SIGTERM). Use it only for a child that has not been waited for,
/// because otherwise its id may belong to another process.
pub fn terminate(process_id: u32) -> io::Result<()> {
    send(process_id, Signal::TERM)
}

/// Kills a descendant of this process (SIGKILL).
pub fn kill(process_id: u32) -> io::Result<()> {
    send(process_id, Signal::KILL)
}

/// Stops all threads of a child (SIGSTOP), as if its machine hung.
pub fn freeze(process_id: u32) -> io::Result<()> {
    send(process_id, Signal::STOP)
}

/// Resumes a frozen child (SIGCONT).
pub fn thaw(process_id: u32) -> io::Result<()> {
    send(process_id, Signal::CONT)
}

/// Sends any signal to a child that has not been waited for.
pub fn send(process_id: u32, signal: Signal) -> io::Result<()> {
    // 0 would mean the whole process group, and 1 is init.
    let raw = i32::try_from(process_id).ok().filter(|raw| *raw > 1);
    let pid = raw.and_then(Pid::from_raw).ok_or(io::ErrorKind::InvalidInput)?;
    Ok(rustix::process::kill_process(pid, signal)?)
}

/// Lets the kernel kill this process when the thread that started it ends. For children which must not outlive their
/// parent, however the parent ends.
pub fn end_with_parent() -> io::Result<()> {
    Ok(rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?)
}

/// A timer that makes the kernel kill this process, even if it is stopped or no thread runs. Dropping it disarms it.
#[derive(Debug)]
pub struct KillTimer(libc::timer_t);

impl KillTimer {
    /// Creates a timer that is not armed yet.
    pub fn new() -> io::Result<Self> {
        // SAFETY: `sigevent` is a C struct, for which all zeros are valid.
        let mut event: libc::sigevent = unsafe { std::mem::zeroed() };
        event.sigev_notify = libc::SIGEV_SIGNAL;
        event.sigev_signo = libc::SIGKILL;
        let mut timer = std::ptr::null_mut();
        // SAFETY: both pointers are to locals that outlive the call.
        let result = unsafe { libc::timer_create(libc::CLOCK_MONOTONIC, &raw mut event, &raw mut timer) };
        if result == 0 { Ok(Self(timer)) } else { Err(io::Error::last_os_error()) }
    }

    /// Arms the timer to expire after the whole seconds of `delay`, and cancels any earlier expiry. A delay below one
    /// second disarms the timer.
    pub fn set(&self, delay: std::time::Duration) {
        // SAFETY: `itimerspec` is a C struct, for which all zeros are valid.
        let mut time: libc::itimerspec = unsafe { std::mem::zeroed() };
        time.it_value.tv_sec = i32::try_from(delay.as_secs()).unwrap_or(i32::MAX).into();
        // SAFETY: the timer exists until `self` is dropped, and `time` outlives the call. With these the call cannot
        // fail.
        unsafe { libc::timer_settime(self.0, 0, &raw const time, std::ptr::null_mut()) };
    }
}

impl Drop for KillTimer {
    fn drop(&mut self) {
        // SAFETY: `new` has created the timer, and only this call deletes it.
        unsafe { libc::timer_delete(self.0) };
    }
}

/// Size of a memory page in bytes.
pub fn page_bytes() -> u64 {
    rustix::param::page_size() as u64
}
