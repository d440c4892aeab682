//! Replays recorded order flow through a venue, and compares the venue's responses with the recording.
//!
//! ```text
//! lobster   rows of LOBSTER files                      itch::reader  messages of ITCH files
//! levels    what a row and a message determine of the next row
//! rows      rows → requests and comparisons            itch::plan    messages → requests
//! ```
//! Both formats share the rest:
//! ```text
//! plan      the orders at the venue and the expected responses       (book: their priority)
//! replay    requests in flight, responses, comparisons               (acknowledged: their levels)
//! run       the loop over a VenueLink                                (link, sockets, report)
//! ```
//! Only `run` reads the clock, and only `sockets` uses a socket. The comparison sees only the venue's responses, and
//! must never depend on the engine's memory or files.

pub mod acknowledged;
pub mod book;
pub mod counts;
#[cfg(test)]
mod engine_tests;
mod in_flight;
pub mod levels;
pub mod link;
pub mod lobster;
pub mod message;
#[cfg(test)]
mod naive_venue;
pub mod plan;
pub mod replay;
pub mod report;
pub mod rows;
pub mod run;
pub mod sockets;
