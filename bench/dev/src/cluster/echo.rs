//! An echo between two nodes, with the cluster's network driver and the request and response sizes
//! of one batch.

use lockstep_net::{CloseReason, ConnectionId, Connections, Driver, Handler, ListenerId, NetError};
use std::io;
use std::net::SocketAddr;

/// One end of the echo.
pub(super) struct Echo<D> {
    driver: D,
    pub address: SocketAddr,
    side: Side,
}

struct Side {
    /// Bytes of a request, and of its response.
    request: usize,
    response: usize,
    bytes: Vec<u8>,
    connection: Option<ConnectionId>,
    /// Whether this end sends the requests.
    is_client: bool,
    responses: u64,
}

impl<D: Driver> Echo<D> {
    /// Listens on a free port.
    pub fn new(mut driver: D, request: usize, response: usize) -> Result<Self, NetError> {
        let (_, address) = driver.listen(([127, 0, 0, 1], 0).into(), 1)?;
        Ok(Self {
            driver,
            address,
            side: Side {
                request,
                response,
                bytes: vec![0x5a; request.max(response)],
                connection: None,
                is_client: false,
                responses: 0,
            },
        })
    }

    /// Connects to the other end, which becomes the responder.
    pub fn connect(&mut self, address: SocketAddr) -> Result<(), NetError> {
        self.side.is_client = true;
        self.driver.connect(address).map(drop)
    }

    pub fn is_connected(&self) -> bool {
        self.side.connection.is_some()
    }

    pub fn send_request(&mut self) {
        if let Some(connection) = self.side.connection {
            let request = &self.side.bytes[..self.side.request];
            self.driver.send(connection, request);
            self.driver.flush();
        }
    }

    /// Number of responses received.
    pub fn responses(&self) -> u64 {
        self.side.responses
    }

    #[inline]
    pub fn poll(&mut self) {
        self.driver.poll(&mut self.side);
        self.driver.flush();
    }
}

impl Handler for Side {
    fn accepted(&mut self, _: &mut Connections, _: ListenerId, id: ConnectionId, _: SocketAddr) {
        self.connection = Some(id);
    }

    fn connected(&mut self, _: &mut Connections, id: ConnectionId, result: Result<(), io::ErrorKind>) {
        self.connection = result.is_ok().then_some(id);
    }

    fn received(&mut self, to: &mut Connections, id: ConnectionId, bytes: &[u8]) -> usize {
        let length = if self.is_client { self.response } else { self.request };
        let whole = bytes.len() / length;
        for _ in 0..whole {
            if self.is_client {
                self.responses += 1;
            } else {
                to.send(id, &self.bytes[..self.response]);
            }
        }
        whole * length
    }

    fn sendable(&mut self, _: &mut Connections, _: ConnectionId) {}

    fn closed(&mut self, _: &mut Connections, _: ConnectionId, _: CloseReason) {
        self.connection = None;
    }
}
