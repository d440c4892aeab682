//! Warns about activations that the state machine accepts and that are probably a mistake.

use crate::admin::views;
use lockstep_core::inspect::{BandEffect, InstrumentView};
use lockstep_core::{Feature, FeatureLimits, Guard, StateMachine};
use lockstep_record::{InstrumentId, Scale};
use lockstep_rule::RejectCode;
use lockstep_runtime::notation::{Decimal, feature_value};

/// A price limit that leaves fewer ticks than this suggests a misplaced decimal point.
const TICKS_MIN: u64 = 100;

/// A quantity limit that divides an instrument's largest order by this much was probably chosen for another instrument.
const CUT_FACTOR: u32 = 10_000;

/// Why a value would stop ordinary orders. `scope`: the instrument, or `None` for the venue.
pub(super) fn of_value(
    machine: &StateMachine,
    feature: &Feature,
    value: u64,
    scope: Option<InstrumentId>,
) -> Option<String> {
    let text = |value| feature_value(feature, value);
    let symbol = |instrument: &InstrumentView| views::text(&instrument.symbol);
    let has_own = |instrument: &InstrumentView| {
        let key = (feature.number, instrument.instrument);
        machine.overrides().binary_search_by_key(&key, |own| (own.feature.number, own.instrument)).is_ok()
    };
    let affected = || {
        let all = scope.is_none().then(|| machine.instruments().filter(|it| !it.retired && !has_own(it)));
        all.into_iter().flatten().chain(scope.and_then(|id| machine.instrument(id)))
    };
    let first = |effect: &dyn Fn(&InstrumentView) -> Option<String>| affected().find_map(|it| effect(&it));
    let effect = match (feature.name, value) {
        ("price_max", _) => first(&|it| {
            let limits = FeatureLimits { price: value, ..FeatureLimits::NONE };
            let most = limits.price_max(it.scale);
            let tick = u64::from(it.tick_size);
            let price = |units: i128| Decimal::price(units, it.scale).short();
            match machine.market_price(it.instrument) {
                Some(market) if market.0 > most.cast_signed() => {
                    Some(format!("rejects orders at {}'s market price of {}", symbol(it), price(market.0.into())))
                }
                _ => (most / tick < TICKS_MIN).then(|| {
                    format!(
                        "leaves {} only {} prices, at a tick size of {}",
                        symbol(it),
                        most / tick,
                        price(tick.into())
                    )
                }),
            }
        })?,
        ("quantity_max", _) => first(&|it| {
            let two_lots = Decimal::quantity(2 * u64::from(it.lot_size), it.scale);
            (value != feature.default && Decimal::from(value) < two_lots)
                .then(|| format!("rejects every order of more than one lot in {}", symbol(it)))
        })
        .or_else(|| deepest_cut(machine, value, affected()))?,
        ("displays_max", 1) => "rejects every iceberg order that has a reserve".to_owned(),
        ("looks_max", 1) => "cancels every order whose minimum quantity needs more than the best price".to_owned(),
        ("reduced_percent_min", 100) => "cancels every order that is reduced".to_owned(),
        ("work_max", ..100) => format!("cancels the rest of every order after {value} executions"),
        _ => return None,
    };
    Some(format!("warning: {}={} {effect}", feature.name, text(value)))
}

/// What an operator must know before activating `corrections_0_4`.
pub(super) fn of_corrections(machine: &StateMachine, feature: &Feature, value: u64) -> Vec<String> {
    if (feature.name, value) != ("corrections_0_4", 1) || machine.features().corrections_0_4 {
        return Vec::new();
    }
    let named = |effect| {
        let mut affected = machine.instruments().filter(|it| machine.band_effect(it.instrument) == Some(effect));
        let symbol = views::text(&affected.next()?.symbol);
        Some(match affected.count() {
            0 => symbol,
            others => format!("{symbol} and {others} more"),
        })
    };
    let remedy = "first run `lockstep admin set-reference-price` with the market's price";
    let effects = [
        named(BandEffect::Closes).map(|it| format!("rejects all orders in {it}, for lack of a price: {remedy}")),
        named(BandEffect::CancelsOrders).map(|it| format!("cancels orders beyond the price band in {it}: {remedy}")),
        Some("limits no firm's open orders until you set [firm_defaults] (docs/how-to/price-band.md)".to_owned()),
    ];
    effects.into_iter().flatten().map(|effect| format!("warning: corrections_0_4=on {effect}")).collect()
}

/// The effect of a `quantity_max` on the instrument whose largest order it divides most. Those with the default scale
/// are exempt, because the feature's range is theirs.
fn deepest_cut(machine: &StateMachine, value: u64, affected: impl Iterator<Item = InstrumentView>) -> Option<String> {
    let limits = FeatureLimits { quantity: value, ..FeatureLimits::NONE };
    let cuts = affected.filter(|it| it.scale != Scale::DEFAULT).filter_map(|it| {
        let entry = machine.directory_entry(it.instrument)?;
        let after = limits.quantity_max(&entry);
        Some((entry.quantity_max / after.max(1), it, entry.quantity_max, after))
    });
    let (_, it, before, after) =
        cuts.filter(|(factor, ..)| *factor >= CUT_FACTOR).max_by_key(|(factor, ..)| *factor)?;
    let worth = machine.market_price(it.instrument).map_or_else(String::new, |price| {
        let notional = Decimal::notional(i128::from(price.0) * i128::from(after), it.scale);
        format!(", worth {} at its market price", notional.short())
    });
    let [before, after] = [before, after].map(|units| Decimal::quantity(units, it.scale).trimmed());
    let symbol = views::text(&it.symbol);
    Some(format!("lowers the largest order in {symbol} from {before} to {after}{worth}"))
}

/// Why a guard of this value can never be exceeded.
pub(super) fn of_guard(machine: &StateMachine, feature: &Feature, value: u64, guard: &Guard) -> Option<String> {
    let in_force = machine.features().value(feature);
    let before = match machine.feature_state(feature).active {
        Some(active) if in_force == value => active.earlier.value(feature)?,
        _ => in_force,
    };
    let firms = machine.firms().take(guard.firms.into()).count();
    let why = if !feature.can_cause(guard.counts, before, value) {
        let [before, value] = [before, value].map(|value| feature_value(feature, value));
        format!("changing {} from {before} to {value} causes none", feature.name)
    } else if let Some(why) = missing_reject(machine, feature, value, guard) {
        why
    } else if firms < guard.firms.into() {
        let required = guard.firms;
        format!("it requires {required} firms, and the venue has {firms}; lower the number with `,firms=N`")
    } else {
        return None;
    };
    let what = views::lower(guard.counts).replace('_', "-");
    Some(format!("warning: the guard on {what} is never exceeded: {why}"))
}

/// Why the rule that a value of `order_rule` names gives no reject that the guard counts.
fn missing_reject(machine: &StateMachine, feature: &Feature, value: u64, guard: &Guard) -> Option<String> {
    let stored = machine.rules().iter().find(|it| feature.name == "order_rule" && u64::from(it.number) == value)?;
    let codes = Vec::from_iter(RejectCode::ALL.into_iter().filter(|code| stored.rule.can_reject(*code)));
    if codes.is_empty() {
        return Some(format!("rule {value} has no `reject` statement"));
    }
    let is_counted = guard.reason == 0 || codes.iter().any(|code| *code as u16 == guard.reason);
    let codes = Vec::from_iter(codes.iter().map(|code| format!("{:#04x} ({})", *code as u8, code.name()))).join(", ");
    (!is_counted).then(|| format!("rule {value} never rejects with {:#04x}, only with {codes}", guard.reason))
}
