//! The price band of each instrument. Only with the feature `corrections_0_4`. The collars' widths are in
//! `schedule.rs`.

use crate::image::walk::{Reader, Walk, Writer};
use crate::state::machine::StateMachine;
use crate::state::market::band::{BandState, ReferenceParameters};
use lockstep_record::Locate;

impl StateMachine {
    /// Writes each instrument's band, followed by the two fields about its close that also need `corrections_0_4`.
    pub(crate) fn write_bands(&self, writer: &mut Writer<'_>) {
        for id in self.instruments.defined() {
            walk_band(writer, &mut self.instruments.phase(id).band.clone());
            writer.i32(&mut self.instruments.phase(id).close_before_date.0.clone());
            if self.has_expired_on_close_orders(id) {
                writer.flag(&mut self.instruments.phase(id).had_closing_auction.clone());
            }
        }
    }

    pub(crate) fn read_bands(&mut self, reader: &mut Reader<'_>) {
        for id in (1..self.instruments.id_end()).map(Locate) {
            if self.instruments.is_defined(id) {
                walk_band(reader, &mut self.instruments.phase_mut(id).band);
                reader.i32(&mut self.instruments.phase_mut(id).close_before_date.0);
                if self.has_expired_on_close_orders(id) {
                    reader.flag(&mut self.instruments.phase_mut(id).had_closing_auction);
                }
                self.arm(id);
            }
        }
    }

    /// Writes the fields of each band that need the feature `corrections_0_5`.
    pub(crate) fn write_halted_auctions(&self, writer: &mut Writer<'_>) {
        for id in self.instruments.defined() {
            walk_halted_auction(writer, &mut self.instruments.phase(id).band.clone());
        }
    }

    pub(crate) fn read_halted_auctions(&mut self, reader: &mut Reader<'_>) {
        for id in (1..self.instruments.id_end()).map(Locate) {
            if self.instruments.is_defined(id) {
                walk_halted_auction(reader, &mut self.instruments.phase_mut(id).band);
            }
        }
    }
}

fn walk_halted_auction(walk: &mut impl Walk, band: &mut BandState) {
    walk.i32(&mut band.halted_price.0);
    walk.u32(&mut band.halted_quantity);
}

fn walk_band(walk: &mut impl Walk, band: &mut BandState) {
    let BandState {
        parameters,
        anchor,
        anchored_at,
        follows_at,
        auction_from,
        has_stopped,
        halted_price: _,
        halted_quantity: _,
    } = band;
    let ReferenceParameters { first_price, notional_min, drift_max } = parameters;
    walk.i32(&mut first_price.0);
    walk.u64(notional_min);
    walk.u32(drift_max);
    walk.i32(&mut anchor.0);
    walk.u64(&mut anchored_at.0);
    walk.u64(&mut follows_at.0);
    walk.u64(&mut auction_from.0);
    has_stopped.iter_mut().for_each(|flag| walk.flag(flag));
    if !band.parameters.is_legal() {
        walk.refuse("a drift limit is above 100 %");
    }
}
