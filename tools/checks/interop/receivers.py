"""Third-party receivers of market data, used through their public interfaces and without changes."""

import asyncio
from datetime import date
from decimal import Decimal

import ccxt.pro
import itch_book
from nasdaq_protocols import soup

from cluster import FEED_PORT, expect
from launcher import WAIT_SECONDS_MAX

#: Symbol -> ccxt's name of the product.
MARKETS = {"AAPL": "AAPL/XXX", "XBT": "BTC/USD", "OIL-EUR": "OIL/EUR"}


class SoupReceiver:
    """A `nasdaq-protocols` session from number 1. The library has no ITCH 5.0 decoder, so it keeps the payloads."""

    @classmethod
    async def connect(cls, node, user):
        self = cls()
        self.messages = []

        async def handle(packet):
            if isinstance(packet, soup.SequencedData):
                self.messages.append(bytes(packet.data))

        self.session = await soup.connect_async((f"127.0.0.{node}", FEED_PORT), user, "any", "", 1, on_msg_coro=handle,
                                                client_heartbeat_interval=1, server_heartbeat_interval=WAIT_SECONDS_MAX)
        return self


def binary_file(messages):
    return b"".join(len(message).to_bytes(2) + message for message in messages)


def rebuild(path, messages, instruments):
    """Returns the books that `itch-book` builds from the messages, by symbol, and its statistics."""
    path.write_bytes(binary_file(messages))
    feed = itch_book.open(str(path), date=date.today(), price_type="fixed")
    [batch] = feed.batches(tables=("depth", "symbols"), depth=50)
    faults = ["unknown", "malformed", "missing_ref", "dup_ref", "rejected", "clamped", "crossed_books"]
    expect({fault: feed.stats[fault] for fault in faults if feed.stats[fault]}, {}, "faults that itch-book counts")
    last_rows = {int(locate): row for row, locate in enumerate(batch.depth["locate"])}
    books = {}
    for locate, symbol in zip(batch.symbols["locate"], batch.symbols["symbol"]):
        scale = instruments[symbol].scale
        books[symbol] = [[], []]
        for levels, side in zip(books[symbol], ("bid", "ask")):
            for depth in range(50 if locate in last_rows else 0):
                price, size, count = (int(batch.depth[f"{side}_{name}_{depth:02}"][last_rows[locate]])
                                      for name in ("px", "sz", "ct"))
                if size:    # it reads a negative price as unsigned
                    levels.append((scale.price(price - (price >> 31 << 32)), scale.quantity(size), count))
    return books, feed.stats


def decimal(number):
    """ccxt's numbers are floats, which have enough digits for the decimal that they were parsed from."""
    return Decimal(repr(number))


class Ccxt:
    """`ccxt.pro.coinbaseexchange` with only its URLs and dummy keys set. A lost connection fails its tasks."""

    def __init__(self, address):
        self.exchange = ccxt.pro.coinbaseexchange({
            "apiKey": "dummy", "secret": "ZHVtbXk=", "password": "dummy",
            "urls": {"api": {"public": f"http://{address}", "private": f"http://{address}", "ws": f"ws://{address}"}}})

    async def subscribe(self, spawn):
        exchange = self.exchange
        await exchange.load_markets()
        for market in MARKETS.values():
            spawn(_watch_for_ever(exchange.watch_trades, market))
            spawn(_watch_for_ever(exchange.watch_ticker, market))
        await asyncio.sleep(0)
        # Requests are handled in order, so the snapshots confirm the subscriptions above.
        for market in MARKETS.values():
            await exchange.watch_order_book(market)
            spawn(_watch_for_ever(exchange.watch_order_book, market))

    # These read ccxt's caches, because `watch_*` does not return what arrives between two calls.

    def book(self, symbol):
        return ccxt_levels(self.exchange.orderbooks[MARKETS[symbol]])

    def trades(self, symbol):
        return [(decimal(it["price"]), decimal(it["amount"])) for it in self.exchange.trades.get(MARKETS[symbol], [])]

    def last_price(self, symbol):
        return decimal(self.exchange.tickers[MARKETS[symbol]]["last"] or 0)


async def _watch_for_ever(watch, market):
    while True:
        await watch(market)


def ccxt_levels(book):
    return [[(decimal(level[0]), decimal(level[1])) for level in book[side]] for side in ("bids", "asks")]
