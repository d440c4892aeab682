//! An OUCH client whose sessions survive lost connections, and which checks every answer of the venue.
//!
//! The rules take bytes and the time as arguments and do no I/O:
//! ```text
//! session     one session over all its connections: login, framing, heartbeats, message numbers
//! request     encodes the plain requests
//! orders      what the answers say about a session's orders
//! memory      a fingerprint of every message, by number
//! outbox      requests that have no answer yet
//! trader      orders + memory + outbox: reconnects, sends again what is in doubt, checks every answer
//! ```
//! Two thin layers connect them to a network driver, which may be sockets or a network in memory. The time comes from a
//! [`TimeSource`]:
//! ```text
//! client      many sessions on one driver
//! traders     many traders on one driver
//! ```
//! The client trusts only the venue's answers. **Invariant:** it never counts an order that the venue did not
//! acknowledge, and never forgets one that the venue did, unless the venue reports that it lost data.
#![forbid(unsafe_code)]

mod client;
mod clock;
mod memory;
mod orders;
mod outbox;
pub mod request;
mod session;
mod trader;
mod traders;

pub use client::{Client, Listener, SESSIONS_MAX, SendError};
pub use clock::{Clock, TimeSource};
pub use memory::{Seen, StreamError, StreamMemory};
pub use orders::{AccountError, Cause, Change, Order, OrderId, Orders, Tally};
pub use outbox::{Outbox, OutboxError};
pub use session::{CURRENT_SESSION, Heard, Session, SessionEnd};
pub use trader::{Phase, Trader, TraderError, TraderLimits};
pub use traders::{NewOrder, RequestError, Traders};
