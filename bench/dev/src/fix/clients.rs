//! A blocking client that is timed in the same way for both protocols, and the byte relay of the baseline.

use anyhow::{Result, bail, ensure};
use lockstep_bench::load::stream::Market;
use lockstep_client::request::{LimitOrder, REQUEST_LENGTH_MAX, TimeInForce, encode_enter};
use lockstep_client::{Price, Side};
use lockstep_runtime::notation::utc::Utc;
use lockstep_wire::ouch::outbound;
use lockstep_wire::soup::Login;
use lockstep_wire::soup::{ClientSession, LOGIN_REQUEST_FRAME_LENGTH, encode_unsequenced, packet_type};
use rustix::event::{PollFd, PollFlags, poll};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant, SystemTime};

/// The preset's first market in FIX: the symbol, and a quantity and a price like those of `admin prepare-load`.
const FIX_MARKET: &str = "55=BTC-USD|38=0.001|44=100000";
const TIMEOUT: Duration = Duration::from_secs(60);
const READ_BYTES: usize = 64 << 10;

// Values of FIX's MsgType (35). A bench may not depend on the translator, which defines all of them.
const LOGON: char = 'A';
const NEW_ORDER_SINGLE: char = 'D';

#[derive(Clone, Copy)]
pub enum Protocol {
    Fix,
    Ouch,
}

/// What the client counts of a message.
#[derive(PartialEq)]
enum Kind {
    LoggedOn,
    /// An acknowledgement or a fill.
    Report,
    Other,
}

pub struct Client {
    protocol: Protocol,
    user: String,
    market: Market,
    stream: TcpStream,
    unread: Vec<u8>,
    orders: u32,
}

impl Client {
    pub fn log_on(protocol: Protocol, address: SocketAddr, login: &Login, market: Market) -> Result<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes.trim_ascii_end()).into_owned();
        let mut this =
            Self { protocol, user: text(login.user.as_bytes()), market, stream, unread: Vec::new(), orders: 0 };
        let logon = match protocol {
            Protocol::Fix => this.encode_fix(LOGON, &format!("98=0|108=300|554={}|", text(login.password.as_bytes()))),
            Protocol::Ouch => {
                let mut packet = [0; LOGIN_REQUEST_FRAME_LENGTH];
                let length = ClientSession::new(0, Default::default()).log_in(login, 0, &mut packet);
                let length = length.expect("a first login");
                packet[..length].to_vec()
            }
        };
        this.stream.write_all(&logon)?;
        this.receive(&Kind::LoggedOn, 1)?;
        Ok(this)
    }

    /// Sends `count` orders at once, and reads all their reports. Returns the time until the first byte arrived, in ns.
    pub fn trade(&mut self, count: u32) -> Result<u64> {
        let mut requests = Vec::new();
        let mut reports = 0;
        for _ in 0..count {
            self.orders += 1;
            let side = if self.orders % 2 == 1 { Side::Buy } else { Side::Sell };
            // A buy is only acknowledged. The sell that follows is acknowledged too, and fills both orders.
            reports += if side == Side::Buy { 1 } else { 3 };
            requests.extend(self.encode_order(side));
        }
        let sent = Instant::now();
        self.stream.write_all(&requests)?;
        self.stream.peek(&mut [0])?;
        let elapsed = sent.elapsed();
        self.receive(&Kind::Report, reports)?;
        Ok(elapsed.as_nanos() as u64)
    }

    fn encode_order(&self, side: Side) -> Vec<u8> {
        if let Protocol::Fix = self.protocol {
            let side = if side == Side::Buy { 1 } else { 2 };
            return self
                .encode_fix(NEW_ORDER_SINGLE, &format!("11=order-{}|{FIX_MARKET}|54={side}|40=2|", self.orders));
        }
        let order = LimitOrder {
            user_ref: self.orders,
            side,
            quantity: self.market.quantity,
            symbol: self.market.symbol,
            price: Price(self.market.price.cast_signed()),
            time_in_force: TimeInForce::Day,
        };
        let mut message = [0; REQUEST_LENGTH_MAX];
        let length = encode_enter(&order, &mut message);
        let mut packet = vec![0; length + 3];
        encode_unsequenced(&message[..length], &mut packet);
        packet
    }

    /// The Logon has number 1, and only orders follow it.
    fn encode_fix(&self, msg_type: char, fields: &str) -> Vec<u8> {
        let now = Utc(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos() as u64).to_string();
        let time = now[.."2026-01-02T09:30:00.123".len()].replace('-', "").replace('T', "-");
        let body = format!("35={msg_type}|34={}|49={}|52={time}|56=LOCKSTEP|{fields}", self.orders + 1, self.user);
        let message = format!("8=FIX.4.4|9={}|{body}", body.len()).replace('|', "\x01");
        let checksum = message.bytes().fold(0, u8::wrapping_add);
        format!("{message}10={checksum:03}\x01").into_bytes()
    }

    /// Reads until `count` messages of the wanted kind have arrived, and skips all others.
    fn receive(&mut self, wanted: &Kind, mut count: u32) -> Result<()> {
        let mut bytes = [0; READ_BYTES];
        while count > 0 {
            let length = self.stream.read(&mut bytes)?;
            ensure!(length > 0, "the connection of {} was closed", self.user);
            self.unread.extend_from_slice(&bytes[..length]);
            let mut consumed = 0;
            while count > 0
                && let Some((kind, length)) = self.split(&self.unread[consumed..])?
            {
                if kind == *wanted {
                    count -= 1;
                }
                consumed += length;
            }
            self.unread.drain(..consumed);
        }
        Ok(())
    }

    /// The kind and length of the first message, if it is complete. A rejection is an error.
    fn split(&self, bytes: &[u8]) -> Result<Option<(Kind, usize)>> {
        let find = |bytes: &[u8], text: &[u8]| bytes.windows(text.len()).position(|it| it == text);
        let length = match self.protocol {
            Protocol::Fix => find(bytes, b"\x0110=").map(|at| at + "|10=000|".len()),
            Protocol::Ouch => bytes.first_chunk().map(|length| 2 + usize::from(u16::from_be_bytes(*length))),
        };
        let Some(message) = length.and_then(|length| bytes.get(..length)) else {
            return Ok(None);
        };
        let has = |field: &[u8]| find(message, field).is_some();
        let kind = match (self.protocol, &message[2..]) {
            (Protocol::Fix, _) if has(b"\x01150=0\x01") || has(b"\x01150=F\x01") => Kind::Report,
            (Protocol::Fix, _) if has(b"\x0135=A\x01") => Kind::LoggedOn,
            (Protocol::Fix, _) if has(b"\x0135=0\x01") => Kind::Other,
            (
                Protocol::Ouch,
                [packet_type::SEQUENCED_DATA, outbound::Accepted::TYPE | outbound::Executed::TYPE, ..],
            ) => Kind::Report,
            (Protocol::Ouch, [packet_type::LOGIN_ACCEPTED, ..]) => Kind::LoggedOn,
            (Protocol::Fix, _)
            | (
                Protocol::Ouch,
                [packet_type::LOGIN_REJECTED, ..] | [packet_type::SEQUENCED_DATA, outbound::Rejected::TYPE, ..],
            ) => {
                bail!("{} received {}", self.user, message.escape_ascii())
            }
            (Protocol::Ouch, _) => Kind::Other,
        };
        Ok(Some((kind, message.len())))
    }
}

/// Starts a thread that copies bytes between one client and `upstream`, until either closes. Returns its address.
pub fn start_relay(upstream: SocketAddr) -> Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    // An error closes both sockets, which the client reports.
    std::thread::Builder::new().name("relay".to_owned()).spawn(move || -> Result<()> {
        let sockets = [listener.accept()?.0, TcpStream::connect(upstream)?];
        sockets.iter().try_for_each(|socket| socket.set_nodelay(true))?;
        let mut bytes = [0; READ_BYTES];
        loop {
            let mut events = sockets.each_ref().map(|socket| PollFd::new(socket, PollFlags::IN));
            poll(&mut events, None)?;
            for from in (0..2).filter(|from| !events[*from].revents().is_empty()) {
                let length = (&sockets[from]).read(&mut bytes)?;
                ensure!(length > 0, "closed");
                (&sockets[1 - from]).write_all(&bytes[..length])?;
            }
        }
    })?;
    Ok(address)
}
