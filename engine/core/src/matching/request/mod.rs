//! A client's request on its way to the book: its options, the checks that all orders share, and its rejection.
//!
//! Only `reject.rs` changes the state: it uses up a request's number, and sends Rejected.

pub(crate) mod admission;
pub(crate) mod aggressor;
pub(crate) mod options;
pub(crate) mod reject;
