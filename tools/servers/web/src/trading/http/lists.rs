//! `GET /orders` and `GET /fills`: their parameters, pages and cursors.

use super::signed::Signed;
use crate::request::echo;
use crate::rest::{Failure, Json, bad_request, parse_time_ns};
use crate::trading::errors;
use crate::trading::history::Gap;
use crate::trading::keys::KeyKind;
use crate::trading::operations::Operation;
use crate::trading::rows::{Fill, Order};
use crate::trading::store::{Cut, List, Page, Reader, Row, Statuses};
use axum::extract::Query;
use axum::extract::rejection::QueryRejection;
use axum::http::HeaderValue;
use axum::response::{IntoResponse, Response};
use std::convert::Infallible;
use std::ops::RangeInclusive;

/// The highest `limit` of a page, as at Coinbase.
const LIMIT_MAX: usize = 1_000;
/// The most open orders on a read-only key's page. One key can have as many.
const FIRM_OPEN_ORDERS_MAX: usize = 100_000;
const SECOND_NS: u64 = 1_000_000_000;

pub type Parameters = Result<Query<Vec<(String, String)>>, QueryRejection>;

#[derive(Debug)]
pub struct Filter {
    pub page: Page,
    has_limit: bool,
    /// `None` if only statuses are requested that no order has.
    pub statuses: Option<Statuses>,
    order_id: Option<u64>,
}

/// A page as JSON.
struct Listed {
    body: Json,
    /// `None` if the page is empty.
    ends: Option<PageEnds>,
    /// The gap at which the page ends early.
    cut_by: Option<Gap>,
}

struct PageEnds {
    newest_cursor: u64,
    oldest_cursor: u64,
    oldest_time_ns: u64,
}

pub async fn orders(parameters: Parameters, Signed { operation, .. }: Signed) -> Result<Response, Failure> {
    let mut filter = Filter::parse(&parameters?.0)?;
    check_product(&mut filter.page, &operation).await?;
    let Some(statuses) = filter.statuses else {
        operation.read(|_| Ok(())).await?;
        return Ok(Listed::orders(&[], None)?.body.into_response());
    };
    // Clients that do not page expect all open orders.
    if !filter.has_limit && statuses != Statuses::Done {
        filter.page.limit += if !operation.reads_firm() {
            operation.read(|session| Ok(session.history.live_count())).await?
        } else if statuses == Statuses::Open {
            FIRM_OPEN_ORDERS_MAX - LIMIT_MAX
        } else {
            0
        };
    }
    let list = List::Orders(statuses);
    let page = continued(list, &filter.page, &operation).await?;
    let is_in_memory = statuses == Statuses::Open && !operation.reads_firm();
    let from_memory = if is_in_memory { open_orders(&page, &operation).await? } else { None };
    let listed = match from_memory {
        Some(orders) => Listed::orders(&orders, None)?,
        None => {
            let query = move |reader: &Reader<'_, '_>| {
                Ok(Listed::orders(&reader.orders(&page, statuses)?, reader.cut_by.get()))
            };
            operation.query_history(query).await??
        }
    };
    Ok(listed.respond(list, filter.page, &operation))
}

pub async fn fills(parameters: Parameters, Signed { operation, .. }: Signed) -> Result<Response, Failure> {
    let mut filter = Filter::parse(&parameters?.0)?;
    check_product(&mut filter.page, &operation).await?;
    let order_id = filter.order_id;
    let partition = operation.partition().await?;
    let offset = operation.active_key.kind.trade_id_offset(partition);
    // A client may use a fill's id as a cursor, also one that it has saved before its key of 0.3.0 was replaced.
    let legacy_offset = KeyKind::Legacy.trade_id_offset(partition);
    for cursor in [&mut filter.page.after, &mut filter.page.before].into_iter().flatten() {
        if *cursor >= legacy_offset {
            *cursor -= legacy_offset;
        }
    }
    let list = List::Fills(order_id);
    let page = continued(list, &filter.page, &operation).await?;
    let query =
        move |reader: &Reader<'_, '_>| Ok(Listed::fills(&reader.fills(&page, order_id)?, reader.cut_by.get(), offset));
    let listed = operation.query_history(query).await?;
    Ok(listed.respond(list, filter.page, &operation))
}

async fn continued(list: List, page: &Page, operation: &Operation) -> Result<Page, Failure> {
    // The login loads a predecessor's cuts.
    operation.read(|_| Ok(())).await?;
    Ok(operation.active_key.lock().cuts.continued(list, page.clone()))
}

/// A page of the open orders, from memory. `None` if only the database has an order's totals.
async fn open_orders(page: &Page, operation: &Operation) -> Result<Option<Vec<Order>>, Failure> {
    let orders = operation.read(|session| {
        let live = session.history.live_orders().map(Ok::<_, Infallible>);
        let all = |_: &&Order| true;
        let Ok(orders) = if page.is_ascending() {
            page.take::<Order, _, _>(live, all)
        } else {
            page.take::<Order, _, _>(live.rev(), all)
        };
        Ok(Vec::from_iter(orders.into_iter().cloned()))
    });
    let orders = orders.await?;
    operation.charge(orders.len() as u32);
    Ok(if orders.iter().any(|order| order.has_broken_trade) { None } else { Some(orders) })
}

/// Replaces `BASE/QUOTE` by the product's id. A deleted product is valid for a key that has rows of it.
async fn check_product(page: &mut Page, operation: &Operation) -> Result<(), Failure> {
    let Some(id) = page.product_id.clone() else { return Ok(()) };
    match operation.service.product(&id) {
        Ok(product) => page.product_id = Some(product.id.clone()),
        Err(why) => {
            if !operation.query_history(move |reader| reader.has_product(&id)).await? {
                return Err(why);
            }
        }
    }
    Ok(())
}

impl Filter {
    /// Ignores empty values, and parameters that Coinbase does not define either, such as a cache buster.
    pub fn parse(parameters: &[(String, String)]) -> Result<Self, Failure> {
        let page = Page { product_id: None, times_ns: 0..=u64::MAX, after: None, before: None, limit: LIMIT_MAX };
        let mut this = Self { page, has_limit: false, statuses: None, order_id: None };
        let mut statuses = Vec::new();
        for (name, value) in parameters.iter().filter(|(_, value)| !value.is_empty()) {
            let invalid = |remedy: &str| bad_request(format!("{name} is {}; give {remedy}", echo(value)));
            let number = |remedy| value.parse::<u64>().map_err(|_| invalid(remedy));
            let period = || parse_period(value).ok_or_else(|| invalid("ISO 8601, or seconds since 1970"));
            let page = &mut this.page;
            match (name.as_str(), value.as_str()) {
                ("product_id", _) => page.product_id = Some(value.clone()),
                ("order_id", _) => this.order_id = Some(number("an order's id")?),
                ("after", _) => page.after = Some(number("the header CB-AFTER of a page")?),
                ("before", _) => page.before = Some(number("the header CB-BEFORE of a page")?),
                ("start_date", _) => page.times_ns = *period()?.start()..=*page.times_ns.end(),
                ("end_date", _) => page.times_ns = *page.times_ns.start()..=*period()?.end(),
                ("limit", _) => match value.parse::<usize>() {
                    Ok(limit @ 1..) => {
                        page.limit = limit.min(LIMIT_MAX);
                        this.has_limit = true;
                    }
                    _ => return Err(invalid(&format!("1 to {LIMIT_MAX}"))),
                },
                ("status", "open" | "pending" | "active" | "received") => statuses.push(Some(Statuses::Open)),
                ("status", "done" | "settled") => statuses.push(Some(Statuses::Done)),
                ("status", "all") => statuses.push(Some(Statuses::All)),
                // A rejected order gets an error, and no id.
                ("status", "rejected") => statuses.push(None),
                ("status", _) => return Err(invalid("open, done or all")),
                // Coinbase defines these, so a client would rely on their effect.
                ("sortedBy", order) if order != "created_at" => return Err(invalid("created_at")),
                ("sorting", order) if order != "desc" => return Err(invalid("desc, and page with `before`")),
                ("market_type", market) if market != "spot" => return Err(invalid("spot")),
                _ => {}
            }
        }
        if statuses.is_empty() {
            statuses.push(Some(Statuses::Open));
        }
        this.statuses =
            statuses.into_iter().flatten().reduce(|one, other| if one == other { one } else { Statuses::All });
        Ok(this)
    }
}

/// For the fuzzer: decodes any bytes as the parameters of a list, and asserts that its page is bounded.
#[doc(hidden)]
pub fn fuzz_list_parameters(bytes: &[u8]) {
    let query = String::from_utf8_lossy(bytes);
    let pairs = query.split('&').filter_map(|parameter| parameter.split_once('='));
    let parameters = Vec::from_iter(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())));
    if let Ok(filter) = Filter::parse(&parameters) {
        assert!((1..=LIMIT_MAX).contains(&filter.page.limit));
    }
}

/// The first and last nanosecond of a time as it is written: `12:00:00.123` is a whole millisecond.
fn parse_period(text: &str) -> Option<RangeInclusive<u64>> {
    let start_ns = parse_time_ns(text)?.clamp(0, u64::MAX.into()) as u64;
    let places = text.split_once('.').map_or(0, |(_, rest)| rest.bytes().take_while(u8::is_ascii_digit).count());
    let unit_ns = SECOND_NS / 10u64.pow(places.min(9) as u32);
    Some(start_ns..=start_ns.saturating_add(unit_ns - 1))
}

impl Listed {
    fn orders(orders: &[Order], cut_by: Option<Gap>) -> Result<Self, Failure> {
        let rows = orders.iter().map(|order| order.json().ok_or_else(|| errors::order_in_gap(order)));
        Ok(Self::new(Json::of(&rows.collect::<Result<Vec<_>, _>>()?), orders, cut_by))
    }

    fn fills(fills: &[Fill], cut_by: Option<Gap>, trade_id_offset: u64) -> Self {
        Self::new(Json::of(&Vec::from_iter(fills.iter().map(|fill| fill.json(trade_id_offset)))), fills, cut_by)
    }

    fn new(body: Json, rows: &[impl Row], cut_by: Option<Gap>) -> Self {
        let (Some(newest), Some(oldest)) = (rows.first(), rows.last()) else {
            return Self { body, ends: None, cut_by };
        };
        let ends = PageEnds {
            newest_cursor: newest.cursor(),
            oldest_cursor: oldest.cursor(),
            oldest_time_ns: oldest.time_ns(),
        };
        Self { body, ends: Some(ends), cut_by }
    }

    /// Adds the cursors to the response, and records the cut. Clients request the next page until a response has no
    /// cursor.
    fn respond(self, list: List, page: Page, operation: &Operation) -> Response {
        let mut response = self.body.into_response();
        if let Some(gap) = self.cut_by {
            response.headers_mut().insert("history-gap", errors::gap_period(gap).try_into().expect("it is ASCII"));
        }
        if let Some(ends) = self.ends {
            response.headers_mut().insert("cb-before", HeaderValue::from(ends.newest_cursor));
            response.headers_mut().insert("cb-after", HeaderValue::from(ends.oldest_cursor));
            let mut state = operation.active_key.lock();
            state.cuts.record(Cut { list, page, cursor: ends.oldest_cursor, time_ns: ends.oldest_time_ns });
            state.save_if_due();
        }
        response
    }
}
