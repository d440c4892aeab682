//! The Debug texts that mark a Login Rejected as permanent on that node.
//!
//! SoupBinTCP has only one code for "not available", so the text carries the reason. Clients in other languages match
//! its first words (docs/reference/market-data.md), so no other Debug text may begin with them.

use core::fmt;

/// A node does not have the requested message, and never will. Session names are padded left with spaces.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PermanentRefusal {
    /// The message is no longer retained.
    Trimmed {
        /// The requested session.
        session: [u8; 10],
        /// The number of its oldest retained message.
        first_available: u64,
    },
    /// The session is not retained, or a recovery has lost it.
    UnknownSession([u8; 10]),
    /// The session ended earlier, so a recovery has lost messages that the client received.
    BeyondEnd {
        /// The requested session.
        session: [u8; 10],
        /// The requested number.
        number: u64,
        /// The number after the session's last message.
        end: u64,
    },
}

const FIRST_AVAILABLE: &str = "first available sequence number ";
const OF_SESSION: &str = " of session ";
const UNKNOWN_SESSION: &str = "unknown session ";
const AT_NUMBER: &str = " at sequence number ";
const ENDED_BEFORE: &str = ": it ended before ";

impl PermanentRefusal {
    /// `None` for any other text. A name that does not fit its field is returned blank.
    pub fn parse(debug: &str) -> Option<Self> {
        if let Some(rest) = debug.strip_prefix(FIRST_AVAILABLE) {
            let (number, name) = rest.split_once(OF_SESSION)?;
            return Some(Self::Trimmed { session: padded(name), first_available: number.parse().ok()? });
        }
        let rest = debug.strip_prefix(UNKNOWN_SESSION)?;
        let Some((name, numbers)) = rest.split_once(AT_NUMBER) else {
            return Some(Self::UnknownSession(padded(rest)));
        };
        let (number, end) = numbers.split_once(ENDED_BEFORE)?;
        Some(Self::BeyondEnd { session: padded(name), number: number.parse().ok()?, end: end.parse().ok()? })
    }
}

/// The session name with which a login asks for the trading sessions that the venue retains for its user. It gets a
/// [`RetainedSession`] for each, oldest first, and then Login Rejected `S`.
pub const RETAINED_SESSIONS: [u8; 10] = *b"  RETAINED";

/// Only so many of the newest sessions are listed, so that their packets fit the smallest send buffer.
pub const RETAINED_SESSIONS_MAX: usize = 128;

/// The text of a Debug packet that names a retained trading session. The name is padded left with spaces.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RetainedSession(pub [u8; 10]);

impl RetainedSession {
    const PREFIX: &str = "retained session ";

    /// `None` for any other text.
    pub fn parse(debug: &str) -> Option<Self> {
        debug.strip_prefix(Self::PREFIX).map(padded).map(Self)
    }
}

impl fmt::Display for RetainedSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", Self::PREFIX, self.0.trim_ascii().escape_ascii())
    }
}

/// The text of a Debug packet that refuses or ends the connection of an API key, because other sessions have
/// precedence.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeysFull {
    /// Whose limit it is: `node` or `gateway`.
    pub process: &'static str,
    /// That process's `network.connections_max`.
    pub connections_max: usize,
}

impl KeysFull {
    /// How that text begins.
    pub const PREFIX: &str = "no connection is left for API keys";
}

impl fmt::Display for KeysFull {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { process, connections_max } = self;
        write!(
            f,
            "{}: network.connections_max of the {process} is {connections_max}; the operator can raise it",
            Self::PREFIX
        )
    }
}

fn padded(name: &str) -> [u8; 10] {
    let name = name.trim().as_bytes();
    let mut field = [b' '; 10];
    if let Some(start) = field.len().checked_sub(name.len()) {
        field[start..].copy_from_slice(name);
    }
    field
}

impl fmt::Display for PermanentRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Trimmed { session, .. } | Self::UnknownSession(session) | Self::BeyondEnd { session, .. }) = self;
        let name = session.trim_ascii().escape_ascii();
        match self {
            Self::Trimmed { first_available, .. } => write!(f, "{FIRST_AVAILABLE}{first_available}{OF_SESSION}{name}"),
            Self::UnknownSession(_) => write!(f, "{UNKNOWN_SESSION}{name}"),
            Self::BeyondEnd { number, end, .. } => {
                write!(f, "{UNKNOWN_SESSION}{name}{AT_NUMBER}{number}{ENDED_BEFORE}{end}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::string::ToString;

    #[test]
    fn documented_texts_round_trip_and_others_are_temporary() {
        for text in [
            "first available sequence number 1234 of session 20261217",
            "unknown session BZX01K7Q2X",
            "unknown session 20261217B at sequence number 9: it ended before 7",
        ] {
            assert_eq!(PermanentRefusal::parse(text).unwrap().to_string(), text);
        }
        assert_eq!(
            PermanentRefusal::parse("unknown session longer than a name"),
            Some(PermanentRefusal::UnknownSession([b' '; 10]))
        );
        assert_eq!(PermanentRefusal::parse("try another node"), None);
    }
}
