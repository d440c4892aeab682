//! The oracle's definitions.

mod contracts;
mod operator;
pub(crate) mod scale;
