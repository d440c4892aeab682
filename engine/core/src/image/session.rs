//! Sessions and their sweeps.

use super::Walk;
use super::access::walk_credential;
use super::venue::walk_timeline;
use super::walk::walk_flags;
use crate::state::channel::Channel;
use crate::state::drop_copy::DropCopy;
use crate::state::gateway::GatewayConnection;
use crate::state::session::{LEVEL_MAX, PERMITTED_FIRMS_MAX, Session, Sessions, owner_session};
use crate::state::sweep::{OrderFilter, Restatement, Sweep};
use crate::table::NONE;
use lockstep_record::event::CancelReason;
use lockstep_record::{FirmId, GatewayLogin, Locate, ResumeRefusal, Sequence};

pub(super) fn walk_session(walk: &mut impl Walk, session: &mut Session) {
    let Session {
        defined: _, // only defined sessions are written
        connected,
        is_broker,
        cancel_on_disconnect,
        order_entry,
        entry,
        is_screened: _,      // derived when its throttle is read
        first_protection: _, // the list is written after the session
        gateway,
        epoch,
        number: _, // written with the other channels
        wrapped: _,
        restate_from,
        connection,
        next_outbound,
        firm,
        first_order: _, // the list is rebuilt from the live orders by reference
        last_order: _,
        open_orders: _,
        user,
        other_user_until,
        first_readable,
        has_new_user,
        drop_copy,
        timeline,
        reconnect_by,
        through_gateway,
        credential_sequence,
        password,
        permitted,
        permitted_count,
        disabled,
        self_trade_group,
        self_trade_mode,
        default_self_trade_mode: _, // derived
        level,
    } = session;
    walk.flag(connected);
    walk.flag(cancel_on_disconnect);
    walk.flag(order_entry);
    entry.walk(walk);
    let mut awaits_reconnect = reconnect_by.is_some();
    let mut has_gateway = through_gateway.is_some();
    let mut has_level = *level != 0;
    let mut has_credential = *credential_sequence != Sequence(0);
    let mut has_timeline = *timeline != 0;
    let mut has_drop_copy = drop_copy.is_some();
    walk_flags(
        walk,
        [
            &mut awaits_reconnect,
            &mut has_gateway,
            &mut has_level,
            &mut has_timeline,
            has_new_user,
            &mut has_credential,
            &mut has_drop_copy,
            is_broker,
        ],
    );
    if has_credential {
        walk_credential(walk, credential_sequence, password);
    }
    if has_timeline {
        walk_timeline(walk, timeline);
    }
    if has_drop_copy {
        let mut letter = drop_copy.map_or(0, |scope| scope as u8);
        walk.u8(&mut letter);
        *drop_copy = DropCopy::from_u8(letter);
        if drop_copy.is_none() {
            walk.refuse("a session has an unknown drop copy entitlement");
        }
    }
    if awaits_reconnect {
        walk.u64(&mut reconnect_by.get_or_insert_default().0);
    }
    if has_gateway {
        let unread = GatewayConnection::new(GatewayLogin { token: 0, grace_ns: 0 });
        walk_gateway_connection(walk, through_gateway.get_or_insert(unread));
    }
    if has_level {
        walk.u8(level);
        if !(1..=LEVEL_MAX).contains(level) {
            walk.refuse("a session has a protocol level that does not exist");
        }
    }
    walk.u16(&mut gateway.0);
    walk.u32(&mut epoch.0);
    walk.u64(connection);
    walk.u64(next_outbound);
    walk.u32(&mut firm.0);
    walk.bytes(user);
    walk.u32(other_user_until);
    walk.u64(first_readable);
    if !(1..=*next_outbound).contains(first_readable) {
        walk.refuse("a session's first readable message is not in its stream");
    }
    walk.u8(permitted_count);
    if usize::from(*permitted_count) > PERMITTED_FIRMS_MAX {
        walk.refuse("a session has too many permitted firms");
        *permitted_count = 0;
    }
    for firm in &mut permitted[..usize::from(*permitted_count)] {
        walk.u32(&mut firm.0);
    }
    walk.u32(disabled);
    walk.u32(self_trade_group);
    walk.u8(self_trade_mode);
    walk.u64(&mut restate_from.0);
}

fn walk_gateway_connection(walk: &mut impl Walk, connection: &mut GatewayConnection) {
    let GatewayConnection { login: GatewayLogin { token, grace_ns }, requests, ended } = connection;
    walk.u64(token);
    walk.u64(grace_ns);
    walk.u64(requests);
    let mut why = ended.map_or(0, |why| why as u8);
    walk.u8(&mut why);
    *ended = ResumeRefusal::from_u8(why);
    if *token == 0 || (why != 0 && ended.is_none()) {
        walk.refuse("a connection through a gateway has no token, or ended for an unknown reason");
    }
}

pub(super) fn walk_channel(walk: &mut impl Walk, index: &mut u8, channel: &mut Channel) {
    let Channel { last, wrapped } = channel;
    walk.u8(index);
    walk.u32(last);
    walk.flag(wrapped);
}

/// Walks a restatement. `next` is as in [`walk_sweep`].
pub(super) fn walk_restatement(
    walk: &mut impl Walk,
    restatement: &mut Restatement,
    next: &mut (u32, u32),
    sessions: &Sessions,
) {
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

/// Walks a sweep. `next` is the key of the order that it visits next, or (0, 0) if there is none.
pub(super) fn walk_sweep(walk: &mut impl Walk, sweep: &mut Sweep, next: &mut (u32, u32)) {
    let Sweep {
        session,
        filter,
        reason,
        last_reference,
        slot: _, // found by its key
    } = sweep;
    let OrderFilter { firm, instrument, side, group_id } = filter;
    walk.u32(&mut session.0);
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
    let mut why = *reason as u8;
    walk.u8(&mut why);
    match why {
        b'U' => *reason = CancelReason::User,
        b'Z' => *reason = CancelReason::System,
        b'E' => *reason = CancelReason::Closed,
        b'W' => *reason = CancelReason::Withdrawn,
        _ => walk.refuse("a sweep has an unknown cancel reason"),
    }
    walk.u64(last_reference);
    walk.u32(&mut next.0);
    walk.u32(&mut next.1);
}
