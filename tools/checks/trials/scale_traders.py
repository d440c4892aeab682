"""The clients of scale_trial.py: brokers over OUCH and FIX, and a reader of drop copy. Each is a thread."""

import asyncio
import random
import sys
import threading
import time
from collections import deque
from decimal import Decimal
from pathlib import Path
from typing import NamedTuple

from fix_traders import FixTrader
from launcher import PASSWORD
from nodes import DROP_COPY_PORT, DROP_COPY_USER, PORT

REPOSITORY = Path(__file__).absolute().parents[3]
sys.path.insert(0, str(REPOSITORY / "net/python/src"))
from lockstep_client import REJECTED_NOT_EXECUTED, Orders, Position, Scale, SessionEnded, reference_data  # noqa: E402
from lockstep_client.soup import Login, Stream  # noqa: E402

NODES = [1, 2, 3]
FEED_PORT = 9100
RETRY_SECONDS = 120
#: Every pair's reference price, in its own units.
PRICE_UNITS = 10_000
#: The OrdRejReason of an order that a failover has delayed.
FIX_STALE = "8"


class Pair(NamedTuple):
    symbol: str
    base: str
    quote: str
    scale: Scale


class Customer(NamedTuple):
    id: int
    code: str
    pair: Pair


def addresses(port):
    return [f"10.87.2.{node}:{port}" for node in NODES]


class Flow:
    """The orders of one broker's customers, and the fills that were reported to it."""

    def __init__(self, user, seed):
        self.user = user
        self.random = random.Random(f"{seed} {user}")
        self.customers = []
        #: Those who have not sent an order yet.
        self.newcomers = deque()
        #: The customer of each client order id.
        self.sent = {}
        #: (client order id, firm, match number, quantity, price)
        self.fills = []

    @property
    def in_flight_max(self):
        """The load is light once every customer has sent an order."""
        return 20 if self.newcomers else 1

    def add(self, customer):
        self.customers.append(customer)
        self.newcomers.append(customer)

    def next_order(self):
        customer = self.newcomers.popleft() if self.newcomers else self.random.choice(self.customers)
        name = f"{self.user}-{len(self.sent)}"
        self.sent[name] = customer
        quantity = customer.pair.scale.quantity(self.random.randint(1, 9))
        price = customer.pair.scale.price(PRICE_UNITS + self.random.randint(-1, 1))
        return name, customer, self.random.choice(["buy", "sell"]), quantity, price


class Client(threading.Thread):
    def __init__(self):
        super().__init__(daemon=True)
        self.stopping = threading.Event()
        self.failure = None

    def run(self):
        try:
            asyncio.run(self.work())
        except Exception as failure:    # the trial raises it
            self.failure = failure


class OuchBroker(Client):
    def __init__(self, user, seed):
        super().__init__()
        self.flow = Flow(user, seed)
        self.is_trading = True
        #: When each order without a response was sent, by UserRefNum.
        self.unanswered = {}
        #: The seconds from each order to its response.
        self.waits = []

    async def work(self):
        async with Orders(addresses(PORT), self.flow.user, PASSWORD, retry_seconds=RETRY_SECONDS) as orders:
            await asyncio.gather(self.send(orders), self.receive(orders))

    async def send(self, orders):
        while self.is_trading:
            while len(self.unanswered) < self.flow.in_flight_max:
                name, customer, side, quantity, price = self.flow.next_order()
                while customer.pair.symbol not in orders.instruments:
                    orders.instruments |= await reference_data(addresses(FEED_PORT))
                ref = orders.enter(side, quantity, customer.pair.symbol, price, firm=customer.code,
                                   time_in_force=self.flow.random.choice(["day", "gtc"]), client_order_id=name)
                self.unanswered[ref] = time.monotonic()
            await asyncio.sleep(0.02)

    async def receive(self, orders):
        async for event in orders:
            if event.kind in ("accepted", "rejected"):
                assert event.reason in ("", REJECTED_NOT_EXECUTED), f"{event}: {event.reject_text}"
                self.waits.append(time.monotonic() - self.unanswered.pop(event.ref))
            elif event.kind == "executed":
                name = event.order.client_order_id
                self.flow.fills.append((name, event.firm, event.match_number, event.quantity, event.price))


class FixBroker(FixTrader):
    def __init__(self, user, address, seed):
        super().__init__(user, PASSWORD, address, None, seed)
        self.flow = Flow(user, seed)
        self.exec_ids = set()

    @property
    def in_flight_max(self):
        return self.flow.in_flight_max

    def _enter(self):
        name, customer, side, quantity, price = self.flow.next_order()
        self.unanswered.add(name)
        self._send("D", f"11={name}|1={customer.code}|55={customer.pair.symbol}|54={1 if side == 'buy' else 2}|"
                        f"38={quantity:f}|40=2|44={price:f}|59={self.random.choice('01')}")

    def _handle_report(self, report):
        self.unanswered.discard(report[11])
        assert report[150] != "8" or report[103] == FIX_STALE or "lost with a connection" in report[58], report
        is_repeat = report.get(97) == "Y" and report[17] in self.exec_ids
        if report[150] == "F" and not is_repeat:
            self.exec_ids.add(report[17])
            self.flow.fills.append((report[11], report[1], int(report[527]), Decimal(report[32]), Decimal(report[31])))


class DropCopyReader(Client):
    """Keeps the bytes of every message."""

    def __init__(self):
        super().__init__()
        self.messages = []

    async def work(self):
        login = Login(addresses(DROP_COPY_PORT), DROP_COPY_USER, PASSWORD, RETRY_SECONDS)
        stream = Stream(login, Position())
        while True:
            try:
                self.messages.append(await stream.receive())
            except SessionEnded as ended:
                stream = Stream(login, Position(ended.next_session) if ended.next_session else stream.position)
