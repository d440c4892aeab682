//! The venue's replies to one order, in words and as JSON.

use super::terms::Terms;
use lockstep_cli_common::reasons::{cancel_reason, reject_reason};
use lockstep_record::ouch::{side, tif};
use lockstep_runtime::fatal::Fatal;
use lockstep_wire::ouch::Outbound;
use serde::Serialize;
use serde_json::json;

/// Decimals and 64-bit ids are strings, because JSON readers round large numbers.
#[derive(Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Reply {
    Accepted {
        side: &'static str,
        quantity: String,
        /// `None` for a market order.
        price: Option<String>,
        time_in_force: &'static str,
        order_reference: String,
    },
    /// The order rests at another price than its limit.
    Repriced {
        price: String,
    },
    Executed {
        quantity: String,
        price: String,
        match_number: String,
        /// Only on a funded instrument.
        #[serde(flatten)]
        fee: Option<Fee>,
    },
    Canceled {
        quantity: String,
        code: char,
        reason: &'static str,
    },
    Rejected {
        code: u16,
        reason: String,
    },
}

/// What an execution cost.
#[derive(Serialize)]
pub struct Fee {
    #[serde(rename = "fee")]
    amount: String,
    #[serde(rename = "fee_asset")]
    asset: String,
}

impl Reply {
    /// `None` if the response is not about the order with this number.
    pub fn of(response: &Outbound<'_>, user_ref: u32, terms: &Terms) -> Option<Self> {
        let quantity = |units| terms.quantity(units).to_string();
        let price = |units| terms.price(units).to_string();
        let canceled = |units, code| Self::Canceled {
            quantity: quantity(units),
            code: char::from(code),
            reason: cancel_reason(code),
        };
        let (number, reply) = match response {
            Outbound::Accepted(it) => {
                let accepted = Self::Accepted {
                    side: if it.side() == side::BUY { "buy" } else { "sell" },
                    quantity: quantity(it.quantity()),
                    price: (!it.price().is_market()).then(|| price(it.price())),
                    time_in_force: time_in_force(it.time_in_force()),
                    order_reference: it.order_reference().to_string(),
                };
                (it.user_ref_num(), accepted)
            }
            Outbound::PriorityUpdate(it) if !it.price().is_market() => {
                (it.user_ref_num(), Self::Repriced { price: price(it.price()) })
            }
            Outbound::Executed(it) => {
                let executed = Self::Executed {
                    quantity: quantity(it.quantity()),
                    price: price(it.price()),
                    match_number: it.match_number().to_string(),
                    fee: it.fee().map(|fee| Fee { amount: fee.amount.to_string(), asset: asset_text(fee.asset) }),
                };
                (it.user_ref_num(), executed)
            }
            Outbound::Canceled(it) => (it.user_ref_num(), canceled(it.quantity(), it.reason())),
            Outbound::SelfMatchCanceled(it) => (it.user_ref_num(), canceled(it.decrement(), it.reason())),
            Outbound::Rejected(it) => {
                let code = it.reason();
                let reason = reject_reason(it.reason());
                (it.user_ref_num(), Self::Rejected { code, reason })
            }
            _ => return None,
        };
        (number == user_ref && response.appendage().user_ref_idx() == 0).then_some(reply)
    }

    fn words(&self, symbol: &str) -> String {
        match self {
            Self::Accepted { side, quantity, price, time_in_force, order_reference } => {
                let price = price.as_deref().unwrap_or("market");
                format!(
                    "accepted: {side} {quantity} {symbol} at {price}, {time_in_force}, order reference {order_reference}"
                )
            }
            Self::Repriced { price } => format!("repriced: it rests at {price}, the edge of the price band"),
            Self::Executed { quantity, price, match_number, fee } => {
                let fee = fee.as_ref().map_or(String::new(), |fee| format!(", fee {} {}", fee.amount, fee.asset));
                format!("executed: {quantity} {symbol} at {price}{fee}, match number {match_number}")
            }
            Self::Canceled { quantity, reason, .. } => format!("cancelled: {quantity} {symbol}, {reason}"),
            Self::Rejected { code, reason } => format!("rejected: {reason} (0x{code:02X})"),
        }
    }
}

/// `name` is the ClOrdID of a new order.
pub fn print(replies: &[Reply], user_ref: u32, name: Option<&str>, terms: &Terms, as_json: bool) -> Result<(), Fatal> {
    if terms.cancels_on_disconnect() {
        crate::output::print_error(
            "lockstep: the session has cancel-on-disconnect: all its open orders are cancelled as this command exits",
        );
    }
    let symbol = terms.symbol_text();
    if as_json {
        let json = json!({
            "user_ref_num": user_ref,
            "client_order_id": name,
            "symbol": symbol,
            "cancel_on_disconnect": terms.cancels_on_disconnect(),
            "replies": replies,
        });
        return crate::output::print(&format!("{json}\n"));
    }
    let line = |reply: &Reply| format!("order {user_ref} {}\n", reply.words(&symbol));
    crate::output::print(&replies.iter().map(line).collect::<String>())
}

/// An asset's code as text that is safe for a terminal.
pub fn asset_text(asset: [u8; 8]) -> String {
    asset.trim_ascii_end().escape_ascii().to_string()
}

pub fn time_in_force(letter: u8) -> &'static str {
    match letter {
        tif::DAY => "day",
        tif::GTC => "gtc",
        tif::IOC => "ioc",
        tif::GTD => "gtd",
        _ => "unknown",
    }
}
