"""A funded cluster of the previous minor release is upgraded as the guides say, while OUCH and FIX clients trade with each other.

Usage: upgrade_trial.py BINARY DIRECTORY --earlier BINARY [--seed N]
It needs root, like trial.py. The nodes, the gateway and the translator are replaced, more features are activated, and the leader
is killed. Every fill of the export must reach its client once. No client of the gateway or the translator may be disconnected.
"""

import json
import os
import re
import shutil
import signal
import sys
import time
from collections import Counter
from contextlib import closing, suppress
from decimal import Decimal
from itertools import product
from pathlib import Path

import fix_trial
from checker import ouch50
from nodes import ASSETS, FIRMS, PASSWORD
from traders import History, Trader

#: Active before the upgrade, as in a new venue of the earlier release.
SEED_FEATURES = ["corrections_0_3"]
#: Activated after the upgrade, in this order. Add those of this release.
FEATURES = ["rules", "rules_2"]
RULE = "version 2\nstate bought: number = 0 per firm\non trade bought = if is_buy then bought + quantity else bought\n"
BEHIND_GATEWAY, DIRECT = "DAVE", "ERIN"
# A node trusts a binary only if no other user can replace it, which need not hold for the build's directory.
RELEASES = Path("/dev/shm/releases")


class EarlierCluster(fix_trial.ContinuousCluster):
    """Has only the configuration keys of release 0.3.0."""

    def __init__(self, binary, directory, network):
        super().__init__(SEED_FEATURES, binary, directory, network, 3, [*fix_trial.USERS, BEHIND_GATEWAY, DIRECT])

    def _configuration(self, node):
        funded = r'\g<0>\nbase_currency = \1\nquote_currency = "USD"\nfunded = true\nmaker_fee = "0.1%"\ntaker_fee = "0.2%"'
        feed = f'[feed]\nlisten = "10.87.2.{node.number}:9100"\n'
        return re.sub(r'symbol = (".*")', funded, super()._configuration(node)) + feed


class Trial(fix_trial.Trial):
    upgraded_gateway = None

    def create_cluster(self, seed):
        return EarlierCluster(self.binary, self.directory, self.network)

    def start_clients(self):
        for number, (firm, asset) in enumerate(product(FIRMS, ASSETS), 1):
            self.at_leader("admin", "--yes", "deposit", firm, "1000000000000", asset, "--id", str(number))
        self.history = History(self.directory / "history.jsonl")
        self.ouch_traders = [Trader(user, PASSWORD, addresses, self.history, self.random.randrange(1000))
                             for user, addresses in [(BEHIND_GATEWAY, [("127.0.0.1", 9002)]), (DIRECT, self.cluster.addresses)]]
        for trader in self.ouch_traders:
            # Leaves processor time for the shadow, which must catch up with its node.
            trader.pause = 0.01
            trader.start()
        super().start_clients()

    def trade(self):
        goals = [len(trader.acknowledged) + 100 for trader in self.ouch_traders]

        def is_done():
            for trader in self.ouch_traders:
                if trader.failure:
                    raise trader.failure
            return all(len(trader.acknowledged) >= goal for trader, goal in zip(self.ouch_traders, goals))

        self.wait("OUCH responses", is_done)
        super().trade()

    def stop_ouch_traders(self):
        """The FIX clients stop first, so that each OUCH client's last query follows all of its fills."""
        for trader in self.traders:
            trader.is_trading = False
        self.wait("the last responses", lambda: not any(trader.unanswered for trader in self.traders))
        for trader in self.ouch_traders:
            trader.stopping.set()
        for trader in self.ouch_traders:
            trader.join()
            if trader.failure:
                raise trader.failure
        for trader in self.ouch_traders:
            trader.session.request(ouch50.encode("Q"))
            self.wait("the last fills", lambda: trader.receive(1) == "Q")
        self.history.close()

    def ouch_events(self, name):
        events = map(json.loads, (self.directory / "history.jsonl").read_text().splitlines())
        return [event for event in events if event["event"] == name]

    def delivered(self):
        fills, repeats = super().delivered()
        sides = {}
        for event in self.ouch_events("receive"):
            user, message = event["user"], ouch50.decode(bytes.fromhex(event["message"]))
            if message.kind in "AU":
                sides[user, message.ref] = {"B": "1", "S": "2"}[message.side]
            elif message.kind == "E":
                price = Decimal(message.price) / 10_000
                fills[user, str(message.match), sides[user, message.ref], Decimal(message.quantity), price] += 1
        return fills, repeats

    def close(self):
        if self.upgraded_gateway:
            with suppress(ProcessLookupError):
                os.kill(self.upgraded_gateway, signal.SIGKILL)
        super().close()


def upgrade(trial, binary):
    earlier = trial.lockstep("--version").split()[1]
    trial.binary = binary
    leader = trial.cluster.leader()
    for number in sorted(trial.cluster.nodes, key=lambda number: number == leader):
        print(trial.lockstep("upgrade", "--config", trial.cluster.nodes[number].config), flush=True)
        trial.trade()
    trial.cluster.binary = str(binary)
    trial.upgraded_gateway = int(re.search(r"process (\d+) took over", trial.lockstep("gateway", "upgrade"))[1])
    trial.trade()
    assert all(trader.logons == 1 for trader in trial.traders), "the upgrade has disconnected a FIX client"

    fix_trial.upgrade(trial)
    trial.trade()

    def inactive():
        active = {it["name"] for it in json.loads(trial.at_leader("feature", "list", "--json")) if it["value"] == "on"}
        return [name for name in FEATURES if name not in active]

    for name in inactive():
        print(trial.at_leader("feature", "activate", f"{name}=on", "--yes"), flush=True)
        trial.trade()
    assert not inactive()
    (trial.directory / "bought.rule").write_text(RULE)
    trial.at_leader("rule", "deploy", "bought.rule", "--yes")
    trial.trade()
    fix_trial.kill_leader(trial)
    trial.trade()

    trial.stop_ouch_traders()
    assert all(trader.logons == 1 for trader in trial.traders), "a FIX client was disconnected"
    ouch_logins = Counter(event["user"] for event in trial.ouch_events("login"))
    assert ouch_logins[BEHIND_GATEWAY] == 1, "the gateway has disconnected its client"
    return f"from {earlier}, {len(trial.ouch_events('send'))} OUCH and {sum(len(it.sent) for it in trial.traders)} FIX requests"


def run(arguments):
    began = time.monotonic()
    RELEASES.mkdir(0o755)
    earlier = shutil.copy(arguments.earlier, RELEASES / "earlier")
    binary = shutil.copy(arguments.binary, RELEASES / "new")
    with closing(Trial(earlier, arguments.directory, arguments.seed)) as trial:
        trial.start()
        requests = upgrade(trial, binary)
        counts = trial.finish()
    print(f"PASS upgrade {requests}, {time.monotonic() - began:.0f} s: {counts}")


if __name__ == "__main__":
    sys.exit(fix_trial.main(run, __doc__, "--earlier"))
