"""The site of the client, scale, upgrade, distance and deployment trials, and their command line.

Each node has a network of its own. By default, the gateway, the FIX translator and the trading API run beside the clients.
"""

import argparse
import json
import os
import shutil
import signal
from contextlib import contextmanager, suppress
from datetime import datetime, timedelta
from pathlib import Path

from launcher import Launcher, edit, enter_namespaces, recreate, wait_until
from network import Network, has_namespaces
from nodes import PresetCluster

GATEWAY = ("127.0.0.1", 9002)
FIX_PORT = 9878
WAIT_SECONDS_MAX = 120


class Site(Launcher):
    """A cluster of the preset `continuous`. The launcher's processes are the services `gateway`, `fix` and `api`."""

    #: The command prefix that enters the network of the services.
    gateway_host = ()

    def __init__(self, binary, directory, voters, standbys=(), firms=2):
        super().__init__(binary, directory, WAIT_SECONDS_MAX)
        self.network = Network([*voters, *standbys])
        self.cluster = self.write_files(voters, standbys, firms)
        #: The clients' threads. Each has the event `stopping`, and `failure`.
        self.traders = []

    def write_files(self, voters, standbys, firms):
        """Writes the files of the nodes and the services, and returns the cluster."""
        cluster = PresetCluster(self.binary, self.directory, self.network, voters, standbys, firms)
        shutil.copy(self.directory / "gateway-1/gateway.key", self.directory)
        return cluster

    def configure_gateway(self, nodes):
        """`init` has written the services' files for a single node on this host."""
        edit(self.directory / "gateway.toml", "^nodes = .*", f"nodes = {nodes}")

    def spawn(self, service):
        words = [service]
        if service == "api":
            upstream = ",".join(f"10.87.2.{number}:9100" for number in self.cluster.nodes)
            words = ["feed", "--state-file", "feed.state", "--trading-api", "trading.toml", "--upstream", upstream]
        self.start(service, *self.gateway_host, self.binary, *words, "--end-with-parent")

    def restart(self, service):
        self.stop_cleanly(service)
        self.spawn(service)

    def stop_cleanly(self, service):
        self.check_runs(service)
        code = self.stop(service)
        assert code == 0, f"{service} has exited with {code}; see {self.log_path(service)}"

    def at_leader(self, *words):
        return self.lockstep(*words, "--config", self.cluster.nodes[self.cluster.leader()].config)

    def admin(self, *words):
        return super().admin("--timeout", "60s", *words, "--config", self.cluster.nodes[self.cluster.leader()].config)

    def define_session(self, user, firm, *options):
        self.admin("define", "session", "--user", user, "--firm", firm, "--cancel-on-disconnect=false",
                   "--password-argon2id", self.cluster.password_hash, *options)

    def features(self):
        return {it["name"]: it["value"] for it in json.loads(self.at_leader("feature", "list", "--json"))}

    def active_features(self):
        return {name for name, value in self.features().items() if value == "on"}

    def raise_failures(self):
        for trader in self.traders:
            if trader.failure:
                raise trader.failure

    def wait(self, what, is_done):
        """The failure of a client ends the wait."""
        wait_until(what, lambda: is_done() or self.raise_failures(), WAIT_SECONDS_MAX,
                   details=lambda: f"The logs are in {self.directory}")

    def translators(self):
        return json.loads(self.lockstep("fix", "status", "--json"))["processes"]

    def kill_translator(self):
        """Also kills the processes that upgrades have started."""
        self.check_runs("fix")
        for process in self.translators():
            with suppress(ProcessLookupError):
                os.kill(process["pid"], signal.SIGKILL)
        self.kill("fix")
        self.wait("the translator's port", lambda: not self.listeners(FIX_PORT))

    def listeners(self, port):
        """The lines of `ss` for the sockets that listen on a port of the services' host."""
        return self.run(*self.gateway_host, "ss", "-Hltnp", f"sport = :{port}")

    def delete_translator_state(self):
        shutil.rmtree(self.directory / "fix.state.d")

    def date(self):
        return datetime.strptime(str(json.loads(self.at_leader("admin", "--json", "show", "day"))["date"]), "%Y%m%d")

    def roll(self):
        """Opens the next trading day, and returns its date."""
        tomorrow = self.date() + timedelta(1)
        self.at_leader("admin", "--yes", "open-day", "--far-ahead", "--date", f"{tomorrow:%Y%m%d}")
        assert self.date() == tomorrow, f"the day has not rolled to {tomorrow:%Y%m%d}"
        return tomorrow

    @contextmanager
    def leader_killed(self):
        """Another node must lead by the end of the block. The killed node then starts again."""
        leader = self.cluster.leader()
        self.cluster.kill(leader)
        code = self.cluster.nodes[leader].process.returncode
        assert code == -signal.SIGKILL, f"node {leader} had already exited with {code}"
        yield
        assert self.cluster.leader() != leader, "the leader has not changed"
        self.cluster.start(leader)

    def close(self):
        for trader in self.traders:
            trader.stopping.set()
        self.kill_all()
        self.cluster.close()
        self.network.close()


def main(run, description, *path_options, **sizes):
    """Calls `run(arguments)` in network and mount namespaces of the script's own."""
    parser = argparse.ArgumentParser(description=description.splitlines()[0])
    for name in ["binary", "directory"]:
        parser.add_argument(name, type=lambda path: Path(path).absolute())
    for name in path_options:
        parser.add_argument(name, type=Path, required=True)
    for name, default in sizes.items():
        parser.add_argument(f"--{name}", type=int, default=default, help=f"default: {default}")
    parser.add_argument("--seed", type=int, default=0, help="chooses the orders and the sequence of faults")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if not has_namespaces():
        return 0
    enter_namespaces()
    recreate(arguments.directory)
    return run(arguments)
