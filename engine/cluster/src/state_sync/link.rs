//! A blocking connection to a running peer. To that peer, this node is a replica that only requests files and reports
//! its progress.

use crate::address::resolver::RESULTS_MAX;
use crate::handshake::{HandshakeError, HandshakeKey, Identity, Initiator, RESPONSE_LENGTH};
use crate::keys::ClusterKeys;
use crate::protocol::channel::Channel;
use crate::protocol::control::{ChunkHeader, ControlMessage};
use crate::protocol::frame::Content;
use crate::replication::catch_up::checksum;
use lockstep_config::HostPort;
use lockstep_journal::directory::{Acknowledged, NodeStart};
use lockstep_journal::state_sync::{ChunkPosition, TransferProgress};
use lockstep_raft::NodeId;
use lockstep_runtime::platform::SharedPlatform;
use std::collections::VecDeque;
use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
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

impl From<HandshakeError> for Refusal {
    fn from(why: HandshakeError) -> Self {
        match why {
            HandshakeError::Removed(_) => Self::NotAMember,
            why => Self::Other(why.to_string()),
        }
    }
}

/// The progress of the state sync. It is sent to all peers, so that an operator can query any of
/// them.
pub type SharedProgress = Arc<Mutex<TransferProgress>>;

/// The state that all links of this node share.
#[derive(Clone, Debug)]
pub struct LocalNode {
    pub identity: Identity,
    pub keys: ClusterKeys,
    pub platform: SharedPlatform,
    pub copied: SharedProgress,
}

/// An authenticated connection to one peer.
#[derive(Debug)]
pub struct Link {
    stream: TcpStream,
    /// Input that the channel has not consumed yet.
    bytes: Vec<u8>,
    chunks: VecDeque<(ChunkHeader, Vec<u8>)>,
    shared: Arc<Mutex<Shared>>,
    platform: SharedPlatform,
}

/// What the link shares with its keepalive thread.
#[derive(Debug)]
struct Shared {
    stream: TcpStream,
    channel: Channel,
}

fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Shared {
    fn send(&mut self, content: &Content) -> std::io::Result<()> {
        let mut bytes = Vec::new();
        self.channel.begin_frame(content, 0, &mut bytes);
        self.channel.flush(&mut bytes);
        self.stream.write_all(&bytes)
    }

    /// Starts a thread that sends keepalives or progress reports until the link is dropped.
    fn send_keepalive(shared: &Arc<Mutex<Self>>, copied: SharedProgress) {
        let shared = Arc::downgrade(shared);
        std::thread::spawn(move || {
            while let Some(shared) = shared.upgrade() {
                let content = match *lock(&copied) {
                    TransferProgress { all: 0, .. } => Content::Keepalive,
                    copied => Content::Control(ControlMessage::SyncProgress(copied)),
                };
                if lock(&shared).send(&content).is_err() {
                    return;
                }
                std::thread::sleep(KEEPALIVE_PERIOD);
            }
        });
    }
}

/// Runs the handshake with node `to`.
fn authenticate(stream: &mut TcpStream, local: &LocalNode, to: NodeId) -> Result<Channel, Refusal> {
    let text = |e: std::io::Error| e.to_string();
    // No worker watches the key files yet. An invalid one is reported once the node has started.
    let _ = local.keys.reload();
    let identity = &local.identity;
    let ours = identity.hello(to, NodeStart::default(), Acknowledged::default());
    let keys = HandshakeKey::all(&local.keys.keyring());
    let (mut initiator, opening) = Initiator::open(ours, &keys, &local.platform)?;
    stream.write_all(&opening).map_err(text)?;
    let mut response = [0; RESPONSE_LENGTH];
    let mut length = 0;
    let until = Instant::now() + TIMEOUT;
    let mut session = loop {
        length += read_some(stream, &mut response[length..], &local.platform)?;
        if let Some(session) = initiator.read_response(&response[..length])? {
            break session;
        }
        if Instant::now() > until {
            return Err(Refusal::Other("it does not respond in time".to_owned()));
        }
    };
    session.refusal().map_or(Ok(()), Err)?;
    identity.check(&session.theirs)?;
    stream.write_all(&session.confirm(Ok(()))).map_err(text)?;
    Ok(session.into_channel())
}

/// Reads what arrives within the socket's read timeout.
fn read_some(stream: &mut TcpStream, bytes: &mut [u8], platform: &SharedPlatform) -> Result<usize, Refusal> {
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
    pub fn open(local: &LocalNode, to: NodeId, address: &HostPort) -> Option<Result<Self, Refusal>> {
        let resolved = address.resolve(&*local.platform).ok()?;
        let connect = |address| TcpStream::connect_timeout(address, CONNECT_TIMEOUT).ok();
        let stream = resolved.iter().take(RESULTS_MAX).find_map(connect)?;
        Some(Self::handshake(stream, local, to))
    }

    fn handshake(mut stream: TcpStream, local: &LocalNode, to: NodeId) -> Result<Self, Refusal> {
        let text = |e: std::io::Error| e.to_string();
        stream.set_nodelay(true).map_err(text)?;
        // With a short timeout, each read periodically checks whether the process must stop.
        stream.set_read_timeout(Some(KEEPALIVE_PERIOD)).map_err(text)?;
        stream.set_write_timeout(Some(TIMEOUT)).map_err(text)?;
        let shared = Arc::new(Mutex::new(Shared {
            channel: authenticate(&mut stream, local, to)?,
            stream: stream.try_clone().map_err(text)?,
        }));
        Shared::send_keepalive(&shared, Arc::clone(&local.copied));
        Ok(Self { stream, bytes: Vec::new(), chunks: VecDeque::new(), shared, platform: Arc::clone(&local.platform) })
    }

    /// Requests a chunk. Responses arrive in the order of the requests.
    pub fn request(&self, wanted: ChunkPosition) -> Result<(), Refusal> {
        let request = Content::Control(ControlMessage::ChunkRequest(wanted));
        let sent = lock(&self.shared).send(&request);
        Ok(sent.map_err(|e| e.to_string())?)
    }

    /// Waits for the next chunk.
    pub fn next_chunk(&mut self) -> Result<(ChunkHeader, Vec<u8>), Refusal> {
        let until = Instant::now() + TIMEOUT;
        while Instant::now() < until {
            match self.chunks.pop_front() {
                Some((header, bytes)) if checksum(&bytes) != header.checksum => {
                    let why = "a chunk was corrupted in transit";
                    return Err(Refusal::Other(why.to_owned()));
                }
                Some(chunk) => return Ok(chunk),
                None => self.receive()?,
            }
        }
        Err(Refusal::Other("it does not respond in time".to_owned()))
    }

    /// Waits briefly, and discards what arrives. An error: the connection has ended.
    pub fn idle(&mut self) -> Result<(), Refusal> {
        self.chunks.clear();
        self.receive()
    }

    /// Reads once, and queues the chunks that are then complete.
    fn receive(&mut self) -> Result<(), Refusal> {
        let mut input = [0; 64 << 10];
        let length = read_some(&mut self.stream, &mut input, &self.platform)?;
        self.bytes.extend_from_slice(&input[..length]);
        let mut is_other_journal = false;
        let taken = lock(&self.shared).channel.receive(&self.bytes, |frame| {
            match frame.content {
                Content::Control(ControlMessage::Chunk(header)) => {
                    self.chunks.push_back((header, frame.batches.to_vec()));
                }
                Content::Control(ControlMessage::OtherJournal) => is_other_journal = true,
                // Other messages are irrelevant before this node has started.
                _ => {}
            }
            ControlFlow::Continue(())
        });
        self.bytes.drain(..taken.map_err(|e| e.to_string())?);
        if is_other_journal {
            let why = "it has stored another journal id for this node";
            return Err(Refusal::Other(why.to_owned()));
        }
        Ok(())
    }
}
