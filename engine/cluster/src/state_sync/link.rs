//! A blocking connection to a running peer. To that peer, this node is a replica that only requests files and reports its progress.

use crate::handshake::{HELLO_LENGTH, HandshakeError, Hello, Identity, MAC_LENGTH, Side};
use crate::protocol::control::{ChunkHeader, ControlMessage};
use crate::protocol::frame::{self, Content, FRAME_LENGTH_MAX};
use crate::replication::catch_up::checksum;
use lockstep_journal::directory::NodeStart;
use lockstep_journal::state_sync::{ChunkPosition, TransferProgress};
use lockstep_raft::NodeId;
use lockstep_runtime::platform::SharedPlatform;
use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use thiserror::Error;

/// How long a peer may take to respond.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How long a connection attempt may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The keepalive interval. The peer closes a connection that is silent for a second, and writing a
/// file may take longer.
const KEEPALIVE_PERIOD: Duration = Duration::from_millis(200);

/// Why a peer cannot serve the state sync.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum Refusal {
    /// The peer has sent an authenticated refusal: this node is not a member.
    #[error("this node is not a member of its cluster")]
    NotAMember,
    #[error("{0}")]
    Other(String),
}

impl From<String> for Refusal {
    fn from(why: String) -> Self {
        Self::Other(why)
    }
}

/// The progress of the state sync. It is sent to all peers, so that an operator can query any of
/// them.
pub type SharedProgress = Arc<Mutex<TransferProgress>>;

/// The state that all links of this node share.
#[derive(Clone, Debug)]
pub struct LocalNode {
    pub identity: Identity,
    pub platform: SharedPlatform,
    pub copied: SharedProgress,
}

/// An authenticated connection to one peer.
#[derive(Debug)]
pub struct Link {
    stream: TcpStream,
    bytes: Vec<u8>,
    /// The number of frames received.
    frames_in: u64,
    sender: Arc<Mutex<Sender>>,
    platform: SharedPlatform,
}

/// The sending half, shared with the keepalive thread.
#[derive(Debug)]
struct Sender {
    stream: TcpStream,
    frames: u64,
}

impl Sender {
    fn send(&mut self, control: Option<&ControlMessage>) -> std::io::Result<()> {
        self.frames += 1;
        match control {
            Some(control) => {
                let frame = frame::encode_control(self.frames, control, 0);
                self.stream.write_all(&frame)
            }
            None => {
                let frame = frame::encode_keepalive(self.frames);
                self.stream.write_all(&frame)
            }
        }
    }

    /// Starts a thread that sends keepalives or progress reports until the link is dropped.
    fn send_keepalive(sender: &Arc<Mutex<Self>>, copied: SharedProgress) {
        let sender = Arc::downgrade(sender);
        std::thread::spawn(move || {
            while let Some(sender) = sender.upgrade() {
                let copied = *copied.lock().unwrap_or_else(PoisonError::into_inner);
                let control = (copied.all != 0).then_some(ControlMessage::SyncProgress(copied));
                let mut sender = sender.lock().unwrap_or_else(PoisonError::into_inner);
                if sender.send(control.as_ref()).is_err() {
                    return;
                }
                drop(sender);
                std::thread::sleep(KEEPALIVE_PERIOD);
            }
        });
    }
}

/// Reads exactly `bytes.len()` bytes.
fn read_whole(
    stream: &mut TcpStream,
    bytes: &mut [u8],
    platform: &SharedPlatform,
) -> Result<(), Refusal> {
    let (mut taken, until) = (0, Instant::now() + TIMEOUT);
    while taken < bytes.len() {
        taken += read_some(stream, &mut bytes[taken..], platform)?;
        if Instant::now() > until {
            return Err(Refusal::Other("it does not respond in time".to_owned()));
        }
    }
    Ok(())
}

/// Reads what arrives within the socket's read timeout.
fn read_some(
    stream: &mut TcpStream,
    bytes: &mut [u8],
    platform: &SharedPlatform,
) -> Result<usize, Refusal> {
    if platform.must_stop() {
        let why = "shutdown was requested";
        return Err(Refusal::Other(why.to_owned()));
    }
    match stream.read(bytes) {
        Ok(0) => {
            let why = "it has closed the connection";
            Err(Refusal::Other(why.to_owned()))
        }
        Ok(length) => Ok(length),
        Err(error) => match error.kind() {
            ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted => Ok(0),
            _ => Err(Refusal::Other(error.to_string())),
        },
    }
}

impl Drop for Link {
    /// The keepalive thread has a handle of the socket too, and would keep it open briefly.
    fn drop(&mut self) {
        let _ = self.stream.shutdown(Shutdown::Both);
    }
}

impl Link {
    /// `None`: the peer is down or unreachable.
    pub fn open(
        local: &LocalNode,
        to: NodeId,
        address: SocketAddr,
    ) -> Option<Result<Self, Refusal>> {
        let stream = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).ok()?;
        Some(Self::handshake(stream, local, to))
    }

    fn handshake(mut stream: TcpStream, local: &LocalNode, to: NodeId) -> Result<Self, Refusal> {
        let LocalNode {
            identity, platform, ..
        } = local;
        let text = |e: std::io::Error| e.to_string();
        stream.set_nodelay(true).map_err(text)?;
        // With a short timeout, each read periodically checks whether the process must stop.
        stream
            .set_read_timeout(Some(KEEPALIVE_PERIOD))
            .map_err(text)?;
        stream.set_write_timeout(Some(TIMEOUT)).map_err(text)?;
        let random = platform.random_id().map_err(text)?;
        let ours = identity.hello(to, random, NodeStart::default());
        stream.write_all(&ours.encode()).map_err(text)?;
        let mut hello = [0; HELLO_LENGTH];
        read_whole(&mut stream, &mut hello, platform)?;
        let theirs = Hello::decode(&hello).map_err(|e| e.to_string())?;
        let mut mac = [0; MAC_LENGTH];
        if let Err(why) = identity.check(&theirs) {
            let has_mac = read_whole(&mut stream, &mut mac, platform).is_ok();
            let header = [hello.as_slice(), &mac].concat();
            return Err(match theirs.read_refusal(&header, &ours, identity) {
                Some(HandshakeError::Removed(_)) if has_mac => Refusal::NotAMember,
                _ => Refusal::Other(why.to_string()),
            });
        }
        read_whole(&mut stream, &mut mac, platform)?;
        let checked = identity.verify_mac(Side::Listening, &ours, &theirs, &mac);
        checked.map_err(|e| e.to_string())?;
        let mac = identity.mac(Side::Connecting, &ours, &theirs);
        stream.write_all(&mac).map_err(text)?;
        let sender = Arc::new(Mutex::new(Sender {
            stream: stream.try_clone().map_err(text)?,
            frames: 0,
        }));
        Sender::send_keepalive(&sender, Arc::clone(&local.copied));
        Ok(Self {
            stream,
            bytes: Vec::new(),
            frames_in: 0,
            sender,
            platform: Arc::clone(platform),
        })
    }

    /// Requests a chunk. Responses arrive in the order of the requests.
    pub fn request(&self, wanted: ChunkPosition) -> Result<(), Refusal> {
        let mut sender = self.sender.lock().unwrap_or_else(PoisonError::into_inner);
        let sent = sender.send(Some(&ControlMessage::ChunkRequest(wanted)));
        Ok(sent.map_err(|e| e.to_string())?)
    }

    /// Waits for the next chunk.
    pub fn next_chunk(&mut self) -> Result<(ChunkHeader, Vec<u8>), Refusal> {
        let until = Instant::now() + TIMEOUT;
        while Instant::now() < until {
            let frame = frame::decode(&self.bytes, self.frames_in + 1, FRAME_LENGTH_MAX);
            let Some(frame) = frame.map_err(|e| e.to_string())? else {
                self.read_more()?;
                continue;
            };
            let response = match frame.content {
                Content::Control(ControlMessage::Chunk(header)) => {
                    Some((header, frame.batches.to_vec()))
                }
                Content::Control(ControlMessage::OtherJournal) => {
                    let why = "it has stored another journal id for this node";
                    return Err(Refusal::Other(why.to_owned()));
                }
                // Other messages are irrelevant before this node has started.
                _ => None,
            };
            let length = frame.length;
            self.frames_in += 1;
            self.bytes.drain(..length);
            match response {
                Some((header, bytes)) if checksum(&bytes) != header.checksum => {
                    let why = "a chunk was corrupted in transit";
                    return Err(Refusal::Other(why.to_owned()));
                }
                Some(response) => return Ok(response),
                None => {}
            }
        }
        Err(Refusal::Other("it does not respond in time".to_owned()))
    }

    /// Waits briefly, and discards what arrives. An error: the connection has ended.
    pub fn idle(&mut self) -> Result<(), Refusal> {
        self.bytes.clear();
        self.read_more()
    }

    fn read_more(&mut self) -> Result<(), Refusal> {
        let mut chunk = [0; 64 << 10];
        let length = read_some(&mut self.stream, &mut chunk, &self.platform)?;
        self.bytes.extend_from_slice(&chunk[..length]);
        Ok(())
    }
}
