//! A simulated subscriber: the production feed handler and book, and a record of everything that they deliver.

use crate::actors::client::NetworkClock;
use crate::checks::auditor::Auditor;
use crate::feed::{Fact, Facts, Reference, Subject, book_fact, book_rows};
use crate::invariant::{Invariant, Violation};
use crate::summaries::text;
use crate::trace::Trace;
use crate::venue;
use lockstep_client::Login;
use lockstep_client::feed::{Book, FeedEvent, FeedLimits, MulticastSockets, Start, Subscriber, Subscription};
use lockstep_feed::StreamId;
use lockstep_net::{Link, MemoryDriver, MemoryNetwork};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};
use thiserror::Error;

/// What a subscriber follows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Kind {
    Tcp,
    Multicast(Vec<SocketAddrV4>),
    /// With the id of its session.
    DropCopy(u32),
}

pub struct SimSubscriber {
    pub host: Ipv4Addr,
    pub kind: Kind,
    /// Its link to each node, in both directions.
    pub link: Link,
    pub limits: FeedLimits,
    feed: Option<Subscriber<MemoryDriver, NetworkClock>>,
    state: State,
}

/// What the application knows.
#[derive(Debug, Default)]
struct State {
    /// The trading session and the next number.
    position: Option<([u8; 10], u64)>,
    book: Book,
    /// A message has contradicted the book, so it is useless until the next reset.
    is_broken: bool,
}

impl std::fmt::Debug for SimSubscriber {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "subscriber {} ({:?})", self.host, self.kind)
    }
}

impl SimSubscriber {
    /// A subscriber on a host of its own, which has not subscribed yet.
    pub fn new(number: u8, kind: Kind) -> Self {
        Self {
            host: Ipv4Addr::new(10, 2, 0, number),
            kind,
            link: Link::default(),
            limits: FeedLimits::default(),
            feed: None,
            state: State::default(),
        }
    }

    /// Where a restarted process would continue.
    pub fn resume_point(&self) -> Start {
        match self.state.position {
            Some((session, number)) if !self.state.is_broken => Start::Resume { session, number },
            _ => Start::Snapshot,
        }
    }

    /// Replaces its process by one that subscribes to the nodes on `hosts`. It keeps its state only if it resumes.
    pub fn subscribe(&mut self, network: &MemoryNetwork, hosts: &[IpAddr], start: Start) {
        self.feed = None;
        if !matches!(start, Start::Resume { .. }) {
            self.state = State::default();
        }
        let nodes = |port| -> Vec<_> { hosts.iter().map(|ip| SocketAddr::new(*ip, port)).collect() };
        let mut subscription = match self.kind {
            Kind::Tcp => Subscription::tcp(&nodes(venue::FEED_PORT)),
            Kind::Multicast(_) => Subscription::multicast(&nodes(venue::FEED_PORT)),
            Kind::DropCopy(session) => {
                let login = Login::new(&venue::user(session), venue::PASSWORD, 1);
                Subscription::drop_copy(&nodes(venue::DROP_COPY_PORT), login.expect("constants"))
            }
        };
        subscription.start = start;
        subscription.limits = self.limits;
        let host = self.host.into();
        let driver = network.driver(host, &Subscriber::driver_limits());
        let driver = driver.expect("constants");
        let clock = NetworkClock(network.clone());
        let mut feed = Subscriber::new(subscription, driver, clock);
        if let Kind::Multicast(groups) = &self.kind {
            let bind = |endpoint, bytes| network.bind_datagram(host, endpoint, bytes);
            let sockets = MulticastSockets::bind_with(groups, self.host, bind);
            feed = feed.with_multicast(sockets.expect("the host is its own"));
        }
        self.feed = Some(feed);
    }

    fn stream(&self) -> StreamId {
        match self.kind {
            Kind::DropCopy(session) => StreamId(session),
            _ => StreamId::ITCH,
        }
    }

    pub fn is_in_sync(&self) -> bool {
        self.feed.as_ref().is_some_and(Subscriber::is_in_sync)
    }

    /// When its next timer is due.
    pub fn deadline_ns(&self, now_ns: u64) -> Option<u64> {
        Some(self.feed.as_ref()?.handler().deadline_ns(now_ns))
    }

    /// Runs one duty cycle. Returns the work count.
    pub fn poll(&mut self, facts: &mut Facts, trace: &Trace) -> Result<usize, Violation> {
        let host = self.host;
        let stream = self.stream();
        let Some(feed) = &mut self.feed else {
            return Ok(0);
        };
        let state = &mut self.state;
        let mut result = Ok(());
        let work = feed.poll(|event| {
            match event {
                FeedEvent::Message { .. }
                | FeedEvent::Snapshot(_)
                | FeedEvent::SnapshotEnd
                | FeedEvent::ReferenceData { .. } => {}
                FeedEvent::Reset { session, next_number } => {
                    trace.note(format_args!("subscriber {host} joins {} at {next_number}", text(&session)))
                }
                _ => trace.note(format_args!("subscriber {host}: {event:?}")),
            }
            if result.is_ok() {
                result = state.handle_event(&event, host.into(), stream, facts);
            }
        });
        if state.is_broken {
            feed.resync();
        }
        result.map_err(|what| Violation::new(Invariant::Feed, format!("{self:?} {what}")))?;
        Ok(work)
    }

    /// Why it does not have the whole feed of the auditor's log; `None` if it does.
    pub fn lag(&self, auditor: &Auditor) -> Option<String> {
        let checkpoint = auditor.feed.checkpoint();
        let stream = self.stream();
        let end = (checkpoint.day?.session_name, checkpoint.mark(stream).count + 1);
        if self.state.position != Some(end) || checkpoint.is_open && !self.is_in_sync() {
            let handler = self.feed.as_ref().map(Subscriber::handler);
            let named = |(session, number)| (text(&session), number);
            return Some(format!(
                "{self:?} is at {:?}, and the log at {:?}; its status and last failure are {:?}",
                self.state.position.map(named),
                named(end),
                handler.map(|it| (it.status(), it.last_failure())),
            ));
        }
        let has_book = stream == StreamId::ITCH && checkpoint.is_open;
        if !has_book {
            return None;
        }
        Reference::difference(&self.state.book, auditor.machine()).map(|what| format!("{self:?}: {what}"))
    }
}

/// A message number that was skipped or repeated without notice. The text follows the subscriber's name.
#[derive(Debug, Error)]
enum NumberingError {
    #[error("is reset from message {from} to {to}")]
    ResetBackwards { from: u64, to: u64 },
    #[error("gets message {number} instead of {next}")]
    WrongNumber { number: u64, next: u64 },
    #[error("gets {event} at message {next}")]
    MisplacedEvent { event: String, next: u64 },
}

impl State {
    /// Applies an event to the position and the book, and adds what was received to `facts`.
    fn handle_event(
        &mut self,
        event: &FeedEvent<'_>,
        host: IpAddr,
        stream: StreamId,
        facts: &mut Facts,
    ) -> Result<(), NumberingError> {
        let (session, next) = self.position.unwrap_or_default();
        match *event {
            FeedEvent::Reset { session: new, next_number } => {
                if new == session && next_number < next {
                    return Err(NumberingError::ResetBackwards { from: next, to: next_number });
                }
                self.position = Some((new, next_number));
                self.is_broken = false;
            }
            FeedEvent::Message { number, payload } if number == next => {
                facts.add_observed(Fact::message(session, stream, number, payload), host);
                self.position = Some((session, next + 1));
            }
            FeedEvent::Lost { first_number, next_number } if first_number == next && next_number > next => {
                self.position = Some((session, next_number));
            }
            FeedEvent::Message { number, .. } => {
                return Err(NumberingError::WrongNumber { number, next });
            }
            FeedEvent::Lost { .. } => return Err(NumberingError::MisplacedEvent { event: format!("{event:?}"), next }),
            FeedEvent::SessionEnd { next_number } if next_number > next => {
                return Err(NumberingError::MisplacedEvent { event: format!("{event:?}"), next });
            }
            FeedEvent::SessionEnd { next_number } => {
                let end = Fact::exists(session, Subject::End(stream, next_number));
                facts.add_observed(end, host);
            }
            FeedEvent::SnapshotEnd if stream == StreamId::ITCH && next > 1 => {
                facts.add_observed(book_fact(session, next, &book_rows(&self.book)), host);
            }
            _ => {}
        }
        if stream == StreamId::ITCH
            && !self.is_broken
            && let Err(error) = self.book.handle_event(event)
        {
            self.is_broken = true;
            let what = format!("subscriber {host} at {next} of {}: {error}", text(&session));
            facts.add_contradiction(session, what);
        }
        Ok(())
    }
}
