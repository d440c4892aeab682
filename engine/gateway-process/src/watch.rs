//! A blocking watch connection to a node, for the checks that precede an upgrade. It carries no clients.

use lockstep_gateway::Settings;
use lockstep_runtime::platform::ThisMachine;
use lockstep_wire::link::{self, FRAME_LENGTH_MAX, Hello, Key, PACKET_LENGTH_MAX};
use lockstep_wire::soup::Frame;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// The time allowed for connecting, and for the node's challenge.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(2);
/// The node closes the connection after this silence.
const SILENCE_MAX: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(crate) struct Watch {
    pub stream: TcpStream,
    pub hello: Hello,
    received: Vec<u8>,
    /// The length of the frame that was returned last.
    consumed: usize,
}

impl Watch {
    /// Connects, and sends the hello of a new instance, so that no connection of the running gateway is replaced.
    pub fn connect(address: SocketAddr, settings: &Settings) -> io::Result<Self> {
        let nonce = ThisMachine::shared().random_id()?;
        let hello = Hello {
            fingerprint: settings.key.fingerprint(),
            nonce,
            instance: u128::from_be_bytes(nonce) as u64,
            stale_after_ns: SILENCE_MAX.as_nanos() as u64,
            partition: settings.partition.into(),
        };
        let stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let mut watch = Self { stream, hello, received: Vec::new(), consumed: 0 };
        watch.send(|out| hello.encode(out))?;
        Ok(watch)
    }

    pub fn send(&mut self, encode: impl FnOnce(&mut [u8]) -> usize) -> io::Result<()> {
        let mut packet = [0; PACKET_LENGTH_MAX];
        let length = encode(&mut packet);
        self.stream.write_all(&packet[..length])
    }

    /// The next packet; `None` if none arrives within the stream's read timeout.
    pub fn receive(&mut self) -> io::Result<Option<Frame<'_>>> {
        self.received.drain(..std::mem::take(&mut self.consumed));
        while link::split(&self.received).map_err(io::Error::other)?.is_none() {
            let mut bytes = [0; FRAME_LENGTH_MAX];
            match self.stream.read(&mut bytes) {
                Ok(0) => return Err(io::Error::other("it closed the connection")),
                Ok(length) => self.received.extend_from_slice(&bytes[..length]),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(None),
                Err(error) => return Err(error),
            }
        }
        let frame = link::split(&self.received).map_err(io::Error::other)?;
        self.consumed = frame.map_or(0, |frame| frame.length());
        Ok(frame)
    }

    /// The node's response to the hello.
    pub fn challenge(&mut self) -> io::Result<Frame<'_>> {
        self.receive()?.ok_or_else(|| io::Error::other(format!("no response within {TIMEOUT:?}")))
    }
}
