//! Finds the instrument of a stored row, so that the row follows a change of its product's id or symbol.
//!
//! A row has its product's id and symbol as they were when it was written. The instrument is in a table of its own, so
//! release 0.4.0 can still read and write the file (decision 0173).

use crate::trading::products::{Product, Products};
use crate::trading::rows::Listing;
use redb::{Error, ReadableTable, Table, TableDefinition, WriteTransaction};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub struct Listings<'t> {
    /// The instrument by symbol and product id. If a later instrument has taken both over, it also gets the rows.
    stored: Table<'t, ([u8; 8], &'static str), u32>,
    /// A copy of `stored`.
    instruments: BTreeMap<[u8; 8], BTreeMap<String, u32>>,
}

impl<'t> Listings<'t> {
    pub fn open(transaction: &'t WriteTransaction) -> Result<Self, Error> {
        let stored = transaction.open_table(TableDefinition::<([u8; 8], &str), u32>::new("listings"))?;
        let mut instruments = BTreeMap::<_, BTreeMap<_, _>>::new();
        for entry in stored.iter()? {
            let (key, instrument) = entry?;
            let (symbol, id) = key.value();
            instruments.entry(symbol).or_default().insert(id.to_owned(), instrument.value());
        }
        Ok(Self { stored, instruments })
    }

    pub fn instrument(&self, listing: &Product) -> Option<u32> {
        self.instruments.get(&listing.symbol)?.get(&listing.id).copied()
    }

    /// Records the instrument of a row that is written, if it is known.
    pub fn record(&mut self, listing: &Product, instrument: Option<u32>) -> Result<(), Error> {
        if let Some(instrument) = instrument
            && self.instrument(listing) != Some(instrument)
        {
            self.stored.insert((listing.symbol, &listing.id[..]), instrument)?;
            self.instruments.entry(listing.symbol).or_default().insert(listing.id.clone(), instrument);
        }
        Ok(())
    }

    /// Records the instrument of a row that release 0.4.0 has written. It is the one with that symbol, if the id or the
    /// funded currencies are the same too. A later contract can reuse a symbol, and has the same currencies.
    pub fn infer(&mut self, listing: &Product, products: &Products) -> Result<(), Error> {
        let Some(product) = products.of_symbol(listing.symbol) else { return Ok(()) };
        let is_same_pair =
            product.fee_rates.is_some() && product.base == listing.base && product.quote == listing.quote;
        let is_same = product.scale == listing.scale && (product.id == listing.id || is_same_pair);
        if is_same && self.instrument(listing).is_none() { self.record(listing, product.instrument) } else { Ok(()) }
    }

    /// Replaces a row's product by what it is now. The rows of a deleted instrument keep the ids that they were written
    /// with.
    pub fn rename(&self, listing: &mut Listing, products: &Products) {
        if let Some(product) = products.renamed(listing, self.instrument(listing)) {
            listing.0 = Arc::clone(product);
        }
    }

    /// The ids with which the rows of the product `id` may be stored.
    pub fn stored_ids<'a>(&'a self, id: &'a str, products: &Products) -> BTreeSet<&'a str> {
        let instrument = products.find(id).and_then(|product| product.instrument);
        let earlier = self.instruments.values().flatten().filter(|(_, it)| Some(**it) == instrument);
        earlier.map(|(id, _)| &id[..]).chain([id]).collect()
    }
}
