//! `lockstep-dev trial-client`: the Rust client behind a line protocol, for `tools/checks/trials/client_trial.py`.
//!
//! ```text
//! order ID buy|sell QUANTITY SYMBOL PRICE PRICE_DECIMALS QUANTITY_EXPONENT day|gtc|ioc
//! cancel USER_REF_NUM
//! ```
//! The command prints what the client reports as one JSON object per line. Prices and quantities are in units.

use anyhow::{Context, Result, bail};
use clap::Args;
use lockstep_client::SessionEnd::{Closed, ConnectFailed, TimedOut};
use lockstep_client::request::{TimeInForce, symbol};
use lockstep_client::{Cause, Change, ClientOrderId, Login, NewOrder, Order, Price, Scale, Side, Traders};
use lockstep_net::EpollDriver;
use lockstep_record::Quantity;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::mpsc::{TryRecvError, channel};
use std::time::Duration;

/// The password is in `LOCKSTEP_PASSWORD`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// OUCH addresses, separated by commas
    addresses: String,
    /// User name of the session
    user: String,
}

/// Returns when the session has ended for good, or the input has.
pub fn run(arguments: &Arguments) -> Result<()> {
    let result = trade(arguments);
    match &result {
        Ok(()) => println!("{}", json!({"event": "ended"})),
        Err(error) => println!("{}", json!({"event": "error", "text": error.to_string()})),
    }
    result
}

fn trade(arguments: &Arguments) -> Result<()> {
    let addresses = arguments.addresses.split(',').map(str::parse).collect::<Result<Vec<SocketAddr>, _>>()?;
    let login = Login::new(&arguments.user, &std::env::var("LOCKSTEP_PASSWORD")?, 1)?;
    let mut traders = Traders::open(&addresses, login)?;
    let (sender, commands) = channel();
    std::thread::spawn(move || std::io::stdin().lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
    let mut was_ready = false;
    loop {
        traders.wait(Duration::from_millis(2));
        traders.poll(&mut |_, change| {
            if let Some(event) = report(change) {
                println!("{event}");
            }
        })?;
        if traders.are_ready() && !was_ready {
            println!("{}", json!({"event": "ready"}));
        }
        was_ready = traders.are_ready();
        if traders.are_down() {
            if !matches!(traders.traders()[0].last_end(), Some(Closed(_) | ConnectFailed(_) | TimedOut)) {
                return Ok(());
            }
            std::thread::sleep(Duration::from_millis(20));
            traders.connect(addresses[0])?;
        }
        match commands.try_recv() {
            Ok(line) => execute(&line, &mut traders)?,
            Err(TryRecvError::Empty) => {}
            Err(TryRecvError::Disconnected) => return Ok(()),
        }
    }
}

fn execute(line: &str, traders: &mut Traders<EpollDriver>) -> Result<()> {
    match line.split(' ').collect::<Vec<_>>()[..] {
        ["order", id, side, quantity, name, price, decimals, exponent, time_in_force] => {
            let order = NewOrder {
                side: if side == "buy" { Side::Buy } else { Side::Sell },
                quantity: Quantity(quantity.parse()?),
                symbol: symbol(name).context("a symbol")?,
                price: Price(price.parse()?),
                time_in_force: match time_in_force {
                    "gtc" => TimeInForce::Gtc,
                    other => TimeInForce::ioc_if(other == "ioc"),
                },
                scale: Some(Scale::new(decimals.parse()?, exponent.parse()?).context("a scale")?),
                client_order_id: ClientOrderId::new(id).context("an id of 1 to 64 bytes")?,
                firm: None,
            };
            match traders.enter(0, &order) {
                Ok(user_ref) => println!("{}", json!({"event": "sent", "id": id, "ref": user_ref})),
                Err(_) => println!("{}", json!({"event": "not_sent", "id": id})),
            }
        }
        // The trial does not rely on a cancel, so one that cannot be sent now is dropped.
        ["cancel", user_ref] => drop(traders.cancel(0, user_ref.parse()?, Quantity::ZERO)),
        _ => bail!("unknown command {line:?}"),
    }
    Ok(())
}

fn report(change: &Change) -> Option<Value> {
    let name = |order: &Order| String::from_utf8_lossy(order.client_order_id.as_bytes()).into_owned();
    Some(match change {
        Change::Opened { id, order } => json!({
            "event": "accepted", "ref": id.user_ref, "id": name(order), "quantity": order.quantity.0,
            "side": if order.side == Side::Buy { "buy" } else { "sell" },
            "price": order.price.0, "reference": order.order_reference.0,
        }),
        Change::Reduced { id, order, by, cause: Cause::Executed { price, match_number, .. } } => json!({
            "event": "executed", "ref": id.user_ref, "id": name(order), "quantity": by.0, "price": price.0,
            "match": match_number.0,
        }),
        Change::Reduced { id, order, by, .. } => {
            json!({"event": "canceled", "ref": id.user_ref, "id": name(order), "quantity": by.0})
        }
        Change::Refused { id, reason } => json!({"event": "rejected", "ref": id.user_ref, "reason": reason}),
        Change::NotExecuted { id } => json!({"event": "not_executed", "ref": id.user_ref}),
        Change::Unknown { id } => json!({"event": "unknown", "ref": id.user_ref}),
        Change::Replaced { .. } | Change::Repriced { .. } | Change::Cleared | Change::None => return None,
    })
}
