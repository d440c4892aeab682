//! The receive buffer of a socket. Its size is fixed: when it is full, TCP holds the sender back.

use lockstep_wire::soup::SERVER_FRAME_LENGTH_MAX;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, ReadBuf};

const CAPACITY: usize = 16 << 10;
const _: () = assert!(CAPACITY >= SERVER_FRAME_LENGTH_MAX);

pub struct Input {
    buffer: Box<[u8]>,
    length: usize,
}

impl Default for Input {
    fn default() -> Self {
        Self { buffer: vec![0; CAPACITY].into(), length: 0 }
    }
}

impl Input {
    /// The longest message that it can hold.
    pub const CAPACITY: usize = CAPACITY;

    pub fn bytes(&self) -> &[u8] {
        &self.buffer[..self.length]
    }

    pub fn consume(&mut self, length: usize) {
        if length > 0 {
            self.buffer.copy_within(length..self.length, 0);
            self.length -= length;
        }
    }

    /// Returns the number of new bytes; 0 at the end of the stream. While the buffer is full it is pending, without a
    /// wake-up.
    pub fn poll_read(&mut self, socket: &mut (impl AsyncRead + Unpin), cx: &mut Context) -> Poll<io::Result<usize>> {
        if self.length == CAPACITY {
            return Poll::Pending;
        }
        let mut space = ReadBuf::new(&mut self.buffer[self.length..]);
        ready!(Pin::new(socket).poll_read(cx, &mut space))?;
        let length = space.filled().len();
        self.length += length;
        Poll::Ready(Ok(length))
    }

    pub async fn read(&mut self, socket: &mut (impl AsyncRead + Unpin)) -> io::Result<usize> {
        std::future::poll_fn(|cx| self.poll_read(socket, cx)).await
    }
}

/// Omits the bytes, which may include a password.
impl std::fmt::Debug for Input {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Input({} bytes)", self.length)
    }
}
