//! A message of a session's stream, in the form in which the checkers compare it.

use crate::summaries::fingerprint;
use lockstep_wire::ouch::Outbound;

/// Something that the venue must give only one meaning.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Key {
    Message { name: [u8; 10], session: u32, number: u64 },
    OrderReference(u64),
    MatchNumber(u64),
}

/// One message of a session's stream, from the log or from a client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StreamMessage {
    /// The name of the trading session.
    pub name: [u8; 10],
    pub session: u32,
    pub number: u64,
    pub fingerprint: u64,
    /// The order reference or match number that it introduces, and a fingerprint of what that stands for.
    pub id: Option<(Key, u64)>,
}

impl StreamMessage {
    pub fn of(name: [u8; 10], session: u32, number: u64, payload: &[u8]) -> Self {
        let whole = fingerprint(payload);
        let order = |reference: u64| (Key::OrderReference(reference), whole ^ u64::from(session));
        let id = match Outbound::parse(payload) {
            Ok(Outbound::Accepted(accepted)) => Some(order(accepted.order_reference().0)),
            Ok(Outbound::Replaced(replaced)) => Some(order(replaced.order_reference().0)),
            Ok(Outbound::Executed(e)) => {
                // What both sides have in common.
                let terms = [e.timestamp(), e.price().0.cast_unsigned(), e.quantity().into()];
                let terms = fingerprint(terms.map(u64::to_le_bytes).as_flattened());
                Some((Key::MatchNumber(e.match_number().0), terms))
            }
            _ => None,
        };
        Self { name, session, number, fingerprint: whole, id }
    }
}
