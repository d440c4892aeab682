"""The trial `bypassed_links` of trial.py: a rolling upgrade turns on kernel bypass between the voters, and random faults follow.

Nodes 1 and 2 serve clients and peers on one NIC, and node 3 has a NIC for each. Node 1 does not park, so its links use io_uring.
Whether a link is bypassed is read from the kernel: its socket then counts no data, although the node replicates orders.
"""

import re
import subprocess
import time

from network import LINKS, ip
from nodes import PORT, Cluster

SHARED_NIC = (1, 2)
PEER_PORT = 9100
#: The longest backoff of the bypass is 64 s.
RETURN_SECONDS_MAX = 100
FAULTS = ["loss", "reordering", "operator", "kill", "freeze", "partition"]


class BypassCluster(Cluster):
    def __init__(self, *arguments):
        #: The nodes that have `cluster.bypass_interface`.
        self.bypassing = set()
        super().__init__(*arguments)
        ip("address", "add", "10.87.1.254/24", "dev", LINKS)
        for number in SHARED_NIC:
            self.addresses[number - 1] = (f"10.87.1.{number}", PORT)

    def _configuration(self, node):
        text = super()._configuration(node)
        for number in SHARED_NIC:
            text = text.replace(f"10.87.2.{number}:{PORT}", f"10.87.1.{number}:{PORT}")
        text = text.replace("[network]\n", '[network]\nbypass = "required"\n')
        interface = 'bypass_interface = "node"\n' * (node.number in self.bypassing)
        # On a loaded host, the relays of the links may wait longer for a core than the default timeout.
        text = text.replace("[cluster]\n", f'[cluster]\n{interface}election_timeout = "1s"\n')
        idle = "yield" if node.number == 1 else "park"
        text = text.replace('["consensus", "journal"]', '["journal", "stream"]')
        return text.replace('"park"\nagents = ["order_entry", "sequencer", "engine", "stream"]',
                            f'"{idle}"\nagents = ["order_entry", "sequencer", "consensus", "engine"]')

    def bypass_links(self, number):
        """Takes effect at the node's next start."""
        self.bypassing.add(number)
        self._configure()


def kernel_bytes(trial, node, port=PEER_PORT):
    """By the addresses of each connection of `node` from or to `port`, the bytes that its socket has received and sent."""
    words = ["ss", "-HOtin", "state", "established", f"( sport = :{port} or dport = :{port} )"]
    lines = subprocess.check_output([*trial.network.inside(node), *words], text=True).splitlines()
    return {tuple(line.split()[2:4]): re.findall(r"bytes_(?:received|sent):\d+", line) for line in lines}


def await_data_paths(trial, bypassing):
    """Waits until the kernel serves no link of the nodes `bypassing`, and every link of the others, while clients trade."""
    nodes = trial.cluster.nodes
    expected = {node: [node in bypassing] * (len(nodes) - 1) for node in nodes}
    until = time.monotonic() + RETURN_SECONDS_MAX
    while True:
        before = {node: kernel_bytes(trial, node) for node in nodes}
        trial.trade()
        # Two followers exchange only reports.
        time.sleep(0.3)
        found = {node: [counts == before[node].get(link) for link, counts in kernel_bytes(trial, node).items()] for node in nodes}
        if found == expected:
            return
        assert time.monotonic() < until, f"the kernel's counters show these links as bypassed: {found}, not {expected}"


def restart(trial, number):
    trial.cluster.stop(number)
    trial.cluster.start(number)


def upgrade(trial):
    """The first node bypasses its links while its peers still run the earlier release."""
    cluster = trial.cluster
    await_data_paths(trial, [])
    for position, number in enumerate(trial.random.sample(list(cluster.nodes), len(cluster.nodes))):
        cluster.nodes[number].binary = cluster.binary
        if position == 0:
            restart(trial, number)
            await_data_paths(trial, [])
        cluster.bypass_links(number)
        restart(trial, number)
        await_data_paths(trial, cluster.bypassing)


def fallbacks(cluster, node):
    return int(re.search(r"(\d+) fallbacks", cluster.run(node, "admin", "show", "bypass"))[1])


def disturb_links(trial, kind, node):
    """The links fall back and return, without an election and without a new connection."""
    cluster = trial.cluster
    leader = cluster.leader()

    def state():
        return cluster.view(leader)["term"], {number: set(kernel_bytes(trial, number)) for number in cluster.nodes}

    before, counted = state(), fallbacks(cluster, node)
    if kind == "operator":
        cluster.run(node, "admin", "bypass", "off", "--all")
        await_data_paths(trial, trial.others(node))
        cluster.run(node, "admin", "bypass", "on", "--all")
    else:
        trial.network.set_faults(node, **{kind: 0.02})
        while fallbacks(cluster, node) < counted + 2:
            trial.trade()
        trial.trade(100)
        assert trial.network.set_faults(node) > 0, f"no frame suffered {kind}"
    await_data_paths(trial, cluster.bypassing)
    assert state() == before, f"{kind} at node {node} changed the term or a connection: {before}, then {state()}"


def remove_node(trial, kind, node):
    cluster = trial.cluster
    begin, end = {
        "kill": (cluster.kill, cluster.start),
        "freeze": (cluster.freeze, cluster.thaw),
        "partition": (lambda number: trial.network.partition([number]), lambda _: trial.network.heal()),
    }[kind]
    begin(node)
    trial.trade(5)
    end(node)
    await_data_paths(trial, cluster.bypassing)


def bypassed_links(trial):
    """Each fault occurs once, in random order, and every second one on average at the leader."""
    for trader in trial.traders:
        trader.pause = 0.01
    upgrade(trial)
    for kind in trial.random.sample(FAULTS, len(FAULTS)):
        leader = trial.cluster.leader()
        node = trial.random.choice([leader, leader, *trial.others(leader)])
        (disturb_links if kind in FAULTS[:3] else remove_node)(trial, kind, node)
