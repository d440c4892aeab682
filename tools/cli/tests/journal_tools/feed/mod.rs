//! The market data that is derived from a journal.

mod book;
mod store;
