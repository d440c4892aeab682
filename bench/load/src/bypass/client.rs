//! The measuring side: sends a message and spins until the response arrives.

use super::server::driver;
use super::{BYPASS, KERNEL, MESSAGE_BYTES, TIMEOUT};
use anyhow::{Result, anyhow, bail};
use lockstep_net::{CloseReason, ConnectionId, Connections, Driver, Handler, ListenerId};
use lockstep_xdp::HostDriver;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

type Message = [u8; MESSAGE_BYTES];

pub struct Client {
    transport: Transport,
    message: Message,
    /// The last response that the kernel sent although the client had selected bypass.
    fallback: Option<Message>,
}

enum Transport {
    /// An ordinary client.
    Socket(TcpStream),
    /// A client that also uses kernel bypass.
    Bypass(Box<HostDriver>, ConnectionId, Responses),
}

#[derive(Default)]
struct Responses {
    bytes: Vec<u8>,
    is_connected: bool,
    ended: Option<ErrorKind>,
}

impl Handler for Responses {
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
    /// `interface`: the NIC for kernel bypass on this side.
    pub fn connect(address: SocketAddr, interface: Option<&str>) -> Result<Self> {
        let transport = match interface {
            None => Transport::Socket(retry_connect(address, || {
                let stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
                stream.set_nodelay(true)?;
                stream.set_nonblocking(true)?;
                Ok(stream)
            })?),
            Some(interface) => {
                let mut driver = Box::new(driver(interface)?);
                let (id, responses) = retry_connect(address, || open(&mut driver, address))?;
                Transport::Bypass(driver, id, responses)
            }
        };
        Ok(Self { transport, message: [b' '; MESSAGE_BYTES], fallback: None })
    }

    /// The driver of this side, for the report.
    pub fn driver(&self) -> &'static str {
        match &self.transport {
            Transport::Socket(_) => "none",
            Transport::Bypass(driver, ..) => driver.name(),
        }
    }

    /// Selects the connection's data path, kernel or bypass, on both sides.
    pub fn choose(&mut self, data_path: u8) {
        self.message[0] = data_path;
        if let Transport::Bypass(driver, id, _) = &mut self.transport {
            match data_path {
                BYPASS => driver.enable_bypass(Some(*id)),
                _ => driver.fall_back(Some(*id)),
            }
        }
    }

    /// Exchanges one message. Returns the round-trip time in ns and the data path of the response.
    /// Calls `cycle` before each poll, so that a slow peer does not look like a pause of this host.
    pub fn round(&mut self, cycle: &mut dyn FnMut()) -> Result<(u64, u8)> {
        let mut response = [0; MESSAGE_BYTES];
        let sent_at = Instant::now();
        let exchanged = match &mut self.transport {
            Transport::Socket(stream) => exchange(stream, &self.message, &mut response, cycle),
            Transport::Bypass(driver, id, responses) => {
                driver.send(*id, &self.message);
                responses.exchange(driver, &mut response, cycle)
            }
        };
        exchanged.map_err(|error| anyhow!("the connection to the peer is broken: {error}"))?;
        let ns = sent_at.elapsed().as_nanos() as u64;
        if response[0] == KERNEL && self.message[0] == BYPASS {
            self.fallback = Some(response);
        }
        Ok((ns, response[0]))
    }

    /// Why the server fell back to the kernel while bypass was selected.
    pub fn reason(&self) -> String {
        let text = self.fallback.as_ref().map(|response| &response[1..]);
        String::from_utf8_lossy(text.unwrap_or_default()).trim().to_owned()
    }
}

/// Connects, retrying while the peer is unreachable. Some NICs reset their link when kernel bypass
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
            bail!("cannot connect to {address} ({source}); first run `lockstep bench bypass --interface NIC` there");
        }
        std::thread::sleep(PAUSE);
    }
}

fn open(driver: &mut HostDriver, address: SocketAddr) -> io::Result<(ConnectionId, Responses)> {
    let id = driver.connect(address).map_err(io::Error::other)?;
    let mut responses = Responses::default();
    let began = Instant::now();
    while !responses.is_connected {
        driver.flush();
        driver.poll(&mut responses);
        let late = (began.elapsed() > TIMEOUT).then_some(ErrorKind::TimedOut);
        if let Some(kind) = responses.ended.or(late) {
            return Err(kind.into());
        }
    }
    Ok((id, responses))
}

fn exchange(
    stream: &mut TcpStream,
    message: &Message,
    response: &mut Message,
    cycle: &mut dyn FnMut(),
) -> io::Result<()> {
    stream.write_all(message)?;
    let mut filled = 0;
    let began = Instant::now();
    while filled < response.len() {
        cycle();
        match stream.read(&mut response[filled..]) {
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Ok(count) => filled += count,
            Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
            Err(_) if began.elapsed() > TIMEOUT => return Err(ErrorKind::TimedOut.into()),
            Err(_) => {}
        }
    }
    Ok(())
}

impl Responses {
    fn exchange(&mut self, driver: &mut HostDriver, response: &mut Message, cycle: &mut dyn FnMut()) -> io::Result<()> {
        let began = Instant::now();
        while self.bytes.len() < response.len() {
            driver.flush();
            cycle();
            driver.poll(self);
            let late = (began.elapsed() > TIMEOUT).then_some(ErrorKind::TimedOut);
            if let Some(kind) = self.ended.or(late) {
                return Err(kind.into());
            }
        }
        response.copy_from_slice(&self.bytes);
        self.bytes.clear();
        Ok(())
    }
}
