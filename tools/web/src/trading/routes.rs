//! The private REST endpoints.

use super::errors;
use super::history::{ENTRIES_MAX, Fill, Order, amount};
use super::products::Product;
use super::request::NewOrder;
use super::service::Service;
use super::signed::Signed;
use crate::request::echo;
use crate::rest::{Failure, Json, Reply, bad_request, parse_time};
use axum::Router;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query, State};
use axum::middleware::map_response_with_state;
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

const SECOND_NS: u64 = 1_000_000_000;

pub fn router(service: &Arc<Service>) -> Router {
    Router::new()
        .route("/orders", get(orders).post(enter).delete(cancel_all))
        .route("/orders/{name}", get(order).delete(cancel))
        .route("/fills", get(fills))
        .route("/accounts", get(accounts))
        .route("/fees", get(fees))
        .route_layer(map_response_with_state(Arc::clone(service), count))
        .with_state(Arc::clone(service))
}

async fn count(State(service): State<Arc<Service>>, response: Response) -> Response {
    service.metrics.responses.get_or_create(&[("status", response.status().as_u16())]).inc();
    response
}

/// The parameters of `DELETE /orders`. Ignoring another one would cancel more than the client meant.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CancelFilter {
    product_id: Option<String>,
}

/// The parameters of the lists.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Filter {
    product_id: Option<String>,
    status: Option<Status>,
    order_id: Option<u64>,
    limit: Option<usize>,
    start_date: Option<String>,
    end_date: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Status {
    Open,
    Done,
    All,
}

struct Selection {
    product: Option<Arc<Product>>,
    times_ns: RangeInclusive<u64>,
    limit: usize,
}

impl Selection {
    fn new(filter: &Filter, service: &Service) -> Result<Self, Failure> {
        let time = |text: &Option<String>| text.as_deref().map(parse_time).transpose();
        // The client filters within a second.
        let start_ns = time(&filter.start_date)?.map_or(0, |seconds| seconds.saturating_mul(SECOND_NS));
        let end_ns =
            time(&filter.end_date)?.map_or(u64::MAX, |seconds| seconds.saturating_add(1).saturating_mul(SECOND_NS));
        let product = filter.product_id.as_deref().map(|id| service.product(id)).transpose()?;
        Ok(Self { product, times_ns: start_ns..=end_ns, limit: filter.limit.unwrap_or(usize::MAX) })
    }

    fn has(&self, product: &Product, time_ns: u64) -> bool {
        self.product.as_ref().is_none_or(|wanted| wanted.id == product.id) && self.times_ns.contains(&time_ns)
    }
}

async fn enter(Signed { operation, body }: Signed) -> Reply {
    Ok(Json::of(&operation.enter(NewOrder::parse(&body)?).await?))
}

async fn order(Path(name): Path<String>, Signed { operation, .. }: Signed) -> Reply {
    let id = operation.resolve(&name).await?;
    let order =
        operation.read(|session| session.history.get(id).and_then(Order::json).ok_or_else(errors::order_not_found));
    Ok(Json::of(&order.await?))
}

async fn cancel(Path(name): Path<String>, Signed { operation, .. }: Signed) -> Reply {
    let id = operation.resolve(&name).await?;
    operation.cancel(id).await?;
    Ok(Json::of(&id.to_string()))
}

/// ccxt names the product in the body, and other clients in the query.
async fn cancel_all(query: Result<Query<CancelFilter>, QueryRejection>, Signed { operation, body }: Signed) -> Reply {
    let Query(mut filter) = query?;
    if !body.is_empty() {
        let from_body: CancelFilter =
            serde_json::from_slice(&body).map_err(|error| bad_request(echo(&error.to_string())))?;
        filter.product_id = from_body.product_id.or(filter.product_id);
    }
    let product = filter.product_id.map(|id| operation.service.product(&id)).transpose()?;
    let canceled = operation.cancel_all(product.as_deref()).await?;
    Ok(Json::of(&Vec::from_iter(canceled.iter().map(u64::to_string))))
}

async fn orders(query: Result<Query<Filter>, QueryRejection>, Signed { operation, .. }: Signed) -> Reply {
    let Query(filter) = query?;
    let selection = Selection::new(&filter, &operation.service)?;
    let status = filter.status.unwrap_or(Status::Open);
    let is_selected = |order: &&Order| {
        let has_status = status == Status::All || order.is_done() == (status == Status::Done);
        has_status && order.product.as_ref().is_some_and(|product| selection.has(product, order.created_ns))
    };
    let orders = operation.read(|session| {
        Ok(Vec::from_iter(
            session.history.orders().rev().filter(is_selected).take(selection.limit).filter_map(Order::json),
        ))
    });
    Ok(Json::of(&operation.charged(orders.await?)))
}

async fn fills(query: Result<Query<Filter>, QueryRejection>, Signed { operation, .. }: Signed) -> Reply {
    let Query(filter) = query?;
    let selection = Selection::new(&filter, &operation.service)?;
    let listed = operation.read(|session| {
        let fills = session.history.fills.iter().rev().filter(|fill| selection.has(&fill.product, fill.time_ns));
        let fills = fills.filter(|fill| filter.order_id.is_none_or(|id| id == fill.order_id));
        let limit = selection.limit.min(ENTRIES_MAX);
        let fills = Vec::from_iter(fills.take(limit));
        // A list must never look complete if it is not.
        let since_ns = fills.last().filter(|_| fills.len() == limit).map_or(0, |oldest| oldest.time_ns);
        let is_missing = |time_ns: &u64| *time_ns >= since_ns && selection.times_ns.contains(time_ns);
        let is_known_order = filter.order_id.is_some_and(|id| session.history.get(id).is_some());
        match session.history.unattributed_times().filter(is_missing).max() {
            Some(time_ns) if !is_known_order => {
                Err(errors::unlisted_fills(time_ns / SECOND_NS * SECOND_NS + SECOND_NS))
            }
            _ => Ok(Vec::from_iter(fills.into_iter().map(Fill::json))),
        }
    });
    Ok(Json::of(&operation.charged(listed.await?)))
}

/// Lists every currency of a funded product, because clients index the result by currency.
async fn accounts(Signed { operation, .. }: Signed) -> Reply {
    let balances = operation.balances().await?;
    let products = operation.service.venue.products.recent();
    let funded = products.all().filter(|product| product.fee_rates.is_some());
    let mut all: BTreeMap<_, _> =
        funded.flat_map(|it| [(it.base.clone(), [0; 2]), (it.quote.clone(), [0; 2])]).collect();
    all.extend(
        balances.iter().map(|it| (String::from_utf8_lossy(it.asset.trim_ascii_end()).into(), [it.total.0, it.held.0])),
    );
    let accounts = all.into_iter().map(|(code, [total, held])| {
        let available = amount(total.saturating_sub(held));
        json!({"id": code, "currency": code, "balance": amount(total), "hold": amount(held), "available": available})
    });
    Ok(Json::of(&accounts.collect::<Value>()))
}

/// Coinbase has one pair of rates for all products, so these are the highest.
async fn fees(Signed { operation, .. }: Signed) -> Reply {
    // A revoked key is refused here too.
    operation.read(|_| Ok(())).await?;
    let products = operation.service.venue.products.recent();
    let [maker, taker] = [false, true].map(|is_taker| products.all().map(|it| it.fee_rate(is_taker)).max());
    Ok(Json::of(&json!({"maker_fee_rate": maker, "taker_fee_rate": taker})))
}
