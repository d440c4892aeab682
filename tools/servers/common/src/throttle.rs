//! A token bucket, and the limits on the requests and the input of one connection, which delay them.

use crate::clock::Now;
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

/// A token bucket that can go into debt, for work whose cost is known only afterwards. It begins full.
#[derive(Clone, Copy, Debug)]
pub struct Budget {
    burst: u32,
    period_ns: u64,
    /// When all tokens will be back, if no more are taken.
    full_at_ns: u64,
}

impl Budget {
    /// The bucket holds at most `burst` tokens, and gains one in each period.
    pub fn new(burst: u32, period_ns: u64) -> Self {
        assert!(burst > 0);
        Self { burst, period_ns, full_at_ns: 0 }
    }

    /// Takes one token, unless the bucket is empty or in debt.
    pub fn try_take(&mut self, now_ns: u64) -> bool {
        let has_token = self.wait_ns(now_ns) == 0;
        if has_token {
            self.charge(1, now_ns);
        }
        has_token
    }

    /// Takes tokens, also those that it does not have.
    pub fn charge(&mut self, tokens: u32, now_ns: u64) {
        let refill_ns = self.period_ns.saturating_mul(tokens.into());
        self.full_at_ns = self.full_at_ns.max(now_ns).saturating_add(refill_ns);
    }

    /// The time until the bucket has a token; 0 if it has one now.
    pub fn wait_ns(&self, now_ns: u64) -> u64 {
        let until_full_ns = self.full_at_ns.saturating_sub(now_ns);
        let from_one_to_full_ns = self.period_ns.saturating_mul((self.burst - 1).into());
        until_full_ns.saturating_sub(from_one_to_full_ns)
    }

    pub fn is_in_debt(&self, now_ns: u64) -> bool {
        self.wait_ns(now_ns) > self.period_ns
    }

    pub fn is_full(&self, now_ns: u64) -> bool {
        self.full_at_ns <= now_ns
    }
}

#[derive(Debug)]
pub struct Throttle(Budget);

impl Default for Throttle {
    fn default() -> Self {
        Self(Budget::new(BURST, PERIOD.as_nanos() as u64))
    }
}

impl Throttle {
    pub async fn admit(&mut self) {
        while !self.try_admit() {
            sleep(PERIOD).await;
        }
    }

    /// Admits a request after the pause that is returned.
    pub(crate) fn reserve(&mut self, now_ns: u64) -> Duration {
        let pause = Duration::from_nanos(self.0.wait_ns(now_ns));
        self.0.charge(1, now_ns);
        pause
    }

    fn try_admit(&mut self) -> bool {
        self.0.try_take(Now::read().monotonic_ns)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_budget_saves_up_only_its_burst_and_repays_its_debt() {
        let mut budget = Budget::new(3, 10);
        let take_all = |budget: &mut Budget, now_ns| (0..100).filter(|_| budget.try_take(now_ns)).count();
        assert_eq!([0, 9, 10, 30, 1000].map(|now_ns| take_all(&mut budget, now_ns)), [3, 0, 1, 2, 3]);
        budget.charge(50, 1000);
        assert_eq!(budget.wait_ns(1000), 510);
        assert_eq!([1509, 1510].map(|now_ns| take_all(&mut budget, now_ns)), [0, 1]);
        assert_eq!([1539, 1540].map(|now_ns| budget.is_full(now_ns)), [false, true]);
    }
}
