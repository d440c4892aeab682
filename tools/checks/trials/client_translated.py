"""The users of client_trial.py whose orders are translated to OUCH: one with FIX, and one with the trading API."""

import base64
import hmac
import json
import re
import threading
import time
from collections import deque
from contextlib import closing, suppress
from decimal import Decimal
from http.client import HTTPConnection, HTTPException

from client_checker import Listing
from client_drivers import MAIN, PAUSE_SECONDS, RESTART_SECONDS, Driver
from fix_traders import FixTrader
from launcher import PASSWORD

FIX_SIDES = {"buy": "1", "sell": "2"}
FIX_TIMES_IN_FORCE = {"day": "0", "gtc": "1", "ioc": "3"}
FIX_KINDS = {"0": "accepted", "5": "replaced", "D": "restated"}
API_PORT, API_METRICS_PORT = 9181, 9490
STEPS_PER_POLL = 20
PAGE_LENGTH = 150


class FixSession(FixTrader):
    """Only the session layer of `FixTrader`. It reads in its own thread, and calls the driver under `lock`."""

    def __init__(self, driver, address):
        super().__init__(driver.user, PASSWORD, address, MAIN, 0)
        self.driver, self.lock = driver, threading.Lock()
        self.is_trading = self.is_logged_on = False
        self.stopping, self.reconnecting = driver.stopping, driver.restarting
        #: The MsgSeqNum of each request, by ClOrdID.
        self.numbers = {}
        self.disconnects = 0

    def send(self, id, kind, fields):
        self.numbers[id] = self.next_out
        # The translator requests the number after the next Logon.
        with suppress(OSError):
            self._send(kind, f"11={id}|{fields}|60={{now}}")

    def _session(self):
        try:
            super()._session()
        finally:
            with self.lock:
                self.disconnects += self.is_logged_on
                self.is_logged_on = False
            self.socket.close()
            time.sleep(RESTART_SECONDS)

    def _handle(self, message):
        with self.lock:
            driver, kind, is_next = self.driver, message[35], int(message[34]) == self.next_in
            if kind == "A" and self.must_reset:
                driver.report_unknown(driver.pending)
            elif kind == "2":
                # These requests are not sent again, but skipped with a gap fill.
                driver.report_unknown(id for id in driver.pending if self.numbers[id] >= int(message[7]))
            elif kind == "B" and is_next:
                driver.handle_news(message)
            elif kind == "9" and is_next:
                driver.report("rejected", message[11])
            return super()._handle(message)

    def _handle_report(self, message):
        self.driver.handle_report(message)


class FixDriver(Driver):
    """The trial increments `runs` when it deletes the translator's state."""

    client = "fix"

    def __init__(self, journal, user, seed, address):
        super().__init__(journal, user, seed)
        self.link = FixSession(self, address)

    @property
    def interruptions(self):
        return self.link.disconnects

    def session(self):
        self.link.start()
        while not self.stopping.wait(PAUSE_SECONDS):
            if self.link.failure:
                raise self.link.failure
            with self.link.lock:
                if self.link.is_logged_on:
                    self.step()

    def probe(self, terms):
        """Sends an order from the trial's thread. Returns its id, or None without a session."""
        with self.link.lock:
            if self.link.is_logged_on:
                self.enter(request := self.request(terms), "ioc")
                return request.id
        return None

    @staticmethod
    def fields(terms, time_in_force):
        side, symbol, price, quantity = terms
        return f"55={symbol}|54={FIX_SIDES[side]}|38={quantity}|40=2|44={price}|59={FIX_TIMES_IN_FORCE[time_in_force]}"

    def enter(self, request, time_in_force):
        self.link.send(request.id, "D", self.fields(request.terms, time_in_force))

    def replace(self, order, request):
        self.link.send(request.id, "G", f"41={order.id}|{self.fields(request.terms, 'gtc')}")

    def cancel(self, order, request):
        self.link.send(request.id, "F", f"41={order.id}|55={order.terms.symbol}|54={FIX_SIDES[order.terms.side]}")

    def handle_news(self, message):
        if void := re.search(r"from ExecID (\w+)-(\d+) on are void", " ".join(message.values())):
            self.report("void", None, position=(void[1], int(void[2])))
        self.report_unknown(self.pending)

    def handle_report(self, message):
        kind, id = message[150], message[11]
        session, _, number = message[17].rpartition("-")
        position = (session, int(number)) if session else None
        side = "buy" if message[54] == FIX_SIDES["buy"] else "sell"
        if kind in FIX_KINDS:
            # Without its state, the translator may not know what a restated order has executed before.
            quantity = None if kind == "D" else Decimal(message[38])
            self.report(FIX_KINDS[kind], id, side=side, price=Decimal(message[44]), quantity=quantity, position=position)
        elif kind == "F":
            self.report("fill", id, side=side, price=Decimal(message[31]), quantity=Decimal(message[32]),
                        match=int(message[527]), position=position)
        elif kind == "8":
            self.report("rejected", id)
        elif kind in "4C":
            self.report("canceled", message.get(41, id), position=position)
            if 41 in message and id in self.pending and not self.pending[id].terms:
                self.report("done", id)


class ApiDriver(Driver):
    """A REST client. It repeats an order with the same `client_oid` until it knows the outcome, and polls its whole history."""

    client = "api"

    def __init__(self, journal, seed, key, secret, passphrase):
        super().__init__(journal, key, seed)
        self.secret, self.password = base64.b64decode(secret), passphrase
        #: The latest accepted orders for MAIN; and the orders to send next. Both have a request and its time in force.
        self.latest, self.queue = deque(maxlen=5), deque()
        #: As in `Listing`. The trial resets both while the API is down for the promotion.
        self.is_at_old_site, self.follows = True, None
        self.listed = set()

    @property
    def interruptions(self):
        return self.metric("logins_total")

    @staticmethod
    def metric(name):
        with closing(HTTPConnection("127.0.0.1", API_METRICS_PORT)) as connection:
            connection.request("GET", "/metrics")
            return int(re.search(rf"(?m)^lockstep_trading_{name}\S* (\d+)", connection.getresponse().read().decode())[1])

    def session(self):
        self.runs += 1
        # A restart of the API ends this connection, so the two lists of a poll are never from different timelines.
        with closing(HTTPConnection("127.0.0.1", API_PORT, timeout=120)) as self.connection, suppress(OSError, HTTPException):
            while self.is_running:
                self.poll()
                for _ in range(STEPS_PER_POLL):
                    if not self.queue:
                        self.step()
                    if self.queue and not self.post(*self.queue[0]) or not self.is_running:
                        return
                    time.sleep(PAUSE_SECONDS)

    def probe(self, terms):
        self.enter(request := self.request(terms), "ioc")
        return request.id

    def enter(self, request, time_in_force):
        self.queue.append((request, time_in_force))

    def call(self, method, path, body=""):
        now = f"{time.time():.3f}"
        signature = base64.b64encode(hmac.digest(self.secret, (now + method + path + body).encode(), "sha256"))
        self.connection.request(method, path, body or None, {"CB-ACCESS-KEY": self.user, "CB-ACCESS-PASSPHRASE": self.password,
                                                             "CB-ACCESS-TIMESTAMP": now, "CB-ACCESS-SIGN": signature})
        response = self.connection.getresponse()
        return response.status, json.loads(response.read()), response.getheader("CB-AFTER")

    def post(self, request, time_in_force):
        """Returns whether the order is settled. Otherwise it stays in the queue."""
        side, symbol, price, quantity = request.terms
        order = {"client_oid": request.id, "product_id": f"{symbol}-USD", "side": side, "price": str(price),
                 "size": str(quantity), "time_in_force": "IOC" if time_in_force == "ioc" else "GTC"}
        status = 504
        try:
            status, answer, _ = self.call("POST", "/orders", json.dumps(order))
        finally:
            if status == 504:
                self.report("unknown", request.id)
        if status == 200:
            self.follows = request.id
            for id in {request.id, answer.get("client_oid") or ""}:
                self.report("accepted", id, side=answer["side"], **self.amounts(answer))
            if symbol == MAIN:
                self.latest.append((request, time_in_force))
        elif status == 400 or request.id in self.pending:
            self.report("rejected", request.id)
        else:
            # The status says nothing about the earlier attempt.
            return False
        self.queue.popleft()
        return True

    @staticmethod
    def amounts(entry):
        return {"price": Decimal(entry["price"]), "quantity": Decimal(entry["size"])}

    def read_pages(self, path):
        """Returns all entries, oldest first, or None if the API is unavailable. All streams are retained, so a gap is a fault."""
        entries, query = [], ""
        while True:
            status, page, cursor = self.call("GET", f"{path}limit={PAGE_LENGTH}{query}")
            if status == 503:
                return None
            assert status == 200, f"GET {path}{query} returned {status}: {page}"
            if not page:
                return entries[::-1]
            entries += page
            query = f"&after={cursor}"

    def poll(self):
        # In this order, each fill's order is listed.
        if (fills := self.read_pages("/fills?")) is None or (orders := self.read_pages("/orders?status=all&")) is None:
            return
        names = {order["id"]: order.get("client_oid") or "" for order in orders}
        listing = Listing(self.user, self.is_at_old_site, self.follows, [], [], {})
        for order in orders:
            id, fields = names[order["id"]], {"side": order["side"], **self.amounts(order)}
            self.report_once("restated", id, **fields)
            listing.orders.append((id, *fields.values()))
            if order["status"] == "done":
                listing.ended[id] = Decimal(order["filled_size"])
        for fill in fills:
            id, fields = names.get(fill["order_id"], ""), {"side": fill["side"], **self.amounts(fill), "match": fill["trade_id"]}
            self.report_once("fill", id, **fields)
            listing.fills.append((id, *fields.values()))
        self.journal.listings.append(listing)

    def report_once(self, kind, id, **fields):
        if (key := (kind, id, *fields.values())) not in self.listed:
            self.listed.add(key)
            self.report(kind, id, **fields)
