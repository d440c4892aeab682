"""Trials of a cluster with real processes: nodes are killed, frozen, partitioned and restarted while clients trade.

Usage: trial.py BINARY DIRECTORY [TRIAL…] [--seed N] [--earlier BINARY]
Needs root to create a network namespace for each node; otherwise it prints SKIP and the reason. DIRECTORY is recreated and keeps
journals, logs and histories.

The names are those of published fault injection trials: isolated events, parallel events, changing variables, partition in
halves, stop and start. After each trial all nodes must have the same state and log, and `checker.py` must find the clients'
history linearizable. A funded trial also has transfers, which `ledger.py` checks. `wallet.py` and `bypass_trial.py` describe their own trials.
Exit code 0 only if nothing failed.
"""

import argparse
import filecmp
import os
import random
import signal
import sys
import time
import traceback
from contextlib import closing
from pathlib import Path

from bypass_trial import BypassCluster, bypassed_links
from checker import check_history
from launcher import PASSWORD, enter_namespaces, recreate
from network import Network, has_namespaces
from nodes import Cluster
from operations import operator_commands
from traders import History, Trader
from treasurer import Treasurer
from wallet import WalletTrial, wallet, wallet_on_disk

USERS = ["ALICE", "BOB", "CAROL", "DAVE"]
MESSAGES_MIN = 200
# The exit code of a node whose disk is full.
DISK_FULL = 14
# One deadline for all waits of a trial, far longer than it needs on a loaded host.
TRIAL_SECONDS_MAX = 600


class Trial:
    """One cluster with its clients."""

    def __init__(self, binary, directory, seed, nodes, policy="durable", disk_mib=0, is_funded=False, has_bypass=False, earlier=None):
        self.directory = directory
        directory.mkdir()
        self.network = Network(range(1, nodes + 1), are_distant=has_bypass)
        kind = BypassCluster if has_bypass else Cluster
        self.cluster = kind(binary, directory, self.network, nodes, USERS, policy, disk_mib, is_funded, earlier)
        self.random = random.Random(f"{seed} {directory.name}")
        self.treasurer = Treasurer(self.cluster, seed) if is_funded else None

    def start(self):
        for number in self.cluster.nodes:
            self.cluster.start(number)
        self.cluster.leader()
        self.history = History(self.directory / "history.jsonl")
        self.traders = [Trader(user, PASSWORD, self.cluster.addresses, self.history, seed)
                        for seed, user in enumerate(USERS)]
        self.clients = [*self.traders]
        if self.treasurer:
            self.treasurer.fund()
            self.clients.append(self.treasurer)
        for client in self.clients:
            client.start()
        self.trade()

    def trade(self, orders=15):
        """Waits until every client has `orders` more responses. Fails after 60 s."""
        goals = [len(trader.acknowledged) + orders for trader in self.traders]
        until = time.monotonic() + 60
        while any(len(trader.acknowledged) < goal for trader, goal in zip(self.traders, goals)):
            for client in self.clients:
                if client.failure:
                    raise client.failure
            assert time.monotonic() < until, "clients get no responses:\n" + self.cluster.tails()
            time.sleep(0.01)

    def others(self, *nodes):
        return [number for number in self.cluster.nodes if number not in nodes]

    def finish(self):
        """Returns the checker's counts."""
        self.network.heal()
        for number, node in self.cluster.nodes.items():
            if not node.runs:
                self.cluster.start(number)
        self.trade()
        for client in self.clients:
            client.stopping.set()
        for client in self.clients:
            client.join(60)
            if client.failure:
                raise client.failure
            assert not client.is_alive(), f"{client.name} still waits for a response"
        # Only now are the streams complete: a client's last order may trade with another client's resting order.
        for trader in self.traders:
            trader.read_again()
        self.history.close()
        if self.treasurer:
            self.treasurer.read_drop_copy()
        self.cluster.await_converged()
        leader = self.cluster.leader()
        # The leader stops last. Otherwise it would transfer leadership, and its successor would begin a new term.
        ends = {self.cluster.stop(number) for number in [*self.others(leader), leader]}
        assert len(ends) == 1, f"the nodes have ended with different states: {ends}"
        logs = [self.cluster.export(number, "orders") for number in self.cluster.nodes]
        assert all(filecmp.cmp(logs[0], log, shallow=False) for log in logs), f"the logs differ: {logs}"
        counts = check_history(self.directory / "history.jsonl", logs[0])
        assert counts["messages"] >= MESSAGES_MIN, f"too few messages for a meaningful check: {counts}"
        if self.treasurer:
            counts |= self.treasurer.check(self.cluster.export(leader, "ledger"))
        return counts

    def close(self):
        for client in getattr(self, "clients", []):
            client.stopping.set()
        self.cluster.close()
        self.network.close()


def isolated_events(trial):
    """One fault at a time, at the leader and at a follower, with recovery in between."""
    cluster = trial.cluster
    for at_leader in (True, False):
        def victim():
            leader = cluster.leader()
            return leader if at_leader else trial.others(leader)[0]
        node = victim()
        cluster.kill(node)
        trial.trade()
        cluster.start(node)
        trial.trade()
        node = victim()
        cluster.freeze(node)
        trial.trade()
        cluster.thaw(node)
        trial.trade()
        node = victim()
        trial.network.partition([node])
        trial.trade()
        trial.network.heal()
        trial.trade()


def parallel_events(trial):
    """Two faults at once in a cluster of five."""
    cluster = trial.cluster
    leader = cluster.leader()
    other = trial.others(leader)[0]
    cluster.kill(leader)
    trial.network.partition([other])
    trial.trade()
    trial.network.heal()
    cluster.start(leader)
    trial.trade()
    leader = cluster.leader()
    first, second = trial.others(leader)[:2]
    cluster.freeze(first)
    cluster.kill(second)
    trial.trade()
    cluster.thaw(first)
    cluster.start(second)
    trial.trade()


def changing_variables(trial):
    """Many faults in random order, and never more than a minority at once."""
    cluster = trial.cluster
    for _ in range(8):
        node = trial.random.choice(list(cluster.nodes))
        kind = trial.random.choice(["kill", "freeze", "partition", "stop"])
        if kind == "partition":
            trial.network.partition([node])
            trial.trade(5)
            trial.network.heal()
        elif kind == "freeze":
            cluster.freeze(node)
            trial.trade(5)
            cluster.thaw(node)
        else:
            cluster.kill(node) if kind == "kill" else cluster.stop(node, may_be_starting=True)
            trial.trade(5)
            cluster.start(node)
        trial.trade(5)


def halves_leader_in_minority(trial):
    """The leader and one follower are partitioned. The majority continues, and the old leader must acknowledge nothing."""
    leader = trial.cluster.leader()
    trial.network.partition([leader, trial.others(leader)[0]])
    trial.trade(30)
    assert trial.cluster.leader() != leader, "the leader in the minority still leads"


def halves_leader_in_majority(trial):
    """A minority without the leader cannot disrupt it, even when the partition heals."""
    leader = trial.cluster.leader()
    term = trial.cluster.view(leader)["term"]
    trial.network.partition(trial.others(leader)[:2])
    trial.trade(30)
    trial.network.heal()
    trial.trade()
    view = trial.cluster.view(leader)
    assert (view["role"], view["term"]) == ("leader", term), f"the leader was disturbed: {view}"


def links_in_one_direction(trial):
    """Links between nodes stall, break and heal in one direction. Another node must lead if the leader cannot work."""
    network, cluster = trial.network, trial.cluster
    for seconds in (0.1, 0.5, 2):
        for is_leader_muted in (True, False):
            leader = cluster.leader()
            follower = trial.random.choice(trial.others(leader))
            network.mute(*(leader, follower) if is_leader_muted else (follower, leader))
            time.sleep(seconds)
            trial.trade(5)
            network.heal()
            trial.trade(5)
    leader = cluster.leader()
    network.mute(leader, *trial.others(leader))
    trial.trade()
    assert cluster.leader() != leader, "a leader that cannot send is still the leader"
    network.heal()
    trial.trade()
    leader = cluster.leader()
    for follower in trial.others(leader):
        network.mute(follower, leader)
    trial.trade()
    assert cluster.leader() != leader, "a leader that cannot receive is still the leader"


def stop_and_start(trial):
    """A rolling restart, as for an upgrade; then all nodes are killed at once."""
    cluster = trial.cluster
    for number in cluster.nodes:
        cluster.stop(number)
        trial.trade(5)
        cluster.start(number)
        trial.trade(5)
    for number in cluster.nodes:
        cluster.kill(number)
    for number in cluster.nodes:
        cluster.start(number)
    trial.trade()


def full_disk(trial):
    """The leader's disk fills up. Another node takes over, and clients keep trading after the full node has exited."""
    cluster = trial.cluster
    leader = cluster.leader()
    node = cluster.nodes[leader]
    filler = node.directory / "data" / "filler"
    with open(filler, "wb", buffering=0) as file:
        for size in (1 << 20, 1 << 12):
            try:
                while True:
                    file.write(b"\0" * size)
            except OSError:
                pass
    until = time.monotonic() + 60
    while node.runs:
        assert time.monotonic() < until, "the node keeps running with a full disk"
        trial.trade()
    assert node.process.returncode == DISK_FULL, f"the node exited with {node.process.returncode}"
    trial.trade()
    assert cluster.leader() != leader
    filler.unlink()
    cluster.start(leader)


# Each trial with its cluster.
TRIALS = {
    "isolated_events": (isolated_events, {"nodes": 3}),
    "isolated_events_replicated": (isolated_events, {"nodes": 3, "policy": "replicated"}),
    "parallel_events": (parallel_events, {"nodes": 5}),
    "changing_variables": (changing_variables, {"nodes": 3, "is_funded": True}),
    "changing_variables_replicated": (changing_variables, {"nodes": 5, "policy": "replicated", "is_funded": True}),
    "links_in_one_direction": (links_in_one_direction, {"nodes": 3}),
    "links_in_one_direction_five": (links_in_one_direction, {"nodes": 5}),
    "halves_leader_in_minority": (halves_leader_in_minority, {"nodes": 5}),
    "halves_leader_in_majority": (halves_leader_in_majority, {"nodes": 5}),
    "stop_and_start": (stop_and_start, {"nodes": 3}),
    "operator_commands": (operator_commands, {"nodes": 3}),
    "operator_commands_replicated": (operator_commands, {"nodes": 3, "policy": "replicated"}),
    # A file system of its own for each node.
    "full_disk": (full_disk, {"nodes": 3, "disk_mib": 96}),
    "bypassed_links": (bypassed_links, {"nodes": 3, "policy": "replicated", "has_bypass": True}),
    "wallet": (wallet, {"nodes": 4}),
    "wallet_on_disk": (wallet_on_disk, {"nodes": 4}),
}


def time_out(*_):
    raise AssertionError(f"the trial did not end within {TRIAL_SECONDS_MAX} s")


def run(binary, directory, chosen, seed, earlier):
    failed = 0
    signal.signal(signal.SIGALRM, time_out)
    for name, (scenario, cluster) in TRIALS.items():
        if chosen and name not in chosen:
            continue
        if scenario is bypassed_links:
            cluster = cluster | {"earlier": earlier}
        began = time.monotonic()
        # It repeats, because the clean-up may hang too.
        signal.setitimer(signal.ITIMER_REAL, TRIAL_SECONDS_MAX, 60)
        try:
            kind = WalletTrial if scenario in (wallet, wallet_on_disk) else Trial
            with closing(kind(binary, directory / name, seed, **cluster)) as trial:
                trial.start()
                scenario(trial)
                counts = trial.finish()
        except Exception as failure:    # a trial may fail in any way; the rest still run
            failed += 1
            print(f"FAIL {name}, seed {seed}: {type(failure).__name__} {failure}", flush=True)
            traceback.print_exc()
        else:
            counts = ", ".join(f"{count} {what}" for what, count in counts.items())
            print(f"PASS {name}, {cluster['nodes']} nodes, {time.monotonic() - began:.0f} s: {counts}", flush=True)
    return failed


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("binary", type=Path)
    parser.add_argument("directory", type=Path)
    parser.add_argument("trials", nargs="*", choices=[[], *TRIALS])
    parser.add_argument("--seed", type=int, default=0, help="chooses the random faults and commands")
    parser.add_argument("--earlier", type=os.path.abspath, help="the release from which bypassed_links upgrades; by default BINARY")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if not has_namespaces():
        return 0
    enter_namespaces()
    recreate(arguments.directory)
    failed = run(arguments.binary.absolute(), arguments.directory.absolute(), arguments.trials, arguments.seed, arguments.earlier)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
