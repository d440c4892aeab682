//! The venue's definition in the image: firms, instruments, their reference data, reserved names and staged changes.

pub(crate) mod directory;
pub(crate) mod firm;
pub(crate) mod instrument;
pub(crate) mod reserved;
mod staging;
pub(crate) mod tick;
