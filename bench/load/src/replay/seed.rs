//! The first records of a generated journal: the 24/7 preset, as a node seeds it, with a funded firm for each session.

use super::builder::{BEGIN_NS, JournalBuilder, Records};
use crate::load::stream::Market;
use crate::preset::flow_instrument;
use anyhow::{Context, Result, anyhow};
use lockstep_config::definition::{activations, record};
use lockstep_config::proposals::{OPERATOR, VenueDefinition, plan};
use lockstep_config::venue_day::{day_at, day_open};
use lockstep_config::{AfterOutage, Config, DayConfig, DayOpening};
use lockstep_record::batch::BatchKind;
use lockstep_record::event::NullSink;
use lockstep_record::{Amount, Currency, Direction, FirmId, Quantity, TransferTerms};
use lockstep_venue_runner::flow::Instrument;
use std::fmt::Write;

/// The file that `lockstep init --preset continuous` starts from.
pub const PRESET: &str = include_str!("../../../../docs/reference/venue-continuous.toml");
/// The preset has the first two.
pub const SESSIONS: u16 = 16;
/// What `admin prepare-load` chooses for the preset, in each instrument's units.
const MARKETS: [Market; 3] = [
    Market { symbol: *b"BTC-USD ", price: 10_000_000, tick: 1, quantity: Quantity(100) },
    Market { symbol: *b"ETH-BTC ", price: 3_000, tick: 1, quantity: Quantity(333) },
    Market { symbol: *b"SHIBUSDT", price: 1_200, tick: 1, quantity: Quantity(8_333) },
];
const ASSETS: [&str; 5] = ["BTC", "ETH", "SHIB", "USD", "USDT"];
const DEPOSIT: Amount = Amount(10_u128.pow(16) * Amount::ONE.0);

/// The preset's instruments, which together keep about `live_orders` in their books.
pub fn instruments(live_orders: u32) -> Vec<Instrument> {
    let mut instruments = Vec::from_iter(MARKETS.iter().map(flow_instrument));
    for instrument in &mut instruments {
        instrument.model.live_orders = (live_orders / MARKETS.len() as u32).max(1);
    }
    instruments
}

/// Seeds the venue, opens the day and funds the firms. Returns the changes to `preset`, which is the text of a
/// configuration.
pub fn write(builder: &mut JournalBuilder, preset: &str, live_orders: u32) -> Result<Vec<String>> {
    let (config, changes) = config(preset, live_orders)?;
    append(builder, &activations(config.seed_features(), &builder.machine.features(), &[], OPERATOR))?;
    let definition = plan(&config.definition(), &VenueDefinition::of(&builder.machine), false);
    append(builder, &definition.map_err(|why| anyhow!("the preset: {why}"))?.staged())?;
    let day = day_at(&config.day, BEGIN_NS).context("the calendar has no such day")?;
    append(builder, &[record(&day_open(&day), &[], OPERATOR)])?;
    let mut deposits = Vec::new();
    for firm in 1..=u32::from(SESSIONS) {
        for (id, asset) in (1..).zip(ASSETS) {
            let asset = Currency::new(asset.as_bytes()).context("an invalid asset")?;
            let terms = TransferTerms::manual(FirmId(firm), id, asset, Direction::Deposit, DEPOSIT);
            deposits.push(record(&terms.body(), &[], OPERATOR));
        }
    }
    append(builder, &deposits)?;
    Ok(changes)
}

fn config(preset: &str, live_orders: u32) -> Result<(Config, Vec<String>)> {
    let hash =
        preset.lines().find(|line| line.starts_with("password_argon2id")).context("the preset has no session")?;
    let mut text = format!("{preset}\n");
    for id in 3..=SESSIONS {
        writeln!(text, "[[firm]]\nid = {id}\ncode = \"L{id:03}\"")?;
        writeln!(text, "[[session]]\nid = {id}\nuser = \"LT{id}\"\nfirm = \"L{id:03}\"\n{hash}")?;
    }
    let mut config = Config::parse(&text)?;
    // A node that starts from this journal must not let the orders expire.
    config.day = DayConfig { opening: DayOpening::Operator, after_outage: AfterOutage::Trade, ..DayConfig::default() };
    let mut changes = vec![r#"day = { opening = "operator", after_outage = "trade" }"#.to_owned()];
    // The number of orders varies around its target.
    let needed = live_orders / 4 * 5;
    if needed > config.capacity.open_orders_max {
        config.capacity.open_orders_max = needed;
        changes.push(format!("capacity.open_orders_max = {needed}"));
    }
    let per_firm = 2 * live_orders / u32::from(SESSIONS);
    if let Some(limit) = config.firm_defaults.open_orders_max.as_mut().filter(|limit| **limit < per_firm) {
        *limit = per_firm;
        changes.push(format!("firm_defaults.open_orders_max = {per_firm}"));
    }
    Ok((config, changes))
}

fn append(builder: &mut JournalBuilder, all: &[Vec<u8>]) -> Result<()> {
    let mut records = Records::default();
    for record in all {
        records.push(|out| {
            out[..record.len()].copy_from_slice(record);
            record.len()
        });
    }
    builder.append(BatchKind::Commands, &records, &mut NullSink)?;
    Ok(())
}
