"""The cluster under test: one process `lockstep serve` for each node, in the node's network."""

import json
import os
import signal
import subprocess
import tempfile
import time
from datetime import datetime, timezone

PASSWORD = "Secret1"
SYMBOLS = ["AAAA", "BBBB"]
FIRMS = ["ALFA", "BRVO"]
PORT = 9001
WAIT_SECONDS_MAX = 30


class Node:
    def __init__(self, number, directory):
        self.number, self.directory = number, directory
        self.process = None
        self.config = directory / "venue.toml"
        self.log = directory / "serve.log"

    @property
    def runs(self):
        return self.process is not None and self.process.poll() is None


class Cluster:
    def __init__(self, binary, directory, network, count, users, policy="durable", disk_mib=0):
        self.binary, self.directory, self.network = str(binary), directory, network
        self.users, self.policy = users, policy
        self.nodes = {}
        # A socket's path has at most 107 bytes, which the trial's directory may exceed.
        self.sockets = tempfile.TemporaryDirectory(prefix="lockstep-trial-")
        (directory / "cluster.key").touch(0o600)
        (directory / "cluster.key").write_bytes(os.urandom(32))
        made = subprocess.run([self.binary, "admin", "hash-password"], input=PASSWORD + "\n",
                              text=True, capture_output=True, check=True)
        self.password_hash = made.stdout.strip()
        # The venue's midnight was half a day ago, so that no midnight comes during a run.
        self.zone = datetime.now(timezone.utc).hour - 12
        # The client address of every node that ever existed. Clients share this list, so it only grows.
        self.addresses = []
        for number in range(1, count + 1):
            node = self._create(number)
            if disk_mib:
                # It disappears with the namespace of this process.
                (node.directory / "data").mkdir()
                subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={disk_mib}m", "none",
                                node.directory / "data"], check=True)
        self._configure()
        for node in self.nodes.values():
            self._command(node, "format")

    def _create(self, number):
        node = self.nodes[number] = Node(number, self.directory / f"node-{number}")
        node.directory.mkdir()
        self.addresses.append((f"10.87.2.{number}", PORT))
        return node

    def _configure(self):
        for node in self.nodes.values():
            node.config.write_text(self._configuration(node))

    def provision(self):
        """Formats an additional node, and adds it to all configurations. Returns its id."""
        node = self._create(len(self.addresses) + 1)
        self.network.add(node.number)
        self._configure()
        self._command(node, "format").check_returncode()
        return node.number

    def decommission(self, number):
        """Kills a node and removes it from all configurations."""
        self.kill(number)
        del self.nodes[number]
        self._configure()

    def _configuration(self, node):
        members = ",\n  ".join(
            f'{{ node = {n}, address = "10.87.1.{n}:9100", clients = "10.87.2.{n}:{PORT}" }}'
            for n in self.nodes)
        parts = [
            "[data]", 'directory = "data"',
            "[admin]", f'socket = "{self.sockets.name}/{node.number}.sock"',
            "[acknowledge]", f'policy = "{self.policy}"', "allow_volatile = true",
            "[network]", f'listen = "10.87.2.{node.number}:{PORT}"',
            "[journal]", f"segment_bytes = {4 << 20}", f"log_buffer_bytes = {4 << 20}",
            "[day]", f'time_zone = "Etc/GMT{self.zone:+d}"', 'after_outage = "trade"',
            "[capacity]", "open_orders_max = 100000", "instruments_max = 4", "sessions_max = 16",
            "firms_max = 4", "price_levels_max = 10000",
            "[cluster]", f"node = {node.number}", 'key_file = "../cluster.key"',
            f"nodes = [\n  {members},\n]",
            # One host runs all nodes, so a healthy leader may be descheduled for a while.
            'heartbeat = "20ms"', 'election_timeout = "300ms"',
            "[[thread]]", 'idle = "park"', 'agents = ["consensus", "journal"]',
            "[[thread]]", 'idle = "park"', 'agents = ["order_entry", "sequencer", "engine", "stream"]',
        ]
        for number, code in enumerate(FIRMS, 1):
            parts += ["[[firm]]", f"id = {number}", f'code = "{code}"']
        for number, user in enumerate(self.users, 1):
            parts += ["[[session]]", f"id = {number}", f'user = "{user}"',
                      f'firm = "{FIRMS[number % 2]}"', f'password_argon2id = "{self.password_hash}"']
        for number, symbol in enumerate(SYMBOLS, 1):
            parts += ["[[instrument]]", f"id = {number}", f'symbol = "{symbol}"']
        return "\n".join(parts) + "\n"

    def _command(self, node, *words):
        words = [self.binary, *words, "--config", str(node.config)]
        return subprocess.run(words, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX)

    def start(self, number):
        node = self.nodes[number]
        with open(node.log, "a") as log:
            node.process = subprocess.Popen(
                [*self.network.inside(number), self.binary, "serve", "--end-with-parent",
                 "--config", str(node.config)],
                stdout=log, stderr=subprocess.STDOUT)

    def kill(self, number):
        """SIGKILL."""
        self.nodes[number].process.kill()
        self.nodes[number].process.wait()

    def stop(self, number):
        """SIGTERM. Returns the state hash that the node prints."""
        node = self.nodes[number]
        node.process.terminate()
        code = node.process.wait(WAIT_SECONDS_MAX)
        lines = node.log.read_text().splitlines()
        assert code == 0, f"node {number} exited with {code}:\n" + "\n".join(lines[-20:])
        return next(line for line in reversed(lines) if line.startswith("state hash"))

    def orders(self, number):
        """Exports the table of order events from the log of a stopped node."""
        node = self.nodes[number]
        out = node.directory / "export"
        words = [self.binary, "journal", "export", node.directory / "data", "--format", "csv", "--table", "orders",
                 "--out", out]
        subprocess.run(words, capture_output=True, check=True, timeout=WAIT_SECONDS_MAX)
        return out / "orders.csv"

    def freeze(self, number):
        self.nodes[number].process.send_signal(signal.SIGSTOP)

    def thaw(self, number):
        self.nodes[number].process.send_signal(signal.SIGCONT)

    def view(self, number):
        """The output of `cluster status`, or None."""
        node = self.nodes[number]
        if not node.runs:
            return None
        done = self._command(node, "cluster", "status", "--json", "--timeout", "2s")
        return json.loads(done.stdout) if done.returncode == 0 else None

    def leader(self):
        """The node that reports itself as leader in the highest term."""
        until = time.monotonic() + WAIT_SECONDS_MAX
        while time.monotonic() < until:
            views = [view for number in self.nodes if (view := self.view(number))]
            leading = [view for view in views if view["role"] == "leader"]
            if leading:
                return max(leading, key=lambda view: view["term"])["node"]
            time.sleep(0.05)
        raise AssertionError("no leader:\n" + self.tails())

    def tails(self):
        return "\n".join(f"--- node {node.number}\n" + "\n".join(
            node.log.read_text().splitlines()[-15:]) for node in self.nodes.values() if node.log.exists())

    def await_converged(self):
        """Waits until all nodes run and have the same applied index and digest."""
        until = time.monotonic() + WAIT_SECONDS_MAX
        while time.monotonic() < until:
            views = [self.view(number) for number in self.nodes]
            if all(views):
                own = [member["digest"] for view in views for member in view["members"]
                       if member["node"] == view["node"]]
                seen = {(digest["index"], digest["digest"]) for digest in own}
                if len(seen) == 1:
                    return seen.pop()
            time.sleep(0.1)
        raise AssertionError("the nodes did not converge:\n" + self.tails())

    def close(self):
        for node in self.nodes.values():
            if node.runs:
                node.process.kill()
                node.process.wait()
