"""The clients of upgrade/clients.py, changed so that they can trade for hours, and a hostile one."""

import socket
import struct
import time
from collections import Counter, deque
from contextlib import ExitStack, contextmanager, suppress

import ccxt

from checker import check, ouch50
from deployment.site import GATEWAY, GATEWAY_ADDRESS, HOSTILE_ADDRESS, SERVICE_PORTS
from traders import Lost
from upgrade.clients import MARKET, SYMBOL, TICK, CcxtClient, FixClient, OuchClient
from upgrade.site import NODES

#: The preset's `streams.keep_days`.
RETAINED_DAYS = 7
ATTACK_PAUSE_SECONDS = 5
FLOOD_ORDERS, DEAF_ORDERS, DEAF_SECONDS = 20_000, 5_000, 3
GUESSES, IDLE_CONNECTIONS, IDLE_SECONDS = 30, 100, 3
#: In ticks: far below the market but within the price band, and just above the market.
LOW_PRICE, HIGH_PRICE = 9_700_000, 10_002_000
#: In BTC.
LARGE_BID = 1000
#: A key may have 1,000 open orders.
RESTING_MAX = 500
TARGETS = [*((GATEWAY_ADDRESS, port) for port in SERVICE_PORTS.values()), *NODES[:3]]


class SteadyOuchClient(OuchClient):
    """It waits for a slow response instead of reconnecting, so each further logon means that the venue has disconnected it."""

    response_seconds_max = 60

    def __init__(self, user, firm, seed):
        super().__init__(user, firm, [GATEWAY], seed)
        self.pause = 0.05
        #: The first message number and the last UserRefNum at the beginning of each recent day.
        self.days = deque(maxlen=RETAINED_DAYS)
        self.longest_wait = 0

    def exchange(self, requests):
        began = time.monotonic()
        super().exchange(requests)
        self.longest_wait = max(self.longest_wait, time.monotonic() - began)

    def note(self, event, number=None, message=None, **fields):
        super().note(event, number, message, **fields)
        if message and message.startswith(b"S".hex()) and (not self.days or number > self.days[-1][0]):
            self.days.append((number, self.ref))
            self.forget_trimmed_days()

    def forget_trimmed_days(self):
        """Its orders last for a day at most, so later messages do not refer to those days."""
        number, ref = self.days[0]
        for key in [key for key in self.stream if key[1] < number]:
            del self.stream[key]
        # The orders of one burst may be from either side of a roll.
        ref -= FLOOD_ORDERS + 1
        self.orders = {key: order for key, order in self.orders.items() if key > ref}
        self.acknowledged = {key for key in self.acknowledged if key > ref}

    def audit(self, _site):
        """The retained days must have the same bytes. `days` lacks the oldest one, which a roll may trim meanwhile."""
        with self.lock:
            self.read_again(self.days[0][0])


class SteadyFixClient(FixClient):
    PAUSE_SECONDS = 0.02
    parked_every = 1001

    def __init__(self, user, firm, seed):
        super().__init__(user, firm, seed, host=GATEWAY_ADDRESS)

    def audit(self, site):
        """The resend buffer no longer has all reports. The response to a status request follows all earlier reports."""
        name = next(reversed(self.order_ids))
        self.awaited.add(("I", name))
        self.requests.append(("H", f"11={name}|{self.orders[name]}"))
        site.wait(f"the audit of {self.user}", lambda: not self.awaited)


class SteadyCcxtClient(CcxtClient):
    parked_every = 1001

    def __init__(self, key, firm, seed, certificate):
        super().__init__(key, firm, seed)
        self.api.urls["api"] = dict.fromkeys(["public", "private"], f"https://{GATEWAY_ADDRESS}:{SERVICE_PORTS['api']}")
        self.api.validateServerSsl = str(certificate)
        #: The client order ids of the recent orders that may still be open, except the parked ones.
        self.resting = deque()

    def pause(self):
        return 0.05

    def trade(self):
        """It cancels old orders, because the buys behind a large bid would otherwise reach the key's limit."""
        super().trade()
        name = next(reversed(self.orders))
        if name not in self.parked and ("the end of order", name) not in self.details:
            self.resting.append(name)
        if len(self.resting) > RESTING_MAX:
            with suppress(ccxt.OrderNotFound):
                self.call(self.api.cancel_order, str(self.order_ids[self.resting.popleft()]), MARKET)

    @contextmanager
    def bidding(self):
        """A large order at HIGH_PRICE takes every sell meanwhile."""
        name = f"{self.user}-large"
        with self.lock:
            self.orders[name] = (MARKET, "limit", "buy", LARGE_BID, float(HIGH_PRICE * TICK), {"clientOrderId": name})
            self.enter(name)
        yield
        with self.lock:
            self.call(self.api.cancel_order, str(self.order_ids[name]), MARKET)

    def sample(self):
        """The API recognises the retries of only its last 10,000 orders."""
        return self.random.choices(list(self.order_ids)[-5000:], k=20)


class HostileClient(SteadyOuchClient):
    """It trades like the others between its attacks, and keeps the same records. Each attack returns whether it has reached its target."""

    def __init__(self, user, firm, seed, victim):
        super().__init__(user, firm, seed)
        self.pause, self.victim = 0.3, victim
        self.attacks, self.attack_at = Counter(), 0
        self.planned = []

    def trade(self):
        if time.monotonic() < self.attack_at:
            return super().trade()
        self.planned = self.planned or self.random.sample(ATTACKS, len(ATTACKS))
        attack = self.planned.pop()
        # The trial kills the targets too.
        with self.lock, suppress(OSError, Lost):
            self.attacks[attack.__name__] += self.is_trading and attack(self)
        self.attack_at = time.monotonic() + ATTACK_PAUSE_SECONDS

    def futile_order(self):
        """An order that cannot trade: IOC, fill-or-kill, or with an unknown symbol."""
        self.ref += 1
        symbol, options = self.random.choice([(SYMBOL, None), (SYMBOL, {"min_quantity": 1000}), ("NOTHING", None)])
        return {"ref": self.ref}, ouch50.enter(self.ref, "B", 1000, symbol, LOW_PRICE, "3", f"{self.ref}", options=options)

    def sell_dust(self):
        """Sends a flood of the smallest orders at HIGH_PRICE."""
        with self.lock:
            refs = range(self.ref + 1, self.ref + 1 + FLOOD_ORDERS)
            self.ref = refs[-1]
            self.exchange([({"ref": ref}, ouch50.enter(ref, "S", 1, SYMBOL, HIGH_PRICE, "3", f"{ref}")) for ref in refs])

    def connect(self, target):
        return socket.create_connection(target, 5, (HOSTILE_ADDRESS, 0))

    def flood(self):
        self.exchange([self.futile_order() for _ in range(FLOOD_ORDERS)])
        return True

    def stop_reading(self):
        """It sends orders, reads nothing, and resets the connection. Its next login gets the responses."""
        requests = [self.futile_order() for _ in range(DEAF_ORDERS)]
        try:
            self.session or self.log_in()
            for _, message in requests:
                self.session.request(message)
            time.sleep(DEAF_SECONDS)
            self.session.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        finally:
            self.leave()
            self.exchange(requests)
        return True

    def replay(self):
        if self.days:
            try:
                self.read_again(self.days[0][0])
            finally:
                self.leave()
        return bool(self.days)

    def send_garbage(self):
        """Random bytes go to every port, and a truncated order follows a login."""
        for target in TARGETS:
            with self.connect(target) as connection:
                connection.sendall(self.random.randbytes(self.random.randint(1, 5000)))
        self.session or self.log_in()
        self.session.request(b"O" + self.random.randbytes(20))
        until = time.monotonic() + self.response_seconds_max
        try:
            while time.monotonic() < until:
                self.receive(0.5)
        except Lost:
            self.leave()
            return True
        check(False, "a truncated order has not ended the connection")

    def guess_passwords(self, count=GUESSES):
        responses = []
        for _ in range(count):
            with self.connect(GATEWAY) as connection:
                login = f"L{self.victim:<6}{self.random.randrange(10**10):<10}{'':<10}{1:>20}".encode()
                connection.sendall(len(login).to_bytes(2, "big") + login)
                responses.append(connection.recv(1000)[2:3])
        check(b"A" not in responses, "a wrong password was accepted")
        return b"J" in responses or b"+" in responses

    def hold_connections(self):
        with ExitStack() as connections:
            for target in TARGETS[:3] * IDLE_CONNECTIONS:
                connections.enter_context(self.connect(target))
            time.sleep(IDLE_SECONDS)
        return True


ATTACKS = [HostileClient.flood, HostileClient.stop_reading, HostileClient.replay, HostileClient.send_garbage,
           HostileClient.guess_passwords, HostileClient.hold_connections]
