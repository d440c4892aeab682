//! Sessions (OUCH ports): their message numbers in both directions, their connections and their live orders.
//!
//! Sessions are in tables by session id, so that the hot path needs no hash lookup.

mod deadlines;
mod index;

use crate::state::cancels::order_counts::OrderCounts;
use crate::state::cancels::sweep::Sweeps;
use crate::state::definition::firm::FirmDefaults;
use crate::state::definition::used_ids::UsedIds;
use crate::state::features::values::Features;
use crate::state::orders::order::Detail;
use crate::state::risk::EntryState;
use crate::state::sessions::broker_orders::BrokerOrders;
use crate::state::sessions::channel::Channel;
use crate::state::sessions::credential::PasswordHash;
use crate::state::sessions::drop_copy::DropCopy;
use crate::state::sessions::gateway::GatewayConnection;
use crate::state::sessions::session::index::SessionIndex;
use crate::state::timers::Timers;
use crate::table::{NONE, Progress, grow_in_steps};
use alloc::vec::Vec;
use core::hint::select_unpredictable;
use lockstep_prefetch::{prefetch_if_present, prefetch_line};
use lockstep_record::event::UserRef;
use lockstep_record::{ConnectionEpoch, FirmId, Gateway, Locate, ResumeRefusal, Sequence, SessionId, Timestamp};

/// Highest protocol level of a session.
pub const LEVEL_MAX: u8 = 1;

/// Highest number of firms for which a session may enter orders, in addition to its own.
pub const PERMITTED_FIRMS_MAX: usize = 16;

const CHANNELS: usize = 256;

/// A session. The first cache line has everything that the hot path reads and writes.
#[derive(Clone, Copy, Debug)]
#[repr(C, align(64))]
pub(crate) struct Session {
    /// Number of the next message on the outbound stream.
    pub next_outbound: u64,
    /// The order entry agent's handle of the current connection.
    pub connection: u64,
    /// Number of logins and resumes so far.
    pub epoch: ConnectionEpoch,
    /// Last user reference number on channel 0; 0 = none yet. Once that channel has wrapped, it is
    /// `u32::MAX`, so that every request leaves the hot path; see [`Sessions::channel`].
    pub number: u32,
    pub firm: FirmId,
    /// First of its live orders, oldest order reference first.
    pub first_order: u32,
    pub last_order: u32,
    pub open_orders: u32,
    /// Firms for which the client has disabled order entry: bit *i* stands for the *i*-th firm of `firms`.
    pub disabled: u32,
    /// Sessions of one group do not trade with each other; 0 = the session is a group of its own.
    pub self_trade_group: u32,
    /// First of its market-maker protections, by group.
    pub first_protection: u32,
    pub gateway: Gateway,
    /// Self-trade prevention mode in its definition: `N`, `O`, `B`, `D`; 0 = none.
    pub self_trade_mode: u8,
    /// The mode of orders which choose none: its own, the venue's, or `D` for a broker. It is derived.
    pub default_self_trade_mode: u8,
    pub permitted_count: u8,
    pub defined: bool,
    /// True if a connection of the current epoch exists.
    pub connected: bool,
    /// True if it trades for any firm, and must name one in each order (`matching/sessions/broker.rs`).
    pub is_broker: bool,
    /// True if the definition permits it to enter and replace orders.
    pub order_entry: bool,
    /// The order entry state that the operator has set.
    pub entry: EntryState,
    /// True if its requests leave the hot path for `matching/risk/screening.rs`. It is derived, and matters only while
    /// the session is connected.
    pub is_screened: bool,
    /// Its protocol level: 0, or 1 if its executions carry the counterparty.
    pub level: u8,
    pub permitted: [FirmId; PERMITTED_FIRMS_MAX],
    pub user: [u8; 6],
    /// True from a change of its user until the next login. That user's message numbers belong to another session's
    /// stream.
    pub has_new_user: bool,
    /// Set for a drop copy session, which has no connection, no orders and no outbound stream here.
    pub drop_copy: Option<DropCopy>,
    /// The timeline of its last login. On another one, its client's message numbers may belong to a session that has
    /// ended.
    pub timeline: u32,
    /// Date of the last day on which another user had this id; 0 = none. This user must not read the streams up to that
    /// day.
    pub other_user_until: u32,
    /// The first message of the current stream that this user may read. It is above 1 only if the user changed after a
    /// day roll, when the stream held earlier days of the other user.
    pub first_readable: u64,
    /// Set if its connection ended with a leader, a day or a gateway's link, and it has not reconnected: when it loses
    /// its orders. `NEVER` = no deadline yet; the next term or day sets one. Change it only with
    /// [`Sessions::set_reconnect_by`].
    pub reconnect_by: Option<Timestamp>,
    /// `None` if its latest login was direct.
    pub through_gateway: Option<GatewayConnection>,
    /// See [`Credential::sequence`](crate::Credential::sequence).
    pub credential_sequence: Sequence,
    pub password: PasswordHash,
    pub cancel_on_disconnect: bool,
    /// One bit for each channel: [`Channel::wrapped`].
    pub wrapped: [u64; CHANNELS / 64],
    /// The earliest time at which its open orders may be restated again.
    pub restate_from: Timestamp,
}

const _: () = assert!(core::mem::offset_of!(Session, permitted) <= 64 && size_of::<Session>() == 448);

const _: () = assert!(PERMITTED_FIRMS_MAX < u32::BITS as usize);

pub(crate) const UNDEFINED: Session = Session {
    next_outbound: 1,
    connection: 0,
    epoch: ConnectionEpoch(0),
    number: 0,
    firm: FirmId(0),
    first_order: NONE,
    last_order: NONE,
    open_orders: 0,
    disabled: 0,
    self_trade_group: 0,
    first_protection: NONE,
    gateway: Gateway(0),
    self_trade_mode: 0,
    default_self_trade_mode: 0,
    permitted_count: 0,
    defined: false,
    connected: false,
    is_broker: false,
    cancel_on_disconnect: false,
    order_entry: false,
    entry: EntryState::Enabled,
    is_screened: false,
    level: 0,
    permitted: [FirmId(0); PERMITTED_FIRMS_MAX],
    user: [b' '; 6],
    other_user_until: 0,
    first_readable: 1,
    has_new_user: false,
    drop_copy: None,
    timeline: 0,
    reconnect_by: None,
    through_gateway: None,
    credential_sequence: Sequence(0),
    password: PasswordHash::NONE,
    wrapped: [0; CHANNELS / 64],
    restate_from: Timestamp(0),
};

impl Session {
    /// Its connection through a gateway process, unless that has ended.
    pub fn resumable(&self) -> Option<GatewayConnection> {
        self.through_gateway.filter(|it| it.ended.is_none())
    }

    /// Returns whether the session has ever had a connection. The epoch wraps around, so it can also be 0 during a
    /// connection.
    pub fn has_logged_in(&self) -> bool {
        self.epoch != ConnectionEpoch(0) || self.connected
    }

    /// Makes later resumes fail. The first reason is kept.
    pub fn void_token(&mut self, why: ResumeRefusal) {
        if let Some(connection) = &mut self.through_gateway {
            connection.ended.get_or_insert(why);
        }
    }

    /// The session's own firm, then the permitted ones.
    pub fn firms(&self) -> impl Iterator<Item = FirmId> + '_ {
        let permitted = &self.permitted[..usize::from(self.permitted_count)];
        core::iter::once(self.firm).chain(permitted.iter().copied())
    }

    /// Returns whether the client has disabled order entry for a firm.
    #[inline(always)]
    pub fn is_disabled(&self, firm: FirmId) -> bool {
        self.disabled != 0 && self.mask_of(firm) & self.disabled != 0
    }

    /// The bits of a firm. There are several if the definition names the firm more than once.
    pub fn mask_of(&self, firm: FirmId) -> u32 {
        let bits = self.firms().enumerate().filter(|(_, own)| *own == firm);
        bits.fold(0, |mask, (at, _)| mask | 1 << at)
    }
}

#[derive(Debug)]
pub(crate) struct Sessions {
    /// By session id; entry 0 is never used.
    table: Vec<Session>,
    pub index: SessionIndex,
    pub ids: UsedIds,
    /// The index of [`Session::reconnect_by`].
    deadlines: Timers,
    /// Last user reference number of each owner (session and channel); 0 = none yet. Channel 0
    /// is here only once it has wrapped.
    numbers: Vec<u32>,
    /// By session id: when the cost of its earlier balance queries is paid off (`matching/orders/account_query.rs`).
    pub balances_paid_at: Vec<Timestamp>,
    /// By session id: whether it gets Session Terms at the start of each day and timeline.
    pub wants_terms: Vec<bool>,
    /// Incremental mass cancels in progress.
    pub sweeps: Sweeps,
    /// Counts the orders in the sessions' lists.
    pub order_counts: OrderCounts,
    pub broker_orders: BrokerOrders,
    /// Number of sessions with a protocol level above 0.
    with_level: u32,
    /// The highest `credential_sequence` of all sessions.
    pub credential_sequence: Sequence,
    pub firm_defaults: FirmDefaults,
}

/// The value that an order stores for its session and channel.
#[inline(always)]
pub(crate) fn owner(session: SessionId, channel: u8) -> u32 {
    session.0 << 8 | u32::from(channel)
}

/// The session of an order's owner.
#[inline(always)]
pub(crate) fn owner_session(owner: u32) -> SessionId {
    SessionId(owner >> 8)
}

/// The client's reference for an order: its user reference number and channel.
#[inline(always)]
pub(crate) fn owner_ref(owner: u32, number: u32) -> UserRef {
    UserRef { number, index: owner as u8 }
}

impl Sessions {
    pub fn new() -> Self {
        Self {
            table: Vec::new(),
            index: SessionIndex::default(),
            ids: UsedIds::default(),
            deadlines: Timers::new(),
            numbers: Vec::new(),
            balances_paid_at: Vec::new(),
            wants_terms: Vec::new(),
            sweeps: Sweeps::new(),
            order_counts: OrderCounts::new(),
            broker_orders: BrokerOrders::default(),
            with_level: 0,
            firm_defaults: FirmDefaults::default(),
            credential_sequence: Sequence(0),
        }
    }

    /// Returns whether any session has a protocol level above 0.
    #[inline(always)]
    pub fn have_levels(&self) -> bool {
        self.with_level != 0
    }

    /// Sets a session's protocol level.
    pub fn set_level(&mut self, id: SessionId, level: u8) {
        let before = core::mem::replace(&mut self.get_mut(id).level, level);
        self.with_level += u32::from(level != 0);
        self.with_level -= u32::from(before != 0);
    }

    /// Resets all sessions to protocol level 0.
    pub fn end_levels(&mut self) {
        self.table.iter_mut().for_each(|session| session.level = 0);
        self.with_level = 0;
    }

    pub fn grow(&mut self, sessions_max: u32, progress: Progress<'_>) {
        let length = sessions_max as usize + 1;
        grow_in_steps(&mut self.table, length, UNDEFINED, progress);
        self.deadlines.grow(sessions_max);
        self.balances_paid_at.resize(self.table.len(), Timestamp(0));
        self.wants_terms.resize(self.table.len(), false);
        grow_in_steps(&mut self.numbers, length * CHANNELS, 0, progress);
    }

    /// Prefetches a session's first cache line; see `apply/look_ahead.rs`.
    #[inline(always)]
    pub fn warm(&self, id: SessionId) {
        prefetch_if_present(&self.table, id.0 as usize);
    }

    /// Prefetches what the start of a grace period reads. The id need not be valid.
    #[inline]
    fn warm_for_grace(&self, id: SessionId) {
        if let Some(session) = self.table.get(id.0 as usize) {
            prefetch_line(session);
            prefetch_line(&session.reconnect_by);
            prefetch_line(&session.through_gateway);
        }
    }

    /// The firm and the last order of a session. The id need not be valid; see `apply/look_ahead.rs`.
    #[inline(always)]
    pub fn peek(&self, id: SessionId) -> (FirmId, u32) {
        let session = self.table.get(id.0 as usize);
        session.map_or((FirmId(0), NONE), |session| (session.firm, session.last_order))
    }

    /// The session, if it is defined.
    #[inline(always)]
    pub fn find(&self, id: SessionId) -> Option<&Session> {
        self.table.get(id.0 as usize).filter(|session| session.defined)
    }

    /// A session. The caller has checked that the id is in range.
    #[inline(always)]
    pub fn get(&self, id: SessionId) -> &Session {
        &self.table[id.0 as usize]
    }

    #[inline(always)]
    pub fn get_mut(&mut self, id: SessionId) -> &mut Session {
        &mut self.table[id.0 as usize]
    }

    /// Returns whether an id is in range.
    pub fn in_bounds(&self, id: SessionId) -> bool {
        id != SessionId::NONE && (id.0 as usize) < self.table.len()
    }

    /// Ids of the defined sessions, in ascending order.
    pub fn defined(&self) -> impl Iterator<Item = SessionId> + '_ {
        #[cfg(test)]
        lockstep_test_support::count_scan();
        let table = self.table.iter().zip(0..);
        table.filter(|(session, _)| session.defined).map(|(_, id)| SessionId(id))
    }

    /// The highest id plus one.
    pub fn id_end(&self) -> u32 {
        #[cfg(test)]
        lockstep_test_support::count_scan();
        self.table.len() as u32
    }

    /// Updates the index and the used ids after a session's definition or credential has changed. `before` is its entry
    /// before the change.
    pub fn reindex(&mut self, id: SessionId, before: &Session) {
        if before.defined {
            self.index.remove(id, before);
        } else {
            self.ids.add(id.0, |id| self.table.get(id as usize).is_some_and(|session| session.defined));
        }
        self.index.insert(id, &self.table[id.0 as usize]);
    }

    /// Whether the index and the used ids agree with the table.
    pub fn is_indexed(&self) -> bool {
        let mut index = SessionIndex::default();
        let mut ids = UsedIds::default();
        for id in self.defined() {
            if index.find(self.get(id).user).is_some() {
                return false;
            }
            index.insert(id, self.get(id));
            ids.add(id.0, |id| self.find(SessionId(id)).is_some());
        }
        index == self.index && ids == self.ids
    }

    /// The state of an owner's channel.
    pub fn channel(&self, owner: u32) -> Channel {
        let session = self.get(owner_session(owner));
        let index = usize::from(owner as u8);
        let wrapped = session.wrapped[index / 64] >> (index % 64) & 1 != 0;
        let last = if index == 0 && !wrapped { session.number } else { self.numbers[owner as usize] };
        Channel { last, wrapped }
    }

    /// Sets the state of an owner's channel. Only [`Self::begin_day`] undoes a wrap.
    pub fn set_channel(&mut self, owner: u32, Channel { last, wrapped }: Channel) {
        let session = self.get_mut(owner_session(owner));
        let index = usize::from(owner as u8);
        session.wrapped[index / 64] |= u64::from(wrapped) << (index % 64);
        if index == 0 {
            session.number = if wrapped { u32::MAX } else { last };
        }
        self.numbers[owner as usize] = last;
    }

    /// Returns whether a number is above the last one of a channel that has not wrapped. Such a
    /// number is new, and no live order has it.
    #[inline(always)]
    pub fn is_unused(&self, owner: u32, number: u32) -> bool {
        if owner as u8 == 0 {
            number > self.get(owner_session(owner)).number
        } else {
            let channel = self.channel(owner);
            !channel.wrapped && number > channel.last
        }
    }

    /// Marks a new number as used.
    #[inline(always)]
    pub fn consume(&mut self, owner: u32, number: u32) {
        let wrapped = !self.is_unused(owner, number);
        if owner as u8 == 0 && !wrapped {
            self.get_mut(owner_session(owner)).number = number;
        } else {
            self.set_channel(owner, Channel { last: number, wrapped });
        }
    }

    /// Begins a day: message numbers start again in both directions, and order entry is enabled for every firm.
    pub fn begin_day(&mut self) {
        self.numbers.fill(0);
        for session in &mut self.table {
            session.next_outbound = 1;
            session.first_readable = 1;
            session.number = 0;
            session.wrapped = [0; CHANNELS / 64];
            session.disabled = 0;
        }
    }

    /// Begins new outbound streams within a day.
    pub fn begin_streams(&mut self) {
        self.sweeps.restatements.clear();
        for session in &mut self.table {
            session.next_outbound = 1;
            session.first_readable = 1;
        }
    }

    /// See [`Session::void_token`].
    pub fn void_tokens(&mut self, why: ResumeRefusal) {
        for session in &mut self.table {
            session.void_token(why);
        }
    }

    /// Adds an order at the end of its session's list. It must have the highest order reference.
    #[inline(always)]
    pub fn link(&mut self, details: &mut [Detail], id: SessionId, instrument: Locate, slot: u32) {
        let session = &mut self.table[id.0 as usize];
        let last = session.last_order;
        session.last_order = slot;
        session.open_orders += 1;
        session.first_order = select_unpredictable(last == NONE, slot, session.first_order);
        neighbour(details, last).next = slot;
        let detail = &mut details[slot as usize];
        detail.prev = last;
        detail.next = NONE;
        self.order_counts.enter(id, instrument, detail);
        if session.is_broker || !self.sweeps.restatements.is_empty() {
            self.link_slow(id, detail.firm(), slot);
        }
    }

    #[cold]
    #[inline(never)]
    fn link_slow(&mut self, id: SessionId, firm: FirmId, slot: u32) {
        if self.get(id).is_broker {
            self.broker_orders.push(firm, slot);
        }
        // A restatement that has reached the end of the session's list, but has not ended yet, continues with `slot`.
        for restatement in &mut self.sweeps.restatements {
            if restatement.slot == NONE && owner_session(restatement.owner) == id {
                restatement.slot = slot;
            }
        }
    }

    /// Returns whether an aggressor with a self-trade prevention mode and a resting order belong to one party. Each is
    /// given by its owner and its detail.
    #[inline(always)]
    pub fn same_party(&self, aggressor: (u32, &Detail), resting: (u32, &Detail)) -> bool {
        let one = owner_session(aggressor.0);
        let other = owner_session(resting.0);
        let session = self.get(one);
        let is_same_firm = aggressor.1.firm() == resting.1.firm();
        if session.is_broker || self.get(other).is_broker {
            return is_same_firm;
        }
        if self.firm_defaults.self_trade_mode != 0 {
            // The venue's mode must not keep the permitted firms of one session from trading with each other.
            if is_same_firm || (session.self_trade_mode == 0 && aggressor.1.options.self_trade() == 0) {
                return is_same_firm;
            }
        }
        let group = session.self_trade_group;
        one == other || (group != 0 && group == self.get(other).self_trade_group)
    }

    /// Removes an order from its session's list.
    #[inline(always)]
    pub fn unlink(&mut self, details: &mut [Detail], id: SessionId, instrument: Locate, slot: u32) {
        let detail = &details[slot as usize];
        self.order_counts.leave(id, instrument, detail);
        let Detail { next, prev, .. } = *detail;
        let session = &mut self.table[id.0 as usize];
        session.open_orders -= 1;
        session.first_order = select_unpredictable(prev == NONE, next, session.first_order);
        session.last_order = select_unpredictable(next == NONE, prev, session.last_order);
        neighbour(details, prev).next = next;
        neighbour(details, next).prev = prev;
        if session.is_broker || self.sweeps.any() {
            self.unlink_slow(id, &details[slot as usize], slot);
        }
    }

    #[cold]
    #[inline(never)]
    fn unlink_slow(&mut self, id: SessionId, detail: &Detail, slot: u32) {
        if self.get(id).is_broker {
            self.broker_orders.remove(detail.firm(), slot);
        }
        self.sweeps.skip(slot, detail.next);
    }

    /// Returns whether a session may begin another sweep, of one firm or of all. For a broker, the session's limit
    /// applies to each customer.
    pub fn may_sweep(&self, id: SessionId, firm: Option<FirmId>, features: &Features) -> bool {
        let is_broker = self.find(id).is_some_and(|session| session.is_broker);
        let of_sessions = self.sweeps.queue.iter().filter(|sweep| !sweep.is_venue_wide());
        let own = of_sessions.clone().filter(|sweep| sweep.session == id && (!is_broker || sweep.filter.firm == firm));
        of_sessions.count() < features.sweeps_max as usize && own.count() < features.sweeps_of_session_max as usize
    }
}

/// The details of an order, or the dummy entry at the end for `NONE`. So a link can be written without a branch on
/// whether there is a neighbour.
#[inline(always)]
fn neighbour(details: &mut [Detail], slot: u32) -> &mut Detail {
    let dummy = details.len() - 1;
    &mut details[(slot as usize).min(dummy)]
}
