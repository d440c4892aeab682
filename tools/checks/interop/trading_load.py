"""Measures the trading API: orders per second over 100 keys; its memory with 1,000 keys that each have a WebSocket; how
long twice as many keys with an open order take to return after a restart; and with a million fills of one key, the time of a page, a restart and a rebuild. Only a wrong answer fails it, never a time.

Usage: trading_load.py BINARY DIRECTORY [FILLS [KEYS]], as root, with the Python environment of trading.py. A 0 omits that part.
ccxt is too slow for this load, so each key writes its requests to a socket, one at a time.
"""

import asyncio
import contextlib
import json
import os
import random
import re
import resource
import select
import signal
import statistics
import sys
import time
import uuid
from collections import Counter
from decimal import Decimal
from functools import partial
from pathlib import Path
from socket import create_connection

from lockstep_client import Orders

from cluster import NODES, ORDER_PORT, expect, run_isolated
from launcher import PASSWORD, eventually
from trading_venue import API, PRODUCT, Key, Venue, signature

FILLS, KEYS = 1_000_000, 1000
BUSY_KEYS, SECONDS = 100, 20
#: Each order takes this many slices of iceberg orders, each of the size SLICE. No iceberg order may have more.
SWEEP, SLICE = 100, Decimal("0.001")
SWEEPS_AT_ONCE = 10
SAMPLES = 50


def order_request(key, side, client_oid, timestamp):
    body = f'{{"product_id":"BTC-USD","side":"{side}","price":"1000","size":"0.001","client_oid":"{client_oid}"}}'
    return (f"POST /orders HTTP/1.1\r\nhost: a\r\ncontent-length: {len(body)}\r\ncb-access-key: {key['key']}\r\n"
            f"cb-access-passphrase: {key['passphrase']}\r\ncb-access-timestamp: {timestamp}\r\n"
            f"cb-access-sign: {signature(key, f'{timestamp}POST/orders{body}')}\r\n\r\n{body}").encode()


def trade(keys, seconds):
    """Returns the number of responses by status. This client shares the cores with the venue, so it signs in advance,
    and uses no asyncio. A key stops at the orders that the default rate limit allows in that time."""
    timestamp = int(time.time()) + 25
    requests = [[order_request(key, ["buy", "sell"][n % 2], uuid.uuid4(), timestamp) for _ in range(100 * seconds)]
                for n, key in enumerate(keys)]
    statuses, connections = Counter(), {}
    with contextlib.ExitStack() as stack:
        poll = stack.enter_context(select.epoll())
        for own in requests:
            connection = stack.enter_context(create_connection(API.split(":")))
            connections[connection.fileno()] = connection, own, bytearray()
            poll.register(connection, select.EPOLLIN)
        until = time.monotonic() + seconds
        for connection, own, _ in connections.values():
            connection.sendall(own.pop())
        while time.monotonic() < until:
            for descriptor, _ in poll.poll(0.1):
                connection, own, response = connections[descriptor]
                data = connection.recv(4096)
                assert data, "a connection was closed"
                response += data
                if response.endswith(b"}"):
                    statuses[int(response[9:12])] += 1
                    response.clear()
                    if own:
                        connection.sendall(own.pop())
    return statuses


async def read(socket):
    async for _ in socket:
        pass


def peak_memory(venue):
    kibibytes = re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{venue.api.pid}/status").read_text())[1]
    return f"{int(kibibytes) * 1024 / 1e6:.0f} MB at most"


async def measure_keys(venue, count):
    await venue.serve()
    idle_key, _ = await venue.two_keys()
    idle = asyncio.ensure_future(idle_key.idle_connection(seconds=60))
    config = venue.config(await venue.leader())
    keys = [json.loads(await venue.lockstep("admin", "issue-key", f"K{n}", "--firm", ["ALFA", "BETA"][n % 2], "--json", *config))
            for n in range(count)]
    busy = keys[:BUSY_KEYS]
    # A first login waits until the venue has hashed its password.
    for key in busy:
        await Key(venue.http, key).get("/fees")
    for seconds in (5, SECONDS):
        statuses = await asyncio.to_thread(trade, busy, seconds)
    print(f"{len(busy)} keys: {statuses[200] / SECONDS:.0f} orders/s (target 5,000); responses by status: {dict(statuses)}")
    readers = [asyncio.ensure_future(read(await Key(venue.http, key).subscribe(PRODUCT))) for key in keys]
    expect(sum(it.done() for it in readers), 0, "closed WebSockets")
    print(f"{count} keys with a WebSocket each, {len(busy)} of them with that history: {peak_memory(venue)} (target 300)")
    await idle


async def measure_return(venue, count):
    """Each key belongs to a firm of its own, and has an open order. After each restart, all of them ask for it at once."""
    await venue.serve()
    await eventually(lambda: venue.admin("set-reference-price", PRODUCT, "1000"))
    admin = partial(venue.lockstep, "admin", "--yes", *venue.config(await venue.leader()))
    keys = []
    for number in range(count):
        firm = "".join(chr(ord("C") + number // 20 ** place % 20) for place in range(4))
        await admin("define", "firm", "--code", firm)
        await admin("deposit", firm, "1000", "USD", "--id", str(number + 1))
        keys.append(Key(venue.http, json.loads(await admin("issue-key", f"K{number}", "--firm", firm, "--json"))))
        await keys[-1].order("buy", 1, 990)
    expect((await venue.doctor("API key limits", *venue.config(1)))[0], "pass", "the preset's limits")

    async def restart_gateway():
        venue.kill("gateway")
        venue.start_gateway()

    async def restart_everything():
        await venue.stop_api()
        await restart_gateway()
        for node in NODES:
            venue.kill_node(node)
        assert (caches := list(Path("/dev/shm").glob("lockstep-*.logins"))), "the nodes have no login cache"
        for cache in caches:
            cache.unlink()
        for node in NODES:
            venue.start_node(node)
        await venue.leader()
        await venue.start_api()

    async def await_return(key, began):
        while (answer := await key.send("GET", "/orders", retries=()))[0].status == 503:
            await asyncio.sleep(1)
        expect((answer[0].status, len(json.loads(answer[1]))), (200, 1), f"the open orders of {key.name}")
        return time.monotonic() - began

    for name, restart in [("the API", venue.restart_api), ("the API without its history", partial(venue.restart_api, loses_history=True)),
                          ("the gateway", restart_gateway), ("everything, without the login caches", restart_everything)]:
        began = time.monotonic()
        await restart()
        seconds = await asyncio.gather(*(await_return(key, began) for key in keys))
        print(f"{count} keys after a restart of {name}: half in {statistics.median(seconds):.1f} s, all in {max(seconds):.1f} s")


async def sweep(venue, key, count):
    """Returns `count` orders of `key`, or a few more, with SWEEP fills each. Their maker uses OUCH, and has no history."""
    password_hash = venue.hash_password()
    await venue.admin("define", "session", "--user=MAKER", "--firm=BETA", f"--password-argon2id={password_hash}")
    orders = []
    async with Orders(f"127.0.0.1:{ORDER_PORT}", "MAKER", PASSWORD, [PRODUCT]) as maker:
        while len(orders) < count:
            refs = [maker.enter("sell", SWEEP * SLICE, PRODUCT, 1000, display_quantity=SLICE) for _ in range(SWEEPS_AT_ONCE)]
            async for event in maker:
                assert event.kind != "rejected", event
                if event.ref == refs[-1]:
                    break
            orders += await asyncio.gather(*(key.order("buy", SWEEP * SLICE, 1000, time_in_force="IOC", client_oid=f"{len(orders) + n}")
                                             for n in range(SWEEPS_AT_ONCE)))
    return orders


async def measure_pages(key, orders):
    """Each sample is at another place in the history, where the query allows that. A time includes this client's."""
    samples = [order | (await key.get(f"/fills?order_id={order['id']}&limit=1"))[0]
               for order in random.Random(0).choices(orders[SWEEPS_AT_ONCE:], k=SAMPLES)]
    queries = [("/fills?limit=100", 100), ("/fills?limit=1000", 1000), ("/fills?limit=100&after={trade_id}", 100),
               ("/fills?limit=1000&after={trade_id}", 1000), ("/fills?product_id=ETH-BTC", 1), ("/fills?order_id={id}", SWEEP),
               ("/fills?limit=100&product_id=BTC-USD&end_date={created_at}", 100), ("/orders?status=done&limit=100", 100),
               ("/orders?status=all&product_id=ETH-BTC", 1)]
    for query, length in queries:
        times_ms = []
        for sample in samples:
            # Stays within the rate limit.
            await asyncio.sleep(0.01)
            began = time.monotonic()
            response, content = await key.send("GET", query.format(**sample))
            times_ms.append(1000 * (time.monotonic() - began))
            expect((response.status, len(json.loads(content))), (200, length), f"status and length of {response.url}")
        print(f"  {query}: p50 {statistics.median(times_ms):.1f} ms, max {max(times_ms):.1f} ms (target 10)")


async def measure_history(venue, fills):
    assert fills >= 100 * SWEEP, f"a page of 100 orders needs {100 * SWEEP} fills, not {fills}"
    await venue.serve(voters=1, requests_per_second_max=10_000)
    key, other = await venue.two_keys()
    await other.order("sell", 1, "0.03", product_id="ETH-BTC")
    first = await key.order("buy", 1, product_id="ETH-BTC", client_oid="first")
    began = time.monotonic()
    orders = await sweep(venue, key, fills // SWEEP)
    newest, fills = await key.get("/fills?limit=100"), len(orders) * SWEEP + 1
    file = venue.history_file.stat()
    print(f"{fills} fills in {time.monotonic() - began:.0f} s: a file of {file.st_size / 1e6:.0f} MB, of which "
          f"{file.st_blocks * 512 / 1e6:.0f} MB are allocated; memory {peak_memory(venue)}")

    async def measure_restart(name, **options):
        began = time.monotonic()
        await venue.restart_api(**options)
        await key.order("buy", 1, 900, time_in_force="IOC", client_oid=name)
        order_seconds = time.monotonic() - began
        expect(await key.get("/fills?limit=100"), newest, "the newest fills")
        print(f"  {name}: an order after {order_seconds:.1f} s, a page after {time.monotonic() - began:.1f} s; {peak_memory(venue)}")
        # Regression: only the last 100,000 messages of a stream were read.
        expect(await key.get("/orders/client:first"), first, "the first order")

    for how in (signal.SIGKILL, signal.SIGTERM):
        await measure_restart(f"restart with {how.name} (target 5 s)", how=how)
    await measure_pages(key, orders)
    await measure_restart("rebuild of a deleted file", loses_history=True)
    ids = [fill["trade_id"] async for page in key.pages("/fills?limit=1000") for fill in page]
    expect([len(ids), len(set(ids))], [fills, fills], "all fills, and the distinct ones")


async def run_all(binary, directory):
    sizes = [int(it) for it in sys.argv[4:]]
    fills, keys = sizes + [FILLS, KEYS][len(sizes):]
    for name, measure, size in [("keys", measure_keys, keys), ("return", measure_return, 2 * keys), ("history", measure_history, fills)]:
        if size:
            async with Venue(binary, directory / name) as venue:
                await measure(venue, size)


if __name__ == "__main__":
    os.environ["no_proxy"] = "127.0.0.1"
    sys.stdout.reconfigure(line_buffering=True)
    resource.setrlimit(resource.RLIMIT_NOFILE, [resource.getrlimit(resource.RLIMIT_NOFILE)[1]] * 2)
    sys.exit(run_isolated(run_all))
