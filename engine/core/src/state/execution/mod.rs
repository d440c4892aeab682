//! What continuous trading still has to do, and how much work the current record has done.

pub(crate) mod touched;
pub(crate) mod work;
