//! Orders, cancels and queries: each sends its OUCH requests, and waits for their outcome.

use super::active_key::{ActiveKey, REQUEST_TIMEOUT, State};
use super::early_cancels::{self, Target};
use super::errors;
use super::history::{Firm, Watch};
use super::keys::KeyKind;
use super::products::{Prices, Product};
use super::request::{Entry, NewOrder};
use super::rows::Order;
use super::service::Service;
use super::session::{Found, Phase, Session, Slot};
use super::store::{QueryError, Reader};
use crate::limits::Now;
use crate::rest::{Failure, Json, Reply, bad_request};
use lockstep_record::Amount;
use lockstep_record::ouch::flag;
use lockstep_server_common::translator::terms::Terms;
use lockstep_server_common::translator::wire_client_id;
use lockstep_wire::ouch::outbound::{Balance, TradingTerms};
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// A query counts as one more request for so many rows, which take about as long as an order.
const ROWS_PER_REQUEST: u32 = 20;
/// How long a read-only key's query waits for the other keys of its firm to log in and catch up.
const FIRM_KEYS_TIMEOUT: Duration = Duration::from_secs(2);
const FIRM_RETRY_PAUSE: Duration = Duration::from_millis(20);
const CLIENT_PREFIX: &str = "client:";

/// One admitted request.
pub struct Operation {
    pub service: Arc<Service>,
    pub active_key: Arc<ActiveKey>,
    /// A cancel reads at most one order from the database, so the debt of earlier lists does not apply to it.
    is_cancel: bool,
    deadline: Instant,
}

impl Drop for Operation {
    fn drop(&mut self) {
        self.service.requests.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Operation {
    pub fn new(service: Arc<Service>, active_key: Arc<ActiveKey>, is_cancel: bool) -> Self {
        service.requests.fetch_add(1, Ordering::Relaxed);
        Self { service, active_key, is_cancel, deadline: Instant::now() + REQUEST_TIMEOUT }
    }

    /// Reads the session, once it is current.
    pub async fn read<T>(&self, read: impl FnMut(&mut Session) -> Result<T, Failure>) -> Result<T, Failure> {
        Ok(self.send(read).await?.0)
    }

    /// The venue's partition, which is certain only after a login.
    pub async fn partition(&self) -> Result<u8, Failure> {
        self.read(|_| Ok(())).await?;
        Ok(self.service.venue.products.current().partition)
    }

    /// Runs `send` once the session is ready. Also returns the connection's epoch, with which to wait for a response.
    async fn send<T>(&self, mut send: impl FnMut(&mut Session) -> Result<T, Failure>) -> Result<(T, u64), Failure> {
        self.active_key.when_ready(self.deadline, |state| send(&mut state.session)).await
    }

    /// Runs `query` on the database's thread, which has by then written all that the key has received.
    pub async fn query_history<T: Send + 'static>(
        &self,
        query: impl FnOnce(&Reader<'_, '_>) -> Result<T, QueryError> + Send + 'static,
    ) -> Result<T, Failure> {
        // A key has one query at a time, so that keys take turns, and each query is charged before the next.
        let _turn = timeout_at(self.deadline, self.active_key.querying.lock())
            .await
            .map_err(|_| errors::history_unavailable())?;
        if !self.is_cancel && self.active_key.lock().requests.is_in_debt(Now::read().monotonic_ns) {
            return Err(errors::rate_limited("this key's earlier lists are not paid yet"));
        }
        let store = &self.service.venue.store;
        let firm = if self.reads_firm() { Some(self.current_firm().await?) } else { None };
        let receiver = loop {
            // The login comes first, so that no permit is held while waiting for it.
            self.read(|_| Ok(())).await?;
            if !store.is_available() {
                return Err(errors::history_unavailable());
            }
            let permit =
                timeout_at(self.deadline, store.query_permit()).await.map_err(|_| errors::history_unavailable())?;
            let products = self.service.venue.products.current();
            let mut state = self.active_key.lock();
            if state.session.phase == Phase::Ready {
                state.save();
                let lease = state.lease.as_ref().ok_or_else(errors::history_unavailable)?;
                let active_key = Arc::clone(&self.active_key);
                // The thread charges the key, because a client that disconnects cancels this future.
                break lease.query(permit, products, firm, move |reader| {
                    let result = query(reader);
                    charge(&mut active_key.lock(), reader.read_count());
                    result
                });
            }
        };
        match timeout_at(self.deadline, receiver).await {
            Ok(Ok(Ok(result))) => Ok(result),
            Ok(Ok(Err(QueryError::Gap(gap)))) => Err(errors::history_gap(gap)),
            Ok(Ok(Err(QueryError::Behind { user, since_ns }))) => Err(errors::behind(user, since_ns)),
            _ => Err(errors::history_unavailable()),
        }
    }

    /// Whether queries of the history cover all keys of the firm.
    pub fn reads_firm(&self) -> bool {
        self.active_key.kind == KeyKind::ReadOnly
    }

    /// Has the venue list the firm's sessions. Those that are active keys here then submit their rows up to that point.
    async fn current_firm(&self) -> Result<Firm, Failure> {
        let firm = loop {
            match self.query(Session::query_firm).await? {
                Some(firm) => break firm,
                None if Instant::now() < self.deadline => sleep(FIRM_RETRY_PAUSE).await,
                None => return Err(errors::rate_limited("the venue limits the queries of a firm with many keys")),
            }
        };
        // The query reports a key that is not ready by then.
        let deadline = self.deadline.min(Instant::now() + FIRM_KEYS_TIMEOUT);
        for listed in &firm.sessions {
            let save = |state: &mut State| {
                let position = state.session.history.progress.position;
                match state.session.phase {
                    Phase::Refused(_) => {}
                    Phase::Ready if position.is_some_and(|it| it.number >= listed.next_number) => state.save(),
                    Phase::Ready => return None,
                    _ => {
                        state.is_wanted = true;
                        return None;
                    }
                }
                Some(())
            };
            for key in self.service.keys_of(listed.user) {
                key.until(deadline, save).await;
            }
        }
        Ok(firm)
    }

    pub fn charge(&self, rows: u32) {
        charge(&mut self.active_key.lock(), rows);
    }

    /// Enters an order, or finds the one that has its `client_oid`. An IOC order is returned when it has ended.
    pub async fn enter(&self, request: &NewOrder) -> Reply {
        let (found, epoch) = self.find_or_send(request).await?;
        // From here on the order may have been executed, so any other error than 504 would mislead.
        let (id, order) = match found {
            Found::InMemory(slot) => {
                let order = self.await_order(&slot, epoch).await.ok_or_else(errors::unknown_outcome)??;
                (order.id, Some(self.without_broken_trades(order).await.map_err(|_| errors::unknown_outcome())?))
            }
            Found::Stored(id) => {
                let stored = self.query_history(move |reader| match reader.order(id) {
                    Err(QueryError::Gap(_)) => Ok(None),
                    result => result,
                });
                (id, stored.await.map_err(|_| errors::unknown_outcome())?)
            }
        };
        let Some(mut order) = order else { return Err(errors::uncompared(id)) };
        let Some(product) = order.product.clone() else { return Err(errors::uncompared(id)) };
        // An id that no product has may be the one from before a rename.
        let is_same_product = product.id == request.product_id
            || self.service.product(&request.product_id).ok().is_none_or(|named| named.symbol == product.symbol);
        if !is_same_product || !request.repeats(&order, product.scale) {
            // A restatement has the present terms, which a trigger, the price band or a decrement may have changed.
            if order.is_restated && is_same_product && order.terms.is_buy == request.is_buy() {
                return Err(errors::uncompared(id));
            }
            return Err(bad_request(format!("order {id} has this client_oid, and other terms")));
        }
        self.name(&mut order, request.client_oid.as_deref());
        match order.json() {
            Some(json) => Ok(Json::of(&json)),
            None => Ok(Json::of(&json!({"id": id.to_string(), "client_oid": request.client_oid, "status": "done"}))),
        }
    }

    /// Returns the order that has the request's `client_oid`, or else sends a new one. A retry must find its order even
    /// if that would be refused now, so the search precedes every refusal.
    async fn find_or_send(&self, request: &NewOrder) -> Result<(Found, u64), Failure> {
        let client_id = request.client_oid.as_deref().map(wire_client_id);
        let find = |session: &Session| session.find(client_id.as_ref()?);
        if let (Some(found), epoch) = self.send(|session| Ok(find(session))).await? {
            return Ok((found, epoch));
        }
        let entry = self.prepare(request).await;
        let open_orders_max = self.service.config.open_orders_max as usize;
        let enter = |session: &mut Session| {
            if let Some(found) = find(session) {
                return Ok(found);
            }
            let entry = entry.clone()?;
            if session.open_count() >= open_orders_max {
                return Err(bad_request(format!(
                    "this key has {open_orders_max} open orders, the most; cancel one first"
                )));
            }
            Ok(session.enter(&entry, request.client_oid.as_deref()))
        };
        self.send(enter).await
    }

    /// Converts a request to its instrument's units, and checks it against the terms and the market. It sends no order.
    async fn prepare(&self, request: &NewOrder) -> Result<Entry, Failure> {
        let product = self.service.product(&request.product_id)?;
        let known = self.read(|session| Ok(session.known_terms(product.symbol))).await?;
        // Terms can change at any time, so only fresh ones refuse an order.
        let known = known.and_then(|values| checked(values, &product).ok());
        let terms = match known {
            Some(terms) if !request.is_sell_by_funds() && request.convert(&terms).is_ok() => terms,
            _ => checked(self.query(|session| session.query_terms(product.symbol)).await?, &product)?,
        };
        let mut entry = request.convert(&terms)?;
        if request.is_sell_by_funds() {
            let available = if product.fee_rates.is_some() { Some(self.available(&product.base).await?) } else { None };
            let bid = self.prices(&product, "`funds` cannot be converted; give `size`")?.best_bid;
            let bid = bid.ok_or_else(|| errors::invalid_size("there is no bid at which `funds` could be converted"))?;
            entry.size_from_funds(&terms, bid, available)?;
        }
        if entry.instructions.stop_price.is_some() {
            entry.check_stop(self.prices(&product, "`stop_price` cannot be checked")?)?;
        }
        Ok(entry)
    }

    /// The product's prices, including the key's own last trade. `consequence` completes the error for stale data.
    fn prices(&self, product: &Product, consequence: &str) -> Result<Prices, Failure> {
        let stale = || errors::not_sent(format_args!("the market data is stale, so {consequence}"));
        let prices = self.service.venue.products.prices(product).ok_or_else(stale)?;
        let own_trade = self.active_key.lock().session.last_trade(product.symbol);
        Ok(Prices { last_trade: prices.last_trade.max(own_trade), ..prices })
    }

    /// Waits until an order is rejected or accepted, and an IOC order has ended. `None` if that does not become known.
    async fn await_order(&self, slot: &Slot<Watch>, epoch: u64) -> Option<Result<Order, Failure>> {
        let check = |session: &mut Session| {
            let watch = match slot.get()? {
                Ok(watch) => watch,
                Err(why) => return Some(Err(why.clone())),
            };
            let order = watch.ended().or_else(|| session.history.get(watch.id))?;
            let is_pending = order.is_immediate() && !order.is_done();
            if is_pending { None } else { Some(Ok(order.clone())) }
        };
        self.active_key.response(self.deadline, epoch, check).await
    }

    /// Restores a `client_oid` of which the stream has only the hash.
    fn name(&self, order: &mut Order, client_oid: Option<&str>) {
        if order.client_oid.is_none() && client_oid.is_some() {
            order.client_oid = client_oid.map(Box::from);
            if let Some(live) = self.active_key.lock().session.history.live_mut(order.id) {
                live.client_oid = order.client_oid.clone();
            }
        }
    }

    /// Returns the order with its broken trades subtracted. Only the database has their fills.
    async fn without_broken_trades(&self, order: Order) -> Result<Order, Failure> {
        if order.has_broken_trade { self.stored_order(order.id).await } else { Ok(order) }
    }

    async fn stored_order(&self, id: u64) -> Result<Order, Failure> {
        self.query_history(move |reader| reader.order(id)).await?.ok_or_else(errors::order_not_found)
    }

    /// The part of a balance that no order holds. Fails if there is none.
    async fn available(&self, asset: &str) -> Result<Amount, Failure> {
        let balances = self.balances().await?;
        let balance = balances.iter().find(|it| it.asset.trim_ascii_end() == asset.as_bytes());
        match balance {
            Some(balance) if balance.total.0 > balance.held.0 => Ok(Amount(balance.total.0 - balance.held.0)),
            _ => Err(errors::insufficient_funds()),
        }
    }

    pub async fn balances(&self) -> Result<Arc<[Balance]>, Failure> {
        self.query(|session| session.query_balances(Now::read().monotonic_ns)).await
    }

    async fn query<T: Clone>(&self, send: impl Fn(&mut Session) -> Slot<T>) -> Result<T, Failure> {
        let (slot, epoch) = self.send(|session| Ok(send(session))).await?;
        let response = self.active_key.response(self.deadline, epoch, |_| slot.get().cloned()).await;
        response.unwrap_or_else(|| Err(errors::not_sent("the venue has not answered a query")))
    }

    /// The order that a path names, as `ID` or `client:CLIENT_OID`.
    pub async fn order(&self, name: &str) -> Result<Order, Failure> {
        let mut order = self.without_broken_trades(self.resolve(name).await?).await?;
        self.name(&mut order, name.strip_prefix(CLIENT_PREFIX));
        Ok(order)
    }

    /// Finds the order that a path names, and waits for it if it is in flight. A live order never needs the database.
    async fn resolve(&self, name: &str) -> Result<Order, Failure> {
        let Some(client_oid) = name.strip_prefix(CLIENT_PREFIX) else {
            let id = name.parse().map_err(|_| errors::order_not_found())?;
            return match self.read(|session| Ok(session.history.get(id).cloned())).await? {
                Some(order) => Ok(order),
                None => self.stored_order(id).await,
            };
        };
        let client_id = wire_client_id(client_oid);
        let (found, epoch) = self.send(|session| Ok(session.find(&client_id))).await?;
        match found {
            Some(Found::InMemory(slot)) => {
                let outcome = self.await_order(&slot, epoch).await.ok_or_else(errors::unknown_outcome)?;
                outcome.map_err(|_rejected| errors::order_not_found())
            }
            Some(Found::Stored(id)) => self.stored_order(id).await,
            None => self
                .query_history(move |reader| reader.named_order(&client_id))
                .await?
                .ok_or_else(errors::order_not_found),
        }
    }

    /// Cancels the order that a path names, and returns its id.
    pub async fn cancel(&self, name: &str) -> Result<u64, Failure> {
        let target = match name.strip_prefix(CLIENT_PREFIX) {
            Some(client_oid) => Target::Named(wire_client_id(client_oid)),
            None => Target::Id(name.parse().map_err(|_| errors::order_not_found())?),
        };
        if let Some(watches) = early_cancels::cancel(&self.active_key, target, self.deadline).await? {
            return canceled_ids(&watches).pop().ok_or_else(errors::already_done);
        }
        let id = self.resolve(name).await?.id;
        if lockstep_runtime::injected::has("api-drops-cancels") {
            return Ok(id);
        }
        let cancel = |session: &mut Session| {
            let watch = match session.history.watch(id) {
                Some(watch) if watch.ended().is_none() => watch.clone(),
                _ => return Err(errors::already_done()),
            };
            session.cancel(id);
            Ok(watch)
        };
        let (watch, epoch) = self.send(cancel).await?;
        self.await_ends(vec![watch], epoch).await?.pop().ok_or_else(errors::already_done)
    }

    /// Cancels all orders, also those in flight, of one product or all. Returns the ids of those that did not fill.
    pub async fn cancel_all(&self, product: Option<&Product>) -> Result<Vec<u64>, Failure> {
        let symbol = product.map(|it| it.symbol);
        let target = Target::All(symbol);
        if let Some(watches) = early_cancels::cancel(&self.active_key, target, self.deadline).await? {
            return Ok(canceled_ids(&watches));
        }
        let cancel = |session: &mut Session| {
            let watches = target.live_orders(&session.history);
            for watch in &watches {
                session.cancel(watch.id);
            }
            Ok((watches, session.cancel_entering(symbol)))
        };
        let ((mut watches, entering), epoch) = self.send(cancel).await?;
        let are_answered = |_: &mut Session| entering.iter().all(|slot| slot.get().is_some()).then_some(());
        self.active_key.response(self.deadline, epoch, are_answered).await.ok_or_else(errors::unknown_outcome)?;
        watches.extend(entering.iter().filter_map(|slot| slot.get()?.clone().ok()));
        self.await_ends(watches, epoch).await
    }

    /// Waits until all these orders have ended. Returns the ids of those that have not been filled completely.
    async fn await_ends(&self, watches: Vec<Watch>, epoch: u64) -> Result<Vec<u64>, Failure> {
        let have_ended = |_: &mut Session| watches.iter().rev().all(|watch| watch.ended().is_some()).then_some(());
        self.active_key.response(self.deadline, epoch, have_ended).await.ok_or_else(errors::unknown_outcome)?;
        Ok(canceled_ids(&watches))
    }
}

/// The ids of the orders that were cancelled before they were fully filled.
fn canceled_ids(watches: &[Watch]) -> Vec<u64> {
    let ended = watches.iter().filter_map(Watch::ended);
    Vec::from_iter(ended.filter(|order| !order.unfilled().is_zero()).map(|order| order.id))
}

/// Charges rows to a key's rate limit, which can go into debt.
fn charge(state: &mut State, rows: u32) {
    state.requests.charge(rows / ROWS_PER_REQUEST, Now::read().monotonic_ns);
}

/// Checks that the venue and the feed agree on an instrument's scale, and that orders outlast this process.
fn checked(values: TradingTerms, product: &Product) -> Result<Terms, Failure> {
    if values.cancel_on_disconnect == flag::YES {
        return Err(bad_request(
            "this key's session has cancel-on-disconnect; ask the operator for a new key".to_owned(),
        ));
    }
    match Terms::new(values, 0) {
        Some(terms) if terms.scale() == product.scale => Ok(terms),
        _ => Err(errors::not_sent("the product's definition is changing")),
    }
}
