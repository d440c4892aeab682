//! The sessions and markets that `admin prepare-load` creates, and the clients that trade with them.

use super::run;
use crate::load::options::{LoadOptions, Pace};
use crate::load::stream::Market;
use crate::load::terms::{self, Values};
use crate::runner::options::parse_login;
use anyhow::{Context, Result, ensure};
use lockstep_client::request::symbol;
use lockstep_runtime::notation::Decimal;
use lockstep_venue_runner::flow::{Flow, FlowError, Instrument};
use lockstep_venue_runner::model::options::SymbolOptions;
use lockstep_wire::soup::Login;
use serde::Deserialize;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// Sessions that each belong to a funded firm of their own, and the markets in which they can trade.
#[derive(Clone, Debug)]
pub struct Load {
    pub logins: Vec<Login>,
    pub markets: Vec<Market>,
}

/// The reply of `admin prepare-load`.
#[derive(Deserialize)]
struct Reply {
    logins: Vec<String>,
    markets: Vec<PreparedMarket>,
}

#[derive(Deserialize)]
struct PreparedMarket {
    symbol: String,
    price: Decimal,
    quantity: Decimal,
}

impl Load {
    /// Runs the command on the node of `config`, and asks the venue at `addresses` for the units of its instruments.
    pub(super) fn prepare(tool: &Path, config: &Path, sessions: u32, addresses: &[SocketAddr]) -> Result<Self> {
        let mut command = Command::new(tool);
        command.args(["admin", "prepare-load", "--yes", "--json", "--sessions", &sessions.to_string(), "--config"]);
        let reply = run(command.arg(config))?;
        let reply: Reply = serde_json::from_str(&reply).context("the reply of `admin prepare-load`")?;
        let logins = reply.logins.iter().map(|login| parse_login(login)).collect::<Result<_, _>>()?;
        let mut load = Self { logins, markets: Vec::new() };
        let symbols = reply.markets.iter().map(|market| symbol(&market.symbol).context("invalid symbol"));
        let symbols = symbols.collect::<Result<Vec<_>>>()?;
        let terms = terms::query(&load.options(addresses, Pace::Window { requests: 1 }, Duration::ZERO), &symbols)?;
        ensure!(terms.len() == symbols.len(), "the venue has the terms of only {} instruments", terms.len());
        for ((market, symbol), terms) in reply.markets.iter().zip(symbols).zip(&terms) {
            let values = Values { price: market.price, tick_size: None, quantity: Some(market.quantity) };
            load.markets.push(values.market(symbol, Some(terms))?);
        }
        Ok(load)
    }

    /// For the load generator, with all sessions and markets.
    pub fn options(&self, addresses: &[SocketAddr], pace: Pace, duration: Duration) -> LoadOptions {
        LoadOptions::parked(addresses, self.logins.clone(), self.markets.clone(), pace, duration)
    }

    /// Traders that send the order flow model and record every response. None is connected yet.
    pub fn flow(&self, seed: u64) -> Result<Flow, FlowError> {
        Flow::new(&self.logins, &Vec::from_iter(self.markets.iter().map(flow_instrument)), seed)
    }
}

/// Fits the order flow model to a market whose quantity is worth 100 times the minimum. The prices stay within 1 % of
/// the market's, and the smallest order is worth twice the minimum.
pub fn flow_instrument(market: &Market) -> Instrument {
    /// The model's prices move by single ticks, so a finer tick size would make the market look frozen.
    const TICKS_MAX: u64 = 100_000;
    let tick = market.tick * (market.price / market.tick / TICKS_MAX).max(1);
    let ticks = market.price / tick;
    let usual = SymbolOptions::new(market.symbol, ticks * tick);
    let model = SymbolOptions {
        tick,
        range_ticks: usual.range_ticks.min(ticks / 100),
        half_spread_ticks: usual.half_spread_ticks.min(ticks.div_ceil(500)),
        ..usual
    };
    Instrument { model, unit: market.quantity.0.div_ceil(50) }
}
