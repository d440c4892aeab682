//! WebSocket subscribers on one thread. Each checks its sequence numbers, and notes when the measured product's
//! messages arrive.

use super::venue::TIMEOUT;
use anyhow::{Result, anyhow, bail};
use lockstep_bench::measure::clock::Clock;
use rustix::event::Timespec;
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use serde::Deserialize;
use std::io::ErrorKind;
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use tungstenite::protocol::WebSocketConfig;
use tungstenite::{Error, Message, WebSocket};

/// The first two markets of the preset: one whose orders are measured, and one for background load.
pub const PRODUCTS: [&str; 2] = ["BTC-USD", "ETH-BTC"];

/// The last ITCH number that a message reflects, and when it arrived.
#[derive(Clone, Copy, Debug)]
pub struct Arrival {
    pub number: u64,
    pub at_ns: u64,
}

#[derive(Deserialize)]
struct Fields<'a> {
    #[serde(rename = "type")]
    kind: &'a str,
    #[serde(default)]
    product_id: &'a str,
    #[serde(default)]
    sequence: u64,
    #[serde(default)]
    itch_sequence: u64,
}

pub struct Subscriber {
    socket: WebSocket<TcpStream>,
    /// The last number of `level2` and of `matches`, by product.
    sequences: [[Option<u64>; 2]; PRODUCTS.len()],
    pub messages: u64,
    /// Numbers that do not follow their predecessor, repeated snapshots, and errors.
    pub gaps: u64,
    pub updates: Vec<Arrival>,
    pub matches: Vec<Arrival>,
    /// The code and reason of the Close frame, or the error that ended the connection.
    pub end: Option<String>,
}

impl Subscriber {
    /// Subscribes to `level2` and `matches`. The socket is still blocking.
    pub fn connect(address: &str, products: &[&str]) -> Result<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let config = WebSocketConfig::default().read_buffer_size(4096);
        let (mut socket, _) = tungstenite::client::client_with_config(format!("ws://{address}/"), stream, Some(config))
            .map_err(|error| anyhow!("WebSocket handshake: {error}"))?;
        let request =
            serde_json::json!({"type": "subscribe", "product_ids": products, "channels": ["level2", "matches"]});
        socket.send(Message::text(request.to_string()))?;
        Ok(Self {
            socket,
            sequences: Default::default(),
            messages: 0,
            gaps: 0,
            updates: Vec::new(),
            matches: Vec::new(),
            end: None,
        })
    }

    /// Blocks until it has the snapshots of the first `products` products.
    pub fn read_snapshots(&mut self, products: usize, clock: Clock) -> Result<()> {
        while self.sequences[..products].iter().any(|[level2, _]| level2.is_none()) {
            if !self.read(clock)? || self.gaps > 0 {
                bail!("a subscription got no snapshot: {:?}", self.end);
            }
        }
        Ok(())
    }

    /// Handles one message. Returns false if none has arrived, or the connection has ended.
    pub fn read(&mut self, clock: Clock) -> Result<bool> {
        match self.socket.read() {
            Ok(Message::Text(text)) => self.handle(&serde_json::from_str(&text)?, clock.now_ns()),
            Ok(Message::Close(frame)) => {
                self.end = Some(frame.map_or_else(String::new, |it| format!("{} {}", u16::from(it.code), it.reason)));
            }
            Ok(_) => {}
            Err(Error::Io(error)) if error.kind() == ErrorKind::WouldBlock => return Ok(false),
            Err(error) => self.end = Some(error.to_string()),
        }
        Ok(self.end.is_none())
    }

    fn handle(&mut self, message: &Fields<'_>, at_ns: u64) {
        self.messages += 1;
        self.gaps += u64::from(message.kind == "error");
        let Some(product) = PRODUCTS.iter().position(|id| *id == message.product_id) else {
            return;
        };
        let is_match = message.kind.ends_with("match");
        let previous = self.sequences[product][usize::from(is_match)].replace(message.sequence);
        let is_gap = |previous| message.sequence != previous + 1 || message.kind == "snapshot";
        self.gaps += u64::from(previous.is_some_and(is_gap));
        let arrival = Arrival { number: message.itch_sequence, at_ns };
        match (product, message.kind) {
            (0, "l2update") => self.updates.push(arrival),
            (0, "match") => self.matches.push(arrival),
            _ => {}
        }
    }

    /// Whether its book reflects this ITCH message.
    pub fn has_reached(&self, number: u64) -> bool {
        self.updates.last().is_some_and(|it| it.number >= number)
    }
}

/// Reads from whichever subscribers have data.
pub struct Readers {
    epoll: OwnedFd,
    pub all: Vec<Subscriber>,
}

impl Readers {
    pub fn new(all: Vec<Subscriber>) -> Result<Self> {
        let epoll = epoll::create(CreateFlags::CLOEXEC)?;
        for (subscriber, at) in all.iter().zip(0..) {
            let stream = subscriber.socket.get_ref();
            stream.set_nonblocking(true)?;
            epoll::add(&epoll, stream, EventData::new_u64(at), EventFlags::IN)?;
        }
        Ok(Self { epoll, all })
    }

    /// Waits for at most 20 ms.
    pub fn poll(&mut self, clock: Clock) -> Result<()> {
        let mut events = [epoll::Event { flags: EventFlags::empty(), data: EventData::new_u64(0) }; 256];
        let timeout = Timespec { tv_sec: 0, tv_nsec: 20_000_000 };
        let count = rustix::io::retry_on_intr(|| epoll::wait(&self.epoll, &mut events[..], Some(&timeout)))?;
        for event in &events[..count] {
            let data = event.data;
            let subscriber = &mut self.all[data.u64() as usize];
            while subscriber.read(clock)? {}
            if subscriber.end.is_some() {
                epoll::delete(&self.epoll, subscriber.socket.get_ref())?;
            }
        }
        Ok(())
    }
}
