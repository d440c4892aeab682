//! Orders, cancels and queries: each sends its OUCH requests, and waits for their outcome.

use super::account::{Account, REQUEST_TIMEOUT};
use super::errors;
use super::history::Order;
use super::products::Product;
use super::request::NewOrder;
use super::service::Service;
use super::session::{Session, Slot};
use crate::limits::Now;
use crate::rest::{Failure, bad_request};
use lockstep_record::Amount;
use lockstep_translator::terms::Terms;
use lockstep_translator::wire_client_id;
use lockstep_wire::ouch::outbound::{Balance, TradingTerms};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::time::Instant;

/// A list counts as one more request for so many entries, which take about as long to write as an order.
const ENTRIES_PER_REQUEST: usize = 20;

/// One admitted request.
pub struct Operation {
    pub service: Arc<Service>,
    account: Arc<Account>,
    deadline: Instant,
}

impl Drop for Operation {
    fn drop(&mut self) {
        self.service.requests.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Operation {
    pub fn new(service: Arc<Service>, account: Arc<Account>) -> Self {
        service.requests.fetch_add(1, Ordering::Relaxed);
        Self { service, account, deadline: Instant::now() + REQUEST_TIMEOUT }
    }

    /// Reads the session, once it is current.
    pub async fn read<T>(&self, read: impl FnMut(&mut Session) -> Result<T, Failure>) -> Result<T, Failure> {
        Ok(self.account.when_ready(self.deadline, read).await?.0)
    }

    /// Charges a long list to the key's rate limit.
    pub fn charged(&self, list: Vec<Value>) -> Vec<Value> {
        let now_ns = Now::read().monotonic_ns;
        let requests = &mut self.account.lock().requests;
        for _ in 0..list.len() / ENTRIES_PER_REQUEST {
            requests.take(now_ns);
        }
        list
    }

    /// Enters an order, or finds the one that has its `client_oid`. An IOC order is returned when it has ended.
    pub async fn enter(&self, mut request: NewOrder) -> Result<Value, Failure> {
        let client_id = request.client_oid.as_deref().map(wire_client_id);
        let product = self.service.product(&request.product_id)?;
        let size_may_differ = request.is_sell_by_funds();
        // A retry must find its order even if that would be refused now.
        let find = |session: &mut Session| Ok(client_id.and_then(|id| session.find(&id)));
        let (slot, epoch) = match self.account.when_ready(self.deadline, find).await? {
            (Some(slot), epoch) => (slot, epoch),
            (None, _) => self.send(&mut request, &product).await?,
        };
        let outcome = self.account.response(self.deadline, epoch, |session| {
            let id = match slot.get()? {
                Ok(id) => *id,
                Err(why) => return Some(Err(why.clone())),
            };
            let Some(order) = session.history.get_mut(id) else {
                // An error would say that it was never executed.
                return Some(Ok(json!({"id": id.to_string(), "client_oid": request.client_oid, "status": "done"})));
            };
            order.client_oid = request.client_oid.as_deref().map(Box::from);
            let is_same = order.product.as_ref().is_some_and(|own| {
                let price = order.entered_price.map(|units| own.price(units));
                own.id == product.id
                    && (request.repeats(order.is_buy, price, own.size(order.quantity)) || size_may_differ)
            });
            match order.json().filter(|_| is_same) {
                Some(json) => (order.is_done() || !order.is_immediate()).then_some(Ok(json)),
                None => Some(Err(bad_request(format!("order {id} has this client_oid, and other terms")))),
            }
        });
        outcome.await.unwrap_or_else(|| Err(errors::unknown_outcome()))
    }

    async fn send(&self, request: &mut NewOrder, product: &Product) -> Result<(Slot<u64>, u64), Failure> {
        let known = self.read(|session| Ok(session.known_terms(product.symbol))).await?;
        // Terms can change at any time, so only fresh ones refuse an order.
        let known = known.and_then(|values| checked(values, product).ok());
        let terms = match known.filter(|terms| request.convert(terms).is_ok()) {
            Some(terms) => terms,
            None => checked(self.query(|session| session.query_terms(product.symbol)).await?, product)?,
        };
        if request.is_sell_by_funds() {
            let available = if product.fee_rates.is_some() { Some(self.available(&product.base).await?) } else { None };
            request.size_from_funds(&terms, self.best_bid(product)?, available)?;
        }
        let entry = request.convert(&terms)?;
        let open_orders_max = self.service.config.open_orders_max as usize;
        let client_id = request.client_oid.as_deref().map(wire_client_id);
        let enter = |session: &mut Session| {
            if session.open_count() >= open_orders_max && client_id.and_then(|id| session.find(&id)).is_none() {
                return Err(bad_request(format!(
                    "this key has {open_orders_max} open orders, the most; cancel one first"
                )));
            }
            Ok(session.enter(&entry, request.client_oid.as_deref()))
        };
        self.account.when_ready(self.deadline, enter).await
    }

    fn best_bid(&self, product: &Product) -> Result<i64, Failure> {
        let hub = self.service.hub.lock();
        if !hub.is_live(Now::read()) {
            return Err(errors::not_sent("the market data is stale, so `funds` cannot be converted; give `size`"));
        }
        let book = hub.book().find(str::from_utf8(product.symbol.trim_ascii_end()).unwrap_or_default());
        let bid = book.and_then(|book| book.best_bid()).map(|level| level.price.0);
        bid.ok_or_else(|| errors::invalid_size("there is no bid at which `funds` could be converted"))
    }

    async fn available(&self, asset: &str) -> Result<Amount, Failure> {
        let balances = self.balances().await?;
        let balance = balances.iter().find(|it| it.asset.trim_ascii_end() == asset.as_bytes());
        let available = balance.map(|it| Amount(it.total.0.saturating_sub(it.held.0)));
        available.filter(|it| it.0 != 0).ok_or_else(errors::insufficient_funds)
    }

    pub async fn balances(&self) -> Result<Arc<[Balance]>, Failure> {
        self.query(|session| session.query_balances(Now::read().monotonic_ns)).await
    }

    async fn query<T: Clone>(&self, send: impl Fn(&mut Session) -> Slot<T>) -> Result<T, Failure> {
        let (slot, epoch) = self.account.when_ready(self.deadline, |session| Ok(send(session))).await?;
        let response = self.account.response(self.deadline, epoch, |_| slot.get().cloned()).await;
        response.unwrap_or_else(|| Err(errors::not_sent("the venue has not answered a query")))
    }

    /// The id of the order that a path names, as `ID` or `client:CLIENT_OID`. It waits for an order in flight.
    pub async fn resolve(&self, name: &str) -> Result<u64, Failure> {
        let Some(client_oid) = name.strip_prefix("client:") else {
            return name.parse().map_err(|_| errors::order_not_found());
        };
        let find =
            |session: &mut Session| session.find(&wire_client_id(client_oid)).ok_or_else(errors::order_not_found);
        let (slot, epoch) = self.account.when_ready(self.deadline, find).await?;
        let accepted = self.account.response(self.deadline, epoch, |session| {
            let Ok(id) = slot.get()? else { return Some(Err(errors::order_not_found())) };
            let Some(order) = session.history.get_mut(*id) else { return Some(Err(errors::already_done())) };
            order.client_oid = Some(client_oid.into());
            Some(Ok(*id))
        });
        accepted.await.unwrap_or_else(|| Err(errors::unknown_outcome()))
    }

    pub async fn cancel(&self, id: u64) -> Result<(), Failure> {
        let send = |session: &mut Session| match session.history.get(id).map(Order::is_done) {
            None => Err(errors::order_not_found()),
            Some(true) => Err(errors::already_done()),
            Some(false) => {
                session.cancel(id);
                Ok(())
            }
        };
        let ((), epoch) = self.account.when_ready(self.deadline, send).await?;
        let canceled = self.await_ends(vec![id], &[], epoch).await?;
        if canceled.is_empty() { Err(errors::already_done()) } else { Ok(()) }
    }

    /// Cancels all orders, also those in flight, of one product or all. Returns the ids of those that did not fill.
    pub async fn cancel_all(&self, product: Option<&Product>) -> Result<Vec<u64>, Failure> {
        let symbol = product.map(|it| it.symbol);
        let is_named = |order: &&Order| symbol.is_none() || order.product.as_ref().map(|it| it.symbol) == symbol;
        let send = |session: &mut Session| {
            let live = session.history.orders().filter(|order| !order.is_done());
            let ids = Vec::from_iter(live.filter(is_named).map(|order| order.id));
            ids.iter().for_each(|id| session.cancel(*id));
            Ok((ids, session.cancel_entering(symbol)))
        };
        let ((ids, entering), epoch) = self.account.when_ready(self.deadline, send).await?;
        self.await_ends(ids, &entering, epoch).await
    }

    /// Returns the ids of the orders that have not been filled completely.
    async fn await_ends(&self, mut ids: Vec<u64>, entering: &[Slot<u64>], epoch: u64) -> Result<Vec<u64>, Failure> {
        let are_answered = |_: &mut Session| entering.iter().all(|slot| slot.get().is_some()).then_some(());
        self.account.response(self.deadline, epoch, are_answered).await.ok_or_else(errors::unknown_outcome)?;
        ids.extend(entering.iter().filter_map(|slot| slot.get()?.as_ref().ok()));
        let mut canceled = Vec::new();
        let ended = self.account.response(self.deadline, epoch, |session| {
            for id in ids.extract_if(.., |id| session.history.get(*id).is_none_or(Order::is_done)) {
                canceled.extend(session.history.get(id).is_none_or(|order| order.unfilled() != 0).then_some(id));
            }
            ids.is_empty().then_some(())
        });
        ended.await.ok_or_else(errors::unknown_outcome)?;
        Ok(canceled)
    }
}

/// Checks that the venue and the feed agree on an instrument's scale, and that orders outlast this process.
fn checked(values: TradingTerms, product: &Product) -> Result<Terms, Failure> {
    if values.cancel_on_disconnect == b'Y' {
        return Err(bad_request(
            "this key's session has cancel-on-disconnect; ask the operator for a new key".to_owned(),
        ));
    }
    let terms = Terms::new(values, 0).filter(|terms| terms.scale() == product.scale);
    terms.ok_or_else(|| errors::not_sent("the product's definition is changing"))
}
