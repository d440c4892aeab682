"""A site with a standby 150 ms away is upgraded, switched over, lost and failed back with the guides' commands, while it trades.

Usage: distance_trial.py BINARY DIRECTORY --earlier BINARY --earlier-python PACKAGE [--seed N]
The arguments and prerequisites are those of upgrade_trial.py. The clients are at the voters' site, and the wallet at the standby's.

No command is retried. After each of STEPS, every client must get new fills and the wallet must pay out.
At the end, the orders, fills and transfers must be those of every node's export.
A measured time is compared only with another one or with the injected delay, so that the host's speed does not count.
"""

import os
import shlex
import signal
import sys
import time
from contextlib import ExitStack, closing, contextmanager
from statistics import mean, median

import upgrade_trial
from checker import check
from nodes import DROP_COPY_PORT, WAIT_SECONDS_MAX, Node
from sites import GATEWAY, main
from upgrade.clients import OuchClient
from upgrade.site import NEW, NODES, PREVIOUS, STANDBY, VOTERS, guide

ROUND_TRIP_SECONDS, SLOW_ROUND_TRIP_SECONDS = 0.15, 0.6
#: The users of the gateway's client and of the direct one.
RELAYED, DIRECT = "DAVE", "ERIN"
#: By voter, the id with which its host returns in the fail-back.
SUCCESSORS = {1: 5, 2: 6, 3: 7}
LOAD_ORDERS, LOAD_BURST = 20_000, 64
LAG_ROUND_TRIPS_MAX = 3
#: A sample outlasts the timeout of the standby's link.
LATENCY_ROUNDS, LATENCY_SAMPLE_SECONDS = 5, 3
LATENCY_RATIO_MAX = 2
FENCING_SECONDS = 3
EXIT_FENCED = 29


class Trial(upgrade_trial.Trial):
    def __init__(self, arguments):
        super().__init__(arguments, standbys=[])
        self.network.add(STANDBY, is_distant=True)
        self.network.set_round_trip(STANDBY, ROUND_TRIP_SECONDS)

    def binary_of(self, number):
        executable = f"/proc/{self.node_pid(number)}/exe"
        [binary] = [it for it in (PREVIOUS, NEW) if it.samefile(executable)]
        return binary

    def on_node(self, number, script):
        """In the script, `lockstep` is the binary that the node runs."""
        self.select(self.binary_of(number))
        self.shell({self.cluster.nodes[number].directory: script})

    def status(self, number):
        view = self.cluster.view(number)
        check(view, f"`cluster status` fails on node {number}:\n{self.cluster.tails()}")
        return view

    def members(self, number):
        return {member["node"]: member for member in self.status(number)["members"]}

    def check_voters(self, voters):
        """One of `voters` must lead, and every other node must be a standby."""
        leader = self.cluster.leader()
        check(leader in voters, f"node {leader} leads, and not one of {voters}")
        roles = {number: (it["voter"], it.get("standby", False)) for number, it in self.members(leader).items()}
        expected = {number: (number in voters, number not in voters) for number in self.cluster.nodes}
        check(roles == expected, f"the nodes are (voter, standby): {roles}")

    def check_service(self):
        self.trade()
        self.treasury.settle()

    @contextmanager
    def paused(self):
        """The clients' and the treasury's threads send no requests. The clients log out, because they send no heartbeats either."""
        with ExitStack() as locks:
            for trader in self.traders:
                locks.enter_context(trader.lock)
            for client in self.clients.values():
                client.leave()
            yield


def report(text):
    print(f"       {text}", flush=True)


def join_the_standby(trial):
    trial.start_nodes_and_gateway()
    feed = ["--set", f"feed.listen=10.87.2.{STANDBY}:9100", "--set", f"feed.drop_copy_listen=10.87.2.{STANDBY}:{DROP_COPY_PORT}"]
    trial.cluster.add_standby(VOTERS[0], STANDBY, *feed, files=["venue.toml"])
    trial.check_voters(VOTERS)
    trial.treasury.run_wallet(trial.earlier_package)
    trial.treasury.fund(1, 2)
    trial.treasury.start()
    for client in [OuchClient(RELAYED, "BETA", [GATEWAY], trial.seed), OuchClient(DIRECT, "ALFA", NODES, trial.seed + 1)]:
        client.pause = 0.1
        trial.define_session(client.user, client.firm)
        trial.add(client)


def upgrade_node(trial, number):
    trial.on_node(number, guide("how-to/upgrade.md", "new upgrade"))
    check(trial.binary_of(number) == NEW, f"node {number} was not upgraded")


def upgrade_the_standby(trial):
    upgrade_node(trial, STANDBY)


def roll_back_the_standby(trial):
    trial.on_node(STANDBY, f"lockstep admin restart --yes {PREVIOUS}")
    check(trial.binary_of(STANDBY) == PREVIOUS, "the standby was not rolled back")


def upgrade_the_voters(trial):
    for number in VOTERS:
        upgrade_node(trial, number)


def upgrade_the_gateway_and_the_wallet(trial):
    trial.select(NEW)
    trial.on_the_gateway_host(guide("how-to/upgrade.md", "new upgrade").replace("venue.toml", "gateway.toml"))
    upgrade_trial.upgrade_the_wallet(trial)


def switch_and_back(trial):
    """Regression: above a round trip of 100 ms, a switch to a single standby left the cluster without a leader."""
    logons = trial.clients[RELAYED].logons
    for at, voters in [(VOTERS[0], [STANDBY]), (STANDBY, VOTERS)]:
        command = f"switch-site {voters[0]}"
        began = time.monotonic()
        trial.on_node(at, guide("how-to/switch-site.md", command))
        report(f"{command} took {time.monotonic() - began:.2f} s")
        trial.check_service()
        trial.check_voters(voters)
    check(trial.clients[RELAYED].logons == logons, "a switch has disconnected the gateway's client")


def check_round_trips(trial):
    """TCP and the status of each node must show the injected delay on the standby's links, and on no other."""
    for number in trial.cluster.nodes:
        peers = {peer: member for peer, member in trial.members(number).items() if peer != number}
        for peer, member in peers.items():
            injected = ROUND_TRIP_SECONDS if STANDBY in (number, peer) else 0
            check("round_trip_us" in member, f"node {number} shows no round trip to node {peer}")
            measured, shown = trial.network.measure_round_trip(number, peer), member["round_trip_us"] / 1e6
            text = f"round trip from node {number} to {peer}: {measured * 1e3:.1f} ms by TCP, {shown * 1e3:.1f} ms in the status"
            report(text)
            check(all(0 <= it - injected < ROUND_TRIP_SECONDS / 3 for it in (measured, shown)), text)


def apply_load(trial):
    """The clients send as fast as they can. The standby's lag must stay near its round trip."""
    leader, clients = trial.cluster.leader(), trial.clients.values()
    goal = sum(len(client.order_ids) for client in clients) + LOAD_ORDERS
    lags = []

    def sample():
        time.sleep(ROUND_TRIP_SECONDS)
        members = trial.members(leader)
        check(not members[STANDBY].get("problems"), f"under load, the standby is unhealthy: {members[STANDBY]}")
        lags.append(members[STANDBY]["lag_ms"] / 1e3)
        return sum(len(client.order_ids) for client in clients) >= goal

    usual = {client: (client.pause, client.bursts) for client in clients}
    for client in clients:
        client.pause, client.bursts = 0, [LOAD_BURST]
    began = time.monotonic()
    trial.wait(f"{LOAD_ORDERS} orders", sample)
    rate = LOAD_ORDERS / (time.monotonic() - began)
    for client in clients:
        client.pause, client.bursts = usual[client]
    text = f"at {rate:.0f} orders/s, the standby's lag has the median {median(lags) * 1e3:.0f} ms and the maximum {max(lags) * 1e3:.0f} ms"
    report(text)
    check(median(lags) < LAG_ROUND_TRIPS_MAX * ROUND_TRIP_SECONDS, text)


@contextmanager
def round_trip(trial, seconds):
    trial.network.set_round_trip(STANDBY, seconds)
    yield
    trial.network.set_round_trip(STANDBY, ROUND_TRIP_SECONDS)


@contextmanager
def frozen(trial):
    pid = trial.node_pid(STANDBY)
    os.kill(pid, signal.SIGSTOP)
    yield
    os.kill(pid, signal.SIGCONT)


@contextmanager
def partitioned(trial):
    trial.network.partition([STANDBY])
    yield
    trial.network.heal()


STANDBY_CONDITIONS = {
    "nearby": lambda trial: round_trip(trial, 0),
    "distant": lambda trial: round_trip(trial, ROUND_TRIP_SECONDS),
    "slow": lambda trial: round_trip(trial, SLOW_ROUND_TRIP_SECONDS),
    "frozen": frozen,
    "partitioned": partitioned,
}


def sample_latencies(client):
    """Enters one order at a time, and returns the seconds until each response."""
    client.log_in()
    latencies = []
    until = time.monotonic() + LATENCY_SAMPLE_SECONDS
    while time.monotonic() < until:
        _, order = client.enter()
        began = time.monotonic()
        client.session.request(order)
        while client.ref not in client.acknowledged:
            check(time.monotonic() < began + WAIT_SECONDS_MAX, f"order {client.ref} has no response")
            client.receive(1)
        latencies.append(time.monotonic() - began)
        time.sleep(0.005)
    client.leave()
    return latencies


def compare_latencies(trial):
    """The rounds are interleaved, so that other work on the host affects all conditions. The mean also shows rare stalls."""
    leader = trial.cluster.leader()
    term = trial.status(leader)["term"]
    rounds = {name: [] for name in STANDBY_CONDITIONS}
    with trial.paused():
        for _ in range(LATENCY_ROUNDS):
            for name, condition in STANDBY_CONDITIONS.items():
                trial.cluster.await_converged()
                with condition(trial):
                    rounds[name].append(sample_latencies(trial.clients[DIRECT]))
    check(trial.status(leader)["term"] == term, "there was an election")
    for statistic in (median, mean):
        seconds = {name: median(map(statistic, samples)) for name, samples in rounds.items()}
        text = f"{statistic.__name__} latency by standby: " + ", ".join(f"{name} {it * 1e3:.2f} ms" for name, it in seconds.items())
        report(text)
        check(max(seconds.values()) < LATENCY_RATIO_MAX * seconds["nearby"], text)


def promote(trial):
    """Nothing may be lost, because the last payout proves that the standby has every order. wallet.py covers a loss."""
    with trial.paused():
        for client in trial.clients.values():
            client.read_again()
        trial.treasury.settle()
        # A site that loses its power closes no connection.
        trial.network.partition([STANDBY])
        for number in VOTERS:
            trial.cluster.kill(number)
        # The promotion is refused until the standby's link to the leader has timed out.
        time.sleep(FENCING_SECONDS)
        trial.on_node(STANDBY, guide("how-to/promote.md", "cluster promote"))
        trial.on_node(STANDBY, guide("how-to/resume-trading.md", "enable --venue"))
        for client in trial.clients.values():
            client.begin_timeline()


def fail_back(trial):
    cluster = trial.cluster
    trial.network.heal()
    for number in VOTERS:
        cluster.start(number)
    successors = []
    for number in VOTERS:
        old = cluster.nodes[number]
        code = old.process.wait(WAIT_SECONDS_MAX)
        check(code == EXIT_FENCED, f"node {number} was not fenced, but has exited with {code}")
        del cluster.nodes[number]
        successors.append(Node(SUCCESSORS[number], old.directory, old.host))
    _, *rejoin = shlex.split(guide("how-to/promote.md", "cluster rejoin"), comments=True)
    cluster.join(STANDBY, rejoin, successors)
    trial.check_voters(list(SUCCESSORS.values()))


def promote_and_fail_back(trial):
    """They are one step, because the wallet pays nothing out without a standby."""
    promote(trial)
    trial.trade()
    fail_back(trial)


STEPS = [
    join_the_standby,
    upgrade_the_standby,
    switch_and_back,
    roll_back_the_standby,
    upgrade_the_voters,
    switch_and_back,
    upgrade_the_standby,
    upgrade_the_gateway_and_the_wallet,
    check_round_trips,
    apply_load,
    switch_and_back,
    compare_latencies,
    promote_and_fail_back,
]


def run(arguments):
    began = time.monotonic()
    with closing(Trial(arguments)) as trial:
        earlier = trial.release()
        for step in STEPS:
            print(f"{time.monotonic() - began:4.0f} s {step.__name__}", flush=True)
            step(trial)
            trial.check_service()
        counts = trial.finish()
    print(f"PASS distance from {earlier}, seed {arguments.seed}, {time.monotonic() - began:.0f} s: {counts}")


if __name__ == "__main__":
    sys.exit(main(run, __doc__, "--earlier", "--earlier-python"))
