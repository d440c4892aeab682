//! The process in its operating system: signals, privileges, cores, memory and the binary.
//!
//! What the code here changes applies to the whole process or thread, not to one node in it.

pub mod affinity;
pub mod binary_hash;
pub mod capabilities;
pub mod host_memory;
pub mod mlock;
pub mod quick_close;
pub mod signals;
