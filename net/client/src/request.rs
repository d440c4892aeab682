//! Encodes the common OUCH requests; the remaining fields have fixed values. The encoders panic if `out` is too
//! short; [`REQUEST_LENGTH_MAX`] bytes suffice.

use lockstep_record::ouch::{capacity, cross, display, flag, side, tif};
use lockstep_record::{Amount, ClientOrderId, Price, Quantity, Scale, Side};
use lockstep_wire::ouch::inbound::{AccountQuery, CancelOrder, EnterOrder, ReplaceOrder};
use lockstep_wire::ouch::{Appendage, AppendageBuffer, OptionTag};

/// Length of the longest request that this module writes.
pub const REQUEST_LENGTH_MAX: usize = EnterOrder::FIXED_LENGTH;
/// Length of an encoded [`spend_order`]: an option has a length, a tag and its value.
pub const SPEND_LENGTH: usize = EnterOrder::FIXED_LENGTH + 2 + size_of::<Amount>();

/// No firm. In Session Terms it marks a broker session.
pub const BLANK_FIRM: [u8; 4] = [b' '; 4];

/// The wire form of a symbol, padded right with spaces; `None` unless it is 1 to 8 printable ASCII
/// characters without spaces.
pub fn symbol(text: &str) -> Option<[u8; 8]> {
    padded(text.as_bytes())
}

/// The wire form of a firm's code, like [`symbol`] with 1 to 4 characters.
pub fn firm_code(text: impl AsRef<[u8]>) -> Option<[u8; 4]> {
    padded(text.as_ref())
}

fn padded<const N: usize>(text: &[u8]) -> Option<[u8; N]> {
    if !(1..=N).contains(&text.len()) || !text.iter().all(u8::is_ascii_graphic) {
        return None;
    }
    let mut field = [b' '; N];
    field[..text.len()].copy_from_slice(text);
    Some(field)
}

/// The times in force that need no option. The value is the code on the wire.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum TimeInForce {
    /// Until the day closes or rolls.
    Day = tif::DAY,
    /// Good till cancelled.
    Gtc = tif::GTC,
    /// Immediate or cancel.
    Ioc = tif::IOC,
}

impl TimeInForce {
    /// IOC if `is_immediate`, else day.
    pub fn ioc_if(is_immediate: bool) -> Self {
        if is_immediate { Self::Ioc } else { Self::Day }
    }
}

/// A displayed limit order in principal capacity.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LimitOrder {
    /// OUCH UserRefNum; must come after the last one that the session has used.
    pub user_ref: u32,
    /// A sell is sent as `S`, never as a short sale.
    pub side: Side,
    /// In the instrument's units: a multiple of its lot size, up to its largest quantity.
    pub quantity: Quantity,
    /// Padded right with spaces; see [`symbol`].
    pub symbol: [u8; 8],
    /// A multiple of the instrument's tick size, or [`Price::MARKET`].
    pub price: Price,
    /// How long the order lives.
    pub time_in_force: TimeInForce,
}

/// Writes `O`; returns its length, 47.
pub fn encode_enter(order: &LimitOrder, out: &mut [u8]) -> usize {
    enter_order(order).encode(Appendage::EMPTY, out)
}

/// The fields and the options of a market buy that spends at most `amount` of a funded instrument's quote currency.
/// Accepted has its quantity.
pub fn spend_order(user_ref: u32, symbol: [u8; 8], amount: Amount) -> (EnterOrder, AppendageBuffer) {
    let order = LimitOrder {
        user_ref,
        side: Side::Buy,
        quantity: Quantity::ZERO,
        symbol,
        price: Price::MARKET,
        time_in_force: TimeInForce::Ioc,
    };
    let mut options = AppendageBuffer::new();
    options.push(OptionTag::CASH_ORDER_QUANTITY, amount).expect("one option fits");
    (enter_order(&order), options)
}

/// Adds the options LongClOrdID and Scale, where they are given. A venue without the feature `corrections_0_4` ignores
/// them. Panics if `options` has no room, which it has for one of each option.
pub fn push_id_and_scale(options: &mut AppendageBuffer, id: &ClientOrderId, scale: Option<Scale>) {
    if let Some(scale) = scale {
        options.push(OptionTag::SCALE, scale.to_bytes()).expect("an appendage has room for every option");
    }
    if !id.is_none() {
        let pushed = options.push_bytes(OptionTag::LONG_CLIENT_ORDER_ID, id.as_bytes());
        pushed.expect("an appendage has room for every option");
    }
}

/// Adds the option Firm, if it is given. Panics like [`push_id_and_scale`].
pub fn push_firm(options: &mut AppendageBuffer, firm: Option<[u8; 4]>) {
    if let Some(firm) = firm {
        options.push(OptionTag::FIRM, firm).expect("an appendage has room for every option");
    }
}

pub(crate) fn enter_order(order: &LimitOrder) -> EnterOrder {
    EnterOrder {
        user_ref_num: order.user_ref,
        side: match order.side {
            Side::Buy => side::BUY,
            Side::Sell => side::SELL,
        },
        quantity: order.quantity.0,
        symbol: order.symbol,
        price: order.price,
        time_in_force: order.time_in_force as u8,
        display: display::VISIBLE,
        capacity: capacity::PRINCIPAL,
        intermarket_sweep: flag::NO,
        cross_type: cross::CONTINUOUS,
        client_order_id: [b' '; 14],
    }
}

/// Writes `X` and returns its length, 9. `new_total` is the total of the chain, including the
/// executed quantity; 0 cancels the whole open quantity.
pub fn encode_cancel(user_ref: u32, new_total: Quantity, out: &mut [u8]) -> usize {
    let message = CancelOrder { user_ref_num: user_ref, quantity: new_total.0 };
    message.encode(Appendage::ABSENT, out)
}

/// Writes `U` and returns its length, 40. `total` is the total of the chain,
/// including the executed quantity.
pub fn encode_replace(
    original: u32,
    user_ref: u32,
    total: Quantity,
    price: Price,
    time_in_force: TimeInForce,
    out: &mut [u8],
) -> usize {
    replace_order(original, user_ref, total, price, time_in_force).encode(Appendage::EMPTY, out)
}

pub(crate) fn replace_order(
    original: u32,
    user_ref: u32,
    total: Quantity,
    price: Price,
    time_in_force: TimeInForce,
) -> ReplaceOrder {
    ReplaceOrder {
        original_user_ref_num: original,
        user_ref_num: user_ref,
        quantity: total.0,
        price,
        time_in_force: time_in_force as u8,
        display: display::VISIBLE,
        intermarket_sweep: flag::NO,
        client_order_id: [b' '; 14],
    }
}

/// Writes `Q`; returns its length, 1.
pub fn encode_account_query(out: &mut [u8]) -> usize {
    AccountQuery {}.encode(Appendage::ABSENT, out)
}

/// Writes `Q` with the option OpenOrders; returns its length, 6.
pub fn encode_open_orders_query(out: &mut [u8]) -> usize {
    let mut options = AppendageBuffer::new();
    let pushed = options.push(OptionTag::OPEN_ORDERS, flag::YES);
    AccountQuery {}.encode(pushed.expect("one option fits").appendage(), out)
}

/// The option OpenOrders of a response to [`encode_open_orders_query`]. `None` for a broker's listing of one customer,
/// which an earlier connection may have requested.
pub fn restatement_mark(options: Appendage<'_>) -> Option<u8> {
    if options.find(OptionTag::FIRM).is_some() { None } else { options.value(OptionTag::OPEN_ORDERS) }
}

/// Writes `Q` with the option Balances; returns its length, 6. One
/// [`Balance`](lockstep_wire::ouch::outbound::Balance) for each asset of the session's firm precedes the response.
pub fn encode_balances_query(out: &mut [u8]) -> usize {
    let mut options = AppendageBuffer::new();
    let pushed = options.push(OptionTag::BALANCES, flag::YES);
    AccountQuery {}.encode(pushed.expect("one option fits").appendage(), out)
}

/// Writes `Q` for a channel, which its response repeats; returns its length, 6.
pub fn encode_channel_query(channel: u8, out: &mut [u8]) -> usize {
    let mut options = AppendageBuffer::new();
    let pushed = options.push(OptionTag::USER_REF_IDX, channel);
    AccountQuery {}.encode(pushed.expect("one option fits").appendage(), out)
}

/// The UserRefNum after this one. It wraps around to 1, because 0 is never valid.
pub const fn user_ref_after(user_ref: u32) -> u32 {
    user_ref % u32::MAX + 1
}
