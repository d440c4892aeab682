//! What all files of a journal are built from: positions, ids, checksums, header blocks and aligned memory.
//!
//! Nothing here does I/O. A change to an encoding here changes every file format.

pub(crate) mod aligned;
pub(crate) mod bytes;
pub(crate) mod checksum;
pub(crate) mod header_block;
pub(crate) mod ids;
pub(crate) mod position;
