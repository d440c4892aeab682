//! Turns signals into flags: SIGTERM, SIGINT and SIGUSR1 for the main thread, SIGHUP for the operator's thread.
//!
//! Both threads sleep until a signal wakes them. SIGPIPE is ignored.
#![allow(unsafe_code)]

use lockstep_net::Waker;
use std::io::IsTerminal;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

static STOP: AtomicBool = AtomicBool::new(false);

static RELOAD: AtomicBool = AtomicBool::new(false);

/// True if SIGHUP may come from a terminal that was closed. Then it is not a request.
static HANGUP_IS_A_CLOSED_TERMINAL: AtomicBool = AtomicBool::new(false);

/// True in a program that has no configuration to read again and ends with its terminal.
static HANGUP_STOPS: AtomicBool = AtomicBool::new(false);

static REOPEN_LOG: AtomicBool = AtomicBool::new(false);

/// Wakers of the threads that check the flags.
static WAKERS: OnceLock<Vec<Waker>> = OnceLock::new();

extern "C" fn on_signal(signal: libc::c_int) {
    // Only async-signal-safe operations are allowed here: loads and stores of atomics, and the write(2) of a waker.
    let flag = match signal {
        libc::SIGHUP if HANGUP_STOPS.load(Ordering::Acquire) => &STOP,
        libc::SIGHUP => &RELOAD,
        libc::SIGUSR1 => &REOPEN_LOG,
        _ => &STOP,
    };
    flag.store(true, Ordering::Release);
    WAKERS.get().into_iter().flatten().for_each(Waker::wake);
}

/// Registers the threads that every signal wakes, so that they check the flags. Only the first call in a process
/// counts.
pub fn wake(wakers: Vec<Waker>) {
    let _ = WAKERS.set(wakers);
}

/// Installs the handlers. Call it once, before threads start.
pub fn install() -> std::io::Result<()> {
    // SAFETY: an all-zero sigaction is a valid value: no flags, empty mask, default handler.
    let mut action: libc::sigaction = unsafe { std::mem::zeroed() };
    action.sa_sigaction = on_signal as *const () as usize;
    action.sa_flags = libc::SA_RESTART;
    let mut before = action;
    // SAFETY: only asks for the present action, and writes it to `before`.
    let asked = unsafe { libc::sigaction(libc::SIGHUP, std::ptr::null(), &mut before) };
    // `nohup` starts programs with SIGHUP ignored.
    let is_ignored = asked == 0 && before.sa_sigaction == libc::SIG_IGN;
    let from_terminal = is_ignored || std::io::stdin().is_terminal();
    HANGUP_IS_A_CLOSED_TERMINAL.store(from_terminal, Ordering::Release);
    for signal in [libc::SIGTERM, libc::SIGINT, libc::SIGHUP, libc::SIGUSR1] {
        // SAFETY: `action` is initialised, its handler only stores to an atomic.
        if unsafe { libc::sigaction(signal, &action, std::ptr::null_mut()) } != 0 {
            return Err(std::io::Error::last_os_error());
        }
    }
    // SAFETY: SIG_IGN is a valid disposition for SIGPIPE.
    unsafe { libc::signal(libc::SIGPIPE, libc::SIG_IGN) };
    Ok(())
}

/// From now on SIGHUP is a request to stop, as when the terminal of a demonstration is closed.
pub fn stop_on_hangup() {
    HANGUP_STOPS.store(true, Ordering::Release);
}

/// Returns whether a request to stop has arrived: SIGTERM or SIGINT.
pub fn stop_requested() -> bool {
    STOP.load(Ordering::Acquire)
}

/// Returns whether SIGHUP has arrived since the last call. Then the configuration file must be read again.
pub fn take_reload_request() -> bool {
    RELOAD.swap(false, Ordering::AcqRel)
}

/// Returns whether this process was started from a terminal or by `nohup`. Then SIGHUP is not a request.
pub fn is_hangup_a_closed_terminal() -> bool {
    HANGUP_IS_A_CLOSED_TERMINAL.load(Ordering::Acquire)
}

/// Returns whether SIGUSR1 has arrived since the last call. Then the log file was renamed.
pub fn take_reopen_request() -> bool {
    REOPEN_LOG.swap(false, Ordering::AcqRel)
}

/// Asks another process to stop cleanly (SIGTERM). Use it only for a child that has not been waited for, because
/// otherwise its id may belong to another process.
pub fn terminate(process_id: u32) -> std::io::Result<()> {
    send(process_id, libc::SIGTERM)
}

/// Kills a descendant of this process (SIGKILL).
pub fn kill(process_id: u32) -> std::io::Result<()> {
    send(process_id, libc::SIGKILL)
}

/// Stops all threads of a child (SIGSTOP), as if its machine hung.
pub fn freeze(process_id: u32) -> std::io::Result<()> {
    send(process_id, libc::SIGSTOP)
}

/// Lets a frozen child go on.
pub fn thaw(process_id: u32) -> std::io::Result<()> {
    send(process_id, libc::SIGCONT)
}

/// Sends any signal to a child that has not been waited for.
pub fn send(process_id: u32, signal: libc::c_int) -> std::io::Result<()> {
    let invalid = |_| std::io::Error::from(std::io::ErrorKind::InvalidInput);
    let process_id = libc::pid_t::try_from(process_id).map_err(invalid)?;
    if process_id <= 1 {
        // 0 would mean the whole process group.
        return Err(std::io::ErrorKind::InvalidInput.into());
    }
    // SAFETY: kill has no memory preconditions.
    match unsafe { libc::kill(process_id, signal) } {
        0 => Ok(()),
        _ => Err(std::io::Error::last_os_error()),
    }
}

/// Lets the kernel kill this process when the thread that started it ends. For children which must not outlive their
/// parent, however the parent ends.
pub fn end_with_parent() -> std::io::Result<()> {
    // SAFETY: this option of prctl takes a signal number and touches no memory.
    match unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL) } {
        0 => Ok(()),
        _ => Err(std::io::Error::last_os_error()),
    }
}

/// Size of a memory page in bytes.
pub fn page_bytes() -> u64 {
    // SAFETY: sysconf has no preconditions.
    let bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) };
    u64::try_from(bytes).unwrap_or(4096)
}
