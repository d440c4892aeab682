//! Turns a read error in a mapped file, which the kernel reports as `SIGBUS`, into damaged bytes.
//!
//! The handler reads the pages around the fault again with direct I/O, because a large folio fails as a whole. Blocks
//! that still fail after a second become [`UNREADABLE_BLOCK`]. The result replaces those pages of the mapping, and the
//! access is repeated. The handler must stay async-signal-safe: only atomics and system calls, no lock and no
//! allocation.
#![allow(unsafe_code)]

use super::UNREADABLE_BLOCK;
use crate::host::os::HUGE_PAGE_LENGTH;
use libc::{c_int, c_void};
use std::fs::File;
use std::os::fd::{AsRawFd, RawFd};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;
use std::{mem, ptr};

const MAPPINGS_MAX: usize = 256;
/// Bytes that one fault replaces. Single pages would each repeat the failing read of their folio.
const REPLACED_LENGTH: usize = HUGE_PAGE_LENGTH as usize;

/// The pauses before a failed read is repeated. Recovery truncates what stays unreadable, so an error that passes, as
/// during the failover of a storage path, must not count as damage.
pub(super) const RETRY_PAUSES: [Duration; 4] =
    [Duration::ZERO, Duration::from_millis(10), Duration::from_millis(100), Duration::from_millis(900)];

static SLOTS: [Slot; MAPPINGS_MAX] = [const { Slot::free() }; MAPPINGS_MAX];
static PREVIOUS_ACTION: OnceLock<libc::sigaction> = OnceLock::new();

#[derive(Debug)]
struct Slot {
    is_taken: AtomicBool,
    /// Address of the mapping, or 0. The other fields are valid while it is set.
    begin: AtomicUsize,
    length: AtomicUsize,
    descriptor: AtomicI32,
    has_failed: AtomicBool,
}

impl Slot {
    const fn free() -> Self {
        Self {
            is_taken: AtomicBool::new(false),
            begin: AtomicUsize::new(0),
            length: AtomicUsize::new(0),
            descriptor: AtomicI32::new(-1),
            has_failed: AtomicBool::new(false),
        }
    }

    fn contains(&self, address: usize) -> bool {
        let begin = self.begin.load(SeqCst);
        let length = self.length.load(SeqCst);
        // Another thread may have reused the slot between the two loads.
        begin != 0 && (begin..begin + length).contains(&address) && self.begin.load(SeqCst) == begin
    }

    /// Replaces the pages around `address`. Returns false if there is no memory for that.
    fn replace(&self, address: usize) -> bool {
        let begin = self.begin.load(SeqCst);
        let offset = (address - begin) / REPLACED_LENGTH * REPLACED_LENGTH;
        let length = REPLACED_LENGTH.min(self.length.load(SeqCst) - offset);
        let whole = length.next_multiple_of(UNREADABLE_BLOCK.len());
        let protection = libc::PROT_READ | libc::PROT_WRITE;
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
        // SAFETY: a fresh anonymous mapping; it touches no existing memory.
        let pages = unsafe { libc::mmap(ptr::null_mut(), whole, protection, flags, -1, 0) };
        if pages == libc::MAP_FAILED {
            return false;
        }
        // SAFETY: `whole` bytes were just mapped, and nothing else refers to them.
        let target = unsafe { std::slice::from_raw_parts_mut(pages.cast(), whole) };
        // After a permanent error, a pause for each further one would make a dead disk take minutes to read.
        let pauses = if self.has_failed.load(SeqCst) { &[][..] } else { &RETRY_PAUSES };
        if !read_blocks(self.descriptor.load(SeqCst), offset, length, target, pauses) {
            // Set before the pages are visible, so that a thread that sees the pattern also sees the flag.
            self.has_failed.store(true, SeqCst);
        }
        let flags = libc::MREMAP_MAYMOVE | libc::MREMAP_FIXED;
        let at = (begin + offset) as *mut c_void;
        // SAFETY: the target lies in the registered mapping, which the faulting thread borrows. Its owner unmaps the
        // new pages with the rest. The replacement is atomic, so other threads never see a hole.
        unsafe { libc::mremap(pages, whole, whole, flags, at) != libc::MAP_FAILED }
    }
}

/// Handles the read errors of one mapping. It must be dropped before the mapping and its file.
#[derive(Debug)]
pub(super) struct Registration(&'static Slot);

impl Registration {
    /// `mapping` holds `file` from its start. Returns `None` if [`MAPPINGS_MAX`] mappings are registered.
    pub fn new(mapping: &[u8], file: &File) -> Option<Self> {
        PREVIOUS_ACTION.get_or_init(install);
        let slot = SLOTS.iter().find(|slot| !slot.is_taken.swap(true, SeqCst))?;
        slot.length.store(mapping.len(), SeqCst);
        slot.descriptor.store(file.as_raw_fd(), SeqCst);
        slot.has_failed.store(false, SeqCst);
        slot.begin.store(mapping.as_ptr() as usize, SeqCst);
        Some(Self(slot))
    }

    /// Whether a block of the mapping was replaced by the pattern.
    #[inline]
    pub fn has_failed(&self) -> bool {
        // The handler runs on this thread, so earlier reads of the mapping must not be moved past the load.
        std::sync::atomic::compiler_fence(SeqCst);
        self.0.has_failed.load(SeqCst)
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.0.begin.store(0, SeqCst);
        self.0.is_taken.store(false, SeqCst);
    }
}

/// Reads `length` bytes from `offset` into the whole, aligned blocks of `target`. Returns whether all were readable.
/// A failed read is repeated after each of `pauses`, which all blocks share.
pub(super) fn read_blocks(
    descriptor: RawFd,
    offset: usize,
    length: usize,
    target: &mut [u8],
    pauses: &[Duration],
) -> bool {
    // SAFETY: no memory is touched. If the file system has no direct I/O, the call fails and reads stay buffered.
    unsafe { libc::fcntl(descriptor, libc::F_SETFL, libc::O_DIRECT) };
    read_with_retries(target, pauses, |at, block| {
        // SAFETY: the kernel writes at most the length of `block`, which is borrowed exclusively.
        let read = unsafe { libc::pread(descriptor, block.as_mut_ptr().cast(), block.len(), (offset + at) as _) };
        read >= block.len().min(length - at) as isize
    })
}

/// `read` gets the offset in `target` and the block, and returns whether it has succeeded.
fn read_with_retries(target: &mut [u8], pauses: &[Duration], mut read: impl FnMut(usize, &mut [u8]) -> bool) -> bool {
    let mut pauses = pauses.iter();
    let mut is_readable = true;
    for (number, block) in target.chunks_exact_mut(UNREADABLE_BLOCK.len()).enumerate() {
        while !read(number * block.len(), block) {
            let Some(pause) = pauses.next() else {
                block.copy_from_slice(&UNREADABLE_BLOCK);
                is_readable = false;
                break;
            };
            // `sleep` is a loop around `nanosleep`, which is async-signal-safe.
            std::thread::sleep(*pause);
        }
    }
    is_readable
}

/// Installs the handler, and returns the action that it replaces.
fn install() -> libc::sigaction {
    // SAFETY: all zeros is a valid `sigaction`: the default action, with no flags and an empty mask.
    let mut action: libc::sigaction = unsafe { mem::zeroed() };
    let mut previous = action;
    action.sa_sigaction = handle as *const () as usize;
    action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;
    // SAFETY: both pointers are valid, and `handle` has the signature that `SA_SIGINFO` requires.
    unsafe { libc::sigaction(libc::SIGBUS, &raw const action, &raw mut previous) };
    previous
}

extern "C" fn handle(_: c_int, info: *mut libc::siginfo_t, _: *mut c_void) {
    // SAFETY: the kernel passes a valid `siginfo_t`.
    let info = unsafe { &*info };
    // SAFETY: the field is plain data. It is used only for `BUS_ADRERR`, which sets it.
    let address = unsafe { info.si_addr() } as usize;
    // SAFETY: the call only returns the address of this thread's `errno`.
    let errno = unsafe { libc::__errno_location() };
    // SAFETY: that address is valid for the life of the thread.
    let saved = unsafe { *errno };
    let slot = SLOTS.iter().find(|slot| info.si_code == libc::BUS_ADRERR && slot.contains(address));
    let is_handled = slot.is_some_and(|slot| slot.replace(address));
    if !is_handled && let Some(previous) = PREVIOUS_ACTION.get() {
        // SAFETY: `previous` came from the kernel. The repeated access reaches that action, which ends the process.
        unsafe { libc::sigaction(libc::SIGBUS, previous, ptr::null_mut()) };
        // SAFETY: no memory is touched. A signal that another process sent would not recur by itself.
        unsafe { libc::raise(libc::SIGBUS) };
    }
    // SAFETY: the address of this thread's `errno` is valid for the life of the thread.
    unsafe { *errno = saved };
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory::AcknowledgementPolicy;
    use crate::reader::{JournalReader, ReadError, ReadOptions};
    use crate::segment::segment_name;
    use crate::storage::{DirectStorage, Storage};
    use crate::testing::{Harness, disk_directory};
    use std::assert_matches;

    /// Pages after the end of a file raise the same signal as those that the disk cannot read.
    fn truncate(storage: &DirectStorage, name: &str, length: u64) {
        File::options().write(true).open(storage.directory().join(name)).unwrap().set_len(length).unwrap();
    }

    #[test]
    fn pages_that_fail_appear_as_the_pattern() {
        let directory = disk_directory();
        let storage = DirectStorage::at(directory.path());
        let readable = REPLACED_LENGTH + (64 << 10);
        std::fs::write(directory.path().join("file"), vec![7; 2 * REPLACED_LENGTH + 100]).unwrap();
        let bytes = storage.map("file").unwrap();
        truncate(&storage, "file", readable as u64);
        assert!(!bytes.has_failed());
        assert!(bytes[readable..].chunks(4096).all(|block| UNREADABLE_BLOCK.starts_with(block)));
        assert!(bytes[..readable] == vec![7; readable]);
        assert!(bytes.has_failed());
    }

    #[test]
    fn a_reader_fails_if_a_batch_became_unreadable_after_its_verification() {
        let directory = disk_directory();
        let storage = DirectStorage::at(directory.path());
        let mut harness = Harness::new(storage.clone(), AcknowledgementPolicy::Durable);
        harness.append(1, &[1000], 0);
        harness.drain().unwrap();
        let mut reader = JournalReader::new(storage.clone(), &harness.meta, ReadOptions::ALL);
        let batch = reader.next_batch().unwrap().unwrap();
        truncate(&storage, &segment_name(0), 0);
        assert!(batch.body() != harness.appended[0].1);
        assert_matches!(reader.next_batch(), Err(ReadError::Storage(error)) if error.is_media_error());
    }

    /// Regression: one failed read of a single node's last block was made permanent, and its orders were lost.
    #[test]
    fn a_read_error_counts_only_if_it_outlasts_the_retries() {
        for (failures, is_readable) in [(0, true), (2, true), (3, false)] {
            let mut target = [0; 2 * UNREADABLE_BLOCK.len()];
            let mut attempts = 0;
            let result = read_with_retries(&mut target, &[Duration::ZERO; 2], |at, block| {
                block.fill(7);
                attempts += u32::from(at == 0);
                at != 0 || attempts > failures
            });
            assert_eq!((result, target.starts_with(&UNREADABLE_BLOCK)), (is_readable, !is_readable));
            assert!(target.ends_with(&[7; UNREADABLE_BLOCK.len()]), "the next block is read");
        }
    }
}
