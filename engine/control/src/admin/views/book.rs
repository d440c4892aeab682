//! Shows the price levels of a book, as deep as requested, in pages.

use super::{definition, find_instrument, lower, not_found, timed_out};
use lockstep_admin_api::protocol::{BookView, LEVELS_MAX, LevelView, Problem, ProblemCode, ShowBook};
use lockstep_core::StateMachine;
use lockstep_core::inspect::{DepthView, TradingState};
use lockstep_pipeline::queries::EngineQueries;
use lockstep_record::{InstrumentId, Price, Side};
use lockstep_runtime::notation::Decimal;

/// Levels per side in one engine query.
const PAGE_LEVELS: usize = 32;
/// Orders per side that one query may visit to count them.
const PAGE_ORDERS: u32 = 512;

/// The part of a side that remains to be read.
#[derive(Clone, Copy)]
struct Want {
    behind: Option<Price>,
    levels: usize,
}

impl Want {
    fn page(&self) -> usize {
        self.levels.min(PAGE_LEVELS)
    }

    /// Adds a page. An empty page ends the reading.
    fn took(&mut self, page: &[DepthView]) {
        self.levels -= page.len();
        match page.last() {
            Some(last) => self.behind = Some(last.price),
            None => self.levels = 0,
        }
    }
}

#[derive(Default)]
struct Page {
    bids: Vec<DepthView>,
    asks: Vec<DepthView>,
    sequence: u64,
    removing_orders: bool,
    state: Option<TradingState>,
}

async fn page_of(queries: &EngineQueries, id: InstrumentId, bids: Want, asks: Want) -> Result<Page, Problem> {
    let page = Page { bids: Vec::with_capacity(bids.page()), asks: Vec::with_capacity(asks.page()), ..Page::default() };
    let result = queries
        .ask(page, move |machine: &StateMachine, page| {
            let side = |side, want: &Want| {
                let levels = machine.depth_after(id, side, want.behind, PAGE_ORDERS);
                levels.take(want.page())
            };
            page.bids.extend(side(Side::Buy, &bids));
            page.asks.extend(side(Side::Sell, &asks));
            page.sequence = machine.last_sequence().0;
            page.removing_orders = machine.is_removing_orders();
            page.state = machine.instrument(id).map(|i| i.state);
        })
        .await;
    result.ok_or_else(timed_out)
}

pub async fn book(queries: &EngineQueries, request: &ShowBook) -> Result<BookView, Problem> {
    if !(1..=LEVELS_MAX).contains(&request.levels) {
        let what = format!("levels: must be 1..={LEVELS_MAX}");
        return Err(Problem::new(ProblemCode::Malformed, what));
    }
    let id = find_instrument(queries, &request.symbol).await?;
    let unknown = || not_found(format!("no instrument {:?}", request.symbol));
    let scale = definition(queries, id.0).await.ok_or_else(unknown)?.0.scale();
    let want = |behind: Option<Decimal>| -> Result<Want, Problem> {
        let behind = behind.map(|price| price.to_price(scale)).transpose();
        let behind = behind.map_err(|why| Problem::new(ProblemCode::Malformed, why.to_string()))?;
        Ok(Want { behind: behind.map(Price), levels: request.levels as usize })
    };
    let mut bids = want(request.bids_below)?;
    let mut asks = want(request.asks_above)?;
    let mut whole = Page::default();
    loop {
        let page = page_of(queries, id, bids, asks).await?;
        bids.took(&page.bids);
        asks.took(&page.asks);
        whole.bids.extend(page.bids);
        whole.asks.extend(page.asks);
        whole.sequence = page.sequence;
        whole.removing_orders |= page.removing_orders;
        whole.state = page.state;
        if bids.levels == 0 && asks.levels == 0 {
            break;
        }
    }
    let state = whole.state.ok_or_else(unknown)?;
    let level = |level: &DepthView| LevelView {
        price: Decimal::price(level.price.0, scale),
        quantity: Decimal::quantity(level.quantity, scale),
        orders: level.order_count,
    };
    Ok(BookView {
        symbol: request.symbol.clone(),
        state: lower(state),
        sequence: whole.sequence,
        removing_orders: whole.removing_orders,
        bids: whole.bids.iter().map(level).collect(),
        asks: whole.asks.iter().map(level).collect(),
    })
}
