//! Wraps the io_uring ring: creates it, queues operations, enters the kernel, reads completions. It
//! has no connection state.
//!
//! Only the thread that created it may use it (SINGLE_ISSUER), so the driver that owns it is not `Send`.
#![allow(unsafe_code)]

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, RawFd};
use std::time::Duration;

use io_uring::types::{CancelBuilder, Fd, Napi, SubmitArgs, Timespec};
use io_uring::{EnterFlags, IoUring, Probe, cqueue, opcode, squeue};

use crate::kernel::unavailable::SetupError;

/// IORING_RECVSEND_POLL_FIRST: wait for readiness before the first try (Linux 5.19).
const POLL_FIRST: u16 = 1;

/// The operations that the kernel must support, each with its name for messages.
const OPERATIONS: [(u8, &str); 6] = [
    (opcode::Accept::CODE, "ACCEPT"),
    (opcode::Connect::CODE, "CONNECT"),
    (opcode::Send::CODE, "SEND"),
    (opcode::Recv::CODE, "RECV"),
    (opcode::AsyncCancel::CODE, "ASYNC_CANCEL"),
    (opcode::PollAdd::CODE, "POLL_ADD"),
];

/// A ring that belongs to this thread.
pub(crate) struct Ring {
    io: IoUring,
    /// True if a queued operation should not wait for the next idle poll.
    urgent: bool,
    busy_polls: bool,
    pub(crate) enters: u64,
}

impl std::fmt::Debug for Ring {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Ring").field("enters", &self.enters).finish_non_exhaustive()
    }
}

impl Ring {
    /// Creates a ring for at most `submissions` queued operations and `completions` unread results.
    ///
    /// With deferred task work, an event wakes only a thread that waits in this ring. With `is_pollable`, it interrupts
    /// any sleep of the thread, and so makes [`Ring::descriptor`] readable.
    pub(crate) fn new(submissions: u32, completions: u32, is_pollable: bool) -> Result<Self, SetupError> {
        let mut builder = IoUring::builder();
        if is_pollable {
            builder.setup_coop_taskrun();
        } else {
            builder.setup_defer_taskrun();
        }
        let io: IoUring = builder
            .dontfork()
            .setup_single_issuer()
            .setup_taskrun_flag()
            .setup_submit_all()
            .setup_clamp()
            .setup_cqsize(completions)
            .build(submissions)
            .map_err(SetupError::Setup)?;
        if !io.params().is_feature_ext_arg() {
            return Err(SetupError::Missing("the feature EXT_ARG (Linux 5.11)"));
        }
        if !io.params().is_feature_nodrop() {
            return Err(SetupError::Missing("the feature NODROP (Linux 5.5)"));
        }
        let mut probe = Probe::new();
        io.submitter().register_probe(&mut probe).map_err(SetupError::Setup)?;
        for (code, name) in OPERATIONS {
            if !probe.is_supported(code) {
                return Err(SetupError::Missing(name));
            }
        }
        Ok(Self { io, urgent: false, busy_polls: false, enters: 0 })
    }

    /// From now on, [`Ring::enter_and_wait`] busy-polls the sockets' NICs for `time` before it sleeps.
    pub(crate) fn busy_poll(&mut self, time: Duration) -> io::Result<()> {
        let us = u32::try_from(time.as_micros()).unwrap_or(u32::MAX);
        let mut settings = Napi::new().set_busy_poll_timeout(us);
        self.io.submitter().register_napi(&mut settings)?;
        self.busy_polls = true;
        Ok(())
    }

    pub(crate) fn busy_polls(&self) -> bool {
        self.busy_polls
    }

    /// Returns whether `poll` must enter the kernel: completions wait until this thread runs their kernel work
    /// (TASKRUN), or overflowed, or operations wait to be submitted. Reads two words of shared memory.
    pub(crate) fn should_enter(&mut self) -> bool {
        let submission = self.io.submission();
        submission.taskrun() || !submission.is_empty() || submission.cq_overflow()
    }

    pub(crate) fn has_completions(&mut self) -> bool {
        !self.io.completion().is_empty()
    }

    /// The next result: `(user_data, result, flags)`.
    pub(crate) fn next_completion(&mut self) -> Option<(u64, i32, u32)> {
        let entry = self.io.completion().next()?;
        Some((entry.user_data(), entry.result(), entry.flags()))
    }

    /// Returns whether the socket has more bytes after this receive.
    pub(crate) fn socket_has_more(flags: u32) -> bool {
        cqueue::sock_nonempty(flags)
    }

    /// A descriptor that is readable when there are completions.
    pub(crate) fn descriptor(&self) -> BorrowedFd<'_> {
        // SAFETY: `self.io` owns the descriptor, and outlives the borrow.
        unsafe { BorrowedFd::borrow_raw(self.io.as_raw_fd()) }
    }

    pub(crate) fn is_urgent(&self) -> bool {
        self.urgent
    }

    /// Submits the queued operations and runs this thread's kernel work. Never waits.
    pub(crate) fn enter(&mut self) {
        let queued = self.io.submission().len() as u32;
        let flags = EnterFlags::GETEVENTS.bits();
        // SAFETY: no argument is passed; what queued entries point to is kept by `push`'s callers.
        let result = unsafe { self.io.submitter().enter::<libc::sigset_t>(queued, 0, flags, None) };
        self.entered(&result);
    }

    /// Like `enter`, then waits for a completion, at most `timeout`.
    pub(crate) fn enter_and_wait(&mut self, timeout: Duration) {
        let timespec = Timespec::from(timeout);
        let arguments = SubmitArgs::new().timespec(&timespec);
        let result = self.io.submitter().submit_with_args(1, &arguments);
        self.entered(&result);
    }

    fn entered(&mut self, result: &io::Result<usize>) {
        self.enters += 1;
        self.urgent = false;
        let Err(error) = result else {
            return;
        };
        match error.raw_os_error() {
            // The timeout expired, or the wait was interrupted. The caller checks again.
            Some(libc::ETIME | libc::EINTR) => {}
            // No memory for requests, or the completion queue is full. The operations stay queued,
            // and the next poll retries after it has read completions.
            Some(libc::EAGAIN | libc::EBUSY | libc::ENOMEM) => {}
            // Any other error is a bug (a ring of another thread, a bad argument).
            _ => panic!("io_uring_enter failed unrecoverably: {error}"),
        }
    }

    /// Queues an entry.
    ///
    /// # Safety
    /// Until its completion was read, the memory that the entry points to must stay valid, and must not be used where
    /// the kernel writes.
    unsafe fn push(&mut self, entry: &squeue::Entry) {
        // SAFETY: the caller's promise.
        let pushed = unsafe { self.io.submission().push(entry) };
        assert!(pushed.is_ok(), "the submission queue holds every operation that may be outstanding");
    }

    /// Accepts one connection of a listener.
    pub(crate) fn push_accept(&mut self, listener: RawFd, user_data: u64) {
        let entry = opcode::Accept::new(Fd(listener), std::ptr::null_mut(), std::ptr::null_mut())
            .flags(libc::SOCK_CLOEXEC)
            .build()
            .user_data(user_data);
        // SAFETY: points to nothing.
        unsafe { self.push(&entry) };
    }

    /// Connects a socket.
    ///
    /// # Safety
    /// `address` and `length` must describe a socket address that stays valid until the completion was read.
    pub(crate) unsafe fn push_connect(
        &mut self,
        socket: RawFd,
        address: *const libc::sockaddr,
        length: libc::socklen_t,
        user_data: u64,
    ) {
        let entry = opcode::Connect::new(Fd(socket), address, length).build().user_data(user_data);
        // SAFETY: the caller's promise.
        unsafe { self.push(&entry) };
        self.urgent = true;
    }

    /// Sends bytes from memory.
    ///
    /// # Safety
    /// `length` bytes at `bytes` must stay readable and unchanged until the completion was read.
    pub(crate) unsafe fn push_send(&mut self, socket: RawFd, bytes: *const u8, length: usize, user_data: u64) {
        let entry =
            opcode::Send::new(Fd(socket), bytes, length as u32).flags(libc::MSG_NOSIGNAL).build().user_data(user_data);
        // SAFETY: the caller's promise.
        unsafe { self.push(&entry) };
        self.urgent = true;
    }

    /// Receives bytes into memory. `wait_first`: no bytes are expected to be there yet.
    ///
    /// # Safety
    /// `length` bytes at `bytes` must stay writable, and must not be used, until the completion was read.
    pub(crate) unsafe fn push_receive(
        &mut self,
        socket: RawFd,
        bytes: *mut u8,
        length: usize,
        wait_first: bool,
        user_data: u64,
    ) {
        let entry = opcode::Recv::new(Fd(socket), bytes, length as u32)
            .ioprio(if wait_first { POLL_FIRST } else { 0 })
            .build()
            .user_data(user_data);
        // SAFETY: the caller's promise.
        unsafe { self.push(&entry) };
    }

    /// Completes once, when the descriptor is readable.
    pub(crate) fn push_poll(&mut self, descriptor: RawFd, user_data: u64) {
        let entry = opcode::PollAdd::new(Fd(descriptor), libc::POLLIN as u32).build().user_data(user_data);
        // SAFETY: points to nothing.
        unsafe { self.push(&entry) };
    }

    /// Cancels the operation whose `user_data` is `target`. It still completes.
    ///
    /// The kernel finds `user_data` in a hash table. To cancel by descriptor, it scans all operations of the ring, so
    /// closing many connections would take quadratic time.
    pub(crate) fn push_cancel(&mut self, target: u64, user_data: u64) {
        let entry = opcode::AsyncCancel::new(target).build();
        // SAFETY: points to nothing.
        unsafe { self.push(&entry.user_data(user_data)) };
        self.urgent = true;
    }

    /// Cancels all operations, at the end of the driver.
    pub(crate) fn push_cancel_all(&mut self, user_data: u64) {
        let entry = opcode::AsyncCancel2::new(CancelBuilder::any().all()).build();
        // SAFETY: points to nothing.
        unsafe { self.push(&entry.user_data(user_data)) };
        self.urgent = true;
    }
}
