//! Names the settings with which a few dollars can spoil the markets of a venue with funded pairs. The 24/7 preset
//! avoids all of them (docs/reference/limits.md, "What an attack costs").

use super::finding::Finding;
use lockstep_admin_api::client::AdminClient;
use lockstep_admin_api::protocol::{Command, ExportedDefinition, SetCapacity};
use lockstep_config::definition::InstrumentFields;
use lockstep_config::{Config, DefinitionFile, InstrumentConfig, JOURNAL_DIRECTORY};
use lockstep_core::POSITIONS_MAX;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(3);
const GUIDE: &str = "docs/how-to/price-band.md";

/// Checks the running node's definition. Before `format` there is no log, so the file decides.
pub fn check(config: &Config) -> Vec<Finding> {
    let data = &config.data.directory;
    let client = AdminClient::connect_within(&config.admin.socket_path(data), TIMEOUT);
    match client.and_then(|mut node| node.ask::<ExportedDefinition>(Command::ExportDefinition, None)) {
        Ok(export) => match DefinitionFile::parse(&export.text) {
            Ok(definition) => findings(&definition),
            Err(why) => vec![Finding::unknown("markets", format!("the venue's definition cannot be read: {why}"))],
        },
        Err(_) if data.join(JOURNAL_DIRECTORY).exists() => {
            vec![Finding::unknown("markets", "the node does not respond, and its definition is in the log")]
        }
        Err(_) => findings(&config.definition()),
    }
}

fn findings(definition: &DefinitionFile) -> Vec<Finding> {
    let pairs = Vec::from_iter(definition.instruments.iter().filter(|it| it.fields.funded == Some(true)));
    if pairs.is_empty() {
        return Vec::new();
    }
    let mut findings = vec![price_levels(&definition.capacity), positions(definition)];
    if definition.firm_defaults.open_orders_max.unwrap_or(0) == 0 {
        let what =
            "firm_defaults.open_orders_max is not set, so one firm can use up the venue's capacity for open orders";
        findings.push(Finding::warn("orders per firm", what, format!("set it as in {GUIDE}")));
    }
    if let Some(symbols) = lacking(&pairs, |it| it.order_notional_min.is_some_and(|minimum| minimum.0.is_some())) {
        let what = format!("without order_notional_min, worthless orders can fill the books of {symbols}");
        let remedy = "for each: `lockstep admin define instrument --symbol SYMBOL --order-notional-min AMOUNT`, with \
                      about a dollar in its quote currency";
        findings.push(Finding::warn("minimum notional", what, remedy));
    }
    if let Some(symbols) = lacking(&pairs, has_collar) {
        let what = format!("without static_collar, orders at any price can trade and take all room in {symbols}");
        findings.push(Finding::warn("price band", what, format!("set it as in {GUIDE}")));
    }
    findings
}

fn price_levels(capacity: &SetCapacity) -> Finding {
    const NAME: &str = "price levels";
    let orders = capacity.open_orders_max.unwrap_or(0);
    let levels = capacity.price_levels_max.unwrap_or(0);
    if levels >= orders {
        return Finding::pass(NAME, "capacity.price_levels_max has a level for each order");
    }
    let what = format!("capacity.price_levels_max is {levels}, so levels can run out before the {orders} orders do");
    let remedy = format!("`lockstep admin set-capacity --price-levels-max {orders}`, at a quiet time");
    Finding::warn(NAME, what, remedy)
}

fn positions(definition: &DefinitionFile) -> Finding {
    const NAME: &str = "positions";
    let positions = definition.capacity.positions_max.unwrap_or(0);
    if positions == 0 {
        return Finding::pass(NAME, "none are kept, so they cannot run out");
    }
    // Anyone may sign up, but only an operator lists instruments.
    let firms = definition.capacity.firms_max.unwrap_or(0);
    let instruments = definition.instruments.len() as u32;
    let needed = firms.saturating_mul(instruments).min(POSITIONS_MAX);
    let scope = format!("{firms} firms in {instruments} instruments");
    if positions >= needed {
        return Finding::pass(NAME, format!("capacity.positions_max suffices for {scope}; raise it with them"));
    }
    let what = format!(
        "capacity.positions_max is {positions}, too few for {scope}. Even an order that does not trade takes a \
         position, and then new customers are rejected"
    );
    let remedy = format!(
        "`lockstep admin set-capacity --positions-max {needed}`, which takes up to 256 bytes for each. Only a new venue \
         can set it to 0, as the preset does"
    );
    Finding::warn(NAME, what, remedy)
}

fn has_collar(fields: &InstrumentFields) -> bool {
    let percentages = [fields.static_collar, fields.dynamic_collar].map(|it| it.map(|it| it.get()));
    percentages.into_iter().chain([fields.static_collar_ticks, fields.dynamic_collar_ticks]).flatten().any(|it| it != 0)
}

/// The first symbols of the pairs that lack a setting. `None` if all have it.
fn lacking(pairs: &[&InstrumentConfig], has_setting: impl Fn(&InstrumentFields) -> bool) -> Option<String> {
    const SHOWN_MAX: usize = 10;
    let symbols = Vec::from_iter(pairs.iter().filter(|it| !has_setting(&it.fields)).map(|it| it.symbol.as_str()));
    match symbols.len() {
        0 => None,
        1..=SHOWN_MAX => Some(symbols.join(" ")),
        count => Some(format!("{} and {} more", symbols[..SHOWN_MAX].join(" "), count - SHOWN_MAX)),
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::Status;
    use super::*;
    use std::assert_matches;

    const PRESET: &str = include_str!("../../../../docs/reference/venue-continuous.toml");

    fn warnings(text: &str) -> Vec<String> {
        let findings = findings(&Config::parse(text).unwrap().definition());
        findings.into_iter().filter(|it| it.status == Status::Warn).map(|it| it.message).collect()
    }

    #[test]
    fn the_preset_passes_and_each_setting_that_it_avoids_is_named() {
        assert_eq!(warnings(PRESET), [""; 0]);
        for (present, other, named) in [
            ("price_levels_max = 1_048_576", "", "capacity.price_levels_max is 262144"),
            ("positions_max = 0", "positions_max = 767", "767, too few for 4096 firms in 3 instruments"),
            ("open_orders_max = 10_000", "", "firm_defaults.open_orders_max"),
            (
                "order_notional_min = \"1\"",
                "",
                "order_notional_min, worthless orders can fill the books of BTC-USD SHIBUSDT",
            ),
            ("static_collar = \"5%\"", "", "without static_collar"),
        ] {
            let warnings = warnings(&PRESET.replace(present, other));
            assert_matches!(&warnings[..], [only] if only.contains(named), "{present}: {warnings:?}");
        }
    }
}
