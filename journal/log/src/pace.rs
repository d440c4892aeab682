//! Limits background work to a tenth of the disk's time, so that it seldom delays the writes of the log.

use std::time::Duration;

/// Bytes of a snapshot read or written at a time.
pub(crate) const CHUNK_LENGTH: usize = 128 << 10;
const PAUSES: u32 = 9;
/// Longest pause, so that a stalled disk does not stop the work for nine times as long.
const PAUSE_MAX: Duration = Duration::from_millis(20);

/// Returns how long to pause after a unit of disk work that lasted `took`.
pub fn pause(took: Duration) -> Duration {
    (took * PAUSES).min(PAUSE_MAX)
}
