//! The interface through which a kernel driver lends connections to a user-space data path (`lockstep-xdp`).
//!
//! A lent connection keeps its slot, inbox and send buffer, so the [`crate::Handler`] is unaffected. The
//! driver does not use its socket until it takes the connection back. Connections are addressed by slot index here; the
//! methods of [`Connections`] that take one are hidden from its documentation.

use std::net::TcpStream;

pub use crate::connection::inbox::Inboxes;
pub use crate::connection::slot::Phase;
use crate::connections::Connections;
pub use crate::delivery::{Delivery, store};
use crate::driver::Driver;
use crate::socket::Mode;

/// What the bypass needs from the driver that serves all other connections.
pub trait Lender: Driver {
    /// The blocking mode of the driver's sockets.
    const MODE: Mode;

    /// The state of the connections, and their receive buffers.
    fn parts(&mut self) -> (&mut Connections, &mut Inboxes);

    /// The connection's socket. After replacing it, call [`Lender::take_back`].
    fn socket(&mut self, index: u32) -> &mut Option<TcpStream>;

    /// Returns whether no kernel operation uses the connection any more. If some do, begins to cancel them: call it
    /// again.
    fn try_release(&mut self, index: u32) -> bool;

    /// Returns the connection to the driver. `is_new`: it has a new socket.
    fn take_back(&mut self, index: u32, is_new: bool);
}
