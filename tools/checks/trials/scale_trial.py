"""A venue with a real exchange's sizes trades through sign-ups, a leader kill, a day roll and a restart of every node.

Usage: scale_trial.py BINARY DIRECTORY [--assets N] [--pairs N] [--customers N] [--brokers N] [--seed N]
It needs root, like trial.py. Three default nodes get the capacities of docs/how-to/backend.md. A further broker uses
FIX. Balances computed from drop copy alone must equal the export. Each fill must reach its broker once, and belong to
the customer for whom the order was sent. Times and sizes are printed, and not asserted.
"""

import asyncio
import json
import re
import statistics
import string
import sys
import time
from collections import Counter
from itertools import product
from pathlib import Path

from checker import check
from ledger import Request, check_funds, units
from scale_traders import NODES, PRICE_UNITS, REPOSITORY, Customer, DropCopyReader, FixBroker, OuchBroker, Pair
from sites import FIX_PORT, Site, main

# scale_traders has added the package to the path.
from lockstep_client import Scale, TransferRequest, Wallet
from lockstep_client.drop_copy import decode

IMPORT_CUSTOMERS_MAX = 10_000
SINGLE_SIGN_UPS = 20
#: A customer can buy or sell this many units of its pair.
DEPOSIT_UNITS = 100_000
#: Of each broker, in each phase.
FILLS_MIN = 10


def make_pairs(assets, count):
    """Units of quantity range from 10^-8 to 10^6, and units of price from 10^-8 to 1."""
    pairs = []
    for number in range(count):
        quote, base = divmod(number, assets)
        if quote == base:
            quote = assets - 1
        pairs.append(Pair(f"P{number}", f"COIN{base}", f"COIN{quote}", Scale(number % 9, number % 15 - 8)))
    return pairs


def make_customers(pairs, count):
    """The preset has the ids 1 and 2, and codes that begin with A and B. The first customers share a few pairs."""
    codes = product("CDEF", *[string.ascii_uppercase] * 3)
    return [Customer(3 + at, "".join(next(codes)), pairs[at * len(pairs) // count]) for at in range(count)]


def instrument_table(pair):
    decimals, exponent = pair.scale.price_decimals, pair.scale.quantity_exponent
    price = pair.scale.price(PRICE_UNITS)
    keys = {"symbol": pair.symbol, "base_currency": pair.base, "quote_currency": pair.quote, "price_decimals": decimals,
            "tick_size": f"{pair.scale.price(1):f}", "funded": True, "maker_fee": "0.1%", "taker_fee": "0.2%",
            "static_collar": "5%", "collar_action": "reprice", "initial_reference_price": f"{price:f}",
            "reference_notional_min": f"{price * pair.scale.quantity(100):f}", "reference_drift_max": "25%"}
    keys |= {"quantity_unit": str(10**exponent)} if exponent > 0 else {"quantity_decimals": -exponent}
    if decimals - exponent <= 12:
        keys["quote_fee_max"] = "0.2%"
    return table("instrument", **keys)


def table(name, **keys):
    return f"[[{name}]]\n" + "".join(f"{key} = {json.dumps(value)}\n" for key, value in keys.items())


class Trial(Site):
    def __init__(self, arguments):
        super().__init__(arguments.binary, arguments.directory, NODES)
        self.pairs = make_pairs(arguments.assets, arguments.pairs)
        customers = make_customers(self.pairs, arguments.customers)
        # The early ones trade while the others sign up.
        early = max(len(customers) // 100, 4 * (arguments.brokers + 1))
        self.early, self.late = customers[:early], customers[early:]
        self.ouch_brokers = [OuchBroker(f"BACK{number}", arguments.seed) for number in range(arguments.brokers)]
        self.fix_broker = FixBroker("FIX", ("127.0.0.1", FIX_PORT), arguments.seed)
        self.brokers = [*self.ouch_brokers, self.fix_broker]
        self.flows = [broker.flow for broker in self.brokers]
        self.drop_copy = DropCopyReader()
        self.traders = [*self.brokers, self.drop_copy]
        self.transfers = []

    def admin(self, *words):
        return self.lockstep("admin", "--socket", self.cluster.socket(1), "--yes", "--timeout", "100s", *words)

    def apply(self, tables):
        (self.directory / "change.toml").write_text("".join(tables))
        self.admin("apply", "change.toml")

    def import_customers(self, customers):
        for at in range(0, len(customers), IMPORT_CUSTOMERS_MAX):
            self.apply(table("firm", id=it.id, code=it.code) for it in customers[at:at + IMPORT_CUSTOMERS_MAX])

    def deposit(self, deposits):
        first = len(self.transfers) + 1
        requests = [TransferRequest(number, None, *terms) for number, terms in enumerate(deposits, first)]
        self.transfers += [Request(1, it.number, None, it.payee, units(it.amount), it.asset, ["applied"])
                           for it in requests]
        wallet = Wallet(self.cluster.socket(self.cluster.leader()), "unused:0", "", "", booked=first - 1)
        asyncio.run(wallet.send(requests))

    def fund(self, customers):
        """Deposits both currencies of each customer's pair, and assigns the customer to a broker."""
        deposits = []
        for id, _, pair in customers:
            quantity = pair.scale.quantity(DEPOSIT_UNITS)
            deposits += [(id, quantity, pair.base), (id, quantity * pair.scale.price(PRICE_UNITS), pair.quote)]
        self.deposit(deposits)
        for customer in customers:
            self.flows[customer.id % len(self.flows)].add(customer)

    def fill_count(self):
        return sum(len(flow.fills) for flow in self.flows)

    def trade(self):
        goals = [len(flow.fills) + FILLS_MIN for flow in self.flows]
        self.wait("fills", lambda: all(len(flow.fills) >= goal for flow, goal in zip(self.flows, goals)))

    def applied_index(self, number):
        view = self.cluster.view(number)
        members = view["members"] if view else []
        return next((int(it["digest"]["index"]) for it in members if it["node"] == number and it.get("digest")), 0)

    def start_node(self, number):
        """Returns the seconds until the node has applied what the leader had before."""
        goal = self.applied_index(self.cluster.leader())
        began = time.monotonic()
        self.cluster.start(number)
        self.wait(f"node {number}", lambda: self.applied_index(number) > goal)
        return time.monotonic() - began

    def memory(self):
        statuses = [Path(f"/proc/{node.process.pid}/status").read_text() for node in self.cluster.nodes.values()]
        now, peak = (max(int(re.search(rf"{key}:\s+(\d+)", it)[1]) for it in statuses) for key in ("VmRSS", "VmHWM"))
        return f"the largest node has {now >> 10} MiB resident, and had {peak >> 10} MiB at most"


def set_up(trial):
    for number in NODES:
        trial.cluster.start(number)
    guide = (REPOSITORY / "docs/how-to/backend.md").read_text()
    [command] = re.findall(r"^lockstep admin --yes (set-capacity .*)", guide, re.MULTILINE)
    trial.wait("the nodes", lambda: all(map(trial.applied_index, NODES)))
    trial.admin(*command.split())
    trial.apply(map(instrument_table, trial.pairs))
    trial.apply(table("session", user=flow.user, firm="ALFA", broker=True, cancel_on_disconnect=False,
                      password_argon2id=trial.cluster.password_hash) for flow in trial.flows)
    trial.import_customers(trial.early)
    trial.fund(trial.early)
    # The gateway and the translator run beside the clients, not on the host of node 1.
    for service in "gateway", "fix":
        text = (trial.directory / f"gateway-1/{service}.toml").read_text()
        (trial.directory / f"{service}.toml").write_text(re.sub(r"10\.87\.2\.1:(9002|9878)", r"127.0.0.1:\1", text))
        trial.spawn(service)
    for trader in trial.traders:
        trader.start()
    assets = {asset for pair in trial.pairs for asset in (pair.base, pair.quote)}
    return f"{len(assets)} assets and {len(trial.pairs)} pairs beside the preset's"


def sign_up(trial):
    marks = [len(broker.waits) for broker in trial.ouch_brokers]
    fills = trial.fill_count()
    trial.import_customers(trial.late[:-SINGLE_SIGN_UPS])
    for customer in trial.late[-SINGLE_SIGN_UPS:]:
        trial.admin("define", "firm", "--id", str(customer.id), "--code", customer.code)
    check(trial.fill_count() > fills, "nothing traded during the sign-ups")
    trial.trade()
    waits = [1000 * wait for broker, mark in zip(trial.ouch_brokers, marks) for wait in broker.waits[mark:]]
    return (f"{len(trial.late)} customers; the longest wait of {len(waits)} orders was {max(waits):.0f} ms, "
            f"and the median {statistics.median(waits):.1f} ms")


def first_orders(trial):
    def traded_pairs():
        return {flow.sent[name].pair.symbol for flow in trial.flows for name, *_ in flow.fills}

    trial.fund(trial.late)
    # Only a lack of fills times out, so that a slow host passes.
    while any(flow.newcomers for flow in trial.flows):
        trial.trade()
    trial.wait("a trade in every pair", lambda: len(traded_pairs()) == len(trial.pairs))
    return trial.memory()


def kill_leader(trial):
    leader = trial.cluster.leader()
    trial.cluster.kill(leader)
    check(trial.cluster.leader() != leader, "the leader has not changed")
    trial.trade()
    return f"node {leader} recovered in {trial.start_node(leader):.1f} s"


def roll(trial):
    return f"to {trial.roll():%Y%m%d}"


def restart(trial):
    """Afterwards every node, including the leader, has its state from a snapshot."""
    for node in trial.cluster.nodes.values():
        trial.lockstep("snapshot", "take", "--config", node.config)
    size = max(trial.directory.glob("node-1/data/journal/*.snapshot")).stat().st_size
    memory = trial.memory()
    seconds = []
    for number in trial.cluster.nodes:
        trial.cluster.stop(number)
        seconds.append(trial.start_node(number))
        check("from the snapshot" in trial.cluster.log(number), f"node {number} has loaded no snapshot")
        trial.trade()
    logons = trial.fix_broker.logons
    trial.restart("fix")
    trial.wait("the FIX logon", lambda: trial.fix_broker.logons > logons)
    return f"a snapshot has {size / 2**20:.1f} MiB; {memory}; the slowest start took {max(seconds):.1f} s"


def verify(trial):
    for broker in trial.brokers:
        broker.is_trading = False
    trial.wait("the last responses", lambda: not any(broker.unanswered for broker in trial.brokers))
    # In drop copy, this deposit's outcome follows the last trade.
    messages = trial.drop_copy.messages
    trial.deposit([(1, "1", "USD")])
    trial.wait("drop copy", lambda: messages[-1][:1] == b"T" and decode(messages[-1]).id == len(trial.transfers))

    sent = {flow.user: flow.sent for flow in trial.flows}
    copied = Counter()
    for fill in (decode(message) for message in messages if message[:1] + message[9:10] == b"XE"):
        customer = sent[fill.user][fill.client_order_id]
        assert (fill.firm_id, fill.firm) == (customer.id, customer.code), f"{fill} was sent for {customer}"
        copied[fill.client_order_id, fill.firm, fill.match_number, fill.quantity, fill.price] += 1
    trial.wait("the last fills", lambda: trial.fill_count() >= copied.total())
    reported = Counter(fill for flow in trial.flows for fill in flow.fills)
    check(reported == copied, f"only brokers have {reported - copied}; only drop copy has {copied - reported}")

    trial.cluster.await_converged()
    trial.at_leader("journal", "export", "--format=csv", "--table=ledger", "--out", "export")
    counts = check_funds(messages, trial.transfers, trial.directory / "export/ledger.csv")
    check(counts["restated balances"] >= len(trial.transfers) - 1, "the roll has not restated every balance")
    counts["customers with fills"] = len({firm for _, firm, *_ in copied})
    return ", ".join(f"{count} {what}" for what, count in counts.items())


def run(arguments):
    began = time.monotonic()
    trial = Trial(arguments)
    try:
        for phase in set_up, sign_up, first_orders, kill_leader, roll, restart:
            since, fills = time.monotonic(), trial.fill_count()
            report = phase(trial)
            trial.trade()
            print(f"{phase.__name__}, {time.monotonic() - since:.0f} s, {trial.fill_count() - fills} fills: {report}",
                  flush=True)
        counts = verify(trial)
        print(f"PASS scale, 3 nodes, {time.monotonic() - began:.0f} s: {counts}")
    except Exception as failure:
        print(f"FAIL scale, seed {arguments.seed}: {type(failure).__name__} {str(failure)[:2000]}", flush=True)
        raise
    finally:
        trial.close()


if __name__ == "__main__":
    sys.exit(main(run, __doc__, assets=600, pairs=1500, customers=60_000, brokers=8))
