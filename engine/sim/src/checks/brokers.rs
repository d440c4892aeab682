//! Checks from the events alone that a broker's order names a firm, keeps it, and never takes from that firm's orders
//! at any broker.

use lockstep_record::command::DefineSession;
use lockstep_record::event::{Event, Executed};
use lockstep_record::ouch::liquidity;
use lockstep_record::{MatchNumber, PartTag, Record};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub struct Brokers {
    sessions: BTreeSet<u32>,
    /// The firms of the brokers' orders, by session and UserRefNum. Simulated clients use only channel 0.
    firms: BTreeMap<(u32, u32), [u8; 4]>,
    /// The latest execution. The resting side of a trade is reported first.
    last: Option<TradeSide>,
    /// Trades between two customers of one session.
    pub trades: u64,
    pub violation: Option<String>,
}

#[derive(Debug)]
struct TradeSide {
    match_number: MatchNumber,
    session: u32,
    firm: [u8; 4],
}

impl Brokers {
    pub fn handle_record(&mut self, record: &Record<'_>) {
        if let Some(body) = record.body::<DefineSession>()
            && record.parts().find(PartTag::BROKER).is_some()
        {
            self.sessions.insert(body.session.to_native());
        }
    }

    pub fn handle_event(&mut self, session: u32, event: Event<'_>) {
        if !self.sessions.contains(&session) {
            return;
        }
        let (terms, inherited) = match event.plain() {
            Event::Accepted(it) => (&it.terms, None),
            Event::Replaced(it) => (&it.terms, self.firms.remove(&(session, it.original))),
            Event::Executed(it) => return self.handle_execution(session, it),
            _ => return,
        };
        let number = terms.user_ref.number;
        match terms.options.find(PartTag::FIRM).and_then(|part| part.alpha()) {
            Some(firm) if inherited.is_none_or(|it| it == firm) => _ = self.firms.insert((session, number), firm),
            _ => self.violation = Some(format!("broker {session}: order {number} has no firm, or has changed it")),
        }
    }

    fn handle_execution(&mut self, session: u32, executed: &Executed) {
        let number = executed.user_ref.number;
        let Some(&firm) = self.firms.get(&(session, number)) else {
            return;
        };
        let before = self.last.replace(TradeSide { match_number: executed.match_number, session, firm });
        // Only an aggressor's execution is checked, because auctions have no self-trade prevention.
        if let Some(resting) = before
            && resting.match_number == executed.match_number
            && executed.liquidity == liquidity::REMOVED
        {
            if resting.session == session {
                self.trades += 1;
            }
            if resting.firm == firm {
                self.violation = Some(format!("broker {session}: order {number} has traded with its own firm"));
            }
        }
    }
}
