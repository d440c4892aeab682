//! The names, currencies and rates in a commit of definitions, for the checks in `matching/definition/scale.rs`.

use crate::state::definition::directory::DirectoryEntry;
use crate::state::risk::rates::Rates;
use alloc::collections::{BTreeMap, BTreeSet};
use lockstep_record::command::ArchivedDefineInstrument;
use lockstep_record::{Currency, InstrumentName};

/// What the earlier records of a commit will have added. It ignores what they remove, so it can refuse a commit that
/// would succeed as two, but never accepts one that would fail.
#[derive(Debug, Default)]
pub(crate) struct PendingUnits {
    pub rates: Option<Rates>,
    pub has_notional_limit: bool,
    pub quote_currencies: BTreeSet<Currency>,
    /// The currencies of funded instruments that the ledger lacks.
    pub new_assets: BTreeSet<Currency>,
    /// The number of precisions for assets that have none.
    pub new_precisions: usize,
    /// Names and symbols, with the ids of their instruments.
    pub names: BTreeMap<InstrumentName, u32>,
}

impl PendingUnits {
    pub fn define(&mut self, body: &ArchivedDefineInstrument, entry: &DirectoryEntry) {
        self.quote_currencies.insert(entry.data.quote_currency);
        let id = body.instrument.to_native();
        self.names.extend(names_of(body.symbol, entry).map(|name| (name, id)));
    }
}

/// The name, and the symbol if a name could equal it.
pub(crate) fn names_of(symbol: [u8; 8], entry: &DirectoryEntry) -> impl Iterator<Item = InstrumentName> + use<> {
    let name = Some(entry.data.name).filter(|name| *name != InstrumentName::NONE);
    name.into_iter().chain(InstrumentName::new(symbol.trim_ascii_end()))
}
