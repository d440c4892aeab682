"""What the checks of the trading API share: a venue that `lockstep init` has written, and a plain REST client."""

import asyncio
import base64
import contextlib
import csv
import hmac
import itertools
import json
import os
import re
import signal
import sys
import tempfile
import time
from datetime import datetime, timedelta
from http.client import HTTPConnection
from pathlib import Path

import aiohttp
import ccxt.pro as ccxt
from lockstep_client import Orders

from cluster import ORDER_PORT, Cluster, cluster_settings, expect, extend_grace
from launcher import WAIT_SECONDS_MAX, eventually, noon_zone
from market_data import passes
from public_data import command

GUIDE = "trading-api.md"
API = "127.0.0.1:9181"
URLS = {"public": f"http://{API}", "private": f"http://{API}", "ws": f"ws://{API}"}
MARKET, PRODUCT = "BTC/USD", "BTC-USD"
#: Options of `init` with which a node starts faster.
SMALL = ["--set=capacity.open_orders_max=65536", "--set=capacity.price_levels_max=16384",
         "--set=journal.log_buffer_bytes=8MiB", "--set=journal.segment_bytes=8MiB"]


class Venue(Cluster):
    """The 24/7 preset with its gateway and the API. `async with` also closes its clients."""

    def __init__(self, binary, directory):
        super().__init__(binary, directory)
        self.numbers = itertools.count(1)
        self.history_file = directory / "feed.state.history"
        self.clients = contextlib.AsyncExitStack()
        self.api = None

    async def __aenter__(self):
        self.http = await self.clients.enter_async_context(aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0)))
        return self

    async def __aexit__(self, *_):
        with self:
            await self.clients.aclose()
            if self.api and self.api.poll() is None:
                await self.stop_api(signal.SIGKILL)

    async def serve(self, *options, voters=3, **api_settings):
        await self.lockstep("init", "--preset", "continuous", "--hosts", ",".join(["127.0.0.1"] * voters),
                            f"--set=day.time_zone={noon_zone()}", *cluster_settings(), *options)
        extend_grace(self.directory / "gateway-1/gateway.toml")
        (self.directory / "gateway-1/trading.key").rename(self.directory / "trading.key")
        self.configure_api(**api_settings)
        for node in range(1, len(list(self.directory.glob("node-?"))) + 1):
            self.start_node(node)
        self.upstream = ",".join(f"127.0.0.1:{9099 + node}" for node in self.nodes)
        self.start_gateway()
        await self.leader()
        await self.start_api()

    def configure_api(self, **settings):
        lines = "".join(f"{name} = {value}\n" for name, value in settings.items())
        (self.directory / "trading.toml").write_text(lines + (self.directory / "gateway-1/trading.toml").read_text())

    def start_gateway(self):
        self.gateway = self.start("gateway", self.binary, "gateway", "--end-with-parent", "--config", "gateway-1/gateway.toml")

    async def start_api(self, path="/ready"):
        words = [*command(GUIDE, "lockstep feed")[1:], f"--upstream={self.upstream}"]
        self.api = self.start("feed", self.binary, *words, start_new_session=True)
        await eventually(lambda: self.run("curl", "-f", f"http://{API}{path}"))

    async def stop_api(self, how=signal.SIGTERM):
        api, self.api = self.api, None
        # After an upgrade the server is a child, and SIGKILL is not forwarded.
        (os.killpg if how == signal.SIGKILL else os.kill)(api.pid, how)
        expect(await asyncio.to_thread(api.wait), -how if how == signal.SIGKILL else 0, "the API's exit code")

    async def restart_api(self, how=signal.SIGTERM, loses_history=False):
        await self.stop_api(how)
        if loses_history:
            self.history_file.unlink()
        await self.start_api()

    async def upgrade_api(self):
        await self.lockstep("feed", "upgrade", "--state-file", "feed.state")

    async def metric(self, name):
        metrics = await self.run("curl", "-f", "http://127.0.0.1:9490/metrics")
        return int(re.search(rf"(?m)^lockstep_trading_{name} (\d+)", metrics)[1])

    async def open_next_day(self, options=("--far-ahead",)):
        today = datetime.strptime(str(json.loads(await self.admin("show", "day", "--json"))["date"]), "%Y%m%d")
        await self.admin("open-day", *options, "--date", f"{today + timedelta(1):%Y%m%d}")

    async def issue(self, user, firm, *options):
        return json.loads(await self.admin("issue-key", user, "--firm", firm, "--json", *options))

    async def key(self, user, firm, *options):
        return Key(self.http, await self.issue(user, firm, *options))

    async def doctor(self, name, *options):
        """Returns a finding's status and message, or None. Other checks fail on a host that is not tuned."""
        report = await self.run("sh", "-c", '"$@" || true', "sh", self.binary, "doctor", "--json", *options)
        return next(((it["status"], it["message"]) for it in json.loads(report)["findings"] if it["name"] == name), None)

    async def two_keys(self):
        """Funds both firms, moves PRODUCT's price band to 1000, and returns a key of each firm."""
        await eventually(lambda: self.admin("set-reference-price", PRODUCT, "1000"))
        for firm, asset in itertools.product(["ALFA", "BETA"], ["USD", "BTC", "ETH"]):
            await self.admin("deposit", firm, "100000000", asset, "--id", str(next(self.numbers)))
        return await self.key("BOT1", "ALFA"), await self.key("BOT2", "BETA")

    async def enter_directly(self, key, count):
        """Enters so many orders of `key` that do not trade, much faster than the API could. The API must be stopped."""
        text = f"lockstep password T{key.name:<6}{key.credentials['passphrase']}"
        mac = hmac.digest((self.directory / "trading.key").read_bytes(), text.encode(), "sha256")
        password = "".join(chr(33 + byte % 64) for byte in mac[:10])
        async with Orders(f"127.0.0.1:{ORDER_PORT}", key.name, password, [PRODUCT]) as orders:
            for _ in range(count // 500):
                refs = [orders.enter("buy", 1, PRODUCT, 900, time_in_force="ioc") for _ in range(500)]
                async for event in orders:
                    assert event.kind != "rejected", event
                    if event.ref == refs[-1] and event.kind == "canceled":
                        break

    def ccxt(self, credentials):
        client = ccxt.coinbaseexchange({"apiKey": credentials["key"], "secret": credentials["secret"],
                                        "password": credentials["passphrase"], "enableRateLimit": False})
        client.urls["api"] = URLS
        self.clients.push_async_callback(client.close)
        return client

    async def export(self, *tables):
        """Returns the rows of each table. The export of a running node may end before its latest commit."""
        with tempfile.TemporaryDirectory(dir=self.directory) as directory:
            await self.lockstep("journal", "export", f"node-{await self.leader()}/data", "--format=csv", f"--out={directory}/out",
                                *(f"--table={it}" for it in tables))
            return [list(csv.DictReader(Path(directory, f"out/{it}.csv").read_text().splitlines())) for it in tables]


def signature(credentials, text):
    return base64.b64encode(hmac.digest(base64.b64decode(credentials["secret"]), text.encode(), "sha256")).decode()


def terms(side, size=None, price=None, **more):
    """The body of an order. Without a price it is a market order."""
    amounts = {name: str(value) for name, value in [("size", size), ("price", price)] if value}
    return {"product_id": PRODUCT, "side": side, "type": "limit" if price else "market", **amounts, **more}


class Key:
    """Shows the statuses and headers that the stock libraries hide."""

    def __init__(self, http, credentials):
        self.http, self.credentials, self.name = http, credentials, credentials["key"]

    def headers(self, method, path, body=""):
        now = str(int(time.time()))
        return {"CB-ACCESS-KEY": self.name, "CB-ACCESS-PASSPHRASE": self.credentials["passphrase"], "CB-ACCESS-TIMESTAMP": now,
                "CB-ACCESS-SIGN": signature(self.credentials, now + method + path + body)}

    async def send(self, method, path, body=None, retries=(429, 503)):
        """Returns the response and its bytes. By default it retries after the statuses that execute nothing."""
        body, deadline = json.dumps(body) if body else "", time.monotonic() + WAIT_SECONDS_MAX
        while True:
            headers = self.headers(method, path, body)
            async with self.http.request(method, f"http://{API}{path}", data=body or None, headers=headers) as response:
                content = await response.read()
            if response.status not in retries or time.monotonic() > deadline:
                return response, content
            await asyncio.sleep(0.02)

    async def call(self, method, path, body=None, status=200):
        response, content = await self.send(method, path, body)
        expect(response.status, status, f"{self.name}: {method} {path} {body or ''} returned {content[:400]}, with status")
        return json.loads(content)

    async def get(self, path, status=200):
        return await self.call("GET", path, status=status)

    async def order(self, *arguments, status=200, **more):
        return await self.call("POST", "/orders", terms(*arguments, **more), status)

    async def pages(self, path, direction="after", cursor=None):
        """Follows the cursors until a page is empty. `path` has a query."""
        while True:
            response, content = await self.send("GET", f"{path}&{direction}={cursor}" if cursor else path)
            expect(response.status, 200, f"{self.name}: {response.url} returned {content[:400]}, with status")
            if not (page := json.loads(content)):
                return
            yield page
            previous, cursor = cursor, response.headers.get(f"CB-{direction}")
            assert cursor not in (None, previous), f"{response.url} returned the cursor {cursor}"

    async def all(self, path):
        return [entry async for page in self.pages(path) for entry in page]

    async def history(self):
        return await self.all("/orders?status=all&limit=1000"), await self.all("/fills?limit=1000")

    async def subscribe(self, *products):
        """Returns the open WebSocket. The venue hashes only a few passwords a second, so a first login may be refused."""
        async def attempt():
            socket, now = await self.http.ws_connect(f"ws://{API}"), int(time.time())
            await socket.send_json({"type": "subscribe", "channels": ["user"], "product_ids": products, "key": self.name,
                                    "passphrase": self.credentials["passphrase"], "timestamp": now,
                                    "signature": signature(self.credentials, f"{now}GET/users/self/verify")})
            if (response := await socket.receive_json())["type"] != "subscriptions":
                await socket.close()
                raise AssertionError(response)
            return socket

        return await eventually(attempt)

    async def idle_connection(self, seconds):
        """Makes two requests on one connection, `seconds` apart."""
        with contextlib.closing(HTTPConnection(API, timeout=WAIT_SECONDS_MAX)) as connection:
            # By default, http.client reconnects after a `Connection: close`.
            connection.auto_open = False
            connection.connect()
            await self.get("/fees")
            for pause in (0, seconds):
                await asyncio.sleep(pause)
                connection.request("GET", "/fees", headers=self.headers("GET", "/fees"))
                response = await asyncio.to_thread(connection.getresponse)
                expect(response.status, 200, response.read())


async def refused(error, call):
    """Returns the message of ccxt's exception."""
    try:
        result = await call
    except ccxt.BaseError as raised:
        return expect(type(raised), error, str(raised)) or str(raised)
    raise AssertionError(f"expected {error.__name__}, but got {result}")


async def run_cases(cases, binary, directory):
    """Each case gets a venue of its own. Further command-line arguments select the cases whose names contain one."""
    results = []
    for case in cases:
        if any(word in case.__name__ for word in sys.argv[4:] or [""]):
            async with Venue(binary, directory / str(len(results))) as venue:
                results.append(await passes(case, venue))
    print(f"{sum(results)} passed, {results.count(False)} failed")
    return 0 if results and all(results) else 1
