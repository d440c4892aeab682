//! The large cancels whose orders are not all removed yet. Only with the feature `corrections_0_4`.

use super::sweep::{walk_cancel_reason, walk_filter};
use crate::image::Loaded;
use crate::image::walk::{Reader, Walk, Writer};
use crate::state::cancels::pending_cancels::PendingCancel;
use crate::state::cancels::sweep::{OrderFilter, Sweep};
use crate::state::machine::StateMachine;
use lockstep_record::SessionId;
use lockstep_record::event::CancelReason;

impl StateMachine {
    /// The list is present only if the sweeps have its cursor.
    pub(crate) fn write_pending_cancels(&self, writer: &mut Writer<'_>) {
        if self.pending_cancels.any() {
            writer.put(self.pending_cancels.iter().len() as u32);
            for mut cancel in self.pending_cancels.iter() {
                walk_pending_cancel(writer, &mut cancel);
            }
        }
    }

    pub(crate) fn read_pending_cancels(&mut self, reader: &mut Reader<'_>) -> Loaded {
        if !self.sessions.sweeps.iter().any(Sweep::is_cancel_cursor) {
            return Ok(());
        }
        for _ in 0..reader.get()? {
            let mut cancel = PendingCancel {
                session: SessionId::NONE,
                filter: OrderFilter::ALL,
                reason: CancelReason::User,
                last_reference: 0,
            };
            walk_pending_cancel(reader, &mut cancel);
            reader.check()?;
            if cancel.session != SessionId::NONE && self.sessions.find(cancel.session).is_none() {
                return Err(reader.invalid("a pending cancel refers to an unknown session"));
            }
            if self.pending_cancels.is_full() {
                return Err(reader.invalid("too many cancels are pending"));
            }
            self.pending_cancels.push(cancel);
        }
        Ok(())
    }
}

fn walk_pending_cancel(walk: &mut impl Walk, cancel: &mut PendingCancel) {
    let PendingCancel { session, filter, reason, last_reference } = cancel;
    walk.u32(&mut session.0);
    walk_filter(walk, filter);
    walk_cancel_reason(walk, reason);
    walk.u64(last_reference);
}
