//! Shows a session's live orders, in pages.

use super::{letter, not_found, session_id, text, timed_out};
use lockstep_admin_api::protocol::{ORDERS_MAX, OrderCursor, OrderView, OrdersView, Problem, ShowOrders};
use lockstep_core::inspect;
use lockstep_pipeline::queries::{EngineQueries, PAGE_ENTRIES};
use lockstep_record::event::UserRef;
use lockstep_record::{OrderReference, Quantity, Scale, SessionId};
use lockstep_runtime::notation::Decimal;

/// Limit of engine queries for one `show_orders`. It bounds the cost for a session that trades
/// fast.
const ORDER_PAGES_MAX: u32 = 512;

/// An order and its instrument's symbol and scale.
type OrderEntry = (inspect::OrderView, [u8; 8], Scale);

/// One page of a session's orders with references above a given one. It begins after an order, or at the oldest.
#[derive(Debug)]
struct OrdersPage {
    defined: bool,
    orders: Vec<OrderEntry>,
    /// The last order that was read, shown or not.
    at: Option<(UserRef, OrderReference)>,
    /// True if there are no more orders.
    end: bool,
}

async fn orders_page(
    queries: &EngineQueries,
    session: SessionId,
    at: Option<UserRef>,
    above: OrderReference,
) -> Result<OrdersPage, Problem> {
    let page = OrdersPage { defined: false, orders: Vec::with_capacity(PAGE_ENTRIES), at: None, end: false };
    let result = queries
        .ask(page, move |machine, page| {
            page.defined = machine.session(session).is_some();
            let mut visited = 0;
            // The order where the last page ended may be gone. Then this starts at the oldest, and skips what was
            // shown.
            for order in machine.open_orders_after(session, at) {
                page.at = Some((order.user_ref, order.reference));
                if order.reference > above {
                    let instrument = machine.instrument(order.instrument);
                    let symbol = instrument.map_or([b' '; 8], |instrument| instrument.symbol);
                    let scale = instrument.map_or(Scale::DEFAULT, |instrument| instrument.scale);
                    page.orders.push((order, symbol, scale));
                }
                visited += 1;
                if visited == PAGE_ENTRIES {
                    return;
                }
            }
            page.end = true;
        })
        .await;
    result.ok_or_else(timed_out)
}

pub async fn orders(queries: &EngineQueries, request: &ShowOrders) -> Result<OrdersView, Problem> {
    let count = request.limit.unwrap_or(ORDERS_MAX).clamp(1, ORDERS_MAX) as usize;
    let session = SessionId(session_id(queries, &request.session).await?);
    let start = request.after.unwrap_or_default();
    let mut above = OrderReference(start.reference);
    let mut at = request.after.map(|after| UserRef { number: after.user_ref, index: after.user_ref_index });
    let mut orders: Vec<OrderEntry> = Vec::new();
    let mut end = false;
    for _ in 0..ORDER_PAGES_MAX {
        let page = orders_page(queries, session, at, above).await?;
        if !page.defined {
            return Err(not_found(format!("no session {}", session.0)));
        }
        orders.extend(page.orders);
        above = orders.last().map_or(above, |(order, ..)| order.reference);
        at = page.at.map(|(user_ref, _)| user_ref).or(at);
        end = page.end;
        if end || orders.len() >= count {
            break;
        }
    }
    if !end && orders.is_empty() {
        // The session's orders come and go faster than the pages can be read.
        return Err(timed_out());
    }
    let more = !end || orders.len() > count;
    orders.truncate(count);
    let next = orders.last().filter(|_| more).map(|(last, ..)| OrderCursor {
        user_ref: last.user_ref.number,
        user_ref_index: last.user_ref.index,
        reference: last.reference.0,
    });
    Ok(OrdersView { orders: orders.iter().map(order_view).collect(), next })
}

fn order_view((order, symbol, scale): &OrderEntry) -> OrderView {
    let quantity = |units: Quantity| Decimal::quantity(units, *scale);
    OrderView {
        user_ref: order.user_ref.number,
        user_ref_index: order.user_ref.index,
        reference: order.reference.0,
        instrument: order.instrument.0,
        symbol: text(symbol),
        side: letter(order.side),
        price: (!order.price.is_market()).then(|| Decimal::price(order.price.0, *scale)),
        open: quantity(order.open),
        shown: quantity(order.shown),
        executed: quantity(order.executed),
        time_in_force: letter(order.time_in_force),
        display: letter(order.display),
        cross_type: letter(order.cross_type),
        trigger: order.trigger.map(|price| Decimal::price(price.0, *scale)),
        firm: order.firm.0,
        client_order_id: text(order.long_client_order_id.or(&order.client_order_id)),
        deadline: order.deadline.0,
        being_removed: order.has_expired,
    }
}
