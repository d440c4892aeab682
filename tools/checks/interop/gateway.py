"""The `nasdaq-protocols` client, which has no reconnect logic, trades on one TCP connection through leader kills.

Usage: gateway.py BINARY DIRECTORY [KILLS], as root; the default is 100 kills.
It runs in network and mount namespaces of its own, with the files
that `lockstep init --hosts` writes. DIRECTORY is created again, and keeps the configurations and logs.
"""

import asyncio
import logging
import sys
import time
from types import SimpleNamespace

import ouch50
from client import Client, Transcript, RawClient
from cluster import NODES, ORDER_PORT, Cluster, cluster_settings, expect, extend_grace, run_isolated
from launcher import PASSWORD

GATEWAY = SimpleNamespace(address=("10.0.0.1", 9002))
HOSTS = {node: f"10.0.0.{node}" for node in NODES}
USER = "ALFA01"
STALE = 0x101

TEMPLATE = """
firm = [{{ id = 1, code = "ALFA" }}]
session = [{{ id = 1, user = "ALFA01", firm = "ALFA", password_argon2id = "{hash}", cancel_on_disconnect = true }}]
instrument = [{{ id = 1, symbol = "LKST" }}]
[data]
directory = "data"
[acknowledge]
policy = "durable"
allow_volatile = true
[network]
listen = "127.0.0.1:9001"
[journal]
segment_bytes = "4MiB"
log_buffer_bytes = "4MiB"
[day]
time_zone = "{zone}"
close_at = "never"
[capacity]
open_orders_max = 10000
price_levels_max = 10000
instruments_max = 4
"""


class Site(Cluster):
    """Three nodes and a gateway."""

    async def serve(self):
        await self.init(TEMPLATE, "--hosts", ",".join(HOSTS.values()), *cluster_settings())
        extend_grace(self.directory / "gateway-1/gateway.toml")
        for node in NODES:
            self.start_node(node)
        self.start("gateway", self.binary, "gateway", "--config", "gateway-1/gateway.toml")


class Trader:
    """Sends requests without waiting, and checks that each has exactly its responses, in order.

    A repeated query would get a second response, and a lost one none. A lost cancel would leave its order unanswered.
    """

    def __init__(self, client):
        self.client, self.sent, self.checked, self.stale = client, 1, 1, 0

    def send(self):
        self.sent += 1
        self.client.send(ouch50.enter(self.sent, "B", 100, "LKST", 1_000_000))
        self.client.send(ouch50.encode("Q"))
        self.client.send(ouch50.encode("X", ref=self.sent, quantity=0))

    async def keep_sending(self):
        """The library reads less than one message per millisecond, so a higher rate would build a backlog."""
        while True:
            self.send()
            await asyncio.sleep(0.03)

    async def next_message(self):
        """Skips the System Event of a day roll."""
        while (message := await self.client.receive()).kind == "S":
            pass
        return message

    async def check_until(self, last):
        for ref in range(self.checked + 1, last + 1):
            first = await self.next_message()
            is_stale = first.kind == "J" and first.reason == STALE
            expect(("A" if is_stale else first.kind, first.get("ref")), ("A", ref), f"the response {first}")
            query = await self.next_message()
            expect((query.kind, query.get("next_ref")), ("Q", ref + 1), f"the response {query}")
            if not is_stale:
                cancel = await self.next_message()
                expect((cancel.kind, cancel.get("ref"), cancel.get("reason")), ("C", ref, "U"), f"the response {cancel}")
            self.checked, self.stale = ref, self.stale + is_stale


async def trade_through_kills(site, kills):
    await site.serve()
    await site.agreed_leader()
    transcript = Transcript()
    client = await Client.log_in(GATEWAY, transcript, USER, 1, PASSWORD)
    trader = Trader(client)
    # Cancel-on-disconnect would cancel this order, and that message would be out of order.
    client.send(ouch50.enter(1, "B", 100, "LKST", 900_000, time_in_force="1"))
    expect((await trader.next_message()).kind, "A", "the resting order")
    sender = asyncio.create_task(trader.keep_sending())
    terms = set()
    for number in range(kills):
        leader, term = await site.agreed_leader()
        terms.add(term)
        # The kill finds these requests at different stages: unread, uncommitted, or applied.
        for _ in range(5):
            trader.send()
        time.sleep(number % 10 * 0.0002)
        site.kill_node(leader)
        await trader.check_until(trader.sent + 1)
        site.start_node(leader)
    sender.cancel()
    await trader.check_until(trader.sent)
    expect(len(terms), kills, "terms that were ended by a kill")
    expect((client.session.is_closed(), client.debugs), (False, []), "closed, and debug packets")
    client.send(ouch50.encode("X", ref=1, quantity=0))
    expect((await trader.next_message()).get("reason"), "U", "the reason of the last cancel")
    await client.log_out()

    # The transcript compares the leader's stream with what the gateway has relayed.
    leader, _ = await site.agreed_leader()
    direct = await RawClient.connect(SimpleNamespace(address=(HOSTS[leader], ORDER_PORT)), transcript)
    direct.send_login(USER, 1, PASSWORD)
    while direct.next_number != client.next_number:
        assert await direct.packet(), f"the leader's stream ends before message {direct.next_number}"
        direct.send_packet("R")
    direct.close()
    print(f"PASS one connection, {kills} leader kills: {3 * (trader.sent - 1)} requests, {trader.stale} orders rejected as stale")


async def run_all(binary, directory):
    logging.disable(logging.CRITICAL)
    with Site(binary, directory) as site:
        try:
            await trade_through_kills(site, int(sys.argv[4]) if sys.argv[4:] else 100)
        except (AssertionError, TimeoutError) as error:
            print(f"FAIL {error!r}\n{site.log('gateway')[-1000:]}\nThe logs are in {directory}")
            return 1
    return 0


if __name__ == "__main__":
    sys.exit(run_isolated(run_all, HOSTS.values()))
