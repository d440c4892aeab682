//! Stores a fingerprint of every message of a stream, by sequence number.
//!
//! After a venue crash, the client replays its stream and uses the fingerprints to verify that no
//! message has changed.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hasher};
use thiserror::Error;

/// Fingerprints of the newest messages of one trading session, which may never end.
#[derive(Debug)]
pub struct StreamHistory {
    /// Sequence number of `fingerprints[0]`.
    first: u64,
    fingerprints: VecDeque<u64>,
    /// Number of messages recorded, including those whose fingerprint was evicted.
    count: u64,
    messages_max: usize,
}

/// The result of checking a message against the history.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Receipt {
    /// It is the next message, and has been recorded.
    New,
    /// It is an identical copy of a message received earlier.
    Duplicate,
}

/// The stream is inconsistent with the messages received earlier.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum StreamError {
    /// A replayed message is not identical to the original.
    #[error("message {number} was replayed with different content")]
    Differs {
        /// The message's sequence number.
        number: u64,
    },
    /// At least one message was skipped.
    #[error("sequence gap: received message {number}, expected {expected}")]
    Gap {
        /// The sequence number received.
        number: u64,
        /// The first missing sequence number.
        expected: u64,
    },
    /// The message precedes the history, so it cannot be verified.
    #[error("message {number} precedes the history, which begins at {first}")]
    BeforeFirst {
        /// The sequence number received.
        number: u64,
        /// The first sequence number in the history.
        first: u64,
    },
}

impl StreamHistory {
    /// Creates a history of the newest `messages_max` messages, at 8 bytes each.
    pub fn new(messages_max: usize) -> Self {
        Self { first: 1, fingerprints: VecDeque::new(), count: 0, messages_max }
    }

    /// Number of the first message that was not received yet.
    pub fn next_number(&self) -> u64 {
        self.first + self.fingerprints.len() as u64
    }

    /// Number of distinct messages recorded.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Continues at `number` if that is ahead, for a client that did not request the messages
    /// before it. Returns whether it skipped any.
    pub fn skip_to(&mut self, number: u64) -> bool {
        let skips = number > self.next_number();
        if skips {
            self.first = number;
            self.fingerprints.clear();
        }
        skips
    }

    /// Records message `number`, or compares it with the recorded one.
    pub fn handle_message(&mut self, number: u64, payload: &[u8]) -> Result<Receipt, StreamError> {
        let mut hasher = DefaultHasher::new();
        hasher.write(payload);
        let fingerprint = hasher.finish();
        let first = self.first;
        let expected = self.next_number();
        if number < first {
            return Err(StreamError::BeforeFirst { number, first });
        }
        if number > expected {
            return Err(StreamError::Gap { number, expected });
        }
        if number < expected {
            let at = usize::try_from(number - first).unwrap_or(usize::MAX);
            let is_same = self.fingerprints.get(at) == Some(&fingerprint);
            return if is_same { Ok(Receipt::Duplicate) } else { Err(StreamError::Differs { number }) };
        }
        if self.fingerprints.len() >= self.messages_max {
            self.first += u64::from(self.fingerprints.pop_front().is_some());
        }
        self.fingerprints.push_back(fingerprint);
        self.count += 1;
        Ok(Receipt::New)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_identical_duplicates() {
        let mut history = StreamHistory::new(10);
        for (number, text) in [(1, "a"), (2, "b"), (3, "c")] {
            assert_eq!(history.handle_message(number, text.as_bytes()), Ok(Receipt::New));
        }
        assert_eq!(history.handle_message(1, b"a"), Ok(Receipt::Duplicate));
        assert_eq!(history.handle_message(3, b"c"), Ok(Receipt::Duplicate));
        assert_eq!((history.next_number(), history.count()), (4, 3));
    }

    #[test]
    fn rejects_changed_content_and_gaps_and_evicts_the_oldest() {
        let mut history = StreamHistory::new(2);
        assert!(history.skip_to(5));
        assert_eq!(history.handle_message(5, b"a"), Ok(Receipt::New));
        assert_eq!(history.handle_message(5, b"x"), Err(StreamError::Differs { number: 5 }));
        let gap = StreamError::Gap { number: 7, expected: 6 };
        assert_eq!(history.handle_message(7, b"b"), Err(gap));
        let before = StreamError::BeforeFirst { number: 4, first: 5 };
        assert_eq!(history.handle_message(4, b"b"), Err(before));
        assert_eq!(history.handle_message(6, b"b"), Ok(Receipt::New));
        assert_eq!(history.handle_message(7, b"c"), Ok(Receipt::New));
        let evicted = StreamError::BeforeFirst { number: 5, first: 6 };
        assert_eq!(history.handle_message(5, b"a"), Err(evicted));
        assert!(!history.skip_to(7));
        assert_eq!((history.next_number(), history.count()), (8, 3));
    }
}
