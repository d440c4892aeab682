//! The sessions, with their connections and the request numbers of their channels.

use super::credential::walk_credential;
use crate::image::Loaded;
use crate::image::market::day::walk_timeline;
use crate::image::walk::{Reader, Walk, Writer, walk_flags};
use crate::state::machine::StateMachine;
use crate::state::sessions::channel::Channel;
use crate::state::sessions::drop_copy::DropCopy;
use crate::state::sessions::gateway::GatewayConnection;
use crate::state::sessions::session::{LEVEL_MAX, PERMITTED_FIRMS_MAX, Session, UNDEFINED, owner};
use lockstep_record::{FirmId, GatewayLogin, ResumeRefusal, Sequence, SessionId};

impl StateMachine {
    pub(crate) fn write_sessions(&self, writer: &mut Writer<'_>) {
        writer.put(self.sessions.defined().count() as u32);
        for id in self.sessions.defined() {
            writer.put(id.0);
            walk_session(writer, &mut self.sessions.get(id).clone());
            self.write_numbers(id, writer);
        }
    }

    pub(crate) fn read_sessions(&mut self, reader: &mut Reader<'_>) -> Loaded {
        let mut last = SessionId(0);
        for _ in 0..reader.get()? {
            let id = SessionId(reader.get()?);
            let mut session = UNDEFINED;
            walk_session(reader, &mut session);
            reader.check()?;
            if id <= last || !self.sessions.in_bounds(id) {
                return Err(reader.invalid("a session id is out of order or out of range"));
            }
            if !session.firms().all(|firm| self.firms.is_defined(firm)) {
                return Err(reader.invalid("a session has a firm that is not defined"));
            }
            if session.is_broker && (!self.features.corrections_0_4 || session.drop_copy.is_some()) {
                return Err(reader.invalid("a session is a broker without the feature, or also a drop copy session"));
            }
            if session.level != 0 && !self.features.attribution {
                return Err(reader.invalid("a session has a protocol level without the feature"));
            }
            if self.sessions.index.find(session.user).is_some() {
                return Err(reader.invalid("two sessions have the same user"));
            }
            session.defined = true;
            let newest = &mut self.sessions.credential_sequence;
            *newest = session.credential_sequence.max(*newest);
            let level = core::mem::take(&mut session.level);
            *self.sessions.get_mut(id) = session;
            self.sessions.reindex(id, &UNDEFINED);
            self.sessions.set_level(id, level);
            self.sessions.set_reconnect_by(id, session.reconnect_by);
            self.read_numbers(id, reader)?;
            last = id;
        }
        Ok(())
    }

    /// Writes the last number of each channel that was used today, by channel.
    pub(crate) fn write_numbers(&self, id: SessionId, writer: &mut Writer<'_>) {
        let channels = (0..=u8::MAX).map(|index| (index, self.sessions.channel(owner(id, index))));
        let used = channels.filter(|(_, channel)| channel.last != 0);
        writer.put(used.clone().count() as u32);
        for (mut index, mut channel) in used {
            walk_channel(writer, &mut index, &mut channel);
        }
    }

    fn read_numbers(&mut self, id: SessionId, reader: &mut Reader<'_>) -> Loaded {
        let mut above = 0;
        for _ in 0..reader.get()? {
            let mut index = 0;
            let mut channel = Channel::default();
            walk_channel(reader, &mut index, &mut channel);
            reader.check()?;
            if u32::from(index) < above || channel.last == 0 {
                return Err(reader.invalid("a channel is out of order or its last number is 0"));
            }
            above = u32::from(index) + 1;
            self.sessions.set_channel(owner(id, index), channel);
        }
        Ok(())
    }

    /// Writes what each session keeps between its account queries.
    pub(crate) fn write_query_states(&self, writer: &mut Writer<'_>) {
        for id in self.sessions.defined() {
            writer.u64(&mut self.sessions.balances_paid_at[id.0 as usize].0.clone());
            writer.flag(&mut self.sessions.wants_terms[id.0 as usize].clone());
        }
    }

    pub(crate) fn read_query_states(&mut self, reader: &mut Reader<'_>) {
        for id in (1..self.sessions.id_end()).map(SessionId) {
            if self.sessions.get(id).defined {
                reader.u64(&mut self.sessions.balances_paid_at[id.0 as usize].0);
                reader.flag(&mut self.sessions.wants_terms[id.0 as usize]);
            }
        }
    }
}

pub(crate) fn walk_session(walk: &mut impl Walk, session: &mut Session) {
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
        walk_drop_copy(walk, drop_copy);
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
    walk_permitted_firms(walk, permitted, permitted_count);
    walk.u32(disabled);
    walk.u32(self_trade_group);
    walk.u8(self_trade_mode);
    walk.u64(&mut restate_from.0);
}

fn walk_drop_copy(walk: &mut impl Walk, drop_copy: &mut Option<DropCopy>) {
    let mut letter = drop_copy.map_or(0, |scope| scope as u8);
    walk.u8(&mut letter);
    *drop_copy = DropCopy::from_u8(letter);
    if drop_copy.is_none() {
        walk.refuse("a session has an unknown drop copy entitlement");
    }
}

fn walk_permitted_firms(walk: &mut impl Walk, permitted: &mut [FirmId; PERMITTED_FIRMS_MAX], permitted_count: &mut u8) {
    walk.u8(permitted_count);
    if usize::from(*permitted_count) > PERMITTED_FIRMS_MAX {
        walk.refuse("a session has too many permitted firms");
        *permitted_count = 0;
    }
    for firm in &mut permitted[..usize::from(*permitted_count)] {
        walk.u32(&mut firm.0);
    }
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

fn walk_channel(walk: &mut impl Walk, index: &mut u8, channel: &mut Channel) {
    let Channel { last, wrapped } = channel;
    walk.u8(index);
    walk.u32(last);
    walk.flag(wrapped);
}
