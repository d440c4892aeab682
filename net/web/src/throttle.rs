//! Limits the request rate of one connection, by delaying its requests.

use crate::limits::Now;
use lockstep_runtime::event_log::Bucket;
use std::time::Duration;

const BURST: u32 = 100;
/// 20 requests a second.
const PERIOD: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(crate) struct Throttle(Bucket);

impl Throttle {
    pub fn new() -> Self {
        Self(Bucket::new(BURST, PERIOD.as_nanos() as u64))
    }

    pub async fn admit(&mut self) {
        while self.0.take(Now::read().monotonic_ns).is_none() {
            tokio::time::sleep(PERIOD).await;
        }
    }
}
