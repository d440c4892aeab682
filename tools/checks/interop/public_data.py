"""Regression tests of the public data, each with the third-party client that showed the fault (docs/reference/interop.md).

Usage: public_data.py BINARY DIRECTORY, as root. It runs in network and mount namespaces of its own, and takes its
commands from the market data guides. Exit code 0 only if nothing failed.
"""

import asyncio
import contextlib
import logging
import os
import re
import shlex
import sys
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from itertools import groupby

import cbpro
from cryptofeed.connection import RestEndpoint, Routes, WebsocketEndpoint
from cryptofeed.defines import L2_BOOK, TRADES
from cryptofeed.exchanges import Coinbase
from lockstep_client import Orders, reference_data
from meatpy.itch50 import ITCH50MarketProcessor
from meatpy.itch50.itch50_market_message import ITCH50MarketMessage

from cluster import FEED_PORT, ORDER_PORT, expect, run_isolated
from launcher import PASSWORD, AsyncLauncher, eventually, noon_zone
from market_data import GATEWAY, REPOSITORY, passes, start_nginx
from receivers import Ccxt, SoupReceiver, ccxt_levels, decimal

VENUE = """
firm = [{{ id = 1, code = "ALFA" }}, {{ id = 2, code = "BETA" }}]
session = [
  {{ id = 1, user = "ALFA01", firm = "ALFA", password_argon2id = "{hash}" }},
  {{ id = 2, user = "BETA01", firm = "BETA", password_argon2id = "{hash}" }},
]
instrument = [
  {{ id = 1, symbol = "BTC-USD", price_decimals = 2 }},
  {{ id = 2, symbol = "SOL-USD", price_decimals = 2, tick_bands = [{{ from_price = "100", tick_size = "0.05" }}] }},
  {{ id = 3, symbol = "BTCH27", name = "BTC-USD-26MAR27", base_currency = "BTC", quote_currency = "USD" }},
  {{ id = 4, symbol = "ETHUSD", name = "ETH/USD" }},
]
data = {{ directory = "data", log_buffer = "/dev/shm/node" }}
acknowledge = {{ policy = "local" }}
network = {{ listen = "127.0.0.1:{order_port}" }}
journal = {{ segment_bytes = "4MiB", log_buffer_bytes = "4MiB" }}
day = {{ time_zone = "{zone}", close_at = "never" }}
capacity = {{ open_orders_max = 10000, price_levels_max = 10000, instruments_max = 4 }}
"""


def blocks(guide, language):
    return re.findall(rf"```{language}\n(.*?)```", (REPOSITORY / "docs/how-to" / guide).read_text(), re.DOTALL)


def command(guide, start):
    """Returns the words of the guide's command that begins with `start`."""
    [line] = [line for block in blocks(guide, "console") for line in block.splitlines() if line.startswith(f"$ {start}")]
    return shlex.split(line)[1:]


class Cryptofeed(Coinbase):
    """Only the URLs differ. It insists on TLS for the WebSocket."""

    websocket_endpoints = [WebsocketEndpoint("wss://127.0.0.1", options={"compression": None})]
    rest_endpoints = [RestEndpoint(f"http://{GATEWAY}", routes=Routes("/products"))]


class Run:
    """Its steps run in the order of `STEPS`, and each builds on the earlier ones."""

    def __init__(self, venue, stack):
        self.began = datetime.now(timezone.utc)
        self.venue, self.stack, self.cbpro = venue, stack, cbpro.PublicClient(f"http://{GATEWAY}")

    async def documented(self, guide, start):
        return await self.venue.lockstep(*command(guide, f"lockstep {start}")[1:])

    async def start_feed(self):
        self.feed = self.venue.start("feed", self.venue.binary, *command("json-feed.md", "lockstep feed")[1:])
        ready = command("json-feed.md", f"curl -f http://{GATEWAY}/ready")
        expect(await eventually(lambda: self.venue.run(*ready)), '{"ready":true}', "/ready")

    async def ccxt(self):
        exchange = Ccxt(GATEWAY).exchange
        self.stack.push_async_callback(exchange.close)
        await exchange.load_markets()
        return exchange

    async def until(self, session, kind, count=1):
        for _ in range(count):
            while (event := await anext(session)).kind != kind:
                assert event.kind != "rejected", event

    async def trade(self, symbol, price, count=1):
        """Makes trades of quantity 1."""
        self.buyer.enter("buy", count, symbol, price)
        for _ in range(count):
            self.seller.enter("sell", 1, symbol, price)
        await self.until(self.buyer, "executed", count)
        await self.until(self.seller, "executed", count)

    async def the_guides_commands_publish_both_feeds(self):
        venue = self.venue
        settings = VENUE.format(hash=venue.hash_password(), order_port=ORDER_PORT, zone=noon_zone())
        (venue.directory / "venue.toml").write_text(settings + blocks("market-data.md", "toml")[0])
        await venue.lockstep("format")
        await self.documented("market-data.md", "serve --check-config")
        venue.start("serve", venue.binary, "serve", "--end-with-parent")
        symbols = ["BTC-USD", "SOL-USD", "BTCH27"]
        self.buyer, self.seller = [await self.stack.enter_async_context(Orders(f"127.0.0.1:{ORDER_PORT}", user, PASSWORD, symbols))
                                   for user in ("ALFA01", "BETA01")]
        await reference_data(f"127.0.0.1:{FEED_PORT}")     # this waits until the feed is live

        async def check():
            assert re.search(r"^feed +live", status := await self.documented("market-data.md", "admin status"), re.MULTILINE), status

        await eventually(check)
        await venue.lockstep("feature", "activate", "market_status=on")
        await self.start_feed()

    async def ccxt_does_not_take_a_future_for_the_spot_pair(self):
        """Its BTC/USD was BTC-USD-26MAR27, without an error, and the REST paths of ETH/USD were not found."""
        self.buyer.enter("buy", 1, "BTC-USD", 65000)
        self.buyer.enter("buy", 1, "BTCH27", 70000)
        await self.until(self.buyer, "accepted", 2)
        exchange = await self.ccxt()
        for market, bids in [("BTC/USD", [(65000, 1)]), ("BTC_26MAR27/USD", [(70000, 1)]), ("ETH/USD", [])]:
            async def check():
                expect(ccxt_levels(await exchange.fetch_order_book(market)), [bids, []], market)

            await eventually(check)

    async def cryptofeed_stays_connected_when_levels_come_and_go(self):
        """It loaded no product beside the future, and reconnected at each removal of a level that it never had."""
        os.environ["SSL_CERT_FILE"] = str(certificate := await start_nginx(self.venue))
        await eventually(lambda: self.venue.run("curl", "-f", "--cacert", certificate, "https://127.0.0.1/products"))
        snapshots, bids, prices = [], [], []

        async def handle_book(book, _):
            bids[:] = book.book.bids
            if book.delta is None:
                snapshots.append(book)

        async def handle_trade(trade, _):
            prices.append(trade.price)

        feed = Cryptofeed(symbols=["BTC-USD"], channels=[TRADES, L2_BOOK], callbacks={L2_BOOK: handle_book, TRADES: handle_trade})
        feed.start(asyncio.get_running_loop())
        try:
            await eventually(lambda: expect(bids, [65000], "bids"))
            for price in range(100, 150):
                self.buyer.cancel(self.buyer.enter("buy", 1, "BTC-USD", price))
            await self.trade("BTC-USD", 65001)
            self.buyer.enter("buy", 1, "BTC-USD", 64000)
            await eventually(lambda: expect((bids, prices), ([65000, 64000], [65001]), "bids and trades"))
            expect(len(snapshots), 1, "connections")
        finally:
            feed.stop()
            await feed.shutdown()

    async def cbpro_pages_through_all_trades(self):
        """Without the header CB-AFTER it returned the first 100."""
        await self.trade("SOL-USD", 150, 250)
        await eventually(lambda: self.sol_trades(250))

    async def sol_trades(self, count):
        """Returns them oldest first."""
        trades = await asyncio.to_thread(list, self.cbpro.get_product_trades("SOL-USD"))
        expect(len(trades), count, "trades")
        expect(len({trade["trade_id"] for trade in trades}), count, "trade ids")
        return trades[::-1]

    async def ccxt_rounds_to_a_price_that_the_venue_accepts(self):
        """`quote_increment` ignored the tick bands, so the order was rejected."""
        price = (await self.ccxt()).price_to_precision("SOL/USD", 149.01)
        expect(Decimal(price), 149, "price")
        self.buyer.enter("buy", 1, "SOL-USD", price)
        await self.until(self.buyer, "accepted")

    async def ccxt_has_candles_and_tickers_after_restarts(self):
        """There were no candles, and a restart emptied the statistics. Trades of the downtime must count too."""
        await eventually(lambda: expect((self.venue.directory / "feed.state").exists(), True, "a state file"))
        for stop, prices in [("kill", ["160", "149.50"]), ("terminate", ["155"])]:
            getattr(self.feed, stop)()
            await asyncio.to_thread(self.feed.wait)
            for price in prices:
                await self.trade("SOL-USD", price)
            await self.start_feed()
        trades, exchange = await eventually(lambda: self.sol_trades(253)), await self.ccxt()
        for timeframe, seconds in [("1m", 60), ("15m", 900), ("1d", 86400)]:
            def start(trade):
                return int(datetime.fromisoformat(trade["time"]).timestamp()) // seconds * seconds * 1000

            periods = [(time, [float(trade["price"]) for trade in group]) for time, group in groupby(trades, start)]
            candles = [[time, it[0], max(it), min(it), it[-1], len(it)] for time, it in periods]
            for since in (None, candles[0][0]):
                expect(await exchange.fetch_ohlcv("SOL/USD", timeframe, since), candles, f"{timeframe} candles since {since}")
        expect({market: ticker["last"] for market, ticker in (await exchange.fetch_tickers()).items()},
               {"BTC/USD": 65001, "SOL/USD": 155, "BTC_26MAR27/USD": None, "ETH/USD": None}, "last prices")
        exchange.options["fetchTickerMethod"] = "publicGetProductsIdStats"
        ticker = await exchange.fetch_ticker("SOL/USD")
        expect([decimal(ticker[key]) for key in ("open", "high", "low", "last", "baseVolume")],
               [150, 160, Decimal("149.5"), 155, 253], "statistics")
        output = await self.venue.run(sys.executable, "-c", blocks("json-feed.md", "python")[0])
        expect(output.splitlines()[0], "65001.0", "the guide's example")

    async def meatpy_and_cbpro_see_halts_cancel_only_periods_and_an_open_market_after_a_roll(self):
        """ITCH and JSON showed trading while every order was rejected, and ITCH showed "pre-trade" after the first roll."""
        itch, products = await SoupReceiver.connect(1, "meatpy"), []
        status = cbpro.WebsocketClient(f"ws://{GATEWAY}", ["BTC-USD"], channels=["status"], should_print=False)
        status.on_message = lambda message: products.extend(message.get("products", []))
        status.start()

        def check(days, state, flags):
            expect(sum(it[:1] + it[11:] == b"SS" for it in itch.messages), days, "days")
            processor = ITCH50MarketProcessor("BTC-USD", datetime.now())
            processor.track_lob = False
            for message in itch.messages:
                processor.process_message(ITCH50MarketMessage.from_bytes(message))
            expect(type(processor.trading_status).__name__, f"{state}TradingStatus", "meatpy's status")
            expect([[flag for flag in ("trading_disabled", "cancel_only") if it[flag]] for it in products[-1:]], [flags], "status")

        next_day = f"{self.began + timedelta(days=1):%Y%m%d}"
        try:
            for words, *expected in [("halt BTC-USD", 1, "Halted", ["trading_disabled"]), ("resume BTC-USD", 1, "Trade", []),
                                     ("disable --venue --duration 1h", 1, "Halted", ["cancel_only"]), ("enable --venue", 1, "Trade", []),
                                     ("disable --venue", 1, "Halted", ["cancel_only"]), ("enable --venue", 1, "Trade", []),
                                     (f"open-day --far-ahead --date {next_day}", 2, "Trade", [])]:
                await self.venue.admin(*words.split())
                await eventually(lambda: check(*expected))
        finally:
            self.feed.terminate()     # cbpro's thread ends with its connection


STEPS = [Run.the_guides_commands_publish_both_feeds, Run.ccxt_does_not_take_a_future_for_the_spot_pair,
         Run.cryptofeed_stays_connected_when_levels_come_and_go, Run.cbpro_pages_through_all_trades,
         Run.ccxt_rounds_to_a_price_that_the_venue_accepts, Run.ccxt_has_candles_and_tickers_after_restarts,
         Run.meatpy_and_cbpro_see_halts_cancel_only_periods_and_an_open_market_after_a_roll]


async def run_all(binary, directory):
    results = []
    with AsyncLauncher(binary, directory) as venue:
        async with contextlib.AsyncExitStack() as stack:
            run = Run(venue, stack)
            for step in STEPS:
                results.append(await passes(step, run))
                if not results[0]:
                    break
    print(f"{sum(results)} passed, {results.count(False)} failed")
    return 0 if all(results) else 1


if __name__ == "__main__":
    logging.disable(logging.CRITICAL)
    os.environ["no_proxy"] = "127.0.0.1"
    sys.exit(run_isolated(run_all))
