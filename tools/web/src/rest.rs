//! The REST endpoints, and the upgrade to WebSocket.
//!
//! A handler copies what it needs under the hub's lock, and serialises it afterwards.

use crate::definition::Time;
use crate::hub::{Hub, SharedHub};
use crate::limits::Now;
use crate::messages::side;
use crate::outbox::Memory;
use crate::product::Product;
use crate::request::{RequestError, echo};
use crate::trades::TRADES_MAX;
use crate::websocket;
use axum::body::{Body, Bytes};
use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query, Request, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep_until};
use tungstenite::handshake::server::create_response_with_body;

/// After building a large response, the next build waits this many times as long.
const PAUSE_FACTOR: u32 = 9;
const TRADES_DEFAULT: usize = 100;

/// One of the allowed connections. A WebSocket keeps that of its HTTP connection.
pub(crate) type ConnectionPermit = Arc<OwnedSemaphorePermit>;

#[derive(Clone)]
struct Api {
    hub: SharedHub,
    memory: Memory,
    memory_bytes_max: usize,
    builder: Arc<Mutex<Builder>>,
    websockets: Arc<Semaphore>,
}

/// Builds the responses whose size has no small limit, one at a time.
struct Builder {
    next_build: Instant,
    /// The latest response of each kind, and when its build began.
    built: HashMap<Large, (Instant, Bytes)>,
}

#[derive(Clone, PartialEq, Eq, Hash)]
enum Large {
    Products,
    Currencies,
    Book(String),
}

struct Json(Bytes);
struct Failure(StatusCode, String);
type Reply = Result<Json, Failure>;

pub(crate) fn router(hub: &SharedHub, websockets_max: u32) -> Router {
    let builder = Builder { next_build: Instant::now(), built: HashMap::new() };
    let api = Api {
        hub: hub.clone(),
        memory: Memory::default(),
        memory_bytes_max: hub.lock().limits().memory_bytes_max / 4,
        builder: Arc::new(Mutex::new(builder)),
        websockets: Arc::new(Semaphore::new(websockets_max as usize)),
    };
    Router::new()
        .route("/", get(upgrade))
        .route("/ready", get(ready))
        .route("/time", get(time))
        .route("/currencies", get(currencies))
        .route("/products", get(products))
        .route("/products/{id}", get(product))
        .route("/products/{id}/book", get(book))
        .route("/products/{id}/ticker", get(ticker))
        .route("/products/{id}/trades", get(trades))
        .fallback(async || Failure(StatusCode::NOT_FOUND, "no such path; REST begins at /products".to_owned()))
        .with_state(api)
}

async fn upgrade(
    State(api): State<Api>,
    Extension(permit): Extension<ConnectionPermit>,
    mut request: Request,
) -> Result<Response, Failure> {
    let response = create_response_with_body(&request, Body::empty)
        .map_err(|error| bad_request(format!("/ is the WebSocket endpoint, and REST begins at /products: {error}")))?;
    let slot = Arc::clone(&api.websockets).try_acquire_owned();
    let slot = slot.map_err(|_| unavailable("too many WebSocket connections"))?;
    let upgrade = hyper::upgrade::on(&mut request);
    tokio::spawn(async move {
        if let Ok(upgraded) = upgrade.await {
            websocket::serve(upgraded, &api.hub).await;
        }
        drop((slot, permit));
    });
    Ok(response)
}

async fn ready(State(api): State<Api>) -> Reply {
    check_live(&api.hub.lock())?;
    Ok(Json::of(&json!({ "ready": true })))
}

async fn time() -> Json {
    let now = Now::read().unix_ns;
    let epoch = (now / 1_000_000) as f64 / 1e3;
    Json::of(&json!({ "iso": Time(now), "epoch": epoch }))
}

async fn currencies(State(api): State<Api>) -> Reply {
    api.large(Large::Currencies).await
}

async fn products(State(api): State<Api>) -> Reply {
    api.large(Large::Products).await
}

async fn product(State(api): State<Api>, Path(id): Path<String>) -> Reply {
    let hub = api.hub.lock();
    let product = find(&hub, &id)?;
    Ok(Json::of(&product.definition.json(product.state(hub.book()))))
}

#[derive(Deserialize)]
struct BookQuery {
    level: Option<u8>,
}

async fn book(
    State(api): State<Api>,
    Path(id): Path<String>,
    query: Result<Query<BookQuery>, QueryRejection>,
) -> Reply {
    match query?.level.unwrap_or(1) {
        1 => Ok(Json(api.book(&id, 1)?)),
        2 => api.large(Large::Book(id)).await,
        level => Err(bad_request(format!("level {level} is not served; use 1 or 2"))),
    }
}

async fn ticker(State(api): State<Api>, Path(id): Path<String>) -> Reply {
    let hub = api.hub.lock();
    let product = find(&hub, &id)?;
    check_live(&hub)?;
    let ticker = product.ticker(hub.book(), Now::read());
    let time = product.trades.last().map(|trade| Time(trade.time));
    drop(hub);
    Ok(Json::of(&json!({
        "trade_id": ticker.trade_id,
        "price": ticker.price,
        "size": ticker.last_size,
        "time": time,
        "bid": ticker.best_bid,
        "ask": ticker.best_ask,
        "volume": ticker.volume_24h,
        "window_start": ticker.window_start,
    })))
}

#[derive(Deserialize)]
struct TradesQuery {
    limit: Option<usize>,
    /// Coinbase's pages run from new to old: `after` selects lower trade ids, `before` higher ones.
    after: Option<u64>,
    before: Option<u64>,
}

async fn trades(
    State(api): State<Api>,
    Path(id): Path<String>,
    query: Result<Query<TradesQuery>, QueryRejection>,
) -> Reply {
    let Query(query) = query?;
    let limit = query.limit.unwrap_or(TRADES_DEFAULT);
    if !(1..=TRADES_MAX).contains(&limit) {
        return Err(bad_request(format!("limit {limit} is outside 1 to {TRADES_MAX}")));
    }
    api.check_memory()?;
    let hub = api.hub.lock();
    let product = find(&hub, &id)?;
    check_live(&hub)?;
    let units = product.definition.units();
    let mut page: Vec<_> = (product.trades.newest_first().copied())
        .filter(|trade| query.after.is_none_or(|after| trade.match_number < after))
        .filter(|trade| query.before.is_none_or(|before| trade.match_number > before))
        .collect();
    drop(hub);
    if query.before.is_some() {
        // The page is the one next to the cursor.
        page.drain(..page.len().saturating_sub(limit));
    }
    let page = page.iter().take(limit).map(|trade| {
        json!({
            "trade_id": trade.match_number,
            "side": trade.maker.map(|(_, is_buy)| side(is_buy)),
            "price": units.price(trade.price),
            "size": units.size(trade.size),
            "time": Time(trade.time),
            "itch_sequence": trade.itch_number,
        })
    });
    Ok(Json(api.memory.serialise(&page.collect::<Value>())))
}

impl Api {
    /// One build serves all requests that were waiting when it began, and builds take a tenth of one core at most.
    async fn large(self, what: Large) -> Reply {
        let requested = Instant::now();
        let mut builder = Arc::clone(&self.builder).lock_owned().await;
        if let Some((_, text)) = builder.built.get(&what).filter(|(at, _)| *at > requested) {
            return Ok(Json(text.clone()));
        }
        sleep_until(builder.next_build).await;
        // The task owns the guard, so a client that disconnects does not escape the pause.
        let task = tokio::task::spawn_blocking(move || {
            self.check_memory()?;
            let began = Instant::now();
            let text = self.build(&what)?;
            builder.next_build = Instant::now() + began.elapsed() * PAUSE_FACTOR;
            builder.built.insert(what, (began, text.clone()));
            // Only responses that clients have not read may exhaust the memory.
            if self.memory.bytes() > self.memory_bytes_max / 2 {
                builder.built.clear();
            }
            Ok(Json(text))
        });
        task.await.unwrap_or_else(|_| Err(unavailable("the server is stopping")))
    }

    fn build(&self, what: &Large) -> Result<Bytes, Failure> {
        if let Large::Book(id) = what {
            return self.book(id, usize::MAX);
        }
        let hub = self.hub.lock();
        check_ready(&hub)?;
        let copy = |product: &Product| (product.definition.clone(), product.state(hub.book()));
        let products: Vec<_> = hub.products().map(copy).collect();
        drop(hub);
        let list: Value = if *what == Large::Products {
            products.iter().map(|(product, state)| product.json(*state)).collect()
        } else {
            let codes = products.iter().flat_map(|(product, _)| product.currencies());
            let currency = |code| json!({ "id": code, "name": code, "status": "online", "details": {} });
            codes.collect::<BTreeSet<_>>().iter().map(currency).collect()
        };
        Ok(self.memory.serialise(&list))
    }

    fn book(&self, id: &str, depth: usize) -> Result<Bytes, Failure> {
        let mut hub = self.hub.lock();
        find(&hub, id)?;
        check_live(&hub)?;
        let book = hub.copy_book(id, depth, Now::read());
        drop(hub);
        Ok(self.memory.serialise(&book))
    }

    fn check_memory(&self) -> Result<(), Failure> {
        if self.memory.bytes() > self.memory_bytes_max {
            return Err(unavailable("too many responses are unsent; retry later"));
        }
        Ok(())
    }
}

fn find<'a>(hub: &'a Hub, id: &str) -> Result<&'a Product, Failure> {
    check_ready(hub)?;
    let unknown = || RequestError::Product(echo(id)).to_string();
    hub.product(id).ok_or_else(|| Failure(StatusCode::NOT_FOUND, unknown()))
}

fn check_ready(hub: &Hub) -> Result<(), Failure> {
    if !hub.has_reference_data() {
        return Err(unavailable(&RequestError::NotReady.to_string()));
    }
    Ok(())
}

fn check_live(hub: &Hub) -> Result<(), Failure> {
    check_ready(hub)?;
    if !hub.is_live(Now::read()) {
        return Err(unavailable("the market data is stale: no upstream node is live"));
    }
    Ok(())
}

fn bad_request(message: String) -> Failure {
    Failure(StatusCode::BAD_REQUEST, message)
}

fn unavailable(message: &str) -> Failure {
    Failure(StatusCode::SERVICE_UNAVAILABLE, message.to_owned())
}

impl Json {
    /// For small responses, whose memory is not counted.
    fn of(value: &impl Serialize) -> Self {
        Self(Memory::default().serialise(value))
    }
}

impl IntoResponse for Json {
    fn into_response(self) -> Response {
        let headers = [
            (header::CONTENT_TYPE, "application/json"),
            (header::CACHE_CONTROL, "no-store"),
            // The data is public, and a request carries no credentials.
            (header::ACCESS_CONTROL_ALLOW_ORIGIN, "*"),
        ];
        (headers, self.0).into_response()
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        (self.0, Json::of(&json!({ "message": self.1 }))).into_response()
    }
}

impl From<QueryRejection> for Failure {
    fn from(rejection: QueryRejection) -> Self {
        bad_request(echo(&rejection.body_text()))
    }
}
