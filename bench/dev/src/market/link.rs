//! The interface between the replay and a venue: a way to send messages and receive responses.
//!
//! It is implemented by three OUCH clients on sockets. Tests use the in-process state machine, or a
//! venue with an injected bug.

use lockstep_client::request::REQUEST_LENGTH_MAX;
use std::time::Duration;
use thiserror::Error;

/// Three OUCH sessions of one venue, in the order of `Role::session`.
pub trait VenueLink {
    /// Sends one OUCH message without framing. It may be queued, but must not be dropped.
    fn send(&mut self, session: usize, message: &[u8]) -> Result<(), LinkError>;

    /// Delivers every response that has arrived, in order per session. Returns their number.
    fn poll(&mut self, response: &mut dyn FnMut(usize, &[u8])) -> Result<usize, LinkError>;

    /// Called if there was nothing to send or receive. May block until data arrives, for at most
    /// this long.
    fn wait(&mut self, _at_most: Duration) {}
}

/// Provides requests for a venue, and receives its responses.
pub trait Conversation {
    /// Writes the next request that may be sent into `message`. Returns its session and length.
    fn poll_request(&mut self, message: &mut [u8; REQUEST_LENGTH_MAX]) -> Option<(usize, usize)>;

    fn handle_response(&mut self, session: usize, payload: &[u8]);
}

/// Sends the requests that may be sent, and handles the responses that have arrived. Returns whether there were any.
pub fn exchange(conversation: &mut impl Conversation, link: &mut impl VenueLink) -> Result<bool, LinkError> {
    let mut message = [0; REQUEST_LENGTH_MAX];
    let mut is_busy = false;
    while let Some((session, length)) = conversation.poll_request(&mut message) {
        link.send(session, &message[..length])?;
        is_busy = true;
    }
    let responses = link.poll(&mut |session, payload| conversation.handle_response(session, payload))?;
    Ok(is_busy || responses > 0)
}

/// Why the connection to the venue is no longer usable.
#[derive(Debug, Error)]
pub enum LinkError {
    #[error("session {session}: the venue closed the connection ({reason})")]
    Closed { session: usize, reason: String },
    #[error("session {session}: {reason}")]
    Refused { session: usize, reason: String },
    #[error("{0}")]
    Other(String),
}
