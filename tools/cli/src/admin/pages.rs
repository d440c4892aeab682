//! Joins the pages of queries that have their own cursor: a session's orders and a book's levels.

use super::connection::NodeConnection;
use lockstep_admin_api::protocol::{BookView, Command, LEVELS_MAX, OrdersView, ShowBook, ShowOrders};
use lockstep_runtime::fatal::Fatal;

/// A session's open orders, up to the limit of the query.
pub fn orders(mut query: ShowOrders, connection: &mut NodeConnection<'_>) -> Result<OrdersView, Fatal> {
    let limit = query.limit.unwrap_or(u32::MAX);
    let mut orders = Vec::new();
    loop {
        query.limit = Some(limit - orders.len() as u32);
        let page: OrdersView = connection.view(Command::ShowOrders(query.clone()))?;
        orders.extend(page.orders);
        query.after = page.next;
        if query.after.is_none() || orders.len() >= limit as usize {
            orders.truncate(limit as usize);
            return Ok(OrdersView { orders, next: None });
        }
    }
}

/// The best levels of a book.
pub fn book(mut query: ShowBook, connection: &mut NodeConnection<'_>) -> Result<BookView, Fatal> {
    let mut bids = Vec::new();
    let mut asks = Vec::new();
    let mut remaining = query.levels;
    let mut removing_orders = false;
    loop {
        query.levels = remaining.min(LEVELS_MAX);
        let mut page: BookView = connection.view(Command::ShowBook(query.clone()))?;
        let depth = page.bids.len().max(page.asks.len()) as u32;
        remaining = remaining.saturating_sub(depth);
        removing_orders |= page.removing_orders;
        bids.append(&mut page.bids);
        asks.append(&mut page.asks);
        if depth < LEVELS_MAX || remaining == 0 {
            return Ok(BookView { bids, asks, removing_orders, ..page });
        }
        query.bids_below = bids.last().map(|level| level.price);
        query.asks_above = asks.last().map(|level| level.price);
    }
}
