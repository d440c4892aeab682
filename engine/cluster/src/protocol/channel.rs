//! The stream of frames between two authenticated nodes. This module does no I/O.
//!
//! On an encrypted channel the stream is cut into Noise transport messages, regardless of frame boundaries. Each is
//! preceded by its length in two bytes, and its nonce is its number in the stream. So a message that is altered,
//! replayed, reordered or omitted fails authentication.

use super::frame::{self, Content, FRAME_LENGTH_MAX, Frame, FrameError, HEADER_LENGTH};
use snow::TransportState;
use std::ops::ControlFlow;
use thiserror::Error;

/// The length of an AES-GCM tag.
pub const TAG_LENGTH: usize = 16;
const PREFIX_LENGTH: usize = size_of::<u16>();
/// The most plaintext in one message, as in TLS: the buffers stay in the L1 cache, and the receiver decrypts while the
/// rest arrives.
const PLAINTEXT_MAX: usize = 16 << 10;
const MESSAGE_LENGTH_MAX: usize = PLAINTEXT_MAX + TAG_LENGTH;
/// Each direction changes its key after this many messages (Noise section 11.3). That is at most 1 GiB, far below the
/// limit of 2^24.5 such messages for AES-GCM (RFC 8446 section 5.5).
const REKEY_MESSAGES: u64 = 1 << 16;

/// Why a channel cannot continue. The connection is then closed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum ChannelError {
    #[error(
        "an encrypted message of {0} bytes; between {min} and {MESSAGE_LENGTH_MAX} are allowed",
        min = TAG_LENGTH + 1
    )]
    Length(usize),
    #[error("message {0} fails authentication: it was altered, replayed or reordered in transit")]
    Tampered(u64),
    #[error(transparent)]
    Frame(#[from] FrameError),
}

/// Takes the bytes that a channel sends.
pub trait Output {
    fn write(&mut self, bytes: &[u8]);

    /// Appends `length` bytes, which the caller fills. `None`: they do not fit in one piece, and nothing was appended.
    fn reserve(&mut self, length: usize) -> Option<&mut [u8]>;
}

impl Output for Vec<u8> {
    fn write(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }

    fn reserve(&mut self, length: usize) -> Option<&mut [u8]> {
        let start = self.len();
        self.resize(start + length, 0);
        Some(&mut self[start..])
    }
}

/// Both directions of one connection. Its buffers are allocated once.
#[derive(Debug)]
pub struct Channel {
    version: u8,
    /// `None`: frames are sent in cleartext.
    encryption: Option<Box<Encryption>>,
    frames_out: u64,
    frames_in: u64,
    has_partial_input: bool,
}

struct Encryption {
    noise: TransportState,
    /// Plaintext for the next outgoing message.
    staged: Vec<u8>,
    /// Space for one outgoing message with its prefix, if the output cannot take it in one piece.
    sealed: Box<[u8]>,
    /// The first `opened_length` bytes are decrypted, and begin with a frame that was not handled yet.
    opened: Box<[u8]>,
    opened_length: usize,
    /// The first message of the next input is in `opened` already.
    is_paused: bool,
}

impl std::fmt::Debug for Encryption {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Encryption").finish_non_exhaustive()
    }
}

impl Channel {
    pub(crate) fn cleartext(version: u8) -> Self {
        Self { version, encryption: None, frames_out: 0, frames_in: 0, has_partial_input: false }
    }

    pub(crate) fn encrypted(version: u8, noise: TransportState) -> Self {
        let encryption = Encryption {
            noise,
            staged: Vec::with_capacity(PLAINTEXT_MAX),
            sealed: vec![0; PREFIX_LENGTH + MESSAGE_LENGTH_MAX].into(),
            opened: vec![0; HEADER_LENGTH + FRAME_LENGTH_MAX as usize + PLAINTEXT_MAX].into(),
            opened_length: 0,
            is_paused: false,
        };
        Self { encryption: Some(Box::new(encryption)), ..Self::cleartext(version) }
    }

    /// The protocol version that the handshake has chosen. Nothing of a later version may be sent.
    pub fn version(&self) -> u8 {
        self.version
    }

    pub fn is_encrypted(&self) -> bool {
        self.encryption.is_some()
    }

    /// How many more bytes of frames fit into `space` bytes of output, including the next [`Self::flush`].
    pub fn capacity(&self, space: usize) -> usize {
        let Some(encryption) = &self.encryption else {
            return space;
        };
        let overhead = (space / PLAINTEXT_MAX + 1) * (PREFIX_LENGTH + TAG_LENGTH);
        space.saturating_sub(overhead + encryption.staged.len())
    }

    /// Begins the next frame. Exactly `payload_length` bytes must follow by [`Self::write`].
    pub fn begin_frame(&mut self, content: &Content, payload_length: usize, out: &mut impl Output) {
        self.frames_out += 1;
        let number = self.frames_out;
        match content {
            Content::Keepalive => self.write(&frame::encode_keepalive(number), out),
            Content::Message(message) => {
                self.write(&frame::encode(number, message, payload_length), out);
            }
            Content::Control(control) => {
                self.write(&frame::encode_control(number, control, payload_length), out);
            }
        }
    }

    /// Writes part of a frame. It may be held back until [`Self::flush`], so that several frames share one message.
    pub fn write(&mut self, mut bytes: &[u8], out: &mut impl Output) {
        let Some(encryption) = &mut self.encryption else {
            return out.write(bytes);
        };
        while !bytes.is_empty() {
            let free = PLAINTEXT_MAX - encryption.staged.len();
            let (part, rest) = bytes.split_at(bytes.len().min(free));
            encryption.staged.extend_from_slice(part);
            if part.len() == free {
                encryption.seal(out);
            }
            bytes = rest;
        }
    }

    /// Passes everything that was held back to `out`.
    pub fn flush(&mut self, out: &mut impl Output) {
        if let Some(encryption) = self.encryption.as_mut().filter(|e| !e.staged.is_empty()) {
            encryption.seal(out);
        }
    }

    /// Calls `handle` for each complete frame, and returns how many of the `bytes` are consumed. The caller offers the
    /// rest again.
    ///
    /// If `handle` breaks, the rest is not empty, and the next call begins with the same frame.
    pub fn receive(
        &mut self,
        bytes: &[u8],
        mut handle: impl FnMut(Frame<'_>) -> ControlFlow<()>,
    ) -> Result<usize, ChannelError> {
        self.has_partial_input = false;
        let Some(encryption) = &mut self.encryption else {
            let (taken, flow) = handle_frames(bytes, &mut self.frames_in, &mut handle)?;
            self.has_partial_input = flow.is_continue() && taken < bytes.len();
            return Ok(taken);
        };
        let mut taken = 0;
        while let Some(message) = next_message(&bytes[taken..])? {
            if !encryption.is_paused {
                encryption.open(message)?;
            }
            let opened = &mut encryption.opened[..encryption.opened_length];
            let (handled, flow) = handle_frames(opened, &mut self.frames_in, &mut handle)?;
            if handled > 0 {
                opened.copy_within(handled.., 0);
                encryption.opened_length -= handled;
            }
            // The message stays unconsumed, because a driver resumes only a connection that has input left.
            encryption.is_paused = flow.is_break();
            if encryption.is_paused {
                return Ok(taken);
            }
            taken += PREFIX_LENGTH + message.len();
        }
        self.has_partial_input = taken < bytes.len() || encryption.opened_length > 0;
        Ok(taken)
    }

    /// Whether the input so far ends inside a message or a frame.
    pub fn has_partial_input(&self) -> bool {
        self.has_partial_input
    }
}

impl Encryption {
    /// Encrypts the staged bytes into `out`, as one message with its prefix.
    fn seal(&mut self, out: &mut impl Output) {
        let length = PREFIX_LENGTH + self.staged.len() + TAG_LENGTH;
        let mut encrypt_into = |space: &mut [u8]| {
            let (prefix, message) = space.split_at_mut(PREFIX_LENGTH);
            prefix.copy_from_slice(&(message.len() as u16).to_be_bytes());
            let written = self.noise.write_message(&self.staged, message);
            assert_eq!(written, Ok(message.len()), "the space was measured for this message");
        };
        if let Some(space) = out.reserve(length) {
            encrypt_into(space);
        } else {
            encrypt_into(&mut self.sealed[..length]);
            out.write(&self.sealed[..length]);
        }
        self.staged.clear();
        if self.noise.sending_nonce().is_multiple_of(REKEY_MESSAGES) {
            self.noise.rekey_outgoing();
        }
    }

    /// Decrypts a message behind the incomplete frame in `opened`.
    fn open(&mut self, message: &[u8]) -> Result<(), ChannelError> {
        let nonce = self.noise.receiving_nonce();
        let free = &mut self.opened[self.opened_length..];
        let read = self.noise.read_message(message, free);
        self.opened_length += read.map_err(|_| ChannelError::Tampered(nonce))?;
        if (nonce + 1).is_multiple_of(REKEY_MESSAGES) {
            self.noise.rekey_incoming();
        }
        Ok(())
    }
}

/// The message at the start of `bytes`, without its prefix. `None`: it is not complete yet.
fn next_message(bytes: &[u8]) -> Result<Option<&[u8]>, ChannelError> {
    let Some((prefix, rest)) = bytes.split_first_chunk() else {
        return Ok(None);
    };
    let length = usize::from(u16::from_be_bytes(*prefix));
    if length <= TAG_LENGTH || length > MESSAGE_LENGTH_MAX {
        return Err(ChannelError::Length(length));
    }
    Ok(rest.get(..length))
}

/// Returns the length of the frames that were handled, and whether `handle` has broken at the next one.
fn handle_frames(
    bytes: &[u8],
    count: &mut u64,
    handle: &mut impl FnMut(Frame<'_>) -> ControlFlow<()>,
) -> Result<(usize, ControlFlow<()>), FrameError> {
    let mut taken = 0;
    while let Some(frame) = frame::decode(&bytes[taken..], *count + 1, FRAME_LENGTH_MAX)? {
        let length = frame.length;
        if handle(frame).is_break() {
            return Ok((taken, ControlFlow::Break(())));
        }
        *count += 1;
        taken += length;
    }
    Ok((taken, ControlFlow::Continue(())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handshake::tests::channels;
    use crate::protocol::control::{ChunkHeader, ControlMessage};
    use crate::protocol::frame::HEAD_LENGTH;

    /// Sends one frame for each payload, and flushes.
    fn send(channel: &mut Channel, payloads: &[&[u8]]) -> Vec<u8> {
        let mut wire = Vec::new();
        let content = Content::Control(ControlMessage::Chunk(ChunkHeader::default()));
        for payload in payloads {
            channel.begin_frame(&content, payload.len(), &mut wire);
            channel.write(payload, &mut wire);
        }
        channel.flush(&mut wire);
        wire
    }

    fn receive(channel: &mut Channel, wire: &[u8]) -> (usize, Result<usize, ChannelError>) {
        let mut frames = 0;
        let result = channel.receive(wire, |_| {
            frames += 1;
            ControlFlow::Continue(())
        });
        (frames, result)
    }

    #[test]
    fn frames_survive_fragmentation_and_pauses() {
        let longest = vec![7; lockstep_journal::BATCH_LENGTH_MAX as usize];
        let payloads: [&[u8]; 5] = [b"one", &longest, b"", &longest[..PLAINTEXT_MAX], b"two"];
        for is_cleartext in [false, true] {
            let [mut sender, mut receiver] = channels([is_cleartext; 2]);
            let mut kept = Vec::new();
            let mut received = Vec::new();
            let mut calls = 0;
            for piece in send(&mut sender, &payloads).chunks(9_999) {
                kept.extend_from_slice(piece);
                // Each frame is refused once.
                let mut is_due = true;
                while std::mem::take(&mut is_due) {
                    assert!(!kept.is_empty(), "a driver would not resume");
                    let taken = receiver.receive(&kept, |frame| {
                        calls += 1;
                        is_due = calls % 2 == 1;
                        if is_due {
                            return ControlFlow::Break(());
                        }
                        received.push(frame.batches.to_vec());
                        ControlFlow::Continue(())
                    });
                    kept.drain(..taken.unwrap());
                }
            }
            assert!(received == payloads && !receiver.has_partial_input());
        }
    }

    #[test]
    fn frames_share_a_message_and_the_capacity_is_exact_enough() {
        let [mut sender, _] = channels([false; 2]);
        let wire = send(&mut sender, &[b"an order", b"an order"]);
        assert_eq!(wire.len(), 2 * (HEAD_LENGTH + 8) + 18);
        assert!(!wire.windows(8).any(|bytes| bytes == b"an order"));
        for space in [200, PLAINTEXT_MAX, PLAINTEXT_MAX + 19, 100_000] {
            let payload = vec![0; sender.capacity(space) - HEAD_LENGTH];
            let length = send(&mut sender, &[&payload]).len();
            assert!((space - 18..=space).contains(&length), "{space}: {length}");
        }
    }

    /// A send buffer has no space in one piece where it wraps.
    #[test]
    fn a_message_that_cannot_be_encrypted_into_the_output_is_copied() {
        struct Wrapping(Vec<u8>);
        impl Output for Wrapping {
            fn write(&mut self, bytes: &[u8]) {
                self.0.extend_from_slice(bytes);
            }

            fn reserve(&mut self, _: usize) -> Option<&mut [u8]> {
                None
            }
        }
        let [mut sender, mut receiver] = channels([false; 2]);
        let mut out = Wrapping(send(&mut sender, &[b"before"]));
        sender.begin_frame(&Content::Control(ControlMessage::Chunk(ChunkHeader::default())), PLAINTEXT_MAX, &mut out);
        sender.write(&[7; PLAINTEXT_MAX], &mut out);
        sender.flush(&mut out);
        let wire = [out.0, send(&mut sender, &[b"after"])].concat();
        assert_eq!(receive(&mut receiver, &wire), (3, Ok(wire.len())));
    }

    #[test]
    fn no_frame_of_a_manipulated_stream_is_delivered() {
        type Attack = fn([&[u8]; 3]) -> Vec<u8>;
        let attacks: [(&str, Attack); 5] = [
            ("replayed", |[a, b, _]| [a, a, b].concat()),
            ("reordered", |[a, b, c]| [a, c, b].concat()),
            ("truncated", |[a, b, c]| [a, &b[..40], c].concat()),
            ("altered", |[a, b, _]| [a, &b[..9], &[!b[9]], &b[10..]].concat()),
            ("shortened", |[a, b, _]| [a, &[0, 50], &b[2..]].concat()),
        ];
        for (what, attack) in attacks {
            let [mut sender, mut receiver] = channels([false; 2]);
            let [a, b, c] = [(); 3].map(|()| send(&mut sender, &[b"payload"]));
            let refused = Err(ChannelError::Tampered(2));
            let wire = attack([&a, &b, &c]);
            assert_eq!(receive(&mut receiver, &wire), (1, refused), "{what}");
        }
        let [mut sender, mut receiver] = channels([false; 2]);
        let reflected = send(&mut sender, &[b""]);
        assert_eq!(receive(&mut sender, &reflected).0, 0);
        for length in [0, 16, MESSAGE_LENGTH_MAX + 1] {
            let refused = receive(&mut receiver, &(length as u16).to_be_bytes());
            assert_eq!(refused, (0, Err(ChannelError::Length(length))));
        }
    }

    #[test]
    fn both_sides_rekey_at_the_same_message() {
        let [mut sender, mut receiver] = channels([false; 2]);
        let mut first = None;
        for _ in 0..=REKEY_MESSAGES {
            let wire = send(&mut sender, &[b""]);
            assert_eq!(receive(&mut receiver, &wire), (1, Ok(wire.len())));
            first.get_or_insert(wire);
        }
        // Under its original key, the first message could be decrypted again.
        let encryption = receiver.encryption.as_mut().unwrap();
        encryption.noise.set_receiving_nonce(1);
        let reopened = encryption.open(&first.unwrap()[PREFIX_LENGTH..]);
        assert_eq!(reopened, Err(ChannelError::Tampered(1)));
    }
}
