//! Runs an open loop beside a multicast subscriber, and pairs each request with its ITCH message.
//!
//! Each request of the load generator causes exactly one message, so with one session the n-th message of the
//! instrument belongs to the n-th request. The types of all pairs are checked.

use super::FeedArgs;
use super::venue::{TIMEOUT, Venue, check_complete};
use anyhow::{Context, Result, ensure};
use lockstep_bench::load::options::Pace;
use lockstep_bench::load::recorder::Completion;
use lockstep_bench::load::run::run_traced;
use lockstep_bench::load::stream::Class;
use lockstep_bench::measure::clock::Clock;
use lockstep_bench::measure::thread::join;
use lockstep_client::feed::{FeedEvent, MulticastSockets, Subscriber, Subscription};
use lockstep_wire::itch;
use lockstep_wire::itch::Message;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

const PARK_MAX: Duration = Duration::from_millis(20);
/// The other messages, such as a new reference price, belong to no single request.
const ORDER_MESSAGES: [u8; 4] =
    [itch::AddOrder::TYPE, itch::OrderDelete::TYPE, itch::OrderReplace::TYPE, itch::OrderExecuted::TYPE];

/// A measured request. Times are in ns of the caller's clock.
#[derive(Clone, Copy, Debug)]
pub struct Traced {
    pub sent_ns: u64,
    pub response_ns: u64,
    /// The number of its ITCH message, and when the subscriber delivered that.
    pub number: u64,
    pub datagram_ns: u64,
}

struct Arrival {
    number: u64,
    kind: u8,
    at_ns: u64,
}

pub fn run(args: &FeedArgs, venue: &Venue, clock: Clock) -> Result<Vec<Traced>> {
    let options = venue.load(0..1, 0, Pace::Rate { per_s: args.rate() }, args.duration());
    let capacity = (args.rate() * (args.duration().as_secs() + 2)) as usize + options.resting_max;
    let mut feed = subscribe(venue)?;
    let expected = AtomicUsize::new(usize::MAX);
    let (completions, arrivals) = std::thread::scope(|scope| {
        let load = scope.spawn(|| {
            let completions = run_traced(&options, clock, capacity).map_err(Into::into);
            let completions =
                completions.and_then(|it| check_complete(&it).map(|()| it.recorder.trace.unwrap_or_default()));
            expected.store(completions.as_ref().map_or(0, Vec::len), Ordering::Relaxed);
            completions
        });
        let arrivals = receive(&mut feed, clock, capacity, &expected, args.duration() + TIMEOUT);
        (join(load), arrivals)
    });
    pair(&completions?, &arrivals)
}

fn subscribe(venue: &Venue) -> Result<Subscriber> {
    let group = venue.group.context("the venue has no feed")?;
    let sockets = MulticastSockets::join(&[group], Ipv4Addr::LOCALHOST)?;
    let mut feed = Subscriber::open(Subscription::multicast(&[venue.feed()?]))?.with_multicast(sockets);
    let until = Instant::now() + TIMEOUT;
    while !feed.is_in_sync() {
        ensure!(Instant::now() < until, "cannot subscribe: {:?}", feed.handler().last_failure());
        feed.wait(PARK_MAX);
        feed.poll(|_| {});
    }
    Ok(feed)
}

/// Collects the order messages of the first instrument until there are `expected`.
fn receive(
    feed: &mut Subscriber,
    clock: Clock,
    capacity: usize,
    expected: &AtomicUsize,
    timeout: Duration,
) -> Vec<Arrival> {
    let mut arrivals = Vec::with_capacity(capacity);
    let until = Instant::now() + timeout;
    while arrivals.len() < expected.load(Ordering::Relaxed) && Instant::now() < until {
        feed.wait(PARK_MAX);
        feed.poll(|event| {
            if let FeedEvent::Message { number, payload } = event
                && ORDER_MESSAGES.contains(&payload[0])
                && Message::parse(payload).is_ok_and(|message| message.header().locate == 1)
            {
                arrivals.push(Arrival { number, kind: payload[0], at_ns: clock.now_ns() });
            }
        });
    }
    arrivals
}

fn pair(completions: &[Completion], arrivals: &[Arrival]) -> Result<Vec<Traced>> {
    let requests = completions.len();
    let messages = arrivals.len();
    ensure!(requests == messages, "{requests} requests caused {messages} ITCH messages");
    let mut traced = Vec::new();
    let mut crosses = 0;
    for (completion, arrival) in completions.iter().zip(arrivals) {
        let class = completion.request.class;
        // A lone session's crosses rest and trade in turn.
        crosses += u64::from(class == Class::Cross);
        let kind = match class {
            Class::Enter => itch::AddOrder::TYPE,
            Class::Cross if crosses % 2 == 1 => itch::AddOrder::TYPE,
            Class::Cancel => itch::OrderDelete::TYPE,
            Class::Replace => itch::OrderReplace::TYPE,
            Class::Cross => itch::OrderExecuted::TYPE,
        };
        let number = arrival.number;
        let found = char::from(arrival.kind);
        ensure!(arrival.kind == kind, "ITCH message {number} has type {found}, but its request is a {}", class.name());
        traced.extend(completion.is_measured.then_some(Traced {
            sent_ns: completion.sent_ns,
            response_ns: completion.response_ns,
            number,
            datagram_ns: arrival.at_ns,
        }));
    }
    ensure!(!traced.is_empty(), "nothing was measured: raise --rate or --duration");
    Ok(traced)
}
