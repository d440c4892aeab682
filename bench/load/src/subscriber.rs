//! An ITCH subscriber over TCP, on a parked thread of its own.

use crate::measure::thread::join;
use anyhow::{Result, ensure};
use lockstep_client::feed::{Subscriber, Subscription};
use lockstep_venue_runner::process::START_MAX;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::time::Duration;

const PARK_MAX: Duration = Duration::from_millis(50);

/// Runs `work` while a subscriber reads the feed at `address`. Fails unless it received messages without a disconnect.
pub fn while_subscribed<T>(address: SocketAddr, work: impl FnOnce() -> Result<T>) -> Result<T> {
    let stop = AtomicBool::new(false);
    let (in_sync, is_in_sync) = mpsc::channel();
    std::thread::scope(|scope| {
        let reader = scope.spawn(|| read(address, in_sync, &stop));
        let result = {
            let _stop = StopOnDrop(&stop);
            if is_in_sync.recv_timeout(START_MAX).is_ok() { Some(work()) } else { None }
        };
        match (result, join(reader)) {
            (Some(Err(error)), _) | (_, Err(error)) => Err(error),
            (Some(Ok(value)), Ok(())) => Ok(value),
            (None, Ok(())) => anyhow::bail!("the subscriber of {address} was not in sync after {START_MAX:?}"),
        }
    })
}

/// Stops the reader even if the work panics, because the scope would otherwise wait for ever.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn read(address: SocketAddr, in_sync: mpsc::Sender<()>, stop: &AtomicBool) -> Result<()> {
    let mut subscriber = Subscriber::open(Subscription::tcp(&[address]))?;
    let mut in_sync = Some(in_sync);
    while !stop.load(Ordering::Relaxed) {
        if subscriber.poll(|_| {}) == 0 {
            subscriber.wait(PARK_MAX);
        }
        if let Some(in_sync) = in_sync.take_if(|_| subscriber.is_in_sync()) {
            in_sync.send(())?;
        }
    }
    let stats = subscriber.handler().stats();
    ensure!(
        stats.messages > 0 && stats.failures == 0,
        "the subscriber of {address} received {} messages and lost {} connections; see the leader's log",
        stats.messages,
        stats.failures
    );
    Ok(())
}
