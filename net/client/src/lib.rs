//! An OUCH client that resumes its sessions after a disconnect and validates every response from
//! the venue. [`feed`] subscribes to market data and drop copy.
//!
//! The protocol logic is sans-I/O and takes bytes and time as arguments:
//! ```text
//! session     one session across connections: login, framing, heartbeats, sequence numbers
//! request     encoders for the common requests
//! orders      order state, derived from the venue's responses
//! history     a fingerprint of every message, by sequence number
//! outbox      unacknowledged requests
//! marker      the end of a replay
//! trader      orders + history + outbox: resolves in-doubt requests, validates every response
//! ```
//! Two thin layers connect it to a network driver (sockets or an in-memory network) and a
//! [`TimeSource`]:
//! ```text
//! client      many sessions on one driver; follows the leader of a cluster (`nodes`)
//! traders     many traders on one driver
//! ```
//! No other module in these lists owns a driver.
//!
//! **Invariant:** order state comes only from the venue's responses. The client never counts an
//! order that the venue did not acknowledge, and never drops one that it did, unless the venue
//! reports data loss. It never takes the answer to another connection's request for its own.
#![warn(missing_docs)]
#![forbid(unsafe_code)]

mod client;
mod clock;
pub mod feed;
mod history;
mod marker;
mod nodes;
mod orders;
mod outbox;
pub mod request;
mod session;
mod trader;
mod traders;

pub use client::{Client, Listener, SESSIONS_MAX, SendError};
pub use clock::{Clock, TimeSource};
pub use history::{Receipt, StreamError, StreamHistory};
pub use lockstep_record::event::RejectReason;
pub use lockstep_record::{Amount, ClientOrderId, Price, Quantity, Scale, Side};
pub use lockstep_wire::itch::action_state;
pub use lockstep_wire::soup::Login;
pub use marker::{Marker, random_seed};
pub use orders::{Cause, Change, Order, OrderId, OrderStateError, Orders, Tally};
pub use outbox::{AnswerDiffers, Outbox, OutboxError};
pub use session::{CURRENT_SESSION, Session, SessionEnd, SessionEvent};
pub use trader::{Phase, Trader, TraderError, TraderLimits};
pub use traders::{NewOrder, RequestError, Traders};
