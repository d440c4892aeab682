"""Other Coinbase libraries trade, and the trading API executes no request in another sense than the client meant.

Usage: trading_requests.py BINARY DIRECTORY, as root, with the Python environment of trading.py.
"""

import asyncio
import base64
import hmac
import os
import sys
from decimal import Decimal

import cbpro
import ccxt
import coinbasepro

from cluster import expect, run_isolated
from launcher import WAIT_SECONDS_MAX, eventually
from market_data import passes
from trading_venue import MARKET, PRODUCT, SMALL, URLS, Key, Venue, refused, terms


async def coinbasepro_trades_pages_and_reads_balances(venue, bot, other):
    """Regression: every order was refused for its `stp`, and `/accounts/` was not found."""
    credentials = [bot.credentials[it] for it in ("key", "secret", "passphrase")]

    def trade():
        client = coinbasepro.AuthenticatedClient(*credentials, URLS["private"], auth_rate_limit=0)
        assert PRODUCT in [it["id"] for it in client.get_products()]
        # This library sends floats as JSON numbers, and fails on a `null` in place of a decimal.
        bought = [client.place_market_order(PRODUCT, "buy", size=0.1), client.place_market_order(PRODUCT, "buy", funds=100.2),
                  client.place_limit_order(PRODUCT, "buy", "1000", "0.1", time_in_force="IOC", stp="co")]
        expect([client.get_order(it["id"])["executed_value"] for it in bought], [100] * 3, "executed values")
        ids = [it["id"] for it in reversed(bought)]
        bids = [client.place_limit_order(PRODUCT, "buy", 900, 0.1, post_only=True)["id"] for _ in range(3)][::-1]
        for library in (client, cbpro.AuthenticatedClient(*credentials, URLS["private"])):
            expect([it["order_id"] for it in library.get_fills(PRODUCT, limit=2)], ids, "fills")
            expect([it["id"] for it in library.get_orders()], bids, "open orders")
            for status, expected in [(["open", "pending", "active"], bids), ("done", ids), (["done", "open"], bids + ids)]:
                expect([it["id"] for it in library.get_orders(PRODUCT, status, limit=2)], expected, status)
            [usd] = [it for it in library.get_accounts() if it["currency"] == "USD"]
            expect(library.get_account(usd["id"]), usd, "one account")
            expect([Decimal(usd["balance"]), Decimal(usd["hold"])], [100_000_000 - Decimal("300.6"), Decimal("270.54")], "USD")
        client.cancel_order(bids[0])
        expect(sorted(client.cancel_all(PRODUCT)), sorted(bids[1:]), "cancelled orders")

    await other.order("sell", 1, 1000)
    await asyncio.to_thread(trade)


async def only_harmless_parameters_are_ignored(venue, bot, other):
    """Regression: copra adds `no-cache` to each GET, which was refused. coinbase-pro-node sends undefined options empty."""
    order = await bot.order("buy", 1, 900)
    for path in ("/orders?no-cache=1.5", "/orders/", "/orders?after=&product_id="):
        expect(await bot.get(path), [order], path)
    for path in ("/orders?status=opne", "/fills?after=x", "/fills?start_date=x"):
        await bot.get(path, status=400)
    await bot.get("/accounts/NONE", status=404)
    await bot.order("buy", 1, 900, stp="xx", status=400)
    await bot.order("buy", 1, 900, postonly=True, status=400)
    await bot.call("POST", "/orders", terms("buy", 1, 900) | {"price": 900.001}, status=400)
    # With an empty or misplaced id, these must not cancel every order.
    for path in ("/orders?order_id=5", "/orders/client:"):
        response, _ = await bot.send("DELETE", path)
        assert response.status in (400, 404), response
    expect((await bot.send("DELETE", "/orders/"))[0].status, 405, "a cancel with an empty id")
    expect(await bot.get("/orders"), [order], "open orders")


async def each_stp_mode_cancels_what_coinbase_would(venue, bot, other):
    for mode, sides in [("dc", ["sell"]), ("co", ["buy"]), ("cn", ["sell"]), ("cb", [])]:
        orders = [await bot.order("sell", 3, 1000), await bot.order("buy", 1, 1000, stp=mode)]
        taken = await other.order("buy", "2.5", 1000, time_in_force="FOK")
        expect(taken["done_reason"], "filled" if mode == "cn" else "canceled", f"another firm's order after {mode}")
        expect([it["side"] for it in await bot.get("/orders")], sides, f"open orders after {mode}")
        resting = await bot.get(f"/orders/{orders[0]['id']}")
        expect(float(resting["size"]), 2 if mode == "dc" else 3, f"the resting order's size after {mode}")
        expect(await bot.get(f"/fills?order_id={orders[1]['id']}"), [], "self-trades")
        await bot.call("DELETE", "/orders")


async def a_stop_that_is_already_reached_is_refused(venue, bot, other):
    """Regression: ccxt sends no direction, so a take-profit order was taken for a stop-loss, and sold at once."""
    client = venue.ccxt(bot.credentials)
    await other.order("sell", 1, 1000)
    await bot.order("buy", 1)
    await other.order("buy", 2, 990)
    for side, price, trigger in [("sell", 980, 1040), ("sell", 980, 1000), ("buy", 1000, 960), ("buy", 1000, 1000)]:
        message = await refused(ccxt.InvalidOrder, client.create_order(MARKET, "limit", side, 1, price, {"triggerPrice": trigger}))
        assert "already reached" in message, message
    stop_loss = terms("sell", 1, stop_price="999.99", client_oid="stop-loss")
    stops = [await bot.call("POST", "/orders", stop_loss), await bot.order("buy", 1, 1010, stop_price="1000.01")]
    expect(await bot.get("/orders"), stops[::-1], "stops that are one tick away")
    await bot.order("sell", 1)

    async def is_filled():
        # A retry of the stop-loss must not be refused, although its price has been reached now.
        order = await bot.call("POST", "/orders", stop_loss)
        expect([order["id"], order.get("done_reason")], [stops[0]["id"], "filled"], "the stop-loss")

    await eventually(is_filled)


async def fill_ids_are_the_public_ones_and_exact_in_javascript(venue, bot, other):
    """Regression: ids included the partition, and exceeded 2^53."""
    await other.order("sell", 1, 1000)
    async with await bot.subscribe(PRODUCT) as socket:
        await bot.order("buy", 1)
        streamed = (await next_message(socket, "match"))["trade_id"]
    assert streamed < 2**53, streamed
    expect((await bot.get("/fills"))[0]["trade_id"], streamed, "the listed id")

    async def is_public():
        expect([it["trade_id"] for it in await bot.get(f"/products/{PRODUCT}/trades?limit=1")], [streamed], "the public id")

    await eventually(is_public)


async def issue_key_as_0_3_0(venue, user, firm):
    """`user` has six characters, so it needs no padding."""
    passphrase = "K7M2XQ9WFE"
    await venue.admin("define", "session", "--user", user, "--firm", firm, "--password-argon2id", venue.hash_password(passphrase))
    secret = hmac.digest((venue.directory / "trading.key").read_bytes(), (user + passphrase).encode(), "sha256")
    return Key(venue.http, {"key": user, "passphrase": passphrase, "secret": base64.b64encode(secret).decode()})


async def a_key_of_0_3_0_keeps_the_ids_of_its_fills(venue, _, other):
    """Regression: an upgrade renamed them, so a bot that compares ids counted each earlier fill again."""
    old = await issue_key_as_0_3_0(venue, "OLDBOT", "ALFA")
    await other.order("sell", 2, 1000)
    streamed = []
    async with await old.subscribe(PRODUCT) as socket:
        for _ in range(2):
            await old.order("buy", 1)
            streamed.append((await next_message(socket, "match"))["trade_id"])

    async def are_match_numbers():
        [trades] = await venue.export("trades")
        expect(streamed, [int(it["match_number"]) for it in trades[-2:]], "the streamed ids")

    await eventually(are_match_numbers)
    first, second = streamed
    expect([it["trade_id"] for it in await old.all("/fills?limit=1")], [second, first], "the listed ids")
    expect([it["trade_id"] for it in await old.get(f"/fills?before={first}")], [second], "the fills since an id")
    expect([it["trade_id"] for it in await old.get(f"/fills?after={second}")], [first], "the fills before an id")
    await venue.admin("revoke-key", "OLDBOT")
    new = await venue.key("OLDBOT", "ALFA")
    expect([it["trade_id"] for it in await new.get(f"/fills?before={first}")], [second % 2**56], "a new key's fills since a saved id")


async def next_message(socket, type):
    async with asyncio.timeout(WAIT_SECONDS_MAX):
        while (message := await socket.receive_json())["type"] != type:
            pass
    return message


async def a_broken_trade_is_streamed_and_no_longer_listed(venue, bot, other):
    """Regression: the channel `user` omitted it."""
    await venue.admin("define", "instrument", "--symbol=OIL", "--base-currency=OIL", "--quote-currency=USD", "--funded=false")
    await eventually(lambda: other.order("sell", 3, 50, product_id="OIL-USD"))
    async with await bot.subscribe("OIL-USD") as socket:
        for size in (1, 2):
            await bot.order("buy", size, 50, product_id="OIL-USD", time_in_force="IOC")
        stands, broken = await bot.get("/fills?product_id=OIL-USD")

        async def match_number():
            [trades] = await venue.export("trades")
            assert (numbers := [it["match_number"] for it in trades if it["symbol"] == "OIL"])
            return numbers[0]

        await venue.admin("break-trade", await eventually(match_number))
        expect((await next_message(socket, "broken_match"))["trade_id"], broken["trade_id"], "the broken trade")
    expect(await bot.get("/fills?product_id=OIL-USD"), [stands], "fills")


async def watch(venue, bot):
    """Returns a ccxt client whose subscription is in effect."""
    client = venue.ccxt(bot.credentials)
    await bot.order("buy", 1, 900)
    await client.watch_orders(MARKET)
    return client


def ended(client, id):
    assert (orders := [it for it in client.orders if it["id"] == id and it["status"] != "open"]), client.orders
    return orders[0]


async def a_watched_buy_by_cost_has_the_size_that_it_bought(venue, bot, other):
    """Regression: ccxt showed what the funds would have bought at the best price."""
    client = await watch(venue, bot)
    await other.order("sell", "0.1", 1000)
    await other.order("sell", 1, 1040)
    order = await client.create_order(MARKET, "market", "buy", None, None, {"cost": 500})
    watched = await eventually(lambda: ended(client, order["id"]))
    expect([watched["status"], watched["filled"]], ["closed", order["filled"]], "the watched order")


async def a_watched_fill_has_the_fee_that_was_paid(venue, bot, other):
    """Regression: after a change, the channel `user` kept the old rate for a resting order."""
    client = await watch(venue, bot)
    for rate, fee in [("0.05%", 0.5), ("0.1%", 1)]:
        order = await bot.order("sell", 1, 1000)
        await venue.admin("define", "instrument", f"--symbol={PRODUCT}", f"--maker-fee={rate}")
        await other.order("buy", 1)
        await eventually(lambda: ended(client, order["id"]))
        [fill] = await bot.get(f"/fills?order_id={order['id']}")
        expect([client.myTrades[-1]["fee"]["cost"], float(fill["fee"])], [fee, fee], f"the fee at {rate}")


async def a_known_client_oid_needs_the_same_terms(venue, bot, other):
    """Regression: a market sell by funds returned an earlier limit buy, and neither funds nor stops were compared."""
    await other.order("sell", 5, 1000)
    await other.order("buy", 5, 990)
    bid, stop = terms("buy", 1, 900), terms("buy", 1, 1040, stop_price="1030")
    changes = [{"side": "sell"}, {"size": "2"}, {"price": "901"}, {"stop_price": "1040"}, {"time_in_force": "IOC"},
               {"post_only": True}, {"stp": "cb"}, {"product_id": "ETH-BTC"}]
    cases = [(bid, [terms("sell", funds="500"), terms("buy", 1), *(bid | it for it in changes)]),
             (stop, [stop | {"stop_price": "1031"}, terms("buy", 1, 1040)]),
             (terms("buy", funds="10"), [terms("buy", funds="500"), terms("buy", "0.01")]),
             (terms("sell", funds="99"), [terms("sell", funds="500"), terms("buy", funds="99")])]
    ids = [(await bot.call("POST", "/orders", first | {"client_oid": f"id{n}"}))["id"] for n, (first, _) in enumerate(cases)]
    # A sell by funds would now be converted to another size.
    await other.order("buy", 5, 995)

    async def check():
        for n, (first, others) in enumerate(cases):
            for body in others:
                await bot.call("POST", "/orders", body | {"client_oid": f"id{n}"}, status=400)
            expect((await bot.call("POST", "/orders", first | {"client_oid": f"id{n}"}))["id"], ids[n], f"the retry of {first}")
        same = await bot.order("buy", "1.0", "900.00", time_in_force="GTC", post_only=False, client_oid="id0")
        expect(same["id"], ids[0], "a retry in another notation")

    await check()
    await venue.restart_api()
    await check()
    await venue.restart_api(loses_history=True)
    for n, (first, _) in enumerate(cases):
        expect((await bot.call("POST", "/orders", first | {"client_oid": f"id{n}"}))["id"], ids[n], f"the retry of {first}")
    expect((await bot.get("/orders?status=all"))[0]["id"], ids[-1], "the latest order")


#: Each begins with an empty book. The first also needs the initial balances, and no history.
CASES = [coinbasepro_trades_pages_and_reads_balances, only_harmless_parameters_are_ignored,
         each_stp_mode_cancels_what_coinbase_would, a_stop_that_is_already_reached_is_refused,
         fill_ids_are_the_public_ones_and_exact_in_javascript, a_key_of_0_3_0_keeps_the_ids_of_its_fills,
         a_broken_trade_is_streamed_and_no_longer_listed,
         a_watched_buy_by_cost_has_the_size_that_it_bought, a_watched_fill_has_the_fee_that_was_paid,
         a_known_client_oid_needs_the_same_terms]


async def run_all(binary, directory):
    results = []
    async with Venue(binary, directory) as venue:
        await venue.serve(*SMALL, "--partition=1", voters=1, requests_per_second_max=10_000)
        keys = await venue.two_keys()
        for case in CASES:
            for key in keys:
                await key.call("DELETE", "/orders")
            results.append(await passes(case, venue, *keys))
    print(f"{sum(results)} passed, {results.count(False)} failed")
    return 0 if all(results) else 1


if __name__ == "__main__":
    os.environ["no_proxy"] = "127.0.0.1"
    sys.exit(run_isolated(run_all))
