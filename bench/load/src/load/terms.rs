//! Converts the load's real prices and quantities into an instrument's units, by the Trading Terms that the venue
//! sends.

use super::entry::user_name;
use super::error::LoadError;
use super::options::LoadOptions;
use super::stream::Market;
use anyhow::{Context, Result, ensure};
use lockstep_client::{Client, Clock, Listener, SessionEnd};
use lockstep_net::{AnyDriver, Limits};
use lockstep_record::ouch::flag;
use lockstep_record::{Price, Quantity, Scale, StreamNumber};
use lockstep_runtime::notation::Decimal;
use lockstep_wire::ouch::inbound::AccountQuery;
use lockstep_wire::ouch::outbound::TradingTerms;
use lockstep_wire::ouch::{AppendageBuffer, INBOUND_LENGTH_MAX, OptionTag, Outbound};
use std::time::{Duration, Instant};

const SESSION: usize = 0;
const TIMEOUT: Duration = Duration::from_secs(20);
const PARK_MAX: Duration = Duration::from_millis(10);
/// The default quantity, in the instrument's units, before it is rounded up to whole lots.
const QUANTITY_UNITS: u32 = 100;

/// The real values of the orders. Those that are absent follow from the instrument.
#[derive(Clone, Copy, Debug)]
pub struct Values {
    pub price: Decimal,
    pub tick_size: Option<Decimal>,
    pub quantity: Option<Decimal>,
}

impl Values {
    /// Nothing is rounded. Without terms, as for the echo server, the units are those of plain OUCH.
    pub fn market(&self, symbol: [u8; 8], terms: Option<&TradingTerms>) -> Result<Market> {
        let terms = terms.copied().unwrap_or_else(|| plain_terms(symbol));
        let name = String::from_utf8_lossy(symbol.trim_ascii_end());
        let scale = Scale::from_bytes(terms.scale).with_context(|| format!("{name} has an invalid scale"))?;
        // Converts the value of an option, which must be a positive multiple of `step` from `min` to `max`.
        let convert = |option: &str, value: Decimal, exponent: i8, step: u32, min: i64, max: i64| {
            let step = i64::from(step.max(1));
            let real = |units: i64| Decimal::new(units.into(), exponent).trimmed();
            let min = min.max(step);
            let units = value.to_units::<i64>(exponent).ok().filter(|it| (min..=max).contains(it) && it % step == 0);
            units.map(i64::cast_unsigned).with_context(|| {
                let [step, min, max] = [step, min, max].map(real);
                format!("{option} {value} is not valid for {name}: use a multiple of {step} from {min} to {max}")
            })
        };
        let TradingTerms { tick_size, lot_size, price_min, price_max, quantity_max, .. } = terms;
        let price = convert("--price", self.price, scale.price_exponent(), tick_size, price_min.0, price_max.0)?;
        let tick = self.tick_size.unwrap_or(Decimal::price(tick_size, scale));
        let tick = convert("--tick-size", tick, scale.price_exponent(), tick_size, 0, price_max.0)?;
        let lots = QUANTITY_UNITS.div_ceil(lot_size.max(1)).min(quantity_max / lot_size.max(1));
        let quantity = self.quantity.unwrap_or(Decimal::quantity(lots * lot_size, scale));
        let quantity = convert("--quantity", quantity, scale.quantity_exponent(), lot_size, 0, quantity_max.into())?;
        Ok(Market { symbol, price, tick, quantity: Quantity(u32::try_from(quantity)?) })
    }
}

fn plain_terms(symbol: [u8; 8]) -> TradingTerms {
    TradingTerms {
        timestamp: 0,
        symbol,
        scale: Scale::DEFAULT.to_bytes(),
        tick_size: 100,
        lot_size: 1,
        price_min: Price(0),
        price_max: Price(i32::MAX.into()),
        quantity_max: u32::MAX,
        cancel_on_disconnect: flag::NO,
    }
}

/// The responses since the last login.
#[derive(Default)]
struct Responses {
    logins: u32,
    queries: usize,
    terms: Vec<TradingTerms>,
    end: Option<SessionEnd>,
}

impl Listener for Responses {
    fn logged_in(&mut self, _: usize, _: StreamNumber) {
        *self = Self { logins: self.logins + 1, ..Self::default() };
    }

    fn response(&mut self, _: usize, _: StreamNumber, payload: &[u8], _: u64) {
        match Outbound::parse(payload) {
            Ok(Outbound::TradingTerms(terms)) => self.terms.push(terms.values()),
            Ok(Outbound::AccountQueryResponse(_)) => self.queries += 1,
            _ => {}
        }
    }

    fn ended(&mut self, _: usize, why: SessionEnd) {
        self.end = Some(why);
    }
}

/// Queries the terms of `symbols` as the first session, and logs out. The venue sends none for an unknown symbol.
pub fn query(options: &LoadOptions, symbols: &[[u8; 8]]) -> Result<Vec<TradingTerms>> {
    let login = options.logins.first().context("no session sends: give --login or --sessions")?;
    let driver = AnyDriver::new(options.driver, &Limits { connections_max: 4, ..Limits::default() })?;
    let mut client = Client::new(driver, Clock::start());
    client.follow_leader(&[&[options.address], &options.other_addresses[..]].concat());
    client.add(*login);
    client.connect(SESSION, options.address)?;
    let mut responses = Responses::default();
    let mut sent_after = 0;
    let deadline = Instant::now() + TIMEOUT;
    while responses.queries < symbols.len() {
        if let Some(why) = responses.end {
            return Err(LoadError::Ended { session: SESSION, user: user_name(login), why }.into());
        }
        ensure!(Instant::now() < deadline, "no leader has sent the instruments' terms within {TIMEOUT:?}");
        if sent_after != responses.logins && client.is_logged_in(SESSION) {
            sent_after = responses.logins;
            for symbol in symbols {
                client.send(SESSION, &encode_query(*symbol), client.now_ns())?;
            }
        }
        step(&mut client, &mut responses);
    }
    client.log_out(SESSION);
    while client.is_connected(SESSION) && Instant::now() < deadline {
        step(&mut client, &mut responses);
    }
    Ok(responses.terms)
}

fn step(client: &mut Client<AnyDriver>, responses: &mut Responses) {
    client.flush();
    if client.poll(responses) == 0 {
        client.wait(PARK_MAX);
    }
}

fn encode_query(symbol: [u8; 8]) -> Vec<u8> {
    let mut name = [b' '; 32];
    name[..8].copy_from_slice(&symbol);
    let mut options = AppendageBuffer::new();
    options.push_bytes(OptionTag::INSTRUMENT, &name).expect("one option fits");
    let mut message = vec![0; INBOUND_LENGTH_MAX];
    let length = AccountQuery {}.encode(options.appendage(), &mut message);
    message.truncate(length);
    message
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_follow_the_instruments_scale_or_are_refused() {
        let symbol = *b"BTC-USD ";
        let scale = Scale::new(2, -5).unwrap().to_bytes();
        let terms = TradingTerms { scale, tick_size: 50, lot_size: 30, quantity_max: 300_000, ..plain_terms(symbol) };
        let market = |price: &str, tick_size: &str, quantity: &str| {
            let tick_size = tick_size.parse().ok();
            let quantity = quantity.parse().ok();
            let market = Values { price: price.parse().unwrap(), tick_size, quantity }.market(symbol, Some(&terms));
            market.map(|it| (it.price, it.tick, it.quantity.0)).map_err(|error| error.to_string())
        };
        assert_eq!(market("95000", "", ""), Ok((9_500_000, 50, 120)));
        assert_eq!(market("0.5", "2", "1.5"), Ok((50, 200, 150_000)));
        let expected = "--quantity 6 is not valid for BTC-USD: use a multiple of 0.0003 from 0.0003 to 3";
        assert_eq!(market("1", "", "6"), Err(expected.to_owned()));
        for (price, tick_size) in [("0", ""), ("-1", ""), ("1.01", ""), ("1.001", ""), ("1", "0"), ("1", "0.01")] {
            assert!(market(price, tick_size, "").is_err(), "{price} {tick_size}");
        }
    }
}
