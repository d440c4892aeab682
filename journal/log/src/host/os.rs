//! System calls that the standard library does not offer, each as a safe function.
#![allow(unsafe_code)]

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;

use memmap2::{MmapOptions, MmapRaw};
use rustix::fs::{Advice, FlockOperation};
use rustix::io::Errno;
use rustix::mm::{MapFlags, ProtFlags};

/// Bytes of a huge page, which is contiguous for both the TLB and DMA.
pub const HUGE_PAGE_LENGTH: u64 = 2 << 20;

/// Takes an exclusive `flock` without waiting; `false` if another open file holds it.
pub fn try_lock(file: &File) -> io::Result<bool> {
    match rustix::fs::flock(file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(true),
        Err(Errno::WOULDBLOCK) => Ok(false),
        Err(errno) => Err(errno.into()),
    }
}

/// Releases a `flock`. Closing the file is not enough while another process shares the descriptor,
/// for example a child that was just forked.
pub fn unlock(file: &File) {
    // This fails only for a descriptor that is not open.
    let _ = rustix::fs::flock(file, FlockOperation::Unlock);
}

/// Reserves `length` bytes of space from `offset`, so that no later write can run out of it. Existing bytes are kept.
/// Unlike `rustix::fs::fallocate`, the C library also does this on file systems without the system call, such as NFSv3.
pub fn reserve(file: &File, offset: u64, length: u64) -> io::Result<()> {
    let offset = libc::off_t::try_from(offset).map_err(|_| io::ErrorKind::InvalidInput)?;
    let length = libc::off_t::try_from(length).map_err(|_| io::ErrorKind::InvalidInput)?;
    // SAFETY: the descriptor is open for as long as `file` is borrowed; no memory is touched.
    let result = unsafe { libc::posix_fallocate(file.as_raw_fd(), offset, length) };
    if result == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(result)) }
}

/// Drops the file's pages from the page cache, except mapped and dirty ones. The kernel may ignore
/// this.
pub fn drop_pages(file: &File) {
    let _ = rustix::fs::fadvise(file, 0, None, Advice::DontNeed);
}

/// Starts to write the dirty pages of a range to the disk. It does not wait, so it leaves their errors to the next
/// sync.
pub fn start_write_back(file: &File, range: Range<u64>) {
    let offset = range.start as libc::off64_t;
    let length = (range.end - range.start) as libc::off64_t;
    // SAFETY: the descriptor is open for as long as `file` is borrowed; no memory is touched.
    unsafe { libc::sync_file_range(file.as_raw_fd(), offset, length, libc::SYNC_FILE_RANGE_WRITE) };
}

/// Magic number of the file system that holds `file` (`statfs.f_type`).
pub fn file_system_magic(file: &File) -> io::Result<u64> {
    Ok(rustix::fs::fstatfs(file)?.f_type as u64)
}

/// Free bytes for an ordinary user on the file system that holds `file`, and the size of that file system.
pub fn file_system_space(file: &File) -> io::Result<(u64, u64)> {
    let status = rustix::fs::fstatvfs(file)?;
    Ok((status.f_bavail.saturating_mul(status.f_frsize), status.f_blocks.saturating_mul(status.f_frsize)))
}

/// Moves the bytes of a memory file into huge pages. The host's setting for such files does not matter, unless it
/// forbids them. `offset` and `length` are multiples of a huge page; each huge page must already have a page of memory.
pub fn collapse(file: &File, offset: u64, length: u64) -> io::Result<()> {
    let length = usize::try_from(length).map_err(|_| io::ErrorKind::InvalidInput)?;
    let huge = HUGE_PAGE_LENGTH as usize;
    let reserved = MmapRaw::from(MmapOptions::new().len(length + huge).no_reserve_swap().map_anon()?);
    let start = reserved.as_mut_ptr();
    let at = start.wrapping_add(start.align_offset(huge)).cast();
    let protection = ProtFlags::READ | ProtFlags::WRITE;
    let flags = MapFlags::SHARED | MapFlags::FIXED;
    // SAFETY: the range lies in the reservation above, which nothing else uses, and is unmapped with it.
    let mapped = unsafe { rustix::mm::mmap(at, length, protection, flags, file, offset) }?;
    // SAFETY: the range mapped above; the advice moves its bytes to other pages and changes none.
    match unsafe { libc::madvise(mapped, length, libc::MADV_COLLAPSE) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Writes memory to a file with one system call. The caller keeps `parts` mapped; an unmapped range gives EFAULT, not
/// undefined behaviour.
pub fn write_memory(file: &File, parts: &[libc::iovec], offset: u64) -> io::Result<usize> {
    let count = parts.len() as libc::c_int;
    // SAFETY: the kernel only reads the ranges, and checks that they are mapped; the descriptor is open.
    let written = unsafe { libc::pwritev(file.as_raw_fd(), parts.as_ptr(), count, offset as libc::off_t) };
    usize::try_from(written).map_err(|_| io::Error::last_os_error())
}
