//! The MoldUDP64 retransmission server, without its socket.
//!
//! A response is up to 70 times as long as its request, and a source address can be forged. So only configured networks
//! are answered, with one datagram, at a limited rate. A response always contains a message, and is therefore never a
//! valid request: two servers cannot keep each other busy.

use super::FeedServer;
use crate::store::{Cursor, Fetched, LiveReader, Query, ReadError};
use lockstep_config::{AddressRange, FeedConfig};
use lockstep_feed::StreamId;
use lockstep_journal::storage::Storage;
use lockstep_order_entry::passwords::network_of;
use lockstep_runtime::counters::{Counter, CounterId, Counters};
use lockstep_wire::mold::{PACKET_LENGTH_MAX, PacketBuilder, Request};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// The permitted burst, as the time that it would take at the maximum rate.
const BURST_NS: u64 = 100_000_000;
/// The total rate, as a multiple of the rate of one source.
const TOTAL_FACTOR: u64 = 5;
/// SoupBinTCP framing is one byte longer per message, so more is read than fits in a response.
const READ_LENGTH: usize = 2 * PACKET_LENGTH_MAX;
/// Lower ports belong to services such as echo and DNS, never to a receiver.
const SOURCE_PORT_MIN: u16 = 1024;

#[derive(Debug)]
pub(super) struct Retransmitter {
    networks: Vec<AddressRange>,
    limiter: RateLimiter,
    answered: Counter,
    limited: Counter,
    ignored: Counter,
}

impl Retransmitter {
    pub fn new(config: &FeedConfig, counters: &Counters) -> Self {
        Self {
            networks: config.retransmit_networks.clone(),
            limiter: RateLimiter::new(config.retransmits_per_second_max),
            answered: counters.counter(CounterId::FeedRetransmits),
            limited: counters.counter(CounterId::FeedRetransmitsLimited),
            ignored: counters.counter(CounterId::FeedRetransmitsIgnored),
        }
    }

    /// Returns the response to a datagram, if there is one now. MoldUDP64 has no negative response.
    pub fn handle_datagram<S: Storage>(
        &mut self,
        datagram: &[u8],
        source: SocketAddr,
        server: &mut FeedServer<S>,
    ) -> Option<PacketBuilder> {
        let is_allowed = source.port() >= SOURCE_PORT_MIN && self.networks.iter().any(|it| it.contains(source.ip()));
        let request = Request::parse(datagram).ok();
        let Some(request) = request.filter(|request| is_allowed && request.count != 0) else {
            self.ignored.add(1);
            return None;
        };
        if !self.limiter.admit(network_of(source.ip()), server.now_ns) {
            self.limited.add(1);
            return None;
        }
        match respond(&request, &mut server.store, None) {
            Err(ReadError::NotInMemory) => {
                let query = Query::Packets(cursor_of(&request), READ_LENGTH);
                self.limited.add(u64::from(!server.request_retransmission(request, source, query)));
                None
            }
            response => self.count(response, server),
        }
    }

    /// Returns the response to a request that has waited for a file.
    pub fn handle_fetched<S: Storage>(
        &mut self,
        request: &Request,
        fetched: Result<Fetched, ReadError>,
        server: &mut FeedServer<S>,
    ) -> Option<PacketBuilder> {
        let response = fetched.and_then(|fetched| respond(request, &mut server.store, Some(&fetched)));
        self.count(response, server)
    }

    fn count<S: Storage>(
        &self,
        response: Result<Option<PacketBuilder>, ReadError>,
        server: &mut FeedServer<S>,
    ) -> Option<PacketBuilder> {
        let response = response.inspect_err(|error| server.report_read_error(error)).ok().flatten();
        if response.is_some() { &self.answered } else { &self.ignored }.add(1);
        response
    }
}

fn cursor_of(request: &Request) -> Cursor {
    Cursor { session: request.session, stream: StreamId::ITCH, number: request.number }
}

fn respond<S: Storage>(
    request: &Request,
    store: &mut LiveReader<S>,
    fetched: Option<&Fetched>,
) -> Result<Option<PacketBuilder>, ReadError> {
    let mut response = PacketBuilder::new(&request.session, request.number);
    let packets = store.read(&cursor_of(request), READ_LENGTH, fetched)?;
    for message in packets.messages().take(request.count.into()) {
        if !response.push(message) {
            break;
        }
    }
    Ok((!response.is_empty()).then_some(response))
}

/// The generic cell rate algorithm, for each source and for all together.
#[derive(Debug)]
struct RateLimiter {
    /// The time that one request costs its source.
    interval_ns: u64,
    /// Only an admitted request adds an entry, and an entry is removed soon after its time. So the total rate limits
    /// the size, whatever addresses are forged.
    paid_until_ns: BTreeMap<u64, u64>,
    total_paid_until_ns: u64,
    next_sweep_ns: u64,
}

impl RateLimiter {
    fn new(per_second_max: u32) -> Self {
        Self {
            interval_ns: 1_000_000_000 / u64::from(per_second_max.max(1)),
            paid_until_ns: BTreeMap::new(),
            total_paid_until_ns: 0,
            next_sweep_ns: 0,
        }
    }

    /// A refused request costs nothing, so a source above its limit takes no more from the others.
    fn admit(&mut self, source: u64, now_ns: u64) -> bool {
        if now_ns >= self.next_sweep_ns {
            self.next_sweep_ns = now_ns + BURST_NS;
            self.paid_until_ns.retain(|_, until_ns| *until_ns > now_ns);
        }
        let own_ns = self.paid_until_ns.get(&source).map_or(now_ns, |ns| now_ns.max(*ns));
        let total_ns = self.total_paid_until_ns.max(now_ns);
        if own_ns.max(total_ns) >= now_ns + BURST_NS {
            return false;
        }
        self.paid_until_ns.insert(source, own_ns + self.interval_ns);
        self.total_paid_until_ns = total_ns + self.interval_ns / TOTAL_FACTOR;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forged_sources_are_limited_in_total_and_in_memory() {
        let mut limiter = RateLimiter::new(1_000);
        let mut admitted = 0;
        // One second, with a new source every 10 µs.
        for source in 0..100_000 {
            admitted += u64::from(limiter.admit(source, source * 10_000));
            assert!(limiter.paid_until_ns.len() <= 1_010);
        }
        assert_eq!(admitted, 5_000 + 500);
    }

    #[test]
    fn a_flooding_source_leaves_the_others_their_rate() {
        let mut limiter = RateLimiter::new(1_000);
        let mut flood_admitted = 0;
        for step in 0..100_000 {
            flood_admitted += u64::from(limiter.admit(1, step * 10_000));
            assert!(step % 100 != 0 || limiter.admit(2, step * 10_000));
        }
        assert_eq!(flood_admitted, 1_000 + 100);
    }
}
