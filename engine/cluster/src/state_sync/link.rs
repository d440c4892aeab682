//! A blocking connection to a running peer. To that peer, this node is a replica that only requests files and reports its progress.

use crate::handshake::{HELLO_LENGTH, HandshakeError, Hello, Identity, MAC_LENGTH, Side};
use crate::protocol::control::{ControlMessage, SentPiece};
use crate::protocol::frame::{self, Content, FRAME_LENGTH_MAX};
use crate::replication::catch_up::checksum;
use lockstep_journal::folder::NodeStart;
use lockstep_journal::state_sync::{ChunkPosition, TransferProgress};
use lockstep_raft::NodeId;
use lockstep_runtime::platform::SharedPlatform;
use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use thiserror::Error;

/// A node that needs longer for an answer cannot help now.
const TIMEOUT: Duration = Duration::from_secs(5);
/// A node that can be reached is reached sooner.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Between two signs of life. The other node closes a connection that is silent for a second, and a disk may need longer for a file.
const KEEPALIVE_PERIOD: Duration = Duration::from_millis(200);

/// Why a node does not help.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum Refusal {
    /// Its group does not know this node, as it has proven.
    #[error("its group has no place for this node")]
    NotAMember,
    #[error("{0}")]
    Other(String),
}

impl From<String> for Refusal {
    fn from(why: String) -> Self {
        Self::Other(why)
    }
}

/// How far the copy is. All other nodes are told it, so that an operator can ask any of them.
pub type SharedCopied = Arc<Mutex<TransferProgress>>;

/// This node, as all of its links need it.
#[derive(Clone, Debug)]
pub struct LocalNode {
    pub identity: Identity,
    pub platform: SharedPlatform,
    pub copied: SharedCopied,
}

/// See the module.
#[derive(Debug)]
pub struct Link {
    stream: TcpStream,
    bytes: Vec<u8>,
    /// Frames that came.
    frames_in: u64,
    sender: Arc<Mutex<Sender>>,
    platform: SharedPlatform,
}

/// What is sent.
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

    /// Shows from another thread that this node is alive, and how far it is, until the link is dropped.
    fn send_keepalive(sender: &Arc<Mutex<Self>>, copied: SharedCopied) {
        let sender = Arc::downgrade(sender);
        std::thread::spawn(move || {
            while let Some(sender) = sender.upgrade() {
                let copied = *copied.lock().unwrap_or_else(PoisonError::into_inner);
                let control = (copied.all != 0).then_some(ControlMessage::Copied(copied));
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

/// Fills `bytes` with what the other node says.
fn read_whole(
    stream: &mut TcpStream,
    bytes: &mut [u8],
    platform: &SharedPlatform,
) -> Result<(), Refusal> {
    let (mut taken, until) = (0, Instant::now() + TIMEOUT);
    while taken < bytes.len() {
        taken += read_some(stream, &mut bytes[taken..], platform)?;
        if Instant::now() > until {
            return Err(Refusal::Other("it does not answer in time".to_owned()));
        }
    }
    Ok(())
}

/// Waits for bytes, for a moment at most.
fn read_some(
    stream: &mut TcpStream,
    bytes: &mut [u8],
    platform: &SharedPlatform,
) -> Result<usize, Refusal> {
    if platform.must_stop() {
        let why = "this node was asked to stop";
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
    /// The other thread has a handle of the connection too, and would keep it open for a moment.
    fn drop(&mut self) {
        let _ = self.stream.shutdown(Shutdown::Both);
    }
}

impl Link {
    /// `None`: the node is down, or cannot be reached.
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
        // Each read looks from time to time whether the process must stop.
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

    /// Asks for a piece. The answers come in the order of the questions.
    pub fn request(&self, wanted: ChunkPosition) -> Result<(), Refusal> {
        let mut sender = self.sender.lock().unwrap_or_else(PoisonError::into_inner);
        let asked = sender.send(Some(&ControlMessage::WantPiece(wanted)));
        Ok(asked.map_err(|e| e.to_string())?)
    }

    /// Waits for the next piece.
    pub fn next_piece(&mut self) -> Result<(SentPiece, Vec<u8>), Refusal> {
        let until = Instant::now() + TIMEOUT;
        while Instant::now() < until {
            let frame = frame::decode(&self.bytes, self.frames_in + 1, FRAME_LENGTH_MAX);
            let Some(frame) = frame.map_err(|e| e.to_string())? else {
                self.read_more()?;
                continue;
            };
            let answer = match frame.content {
                Content::Control(ControlMessage::Piece(header)) => {
                    Some((header, frame.batches.to_vec()))
                }
                Content::Control(ControlMessage::OtherJournal) => {
                    let why = "it knows this node's number with another journal";
                    return Err(Refusal::Other(why.to_owned()));
                }
                // What the node says of its group is of no use yet.
                _ => None,
            };
            let length = frame.length;
            self.frames_in += 1;
            self.bytes.drain(..length);
            match answer {
                Some((header, bytes)) if checksum(&bytes) != header.checksum => {
                    let why = "a piece of a file was damaged on its way";
                    return Err(Refusal::Other(why.to_owned()));
                }
                Some(answer) => return Ok(answer),
                None => {}
            }
        }
        Err(Refusal::Other("it does not answer in time".to_owned()))
    }

    /// Waits for a moment. What the other node says is dropped. An error: the connection has ended.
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
