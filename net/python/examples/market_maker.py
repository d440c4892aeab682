"""Quotes both sides around the last trade, and stops quoting a side when its position is large.

Usage: LOCKSTEP_PASSWORD=... python market_maker.py USER INSTRUMENT FIRST_PRICE [ORDER_NODES [FEED_NODES]]
"""

import asyncio
import contextlib
import os
import sys
from decimal import Decimal

from lockstep_client import Feed, Orders

HALF_SPREAD_TICKS, QUOTE_LOTS, POSITION_LOTS_MAX = 5, 100, 300


async def main(user: str, name: str, first_price: str, nodes: str = "127.0.0.1:9001",
               feed_nodes: str = "127.0.0.1:9100") -> None:
    async with Orders(nodes, user, os.environ["LOCKSTEP_PASSWORD"], [name]) as orders, Feed(feed_nodes) as feed:
        terms = orders.instruments[name]
        size, edge = QUOTE_LOTS * terms.lot_size, HALF_SPREAD_TICKS * terms.tick_size
        center, position = Decimal(first_price), Decimal(0)
        # An earlier run may have left quotes behind.
        quotes = [ref for ref, order in orders.open.items() if order.symbol == terms.symbol]

        def quote() -> None:
            while quotes:
                orders.cancel(quotes.pop())
            book = feed.books.get(name)
            if not book or not book.is_current or book.state != "T":
                return
            if position + size <= POSITION_LOTS_MAX * terms.lot_size:
                quotes.append(orders.enter("buy", size, name, center - edge, post_only=True))
            if position - size >= -POSITION_LOTS_MAX * terms.lot_size:
                quotes.append(orders.enter("sell", size, name, center + edge, post_only=True))

        async def follow_market() -> None:
            nonlocal center
            async for update in feed:
                if update.kind == "trade" and update.symbol == terms.symbol and update.price is not None:
                    center = update.price - update.price % terms.tick_size      # a midpoint may be between ticks
                    quote()
                elif update.kind == "snapshot" or (update.kind == "state" and update.symbol == terms.symbol):
                    quote()

        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(follow_market())
            async for event in orders:
                if event.kind == "executed" and event.order and event.quantity:
                    position += event.quantity if event.order.side == "buy" else -event.quantity
                    print(f"{event.order.side} {event.quantity:f} at {event.price:f}, position {position:f}", flush=True)
                    quote()
                elif event.kind == "rejected":
                    print(f"order {event.ref} rejected: {event.reject_text} ({event.reason})", flush=True)


if __name__ == "__main__":
    if not 4 <= len(sys.argv) <= 6 or "LOCKSTEP_PASSWORD" not in os.environ:
        sys.exit(__doc__)
    with contextlib.suppress(KeyboardInterrupt):
        asyncio.run(main(*sys.argv[1:]))
