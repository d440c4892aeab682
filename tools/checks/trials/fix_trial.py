"""FIX clients trade through a translator, a gateway and three nodes, during faults in random order.

Usage: fix_trial.py BINARY DIRECTORY [--seed N]
It needs root, like trial.py. Every fill of the export must reach its client, under the client's ClOrdID, and a repeat must be marked.
An upgrade, a day roll and a failover must disconnect nobody. Only the loss of the translator's state may cost a reset.
By the seed modulo 3, the venue has the corrections up to release 0.4.0, none of them, or those of 0.3.0.
"""

import argparse
import csv
import json
import os
import random
import shutil
import signal
import subprocess
import sys
import time
from collections import Counter
from contextlib import suppress
from datetime import datetime, timedelta
from decimal import Decimal
from pathlib import Path

from fix_traders import FixTrader
from launcher import PASSWORD
from network import Network
from nodes import PORT, SYMBOLS, Cluster

USERS = ["ALICE", "BOB", "CAROL"]
FIX_PORT = 9878
WAIT_SECONDS_MAX = 120
FILLS_MIN = 100
# No timeout is short enough for a slow host to reach it.
GATEWAY = """[network]
listen = "127.0.0.1:9002"
[gateway]
nodes = {nodes}
stale_after = "1m"
grace = "2m"
"""
TRANSLATOR = f"""listen = "127.0.0.1:{FIX_PORT}"
gateways = ["127.0.0.1:9002"]
state_file = "state/fix"
gateway_timeout = "2m"
stall_timeout = "2m"
stale_after = "10m"
"""


class ContinuousCluster(Cluster):
    def __init__(self, features, *arguments):
        self.features = features
        super().__init__(*arguments)

    def _configuration(self, node):
        tables = f'[seed]\nfeatures = {self.features}\n[streams]\nkeep_days = 30\n[day]\nclose_at = "never"\n'
        return super()._configuration(node).replace("[day]\n", tables)


class Trial:
    def __init__(self, binary, directory, seed):
        self.binary, self.directory = binary, directory
        self.random = random.Random(seed)
        self.network = Network([1, 2, 3])
        self.cluster = self.create_cluster(seed)
        self.traders = [FixTrader(user, PASSWORD, ("127.0.0.1", FIX_PORT), SYMBOLS[0], seed) for user in USERS]
        self.processes = {}
        self.states_lost = 0

    def create_cluster(self, seed):
        features = [["corrections_0_3", "corrections_0_4"], [], ["corrections_0_3"]][seed % 3]
        return ContinuousCluster(features, self.binary, self.directory, self.network, 3, USERS)

    def start(self):
        key = self.directory / "gateway.key"
        key.touch(0o600)
        key.write_bytes(os.urandom(32))
        (self.directory / "gateway.toml").write_text(GATEWAY.format(nodes=[f"{host}:{PORT}" for host, _ in self.cluster.addresses]))
        (self.directory / "fix.toml").write_text(TRANSLATOR)
        (self.directory / "state").mkdir()
        for number, node in self.cluster.nodes.items():
            (node.directory / "gateway-keys").mkdir()
            shutil.copy(key, node.directory / "gateway-keys")
            self.cluster.start(number)
        self.cluster.leader()
        self.spawn("gateway")
        self.spawn("fix")
        self.start_clients()
        self.trade()

    def start_clients(self):
        for trader in self.traders:
            trader.start()

    def spawn(self, service, *options):
        with open(self.directory / f"{service}.log", "a") as log:
            self.processes[service] = subprocess.Popen([self.binary, service, "--end-with-parent", *options], cwd=self.directory,
                                                       stdout=log, stderr=log)

    def lockstep(self, *words):
        done = subprocess.run([self.binary, *words], cwd=self.directory, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX)
        assert done.returncode == 0, f"{words}: {done.stderr}"
        return done.stdout

    def at_leader(self, *words):
        return self.lockstep(*words, "--config", self.cluster.nodes[self.cluster.leader()].config)

    def wait(self, what, is_done):
        until = time.monotonic() + WAIT_SECONDS_MAX
        while not is_done():
            for trader in self.traders:
                if trader.failure:
                    raise trader.failure
            assert time.monotonic() < until, f"timed out waiting for {what}; see {self.directory}/fix.log"
            time.sleep(0.02)

    def trade(self):
        goals = [trader.responses + self.random.randint(10, 30) for trader in self.traders]
        self.wait("responses", lambda: all(trader.responses >= goal for trader, goal in zip(self.traders, goals)))

    def translators(self):
        return json.loads(self.lockstep("fix", "status", "--json"))["processes"]

    def kill_translator(self):
        pids = {process["pid"] for process in self.translators()} | {self.processes["fix"].pid}
        for pid in pids:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        self.processes["fix"].wait()
        listeners = Path("/proc/net/tcp")
        self.wait("the port", lambda: f":{FIX_PORT:04X} 00000000:0000 0A" not in listeners.read_text())

    def fills(self, name):
        """The fills of the export, counted by user, match number, side, quantity and price."""
        self.at_leader("journal", "export", "--format=csv", "--table=executions", "--out", name)
        with open(self.directory / name / "executions.csv") as file:
            return Counter((row["user"], row["match_number"], {"B": "1", "S": "2"}[row["side"]], Decimal(row["quantity"]),
                            Decimal(row["price"])) for row in csv.DictReader(file))

    def delivered(self):
        """As `fills`, for the first report with each ExecID. Also returns the number of repeats."""
        first, repeats = {}, 0
        for trader in self.traders:
            for fill in list(trader.fills):
                # Without that feature, a translator without state knows only the venue's short form of the ClOrdID.
                may_be_short = fill["resets"] and "corrections_0_4" not in self.cluster.features
                assert fill[11] in trader.sent or may_be_short and fill[11].startswith("#"), f"an unknown ClOrdID: {fill}"
                key = (trader.user, fill[527], fill[54], Decimal(fill[32]), Decimal(fill[31]))
                if (trader.user, fill[17]) in first:
                    assert "Y" in (fill.get(43), fill.get(97)), f"a repeat is not marked: {fill}"
                    repeats += 1
                assert first.setdefault((trader.user, fill[17]), key) == key, f"two fills have one ExecID: {fill}"
        return Counter(first.values()), repeats

    def finish(self):
        for trader in self.traders:
            trader.is_trading = False
        self.wait("the last responses", lambda: not any(trader.unanswered for trader in self.traders))
        self.cluster.await_converged()
        exported = self.fills("export")
        with suppress(AssertionError):
            self.wait("the last fills", lambda: not exported - self.delivered()[0])
        delivered, repeats = self.delivered()
        assert not exported - delivered, f"fills were not delivered: {exported - delivered}"
        assert not delivered - exported, f"fills are not in the export: {delivered - exported}"
        assert exported.total() >= FILLS_MIN, f"too few fills for a meaningful check: {exported.total()}"
        for trader in self.traders:
            if trader.failure:
                raise trader.failure
            assert trader.resets == self.states_lost, f"{trader.user} has reset {trader.resets} times, not {self.states_lost}"
        return f"{exported.total()} fills, {repeats} marked repeats, {sum(it.logons for it in self.traders)} logons"

    def close(self):
        for trader in self.traders:
            trader.stopping.set()
        for process in self.processes.values():
            process.kill()
            process.wait()
        self.cluster.close()
        self.network.close()


def crash(trial):
    trial.kill_translator()
    trial.spawn("fix")


def crash_over_a_roll(trial):
    trial.kill_translator()
    roll(trial)
    trial.spawn("fix")


def lose_state(trial):
    trial.kill_translator()
    shutil.rmtree(trial.directory / "state")
    (trial.directory / "state").mkdir()
    trial.states_lost += 1
    trial.spawn("fix")


def restart(trial):
    trial.processes["fix"].terminate()
    assert trial.processes["fix"].wait(WAIT_SECONDS_MAX) == 0
    trial.spawn("fix")


def reconnect(trial):
    """One client loses its connection. After an upgrade it thereby moves to the new process."""
    trader = trial.random.choice(trial.traders)
    logons = trader.logons
    trader.reconnecting.set()
    trial.wait("its logon", lambda: trader.logons > logons)


def upgrade(trial):
    trial.lockstep("fix", "upgrade")
    assert {process["state"] for process in trial.translators()} == {"draining", "serving"}


def roll(trial):
    today = datetime.strptime(str(json.loads(trial.at_leader("admin", "--json", "show", "day"))["date"]), "%Y%m%d")
    trial.at_leader("admin", "--yes", "open-day", "--far-ahead", "--date", f"{today + timedelta(1):%Y%m%d}")


def kill_leader(trial):
    leader = trial.cluster.leader()
    trial.cluster.kill(leader)
    trial.trade()
    trial.cluster.start(leader)


INVISIBLE = [upgrade] * 5 + [roll] * 2 + [kill_leader]
FAULTS = INVISIBLE + [crash] * 4 + [reconnect] * 4 + [crash_over_a_roll, lose_state, restart]


def run(arguments):
    began = time.monotonic()
    trial = Trial(arguments.binary, arguments.directory, arguments.seed)
    faults = trial.random.sample(FAULTS, len(FAULTS))
    print("faults:", *(fault.__name__ for fault in faults), flush=True)
    try:
        trial.start()
        for fault in faults:
            before = [trader.logons for trader in trial.traders]
            fault(trial)
            if fault not in (*INVISIBLE, reconnect):
                trial.wait("the logons", lambda: all(it.logons > logons for it, logons in zip(trial.traders, before)))
            trial.trade()
            if fault in INVISIBLE:
                assert before == [trader.logons for trader in trial.traders], f"{fault.__name__} has disconnected a client"
        counts = trial.finish()
        print(f"PASS fix_clients, 3 nodes, {time.monotonic() - began:.0f} s: {counts}")
    except Exception as failure:
        print(f"FAIL fix_clients, seed {arguments.seed}: {type(failure).__name__} {failure}", flush=True)
        raise
    finally:
        trial.close()


def main(run, description, *path_options, **sizes):
    """Runs the script again in network and mount namespaces of its own, and there `run(arguments)`."""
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
    if not arguments.inside:
        if os.geteuid() != 0:
            return print("SKIP: a network for each node needs root")
        return subprocess.run(["unshare", "--net", "--mount", sys.executable, sys.argv[0], "--inside", *sys.argv[1:]]).returncode
    # The files that killed processes leave there disappear with this namespace.
    subprocess.run(["mount", "-t", "tmpfs", "none", "/dev/shm"], check=True)
    shutil.rmtree(arguments.directory, ignore_errors=True)
    arguments.directory.mkdir(parents=True)
    return run(arguments)


if __name__ == "__main__":
    sys.exit(main(run, __doc__))
