//! A blocking connection to a running peer. To that peer, this node is a replica that only requests files and reports its progress.

use crate::handshake::{GreetingRefused, HELLO_LENGTH, Hello, Identity, PROOF_LENGTH, Side};
use crate::protocol::control::{Notice, SentPiece};
use crate::protocol::frame::{self, Content, FRAME_LENGTH_MAX};
use crate::replication::catch_up::checksum;
use lockstep_journal::filling::{Copied, PieceAt};
use lockstep_journal::folder::MemberStart;
use lockstep_raft::NodeId;
use lockstep_runtime::platform::SharedPlatform;
use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use thiserror::Error;

/// A node that needs longer for an answer cannot help now.
const PATIENCE: Duration = Duration::from_secs(5);
/// A node that can be reached is reached sooner.
const CONNECT_PATIENCE: Duration = Duration::from_secs(1);
/// Between two signs of life. The other node closes a connection that is silent for a second, and a disk may need longer for a file.
const LIFE_PAUSE: Duration = Duration::from_millis(200);

/// Why a node does not help.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum Refusal {
    /// Its group does not know this node, as it has proven.
    #[error("its group has no place for this node")]
    NoPlace,
    #[error("{0}")]
    Other(String),
}

impl From<String> for Refusal {
    fn from(why: String) -> Self {
        Self::Other(why)
    }
}

/// How far the copy is. All other nodes are told it, so that an operator can ask any of them.
pub type SharedCopied = Arc<Mutex<Copied>>;

/// This node, as all of its links need it.
#[derive(Clone, Debug)]
pub struct Caller {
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
    heard: u64,
    saying: Arc<Mutex<Saying>>,
    platform: SharedPlatform,
}

/// What is sent.
#[derive(Debug)]
struct Saying {
    stream: TcpStream,
    frames: u64,
}

impl Saying {
    fn say(&mut self, notice: Option<&Notice>) -> std::io::Result<()> {
        self.frames += 1;
        match notice {
            Some(notice) => {
                let frame = frame::encode_notice(self.frames, notice, 0);
                self.stream.write_all(&frame)
            }
            None => {
                let frame = frame::encode_sign_of_life(self.frames);
                self.stream.write_all(&frame)
            }
        }
    }

    /// Shows from another thread that this node is alive, and how far it is, until the link is dropped.
    fn show_life(saying: &Arc<Mutex<Self>>, copied: SharedCopied) {
        let saying = Arc::downgrade(saying);
        std::thread::spawn(move || {
            while let Some(saying) = saying.upgrade() {
                let copied = *copied.lock().unwrap_or_else(PoisonError::into_inner);
                let notice = (copied.all != 0).then_some(Notice::Copied(copied));
                let mut saying = saying.lock().unwrap_or_else(PoisonError::into_inner);
                if saying.say(notice.as_ref()).is_err() {
                    return;
                }
                drop(saying);
                std::thread::sleep(LIFE_PAUSE);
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
    let (mut taken, until) = (0, Instant::now() + PATIENCE);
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
    pub fn open(caller: &Caller, to: NodeId, address: SocketAddr) -> Option<Result<Self, Refusal>> {
        let stream = TcpStream::connect_timeout(&address, CONNECT_PATIENCE).ok()?;
        Some(Self::greet(stream, caller, to))
    }

    fn greet(mut stream: TcpStream, caller: &Caller, to: NodeId) -> Result<Self, Refusal> {
        let Caller {
            identity, platform, ..
        } = caller;
        let text = |e: std::io::Error| e.to_string();
        stream.set_nodelay(true).map_err(text)?;
        // Each read looks from time to time whether the process must stop.
        stream.set_read_timeout(Some(LIFE_PAUSE)).map_err(text)?;
        stream.set_write_timeout(Some(PATIENCE)).map_err(text)?;
        let random = platform.random_id().map_err(text)?;
        let ours = identity.hello(to, random, MemberStart::default());
        stream.write_all(&ours.encode()).map_err(text)?;
        let mut hello = [0; HELLO_LENGTH];
        read_whole(&mut stream, &mut hello, platform)?;
        let theirs = Hello::decode(&hello).map_err(|e| e.to_string())?;
        let mut proof = [0; PROOF_LENGTH];
        if let Err(why) = identity.check(&theirs) {
            let has_proof = read_whole(&mut stream, &mut proof, platform).is_ok();
            let said = [hello.as_slice(), &proof].concat();
            return Err(match theirs.read_refusal(&said, &ours, identity) {
                Some(GreetingRefused::Dismissed(_)) if has_proof => Refusal::NoPlace,
                _ => Refusal::Other(why.to_string()),
            });
        }
        read_whole(&mut stream, &mut proof, platform)?;
        let checked = identity.check_proof(Side::Listening, &ours, &theirs, &proof);
        checked.map_err(|e| e.to_string())?;
        let proof = identity.proof(Side::Connecting, &ours, &theirs);
        stream.write_all(&proof).map_err(text)?;
        let saying = Arc::new(Mutex::new(Saying {
            stream: stream.try_clone().map_err(text)?,
            frames: 0,
        }));
        Saying::show_life(&saying, Arc::clone(&caller.copied));
        Ok(Self {
            stream,
            bytes: Vec::new(),
            heard: 0,
            saying,
            platform: Arc::clone(platform),
        })
    }

    /// Asks for a piece. The answers come in the order of the questions.
    pub fn ask(&self, wanted: PieceAt) -> Result<(), Refusal> {
        let mut saying = self.saying.lock().unwrap_or_else(PoisonError::into_inner);
        let asked = saying.say(Some(&Notice::WantPiece(wanted)));
        Ok(asked.map_err(|e| e.to_string())?)
    }

    /// Waits for the next piece.
    pub fn next_piece(&mut self) -> Result<(SentPiece, Vec<u8>), Refusal> {
        let until = Instant::now() + PATIENCE;
        while Instant::now() < until {
            let frame = frame::decode(&self.bytes, self.heard + 1, FRAME_LENGTH_MAX);
            let Some(frame) = frame.map_err(|e| e.to_string())? else {
                self.read_more()?;
                continue;
            };
            let answer = match frame.content {
                Content::Notice(Notice::Piece(said)) => Some((said, frame.batches.to_vec())),
                Content::Notice(Notice::OtherJournal) => {
                    let why = "it knows this node's number with another journal";
                    return Err(Refusal::Other(why.to_owned()));
                }
                // What the node says of its group is of no use yet.
                _ => None,
            };
            let length = frame.length;
            self.heard += 1;
            self.bytes.drain(..length);
            match answer {
                Some((said, bytes)) if checksum(&bytes) != said.checksum => {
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
    pub fn rest(&mut self) -> Result<(), Refusal> {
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
