//! The state that exists only while the feature `corrections_0_4` is active. It follows the waiting orders.

use super::load::Loaded;
use super::walk::{Reader, Walk, Writer};
use crate::state::band::{BandState, ReferenceParameters};
use crate::state::machine::StateMachine;
use lockstep_record::Locate;

impl StateMachine {
    pub(super) fn write_corrections_0_4(&self, writer: &mut Writer<'_>) {
        for id in self.instruments.defined() {
            walk_band(writer, &mut self.instruments.phase(id).band.clone());
        }
    }

    pub(super) fn read_corrections_0_4(&mut self, reader: &mut Reader<'_>) -> Loaded {
        for id in (1..self.instruments.id_end()).map(Locate) {
            if self.instruments.is_defined(id) {
                walk_band(reader, &mut self.instruments.phase_mut(id).band);
                self.arm(id);
            }
        }
        reader.check()
    }
}

fn walk_band(walk: &mut impl Walk, band: &mut BandState) {
    let BandState { parameters, anchor, anchored_at, follows_at, auction_from } = band;
    let ReferenceParameters { first_price, notional_min, drift_max } = parameters;
    walk.i32(&mut first_price.0);
    walk.u64(notional_min);
    walk.u32(drift_max);
    walk.i32(&mut anchor.0);
    walk.u64(&mut anchored_at.0);
    walk.u64(&mut follows_at.0);
    walk.u64(&mut auction_from.0);
    if !band.parameters.is_legal() {
        walk.refuse("a drift limit is above 100 %");
    }
}
