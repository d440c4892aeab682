//! Exponential backoff for failed background work.

const FIRST_NS: u64 = 1_000_000_000;
const LAST_NS: u64 = 300_000_000_000;

#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    wait_ns: u64,
    due_ns: Option<u64>,
}

impl Default for Backoff {
    fn default() -> Self {
        Self { wait_ns: FIRST_NS, due_ns: None }
    }
}

impl Backoff {
    /// Records a failure. Returns the seconds until the next attempt.
    pub fn on_failure(&mut self, now_ns: u64) -> u64 {
        let wait_ns = self.wait_ns;
        self.due_ns = Some(now_ns.saturating_add(wait_ns));
        self.wait_ns = (2 * wait_ns).min(LAST_NS);
        wait_ns / 1_000_000_000
    }

    pub fn on_success(&mut self) {
        *self = Self::default();
    }

    /// Whether the last attempt failed.
    pub fn is_pending(&self) -> bool {
        self.due_ns.is_some()
    }

    /// The time of the next attempt, if the last one failed.
    pub fn due_ns(&self) -> Option<u64> {
        self.due_ns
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
        let mut backoff = Backoff::default();
        assert!(!backoff.is_due(u64::MAX));
        let waits: Vec<u64> = (0..11).map(|_| backoff.on_failure(7)).collect();
        assert_eq!(waits, [1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300]);
        assert!(!backoff.is_due(LAST_NS) && backoff.is_due(LAST_NS + 7));
        backoff.on_success();
        assert!(!backoff.is_pending());
        assert_eq!(backoff.on_failure(0), 1);
    }
}
