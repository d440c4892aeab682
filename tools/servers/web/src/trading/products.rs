//! A copy of the hub's definitions and prices. An order never takes the hub's lock, which public clients keep busy.

use crate::hub::{Hub, Observer, SharedHub};
use crate::limits::Now;
use lockstep_record::{Quantity, Scale, Side};
use lockstep_runtime::notation::Decimal;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};

#[derive(Clone, Debug)]
pub struct Product {
    pub id: String,
    /// The venue's id of the instrument, which outlasts a change of `id` or `symbol`. `None` if it is not known.
    pub instrument: Option<u32>,
    pub symbol: [u8; 8],
    pub scale: Scale,
    pub base: String,
    pub quote: String,
    /// The maker's and the taker's fee rate, in millionths. `None` unless the product is funded.
    pub fee_rates: Option<[u32; 2]>,
}

impl Product {
    /// For the history of an instrument that has been deleted. Its currencies are not known.
    pub fn former(symbol: [u8; 8], scale: Scale) -> Self {
        let id = String::from_utf8_lossy(symbol.trim_ascii_end()).into_owned();
        Self { id, instrument: None, symbol, scale, base: String::new(), quote: String::new(), fee_rates: None }
    }

    pub fn price(&self, units: i64) -> Decimal {
        Decimal::price(units, self.scale)
    }

    pub fn size(&self, units: Quantity) -> Decimal {
        Decimal::quantity(units, self.scale)
    }

    pub fn fee_rate(&self, is_taker: bool) -> Decimal {
        Decimal::new(self.fee_rates.map_or(0, |rates| rates[usize::from(is_taker)]).into(), -6)
    }
}

#[derive(Debug, Default)]
pub struct Products {
    /// The hub's revision; 0 until the hub has been live, because a state file can lack newer instruments.
    pub revision: u64,
    pub partition: u8,
    by_id: HashMap<String, Arc<Product>>,
    by_symbol: HashMap<[u8; 8], Arc<Product>>,
    by_instrument: HashMap<u32, Arc<Product>>,
}

impl Products {
    pub fn new(products: impl IntoIterator<Item = Product>) -> Self {
        let by_symbol: HashMap<_, _> = products.into_iter().map(|it| (it.symbol, Arc::new(it))).collect();
        let by_id = by_symbol.values().map(|it| (it.id.clone(), Arc::clone(it))).collect();
        let by_instrument = by_symbol.values().filter_map(|it| Some((it.instrument?, Arc::clone(it)))).collect();
        Self { by_id, by_symbol, by_instrument, ..Self::default() }
    }

    fn of(hub: &Hub) -> Self {
        let products = hub.products().filter_map(|product| {
            let reference = &product.definition.reference;
            let [base, quote] = product.definition.currencies();
            Some(Product {
                id: product.definition.id.clone(),
                instrument: Some(reference.instrument),
                symbol: reference.stock,
                scale: Scale::new(reference.price_decimals, reference.quantity_exponent)?,
                base,
                quote,
                fee_rates: reference.extended.funding.map(|it| [it.maker_fee, it.taker_fee]),
            })
        });
        Self { revision: hub.revision(), partition: hub.partition.unwrap_or(0), ..Self::new(products) }
    }

    /// Finds a product by its id, or by `BASE/QUOTE`, which ccxt sends with a cancel.
    pub fn find(&self, id: &str) -> Option<&Arc<Product>> {
        if let Some(product) = self.by_id.get(id) {
            return Some(product);
        }
        if let Some(product) = self.by_id.get(&id.replace('/', "-")) {
            return Some(product);
        }
        let (base, quote) = id.split_once('/')?;
        let of_pair = self.all().filter(|product| product.base == base && product.quote == quote);
        of_pair.min_by_key(|product| product.id.len())
    }

    pub fn of_symbol(&self, symbol: [u8; 8]) -> Option<&Arc<Product>> {
        self.by_symbol.get(&symbol)
    }

    /// The product that `earlier` has become, if `instrument` still exists and has another id or symbol now.
    pub fn renamed(&self, earlier: &Product, instrument: Option<u32>) -> Option<&Arc<Product>> {
        let product = self.by_instrument.get(&instrument?)?;
        let has_changed = product.id != earlier.id || product.symbol != earlier.symbol;
        // After possible data loss, another instrument can get the id of a lost one.
        (has_changed && product.scale == earlier.scale).then_some(product)
    }

    pub fn all(&self) -> impl Iterator<Item = &Arc<Product>> {
        self.by_id.values()
    }
}

/// Trade ids rise with time, so the later of two trades compares as greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct LastTrade {
    pub id: u64,
    pub price: i64,
}

/// The market prices of a product, in its units.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Prices {
    pub best_bid: Option<i64>,
    pub best_ask: Option<i64>,
    /// `None` if the feed has seen no trade since its last gap.
    pub last_trade: Option<LastTrade>,
    /// The price of the last trade that the feed has seen, also before a gap.
    pub last_close: Option<i64>,
}

#[derive(Debug)]
pub struct ProductCache(Arc<Mutex<Market>>);

#[derive(Debug, Default)]
struct Market {
    products: Arc<Products>,
    /// By symbol.
    prices: HashMap<[u8; 8], Prices>,
    is_live: bool,
}

impl ProductCache {
    /// The hub updates only its newest cache.
    pub fn new(hub: &SharedHub) -> Self {
        let market = Arc::new(Mutex::new(Market::default()));
        hub.lock().set_observer(market.clone(), Now::read());
        Self(market)
    }

    pub fn current(&self) -> Arc<Products> {
        Arc::clone(&lock(&self.0).products)
    }

    /// `None` while the market data is not live, or if it no longer has the product with this scale.
    pub fn prices(&self, product: &Product) -> Option<Prices> {
        let market = lock(&self.0);
        if !market.is_live || market.products.of_symbol(product.symbol)?.scale != product.scale {
            return None;
        }
        market.prices.get(&product.symbol).copied()
    }
}

impl Observer for Mutex<Market> {
    fn update(&self, hub: &Hub, changed: Option<&[&crate::product::Product]>) {
        let is_live = changed.is_some();
        let mut prices = HashMap::new();
        for product in changed.unwrap_or_default() {
            let best_bid = product.levels(hub.book(), Side::Buy).next().map(|level| level.price.0);
            let best_ask = product.levels(hub.book(), Side::Sell).next().map(|level| level.price.0);
            let last_trade =
                product.trades.last().map(|trade| LastTrade { id: trade.match_number, price: trade.price });
            let last_close = product.trades.candles.last_close();
            prices.insert(product.definition.reference.stock, Prices { best_bid, best_ask, last_trade, last_close });
        }
        // Products are built and dropped outside the lock, which orders take.
        let known = Arc::clone(&lock(self).products);
        let has_been_live = is_live || known.revision != 0;
        if has_been_live && known.revision != hub.revision() {
            let products = Arc::new(Products::of(hub));
            *lock(self) = Market { products, prices, is_live };
        } else {
            let mut market = lock(self);
            market.prices.extend(prices);
            market.is_live = is_live;
        }
    }
}

fn lock(market: &Mutex<Market>) -> MutexGuard<'_, Market> {
    market.lock().expect("a panic ends the process")
}
