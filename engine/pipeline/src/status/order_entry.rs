//! The values that order entry writes. Nothing else may call the setters of this file.

use super::Status;
use std::net::SocketAddr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Debug, Default)]
pub(super) struct OrderEntryStatus {
    /// The address where clients are served, and the name of the driver.
    listening: OnceLock<(SocketAddr, &'static str)>,
    /// Cluster only: the key fingerprint of a connected gateway; 0 = none.
    gateway: AtomicU64,
}

impl Status {
    /// Writes only a changed value, so that other threads keep their cached copy.
    #[inline]
    pub fn set_gateway(&self, fingerprint: u64) {
        if fingerprint != self.gateway() {
            self.order_entry.gateway.store(fingerprint, Ordering::Relaxed);
        }
    }

    /// Cluster only: the key fingerprint of a connected gateway; 0 = none.
    #[inline]
    pub fn gateway(&self) -> u64 {
        self.order_entry.gateway.load(Ordering::Relaxed)
    }

    /// Called once.
    pub fn set_listening(&self, address: SocketAddr, driver: &'static str) {
        let _ = self.order_entry.listening.set((address, driver));
    }

    /// Address and driver. `None` until clients are served.
    pub fn listening(&self) -> Option<(SocketAddr, &'static str)> {
        self.order_entry.listening.get().copied()
    }
}
