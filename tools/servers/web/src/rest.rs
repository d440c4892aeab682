//! The REST endpoints, and the upgrade to WebSocket.
//!
//! A handler copies what it needs under the hub's lock, and serialises it afterwards.

use crate::candles::{Candle, GRANULARITIES, HOUR};
use crate::definition::{Time, Units, currency};
use crate::hub::{Hub, SharedHub};
use crate::limits::Now;
use crate::messages::side;
use crate::outbox::Memory;
use crate::product::Product;
use crate::request::{RequestError, echo};
use crate::trades::TRADES_MAX;
use crate::websocket::{self, PrivateChannel};
use axum::body::{Body, Bytes};
use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query, Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::map_request_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use jiff::civil::DateTime;
use lockstep_runtime::notation::Decimal;
use lockstep_server_common::cpu_budget::CpuBudgets;
use lockstep_server_common::http::Connection;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};
use tungstenite::handshake::server::create_response_with_body;

/// After building a large response, the next build waits this many times as long.
const PAUSE_FACTOR: u32 = 9;
const TRADES_DEFAULT: usize = 100;
/// The most periods in a request for candles, as at Coinbase.
const PERIODS_MAX: u64 = 300;
const SPARK_LINE_HOURS: usize = 24;

/// The processor time for all requests that no key's rate limit covers.
#[derive(Clone)]
pub(crate) struct Budgets {
    pub market_data: Arc<CpuBudgets>,
    /// For health checks, the time, WebSocket handshakes and refusals, so that they never wait behind market data.
    pub cheap: Arc<CpuBudgets>,
}

#[derive(Clone)]
struct Api {
    hub: SharedHub,
    memory: Memory,
    memory_bytes_max: usize,
    builder: Arc<Mutex<Builder>>,
    budgets: Arc<CpuBudgets>,
    private: Option<Arc<dyn PrivateChannel>>,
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
    SparkLines,
    Book(String),
}

pub(crate) struct Json(Bytes);
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Failure(pub StatusCode, pub String);
pub(crate) type Reply = Result<Json, Failure>;

pub(crate) fn router(hub: &SharedHub, budgets: &Budgets, private: Option<Arc<dyn PrivateChannel>>) -> Router {
    let unknown_path = match private {
        None => "no such path; REST begins at /products, and trading has a port of its own if the venue offers it",
        Some(_) => {
            "no such path; trading has /orders, /fills, /accounts and /fees, and market data begins at /products"
        }
    };
    let builder = Builder { next_build: Instant::now(), built: HashMap::new() };
    let api = Api {
        hub: hub.clone(),
        memory: Memory::default(),
        memory_bytes_max: hub.lock().limits().memory_bytes_max / 4,
        builder: Arc::new(Mutex::new(builder)),
        budgets: Arc::clone(&budgets.market_data),
        private,
    };
    let cheap = map_request_with_state(Arc::clone(&budgets.cheap), meter);
    let market_data = map_request_with_state(Arc::clone(&budgets.market_data), meter);
    let mut router = Router::new()
        .route("/", get(upgrade))
        .fallback(async move || Failure(StatusCode::NOT_FOUND, unknown_path.to_owned()))
        .layer(cheap.clone());
    for (path, handler, budget) in [
        ("/ready", get(ready), &cheap),
        ("/time", get(time), &cheap),
        ("/currencies", get(currencies), &market_data),
        ("/products", get(products), &market_data),
        ("/products/spark-lines", get(spark_lines), &market_data),
        ("/products/{id}", get(product), &market_data),
        ("/products/{id}/candles", get(candles), &market_data),
        ("/products/{id}/stats", get(stats), &market_data),
        ("/products/{id}/book", get(book), &market_data),
        ("/products/{id}/ticker", get(ticker), &market_data),
        ("/products/{id}/trades", get(trades), &market_data),
    ] {
        let handler = handler.layer(budget.clone());
        // Some Coinbase libraries append a slash.
        router = router.route(path, handler.clone()).route(&format!("{path}/"), handler);
    }
    router.with_state(api)
}

async fn meter(
    State(budgets): State<Arc<CpuBudgets>>,
    Extension(connection): Extension<Arc<Connection>>,
    request: Request,
) -> Request {
    connection.meter(&budgets).await;
    request
}

async fn upgrade(
    State(api): State<Api>,
    Extension(connection): Extension<Arc<Connection>>,
    mut request: Request,
) -> Result<Response, Failure> {
    let response = create_response_with_body(&request, Body::empty)
        .map_err(|error| bad_request(format!("/ is the WebSocket endpoint, and REST begins at /products: {error}")))?;
    // A proxy may have used this connection for another client's signed requests.
    connection.end_authentication();
    // A key needs no subscriber's slot, but it is presented only after the handshake.
    if !connection.admission.subscribe() && api.private.is_none() {
        return Err(unavailable("too many WebSocket connections"));
    }
    let upgrade = hyper::upgrade::on(&mut request);
    tokio::spawn(async move {
        if let Ok(upgraded) = upgrade.await {
            websocket::serve(upgraded, &api.hub, &api.budgets, api.private, &connection).await;
        }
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
    Ok(Json::of(&product.definition.json(product.status(hub.book()))))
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

async fn stats(State(api): State<Api>, Path(id): Path<String>) -> Reply {
    let hub = api.hub.lock();
    let product = find(&hub, &id)?;
    check_live(&hub)?;
    let ticker = product.ticker(hub.book(), Now::read());
    drop(hub);
    Ok(Json::of(&json!({
        "open": ticker.open_24h,
        "high": ticker.high_24h,
        "low": ticker.low_24h,
        "last": ticker.price,
        "volume": ticker.volume_24h,
        "window_start": ticker.window_start,
    })))
}

async fn spark_lines(State(api): State<Api>) -> Reply {
    api.large(Large::SparkLines).await
}

#[derive(Deserialize)]
struct CandlesQuery {
    granularity: Option<u64>,
    start: Option<String>,
    end: Option<String>,
}

async fn candles(
    State(api): State<Api>,
    Path(id): Path<String>,
    query: Result<Query<CandlesQuery>, QueryRejection>,
) -> Reply {
    let Query(query) = query?;
    let period = query.granularity.unwrap_or(GRANULARITIES[0]);
    if !GRANULARITIES.contains(&period) {
        return Err(bad_request(format!("granularity {period} is not served; use one of {GRANULARITIES:?}")));
    }
    // Coinbase ignores either bound without the other.
    let (starts, count) = match query.start.zip(query.end) {
        Some((start, end)) => {
            let start = parse_seconds(&start)?;
            let end = parse_seconds(&end)?;
            if end.checked_sub(start).is_none_or(|length| length > PERIODS_MAX * period) {
                return Err(bad_request(format!("`end` must be 0 to {PERIODS_MAX} periods after `start`")));
            }
            (start..=end, usize::MAX)
        }
        None => (0..=u64::MAX, PERIODS_MAX as usize),
    };
    api.check_memory()?;
    let hub = api.hub.lock();
    let product = find(&hub, &id)?;
    check_live(&hub)?;
    let candles = product.trades.candles.newest(period, &starts, count);
    let units = product.definition.units();
    drop(hub);
    Ok(Json(api.memory.serialise(&rows(&candles, units))))
}

/// Nanoseconds since the Unix epoch, from seconds or from ISO 8601. A time without an offset is in UTC.
pub(crate) fn parse_time_ns(text: &str) -> Option<i128> {
    if let Ok(seconds) = text.parse::<Decimal>() {
        return Some(seconds.to_units::<u64>(-9).ok()?.into());
    }
    if let Ok(time) = text.parse::<jiff::Timestamp>() {
        return Some(time.as_nanosecond());
    }
    let in_utc: DateTime = text.trim_end_matches('Z').parse().ok()?;
    Some(in_utc.duration_since(DateTime::constant(1970, 1, 1, 0, 0, 0, 0)).as_nanos())
}

fn parse_seconds(text: &str) -> Result<u64, Failure> {
    if let Ok(seconds) = text.parse() {
        return Ok(seconds);
    }
    let invalid = || bad_request(format!("{} is not a time; use ISO 8601 or seconds since 1970", echo(text)));
    let time_ns = parse_time_ns(text).ok_or_else(invalid)?;
    u64::try_from(time_ns / 1_000_000_000).map_err(|_| invalid())
}

/// Unlike all its other prices, those of Coinbase's candles are JSON numbers.
fn rows(candles: &[Candle], units: Units) -> Value {
    let number = |decimal: Decimal| decimal.to_string().parse::<f64>().ok();
    let row = |it: &Candle| {
        let [low, high, open, close] = [it.low, it.high, it.open, it.close].map(|price| number(units.price(price)));
        json!([it.start, low, high, open, close, number(units.size(it.volume))])
    };
    candles.iter().map(row).collect()
}

#[derive(Deserialize)]
struct TradesQuery {
    limit: Option<usize>,
    /// Coinbase's pages run from new to old: `after` selects lower trade ids, `before` higher ones.
    after: Option<u64>,
    before: Option<u64>,
}

#[derive(Serialize)]
struct TradeRow {
    trade_id: u64,
    side: Option<&'static str>,
    price: Decimal,
    size: Decimal,
    time: Time,
    itch_sequence: u64,
}

async fn trades(
    State(api): State<Api>,
    Path(id): Path<String>,
    query: Result<Query<TradesQuery>, QueryRejection>,
) -> Result<Response, Failure> {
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
    let mut page: Vec<_> = product
        .trades
        .newest_first()
        .copied()
        .filter(|trade| query.after.is_none_or(|after| trade.match_number < after))
        .filter(|trade| query.before.is_none_or(|before| trade.match_number > before))
        .collect();
    drop(hub);
    if query.before.is_some() {
        // The page is the one next to the cursor.
        page.drain(..page.len().saturating_sub(limit));
    }
    page.truncate(limit);
    let body = page.iter().map(|trade| TradeRow {
        trade_id: trade.match_number,
        side: trade.maker.map(|(_, is_buy)| side(is_buy)),
        price: units.price(trade.price),
        size: units.size(trade.size),
        time: Time(trade.time),
        itch_sequence: trade.itch_number,
    });
    let mut response = Json(api.memory.serialise(&body.collect::<Vec<_>>())).into_response();
    // Clients request the next page until a response has no cursor.
    if let Some((newest, oldest)) = page.first().zip(page.last()) {
        let headers = response.headers_mut();
        headers.insert("cb-before", HeaderValue::from(newest.match_number));
        headers.insert("cb-after", HeaderValue::from(oldest.match_number));
        headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("cb-before, cb-after"));
    }
    Ok(response)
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
        match what {
            Large::Book(id) => return self.book(id, usize::MAX),
            Large::SparkLines => return self.spark_lines(),
            Large::Products | Large::Currencies => {}
        }
        let hub = self.hub.lock();
        check_ready(&hub)?;
        let copy = |product: &Product| (product.definition.clone(), product.status(hub.book()));
        let products: Vec<_> = hub.products().map(copy).collect();
        drop(hub);
        let list: Value = if *what == Large::Products {
            products.iter().map(|(product, status)| product.json(*status)).collect()
        } else {
            let codes = products.iter().flat_map(|(product, _)| product.currencies());
            codes.collect::<BTreeSet<_>>().iter().map(|code| currency(code)).collect()
        };
        Ok(self.memory.serialise(&list))
    }

    fn spark_lines(&self) -> Result<Bytes, Failure> {
        let hub = self.hub.lock();
        check_live(&hub)?;
        let hours = |it: &Product| it.trades.candles.newest(HOUR, &(0..=u64::MAX), SPARK_LINE_HOURS);
        let lines: Vec<_> =
            hub.products().map(|it| (it.definition.id.clone(), hours(it), it.definition.units())).collect();
        drop(hub);
        let lines: BTreeMap<_, _> = lines.into_iter().map(|(id, candles, units)| (id, rows(&candles, units))).collect();
        Ok(self.memory.serialise(&lines))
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

pub(crate) fn bad_request(message: String) -> Failure {
    Failure(StatusCode::BAD_REQUEST, message)
}

pub(crate) fn unavailable(message: &str) -> Failure {
    Failure(StatusCode::SERVICE_UNAVAILABLE, message.to_owned())
}

impl Json {
    /// For small responses, whose memory is not counted.
    pub(crate) fn of(value: &impl Serialize) -> Self {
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
