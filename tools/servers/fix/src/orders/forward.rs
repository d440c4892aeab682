//! Handles the first request of the queue: sends it to the venue, answers it from the table, or refuses it.

use super::echo::Echo;
use super::refusal::{Reason, Refusal};
use super::report::{self, Absent, Change, Stamp};
use super::request::{ClientId, MassRequest, OrderRequest, Request};
use super::table::{Key, Order, RETIRED_MAX, Status};
use super::terms::{self, check_combination};
use super::{Held, Orders, send, tag};
use crate::Output;
use crate::values::{ExecType, boolean};
use lockstep_client::request::{BLANK_FIRM, encode_cancel, push_firm, push_id_and_scale, user_ref_after};
use lockstep_record::ouch::{cross, display, flag};
use lockstep_record::{ClientOrderId, Quantity, Scale};
use lockstep_server_common::translator::terms::{Instructions, NAME_LENGTH_MAX, Terms, push};
use lockstep_wire::ouch::inbound::{CancelOrder, EnterOrder, MassCancel, ReplaceOrder};
use lockstep_wire::ouch::{AppendageBuffer, OptionTag};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// How many reports of a listing are sent at once.
pub const LISTING_STEP: usize = 32;

/// Why a request stays in the queue.
pub enum Wait {
    /// For current Trading Terms of this instrument.
    Terms(String),
    /// For the end of the previous response to a mass status request.
    Listing,
}

/// Why a request was not carried out.
enum Stop {
    Wait(Wait),
    Refused(Refusal),
}

impl From<Refusal> for Stop {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

/// The rest of the response to a mass status request. It is sent as fast as the client reads.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Listing {
    request_id: String,
    #[serde(default)]
    echo: Echo,
    keys: VecDeque<Key>,
}

fn refuse<T>(reason: Reason, text: impl Into<String>) -> Result<T, Stop> {
    Err(Refusal::new(reason, text).into())
}

impl Orders {
    pub(super) fn forward(&mut self, held: &Held, out: &mut Output) -> Result<(), Wait> {
        let result = match &held.request {
            Request::New(order) => self.enter(held, order, out),
            Request::Replace { original, order } => self.replace(held, original, order, out),
            Request::Cancel { original, id } => self.cancel(original, id, out),
            Request::Status { id, request_id, .. } => self.report_status(id, request_id, out),
            Request::MassStatus(request) => self.begin_listing(held, request, out),
            Request::MassCancel(request) => self.mass_cancel(held, request, out),
        };
        match result {
            Ok(()) => {}
            Err(Stop::Wait(wait)) => return Err(wait),
            Err(Stop::Refused(refusal)) => self.reject(&held.request, &refusal, out),
        }
        Ok(())
    }

    fn enter(&mut self, held: &Held, request: &OrderRequest, out: &mut Output) -> Result<(), Stop> {
        if held.may_be_repeated {
            // The table never proves that an order is new: its first attempt may be older than the retained streams.
            if self.table.find_today(&request.id).is_none() {
                return Err(unknown_order(&request.id).into());
            }
            return self.report_status(&request.id, "", out);
        }
        self.check_id(&request.id)?;
        let firm = self.required_firm(&request.id.echo)?;
        check_age(held, out)?;
        check_combination(request, out.now.unix_ns)?;
        let convert = |terms: &Terms| Ok((terms::convert(terms, request, Quantity::ZERO)?, terms.symbol, terms.scale));
        let ((quantity, instructions), symbol, scale) = self.with_terms(held, &request.symbol, convert)?;
        let message = EnterOrder {
            user_ref_num: self.unused_number()?,
            side: request.side,
            quantity: quantity.0,
            symbol,
            price: instructions.wire_price(),
            time_in_force: instructions.wire_time_in_force(),
            display: display::VISIBLE,
            capacity: request.capacity,
            intermarket_sweep: flag::NO,
            cross_type: cross::CONTINUOUS,
            client_order_id: request.id.wire,
        };
        let mut options = instructions.options(false);
        push_firm(&mut options, firm);
        push_id_and_scale(&mut options, &request.id.long(), Scale::from_bytes(scale));
        send(out, |bytes| message.encode(options.appendage(), bytes));
        self.advance_number(out);
        self.table.insert(Order {
            id: request.id.clone(),
            user_ref: message.user_ref_num.into(),
            reference: 0,
            name: request.symbol.clone(),
            symbol,
            scale: Some(scale),
            side: request.side,
            instructions,
            status: Status::PendingNew,
            quantity,
            executed: Quantity::ZERO,
            open: quantity,
            notional: Some(0),
            replace: None,
            replace_quantity: None,
            canceled: None,
            cancel: None,
            is_unconfirmed: false,
        });
        Ok(())
    }

    fn replace(
        &mut self,
        held: &Held,
        original: &ClientId,
        request: &OrderRequest,
        out: &mut Output,
    ) -> Result<(), Stop> {
        let key = self.find_changeable(original, &request.id)?;
        let order = &self.table[key];
        if let Some((_, pending)) = &order.replace {
            return refuse(Reason::Pending, format!("the replace {} is still pending", pending.text));
        }
        if original.wire != order.id.wire {
            return refuse(Reason::Other, format!("OrigClOrdID must be the current ClOrdID, {}", order.id.text));
        }
        if request.cash.is_some() {
            return refuse(Reason::Unsupported, "a replace cannot have CashOrderQty (152)");
        }
        let Ok(original_number) = u32::try_from(order.user_ref) else {
            return refuse(Reason::Other, "the order was entered on an OUCH channel, and can only be cancelled");
        };
        check_first_attempt(held)?;
        check_combination(request, out.now.unix_ns)?;
        let ((quantity, instructions), scale) = self.with_terms(held, &request.symbol, |terms| {
            if (terms.symbol, request.side) != (order.symbol, order.side) {
                return Err(Refusal::new(Reason::Other, "a replace cannot change Symbol or Side"));
            }
            Ok((terms::convert(terms, request, order.executed)?, terms.scale()))
        })?;
        if quantity <= order.executed {
            // Such a replace means "trade no more". A cancel has that effect also during a halt, and however late it
            // is.
            send(out, |bytes| encode_cancel(original_number, Quantity::ZERO, bytes));
            self.table.begin_replace(key, 0, quantity, request.id.clone());
            return Ok(());
        }
        check_age(held, out)?;
        let message = ReplaceOrder {
            original_user_ref_num: original_number,
            user_ref_num: self.unused_number()?,
            quantity: quantity.0,
            price: instructions.wire_price(),
            time_in_force: instructions.wire_time_in_force(),
            display: display::VISIBLE,
            intermarket_sweep: flag::NO,
            client_order_id: request.id.wire,
        };
        let prices = |it: &Instructions| (it.price, it.stop_price, it.time_in_force);
        let order = &self.table[key];
        // The client repeats the StopPx of a stop that has been triggered, and may not know that yet.
        let reduces_stop = instructions.stop_price.is_some()
            && prices(&instructions) == prices(&order.instructions)
            && quantity <= order.quantity;
        let mut options =
            if reduces_stop { instructions.options_without_stop(true) } else { instructions.options(true) };
        push_id_and_scale(&mut options, &request.id.long(), Some(scale));
        send(out, |bytes| message.encode(options.appendage(), bytes));
        self.advance_number(out);
        self.table[key].name.clone_from(&request.symbol);
        self.table.begin_replace(key, message.user_ref_num, quantity, request.id.clone());
        Ok(())
    }

    fn cancel(&mut self, original: &ClientId, id: &ClientId, out: &mut Output) -> Result<(), Stop> {
        let key = self.find_changeable(original, id)?;
        let order = &self.table[key];
        send_cancel(order.user_ref, out);
        // The outcome of the replace decides which of the two numbers is live. The venue ignores the other.
        if let Some((replacement @ 1.., _)) = order.replace {
            send(out, |bytes| encode_cancel(replacement, Quantity::ZERO, bytes));
        }
        self.table.begin_cancel(key, id.clone());
        Ok(())
    }

    fn mass_cancel(&mut self, held: &Held, request: &MassRequest, out: &mut Output) -> Result<(), Stop> {
        let id = ClientId::new(request.id.clone());
        if !request.was_lost {
            self.check_id(&id)?;
        }
        // A mass cancel names no order, so it must not be moved behind orders that were entered after it. Its age alone
        // is no obstacle, because the queue keeps the order of this client's requests.
        check_first_attempt(held)?;
        if request.is_from_earlier_logon && self.has_foreign_orders {
            return refuse(Reason::Stale, "the user has entered orders elsewhere since this request; send it again");
        }
        let symbol = self.symbol_in_scope(held, request)?.unwrap_or([b' '; 8]);
        if self.account_is_firm && request.echo.names_customer_only_in_parties() {
            let text =
                "Parties (453) selects no orders; name the customer in Account (1), or omit both to cancel for all";
            return refuse(Reason::UnknownAccount, text);
        }
        let firm = self.named_firm(&request.echo)?.unwrap_or(BLANK_FIRM);
        let message = MassCancel { user_ref_num: self.unused_number()?, firm, symbol };
        let mut options = AppendageBuffer::new();
        if let Some(side) = request.side {
            push(&mut options, OptionTag::SIDE, side);
        }
        send(out, |bytes| message.encode(options.appendage(), bytes));
        self.advance_number(out);
        self.table.mark_used(&id);
        self.mass_cancels.push_back((message.user_ref_num, request.clone()));
        Ok(())
    }

    fn report_status(&self, id: &ClientId, request_id: &str, out: &mut Output) -> Result<(), Stop> {
        let order = &self.table[self.find(id)?];
        self.check_same_firm(&id.echo, order)?;
        report::execution(out, order, ExecType::OrderStatus, Stamp::STATUS, |fields, _| {
            fields.bytes(tag::ORD_STATUS_REQ_ID, request_id);
        });
        Ok(())
    }

    fn begin_listing(&mut self, held: &Held, request: &MassRequest, out: &mut Output) -> Result<(), Stop> {
        if self.listing.is_some() {
            return Err(Stop::Wait(Wait::Listing));
        }
        let symbol = self.symbol_in_scope(held, request)?;
        let firm = self.named_firm(&request.echo)?;
        let keys = self.table.select(|order| {
            (firm.is_none() || request.echo.account() == order.id.echo.account())
                && symbol.is_none_or(|symbol| symbol == order.symbol)
                && request.side.is_none_or(|side| side == order.side)
        });
        // The venue restates only symbols. From now on these orders have the client's name for theirs.
        if let Some(name) = &request.symbol {
            keys.iter().for_each(|key| self.table[*key].name.clone_from(name));
        }
        self.listing = Some(Listing { request_id: request.id.clone(), echo: request.echo.clone(), keys: keys.into() });
        self.continue_listing(out);
        Ok(())
    }

    pub(super) fn continue_listing(&mut self, out: &mut Output) {
        for _ in 0..LISTING_STEP {
            let Some(Listing { request_id, echo, keys }) = &mut self.listing else { return };
            let order = keys.pop_front().and_then(|key| self.table.get(key));
            let is_last = keys.is_empty();
            if let Some(order) = order {
                report::execution(out, order, ExecType::OrderStatus, Stamp::STATUS, |fields, _| {
                    fields.bytes(tag::MASS_STATUS_REQ_ID, &*request_id);
                    fields.char(tag::LAST_RPT_REQUESTED, if is_last { boolean::YES } else { boolean::NO });
                });
            } else if is_last {
                end_listing(
                    out,
                    request_id,
                    echo,
                    &Refusal::new(Reason::UnknownOrder, "no further open order matches"),
                );
            }
            if is_last {
                self.listing = None;
            }
        }
    }

    /// Answers a request while no trading day is open. Only a status request needs no venue, if the table `is_current`.
    pub(super) fn answer_while_closed(&mut self, request: &Request, is_current: bool, out: &mut Output) {
        let result = match request {
            Request::Status { id, request_id, .. } if is_current => self.report_status(id, request_id, out),
            _ => refuse(Reason::Closed, "no trading day is open; send the request again after the opening"),
        };
        if let Err(Stop::Refused(refusal)) = result {
            self.reject(request, &refusal, out);
        }
    }

    /// Sends the negative answer that fits the type of the request.
    fn reject(&mut self, request: &Request, refusal: &Refusal, out: &mut Output) {
        match request {
            Request::New(request) => {
                let stamp = self.stamps.next_local(out);
                // A duplicate's reject has the state of the first order, so that the client does not take that for
                // rejected.
                if refusal.is_duplicate()
                    && let Some(first) = self.find_visible(&request.id, &request.id.echo)
                    && first.id.wire == request.id.wire
                {
                    return report::execution(out, first, ExecType::Rejected, stamp, |fields, _| refusal.write(fields));
                }
                let order = Absent::of(&request.id, &request.symbol, request.side);
                report::without_order(out, &order, ExecType::Rejected, stamp, |fields| {
                    for (tag, value) in [(tag::ORDER_QTY, request.quantity), (tag::CASH_ORDER_QTY, request.cash)] {
                        if let Some(value) = value {
                            fields.display(tag, value);
                        }
                    }
                    refusal.write(fields);
                });
            }
            Request::Replace { original, order } => {
                let found = self.find_visible(original, &order.id.echo);
                report::cancel_reject(out, Change::Replace, [&order.id, original], found, refusal);
            }
            Request::Cancel { original, id } => {
                let found = self.find_visible(original, &id.echo);
                report::cancel_reject(out, Change::Cancel, [id, original], found, refusal);
            }
            Request::Status { id, symbol, side, request_id } => {
                let order = Absent::of(id, symbol, *side);
                report::without_order(out, &order, ExecType::OrderStatus, Stamp::STATUS, |fields| {
                    refusal.write(fields.bytes(tag::ORD_STATUS_REQ_ID, request_id));
                });
            }
            Request::MassStatus(request) => end_listing(out, &request.id, &request.echo, refusal),
            Request::MassCancel(request) => report::mass_cancel(out, request, Err(refusal)),
        }
    }

    /// Runs `convert` on an instrument's terms. Terms can change at any time, so only those that arrived after the
    /// request can refuse it. Older ones can accept it if the name cannot move to another instrument and the scale is
    /// fixed: the venue checks the rest again.
    fn with_terms<T>(
        &self,
        held: &Held,
        name: &str,
        convert: impl FnOnce(&Terms) -> Result<T, Refusal>,
    ) -> Result<T, Stop> {
        if held.has_unknown_symbol || name.len() > NAME_LENGTH_MAX || name.trim_ascii_end() != name {
            return refuse(Reason::UnknownSymbol, format!("no instrument has the symbol or name {name}"));
        }
        let query = || Stop::Wait(Wait::Terms(name.to_owned()));
        match self.terms.get(name) {
            Some(terms) if terms.number > held.terms_count => Ok(convert(terms)?),
            Some(terms) if terms.is_scale_fixed && self.has_session_terms => convert(terms).map_err(|_| query()),
            _ => Err(query()),
        }
    }

    /// The OUCH symbol of a mass request; `None` if it is for all instruments.
    fn symbol_in_scope(&self, held: &Held, request: &MassRequest) -> Result<Option<[u8; 8]>, Stop> {
        match &request.symbol {
            Some(name) => self.with_terms(held, name, |terms| Ok(Some(terms.symbol))),
            None if request.scope == MassRequest::ALL => Ok(None),
            None => refuse(Reason::Unsupported, "the request type must be 1 (one Symbol) or 7 (all orders)"),
        }
    }

    fn find(&self, id: &ClientId) -> Result<Key, Refusal> {
        self.table.find(id).ok_or_else(|| unknown_order(id))
    }

    /// The order `id`, if the reject of `request` may describe it.
    fn find_visible(&self, id: &ClientId, request: &Echo) -> Option<&Order> {
        let order = &self.table[self.table.find(id)?];
        if self.names_other_firm(request, order) { None } else { Some(order) }
    }

    /// The order that the cancel or replace `id` may change.
    fn find_changeable(&mut self, original: &ClientId, id: &ClientId) -> Result<Key, Stop> {
        self.check_id(id)?;
        let key = self.find(original)?;
        self.check_same_firm(&id.echo, &self.table[key])?;
        // An order that was learned from the venue has only the hash of a long ClOrdID, until a request names it.
        if self.table[key].id.wire == original.wire && original.text.len() > self.table[key].id.text.len() {
            self.table[key].id.text.clone_from(&original.text);
        }
        let order = &self.table[key];
        if !order.is_live() {
            return refuse(Reason::TooLate, "the order has ended");
        }
        match &order.cancel {
            Some(pending) => refuse(Reason::Pending, format!("the cancel {} is still pending", pending.text)),
            None => Ok(key),
        }
    }

    fn check_id(&self, id: &ClientId) -> Result<(), Stop> {
        if !id.has_valid_length() {
            let text = format!("ClOrdID has {} bytes; the limit is {}", id.text.len(), ClientOrderId::LENGTH_MAX);
            return refuse(Reason::Other, text);
        }
        if self.table.is_used(id) {
            return refuse(
                Reason::Duplicate,
                format!("ClOrdID {} has been used today, or names an open order", id.text),
            );
        }
        Ok(())
    }

    /// The next UserRefNum. After a wrap-around it skips those of live orders.
    fn unused_number(&mut self) -> Result<u32, Stop> {
        while self.table.find_live(self.next_number.into()).is_some() {
            self.next_number = user_ref_after(self.next_number);
        }
        match self.next_number {
            0 => refuse(Reason::Other, "the session has used its last OUCH UserRefNum of this trading day"),
            number => Ok(number),
        }
    }
}

/// Cancels the whole order with this UserRefIdx × 2^32 + UserRefNum.
pub fn send_cancel(user_ref: u64, out: &mut Output) {
    let user_ref = user_ref + u64::from(lockstep_runtime::injected::has("fix-cancels-another-order"));
    let channel = (user_ref >> 32) as u8;
    let number = user_ref as u32;
    if channel == 0 {
        send(out, |bytes| encode_cancel(number, Quantity::ZERO, bytes));
    } else {
        let mut options = AppendageBuffer::new();
        push(&mut options, OptionTag::USER_REF_IDX, channel);
        send(out, |bytes| CancelOrder { user_ref_num: number, quantity: 0 }.encode(options.appendage(), bytes));
    }
}

fn unknown_order(id: &ClientId) -> Refusal {
    let text = format!(
        "{} is not an open order, and this request has no effect. It may have been filled on an earlier day, or more than \
         {RETIRED_MAX} ClOrdIDs ago: reconcile with drop copy",
        id.text
    );
    Refusal::new(Reason::UnknownOrder, text)
}

fn check_first_attempt(held: &Held) -> Result<(), Stop> {
    if held.may_be_repeated {
        return refuse(Reason::Other, "the request may be a repeat, and has no effect; send it with a new ClOrdID");
    }
    Ok(())
}

/// The gateway rejects an order that it has held for too long. It cannot know how long one waited here, or at the
/// client.
fn check_age(held: &Held, out: &Output) -> Result<(), Stop> {
    // The wall clock can step backwards.
    let age_ns = out.now.unix_ns.saturating_sub(held.since_ns);
    if age_ns <= out.stale_after_ns {
        return Ok(());
    }
    let [age, limit] = [age_ns, out.stale_after_ns].map(|ns| ns / 1_000_000);
    refuse(
        Reason::Stale,
        format!("the request was delayed for {age} ms, as during a failover; the limit is {limit} ms"),
    )
}

/// Sends a last report without an order.
fn end_listing(out: &mut Output, request_id: &str, echo: &Echo, refusal: &Refusal) {
    let order = Absent { echo: Some(echo), ..Absent::default() };
    report::without_order(out, &order, ExecType::OrderStatus, Stamp::STATUS, |fields| {
        refusal.write(fields.bytes(tag::MASS_STATUS_REQ_ID, request_id).char(tag::LAST_RPT_REQUESTED, boolean::YES));
    });
}
