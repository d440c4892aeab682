//! Feeds the hub from the nodes' TCP feed, and logs when the data becomes stale or live.

use crate::hub::SharedHub;
use crate::limits::Now;
use lockstep_client::feed::{Start, Subscriber, Subscription};
use lockstep_net::NetError;
use std::net::SocketAddr;

/// How often the log repeats that the data is stale.
const WARNING_INTERVAL_NS: u64 = 60_000_000_000;
/// How long the data may be stale before the first warning. A start and a new session take less.
const WARNING_DELAY_NS: u64 = 2_000_000_000;

#[allow(missing_debug_implementations)]
pub struct Upstream {
    feed: Subscriber,
    hub: SharedHub,
    is_live: bool,
    has_logged_partition: bool,
    next_warning_ns: u64,
}

impl Upstream {
    /// `nodes` has `feed.listen` of at least one node. None needs to be up.
    pub fn new(nodes: &[SocketAddr], hub: &SharedHub) -> Result<Self, NetError> {
        Self::starting_at(Start::Snapshot, nodes, hub)
    }

    /// `start` is a snapshot, or the position to which the hub was restored.
    pub fn starting_at(start: Start, nodes: &[SocketAddr], hub: &SharedHub) -> Result<Self, NetError> {
        let partition = hub.lock().partition;
        Ok(Self {
            feed: Subscriber::open(Subscription { start, partition, ..Subscription::tcp(nodes) })?,
            hub: hub.clone(),
            is_live: false,
            has_logged_partition: false,
            next_warning_ns: Now::read().monotonic_ns + WARNING_DELAY_NS,
        })
    }

    /// Replaces the nodes, without interrupting the stream.
    pub fn set_nodes(&mut self, nodes: &[SocketAddr]) {
        self.feed.set_nodes(nodes);
    }

    /// Runs one duty cycle, then waits for input for a few milliseconds at most. Call it in a loop.
    pub fn poll(&mut self) {
        let mut hub = self.hub.lock();
        let now = Now::read();
        let probes = self.feed.handler().stats().probes;
        let mut failure = None;
        self.feed.poll(|event| failure = hub.handle_event(&event, now).err().or(failure));
        hub.partition = self.feed.handler().partition();
        if self.feed.handler().stats().probes != probes {
            hub.handle_contact(now);
        }
        let timeout = hub.poll(now);
        let is_live = hub.is_live(now);
        drop(hub);
        if let Some(error) = failure {
            tracing::error!("cannot apply the feed, so a new snapshot is fetched: {error}");
            self.feed.resync();
        }
        self.log(is_live, now.monotonic_ns);
        self.feed.wait(timeout);
    }

    fn log(&mut self, is_live: bool, now_ns: u64) {
        let handler = self.feed.handler();
        if let Some(refusal) = handler.other_partition().filter(|_| !self.has_logged_partition) {
            self.has_logged_partition = true;
            tracing::error!("refused the node {refusal}; --upstream and --state-file must be of one partition");
        }
        if is_live {
            if !self.is_live {
                let session = handler.session().unwrap_or_default();
                let session = session.trim_ascii().escape_ascii();
                let number = handler.next_number();
                tracing::info!("the market data is live: session {session}, next message {number}");
            }
            self.next_warning_ns = now_ns + WARNING_DELAY_NS;
        } else if now_ns >= self.next_warning_ns {
            self.next_warning_ns = now_ns + WARNING_INTERVAL_NS;
            let failure = handler.last_failure().map_or("none".to_owned(), ToString::to_string);
            let is_resuming =
                matches!(handler.subscription().start, Start::Resume { .. }) && handler.stats().messages == 0;
            let hint = if is_resuming { "; if the venue was formatted again, remove the --state-file" } else { "" };
            tracing::warn!(
                "the market data is stale; check --upstream and the nodes' [feed] section{hint}; last failure: {failure}"
            );
        }
        self.is_live = is_live;
    }
}
