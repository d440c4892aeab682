//! The PROXY protocol: a header with the client's address precedes the client's first byte.
//!
//! Only configured proxies (`network.proxies`) are trusted, and they must send a header. From any
//! other address a header is a SoupBinTCP violation. The login timeout starts at the accept and
//! includes the header.

use super::{OrderEntry, Out, StreamSource};
use lockstep_net::ConnectionId;
use lockstep_wire::proxy::{PROXY_HEADER_PREFIX_LENGTH, ProxyHeader};
use lockstep_wire::soup::CLIENT_FRAME_LENGTH_MAX;

/// What must come before the first packet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Prelude {
    Nothing,
    /// A header of the PROXY protocol.
    Header,
    /// This many remaining header bytes, which are skipped.
    RestOfHeader(usize),
}

// The driver can keep this much of an incomplete message (`node::limits`).
const _: () = assert!(PROXY_HEADER_PREFIX_LENGTH <= 2 * CLIENT_FRAME_LENGTH_MAX);

impl<S: StreamSource> OrderEntry<S> {
    /// Skips what comes before the first packet. Returns the number of skipped bytes, and whether packets follow.
    #[cold]
    pub(super) fn take_prelude(
        &mut self,
        id: ConnectionId,
        bytes: &[u8],
        out: &mut impl Out,
    ) -> (usize, bool) {
        let Some(connection) = self.connection(id) else {
            return (bytes.len(), false);
        };
        let length = match connection.prelude {
            Prelude::Nothing => return (0, true),
            Prelude::RestOfHeader(length) => length,
            Prelude::Header => match ProxyHeader::parse(bytes) {
                Ok(None) => return (0, false),
                Ok(Some(header)) => {
                    connection.peer = header.source.unwrap_or(connection.peer);
                    header.length
                }
                Err(_) => {
                    self.violate(id, &[], out);
                    return (bytes.len(), false);
                }
            },
        };
        let passed = length.min(bytes.len());
        connection.prelude = match length - passed {
            0 => Prelude::Nothing,
            rest => Prelude::RestOfHeader(rest),
        };
        (passed, passed == length)
    }
}
