//! Logins: the choice of a service, and the position at which a stream begins.

use super::FeedServer;
use super::authenticator::Verdict;
use super::reason::Reason;
use super::subscriber::{Phase, Port, SECOND_NS};
use crate::shared::SnapshotKind;
use crate::store::{Cursor, LiveReader, ReadError};
use lockstep_feed::StreamId;
use lockstep_journal::storage::Storage;
use lockstep_net::{ConnectionId, Connections};
use lockstep_wire::soup::{LoginRequest, PermanentRefusal};

/// How long a login waits for a position that this node has not reached, as after a switch from a faster node. A live
/// node lags by at most a second. Nothing can be sent meanwhile, so it must be well below the 2.5 s after which the
/// Rust client gives up: otherwise it never learns that a recovery has lost its session.
const AHEAD_NS_MAX: u64 = 3 * SECOND_NS / 2;
const BLANK_SESSION: [u8; 10] = [b' '; 10];

/// Why a login is not accepted.
enum Refusal {
    /// The node may yet reach the position.
    NotYet(Reason),
    /// Only the disk knows whether the position is retained.
    NeedsFirstNumber,
    Final(Reason),
}

impl<S: Storage> FeedServer<S> {
    pub(super) fn handle_login(&mut self, id: ConnectionId, request: &LoginRequest<'_>, out: &mut Connections) {
        out.hold(id);
        if self.partition != 0
            && let Some(subscriber) = self.subscribers.get_mut(&id)
        {
            subscriber.send_partition(self.partition, self.now_ns, out);
        }
        if let Err(reason) = self.begin_login(id, request, out)
            && let Some(subscriber) = self.subscribers.get_mut(&id)
        {
            self.counters.end(subscriber, &reason, self.now_ns, out);
        }
    }

    fn begin_login(
        &mut self,
        id: ConnectionId,
        request: &LoginRequest<'_>,
        out: &mut Connections,
    ) -> Result<(), Reason> {
        if self.is_stopping {
            return Err(Reason::Stopping);
        }
        if self.not_live_since_ns.is_some() {
            return Err(Reason::NotLive);
        }
        let current = self.store.session().ok_or(Reason::NoSession)?.name;
        let number = request.number().map_err(|_| Reason::BadNumber)?;
        let session = match request.session() {
            BLANK_SESSION => current,
            named => named,
        };
        let itch_limit = self.admission.check_itch_limit(id, &self.subscribers, self.now_ns);
        let subscriber = self.subscribers.get_mut(&id).expect("it sent the login");
        let snapshot = match request.user().as_bytes() {
            b"GLIMPS" => Some(SnapshotKind::Glimpse),
            b"REFDAT" => Some(SnapshotKind::ReferenceData),
            _ => None,
        };
        let phase = match (subscriber.port, snapshot) {
            (Port::DropCopy, _) => {
                let authenticator = self.authenticator.as_mut().ok_or(Reason::Denied)?;
                authenticator.handle_login(id, subscriber.peer, request, self.now_ns);
                Phase::Authenticating { session, number }
            }
            (Port::Public, None) => {
                itch_limit?;
                subscriber.is_itch = true;
                seeking(session, StreamId::ITCH, number)
            }
            (Port::Public, Some(_)) if number > 1 || session != current => {
                return Err(Reason::SnapshotResumed);
            }
            (Port::Public, Some(kind)) => {
                // Accepted before the build, so that heartbeats can be sent meanwhile.
                subscriber.accept(&session, 1, self.now_ns, out);
                self.counters.logins.add(1);
                let ticket = self.shared.request_snapshot(kind);
                Phase::AwaitingSnapshot { ticket, session }
            }
        };
        subscriber.enter(phase, self.now_ns);
        Ok(())
    }

    pub(super) fn poll_verdicts(&mut self, out: &mut Connections) -> usize {
        let Some(authenticator) = &mut self.authenticator else {
            return 0;
        };
        let mut work = 0;
        while let Some((id, verdict)) = authenticator.poll_verdict(self.now_ns) {
            work += 1;
            let Some(subscriber) = self.subscribers.get_mut(&id) else {
                continue;
            };
            let reason = match verdict {
                Verdict::Granted(stream) => {
                    if let Phase::Authenticating { session, number } = subscriber.phase {
                        subscriber.enter(seeking(session, stream, number), self.now_ns);
                    }
                    continue;
                }
                Verdict::Denied => Reason::Denied,
                Verdict::Revoked(text) => Reason::Revoked(text),
            };
            self.counters.end(subscriber, &reason, self.now_ns, out);
        }
        work
    }

    /// Accepts or refuses the logins that ask for a stream.
    pub(super) fn serve_logins(&mut self, out: &mut Connections) -> usize {
        let subscribers =
            self.subscribers.values().filter(|it| matches!(it.phase, Phase::Seeking(_)) && !it.is_reading);
        let ids = Vec::from_iter(subscribers.map(|it| it.id));
        ids.into_iter().map(|id| self.serve_login(id, None, out)).sum()
    }

    /// `first` is the worker's answer, if the login has needed one. Returns the work count.
    pub(super) fn serve_login(
        &mut self,
        id: ConnectionId,
        first: Option<Result<u64, ReadError>>,
        out: &mut Connections,
    ) -> usize {
        let now_ns = self.now_ns;
        let subscriber = self.subscribers.get_mut(&id).expect("it has sent a login");
        let Phase::Seeking(wanted) = subscriber.phase else {
            return 0;
        };
        let is_live = self.not_live_since_ns.is_none();
        match seek(&mut self.store, &wanted, first) {
            // A store that is being rebuilt lacks sessions that it will have again.
            _ if !is_live => self.counters.end(subscriber, &Reason::NotLive, now_ns, out),
            Ok(number) => {
                subscriber.accept(&wanted.session, number, now_ns, out);
                subscriber.enter(Phase::Replaying(Cursor { number, ..wanted }), now_ns);
                self.counters.logins.add(1);
            }
            Err(Refusal::NeedsFirstNumber) => self.request_read(id),
            Err(Refusal::NotYet(_)) if now_ns - subscriber.progress_ns < AHEAD_NS_MAX => return 0,
            Err(Refusal::NotYet(reason) | Refusal::Final(reason)) => {
                self.counters.end(subscriber, &reason, now_ns, out);
            }
        }
        1
    }
}

fn seeking(session: [u8; 10], stream: StreamId, number: u64) -> Phase {
    Phase::Seeking(Cursor { session, stream, number })
}

/// Returns the number of the first message to send. `first` is the first retained one, if that is known.
fn seek<S: Storage>(
    store: &mut LiveReader<S>,
    wanted: &Cursor,
    first: Option<Result<u64, ReadError>>,
) -> Result<u64, Refusal> {
    let session = wanted.session;
    let number = wanted.number;
    let unknown = || Reason::Permanent(PermanentRefusal::UnknownSession(session));
    let current = store.session().ok_or(Refusal::NotYet(Reason::NotLive))?;
    let refusal = |error| match error {
        ReadError::Unavailable => Refusal::NotYet(Reason::NotLive),
        // Names sort in the order in which their sessions begin.
        ReadError::UnknownSession if wanted.session.trim_ascii() > current.name.trim_ascii() => {
            Refusal::NotYet(unknown())
        }
        ReadError::UnknownSession => Refusal::Final(unknown()),
        error => Refusal::Final(Reason::Read(error)),
    };
    let next = store.next_number(&wanted.session, wanted.stream).map_err(refusal)?;
    if number > next {
        let is_earlier = wanted.session.trim_ascii() < current.name.trim_ascii();
        let has_ended = is_earlier || wanted.session == current.name && current.has_ended;
        return Err(if has_ended {
            Refusal::Final(Reason::Permanent(PermanentRefusal::BeyondEnd { session, number, end: next }))
        } else {
            Refusal::NotYet(Reason::Ahead { number, next })
        });
    }
    let first = match first {
        Some(first) => first.map_err(refusal)?,
        None if store.is_in_open_day(wanted) => number,
        None => return Err(Refusal::NeedsFirstNumber),
    };
    match number {
        0 => Ok(next),
        _ if number >= first => Ok(number),
        _ => Err(Refusal::Final(Reason::Permanent(PermanentRefusal::Trimmed { session, first_available: first }))),
    }
}
