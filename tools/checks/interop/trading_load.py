"""Measures the trading API: orders per second over 100 keys, and its memory with 1,000 keys that each have a WebSocket.

Usage: trading_load.py BINARY DIRECTORY, as root, with the Python environment of trading.py. The venue is that of trading.py.
ccxt is too slow for this load, so each key writes its requests to a socket, one at a time.
"""

import asyncio
import base64
import hmac
import json
import os
import re
import resource
import sys
import time
from collections import Counter
from pathlib import Path

import aiohttp

from cluster import expect, run_isolated
from trading import API, Venue

BUSY_KEYS, ALL_KEYS, SECONDS = 100, 1000, 20


def signature(key, text):
    return base64.b64encode(hmac.digest(base64.b64decode(key["secret"]), text.encode(), "sha256")).decode()


async def trade(key, side, seconds, statuses):
    reader, writer = await asyncio.open_connection(*API.split(":"))
    until = time.monotonic() + seconds
    while (began := time.monotonic()) < until:
        now = int(time.time())
        body = f'{{"product_id":"BTC-USD","side":"{side}","price":"1000","size":"0.001","client_oid":"{began}"}}'
        writer.write(f"POST /orders HTTP/1.1\r\nhost: a\r\ncontent-length: {len(body)}\r\ncb-access-key: {key['key']}\r\n"
                     f"cb-access-passphrase: {key['passphrase']}\r\ncb-access-timestamp: {now}\r\n"
                     f"cb-access-sign: {signature(key, f'{now}POST/orders{body}')}\r\n\r\n{body}".encode())
        head = await reader.readuntil(b"\r\n\r\n")
        await reader.readexactly(int(re.search(rb"content-length: (\d+)", head)[1]))
        statuses[int(head[9:12])] += 1
        # Stays within the default rate limit.
        if (pause := began + 0.01 - time.monotonic()) > 0:
            await asyncio.sleep(pause)
    writer.close()


async def subscribe(http, key):
    """Returns the open WebSocket. The venue hashes only a few passwords a second, so a first login may be refused."""
    while True:
        socket, now = await http.ws_connect(f"ws://{API}"), int(time.time())
        await socket.send_json({"type": "subscribe", "channels": ["user"], "product_ids": ["BTC-USD"], "key": key["key"],
                                "passphrase": key["passphrase"], "timestamp": now,
                                "signature": signature(key, f"{now}GET/users/self/verify")})
        if (response := await socket.receive_json())["type"] == "subscriptions":
            return socket
        print(key["key"], response)
        await socket.close()
        await asyncio.sleep(1)


async def read(socket):
    async for _ in socket:
        pass


async def run_all(binary, directory):
    with Venue(binary, directory) as venue:
        await venue.serve()
        await venue.admin("deposit", "ALFA", "100000000", "USD", "--id", "1")
        await venue.admin("deposit", "BETA", "100000", "BTC", "--id", "1")
        await venue.admin("set-reference-price", "BTC-USD", "1000")
        config = venue._config(await venue.leader())
        keys = [json.loads(await venue.lockstep("admin", "issue-key", f"K{n}", "--firm", ["ALFA", "BETA"][n % 2], "--json", *config))
                for n in range(ALL_KEYS)]
        for seconds in (5, SECONDS):
            statuses = Counter()
            await asyncio.gather(*(trade(key, ["buy", "sell"][n % 2], seconds, statuses) for n, key in enumerate(keys[:BUSY_KEYS])))
        print(f"{BUSY_KEYS} keys: {statuses[200] / SECONDS:.0f} orders/s; responses by status: {dict(statuses)}", flush=True)
        async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0)) as http:
            readers = [asyncio.ensure_future(read(await subscribe(http, key))) for key in keys]
            expect(sum(it.done() for it in readers), 0, "closed WebSockets")
            peak = re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{venue.api.pid}/status").read_text())[1]
            print(f"{ALL_KEYS} keys with a WebSocket each, {BUSY_KEYS} of them with that history: {int(peak) / 1000:.0f} MB at most")


if __name__ == "__main__":
    os.environ["no_proxy"] = "127.0.0.1"
    resource.setrlimit(resource.RLIMIT_NOFILE, [resource.getrlimit(resource.RLIMIT_NOFILE)[1]] * 2)
    sys.exit(run_isolated(run_all))
