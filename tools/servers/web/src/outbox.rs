//! A subscriber's queue of unsent messages, and the accounting of their memory.
//!
//! A queue never drops a message and continues. It delivers everything in order, or is closed with a reason.

use axum::body::Bytes;
use serde::Serialize;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::Notify;

/// A longer message is sent in WebSocket fragments, so that no connection buffers a copy of a whole snapshot.
pub(crate) const FRAGMENT_BYTES: usize = 16 << 10;

/// Close codes of RFC 6455, section 7.4.1, and of IANA's registry.
pub(crate) mod close_code {
    pub const GOING_AWAY: u16 = 1001;
    pub const PROTOCOL_ERROR: u16 = 1002;
    pub const POLICY_VIOLATION: u16 = 1008;
    pub const TOO_BIG: u16 = 1009;
    pub const TRY_AGAIN_LATER: u16 = 1013;
}

/// Counts the bytes of the serialised messages that exist. A message counts once, however many queues share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Memory(Arc<AtomicUsize>);

impl Memory {
    pub fn serialise(&self, message: &impl Serialize) -> Bytes {
        let text = serde_json::to_vec(message).expect("messages have only string keys");
        self.0.fetch_add(text.capacity(), Ordering::Relaxed);
        let memory = self.clone();
        Bytes::from_owner(TrackedBuffer { text, memory })
    }

    pub fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

struct TrackedBuffer {
    text: Vec<u8>,
    memory: Memory,
}

impl AsRef<[u8]> for TrackedBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.text
    }
}

impl Drop for TrackedBuffer {
    fn drop(&mut self) {
        let bytes = self.text.capacity();
        self.memory.0.fetch_sub(bytes, Ordering::Relaxed);
    }
}

/// What a connection sends next.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Frame {
    /// A JSON message, or a fragment of one.
    Text {
        bytes: Bytes,
        is_first: bool,
        is_last: bool,
    },
    Ping,
    /// The last frame. `reason` has at most 123 bytes.
    Close {
        code: u16,
        reason: String,
    },
}

/// The queue between the hub and one connection.
#[derive(Debug)]
pub struct Outbox {
    backlog_bytes_max: usize,
    queue: Mutex<Queue>,
    filled: Notify,
    closed: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    entries: VecDeque<Entry>,
    /// The bytes of the first entry that earlier fragments have carried.
    sent_bytes: usize,
    snapshot_bytes: usize,
    other_bytes: usize,
    /// Monotonic time at which `entries` was last empty.
    since_ns: u64,
    /// A Ping or Close, which goes before the entries.
    control: Option<Frame>,
    /// A Close that goes after the entries.
    last: Option<Frame>,
    is_closed: bool,
    is_signed: bool,
}

/// What waits in a queue.
pub(crate) struct Backlog {
    /// Since when messages have been waiting without a break.
    pub since_ns: u64,
    /// The memory of the queue itself.
    pub queue_bytes: usize,
    pub message_bytes: usize,
    pub is_signed: bool,
}

#[derive(Debug)]
struct Entry {
    text: Bytes,
    is_snapshot: bool,
}

impl Outbox {
    pub(crate) fn new(backlog_bytes_max: usize) -> Self {
        Self { backlog_bytes_max, queue: Mutex::default(), filled: Notify::new(), closed: Notify::new() }
    }

    /// Appends a message, or closes the queue if its backlog would exceed the limit.
    pub(crate) fn push(&self, text: &Bytes, now_ns: u64) {
        let limit = self.backlog_bytes_max;
        let queue = self.lock();
        if queue.other_bytes + text.len() <= limit {
            return self.append(queue, text, false, now_ns);
        }
        drop(queue);
        let reason = format!("slow consumer: over {limit} bytes are unsent; read faster or subscribe to less");
        self.close(close_code::POLICY_VIOLATION, reason);
    }

    /// Whether a snapshot may be appended. Snapshots have a backlog of their own, because one may exceed the limit.
    pub(crate) fn accepts_snapshot(&self) -> bool {
        let queue = self.lock();
        !queue.is_closed && queue.snapshot_bytes < self.backlog_bytes_max
    }

    pub(crate) fn push_snapshot(&self, text: &Bytes, now_ns: u64) {
        self.append(self.lock(), text, true, now_ns);
    }

    fn append(&self, mut queue: MutexGuard<Queue>, text: &Bytes, is_snapshot: bool, now_ns: u64) {
        if queue.is_closed {
            return;
        }
        *queue.backlog_bytes(is_snapshot) += text.len();
        let text = text.clone();
        queue.entries.push_back(Entry { text, is_snapshot });
        if queue.entries.len() == 1 {
            queue.since_ns = now_ns;
            drop(queue);
            self.filled.notify_one();
        }
    }

    pub(crate) fn ping(&self) {
        let mut queue = self.lock();
        if !queue.is_closed {
            queue.control = Some(Frame::Ping);
            self.filled.notify_one();
        }
    }

    /// Releases the backlog at once, and makes a Close the next and last frame. Only the first call counts.
    pub(crate) fn close(&self, code: u16, reason: String) {
        debug_assert!(reason.len() <= 123, "RFC 6455 limits a control frame");
        let mut queue = self.lock();
        if !queue.is_closed {
            *queue = Queue { control: Some(Frame::Close { code, reason }), is_closed: true, ..Queue::default() };
            self.filled.notify_one();
            self.closed.notify_one();
        }
    }

    /// Like [`Self::close`], but the Close follows the messages that are queued.
    pub(crate) fn finish(&self, code: u16, reason: String) {
        let mut queue = self.lock();
        if !queue.is_closed {
            queue.is_closed = true;
            queue.last = Some(Frame::Close { code, reason });
            self.filled.notify_one();
            self.closed.notify_one();
        }
    }

    pub fn is_closed(&self) -> bool {
        self.lock().is_closed
    }

    /// The connection has a key, so neither the memory nor the limits of those without one affect it.
    pub fn mark_signed(&self) {
        self.lock().is_signed = true;
        self.filled.notify_one();
    }

    pub(crate) fn is_signed(&self) -> bool {
        self.lock().is_signed
    }

    /// `None` if the queue is empty.
    pub(crate) fn backlog(&self) -> Option<Backlog> {
        let queue = self.lock();
        if queue.entries.is_empty() {
            return None;
        }
        Some(Backlog {
            since_ns: queue.since_ns,
            queue_bytes: queue.entries.capacity() * size_of::<Entry>(),
            message_bytes: queue.snapshot_bytes + queue.other_bytes,
            is_signed: queue.is_signed,
        })
    }

    /// Moves the next frames, less than two fragments' worth, to `frames`.
    pub fn take(&self, frames: &mut Vec<Frame>) {
        let mut queue = self.lock();
        frames.extend(queue.control.take());
        let mut taken_bytes = 0;
        while taken_bytes < FRAGMENT_BYTES
            && let Some(entry) = queue.entries.front()
        {
            let start = queue.sent_bytes;
            let length = entry.text.len();
            let end = length.min(start + FRAGMENT_BYTES);
            let is_first = start == 0;
            let is_last = end == length;
            let bytes = if is_first && is_last {
                queue.pop()
            } else {
                // A slice would keep the whole message alive in a stalled connection.
                let fragment = Bytes::copy_from_slice(&entry.text[start..end]);
                queue.sent_bytes = end;
                if is_last {
                    queue.pop();
                }
                fragment
            };
            taken_bytes += bytes.len();
            frames.push(Frame::Text { bytes, is_first, is_last });
        }
        if queue.entries.is_empty() {
            queue.entries.shrink_to(64);
            frames.extend(queue.last.take());
        }
    }

    /// Completes when [`Self::take`] may have something. For the connection's one writer.
    pub(crate) async fn filled(&self) {
        self.filled.notified().await;
    }

    /// Completes once the queue is closed. For one waiter.
    pub(crate) async fn closed(&self) {
        self.closed.notified().await;
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().expect("a panic ends the process")
    }
}

impl Queue {
    fn backlog_bytes(&mut self, is_snapshot: bool) -> &mut usize {
        if is_snapshot { &mut self.snapshot_bytes } else { &mut self.other_bytes }
    }

    fn pop(&mut self) -> Bytes {
        let entry = self.entries.pop_front().expect("the caller saw an entry");
        *self.backlog_bytes(entry.is_snapshot) -= entry.text.len();
        self.sent_bytes = 0;
        entry.text
    }
}
