//! Page-by-page checksums of the state, so that two copies can be compared while they change.
//!
//! A page takes a few microseconds. If both copies have applied the same batches, a page has the same checksum in both,
//! regardless of memory layout. A pass covers instruments with their rule state, sessions with their limits, live
//! orders with their prices and links, and accounts with their balances and rule state, but no positions or trades.

use super::bounds::walk_bounds;
use super::definition::instrument::walk_instrument;
use super::definition::tick::walk_ticks;
use super::machine::{walk_counters, walk_last_numbers};
use super::market::schedule::walk_phase;
use super::sessions::session::walk_session;
use super::walk::{Walk, Writer};
use super::{ImageSink, Section};
use crate::state::digest;
use crate::state::machine::StateMachine;
use crate::table::NONE;
use core::fmt;
use lockstep_record::{FirmId, Locate, SessionId};

/// Maximum number of orders in a page.
const ORDERS_MAX: u32 = 16;
/// Maximum number of orders or ids that a page skips without checksumming them.
const SKIPPED_MAX: u32 = 64;

/// Where the next page begins. The default is the beginning of a pass.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PageCursor {
    /// The next locate. The sessions follow the last instrument.
    instrument: u32,
    session: u32,
    /// The session's last checksummed order, by reference and by (owner, number); 0 = none.
    reference: u64,
    key: (u32, u32),
    /// The next account, once the sessions are done.
    account: Option<u32>,
}

/// Describes the contents of the page for log messages.
impl fmt::Display for PageCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(account) = self.account {
            return write!(f, "an account from {account} on");
        }
        match (self.session, self.reference) {
            (0, _) => write!(f, "an instrument from {} on", self.instrument),
            (session, 0) => write!(f, "a session from {session} on, or its orders"),
            (session, reference) => write!(f, "an order of session {session} after order reference {reference}"),
        }
    }
}

/// A page of the state.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct StatePage {
    pub sum: u64,
    /// Where the next page begins. At the end of a pass this is the default.
    pub next: PageCursor,
}

#[derive(Default)]
struct Sum(u64);

impl ImageSink for Sum {
    fn section(&mut self, _: Section) {}
    fn bytes(&mut self, bytes: &[u8]) {
        self.0 = self.0.rotate_left(1) ^ digest::bytes(bytes);
    }
}

impl StateMachine {
    /// Checksums the page that begins at `cursor`.
    pub fn page(&self, cursor: PageCursor) -> StatePage {
        let mut sum = Sum::default();
        let mut writer = Writer::new(&mut sum);
        let next = if let Some(account) = cursor.account {
            self.sum_account(account, &mut writer)
        } else if cursor.instrument < self.instruments.id_end() {
            self.sum_instrument(cursor.instrument, &mut writer)
        } else if cursor.session < self.sessions.id_end() {
            self.sum_session(cursor, &mut writer)
        } else {
            PageCursor { account: Some(FirmId::FEES.0), ..PageCursor::default() }
        };
        writer.flush();
        StatePage { sum: sum.0, next }
    }

    /// Locate 0 does not exist; its page covers the venue-wide values.
    fn sum_instrument(&self, from: u32, writer: &mut Writer<'_>) -> PageCursor {
        if from == 0 {
            walk_bounds(writer, &mut self.bounds.clone());
            walk_last_numbers(writer, &mut self.last.reference.clone(), &mut self.last.match_number.clone());
            walk_counters(writer, &mut self.counters.clone());
            self.write_rates(writer);
            writer.put(self.instruments.locates.deleted_max.0);
        }
        let end = self.instruments.id_end().min(from + SKIPPED_MAX);
        let is_defined = |id: &u32| self.instruments.is_defined(Locate(*id));
        let found = (from.max(1)..end).find(is_defined);
        if let Some(id) = found.map(Locate) {
            writer.put(id.0);
            writer.put(self.instruments.id(id).0);
            walk_instrument(writer, &mut self.instruments.get(id).clone());
            walk_ticks(writer, &mut self.ticks.get(id).clone());
            walk_phase(writer, &mut self.instruments.phase(id).clone());
            self.write_directory_entry(id, writer);
            self.write_rule_state(id, writer);
            self.write_funding(id, writer);
        }
        let next = found.map_or(end, |id| id + 1);
        PageCursor { instrument: next, session: u32::from(next >= self.instruments.id_end()), ..PageCursor::default() }
    }

    fn sum_session(&self, cursor: PageCursor, writer: &mut Writer<'_>) -> PageCursor {
        let end = self.sessions.id_end().min(cursor.session + SKIPPED_MAX);
        let is_defined = |id: &u32| self.sessions.find(SessionId(*id)).is_some();
        let after = |session| PageCursor { instrument: cursor.instrument, session, ..PageCursor::default() };
        let Some(id) = (cursor.session..end).find(is_defined) else {
            return after(end);
        };
        let id = SessionId(id);
        let session = self.sessions.get(id);
        if cursor.reference == 0 {
            writer.put(id.0);
            walk_session(writer, &mut session.clone());
            self.write_numbers(id, writer);
            self.write_session_risk(id, writer);
        }
        // Resume at the last order of the previous page, if it is still live.
        let mut slot = match self.pool.find(cursor.key.0, cursor.key.1) {
            NONE => session.first_order,
            found => found,
        };
        let mut last = cursor;
        let mut orders = 0;
        let mut skipped = 0;
        // A link may itself be corrupt, so it can point anywhere.
        while orders < ORDERS_MAX
            && skipped < SKIPPED_MAX
            && let Some(detail) = self.details.get(slot as usize)
        {
            if detail.reference <= cursor.reference {
                skipped += 1;
            } else {
                self.sum_order(slot, writer);
                orders += 1;
                let order = self.pool.order(slot);
                last.reference = detail.reference;
                last.key = (order.owner, order.number);
            }
            slot = detail.next;
        }
        // If every order was skipped, the cursor is lost; the next pass covers the rest of the
        // session.
        if self.details.get(slot as usize).is_none() || orders == 0 {
            after(id.0 + 1)
        } else {
            PageCursor { session: id.0, ..last }
        }
    }

    fn sum_account(&self, from: u32, writer: &mut Writer<'_>) -> PageCursor {
        let mut next = from + SKIPPED_MAX;
        if let Some(firm) = (from..next).map(FirmId).find(|firm| self.is_account(*firm)) {
            writer.put(firm.0);
            self.write_balances(firm, writer);
            if firm != FirmId::FEES {
                self.write_firm_rule_state(firm, writer);
            }
            next = firm.0 + 1;
        }
        PageCursor { account: (next <= self.bounds.firms_max).then_some(next), ..PageCursor::default() }
    }

    /// Checksums an order, its price, and whether its links agree with those of its neighbours.
    fn sum_order(&self, slot: u32, writer: &mut Writer<'_>) {
        let order = self.pool.order(slot);
        self.write_order(slot, writer);
        writer.put(order.location);
        if order.is_held() {
            return;
        }
        writer.put(self.pool.tick(order));
        let level = self.pool.level(order.level);
        writer.u64(&mut level.quantity.clone());
        let neighbour = |slot: u32| {
            let is_slot = (slot as usize) < self.details.len();
            is_slot.then(|| self.pool.order(slot))
        };
        let before = match order.prev {
            NONE => level.head,
            prev => neighbour(prev).map_or(NONE, |order| order.next),
        };
        let after = match order.next {
            NONE => level.tail,
            next => neighbour(next).map_or(NONE, |order| order.prev),
        };
        let is_linked = before == slot && after == slot;
        writer.put(u32::from(is_linked));
    }
}
