//! Removes rows in short steps: those that have expired, and others early if the file would exceed its limit. A live
//! order is never removed.

use super::rows::{ALL, Label, Row, Size};
use super::tables::Tables;
use redb::Error;

/// The most rows that one step removes.
const STEP_ROWS: usize = 200;
/// A B-tree's pages can be half empty, and redb doubles its file when it grows. The fifth part is for the pages that a
/// transaction copies.
const FILE_BYTES_PER_ROW_BYTE: u64 = 5;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum RowKey {
    Fill(u64),
    Order(u64),
}

impl Tables<'_> {
    /// What the rows count against `history_bytes_max`.
    pub fn reserved_bytes(&self) -> u64 {
        self.bytes * FILE_BYTES_PER_ROW_BYTE
    }

    /// Removes some rows that ended before `horizon_ns`, from the first key whose session id is at least `from`.
    /// Returns `from` for the next step, or `None` if no key is left.
    pub fn expire(&mut self, from: u32, horizon_ns: u64) -> Result<Option<u32>, Error> {
        let Some((&session, &before)) = self.usage.range(from..).next() else { return Ok(None) };
        let mut usage = before;
        let rows = self.oldest_rows(session, horizon_ns)?;
        self.remove_rows(session, &rows, &mut usage.size)?;
        if rows.is_empty() {
            self.remove_checkpoints(session, |it| it.time_ns < horizon_ns, &mut usage.size)?;
        }
        if usage != before {
            self.set_usage(session, usage)?;
        }
        let is_key_done = rows.is_empty();
        Ok(if is_key_done { session.checked_add(1) } else { Some(session) })
    }

    /// Removes some rows of the key that has the most, so that one key cannot displace the history of the others.
    /// Returns their number, which is 0 if no key has a row that can be removed.
    pub fn evict(&mut self) -> Result<usize, Error> {
        let mut keys = Vec::from_iter(self.usage.iter().map(|(session, usage)| (*session, *usage)));
        keys.sort_unstable_by_key(|(_, usage)| usage.size.bytes);
        for (session, mut usage) in keys.into_iter().rev() {
            // A market maker cancels most of its orders, and those must not displace its trades.
            let is_mostly_unfilled = usage.size.unfilled_bytes > usage.size.bytes / 2;
            let rows =
                if is_mostly_unfilled { self.oldest_unfilled(session)? } else { self.oldest_rows(session, u64::MAX)? };
            let Some(&(time_ns, _)) = rows.iter().max() else { continue };
            self.remove_rows(session, &rows, &mut usage.size)?;
            usage.unfilled_evicted_ns = usage.unfilled_evicted_ns.max(time_ns);
            if !is_mostly_unfilled {
                usage.evicted_ns = usage.evicted_ns.max(time_ns);
                self.remove_checkpoints(session, |it| it.time_ns < time_ns, &mut usage.size)?;
            }
            self.set_usage(session, usage)?;
            return Ok(rows.len());
        }
        Ok(0)
    }

    /// The oldest fills and orders that ended before `horizon_ns`, with their times of creation.
    fn oldest_rows(&self, session: u32, horizon_ns: u64) -> Result<Vec<(u64, RowKey)>, Error> {
        let mut rows = Vec::new();
        for order in self.orders.scan(session, None, ALL)? {
            let order = order?;
            if rows.len() == STEP_ROWS || order.created_ns >= horizon_ns {
                break;
            }
            if order.done_ns().is_some_and(|done_ns| done_ns < horizon_ns) {
                rows.push((order.created_ns, RowKey::Order(order.id)));
            }
        }
        for fill in self.fills.scan(session, None, ALL)?.take(STEP_ROWS) {
            let fill = fill?;
            if fill.time_ns >= horizon_ns {
                break;
            }
            rows.push((fill.time_ns, RowKey::Fill(fill.key())));
        }
        rows.sort_unstable();
        rows.truncate(STEP_ROWS);
        Ok(rows)
    }

    /// The oldest orders that ended without a fill, with their times of creation.
    fn oldest_unfilled(&self, session: u32) -> Result<Vec<(u64, RowKey)>, Error> {
        let orders = self.orders.scan(session, Some(Label::UNFILLED), ALL)?.take(STEP_ROWS);
        orders.map(|order| order.map(|order| (order.created_ns, RowKey::Order(order.id)))).collect()
    }

    fn remove_rows(&mut self, session: u32, rows: &[(u64, RowKey)], size: &mut Size) -> Result<(), Error> {
        for (_, key) in rows {
            match *key {
                RowKey::Fill(key) => {
                    self.fills.remove(session, key, size)?;
                }
                RowKey::Order(id) => {
                    let order = self.orders.remove(session, id, size)?;
                    if !order.is_some_and(|order| order.is_done()) {
                        return Err(Error::Corrupted(format!("order {id} is listed as ended, but is live or missing")));
                    }
                    self.broken.retain_in((session, id, 0)..=(session, id, u64::MAX), |_, _| false)?;
                }
            }
        }
        self.change_count += rows.len() as u64;
        Ok(())
    }
}
