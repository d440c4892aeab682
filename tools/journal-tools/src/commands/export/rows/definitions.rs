//! Finds the firm and the user of a session, from the definitions in the log.

use super::super::table::{Cell, Table};
use super::{Location, Out};
use lockstep_core::StateMachine;
use lockstep_core::inspect::SessionView;
use lockstep_record::command::{DefineFirm, DefineInstrument, DefineSession, RetireInstrument};
use lockstep_record::{FirmId, InstrumentId, PartTag, Record, SessionId};
use lockstep_runtime::notation::Decimal;
use std::collections::{HashMap, HashSet};

/// The owner of a session, as the tables show it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Owner {
    pub firm: [u8; 4],
    pub user: [u8; 6],
    pub is_broker: bool,
}

const UNKNOWN_OWNER: Owner = Owner { firm: [b' '; 4], user: [b' '; 6], is_broker: false };

/// A definition in the current batch.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Defined {
    Session(SessionId),
    Instrument(InstrumentId),
}

#[derive(Debug, Default)]
pub struct Definitions {
    firms: HashMap<u32, [u8; 4]>,
    /// The last holder of each code, also of a former one. A live order has the code with which it was entered.
    holders: HashMap<[u8; 4], FirmId>,
    owners: HashMap<u32, Owner>,
    /// Definitions of the current batch.
    defined: Vec<(Location, Defined)>,
    /// The current batch has changed a firm's code.
    has_renamed: bool,
    /// See [`Self::list_all`].
    all_at: Option<Location>,
}

impl Definitions {
    pub fn owner(&self, session: u32) -> Owner {
        self.owners.get(&session).copied().unwrap_or(UNKNOWN_OWNER)
    }

    pub fn firm_code(&self, firm: FirmId) -> [u8; 4] {
        let code = self.firms.get(&firm.0);
        code.copied().unwrap_or(UNKNOWN_OWNER.firm)
    }

    /// Gives a contract that has expired another row.
    pub fn expired(&mut self, id: InstrumentId, location: &Location) {
        self.defined.push((*location, Defined::Instrument(id)));
    }

    /// The current code of an order's firm: the one that it names, otherwise its session's.
    pub fn firm(&self, session: u32, named: [u8; 4]) -> [u8; 4] {
        if named == UNKNOWN_OWNER.firm {
            return self.owner(session).firm;
        }
        self.holders.get(&named).map_or(named, |firm| self.firm_code(*firm))
    }

    /// Gives every session and instrument a row at the end of the batch, so that the tables describe all that is in
    /// effect where a selection begins.
    pub fn list_all(&mut self, location: Location) {
        self.all_at = Some(location);
    }

    /// Must be called for every definition that takes effect, because a new session can act in the batch that defines
    /// it.
    pub fn define(&mut self, record: &Record<'_>, location: &Location) {
        if let Some(firm) = record.body::<DefineFirm>() {
            // Only a rename changes the owners. Loading all firms at each sign-up would take quadratic time.
            let before = self.firms.insert(firm.firm.to_native(), firm.code);
            if before.is_some_and(|code| code != firm.code) {
                self.has_renamed = true;
            }
            self.holders.insert(firm.code, FirmId(firm.firm.to_native()));
        } else if let Some(session) = record.body::<DefineSession>() {
            let id = session.session.to_native();
            let firm = self.firms.get(&session.firm.to_native());
            let firm = firm.copied().unwrap_or(UNKNOWN_OWNER.firm);
            let user = session.user;
            let is_broker = record.parts().find(PartTag::BROKER).is_some();
            self.owners.insert(id, Owner { firm, user, is_broker });
            self.defined.push((*location, Defined::Session(SessionId(id))));
        } else if let Some(instrument) = record.body::<DefineInstrument>() {
            let id = InstrumentId(instrument.instrument.to_native());
            self.defined.push((*location, Defined::Instrument(id)));
        } else if let Some(instrument) = record.body::<RetireInstrument>() {
            let id = InstrumentId(instrument.instrument.to_native());
            self.defined.push((*location, Defined::Instrument(id)));
        }
    }

    /// Writes the batch's definitions as the state has them.
    pub fn end_batch(&mut self, machine: &StateMachine, out: &mut Out) {
        if std::mem::take(&mut self.has_renamed) {
            self.take(machine);
        }
        if let Some(location) = self.all_at.take() {
            let later = self.defined.iter().filter(|(at, _)| out.selects(at));
            let later: HashSet<_> = later.map(|(_, defined)| *defined).collect();
            let sessions = machine.sessions().map(|s| Defined::Session(s.session));
            let instruments = machine.instruments();
            let all = sessions.chain(instruments.map(|i| Defined::Instrument(i.instrument)));
            for defined in all.filter(|defined| !later.contains(defined)) {
                row(machine, &location, defined, out);
            }
        }
        for (location, defined) in std::mem::take(&mut self.defined) {
            if let Defined::Session(id) = defined
                && let Some(session) = machine.session(id)
            {
                self.set_owner(&session);
            }
            row(machine, &location, defined, out);
        }
    }

    /// Loads the firms and users from a state.
    pub fn take(&mut self, machine: &StateMachine) {
        self.firms = machine.firms().map(|f| (f.firm.0, f.code)).collect();
        self.holders.extend(machine.firms().map(|f| (f.code, f.firm)));
        for session in machine.sessions() {
            self.set_owner(&session);
        }
    }

    fn set_owner(&mut self, session: &SessionView) {
        let owner = Owner { firm: self.firm_code(session.firm), user: session.user, is_broker: session.is_broker };
        self.owners.insert(session.session.0, owner);
    }
}

fn yes_or_no(value: bool) -> Cell<'static> {
    Cell::Text(if value { "Y" } else { "N" })
}

/// Writes the definition of a session or an instrument in the state.
fn row(machine: &StateMachine, location: &Location, defined: Defined, out: &mut Out) {
    match defined {
        Defined::Session(id) if out.wants(Table::Sessions) => {
            let Some(session) = machine.session(id) else {
                return;
            };
            let firm = machine.firm_of(session.firm.0);
            let firm = firm.map_or(UNKNOWN_OWNER.firm, |firm| firm.code);
            let cells = [
                id.0.into(),
                (&firm).into(),
                (&session.user).into(),
                yes_or_no(session.order_entry && session.drop_copy.is_none()),
                yes_or_no(session.cancel_on_disconnect),
                yes_or_no(session.is_broker),
            ];
            out.row(Table::Sessions, location, &cells);
        }
        Defined::Instrument(id) if out.wants(Table::Instruments) => {
            let Some(instrument) = machine.instrument(id) else {
                return;
            };
            let data = machine.reference_data(id).unwrap_or_default();
            let cells = [
                id.0.into(),
                (&instrument.symbol).into(),
                data.name.get().into(),
                data.base_currency.get().into(),
                data.quote_currency.get().into(),
                data.isin.get().into(),
                instrument.locate.0.into(),
                Decimal::price(1, data.scale).into(),
                Decimal::quantity(1, data.scale).into(),
                Decimal::price(instrument.tick_size, data.scale).into(),
                Decimal::quantity(instrument.lot_size, data.scale).into(),
                instrument.price_min.map(|price| Decimal::price(price, data.scale)).into(),
                instrument.expires_at.map(|time| time.0).into(),
                yes_or_no(instrument.retired),
            ];
            out.row(Table::Instruments, location, &cells);
        }
        _ => {}
    }
}
