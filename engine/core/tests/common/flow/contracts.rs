//! Random listings, expiries and settlements.

use super::Step;
use crate::oracle::Oracle;
use crate::*;

const SYMBOLS: [&[u8; 8]; 3] = [b"AAAA    ", b"BBBB    ", b"CCCC    "];

impl Step {
    /// Turns a command that names an instrument by its locate, as the rest of the flow does, into one with the id.
    /// Some definitions become those of contracts.
    pub(super) fn with_ids(&self, mut command: Command, oracle: &Oracle) -> Command {
        let is_definition = matches!(command.request, Request::DefineInstrument(_));
        let instrument = match &mut command.request {
            Request::DefineInstrument(DefineInstrument { instrument, .. })
            | Request::SetInstrumentState(SetInstrumentState { instrument, .. })
            | Request::StartAuction(StartAuction { instrument, .. })
            | Request::SetSchedule(SetSchedule { instrument, .. })
            | Request::SetReferencePrice(SetReferencePrice { instrument, .. })
            | Request::SetPosition(SetPosition { instrument, .. })
            | Request::RetireInstrument(RetireInstrument { instrument, .. })
            | Request::OperatorMassCancel(OperatorMassCancel { instrument, .. })
            | Request::ActivateFeature(ActivateFeature { instrument, .. })
            | Request::RevertFeature(RevertFeature { instrument, .. }) => instrument,
            _ => return command,
        };
        *instrument = match oracle.id_at(*instrument) {
            Some(id) => id,
            None if is_definition && *instrument != 0 && oracle.deleted_max() != 0 => self.new_id(oracle),
            None => *instrument,
        };
        if is_definition && self.variation_value % 4 == 1 {
            let ahead = [0, 1, 3, 20, 90, 1_000_000, 50_000_000, 1 << 50][usize::from(self.price % 8)];
            command = command.option(PartTag::EXPIRES_AT, (oracle.now() + ahead).to_le_bytes());
        }
        command
    }

    /// Mostly an id that was never used, and above 16 bits.
    fn new_id(&self, oracle: &Oracle) -> u32 {
        match self.price % 8 {
            0 => oracle.deleted_max(),
            _ => oracle.instrument_ids().into_iter().fold(oracle.deleted_max(), u32::max) + 70_000,
        }
    }

    /// The next step towards replacing an instrument that has ended, so that the venue does not stay without it. `None`
    /// if all are trading.
    pub(super) fn replace_ended(&self, oracle: &Oracle) -> Option<Command> {
        let ended = oracle.instrument_ids().into_iter().find(|id| oracle.has_ended(*id));
        let Some(id) = ended else {
            let free = (1..=2).find(|locate| oracle.id_at(*locate).is_none())?;
            let (tick_size, lot_size) = [(100, 1), (5, 10)][free as usize - 1];
            let symbol = SYMBOLS[free as usize - 1];
            return Some(define_instrument(self.new_id(oracle), symbol, tick_size, lot_size));
        };
        Some(match (oracle.contract(id).2, self.side) {
            (Some(_), 1..) if oracle.is_day_open() => close_day(),
            (Some(_), 1..) => open_day(oracle.date() + 1),
            _ => settle_instrument(id, [0, -5, 10_001, i64::MIN][usize::from(self.price % 4)]),
        })
    }
}
