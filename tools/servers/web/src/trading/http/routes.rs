//! The private REST endpoints.

use super::lists;
use super::signed::Signed;
use crate::request::echo;
use crate::rest::{Failure, Json, Reply, bad_request};
use crate::trading::errors;
use crate::trading::operations::Operation;
use crate::trading::request::NewOrder;
use crate::trading::rows::amount;
use crate::trading::service::Service;
use axum::Router;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::middleware::map_response_with_state;
use axum::response::Response;
use axum::routing::{delete, get};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

pub fn router(service: &Arc<Service>) -> Router {
    let routes = [
        ("/orders", get(lists::orders).post(enter)),
        ("/orders/{name}", get(order).delete(cancel)),
        ("/fills", get(lists::fills)),
        ("/accounts", get(accounts)),
        ("/accounts/{id}", get(account)),
        ("/fees", get(fees)),
    ];
    // Libraries send `DELETE /orders/` for an empty id, which must not cancel every order.
    let mut router = Router::new().route("/orders", delete(cancel_all));
    for (path, methods) in routes {
        router = router.route(path, methods.clone()).route(&format!("{path}/"), methods);
    }
    router.route_layer(map_response_with_state(Arc::clone(service), count)).with_state(Arc::clone(service))
}

async fn count(State(service): State<Arc<Service>>, response: Response) -> Response {
    service.metrics.responses.get_or_create(&[("status", response.status().as_u16())]).inc();
    response
}

/// The parameters of `DELETE /orders`. Ignoring another one would cancel more than the client meant.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CancelFilter {
    /// A key has one profile.
    #[serde(rename = "profile_id")]
    _profile_id: Option<String>,
    /// The cache buster of the library copra.
    #[serde(rename = "no-cache")]
    _no_cache: Option<String>,
    product_id: Option<String>,
}

async fn enter(Signed { operation, body }: Signed) -> Reply {
    operation.enter(&NewOrder::parse(&body)?).await
}

async fn order(Path(name): Path<String>, Signed { operation, .. }: Signed) -> Reply {
    let order = operation.order(&name).await?;
    Ok(Json::of(&order.json().ok_or_else(|| errors::order_in_gap(&order))?))
}

async fn cancel(Path(name): Path<String>, Signed { operation, .. }: Signed) -> Reply {
    Ok(Json::of(&operation.cancel(&name).await?.to_string()))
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

async fn accounts(Signed { operation, .. }: Signed) -> Reply {
    let balances = balances(&operation).await?;
    operation.charge(balances.len() as u32);
    Ok(Json::of(&balances.iter().map(account_json).collect::<Value>()))
}

async fn account(Path(id): Path<String>, Signed { operation, .. }: Signed) -> Reply {
    let unknown = || Failure(StatusCode::NOT_FOUND, format!("no account has the id {}; give a currency", echo(&id)));
    Ok(Json::of(&account_json(balances(&operation).await?.get_key_value(&id).ok_or_else(unknown)?)))
}

/// The balance of one currency, in the units of `Amount`.
#[derive(Clone, Copy, Default)]
struct Funds {
    total: u128,
    held: u128,
}

fn account_json((code, &Funds { total, held }): (&String, &Funds)) -> Value {
    // Both amounts come from the stream, so their relation is not asserted.
    let available = amount(total.saturating_sub(held));
    json!({"id": code, "currency": code, "balance": amount(total), "hold": amount(held), "available": available})
}

/// The total and the held amount by currency. It has every currency of a funded product, because clients index it.
async fn balances(operation: &Operation) -> Result<BTreeMap<String, Funds>, Failure> {
    let balances = operation.balances().await?;
    let products = operation.service.venue.products.current();
    let funded = products.all().filter(|product| product.fee_rates.is_some());
    let mut all = BTreeMap::new();
    for product in funded {
        all.insert(product.base.clone(), Funds::default());
        all.insert(product.quote.clone(), Funds::default());
    }
    for balance in balances.iter() {
        let currency = String::from_utf8_lossy(balance.asset.trim_ascii_end()).into_owned();
        all.insert(currency, Funds { total: balance.total.0, held: balance.held.0 });
    }
    Ok(all)
}

/// Coinbase has one pair of rates for all products, so these are the highest.
async fn fees(Signed { operation, .. }: Signed) -> Reply {
    // A revoked key is refused here too.
    operation.read(|_| Ok(())).await?;
    let products = operation.service.venue.products.current();
    let [maker, taker] = [false, true].map(|is_taker| products.all().map(|it| it.fee_rate(is_taker)).max());
    Ok(Json::of(&json!({"maker_fee_rate": maker, "taker_fee_rate": taker})))
}
