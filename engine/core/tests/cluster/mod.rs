//! Members and timelines.

mod membership;
mod timeline;
