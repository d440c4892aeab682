"""Sends random transfers, in batches and manually, to random nodes, and repeats each until it is decided."""

import json
import random
import socket
import threading
import time

from launcher import PASSWORD
from ledger import ONE, Request, check_funds
from nodes import ASSETS, DROP_COPY_PORT, DROP_COPY_USER, WAIT_SECONDS_MAX
from traders import Lost, Session

ACCOUNTS = [0, 1, 2]
#: Far more than the traders can spend, so that the reference book needs no balances.
CAPITAL = 10**12 * ONE
#: The short one abandons an attempt while it is in flight.
TIMEOUTS_SECONDS = [0.002, 0.3, 0.3, 1]
UNDECIDED = ("not_executed", "unknown")


def decimal(amount):
    return f"{amount // ONE}.{amount % ONE:018}"


class Treasurer(threading.Thread):
    def __init__(self, cluster, seed):
        super().__init__(name="treasurer", daemon=True)
        self.cluster = cluster
        self.random = random.Random(seed)
        self.requests = []
        #: By series. Manual ids are unique among all accounts.
        self.last_ids = [0, 0, 0]
        self.retries = 0
        self.stopping = threading.Event()
        self.failure = None

    def fund(self):
        """Also makes a manual transfer and a refused one, which a short trial might otherwise lack."""
        self.submit(1, [(None, firm, CAPITAL, asset) for firm in ACCOUNTS[1:] for asset in ASSETS])
        self.submit(0, [(1, 0, ONE, "USD")])
        self.submit(0, [(0, None, 2 * ONE, "USD")])

    def run(self):
        try:
            while not self.stopping.wait(0.02):
                series = self.random.randrange(len(self.last_ids))
                self.submit(series, [self.terms(series) for _ in range(self.random.choice([1, 5, 40]) if series else 1)])
        except Exception as failure:    # reported by the trial
            self.failure = failure

    def terms(self, series):
        payer, payee = self.random.sample([None, *ACCOUNTS], 2)
        amounts = [self.random.randint(1, 1000 * ONE)] * 4 + [10 * CAPITAL] * (payer is not None) + [0] * (series != 0)
        return payer, payee, self.random.choice(amounts), self.random.choice(ASSETS)

    def submit(self, series, transfers):
        first = self.last_ids[series] + 1
        requests = [Request(series, id, *terms, []) for id, terms in enumerate(transfers, first)]
        self.last_ids[series] += len(requests)
        self.requests += requests
        until = time.monotonic() + 120
        while True:
            response = self.call(batch(requests) if series else manual(requests[0]))
            reply = response.get("ok", {})
            outcomes = reply.get("outcomes") or [reply.get("transfer", "unknown")] * len(requests)
            for request, outcome in zip(requests, outcomes, strict=True):
                request.replies.append(outcome)
            # The first and some others are repeated even after their outcome.
            if not any(outcome in UNDECIDED for outcome in outcomes) and self.retries and self.random.random() < 0.8:
                return
            assert time.monotonic() < until, f"{requests[0]} is not decided: {response}"
            self.retries += 1
            time.sleep(0.01)

    def call(self, command):
        request = json.dumps({"version": 0, "command": command}).encode()
        try:
            with socket.socket(socket.AF_UNIX) as connection, connection.makefile("rb") as file:
                connection.settimeout(self.random.choice(TIMEOUTS_SECONDS))
                connection.connect(self.cluster.socket(self.random.choice(list(self.cluster.nodes))))
                connection.sendall(len(request).to_bytes(4, "little") + request)
                return json.loads(file.read(int.from_bytes(file.read(4), "little")))
        except (OSError, json.JSONDecodeError) as error:
            return {"error": repr(error)}

    def read_drop_copy(self):
        """Has the venue restate the balances, and reads the stream from every node. All clients must have stopped."""
        for entitlement in ("off", "venue"):
            self.cluster.run(self.cluster.leader(), "admin", "define", "session", "--user", DROP_COPY_USER,
                             "--drop-copy", entitlement)
        self.messages, *others = [self.stream(number) for number in self.cluster.nodes]
        assert all(other == self.messages for other in others), "the nodes have different drop copies"

    def stream(self, number):
        """Reads up to the first heartbeat after a restatement."""
        until = time.monotonic() + WAIT_SECONDS_MAX
        messages = []
        while True:
            try:
                session = Session((f"10.87.2.{number}", DROP_COPY_PORT), DROP_COPY_USER, PASSWORD, len(messages) + 1)
                while packet := session.packet(WAIT_SECONDS_MAX):
                    if packet[0] == "S":
                        messages.append(packet[1])
                    elif packet[0] == "H" and messages and messages[-1][:1] == b"L":
                        session.close()
                        return messages
            except Lost:
                time.sleep(0.1)
            assert time.monotonic() < until, f"the drop copy of node {number} does not end with the balances"

    def check(self, ledger):
        """Returns the checker's counts."""
        counts = {**check_funds(self.messages, self.requests, ledger), "retries": self.retries}
        assert len(counts) == 6 and all(counts.values()), f"a kind of event is missing for a meaningful check: {counts}"
        return counts


def batch(requests):
    transfers = [{"from": it.payer, "to": it.payee, "amount": decimal(it.amount), "asset": it.asset} for it in requests]
    return {"transfers": {"series": requests[0].series, "first": str(requests[0].id), "transfers": transfers}}


def manual(request):
    terms = {"amount": decimal(request.amount), "asset": request.asset, "id": str(request.id)}
    payer, payee = ("fee-account" if firm == 0 else firm for firm in (request.payer, request.payee))
    if payer is None:
        return {"deposit": {"firm": payee, **terms}}
    if payee is None:
        return {"withdraw": {"firm": payer, **terms}}
    return {"transfer_between": {"from": payer, "to": payee, **terms}}
