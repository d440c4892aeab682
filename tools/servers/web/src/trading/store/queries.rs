//! Queries of the rows of one key, or of a firm's keys.
//!
//! **Invariant:** a result is complete. If a row that the history lacks could belong to it, the query fails with that
//! gap. Rows that have expired are not lacking. A page without a lower limit is complete as far as it goes: it ends
//! where it reaches a gap, and the next page fails.

use super::rows::{ALL, Label, Merged, Row, Rows};
use super::sources::{Absence, Source};
use super::tables::Tables;
use crate::trading::history::{DAY_NS, Firm, Gap};
use crate::trading::products::Products;
use crate::trading::rows::{ClientId, Fill, Order};
use redb::Error;
use serde::{Deserialize, Serialize};
use std::borrow::Borrow;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

#[derive(Debug)]
pub enum QueryError {
    Gap(Gap),
    /// Another key of the firm has not caught up since this time.
    Behind {
        user: [u8; 6],
        since_ns: u64,
    },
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

/// One query's view of the rows of its sources.
pub struct Reader<'a, 't> {
    tables: &'a Tables<'t>,
    products: Arc<Products>,
    sources: Vec<Source>,
    /// Lists have only the rows before this time. The streams of several keys arrive independently, so a later row
    /// could be listed without an earlier one, which a client's cursor would then skip.
    until_ns: u64,
    now_ns: u64,
    /// Rows that ended before this time have expired.
    horizon_ns: u64,
    /// The gap at which the last page has ended early.
    pub cut_by: Cell<Option<Gap>>,
}

/// A row, and the key that has it.
struct Found<'a, R> {
    row: R,
    source: &'a Source,
}

impl<R> Borrow<R> for Found<'_, R> {
    fn borrow(&self) -> &R {
        &self.row
    }
}

/// The rows that a query needs. The size limit removes orders without a fill first.
#[derive(Clone, Copy)]
enum Needs {
    Orders,
    Fills,
}

impl Page {
    /// Takes the page from `rows`, which are oldest first if [`Self::is_ascending`], and else newest first. Both fills
    /// of a self-trade stay together, because they have one cursor.
    pub fn take<R: Row, T: Borrow<R>, E>(
        &self,
        rows: impl Iterator<Item = Result<T, E>>,
        select: impl Fn(&T) -> bool,
    ) -> Result<Vec<T>, E> {
        assert!(self.limit > 0);
        let mut page: Vec<T> = Vec::new();
        for item in rows {
            let item = item?;
            let row: &R = item.borrow();
            if page.len() >= self.limit && page[page.len() - 1].borrow().cursor() != row.cursor() {
                break;
            }
            if self.includes(row) && select(&item) {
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
    /// Reads the rows of one key.
    pub fn new(
        tables: &'a Tables<'t>,
        session: u32,
        products: Arc<Products>,
        now_ns: u64,
        horizon_ns: u64,
    ) -> Result<Self, Error> {
        tables.orders.read_count.set(0);
        tables.fills.read_count.set(0);
        let sources = vec![tables.own_source(session)?];
        Ok(Self { tables, products, sources, until_ns: u64::MAX, now_ns, horizon_ns, cut_by: Cell::new(None) })
    }

    /// Reads the rows of a firm's keys.
    pub fn of_firm(
        tables: &'a mut Tables<'t>,
        firm: &Firm,
        products: Arc<Products>,
        now_ns: u64,
        horizon_ns: u64,
    ) -> Result<Self, Error> {
        let sources = tables.firm_sources(firm)?;
        for session in sources.iter().filter_map(|source| source.session) {
            tables.identify_listings(session, &products)?;
        }
        // Each key costs about as much as a row.
        tables.orders.read_count.set(firm.sessions.len() as u32);
        tables.fills.read_count.set(0);
        Ok(Self { tables, products, sources, until_ns: firm.time_ns, now_ns, horizon_ns, cut_by: Cell::new(None) })
    }

    /// The number of rows that the query has read so far, whether they were returned or not.
    pub fn read_count(&self) -> u32 {
        self.tables.orders.read_count.get().saturating_add(self.tables.fills.read_count.get())
    }

    /// The order with this id. `None` if no source has had such an order, or it has expired.
    pub fn order(&self, id: u64) -> Result<Option<Order>, QueryError> {
        match self.find_order(id)? {
            Some(found) => Ok(Some(self.verified(found)?)),
            None => self.check_all(Needs::Orders, &self.times_of_order(id)?).map(|()| None),
        }
    }

    /// The newest order with this ClOrdID. An id says nothing about its time, and a bot asks for recent ones, so only a
    /// gap in the last day is an error.
    pub fn named_order(&self, client_id: &ClientId) -> Result<Option<Order>, QueryError> {
        let label = Some(Label::client_id(client_id));
        for found in
            self.merged(&self.tables.orders, self.stored().map(|(session, it)| (session, it, label, ALL)), false)?
        {
            let found = found?;
            if found.row.client_id == Some(*client_id) {
                return Ok(Some(self.verified(found)?));
            }
        }
        let last_day = self.now_ns.saturating_sub(DAY_NS)..=u64::MAX;
        for source in &self.sources {
            let has_complete_trading_day = source.progress.day_count > source.progress.gap_day + 1;
            let gaps = if has_complete_trading_day { &[][..] } else { &source.progress.gaps };
            self.check_caught_up(source, &last_day)?;
            self.check(gaps.iter().copied().chain(lacking_rows(source, Needs::Orders)), &last_day)?;
        }
        Ok(None)
    }

    /// One page of the orders with these statuses, newest first.
    pub fn orders(&self, page: &Page, statuses: Statuses) -> Result<Vec<Order>, QueryError> {
        let label = if statuses == Statuses::Open { Some(Label::LIVE) } else { None };
        let select = |found: &Found<'_, Order>| match statuses {
            Statuses::Open => found.source.may_have_open_orders,
            Statuses::Done => found.row.is_done() || found.source.absence.is_some(),
            Statuses::All => true,
        };
        let (mut orders, times_ns) = self.page(&self.tables.orders, label, page, select)?;
        if statuses == Statuses::Open {
            // The venue restates a key's open orders at each login, so no gap hides one.
            for source in self.sources.iter().filter(|source| source.may_have_open_orders) {
                self.check_caught_up(source, &ALL)?;
            }
        } else {
            self.cut_at_gap(&mut orders, page, self.check_all(Needs::Orders, &times_ns))?;
        }
        orders.into_iter().map(|found| self.verified(found)).collect()
    }

    /// One page of all fills, or of one order's, newest first.
    pub fn fills(&self, page: &Page, order_id: Option<u64>) -> Result<Vec<Fill>, QueryError> {
        let (mut fills, times_ns) = self.page(&self.tables.fills, order_id.map(Label::order), page, |_| true)?;
        match order_id {
            Some(id) => self.check_fills_of_order(id, &times_ns)?,
            None => self.cut_at_gap(&mut fills, page, self.check_all(Needs::Fills, &times_ns))?,
        }
        Ok(fills.into_iter().map(|found| found.row).collect())
    }

    /// Whether a source has a row of this product, which has been deleted. The former id of a renamed one has no rows.
    pub fn has_product(&self, id: &str) -> Result<bool, QueryError> {
        let scans = self.stored().map(|(session, source)| (session, source, Some(Label::product(id)), ALL));
        let oldest = self.merged(&self.tables.orders, scans, true)?.next().transpose()?;
        Ok(oldest.is_some_and(|found| found.row.product_id() == Some(id)))
    }

    /// The sources that have rows, with their session ids.
    fn stored(&self) -> impl Iterator<Item = (u32, &Source)> {
        self.sources.iter().filter_map(|source| Some((source.session?, source)))
    }

    fn find_order(&self, id: u64) -> Result<Option<Found<'_, Order>>, Error> {
        let scans = self.stored().map(|(session, source)| (session, source, None, id..=id));
        self.merged(&self.tables.orders, scans, true)?.next().transpose()
    }

    /// The rows that `scans` select by session, label and key, with the present ids of their products.
    fn merged<'r, R: Row>(
        &'r self,
        rows: &'r Rows<'_, R>,
        scans: impl Iterator<Item = (u32, &'r Source, Option<Label>, RangeInclusive<u64>)>,
        is_ascending: bool,
    ) -> Result<impl Iterator<Item = Result<Found<'r, R>, Error>>, Error> {
        let mut sources = Vec::new();
        let mut opened = Vec::new();
        for (session, source, label, keys) in scans {
            sources.push(source);
            opened.push(rows.scan(session, label, keys)?);
        }
        let found = Merged::new(opened, is_ascending)?.map(move |item| {
            let (index, mut row) = item?;
            if let Some(listing) = row.listing_mut() {
                self.tables.listings.rename(listing, &self.products);
            }
            Ok(Found { row, source: sources[index] })
        });
        // A revoked key's orders have ended by the end of its gap, and expire like others. No later row records that.
        let has_expired = |found: &Found<'_, R>| {
            found.row.is_live()
                && matches!(found.source.absence, Some(Absence::Closed(gap)) if gap.to_ns < self.horizon_ns)
        };
        Ok(found.filter(move |found| !found.as_ref().is_ok_and(has_expired)))
    }

    /// Returns the rows of a page, and the period in which a missing row would have been on it. The caller must check
    /// that period for gaps. Without a `label`, the page's product selects the rows.
    fn page<'r, R: Row>(
        &'r self,
        rows: &'r Rows<'_, R>,
        label: Option<Label>,
        page: &Page,
        select: impl Fn(&Found<'_, R>) -> bool,
    ) -> Result<(Vec<Found<'r, R>>, RangeInclusive<u64>), Error> {
        let labels: BTreeSet<_> = match (label, &page.product_id) {
            (None, Some(id)) => {
                let ids = self.tables.listings.stored_ids(id, &self.products);
                ids.into_iter().map(|id| Some(Label::product(id))).collect()
            }
            _ => BTreeSet::from([label]),
        };
        let (start_ns, end_ns) = page.times_ns.clone().into_inner();
        let (mut from_ns, mut to_ns) = (start_ns, end_ns);
        let mut scans = Vec::new();
        for (session, source) in self.stored() {
            let mut first = if start_ns == 0 { 0 } else { rows.key_from(session, start_ns)? };
            // Among the open orders, one without an exact time is listed too, wherever its key lies.
            let is_bounded = end_ns != u64::MAX && label != Some(Label::LIVE);
            let mut last = if is_bounded { rows.key_from(session, end_ns + 1)? } else { u64::MAX };
            // A client can send any cursor, so its key saturates.
            if let Some(after) = page.after {
                let key = after.saturating_mul(R::KEYS_PER_CURSOR);
                last = last.min(key);
                to_ns = to_ns.min(rows.time_at_most(session, key)?);
            }
            if let Some(before) = page.before {
                let key = before.saturating_add(1).saturating_mul(R::KEYS_PER_CURSOR) - 1;
                first = first.max(key);
                from_ns = from_ns.max(rows.time_at_least(session, key)?);
            }
            scans.extend(labels.iter().map(|label| (session, source, *label, first..=last)));
        }
        let merged = self.merged(rows, scans.into_iter(), page.is_ascending())?;
        let found = page.take::<R, _, _>(merged, |found| found.row.time_ns() < self.until_ns && select(found))?;
        // A row beyond the end of a full page would not have been on it.
        if found.len() >= page.limit {
            if page.is_ascending() {
                to_ns = found[0].row.time_ns();
            } else {
                from_ns = found[found.len() - 1].row.time_ns();
            }
        }
        Ok((found, from_ns..=to_ns))
    }

    /// When an order with this id would have been entered. Ids rise with time, across all keys.
    fn times_of_order(&self, id: u64) -> Result<RangeInclusive<u64>, Error> {
        let (mut from_ns, mut to_ns) = (0, u64::MAX);
        for (session, _) in self.stored() {
            from_ns = from_ns.max(self.tables.orders.time_at_least(session, id)?);
            to_ns = to_ns.min(self.tables.orders.time_at_most(session, id)?);
        }
        Ok(from_ns..=to_ns)
    }

    /// Shortens a page to the rows after the gap that `checked` has found. It fails if there are none, or if the
    /// request has named a start from which it expects all rows.
    fn cut_at_gap<R: Row>(
        &self,
        rows: &mut Vec<Found<'_, R>>,
        page: &Page,
        checked: Result<(), QueryError>,
    ) -> Result<(), QueryError> {
        let Err(QueryError::Gap(gap)) = checked else { return checked };
        let newer_count = rows.iter().take_while(|found| found.row.time_ns() > gap.to_ns).count();
        if newer_count == 0 || *page.times_ns.start() != 0 || page.is_ascending() {
            return checked;
        }
        rows.truncate(newer_count);
        self.cut_by.set(Some(gap));
        Ok(())
    }

    /// Fails if the history may lack a fill that this order had within `times_ns`.
    fn check_fills_of_order(&self, id: u64, times_ns: &RangeInclusive<u64>) -> Result<(), QueryError> {
        let Some(found) = self.find_order(id)? else { return self.check_all(Needs::Fills, &self.times_of_order(id)?) };
        let source = found.source;
        let order = self.verified(found)?;
        let since_entry = order.created_ns.max(*times_ns.start())..=*times_ns.end();
        if order.totals.is_none() {
            self.check(source.progress.gaps.iter().copied().chain(evicted(source, Needs::Fills)), &since_entry)
        } else if !order.filled.is_zero() {
            // An order with totals has no fill in a gap, but its fills may have been evicted.
            self.check(evicted(source, Needs::Fills), &since_entry)
        } else {
            Ok(())
        }
    }

    /// Fails if any source may lack rows within `times_ns`.
    fn check_all(&self, needs: Needs, times_ns: &RangeInclusive<u64>) -> Result<(), QueryError> {
        self.sources.iter().try_for_each(|source| self.check_caught_up(source, times_ns))?;
        let gaps = self.sources.iter().flat_map(|it| it.progress.gaps.iter().copied().chain(lacking_rows(it, needs)));
        self.check(gaps, times_ns)
    }

    fn check_caught_up(&self, source: &Source, times_ns: &RangeInclusive<u64>) -> Result<(), QueryError> {
        match source.absence {
            Some(Absence::Open { user, since_ns }) if since_ns.max(self.horizon_ns) <= *times_ns.end() => {
                Err(QueryError::Behind { user, since_ns })
            }
            _ => Ok(()),
        }
    }

    /// Fails with the newest gap that overlaps `times_ns`.
    fn check(&self, gaps: impl IntoIterator<Item = Gap>, times_ns: &RangeInclusive<u64>) -> Result<(), QueryError> {
        let from_ns = self.horizon_ns.max(*times_ns.start());
        let overlaps = |gap: &Gap| gap.from_ns.max(from_ns) <= gap.to_ns.min(*times_ns.end());
        match gaps.into_iter().filter(overlaps).max_by_key(|gap| gap.to_ns) {
            Some(gap) => Err(QueryError::Gap(gap)),
            None => Ok(()),
        }
    }

    /// Subtracts an order's broken trades. Fails if its end may be void, or it may have changed since it was stored.
    fn verified(&self, Found { row: mut order, source }: Found<'_, Order>) -> Result<Order, QueryError> {
        match (order.done_ns(), source.absence) {
            (Some(done_ns), _) => {
                // An absence begins before the key's last message if a trade of that time can have been broken.
                let at_end = done_ns..=done_ns;
                self.check_caught_up(source, &at_end)?;
                self.check(source.progress.in_doubt.into_iter().chain(closed_gap(source)), &at_end)?;
            }
            (None, Some(Absence::Open { user, since_ns })) => return Err(QueryError::Behind { user, since_ns }),
            (None, Some(Absence::Closed(gap))) => return Err(QueryError::Gap(gap)),
            (None, None) => {}
        }
        if let Some(session) = source.session
            && !order.filled.is_zero()
        {
            for broken in self.tables.broken_fills(session, order.id, order.id)? {
                // Both quantities come from the file, so their relation is not asserted.
                order.filled = order.filled.saturating_sub(broken.fill.quantity);
                if let Some(totals) = &mut order.totals {
                    totals.value -= broken.fill.value();
                }
            }
        }
        Ok(order)
    }
}

/// The period in which the size limit may have removed such rows.
fn evicted(source: &Source, needs: Needs) -> Option<Gap> {
    let to_ns = match needs {
        Needs::Orders => source.usage.unfilled_evicted_ns,
        Needs::Fills => source.usage.evicted_ns,
    };
    (to_ns != 0).then_some(Gap { from_ns: 0, to_ns })
}

/// The gaps of a source that are not in its [`Source::progress`].
fn lacking_rows(source: &Source, needs: Needs) -> impl Iterator<Item = Gap> {
    evicted(source, needs).into_iter().chain(closed_gap(source))
}

fn closed_gap(source: &Source) -> Option<Gap> {
    if let Some(Absence::Closed(gap)) = source.absence { Some(gap) } else { None }
}
