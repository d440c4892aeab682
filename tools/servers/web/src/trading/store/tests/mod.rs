//! Streams of a scripted venue, through a session into the database.

mod files;
mod firms;
mod gaps;
mod model;
mod renames;

use super::tables::Tables;
use super::{Page, QueryError, Reader};
use crate::trading::history::Gap;
use crate::trading::script::{QUANTITY, Script};
use redb::Database;
use redb::backends::InMemoryBackend;
use std::sync::Arc;

const EVERYTHING: Page =
    Page { product_id: None, times_ns: 0..=u64::MAX, after: None, before: None, limit: usize::MAX };

/// Unlike [`EVERYTHING`], it fails if there is any gap.
const SINCE_START: Page =
    Page { product_id: None, times_ns: 1..=u64::MAX, after: None, before: None, limit: usize::MAX };

fn with_tables(test: impl FnOnce(&mut Tables<'_>)) {
    let database = Database::builder().create_with_backend(InMemoryBackend::new()).unwrap();
    test(&mut Tables::open(&database.begin_write().unwrap()).unwrap());
}

fn save(script: &mut Script, tables: &mut Tables<'_>) {
    if let Some(batch) = script.session.history.take_batch() {
        tables.write(&batch).unwrap();
    }
}

fn reader<'a, 't>(script: &mut Script, tables: &'a mut Tables<'t>) -> Reader<'a, 't> {
    save(script, tables);
    Reader::new(tables, script.owner.session_id, Arc::clone(&script.products), script.now_ns(), 0).unwrap()
}

fn gap_of<T>(result: Result<T, QueryError>) -> Option<Gap> {
    match result {
        Ok(_) => None,
        Err(QueryError::Gap(gap)) => Some(gap),
        Err(error) => panic!("{error:?}"),
    }
}

/// Enters and fills an order, whose `client_oid` is its number. Returns the trade's id.
fn trade(script: &mut Script, number: u32) -> u64 {
    script.accept(number, &number.to_string());
    script.execute(number, QUANTITY)
}
