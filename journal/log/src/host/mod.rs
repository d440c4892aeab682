//! What the journal needs from the operating system besides reads and writes.

pub(crate) mod file_id;
pub(crate) mod os;
