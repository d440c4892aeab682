//! Reserves the memory of a ring's file, in huge pages if the kernel has them.
//!
//! A 1 MiB write reaches the disk as 256 scatter-gather entries from 4 KiB pages, but as one from a
//! huge page. `/dev/shm` provides huge pages only on request, and the file must keep its path to be
//! found after a kill. Therefore the pages are collapsed here (`MADV_COLLAPSE`, Linux 6.1). If that
//! fails, the start continues, and only long writes are slower.

use super::layout::HUGE_PAGE_LENGTH;
use crate::host::os;
use crate::primitives::position::BLOCK_LENGTH;
use std::fmt;
use std::fs::File;
use std::io;

/// The kind of pages that hold a ring.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RingMemory {
    /// The whole ring is in huge pages.
    HugePages,
    /// The ring is in base pages, because it is shorter than a huge page or the kernel provided
    /// none.
    SmallPages {
        /// The errno of `MADV_COLLAPSE`; 0 if the ring is too short.
        code: i32,
    },
}

impl fmt::Display for RingMemory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::HugePages => f.write_str("huge pages"),
            Self::SmallPages { code: 0 } => f.write_str("small pages: shorter than a huge page"),
            Self::SmallPages { code } => {
                let error = io::Error::from_raw_os_error(*code);
                write!(f, "small pages: the kernel gave no huge ones ({error})")
            }
        }
    }
}

/// Reserves memory for all pages of the header block and the ring, or fails if there is too little. The file already
/// has its length. Existing content stays.
pub(super) fn reserve(file: &File, begin: u64, length: u64) -> io::Result<RingMemory> {
    os::reserve(file, 0, BLOCK_LENGTH)?;
    let memory = collapse(file, begin, length)?;
    // The collapsed pages exist already.
    os::reserve(file, begin, length)?;
    Ok(memory)
}

fn collapse(file: &File, begin: u64, length: u64) -> io::Result<RingMemory> {
    if !begin.is_multiple_of(HUGE_PAGE_LENGTH) || !length.is_multiple_of(HUGE_PAGE_LENGTH) {
        return Ok(RingMemory::SmallPages { code: 0 });
    }
    // The kernel does not collapse a hole. With one page in it, it fills in the rest, in a third of the time that
    // single pages need.
    for piece in 0..length / HUGE_PAGE_LENGTH {
        os::reserve(file, begin + piece * HUGE_PAGE_LENGTH, BLOCK_LENGTH)?;
    }
    Ok(match os::collapse(file, begin, length) {
        Ok(()) => RingMemory::HugePages,
        Err(error) => RingMemory::SmallPages { code: error.raw_os_error().unwrap_or(libc::EINVAL) },
    })
}
