//! The venue's definition: the tables of instruments and firms, their indexes, and staged changes.
//!
//! An instrument also owns its book and its market phase.

pub(crate) mod directory;
pub(crate) mod firm;
pub(crate) mod instrument;
mod locates;
mod name_index;
pub(crate) mod reserved;
pub(crate) mod staging;
pub(crate) mod tick;
pub(crate) mod used_ids;
