//! Finds the instrument of a stored row, so that the row follows a change of its product's id or symbol.
//!
//! A row has its product's id and symbol as they were when it was written. The instrument is in a table of its own, so
//! release 0.4.0 can still read and write the file (decision 0173).

use crate::trading::products::{Product, Products};
use crate::trading::rows::Listing;
use redb::{Error, ReadableTable, Table, TableDefinition, WriteTransaction};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A product's symbol, id, base and quote currency.
type Key<'a> = ([u8; 8], &'a str, &'a str, &'a str);

pub struct Listings<'t> {
    /// The instrument of each listing. If a later instrument has the same listing, it also gets the rows.
    stored: Table<'t, Key<'static>, u32>,
    /// A copy of `stored`, by symbol.
    entries: BTreeMap<[u8; 8], Vec<Entry>>,
}

struct Entry {
    id: String,
    base: String,
    quote: String,
    instrument: u32,
}

impl Entry {
    fn new((_, id, base, quote): Key<'_>, instrument: u32) -> Self {
        Self { id: id.to_owned(), base: base.to_owned(), quote: quote.to_owned(), instrument }
    }

    fn describes(&self, listing: &Product) -> bool {
        self.id == listing.id && self.base == listing.base && self.quote == listing.quote
    }
}

impl<'t> Listings<'t> {
    pub fn open(transaction: &'t WriteTransaction) -> Result<Self, Error> {
        let stored = transaction.open_table(TableDefinition::<Key<'static>, u32>::new("listings"))?;
        let mut entries = BTreeMap::<_, Vec<_>>::new();
        for entry in stored.iter()? {
            let (key, instrument) = entry?;
            entries.entry(key.value().0).or_default().push(Entry::new(key.value(), instrument.value()));
        }
        Ok(Self { stored, entries })
    }

    pub fn instrument(&self, listing: &Product) -> Option<u32> {
        Some(self.entries.get(&listing.symbol)?.iter().find(|entry| entry.describes(listing))?.instrument)
    }

    /// Records the instrument of a row that is written, if it is known.
    pub fn record(&mut self, listing: &Product, instrument: Option<u32>) -> Result<(), Error> {
        if let Some(instrument) = instrument
            && self.instrument(listing) != Some(instrument)
        {
            let key = (listing.symbol, &listing.id[..], &listing.base[..], &listing.quote[..]);
            self.stored.insert(key, instrument)?;
            let entries = self.entries.entry(listing.symbol).or_default();
            entries.retain(|entry| !entry.describes(listing));
            entries.push(Entry::new(key, instrument));
        }
        Ok(())
    }

    /// Records the instrument of a row that release 0.4.0 has written. A funded pair is recognised by its currencies
    /// and scale, and among several by its symbol. Contracts share their currencies, so anything else needs the same
    /// symbol and id.
    pub fn infer(&mut self, listing: &Product, products: &Products) -> Result<(), Error> {
        if self.instrument(listing).is_some() {
            return Ok(());
        }
        let is_alike =
            |it: &&Arc<Product>| it.scale == listing.scale && it.base == listing.base && it.quote == listing.quote;
        let of_symbol = products.of_symbol(listing.symbol).filter(is_alike);
        let product = of_symbol.filter(|it| it.id == listing.id || it.fee_rates.is_some()).or_else(|| {
            let mut pairs = products.all().filter(is_alike).filter(|it| it.fee_rates.is_some());
            pairs.next().filter(|_| pairs.next().is_none())
        });
        self.record(listing, product.and_then(|it| it.instrument))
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
        let earlier = self.entries.values().flatten().filter(|entry| Some(entry.instrument) == instrument);
        earlier.map(|entry| &entry.id[..]).chain([id]).collect()
    }
}
