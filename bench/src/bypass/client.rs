//! The side that measures: sends a message, and spins until the answer is here.

use super::server::{driver, few_connections};
use super::{BYPASS, KERNEL, MESSAGE_BYTES, TIMEOUT};
use anyhow::{Result, anyhow, bail};
use lockstep_net::{CloseReason, ConnectionId, Connections, Driver, Handler, ListenerId};
use lockstep_xdp::{BypassRequests, HostDriver};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

type Message = [u8; MESSAGE_BYTES];

pub struct Client {
    transport: Transport,
    message: Message,
    /// The last answer by the kernel although the client had chosen the bypass.
    refused: Option<Message>,
}

enum Transport {
    /// An ordinary client.
    Socket(TcpStream),
    /// A client with kernel bypass of its own.
    Bypass(Box<HostDriver>, ConnectionId, Answers),
}

#[derive(Default)]
struct Answers {
    bytes: Vec<u8>,
    is_connected: bool,
    ended: Option<ErrorKind>,
}

impl Handler for Answers {
    fn accepted(&mut self, _: &mut Connections, _: ListenerId, _: ConnectionId, _: SocketAddr) {}

    fn connected(&mut self, _: &mut Connections, _: ConnectionId, result: Result<(), ErrorKind>) {
        self.is_connected = result.is_ok();
        self.ended = result.err();
    }

    fn received(&mut self, _: &mut Connections, _: ConnectionId, bytes: &[u8]) -> usize {
        self.bytes.extend_from_slice(bytes);
        bytes.len()
    }

    fn sendable(&mut self, _: &mut Connections, _: ConnectionId) {}

    fn closed(&mut self, _: &mut Connections, _: ConnectionId, _: CloseReason) {
        self.ended = Some(ErrorKind::UnexpectedEof);
    }
}

impl Client {
    /// `interface`: the network card for kernel bypass on this side.
    pub fn connect(address: SocketAddr, interface: Option<&str>) -> Result<Self> {
        let transport = match interface {
            None => Transport::Socket(retry_connect(address, || {
                let stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
                stream.set_nodelay(true)?;
                stream.set_nonblocking(true)?;
                Ok(stream)
            })?),
            Some(interface) => {
                let mut driver = Box::new(driver(
                    interface,
                    &few_connections(),
                    BypassRequests::default(),
                )?);
                let (id, answers) = retry_connect(address, || open(&mut driver, address))?;
                Transport::Bypass(driver, id, answers)
            }
        };
        Ok(Self {
            transport,
            message: [b' '; MESSAGE_BYTES],
            refused: None,
        })
    }

    /// The driver of this side, for the report.
    pub fn driver(&self) -> &'static str {
        match &self.transport {
            Transport::Socket(_) => "none",
            Transport::Bypass(driver, ..) => driver.name(),
        }
    }

    /// Whether this side of the connection bypasses the kernel now.
    pub fn is_bypassed(&self) -> bool {
        matches!(&self.transport, Transport::Bypass(driver, ..) if driver.bypass_stats().is_some_and(|stats| stats.bypassed > 0))
    }

    /// Chooses kernel or bypass for the connection from now on, on both sides.
    pub fn choose(&mut self, data_path: u8) {
        self.message[0] = data_path;
        if let Transport::Bypass(driver, id, _) = &mut self.transport {
            match data_path {
                BYPASS => driver.enable_bypass(Some(*id)),
                _ => driver.fall_back(Some(*id)),
            }
        }
    }

    /// Exchanges one message. Returns the time in ns, and whether the kernel or the bypass sent the answer.
    pub fn round(&mut self) -> Result<(u64, u8)> {
        let mut answer = [0; MESSAGE_BYTES];
        let sent_at = Instant::now();
        let exchanged = match &mut self.transport {
            Transport::Socket(stream) => exchange(stream, &self.message, &mut answer),
            Transport::Bypass(driver, id, answers) => {
                driver.send(*id, &self.message);
                answers.exchange(driver, &mut answer)
            }
        };
        exchanged.map_err(|error| anyhow!("the connection to the peer is broken: {error}"))?;
        let ns = sent_at.elapsed().as_nanos() as u64;
        if answer[0] == KERNEL && self.message[0] == BYPASS {
            self.refused = Some(answer);
        }
        Ok((ns, answer[0]))
    }

    /// Why the kernel carried answers that should have had kernel bypass.
    pub fn reason(&self) -> String {
        let text = self.refused.as_ref().map(|answer| &answer[1..]);
        String::from_utf8_lossy(text.unwrap_or_default())
            .trim()
            .to_owned()
    }
}

/// Connects, and tries again while there is no way to the other machine. Some cards reset their link when kernel bypass
/// starts, on either side.
fn retry_connect<T>(address: SocketAddr, mut connect: impl FnMut() -> io::Result<T>) -> Result<T> {
    use ErrorKind::{HostUnreachable, NetworkDown, NetworkUnreachable};
    const PAUSE: Duration = Duration::from_millis(100);
    let began = Instant::now();
    loop {
        let source = match connect() {
            Ok(connected) => return Ok(connected),
            Err(error) => error,
        };
        let may_pass = [HostUnreachable, NetworkUnreachable, NetworkDown].contains(&source.kind());
        if !may_pass || began.elapsed() > TIMEOUT {
            bail!(
                "cannot connect to {address} ({source}); first run `lockstep bench bypass --interface NIC` there"
            );
        }
        std::thread::sleep(PAUSE);
    }
}

fn open(driver: &mut HostDriver, address: SocketAddr) -> io::Result<(ConnectionId, Answers)> {
    let id = driver.connect(address).map_err(io::Error::other)?;
    let (mut answers, began) = (Answers::default(), Instant::now());
    while !answers.is_connected {
        driver.flush();
        driver.poll(&mut answers);
        let late = (began.elapsed() > TIMEOUT).then_some(ErrorKind::TimedOut);
        if let Some(kind) = answers.ended.or(late) {
            return Err(kind.into());
        }
    }
    Ok((id, answers))
}

fn exchange(stream: &mut TcpStream, message: &Message, answer: &mut Message) -> io::Result<()> {
    stream.write_all(message)?;
    let (mut filled, began) = (0, Instant::now());
    while filled < answer.len() {
        match stream.read(&mut answer[filled..]) {
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Ok(count) => filled += count,
            Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
            Err(_) if began.elapsed() > TIMEOUT => return Err(ErrorKind::TimedOut.into()),
            Err(_) => {}
        }
    }
    Ok(())
}

impl Answers {
    fn exchange(&mut self, driver: &mut HostDriver, answer: &mut Message) -> io::Result<()> {
        let began = Instant::now();
        while self.bytes.len() < answer.len() {
            driver.flush();
            driver.poll(self);
            let late = (began.elapsed() > TIMEOUT).then_some(ErrorKind::TimedOut);
            if let Some(kind) = self.ended.or(late) {
                return Err(kind.into());
            }
        }
        answer.copy_from_slice(&self.bytes);
        self.bytes.clear();
        Ok(())
    }
}
