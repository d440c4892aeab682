"""Cluster commands in random order, each interrupted by a random fault, while clients trade.

The operator follows the manual: a failed command is repeated on the current leader. Each command must then succeed, a further
repetition must change nothing, and every node must report the expected membership.
No fault here destroys a disk, so the checker accepts no loss at all.
"""

import subprocess
import time

COMMAND_SECONDS_MAX = 90
# Failing commands may be repeated, but a cluster that heals does not need this many attempts.
ATTEMPTS_MAX = 100


class Operator:
    """Holds the membership that the commands so far must have produced."""

    def __init__(self, trial):
        self.trial, self.cluster, self.random = trial, trial.cluster, trial.random
        self.voters, self.standbys = set(self.cluster.nodes), set()
        self.commands, self.interrupted = 0, 0

    def any(self, nodes):
        return self.random.choice(sorted(nodes))

    def transfer(self):
        self.run("transfer", self.any(self.voters - {self.cluster.leader()}))

    def policy(self):
        policy = "durable" if self.cluster.view(self.cluster.leader())["policy"] == "replicated" else "replicated"
        self.run("policy", policy)
        assert self.cluster.view(self.cluster.leader())["policy"] == policy

    def add(self, *flags):
        new = self.cluster.provision()
        self.cluster.start(new)
        (self.standbys if flags else self.voters).add(new)
        self.run("add", new, *flags)

    def add_standby(self):
        self.add("--standby")

    def remove(self):
        old = self.any(self.voters)
        self.voters.remove(old)
        self.run("remove", old)
        self.cluster.decommission(old)

    def remove_standby(self):
        old = self.any(self.standbys)
        self.standbys.remove(old)
        self.run("remove", old)
        self.cluster.decommission(old)

    def replace(self):
        """The old node is only partitioned, and returns when the fault heals: it must not form a quorum of the old membership."""
        old = self.any(self.voters)
        new = self.cluster.provision()
        self.cluster.start(new)
        self.voters ^= {old, new}
        self.run("replace", old, "--by", new, isolated=old)
        self.cluster.decommission(old)

    def switch_site(self):
        self.voters, self.standbys = self.standbys, self.voters
        self.run("switch-site", self.any(self.voters))

    def run(self, *words, isolated=None):
        """Runs a command with a fault in its middle, and repeats it until it succeeds."""
        self.isolate(isolated)
        leader = self.cluster.leader()
        command = self.spawn(leader, words)
        self.await_log_lines(command, self.random.randint(1, 3))
        self.commands += 1
        self.interrupted += command.poll() is None
        self.fault(leader, words)
        self.isolate(isolated)
        failures = [self.outcome(command)]
        for _ in range(ATTEMPTS_MAX):
            failures.append(self.outcome(self.spawn(self.cluster.leader(), words)))
            if failures[-1] is None:
                break
            if "transfer leadership first" in failures[-1]:
                self.outcome(self.spawn(self.cluster.leader(), ["transfer"]))
            time.sleep(0.2)
        else:
            raise AssertionError(f"cluster {words} keeps failing: {failures[0]}, {failures[-1]}\n{self.cluster.tails()}")
        self.trial.network.heal()
        self.await_membership(words)
        self.trial.trade(5)

    def isolate(self, node):
        """Partitions the node, and waits until the rest has a leader that is disconnected from it."""
        if node is None:
            return
        self.trial.network.partition([node])
        while True:
            view = self.cluster.view(self.cluster.leader())
            if view and view["node"] != node and not any(m["node"] == node and m["connected"] for m in view["members"]):
                return
            time.sleep(0.1)

    def spawn(self, node, words):
        config = self.cluster.nodes[node].config
        return subprocess.Popen([self.cluster.binary, "cluster", *map(str, words), "--yes", "--config", config],
                                stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)

    def outcome(self, command):
        """None if the command succeeded, otherwise its error."""
        try:
            _, error = command.communicate(timeout=COMMAND_SECONDS_MAX)
        except subprocess.TimeoutExpired:
            command.kill()
            raise AssertionError(f"{command.args} hangs:\n{self.cluster.tails()}") from None
        return error.strip() if command.returncode else None

    def await_log_lines(self, command, count):
        """Aims the fault: nodes log each step of a command, so this returns just after a step, or when the command has exited."""
        def size():
            return sum(node.log.stat().st_size for node in self.cluster.nodes.values())
        seen, until = size(), time.monotonic() + 2
        while count and command.poll() is None and time.monotonic() < until:
            if (now := size()) != seen:
                seen, count = now, count - 1
            time.sleep(0.0002)

    def fault(self, leader, words):
        """Injects one fault, holds it for up to three election timeouts, and heals it."""
        cluster, network = self.cluster, self.trial.network
        running = [number for number, node in cluster.nodes.items() if node.runs]
        victims = self.random.choice([[leader], [leader], [self.any(running)], running, sorted(self.standbys) or [leader]])
        kinds = self.random.choice([["kill"], ["freeze"], ["partition"], ["partition", "kill"]])
        if "partition" in kinds:
            network.partition(victims)
        for node in victims:
            if "kill" in kinds:
                cluster.kill(node)
            if "freeze" in kinds:
                cluster.freeze(node)
        print(f"  cluster {' '.join(map(str, words))}: {' and '.join(kinds)} {victims}", flush=True)
        time.sleep(self.random.uniform(0, 0.9))
        for node in victims:
            if "kill" in kinds:
                cluster.start(node)
            if "freeze" in kinds:
                cluster.thaw(node)
        network.heal()

    def await_membership(self, words):
        expected = {(node, node in self.voters, node in self.standbys) for node in self.voters | self.standbys}
        until = time.monotonic() + COMMAND_SECONDS_MAX
        for node, _, _ in expected:
            while True:
                view = self.cluster.view(node)
                found = view and {(member["node"], member["voter"], member["standby"]) for member in view["members"]}
                if found == expected:
                    break
                assert time.monotonic() < until, f"after cluster {words} node {node} has {found}, not {expected}\n{self.cluster.tails()}"
                time.sleep(0.05)


def operator_commands(trial):
    """Every cluster command, in an order that ends with the three voters of the start."""
    operator = Operator(trial)
    for trader in trial.traders:
        trader.pause = 0.02
    sequences = [
        [operator.transfer],
        [operator.policy],
        [operator.replace],
        [operator.replace],
        [operator.add, operator.remove],
        [operator.add_standby, operator.switch_site, operator.switch_site, operator.remove_standby],
        [operator.add_standby, operator.add_standby, operator.switch_site, operator.switch_site,
         operator.remove_standby, operator.remove_standby],
    ]
    trial.random.shuffle(sequences)
    for sequence in sequences:
        for command in sequence:
            command()
    assert operator.interrupted >= 3, f"only {operator.interrupted} of {operator.commands} commands were still running at their fault"
    print(f"  {operator.interrupted} of {operator.commands} commands were still running at their fault", flush=True)
