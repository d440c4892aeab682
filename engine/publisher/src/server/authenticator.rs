//! The interface between the feed server and the check of drop copy logins.

use lockstep_feed::StreamId;
use lockstep_net::ConnectionId;
use lockstep_wire::soup::LoginRequest;
use std::fmt::Debug;
use std::net::SocketAddr;

/// Checks the credentials and the entitlement of connections to `feed.drop_copy_listen`. No method may block.
pub trait Authenticator: Send + Debug {
    /// Begins the check of a login. A verdict must follow, unless the connection is closed first.
    fn handle_login(&mut self, connection: ConnectionId, peer: SocketAddr, request: &LoginRequest<'_>, now_ns: u64);

    /// Called for every connection of the drop copy port, whether or not it has sent a login.
    fn handle_closed(&mut self, connection: ConnectionId, now_ns: u64);

    /// Called in each duty cycle until it returns `None`, before any message is read from the store.
    fn poll_verdict(&mut self, now_ns: u64) -> Option<(ConnectionId, Verdict)>;
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// The connection may read this stream.
    Granted(StreamId),
    /// Login Rejected `A`, with no Debug packet: the client must not learn which check has failed.
    Denied,
    /// An earlier `Granted` no longer holds. The connection is closed, after a Debug packet with this text.
    Revoked(&'static str),
}
