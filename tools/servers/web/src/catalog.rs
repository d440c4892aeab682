//! The products, by id and by instrument, and which of them have something to send.

use crate::definition::Definition;
use crate::product::{Context, Product};
use crate::trades::Trades;
use lockstep_client::feed::Update;
use lockstep_wire::itch::{InstrumentReference, Message};
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// A snapshot delays the next by about ten times what it costs, for each level and for each subscriber that waits.
const LEVEL_PAUSE_NS: u64 = 5_000;
const SUBSCRIBER_PAUSE_NS: u64 = 2_000;
/// How much of that pause an idle hub has saved up.
const PAUSE_CREDIT_NS: u64 = 100_000_000;

#[derive(Debug, Default)]
pub(crate) struct Catalog {
    /// By instrument id. The other fields hold indices into it.
    products: Vec<Product>,
    by_id: HashMap<String, usize>,
    by_symbol: HashMap<[u8; 8], usize>,
    unflushed: BTreeSet<usize>,
    awaiting_snapshot: BTreeSet<usize>,
    /// Snapshots are built round-robin from this index on, so that no product starves another.
    snapshot_cursor: usize,
    /// Monotonic time, plus [`PAUSE_CREDIT_NS`], before which no snapshot is built.
    snapshots_paused_until_ns: u64,
    /// Whether trades were missed, and their history must restart with the next reference data.
    has_gap: bool,
    /// Counts the changes of the definitions.
    pub revision: u64,
    /// The products whose book or trades may have changed, until the hub has passed them to its observer.
    pub unobserved: BTreeSet<usize>,
}

impl Catalog {
    pub fn products(&self) -> &[Product] {
        &self.products
    }

    pub fn get(&self, id: &str) -> Option<&Product> {
        Some(&self.products[*self.by_id.get(id)?])
    }

    /// Runs `change` on a product, if it exists.
    pub fn change<T>(&mut self, id: &str, change: impl FnOnce(&mut Product) -> T) -> Option<T> {
        let at = *self.by_id.get(id)?;
        let result = change(&mut self.products[at]);
        if self.products[at].awaits_snapshot() > 0 {
            self.awaiting_snapshot.insert(at);
        }
        Some(result)
    }

    /// Passes on what a message did to the book. An instrument whose reference data is still to come is skipped.
    pub fn handle_update(&mut self, update: &Update, payload: &[u8], cx: Context<'_>) {
        let Some(instrument) = cx.book.instrument(update.header.locate) else {
            return;
        };
        let Some(&at) = self.by_symbol.get(&instrument.symbol) else {
            return;
        };
        let product = &mut self.products[at];
        if !product.definition.describes(instrument) {
            return;
        }
        product.handle_update(update, cx);
        if let Ok(Message::BrokenTrade(broken)) = Message::parse(payload) {
            product.handle_broken_trade(broken.match_number(), cx);
        }
        self.unobserved.insert(at);
        if product.needs_flush() {
            self.unflushed.insert(at);
        }
    }

    /// The book is about to be replaced.
    pub fn handle_reset(&mut self, is_continuous: bool, cx: Context<'_>) {
        self.has_gap |= !is_continuous;
        self.mark_all_unobserved();
        for product in &mut self.products {
            product.restart_level2();
            if !is_continuous {
                product.report_gap(cx);
            }
        }
        self.list_awaiting();
    }

    /// Replaces the definitions. Returns the products that no longer exist, which still have their subscribers.
    pub fn define(&mut self, mut instruments: Vec<InstrumentReference>, cx: Context<'_>) -> Vec<Product> {
        self.flush(cx);
        let key = |it: &Definition| (it.reference.instrument, it.id.clone());
        let mut old: HashMap<_, _> = self.products.drain(..).map(|it| (key(&it.definition), it)).collect();
        self.by_id.clear();
        self.by_symbol.clear();
        instruments.sort_by_key(|it| it.instrument);
        for (at, reference) in instruments.iter().enumerate() {
            let definition = Definition::new(reference, |id| self.by_id.contains_key(id));
            self.by_id.insert(definition.id.clone(), at);
            self.by_symbol.insert(reference.stock, at);
            self.products.push(match old.remove(&key(&definition)) {
                Some(product) => redefine(product, definition, self.has_gap, cx),
                None => Product::new(definition, cx.time),
            });
        }
        self.has_gap = false;
        self.revision += 1;
        self.mark_all_unobserved();
        self.send_statuses(cx);
        self.list_awaiting();
        old.into_values().collect()
    }

    /// Gives each product the trades that `saved` has for its instrument id.
    pub fn restore_trades(&mut self, mut saved: BTreeMap<u32, Trades>) {
        for product in &mut self.products {
            if let Some(trades) = saved.remove(&product.definition.reference.instrument) {
                product.trades = trades;
            }
        }
    }

    /// Reports the statuses that have changed without an ITCH message.
    pub fn send_statuses(&mut self, cx: Context<'_>) {
        for product in &mut self.products {
            product.send_status(cx);
        }
    }

    pub fn mark_all_unobserved(&mut self) {
        self.unobserved = (0..self.products.len()).collect();
    }

    fn list_awaiting(&mut self) {
        let is_awaiting = |at: &usize| self.products[*at].awaits_snapshot() > 0;
        self.awaiting_snapshot = (0..self.products.len()).filter(is_awaiting).collect();
    }

    pub fn needs_flush(&self) -> bool {
        !self.unflushed.is_empty()
    }

    pub fn flush(&mut self, cx: Context<'_>) {
        for at in std::mem::take(&mut self.unflushed) {
            self.products[at].flush(cx);
        }
    }

    pub fn send_heartbeats(&mut self, cx: Context<'_>) {
        for product in &mut self.products {
            product.send_heartbeat(cx);
        }
    }

    /// Sends the snapshots that are awaited, as far as their share of the time allows.
    pub fn send_snapshots(&mut self, cx: Context<'_>) {
        let now_ns = cx.now.monotonic_ns;
        self.snapshots_paused_until_ns = self.snapshots_paused_until_ns.max(now_ns);
        for _ in 0..self.awaiting_snapshot.len() {
            if self.snapshots_paused_until_ns > now_ns + PAUSE_CREDIT_NS {
                return;
            }
            let next = self.awaiting_snapshot.range(self.snapshot_cursor..).next();
            let Some(&at) = next.or(self.awaiting_snapshot.first()) else {
                return;
            };
            let product = &mut self.products[at];
            let subscriber_count = product.awaits_snapshot() as u64;
            let level_count = product.send_snapshots(cx) as u64;
            self.snapshots_paused_until_ns += level_count * LEVEL_PAUSE_NS + subscriber_count * SUBSCRIBER_PAUSE_NS;
            if product.awaits_snapshot() == 0 {
                self.awaiting_snapshot.remove(&at);
            }
            self.snapshot_cursor = at + 1;
        }
    }
}

fn redefine(mut product: Product, definition: Definition, has_gap: bool, cx: Context<'_>) -> Product {
    let identity = |it: &Definition| (it.reference.stock, it.units());
    // ITCH announced the new symbol or scale earlier, and the instrument's messages since then were skipped.
    let was_skipped = identity(&product.definition) != identity(&definition);
    if was_skipped {
        product.restart_level2();
        product.report_gap(cx);
    }
    if product.definition.units() != definition.units() {
        product.trades = Trades::new(cx.time.0);
    } else if was_skipped || has_gap {
        product.trades.end_gap(cx.time.0);
    }
    product.definition = definition;
    product
}
