//! Logs the warnings of an operation that is retried for as long as it fails.

use super::Bucket;
use std::fmt::{Arguments, Write};

const SECOND_NS: u64 = 1_000_000_000;
/// A warning is logged again only after it has not occurred for this long.
const QUIET_NS: u64 = 60 * SECOND_NS;
/// Number of different warnings whose repetitions are suppressed.
const RECENT_MAX: usize = 64;

/// Logs each warning once while its cause persists, and limits the rate of different ones.
#[derive(Debug)]
pub struct Warnings {
    bucket: Bucket,
    /// Logged warnings, with the time of their last occurrence.
    recent: Vec<(String, u64)>,
    /// Reused, so that a suppressed warning allocates nothing.
    text: String,
}

impl Default for Warnings {
    fn default() -> Self {
        Self { bucket: Bucket::new(20, SECOND_NS), recent: Vec::new(), text: String::new() }
    }
}

impl Warnings {
    /// `warning` must not contain what differs between two attempts, such as an ephemeral port.
    pub fn warn(&mut self, now_ns: u64, warning: Arguments<'_>) {
        if let Some(suppressed) = self.admit(now_ns, warning) {
            tracing::warn!(suppressed, "{warning}");
        }
    }

    /// Returns whether to log the warning, and how many the rate limit has dropped before it.
    fn admit(&mut self, now_ns: u64, warning: Arguments<'_>) -> Option<u32> {
        self.text.clear();
        // Writing to a string cannot fail.
        let _ = self.text.write_fmt(warning);
        self.recent.retain(|(_, last_ns)| now_ns.saturating_sub(*last_ns) < QUIET_NS);
        if let Some((_, last_ns)) = self.recent.iter_mut().find(|(text, _)| *text == self.text) {
            *last_ns = now_ns;
            return None;
        }
        let dropped = self.bucket.take(now_ns)?;
        if self.recent.len() == RECENT_MAX {
            self.recent.remove(0);
        }
        self.recent.push((self.text.clone(), now_ns));
        Some(dropped)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_persistent_warning_is_logged_once_and_again_after_a_pause() {
        let mut warnings = Warnings::default();
        let mut is_logged =
            |second: u64, node: u8| warnings.admit(second * SECOND_NS, format_args!("{node}")).is_some();
        assert!(is_logged(0, 1) && is_logged(0, 2));
        assert!((1..1_000).all(|second| !is_logged(second, 1) && !is_logged(second, 2)));
        assert!(is_logged(999 + 60, 1));
    }

    #[test]
    fn a_warning_that_the_rate_limit_dropped_is_logged_when_it_recurs() {
        let mut warnings = Warnings::default();
        let logged = (0..21).filter_map(|node| warnings.admit(0, format_args!("{node}")));
        assert_eq!(logged.count(), 20);
        assert_eq!(warnings.admit(SECOND_NS, format_args!("20")), Some(1));
    }
}
