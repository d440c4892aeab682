//! For the fuzzer: a small history in memory, in which one stored value is replaced.
//!
//! Every use of that history must end, with a result or with a report of damage. The pages are intact here; the tests
//! of `file` damage those.

use super::rows::Row;
use super::stored::{decode, encode};
use super::tables::Tables;
use super::worker::is_damage;
use super::{Cut, Cuts, List, Page, QueryError, Reader, Statuses};
use crate::trading::history::{History, Owner, Resumption, StreamPosition};
use crate::trading::products::{Product, Products};
use crate::trading::rows::{Fill, Order};
use lockstep_record::{PARTITION_SHIFT, Scale};
use redb::backends::InMemoryBackend;
use redb::{Database, Error, Key, ReadableTable, TableDefinition, WriteTransaction};
use std::sync::Arc;

const OWNER: Owner = Owner { session_id: 1, user: *b"BOT1  " };
const POSITION: StreamPosition = StreamPosition { session_name: *b"  20260102", number: 1 };
const RESUMPTION: Resumption =
    Resumption { position: POSITION, midnight: 1 << 60, date: 20_260_109, may_be_renumbered: false, fork_date: None };
const EVERYTHING: Page = Page { product_id: None, times_ns: 0..=u64::MAX, after: None, before: None, limit: 100 };
/// More steps than the removal of all rows needs.
const STEPS_MAX: usize = 20;

/// The OUCH messages of one key, for the product `BTC-USD`.
#[doc(hidden)]
#[derive(Debug)]
pub struct FuzzStream {
    pub before_skip: Vec<Vec<u8>>,
    pub after_skip: Vec<Vec<u8>>,
    /// These are not stored. They continue the damaged history.
    pub after_restart: Vec<Vec<u8>>,
}

#[doc(hidden)]
#[derive(Debug)]
pub struct FuzzHistory {
    database: Database,
    products: Arc<Products>,
    stream: FuzzStream,
}

impl FuzzHistory {
    pub fn new(stream: FuzzStream) -> Self {
        let database = Database::builder().create_with_backend(InMemoryBackend::new()).expect("it is in memory");
        let product = Product::former(*b"BTC-USD ", Scale::new(2, -5).expect("a valid scale"));
        let this = Self { database, products: Arc::new(Products::new([product])), stream };
        this.store().expect("it is in memory");
        this
    }

    /// The intact values of all tables.
    pub fn values(&self) -> Vec<Vec<u8>> {
        let mut values = Vec::new();
        let transaction = self.database.begin_write().expect("it is in memory");
        edit_values(&transaction, &mut |value| values.push(value.clone())).expect("it is in memory");
        values
    }

    /// Puts `bytes` in place of the value at `index` of [`Self::values`], and uses the history in every way. Returns
    /// whether damage was reported. Nothing is committed.
    pub fn run(&self, index: usize, bytes: &[u8]) -> bool {
        let mut is_damaged = false;
        for operation in [Self::query, Self::restart, Self::roll_back, Self::expire, Self::evict] {
            let transaction = self.database.begin_write().expect("it is in memory");
            let mut indices = 0..;
            let mut replace = |value: &mut Vec<u8>| {
                if indices.next() == Some(index) {
                    bytes.clone_into(value);
                }
            };
            edit_values(&transaction, &mut replace).expect("it is in memory");
            let result = Tables::open(&transaction).and_then(|mut tables| operation(self, &mut tables));
            if let Err(error) = result {
                assert!(is_damage(&error), "{error}");
                is_damaged = true;
            }
        }
        is_damaged
    }

    fn store(&self) -> Result<(), Error> {
        let mut history = History::new(OWNER);
        self.follow(&mut history, &self.stream.before_skip);
        history.skip_to(&RESUMPTION);
        self.follow(&mut history, &self.stream.after_skip);
        let mut cuts = Cuts::default();
        cuts.record(Cut { list: List::Fills(None), page: EVERYTHING, cursor: 1, time_ns: 1 });
        let transaction = self.database.begin_write()?;
        let mut tables = Tables::open(&transaction)?;
        tables.write(&history.take_batch().expect("it has messages"))?;
        tables.cuts.insert(OWNER.session_id, &encode(&cuts)[..])?;
        drop(tables);
        Ok(transaction.commit()?)
    }

    fn follow(&self, history: &mut History, messages: &[Vec<u8>]) {
        for message in messages {
            history.handle(POSITION, message, &self.products, &mut Vec::new()).expect("a valid message");
        }
    }

    fn query(&self, tables: &mut Tables<'_>) -> Result<(), Error> {
        if let Some(bytes) = tables.cuts.get(OWNER.session_id)? {
            decode::<Cuts>(bytes.value())?.continued(List::Fills(None), EVERYTHING);
        }
        let reader = Reader::new(tables, OWNER.session_id, Arc::clone(&self.products), 0, 0)?;
        // A page that reaches into a gap has no rows to print, so the third one ends before the skip.
        let pages = [0..=u64::MAX, 1..=u64::MAX - 1, 0..=1 << 50].map(|times_ns| Page { times_ns, ..EVERYTHING });
        for page in pages.into_iter().chain([Page { after: Some(u64::MAX), before: Some(0), limit: 1, ..EVERYTHING }]) {
            for statuses in [Statuses::Open, Statuses::All] {
                unless_gap(reader.orders(&page, statuses))?.iter().for_each(print_order);
            }
            unless_gap(reader.fills(&page, None))?.iter().for_each(print_fill);
        }
        Ok(())
    }

    fn restart(&self, tables: &mut Tables<'_>) -> Result<(), Error> {
        tables.identify_listings(OWNER.session_id, &self.products)?;
        let history = tables.load(OWNER)?;
        self.resume(history, tables)
    }

    fn roll_back(&self, tables: &mut Tables<'_>) -> Result<(), Error> {
        let mut history = History::new(OWNER);
        for progress in tables.checkpoints(OWNER.session_id)? {
            history = tables.roll_back(OWNER, progress.message_count)?;
        }
        self.resume(history, tables)
    }

    fn resume(&self, mut history: History, tables: &mut Tables<'_>) -> Result<(), Error> {
        assert_eq!(history.progress.owner, OWNER);
        history.skip_to(&RESUMPTION);
        history.begin_restatement();
        self.follow(&mut history, &self.stream.after_restart);
        history.end_restatement();
        history.live_orders().for_each(print_order);
        tables.write(&history.take_batch().expect("it has messages"))?;
        self.query(tables)
    }

    fn expire(&self, tables: &mut Tables<'_>) -> Result<(), Error> {
        for _ in 0..STEPS_MAX {
            if tables.expire(0, u64::MAX)? != Some(OWNER.session_id) {
                return Ok(());
            }
        }
        panic!("the expiry does not end");
    }

    fn evict(&self, tables: &mut Tables<'_>) -> Result<(), Error> {
        for _ in 0..STEPS_MAX {
            if tables.reserved_bytes() == 0 || tables.evict()? == 0 {
                return Ok(());
            }
        }
        panic!("the eviction does not end");
    }
}

/// Passes each value that has one of our encodings to `edit`, and stores its changes.
fn edit_values(transaction: &WriteTransaction, edit: &mut dyn FnMut(&mut Vec<u8>)) -> Result<(), Error> {
    edit_table::<(u32, u64)>(transaction, Order::TABLES[0], edit)?;
    edit_table::<(u32, u64)>(transaction, Fill::TABLES[0], edit)?;
    edit_table::<(u32, u64, u64)>(transaction, "broken", edit)?;
    edit_table::<(u32, bool, u64)>(transaction, "checkpoints", edit)?;
    for name in ["progress", "usage", "cuts"] {
        edit_table::<u32>(transaction, name, edit)?;
    }
    Ok(())
}

fn edit_table<K: Key + 'static>(
    transaction: &WriteTransaction,
    name: &str,
    edit: &mut dyn FnMut(&mut Vec<u8>),
) -> Result<(), Error> {
    let mut table = transaction.open_table(TableDefinition::<K, &[u8]>::new(name))?;
    let mut entries = Vec::new();
    for entry in table.iter()? {
        let (key, value) = entry?;
        entries.push((K::as_bytes(&key.value()).as_ref().to_vec(), value.value().to_vec()));
    }
    assert!(!entries.is_empty(), "the table {name} has no value to damage");
    for (key, intact) in entries {
        let mut value = intact.clone();
        edit(&mut value);
        if value != intact {
            table.insert(K::from_bytes(&key), &value[..])?;
        }
    }
    Ok(())
}

fn unless_gap<T>(result: Result<Vec<T>, QueryError>) -> Result<Vec<T>, Error> {
    match result {
        Ok(rows) => Ok(rows),
        Err(QueryError::Gap(_) | QueryError::Behind { .. }) => Ok(Vec::new()),
        Err(QueryError::Database(error)) => Err(error),
    }
}

fn print_order(order: &Order) {
    serde_json::to_vec(&order.json()).expect("any order can be printed");
}

fn print_fill(fill: &Fill) {
    serde_json::to_vec(&(fill.json(u64::from(u8::MAX) << PARTITION_SHIFT), fill.fee_rate()))
        .expect("any fill can be printed");
}
