//! Parses FIX requests. Only syntax is checked here, which a session-level Reject answers.

use super::echo::Echo;
use super::tag;
use crate::message::{Message, Reject};
use crate::time::parse_timestamp;
use crate::values::{exec_inst, fix_side, msg_type, self_match};
use lockstep_record::ClientOrderId;
use lockstep_record::ouch::{capacity, self_trade, side, tif};
use lockstep_runtime::notation::Decimal;
use lockstep_wire::ouch::Appendage;
use serde::{Deserialize, Serialize};

/// Fields that change what an order does, and that the venue cannot honour. To ignore one would execute another order.
const UNSUPPORTED: [(u32, &str); 11] = [
    (168, "EffectiveTime (168)"),
    (210, "MaxShow (210)"),
    (211, "PegOffsetValue (211)"),
    (386, "NoTradingSessions (386)"),
    (388, "DiscretionInst (388)"),
    (432, "ExpireDate (432)"),
    (516, "OrderPercent (516)"),
    (847, "TargetStrategy (847)"),
    (8001, "DefaultSelfTradePreventionStrategy (8001)"),
    (8013, "CancelOrdersOnDisconnect (8013)"),
    (8674, "CancelOrdersOnDisconnect (8674)"),
];

/// The values of SelfMatchPreventionInstruction (2964) and of SelfTradePrevention (7928), with their letters in OUCH.
/// Venues disagree about the meaning of digits in the second tag, so it takes none.
const SELF_TRADE_MODES: [(u32, &[u8], u8); 7] = [
    (tag::SELF_MATCH_PREVENTION_INSTRUCTION, &[self_match::CANCEL_AGGRESSIVE], self_trade::CANCEL_NEWEST),
    (tag::SELF_MATCH_PREVENTION_INSTRUCTION, &[self_match::CANCEL_PASSIVE], self_trade::CANCEL_OLDEST),
    (tag::SELF_MATCH_PREVENTION_INSTRUCTION, &[self_match::CANCEL_BOTH], self_trade::CANCEL_BOTH),
    (tag::SELF_TRADE_PREVENTION, &[self_trade::CANCEL_NEWEST], self_trade::CANCEL_NEWEST),
    (tag::SELF_TRADE_PREVENTION, &[self_trade::CANCEL_OLDEST], self_trade::CANCEL_OLDEST),
    (tag::SELF_TRADE_PREVENTION, &[self_trade::CANCEL_BOTH], self_trade::CANCEL_BOTH),
    (tag::SELF_TRADE_PREVENTION, &[self_trade::DECREMENT], self_trade::DECREMENT),
];

/// The values of Side (54), and their letters in OUCH.
pub const SIDES: [(u8, u8); 4] = [
    (fix_side::BUY, side::BUY),
    (fix_side::SELL, side::SELL),
    (fix_side::SELL_SHORT, side::SELL_SHORT),
    (fix_side::SELL_SHORT_EXEMPT, side::SELL_SHORT_EXEMPT),
];

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Request {
    New(OrderRequest),
    Replace { original: ClientId, order: OrderRequest },
    Cancel { original: ClientId, id: ClientId },
    Status { id: ClientId, symbol: String, side: u8, request_id: String },
    MassStatus(MassRequest),
    MassCancel(MassRequest),
}

/// The fields of NewOrderSingle and OrderCancelReplaceRequest, in real values.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OrderRequest {
    pub id: ClientId,
    pub symbol: String,
    /// The OUCH letter of the side.
    pub side: u8,
    /// OrderQty. With `cash`, it is an upper bound and may be absent.
    pub quantity: Option<Decimal>,
    /// The most that a market buy may spend, in the quote currency.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cash: Option<Decimal>,
    pub order_type: u8,
    pub price: Option<Decimal>,
    pub stop_price: Option<Decimal>,
    pub time_in_force: u8,
    pub expire_ns: Option<u64>,
    pub max_floor: Option<Decimal>,
    pub min_quantity: Option<Decimal>,
    pub is_post_only: bool,
    /// The OUCH letter of the capacity.
    pub capacity: u8,
    /// The OUCH letter of the self-trade prevention mode.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub self_trade: Option<u8>,
    /// The name of a field that the venue cannot honour.
    pub unsupported: Option<String>,
}

/// The fields of OrderMassCancelRequest and OrderMassStatusRequest.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MassRequest {
    /// ClOrdID or MassStatusReqID.
    pub id: String,
    /// MassCancelRequestType or MassStatusReqType.
    pub scope: u8,
    /// Present exactly if the scope is [`Self::SECURITY`].
    pub symbol: Option<String>,
    /// The OUCH letter of the side.
    pub side: Option<u8>,
    #[serde(default, skip_serializing_if = "Echo::is_empty")]
    pub echo: Echo,
    /// The FIX connection on which the request was first sent has ended.
    #[serde(default)]
    pub is_from_earlier_logon: bool,
    /// The request was sent to the venue, and lost with a connection.
    #[serde(default)]
    pub was_lost: bool,
}

/// A ClOrdID, with the other fields of its request that reports repeat.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ClientId {
    pub text: String,
    /// The id's form in OUCH, and its identity: the text itself if that fits, else `#` and 78 bits of its hash. Without
    /// the feature `corrections_0_4` the venue keeps only this form, so a request finds its order by either.
    pub wire: [u8; 14],
    #[serde(default, skip_serializing_if = "Echo::is_empty")]
    pub echo: Echo,
}

impl Request {
    /// `None` if the message type is not supported.
    pub fn parse(message: &Message) -> Result<Option<Self>, Reject> {
        let original = || text(message, tag::ORIG_CL_ORD_ID).map(ClientId::new);
        Ok(Some(match message.msg_type() {
            msg_type::NEW_ORDER_SINGLE => Self::New(OrderRequest::parse(message)?),
            msg_type::ORDER_CANCEL_REPLACE_REQUEST => {
                Self::Replace { original: original()?, order: OrderRequest::parse(message)? }
            }
            msg_type::ORDER_CANCEL_REQUEST => Self::Cancel { original: original()?, id: ClientId::parse(message)? },
            msg_type::ORDER_STATUS_REQUEST => Self::Status {
                id: ClientId::parse(message)?,
                symbol: text(message, tag::SYMBOL)?,
                side: side(message)?.ok_or(Reject::missing(tag::SIDE))?,
                request_id: message.parse(tag::ORD_STATUS_REQ_ID, utf8)?.unwrap_or_default(),
            },
            msg_type::ORDER_MASS_STATUS_REQUEST => {
                Self::MassStatus(MassRequest::parse(message, tag::MASS_STATUS_REQ_ID, tag::MASS_STATUS_REQ_TYPE)?)
            }
            msg_type::ORDER_MASS_CANCEL_REQUEST => {
                Self::MassCancel(MassRequest::parse(message, tag::CL_ORD_ID, tag::MASS_CANCEL_REQUEST_TYPE)?)
            }
            _ => return Ok(None),
        }))
    }
}

impl OrderRequest {
    fn parse(message: &Message) -> Result<Self, Reject> {
        let is_post_only = message.get(tag::EXEC_INST) == Some(&[exec_inst::POST_ONLY]);
        let instruction = message.get(tag::EXEC_INST).filter(|_| !is_post_only).map(|_| "ExecInst (18) other than 6");
        let field = message.fields().iter().find_map(|field| UNSUPPORTED.iter().find(|it| it.0 == field.0));
        let self_trade = self_trade_mode(message);
        let cash = message.parse(tag::CASH_ORDER_QTY, decimal)?;
        Ok(Self {
            id: ClientId::parse(message)?,
            symbol: text(message, tag::SYMBOL)?,
            side: side(message)?.ok_or(Reject::missing(tag::SIDE))?,
            quantity: match message.parse(tag::ORDER_QTY, decimal)? {
                None if cash.is_none() => return Err(Reject::missing(tag::ORDER_QTY)),
                quantity => quantity,
            },
            cash,
            order_type: message.parse(tag::ORD_TYPE, letter)?.ok_or(Reject::missing(tag::ORD_TYPE))?,
            price: message.parse(tag::PRICE, decimal)?,
            stop_price: message.parse(tag::STOP_PX, decimal)?,
            time_in_force: message.parse(tag::TIME_IN_FORCE, letter)?.unwrap_or(tif::DAY),
            expire_ns: message.parse(tag::EXPIRE_TIME, parse_timestamp)?,
            max_floor: message.parse(tag::MAX_FLOOR, decimal)?,
            min_quantity: message.parse(tag::MIN_QTY, decimal)?,
            is_post_only,
            capacity: match message.parse(tag::ORDER_CAPACITY, letter)? {
                Some(capacity @ (capacity::AGENCY | capacity::PRINCIPAL | capacity::RISKLESS)) => capacity,
                Some(_) => capacity::OTHER,
                None => capacity::PRINCIPAL,
            },
            self_trade: self_trade.unwrap_or(None),
            unsupported: field.map(|it| it.1).or(instruction).or(self_trade.err()).map(str::to_owned),
        })
    }
}

impl MassRequest {
    pub const SECURITY: u8 = b'1';
    pub const ALL: u8 = b'7';

    fn parse(message: &Message, id_tag: u32, scope_tag: u32) -> Result<Self, Reject> {
        let &[scope @ b'1'..=b'8'] = message.required(scope_tag)? else {
            return Err(Reject::value(scope_tag));
        };
        let symbol = (scope == Self::SECURITY).then(|| text(message, tag::SYMBOL)).transpose()?;
        Ok(Self {
            id: text(message, id_tag)?,
            scope,
            symbol,
            side: side(message)?,
            echo: Echo::parse(message)?,
            is_from_earlier_logon: resend_delay_ns(message) > 0,
            was_lost: false,
        })
    }
}

impl ClientId {
    pub fn new(text: String) -> Self {
        Self { wire: lockstep_server_common::translator::wire_client_id(&text), text, echo: Echo::default() }
    }

    fn parse(message: &Message) -> Result<Self, Reject> {
        Ok(Self { echo: Echo::parse(message)?, ..Self::new(text(message, tag::CL_ORD_ID)?) })
    }

    pub fn has_valid_length(&self) -> bool {
        self.text.len() <= ClientOrderId::LENGTH_MAX
    }

    /// The id as the OUCH option LongClOrdID, if it needs that.
    pub fn long(&self) -> ClientOrderId {
        lockstep_server_common::translator::long_client_id(&self.text, &self.wire)
    }

    /// The id in a message of the venue that has an order's options.
    pub fn of_order(wire: [u8; 14], options: Appendage<'_>, user_ref: u64) -> Self {
        match utf8(options.long_client_order_id().as_bytes()) {
            // An OUCH client can choose an id that a FIX field cannot hold.
            Some(long) if !long.is_empty() && !long.as_bytes().contains(&ironfix_tagvalue::SOH) => Self::new(long),
            _ => Self::from_wire(wire, user_ref),
        }
    }

    /// The id in a message of the venue. Another OUCH client may have left it blank; it is then named after its number.
    pub fn from_wire(wire: [u8; 14], user_ref: u64) -> Self {
        let text =
            utf8(wire.trim_ascii_end()).filter(|it| !it.is_empty() && it.bytes().all(|it| it.is_ascii_graphic()));
        Self::new(text.unwrap_or_else(|| format!("#{user_ref}")))
    }
}

/// How long the client held a message that it resends. Both times are from its own clock.
pub fn resend_delay_ns(message: &Message) -> u64 {
    let time = |tag| message.required_timestamp(tag).ok();
    let first = time(tag::ORIG_SENDING_TIME).filter(|_| message.flag(tag::POSS_DUP_FLAG));
    first.and_then(|first| time(tag::SENDING_TIME)?.checked_sub(first)).unwrap_or(0)
}

/// The OUCH letter of the request's self-trade prevention mode. An error is the name of what the venue cannot honour.
fn self_trade_mode(message: &Message) -> Result<Option<u8>, &'static str> {
    let is_mode = |tag| matches!(tag, tag::SELF_MATCH_PREVENTION_INSTRUCTION | tag::SELF_TRADE_PREVENTION);
    let mut mode = None;
    for &(tag, value) in message.fields().iter().filter(|field| is_mode(field.0)) {
        let known =
            SELF_TRADE_MODES.iter().find(|(known_tag, known_value, _)| *known_tag == tag && *known_value == value);
        let Some(&(_, _, letter)) = known else {
            return Err("self-trade prevention other than 1, 2 or 3 in tag 2964, or N, O, B or D in tag 7928");
        };
        if mode.is_some_and(|earlier| earlier != letter) {
            return Err("a second self-trade prevention mode (2964, 7928)");
        }
        mode = Some(letter);
    }
    Ok(mode)
}

fn text(message: &Message, tag: u32) -> Result<String, Reject> {
    message.parse(tag, utf8)?.ok_or(Reject::missing(tag))
}

fn utf8(value: &[u8]) -> Option<String> {
    str::from_utf8(value).ok().map(str::to_owned)
}

fn letter(value: &[u8]) -> Option<u8> {
    value.first().copied().filter(|_| value.len() == 1)
}

fn side(message: &Message) -> Result<Option<u8>, Reject> {
    let of = |side| SIDES.iter().find(|it| it.0 == side).map(|it| it.1).ok_or(Reject::value(tag::SIDE));
    message.parse(tag::SIDE, letter)?.map(of).transpose()
}

/// FIX allows a point without a digit on one of its sides.
fn decimal(value: &[u8]) -> Option<Decimal> {
    let text = str::from_utf8(value).ok()?;
    match text.split_once('.') {
        Some((whole, "")) => whole.parse().ok(),
        Some((sign @ ("" | "-"), fraction)) => format!("{sign}0.{fraction}").parse().ok(),
        _ => text.parse().ok(),
    }
}
