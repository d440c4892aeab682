"""Tests the feeds with unchanged third-party software, and the installed Python package (docs/reference/interop.md).

Usage: market_data.py BINARY DIRECTORY, as root. It runs in network and mount namespaces of its own, so no multicast
leaves it. DIRECTORY is created again, and keeps the configurations, logs and the capture. Exit code 0 only if nothing
failed.
"""

import asyncio
import contextlib
import logging
import os
import re
import signal
import socket
import ssl
import sys
import time
import traceback
from collections import Counter
from decimal import Decimal
from pathlib import Path
from struct import pack

import aiohttp
from lockstep_client import DropCopy, Feed, Orders, SessionEnded, reference_data

from capture import Capture, mold_datagrams
from cluster import DROP_COPY_PORT, FEED_PORT, NODES, ORDER_PORT, FeedCluster, expect, run_isolated
from flow import CENTERS, Flow
from launcher import PASSWORD, AsyncLauncher, edit, eventually, noon_zone
from receivers import MARKETS, Ccxt, SoupReceiver, binary_file, ccxt_levels, decimal, rebuild

REPOSITORY = Path(__file__).resolve().parents[3]
GATEWAY = "127.0.0.1:9180"
END_OF_SESSION = 0xFFFF
#: No node has this address. The test sends invalid datagrams to it.
DECOY = "127.0.0.9"
STEP_SECONDS_MAX = 180


def levels(book):
    return [book.levels("buy"), book.levels("sell")]


def without_counts(book):
    return [[level[:2] for level in side] for side in book]


def queues(book):
    """Returns the orders by side and price. The sort is stable, so each queue keeps its priority order."""
    return sorted(book.orders.items(), key=lambda item: (item[1].side, item[1].price))


async def await_books(feed, check):
    """Applies updates until `check` holds."""
    async for _ in feed:
        if check():
            return


async def examples_run_against_the_default_configuration(binary, directory):
    with AsyncLauncher(binary, directory) as venue:
        passwords = dict(re.findall(r"^  (\w+01)  (\w+)$", await venue.lockstep("init"), re.MULTILINE))
        edit(venue.directory / "venue.toml", "^#time_zone = .*", f'time_zone = "{noon_zone()}"')
        await venue.lockstep("format")
        venue.start("serve", binary, "serve", "--end-with-parent")
        options = {"env": os.environ | {"LOCKSTEP_PASSWORD": passwords["ALFA01"]}}
        readme = re.search(r"```python\n(.*?)```", (REPOSITORY / "net/python/README.md").read_text(), re.DOTALL)[1]
        output = await venue.run(sys.executable, "-c", readme, **options)
        assert "kind='accepted'" in output and "Level(price=Decimal('187.2500'), quantity=Decimal('100')" in output, output

        venue.start("maker", sys.executable, REPOSITORY / "net/python/examples/market_maker.py", "ALFA01", "AAPL", "100", **options)
        async with Orders("127.0.0.1:9001", "BETA01", passwords["BETA01"], ["AAPL"]) as taker, Feed("127.0.0.1:9100") as feed:
            # It follows each trade, and stops selling at a position of -300.
            for bid, ask in [("99.95", "100.05"), ("100.00", "100.10"), ("100.05", "100.15"), ("100.10", None)]:
                quotes = [[(Decimal(price), 100, 1)] if price else [] for price in (bid, ask)]
                await await_books(feed, lambda: levels(feed.books["AAPL"]) == quotes)
                # It may be replacing its quotes at this moment.
                while ask and not await buys_at_once(taker, ask):
                    pass
        await eventually(lambda: expect(venue.log("maker").splitlines()[-1:], ["sell 100 at 100.1500, position -300"], "log"))
        venue.check_runs("maker")


async def buys_at_once(taker, price):
    taker.enter("buy", 100, "AAPL", price, time_in_force="ioc")
    expect((await anext(taker)).kind, "accepted", "response")
    return (await anext(taker)).kind == "executed"


async def start_nginx(launcher):
    """Starts the documented reverse proxy on port 443. Returns the path of its certificate."""
    directory = launcher.directory
    await launcher.run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
                       "-subj", "/CN=localhost", "-addext", "subjectAltName=IP:127.0.0.1",
                       "-keyout", "privkey.pem", "-out", "fullchain.pem")
    example = (REPOSITORY / "docs/how-to/nginx-feed.conf").read_text()
    (directory / "nginx.conf").write_text(re.sub("/etc/lockstep/tls/|/run/", f"{directory}/", example))
    launcher.start("nginx", "/usr/sbin/nginx", "-e", "stderr", "-c", directory / "nginx.conf", "-g", "daemon off;")
    return directory / "fullchain.pem"


class Run:
    """One trading day of a cluster. Its steps run in the order of `SETUP` and `CHECKS`."""

    def __init__(self, cluster, stack):
        self.cluster, self.stack, self.tasks = cluster, stack, []

    def spawn(self, coroutine):
        self.tasks.append(asyncio.create_task(coroutine))

    def check_tasks(self):
        """A background receiver may end only with the session."""
        for task in [task for task in self.tasks if task.done()]:
            self.tasks.remove(task)
            with contextlib.suppress(SessionEnded):
                task.result()

    def addresses(self, port):
        return [f"127.0.0.{node}:{port}" for node in (self.first_leader, *self.followers)]

    async def collect(self, source, items):
        async for item in source:
            items.append(item)

    async def get(self, url, **options):
        try:
            async with self.http.get(url, **options) as response:
                expect(response.status, 200, url)
                return await response.text()
        except aiohttp.ClientConnectionError as error:
            raise AssertionError(f"{url}: {error}") from error

    async def await_datagrams(self, count):
        """Waits until each surviving node has multicast a datagram with this message count."""
        for node in self.followers:
            with socket.socket(type=socket.SOCK_DGRAM) as receiver:
                receiver.bind((group := f"239.1.1.{node}", FEED_PORT))
                membership = socket.inet_aton(group) + socket.inet_aton("127.0.0.1")
                receiver.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, membership)
                receiver.setblocking(False)
                while (await asyncio.get_running_loop().sock_recv(receiver, 2048))[18:20] != count.to_bytes(2):
                    pass

    async def receivers_join_a_trading_cluster(self):
        cluster, enter = self.cluster, self.stack.enter_async_context
        self.capture = Capture(cluster.directory, FEED_PORT, "multicast", "udp")
        cluster.processes["tshark"] = self.capture.process
        await cluster.serve()
        self.first_leader = await cluster.leader()
        self.followers = [node for node in NODES if node != self.first_leader]
        # A follower comes first, so the client must find the leader.
        nodes = self.addresses(ORDER_PORT)[::-1]
        self.flow = Flow([await enter(Orders(nodes, user, PASSWORD, ["AAPL", "BTC-USD", "OIL-EUR"]))
                          for user in ("ALFA01", "BETA01")], self.spawn)
        for address in self.addresses(FEED_PORT):     # this waits until each node's feed is live
            self.instruments = await reference_data(address)
        await self.flow.trade(3)
        self.joined_after = self.flow.trades()[-1][0]

        self.soup = await SoupReceiver.connect(self.followers[0], "nasdaq")
        self.feed, self.updates, self.reports = await enter(Feed(self.addresses(FEED_PORT))), [], []
        self.spawn(self.collect(self.feed, self.updates))
        self.spawn(self.collect(await enter(DropCopy(self.addresses(DROP_COPY_PORT), "CLEAR", PASSWORD)), self.reports))
        self.gateway = cluster.start("gateway", cluster.binary, "feed", "--upstream", ",".join(self.addresses(FEED_PORT)),
                                     "--listen", GATEWAY)
        self.http = await enter(aiohttp.ClientSession())
        await eventually(lambda: self.get(f"http://{GATEWAY}/ready"))
        self.ccxt = Ccxt(GATEWAY)
        self.stack.push_async_callback(self.ccxt.exchange.close)
        await self.ccxt.subscribe(self.spawn)
        await eventually(lambda: expect([update.kind for update in self.updates[:1]], ["snapshot"], "first update"))
        await self.flow.trade(3)

    async def orders_in_doubt_survive_the_death_of_the_leader(self):
        expect(await self.cluster.leader(), self.first_leader, "the leader")
        for port, pid in [(FEED_PORT, self.gateway.pid), (FEED_PORT, os.getpid()), (DROP_COPY_PORT, os.getpid())]:
            sockets = await self.cluster.run("ss", "-Htnp", "dst", f"127.0.0.{self.first_leader}:{port}")
            assert f"pid={pid}," in sockets, f"process {pid} does not use port {port} of the node that is to be killed"
        # The first requests race with the stop. The others certainly have to be sent again.
        self.flow.send(40)
        self.cluster.nodes[self.first_leader].send_signal(signal.SIGSTOP)
        self.flow.send(40)
        self.cluster.kill_node(self.first_leader)
        await self.flow.drain()
        await self.flow.trade(3)
        self.broken = self.flow.trades("XBT")[-2][0]
        await self.cluster.admin("break-trade", str(self.broken))
        self.books = {symbol: await self.cluster.book(symbol) for symbol in CENTERS}
        assert all(len(side) > 1 for book in self.books.values() for side in book), f"a thin book: {self.books}"
        kinds = Counter(event.kind for event in self.flow.events)
        assert kinds.keys() >= {"executed", "replaced", "canceled", "modified"} and not kinds["rejected"], kinds

    async def python_feed_has_the_engines_books_and_trades(self):
        def check():
            expect({symbol: levels(book) for symbol, book in self.feed.books.items()}, self.books, "books")
            expect([(update.match_number, update.price, update.quantity) for update in self.updates if update.kind == "trade"],
                   self.flow.trades(after=self.joined_after), "trades")
            expect([(update.symbol, update.match_number) for update in self.updates if update.kind == "broken"],
                   [("XBT", self.broken)], "broken trades")

        async def compare_with_a_late_joiner():
            async with Feed(self.addresses(FEED_PORT)) as late:
                await anext(late)
                for symbol, book in self.feed.books.items():
                    expect(queues(late.books[symbol]), queues(book), f"orders of {symbol}")

        await eventually(check)
        await eventually(compare_with_a_late_joiner)
        expect(sum(update.kind == "snapshot" for update in self.updates), 1, "snapshots")
        for symbol, known in self.instruments.items():
            terms = vars(self.flow.sessions[0].instruments[symbol])
            names = {"name": "BTC-USD", "base_currency": "BTC", "quote_currency": "USD"} if symbol == "XBT" else {}
            expect(vars(known), terms | names, "reference data")

    async def python_drop_copy_has_both_sides_of_each_trade(self):
        executions = sorted((event.match_number, event.ref, event.order.side, event.order.symbol, event.price, event.quantity,
                             event.order.open_quantity) for event in self.flow.events if event.kind == "executed")

        def check():
            expect(sorted((it.match_number, it.ref, it.side, it.symbol, it.price, it.quantity, it.open_quantity)
                          for it in self.reports if it.kind == "executed"), executions, "executions")
            expect([it.match_number for it in self.reports if it.kind == "broken"], [self.broken] * 2, "broken trades")

        await eventually(check)

    async def itch_book_rebuilds_what_nasdaq_protocols_received(self):
        await eventually(lambda: expect([message[:1] for message in self.soup.messages[-1:]], [b"B"], "last message"))
        books, stats = rebuild(self.cluster.directory / "live.itch", self.soup.messages, self.instruments)
        expect(books, self.books, "books")
        expect(stats["messages"], len(self.soup.messages), "decoded messages")
        kinds = {chr(message[0]) for message in self.soup.messages}
        assert kinds >= set("SRHAEUDPB"), f"the flow has only {kinds}"
        executed = next(message[11:19] for message in self.soup.messages if message[:1] == b"E")
        damaged = [message for message in self.soup.messages if message[:1] + message[11:19] != b"A" + executed]
        try:
            rebuild(self.cluster.directory / "damaged.itch", damaged, self.instruments)
        except AssertionError as error:
            assert "missing_ref" in str(error), error
        else:
            raise AssertionError("itch-book does not notice a missing Add Order")

    async def itch_book_rebuilds_the_glimpse_that_nasdaq_protocols_received(self):
        glimpse = await SoupReceiver.connect(self.followers[0], "GLIMPS")
        end = b"G%20d" % (len(self.soup.messages) + 1)
        await eventually(lambda: expect(glimpse.messages[-1:], [end], "last message"))
        expect(rebuild(self.cluster.directory / "glimpse.itch", glimpse.messages[:-1], self.instruments)[0], self.books, "books")

    async def ccxt_follows_books_trades_and_tickers(self):
        exchange = self.ccxt.exchange
        for symbol, market in MARKETS.items():
            book = without_counts(self.books[symbol])
            trades = [trade[1:] for trade in self.flow.trades(symbol, self.joined_after)]
            await eventually(lambda: expect(self.ccxt.book(symbol), book, f"book of {market}"))
            await eventually(lambda: expect(self.ccxt.trades(symbol), trades, f"trades of {market}"))
            await eventually(lambda: expect(self.ccxt.last_price(symbol), trades[-1][0], f"ticker of {market}"))
            expect(ccxt_levels(await exchange.fetch_order_book(market)), book, f"REST book of {market}")
            ticker = await exchange.fetch_ticker(market)
            expect([decimal(ticker[key]) for key in ("bid", "ask", "last")], [book[0][0][0], book[1][0][0], trades[-1][0]],
                   f"REST ticker of {market}")
            recent = {(decimal(trade["price"]), decimal(trade["amount"])) for trade in await exchange.fetch_trades(market)}
            assert trades[-1] in recent, f"REST trades of {market}: {recent}"
            terms, precision = self.instruments[symbol], exchange.market(market)["precision"]
            expect([decimal(precision[key]) for key in ("price", "amount")], [terms.tick_size, terms.lot_size], "precision")

    async def nginx_serves_https_and_wss_with_the_documented_example(self):
        trust = ssl.create_default_context(cafile=await start_nginx(self.cluster))
        expect(await eventually(lambda: self.get("https://127.0.0.1/products", ssl=trust)),
               await self.get(f"http://{GATEWAY}/products"), "products")
        async with self.http.ws_connect("wss://127.0.0.1/", ssl=trust) as subscriber:
            await subscriber.send_json({"type": "subscribe", "product_ids": ["BTC-USD"], "channels": ["level2"]})
            while (message := await subscriber.receive_json())["type"] != "snapshot":
                expect(message["type"], "subscriptions", "message")
        expect([[tuple(map(Decimal, level)) for level in message[side]] for side in ("bids", "asks")],
               without_counts(self.books["XBT"]), "book")

    async def an_auction_is_one_trade_for_every_receiver(self):
        await self.cluster.admin("set-state", "volatility-auction", "XBT")
        before = self.flow.trades()[-1][0]
        seen = len(self.ccxt.trades("XBT"))
        # Stops would trade after the auction.
        for session in self.flow.sessions:
            for order in session.open.values():
                if (session, order.ref) in self.flow.stops:
                    session.cancel(order.ref)
        for session, side, price in zip(self.flow.sessions, ["buy", "sell"], ["250001", "249999"]):
            self.flow.entered.append((session, session.enter(side, "0.002" if side == "buy" else "0.001", "XBT", price)))
        await self.flow.drain()
        await self.cluster.admin("set-state", "trading", "XBT")
        self.books = {symbol: await self.cluster.book(symbol) for symbol in CENTERS}

        def check():
            matches = self.flow.trades(after=before)
            assert len(matches) > 1, matches
            cross = [(matches[0][1], sum(quantity for _, _, quantity in matches))]
            expect([(it.price, it.quantity) for it in self.updates if it.kind == "trade" and it.match_number > before], cross,
                   "trades of the Python feed")
            expect(self.ccxt.trades("XBT")[seen:], cross, "trades of ccxt")
            expect(levels(self.feed.books["XBT"]), self.books["XBT"], "book of the Python feed")
            expect(self.ccxt.book("XBT"), without_counts(self.books["XBT"]), "book of ccxt")
            expect(rebuild(self.cluster.directory / "live.itch", self.soup.messages, self.instruments)[0], self.books, "books")

        await eventually(check)

    async def a_new_order_client_has_the_open_orders_restated(self):
        old = self.flow.sessions[0]
        async with Orders(self.addresses(ORDER_PORT), "ALFA01", PASSWORD) as new:
            expect(sorted(new.open.items()), sorted(old.open.items()), "open orders")
            ref = new.enter("sell", 1, "AAPL", "100.001")
            event = await anext(new)
            expect((event.kind, event.ref, event.reason), ("rejected", ref, "0x001D"), "a price off the tick")

    async def the_export_equals_the_live_stream(self):
        await self.await_datagrams(count=0)     # the capture must have heartbeats
        await self.cluster.admin("close-day")
        await self.await_datagrams(count=END_OF_SESSION)
        await eventually(lambda: expect([it[:1] + it[11:] for it in self.soup.messages[-1:]], [b"SC"], "last message"))
        await self.cluster.lockstep("journal", "export", f"node-{await self.cluster.leader()}/data", "--format", "itch",
                                    "--out", "export")
        [export] = (self.cluster.directory / "export").iterdir()
        assert export.read_bytes() == binary_file([*self.soup.messages, b""]), f"{export} differs from the live stream"

    async def tshark_decodes_the_multicast_and_flags_only_the_invalid_datagrams(self):
        # A request for more than fits into one datagram.
        with socket.socket(type=socket.SOCK_DGRAM) as requester:
            session = self.soup.session.session_id.session.strip()
            header = session.rjust(10).encode() + pack(">Q", 5)
            requester.settimeout(STEP_SECONDS_MAX)
            requester.sendto(header + pack(">H", 500), (f"127.0.0.{self.followers[0]}", FEED_PORT))
            await asyncio.to_thread(requester.recv, 2048)
            for body in [pack(">HH", 1, 30) + b"too short", pack(">HH", 3, 3) + b"one", pack(">H", END_OF_SESSION) + b"extra"]:
                requester.sendto(header + body, (DECOY, FEED_PORT))
        await asyncio.to_thread(self.capture.stop)
        datagrams = await asyncio.to_thread(list, mold_datagrams(self.capture))
        stream = self.soup.messages
        expect([bool(it.complaint) for it in datagrams if it.destination == DECOY], [True] * 3, "flagged invalid datagrams")
        datagrams = [it for it in datagrams if it.destination != DECOY]
        expect([it for it in datagrams if it.complaint or it.session != session], [], "invalid datagrams")
        for it in datagrams:
            expect(it.messages, stream[it.number - 1:][:len(it.messages)], f"messages from {it.number} to {it.destination}")
        for node in self.followers:
            group = [it for it in datagrams if it.destination == f"239.1.1.{node}"]
            numbers = [it.number + offset for it in group for offset in range(len(it.messages))]
            first_order = next(number for number, message in enumerate(stream, 1) if message[:1] == b"A")
            expect([number for number in numbers if number >= first_order], list(range(first_order, len(stream) + 1)),
                   f"numbers of node {node}")
            assert any(it.count == 0 for it in group), f"node {node} sent no heartbeat"
            expect({it.number for it in group if it.count == END_OF_SESSION}, {len(stream) + 1}, "end of session")
        request, response = [it for it in datagrams if not it.destination.startswith("239.")][:2]
        expect((request.count, response.number, response.count), (500, 5, len(response.messages)), "retransmission")
        assert response.messages
        print(f"tshark decoded {len(datagrams)} datagrams of {len(stream)} messages, with {len(self.flow.trades())} trades")


#: The checks need these steps.
SETUP = [Run.receivers_join_a_trading_cluster, Run.orders_in_doubt_survive_the_death_of_the_leader]
CHECKS = [Run.python_feed_has_the_engines_books_and_trades, Run.python_drop_copy_has_both_sides_of_each_trade,
          Run.itch_book_rebuilds_what_nasdaq_protocols_received,
          Run.itch_book_rebuilds_the_glimpse_that_nasdaq_protocols_received, Run.ccxt_follows_books_trades_and_tickers,
          Run.nginx_serves_https_and_wss_with_the_documented_example, Run.an_auction_is_one_trade_for_every_receiver,
          Run.a_new_order_client_has_the_open_orders_restated, Run.the_export_equals_the_live_stream,
          Run.tshark_decodes_the_multicast_and_flags_only_the_invalid_datagrams]


async def passes(step, *arguments, afterwards=lambda: None):
    began = time.monotonic()
    try:
        try:
            await asyncio.wait_for(step(*arguments), STEP_SECONDS_MAX)
        finally:
            afterwards()
    except Exception:   # a step may fail in any way; the rest still run
        print(f"FAIL {step.__name__}\n{traceback.format_exc()}", flush=True)
        return False
    print(f"PASS {step.__name__} ({time.monotonic() - began:.1f} s)", flush=True)
    return True


async def run_all(binary, directory):
    results = [await passes(examples_run_against_the_default_configuration, binary, directory / "default")]
    with FeedCluster(binary, directory / "cluster") as cluster:
        async with contextlib.AsyncExitStack() as stack:
            run = Run(cluster, stack)
            for step in SETUP + CHECKS:
                results.append(await passes(step, run, afterwards=run.check_tasks))
                if step in SETUP and not results[-1]:
                    break
            for task in run.tasks:
                task.cancel()
    print(f"{sum(results)} passed, {results.count(False)} failed")
    return 0 if all(results) else 1


if __name__ == "__main__":
    logging.disable(logging.CRITICAL)
    sys.exit(run_isolated(run_all))
