//! The tables of one transaction, and the writes that follow a key's stream.

use super::listings::Listings;
use super::rows::{ALL, Label, Row, Rows, Size};
use super::stored::{Stored, decode, encode};
use crate::trading::history::{Batch, CLIENT_IDS_MAX, Checkpoint, History, Owner, Progress, Write};
use crate::trading::products::Products;
use crate::trading::rows::{Fill, Order};
use redb::{Error, ReadableTable, Table, TableDefinition, WriteTransaction};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Far more than one key's rows take on any disk.
const SIZE_BYTES_MAX: u64 = 1 << 48;
/// A file of another version is treated as damaged, so a new version must convert the previous one. No release
/// has written version 1.
const FORMAT_VERSION: u32 = 2;
/// A key keeps so many checkpoints, besides those at the ends of days.
const CHECKPOINTS_MAX: usize = 8;

/// The size of a key's rows, and how far the size limit has evicted them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Usage {
    pub size: Size,
    /// Any row up to this time may have been evicted. 0 if none was.
    pub evicted_ns: u64,
    /// Any order without a fill up to this time may have been evicted. Such orders are evicted first.
    pub unfilled_evicted_ns: u64,
}

impl Stored for Usage {
    fn is_in_range(&self) -> bool {
        self.size.bytes <= SIZE_BYTES_MAX && self.size.unfilled_bytes <= SIZE_BYTES_MAX
    }
}

/// A fill whose trade was broken. It is kept, because possible data loss can undo that.
#[derive(Serialize, Deserialize)]
pub(super) struct Broken {
    /// The `message_count` after the Broken Trade.
    message_count: u64,
    pub fill: Fill,
}

impl Stored for Broken {
    fn is_in_range(&self) -> bool {
        self.fill.is_in_range()
    }
}

/// The trading session, the key's next UserRefNum, and the `message_count` of its history.
type ClosedState = ([u8; 10], u32, u64);

/// How far the file has a key's history.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StoredKey {
    pub user: [u8; 6],
    /// The time of its last message.
    pub time_ns: u64,
    /// Orders could have changed since then even without a login: it has live ones, or its catch-up is unfinished.
    pub is_open_ended: bool,
}

/// All tables, open in one write transaction. The first part of each table's key is the session id.
pub struct Tables<'t> {
    pub(super) orders: Rows<'t, Order>,
    pub(super) fills: Rows<'t, Fill>,
    pub(super) listings: Listings<'t>,
    /// The sessions for which [`Self::identify_listings`] has run since the file was opened.
    pub(super) identified: BTreeSet<u32>,
    /// [`Broken`] by order id and the fill's key.
    pub(super) broken: Table<'t, (u32, u64, u64), &'static [u8]>,
    /// [`Checkpoint`] by whether it ends a day, and its `message_count`.
    checkpoints: Table<'t, (u32, bool, u64), &'static [u8]>,
    progress: Table<'t, u32, &'static [u8]>,
    /// Where each key's last pages were cut, when a process last stopped.
    pub(super) cuts: Table<'t, u32, &'static [u8]>,
    /// For each revoked key that has not caught up: its state, and the time by which its orders had ended.
    pub(super) closed: Table<'t, u32, (ClosedState, u64)>,
    stored_usage: Table<'t, u32, &'static [u8]>,
    /// A copy of `stored_usage`.
    pub(super) usage: BTreeMap<u32, Usage>,
    /// The sum of all keys' sizes.
    pub(super) bytes: u64,
    /// The rows that this transaction has written or removed.
    pub change_count: u64,
}

impl<'t> Tables<'t> {
    /// Opens or creates the tables. A file of another format version fails as corrupted.
    pub fn open(transaction: &'t WriteTransaction) -> Result<Self, Error> {
        let mut format = transaction.open_table(TableDefinition::<(), u32>::new("format"))?;
        let version = format.get(())?.map(|version| version.value());
        match version {
            None => {
                format.insert((), FORMAT_VERSION)?;
            }
            Some(FORMAT_VERSION) => {}
            Some(other) => return Err(Error::Corrupted(format!("it has version {other}, not {FORMAT_VERSION}"))),
        }
        let stored_usage = transaction.open_table(TableDefinition::<u32, &[u8]>::new("usage"))?;
        let mut usage = BTreeMap::new();
        for entry in stored_usage.iter()? {
            let (session, value) = entry?;
            usage.insert(session.value(), decode::<Usage>(value.value())?);
        }
        Ok(Self {
            orders: Rows::open(transaction)?,
            fills: Rows::open(transaction)?,
            listings: Listings::open(transaction)?,
            identified: BTreeSet::new(),
            broken: transaction.open_table(TableDefinition::new("broken"))?,
            checkpoints: transaction.open_table(TableDefinition::new("checkpoints"))?,
            progress: transaction.open_table(TableDefinition::new("progress"))?,
            cuts: transaction.open_table(TableDefinition::new("cuts"))?,
            closed: transaction.open_table(TableDefinition::new("closed"))?,
            stored_usage,
            bytes: usage.values().map(|it| it.size.bytes).sum(),
            usage,
            change_count: 0,
        })
    }

    /// Stores a batch's rows together with its progress. After an error, the transaction must not be committed.
    pub fn write(&mut self, batch: &Batch) -> Result<(), Error> {
        let session = batch.progress.owner.session_id;
        let mut usage = self.usage_of(session);
        let size = &mut usage.size;
        for write in &batch.writes {
            match write {
                Write::Order(order) => {
                    if let Some(listing) = &order.product {
                        self.listings.record(listing, listing.instrument)?;
                    }
                    self.orders.put(session, order, size)?;
                }
                Write::Fill(fill) => {
                    self.listings.record(&fill.product, fill.product.instrument)?;
                    self.fills.put(session, fill, size)?;
                }
                Write::BrokenTrade { trade_id, message_count } => {
                    self.break_trade(session, *trade_id, *message_count, size)?
                }
                Write::Checkpoint { checkpoint, is_end_of_day } => {
                    self.add_checkpoint(session, checkpoint, *is_end_of_day, size)?;
                }
            }
        }
        self.change_count += batch.writes.len() as u64;
        self.progress.insert(session, &encode(&batch.progress)[..])?;
        self.set_usage(session, usage)
    }

    /// Finds the instruments of the key's rows that release 0.4.0 has written, before or after a rollback.
    pub fn identify_listings(&mut self, session: u32, products: &Products) -> Result<(), Error> {
        if self.identified.insert(session) {
            for listing in [self.orders.listings(session)?, self.fills.listings(session)?].concat() {
                self.listings.infer(&listing, products)?;
            }
            self.change_count += 1;
        }
        Ok(())
    }

    /// Reads what a key keeps in memory. The rows of an earlier owner of its session id are removed.
    pub fn load(&mut self, owner: Owner) -> Result<History, Error> {
        let session = owner.session_id;
        let Some(progress) = self.progress_of(session)? else { return Ok(History::new(owner)) };
        if owner != progress.owner {
            return self.roll_back(owner, 0);
        }
        let mut live: Vec<Order> = self.orders.scan(session, Some(Label::LIVE), ALL)?.collect::<Result<_, _>>()?;
        for listing in live.iter_mut().filter_map(|order| order.product.as_mut()) {
            Arc::make_mut(&mut listing.0).instrument = self.listings.instrument(listing);
        }
        let mut client_ids = Vec::new();
        for order in self.orders.scan(session, None, ALL)?.rev().take(CLIENT_IDS_MAX) {
            let order = order?;
            if let Some(client_id) = order.client_id {
                client_ids.push((client_id, order.id));
            }
        }
        client_ids.reverse();
        Ok(History::restore(Checkpoint { progress, live }, client_ids))
    }

    pub fn keys(&self) -> Result<Vec<StoredKey>, Error> {
        let mut keys = Vec::new();
        for entry in self.progress.iter()? {
            let (session, value) = entry?;
            let progress: Progress = decode(value.value())?;
            let is_open_ended = progress.is_skipping() || self.has_live_orders(session.value())?;
            keys.push(StoredKey { user: progress.owner.user, time_ns: progress.time_ns, is_open_ended });
        }
        Ok(keys)
    }

    pub(super) fn has_live_orders(&self, session: u32) -> Result<bool, Error> {
        Ok(self.orders.scan(session, Some(Label::LIVE), ALL)?.next().transpose()?.is_some())
    }

    /// The points to which a key can be rolled back, newest first.
    pub fn checkpoints(&self, session: u32) -> Result<Vec<Progress>, Error> {
        let mut all = Vec::new();
        for entry in self.checkpoints.range((session, false, 0)..=(session, true, u64::MAX))? {
            // A checkpoint begins with its progress.
            all.push(decode::<Progress>(entry?.1.value())?);
        }
        all.sort_by_key(|progress| std::cmp::Reverse(progress.message_count));
        Ok(all)
    }

    /// Undoes everything after the checkpoint at `message_count`; without such a checkpoint, everything.
    pub fn roll_back(&mut self, owner: Owner, message_count: u64) -> Result<History, Error> {
        let session = owner.session_id;
        let mut checkpoint = Checkpoint { progress: Progress::new(owner), live: Vec::new() };
        for is_end_of_day in [false, true] {
            if let Some(value) = self.checkpoints.get((session, is_end_of_day, message_count))? {
                checkpoint = decode(value.value())?;
            }
        }
        let Checkpoint { progress, live } = checkpoint;
        let mut usage = self.usage_of(session);
        let size = &mut usage.size;
        // Trades that were broken after the checkpoint are valid again.
        for broken in self.broken_fills(session, 0, u64::MAX)? {
            if broken.message_count > progress.message_count {
                self.broken.remove((session, broken.fill.order_id, broken.fill.key()))?;
                self.fills.put(session, &broken.fill, size)?;
            }
        }
        // Ids rise with time, so the rows with higher ids were added after the checkpoint.
        self.fills.truncate(session, progress.trade_id_max, size)?;
        self.orders.truncate(session, progress.order_id_max, size)?;
        // The checkpoint's live orders replace the present ones.
        let now_live: Vec<_> = self.orders.scan(session, Some(Label::LIVE), ALL)?.collect::<Result<_, _>>()?;
        for order in now_live {
            self.orders.remove(session, order.id, size)?;
        }
        for order in &live {
            self.orders.put(session, order, size)?;
        }
        self.remove_checkpoints(session, |later| later.message_count > progress.message_count, size)?;
        usage.evicted_ns = usage.evicted_ns.min(progress.time_ns);
        usage.unfilled_evicted_ns = usage.unfilled_evicted_ns.min(progress.time_ns);
        self.progress.insert(session, &encode(&progress)[..])?;
        self.set_usage(session, usage)?;
        self.load(owner)
    }

    pub(super) fn progress_of(&self, session: u32) -> Result<Option<Progress>, Error> {
        self.progress.get(session)?.map(|value| decode(value.value())).transpose()
    }

    pub(super) fn usage_of(&self, session: u32) -> Usage {
        self.usage.get(&session).copied().unwrap_or_default()
    }

    pub(super) fn set_usage(&mut self, session: u32, usage: Usage) -> Result<(), Error> {
        let earlier = self.usage.insert(session, usage).unwrap_or_default();
        self.bytes = self.bytes + usage.size.bytes - earlier.size.bytes;
        self.change_count += 1;
        self.stored_usage.insert(session, &encode(&usage)[..])?;
        Ok(())
    }

    /// The broken fills of the orders from `first_id` to `last_id`.
    pub(super) fn broken_fills(&self, session: u32, first_id: u64, last_id: u64) -> Result<Vec<Broken>, Error> {
        let entries = self.broken.range((session, first_id, 0)..=(session, last_id, u64::MAX))?;
        entries.map(|entry| decode(entry?.1.value())).collect()
    }

    /// Moves the key's fills of a trade, on either side, to the table `broken`.
    fn break_trade(&mut self, session: u32, trade_id: u64, message_count: u64, size: &mut Size) -> Result<(), Error> {
        for key in trade_id * Fill::KEYS_PER_CURSOR..(trade_id + 1) * Fill::KEYS_PER_CURSOR {
            if let Some(fill) = self.fills.remove(session, key, size)? {
                self.broken.insert((session, fill.order_id, key), &encode(&Broken { message_count, fill })[..])?;
            }
        }
        Ok(())
    }

    /// Stores a checkpoint, and removes the oldest one beyond [`CHECKPOINTS_MAX`].
    fn add_checkpoint(
        &mut self,
        session: u32,
        checkpoint: &Checkpoint,
        is_end_of_day: bool,
        size: &mut Size,
    ) -> Result<(), Error> {
        let key = (session, is_end_of_day, checkpoint.progress.message_count);
        self.remove_checkpoint(key, size)?;
        let bytes = encode(checkpoint);
        size.add(Size::of(&bytes, &[]));
        self.checkpoints.insert(key, &bytes[..])?;
        let mut within_days = self.checkpoints.range((session, false, 0)..=(session, false, u64::MAX))?;
        let excess = within_days.nth_back(CHECKPOINTS_MAX).transpose()?.map(|(key, _)| key.value());
        drop(within_days);
        match excess {
            Some(key) => self.remove_checkpoint(key, size),
            None => Ok(()),
        }
    }

    pub(super) fn remove_checkpoints(
        &mut self,
        session: u32,
        select: impl Fn(&Progress) -> bool,
        size: &mut Size,
    ) -> Result<(), Error> {
        for progress in self.checkpoints(session)?.into_iter().filter(select) {
            for is_end_of_day in [false, true] {
                self.remove_checkpoint((session, is_end_of_day, progress.message_count), size)?;
            }
        }
        Ok(())
    }

    fn remove_checkpoint(&mut self, key: (u32, bool, u64), size: &mut Size) -> Result<(), Error> {
        match self.checkpoints.remove(key)? {
            Some(value) => size.subtract(Size::of(value.value(), &[])),
            None => Ok(()),
        }
    }
}
