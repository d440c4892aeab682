//! The sweeps and restatements in progress.

use crate::image::Loaded;
use crate::image::walk::{Reader, Walk, Writer};
use crate::state::cancels::sweep::{OrderFilter, RESTATEMENTS_MAX, Restatement, Sweep};
use crate::state::machine::StateMachine;
use crate::state::sessions::session::{Sessions, owner_session};
use crate::table::NONE;
use lockstep_record::event::CancelReason;
use lockstep_record::{FirmId, Locate, SessionId};

impl StateMachine {
    pub(crate) fn write_sweeps(&self, writer: &mut Writer<'_>) {
        writer.put(self.sessions.sweeps.iter().len() as u32);
        for sweep in self.sessions.sweeps.iter() {
            walk_sweep(writer, &mut sweep.clone(), &mut self.key_of(sweep.slot));
        }
    }

    pub(crate) fn read_sweeps(&mut self, reader: &mut Reader<'_>) -> Loaded {
        for _ in 0..reader.get()? {
            let mut sweep = Sweep {
                session: SessionId::NONE,
                filter: OrderFilter::ALL,
                reason: CancelReason::User,
                last_reference: 0,
                slot: NONE,
            };
            let mut next = (0, 0);
            walk_sweep(reader, &mut sweep, &mut next);
            reader.check()?;
            if next != (0, 0) {
                sweep.slot = self.pool.find(next.0, next.1);
            }
            let known = next == (0, 0) || (sweep.slot != NONE && owner_session(next.0) == sweep.session);
            let (has_session, has_capacity) = if sweep.is_venue_wide() {
                let in_bounds = (1..self.sessions.id_end()).contains(&sweep.session.0);
                (in_bounds, !self.sessions.sweeps.iter().any(|other| other.reason == sweep.reason))
            } else {
                let has_capacity = self.sessions.may_sweep(sweep.session, sweep.filter.firm, &self.features);
                (self.sessions.find(sweep.session).is_some(), has_capacity)
            };
            if !has_session || !known {
                return Err(reader.invalid("a sweep refers to an unknown session or order"));
            }
            if !has_capacity {
                return Err(reader.invalid("too many sweeps are in progress"));
            }
            self.sessions.sweeps.add(sweep);
        }
        Ok(())
    }

    pub(crate) fn write_restatements(&self, writer: &mut Writer<'_>) {
        writer.put(self.sessions.sweeps.restatements.len() as u32);
        for &(mut restatement) in &self.sessions.sweeps.restatements {
            let mut next = self.key_of(restatement.slot);
            walk_restatement(writer, &mut restatement, &mut next, &self.sessions);
        }
    }

    pub(crate) fn read_restatements(&mut self, reader: &mut Reader<'_>) -> Loaded {
        for _ in 0..reader.get()? {
            let mut restatement = Restatement { owner: 0, customer: None, slot: NONE };
            let mut next = (0, 0);
            walk_restatement(reader, &mut restatement, &mut next, &self.sessions);
            reader.check()?;
            let session = owner_session(restatement.owner);
            restatement.slot = self.pool.find(next.0, next.1);
            let is_own = restatement.slot != NONE && owner_session(next.0) == session;
            if self.sessions.find(session).is_none() || !(next == (0, 0) || is_own) {
                return Err(reader.invalid("a restatement refers to an unknown session or order"));
            }
            if restatement.customer.is_some_and(|firm| !self.firms.is_defined(firm)) {
                return Err(reader.invalid("a restatement refers to an unknown firm"));
            }
            let restatements = &mut self.sessions.sweeps.restatements;
            if restatements.len() == RESTATEMENTS_MAX {
                return Err(reader.invalid("too many restatements are in progress"));
            }
            restatements.push_back(restatement);
        }
        Ok(())
    }

    /// The owner and number of the order in a slot; (0, 0) for `NONE`.
    fn key_of(&self, slot: u32) -> (u32, u32) {
        if slot == NONE {
            return (0, 0);
        }
        let order = self.pool.order(slot);
        (order.owner, order.number)
    }
}

/// Walks a sweep. `next` is the key of the order that it visits next, or (0, 0) if there is none.
fn walk_sweep(walk: &mut impl Walk, sweep: &mut Sweep, next: &mut (u32, u32)) {
    let Sweep {
        session,
        filter,
        reason,
        last_reference,
        slot: _, // found by its key
    } = sweep;
    walk.u32(&mut session.0);
    walk_filter(walk, filter);
    walk_cancel_reason(walk, reason);
    walk.u64(last_reference);
    walk.u32(&mut next.0);
    walk.u32(&mut next.1);
}

/// Walks a restatement. `next` is as in [`walk_sweep`].
fn walk_restatement(walk: &mut impl Walk, restatement: &mut Restatement, next: &mut (u32, u32), sessions: &Sessions) {
    let Restatement {
        owner,
        customer,
        slot: _, // found by its key
    } = restatement;
    walk.u32(owner);
    if sessions.find(owner_session(*owner)).is_some_and(|session| session.is_broker) {
        let mut id = customer.map_or(0, |id| id.0);
        walk.u32(&mut id);
        *customer = (id != 0).then_some(FirmId(id));
    }
    walk.u32(&mut next.0);
    walk.u32(&mut next.1);
}

pub(crate) fn walk_filter(walk: &mut impl Walk, filter: &mut OrderFilter) {
    let OrderFilter { firm, instrument, side, group_id } = filter;
    let mut ids = [firm.map_or(0, |id| id.0), instrument.map_or(0, |id| id.0)];
    ids.iter_mut().for_each(|id| walk.u32(id));
    *firm = (ids[0] != 0).then_some(FirmId(ids[0]));
    *instrument = (ids[1] != 0).then_some(Locate(ids[1]));
    let mut letter = side.unwrap_or(0);
    walk.u8(&mut letter);
    *side = (letter != 0).then_some(letter);
    let mut group = group_id.map_or(NONE, u32::from);
    walk.u32(&mut group);
    *group_id = u16::try_from(group).ok();
    if group_id.is_none() && group != NONE {
        walk.refuse("a cancel's group is out of range");
    }
}

pub(crate) fn walk_cancel_reason(walk: &mut impl Walk, reason: &mut CancelReason) {
    let mut why = *reason as u8;
    walk.u8(&mut why);
    match CancelReason::from_u8(why) {
        Some(
            known @ (CancelReason::User
            | CancelReason::System
            | CancelReason::Supervisory
            | CancelReason::Closed
            | CancelReason::Withdrawn),
        ) => *reason = known,
        _ => walk.refuse("a sweep has an unknown cancel reason"),
    }
}
