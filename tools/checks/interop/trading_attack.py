"""Clients without a key attack the trading API. One case checks its connections, and one measures the latency of orders.

Usage: trading_attack.py BINARY DIRECTORY [CASE...], as root, with the Python environment of trading.py.
Only a wrong answer or a lost connection fails it, never a time.
"""

import contextlib
import functools
import json
import multiprocessing
import os
import selectors
import socket
import statistics
import sys
import time
from http.client import HTTPConnection
from pathlib import Path

import aiohttp

from cluster import expect, run_isolated
from launcher import WAIT_SECONDS_MAX, eventually
from trading_venue import API, PRODUCT, SMALL, run_cases, terms

HOST, TRADING_PORT, PUBLIC_PORT = "127.0.0.1", 9181, 9180
OTHER_HOST = "127.0.0.66"
TRADES = f"/products/{PRODUCT}/trades?limit=1000"
ONE_ADDRESS, MANY_ADDRESSES = [HOST] * 100, [f"127.0.1.{n}" for n in range(1, 101)]
#: The port, the source of each connection, the path, and the requests that are pipelined before it reconnects.
ATTACKS = {
    "trades, from the bot's address": (TRADING_PORT, ONE_ADDRESS, TRADES, 40),
    "trades, from 100 addresses": (TRADING_PORT, MANY_ADDRESSES, TRADES, 40),
    "the same on the public port": (PUBLIC_PORT, MANY_ADDRESSES, TRADES, 40),
    "no signature, from the bot's address": (TRADING_PORT, ONE_ADDRESS, "/orders", 40),
    "a new connection for each request": (TRADING_PORT, MANY_ADDRESSES, "/time", 1),
}
ROUNDS, ORDERS_PER_ROUND = 5, 100


def connect():
    """Returns a connection that never reconnects."""
    connection = HTTPConnection(API, timeout=WAIT_SECONDS_MAX)
    connection.auto_open = False
    connection.connect()
    return connection


def order(key, connection, status=200):
    body = json.dumps(terms("buy", 1, 990, time_in_force="IOC"))
    connection.request("POST", "/orders", body.encode(), key.headers("POST", "/orders", body))
    response = connection.getresponse()
    expect(response.status, status, response.read())
    return connection


async def receive(websocket, kind):
    while (await websocket.receive_json(timeout=WAIT_SECONDS_MAX))["type"] != kind:
        pass


async def floods_cut_no_connection(venue):
    """Regression: silent sockets cut signed connections, and one address's WebSockets evicted everybody's order book."""
    limit = 24
    await venue.serve(*SMALL, voters=1, connections_max=limit)
    bot, greedy = await venue.two_keys()
    subscription = {"type": "subscribe", "channels": ["heartbeat"], "product_ids": [PRODUCT]}
    user, public = await bot.subscribe(PRODUCT), await venue.http.ws_connect(f"ws://{API}")
    signed = order(bot, connect())
    await greedy.get("/fees")

    async def check():
        for connection in (signed, connect()):
            order(bot, connection)
            await receive(user, "done")
        await public.send_json(subscription)
        await receive(public, "subscriptions")
        await (await bot.subscribe(PRODUCT)).close()
        await venue.run("curl", "-f", f"http://{API}/ready")

    silent = [connect() for _ in range(2 * limit)]
    expect(silent[0].sock.recv(1), b"", "the oldest silent socket")
    await check()
    for source in (OTHER_HOST, HOST):
        async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(local_addr=(source, 0))) as attacker:
            websockets = [await attacker.ws_connect(f"ws://{API}") for _ in range(2 * limit)]
            await websockets[-1].send_json(subscription)
            expect((await websockets[-1].receive(WAIT_SECONDS_MAX)).data, 1013, "the close code beyond the limit")
            await check()
    for status in (200, 401):
        if status == 401:
            await venue.admin("revoke-key", greedy.name)
            await eventually(lambda: order(greedy, connect(), status))
        hoarded = [order(greedy, connect(), status) for _ in range(2 * limit)]
        expect(hoarded[0].sock.recv(1), b"", "the greedy key's oldest connection")
        await check()


def flood(received_bytes, port, sources, path, count):
    """Runs until it is killed."""
    selector, request = selectors.DefaultSelector(), f"GET {path} HTTP/1.1\r\nhost: a\r\n"

    def begin(source):
        connection = socket.create_connection((HOST, port), source_address=(source, 0))
        connection.sendall((f"{request}\r\n" * (count - 1) + f"{request}connection: close\r\n\r\n").encode())
        selector.register(connection, selectors.EVENT_READ, source)

    for source in sources:
        begin(source)
    buffer = bytearray(1 << 18)
    while True:
        for ready, _ in selector.select():
            received_bytes.value += (length := ready.fileobj.recv_into(buffer))
            if not length:
                selector.unregister(ready.fileobj).fileobj.close()
                begin(ready.data)


@contextlib.contextmanager
def attacked(attack):
    received_bytes = multiprocessing.RawValue("Q")
    process = multiprocessing.Process(target=flood, args=(received_bytes, *attack))
    process.start()
    try:
        while process.is_alive() and not received_bytes.value:
            time.sleep(0.01)
        before = received_bytes.value
        yield
        assert process.is_alive() and received_bytes.value > before, "the attack did not run during the orders"
    finally:
        process.kill()
        process.join()


def await_idle(venue):
    """Waits until the previous attack's queued requests have ended. They would slow down the baseline."""
    tasks = [it for it in Path(f"/proc/{venue.api.pid}/task").iterdir() if (it / "comm").read_text() == "web\n"]
    assert tasks, "no thread is named `web`"
    previous = None
    while (work := [(it / "schedstat").read_text() for it in tasks]) != previous:
        previous = work
        time.sleep(1)


def time_orders(key, times_ms):
    """Appends to the times on an open connection, and to those that include connecting."""
    kept = order(key, connect())
    for _ in range(ORDERS_PER_ROUND):
        for times, connection in zip(times_ms, (lambda: kept, connect)):
            time.sleep(0.005)
            began = time.monotonic()
            order(key, connection())
            times.append(1000 * (time.monotonic() - began))


async def latency_of_orders(venue):
    await venue.serve(*SMALL, voters=1, requests_per_second_max=10_000)
    bot, seller = await venue.two_keys()
    await seller.order("sell", 10, 1000)
    for _ in range(1000):
        await bot.order("buy", "0.01", 1000)

    async def has_trades():
        expect(len(await bot.get(TRADES)), 1000, "public trades")

    await eventually(has_trades)
    for name, attack in ATTACKS.items():
        quiet, loaded = ([], []), ([], [])
        for _ in range(ROUNDS):
            await_idle(venue)
            time_orders(bot, quiet)
            with attacked(attack):
                time_orders(bot, loaded)
        print(name)
        for kind, baseline, times in zip(("open", "new"), quiet, loaded):
            without, under = (statistics.quantiles(it, n=100) for it in (baseline, times))
            print(f"  {kind} connection: p50 {without[49]:.2f} -> {under[49]:.2f} ms, ratio {under[49] / without[49]:.2f} "
                  f"(target 2); p99 {without[98]:.1f} -> {under[98]:.1f} ms", flush=True)


if __name__ == "__main__":
    os.environ["no_proxy"] = HOST
    sys.exit(run_isolated(functools.partial(run_cases, [floods_cut_no_connection, latency_of_orders])))
