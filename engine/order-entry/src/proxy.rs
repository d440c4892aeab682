//! The PROXY protocol: a header with the client's address precedes the client's first byte.
//!
//! Only configured proxies (`network.proxies`) are trusted, and they must send a header. From any
//! other address a header is a SoupBinTCP violation. The login timeout starts at the accept and
//! includes the header.

use super::{OrderEntry, Out, StreamSource};
use lockstep_net::ConnectionId;
use lockstep_wire::proxy::{PROXY_HEADER_PREFIX_LENGTH, ProxyError, ProxyHeader};
use lockstep_wire::soup::CLIENT_FRAME_LENGTH_MAX;
use std::net::SocketAddr;

/// What must come before the first packet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Prelude {
    Nothing,
    /// A header of the PROXY protocol.
    Header,
    /// This many remaining header bytes, which are skipped.
    RestOfHeader(usize),
}

impl Prelude {
    /// Skips what comes before the first packet, and sets `peer` to the address in a header. Returns the number of
    /// skipped bytes, and whether packets follow.
    ///
    /// # Errors
    /// The header is invalid. Close the connection without a response.
    pub fn take(&mut self, bytes: &[u8], peer: &mut SocketAddr) -> Result<(usize, bool), ProxyError> {
        let length = match *self {
            Self::Nothing => return Ok((0, true)),
            Self::RestOfHeader(length) => length,
            Self::Header => match ProxyHeader::parse(bytes)? {
                None => return Ok((0, false)),
                Some(header) => {
                    *peer = header.source.unwrap_or(*peer);
                    header.length
                }
            },
        };
        let passed = length.min(bytes.len());
        *self = match length - passed {
            0 => Self::Nothing,
            rest => Self::RestOfHeader(rest),
        };
        Ok((passed, passed == length))
    }
}

// The driver can keep this much of an incomplete message (`node::limits`).
const _: () = assert!(PROXY_HEADER_PREFIX_LENGTH <= 2 * CLIENT_FRAME_LENGTH_MAX);

impl<S: StreamSource> OrderEntry<S> {
    /// Skips what comes before the first packet. Returns the number of skipped bytes, and whether packets follow.
    pub(super) fn take_prelude(&mut self, id: ConnectionId, bytes: &[u8], out: &mut impl Out) -> (usize, bool) {
        let Some(connection) = self.connection(id) else {
            return (bytes.len(), false);
        };
        connection.prelude.take(bytes, &mut connection.peer).unwrap_or_else(|_| {
            self.violate(id, &[], out);
            (bytes.len(), false)
        })
    }
}
