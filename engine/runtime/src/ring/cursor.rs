//! The ring's protocol without its memory: which side may use which bytes, and when.
//!
//! The shared positions are behind a trait, so that the same code also runs under a model checker (`model_tests.rs`).
//! The rule: before a side uses bytes, it reads the other side's position with Acquire. The other side has stored this
//! position with Release, after its last access to them.

/// The producer's tail and each consumer's head, which both sides share. Each has one writer.
pub trait Cursors {
    /// Loads the producer's tail with Acquire.
    fn tail(&self) -> u64;
    /// Stores the tail with Release: a thread that loads it sees everything written below it.
    fn set_tail(&self, tail: u64);
    /// Loads a consumer's head with Acquire.
    fn head(&self, consumer: usize) -> u64;
    /// Stores a head with Release: everything below it has been read.
    fn set_head(&self, consumer: usize, head: u64);
}

/// Bytes that the producer may write, contiguous from `start` on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Claim {
    /// If the end of the data is too near, the position of the header of a padding frame.
    pub padding: Option<u64>,
    pub start: u64,
}

/// The producer's side. Invariant: `head_seen <= every head <= tail <= head_seen + capacity`.
#[derive(Debug)]
pub struct Tail {
    capacity: u64,
    consumers: usize,
    tail: u64,
    /// The lowest head when it was last read. It is read again only when the ring looks full.
    head_seen: u64,
}

impl Tail {
    /// `capacity` is in bytes and must be a power of two.
    pub const fn new(capacity: u64, consumers: usize) -> Self {
        Self { capacity, consumers, tail: 0, head_seen: 0 }
    }

    /// Claims `needed` bytes (a multiple of 8, at most a quarter of the capacity). `None` if the ring is full.
    #[inline(always)]
    pub fn claim(&mut self, cursors: &impl Cursors, needed: u64) -> Option<Claim> {
        let to_end = self.capacity - (self.tail & (self.capacity - 1));
        let padding = if to_end < needed { to_end } else { 0 };
        if !self.has_space(cursors, padding + needed) {
            return None;
        }
        let at = self.tail;
        self.tail += padding;
        Some(Claim { padding: (padding != 0).then_some(at), start: self.tail })
    }

    /// Publishes `length` bytes (a multiple of 8) from the start of the last claim.
    #[inline]
    pub fn commit(&mut self, cursors: &impl Cursors, length: u64) {
        self.tail += length;
        cursors.set_tail(self.tail);
    }

    /// The position where the next frame begins.
    pub const fn position(&self) -> u64 {
        self.tail
    }

    pub const fn consumers(&self) -> usize {
        self.consumers
    }

    /// Number of bytes that the slowest consumer has not read.
    pub fn depth_bytes(&self, cursors: &impl Cursors) -> u64 {
        self.tail - self.slowest(cursors)
    }

    fn slowest(&self, cursors: &impl Cursors) -> u64 {
        let heads = (0..self.consumers).map(|consumer| cursors.head(consumer));
        heads.min().unwrap_or(self.tail)
    }

    #[inline(always)]
    fn has_space(&mut self, cursors: &impl Cursors, needed: u64) -> bool {
        self.tail + needed - self.head_seen <= self.capacity || self.has_space_after_reload(cursors, needed)
    }

    #[cold]
    fn has_space_after_reload(&mut self, cursors: &impl Cursors, needed: u64) -> bool {
        self.head_seen = self.slowest(cursors);
        self.tail + needed - self.head_seen <= self.capacity
    }
}

/// A consumer's side. Invariant: `published <= head <= tail_seen <= tail`.
#[derive(Debug)]
pub struct Head {
    capacity: u64,
    consumer: usize,
    head: u64,
    tail_seen: u64,
    published: u64,
}

impl Head {
    pub const fn new(capacity: u64, consumer: usize) -> Self {
        Self { capacity, consumer, head: 0, tail_seen: 0, published: 0 }
    }

    /// The position where the next frame begins, or `None` if there is none yet.
    #[inline]
    pub fn next(&mut self, cursors: &impl Cursors) -> Option<u64> {
        if self.head == self.tail_seen {
            self.tail_seen = cursors.tail();
            if self.head == self.tail_seen {
                return None;
            }
        }
        Some(self.head)
    }

    /// Number of published bytes from the head on.
    pub const fn available(&self) -> u64 {
        self.tail_seen - self.head
    }

    /// Steps over a frame of `length` bytes, including its header.
    #[inline]
    pub fn step(&mut self, length: u64) {
        self.head += length;
    }

    /// Steps over padding to the start of the data.
    #[inline]
    pub fn wrap(&mut self) {
        self.head += self.capacity - (self.head & (self.capacity - 1));
    }

    /// Releases the space of all frames that were stepped over to the producer.
    #[inline]
    pub fn publish(&mut self, cursors: &impl Cursors) {
        if self.published != self.head {
            self.published = self.head;
            cursors.set_head(self.consumer, self.head);
        }
    }
}
