"""The users of client_trial.py: what all five do, and the three that speak OUCH. See client_translated.py for the other two.

A driver journals what its user meant and what the client reported. It judges nothing, and like a real user it takes an
answer with the UserRefNum of its request for the answer to that request.
"""

import asyncio
import json
import os
import random
import select
import subprocess
import sys
import threading
import time
import uuid
from collections import Counter
from contextlib import suppress
from decimal import Decimal
from pathlib import Path

from client_checker import ACCEPTANCES, ANSWERS, Report, Request, Terms
from launcher import PASSWORD

sys.path.insert(0, str(Path(__file__).absolute().parents[3] / "net/python/src"))
from lockstep_client import Orders, VenueError  # noqa: E402

#: Most orders are for MAIN. Those for BARRIER are all IOC, so they never trade.
MAIN, CORRECTED, RELISTED, BARRIER = SYMBOLS = ["MAIN", "CORR", "RELI", "BARR"]
#: The decimals of price and quantity with which every instrument begins.
DECIMALS = (2, 1)
#: Only orders of this quantity are replaced and cancelled. They never fill completely, so no request races with the last fill.
LARGE = Decimal(1_000_000)
IN_FLIGHT_MAX = 8
#: The trial is about faults, not load.
PAUSE_SECONDS = 0.08
#: A client that logged in again at once would displace a second login before that has entered anything.
RESTART_SECONDS = 0.3
SCALE_MISMATCH = 0x011D
UNCONFIRMED = 26


class Driver(threading.Thread):
    """A subclass has `session`, which runs its client once, `enter`, and optionally `replace` and `cancel`."""

    client = ""
    replace = cancel = None

    def __init__(self, journal, user, seed):
        super().__init__(daemon=True)
        self.journal, self.user = journal, user
        self.random = random.Random(f"{seed} {self.client} {user}")
        self.symbol, self.is_trading = MAIN, True
        self.stopping, self.restarting = threading.Event(), threading.Event()
        self.failure = None
        self.runs = 0
        #: The requests without an answer, by id.
        self.pending = {}
        #: The number of accepted requests by symbol.
        self.accepted = Counter()
        #: The request of the large order while that is open, and the id of the last replace or cancel for it.
        self.large = self.amendment = None

    @property
    def interruptions(self):
        """A count that grows when the client loses its login at the venue, or soon afterwards."""
        return self.runs

    @property
    def is_running(self):
        return not self.stopping.is_set() and not self.restarting.is_set()

    def run(self):
        try:
            while not self.stopping.is_set():
                self.restarting.clear()
                self.session()
                time.sleep(RESTART_SECONDS)
        except Exception as failure:    # the trial raises it
            self.failure = failure

    def new_id(self):
        id = str(uuid.UUID(int=self.random.getrandbits(128)))
        # Ids of the full length differ only after the 14 bytes that OUCH's own field has.
        return self.random.choice([id, id.rjust(64, "x")])

    def new_order(self):
        """Returns the terms and the time in force."""
        side, symbol = self.random.choice(["buy", "sell"]), self.symbol
        if self.cancel and symbol == MAIN and not self.large and self.random.random() < 0.2:
            # At the edge of the price range, where it takes only some of the trades.
            return Terms(side, symbol, Decimal("99.25" if side == "buy" else "100.75"), LARGE), "gtc"
        price, quantity = Decimal(self.random.randrange(9925, 10076, 25)) / 100, Decimal(self.random.randint(1, 99)) / 10
        return Terms(side, symbol, price, quantity), "ioc" if symbol == BARRIER else self.random.choice(["day", "gtc", "ioc"])

    def request(self, terms):
        request = Request(self.client, self.user, self.new_id(), terms)
        self.journal.requests.append(request)
        self.pending[request.id] = request
        return request

    def step(self):
        if not self.is_trading or len(self.pending) >= IN_FLIGHT_MAX:
            return
        if not self.large or self.amendment in self.pending or self.random.random() < 0.8:
            terms, time_in_force = self.new_order()
            return self.enter(self.request(terms), time_in_force)
        is_replace = self.replace and self.random.random() < 0.6
        terms = self.large.terms
        request = self.request(terms._replace(quantity=terms.quantity - self.random.randint(1, 9)) if is_replace else None)
        self.amendment = request.id
        (self.replace if is_replace else self.cancel)(self.large, request)

    def report(self, kind, id, **fields):
        self.journal.reports.append(Report(self.client, self.user, self.runs, kind, id, **fields))
        if kind == "canceled" and self.large and self.large.id == id:
            self.large = None
        if kind in ANSWERS and (request := self.pending.pop(id, None)):
            if kind in ACCEPTANCES:
                self.accepted[request.terms.symbol] += 1
                if kind == "replaced" or request.terms.quantity == LARGE and not self.large:
                    self.large = request
            elif id == self.amendment:
                self.large = None

    def report_unknown(self, ids):
        for id in list(ids):
            self.report("unknown", id)


class OuchDriver(Driver):
    """A client that identifies its requests by UserRefNum."""

    def begin_run(self):
        self.runs += 1
        self.large = None
        #: The ids of the unanswered requests by UserRefNum, and the UserRefNums of all requests by id.
        self.unanswered, self.refs = {}, {}

    def handle_sent(self, id, ref):
        self.unanswered[ref], self.refs[id] = id, ref

    def handle_refusal(self, kind, ref):
        # A refusal with an unknown number is about a request of another login.
        if id := self.unanswered.pop(ref, None):
            self.report(kind, id)

    def handle_cancel(self, id):
        """OUCH has no other answer to a cancel, and none at all to a replace of an order that has ended."""
        if self.large and self.large.id == id and (amendment := self.pending.get(self.amendment)):
            self.report("rejected" if amendment.terms else "done", amendment.id)
        self.report("canceled", id)


class RustDriver(OuchDriver):
    """`lockstep-dev trial-client`. `decimals` is the trial's table of the current decimals by symbol."""

    client = "rust"

    def __init__(self, journal, user, seed, binary, address, decimals, log):
        super().__init__(journal, user, seed)
        self.words, self.log = [binary, "trial-client", address, user], log
        # Like a real program, it reads the definitions again only when the venue has rejected its scale.
        self.decimals, self.believed = decimals, dict(decimals)
        #: The decimals with which each order was sent. Other logins trade only MAIN.
        self.sent_with = {}
        self.is_promoted = False

    def session(self):
        self.begin_run()
        self.is_ready = False
        with open(self.log, "a") as log:
            self.process = subprocess.Popen(self.words, env=os.environ | {"LOCKSTEP_PASSWORD": PASSWORD}, bufsize=0,
                                            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log)
        with self.process:
            try:
                self.converse()
            except BaseException:
                self.process.kill()
                raise
        assert self.process.returncode in (0, 1, -9), f"the Rust client exited with {self.process.returncode}; see {self.log}"
        self.report_unknown(self.pending)

    def converse(self):
        unread, due = b"", 0
        while True:
            if self.is_ready and time.monotonic() >= due:
                self.step()
                due = time.monotonic() + PAUSE_SECONDS
            if not self.is_running:
                self.process.kill()
            if select.select([self.process.stdout], [], [], PAUSE_SECONDS / 4)[0]:
                if not (received := self.process.stdout.read(1 << 16)):
                    return
                *lines, unread = (unread + received).split(b"\n")
                for line in lines:
                    self.handle(json.loads(line))

    def write(self, line):
        with suppress(BrokenPipeError):
            self.process.stdin.write(f"{line}\n".encode())

    def enter(self, request, time_in_force):
        side, symbol, price, quantity = request.terms
        prices, quantities = self.sent_with[request.id] = self.believed[symbol]
        self.write(f"order {request.id} {side} {int(quantity.scaleb(quantities))} {symbol} {int(price.scaleb(prices))} "
                   f"{prices} {-quantities} {time_in_force}")

    def cancel(self, order, _):
        self.write(f"cancel {self.refs[order.id]}")

    def amounts(self, id, event):
        prices, quantities = self.sent_with.get(id, DECIMALS)
        return {"price": Decimal(event["price"]).scaleb(-prices), "quantity": Decimal(event["quantity"]).scaleb(-quantities)}

    def handle(self, event):
        kind, ref = event["event"], event.get("ref")
        # After a promotion, the client knows older orders only from restatements, which have no id.
        id = None if self.is_promoted and not event.get("id") else event.get("id")
        if kind == "ready":
            self.is_ready = True
            # `trial-client` drops a cancel while it has no connection.
            if self.large and self.amendment in self.pending:
                self.cancel(self.large, self.pending[self.amendment])
        elif kind == "sent":
            self.handle_sent(id, ref)
        elif kind == "not_sent":
            self.report("rejected", id)
        elif kind == "accepted":
            for name in {self.unanswered.pop(ref, id), id} - {None}:
                self.report("accepted", name, side=event["side"], **self.amounts(name, event))
        elif kind == "executed":
            self.report("fill", id, match=int(event["match"]), **self.amounts(id, event))
        elif kind == "canceled" and id is not None:
            self.handle_cancel(id)
        elif kind in ("rejected", "not_executed", "unknown"):
            if event.get("reason") == SCALE_MISMATCH and (request := self.pending.get(self.unanswered.get(ref))):
                self.believed[request.terms.symbol] = self.decimals[request.terms.symbol]
            self.handle_refusal("unknown" if kind == "unknown" else "rejected", ref)
        elif kind in ("error", "ended"):
            with open(self.log, "a") as log:
                print(event, file=log)


class PythonDriver(OuchDriver):
    client = "python"

    def __init__(self, journal, user, seed, address, log):
        super().__init__(journal, user, seed)
        self.address, self.log = address, log

    def session(self):
        self.begin_run()
        #: By id, what an order and its predecessors have executed.
        self.executed = Counter()
        self.orders = None
        try:
            asyncio.run(self.converse())
        except (VenueError, ValueError) as error:
            # A login fails with ValueError while a symbol is not listed.
            if isinstance(error, ValueError) and self.orders:
                raise
            with open(self.log, "a") as log:
                print(repr(error), file=log)
        self.report_unknown(self.pending)

    async def converse(self):
        async with Orders(self.address, self.user, PASSWORD, SYMBOLS) as self.orders:
            while True:
                self.step()
                if not self.is_running:
                    return
                with suppress(TimeoutError):
                    async with asyncio.timeout(PAUSE_SECONDS):
                        async for event in self.orders:
                            self.handle(event)

    def send(self, request, method, *arguments, **options):
        try:
            self.handle_sent(request.id, method(*arguments, client_order_id=request.id, **options))
        except VenueError:      # the iteration raises it too, after the remaining events
            self.report("rejected", request.id)

    def enter(self, request, time_in_force):
        side, symbol, price, quantity = request.terms
        self.send(request, self.orders.enter, side, quantity, symbol, price, time_in_force=time_in_force)

    def replace(self, order, request):
        self.send(request, self.orders.replace, self.refs[order.id], request.terms.quantity, request.terms.price)

    def cancel(self, order, _):
        with suppress(VenueError):
            self.orders.cancel(self.refs[order.id])

    def handle(self, event):
        order = event.order
        if event.kind in ACCEPTANCES:
            if event.kind == "replaced" and self.large:
                self.executed[order.client_order_id] = self.executed[self.large.id]
            quantity = order.open_quantity + self.executed[order.client_order_id]
            for id in {self.unanswered.pop(event.ref, order.client_order_id), order.client_order_id}:
                self.report(event.kind, id, side=order.side, price=order.price, quantity=quantity)
        elif event.kind == "executed":
            self.executed[order.client_order_id] += event.quantity
            self.report("fill", order.client_order_id, side=order.side, price=event.price, quantity=event.quantity,
                        match=event.match_number)
        elif event.kind == "canceled":
            self.handle_cancel(order.client_order_id)
        elif event.kind in ("rejected", "unknown"):
            self.handle_refusal(event.kind, event.ref)


class CommandDriver(Driver):
    """`lockstep order`. The trial also calls `order` of further instances, as the second login of any user."""

    client = "command"

    def __init__(self, journal, user, seed, binary, address, password=PASSWORD):
        super().__init__(journal, user, seed)
        self.words = [binary, "order", "--json", "--address", address, "--user", user]
        self.password = password
        self.process = None
        self.kills = 0

    def session(self):
        while not self.stopping.wait(PAUSE_SECONDS):
            if self.is_trading:
                self.order()

    def order(self):
        """Returns what the command has printed if the order was accepted."""
        terms, time_in_force = self.new_order()
        request = Request(self.client, self.user, self.new_id(), terms, is_anonymous=True)
        self.pending[request.id] = request
        self.runs += 1
        words = [terms.side, str(terms.quantity), terms.symbol, str(terms.price), "--time-in-force", time_in_force]
        self.process = subprocess.Popen([*self.words, *words], env=os.environ | {"LOCKSTEP_PASSWORD": self.password},
                                        stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
        output, errors = self.process.communicate()
        code = self.process.returncode
        assert code == -9 or 0 <= code < 100, f"lockstep order exited with {code}: {errors}"
        self.kills += code == -9
        printed = json.loads(output) if output.endswith("\n") else {"replies": []}
        if "client_order_id" in printed:
            named = request._replace(id=printed["client_order_id"], is_anonymous=False)
            self.pending[named.id] = named
            del self.pending[request.id]
            request = named
        self.journal.requests.append(request)
        if code != 0:
            return self.report("unknown" if code in (UNCONFIRMED, -9) else "rejected", request.id)
        for reply in printed["replies"]:
            amounts = {name: Decimal(reply[name]) for name in ("price", "quantity") if name in reply}
            if reply["type"] == "accepted":
                self.report("accepted", request.id, side=reply["side"], **amounts)
            elif reply["type"] == "executed":
                self.report("fill", request.id, match=int(reply["match_number"]), **amounts)
            elif reply["type"] == "canceled":
                self.report("canceled", request.id)
        return printed
