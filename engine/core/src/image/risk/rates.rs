//! The rates between currencies.

use crate::image::Loaded;
use crate::image::definition::directory::walk_currency;
use crate::image::walk::{Reader, Walk, Writer};
use crate::state::machine::StateMachine;
use crate::state::risk::rates::{RATES_MAX, Rates};
use lockstep_record::Currency;

impl StateMachine {
    pub(crate) fn write_rates(&self, writer: &mut Writer<'_>) {
        let rates = self.rates();
        walk_currency(writer, &mut rates.currency());
        writer.put(rates.iter().count() as u32);
        for (mut currency, mut rate) in rates.iter() {
            walk_currency(writer, &mut currency);
            writer.u64(&mut rate);
        }
    }

    pub(crate) fn read_rates(&mut self, reader: &mut Reader<'_>) -> Loaded {
        let mut currency = Currency::NONE;
        let mut rates = [(Currency::NONE, 0); RATES_MAX];
        walk_currency(reader, &mut currency);
        let rates = rates.get_mut(..reader.get()? as usize);
        let rates = rates.ok_or_else(|| reader.invalid("there are too many rates"))?;
        for (other, rate) in rates.iter_mut() {
            walk_currency(reader, other);
            reader.u64(rate);
        }
        reader.check()?;
        let rates = Rates::new(currency, rates.iter().copied());
        self.store_rates(rates.ok_or_else(|| reader.invalid("a rate is out of order or out of range"))?, &mut || ());
        Ok(())
    }
}
