"""The cluster under test: one process `lockstep serve` for each node, in the node's network."""

import json
import os
import re
import shlex
import signal
import string
import subprocess
import tempfile
from itertools import product

from launcher import Launcher, noon_zone, wait_until

SYMBOLS = ["AAAA", "BBBB"]
FIRMS = ["ALFA", "BRVO"]
#: Of a funded cluster. Each symbol is its instrument's base currency.
ASSETS = [*SYMBOLS, "USD"]
PORT = 9001
DROP_COPY_PORT = 9200
DROP_COPY_USER = "BOOKS"
WAIT_SECONDS_MAX = 30
JOIN_SECONDS_MAX = 90
#: With 65,535 firms, `init` checks a large definition for each node.
INIT_SECONDS_MAX = 600
#: After the hour of deployment_trial.py, the table `orders` has millions of rows.
EXPORT_SECONDS_MAX = 600


class Node:
    def __init__(self, number, directory, host=None):
        self.number, self.directory = number, directory
        #: Its number in the Network. After a fail-back, a host has a node with a new id.
        self.host = host or number
        #: The binary that serves, if it is not the cluster's.
        self.binary = None
        self.process = None
        self.config = directory / "venue.toml"
        #: Its name in the cluster's Launcher.
        self.name = f"{directory.name}/serve"
        self.log = directory / "serve.log"

    @property
    def runs(self):
        return self.process is not None and self.process.poll() is None


class Cluster:
    def __init__(self, binary, directory, network, count, users, policy="durable", disk_mib=0, is_funded=False, earlier=None):
        """`earlier` is a binary with which the nodes begin."""
        self._prepare(binary, directory, network)
        self.users, self.policy = users, policy
        self.is_funded = is_funded
        (directory / "cluster.key").touch(0o600)
        (directory / "cluster.key").write_bytes(os.urandom(32))
        # The client address of every node that ever existed. Clients share this list, so it only grows.
        self.addresses = []
        for number in range(1, count + 1):
            node = self._create(number)
            node.binary = earlier
            if disk_mib:
                # It disappears with the namespace of this process.
                (node.directory / "data").mkdir()
                self.launcher.run("mount", "-t", "tmpfs", "-o", f"size={disk_mib}m", "none", node.directory / "data")
        self._configure()
        for number in self.nodes:
            self.run(number, "format")

    def _prepare(self, binary, directory, network):
        self.binary, self.directory, self.network = str(binary), directory, network
        self.launcher = Launcher(binary, directory, WAIT_SECONDS_MAX)
        self.nodes = {}
        # A socket's path has at most 107 bytes, which the trial's directory may exceed.
        self.sockets = tempfile.TemporaryDirectory(prefix="lockstep-trial-")
        self.password_hash, self.zone = self.launcher.hash_password(), noon_zone()

    def socket(self, number):
        return f"{self.sockets.name}/{number}.sock"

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
        self.run(node.number, "format")
        return node.number

    def add_standby(self, at, number, *options, files=()):
        """Follows docs/how-to/standby.md, and also copies `files` from node `at`. `options` are for `lockstep join`."""
        node = Node(number, self.directory / f"node-{number}")
        node.directory.mkdir()
        self.launcher.run("cp", "-a", "cluster.key", "gateway-keys", *files, node.directory, cwd=self.nodes[at].directory)
        self.join(at, ["cluster", "add", "--standby"], [node], "--host", f"10.87.1.{number}/10.87.2.{number}", *options)

    def join(self, at, words, nodes, *options):
        """Runs a command on node `at`, and starts each of the new `nodes` after the `lockstep join` that the command prints."""
        words = ["timeout", str(JOIN_SECONDS_MAX), self.binary, *words]
        with subprocess.Popen(words, cwd=self.nodes[at].directory, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as command:
            output = ""
            for node in nodes:
                while not (printed := re.search(f"lockstep (join {node.number} .*)", output)):
                    line = command.stdout.readline()
                    assert line, f"{words} has printed no command for node {node.number}:\n{output}"
                    output += line
                join = [*shlex.split(printed[1]), *options, "--no-start", "--set", f"admin.socket={self.socket(node.number)}"]
                self.launcher.run(*self.network.inside(node.host), self.binary, *join, cwd=node.directory, timeout=JOIN_SECONDS_MAX)
                self.nodes[node.number] = node
                self.start(node.number)
            output += command.stdout.read()
        assert command.returncode == 0, f"{words} has exited with {command.returncode}:\n{output}"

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
            "[admin]", f'socket = "{self.socket(node.number)}"',
            "[acknowledge]", f'policy = "{self.policy}"', "allow_volatile = true",
            "[network]", f'listen = "10.87.2.{node.number}:{PORT}"',
            "[journal]", f"segment_bytes = {4 << 20}", f"log_buffer_bytes = {4 << 20}",
            "[day]", f'time_zone = "{self.zone}"', 'after_outage = "trade"',
            "[capacity]", "open_orders_max = 100000", "instruments_max = 4", "sessions_max = 16",
            "firms_max = 4", "price_levels_max = 10000",
            "[cluster]", f"node = {node.number}", 'key_file = "../cluster.key"',
            f"nodes = [\n  {members},\n]",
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
            if self.is_funded:
                parts += [f'base_currency = "{symbol}"', 'quote_currency = "USD"', "funded = true",
                          'maker_fee = "0.0013%"', 'taker_fee = "0.27%"']
                # A buyer pays its fee in the quote currency on the first instrument, and in the base currency on the other.
                parts += ['quote_fee_max = "0.3%"'] * (number == 1)
        if self.is_funded:
            parts += ["[seed]", 'features = ["corrections_0_3"]',
                      "[feed]", f'listen = "10.87.2.{node.number}:9100"',
                      f'drop_copy_listen = "10.87.2.{node.number}:{DROP_COPY_PORT}"', self._drop_copy_session()]
        return "\n".join(parts) + "\n"

    def _drop_copy_session(self):
        return (f'[[session]]\nid = 16\nuser = "{DROP_COPY_USER}"\nfirm = "ALFA"\ndrop_copy = "venue"\n'
                f'password_argon2id = "{self.password_hash}"\n')

    def _command(self, node, *words):
        return [node.binary or self.binary, *words, "--config", node.config]

    def run(self, number, *words):
        """Returns the output of a command that must succeed."""
        return self.launcher.run(*self._command(self.nodes[number], *words))

    def start(self, number):
        node = self.nodes[number]
        serve = self._command(node, "serve", "--end-with-parent")
        node.process = self.launcher.start(node.name, *self.network.inside(node.host), *serve)

    def log(self, number):
        """The node's output since its latest start."""
        return self.launcher.log(self.nodes[number].name)

    def kill(self, number):
        """SIGKILL."""
        self.launcher.kill(self.nodes[number].name)

    def stop(self, number, may_be_starting=False):
        """SIGTERM. Returns the state hash that the node prints, which a node that is still starting does not have."""
        code = self.launcher.stop(self.nodes[number].name)
        lines = self.log(number).splitlines()
        ended = f"node {number} exited with {code}:\n" + "\n".join(lines[-20:])
        if may_be_starting and not any(line.startswith("listening on") for line in lines):
            # The signal handlers are installed when the configuration has been read.
            is_early = all(line.startswith(("configuration", "warning")) for line in lines)
            assert code == 0 or (code == -signal.SIGTERM and is_early), ended
            return None
        hashes = [line for line in lines if line.startswith("state hash")]
        assert code == 0 and hashes, ended
        return hashes[-1]

    def export(self, number, table):
        """Exports a table from the log of a stopped node."""
        node = self.nodes[number]
        out = node.directory / f"export-{table}"
        options = ["--format", "csv", "--table", table, "--out", out]
        self.launcher.lockstep("journal", "export", node.directory / "data", *options, timeout=EXPORT_SECONDS_MAX)
        return out / f"{table}.csv"

    def freeze(self, number):
        self.nodes[number].process.send_signal(signal.SIGSTOP)

    def thaw(self, number):
        self.nodes[number].process.send_signal(signal.SIGCONT)

    def view(self, number):
        """The output of `cluster status`, or None."""
        node = self.nodes[number]
        if not node.runs:
            return None
        done = self.launcher.attempt(*self._command(node, "cluster", "status", "--json", "--timeout", "2s"))
        return json.loads(done.stdout) if done.returncode == 0 else None

    def leader(self, seconds_max=WAIT_SECONDS_MAX):
        """The node that reports itself as leader in the highest term."""
        def leading():
            return [view for number in self.nodes if (view := self.view(number)) and view["role"] == "leader"]

        views = wait_until("a leader", leading, seconds_max, 0.05, self.tails)
        return max(views, key=lambda view: view["term"])["node"]

    def tails(self):
        return "\n".join(f"--- node {node.number}\n" + "\n".join(
            node.log.read_text().splitlines()[-15:]) for node in self.nodes.values() if node.log.exists())

    def await_converged(self):
        """Waits until all nodes run and have the same applied index and digest."""
        def is_converged():
            views = [self.view(number) for number in self.nodes]
            if not all(views):
                return False
            own = [member["digest"] for view in views for member in view["members"] if member["node"] == view["node"]]
            return len({(digest["index"], digest["digest"]) for digest in own}) == 1

        wait_until("the nodes to converge", is_converged, WAIT_SECONDS_MAX, 0.1, self.tails)

    def close(self):
        self.launcher.kill_all()


class PresetCluster(Cluster):
    """What `lockstep init --preset continuous` writes, with a drop copy user, known passwords and `firms` firms."""

    def __init__(self, binary, directory, network, voters, standbys, firms=2, prefix="10.87"):
        self._prepare(binary, directory, network)
        template = directory / "template.toml"
        self._init("--preset", "continuous", "--config", template)
        text = re.sub(r'password_argon2id = ".*"', f'password_argon2id = "{self.password_hash}"', template.read_text())
        text = text.replace('time_zone = "UTC"', f'time_zone = "{self.zone}"')
        text = re.sub(r"firms_max = (\d+)", lambda found: f"firms_max = {max(firms, int(found[1]))}", text)
        # The preset's codes begin with A and B.
        for number, code in zip(range(3, firms + 1), product("CDEF", *[string.ascii_uppercase] * 3)):
            text += f'[[firm]]\nid = {number}\ncode = "{"".join(code)}"\n'
        template.write_text(text + self._drop_copy_session())
        roles = [word for option, numbers in (("--hosts", voters), ("--standbys", standbys)) for n in numbers
                 for word in (option, f"{prefix}.1.{n}/{prefix}.2.{n}")]
        self._init("--template", template, *roles, "--set", "admin.socket=SOCKET")
        for number in [*voters, *standbys]:
            node = self.nodes[number] = Node(number, directory / f"node-{number}")
            text = node.config.read_text().replace('"SOCKET"', f'"{self.socket(number)}"')
            feed = f'[feed]\ndrop_copy_listen = "{prefix}.2.{number}:{DROP_COPY_PORT}"\nlisten = "{prefix}.2.{number}:9100"'
            node.config.write_text(re.sub(r"\[feed]\nlisten = .*(\nnetworks = .*)?", feed, text))

    def _init(self, *words):
        self.launcher.lockstep("init", *words, timeout=INIT_SECONDS_MAX)
