//! The names of firms, sessions and instruments, and the settlement prices. The state cannot be read during a batch, so
//! this is a copy that follows the definitions and the controls.

use lockstep_core::StateMachine;
use lockstep_record::command::{DefineFirm, DefineInstrument, DefineSession};
use lockstep_record::{FirmId, InstrumentId, Price, Record, ReferenceData, Scale, SessionId};
use std::collections::BTreeMap;

/// The user of an order entry session, and that user's firm.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Owner {
    pub user: [u8; 6],
    pub firm: FirmId,
}

#[derive(Debug, Default)]
pub(super) struct Directory {
    /// By firm id.
    codes: Vec<[u8; 4]>,
    firms: BTreeMap<[u8; 4], FirmId>,
    /// By session id.
    owners: Vec<Owner>,
    instruments: BTreeMap<InstrumentId, ([u8; 8], Scale)>,
    /// The base and the quote currency of each instrument.
    assets: BTreeMap<InstrumentId, [[u8; 8]; 2]>,
    /// Whether the feature `corrections_0_3` is active, which adds messages and fields.
    pub has_corrections: bool,
    settlement_prices: BTreeMap<InstrumentId, Price>,
}

impl Directory {
    pub fn read(machine: &StateMachine) -> Self {
        let mut directory = Self { has_corrections: machine.features().extends_drop_copy(), ..Self::default() };
        for firm in machine.firms() {
            directory.set_firm(firm.firm, firm.code);
        }
        for session in machine.sessions() {
            let user = session.user;
            let firm = session.firm;
            *entry(&mut directory.owners, session.session.0) = Owner { user, firm };
        }
        for view in machine.instruments() {
            let data = machine.reference_data(view.instrument).unwrap_or_default();
            directory.set_instrument(view.instrument, view.symbol, &data);
            directory.settlement_prices.extend(view.settlement_price.map(|price| (view.instrument, price)));
        }
        directory
    }

    pub fn defined(&mut self, record: &Record<'_>) {
        if let Some(body) = record.body::<DefineFirm>() {
            self.set_firm(FirmId(body.firm.to_native()), body.code);
        } else if let Some(body) = record.body::<DefineSession>() {
            *entry(&mut self.owners, body.session.to_native()) = Owner {
                user: body.user.map(|letter| letter.to_ascii_uppercase()),
                firm: FirmId(body.firm.to_native()),
            };
        } else if let Some(body) = record.body::<DefineInstrument>() {
            let data = ReferenceData::read(record.parts()).unwrap_or_default();
            self.set_instrument(InstrumentId(body.instrument.to_native()), body.symbol, &data);
        }
    }

    fn set_instrument(&mut self, id: InstrumentId, symbol: [u8; 8], data: &ReferenceData) {
        self.instruments.insert(id, (symbol, data.scale));
        self.assets.insert(id, [data.base_currency.padded(), data.quote_currency.padded()]);
    }

    /// The currencies that the execution of a funded instrument states.
    pub fn assets(&self, id: InstrumentId) -> Option<[[u8; 8]; 2]> {
        if self.has_corrections { Some(self.assets[&id]) } else { None }
    }

    /// Returns the previous settlement price.
    pub fn settle(&mut self, instrument: InstrumentId, price: Price) -> Option<Price> {
        self.settlement_prices.insert(instrument, price)
    }

    /// By instrument id.
    pub fn settlement_prices(&self) -> impl Iterator<Item = (InstrumentId, Price)> {
        self.settlement_prices.iter().map(|(instrument, price)| (*instrument, *price))
    }

    fn set_firm(&mut self, firm: FirmId, code: [u8; 4]) {
        let former = std::mem::replace(entry(&mut self.codes, firm.0), code);
        if self.firms.get(&former) == Some(&firm) {
            self.firms.remove(&former);
        }
        self.firms.insert(code, firm);
    }

    /// The firm of an accepted order. `named` is its option Firm; blank or absent means the session's firm.
    pub fn firm_of_order(&self, session: SessionId, named: Option<&[u8]>) -> FirmId {
        let named = named.and_then(|code| self.firms.get(code.first_chunk::<4>()?));
        named.copied().unwrap_or(self.session(session).firm)
    }

    /// A firm's code. It is spaces for the fee account, and for a firm that is not defined.
    pub fn code(&self, firm: FirmId) -> [u8; 4] {
        match self.codes.get(firm.0 as usize) {
            Some(&code) if code != [0; 4] => code,
            _ => [b' '; 4],
        }
    }

    pub fn session(&self, session: SessionId) -> Owner {
        let owner = self.owners.get(session.0 as usize);
        owner.copied().unwrap_or_default()
    }

    /// The symbol and the scale.
    pub fn instrument(&self, id: InstrumentId) -> ([u8; 8], Scale) {
        let known = self.instruments.get(&id).copied();
        debug_assert!(known.is_some(), "an event names the undefined {id:?}");
        known.unwrap_or(([b' '; 8], Scale::DEFAULT))
    }
}

/// The entry of a table by id. The table grows if necessary.
fn entry<T: Default>(table: &mut Vec<T>, id: u32) -> &mut T {
    let at = id as usize;
    table.resize_with(table.len().max(at + 1), T::default);
    &mut table[at]
}
