//! Lets the timers of many instruments fire in slices (feature `corrections_0_4`, decision 0158).
//!
//! A batch fires one slice, earliest first (`matching/cancels/expiry.rs`). The remaining timers are *overdue*. They
//! need no state of their own: the next batch finds them due, with or without the feature.
//!
//! **Invariants:**
//! - An instrument with an overdue timer admits no order and makes no trade. Its orders can only be reduced or removed.
//! - An uncrossing is never overdue, because an order that is removed meanwhile would change its result.

use crate::matching::reports::outbox::Outbox;
use crate::matching::request::options::Options;
use crate::state::machine::StateMachine;
use crate::state::sessions::session::owner;
use crate::table::NONE;
use lockstep_record::command::{EnterOrder, ModifyOrder, ReplaceOrder};
use lockstep_record::event::EventSink;
use lockstep_record::{Kind, Locate, Record};

impl StateMachine {
    /// Fires the overdue timers on which the records of a batch may depend. It runs before the first of them, so that
    /// the order path needs no check.
    #[cold]
    #[inline(never)]
    pub(crate) fn fire_overdue_for<S: EventSink>(&mut self, mut records: &[u8], out: &mut Outbox<'_, S>) {
        while let Ok((record, rest)) = Record::parse(records) {
            let instrument = match record.header().kind {
                Kind::ENTER_ORDER => record.body::<EnterOrder>().and_then(|body| self.instruments.find(body.symbol)),
                Kind::REPLACE_ORDER | Kind::MODIFY_ORDER => self.instrument_of_original(&record),
                // These records do not depend on a trading state. `run_cascade` covers the trades that a cancel can
                // cause.
                Kind::CANCEL_ORDER
                | Kind::MASS_CANCEL
                | Kind::ACCOUNT_QUERY
                | Kind::DISABLE_ENTRY
                | Kind::ENABLE_ENTRY
                | Kind::LOGIN
                | Kind::RESUME
                | Kind::LOGOUT
                | Kind::DISCONNECT
                | Kind::TRANSFER => None,
                _ => return self.fire_all_overdue(out),
            };
            if let Some(id) = instrument {
                self.fire_overdue(id, out);
            }
            records = rest;
        }
    }

    /// The instrument of the order that a Replace or a Modify names. `None` if that order is not live. If an earlier
    /// record of the same batch creates it, that record has named the instrument.
    fn instrument_of_original(&self, record: &Record<'_>) -> Option<Locate> {
        let number = match record.header().kind {
            Kind::REPLACE_ORDER => record.body::<ReplaceOrder>()?.original_user_ref_num,
            _ => record.body::<ModifyOrder>()?.user_ref_num,
        };
        let options = Options::parse(record.parts(), &self.features).ok()?;
        let session = record.header().source.session;
        self.sessions.find(session)?;
        let slot = self.pool.find(owner(session, options.user_ref_idx), number.to_native());
        (slot != NONE).then(|| self.pool.order(slot).instrument())
    }

    fn fire_all_overdue<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        while let Some(time) = self.timers.next_time()
            && time <= out.timestamp
            && let Some(id) = self.timers.first_at(time)
        {
            self.fire_overdue(Locate(id), out);
        }
        out.has_overdue_timers = false;
    }

    /// Fires all overdue timers of one instrument.
    #[cold]
    pub(crate) fn fire_overdue<S: EventSink>(&mut self, id: Locate, out: &mut Outbox<'_, S>) {
        let match_number = self.last.match_number;
        while self.timers.of(id.0).is_some_and(|time| time <= out.timestamp) {
            self.fire(id, out);
            out.sink.progress();
        }
        assert_eq!(self.last.match_number, match_number, "an uncrossing was overdue");
    }
}
