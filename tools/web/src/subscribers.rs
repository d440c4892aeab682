//! The connected subscribers, and the limit on their total memory.

use crate::limits::{Limits, Now};
use crate::messages::{Response, Subscription};
use crate::outbox::{Memory, Outbox, close_code};
use crate::request::Channel;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Identifies a connection to the hub. It is never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SubscriberId(u64);

#[derive(Debug)]
pub(crate) struct Subscriber {
    pub outbox: Arc<Outbox>,
    /// By product id. The products' topics hold the same pairs.
    pub subscriptions: BTreeSet<(Channel, String)>,
}

impl Subscriber {
    pub fn send_subscriptions(&self, memory: &Memory, now: Now) {
        let of_channel = |name| {
            let pairs = self.subscriptions.iter().filter(|pair| pair.0 == name);
            let product_ids: Vec<_> = pairs.map(|pair| pair.1.as_str()).collect();
            (!product_ids.is_empty()).then_some(Subscription { name, product_ids })
        };
        let channels = Channel::ALL.into_iter().filter_map(of_channel).collect();
        let text = memory.serialise(&Response::Subscriptions { channels });
        self.outbox.push(&text, now.monotonic_ns);
    }
}

#[derive(Debug, Default)]
pub(crate) struct Subscribers {
    pub by_id: BTreeMap<SubscriberId, Subscriber>,
    next_id: u64,
}

impl Subscribers {
    pub fn connect(&mut self, limits: &Limits) -> (SubscriberId, Arc<Outbox>) {
        let id = SubscriberId(self.next_id);
        self.next_id += 1;
        let outbox = Arc::new(Outbox::new(limits.backlog_bytes_max));
        let subscriber = Subscriber { outbox: Arc::clone(&outbox), subscriptions: BTreeSet::new() };
        self.by_id.insert(id, subscriber);
        (id, outbox)
    }

    /// Closes the subscribers that have lagged longest, until messages and queues fit the limit.
    pub fn limit_memory(&self, memory: &Memory, bytes_max: usize) {
        let outboxes = self.by_id.values().map(|subscriber| &subscriber.outbox);
        let mut lagging: Vec<_> = outboxes.filter_map(|outbox| Some((outbox.backlog()?, outbox))).collect();
        let mut queue_bytes: usize = lagging.iter().map(|((_, bytes), _)| bytes).sum();
        lagging.sort_by_key(|((since_ns, _), _)| *since_ns);
        for ((_, bytes), outbox) in lagging {
            if memory.bytes() + queue_bytes <= bytes_max {
                break;
            }
            let reason =
                "slow consumer: the server's memory for unsent messages is full, and this connection lags most";
            outbox.close(close_code::POLICY_VIOLATION, reason.to_owned());
            queue_bytes -= bytes;
        }
    }
}
