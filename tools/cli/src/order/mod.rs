//! `lockstep order`: sends one order, cancel or query over OUCH, and prints the replies in words.
//!
//! It knows nothing about the venue in advance. The scale, the limits and the UserRefNum come from
//! the leader, on the connection that then carries the order.

mod balances;
mod link;
mod open;
mod reply;
mod terms;

use crate::config_file::ConfigFile;
use crate::password;
use crate::timeout::parse_timeout;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use link::{Link, Origin};
use lockstep_client::request::{TimeInForce, encode_cancel, firm_code, push_firm, push_id_and_scale, spend_order};
use lockstep_client::{CURRENT_SESSION, random_seed};
use lockstep_record::ouch::{capacity, cross, display, flag, side, tif};
use lockstep_record::{Amount, ClientOrderId, Price, Quantity};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::{Decimal, utc};
use lockstep_wire::ouch::inbound::{AccountQuery, EnterOrder};
use lockstep_wire::ouch::{AppendageBuffer, INBOUND_LENGTH_MAX, OptionTag, Outbound};
use lockstep_wire::soup::{Login, Password, User};
use reply::Reply;
use std::net::SocketAddr;
use std::time::Duration;
use terms::Terms;

const PASSWORD_VARIABLE: &str = "LOCKSTEP_PASSWORD";
/// The query after the request uses this channel, so that its response differs from all earlier ones.
const BARRIER_CHANNEL: u8 = 1;

#[derive(Args)]
pub struct OrderArguments {
    #[command(flatten)]
    config: ConfigFile,
    /// User name of the session
    #[arg(long, value_name = "USER")]
    user: String,
    /// The customer of a broker session, or a permitted firm [default: the session's own; for `list` and `cancel`, any]
    #[arg(long, value_name = "FIRM", global = true, value_parser = parse_firm)]
    firm: Option<[u8; 4]>,
    /// OUCH address of the venue, or of any nodes of a cluster, separated by commas [default: from the configuration]
    #[arg(long = "address", value_name = "ADDRESS", value_delimiter = ',', global = true)]
    addresses: Vec<String>,
    /// Print the replies as JSON
    #[arg(long, global = true)]
    json: bool,
    /// How long the command may take, including the search for the leader
    #[arg(long, value_name = "DURATION", global = true, default_value = "30s", value_parser = parse_timeout)]
    timeout: Duration,
    #[command(subcommand)]
    request: Request,
}

#[derive(Subcommand)]
enum Request {
    /// Send a buy order
    Buy(NewOrder),
    /// Send a sell order
    Sell(NewOrder),
    /// Send a market buy for an amount of money, on a funded instrument
    Spend {
        /// The most to spend in the quote currency, including a fee in that currency, such as 100
        #[arg(value_name = "AMOUNT", value_parser = parse_amount)]
        amount: Amount,
        /// The instrument's symbol or name
        #[arg(value_name = "SYMBOL")]
        symbol: String,
    },
    /// Cancel an open order of the session
    Cancel {
        /// The order's UserRefNum, as `buy`, `sell` and `list` print it
        #[arg(value_name = "NUMBER")]
        number: u32,
    },
    /// List the session's open orders
    List,
    /// Show the balances of the session's firm, and the amounts reserved for its open orders
    Balances,
}

#[derive(Args)]
#[command(allow_negative_numbers = true)]
struct NewOrder {
    /// The quantity, such as 0.5
    #[arg(value_name = "QUANTITY")]
    quantity: Decimal,
    /// The instrument's symbol or name
    #[arg(value_name = "SYMBOL")]
    symbol: String,
    /// The limit price
    #[arg(value_name = "PRICE", required_unless_present = "market")]
    price: Option<Decimal>,
    /// A market order, without a limit price
    #[arg(long, conflicts_with = "price")]
    market: bool,
    /// How long the order stays in the book
    #[arg(long, value_name = "KIND", value_parser = time_in_force_parser(), default_value = "day")]
    time_in_force: TimeInForce,
    /// A GTD order that expires at this time in UTC, such as 2030-01-31T17:00Z
    #[arg(long, value_name = "TIME", value_parser = utc::parse, conflicts_with = "time_in_force")]
    good_till: Option<utc::Utc>,
}

/// The name, the help text and the value of each `--time-in-force`.
const TIMES_IN_FORCE: [(&str, &str, TimeInForce); 3] = [
    ("day", "Until the day closes or rolls", TimeInForce::Day),
    ("gtc", "Until it is cancelled", TimeInForce::Gtc),
    ("ioc", "Immediate or cancel", TimeInForce::Ioc),
];

fn time_in_force_parser() -> impl TypedValueParser<Value = TimeInForce> {
    let names = TIMES_IN_FORCE.map(|(name, help, _)| PossibleValue::new(name).help(help));
    PossibleValuesParser::new(names).map(|given| {
        let found = TIMES_IN_FORCE.iter().find(|(name, ..)| *name == given);
        found.expect("one of the possible values").2
    })
}

fn parse_amount(text: &str) -> Result<Amount, String> {
    match text.parse::<Amount>() {
        Ok(Amount::ZERO) => Err("the amount must be above 0".to_owned()),
        parsed => parsed.map_err(|error| error.to_string()),
    }
}

fn parse_firm(text: &str) -> Result<[u8; 4], &'static str> {
    firm_code(text).ok_or("a firm's code has 1 to 4 characters")
}

/// A request that is ready to be sent.
struct Prepared {
    terms: Terms,
    user_ref: u32,
    /// The ClOrdID of a new order. It is random, so that no other login's order is taken for this one.
    name: Option<String>,
    message: Vec<u8>,
}

impl Prepared {
    /// Names an order, and states the scale of its units.
    fn order(terms: Terms, order: EnterOrder, mut options: AppendageBuffer) -> Self {
        let name = format!("order-{:08x}", random_seed() as u32);
        let client_order_id = name.as_bytes().try_into().expect("14 characters");
        push_id_and_scale(&mut options, &ClientOrderId::NONE, Some(terms.scale()));
        let message = encoded(|out| EnterOrder { client_order_id, ..order }.encode(options.appendage(), out));
        Self { terms, user_ref: order.user_ref_num, name: Some(name), message }
    }

    /// Whether the response gives this order's number to another request.
    fn is_preempted_by(&self, response: &Outbound<'_>) -> bool {
        let (number, name) = match response {
            Outbound::Accepted(it) => (it.user_ref_num(), it.client_order_id()),
            Outbound::Replaced(it) => (it.user_ref_num(), it.client_order_id()),
            // The venue leaves the ClOrdID blank if it has not read the request.
            Outbound::Rejected(it) if it.client_order_id() != [b' '; 14] => (it.user_ref_num(), it.client_order_id()),
            _ => return false,
        };
        let has_number = number == self.user_ref && response.appendage().user_ref_idx() == 0;
        has_number && self.name.as_ref().is_some_and(|own| own.as_bytes() != name)
    }
}

pub fn run(arguments: &OrderArguments) -> Result<(), Fatal> {
    let addresses = addresses(arguments)?;
    let mut link = Link::new(login(&arguments.user)?, &addresses, arguments.timeout)?;
    let result = execute(arguments, &mut link);
    link.log_out();
    result.map_err(|why| Fatal::new(why.code, format!("order: {}", why.message)))
}

fn execute(arguments: &OrderArguments, link: &mut Link) -> Result<(), Fatal> {
    let firm = arguments.firm;
    let prepared = match &arguments.request {
        Request::Buy(order) => prepare_order(side::BUY, order, firm, link),
        Request::Sell(order) => prepare_order(side::SELL, order, firm, link),
        Request::Spend { amount, symbol } => prepare_spend(*amount, symbol, firm, link),
        Request::Cancel { number } => prepare_cancel(*number, firm, link),
        Request::List => return open::show(link, firm, arguments.json),
        Request::Balances => return balances::show(link, firm, arguments.json),
    };
    let prepared = prepared.map_err(|why| Fatal::new(why.code, format!("{}; nothing was sent", why.message)))?;
    let user_ref = prepared.user_ref;
    let barrier = query(OptionTag::USER_REF_IDX, &[BARRIER_CHANNEL]);
    let mut replies = Vec::new();
    let mut is_preempted = false;
    let sent = link.exchange(&[prepared.message.clone(), barrier], |response, origin| {
        is_preempted = prepared.is_preempted_by(response);
        replies.extend(Reply::of(response, user_ref, &prepared.terms));
        is_preempted || (origin == Origin::This && is_response_on(BARRIER_CHANNEL, response))
    });
    if is_preempted {
        return Err(failed(format!(
            "the order was not executed: another login of this user has taken its number {user_ref}"
        )));
    }
    let printed = reply::print(&replies, user_ref, prepared.name.as_deref(), &prepared.terms, arguments.json);
    printed.map_err(|why| unknown(user_ref, &why))?;
    let is_cancel = matches!(arguments.request, Request::Cancel { .. });
    for reply in &replies {
        match reply {
            Reply::Rejected { .. } => return Err(failed("the venue rejected the order")),
            Reply::Accepted { .. } => return Ok(()),
            Reply::Canceled { .. } if is_cancel => return Ok(()),
            Reply::Canceled { .. } | Reply::Executed { .. } | Reply::Repriced { .. } => {}
        }
    }
    sent.map_err(|why| unknown(user_ref, &why))?;
    Err(failed(if is_cancel {
        format!("order {user_ref} ended before the cancel arrived")
    } else {
        "the order was not executed: it was lost with a connection, and has become stale or lost its number".to_owned()
    }))
}

fn prepare_spend(amount: Amount, symbol: &str, firm: Option<[u8; 4]>, link: &mut Link) -> Result<Prepared, Fatal> {
    let (terms, user_ref) = ask_terms_for_order(symbol, link)?;
    let (order, mut options) = spend_order(user_ref, terms.symbol(), amount);
    push_firm(&mut options, firm);
    Ok(Prepared::order(terms, order, options))
}

fn prepare_order(side: u8, order: &NewOrder, firm: Option<[u8; 4]>, link: &mut Link) -> Result<Prepared, Fatal> {
    let (terms, user_ref) = ask_terms_for_order(&order.symbol, link)?;
    let mut options = AppendageBuffer::new();
    push_firm(&mut options, firm);
    if let Some(time) = order.good_till {
        let pushed = options.push(OptionTag::EXPIRE_DATE_TIME, time.0);
        pushed.expect("one option fits");
    }
    let message = EnterOrder {
        user_ref_num: user_ref,
        side,
        quantity: terms.quantity_units(order.quantity)?,
        symbol: terms.symbol(),
        price: order.price.map_or(Ok(Price::MARKET), |price| terms.price_units(price))?,
        time_in_force: order.good_till.map_or(order.time_in_force as u8, |_| tif::GTD),
        display: display::VISIBLE,
        capacity: capacity::PRINCIPAL,
        intermarket_sweep: flag::NO,
        cross_type: cross::CONTINUOUS,
        client_order_id: [b' '; 14],
    };
    Ok(Prepared::order(terms, message, options))
}

/// Finds the order among the session's open ones, because only its instrument gives the scale of the replies.
fn prepare_cancel(user_ref: u32, firm: Option<[u8; 4]>, link: &mut Link) -> Result<Prepared, Fatal> {
    let found = open::fetch(link, firm)?.into_iter().find(|it| it.channel == 0 && it.order.user_ref_num == user_ref);
    let order =
        found.ok_or_else(|| failed(format!("the session has no open order {user_ref}{}", of_firm(firm))))?.order;
    let (terms, _) = ask_terms(String::from_utf8_lossy(&order.symbol).trim_end(), link)?;
    let message = encoded(|out| encode_cancel(user_ref, Quantity::ZERO, out));
    Ok(Prepared { terms, user_ref, name: None, message })
}

/// Like [`ask_terms`], but the UserRefNum is usable.
fn ask_terms_for_order(name: &str, link: &mut Link) -> Result<(Terms, u32), Fatal> {
    match ask_terms(name, link)? {
        (_, 0) => Err(failed(
            "the session has used its last UserRefNum; the next day restarts above the numbers of its live orders, so cancel those",
        )),
        found => Ok(found),
    }
}

/// Returns an instrument's terms and the next UserRefNum.
fn ask_terms(name: &str, link: &mut Link) -> Result<(Terms, u32), Fatal> {
    let missing = || usage(format!("no instrument has the symbol or name {name:?}"));
    if !(1..=32).contains(&name.len()) || !name.bytes().all(|b| b.is_ascii_graphic()) {
        return Err(missing());
    }
    let padded = format!("{name:32}").into_bytes();
    let mut terms = None;
    let mut next = 0;
    link.exchange(&[query(OptionTag::INSTRUMENT, &padded)], |response, origin| {
        if origin == Origin::Replay {
            terms = None;
            return false;
        }
        match response {
            Outbound::TradingTerms(message) => terms = Terms::new(message.values()),
            Outbound::AccountQueryResponse(message) => next = message.next_user_ref_num(),
            _ => {}
        }
        is_response_on(0, response)
    })?;
    Ok((terms.ok_or_else(missing)?, next))
}

/// Whether it is the response to an Account Query that did not ask for open orders.
fn is_response_on(channel: u8, response: &Outbound<'_>) -> bool {
    let options = response.appendage();
    matches!(response, Outbound::AccountQueryResponse(_))
        && options.user_ref_idx() == channel
        && options.find(OptionTag::OPEN_ORDERS).is_none()
}

fn query(tag: OptionTag, value: &[u8]) -> Vec<u8> {
    let mut options = AppendageBuffer::new();
    options.push_bytes(tag, value).expect("one option fits");
    encoded(|out| AccountQuery {}.encode(options.appendage(), out))
}

/// An Account Query for the balances or the open orders of a firm.
fn firm_query(tag: OptionTag, firm: Option<[u8; 4]>) -> Vec<u8> {
    let mut options = AppendageBuffer::new();
    options.push(tag, flag::YES).expect("one option fits");
    push_firm(&mut options, firm);
    encoded(|out| AccountQuery {}.encode(options.appendage(), out))
}

/// The error for a broker's query that names no defined firm.
fn unknown_firm(firm: Option<[u8; 4]>) -> Fatal {
    match firm {
        Some(firm) => usage(format!("--firm: no firm has the code {}", firm_text(firm))),
        None => usage("this is a broker session: name the customer with --firm"),
    }
}

fn firm_text(firm: [u8; 4]) -> String {
    firm.trim_ascii_end().escape_ascii().to_string()
}

fn of_firm(firm: Option<[u8; 4]>) -> String {
    firm.map(|firm| format!(" of firm {}", firm_text(firm))).unwrap_or_default()
}

fn encoded(encode: impl FnOnce(&mut [u8]) -> usize) -> Vec<u8> {
    let mut message = vec![0; INBOUND_LENGTH_MAX];
    let length = encode(&mut message);
    message.truncate(length);
    message
}

fn login(user: &str) -> Result<Login, Fatal> {
    let user = User::new(user).map_err(|why| usage(format!("--user: {why}")))?;
    let password = match std::env::var(PASSWORD_VARIABLE).map(zeroize::Zeroizing::new) {
        Ok(text) => Password::new(&text).map_err(password::invalid)?,
        Err(_) => password::read()?,
    };
    Ok(Login { user, password, session: CURRENT_SESSION, number: 0 })
}

/// The addresses that resolve. One node of a cluster is enough, because it names the leader.
fn addresses(arguments: &OrderArguments) -> Result<Vec<SocketAddr>, Fatal> {
    let mut names = arguments.addresses.clone();
    if names.is_empty() {
        let config = arguments
            .config
            .load()
            .map_err(|why| Fatal::new(why.code, format!("{}; or give --address", why.message.trim_end())))?;
        names.push(config.network.listen.to_string());
        names.extend(config.cluster.nodes.iter().map(|node| node.clients.to_string()));
    }
    let resolve = |name: &String| lockstep_net::resolve_address(name).ok()?.into_iter().min_by_key(SocketAddr::is_ipv6);
    let addresses: Vec<_> = names.iter().filter_map(resolve).collect();
    if addresses.is_empty() {
        return Err(usage(format!("cannot resolve {}: an address is HOST:PORT", names.join(", "))));
    }
    Ok(addresses)
}

fn unknown(user_ref: u32, why: &Fatal) -> Fatal {
    let message = format!(
        "{}. The request for order {user_ref} was sent and may have taken effect: check with `lockstep order list`",
        why.message
    );
    Fatal::new(ExitCode::Unconfirmed, message)
}

fn usage(message: impl Into<String>) -> Fatal {
    Fatal::new(ExitCode::Usage, message.into())
}

fn failed(message: impl Into<String>) -> Fatal {
    Fatal::new(ExitCode::CheckFailed, message.into())
}
