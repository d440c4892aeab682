//! Reads NASDAQ ITCH 5.0 files, and plans their replay through a venue, for every stock of a file.
//!
//! ```text
//! reader   BinaryFILE frames, plain or .gz → messages
//! survey   first pass: finds orders that execute against price-time priority
//! plan     messages → requests; `market` sends them and compares the responses
//! counts   planned and skipped messages
//! ```
//! A real venue's file shows the results of its matching, so every event can be reproduced: an add
//! rests, an execution becomes an aggressor that hits exactly that order, and a replace stays a
//! replace. Artificial or incomplete files contain orders that are marketable or execute out of
//! priority. These go to *lanes*: additional instruments in which their events are possible. The
//! report counts them; no order is skipped silently.

pub mod counts;
pub mod plan;
pub mod reader;
pub mod survey;
#[cfg(test)]
mod tests;
