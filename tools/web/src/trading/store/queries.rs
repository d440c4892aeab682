//! Queries of one key's rows.
//!
//! **Invariant:** a result is complete. If a row that the history lacks could belong to it, the query fails with that
//! gap. Rows that have expired are not lacking. A page without a lower limit is complete as far as it goes: it ends where
//! it reaches a gap, and the next page fails.

use super::rows::{ALL, Label, Merged, Row, Rows};
use super::tables::{Tables, Usage};
use crate::trading::history::{DAY_NS, Gap, Progress};
use crate::trading::products::Products;
use crate::trading::rows::{ClientId, Fill, Order};
use redb::Error;
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

#[derive(Debug)]
pub enum QueryError {
    Gap(Gap),
    Database(Error),
}

impl From<Error> for QueryError {
    fn from(error: Error) -> Self {
        Self::Database(error)
    }
}

/// One page of a list. As at Coinbase, lists run from new to old.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Page {
    pub product_id: Option<String>,
    pub times_ns: RangeInclusive<u64>,
    /// Selects the rows with a lower cursor.
    pub after: Option<u64>,
    /// Selects the rows with a higher cursor, and of those the oldest.
    pub before: Option<u64>,
    /// The number of rows that fill the page, at least 1.
    pub limit: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Statuses {
    Open,
    Done,
    All,
}

/// One query's view of one key's rows.
pub struct Reader<'a, 't> {
    tables: &'a Tables<'t>,
    session: u32,
    products: Arc<Products>,
    progress: Progress,
    usage: Usage,
    now_ns: u64,
    /// Rows that ended before this time have expired.
    horizon_ns: u64,
    /// The gap at which the last page has ended early.
    pub cut_by: Cell<Option<Gap>>,
}

impl Page {
    /// Takes the page from `rows`, which are oldest first if [`Self::is_ascending`], and else newest first. Both fills of
    /// a self-trade stay together, because they have one cursor.
    pub fn take<R: Row, T: std::borrow::Borrow<R>, E>(
        &self,
        rows: impl Iterator<Item = Result<T, E>>,
        select: impl Fn(&R) -> bool,
    ) -> Result<Vec<T>, E> {
        assert!(self.limit > 0);
        let mut page: Vec<T> = Vec::new();
        for item in rows {
            let item = item?;
            let row = item.borrow();
            if page.len() >= self.limit && page[page.len() - 1].borrow().cursor() != row.cursor() {
                break;
            }
            if self.includes(row) && select(row) {
                page.push(item);
            }
        }
        if self.is_ascending() {
            page.reverse();
        }
        Ok(page)
    }

    pub fn is_ascending(&self) -> bool {
        self.before.is_some()
    }

    fn includes(&self, row: &impl Row) -> bool {
        self.after.is_none_or(|after| row.cursor() < after)
            && self.before.is_none_or(|before| row.cursor() > before)
            && self.times_ns.contains(&row.time_ns())
            && (self.product_id.is_none() || self.product_id.as_deref() == row.product_id())
    }
}

impl<'a, 't> Reader<'a, 't> {
    pub fn new(
        tables: &'a Tables<'t>,
        session: u32,
        products: Arc<Products>,
        now_ns: u64,
        horizon_ns: u64,
    ) -> Result<Self, Error> {
        tables.orders.read_count.set(0);
        tables.fills.read_count.set(0);
        let progress = tables.progress_of(session)?.unwrap_or_default();
        Ok(Self {
            tables,
            session,
            products,
            progress,
            usage: tables.usage_of(session),
            now_ns,
            horizon_ns,
            cut_by: Cell::new(None),
        })
    }

    /// The number of rows that the query has read so far, whether they were returned or not.
    pub fn read_count(&self) -> u32 {
        self.tables.orders.read_count.get().saturating_add(self.tables.fills.read_count.get())
    }

    /// The order with this id. `None` if the key has had no such order, or it has expired.
    pub fn order(&self, id: u64) -> Result<Option<Order>, QueryError> {
        match self.tables.orders.get(self.session, id)? {
            Some(order) => Ok(Some(self.verified(order)?)),
            None => {
                self.check(&self.progress.gaps, self.usage.unfilled_evicted_ns, &self.times_of_order(id)?)?;
                Ok(None)
            }
        }
    }

    /// The newest order with this ClOrdID. An id says nothing about its time, and a bot asks for recent ones, so only a
    /// gap in the last day is an error.
    pub fn named_order(&self, client_id: &ClientId) -> Result<Option<Order>, QueryError> {
        for order in self.tables.orders.scan(self.session, Some(Label::client_id(client_id)), ALL)?.rev() {
            let order = order?;
            if order.client_id == Some(*client_id) {
                return Ok(Some(self.verified(order)?));
            }
        }
        let has_complete_trading_day = self.progress.day_count > self.progress.gap_day + 1;
        let gaps = if has_complete_trading_day { &[][..] } else { &self.progress.gaps };
        let last_day = self.now_ns.saturating_sub(DAY_NS)..=u64::MAX;
        self.check(gaps, self.usage.unfilled_evicted_ns, &last_day)?;
        Ok(None)
    }

    /// One page of the orders with these statuses, newest first.
    pub fn orders(&self, page: &Page, statuses: Statuses) -> Result<Vec<Order>, QueryError> {
        let label = if statuses == Statuses::Open { Some(Label::LIVE) } else { None };
        let select = |order: &Order| statuses != Statuses::Done || order.is_done();
        let (mut orders, times_ns) = self.page(&self.tables.orders, label, page, select)?;
        // The venue restates the open orders at each login, so no gap hides one.
        if statuses != Statuses::Open {
            let checked = self.check(&self.progress.gaps, self.usage.unfilled_evicted_ns, &times_ns);
            self.cut_at_gap(&mut orders, page, checked)?;
        }
        orders.into_iter().map(|order| self.verified(order)).collect()
    }

    /// One page of the key's fills, or of one order's, newest first.
    pub fn fills(&self, page: &Page, order_id: Option<u64>) -> Result<Vec<Fill>, QueryError> {
        let (mut fills, times_ns) = self.page(&self.tables.fills, order_id.map(Label::order), page, |_| true)?;
        match order_id {
            Some(id) => self.check_fills_of_order(id, &times_ns)?,
            None => {
                self.cut_at_gap(&mut fills, page, self.check(&self.progress.gaps, self.usage.evicted_ns, &times_ns))?
            }
        }
        Ok(fills)
    }

    /// Shortens a page to the rows after the gap that `checked` has found. It fails if there are none, or if the request
    /// has named a start from which it expects all rows.
    fn cut_at_gap(
        &self,
        rows: &mut Vec<impl Row>,
        page: &Page,
        checked: Result<(), QueryError>,
    ) -> Result<(), QueryError> {
        let has_start = *page.times_ns.start() != 0 || page.before.is_some();
        match checked {
            Err(QueryError::Gap(gap)) if !has_start && rows.first().is_some_and(|row| row.time_ns() > gap.to_ns) => {
                rows.truncate(rows.iter().take_while(|row| row.time_ns() > gap.to_ns).count());
                self.cut_by.set(Some(gap));
                Ok(())
            }
            checked => checked,
        }
    }

    /// Fails if the history may lack a fill that this order had within `times_ns`.
    fn check_fills_of_order(&self, id: u64, times_ns: &RangeInclusive<u64>) -> Result<(), QueryError> {
        let evicted_ns = self.usage.evicted_ns;
        let Some(order) = self.tables.orders.get(self.session, id)? else {
            return self.check(&self.progress.gaps, evicted_ns, &self.times_of_order(id)?);
        };
        let order = self.verified(order)?;
        let since_entry = order.created_ns.max(*times_ns.start())..=*times_ns.end();
        if order.totals.is_none() {
            self.check(&self.progress.gaps, evicted_ns, &since_entry)
        } else if !order.filled.is_zero() {
            // An order with totals has no fill in a gap, but its fills may have been evicted.
            self.check(&[], evicted_ns, &since_entry)
        } else {
            Ok(())
        }
    }

    /// Whether the key has a row of this product, which has been deleted. The former id of a renamed one has no rows.
    pub fn has_product(&self, id: &str) -> Result<bool, QueryError> {
        let oldest = self.tables.orders.scan(self.session, Some(Label::product(id)), ALL)?.next().transpose()?;
        Ok(oldest.is_some_and(|order| self.renamed(order).product_id() == Some(id)))
    }

    /// Returns the rows of a page, and the period in which a missing row would have been on it. The caller must check
    /// that period for gaps.
    fn page<R: Row>(
        &self,
        rows: &Rows<'_, R>,
        label: Option<Label>,
        page: &Page,
        select: impl Fn(&R) -> bool,
    ) -> Result<(Vec<R>, RangeInclusive<u64>), Error> {
        let (mut from_ns, mut to_ns) = page.times_ns.clone().into_inner();
        let mut first = if from_ns == 0 { 0 } else { rows.key_from(self.session, from_ns)? };
        // Among the open orders, one without an exact time is listed too, wherever its key lies.
        let is_bounded = to_ns != u64::MAX && label != Some(Label::LIVE);
        let mut last = if is_bounded { rows.key_from(self.session, to_ns + 1)? } else { u64::MAX };
        // A client can send any cursor, so its key saturates.
        if let Some(after) = page.after {
            let key = after.saturating_mul(R::KEYS_PER_CURSOR);
            last = last.min(key);
            to_ns = to_ns.min(rows.time_at_most(self.session, key)?);
        }
        if let Some(before) = page.before {
            let key = before.saturating_add(1).saturating_mul(R::KEYS_PER_CURSOR) - 1;
            first = first.max(key);
            from_ns = from_ns.max(rows.time_at_least(self.session, key)?);
        }
        let scans = self.labels(label, page).into_iter().map(|label| rows.scan(self.session, label, first..=last));
        let merged = Merged::new(scans.collect::<Result<_, _>>()?, page.is_ascending())?;
        let found: Vec<R> = page.take(merged.map(|row| row.map(|(_, row)| self.renamed(row))), select)?;
        // A row beyond the end of a full page would not have been on it.
        if found.len() >= page.limit {
            if page.before.is_some() {
                to_ns = found[0].time_ns();
            } else {
                from_ns = found[found.len() - 1].time_ns();
            }
        }
        Ok((found, from_ns..=to_ns))
    }

    /// The labels of all rows that can be on a page: `label` if there is one, and else those of the page's product.
    fn labels(&self, label: Option<Label>, page: &Page) -> BTreeSet<Option<Label>> {
        match (label, &page.product_id) {
            (None, Some(id)) => {
                let ids = self.tables.listings.stored_ids(id, &self.products);
                ids.into_iter().map(|id| Some(Label::product(id))).collect()
            }
            _ => BTreeSet::from([label]),
        }
    }

    fn renamed<R: Row>(&self, mut row: R) -> R {
        if let Some(listing) = row.listing_mut() {
            self.tables.listings.rename(listing, &self.products);
        }
        row
    }

    /// When an order with this id would have been entered. Ids rise with time.
    fn times_of_order(&self, id: u64) -> Result<RangeInclusive<u64>, Error> {
        let orders = &self.tables.orders;
        Ok(orders.time_at_least(self.session, id)?..=orders.time_at_most(self.session, id)?)
    }

    /// Fails with the newest gap that overlaps `times_ns`. Everything up to `evicted_ns` is a gap too.
    fn check(&self, gaps: &[Gap], evicted_ns: u64, times_ns: &RangeInclusive<u64>) -> Result<(), QueryError> {
        let evicted = if evicted_ns == 0 { None } else { Some(Gap { from_ns: 0, to_ns: evicted_ns }) };
        let from_ns = self.horizon_ns.max(*times_ns.start());
        let overlaps = |gap: &Gap| gap.from_ns.max(from_ns) <= gap.to_ns.min(*times_ns.end());
        match gaps.iter().copied().chain(evicted).filter(overlaps).max_by_key(|gap| gap.to_ns) {
            Some(gap) => Err(QueryError::Gap(gap)),
            None => Ok(()),
        }
    }

    /// Subtracts an order's broken trades. Fails if its end may be void.
    fn verified(&self, mut order: Order) -> Result<Order, QueryError> {
        if let Some(done_ns) = order.done_ns() {
            self.check(self.progress.in_doubt.as_slice(), 0, &(done_ns..=done_ns))?;
        }
        if !order.filled.is_zero() {
            for broken in self.tables.broken_fills(self.session, order.id, order.id)? {
                // Both quantities come from the file, so their relation is not asserted.
                order.filled = order.filled.saturating_sub(broken.fill.quantity);
                if let Some(totals) = &mut order.totals {
                    totals.value -= broken.fill.value();
                }
            }
        }
        Ok(self.renamed(order))
    }
}
