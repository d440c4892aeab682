//! Market-maker protections: sets and resets them, and cancels the orders of those that have tripped.

use crate::matching::reports::outbox::Outbox;
use crate::state::cancels::sweep::OrderFilter;
use crate::state::machine::StateMachine;
use crate::state::risk::BY_SYSTEM;
use crate::state::risk::conversion::quantity_unit;
use crate::state::risk::limits::quantity_exponent_of;
use crate::state::risk::protection::{FREE_PROTECTION, Protection, group_key};
use lockstep_record::command::{ArchivedResetProtection, ArchivedSetProtection};
use lockstep_record::event::{EventSink, Refusal};
use lockstep_record::{Record, SessionId};

impl StateMachine {
    #[inline(always)]
    pub(crate) fn cancel_if_protection_triggered<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        if !self.risk.protections.pending.is_empty() {
            self.cancel_protected_orders(out);
        }
    }

    pub(crate) fn set_protection<S: EventSink>(
        &mut self,
        record: &Record<'_>,
        body: &ArchivedSetProtection,
        _: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let id = SessionId(body.session.to_native());
        if self.sessions.find(id).is_none() {
            return Err(Refusal::Undefined);
        }
        let unit = quantity_unit(quantity_exponent_of(record.parts()).ok_or(Refusal::Value)?);
        let quantity_max = u128::from(body.quantity_max.to_native()) * u128::from(unit);
        let executions_max = body.executions_max.to_native();
        let window = body.window.to_native();
        let group_id = body.group_id.to_native();
        let ends = executions_max == 0 && quantity_max == 0;
        if !names_group(body.by_group, group_id) || (window == 0) != ends {
            return Err(Refusal::Value);
        }
        let group_key = group_key(body.by_group == 1, group_id);
        let protections = &mut self.risk.protections;
        let first = &mut self.sessions.get_mut(id).first_protection;
        if ends {
            protections.end(first, group_key);
            return Ok(());
        }
        if protections.is_full() && !protections.has(*first, group_key) {
            return Err(Refusal::ProtectionCapacity);
        }
        let new = Protection { window, quantity_max, executions_max, group_key, session: id, ..FREE_PROTECTION };
        match protections.set(first, &new) {
            Some(()) => Ok(()),
            None => Err(Refusal::ProtectionCapacity),
        }
    }

    pub(crate) fn reset_protection<S: EventSink>(
        &mut self,
        _: &Record<'_>,
        body: &ArchivedResetProtection,
        _: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let id = SessionId(body.session.to_native());
        let group_id = body.group_id.to_native();
        let Some(session) = self.sessions.find(id) else {
            return Err(Refusal::Undefined);
        };
        if !names_group(body.by_group, group_id) {
            return Err(Refusal::Value);
        }
        let group_key = group_key(body.by_group == 1, group_id);
        let first = session.first_protection;
        if group_key != 0 && !self.risk.protections.has(first, group_key) {
            return Err(Refusal::Undefined);
        }
        self.risk.protections.reset(first, |protection| group_key == 0 || protection.group_key == group_key);
        Ok(())
    }

    /// Cancels the orders of tripped protections: by session, protections of all orders before those of groups, then by
    /// group; each oldest order reference first.
    #[cold]
    #[inline(never)]
    pub(crate) fn cancel_protected_orders<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        let mut tripped = core::mem::take(&mut self.risk.protections.pending);
        tripped.sort_unstable_by_key(|&index| {
            let protection = self.risk.protections.get(index);
            (protection.session, protection.group_key)
        });
        for index in tripped.drain(..) {
            let protection = *self.risk.protections.get(index);
            let filter = OrderFilter { group_id: protection.group_id(), ..OrderFilter::ALL };
            self.cancel_selected(protection.session, &filter, BY_SYSTEM, out);
        }
        assert!(self.risk.protections.pending.is_empty(), "a cancel trips no protection");
        self.risk.protections.pending = tripped;
    }
}

/// Returns whether a record's `by_group` flag and group id are consistent.
fn names_group(by_group: u8, group_id: u16) -> bool {
    by_group == 1 || (by_group == 0 && group_id == 0)
}
