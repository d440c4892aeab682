"""The trading API while its customers grow, leave and return: limits, cancels, renames and read-only keys.

Usage: trading_growth.py BINARY DIRECTORY [CASE...], as root, with the Python environment of trading.py.
"""

import fcntl
import json
import os
import signal
import sys
from functools import partial

from lockstep_client import Orders

from cluster import expect, run_isolated
from launcher import PASSWORD, eventually
from trading_history import GAP, buy, check_history
from trading_venue import PRODUCT, SMALL, run_cases

#: The first port after those of three nodes.
GATEWAY = "127.0.0.1:9004"


async def keys_leave_the_connections_that_other_sessions_need(venue):
    """Regression: idle keys with one order each took every connection, and the backend could not log in."""
    await venue.serve(*SMALL, "--set=network.connections_max=8", keys_max=7)
    keys = [*await venue.two_keys(), *[await venue.key(f"K{n}", "ALFA") for n in range(6)]]
    status, message = await venue.doctor("API key limits", *venue.config(1))
    assert status == "warn" and "network.connections_max is 8" in message, message
    # The gateway has one connection of its own, and one stays free.
    for key in keys[:6]:
        await key.order("buy", 1, 990)

    async def expect_limit(key, limit):
        response, content = await key.send("GET", "/fees", retries=())
        assert response.status == 503 and limit in content.decode(), content

    await expect_limit(keys[6], "network.connections_max of the node is 8")
    await expect_limit(keys[7], "keys_max (7)")
    password_hash = venue.hash_password()
    for user in ("BACK1", "BACK2", "BACK3"):
        await venue.admin("define", "session", f"--user={user}", "--firm=BETA", f"--password-argon2id={password_hash}")
    # The next leader has seen no key's login, and must still know which connections are theirs.
    await venue.lockstep("cluster", "transfer", *venue.config(await venue.leader()))
    for key in keys[:6]:
        await key.get("/accounts")
    async with Orders(GATEWAY, "BACK1", PASSWORD, [PRODUCT]), Orders(GATEWAY, "BACK2", PASSWORD, [PRODUCT]), \
            Orders(GATEWAY, "BACK3", PASSWORD, [PRODUCT]):
        async def count_served():
            responses = [await key.send("GET", "/fees", retries=()) for key in keys[:6]]
            expect(sorted(response.status for response, _ in responses), [200] * 3 + [503] * 3, "statuses")

        await eventually(count_served)
    for key in keys[:6]:
        expect(len(await key.call("DELETE", "/orders")), 1, "the orders that have outlasted their connection")


async def revoked_keys_keep_no_valid_one_out(venue):
    """Regression: they kept their places in keys_max, and their logins got the address limited."""
    await venue.serve(*SMALL, "--set=logins.address_failures_max=5", "--set=logins.failure_period=1h", voters=1, keys_max=2)
    # A refused request logs in twice. So the replaced keys exceed the limit together, but none does alone.
    for number in range(6):
        old = await venue.key(f"K{number}", "ALFA")
        await venue.admin("revoke-key", old.name)
        new = await venue.key(old.name, "ALFA") if number % 2 else None
        await old.get("/fees", status=401)
    for key in (new, await venue.key("FRESH", "ALFA")):
        await key.get("/fees")
    expect(await venue.metric("keys"), 2, "keys in use")


async def a_cancel_waits_for_no_read_no_history_and_no_market_data(venue):
    """Regression: it got 429 after long lists, and waited until its key had caught up."""
    await venue.serve(*SMALL, voters=1, requests_per_second_max=5)
    key, _ = await venue.two_keys()
    orders = [await key.order("buy", 1, 990, client_oid=str(number)) for number in range(6)]

    async def cancel(name, result):
        response, content = await key.send("DELETE", f"/orders{name}", retries=())
        expect((response.status, json.loads(content)), (200, result), f"the cancel of {name}")

    while (await key.send("GET", "/orders", retries=()))[0].status != 429:
        pass
    await cancel(f"/{orders[0]['id']}", orders[0]["id"])

    await venue.stop_api()
    upstream, venue.upstream = venue.upstream, "127.0.0.1:1"
    await venue.start_api(path="/time")
    expect((await key.send("GET", "/fees", retries=()))[0].status, 503, "a query without market data")
    await cancel("/client:1", orders[1]["id"])

    # A key's catch-up waits while another process has the history.
    await venue.stop_api()
    venue.upstream = upstream
    with open(f"{venue.history_file}.lock") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        await venue.start_api()
        await cancel(f"/{orders[2]['id']}", orders[2]["id"])
        await cancel("/client:3", orders[3]["id"])
        await cancel("?product_id=ETH-BTC", [])
        await cancel("", [orders[4]["id"], orders[5]["id"]])
        expect(await venue.metric("logins_total"), 0, "completed catch-ups")
    await key.call("DELETE", f"/orders/{orders[2]['id']}", status=400)
    await check_history(venue, key)


async def cancels_that_interrupt_a_rebuild_leave_it_complete(venue):
    await venue.serve(*SMALL, "--set=network.requests_per_second_max=0", voters=1)
    key, other = await venue.two_keys()
    orders = [await key.order("buy", 1, 990, client_oid=str(number)) for number in range(3)]
    await other.order("sell", "1.5", 990)
    await venue.stop_api()
    await venue.enter_directly(key, 150_000)
    venue.history_file.unlink()
    await venue.start_api()
    expect(await key.call("DELETE", f"/orders/{orders[1]['id']}"), orders[1]["id"], "the cancelled order")
    await key.call("DELETE", f"/orders/{orders[0]['id']}", status=400)
    expect(await venue.metric("logins_total"), 2, "catch-ups, of which the cancel has interrupted one")
    stored = [await key.get(f"/orders/{order['id']}") for order in orders]
    expect([(it["status"], float(it["filled_size"])) for it in stored], [("done", 1), ("done", 0.5), ("open", 0)], "the orders")
    expect(len(await key.get("/fills")), 2, "fills")


async def a_renamed_pair_keeps_its_orders_and_fills(venue):
    """Regression: ccxt saw none of its open orders, and the channel `user` omitted their fills."""
    await venue.serve(*SMALL, voters=1)
    taker, maker = await venue.two_keys()
    resting = await maker.order("sell", 3, 1000, client_oid="rests")
    bought = await buy(taker, "before")
    async with await maker.subscribe(PRODUCT) as socket:
        await venue.admin("define", "instrument", "--symbol", PRODUCT, "--name", "XBT-USD")
        while (message := await socket.receive_json())["type"] != "error":
            pass
        assert "is now XBT-USD" in message["reason"], message
    for restarts in (False, True):
        if restarts:
            await venue.restart_api(signal.SIGKILL)
        client = venue.ccxt(maker.credentials)
        expect([it["id"] for it in await client.fetch_open_orders("BTC/USD")], [resting["id"]], "ccxt's open orders")
        expect([it["order_id"] for it in await taker.get("/fills?product_id=XBT-USD")], [bought["id"]], "fills")
        expect(await buy(taker, "before"), bought | {"product_id": "XBT-USD"}, "a retry with the old id")
        await taker.get(f"/fills?product_id={PRODUCT}", status=400)
    async with await maker.subscribe("XBT-USD") as socket:
        await taker.order("buy", 1, 1000, product_id="XBT-USD")
        expect([(await socket.receive_json())["type"] for _ in range(2)], ["received", "match"], "messages")
    expect(await maker.call("DELETE", "/orders?product_id=XBT-USD"), [resting["id"]], "cancelled orders")


async def a_read_only_key_sees_its_firms_keys_or_is_told_which_is_behind(venue):
    """Regression: it got empty lists and "not found"."""
    await venue.serve(*SMALL, voters=1)
    first, other = await venue.two_keys()
    second, view = await venue.key("BOT3", "ALFA"), await venue.key("VIEW", "ALFA", "--read-only")
    foreign = await other.order("sell", 2, 1000, client_oid="foreign")
    await buy(first, "first")
    resting = await second.order("buy", 4, 1000, client_oid="rests")

    async def expect_all():
        # The read-only key asks first, so that no other key's request brings the history up to date.
        listed = await view.history()
        own = [await key.history() for key in (first, second)]
        for index, id in enumerate(["id", "trade_id"]):
            expect(listed[index], sorted(own[0][index] + own[1][index], key=lambda it: -int(it[id])), "rows")

    async def expect_behind(key):
        for path in ("/fills", "/orders?status=all", "/orders/999", "/orders/client:never"):
            assert f"the key {key.name} " in (message := (await view.get(path, status=GAP))["message"]), message

    await expect_all()
    expect([it["id"] for it in await venue.ccxt(view.credentials).fetch_open_orders()], [resting["id"]], "open orders")
    for name in (foreign["id"], "client:foreign"):
        await view.get(f"/orders/{name}", status=404)
    expect(await view.get(f"/fills?order_id={foreign['id']}"), [], "another firm's fills")
    expect(await first.call("DELETE", "/orders"), [], "another key's orders")

    await venue.restart_api()
    await venue.open_next_day()
    await expect_all()

    await venue.restart_api()
    await other.order("sell", 1, 1000)
    await expect_behind(second)
    await view.get("/orders", status=GAP)
    await second.get("/fees")
    await expect_all()

    await venue.restart_api(loses_history=True)
    await second.get("/fees")
    await expect_behind(first)
    await first.get("/fees")
    await expect_all()

    await venue.admin("revoke-key", second.name)
    await venue.admin("mass-cancel", "--session", second.name)
    await eventually(lambda: second.get("/fees", status=401))
    expect(await view.get("/orders"), [], "open orders")
    await other.order("sell", 1, 1000)
    later = await buy(first, "later")
    expect([it["order_id"] for it in await view.get("/fills")], [later["id"]], "the fills after the revoked key's gap")
    second = await venue.key(second.name, "ALFA")
    await second.get("/fees")
    await expect_all()


CASES = [keys_leave_the_connections_that_other_sessions_need, revoked_keys_keep_no_valid_one_out,
         a_cancel_waits_for_no_read_no_history_and_no_market_data, cancels_that_interrupt_a_rebuild_leave_it_complete,
         a_renamed_pair_keeps_its_orders_and_fills, a_read_only_key_sees_its_firms_keys_or_is_told_which_is_behind]

if __name__ == "__main__":
    os.environ["no_proxy"] = "127.0.0.1"
    sys.exit(run_isolated(partial(run_cases, CASES)))
