//! Sessions and their passwords in the image.

mod credential;
pub(crate) mod session;
