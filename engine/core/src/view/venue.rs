//! Views of the day, firms and sessions.

use crate::state::bounds::Bounds;
use crate::state::cluster::admin_commands::CommandResult;
use crate::state::cluster::leader_state::LeaderState;
use crate::state::features::active::{FeatureState, Override};
use crate::state::features::registry::Feature;
use crate::state::features::stored_rule::StoredRule;
use crate::state::features::values::Features;
use crate::state::machine::{Counters, StateMachine};
use crate::state::market::calendar::Calendar;
use crate::state::risk::EntryState;
use crate::state::sessions::credential::{Access, Credential};
use crate::state::sessions::drop_copy::DropCopy;
use lockstep_record::command::SetDayTimes;
use lockstep_record::{ConnectionEpoch, FirmId, InstrumentId, Sequence, SessionId, StreamNumber, Term, Timestamp};

/// The trading day.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DayView {
    pub open: bool,
    /// YYYYMMDD of the open day, or of the last one; 0 = none yet.
    pub date: u32,
    /// ns since the Unix epoch.
    pub midnight: u64,
    pub session_name: [u8; 10],
    /// 0 = the log has had no recovery with possible data loss.
    pub timeline: u32,
    pub times: SetDayTimes,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FirmView {
    pub firm: FirmId,
    pub code: [u8; 4],
    /// The order entry state that the operator has set for the firm.
    pub entry: EntryState,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SessionView {
    pub session: SessionId,
    pub firm: FirmId,
    pub user: [u8; 6],
    pub connected: bool,
    /// The requests applied since its login through a gateway process. `None` for a direct connection, and once the
    /// connection can no longer be resumed. If it is set and the session is not connected, a resume is awaited.
    pub gateway_requests: Option<u64>,
    pub epoch: ConnectionEpoch,
    /// Number of the next message on the outbound stream.
    pub next_outbound: StreamNumber,
    pub open_orders: u32,
    pub order_entry: bool,
    /// The order entry state that the operator has set for the session.
    pub entry: EntryState,
    pub cancel_on_disconnect: bool,
    /// True if it trades for any firm.
    pub is_broker: bool,
    /// Sessions of one group do not trade with each other; 0 = the session is a group of its own.
    pub self_trade_group: u32,
    /// Self-trade prevention mode: `N`, `O`, `B`, `D`; 0 = none.
    pub self_trade_mode: u8,
    /// 0, or 1 if its executions carry the counterparty's firm.
    pub protocol_level: u8,
    /// False if the session cannot log in.
    pub has_password: bool,
    /// `None` for an order entry session.
    pub drop_copy: Option<DropCopy>,
}

impl StateMachine {
    pub fn bounds(&self) -> Bounds {
        self.bounds
    }

    pub fn features(&self) -> Features {
        self.features
    }

    /// Whether a feature is active, since when, what guards it, and what is planned.
    pub fn feature_state(&self, feature: &Feature) -> FeatureState {
        *self.active.get(feature)
    }

    /// The stored order rules, by number.
    pub fn rules(&self) -> &[StoredRule] {
        &self.order_rules.stored
    }

    /// Whether a swap of the rule in a slot should wait for the conversions of earlier ones. It differs between
    /// replicas, so it must not influence an outcome.
    pub fn has_full_rule_backlog(&self, slot: usize) -> bool {
        let slot = &self.order_rules.slots[slot];
        slot.instruments.has_full_backlog() || slot.firms.has_full_backlog()
    }

    /// The order rule in force in a slot, which is below [`RULE_SLOTS`](crate::RULE_SLOTS).
    pub fn rule_in_force(&self, slot: usize) -> Option<&StoredRule> {
        self.order_rules.rule_in(slot)
    }

    /// The order rules in force, in the order in which they decide.
    pub fn rules_in_force(&self) -> impl Iterator<Item = &StoredRule> {
        self.order_rules.in_force.iter().map(|(_, index)| &self.order_rules.stored[index])
    }

    /// An instrument's state under the rule in a slot. `None` without such a rule or instrument.
    pub fn rule_state(&self, slot: usize, id: InstrumentId) -> Option<lockstep_rule::State> {
        let id = self.instruments.locate(id);
        if self.instruments.is_defined(id) { self.order_rules.state(slot, id) } else { None }
    }

    /// A firm's code and its state under the rule in a slot. `None` if there is no such firm, or no rule with fields
    /// for firms.
    pub fn firm_rule_state(&self, slot: usize, firm: FirmId) -> Option<([u8; 4], lockstep_rule::State)> {
        if !self.firms.is_defined(firm) {
            return None;
        }
        Some((self.firms.code(firm), self.order_rules.firm_state(slot, firm)?))
    }

    /// The per-instrument overrides, sorted by feature and instrument.
    pub fn overrides(&self) -> &[Override] {
        self.active.overrides()
    }

    pub fn counters(&self) -> Counters {
        self.counters
    }

    /// The state of the last leader that served clients.
    pub fn leader_state(&self) -> LeaderState {
        self.leader_state
    }

    /// The result of the admin command with this idempotency key, if it is among the last `COMMAND_RESULTS_MAX`.
    pub fn command_result(&self, key: u64) -> Option<CommandResult> {
        self.command_results.completed(key)
    }

    pub fn last_term(&self) -> Term {
        self.applied.term
    }

    /// The last term in which the present timeline can have begun; 0 if the log is still on its first timeline. It is
    /// exact if the feature `corrections_0_4` has been active since the timeline began.
    pub fn timeline_term_max(&self) -> Term {
        let is_known = self.features.stores_timeline_term() || self.day.timeline == 0;
        if is_known { self.timeline_term } else { self.applied.term }
    }

    pub fn last_timestamp(&self) -> Timestamp {
        self.applied.timestamp
    }

    /// Number of live orders in all books.
    pub fn open_order_count(&self) -> u32 {
        self.pool.live()
    }

    /// Number of occupied price levels in all books, which `price_levels_max` limits.
    pub fn price_level_count(&self) -> u32 {
        self.pool.levels.occupied()
    }

    /// Bytes of memory per order of capacity, including its index entry and its share of the order
    /// counts, but not price levels.
    pub const fn bytes_per_order() -> usize {
        crate::book::OrderBook::bytes_per_order()
            + size_of::<crate::state::orders::order::Detail>()
            + crate::state::cancels::order_counts::OrderCounts::BYTES_PER_ORDER
    }

    pub fn day(&self) -> DayView {
        let crate::state::market::day::Day { open, date, midnight, session_name, timeline, times, .. } = self.day;
        DayView {
            open,
            date,
            midnight,
            session_name,
            timeline,
            times: SetDayTimes {
                times_from: times.from,
                evening_times_from: times.evening_from,
                date: times.date,
                evening_ms: times.evening_ms,
                early_ms: times.early_ms,
                _reserved: 0,
            },
        }
    }

    /// The trading calendar; `None` if the log has none yet.
    pub fn calendar(&self) -> Option<&Calendar> {
        self.calendar.is_set().then_some(&self.calendar)
    }

    /// The credential of a defined session.
    pub fn credential(&self, id: SessionId) -> Option<Credential> {
        self.sessions.find(id).map(|session| Credential {
            session: id,
            user: session.user,
            password: session.password,
            sequence: session.credential_sequence,
            other_user_until: session.other_user_until,
            access: match (session.drop_copy, session.entry) {
                (None, _) => Access::OrderEntry,
                (Some(scope), EntryState::Enabled) if scope.has_stream() => Access::DropCopy,
                (Some(_), _) => Access::Suspended,
            },
        })
    }

    /// The credentials in the order of their sequence and session, from those above `after` on.
    pub fn credentials_after(&self, after: (Sequence, SessionId)) -> impl Iterator<Item = Credential> + '_ {
        self.sessions.index.credentials_after(after).filter_map(|id| self.credential(id))
    }

    /// The last record that changed a credential or the calendar; 0 = none. Nodes keep copies of both outside the state
    /// machine, and refresh them when this increases.
    #[inline]
    pub fn access_sequence(&self) -> Sequence {
        self.sessions.credential_sequence.max(self.calendar.sequence)
    }

    /// Whether the venue has a definition: a calendar, a firm or an instrument. No configuration file seeds it then.
    pub fn is_seeded(&self) -> bool {
        self.calendar.is_set() || self.firm_count() != 0 || self.instruments.defined().next().is_some()
    }

    pub fn firm_count(&self) -> u32 {
        self.firms.ids.count
    }

    pub fn session_count(&self) -> u32 {
        self.sessions.ids.count
    }

    /// The id for a new firm: the one after the highest, or else the lowest unused one.
    pub fn free_firm_id(&self) -> Option<FirmId> {
        self.firms.ids.free(self.bounds.firms_max).map(FirmId)
    }

    /// Like [`Self::free_firm_id`].
    pub fn free_session_id(&self) -> Option<SessionId> {
        self.sessions.ids.free(self.bounds.sessions_max).map(SessionId)
    }

    /// The lowest id of a firm with this code, ignoring case.
    pub fn find_firm(&self, code: [u8; 4]) -> Option<FirmId> {
        self.firms.find_alike(code)
    }

    /// The session with this user, ignoring case.
    pub fn find_session(&self, user: [u8; 6]) -> Option<SessionId> {
        self.sessions.index.find(user.map(|letter| letter.to_ascii_uppercase()))
    }

    /// The session with the lowest id above `after` that may enter orders for this firm, or names it for drop copy.
    pub fn next_session_of(&self, firm: FirmId, after: SessionId) -> Option<SessionView> {
        self.session(self.sessions.index.next_of_firm(firm, after)?)
    }

    /// Defined firms by id.
    pub fn firms(&self) -> impl Iterator<Item = FirmView> + '_ {
        self.firms.defined().map(|(firm, code)| FirmView { firm, code, entry: self.risk.firm(firm).entry })
    }

    /// The order entry state that the operator has set for the whole venue.
    pub fn venue_entry(&self) -> EntryState {
        self.risk.entry
    }

    /// Returns whether the node itself rejects new orders because disk space is low. This is
    /// independent of operator commands.
    pub fn is_cancel_only(&self) -> bool {
        self.risk.node_entry != EntryState::Enabled
    }

    /// Defined sessions by id.
    pub fn sessions(&self) -> impl Iterator<Item = SessionView> + '_ {
        self.sessions.defined().filter_map(|id| self.session(id))
    }

    pub fn session(&self, id: SessionId) -> Option<SessionView> {
        self.sessions.find(id).map(|session| SessionView {
            session: id,
            firm: session.firm,
            user: session.user,
            connected: session.connected,
            gateway_requests: session.resumable().map(|it| it.requests),
            epoch: session.epoch,
            next_outbound: StreamNumber(session.next_outbound),
            open_orders: session.open_orders,
            order_entry: session.order_entry,
            entry: session.entry,
            cancel_on_disconnect: session.cancel_on_disconnect,
            is_broker: session.is_broker,
            self_trade_group: session.self_trade_group,
            self_trade_mode: session.self_trade_mode,
            protocol_level: session.level,
            has_password: session.password.is_set(),
            drop_copy: session.drop_copy,
        })
    }

    /// A defined firm.
    pub fn firm_of(&self, id: u32) -> Option<FirmView> {
        let firm = FirmId(id);
        let defined = self.firms.in_bounds(firm) && self.firms.is_defined(firm);
        defined.then(|| FirmView { firm, code: self.firms.code(firm), entry: self.risk.firm(firm).entry })
    }

    /// Firms for which a session may enter orders, or receives drop copy, in addition to its own. Empty if the session
    /// is not defined.
    pub fn session_permitted_firms(&self, id: SessionId) -> &[FirmId] {
        let session = self.sessions.find(id);
        session.map_or(&[], |s| &s.permitted[..usize::from(s.permitted_count)])
    }

    /// The last user reference number on a session's channel today; 0 = none.
    pub fn last_user_ref(&self, id: SessionId, channel: u8) -> u32 {
        let defined = self.sessions.find(id).is_some();
        if defined { self.sessions.channel(crate::state::sessions::session::owner(id, channel)).last } else { 0 }
    }
}
