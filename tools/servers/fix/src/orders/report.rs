//! Writes the application messages to the client. `docs/reference/fix/FIX44-lockstep.xml` must list every field and
//! value.

use super::digits::Digits;
use super::echo::{Echo, Part};
use super::exec_id::{ExecId, ExecIdText};
use super::refusal::{Reason, Refusal};
use super::request::{ClientId, MassRequest, SIDES};
use super::table::{Order, Status};
use super::tag;
use crate::Output;
use crate::fields::Fields;
use crate::message::Message;
use crate::values::{ExecType, exec_inst, mass_cancel_reject_reason, mass_cancel_response, msg_type};

use lockstep_record::{Amount, Scale};
use serde::{Deserialize, Serialize};

/// AvgPx is the only rounded value. It has this many more decimals than the instrument's prices.
const AVERAGE_DECIMALS: u8 = 6;
/// What an ExecutionReport repeats of its request.
const ALL_PARTS: [Part; 3] = [Part::Routing, Part::Account, Part::Parties];
/// FIX's values for a required OrderID, Symbol or Side that is not known.
const NO_ORDER_ID: &str = "NONE";
const NO_SYMBOL: &str = "[N/A]";
const NO_SIDE: u8 = b'7';

/// The values of CxlRejResponseTo (434).
#[derive(Clone, Copy, Debug)]
#[repr(u8)]
pub enum Change {
    Cancel = b'1',
    Replace = b'2',
}

/// The ExecID and TransactTime of a report.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Stamp {
    pub id: ExecId,
    time_ns: Option<u64>,
}

/// The source of [`Stamp`]s.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Stamps {
    session: [u8; 10],
    /// The instant from which OUCH timestamps count, if it is known.
    midnight_ns: Option<u64>,
    last_local: u64,
}

impl Stamp {
    pub const STATUS: Self = Self { id: ExecId::Status, time_ns: None };
}

impl Stamps {
    /// Returns the previous trading session.
    pub fn set_session(&mut self, session: [u8; 10]) -> [u8; 10] {
        if session != self.session {
            self.midnight_ns = None;
        }
        std::mem::replace(&mut self.session, session)
    }

    pub fn session(&self) -> &[u8; 10] {
        &self.session
    }

    pub fn set_midnight(&mut self, midnight_ns: Option<u64>) {
        self.midnight_ns = midnight_ns;
    }

    /// Without Session Terms, only a message that is not replayed has a time: `arrival_ns`.
    pub fn of_message(&self, number: u64, timestamp: u64, arrival_ns: Option<u64>) -> Stamp {
        let time_ns = self.midnight_ns.and_then(|midnight| midnight.checked_add(timestamp));
        Stamp { id: ExecId::Stream(self.session, number), time_ns: time_ns.or(arrival_ns) }
    }

    pub fn next_local(&mut self, out: &Output) -> Stamp {
        self.last_local = out.now.unix_ns.max(self.last_local + 1);
        Stamp { id: ExecId::Local(self.last_local), time_ns: Some(out.now.unix_ns) }
    }
}

/// Sends an ExecutionReport with the state of an order, unless its scale is unknown. `more` adds the fields of the
/// event.
pub fn execution(out: &mut Output, order: &Order, kind: ExecType, stamp: Stamp, more: impl FnOnce(&mut Fields, Scale)) {
    let concerns_a_fill = matches!(kind, ExecType::Trade | ExecType::TradeCancel);
    if out.sends_only_fills && !concerns_a_fill {
        return;
    }
    let Some(scale) = order.scale.and_then(Scale::from_bytes) else { return };
    let instructions = &order.instructions;
    let partition = out.partition;
    out.send_fix(msg_type::EXECUTION_REPORT, |fields| {
        order.id.echo.write(fields, &ALL_PARTS);
        order_id(fields, Some(order));
        event(fields, &order.id.text, kind, stamp, order.status, partition);
        fields.bytes(tag::SYMBOL, &order.name).char(tag::SIDE, side(Some(order.side)));
        fields.char(tag::ORD_TYPE, instructions.order_type()).char(tag::TIME_IN_FORCE, instructions.time_in_force);
        // An order for an amount of money may have no quantity until the venue has accepted it.
        if !order.quantity.is_zero() {
            fields.bytes(tag::ORDER_QTY, Digits::quantity(order.quantity, scale));
        }
        if let Some(units) = instructions.cash {
            fields.display(tag::CASH_ORDER_QTY, Amount(units));
        }
        for (tag, units) in [(tag::PRICE, instructions.price), (tag::STOP_PX, instructions.stop_price)] {
            if let Some(units) = units {
                fields.bytes(tag, Digits::price(units, scale));
            }
        }
        if let Some(at) = instructions.expire_ns {
            fields.timestamp(tag::EXPIRE_TIME, at);
        }
        if !instructions.max_floor.is_zero() {
            fields.bytes(tag::MAX_FLOOR, Digits::quantity(instructions.max_floor, scale));
        }
        if instructions.is_post_only {
            fields.char(tag::EXEC_INST, exec_inst::POST_ONLY);
        }
        fields.bytes(tag::LEAVES_QTY, Digits::quantity(order.open, scale));
        fields.bytes(tag::CUM_QTY, Digits::quantity(order.executed, scale));
        fields.bytes(tag::AVG_PX, average_price(order, scale));
        more(fields, scale);
    });
}

/// What a request or message says about an order that is not in the table. An empty text is unknown.
#[derive(Default)]
pub struct Absent<'a> {
    pub id: &'a str,
    pub symbol: &'a str,
    pub side: Option<u8>,
    pub echo: Option<&'a Echo>,
}

impl<'a> Absent<'a> {
    pub fn of(id: &'a ClientId, symbol: &'a str, side: u8) -> Self {
        Self { id: &id.text, symbol, side: Some(side), echo: Some(&id.echo) }
    }
}

/// Sends an ExecutionReport that has no order's state.
pub fn without_order(out: &mut Output, order: &Absent, kind: ExecType, stamp: Stamp, more: impl FnOnce(&mut Fields)) {
    let status = if matches!(kind, ExecType::TradeCancel) { Status::Canceled } else { Status::Rejected };
    let partition = out.partition;
    out.send_fix(msg_type::EXECUTION_REPORT, |fields| {
        if let Some(echo) = order.echo {
            echo.write(fields, &ALL_PARTS);
        }
        order_id(fields, None);
        event(fields, order.id, kind, stamp, status, partition);
        fields.bytes(tag::SYMBOL, if order.symbol.is_empty() { NO_SYMBOL } else { order.symbol });
        fields.char(tag::SIDE, side(order.side));
        fields.char(tag::LEAVES_QTY, b'0').char(tag::CUM_QTY, b'0').char(tag::AVG_PX, b'0');
        more(fields);
    });
}

/// Sends an OrderCancelReject for the request `id`, which named the order `original`.
pub fn cancel_reject(
    out: &mut Output,
    change: Change,
    [id, original]: [&ClientId; 2],
    order: Option<&Order>,
    refusal: &Refusal,
) {
    let reason: u8 = match refusal.reason {
        Reason::TooLate => 0,
        Reason::UnknownOrder => 1,
        Reason::Pending => 3,
        Reason::Duplicate => 6,
        _ => 99,
    };
    let mut echo = id.echo.clone();
    if let Some(order) = order {
        echo.inherit(&order.id.echo);
    }
    out.send_fix(msg_type::ORDER_CANCEL_REJECT, |fields| {
        echo.write(fields, &[Part::Routing, Part::Account]);
        order_id(fields, order);
        fields.bytes(tag::CL_ORD_ID, &id.text).bytes(tag::ORIG_CL_ORD_ID, &original.text);
        fields.char(tag::ORD_STATUS, order.map_or(Status::Rejected, |order| order.status) as u8);
        fields.char(tag::CXL_REJ_RESPONSE_TO, change as u8).uint(tag::CXL_REJ_REASON, reason);
        fields.bytes(tag::TEXT, &refusal.text);
    });
}

/// Sends an OrderMassCancelReport. An accepted request has an ExecID, which serves as its OrderID.
pub fn mass_cancel(out: &mut Output, request: &MassRequest, result: Result<ExecId, &Refusal>) {
    let result = result.map(|id| ExecIdText(id, out.partition));
    out.send_fix(msg_type::ORDER_MASS_CANCEL_REPORT, |fields| {
        request.echo.write(fields, &[Part::Routing]);
        fields.bytes(tag::CL_ORD_ID, &request.id).char(tag::MASS_CANCEL_REQUEST_TYPE, request.scope);
        fields.bytes(tag::SYMBOL, request.symbol.as_deref().unwrap_or_default());
        match result {
            Ok(id) => fields.display(tag::ORDER_ID, id).char(tag::MASS_CANCEL_RESPONSE, request.scope),
            Err(refusal) => {
                fields
                    .bytes(tag::ORDER_ID, NO_ORDER_ID)
                    .char(tag::MASS_CANCEL_RESPONSE, mass_cancel_response::REJECTED);
                // The field is one character in FIX 4.4, so some dictionaries refuse its own value for "other", 99.
                match refusal.reason {
                    Reason::Unsupported => {
                        _ = fields.char(tag::MASS_CANCEL_REJECT_REASON, mass_cancel_reject_reason::NOT_SUPPORTED)
                    }
                    Reason::UnknownSymbol => {
                        _ = fields.char(tag::MASS_CANCEL_REJECT_REASON, mass_cancel_reject_reason::UNKNOWN_SECURITY)
                    }
                    _ => {}
                }
                fields.bytes(tag::TEXT, &refusal.text)
            }
        };
    });
}

/// Sends a BusinessMessageReject, except in response to one: two engines would exchange them for ever.
pub fn unsupported_message(out: &mut Output, message: &Message) {
    const UNSUPPORTED_MESSAGE_TYPE: u8 = 3;
    if message.msg_type() != msg_type::BUSINESS_MESSAGE_REJECT {
        out.client.send_response(msg_type::BUSINESS_MESSAGE_REJECT, message, out.now, |fields| {
            fields.uint(tag::REF_SEQ_NUM, message.seq_num()).bytes(tag::REF_MSG_TYPE, message.msg_type());
            fields.uint(tag::BUSINESS_REJECT_REASON, UNSUPPORTED_MESSAGE_TYPE);
            fields.bytes(tag::TEXT, "the supported application messages are D, F, G, H, q and AF");
        });
    }
}

/// Rounds half away from zero. 0 if it is not known.
fn average_price(order: &Order, scale: Scale) -> Digits {
    let Some(notional) = order.notional.filter(|_| !order.executed.is_zero()) else { return Digits::new(0, 0) };
    let scaled = i128::from(notional) * 10_i128.pow(AVERAGE_DECIMALS.into());
    let executed = i128::from(order.executed);
    let units = (2 * scaled + scaled.signum() * executed) / (2 * executed);
    // A price has at most 32 bits.
    Digits::new(units as i64, scale.price_exponent() - AVERAGE_DECIMALS as i8)
}

fn order_id(fields: &mut Fields, order: Option<&Order>) {
    match order.map(|order| order.reference) {
        None | Some(0) => fields.bytes(tag::ORDER_ID, NO_ORDER_ID),
        Some(reference) => fields.uint(tag::ORDER_ID, reference),
    };
}

fn event(fields: &mut Fields, id: &str, kind: ExecType, stamp: Stamp, status: Status, partition: u8) {
    fields.bytes(tag::CL_ORD_ID, id).display(tag::EXEC_ID, ExecIdText(stamp.id, partition));
    fields.char(tag::EXEC_TYPE, kind as u8).char(tag::ORD_STATUS, status as u8);
    if let Some(time) = stamp.time_ns {
        fields.timestamp(tag::TRANSACT_TIME, time);
    }
}

fn side(letter: Option<u8>) -> u8 {
    SIDES.iter().find(|side| Some(side.1) == letter).map_or(NO_SIDE, |side| side.0)
}
