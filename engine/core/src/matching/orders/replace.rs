//! Replace Order: exchanges a live order for a new one.
//!
//! The first case that applies decides (`docs/reference/matching.md`, "Replace"):
//! - The original is not live, or the new number is already used: no response.
//! - A live order has the new number, or the original cannot be cancelled now: Rejected; the new
//!   number is consumed and the original stays.
//! - The request is stale: the original is cancelled and the new number stays free.
//! - It states another scale: as in the second case.
//! - It asks to keep the priority, and only lowers the quantity: Replaced, with the same order reference.
//! - The new values are invalid: as for a stale request.
//! - The replacement exceeds a limit, or the order rule rejects it: as in the second case.
//! - Otherwise: Replaced.

use crate::book::pool::Order;
use crate::matching::features::order_rule::RuleReject;
use crate::matching::orders::entry::echo_of;
use crate::matching::reports::outbox::Outbox;
use crate::matching::request::admission::{Admitted, Letters, OrderRequest};
use crate::matching::request::aggressor::Aggressor;
use crate::matching::request::options::{ECHO_LENGTH_MAX, Options};
use crate::matching::request::reject::cold;
use crate::state::definition::instrument::Instrument;
use crate::state::machine::StateMachine;
use crate::state::market::trading_state::TradingState;
use crate::state::orders::order::Detail;
use crate::state::sessions::session::{owner, owner_session};
use crate::table::NONE;
use lockstep_record::command::ArchivedReplaceOrder;
use lockstep_record::event::{BookEvent, CancelReason, Event, EventSink, NullSink, RejectReason, Replaced};
use lockstep_record::ouch::{customer, display, flag, tif};
use lockstep_record::{ClientOrderId, Locate, OrderReference, PartTag, Parts, Quantity, SessionId, Timestamp};

impl StateMachine {
    pub(crate) fn replace_order<S: EventSink>(
        &mut self,
        session: SessionId,
        body: &ArchivedReplaceOrder,
        options: &Options,
        out: &mut Outbox<'_, S>,
    ) {
        let owner = owner(session, options.user_ref_idx);
        let number = body.user_ref_num.to_native();
        let slot = self.pool.find(owner, body.original_user_ref_num.to_native());
        let swept = slot != NONE && self.cancel_if_pending(slot, out);
        if slot == NONE || swept {
            self.counters.silent += 1;
            return;
        }
        if !self.sessions.is_unused(owner, number)
            && !self.admit_reused_number(owner, number, &body.client_order_id, out)
        {
            return;
        }
        let order = *self.pool.order(slot);
        let original = self.details[slot as usize];
        let instrument = order.instrument();
        let listing = self.instruments.get(instrument);
        if let Err(reason) = self.may_replace(session, listing, &original) {
            if reason == RejectReason::Stale {
                // The client no longer wants the original, and may no longer want the replacement.
                return self.cancel_live(slot, CancelReason::User, out);
            }
            self.sessions.consume(owner, number);
            self.reject(owner, number, reason, body.client_order_id, out);
            return;
        }
        if self.has_other_scale(instrument, options) {
            self.sessions.consume(owner, number);
            return self.reject(owner, number, RejectReason::ScaleMismatch, body.client_order_id, out);
        }
        let (options, request) = self.replacement(&original, slot, body, options);
        if options.keep_priority == flag::YES
            && let Some(open) = self.reduced_open(slot, &request, &options)
        {
            return self.replace_in_place(slot, body, open, &options, out);
        }
        let Some((admitted, letters)) = self.check_replacement(&order, &request, &options) else {
            self.cancel_live(slot, CancelReason::User, out);
            return;
        };
        self.sessions.consume(owner, number);
        let whose = (session, original.firm(), instrument);
        let within = self.check_limits(whose, &request, &admitted, &options, Some(slot));
        let is_full = self.lacks_capacity(&order, &original, &admitted)
            || self.would_take_reserved_room(instrument, &admitted, request.price, &options);
        let fits = if is_full { Err(cold(RejectReason::BookFull)) } else { within };
        if let Err(reason) = fits {
            self.reject(owner, number, reason, body.client_order_id, out);
            return;
        }
        if self.features.has_order_rule
            && let subject = self.rule_subject(original.firm(), instrument, admitted.stop_side(), &options)
            && let Err(RuleReject { slot, reason }) = self.apply_order_rule(subject, &request, &mut out.digest)
        {
            self.report_rejecting_rule(slot, out.sink);
            self.reject(owner, number, reason, body.client_order_id, out);
            if self.active.is_guarded {
                self.count_reject(session, subject.firm, reason, |machine| {
                    machine.would_rules_accept(subject, &request)
                });
            }
            return;
        }
        self.publish_order(slot, out, |original| BookEvent::Replaced {
            original,
            replacement: OrderReference(self.last.reference + 1),
        });
        self.remove_live(slot);
        let detail = Detail::new(letters, original.firm(), body.client_order_id);
        let replacing = Replacing { original: order.number, executed: order.executed, instrument };
        self.enter_replacement(&replacing, owner, number, &request, &admitted, detail, &options, out);
    }

    /// Builds the replacement from its own values and options, inheriting those that it omits.
    #[inline(always)]
    fn replacement<'a>(
        &self,
        original: &Detail,
        slot: u32,
        body: &ArchivedReplaceOrder,
        options: &Options<'a>,
    ) -> (Options<'a>, OrderRequest) {
        let mut options = *options;
        let inherited_deadline = self.inherit_options(&mut options, slot, body.time_in_force, body.display);
        let request = OrderRequest {
            price: body.price.to_native(),
            quantity: Quantity(body.quantity.to_native()),
            side: if options.has(PartTag::SIDE) { options.side } else { original.side as u8 },
            time_in_force: body.time_in_force,
            display: body.display,
            capacity: original.capacity as u8,
            intermarket_sweep: body.intermarket_sweep,
            cross_type: original.cross_type as u8,
            replaces: true,
            inherited_deadline,
        };
        (options, request)
    }

    /// The new open quantity, if the replacement differs from the order only by a lower quantity that Modify Order
    /// would allow.
    #[inline(never)]
    fn reduced_open(&mut self, slot: u32, request: &OrderRequest, options: &Options) -> Option<Quantity> {
        let original = self.details[slot as usize];
        let mut present = Options::NONE;
        self.inherit_options(&mut present, slot, original.time_in_force as u8, original.display as u8);
        // An ExpireTime counts from the request, so the same number of seconds is a later deadline.
        let restarts_timer = options.expire_time != 0 && request.inherited_deadline.is_none();
        let is_same = request.side == original.side as u8
            && request.time_in_force == original.time_in_force as u8
            && request.display == original.display as u8
            && request.intermarket_sweep == flag::NO
            && request.price == self.limit_of(slot)
            && options.has_same_instructions(&present)
            && !restarts_timer;
        if !is_same {
            return None;
        }
        // If a rule refuses the reduction, it sees the request again as a replacement.
        self.new_open(slot, request.quantity, &mut NullSink).filter(|open| !open.is_zero())
    }

    /// Reduces an order, and gives it the replacement's number and client order ids. It keeps its reference and its
    /// priority.
    #[inline(never)]
    fn replace_in_place<S: EventSink>(
        &mut self,
        slot: u32,
        body: &ArchivedReplaceOrder,
        open: Quantity,
        options: &Options,
        out: &mut Outbox<'_, S>,
    ) {
        let order = *self.pool.order(slot);
        let number = body.user_ref_num.to_native();
        self.sessions.consume(order.owner, number);
        self.lower(slot, open, out);
        self.pool.renumber(slot, number);
        self.details[slot as usize].client_order_id = body.client_order_id;
        let detail = self.details[slot as usize];
        let id = ClientOrderId::new(options.long_client_order_id).unwrap_or_default();
        self.client_order_ids.set(slot, detail.reference, id);
        let mut echo = [0; ECHO_LENGTH_MAX];
        let symbol = self.instruments.get(order.instrument()).symbol;
        let terms =
            detail.terms(order.owner, number, open, body.price.to_native(), symbol, echo_of(options, &mut echo));
        let replaced = Replaced { instrument: self.instruments.id(order.instrument()), original: order.number, terms };
        out.deliver(&mut self.sessions, owner_session(order.owner), Event::Replaced(&replaced));
    }

    /// Adds the options that a replacement with this time in force and display inherits from the
    /// order in `slot`. Returns the inherited deadline.
    #[inline(always)]
    pub(crate) fn inherit_options(
        &self,
        options: &mut Options,
        slot: u32,
        time_in_force: u8,
        display: u8,
    ) -> Option<Timestamp> {
        let original = &self.details[slot as usize];
        options.inherit(original, self.firms.code(original.firm()), &self.features);
        // Only reserve, stop and pegged orders have an extension.
        if original.extension != NONE {
            let displayed = display != display::HIDDEN;
            options.inherit_extension(&self.extensions.of(original.extension), time_in_force, displayed);
            self.inherit_stop(options, original, time_in_force);
            let tick_size = self.instruments.get(self.pool.order(slot).instrument()).tick_size;
            self.inherit_peg(options, original, tick_size, displayed || time_in_force == tif::IOC);
        }
        options.inherit_deadline(original, self.deadline_at(slot), time_in_force)
    }

    /// Checks whether the original may be replaced now.
    #[inline(always)]
    fn may_replace(&self, session: SessionId, listing: &Instrument, original: &Detail) -> Result<(), RejectReason> {
        if self.risk.is_restricted {
            return Err(self.risk.restriction);
        }
        let firm = original.firm();
        let allowed = self.permits_entry(session, firm, original.group_id);
        let who = self.sessions.get(session);
        let allowed = allowed && who.order_entry && !who.is_disabled(firm);
        match listing.state {
            TradingState::Closed => Err(RejectReason::DestinationClosed),
            // The session may have lost its permission, or have moved to another firm, since it entered the original.
            _ if !who.firms().any(|own| own == firm) && !who.is_broker => Err(RejectReason::FirmNotAuthorized),
            _ if !allowed => Err(self.why_disabled(session, firm)),
            TradingState::Halted => Err(RejectReason::Halted),
            _ => Ok(()),
        }
    }

    /// Checks the new values. `None` if they are invalid.
    #[inline(always)]
    fn check_replacement(
        &self,
        order: &Order,
        request: &OrderRequest,
        options: &Options,
    ) -> Option<(Admitted, Letters)> {
        if options.faulty || options.unsupported(&self.features) || request.quantity <= order.executed {
            return None;
        }
        let (admitted, letters) = self.check_request(order.instrument(), request, options).ok()?;
        // A sell may become another kind of sell, never a buy.
        let open = request.quantity - order.executed;
        let valid = admitted.side == order.side() && options.min_quantity <= open;
        valid.then_some((admitted, letters))
    }

    /// Returns whether the new order needs a price level or an extension, none is free, and the
    /// original does not free one.
    #[inline(always)]
    pub(crate) fn lacks_capacity(&self, order: &Order, original: &Detail, admitted: &Admitted) -> bool {
        let extended = original.extension != NONE;
        if admitted.stop || admitted.peg {
            return !extended && self.extensions.is_full();
        }
        let Some(tick) = admitted.rests_at else {
            return false;
        };
        let is_only_order = order.prev == NONE && order.next == NONE && !order.is_held();
        let book = self.instruments.book(order.instrument(), admitted.book);
        (!is_only_order && self.pool.lacks_level(book, admitted.lane(), tick))
            || (!admitted.max_floor.is_zero() && !extended && self.extensions.is_full())
    }

    #[allow(clippy::too_many_arguments)]
    fn enter_replacement<S: EventSink>(
        &mut self,
        replacing: &Replacing,
        owner: u32,
        number: u32,
        request: &OrderRequest,
        admitted: &Admitted,
        mut detail: Detail,
        options: &Options,
        out: &mut Outbox<'_, S>,
    ) {
        let Replacing { original, executed, instrument } = *replacing;
        self.last.reference += 1;
        detail.reference = self.last.reference;
        options.keep(&mut detail);
        let open = request.quantity - executed;
        // Written only if there is something to echo.
        let mut echo;
        let symbol = self.instruments.get(instrument).symbol;
        let echoed = if options.any() {
            self.extensions.has_feature_only_orders |= options.customer_type == customer::PROFESSIONAL;
            echo = [0; ECHO_LENGTH_MAX];
            echo_of(options, &mut echo)
        } else {
            Parts::NONE
        };
        let terms = detail.terms(owner, number, open, request.price, symbol, echoed);
        let replaced = Replaced { instrument: self.instruments.id(instrument), original, terms };
        out.deliver(&mut self.sessions, owner_session(owner), Event::Replaced(&replaced));
        let aggressor = Aggressor {
            instrument,
            owner,
            number,
            admitted: *admitted,
            open,
            executed,
            min_quantity: options.min_quantity,
            self_trade: self.self_trade_of(owner, options.self_trade_prevention),
        };
        match self.passive_tick(instrument, admitted) {
            Some(tick) => self.rest_passive(&aggressor, tick, &detail, out),
            None => self.execute_or_hold(aggressor, request.price, detail, options, out),
        }
        if options.has(PartTag::LONG_CLIENT_ORDER_ID) {
            self.store_client_order_id(owner, number, options.long_client_order_id);
        }
    }
}

/// What a replacement inherits from the original order.
#[derive(Clone, Copy, Debug)]
struct Replacing {
    /// Number of the original order.
    original: u32,
    /// Executed quantity of the replace chain.
    executed: Quantity,
    instrument: Locate,
}
