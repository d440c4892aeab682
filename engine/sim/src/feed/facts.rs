//! Checks that each position in a feed has one meaning in all logs, on all nodes and for all subscribers.

use crate::invariant::{Invariant, Violation};
use crate::summaries::{fingerprint, text};
use lockstep_feed::StreamId;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// What a [`Fact`] is about, within a trading session.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Subject {
    /// The bytes of the message with this number.
    Message(StreamId, u64),
    /// The displayed orders before the ITCH message with this number, which is the first of a batch.
    Book(u64),
    /// That the stream ends before this number.
    End(StreamId, u64),
}

/// A statement about the feed.
#[derive(Clone, Copy, Debug)]
pub struct Fact {
    pub session: [u8; 10],
    pub subject: Subject,
    /// A fingerprint. `None` only claims that the log has the subject.
    pub value: Option<u64>,
}

impl Fact {
    pub fn message(session: [u8; 10], stream: StreamId, number: u64, bytes: &[u8]) -> Self {
        Self { session, subject: Subject::Message(stream, number), value: Some(fingerprint(bytes)) }
    }

    pub fn exists(session: [u8; 10], subject: Subject) -> Self {
        Self { session, subject, value: None }
    }

    fn key(&self) -> Key {
        (self.session, self.subject)
    }
}

type Key = ([u8; 10], Subject);

/// Who has stated a fact.
#[derive(Clone, Copy, Debug)]
enum Source {
    Log,
    Host(std::net::IpAddr),
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Log => write!(f, "the log"),
            Self::Host(host) => write!(f, "host {host}"),
        }
    }
}

#[derive(Debug)]
struct Known {
    value: Option<u64>,
    source: Source,
    is_logged: bool,
}

/// The facts of all histories of a run.
#[derive(Debug, Default)]
pub struct Facts {
    known: BTreeMap<Key, Known>,
    /// The keys of a recovered node's uncommitted tail, which a lost leader may have replaced (decision 0054).
    exempt: BTreeSet<Key>,
    conflicts: Vec<(Key, String)>,
    /// Messages that contradicted a subscriber's book, with their trading session.
    contradictions: Vec<([u8; 10], String)>,
    /// The number of messages that were sent or received.
    pub observed_messages: u64,
}

impl Facts {
    /// Adds a fact that follows from a committed log.
    pub fn add_logged(&mut self, fact: Fact) {
        self.add(fact, Source::Log);
    }

    /// Adds a fact that `host` has sent or received.
    pub fn add_observed(&mut self, fact: Fact, host: std::net::IpAddr) {
        self.observed_messages += u64::from(matches!(fact.subject, Subject::Message(..)));
        self.add(fact, Source::Host(host));
    }

    pub fn add_exempt(&mut self, fact: Fact) {
        self.exempt.insert(fact.key());
    }

    pub fn add_contradiction(&mut self, session: [u8; 10], what: String) {
        self.contradictions.push((session, what));
    }

    fn add(&mut self, fact: Fact, source: Source) {
        let known = self.known.entry(fact.key()).or_insert(Known { value: None, source, is_logged: false });
        known.is_logged |= matches!(source, Source::Log);
        match (known.value, fact.value) {
            (None, Some(_)) => (known.value, known.source) = (fact.value, source),
            (Some(first), Some(second)) if first != second => {
                let name = describe(&fact.key());
                let first = known.source;
                let what = format!("{name} has two meanings: one for {first}, one for {source}");
                self.conflicts.push((fact.key(), what));
            }
            _ => {}
        }
    }

    /// Fails if a position has two meanings. After a forced promotion, call it only once both logs are read, because
    /// they show what is exempt.
    pub fn check_meanings(&self) -> Result<(), Violation> {
        let mut conflicts = self.conflicts.iter();
        let conflict = conflicts.find(|(key, _)| !self.exempt.contains(key));
        let is_replaced = |session| self.conflicts.iter().any(|(key, _)| key.0 == session);
        let mut contradictions = self.contradictions.iter();
        let contradiction = contradictions.find(|(session, _)| !is_replaced(*session));
        match conflict.map(|it| &it.1).or(contradiction.map(|it| &it.1)) {
            Some(what) => Err(Violation::new(Invariant::Feed, what)),
            None => Ok(()),
        }
    }

    /// Fails if something was published that no committed log has. Call it when all logs are read.
    pub fn check_all_logged(&self) -> Result<(), Violation> {
        match self.known.iter().find(|(_, known)| !known.is_logged) {
            Some((key, known)) => {
                let name = describe(key);
                let source = known.source;
                let what = format!("{source} has {name}, but no committed log has it");
                Err(Violation::new(Invariant::Feed, what))
            }
            None => Ok(()),
        }
    }
}

fn describe((session, subject): &Key) -> String {
    let what = match subject {
        Subject::Message(stream, number) => format!("message {number} of stream {}", stream.0),
        Subject::Book(number) => format!("the book before message {number}"),
        Subject::End(stream, number) => format!("the end of stream {} before {number}", stream.0),
    };
    format!("{what} in session {}", text(session))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_meaning_and_an_unlogged_message_are_violations() {
        let fact = |number, bytes: &[u8]| Fact::message([b'1'; 10], StreamId::ITCH, number, bytes);
        let mut facts = Facts::default();
        let host = [10, 2, 0, 1].into();
        facts.add_observed(fact(1, b"a"), host);
        assert!(facts.check_all_logged().is_err());
        facts.add_logged(fact(1, b"a"));
        facts.check_all_logged().unwrap();
        facts.check_meanings().unwrap();

        facts.add_observed(fact(1, b"b"), host);
        facts.add_exempt(fact(2, b""));
        assert!(facts.check_meanings().is_err());
        facts.add_exempt(fact(1, b""));
        facts.check_meanings().unwrap();
        facts.add_contradiction([b'2'; 10], "in a session without a replaced tail".into());
        assert!(facts.check_meanings().is_err());
    }
}
