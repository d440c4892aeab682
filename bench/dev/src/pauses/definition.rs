//! Defines the venue, with the terms of the continuous preset.
//! The venue begins without the feature `corrections_0_4` and is then upgraded, because that activation is a case too,
//! and a venue with 600 assets cannot revert it.

use super::order::{BROKER, DEEP, MAKER, Order, REFERENCE_PRICE, TAKER, firm_code, symbol, user};
use super::size::Size;
use super::venue::{GRACE, OPERATOR, Venue};
use anyhow::{Context, Result, anyhow};
use lockstep_config::definition::{InstrumentDefinition, SelfTradeMode, SessionDefinition, padded, record};
use lockstep_record::codes::{after_outage, day_opening};
use lockstep_record::command::{DefineFirm, SetBounds, SetCalendar, SetFirmDefaults, SetReferencePrice, SetRiskBounds};
use lockstep_record::{Amount, Currency, Direction, FirmId, PartTag, TransferTerms};
use serde_json::{Value, json};
use std::ops::RangeInclusive;

/// Free ids for the sessions and instruments that cases add.
const SPARE: u32 = 16;
/// The number of instruments in which an ordinary session has orders.
const INSTRUMENTS_PER_SESSION: u32 = 20;
const FEATURES: [&str; 8] = [
    "reject_reasons",
    "market_status",
    "live_prices",
    "live_allocation",
    "attribution",
    "instrument_limits",
    "funds",
    "corrections_0_3",
];

pub fn define(venue: &mut Venue) -> Result<()> {
    let size = venue.size;
    venue.submit_one(&bounds(size))?;
    venue.submit_one(&SetRiskBounds {
        positions_max: size.orders / 2,
        trades_max: size.deep,
        protections_max: 4_096,
        _reserved: [0; 4],
    })?;
    venue.submit(&[calendar()])?;
    for feature in FEATURES {
        venue.activate(feature, "on")?;
    }
    venue.submit(&participants(size))?;
    define_instruments(venue, 1..=size.first_instruments())?;
    venue.admin(json!({"set_grace": {"grace_ns": GRACE.as_nanos() as u64}}))?;
    venue.admin(r#"{"open_day": {}}"#)?;
    let price = |instrument| SetReferencePrice { price: REFERENCE_PRICE, instrument, _reserved: 0 };
    venue.submit(&Vec::from_iter((1..=size.first_instruments()).map(|id| record(&price(id), &[], OPERATOR))))?;
    deposit(venue, (1..=size.firms).map(|firm| (firm, "USD".to_owned())))
}

/// Defines a venue in which nothing tracks the risk of orders. It has half the firms, so that a case can double them.
pub fn define_bare(venue: &mut Venue) -> Result<()> {
    venue.size.firms /= 2;
    let size = venue.size;
    venue.submit_one(&bounds(size))?;
    venue.submit(&[calendar()])?;
    venue.submit(&participants(size))?;
    let template = instrument(json!({"price_decimals": 2, "quantity_decimals": 5}))?;
    let mut records = Vec::new();
    for id in 1..=size.instruments {
        records.push(InstrumentDefinition { id, symbol: symbol(id), ..template }.record(OPERATOR));
    }
    venue.submit(&records)?;
    venue.admin(r#"{"open_day": {}}"#)
}

fn bounds(size: Size) -> SetBounds {
    SetBounds {
        // The last tenth takes no on-close orders, and none outside the price band.
        open_orders_max: (size.orders + size.deep / 4) / 9 * 10,
        instruments_max: size.instruments + size.contracts() + SPARE,
        sessions_max: size.sessions + SPARE,
        firms_max: size.firms,
        price_levels_max: size.orders / 2,
        _reserved: [0; 12],
    }
}

/// Activates the later corrections, and defines what requires them.
pub fn upgrade(venue: &mut Venue) -> Result<()> {
    let size = venue.size;
    venue.activate("corrections_0_4", "on")?;
    venue.activate("corrections_0_5", "on")?;
    venue.admin(json!({"set_capacity": {"assets_max": 1_024}}))?;
    define_instruments(venue, 1..=size.instruments)?;
    venue.admin(json!({"define_session": {"id": BROKER, "broker": true}}))?;
    venue.submit_one(&firm_defaults(size))?;
    for firm in [MAKER, TAKER] {
        deposit(venue, (1..size.assets).map(|asset| (firm, format!("A{asset}"))))?;
    }
    Ok(())
}

pub fn calendar() -> Vec<u8> {
    let calendar = SetCalendar {
        open_at_ms: 0,
        close_at_ms: SetCalendar::NEVER_CLOSES,
        opening: day_opening::AUTOMATIC,
        after_outage: after_outage::HALT,
        closed_weekdays: 0,
        _reserved: [0; 5],
    };
    record(&calendar, &[(PartTag::TIME_ZONE, b"UTC".to_vec())], OPERATOR)
}

pub fn firm_defaults(size: Size) -> SetFirmDefaults {
    SetFirmDefaults { open_orders_max: size.orders, self_trade_mode: SelfTradeMode::Oldest as u8, _reserved: [0; 3] }
}

/// The definitions of all firms and sessions. Each session has the firm of the same id.
pub fn participants(size: Size) -> Vec<Vec<u8>> {
    let firm = |firm| record(&DefineFirm { firm, code: firm_code(firm) }, &[], OPERATOR);
    let session = |id| SessionDefinition { cancel_on_disconnect: true, ..SessionDefinition::new(id, id, user(id)) };
    (1..=size.firms).map(firm).chain((1..=size.sessions).map(|id| session(id).record(OPERATOR))).collect()
}

pub fn define_instruments(venue: &mut Venue, ids: RangeInclusive<u32>) -> Result<()> {
    let records = pairs(venue, ids)?;
    venue.submit(&records)
}

/// The definitions of these funded pairs.
pub fn pairs(venue: &Venue, ids: RangeInclusive<u32>) -> Result<Vec<Vec<u8>>> {
    let mut fields = json!({
        "base_currency": "A1", "quote_currency": "USD", "price_decimals": 2, "quantity_decimals": 5,
        "tick_size": "0.02", "order_quantity_max": "1000", "price_max": "5000000", "order_notional_min": "1",
        "static_collar": "5%", "auction_duration": "10s", "indication_interval": "1s",
        "funded": true, "maker_fee": "0.1%", "taker_fee": "0.2%", "quote_fee_max": "0.2%",
    });
    if venue.machine().features().corrections_0_4 {
        fields["collar_action"] = "reprice".into();
        fields["initial_reference_price"] = "100000".into();
    }
    let template = instrument(fields)?;
    let size = venue.size;
    let first_bases = size.assets - size.later_assets() - 1;
    let mut records = Vec::new();
    for id in ids {
        // The first instruments share their base assets. Each later one has its own.
        let asset = if id <= size.first_instruments() {
            1 + id % first_bases
        } else {
            first_bases + (id - size.first_instruments())
        };
        let mut pair = InstrumentDefinition { id, symbol: symbol(id), ..template };
        pair.entry.data.base_currency = currency(&format!("A{asset}"))?;
        records.push(pair.record(OPERATOR));
    }
    Ok(records)
}

/// A definition with these keys of `[[instrument]]`, and without an id.
pub fn instrument(fields: Value) -> Result<InstrumentDefinition> {
    InstrumentDefinition::new(0, symbol(0)).with(&serde_json::from_value(fields)?).map_err(|error| anyhow!("{error}"))
}

/// Deposits more than any case spends, for each firm and asset.
pub fn deposit(venue: &mut Venue, accounts: impl Iterator<Item = (u32, String)>) -> Result<()> {
    let amount = Amount(10_u128.pow(Amount::DECIMALS + 10));
    let mut records = Vec::new();
    for (firm, asset) in accounts {
        let id = venue.next_number().into();
        let terms = TransferTerms::manual(FirmId(firm), id, currency(&asset)?, Direction::Deposit, amount);
        records.push(record(&terms.body(), &[], OPERATOR));
    }
    venue.submit(&records)
}

/// One of the orders outside the deep book. Consecutive ones have different sessions and instruments, so that the
/// orders of a session or a book are scattered in memory.
pub fn ordinary_order(size: Size, index: u32) -> Order {
    let sessions = size.sessions - BROKER;
    let session = BROKER + 1 + index % sessions;
    let level = index / sessions % INSTRUMENTS_PER_SESSION;
    let instrument = DEEP + 1 + (session + level * 499) % (size.first_instruments() - DEEP);
    Order { session, instrument, ..Order::bid(level) }
}

fn currency(code: &str) -> Result<Currency> {
    Currency::from_padded(padded(code)).context("not a currency code")
}
