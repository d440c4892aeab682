//! Snapshots for subscribers that join late: the displayed book (GLIMPSE 5.0) and the reference data.

use crate::itch::{Encoder, MarketStatus, narrow};
use crate::{Feed, Output, StreamId};
use lockstep_core::inspect::InstrumentView;
use lockstep_core::{StateMachine, TICK_BANDS_MAX};
use lockstep_record::Side;
use lockstep_record::event::BookEvent;
use lockstep_record::ouch::flag;
use lockstep_wire::itch::{
    Collars, EndOfSnapshot, ExtendedTerms, Header, InstrumentReference, SystemCode, TICK_BANDS, TickBands,
};

const _: () = assert!(TICK_BANDS == TICK_BANDS_MAX);

impl<O: Output> Feed<O> {
    /// Passes a GLIMPSE snapshot to `write`, one message per call: the system events so far, the directory, the trading
    /// states, the displayed orders in priority order, and End of Snapshot. `machine` must be the state after the last
    /// batch. Between sessions there is only End of Snapshot.
    pub fn glimpse(&self, machine: &StateMachine, mut write: impl FnMut(&[u8])) {
        let write = &mut write;
        if self.checkpoint().is_open {
            let mut encoder = snapshot_encoder(machine);
            encoder.system(SystemCode::StartOfMessages, write);
            encoder.system(SystemCode::StartOfSystemHours, write);
            encoder.system(SystemCode::StartOfMarketHours, write);
            for view in machine.instruments() {
                let listed = BookEvent::Listed(machine.listing(view.locate));
                encoder.encode(view.locate, &listed, write);
            }
            for view in machine.instruments() {
                encoder.encode(view.locate, &BookEvent::State(view.state as u8), write);
            }
            for view in machine.instruments() {
                for side in [Side::Buy, Side::Sell] {
                    for order in machine.displayed_orders(view.instrument, side) {
                        encoder.encode(view.locate, &BookEvent::Added(order), write);
                    }
                }
            }
        }
        self.end_snapshot(write);
    }

    /// Passes the reference data of each instrument to `write`, by id, then End of Snapshot. `machine` must be the
    /// state after the last batch.
    pub fn reference_data(&self, machine: &StateMachine, mut write: impl FnMut(&[u8])) {
        let encoder = snapshot_encoder(machine);
        let mut message = [0; InstrumentReference::LENGTH];
        for view in machine.instruments() {
            let length = reference(machine, &view, encoder.header(view.locate)).encode(&mut message);
            write(&message[..length]);
        }
        self.end_snapshot(&mut write);
    }

    fn end_snapshot(&self, write: &mut impl FnMut(&[u8])) {
        let next_number = self.checkpoint().mark(StreamId::ITCH).count + 1;
        let mut message = [0; EndOfSnapshot::LENGTH];
        EndOfSnapshot { next_number }.encode(&mut message);
        write(&message);
    }
}

/// An encoder that has reported nothing, at the time of the last batch.
fn snapshot_encoder(machine: &StateMachine) -> Encoder {
    let mut encoder = Encoder::default();
    encoder.status = MarketStatus::of(machine);
    let midnight = machine.day().midnight;
    encoder.time_ns = machine.last_timestamp().0.saturating_sub(midnight);
    encoder
}

fn reference(machine: &StateMachine, view: &InstrumentView, header: Header) -> InstrumentReference {
    let data = machine.reference_data(view.instrument).unwrap_or_default();
    let limits = machine.order_limits(view);
    let day = machine.day();
    let mut tick_bands = TickBands::default();
    for (entry, band) in tick_bands.0.iter_mut().zip(machine.tick_bands(view.instrument)) {
        *entry = (band.from_price, band.tick_size);
    }
    InstrumentReference {
        header,
        instrument: view.instrument.0,
        stock: view.symbol,
        name: data.name.padded(),
        base_currency: data.base_currency.padded(),
        quote_currency: data.quote_currency.padded(),
        isin: data.isin.padded(),
        price_decimals: view.scale.price_decimals(),
        quantity_exponent: view.scale.quantity_exponent(),
        tick_size: view.tick_size,
        lot_size: view.lot_size.0,
        price_min: narrow(limits.price_min),
        price_max: narrow(limits.price_max),
        quantity_max: limits.quantity_max.0,
        state: view.state as u8,
        retired: if view.retired { flag::YES } else { flag::NO },
        expires_at: view.expires_at.map_or(0, |time| time.0),
        date: day.date,
        midnight: day.midnight,
        tick_bands,
        extended: extended_terms(machine, view),
        collars: collars(machine, view),
    }
}

fn extended_terms(machine: &StateMachine, view: &InstrumentView) -> ExtendedTerms {
    let limits = machine.directory_entry(view.instrument).map(|entry| entry.limits);
    ExtendedTerms {
        funding: machine.funding(view.instrument),
        settlement_price: view.settlement_price.filter(|_| machine.features().publishes_settlements()),
        position_max: limits.map_or(0, |limits| limits.position_max),
        order_notional_min: limits.map_or(0, |limits| limits.order_notional_min),
    }
}

fn collars(machine: &StateMachine, view: &InstrumentView) -> Option<Collars> {
    if !machine.features().publishes_collars() {
        return None;
    }
    let collars = machine.collars(view.instrument)?;
    // With `corrections_0_4`, the band includes the dynamic collar, whose width is therefore stated as 0.
    let dynamic = |width| if machine.features().has_price_bands() { 0 } else { width };
    Some(Collars {
        action: collars.parameters.collar_action,
        reference_price: collars.reference_price.map(narrow),
        static_band: collars.static_band.map(|(low, high)| (narrow(low), narrow(high))),
        dynamic_centre: collars.dynamic_centre.map(narrow),
        dynamic_width: dynamic(collars.parameters.dynamic_collar),
        dynamic_ticks: dynamic(collars.parameters.dynamic_collar_ticks),
    })
}
