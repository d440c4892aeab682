//! The file and its thread: damage, the size limit, a successor, and a disk that hangs.

use super::{EVERYTHING, save, trade};
use crate::trading::history::{Batch, Write};
use crate::trading::metrics::HistoryMetrics;
use crate::trading::script::{QUANTITY, Script};
use crate::trading::store::file::{BLOCK_BYTES, CheckedFile, HEADER_BYTES};
use crate::trading::store::tables::Tables;
use crate::trading::store::worker::{is_damage, open_database, open_lock_file};
use crate::trading::store::{
    BACKLOG_ROWS_MAX, BACKLOG_ROWS_PAUSE, Lease, QueryError, Reader, Settings, Statuses, Store,
};
use redb::{StorageBackend, TableDefinition};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tempfile::TempDir;

const BYTES_MAX: u64 = 4 << 20;

/// In memory if possible, because these tests sync often.
fn directory() -> (TempDir, PathBuf) {
    let directory = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
    let path = directory.path().join("history");
    (directory, path)
}

fn start(path: &Path, metrics: &HistoryMetrics) -> Store {
    Store::start(Settings { path: path.to_owned(), days: 90, bytes_max: BYTES_MAX }, metrics.clone()).unwrap()
}

/// Also returns the number of messages that the database had.
async fn attach(store: &Store, script: &mut Script) -> (Lease, u64) {
    for _ in 0..6_000 {
        if let Some((lease, history)) = store.attach(script.owner, Arc::default()).await {
            let stored = history.progress.message_count;
            script.restart(history);
            return (lease, stored);
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("the database does not become available");
}

/// `None` without the lease, or with a gap.
async fn count_fills(lease: &Lease, script: &mut Script) -> Option<usize> {
    if let Some(batch) = script.session.history.take_batch() {
        lease.write(batch);
    }
    lease
        .query(lease.store.query_permit().await, Arc::default(), None, |reader| {
            Ok(reader.fills(&EVERYTHING, None)?.len())
        })
        .await
        .ok()?
        .ok()
}

#[test]
fn damage_in_any_page_is_reported_or_changes_no_answer() {
    let (_directory, path) = directory();
    // As a crash leaves it. redb checks the length only of a file that it has closed.
    let intact = {
        let database = open_database(&path, 0).unwrap();
        let mut transaction = database.begin_write().unwrap();
        transaction.set_quick_repair(true);
        let mut script = Script::new();
        for number in 1..100 {
            trade(&mut script, number);
        }
        save(&mut script, &mut Tables::open(&transaction).unwrap());
        transaction.commit().unwrap();
        fs::read(&path).unwrap()
    };
    let read = || -> Result<String, QueryError> {
        let database = open_database(&path, 0)?;
        let transaction = database.begin_write().map_err(redb::Error::from)?;
        let tables = Tables::open(&transaction)?;
        let reader = Reader::new(&tables, 1, Arc::default(), 0, 0)?;
        Ok(format!("{:?}", (reader.orders(&EVERYTHING, Statuses::All)?, reader.fills(&EVERYTHING, None)?)))
    };
    let expected = read().unwrap();
    let faults: [fn(&mut Vec<u8>, usize); 4] = [
        |bytes, at| bytes[at + 30] ^= 1,
        |bytes, at| bytes[at..at + BLOCK_BYTES].fill(0),
        |bytes, at| bytes.copy_within(HEADER_BYTES + BLOCK_BYTES..HEADER_BYTES + 2 * BLOCK_BYTES, at),
        |bytes, at| bytes.truncate(at),
    ];
    for fault in faults {
        let mut reported = 0;
        for at in (HEADER_BYTES..intact.len()).step_by(BLOCK_BYTES) {
            let mut bytes = intact.clone();
            fault(&mut bytes, at);
            fs::write(&path, bytes).unwrap();
            match read() {
                Ok(answers) => assert!(answers == expected, "offset {at}"),
                Err(QueryError::Database(error)) if is_damage(&error) => reported += 1,
                Err(other) => panic!("offset {at}: {other:?}"),
            }
        }
        assert!(reported >= 5, "only {reported} pages were noticed");
    }
}

/// Regression: eviction asserted that the index of unfilled orders names only ended ones, so a file could end the API.
#[test]
fn eviction_reports_a_wrong_index_entry_as_damage() {
    const INDEX: TableDefinition<'_, (u32, u8, u64, u64), ()> = TableDefinition::new("order index");
    const UNFILLED: u8 = 1;
    // The orders 101 to 103 are cancelled, 104 is live, and 105 does not exist.
    for (listed, expected) in [(103, Ok(3)), (104, Err(true)), (105, Err(true))] {
        let (_directory, path) = directory();
        let database = open_database(&path, 0).unwrap();
        let transaction = database.begin_write().unwrap();
        let mut script = Script::new();
        (1..=4).for_each(|number| script.accept(number, &number.to_string()));
        (1..=3).for_each(|number| script.cancel(number, QUANTITY));
        save(&mut script, &mut Tables::open(&transaction).unwrap());
        transaction.open_table(INDEX).unwrap().insert((script.owner.session_id, UNFILLED, 0, listed), ()).unwrap();
        let evicted = Tables::open(&transaction).unwrap().evict();
        assert_eq!(evicted.map_err(|error| is_damage(&error)), expected, "order {listed}");
    }
}

/// Regression: each page of such a file has a valid checksum, and redb panicked when it opened it.
#[test]
fn a_mix_of_two_versions_is_reported_or_is_one_of_them() {
    let (_directory, path) = directory();
    let mut script = Script::new();
    let versions = [1..41, 41..81].map(|numbers| {
        let database = open_database(&path, 0).unwrap();
        let transaction = database.begin_write().unwrap();
        for number in numbers {
            trade(&mut script, number);
        }
        save(&mut script, &mut Tables::open(&transaction).unwrap());
        transaction.commit().unwrap();
        drop(database);
        fs::read(&path).unwrap()
    });
    // The original continues after the copy.
    open_database(&path, 0).unwrap().begin_write().unwrap().commit().unwrap();
    let mut reported = 0;
    for [head, tail] in [[&versions[0], &versions[1]], [&versions[1], &versions[0]]] {
        for at in (HEADER_BYTES..head.len().min(tail.len())).step_by(BLOCK_BYTES) {
            fs::write(&path, [&head[..at], &tail[at..]].concat()).unwrap();
            match open_database(&path, 0) {
                Ok(database) => {
                    let transaction = database.begin_write().unwrap();
                    let tables = Tables::open(&transaction).unwrap();
                    let fills =
                        Reader::new(&tables, 1, Arc::default(), 0, 0).unwrap().fills(&EVERYTHING, None).unwrap();
                    assert!([40, 80].contains(&fills.len()), "offset {at}");
                }
                Err(error) if is_damage(&error) => reported += 1,
                Err(other) => panic!("offset {at}: {other}"),
            }
        }
    }
    assert!(reported >= 5, "only {reported} mixes were noticed");
}

#[test]
fn a_restart_needs_no_verification_but_a_restored_copy_does() {
    let (directory, path) = directory();
    let matches = |file: &Path| CheckedFile::open(file).unwrap().matches(&open_lock_file(&path).unwrap());
    let database = open_database(&path, 0).unwrap();
    database.begin_write().unwrap().commit().unwrap();
    assert!(matches(&path), "as a crash leaves it");
    let copy = directory.path().join("copy");
    fs::copy(&path, &copy).unwrap();
    assert!(!matches(&copy));
    drop(database);
    assert!(matches(&path), "after a stop");
    fs::copy(&copy, &path).unwrap();
    assert!(!matches(&path), "overwritten in place");
}

/// Regression: after a crash, redb takes any whole number of pages for the file's length, and panicked on too few.
#[test]
fn a_file_may_be_longer_than_it_was_made_but_not_shorter() {
    let (_directory, path) = directory();
    let file = CheckedFile::open(&path).unwrap();
    for pages in [5, 3] {
        file.set_len(pages * 4096).unwrap();
    }
    for (pages, expected) in [(4, Some(4 * 4096)), (3, Some(3 * 4096)), (2, None)] {
        file.file.set_len((HEADER_BYTES + pages * BLOCK_BYTES) as u64).unwrap();
        assert_eq!(file.len().ok(), expected);
    }
}

#[tokio::test]
async fn a_successor_continues_the_file_and_rebuilds_only_a_damaged_one() {
    let (_directory, path) = directory();
    let metrics = HistoryMetrics::default();
    let mut script = Script::new();
    let first = start(&path, &metrics);
    let (lease, _) = attach(&first, &mut script).await;
    let second = start(&path, &metrics);
    trade(&mut script, 1);
    assert_eq!(count_fills(&lease, &mut script).await, Some(1));
    assert!(!second.is_available());
    first.stop();
    let (earlier, stored) = attach(&second, &mut script).await;
    assert_eq!((stored, metrics.rebuilds.get()), (script.stream.len() as u64, 0));
    attach(&second, &mut script).await;
    assert!(!earlier.is_valid());
    while !second.thread.is_finished() {
        second.stop();
    }

    fs::write(&path, "damage").unwrap();
    let third = start(&path, &metrics);
    let (lease, stored) = attach(&third, &mut script).await;
    assert_eq!((stored, metrics.rebuilds.get()), (0, 1));
    assert_eq!(count_fills(&lease, &mut script).await, Some(1));
    assert_eq!(fs::read(path.with_added_extension("damaged")).unwrap(), b"damage");
}

#[tokio::test]
async fn a_disk_that_hangs_blocks_no_write_and_the_stream_supplies_the_dropped_rows() {
    let (_directory, path) = directory();
    let store = start(&path, &HistoryMetrics::default());
    let mut script = Script::new();
    let (lease, _) = attach(&store, &mut script).await;
    let (release, hang) = std::sync::mpsc::channel::<()>();
    let (began, has_begun) = tokio::sync::oneshot::channel();
    let _result = lease.submit(move |_| Ok((began.send(()), hang.recv())));
    has_begun.await.unwrap();
    let writes = Vec::from_iter((0..BACKLOG_ROWS_MAX).map(|_| Write::BrokenTrade { trade_id: 0, message_count: 0 }));
    lease.write(Batch { writes, progress: script.session.history.progress.clone() });
    trade(&mut script, 1);
    lease.write(script.session.history.take_batch().unwrap());
    assert!(!lease.is_valid());
    assert!(store.attach(script.owner, Arc::default()).await.is_none());
    drop(release);
    trade(&mut script, 2);
    assert_eq!(count_fills(&lease, &mut script).await, None);
    let (lease, _) = attach(&store, &mut script).await;
    assert_eq!(count_fills(&lease, &mut script).await, Some(2));
}

/// Regression: a key that caught up waited for the rows of all other keys, however many more they added.
#[tokio::test]
async fn a_catch_up_waits_for_its_own_rows_but_not_for_an_empty_queue() {
    let (_directory, path) = directory();
    let store = start(&path, &HistoryMetrics::default());
    let mut script = Script::new();
    let (lease, _) = attach(&store, &mut script).await;
    // Other keys keep so many rows in the queue.
    let others = 2 * BACKLOG_ROWS_PAUSE;
    store.shared.backlog_rows.fetch_add(others, Ordering::Relaxed);
    trade(&mut script, 1);
    lease.write(script.session.history.take_batch().unwrap());
    tokio::time::timeout(Duration::from_secs(600), lease.pace()).await.unwrap();
    assert_eq!(store.backlog_rows(), others);
}

#[tokio::test]
async fn the_file_stays_within_its_limit() {
    let (_directory, path) = directory();
    let metrics = HistoryMetrics::default();
    let store = start(&path, &metrics);
    let mut script = Script::new();
    let (lease, _) = attach(&store, &mut script).await;
    for number in 1..=12_000 {
        trade(&mut script, number);
        if number % 128 == 0 {
            lease.write(script.session.history.take_batch().unwrap());
            lease.submit(|_| Ok(())).await.unwrap();
            let length = fs::metadata(&path).unwrap().len();
            assert!(length <= BYTES_MAX, "{length} bytes after {number} trades");
        }
    }
    assert!((10_000..20_000).contains(&metrics.evictions.get()), "{}", metrics.evictions.get());
}
