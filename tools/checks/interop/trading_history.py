"""The trading API's history equals the export, or reports its gap: after restarts, promotions and expired streams.

Usage: trading_history.py BINARY DIRECTORY [CASE...], as root, with the Python environment of trading.py.
"""

import asyncio
import csv
import json
import os
import re
import shutil
import signal
import sys
import time
import uuid
from collections import Counter
from datetime import datetime
from decimal import Decimal
from functools import partial

import ccxt

from cluster import expect, run_isolated
from launcher import eventually
from public_data import blocks
from trading_venue import MARKET, PRODUCT, SMALL, refused, run_cases

GAP = 422
TIME = r"\d{4}-[\d-]+T[\d:.]+Z"
#: The fills of one order have the same time, and ccxt pages by time. Most of its pages of 100 end within an order.
SWEEPS = [30, 45, 70, 55] * 11 + [270, 30]
LOT = Decimal("0.002")


async def check_history(venue, key):
    """Returns the key's orders and fills. The API is read once, so an answer that is only briefly wrong fails too."""
    orders, fills = await key.history()

    async def compare():
        events, executions = ([row for row in reversed(rows) if row["user"] == key.name]
                              for rows in await venue.export("orders", "executions"))
        expect([(str(it["trade_id"]), it["order_id"], it["side"][0].upper(), *map(Decimal, (it["price"], it["size"], it["paid_fee"])),
                 datetime.fromisoformat(it["created_at"])) for it in fills],
               [(it["match_number"], it["order_reference"], it["side"], *map(Decimal, (it["price"], it["quantity"], it["fee"])),
                 datetime.fromisoformat(it["time"])) for it in executions], f"fills of {key.name}")
        filled = Counter()
        for row in executions:
            filled[row["order_reference"]] += Decimal(row["quantity"])
        ended = {row["order_reference"] for row in events if row["open"] and not Decimal(row["open"])}
        accepted = {row["order_reference"]: row for row in events if row["event"] == "accepted"}
        expect([(it["id"], it.get("client_oid") or "", Decimal(it["filled_size"]), it["status"] == "done",
                 datetime.fromisoformat(it["created_at"])) for it in orders],
               [(id, row["client_order_id"], filled[id], id in ended, datetime.fromisoformat(row["time"]))
                for id, row in accepted.items()], f"orders of {key.name}")

    await eventually(compare)
    return orders, fills


async def buy(key, client_oid, size=1):
    order = await key.order("buy", size, 1000, time_in_force="IOC", client_oid=client_oid)
    expect(Decimal(order["filled_size"]), size, f"the filled size of {client_oid}")
    return order


async def ccxt_pages_through_2500_fills_after_a_restart(venue):
    """Regression: after 1,000 later orders a filled one was not found and had no fills, and ccxt's paging ended at 100."""
    await venue.serve(*SMALL, voters=1, requests_per_second_max=10_000)
    taker, maker = await venue.two_keys()
    await taker.order("buy", 1, "0.03", product_id="ETH-BTC")
    enter_first = partial(maker.order, "sell", 1, "0.03", product_id="ETH-BTC", time_in_force="IOC", client_oid="first")
    first = await enter_first()
    for number, count in enumerate(SWEEPS):
        await asyncio.gather(*(maker.order("sell", LOT, 1000) for _ in range(count)))
        await buy(taker, f"sweep-{number}", count * LOT)
    await venue.restart_api(signal.SIGKILL)

    for name in (first["id"], "client:first"):
        expect(await maker.get(f"/orders/{name}"), first, "the first order")
        await taker.get(f"/orders/{name}", status=404)
    expect(await enter_first(), first, "its retry")
    for query in ("product_id=ETH-BTC", f"order_id={first['id']}"):
        expect([it["order_id"] for it in await maker.get(f"/fills?{query}")], [first["id"]], query)
    for query in ("product_id=SHIB-USDT", f"order_id={first['id']}", "end_date=2020-01-01T00:00:00Z"):
        expect(await taker.get(f"/fills?{query}"), [], query)

    orders, fills = await check_history(venue, maker)
    ids = sorted(it["trade_id"] for it in fills if it["product_id"] == PRODUCT)
    expect(len(ids), 2500, "fills")
    paginate = {"paginate": True, "paginationCalls": 100}
    for key in (taker, maker):
        client = venue.ccxt(key.credentials)
        expect(sorted(int(it["id"]) for it in await client.fetch_my_trades(MARKET, params=paginate)), ids, "ccxt's fills")
    expect(sorted(it["id"] for it in await client.fetch_closed_orders(params=paginate)), sorted(it["id"] for it in orders),
           "ccxt's orders")
    for path, entries, id in [("/fills?limit=700", fills, "trade_id"), ("/orders?status=done&limit=700", orders, "id")]:
        pages = [page async for page in maker.pages(path, "before", entries[-1][id])]
        expect(sum(reversed(pages), []), entries[:-1], f"{path} from the oldest on")
    start, end = fills[700]["created_at"], fills[300]["created_at"]
    expect(await maker.all(f"/fills?limit=150&start_date={start}&end_date={end}"),
           [it for it in fills if start <= it["created_at"] <= end], "fills between two dates")
    expect(await venue.metric("history_rebuilds_total"), 0, "rebuilds of an intact file")
    # Regression: the gateway logged each new key's request for the retained sessions as a refused login.
    expect(venue.log("gateway").count("the node rejected it"), 0, "refused logins")

    # Regression: after a restart between two of ccxt's pages, the rest of a sweep was skipped.
    cut = (await maker.get("/fills?limit=100"))[-1]["created_at"]
    expect(fills[100]["created_at"], cut, "the time of the fill after the page")
    await venue.restart_api()
    end = client.iso8601(client.parse8601(cut) - 1)
    expect(await maker.get(f"/fills?limit=100&end_date={end}"), fills[100:200], "the next page by time")


async def long_lists_are_charged_in_full(venue):
    """Regression: a list cost one request once the key's bucket was empty."""
    rate, length, lists = 5, 200, 3
    await venue.serve(*SMALL, voters=1, requests_per_second_max=10_000)
    key, _ = await venue.two_keys()
    for _ in range(length // 20):
        await asyncio.gather(*(key.order("buy", 1, 900) for _ in range(20)))
    venue.configure_api(requests_per_second_max=rate)
    await venue.restart_api()
    await key.get("/fees")
    began = time.monotonic()
    for _ in range(lists):
        expect(len(await key.get("/orders")), length, "open orders")
    # A slow host only takes longer. The burst is free, and the last list is paid for afterwards.
    seconds, seconds_min = time.monotonic() - began, ((lists - 1) * length / 20 - 2 * rate) / rate
    assert seconds >= seconds_min, f"{lists} lists took {seconds:.1f} s, but the rate limit requires {seconds_min} s"


async def follow_guide(venue, script, **variables):
    """Runs a block of commands in the node's directory."""
    variables["PATH"] = f"{venue.binary.parent}:{os.environ['PATH']}"
    return await venue.run("sh", "-ec", f"cd node-1\n{script}", env=os.environ | variables)


async def expect_gap(key, path):
    """Returns the time at which the gap ends."""
    message = (await key.get(path, status=GAP))["message"]
    times = re.findall(TIME, message)
    assert message.startswith("history gap") and times, message
    return max(times)


async def expire_streams(venue, next_day):
    """Returns when the venue has deleted all streams that exist now. It retains one earlier day."""
    days = list((venue.directory / "node-1/data/streams").glob("2*"))
    assert days, "the venue has no streams"
    for _ in range(3):
        await next_day()
    await eventually(lambda: expect([it for it in days if it.exists()], [], "expired streams"))


async def history_outlasts_upgrades_and_the_venues_streams(venue):
    """Regression: an upgrade erased long client ids. With the streams, ended orders and fills disappeared."""
    await venue.serve(*SMALL, "--set=streams.keep_days=1", voters=1)
    taker, maker = await venue.two_keys()
    unused = await venue.key("UNUSED", "ALFA")
    resting, bought = str(uuid.uuid4()), str(uuid.uuid4())
    await maker.order("sell", 2, 1000, client_oid=resting)
    order = await buy(taker, bought)
    await venue.upgrade_api()
    async with await maker.subscribe(PRODUCT) as socket:
        expect((await socket.receive_json())["client_oid"], resting, "the streamed client_oid")
    await taker.get("/accounts")
    await venue.stop_api()
    await expire_streams(venue, venue.open_next_day)
    await venue.start_api()

    expect(await taker.get(f"/orders/{order['id']}"), order, "an order that is older than the streams")
    expect(await buy(taker, bought), order, "its retry")
    # The maker has not logged in yet, and the venue no longer has the acceptance of its order.
    await buy(taker, "later")
    for key in (taker, maker, unused, await venue.key("NEW", "ALFA")):
        await check_history(venue, key)
        await key.get("/orders/client:never", status=404)


async def a_fill_that_expires_while_its_key_is_away_is_a_gap(venue):
    """Regression: the order was not found, and the list of fills was empty."""
    await venue.serve(*SMALL, "--set=streams.keep_days=1", voters=1)
    taker, maker = await venue.two_keys()
    earlier = await maker.order("sell", 1, 1000, time_in_force="IOC")
    resting = await maker.order("sell", 1, 1000)
    await venue.restart_api()
    await buy(taker, "unseen")
    find_keys, export = blocks("api-history.md", "sh")
    assert "BOT2 (0 h)" in (absent := await follow_guide(venue, find_keys)) and "BOT1" not in absent, absent
    await expire_streams(venue, venue.open_next_day)
    await check_gap(venue, maker, resting)
    expect(await venue.doctor("absent API keys", *venue.config(1)), None, "absent keys")
    start, end = re.findall(TIME, (await maker.get(f"/fills?order_id={resting['id']}", status=GAP))["message"])
    await follow_guide(venue, export, FROM=start, TO=end, KEY=maker.name)
    with open(venue.directory / "node-1/BOT2-executions.csv") as file:
        expect([(it["user"], it["order_reference"]) for it in csv.DictReader(file)], [("BOT2", resting["id"])], "the gap's fills")
    expect(await maker.get(f"/orders/{earlier['id']}"), earlier, "an order that ended before the gap")
    await check_history(venue, taker)


async def a_deleted_file_leaves_a_gap_only_before_the_retained_days(venue):
    await venue.serve(*SMALL, "--set=streams.keep_days=1", voters=1)
    taker, maker = await venue.two_keys()
    resting = await maker.order("sell", 1, 1000)
    await buy(taker, "expired")
    await venue.open_next_day()
    await venue.restart_api(loses_history=True)
    await check_history(venue, maker)
    await expire_streams(venue, venue.open_next_day)
    await maker.order("sell", 1, 1000)
    retained = await buy(taker, "retained")
    await venue.restart_api(loses_history=True)
    expect(await buy(taker, "retained"), retained, "the retry of a retained order")
    await check_gap(venue, maker, resting, later_fills=1)


async def check_gap(venue, key, lost, later_fills=0):
    """The only fill of `lost` is in a gap. Queries that reach into it fail, and everything else works."""
    await expect_gap(key, f"/fills?order_id={lost['id']}")
    await expect_gap(key, f"/orders/{lost['id']}")
    expect(await key.get("/orders"), [], "open orders")
    other = await venue.key("NEW", "ALFA")
    await other.order("buy", 1, 1000)
    sell = partial(key.order, "sell", 1, 1000, time_in_force="IOC", client_oid="after the gap")
    order = await sell()
    await venue.restart_api()
    expect(await sell(), order, "the retry of an order after the gap")
    [fill] = await key.get(f"/fills?order_id={order['id']}")
    expect(await key.get("/fills?limit=1"), [fill], "a page that ends before it reaches the gap")
    end = await expect_gap(key, f"/fills?order_id={lost['id']}")
    fills = await key.all(f"/fills?start_date={end}")
    expect(len(fills), 1 + later_fills, "fills after the gap")
    # Regression: a page that was not full failed too.
    response, content = await key.send("GET", "/fills")
    expect((json.loads(content), end in response.headers["History-Gap"]), (fills, True), "the first page")
    await expect_gap(key, f"/fills?after={response.headers['CB-AFTER']}")
    await expect_gap(key, f"/fills?start_date={lost['created_at']}")
    # Bots take OrderNotFound for "never placed", and retry a NetworkError for ever.
    client = venue.ccxt(key.credentials)
    await refused(ccxt.ExchangeError, client.fetch_order(lost["id"]))
    await refused(ccxt.ExchangeError, client.fetch_my_trades(MARKET, params={"paginate": True}))
    await check_history(venue, other)


async def a_venue_that_closes_keeps_its_history_across_days(venue):
    """Regression: the history began with the current trading session."""
    async def next_day():
        await venue.admin("close-day")
        await venue.open_next_day(options=())

    await venue.serve(*SMALL, '--set=day.close_at="23:00"', voters=1)
    taker, maker = await venue.two_keys()
    await maker.order("sell", 5, 1000)
    first = await buy(taker, "day 1")
    # The maker stays away for two days, in which its order trades.
    await venue.restart_api()
    for day in (2, 3):
        await next_day()
        expect(await buy(taker, "day 1"), first, "the retry of an earlier day's order")
        await buy(taker, f"day {day}")
    await next_day()
    for loses_history in (False, True):
        await venue.restart_api(loses_history=loses_history)
        for key in (taker, maker):
            _, fills = await check_history(venue, key)
            expect(len(fills), 3, "fills")


async def check_promotion(venue, api_survives=False, loses_history=False):
    """The standby has the order `kept`. It lacks the order `void`, which ended the maker's order, and a cancel."""
    await venue.serve(*SMALL, "--standbys=127.0.0.1", voters=1)
    taker, maker = await venue.two_keys()
    await maker.order("sell", 3, 1000)
    bid = await taker.order("buy", 1, 900)
    kept = await buy(taker, "kept")

    async def standby_has_the_trade():
        assert "100000001" in await venue.lockstep("admin", "show", "balances", "ALFA", *venue.config(2))

    await eventually(standby_has_the_trade)
    del venue.nodes[2]
    await asyncio.to_thread(venue.stop, "node-2")
    void = await buy(taker, "void", 2)
    await taker.call("DELETE", f"/orders/{bid['id']}")
    await maker.order("sell", 1, 1010, client_oid="void")
    if not api_survives:
        # SIGTERM, so that the file has the rows that become void.
        await venue.stop_api()
    if loses_history:
        venue.history_file.unlink()
    venue.kill("gateway")
    venue.kill_node(1)
    venue.start_node(2)
    await eventually(lambda: venue.lockstep("cluster", "promote", "--force", "--yes", "--fenced-by=killed", "--accept-loss=unknown",
                                            "--enable-venue", *venue.config(2)))
    venue.start_gateway()
    if not api_survives:
        await venue.start_api()

    expect(await buy(taker, "kept"), kept, "the retry of an order that has survived")
    for name in ("client:void", void["id"]):
        await taker.get(f"/orders/{name}", status=404)
    for key in (taker, maker):
        await check_history(venue, key)
    again = await buy(taker, "void", 2)
    await venue.restart_api()
    expect(await buy(taker, "void", 2), again, "the second retry of a void order")
    await check_history(venue, maker)
    _, fills = await check_history(venue, taker)
    expect([it["order_id"] for it in fills], [again["id"], kept["id"]], "the orders that have executed")


async def a_promotion_voids_only_the_lost_rows_of_a_running_api(venue):
    await check_promotion(venue, api_survives=True)


async def a_promotion_voids_only_the_lost_rows_of_a_stopped_api(venue):
    await check_promotion(venue)


async def a_retry_executes_once_at_the_promoted_sites_new_api(venue):
    """Regression: a new process read only the new trading session, so the retry bought again."""
    await check_promotion(venue, loses_history=True)


async def a_full_disk_interrupts_no_key_and_loses_no_row(venue):
    """Regression: a full disk could still open the file, and each time every key logged in again to catch up."""
    disk = venue.directory / "disk"
    disk.mkdir()
    await venue.run("mount", "-t", "tmpfs", "-o", "size=16m", "none", str(disk))
    await venue.serve(*SMALL, voters=1, history_file=f'"{disk}/history"', requests_per_second_max=10_000)
    key, other = await venue.two_keys()
    await other.order("sell", 1000, 1000)
    await venue.run("fallocate", "--length", str(shutil.disk_usage(disk).free), str(disk / "filler"))

    async def trade_until_available(value):
        for _ in range(50):
            await buy(key, str(uuid.uuid4()), LOT)
        expect(await venue.metric("history_available"), value, "the history's availability")

    await eventually(lambda: trade_until_available(0))
    logins = await venue.metric("logins_total")
    for _ in range(8):
        await asyncio.sleep(0.5)
        await trade_until_available(0)
    expect(await venue.metric("logins_total"), logins, "logins while the disk is full")
    (disk / "filler").unlink()
    await check_history(venue, key)
    expect(await venue.metric("history_rebuilds_total"), 0, "rebuilds")


CASES = [ccxt_pages_through_2500_fills_after_a_restart, long_lists_are_charged_in_full,
         a_full_disk_interrupts_no_key_and_loses_no_row,
         history_outlasts_upgrades_and_the_venues_streams, a_fill_that_expires_while_its_key_is_away_is_a_gap,
         a_deleted_file_leaves_a_gap_only_before_the_retained_days, a_venue_that_closes_keeps_its_history_across_days,
         a_promotion_voids_only_the_lost_rows_of_a_running_api, a_promotion_voids_only_the_lost_rows_of_a_stopped_api,
         a_retry_executes_once_at_the_promoted_sites_new_api]

if __name__ == "__main__":
    os.environ["no_proxy"] = "127.0.0.1"
    sys.exit(run_isolated(partial(run_cases, CASES)))
