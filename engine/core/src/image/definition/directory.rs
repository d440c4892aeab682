//! The reference data and the limits of instruments.

use crate::image::Loaded;
use crate::image::walk::{Reader, Walk, Writer};
use crate::state::definition::directory::DirectoryEntry;
use crate::state::machine::StateMachine;
use crate::state::risk::instrument_limits::InstrumentLimits;
use lockstep_record::{Currency, InstrumentName, Isin, Locate, ReferenceData, Scale};

impl StateMachine {
    pub(crate) fn write_directory_entry(&self, id: Locate, writer: &mut Writer<'_>) {
        let mut entry = *self.directory.get(id);
        walk_entry(writer, &mut entry);
        if self.features.instrument_limits {
            walk_limits(writer, &mut entry.limits);
        }
        writer.flag(&mut self.directory.is_used(id));
    }

    /// The instrument must be defined. `check_invariants` compares its name with the symbols.
    pub(crate) fn read_directory_entry(&mut self, id: Locate, reader: &mut Reader<'_>) -> Loaded {
        let mut entry = DirectoryEntry::DEFAULT;
        let mut is_used = false;
        walk_entry(reader, &mut entry);
        if self.features.instrument_limits {
            walk_limits(reader, &mut entry.limits);
        }
        reader.flag(&mut is_used);
        reader.check()?;
        if !entry.is_legal() || self.directory.find(&entry.data.name).is_some() {
            return Err(reader.invalid("an instrument has an invalid quantity limit or a duplicate name"));
        }
        self.set_directory_entry(id, entry);
        self.directory.set_used(id, is_used);
        Ok(())
    }
}

fn walk_entry<W: Walk>(walk: &mut W, entry: &mut DirectoryEntry) {
    let DirectoryEntry {
        data: ReferenceData { scale, name, base_currency, quote_currency, isin },
        limits: _, // written only while their feature is active
        quantity_max,
    } = entry;
    walk_encoded(walk, scale, Scale::to_bytes, Scale::from_bytes);
    walk_encoded(walk, name, InstrumentName::padded, InstrumentName::from_padded);
    walk_currency(walk, base_currency);
    walk_currency(walk, quote_currency);
    walk_encoded(walk, isin, Isin::padded, Isin::from_padded);
    walk.u32(&mut quantity_max.0);
}

fn walk_limits(walk: &mut impl Walk, limits: &mut InstrumentLimits) {
    let InstrumentLimits { price_max, position_max, order_notional_min } = limits;
    walk.u32(price_max);
    walk.u64(position_max);
    walk.u64(order_notional_min);
}

pub(crate) fn walk_currency(walk: &mut impl Walk, currency: &mut Currency) {
    walk_encoded(walk, currency, Currency::padded, Currency::from_padded);
}

fn walk_encoded<T: Copy, const N: usize>(
    walk: &mut impl Walk,
    value: &mut T,
    encode: fn(T) -> [u8; N],
    decode: fn([u8; N]) -> Option<T>,
) {
    let mut bytes = encode(*value);
    walk.bytes(&mut bytes);
    match decode(bytes) {
        Some(valid) => *value = valid,
        None => walk.refuse("a scale, a name, a currency or an ISIN is not valid"),
    }
}
