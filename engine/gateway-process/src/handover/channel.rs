//! Frames with descriptors (`SCM_RIGHTS`) on a Unix stream socket. No call blocks beyond its deadline or a stop signal.

use lockstep_gateway::handover::{DESCRIPTORS_MAX, HEADER_BYTES, Message};
use lockstep_runtime::process::signals;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, ReturnFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

const CONTROL_BYTES: usize = rustix::cmsg_space!(ScmRights(DESCRIPTORS_MAX));
/// A buffer grows by this much at a time, so that a wrong length allocates nothing.
const READ_BYTES_MAX: usize = 1 << 20;
/// How often a wait checks its deadline and for a stop signal.
const CHECK_INTERVAL: Timespec = Timespec { tv_sec: 0, tv_nsec: 20_000_000 };

#[derive(Debug)]
pub(super) struct Channel {
    pub stream: UnixStream,
    deadline: Option<(Instant, Duration)>,
}

#[derive(Debug)]
pub(super) struct Frame {
    pub message: Message,
    pub payload: Vec<u8>,
    pub descriptors: Vec<OwnedFd>,
}

impl Channel {
    /// It has no deadline yet.
    pub fn new(stream: UnixStream) -> Self {
        Self { stream, deadline: None }
    }

    /// All following calls together may wait for `timeout`.
    pub fn allow(&mut self, timeout: Duration) {
        self.deadline = Some((Instant::now(), timeout));
    }

    /// Sends a frame without payload or descriptors. The kernel queues a frame as short as [`Message::Commit`]
    /// completely or not at all, so an error means that the peer cannot receive it.
    pub fn send(&self, message: &Message) -> io::Result<()> {
        self.send_with(message, &[], &[])
    }

    pub fn send_with(&self, message: &Message, payload: &[u8], descriptors: &[BorrowedFd<'_>]) -> io::Result<()> {
        let head = message.encode(payload.len()).map_err(io::Error::other)?;
        self.write(&head, descriptors)?;
        self.write(payload, &[])
    }

    /// The next frame. One that has arrived is returned even after the deadline.
    pub fn receive(&self) -> io::Result<Frame> {
        let mut descriptors = Vec::new();
        let header = self.read(HEADER_BYTES, &mut descriptors)?;
        let header = header.try_into().expect("a whole header");
        let (text_bytes, payload_bytes) = Message::lengths(header).map_err(io::Error::other)?;
        let text = self.read(text_bytes as usize, &mut descriptors)?;
        Ok(Frame {
            message: Message::decode(&text).map_err(io::Error::other)?,
            payload: self.read(payload_bytes as usize, &mut descriptors)?,
            descriptors,
        })
    }

    /// The next frame of a type that this release knows.
    pub fn receive_known(&self) -> io::Result<Frame> {
        loop {
            let frame = self.receive()?;
            if frame.message != Message::Unknown {
                return Ok(frame);
            }
            // A flood of them must not outlast the deadline.
            self.check_deadline()?;
        }
    }

    fn write(&self, mut bytes: &[u8], mut descriptors: &[BorrowedFd<'_>]) -> io::Result<()> {
        while !bytes.is_empty() {
            let mut space = [MaybeUninit::uninit(); CONTROL_BYTES];
            let mut control = SendAncillaryBuffer::new(&mut space);
            let fits = descriptors.is_empty() || control.push(SendAncillaryMessage::ScmRights(descriptors));
            assert!(fits, "a frame has at most DESCRIPTORS_MAX descriptors");
            let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
            match sendmsg(&self.stream, &[IoSlice::new(bytes)], &mut control, flags) {
                Ok(count) => (bytes, descriptors) = (&bytes[count..], &[]),
                Err(Errno::AGAIN | Errno::INTR) => self.wait(PollFlags::OUT)?,
                Err(errno) => return Err(errno.into()),
            }
        }
        Ok(())
    }

    fn read(&self, length: usize, descriptors: &mut Vec<OwnedFd>) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        let mut filled = 0;
        while filled < length {
            if filled == bytes.len() {
                bytes.resize(length.min(filled + READ_BYTES_MAX), 0);
            }
            let mut space = [MaybeUninit::uninit(); CONTROL_BYTES];
            let mut control = RecvAncillaryBuffer::new(&mut space);
            let flags = RecvFlags::DONTWAIT | RecvFlags::CMSG_CLOEXEC;
            let buffer = &mut [IoSliceMut::new(&mut bytes[filled..])];
            match recvmsg(&self.stream, buffer, &mut control, flags) {
                Ok(received) if received.flags.contains(ReturnFlags::CTRUNC) => {
                    return Err(io::Error::other("descriptors were dropped; raise the open files limit (ulimit -n)"));
                }
                Ok(received) if received.bytes == 0 => {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
                Ok(received) => filled += received.bytes,
                Err(Errno::AGAIN | Errno::INTR) => self.wait(PollFlags::IN)?,
                Err(errno) => return Err(errno.into()),
            }
            for message in control.drain() {
                if let RecvAncillaryMessage::ScmRights(received) = message {
                    descriptors.extend(received);
                }
            }
        }
        Ok(bytes)
    }

    fn wait(&self, events: PollFlags) -> io::Result<()> {
        self.check_deadline()?;
        // The caller tries again, whatever has ended the wait.
        let _ = poll(&mut [PollFd::new(&self.stream, events)], Some(&CHECK_INTERVAL));
        Ok(())
    }

    fn check_deadline(&self) -> io::Result<()> {
        match self.deadline {
            _ if signals::stop_requested() => Err(io::Error::other("a signal requests a stop")),
            Some((start, timeout)) if start.elapsed() >= timeout => {
                Err(io::Error::new(io::ErrorKind::TimedOut, format!("no response within {timeout:?}")))
            }
            _ => Ok(()),
        }
    }
}

impl Frame {
    /// The error for a frame that is not the expected one.
    pub fn unexpected(self) -> io::Error {
        io::Error::other(match self.message {
            Message::Failed { reason } => reason,
            other => format!("unexpected message {:.80}", format!("{other:?}")),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Shutdown;
    use std::os::fd::AsFd;

    fn pair() -> (Channel, Channel) {
        let (old, new) = UnixStream::pair().unwrap();
        (Channel::new(old), Channel::new(new))
    }

    #[test]
    fn descriptors_stay_with_their_frame_behind_a_long_payload() {
        let (old, new) = pair();
        let payload = vec![7; 3 * READ_BYTES_MAX];
        std::thread::scope(|scope| {
            scope.spawn(|| {
                old.send(&Message::Unknown).unwrap();
                for count in [1, DESCRIPTORS_MAX, 0] {
                    let descriptors = vec![old.stream.as_fd(); count];
                    old.send_with(&Message::Ready, &payload, &descriptors).unwrap();
                }
            });
            for count in [1, DESCRIPTORS_MAX, 0] {
                let frame = new.receive_known().unwrap();
                assert!(frame.payload == payload);
                assert_eq!(frame.descriptors.len(), count);
            }
        });
    }

    /// The property of the kernel on which the choice of the owner rests.
    #[test]
    fn a_commit_that_races_with_a_shutdown_is_received_iff_it_was_sent() {
        for round in 0..200 {
            let (old, new) = pair();
            let commit = std::thread::spawn(move || new.send(&Message::Commit).is_ok());
            std::thread::sleep(Duration::from_micros(round % 20 * (round % 2) * 10));
            old.stream.shutdown(Shutdown::Read).unwrap();
            let is_received = old.receive().is_ok();
            assert_eq!(commit.join().unwrap(), is_received);
        }
    }
}
