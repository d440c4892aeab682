//! Applies the venue's stream to the table, and reports each change.
//!
//! The stream also has the orders of other OUCH clients of the same user, and after a gap it has messages about unknown
//! orders. Neither is an error.

use super::digits::Digits;
use super::echo::Echo;
use super::exec_id::{ExecId, ExecIdText};
use super::forward::send_cancel;
use super::refusal::{Reason, Refusal};
use super::report::{self, Absent, Change, Stamp};
use super::request::{ClientId, MassRequest, Request};
use super::table::{Key, Order, Status};
use super::{Held, Orders, Phase, tag};
use crate::Output;
use crate::fields::Fields;
use crate::values::{ExecType, last_liquidity};
use lockstep_record::event::{CancelReason, RejectReason, SystemEventCode};
use lockstep_record::ouch::liquidity;
use lockstep_record::{Quantity, Scale};
use lockstep_server_common::translator::stored_quantity;
use lockstep_server_common::translator::terms::Instructions;
use lockstep_wire::ouch::outbound::{
    AcceptedView, BrokenTradeView, ExecutedView, OpenOrderView, PriorityUpdateView, RejectedView, ReplacedView,
};
use lockstep_wire::ouch::{Appendage, OptionTag, Outbound};
use serde::{Deserialize, Serialize};

/// How many executions are kept for the report of a broken trade.
const TRADES_MAX: usize = 4096;
/// How many replaces can be undone. After older ones, the restatement finds the order by its ClOrdID.
const REPLACEMENTS_MAX: usize = 1024;

/// A value of MiscFeeType (139).
const EXCHANGE_FEE: u8 = b'4';

/// The Text of an unsolicited cancel.
const CANCEL_TEXTS: [(CancelReason, &str); 12] = [
    (CancelReason::BudgetSpent, "the rest of CashOrderQty or of the available balance does not buy another lot"),
    (CancelReason::Closed, "the trading day or the contract has ended"),
    (CancelReason::PostOnlyContra, "the post-only order would have traded"),
    (CancelReason::ImmediateOrCancel, "the rest of the order could not trade immediately"),
    (CancelReason::MarketCollar, "the rest of the order would have traded beyond a price collar"),
    (CancelReason::WorkLimit, "the order needs more executions than the venue allows at once"),
    (CancelReason::NotionalLimit, "the order would have exceeded a notional limit"),
    (CancelReason::SelfMatch, "self-trade prevention"),
    (CancelReason::Supervisory, "cancelled by the operator"),
    (CancelReason::Timeout, "ExpireTime has passed"),
    (CancelReason::User, "cancelled by a mass cancel, from another connection, or by a stale or invalid replace"),
    (CancelReason::System, "cancel-on-disconnect, market-maker protection, or no free price level"),
];

/// The values of ExecRestatementReason (378).
#[derive(Clone, Copy)]
enum Restatement {
    Renewal = 1,
    Repricing = 3,
    PartialDecline = 5,
    ExchangeOption = 8,
}

/// An execution that was reported.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Trade {
    pub key: Key,
    user_ref: u64,
    match_number: u64,
    pub exec_id: ExecId,
    #[serde(with = "stored_quantity")]
    pub quantity: Quantity,
    pub price: i64,
}

/// A replace that was reported, with the order's terms before it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Replacement {
    pub key: Key,
    pub exec_id: ExecId,
    pub id: ClientId,
    pub user_ref: u64,
    pub side: u8,
    pub instructions: Instructions,
    #[serde(with = "stored_quantity")]
    pub quantity: Quantity,
}

/// The common fields of Accepted and Open Order.
struct OrderFields {
    user_ref: u64,
    id: ClientId,
    firm: Option<[u8; 4]>,
    reference: u64,
    symbol: [u8; 8],
    side: u8,
    instructions: Instructions,
    executed: Quantity,
    open: Quantity,
}

macro_rules! order_fields {
    ($message:expr, $executed:expr) => {{
        let fields = $message.values();
        let options = $message.appendage();
        let user_ref = user_ref(options, fields.user_ref_num);
        OrderFields {
            user_ref,
            id: ClientId::of_order(fields.client_order_id, options, user_ref),
            firm: options.value(OptionTag::FIRM),
            reference: fields.order_reference.0,
            symbol: fields.symbol,
            side: fields.side,
            instructions: Instructions::from_wire(
                Quantity(fields.quantity),
                fields.price,
                fields.time_in_force,
                options,
            ),
            executed: $executed,
            open: Quantity(fields.quantity),
        }
    }};
}

impl Orders {
    /// Call this once for each message of the session's stream, in order. `payload` has its bytes.
    pub fn handle_response(&mut self, number: u64, message: &Outbound, payload: &[u8], out: &mut Output) {
        let timestamp = payload[1..].first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes));
        let is_live = number >= self.live_from;
        self.next_message = number.wrapping_add(1);
        let stamp = self.stamps.of_message(number, timestamp, is_live.then_some(out.now.unix_ns));
        match message {
            Outbound::TradingTerms(it) => self.handle_terms(it),
            Outbound::SessionTerms(it) => self.handle_session_terms(it.midnight(), is_live),
            // A replayed response answers the query of an earlier connection.
            Outbound::AccountQueryResponse(it) if is_live => self.handle_query_response(it, out),
            Outbound::SystemEvent(it) if it.code() == SystemEventCode::StartOfDay as u8 => self.handle_start_of_day(),
            _ => {
                out.is_possible_resend = self.is_catching_up;
                out.sends_only_fills = self.replay.as_ref().is_some_and(|it| it.covers(self.stamps.session(), number));
                self.apply(message, stamp, out);
                out.is_possible_resend = false;
                out.sends_only_fills = false;
            }
        }
    }

    /// Whether the message accepts an order that was not entered here.
    pub fn is_foreign(&self, message: &Outbound) -> bool {
        matches!(message, Outbound::Accepted(it) if self.find_pending(it).is_none())
    }

    /// The symbol whose scale must be passed to [`Self::handle_scale`] before this message. Only an OUCH client that
    /// has neither requested Trading Terms nor stated the scale causes that.
    pub fn missing_scale(&self, message: &Outbound) -> Option<[u8; 8]> {
        let Outbound::Accepted(it) = message else { return None };
        let is_known = it.appendage().find(OptionTag::SCALE).is_some()
            || self.find_pending(it).is_some()
            || self.scales.contains_key(&u64::from_be_bytes(it.symbol()));
        if is_known { None } else { Some(it.symbol()) }
    }

    fn apply(&mut self, message: &Outbound, stamp: Stamp, out: &mut Output) {
        let id = |number| user_ref(message.appendage(), number);
        match message {
            Outbound::Accepted(it) => self.handle_accepted(it, stamp, out),
            Outbound::Replaced(it) => self.handle_replaced(it, stamp, out),
            Outbound::Executed(it) => self.handle_executed(it, stamp, out),
            Outbound::Rejected(it) => self.handle_rejected(it, stamp, out),
            Outbound::Canceled(it) => {
                self.reduce(id(it.user_ref_num()), Quantity(it.quantity()), it.reason(), stamp, out)
            }
            Outbound::SelfMatchCanceled(it) => {
                self.reduce(id(it.user_ref_num()), Quantity(it.decrement()), it.reason(), stamp, out)
            }
            Outbound::Modified(it) => {
                if let Some(key) = self.table.find_live(id(it.user_ref_num())) {
                    let order = &mut self.table[key];
                    order.side = it.side();
                    order.set_open(order.executed, Quantity(it.quantity()));
                    restate(out, order, stamp, Restatement::PartialDecline, "modified through OUCH");
                }
            }
            Outbound::PriorityUpdate(it) => self.handle_priority_update(it, stamp, out),
            Outbound::BrokenTrade(it) => self.handle_broken(it, stamp, out),
            Outbound::MassCancelResponse(it) => {
                if let Some(request) = self.take_mass_cancel(id(it.user_ref_num())) {
                    report::mass_cancel(out, &request, Ok(stamp.id));
                }
            }
            Outbound::OpenOrder(it) if matches!(self.phase, Phase::Restatement) => {
                self.handle_open_order(it, stamp, out)
            }
            // Restated changes no field of FIX. The orders of a new trading session are reported from its Open Orders
            // instead.
            _ => {}
        }
    }

    /// The pending order that the message accepts. `None` if another OUCH client has entered the order.
    fn find_pending(&self, message: &AcceptedView) -> Option<Key> {
        let key = self.table.find_live(user_ref(message.appendage(), message.user_ref_num()))?;
        let order = &self.table[key];
        let is_awaited = order.status == Status::PendingNew && order.id.wire == message.client_order_id();
        if is_awaited { Some(key) } else { None }
    }

    fn handle_accepted(&mut self, message: &AcceptedView, stamp: Stamp, out: &mut Output) {
        let Some(key) = self.find_pending(message) else {
            if let Some(scale) = message.appendage().value(OptionTag::SCALE) {
                self.handle_scale(message.symbol(), Some(scale));
            }
            // Only fills are sent for the messages that precede the logon of a user without state.
            if !out.sends_only_fills {
                self.has_foreign_orders = true;
            }
            let key = self.adopt(order_fields!(message, Quantity::ZERO), out);
            return report::execution(out, &self.table[key], ExecType::New, stamp, |_, _| {});
        };
        let order = &mut self.table[key];
        order.reference = message.order_reference().0;
        // The venue cuts the quantity of an order with CashOrderQty.
        order.set_open(Quantity::ZERO, Quantity(message.quantity()));
        report::execution(out, order, ExecType::New, stamp, |_, _| {});
        self.fix_scale(key);
    }

    /// The venue has accepted this order, so its instrument's scale can no longer change.
    fn fix_scale(&mut self, key: Key) {
        if let Some(terms) = self.terms.get_mut(&self.table[key].name) {
            terms.is_scale_fixed = true;
        }
    }

    /// Finds a restated order by its ClOrdID alone. The table has it under another UserRefNum if the venue has lost a
    /// replace.
    fn find_after_lost_replace(&self, id: &ClientId) -> Option<Key> {
        let key = self.table.find(id)?;
        if self.is_rewound && self.table[key].is_unconfirmed { Some(key) } else { None }
    }

    /// Makes the table agree with one order of a restatement, and reports it. Sends News if the fills differ.
    fn handle_open_order(&mut self, message: &OpenOrderView, stamp: Stamp, out: &mut Output) {
        let order_fields = order_fields!(message, Quantity(message.executed()));
        let same =
            self.table.find_live(order_fields.user_ref).filter(|key| self.table[*key].id.wire == order_fields.id.wire);
        let known = match same {
            Some(key) => Some(key),
            None => self.find_after_lost_replace(&order_fields.id),
        };
        let (id, reported_quantity) = match known {
            Some(key) => (&self.table[key].id, self.table[key].executed),
            None => (&order_fields.id, Quantity::ZERO),
        };
        if reported_quantity != order_fields.executed {
            out.send_news(format_args!(
                "the fills that were reported for the order {} do not add up to its CumQty",
                id.text
            ));
        }
        let Some(key) = known else {
            // An order whose scale is unknown is reported later, when the scale has arrived.
            let key = self.adopt(order_fields, out);
            return renew(out, &self.table[key], stamp);
        };
        if same.is_none() {
            self.table.rename(key, order_fields.id);
            self.table.renumber(key, order_fields.user_ref);
            self.table[key].instructions = order_fields.instructions;
        }
        let order = &mut self.table[key];
        order.is_unconfirmed = false;
        order.set_open(order_fields.executed, order_fields.open);
        renew(out, order, stamp);
    }

    /// Adds an order that was not entered here, or before the state was lost.
    fn adopt(&mut self, order_fields: OrderFields, out: &mut Output) -> Key {
        let OrderFields { user_ref, mut id, firm, reference, symbol, side, instructions, executed, open } =
            order_fields;
        // While no day is open the kind of session is unknown, and a broker's fills must not lose their Account.
        if let Some(firm) = firm
            && (self.account_is_firm || self.is_broker.is_none())
        {
            id.echo = Echo::of_firm(firm);
        }
        self.vacate(user_ref, out);
        let key = self.table.insert(Order {
            id,
            user_ref,
            reference,
            name: String::from_utf8_lossy(symbol.trim_ascii_end()).into_owned(),
            symbol,
            scale: self.scale_of(symbol),
            side,
            instructions,
            status: Status::New,
            quantity: Quantity::ZERO,
            executed: Quantity::ZERO,
            open: Quantity::ZERO,
            notional: Some(0),
            replace: None,
            replace_quantity: None,
            canceled: None,
            cancel: None,
            is_unconfirmed: false,
        });
        self.table[key].set_open(executed, open);
        key
    }

    fn handle_replaced(&mut self, message: &ReplacedView, stamp: Stamp, out: &mut Output) {
        let fields = message.values();
        let options = message.appendage();
        let Some(key) = self.table.find_live(user_ref(options, fields.original_user_ref_num)) else { return };
        let user_ref = user_ref(options, fields.user_ref_num);
        let is_ours = self.table[key].replace.as_ref().is_some_and(|(_, id)| id.wire == fields.client_order_id);
        let id = if is_ours { self.table.take_replace(key) } else { None };
        let previous =
            self.table.rename(key, id.unwrap_or_else(|| ClientId::of_order(fields.client_order_id, options, user_ref)));
        let Order { user_ref: previous_user_ref, side, instructions, quantity, .. } = self.table[key];
        self.vacate(user_ref, out);
        self.table.renumber(key, user_ref);
        let order = &mut self.table[key];
        order.side = fields.side;
        order.instructions =
            Instructions::from_wire(Quantity(fields.quantity), fields.price, fields.time_in_force, options);
        order.set_open(order.executed, Quantity(fields.quantity));
        report::execution(out, order, ExecType::Replaced, stamp, |fields, _| {
            fields.bytes(tag::ORIG_CL_ORD_ID, &previous.text);
        });
        self.fix_scale(key);
        if self.replacements.len() == REPLACEMENTS_MAX {
            self.replacements.pop_front();
        }
        self.replacements.push_back(Replacement {
            key,
            exec_id: stamp.id,
            id: previous,
            user_ref: previous_user_ref,
            side,
            instructions,
            quantity,
        });
    }

    fn handle_executed(&mut self, message: &ExecutedView, stamp: Stamp, out: &mut Output) {
        let user_ref = user_ref(message.appendage(), message.user_ref_num());
        let quantity = Quantity(message.quantity());
        let price = message.price().0;
        let match_number = message.match_number().0;
        let key = self.table.find_live(user_ref);
        if key.and_then(|key| self.table.get(key)).is_none() {
            let id = ExecIdText(stamp.id, out.partition);
            out.send_news(format_args!(
                "the order or instrument of the fill with ExecID {id} and match number {match_number} is not known. \
                 In the instrument's units, its quantity is {quantity} and its price {price}"
            ));
        }
        let Some(key) = key else { return };
        let trade = Trade { key, user_ref, match_number, exec_id: stamp.id, quantity, price };
        let order = &mut self.table[key];
        // The quantity comes from the stream, and after a gap it need not fit the table.
        order.executed = order.executed.saturating_add(quantity);
        order.open = order.open.saturating_sub(quantity);
        order.notional = order.notional.and_then(|sum| sum.checked_add(price.checked_mul(quantity.into())?));
        order.status = if order.open.is_zero() { Status::Filled } else { Status::PartiallyFilled };
        report::execution(out, order, ExecType::Trade, stamp, |fields, scale| {
            trade.write(fields, scale);
            match message.liquidity() {
                liquidity::ADDED | liquidity::ADDED_HIDDEN => {
                    _ = fields.char(tag::LAST_LIQUIDITY_IND, last_liquidity::ADDED)
                }
                liquidity::REMOVED => _ = fields.char(tag::LAST_LIQUIDITY_IND, last_liquidity::REMOVED),
                _ => {}
            }
            if let Some(fee) = message.fee() {
                fields.char(tag::NO_MISC_FEES, b'1').display(tag::MISC_FEE_AMT, fee.amount);
                fields.bytes(tag::MISC_FEE_CURR, fee.asset.trim_ascii_end()).char(tag::MISC_FEE_TYPE, EXCHANGE_FEE);
            }
        });
        if order.open.is_zero() {
            self.end(key, "the order was filled", out);
        }
        if self.trades.len() == TRADES_MAX {
            self.trades.pop_front();
        }
        self.trades.push_back(trade);
    }

    fn handle_rejected(&mut self, message: &RejectedView, stamp: Stamp, out: &mut Output) {
        let user_ref = user_ref(message.appendage(), message.user_ref_num());
        let refusal = Refusal::of_venue(message.reason());
        if message.reason() == RejectReason::ScaleMismatch as u16 {
            self.terms.clear();
        }
        if let Some(key) = self.table.find_live(user_ref).filter(|key| self.table[*key].status == Status::PendingNew) {
            self.reject_order(key, &refusal, stamp, out);
        } else if let Some(key) = u32::try_from(user_ref).ok().and_then(|number| self.table.find_replace(number)) {
            self.reject_change(key, Change::Replace, &refusal, out);
        } else if let Some(request) = self.take_mass_cancel(user_ref) {
            report::mass_cancel(out, &request, Err(&refusal));
        }
    }

    /// Handles Canceled and AIQ Canceled. `reason` is a [`CancelReason`] letter.
    fn reduce(&mut self, user_ref: u64, quantity: Quantity, reason: u8, stamp: Stamp, out: &mut Output) {
        let Some(key) = self.table.find_live(user_ref) else { return };
        let is = |expected: CancelReason| reason == expected as u8;
        let text = CANCEL_TEXTS.iter().find(|it| is(it.0)).map_or("cancelled by the venue", |it| it.1);
        let order = &mut self.table[key];
        if quantity < order.open {
            order.set_open(order.executed, order.open - quantity);
            let text = if is(CancelReason::User) { "reduced through OUCH" } else { text };
            return restate(out, order, stamp, Restatement::PartialDecline, text);
        }
        if is(CancelReason::User) && !out.sends_only_fills {
            self.take_early_cancel(key);
        }
        let order = &mut self.table[key];
        let replace_leaves_nothing_open =
            order.replace.is_some() && order.replace_quantity.is_some_and(|it| it <= order.executed);
        if is(CancelReason::User) && replace_leaves_nothing_open {
            return self.end_by_replace(key, stamp, out);
        }
        let has_expired = is(CancelReason::Closed) || is(CancelReason::Timeout);
        let (kind, status) =
            if has_expired { (ExecType::Expired, Status::Expired) } else { (ExecType::Canceled, Status::Canceled) };
        order.open = Quantity::ZERO;
        order.status = status;
        let requested = if is(CancelReason::User) { order.cancel.take() } else { None };
        let original = requested.map(|id| self.table.rename(key, id));
        report::execution(out, &self.table[key], kind, stamp, |fields, _| {
            match &original {
                Some(original) => fields.bytes(tag::ORIG_CL_ORD_ID, &original.text),
                None => fields.bytes(tag::TEXT, text),
            };
        });
        self.table[key].canceled = Some((stamp.id, original));
        self.end(key, text, out);
    }

    /// A replace to CumQty or less leaves the order filled, as in FIX 4.4's state matrices C.3.b and C.3.c.
    fn end_by_replace(&mut self, key: Key, stamp: Stamp, out: &mut Output) {
        let id = self.table.take_replace(key).expect("the caller has checked it");
        let previous = self.table.rename(key, id);
        let order = &mut self.table[key];
        order.set_open(order.executed, Quantity::ZERO);
        order.status = Status::Filled;
        report::execution(out, order, ExecType::Replaced, stamp, |fields, _| {
            fields.bytes(tag::ORIG_CL_ORD_ID, &previous.text);
        });
        order.canceled = Some((stamp.id, Some(previous)));
        self.end(key, "the order was filled", out);
    }

    fn handle_priority_update(&mut self, message: &PriorityUpdateView, stamp: Stamp, out: &mut Output) {
        let Some(key) = self.table.find_live(user_ref(message.appendage(), message.user_ref_num())) else { return };
        let order = &mut self.table[key];
        if order.instructions.price.is_some_and(|price| price != message.price().0) {
            order.instructions.price = Some(message.price().0);
            restate(
                out,
                order,
                stamp,
                Restatement::Repricing,
                "the order was repriced: it is post-only, or was beyond the price band",
            );
        } else {
            restate(out, order, stamp, Restatement::ExchangeOption, "the stop was triggered");
        }
    }

    /// Reports a broken trade. As at the venue, the order's quantities do not change.
    fn handle_broken(&mut self, message: &BrokenTradeView, stamp: Stamp, out: &mut Output) {
        const TEXT: &str = "the operator has broken the trade";
        let user_ref = user_ref(message.appendage(), message.user_ref_num());
        let match_number = message.match_number().0;
        let trade = self.trades.iter().find(|it| (it.match_number, it.user_ref) == (match_number, user_ref));
        if let Some(trade) = trade
            && self.table.get(trade.key).is_some()
        {
            return self.cancel_trade(trade, stamp, TEXT, out);
        }
        let id = ClientId::from_wire(message.client_order_id(), user_ref);
        let order = Absent { id: &id.text, ..Absent::default() };
        report::without_order(out, &order, ExecType::TradeCancel, stamp, |fields| {
            fields.uint(tag::SECONDARY_EXEC_ID, match_number).bytes(tag::TEXT, TEXT);
        });
    }

    pub(super) fn cancel_trade(&self, trade: &Trade, stamp: Stamp, text: &str, out: &mut Output) {
        let canceled = ExecIdText(trade.exec_id, out.partition);
        match self.table.get(trade.key) {
            Some(order) => report::execution(out, order, ExecType::TradeCancel, stamp, |fields, scale| {
                trade.write(fields.display(tag::EXEC_REF_ID, canceled).bytes(tag::TEXT, text), scale);
            }),
            None => report::without_order(out, &Absent::default(), ExecType::TradeCancel, stamp, |fields| {
                fields.display(tag::EXEC_REF_ID, canceled).uint(tag::SECONDARY_EXEC_ID, trade.match_number);
                fields.bytes(tag::TEXT, text);
            }),
        }
    }

    /// Sends the unanswered cancels and mass cancels again, and rejects the other unanswered requests. The venue has
    /// handled all that it received on earlier connections.
    pub(super) fn resolve_lost(&mut self, out: &mut Output) {
        // After a power loss these requests may have been rejected already, and a mass cancel may have been sent again.
        out.is_possible_resend = self.is_stale;
        for key in self.reject_lost_orders(out) {
            send_cancel(self.table[key].user_ref, out);
        }
        if self.is_stale || self.has_gap {
            return self.reject_lost_mass_cancels(out);
        }
        // The requests in the queue arrived after the lost mass cancels.
        for (_, request) in std::mem::take(&mut self.mass_cancels).into_iter().rev() {
            let request = Request::MassCancel(MassRequest { was_lost: true, ..request });
            self.held.push_front(Held::new(request, out.now.unix_ns, self.terms_count));
        }
    }

    /// Rejects every unanswered request, because the day has ended without its answer.
    pub(super) fn reject_lost(&mut self, out: &mut Output) {
        out.is_possible_resend = self.is_stale;
        for key in self.reject_lost_orders(out) {
            self.reject_change(key, Change::Cancel, &lost(), out);
        }
        self.reject_lost_mass_cancels(out);
    }

    /// Rejects the unanswered orders and replaces. Returns the live orders that have an unanswered cancel.
    fn reject_lost_orders(&mut self, out: &mut Output) -> Vec<Key> {
        let refusal = self.lost_or_unknown();
        for key in self.table.select(Order::has_unanswered) {
            if self.table[key].status == Status::PendingNew {
                let stamp = self.stamps.next_local(out);
                self.reject_order(key, &refusal, stamp, out);
            } else {
                self.reject_change(key, Change::Replace, &refusal, out);
            }
        }
        self.table.select(|order| order.cancel.is_some())
    }

    fn lost_or_unknown(&self) -> Refusal {
        if !self.has_gap {
            return lost();
        }
        Refusal::new(Reason::UnknownOrder, "the outcome is unknown, because its answer cannot be recovered; reconcile")
    }

    /// Rejects the unanswered mass cancels. No lost request is left to reject then, so it also clears `is_stale` and
    /// `has_gap`.
    fn reject_lost_mass_cancels(&mut self, out: &mut Output) {
        let refusal = self.lost_or_unknown();
        self.mass_cancels.drain(..).for_each(|(_, request)| report::mass_cancel(out, &request, Err(&refusal)));
        self.is_stale = false;
        self.has_gap = false;
        out.is_possible_resend = false;
    }

    /// The venue has given this number to another order. So the one that has it in the table was lost, or its end was
    /// missed.
    fn vacate(&mut self, user_ref: u64, out: &mut Output) {
        let Some(key) = self.table.find_live(user_ref) else { return };
        if self.table[key].status == Status::PendingNew {
            let stamp = self.stamps.next_local(out);
            self.reject_order(key, &lost(), stamp, out);
        } else {
            self.abandon(key, out);
        }
    }

    fn reject_order(&mut self, key: Key, refusal: &Refusal, stamp: Stamp, out: &mut Output) {
        let order = &mut self.table[key];
        order.open = Quantity::ZERO;
        order.status = Status::Rejected;
        report::execution(out, order, ExecType::Rejected, stamp, |fields, _| refusal.write(fields));
        self.end(key, "the order was rejected", out);
    }

    /// Rejects the order's pending request of this kind, if it has one.
    fn reject_change(&mut self, key: Key, change: Change, refusal: &Refusal, out: &mut Output) {
        let pending = match change {
            Change::Replace => self.table.take_replace(key),
            Change::Cancel => self.table[key].cancel.take(),
        };
        if let Some(id) = pending {
            let order = &self.table[key];
            report::cancel_reject(out, change, [&id, &order.id], Some(order), refusal);
            self.table.retire(key, &id);
        }
    }

    /// Call this after an order's last report. The venue will ignore the requests about it that are still pending.
    pub(super) fn end(&mut self, key: Key, why: &str, out: &mut Output) {
        let order = &self.table[key];
        if order.replace.is_some() || order.cancel.is_some() {
            let refusal = Refusal::new(Reason::TooLate, why);
            self.reject_change(key, Change::Replace, &refusal, out);
            self.reject_change(key, Change::Cancel, &refusal, out);
        }
        self.table.end(key);
    }

    fn take_mass_cancel(&mut self, user_ref: u64) -> Option<MassRequest> {
        let at = self.mass_cancels.iter().position(|(number, _)| u64::from(*number) == user_ref)?;
        self.mass_cancels.remove(at).map(|(_, request)| request)
    }
}

impl Trade {
    fn write(&self, fields: &mut Fields, scale: Scale) {
        fields.bytes(tag::LAST_QTY, Digits::quantity(self.quantity, scale));
        fields.bytes(tag::LAST_PX, Digits::price(self.price, scale)).uint(tag::SECONDARY_EXEC_ID, self.match_number);
    }
}

fn restate(out: &mut Output, order: &Order, stamp: Stamp, reason: Restatement, text: &str) {
    report::execution(out, order, ExecType::Restated, stamp, |fields, _| {
        fields.uint(tag::EXEC_RESTATEMENT_REASON, reason as u8).bytes(tag::TEXT, text);
    });
}

/// Reports an order that a restatement has listed.
pub fn renew(out: &mut Output, order: &Order, stamp: Stamp) {
    restate(out, order, stamp, Restatement::Renewal, "the order is open in this trading session");
}

fn lost() -> Refusal {
    Refusal::new(Reason::Other, "the request was lost with a connection to the venue, and had no effect")
}

pub fn user_ref(options: Appendage<'_>, number: u32) -> u64 {
    (u64::from(options.user_ref_idx()) << 32) | u64::from(number)
}
