//! Warns about activations that the state machine accepts and that are probably a mistake.

use crate::admin::views;
use lockstep_core::inspect::{BandEffect, InstrumentView};
use lockstep_core::{Feature, FeatureLimits, Guard, StateMachine};
use lockstep_pipeline::queries::PAGE_SCAN;
use lockstep_record::{InstrumentId, Price, Quantity, Scale};
use lockstep_rule::RejectCode;
use lockstep_runtime::notation::{Decimal, feature_value};

/// A price limit that leaves fewer ticks than this suggests a misplaced decimal point.
const TICKS_MIN: u64 = 100;

/// A quantity limit that divides an instrument's largest order by this much was probably chosen for another instrument.
const CUT_FACTOR: u32 = 10_000;

/// What a feature's value would do to the instruments. The engine reads them in pages.
pub(in crate::admin) struct Effects {
    feature: &'static Feature,
    value: u64,
    /// The last instrument that was read. `None` once the scan is complete.
    visited: Option<InstrumentId>,
    activates_bands: bool,
    /// Why the value would stop ordinary orders, in the first such instrument.
    stop: Option<String>,
    deepest_cut: Option<Cut>,
    closed: Option<Affected>,
    /// The instruments that would lose orders, and the centre of the first one's band.
    swept: Option<(Affected, Decimal)>,
}

/// The instruments that one [`BandEffect`] concerns.
#[derive(Clone, Copy, Debug)]
struct Affected {
    first_symbol: [u8; 8],
    count: u32,
}

impl Affected {
    fn text(self) -> String {
        let first = views::text(&self.first_symbol);
        if self.count == 1 { first } else { format!("{first} and {} more", self.count - 1) }
    }
}

/// The effect of a `quantity_max` on an instrument's largest order.
struct Cut {
    factor: u32,
    instrument: InstrumentView,
    before: Quantity,
    after: Quantity,
    market_price: Option<Price>,
}

impl Effects {
    /// `scope`: the instrument, or `None` for the venue.
    pub fn new(machine: &StateMachine, feature: &'static Feature, value: u64, scope: Option<InstrumentId>) -> Self {
        let activates_bands = (feature.name, value) == ("corrections_0_4", 1) && !machine.features().corrections_0_4;
        let mut effects = Self {
            feature,
            value,
            visited: None,
            activates_bands,
            stop: None,
            deepest_cut: None,
            closed: None,
            swept: None,
        };
        if let Some(instrument) = scope.and_then(|id| machine.instrument(id)) {
            effects.visit_limit(machine, &instrument);
        } else if activates_bands || feature.limits_orders() {
            effects.visited = Some(InstrumentId(0));
        }
        effects
    }

    pub fn is_complete(&self) -> bool {
        self.visited.is_none()
    }

    /// Examines the next [`PAGE_SCAN`] instruments. The scan ends early at one whose ordinary orders would stop.
    pub fn read_page(&mut self, machine: &StateMachine) {
        let Some(mut visited) = self.visited else { return };
        let mut count = 0;
        for listing in machine.instruments_after(visited).take(PAGE_SCAN as usize) {
            count += 1;
            visited = listing.instrument;
            if self.activates_bands {
                self.visit_band(machine, &listing);
            } else if !listing.retired && !self.has_override(machine, listing.instrument) && self.stop.is_none() {
                self.visit_limit(machine, &listing);
            }
        }
        let is_last_page = count < PAGE_SCAN as usize;
        self.visited = if is_last_page || self.stop.is_some() { None } else { Some(visited) };
    }

    /// Whether the instrument has its own value of the feature, so that the venue's value does not apply to it.
    fn has_override(&self, machine: &StateMachine, instrument: InstrumentId) -> bool {
        let key = (self.feature.number, instrument);
        machine.overrides().binary_search_by_key(&key, |own| (own.feature.number, own.instrument)).is_ok()
    }

    fn visit_band(&mut self, machine: &StateMachine, listing: &InstrumentView) {
        let Some(effect) = machine.band_effect(listing.instrument) else { return };
        let first = Affected { first_symbol: listing.symbol, count: 0 };
        let affected = match effect {
            BandEffect::Closes => self.closed.get_or_insert(first),
            BandEffect::CancelsOrders { centre } => {
                &mut self.swept.get_or_insert((first, Decimal::price(i128::from(centre.0), listing.scale))).0
            }
        };
        affected.count += 1;
    }

    fn visit_limit(&mut self, machine: &StateMachine, listing: &InstrumentView) {
        if self.feature.name == "price_max" {
            self.stop = of_price_max(machine, listing, self.value);
        } else if self.feature.name == "quantity_max" {
            let two_lots = Decimal::quantity(2 * u64::from(listing.lot_size), listing.scale);
            if self.value != self.feature.default && Decimal::from(self.value) < two_lots {
                self.stop =
                    Some(format!("rejects every order of more than one lot in {}", views::text(&listing.symbol)));
            } else if let Some(cut) = Cut::of(machine, listing, self.value)
                && cut.factor >= self.deepest_cut.as_ref().map_or(CUT_FACTOR, |deepest| deepest.factor)
            {
                self.deepest_cut = Some(cut);
            }
        }
    }

    pub fn warnings(self) -> Vec<String> {
        assert!(self.is_complete());
        let value = self.value;
        let effect = match (self.feature.name, value) {
            ("displays_max", 1) => Some("rejects every iceberg order that has a reserve".to_owned()),
            ("looks_max", 1) => {
                Some("cancels every order whose minimum quantity needs more than the best price".to_owned())
            }
            ("reduced_percent_min", 100) => Some("cancels every order that is reduced".to_owned()),
            ("work_max", ..100) => Some(format!("cancels the rest of every order after {value} executions")),
            _ if self.activates_bands => Some(
                "limits no firm's open orders until you set [firm_defaults] (docs/how-to/price-band.md)".to_owned(),
            ),
            _ => self.stop.or(self.deepest_cut.map(Cut::text)),
        };
        let remedy = "set it with `lockstep admin set-reference-price`";
        let mut effects = Vec::new();
        if let Some(affected) = self.closed {
            effects.push(format!("rejects all orders in {}, for lack of a price: {remedy}", affected.text()));
        }
        if let Some((affected, centre)) = self.swept {
            effects.push(format!(
                "cancels orders beyond the price band in {}: the band of {} is centred on {}. If the market has \
                 another price, {remedy}",
                affected.text(),
                views::text(&affected.first_symbol),
                centre.short()
            ));
        }
        effects.extend(effect);
        let setting = format!("{}={}", self.feature.name, feature_value(self.feature, value));
        effects.into_iter().map(|effect| format!("warning: {setting} {effect}")).collect()
    }
}

/// Why a `price_max` would stop ordinary orders in an instrument.
fn of_price_max(machine: &StateMachine, listing: &InstrumentView, value: u64) -> Option<String> {
    let most = FeatureLimits { price: value, ..FeatureLimits::NONE }.price_max(listing.scale);
    let ticks = most / u64::from(listing.tick_size);
    let symbol = || views::text(&listing.symbol);
    let price = |units: i128| Decimal::price(units, listing.scale).short();
    match machine.market_price(listing.instrument) {
        Some(market) if market.0 > most.cast_signed() => {
            Some(format!("rejects orders at {}'s market price of {}", symbol(), price(market.0.into())))
        }
        _ if ticks < TICKS_MIN => Some(format!(
            "leaves {} only {ticks} prices, at a tick size of {}",
            symbol(),
            price(listing.tick_size.into())
        )),
        _ => None,
    }
}

impl Cut {
    /// `None` for an instrument with the default scale, because the feature's range is made for that.
    fn of(machine: &StateMachine, listing: &InstrumentView, value: u64) -> Option<Self> {
        if listing.scale == Scale::DEFAULT {
            return None;
        }
        let entry = machine.directory_entry(listing.instrument)?;
        let before = entry.quantity_max;
        let after = FeatureLimits { quantity: value, ..FeatureLimits::NONE }.quantity_max(&entry);
        let market_price = machine.market_price(listing.instrument);
        Some(Self { factor: before.0 / after.0.max(1), instrument: *listing, before, after, market_price })
    }

    fn text(self) -> String {
        let scale = self.instrument.scale;
        let worth = self.market_price.map_or_else(String::new, |price| {
            let notional = Decimal::notional(i128::from(price.0) * i128::from(self.after), scale);
            format!(", worth {} at its market price", notional.short())
        });
        let [before, after] = [self.before, self.after].map(|units| Decimal::quantity(units, scale).trimmed());
        let symbol = views::text(&self.instrument.symbol);
        format!("lowers the largest order in {symbol} from {before} to {after}{worth}")
    }
}

/// Why a guard of this value can never be exceeded.
pub(super) fn of_guard(machine: &StateMachine, feature: &Feature, value: u64, guard: &Guard) -> Option<String> {
    let in_force = machine.features().value(feature);
    let before = match machine.feature_state(feature).active {
        Some(active) if in_force == value => active.earlier.value(feature)?,
        _ => in_force,
    };
    let firms = machine.firm_count();
    let why = if !feature.can_cause(guard.counts, before, value) {
        let [before, value] = [before, value].map(|value| feature_value(feature, value));
        format!("changing {} from {before} to {value} causes none", feature.name)
    } else if let Some(why) = missing_reject(machine, feature, value, guard) {
        why
    } else if firms < u32::from(guard.firms) {
        let required = guard.firms;
        format!("it requires {required} firms, and the venue has {firms}; lower the number with `,firms=N`")
    } else {
        return None;
    };
    let what = views::lower(guard.counts).replace('_', "-");
    Some(format!("warning: the guard on {what} is never exceeded: {why}"))
}

/// For an activation of an order rule: why the new rule can never cause a reject that the guard counts.
fn missing_reject(machine: &StateMachine, feature: &Feature, value: u64, guard: &Guard) -> Option<String> {
    feature.rule_slot()?;
    let stored = machine.rules().iter().find(|it| u64::from(it.number) == value)?;
    let codes = Vec::from_iter(RejectCode::ALL.into_iter().filter(|code| stored.rule.can_reject(*code)));
    if codes.is_empty() {
        return Some(format!("rule {value} has no `reject` statement"));
    }
    let is_counted = guard.reason == 0 || codes.iter().any(|code| *code as u16 == guard.reason);
    if is_counted {
        return None;
    }
    let codes = Vec::from_iter(codes.iter().map(|code| format!("{:#04x} ({})", *code as u8, code.name()))).join(", ");
    Some(format!("rule {value} never rejects with {:#04x}, only with {codes}", guard.reason))
}
