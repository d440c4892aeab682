"""OUCH, FIX and ccxt clients that trade one pair with each other.

Each has `order_ids` by client order id, and `executions` by its protocol's id of a fill. `audit` requests its past again.
Some FIX and ccxt orders are *parked*: they rest above the market, so that another release cancels or fills them.
"""

import random
import threading
import time
from collections import Counter, deque
from decimal import Decimal

import ccxt

from checker import check, ouch50
from fix_traders import FixTrader
from launcher import PASSWORD
from sites import FIX_PORT, WAIT_SECONDS_MAX
from traders import Trader
from upgrade.checker import Facts, Fill

SYMBOL, MARKET = "BTC-USD", "BTC/USD"
TICK, LOT = Decimal("0.01"), Decimal("0.00001")
PRICES = [99_990, 100_000, 100_010]
PARKED_PRICE = 100_500
#: An audit asks for this many single orders.
SAMPLE = 20
API = "http://127.0.0.1:9181"


class Client:
    #: Odd, so that parked orders have both short and long ids.
    parked_every = 5

    def prepare(self, firm):
        self.firm = firm
        self.order_ids, self.executions = Facts(f"{self.user}: the id of order"), Facts(f"{self.user}: fill")
        #: The client order ids of the parked orders that were accepted and not cancelled.
        self.parked = []
        #: Held by whoever uses the connection.
        self.lock = threading.Lock()

    def new_order(self, number):
        """Returns the client order id, side, quantity, price and time in force. Every second id is too long for OUCH."""
        name = f"{self.user}-{'a-long-name-' * (number % 2)}{number}"
        if number % self.parked_every == 0:
            return name, "sell", 100 * LOT, PARKED_PRICE, "GTC"
        choose = self.random.choice
        return name, choose(["buy", "sell"]), choose([100, 200]) * LOT, choose(PRICES), choose(["GTC", "GTC", "IOC"])

    def sample(self):
        """The first orders, and some of the later ones."""
        names = list(self.order_ids)
        return {*names[:4], *self.random.choices(names, k=SAMPLE)}

    def unpark(self):
        """The oldest parked order but two, if any. Those two stay until the end."""
        names, self.parked[2:3] = self.parked[2:3], []
        return names


class OuchClient(Client, Trader):
    symbols, prices, bursts = [SYMBOL], [int(price / TICK) for price in PRICES], [1, 1, 4, 16]

    def __init__(self, user, firm, addresses, seed):
        super().__init__(user, PASSWORD, addresses, self, seed)
        self.prepare(firm)
        self.pause = 0.01
        self.stream, self.orders = Facts(f"{user}: message"), {}
        self.logons, self.is_trading = 0, True
        self.timeline = 0

    def note(self, event, number=None, message=None, **_):
        """Takes the place of the History."""
        self.logons += event == "login"
        if event not in ("receive", "again"):
            return
        key = (self.timeline, number)
        self.stream.note(key, message)
        message = ouch50.decode(bytes.fromhex(message))
        if message.kind in "AU":
            self.orders[message.ref] = message
            self.order_ids.note(message.client_order_id, message.reference)
        elif message.kind == "E":
            order = self.orders[message.ref]
            self.executions.note(key, Fill(self.firm, message.match, order.side, message.quantity * LOT, message.price * TICK,
                                           order.reference, order.client_order_id))

    def trade(self):
        with self.lock:
            if self.is_trading:
                super().trade()

    def audit(self, _site):
        """The whole stream must have the same bytes. This takes another login."""
        with self.lock:
            self.read_again()

    def begin_timeline(self):
        """After a promotion, a new session begins with number 1. The client must have read all of the earlier one."""
        self.timeline += 1
        self.next_number = 1


class FixClient(Client, FixTrader):
    #: An audit asks for the first orders, and a status request finds only the last 4,096 that ended (docs/reference/fix.md).
    PAUSE_SECONDS = 0.3
    #: BodyLength, PossDupFlag, SendingTime and OrigSendingTime.
    RESEND_TAGS = (9, 43, 52, 122)

    def __init__(self, user, firm, seed, customers=(), host="127.0.0.1"):
        """A broker has `customers`."""
        super().__init__(user, PASSWORD, (host, FIX_PORT), SYMBOL, seed)
        self.prepare(firm)
        self.customers = customers
        self.reports = Facts(f"{user}: report")
        #: By ClOrdID, the fields by which a later request names the order.
        self.orders = {}
        self.requests, self.next_order_at = deque(), 0
        #: What an audit still waits for: the keys of `reports`, and pairs of ExecType and ClOrdID.
        self.awaited = set()
        #: By ExecID, how often a fill has arrived under a new sequence number.
        self.deliveries = Counter()

    def _has_request(self):
        return self.requests or super()._has_request() and time.monotonic() >= self.next_order_at

    def _enter(self):
        with self.lock:
            if not self.requests and self.is_trading:
                self.next_order_at = time.monotonic() + self.PAUSE_SECONDS
                self.order(*self.new_order(len(self.orders)))
            if self.requests:
                self._send(*self.requests.popleft())

    def order(self, name, side, quantity, price, time_in_force):
        account = f"1={self.random.choice(self.customers)}|" if self.customers else ""
        self.orders[name] = f"{account}55={SYMBOL}|54={1 if side == 'buy' else 2}"
        self.unanswered.add(name)
        terms = f"38={quantity}|40=2|44={price}|59={1 if time_in_force == 'GTC' else 3}"
        self.requests.append(("D", f"11={name}|{self.orders[name]}|{terms}"))

    def _handle(self, message):
        check(message[35] not in ("9", "B"), f"{self.user} got a cancel reject or News: {message}")
        if message[35] == "8":
            key = (self.resets, int(message[34]))
            self.reports.note(key, "|".join(f"{tag}={message[tag]}" for tag in sorted(message) if tag not in self.RESEND_TAGS))
            self.awaited.discard(key)
        return super()._handle(message)

    def _handle_report(self, message):
        # A cancelled order has the ClOrdID of its cancel.
        kind, name = message[150], message[11].removeprefix("cancel-")
        check(name in self.orders, f"an unknown ClOrdID: {message}")
        if kind != "8":
            check(message[39] != "8", f"the translator has lost an order: {message}")
            if name not in self.order_ids and message[54] == "2" and Decimal(message[44]) == PARKED_PRICE:
                self.parked.append(name)
            self.order_ids.note(name, int(message[37]))
        if kind == "F":
            check(message[17] not in self.executions or message.get(97) == "Y", f"a repeat is not marked: {message}")
            self.executions.note(message[17], Fill(message.get(1, self.firm), int(message[527]), "B" if message[54] == "1" else "S",
                                                   Decimal(message[32]), Decimal(message[31]), int(message[37]), name))
            self.deliveries[message[17]] += 1
        self.awaited.discard((kind, name))
        super()._handle_report(message)

    def audit(self, site):
        """All reports must be resent alike. Earlier orders must be found, and cancelled, under their ids."""
        self.awaited.update([key for key in list(self.reports) if key[0] == self.resets])
        self.requests.append(("2", "7=1|16=0"))
        for name in self.sample():
            self.awaited.add(("I", name))
            self.requests.append(("H", f"11={name}|{self.orders[name]}"))
        for name in self.unpark():
            self.awaited.add(("4", name))
            self.requests.append(("F", f"11=cancel-{name}|41={name}|{self.orders[name]}"))
        site.wait(f"the audit of {self.user}", lambda: not self.awaited)


class CcxtClient(Client, threading.Thread):
    def __init__(self, key, firm, seed):
        super().__init__(daemon=True)
        self.user, self.random = key["key"], random.Random(f"{seed} {key['key']}")
        self.prepare(firm)
        self.use(key)
        self.details = Facts(f"{self.user}:")
        #: The arguments of `create_order` by client order id, and the client order ids by order id.
        self.orders, self.names = {}, {}
        self.stopping, self.failure, self.is_trading = threading.Event(), None, True

    def use(self, key):
        self.api = ccxt.coinbaseexchange({"apiKey": key["key"], "secret": key["secret"], "password": key["passphrase"],
                                          "enableRateLimit": False})
        self.api.urls["api"] = {"public": API, "private": API}

    def run(self):
        try:
            while not self.stopping.wait(self.pause()):
                with self.lock:
                    if self.is_trading:
                        self.trade()
        except Exception as failure:    # the trial raises it
            self.failure = failure

    def pause(self):
        """A key may have 1,000 open orders. The seconds between two orders grow, so that a slow run stays below that."""
        return 0.3 + len(self.orders) / 400

    def call(self, method, *arguments, **options):
        """Retries as docs/how-to/trading-api.md does."""
        until = time.monotonic() + WAIT_SECONDS_MAX
        while True:
            try:
                return method(*arguments, **options)
            except ccxt.NetworkError:
                if time.monotonic() > until:
                    raise
                time.sleep(0.2)

    def trade(self):
        name, side, quantity, price, time_in_force = self.new_order(len(self.orders))
        self.orders[name] = (MARKET, "limit", side, float(quantity), price, {"clientOrderId": name, "timeInForce": time_in_force})
        self.enter(name)
        if price == PARKED_PRICE:
            self.parked.append(name)
        self.note_fills(self.call(self.api.fetch_my_trades, MARKET, limit=10))

    def enter(self, name):
        order = self.call(self.api.create_order, *self.orders[name])
        check(order["clientOrderId"] == name, f"{self.user}: order {name} is returned as {order['info']}")
        self.names[order["id"]] = name
        self.note_order(order)

    def note_order(self, order):
        check(order["id"] in self.names, f"{self.user} has never seen the id of {order['info']}")
        name = self.names[order["id"]]
        check(order["clientOrderId"] == name, f"{self.user}: order {name} is listed as {order['info']}")
        self.order_ids.note(name, int(order["id"]))
        self.details.note(("order", name), [order[it] for it in ("timestamp", "side", "price", "timeInForce")])
        if order["status"] != "open":
            self.details.note(("the end of order", name), [order[it] for it in ("status", "amount", "filled", "cost", "fee")])

    def note_fills(self, trades):
        """Returns their keys in `executions`. Both fills of a self-trade have one id."""
        keys = []
        for trade in trades:
            row = trade["info"]
            check(trade["order"] in self.names, f"{self.user} has never seen the order of {row}")
            keys.append((trade["id"], row["side"]))
            self.executions.note(keys[-1], Fill(self.firm, int(trade["id"]), row["side"][0].upper(), Decimal(row["size"]),
                                                Decimal(row["price"]), int(trade["order"]), self.names[trade["order"]]))
            self.details.note(("fill", *keys[-1]), [trade[it] for it in ("timestamp", "side", "takerOrMaker", "fee")])
        return keys

    def list_all(self, method):
        rows = page = self.call(method, MARKET, limit=1000)
        while len(page) >= 999:
            page = self.call(method, MARKET, limit=1000, params={"after": min(int(row["id"]) for row in page)})
            rows = rows + page
        return rows

    def audit(self, _site):
        """Every order and fill must be listed once. The retry of an earlier order must return that order."""
        with self.lock:
            listed, known = Counter(self.note_fills(self.list_all(self.api.fetch_my_trades))), Counter(list(self.executions))
            check(listed == known, f"{self.user}: the list of fills lacks {known - listed}, and repeats {listed - known}")
            orders = self.list_all(self.api.fetch_orders)
            for order in orders:
                self.note_order(order)
            listed, known = Counter(order["id"] for order in orders), Counter(list(self.names))
            check(listed == known, f"{self.user}: the list of orders lacks {known - listed}, and repeats {listed - known}")
            for name in self.sample():
                self.enter(name)
                order = self.call(self.api.fetch_order, None, MARKET, {"clientOrderId": name})
                self.order_ids.note(name, int(order["id"]))
            for name in self.unpark():
                self.call(self.api.cancel_order, str(self.order_ids[name]), MARKET)
