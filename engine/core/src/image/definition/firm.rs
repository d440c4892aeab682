//! The firms' codes, and the settings of firms that have none of their own.

use crate::image::Loaded;
use crate::image::walk::{Reader, Walk, Writer};
use crate::state::definition::firm::{BLANK_FIRM, FirmDefaults};
use crate::state::machine::StateMachine;
use lockstep_record::FirmId;

impl StateMachine {
    pub(crate) fn write_firms(&self, writer: &mut Writer<'_>) {
        writer.put(self.firms.defined().count() as u32);
        for (id, mut code) in self.firms.defined() {
            writer.put(id.0);
            writer.bytes(&mut code);
        }
    }

    pub(crate) fn read_firms(&mut self, reader: &mut Reader<'_>) -> Loaded {
        let mut last = FirmId(0);
        for _ in 0..reader.get()? {
            let id = FirmId(reader.get()?);
            let mut code = BLANK_FIRM;
            reader.bytes(&mut code);
            reader.check()?;
            if id <= last || !self.firms.in_bounds(id) || code == BLANK_FIRM {
                return Err(reader.invalid("a firm is out of order, out of range or has no code"));
            }
            if self.firms.find(code).is_some() {
                return Err(reader.invalid("two firms have the same code"));
            }
            self.firms.set_code(id, code);
            last = id;
        }
        Ok(())
    }
}

pub(crate) fn walk_firm_defaults(walk: &mut impl Walk, defaults: &mut FirmDefaults) {
    let FirmDefaults { open_orders_max, self_trade_mode } = defaults;
    walk.u32(open_orders_max);
    walk.u8(self_trade_mode);
    if !defaults.is_legal() {
        walk.refuse("the venue's self-trade prevention mode is unknown");
    }
}
