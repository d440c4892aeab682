"""The processes of the tests with a cluster. They use fixed ports, so they run in a network namespace of their own."""

import asyncio
import json
import shutil
import subprocess
import sys
import time
from datetime import datetime, timezone
from decimal import Decimal
from pathlib import Path

WAIT_SECONDS_MAX = 60
PASSWORD = "Secret1"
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
time_zone = "Etc/GMT{zone:+d}"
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


def noon_zone():
    """Returns a time zone in which it is about noon, so that no trading day ends during a run."""
    return f"Etc/GMT{datetime.now(timezone.utc).hour - 12:+d}"


def cluster_settings(election_timeout=ELECTION_TIMEOUT):
    """Returns arguments for `lockstep init --hosts`."""
    return f"--set=cluster.heartbeat={HEARTBEAT}", f"--set=cluster.election_timeout={election_timeout}"


def extend_grace(config):
    """Lets a gateway keep its clients through a split vote, which outlasts the default grace period."""
    config.write_text(config.read_text().replace("\n[gateway]\n", '\n[gateway]\ngrace = "2m"\n'))


def run_isolated(run_all, addresses=()):
    """Runs the script again in network and mount namespaces of its own, and there `run_all(BINARY, DIRECTORY)`.

    The loopback device gets `addresses`. DIRECTORY is removed first. Returns the exit code.
    """
    if sys.argv[1] != "--inside":
        return subprocess.run(["unshare", "--net", "--mount", sys.executable, "-B", sys.argv[0], "--inside", *sys.argv[1:]]).returncode
    subprocess.run(["ip", "link", "set", "lo", "up", "multicast", "on"], check=True)
    for address in addresses:
        subprocess.run(["ip", "address", "add", address, "dev", "lo"], check=True)
    # The nodes' log buffers and metrics files disappear with the namespace.
    subprocess.run(["mount", "-t", "tmpfs", "none", "/dev/shm"], check=True)
    binary, directory = (Path(path).absolute() for path in sys.argv[2:4])
    shutil.rmtree(directory, ignore_errors=True)
    return asyncio.run(run_all(binary, directory))


async def eventually(check):
    """Calls `check` until it raises no AssertionError, and returns its result."""
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while True:
        try:
            return await result if asyncio.iscoroutine(result := check()) else result
        except AssertionError:
            if time.monotonic() > deadline:
                raise
        await asyncio.sleep(0.05)


def expect(actual, expected, what):
    if isinstance(actual, list) and isinstance(expected, list) and actual != expected:
        at = next((n for n, (a, b) in enumerate(zip(actual, expected)) if a != b), min(len(actual), len(expected)))
        raise AssertionError(f"{what}: {len(actual)} items for {len(expected)}; "
                             f"item {at} is {actual[at:at + 1]}, expected {expected[at:at + 1]}")
    assert actual == expected, f"{what}: {actual}, expected {expected}"


class Processes:
    """Runs commands in one directory, and ends the ones that it started."""

    def __init__(self, binary, directory):
        self.binary, self.directory, self.started = binary, directory, []
        directory.mkdir(parents=True)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for process in self.started:
            process.terminate()
        for process in self.started:
            try:
                process.wait(10)
            except subprocess.TimeoutExpired:
                process.kill()

    def start(self, name, *words, **options):
        """Starts a process, whose output goes to NAME.log."""
        with open(self.directory / f"{name}.log", "w") as log:
            self.started.append(subprocess.Popen(words, cwd=self.directory, stdout=log, stderr=log, **options))
        return self.started[-1]

    def log(self, name):
        return (self.directory / f"{name}.log").read_text()

    async def run(self, *words, timeout=WAIT_SECONDS_MAX, **options):
        """Returns a command's output. The event loop keeps running, because the clients need it."""
        done = await asyncio.to_thread(subprocess.run, words, cwd=self.directory, capture_output=True, text=True,
                                       timeout=timeout, **options)
        assert done.returncode == 0, f"{words} exited with {done.returncode}: {done.stdout}{done.stderr}"
        return done.stdout

    async def lockstep(self, *words, **options):
        return await self.run(self.binary, *words, **options)


class Cluster(Processes):
    """Three nodes. Node N listens on 127.0.0.N and multicasts to 239.1.1.N."""

    async def serve(self):
        (self.directory / "cluster.key").touch(0o600)
        (self.directory / "cluster.key").write_bytes(bytes(range(32)))
        password_hash = (await self.lockstep("admin", "hash-password", input=PASSWORD + "\n")).strip()
        members = ", ".join(f'{{ node = {n}, address = "127.0.0.{n}:9501", clients = "127.0.0.{n}:{ORDER_PORT}" }}'
                            for n in NODES)
        self.nodes = {}
        # The venue's midnight was half a day ago, so that no midnight comes during a run.
        zone = datetime.now(timezone.utc).hour - 12
        for node in NODES:
            (self.directory / f"node-{node}").mkdir()
            settings = SETTINGS.format(node=node, nodes=members, zone=zone,
                                       log_buffer=f"/dev/shm/node-{node}", order_port=ORDER_PORT, feed_port=FEED_PORT,
                                       drop_copy_port=DROP_COPY_PORT, heartbeat=HEARTBEAT, election_timeout=ELECTION_TIMEOUT)
            (self.directory / f"node-{node}/venue.toml").write_text(DEFINITION.format(hash=password_hash) + settings)
            await self.lockstep("format", *self._config(node))
            self.nodes[node] = self.start(f"node-{node}", self.binary, "serve", "--end-with-parent", *self._config(node))

    def _config(self, node):
        return "--config", f"node-{node}/venue.toml"

    async def leader(self):
        async def find():
            for node, process in self.nodes.items():
                assert process.poll() is None, f"node {node} has exited: {self.log(f'node-{node}')[-1000:]}"
                if json.loads(await self.lockstep("cluster", "status", "--json", *self._config(node)))["role"] == "leader":
                    return node
            raise AssertionError("no leader")

        return await eventually(find)

    def kill(self, node):
        process = self.nodes.pop(node)
        process.kill()
        process.wait()

    async def admin(self, *words):
        return await self.lockstep("admin", "--yes", *words, *self._config(await self.leader()))

    async def book(self, symbol):
        """Returns the engine's bids and asks: (price, quantity, orders), best first."""
        book = json.loads(await self.admin("show", "book", symbol, "--levels", "50", "--json"))
        return [[(Decimal(level["price"]), Decimal(level["quantity"]), level["orders"]) for level in book[side]]
                for side in ("bids", "asks")]
