//! Exponential backoff for failed background work.

const FIRST_NS: u64 = 1_000_000_000;
const LAST_NS: u64 = 300_000_000_000;

#[derive(Clone, Copy, Debug)]
pub struct Retry {
    wait_ns: u64,
    due_ns: Option<u64>,
}

impl Default for Retry {
    fn default() -> Self {
        Self {
            wait_ns: FIRST_NS,
            due_ns: None,
        }
    }
}

impl Retry {
    /// Records a failure. Returns the seconds until the next attempt.
    pub fn note_failure(&mut self, now_ns: u64) -> u64 {
        let wait_ns = self.wait_ns;
        self.due_ns = Some(now_ns.saturating_add(wait_ns));
        self.wait_ns = (2 * wait_ns).min(LAST_NS);
        wait_ns / 1_000_000_000
    }

    pub fn note_success(&mut self) {
        *self = Self::default();
    }

    /// Whether the last attempt failed.
    pub fn is_pending(&self) -> bool {
        self.due_ns.is_some()
    }

    pub fn is_due(&self, now_ns: u64) -> bool {
        self.due_ns.is_some_and(|due_ns| now_ns >= due_ns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_doubles_up_to_limit_and_resets() {
        let mut retry = Retry::default();
        assert!(!retry.is_due(u64::MAX));
        let waits: Vec<u64> = (0..11).map(|_| retry.note_failure(7)).collect();
        assert_eq!(waits, [1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300]);
        assert!(!retry.is_due(LAST_NS) && retry.is_due(LAST_NS + 7));
        retry.note_success();
        assert!(!retry.is_pending());
        assert_eq!(retry.note_failure(0), 1);
    }
}
