//! The values that the control worker writes. Nothing else may call the setters of this file.

use super::Status;
use lockstep_config::AgentName;
use lockstep_record::Term;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

#[derive(Debug, Default)]
pub(super) struct ControlStatus {
    /// True once the records that the node writes at its start are applied, so that it may listen for clients.
    is_started: AtomicBool,
    /// Cluster only: the disk is nearly full, so another node should lead.
    disk_is_full: AtomicBool,
    /// Cluster only: the interface for clients is down.
    client_interface_is_down: AtomicBool,
    /// Cluster only: the term in which this node has taken over as leader, and
    /// accepts logins.
    serving_term: AtomicU64,
    /// Cluster only: the id of the restart for which this node has a turn; 0 = none.
    restart_id: AtomicU64,
}

impl Status {
    /// Called once.
    pub fn set_started(&self) {
        self.control.is_started.store(true, Ordering::Release);
    }

    pub fn is_started(&self) -> bool {
        self.control.is_started.load(Ordering::Acquire)
    }

    pub fn set_disk_full(&self, is_full: bool) {
        self.control.disk_is_full.store(is_full, Ordering::Relaxed);
    }

    /// Cluster only: whether the disk has too little space for new orders, so that another node
    /// should lead.
    pub fn is_disk_full(&self) -> bool {
        self.control.disk_is_full.load(Ordering::Relaxed)
    }

    /// Returns the previous value.
    pub fn set_client_interface_down(&self, is_down: bool) -> bool {
        self.control.client_interface_is_down.swap(is_down, Ordering::Relaxed)
    }

    pub fn is_client_interface_down(&self) -> bool {
        self.control.client_interface_is_down.load(Ordering::Relaxed)
    }

    /// The node accepts logins in `term`.
    pub fn set_serving(&self, term: Term) {
        self.control.serving_term.store(term.0, Ordering::Release);
        self.wakers.wake(AgentName::OrderEntry);
    }

    /// Cluster only: whether this node accepts logins.
    pub fn is_serving(&self) -> bool {
        let term = self.control.serving_term.load(Ordering::Acquire);
        self.leading() == Some(Term(term)) && !self.is_silent()
    }

    pub fn set_restart_id(&self, id: u64) {
        self.control.restart_id.store(id, Ordering::Relaxed);
    }

    /// The id of the restart for which this node has a turn; 0 = none.
    pub fn restart_id(&self) -> u64 {
        self.control.restart_id.load(Ordering::Relaxed)
    }
}
