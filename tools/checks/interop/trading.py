"""Stock ccxt trades on a cluster that `lockstep init` has written, through a leader kill, upgrades and a kill of the API.

Usage: trading.py BINARY DIRECTORY, as root. It runs in network and mount namespaces of its own, and takes its commands and
its bot from docs/how-to/trading-api.md. Exit code 0 only if nothing failed.
"""

import asyncio
import contextlib
import os
import re
import signal
import sys
from collections import Counter
from decimal import Decimal
from pathlib import Path

import ccxt.pro as ccxt

from cluster import NODES, expect, run_isolated
from fix import NEXT_RELEASE
from launcher import AsyncLauncher, eventually
from market_data import passes
from public_data import blocks, command
from receivers import decimal
from trading_venue import API, GUIDE, MARKET, Key, Venue, refused


def summary(order):
    return [order["status"], decimal(order["filled"])]


class Run:
    """The steps of this check run in the order of `STEPS`, and each builds on the earlier ones."""

    def __init__(self, venue):
        self.venue, self.client = venue, venue.ccxt
        self.client_oids, self.retries = [], 0

    async def retried(self, call):
        while True:
            try:
                return await call()
            except ccxt.RateLimitExceeded:
                pass
            except ccxt.NetworkError:
                self.retries += 1
            await asyncio.sleep(0.05)

    async def the_guides_commands_and_bot_work(self):
        venue = self.venue
        await venue.serve()
        issued = await venue.admin(*command(GUIDE, "lockstep admin issue-key")[2:])
        self.key = dict(re.findall(r"^  (\w+) +(\S+)", issued, re.MULTILINE))
        await venue.admin(*command(GUIDE, "lockstep admin deposit")[2:])
        environment = os.environ | {name.upper(): value for name, value in self.key.items()}
        output = await venue.run(sys.executable, "-c", blocks(GUIDE, "python")[0], env=environment)
        assert output.startswith("open\n") and "'used': 901.8" in output, output
        await venue.admin("set-reference-price", "BTC-USD", "1000")
        await venue.admin("deposit", "BETA", "100", "BTC", "--id", "1")
        self.buyer, self.seller = self.client(self.key), self.client(await venue.issue("BOT2", "BETA"))
        self.idle = asyncio.ensure_future(Key(venue.http, self.key).idle_connection(seconds=12))

    async def every_kind_of_order_works(self):
        buyer, seller = self.buyer, self.seller
        resting = await seller.create_order(MARKET, "limit", "sell", 1, 1000, {"postOnly": True})
        expect(summary((await seller.watch_orders(MARKET))[-1]), ["open", 0], "the watched order")
        fills = asyncio.ensure_future(seller.watch_my_trades(MARKET))
        for terms, expected in [(("limit", "buy", 0.1, 1000, {"timeInForce": "IOC"}), ["closed", Decimal("0.1")]),
                                (("limit", "buy", 2, 1000, {"timeInForce": "FOK"}), ["canceled", 0]),
                                (("market", "buy", 0.1), ["closed", Decimal("0.1")])]:
            expect(summary(await buyer.create_order(MARKET, *terms)), expected, terms)
        # Regression: a buy that spent its money on two price levels was reported as cancelled.
        await seller.create_order(MARKET, "limit", "sell", 0.05, 999)
        by_cost = await buyer.create_order(MARKET, "market", "buy", None, None, {"cost": 100.2})
        assert 0.0999 <= by_cost["filled"] <= 0.1003 and by_cost["status"] == "closed", by_cost
        post_only = await buyer.create_order(MARKET, "limit", "buy", 0.1, 1000, {"postOnly": True})
        expect(summary(await buyer.fetch_order(post_only["id"])), ["canceled", 0], "a post-only order that crosses")
        fill = (await fills)[0]
        expect([fill[it] for it in ("order", "side", "takerOrMaker", "amount")], [resting["id"], "sell", "maker", 0.1], "fill")

        stop = await buyer.create_order(MARKET, "limit", "buy", 0.1, 1020, {"triggerPrice": 1010})
        bid = await buyer.create_order(MARKET, "limit", "buy", 0.2, 990, {"clientOrderId": "a-long-name-of-a-bid"})
        expect({it["id"] for it in await buyer.fetch_open_orders(MARKET)}, {stop["id"], bid["id"]}, "open orders")
        # With a price, ccxt sends the amount of money.
        expect(summary(await seller.create_order(MARKET, "market", "sell", 0.1, 990)), ["closed", Decimal("0.1")], "sell")
        await buyer.cancel_order(None, MARKET, {"clientOrderId": "a-long-name-of-a-bid"})
        expect(summary(await buyer.fetch_order(bid["id"])), ["canceled", Decimal("0.1")], "the cancelled bid")
        for client in (buyer, seller):
            await client.cancel_all_orders(MARKET)
            expect(await client.fetch_open_orders(), [], "open orders")
        assert by_cost["id"] in [it["id"] for it in await buyer.fetch_closed_orders(MARKET)]
        fees = (await buyer.fetch_trading_fees())[MARKET]
        expect([fees["maker"], fees["taker"]], [0.001, 0.002], "fees")

    async def an_order_beyond_the_price_band_reports_where_it_rests(self):
        terms = (MARKET, "limit", "sell", 0.1, 10, {"clientOrderId": "mistyped"})
        order = await self.seller.create_order(*terms)
        expect([order["status"], order["price"]], ["open", 950], "the repriced order")
        await eventually(lambda: expect([it["price"] for it in self.seller.orders if it["id"] == order["id"]], [950], "its watched price"))
        expect((await self.seller.create_order(*terms))["id"], order["id"], "the id of its repetition")
        await self.seller.cancel_order(order["id"])

    async def errors_arrive_as_the_right_exceptions(self):
        buyer = self.buyer
        order = {"product_id": "BTC-USD", "side": "buy", "size": "1", "price": "1000"}
        for error, changes in [(ccxt.InsufficientFunds, {"size": "999"}), (ccxt.InvalidOrder, {"price": "1000.001"}),
                               (ccxt.InvalidOrder, {"size": "0.000011"}), (ccxt.InvalidOrder, {"product_id": "NO-NO"})]:
            await refused(error, buyer.privatePostOrders(order | changes))
        # Regression: this cancelled every order.
        await refused(ccxt.ExchangeError, buyer.privateDeleteOrders({"order_id": 5}))
        await self.venue.admin("disable", "--venue")
        await refused(ccxt.OnMaintenance, buyer.privatePostOrders(order))
        await self.venue.admin("enable", "--venue")
        late = self.client(self.key)
        late.nonce = lambda: late.seconds() - 40
        unauthenticated = [late, self.client(self.key | {"passphrase": "wrong"}), self.client(self.key | {"key": "NOBODY"})]
        messages = {await refused(ccxt.AuthenticationError, it.fetch_balance()) for it in unauthenticated}
        expect(len(messages), 1, "different messages for wrong credentials")
        await refused(ccxt.AuthenticationError, unauthenticated[1].watch_orders(MARKET))

    async def a_key_reaches_no_other_keys_orders_and_ends_when_revoked(self):
        order = await self.buyer.create_order(MARKET, "limit", "buy", 1, 900, {"clientOrderId": "mine"})
        other = self.client(await self.venue.issue("BOT3", "ALFA"))
        for call in [other.fetch_order(order["id"]), other.cancel_order(order["id"]),
                     other.cancel_order(None, MARKET, {"clientOrderId": "mine"})]:
            await refused(ccxt.OrderNotFound, call)
        await other.cancel_all_orders()
        expect(await other.fetch_orders() + await other.fetch_my_trades(MARKET), [], "what another key sees")
        results = await asyncio.gather(*(other.privateGetFees() for _ in range(1000)), return_exceptions=True)
        assert any(isinstance(it, ccxt.RateLimitExceeded) for it in results), "the flood was not limited"
        await self.buyer.cancel_order(order["id"])

        await self.retried(lambda: other.create_order(MARKET, "limit", "buy", 1, 900))
        await asyncio.sleep(1)
        await other.watch_orders(MARKET)
        watching = asyncio.ensure_future(other.watch_orders(MARKET))
        await self.venue.admin("revoke-key", "BOT3")
        await refused(ccxt.AuthenticationError, watching)
        await refused(ccxt.AuthenticationError, other.fetch_orders())
        renewed = self.client(await self.venue.issue("BOT3", "ALFA"))
        expect(len(await renewed.cancel_all_orders()), 1, "orders that outlast the old key")

    async def a_signed_connection_has_stayed_open_meanwhile(self):
        """Regression: an idle connection was closed after 10 s. trading_load.py waits for the whole minute."""
        await self.idle

    async def during(self, fault):
        """Trades from before `fault` until after it. Each order is also repeated once it has succeeded."""
        async def trade(client, side):
            after = 0
            while after < 10:
                self.client_oids.append(client_oid := f"order-{len(self.client_oids)}")
                def enter():
                    return client.create_order(MARKET, "limit", side, 0.001, 1000, {"clientOrderId": client_oid})
                first = await self.retried(enter)
                expect((await self.retried(enter))["id"], first["id"], "the id of a repeated order")
                after += done.done()
                await asyncio.sleep(0.05)

        async def delayed():
            await asyncio.sleep(0.3)
            await fault()

        done = asyncio.ensure_future(delayed())
        await asyncio.gather(done, trade(self.buyer, "buy"), trade(self.seller, "sell"))

    async def ccxt_trades_through_a_leader_kill(self):
        async def kill():
            self.venue.kill_node(leader := await self.venue.leader())
            await self.venue.leader()
            self.venue.start_node(leader)

        await self.during(kill)

    async def ccxt_trades_through_an_upgrade_of_the_api_and_of_the_nodes(self):
        venue = self.venue
        NEXT_RELEASE.parent.mkdir(0o755)
        await venue.run("install", venue.binary, NEXT_RELEASE)
        await venue.run("truncate", "--size=+1", NEXT_RELEASE)

        async def runs_next(*command):
            status = await venue.lockstep(*command, "--json")
            with contextlib.suppress(OSError):
                return any(Path(f"/proc/{pid}/exe").readlink() == NEXT_RELEASE for pid in re.findall(r'"pid": ?(\d+)', status))

        async def upgrade_node(node):
            """An upgrade is refused, with nothing changed, during an election or while another node catches up."""
            if not await runs_next("admin", "status", *venue.config(node)):
                await venue.run(NEXT_RELEASE, "upgrade", "--duration=0s", "--probation=0s", "--leader-probation=0s",
                                *venue.config(node))

        async def upgrade():
            await venue.run(NEXT_RELEASE, "feed", "upgrade", "--state-file", "feed.state")
            assert await runs_next("feed", "status", "--state-file", "feed.state"), "the API was not upgraded"
            leader = await venue.leader()
            for node in sorted(NODES, key=lambda node: node == leader):
                await eventually(lambda: upgrade_node(node))

        await self.during(upgrade)

    async def an_order_whose_answer_a_crash_of_the_api_has_lost_executes_once(self):
        """The stopped gateway holds the orders, so that the venue gets them when their sender is dead."""
        async def crash():
            gateway = self.venue.gateway
            gateway.send_signal(signal.SIGSTOP)
            await asyncio.sleep(0.5)
            await self.venue.stop_api(signal.SIGKILL)
            gateway.send_signal(signal.SIGCONT)
            await self.venue.start_api()

        before = self.retries
        await self.during(crash)
        assert self.retries > before, "no request was interrupted"

    async def ccxt_trades_through_a_roll(self):
        await self.during(self.venue.open_next_day)

    async def the_export_agrees_with_ccxt(self):
        seen = {}
        for firm, client in [("ALFA", self.buyer), ("BETA", self.seller)]:
            await self.retried(client.cancel_all_orders)
            await asyncio.sleep(2)
            paginate = {"paginate": True, "maxEntriesPerRequest": 1000}
            seen[firm] = await client.fetch_balance(), await client.fetch_my_trades(MARKET, params=paginate)
        orders, ledger = await self.venue.export("orders", "ledger")
        accepted = Counter(row["client_order_id"] for row in orders if row["event"] == "accepted")
        expect([accepted[it] for it in self.client_oids], [1] * len(self.client_oids), "acceptances of each client_oid")
        for firm, (balance, fills) in seen.items():
            rows = [row for row in ledger if row["firm"] == firm]
            for asset in ("BTC", "USD"):
                total = sum(Decimal(row["change"]) for row in rows if row["asset"] == asset)
                expect([decimal(balance[asset][it]) for it in ("total", "used")], [total, 0], f"{asset} of {firm}")
            paid = sorted((int(row["match_number"]), -Decimal(row["change"])) for row in rows if row["kind"] == "fee")
            expect(sorted((int(it["id"]), decimal(it["fee"]["cost"])) for it in fills), paid, f"fees of {firm}")
        expect(await self.venue.metric("sessions"), 2, "logins at the venue")
        print(f"{len(self.client_oids)} orders, {self.retries} retries after errors, {len(fills)} fills")


STEPS = [Run.the_guides_commands_and_bot_work, Run.every_kind_of_order_works,
         Run.an_order_beyond_the_price_band_reports_where_it_rests, Run.errors_arrive_as_the_right_exceptions,
         Run.a_key_reaches_no_other_keys_orders_and_ends_when_revoked, Run.a_signed_connection_has_stayed_open_meanwhile,
         Run.ccxt_trades_through_a_leader_kill, Run.ccxt_trades_through_an_upgrade_of_the_api_and_of_the_nodes,
         Run.an_order_whose_answer_a_crash_of_the_api_has_lost_executes_once, Run.ccxt_trades_through_a_roll,
         Run.the_export_agrees_with_ccxt]


async def the_demos_commands_work_when_pasted(binary, directory):
    """With a cluster, as in the README. tools/cli/tests/processes/demo.rs pastes those of a single node."""
    with AsyncLauncher(binary, directory) as venue:
        venue.start("demo", binary, "demo", "--cluster", "--stay", "--duration", "2s", "--dir", "demo")
        await eventually(lambda: expect("console of node 1" in venue.log("demo"), True, venue.log("demo")))
        cd, buy, look = re.search(r"\n(cd .*?)(# Buy.*?)(# See.*?)# Kill", venue.log("demo"), re.DOTALL).groups()
        assert f"http://{API}" in await venue.run("sh", "-ec", cd + "cat bot.py") and "127.0.0.1:9002" in buy, buy
        environment = os.environ | {"PATH": f"{os.path.dirname(sys.executable)}:/bin"}
        for balance in ["10.02", "10.04"]:
            output = await venue.run("sh", "-ec", cd + buy, env=environment)
            assert re.search(rf"bought 0.01 at \d+.* and have {balance}\n", output), output
        output = await venue.run("sh", "-ec", cd + look)
        assert "BTC-USD trading" in output and "post_only_reprice is on" in output, output
        expect(await asyncio.to_thread(venue.stop, "demo"), 0, "the demo's exit code")


async def run_all(binary, directory):
    results = []
    async with Venue(binary, directory / "cluster") as venue:
        run = Run(venue)
        for step in STEPS:
            results.append(await passes(step, run))
            if not results[0]:
                break
    results.append(await passes(the_demos_commands_work_when_pasted, binary, directory / "demo"))
    print(f"{sum(results)} passed, {results.count(False)} failed")
    return 0 if all(results) else 1


if __name__ == "__main__":
    os.environ["no_proxy"] = "127.0.0.1"
    sys.exit(run_isolated(run_all))
