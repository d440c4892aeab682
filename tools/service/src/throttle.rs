//! Limits the requests and the input of one connection, by delaying them.

use crate::clock::Now;
use lockstep_runtime::event_log::Bucket;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

const BURST: u32 = 100;
/// 20 requests a second.
const PERIOD: Duration = Duration::from_millis(50);
/// Input is limited like one request for each so many bytes.
const UNIT_BYTES: usize = 512;

#[derive(Debug)]
pub struct Throttle(Bucket);

impl Default for Throttle {
    fn default() -> Self {
        Self(Bucket::new(BURST, PERIOD.as_nanos() as u64))
    }
}

impl Throttle {
    pub async fn admit(&mut self) {
        while !self.try_admit() {
            sleep(PERIOD).await;
        }
    }

    fn try_admit(&mut self) -> bool {
        self.0.take(Now::read().monotonic_ns).is_some()
    }
}

/// A socket that is read at a limited rate. The work of a request grows with its length, and WebSocket fragments cost
/// work even if they never complete a request.
#[derive(Debug)]
pub struct Throttled<T> {
    socket: T,
    throttle: Throttle,
    /// Read, but not yet admitted.
    pending_bytes: usize,
    pause: Option<Pin<Box<Sleep>>>,
}

impl<T> Throttled<T> {
    pub fn new(socket: T) -> Self {
        Self { socket, throttle: Throttle::default(), pending_bytes: 0, pause: None }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Throttled<T> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        while self.pending_bytes >= UNIT_BYTES {
            if let Some(pause) = &mut self.pause {
                ready!(pause.as_mut().poll(cx));
                self.pause = None;
            } else if self.throttle.try_admit() {
                self.pending_bytes -= UNIT_BYTES;
            } else {
                self.pause = Some(Box::pin(sleep(PERIOD)));
            }
        }
        let before = buffer.filled().len();
        let result = Pin::new(&mut self.socket).poll_read(cx, buffer);
        self.pending_bytes += buffer.filled().len() - before;
        result
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Throttled<T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
