"""The clusters of the tests in this directory. They use fixed ports, so they run in a network namespace of their own."""

import asyncio
import json
import subprocess
import sys
from decimal import Decimal
from pathlib import Path

from launcher import AsyncLauncher, edit, enter_namespaces, eventually, noon_zone, recreate

ORDER_PORT, FEED_PORT, DROP_COPY_PORT = 9001, 9100, 9101
NODES = [1, 2, 3]
# The election timeout outlasts a pause of the host. A killed leader is still replaced at once, because its connections are reset.
HEARTBEAT, ELECTION_TIMEOUT = "50ms", "10s"
# Only for checks of failure detection.
SHORT_ELECTION_TIMEOUT = "2s"

DEFINITION = """
firm = [{{ id = 1, code = "ALFA" }}, {{ id = 2, code = "BETA" }}]
session = [
  {{ id = 1, user = "ALFA01", firm = "ALFA", password_argon2id = "{hash}" }},
  {{ id = 2, user = "BETA01", firm = "BETA", password_argon2id = "{hash}" }},
  {{ id = 3, user = "CLEAR", firm = "BETA", password_argon2id = "{hash}", drop_copy = "venue" }},
]
[[instrument]]
id = 1
symbol = "AAPL"
tick_size = "0.01"
[[instrument]]
id = 2
symbol = "XBT"
name = "BTC-USD"
base_currency = "BTC"
quote_currency = "USD"
price_decimals = 2
quantity_decimals = 5
[[instrument]]
id = 3
symbol = "OIL-EUR"
price_decimals = 8
quantity_unit = "1000"
price_min = "-1"
"""

SETTINGS = """
[data]
directory = "data"
log_buffer = "{log_buffer}"
[acknowledge]
policy = "durable"
allow_volatile = true
[network]
listen = "127.0.0.{node}:{order_port}"
[journal]
segment_bytes = "4MiB"
log_buffer_bytes = "4MiB"
[day]
time_zone = "{zone}"
[capacity]
open_orders_max = 10000
price_levels_max = 10000
instruments_max = 4
[feed]
listen = "127.0.0.{node}:{feed_port}"
drop_copy_listen = "127.0.0.{node}:{drop_copy_port}"
multicast = "239.1.1.{node}:{feed_port}"
multicast_interface = "127.0.0.{node}"
retransmit_networks = ["127.0.0.0/8"]
[cluster]
node = {node}
key_file = "../cluster.key"
nodes = [{nodes}]
heartbeat = "{heartbeat}"
election_timeout = "{election_timeout}"
[[thread]]
idle = "park"
agents = ["consensus", "journal"]
[[thread]]
idle = "park"
agents = ["order_entry", "sequencer", "engine", "stream"]
"""


def cluster_settings(election_timeout=ELECTION_TIMEOUT):
    """Returns arguments for `lockstep init --hosts`."""
    return f"--set=cluster.heartbeat={HEARTBEAT}", f"--set=cluster.election_timeout={election_timeout}"


def extend_grace(config):
    """Lets a gateway keep its clients through a split vote, which outlasts the default grace period."""
    edit(config, r"^\[gateway\]$", '[gateway]\ngrace = "2m"')


def run_isolated(run_all, addresses=()):
    """Runs `run_all(BINARY, DIRECTORY)` in network and mount namespaces of its own, and returns the exit code.

    The loopback device gets `addresses`. DIRECTORY is created again.
    """
    enter_namespaces()
    subprocess.run(["ip", "link", "set", "lo", "up", "multicast", "on"], check=True)
    for address in addresses:
        subprocess.run(["ip", "address", "add", address, "dev", "lo"], check=True)
    binary, directory = (Path(path).absolute() for path in sys.argv[2:4])
    recreate(directory)
    return asyncio.run(run_all(binary, directory))


def expect(actual, expected, what):
    if isinstance(actual, list) and isinstance(expected, list) and actual != expected:
        at = next((n for n, (a, b) in enumerate(zip(actual, expected)) if a != b), min(len(actual), len(expected)))
        raise AssertionError(f"{what}: {len(actual)} items for {len(expected)}; "
                             f"item {at} is {actual[at:at + 1]}, expected {expected[at:at + 1]}")
    assert actual == expected, f"{what}: {actual}, expected {expected}"


class Cluster(AsyncLauncher):
    """Nodes with the directories `node-N`, as `lockstep init --hosts` writes them."""

    def __init__(self, binary, directory):
        super().__init__(binary, directory)
        #: The processes of the nodes that should be running, by number.
        self.nodes = {}

    async def init(self, template, *options, **fields):
        """`template` has the fields `zone`, `hash` and `fields`. `options` are for `lockstep init`."""
        (self.directory / "template.toml").write_text(template.format(zone=noon_zone(), hash=self.hash_password(), **fields))
        await self.lockstep("init", "--template", "template.toml", *options)

    def config(self, node):
        return "--config", f"node-{node}/venue.toml"

    def start_node(self, node):
        self.nodes[node] = self.start(f"node-{node}", self.binary, "serve", "--end-with-parent", *self.config(node))

    def kill_node(self, node):
        del self.nodes[node]
        self.kill(f"node-{node}")

    async def view(self, node):
        self.check_runs(f"node-{node}")
        return json.loads(await self.lockstep("cluster", "status", "--json", *self.config(node)))

    async def leader(self):
        async def find():
            for node in self.nodes:
                if (await self.view(node))["role"] == "leader":
                    return node
            raise AssertionError("no leader")

        return await eventually(find)

    async def agreed_leader(self):
        """Waits until all three nodes run and follow one leader in one term. Returns it and the term."""
        async def find():
            views = [await self.view(node) for node in NODES]
            expect(sorted(view["role"] for view in views), ["follower", "follower", "leader"], "roles")
            expect(len({view["term"] for view in views}), 1, "terms")
            return next((node, view["term"]) for node, view in zip(NODES, views) if view["role"] == "leader")

        return await eventually(find)

    async def admin(self, *words):
        return await super().admin(*words, *self.config(await self.leader()))


class FeedCluster(Cluster):
    """Three nodes with market data. Node N listens on 127.0.0.N and multicasts to 239.1.1.N."""

    async def serve(self):
        (self.directory / "cluster.key").touch(0o600)
        (self.directory / "cluster.key").write_bytes(bytes(range(32)))
        definition, zone = DEFINITION.format(hash=self.hash_password()), noon_zone()
        members = ", ".join(f'{{ node = {n}, address = "127.0.0.{n}:9501", clients = "127.0.0.{n}:{ORDER_PORT}" }}'
                            for n in NODES)
        for node in NODES:
            (self.directory / f"node-{node}").mkdir()
            settings = SETTINGS.format(node=node, nodes=members, zone=zone,
                                       log_buffer=f"/dev/shm/node-{node}", order_port=ORDER_PORT, feed_port=FEED_PORT,
                                       drop_copy_port=DROP_COPY_PORT, heartbeat=HEARTBEAT, election_timeout=ELECTION_TIMEOUT)
            (self.directory / f"node-{node}/venue.toml").write_text(definition + settings)
            await self.lockstep("format", *self.config(node))
            self.start_node(node)

    async def book(self, symbol):
        """Returns the engine's bids and asks: (price, quantity, orders), best first."""
        book = json.loads(await self.admin("show", "book", symbol, "--levels", "50", "--json"))
        return [[(Decimal(level["price"]), Decimal(level["quantity"]), level["orders"]) for level in book[side]]
                for side in ("bids", "asks")]
