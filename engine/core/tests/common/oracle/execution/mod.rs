//! The oracle's continuous trading.

pub(crate) mod allocation;
mod matching;
mod minimum;
