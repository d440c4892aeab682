//! Drops the capabilities that kernel bypass needs only during start-up, or only on order entry's thread.
//!
//! A thread inherits them from the main thread, which must keep them until it has started order entry's thread. So
//! every thread of a node calls [`restrict`] itself (decision 0049).

pub use lockstep_xdp::Retain;

/// Drops the capabilities of kernel bypass on the calling thread. A failure is logged, because the node still works.
pub fn restrict(retain: Retain) {
    if let Err(error) = lockstep_xdp::drop_bypass_capabilities(retain) {
        tracing::warn!(
            %error,
            "cannot drop CAP_BPF, CAP_NET_ADMIN and CAP_NET_RAW; allow the system calls capget and capset"
        );
    }
}
