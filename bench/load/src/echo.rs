//! The baseline echo server: it responds to each OUCH request with messages of the same sizes as a
//! venue's, and does nothing else.
//!
//! It uses the same network driver as a venue, so the difference between their figures is the cost
//! of the venue itself. It must never do other work or respond with other sizes.
//!
//! ```text
//! O → A (64)              O that the load has marked as a cross → A (64), E (36)
//! X → C (18)              U → U (68)          Q → Q (13)          L → A          R → H
//! ```

use crate::measure::thread::{Idle, PinError, pin};
use lockstep_net::{
    AnyDriver, Close, CloseReason, ConnectionId, Connections, Driver, DriverKind, Handler, Limits, ListenerId, NetError,
};
use lockstep_record::event::{CancelReason, OrderState};
use lockstep_record::ouch::{capacity, cross, display, flag, liquidity, side, tif};
use lockstep_record::{MatchNumber, OrderReference, Price};
use lockstep_wire::ouch::outbound::{Accepted, AccountQueryResponse, Canceled, Executed, Replaced};
use lockstep_wire::ouch::{Appendage, inbound};
use lockstep_wire::soup::{
    FRAME_HEADER_LENGTH, LOGIN_ACCEPTED_FRAME_LENGTH, SERVER_HEARTBEAT, encode_login_accepted, encode_sequenced_header,
    packet_type, split_client,
};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::thread::JoinHandle;
use std::time::Duration;
use thiserror::Error;

/// Length of the longest response, with its packet header.
pub(crate) const RESPONSE_LENGTH_MAX: usize = FRAME_HEADER_LENGTH + Replaced::FIXED_LENGTH;
/// Maximum length of all responses to one request.
const RESPONSES_LENGTH_MAX: usize = 2 * RESPONSE_LENGTH_MAX;
const LISTEN_BACKLOG: u32 = 1024;
/// How long a parked server sleeps between checks of its stop flag.
const PARK_MAX: Duration = Duration::from_millis(20);
/// Offset of the UserRefNum in the requests `O`, `X` and `U` (for `U`, the replacement's).
const USER_REF_AT: usize = 1;
const REPLACE_USER_REF_AT: usize = 5;
/// Offset of the UserRefNum in a framed response.
const RESPONSE_USER_REF_AT: usize = FRAME_HEADER_LENGTH + 9;
const REPLACED_USER_REF_AT: usize = FRAME_HEADER_LENGTH + 13;
/// An order with this first letter in its ClOrdID gets an execution. That field is the last before the options' length.
pub(crate) const CROSS_MARK: u8 = b'X';
pub(crate) const CROSS_MARK_AT: usize = inbound::EnterOrder::FIXED_LENGTH - 16;

/// The options of the server.
#[derive(Clone, Copy, Debug)]
pub struct EchoOptions {
    pub address: SocketAddr,
    pub driver: DriverKind,
    pub core: Option<usize>,
    pub idle: Idle,
    pub limits: Limits,
}

/// Why the echo server did not start.
#[derive(Debug, Error)]
pub enum EchoError {
    #[error("echo server: {0}")]
    Net(#[from] NetError),
    #[error("echo server: {0}")]
    Pin(#[from] PinError),
    #[error("echo server: cannot start a thread: {0}")]
    Thread(io::Error),
    #[error("echo server: its thread ended before it listened")]
    Ended,
}

/// A running echo server; stops when dropped.
#[derive(Debug)]
pub struct EchoServer {
    address: SocketAddr,
    driver: DriverKind,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl EchoServer {
    /// Starts the server on its own thread, and waits until it listens.
    pub fn start(options: EchoOptions) -> Result<Self, EchoError> {
        let (listening, listening_at) = mpsc::channel();
        let stop = Arc::new(AtomicBool::new(false));
        let stop_too = Arc::clone(&stop);
        let thread = std::thread::Builder::new()
            .name("echo".to_owned())
            .spawn(move || match open(&options) {
                Ok((driver, address)) => {
                    // The spawning thread waits for this message. If that thread is gone, nothing
                    // would ever stop the server.
                    if listening.send(Ok((address, driver.kind()))).is_ok() {
                        serve(driver, options.idle, &stop_too);
                    }
                }
                Err(error) => drop(listening.send(Err(error))),
            })
            .map_err(EchoError::Thread)?;
        let (address, driver) = listening_at.recv().map_err(|_| EchoError::Ended)??;
        Ok(Self { address, driver, stop, thread: Some(thread) })
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The driver in use.
    pub fn driver(&self) -> DriverKind {
        self.driver
    }
}

impl Drop for EchoServer {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // A panic has already been printed.
            let _ = thread.join();
        }
    }
}

fn open(options: &EchoOptions) -> Result<(AnyDriver, SocketAddr), EchoError> {
    if let Some(core) = options.core {
        pin(core)?;
    }
    let mut driver = AnyDriver::new(options.driver, &options.limits)?;
    let (_, address) = driver.listen(options.address, LISTEN_BACKLOG)?;
    Ok((driver, address))
}

fn serve(mut driver: AnyDriver, idle: Idle, stop: &AtomicBool) {
    let mut echo = Echo::new();
    while !stop.load(Ordering::Relaxed) {
        let work = driver.poll(&mut echo);
        echo.resume(driver.connections());
        driver.flush();
        if work == 0 {
            idle.idle(&mut driver, PARK_MAX);
        }
    }
}

/// A pre-encoded, framed response in which only the UserRefNum must be filled in.
#[derive(Clone, Copy, Debug)]
struct Template {
    bytes: [u8; RESPONSE_LENGTH_MAX],
    length: usize,
    user_ref_offset: usize,
}

impl Template {
    fn new(user_ref_offset: usize, encode: impl FnOnce(&mut [u8]) -> usize) -> Self {
        let mut bytes = [0; RESPONSE_LENGTH_MAX];
        let payload = encode(&mut bytes[FRAME_HEADER_LENGTH..]);
        let length = encode_sequenced_header(payload, &mut bytes);
        Self { bytes, length, user_ref_offset }
    }

    #[inline]
    fn number(&mut self, user_ref: [u8; 4]) -> &[u8] {
        self.bytes[self.user_ref_offset..self.user_ref_offset + 4].copy_from_slice(&user_ref);
        &self.bytes[..self.length]
    }
}

/// Responds to every request immediately. Public so that tests can run it on their own driver.
#[derive(Clone, Debug)]
pub struct Echo {
    accepted: Template,
    executed: Template,
    canceled: Template,
    replaced: Template,
    query: Template,
    /// Connections that are paused because their clients do not read.
    paused: Vec<ConnectionId>,
}

impl Default for Echo {
    fn default() -> Self {
        Self::new()
    }
}

impl Echo {
    pub fn new() -> Self {
        let none = Appendage::ABSENT;
        Self {
            accepted: Template::new(RESPONSE_USER_REF_AT, |out| ACCEPTED.encode(none, out)),
            executed: Template::new(RESPONSE_USER_REF_AT, |out| EXECUTED.encode(none, out)),
            canceled: Template::new(RESPONSE_USER_REF_AT, |out| CANCELED.encode(none, out)),
            replaced: Template::new(REPLACED_USER_REF_AT, |out| REPLACED.encode(none, out)),
            query: Template::new(RESPONSE_USER_REF_AT, |out| QUERY.encode(none, out)),
            paused: Vec::new(),
        }
    }

    /// Resumes paused connections whose send buffers are at least half empty.
    fn resume(&mut self, connections: &mut Connections) {
        let enough = connections.limits().send_buffer_bytes as usize / 2;
        self.paused.retain(|connection| {
            let waits = connections.is_open(*connection) && connections.send_capacity(*connection) < enough;
            if !waits {
                connections.resume(*connection);
            }
            waits
        });
    }

    /// Responds to one OUCH request. `send` receives complete frames.
    #[inline]
    fn respond(&mut self, request: &[u8], send: &mut impl FnMut(&[u8])) {
        let number = |at: usize| {
            let mut number = [0; 4];
            if let Some(bytes) = request.get(at..at + 4) {
                number.copy_from_slice(bytes);
            }
            number
        };
        match request.first() {
            Some(&inbound::EnterOrder::TYPE) => {
                let user_ref = number(USER_REF_AT);
                send(self.accepted.number(user_ref));
                if request.get(CROSS_MARK_AT) == Some(&CROSS_MARK) {
                    send(self.executed.number(user_ref));
                }
            }
            Some(&inbound::CancelOrder::TYPE) => send(self.canceled.number(number(USER_REF_AT))),
            Some(&inbound::ReplaceOrder::TYPE) => send(self.replaced.number(number(REPLACE_USER_REF_AT))),
            Some(&inbound::AccountQuery::TYPE) => send(self.query.number(1_u32.to_be_bytes())),
            _ => {}
        }
    }

    /// Handles one packet. Returns false if the client has logged out.
    #[inline]
    pub(crate) fn packet(&mut self, packet_type: u8, payload: &[u8], send: &mut impl FnMut(&[u8])) -> bool {
        match packet_type {
            packet_type::UNSEQUENCED_DATA => self.respond(payload, send),
            packet_type::CLIENT_HEARTBEAT => send(&SERVER_HEARTBEAT),
            packet_type::LOGIN_REQUEST => {
                let mut accepted = [0; LOGIN_ACCEPTED_FRAME_LENGTH];
                let length = encode_login_accepted(b"      ECHO", 1, &mut accepted);
                send(&accepted[..length]);
            }
            packet_type::LOGOUT_REQUEST => return false,
            _ => {}
        }
        true
    }
}

impl Handler for Echo {
    fn accepted(&mut self, _: &mut Connections, _: ListenerId, _: ConnectionId, _: SocketAddr) {}

    fn connected(&mut self, _: &mut Connections, _: ConnectionId, _: Result<(), io::ErrorKind>) {}

    #[inline]
    fn received(&mut self, connections: &mut Connections, connection: ConnectionId, bytes: &[u8]) -> usize {
        let mut consumed = 0;
        loop {
            // Sends all responses to a request or none. A client that does not read gets
            // backpressure.
            if connections.send_capacity(connection) < RESPONSES_LENGTH_MAX {
                connections.pause(connection);
                self.paused.push(connection);
                return consumed;
            }
            let frame = match split_client(&bytes[consumed..]) {
                Ok(Some(frame)) => frame,
                Ok(None) => return consumed,
                Err(_) => {
                    connections.close(connection, Close::Now);
                    return bytes.len();
                }
            };
            consumed += frame.length();
            let mut send = |response: &[u8]| {
                let sent = connections.send(connection, response);
                debug_assert!(sent == response.len());
            };
            if !self.packet(frame.packet_type, frame.payload, &mut send) {
                connections.close(connection, Close::AfterFlush);
                return bytes.len();
            }
        }
    }

    fn sendable(&mut self, _: &mut Connections, _: ConnectionId) {}

    fn closed(&mut self, _: &mut Connections, _: ConnectionId, _: CloseReason) {}
}

pub(crate) const ACCEPTED: Accepted = Accepted {
    timestamp: 1,
    user_ref_num: 0,
    side: side::BUY,
    quantity: 100,
    symbol: *b"ECHO    ",
    price: Price(1),
    time_in_force: tif::DAY,
    display: display::VISIBLE,
    order_reference: OrderReference(1),
    capacity: capacity::PRINCIPAL,
    intermarket_sweep: flag::NO,
    cross_type: cross::CONTINUOUS,
    state: OrderState::Live as u8,
    client_order_id: [b' '; 14],
};

pub(crate) const EXECUTED: Executed = Executed {
    timestamp: 1,
    user_ref_num: 0,
    quantity: 100,
    price: Price(1),
    liquidity: liquidity::REMOVED,
    match_number: MatchNumber(1),
};

pub(crate) const CANCELED: Canceled =
    Canceled { timestamp: 1, user_ref_num: 0, quantity: 100, reason: CancelReason::User as u8 };

const REPLACED: Replaced = Replaced {
    timestamp: 1,
    original_user_ref_num: 0,
    user_ref_num: 0,
    side: side::BUY,
    quantity: 100,
    symbol: *b"ECHO    ",
    price: Price(1),
    time_in_force: tif::DAY,
    display: display::VISIBLE,
    order_reference: OrderReference(1),
    capacity: capacity::PRINCIPAL,
    intermarket_sweep: flag::NO,
    cross_type: cross::CONTINUOUS,
    state: OrderState::Live as u8,
    client_order_id: [b' '; 14],
};

const QUERY: AccountQueryResponse = AccountQueryResponse { timestamp: 1, next_user_ref_num: 1 };

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_client::request::{
        LimitOrder, TimeInForce, encode_account_query, encode_cancel, encode_enter, encode_replace,
    };
    use lockstep_record::{Quantity, Side};
    use lockstep_wire::ouch::Outbound;
    use lockstep_wire::soup::split_server;
    use std::assert_matches;

    fn responses(encode: impl FnOnce(&mut [u8]) -> usize) -> Vec<Vec<u8>> {
        let mut request = [0; 64];
        let length = encode(&mut request);
        let mut responses = Vec::new();
        assert!(Echo::new().packet(b'U', &request[..length], &mut |response| { responses.push(response.to_vec()) }));
        responses
            .iter()
            .map(|response| {
                let frame = split_server(response).expect("frame").expect("whole");
                assert_eq!((frame.packet_type, frame.length()), (b'S', response.len()));
                frame.payload.to_vec()
            })
            .collect()
    }

    fn enter(is_cross: bool) -> impl FnOnce(&mut [u8]) -> usize {
        move |out| {
            let order = LimitOrder {
                user_ref: 77,
                side: Side::Buy,
                quantity: Quantity(1),
                symbol: *b"TEST    ",
                price: Price(100),
                time_in_force: TimeInForce::Day,
            };
            let length = encode_enter(&order, out);
            if is_cross {
                out[CROSS_MARK_AT] = CROSS_MARK;
            }
            length
        }
    }

    #[test]
    fn responses_match_venue_sizes_and_user_refs() {
        let got = responses(enter(false));
        assert_eq!(got.iter().map(Vec::len).collect::<Vec<_>>(), [64]);
        assert_matches!(Outbound::parse(&got[0]), Ok(Outbound::Accepted(a)) if a.user_ref_num() == 77);
        let got = responses(enter(true));
        assert_eq!(got.iter().map(Vec::len).collect::<Vec<_>>(), [64, 36]);
        assert_matches!(Outbound::parse(&got[1]), Ok(Outbound::Executed(e)) if e.user_ref_num() == 77);
        let got = responses(|out| encode_cancel(78, Quantity::ZERO, out));
        assert_eq!(got.iter().map(Vec::len).collect::<Vec<_>>(), [18]);
        assert_matches!(Outbound::parse(&got[0]), Ok(Outbound::Canceled(c)) if c.user_ref_num() == 78);
        let got = responses(|out| encode_replace(78, 79, Quantity(1), Price(1), TimeInForce::Day, out));
        assert_eq!(got.iter().map(Vec::len).collect::<Vec<_>>(), [68]);
        assert_matches!(Outbound::parse(&got[0]), Ok(Outbound::Replaced(r)) if r.user_ref_num() == 79);
        let got = responses(encode_account_query);
        assert_eq!(got.iter().map(Vec::len).collect::<Vec<_>>(), [13]);
    }

    #[test]
    fn malformed_requests_do_not_panic() {
        for request in [&b""[..], b"O", b"X1", b"U123456", b"?"] {
            Echo::new().respond(request, &mut |_| {});
        }
    }
}
