//! Subscribes to market data and drop copy, and builds the order book (`docs/reference/market-data.md`).
//!
//! ```text
//! subscription  what to subscribe to, and the limits
//! event         what the application receives
//! handler       sessions, joins, failover and status, without I/O
//!   link          one SoupBinTCP connection at a time, with rotation over the nodes and backoff
//!   reorder       MoldUDP64 packets that arrived after a gap, and the requests that fill it
//! subscriber    a handler with its driver, datagram sockets and clock
//! book          the displayed orders, built from the events
//! ```
//! **Invariant:** within a session, message numbers only increase, and they skip only at a
//! [`FeedEvent::Reset`] or a [`FeedEvent::Lost`]. A session that was left is entered again only from
//! another timeline, and its numbers may then repeat. That needs a current session that sorts before the one that was
//! left, or that no node has served for 30 s.
//!
//! ```no_run
//! use lockstep_client::feed::{Book, Subscriber, Subscription};
//! use std::time::Duration;
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let mut feed = Subscriber::open(Subscription::tcp(&["127.0.0.1:9100".parse()?]))?;
//! let mut book = Book::default();
//! loop {
//!     feed.poll_book(&mut book)?;
//!     if let Some(apple) = book.find("AAPL").filter(|_| feed.is_in_sync()) {
//!         println!("{:?} {:?}", apple.best_bid(), apple.best_offer());
//!     }
//!     feed.wait(Duration::from_secs(1));
//! }
//! # }
//! ```

mod book;
mod event;
mod handler;
mod instrument;
mod link;
mod reorder;
mod subscriber;
mod subscription;

pub use book::{Book, BookError, LevelChange, Trade, Update};
pub use event::{Action, Failure, FeedEvent, FeedStats, LinkId, Status};
pub use handler::FeedHandler;
pub use instrument::{InstrumentBook, Level, RestingOrder};
pub use subscriber::{MulticastSockets, Subscriber};
pub use subscription::{FeedLimits, Service, Start, Subscription};
