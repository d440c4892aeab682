//! Checks of the instruments' reference data, and of what is derived from it.

use crate::state::machine::StateMachine;
use crate::state::risk::conversion::Units;
use crate::state::risk::instrument_limits::InstrumentLimits;
use crate::view::invariants::{Check, state};
use lockstep_record::InstrumentName;
use lockstep_record::Locate;

impl StateMachine {
    pub(super) fn check_directory(&self) -> Check {
        let conversion = &self.risk.conversion;
        let mut names = 0;
        for id in self.instruments.defined() {
            let data = &self.directory.get(id).data;
            let symbol = InstrumentName::new(self.instruments.get(id).symbol.trim_ascii_end());
            let name = Some(data.name).filter(|name| *name != InstrumentName::NONE);
            names += usize::from(name.is_some());
            if name.iter().chain(&symbol).any(|it| self.holder_of(it) != Some(id)) {
                return Err(state("a name is not unique among names and symbols"));
            }
            if !self.directory.is_used(id) && !self.instruments.is_empty(id) {
                return Err(state("an instrument has orders, but its scale is not fixed"));
            }
            let limits = self.directory.get(id).limits;
            let is_enforced = self.features.instrument_limits
                && self.risk.is_tracking()
                && (limits.position_max == 0 || self.risk.positions.are_kept());
            if limits != InstrumentLimits::NONE && !(is_enforced && limits.fit(self.instruments.get(id).grid())) {
                return Err(state("an instrument has limits that are invalid or not enforced"));
            }
            if limits.price_max != 0 && self.has_order_above(id, limits.highest_price()) {
                return Err(state("a live order is above its instrument's price_max"));
            }
            let units = Units::of(data, &conversion.rates);
            if conversion.units(id) != units || (units != Units::default() && !self.risk.converts) {
                return Err(state("an instrument's units do not match its reference data"));
            }
            if conversion.notional_limits != 0 && !conversion.rates.covers(data.quote_currency) {
                return Err(state("a notional limit covers a currency without a rate"));
            }
        }
        let is_defined = |id: &Locate| self.instruments.is_defined(*id);
        if names != self.directory.named().filter(is_defined).count() {
            return Err(state("a name belongs to no instrument"));
        }
        let limited = self.all_limits().filter(|limits| limits.limits_notional());
        if limited.count() != conversion.notional_limits as usize {
            return Err(state("the number of notional limits is wrong"));
        }
        Ok(())
    }
}
