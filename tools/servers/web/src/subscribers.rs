//! The connected subscribers, and the limits on their total memory and subscriptions.

use crate::limits::{Limits, Now};
use crate::messages::{Response, Subscription};
use crate::outbox::{Memory, Outbox, close_code};
use crate::request::{
    ADDRESS_SUBSCRIPTIONS_MAX, Channel, RequestError, SUBSCRIPTIONS_UNCOUNTED, TOTAL_SUBSCRIPTIONS_MAX,
};
use lockstep_server_common::admission::Client;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Identifies a connection to the hub. It is never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SubscriberId(u64);

#[derive(Debug)]
pub(crate) struct Subscriber {
    pub outbox: Arc<Outbox>,
    address: Client,
    /// By product id. The products' topics hold the same pairs, except that for the status of all products.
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
    pub fn connect(&mut self, address: Client, limits: &Limits) -> (SubscriberId, Arc<Outbox>) {
        let id = SubscriberId(self.next_id);
        self.next_id += 1;
        let outbox = Arc::new(Outbox::new(limits.backlog_bytes_max));
        let subscriber = Subscriber { outbox: Arc::clone(&outbox), address, subscriptions: BTreeSet::new() };
        self.by_id.insert(id, subscriber);
        (id, outbox)
    }

    /// Checks that the subscribers without a key stay within their limits if `id` has `count` subscriptions.
    pub fn check_without_key(&self, id: SubscriberId, count: usize) -> Result<(), RequestError> {
        let own = &self.by_id[&id];
        if count <= SUBSCRIPTIONS_UNCOUNTED.max(own.subscriptions.len()) || own.outbox.is_signed() {
            return Ok(());
        }
        let mut of_address = 0;
        let mut total = 0;
        for (other_id, other) in &self.by_id {
            let count = if *other_id == id { count } else { other.subscriptions.len() };
            if count > SUBSCRIPTIONS_UNCOUNTED && !other.outbox.is_signed() {
                total += count - SUBSCRIPTIONS_UNCOUNTED;
                of_address += if other.address == own.address { count - SUBSCRIPTIONS_UNCOUNTED } else { 0 };
            }
        }
        if of_address > ADDRESS_SUBSCRIPTIONS_MAX {
            Err(RequestError::TooManyWithoutKey { whose: "one address", max: ADDRESS_SUBSCRIPTIONS_MAX })
        } else if total > TOTAL_SUBSCRIPTIONS_MAX {
            Err(RequestError::TooManyWithoutKey { whose: "all addresses", max: TOTAL_SUBSCRIPTIONS_MAX })
        } else {
            Ok(())
        }
    }

    /// Closes the subscribers that have lagged longest, until messages and queues fit the limit. One with a key is
    /// closed only if such subscribers exceed the limit by themselves.
    pub fn limit_memory(&self, memory: &Memory, bytes_max: usize) {
        let outboxes = self.by_id.values().map(|subscriber| &subscriber.outbox);
        let mut lagging: Vec<_> = outboxes.filter_map(|outbox| Some((outbox.backlog()?, outbox))).collect();
        let mut queue_bytes: usize = lagging.iter().map(|(it, _)| it.queue_bytes).sum();
        let mut listed_bytes: usize = lagging.iter().map(|(it, _)| it.message_bytes).sum();
        lagging.sort_by_key(|(it, _)| (it.is_signed, it.since_ns));
        for (backlog, outbox) in lagging {
            // `memory` includes the frames that closed connections are still writing.
            let message_bytes = if backlog.is_signed { memory.bytes().min(listed_bytes) } else { memory.bytes() };
            if message_bytes + queue_bytes <= bytes_max {
                break;
            }
            let reason =
                "slow consumer: the server's memory for unsent messages is full, and this connection lags most";
            outbox.close(close_code::POLICY_VIOLATION, reason.to_owned());
            queue_bytes -= backlog.queue_bytes;
            listed_bytes -= backlog.message_bytes;
        }
    }
}
