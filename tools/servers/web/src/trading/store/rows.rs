//! A table of orders or of fills, with its index. Every key begins with the session id, so that no query can reach
//! another key's rows.

use super::stored::{Stored, decode, encode};
use crate::trading::rows::{Fill, Listing, Order, Status};
use redb::{Error, ReadableTable, Table, TableDefinition, WriteTransaction};
use serde::Serialize;
use sha2::{Digest, Sha256};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::ops::RangeInclusive;

pub const ALL: RangeInclusive<u64> = 0..=u64::MAX;
/// What a row takes in a page besides its value, and what an entry of the index takes.
const ROW_OVERHEAD_BYTES: u64 = 16;
const ENTRY_BYTES: u64 = 21;

/// A property by which rows are indexed: its kind, and its value or the hash of that.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Label(u8, u64);

impl Label {
    const PRODUCT: u8 = 2;
    pub const LIVE: Self = Self(0, 0);
    /// An order that has ended without a fill.
    pub const UNFILLED: Self = Self(1, 0);

    pub fn product(id: &str) -> Self {
        Self(Self::PRODUCT, crc32c::crc32c(id.as_bytes()).into())
    }

    /// Clients choose their ClOrdIDs, so collisions must be hard to find.
    pub fn client_id(client_id: &[u8]) -> Self {
        Self(3, u64::from_le_bytes(*Sha256::digest(client_id).first_chunk().expect("32 bytes")))
    }

    pub fn order(id: u64) -> Self {
        Self(4, id)
    }
}

pub trait Row: Stored {
    /// The names of the table and of its index.
    const TABLES: [&str; 2];
    /// A row's key divided by this is its cursor, which clients see.
    const KEYS_PER_CURSOR: u64;

    fn key(&self) -> u64;
    fn time_ns(&self) -> u64;
    /// Whether `time_ns` is exact. Among such rows, the time never falls as the key rises.
    fn has_exact_time(&self) -> bool;
    /// Whether it is an order that has not ended.
    fn is_live(&self) -> bool;
    fn product_id(&self) -> Option<&str>;
    fn listing_mut(&mut self) -> Option<&mut Listing>;
    fn labels(&self) -> [Option<Label>; 3];

    fn cursor(&self) -> u64 {
        self.key() / Self::KEYS_PER_CURSOR
    }
}

impl Row for Order {
    const TABLES: [&str; 2] = ["orders", "order index"];
    const KEYS_PER_CURSOR: u64 = 1;

    fn key(&self) -> u64 {
        self.id
    }

    fn time_ns(&self) -> u64 {
        self.created_ns
    }

    fn has_exact_time(&self) -> bool {
        !self.is_restated
    }

    fn is_live(&self) -> bool {
        !self.is_done()
    }

    fn product_id(&self) -> Option<&str> {
        Order::product_id(self)
    }

    fn listing_mut(&mut self) -> Option<&mut Listing> {
        self.product.as_mut()
    }

    fn labels(&self) -> [Option<Label>; 3] {
        let status = match self.status {
            Status::Live => Some(Label::LIVE),
            Status::Done(_) if self.filled.is_zero() => Some(Label::UNFILLED),
            _ => None,
        };
        [status, self.product_id().map(Label::product), self.client_id.map(|id| Label::client_id(&id))]
    }
}

impl Row for Fill {
    const TABLES: [&str; 2] = ["fills", "fill index"];
    /// An API key can be on both sides of a trade. The sell has the even row key, and the buy the odd one.
    const KEYS_PER_CURSOR: u64 = 2;

    fn key(&self) -> u64 {
        self.trade_id * Self::KEYS_PER_CURSOR + u64::from(self.is_buy)
    }

    fn time_ns(&self) -> u64 {
        self.time_ns
    }

    fn has_exact_time(&self) -> bool {
        true
    }

    fn is_live(&self) -> bool {
        false
    }

    fn product_id(&self) -> Option<&str> {
        Some(&self.product.id)
    }

    fn listing_mut(&mut self) -> Option<&mut Listing> {
        Some(&mut self.product)
    }

    fn labels(&self) -> [Option<Label>; 3] {
        [Some(Label::product(&self.product.id)), Some(Label::order(self.order_id)), None]
    }
}

/// What one key's rows take in pages, without the pages' free space.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, serde::Deserialize)]
pub struct Size {
    pub bytes: u64,
    /// The part that orders without a fill take.
    pub unfilled_bytes: u64,
}

pub type Scan<'a, R> = Box<dyn DoubleEndedIterator<Item = Result<R, Error>> + 'a>;

pub struct Rows<'t, R> {
    rows: Table<'t, (u32, u64), &'static [u8]>,
    index: Table<'t, (u32, u8, u64, u64), ()>,
    /// Counts the rows that queries have read.
    pub read_count: Cell<u32>,
    row_type: PhantomData<R>,
}

impl<'t, R: Row> Rows<'t, R> {
    pub fn open(transaction: &'t WriteTransaction) -> Result<Self, Error> {
        Ok(Self {
            rows: transaction.open_table(TableDefinition::new(R::TABLES[0]))?,
            index: transaction.open_table(TableDefinition::new(R::TABLES[1]))?,
            read_count: Cell::new(0),
            row_type: PhantomData,
        })
    }

    /// Inserts or replaces a row, and updates the index and `size`.
    pub fn put(&mut self, session: u32, row: &R, size: &mut Size) -> Result<(), Error> {
        let bytes = encode(row);
        let labels = row.labels();
        let mut old_labels = [None; 3];
        if let Some(old) = self.rows.insert((session, row.key()), &bytes[..])? {
            old_labels = Self::decode_at(row.key(), old.value())?.labels();
            size.subtract(Size::of(old.value(), &old_labels))?;
        }
        size.add(Size::of(&bytes, &labels));
        self.relabel(session, row.key(), old_labels, labels)
    }

    /// Removes and returns a row, and updates the index and `size`.
    pub fn remove(&mut self, session: u32, key: u64, size: &mut Size) -> Result<Option<R>, Error> {
        let Some(old) = self.rows.remove((session, key))? else { return Ok(None) };
        let row = Self::decode_at(key, old.value())?;
        let labels = row.labels();
        size.subtract(Size::of(old.value(), &labels))?;
        drop(old);
        self.relabel(session, key, labels, [None; 3])?;
        Ok(Some(row))
    }

    /// Removes the rows whose cursor is above this one.
    pub fn truncate(&mut self, session: u32, cursor: u64, size: &mut Size) -> Result<(), Error> {
        loop {
            let newest = self.scan(session, None, ALL)?.next_back().transpose()?;
            match newest {
                Some(row) if row.cursor() > cursor => self.remove(session, row.key(), size)?,
                _ => return Ok(()),
            };
        }
    }

    /// Replaces a row's entries in the index, where its labels have changed.
    fn relabel(
        &mut self,
        session: u32,
        key: u64,
        old: [Option<Label>; 3],
        new: [Option<Label>; 3],
    ) -> Result<(), Error> {
        for (old, new) in old.into_iter().zip(new).filter(|(old, new)| old != new) {
            if let Some(Label(kind, value)) = old {
                self.index.remove((session, kind, value, key))?;
            }
            if let Some(Label(kind, value)) = new {
                self.index.insert((session, kind, value, key), ())?;
            }
        }
        Ok(())
    }

    pub fn get(&self, session: u32, key: u64) -> Result<Option<R>, Error> {
        self.rows.get((session, key))?.map(|value| self.read(key, value.value())).transpose()
    }

    /// The rows with these keys and this label, oldest first. A hashed label can select further rows.
    pub fn scan(&self, session: u32, label: Option<Label>, keys: RangeInclusive<u64>) -> Result<Scan<'_, R>, Error> {
        if keys.is_empty() {
            return Ok(Box::new(std::iter::empty()));
        }
        let (first, last) = keys.into_inner();
        let Some(Label(kind, value)) = label else {
            let entries = self.rows.range((session, first)..=(session, last))?;
            return Ok(Box::new(entries.map(|entry| {
                let (key, value) = entry?;
                self.read(key.value().1, value.value())
            })));
        };
        let entries = self.index.range((session, kind, value, first)..=(session, kind, value, last))?;
        Ok(Box::new(entries.map(move |entry| {
            let (.., key) = entry?.0.value();
            self.get(session, key)?.ok_or_else(|| Error::Corrupted(format!("the index has the missing row {key}")))
        })))
    }

    /// The products of the oldest and the newest row with each product id.
    pub fn listings(&self, session: u32) -> Result<Vec<Listing>, Error> {
        let mut listings = Vec::new();
        let mut from = Some(0);
        while let Some(value) = from {
            let later = (session, Label::PRODUCT, value, 0)..=(session, Label::PRODUCT, u64::MAX, u64::MAX);
            let Some(entry) = self.index.range(later)?.next() else { break };
            let (_, kind, value, _) = entry?.0.value();
            let mut rows = self.scan(session, Some(Label(kind, value)), ALL)?;
            for row in [rows.next(), rows.next_back()].into_iter().flatten() {
                listings.extend(row?.listing_mut().cloned());
            }
            from = value.checked_add(1);
        }
        Ok(listings)
    }

    /// The latest time that a row with this key could have.
    pub fn time_at_most(&self, session: u32, key: u64) -> Result<u64, Error> {
        match first_exact(self.scan(session, None, key..=u64::MAX)?)? {
            Some(next) => Ok(next.time_ns()),
            None => Ok(u64::MAX),
        }
    }

    /// The earliest time that a row with this key could have.
    pub fn time_at_least(&self, session: u32, key: u64) -> Result<u64, Error> {
        match first_exact(self.scan(session, None, 0..=key)?.rev())? {
            Some(previous) => Ok(previous.time_ns()),
            None => Ok(0),
        }
    }

    /// The key after that of the newest row that is older than `time_ns`, or 0. It is a binary search.
    pub fn key_from(&self, session: u32, time_ns: u64) -> Result<u64, Error> {
        let mut low = 0;
        let mut high = u64::MAX;
        while low < high {
            let middle = low + (high - low) / 2;
            match first_exact(self.scan(session, None, middle..=high - 1)?)? {
                Some(row) if row.time_ns() < time_ns => low = row.key() + 1,
                _ => high = middle,
            }
        }
        Ok(low)
    }

    /// Decodes and counts a row. Only a query resets and uses the count, so it may saturate between queries.
    fn read(&self, key: u64, bytes: &[u8]) -> Result<R, Error> {
        self.read_count.set(self.read_count.get().saturating_add(1));
        Self::decode_at(key, bytes)
    }

    /// Fails if the row states another key. A search or a removal by that key would never end.
    fn decode_at(key: u64, bytes: &[u8]) -> Result<R, Error> {
        let row: R = decode(bytes)?;
        if row.key() != key {
            return Err(Error::Corrupted(format!("row {key} states the key {}", row.key())));
        }
        Ok(row)
    }
}

/// The rows of several scans in the order of their keys, each with the index of its scan.
pub struct Merged<'a, R> {
    scans: Vec<Scan<'a, R>>,
    /// The next row of each scan that has one, by its key and the scan's index.
    heads: BTreeMap<(u64, usize), R>,
    is_ascending: bool,
}

impl<'a, R: Row> Merged<'a, R> {
    pub fn new(scans: Vec<Scan<'a, R>>, is_ascending: bool) -> Result<Self, Error> {
        let mut this = Self { scans, heads: BTreeMap::new(), is_ascending };
        for index in 0..this.scans.len() {
            this.advance(index)?;
        }
        Ok(this)
    }

    fn advance(&mut self, index: usize) -> Result<(), Error> {
        let scan = &mut self.scans[index];
        if let Some(row) = if self.is_ascending { scan.next() } else { scan.next_back() }.transpose()? {
            self.heads.insert((row.key(), index), row);
        }
        Ok(())
    }
}

impl<R: Row> Iterator for Merged<'_, R> {
    type Item = Result<(usize, R), Error>;

    fn next(&mut self) -> Option<Self::Item> {
        let ((_, index), row) = if self.is_ascending { self.heads.pop_first() } else { self.heads.pop_last() }?;
        Some(self.advance(index).map(|()| (index, row)))
    }
}

fn first_exact<R: Row>(rows: impl Iterator<Item = Result<R, Error>>) -> Result<Option<R>, Error> {
    for row in rows {
        let row = row?;
        if row.has_exact_time() {
            return Ok(Some(row));
        }
    }
    Ok(None)
}

impl Size {
    pub fn of(value: &[u8], labels: &[Option<Label>]) -> Self {
        let bytes = ROW_OVERHEAD_BYTES + value.len() as u64 + ENTRY_BYTES * labels.iter().flatten().count() as u64;
        Self { bytes, unfilled_bytes: if labels.contains(&Some(Label::UNFILLED)) { bytes } else { 0 } }
    }

    pub fn add(&mut self, other: Self) {
        self.bytes += other.bytes;
        self.unfilled_bytes += other.unfilled_bytes;
    }

    /// Subtracts the size of a removed row. Both sizes come from the file, so an underflow means that it is damaged.
    pub fn subtract(&mut self, other: Self) -> Result<(), Error> {
        if other.bytes > self.bytes || other.unfilled_bytes > self.unfilled_bytes {
            return Err(Error::Corrupted("a key has more rows than its size states".to_owned()));
        }
        self.bytes -= other.bytes;
        self.unfilled_bytes -= other.unfilled_bytes;
        Ok(())
    }
}
