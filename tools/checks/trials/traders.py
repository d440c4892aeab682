"""Clients that trade with a cluster and record what they sent and received, and when.

They share no code with the venue: SoupBinTCP is written here, and OUCH in tools/checks/interop/ouch50.py.

The history is one JSON object per line. `at` is the monotonic clock in ns, the same for all clients.

| event | fields |
|---|---|
| `send` | user, ref; every attempt. For a cancel also `cancel`: the total that is to remain; for a replace `original`, `total`, `price` |
| `settled` | user, `gone`: orders that cannot be live any more after message `number` |
| `receive` | user, number in the user's stream, message in hexadecimal |
| `again` | the same, for the whole stream as it is read at the end |
| `login`, `lost` | user |
"""

import json
import random
import select
import socket
import sys
import threading
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent / "interop"))
import ouch50  # noqa: E402

PRICES = range(999_000, 1_001_001, 1_000)
# How many orders are sent at once. A failure then leaves several in doubt.
BURSTS = [1, 1, 4, 16]
# The probability that a client changes one of its orders instead of sending a new one.
CHANGES = 0.35
# After this timeout a request is resent over a new connection.
RESPONSE_SECONDS_MAX = 5
CONNECT_SECONDS_MAX = 0.5
LOGIN_SECONDS_MAX = 120


class History:
    def __init__(self, path):
        self.file, self.lock = open(path, "w"), threading.Lock()

    def note(self, event, **fields):
        line = json.dumps({"at": time.monotonic_ns(), "event": event, **fields})
        with self.lock:
            self.file.write(line + "\n")

    def close(self):
        self.file.close()


class Lost(Exception):
    """The connection ended, or the node is not the leader."""


class Session:
    """One connection of a user."""

    def __init__(self, address, user, password, number):
        try:
            self.socket = socket.create_connection(address, CONNECT_SECONDS_MAX)
        except OSError as error:
            raise Lost(str(error)) from error
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.bytes = b""
        self._send("L", f"{user:<6}{password.upper():<10}{'':<10}{number:>20}".encode())
        kind, payload = self.packet(RESPONSE_SECONDS_MAX) or (None, b"")
        while kind == "+":
            kind, payload = self.packet(RESPONSE_SECONDS_MAX) or (None, b"")
        if kind != "A":
            self.close()
            raise Lost(f"{kind} {payload!r}")
        self.number = int(payload[10:])

    def _send(self, kind, payload):
        packet = (len(payload) + 1).to_bytes(2, "big") + kind.encode() + payload
        try:
            self.socket.sendall(packet)
        except OSError as error:
            raise Lost(str(error)) from error
        self.sent_at = time.monotonic()

    def request(self, message):
        self._send("U", message)

    def packet(self, seconds):
        """Returns (type, payload), or None if nothing comes in time."""
        until = time.monotonic() + seconds
        while True:
            if len(self.bytes) >= 2:
                length = 2 + int.from_bytes(self.bytes[:2], "big")
                if len(self.bytes) >= length:
                    packet, self.bytes = self.bytes[2:length], self.bytes[length:]
                    return chr(packet[0]), packet[1:]
            left = until - time.monotonic()
            if left <= 0 or not select.select([self.socket], [], [], left)[0]:
                return None
            try:
                received = self.socket.recv(65_536)
            except OSError as error:
                raise Lost(str(error)) from error
            if not received:
                raise Lost("closed")
            self.bytes += received

    def heartbeat(self):
        """SoupBinTCP requires a heartbeat after a second without another packet, also while the client is reading."""
        if time.monotonic() - self.sent_at >= 1:
            self._send("R", b"")

    def close(self):
        self.socket.close()


class Trader(threading.Thread):
    """Sends orders until it is stopped."""

    symbols, prices, bursts = ["AAAA", "BBBB"], PRICES, BURSTS
    response_seconds_max = RESPONSE_SECONDS_MAX

    def __init__(self, user, password, addresses, history, seed):
        super().__init__(name=user, daemon=True)
        self.user, self.password, self.addresses = user, password, addresses
        self.history, self.random = history, random.Random(seed)
        self.next_number, self.ref = 1, 0
        self.acknowledged = set()
        # ref -> total and executed quantity, and whether a change was requested.
        self.live = {}
        self.session = None
        self.stopping = threading.Event()
        self.at = seed % len(addresses)
        self.failure = None
        # Seconds between two bursts. A long trial raises it to keep its history small.
        self.pause = 0

    def run(self):
        try:
            while not self.stopping.wait(self.pause):
                self.trade()
        except Exception as failure:    # reported by the trial
            self.failure = failure

    def enter(self):
        self.ref += 1
        return {"ref": self.ref}, ouch50.enter(
            self.ref, self.random.choice("BS"), 100 * self.random.randint(1, 5), self.random.choice(self.symbols),
            self.random.choice(self.prices), time_in_force=self.random.choice("003"), client_order_id=f"{self.ref}")

    def change(self, ref):
        """Cancels or replaces an order. Each order is changed once, so the checker can match responses to requests."""
        order = self.live[ref]
        order["is_changed"] = True
        if self.random.random() < 0.5:
            total = self.random.choice([0, 0, 100])
            return {"ref": ref, "cancel": total}, ouch50.encode("X", ref=ref, quantity=total)
        self.ref += 1
        total, price = order["executed"] + 100 * self.random.randint(1, 5), self.random.choice(self.prices)
        request = {"ref": self.ref, "original": ref, "total": total, "price": price}
        return request, ouch50.replace(ref, self.ref, total, price, client_order_id=f"{self.ref}")

    def trade(self):
        """Sends a burst of random requests."""
        requests = []
        for _ in range(self.random.choice(self.bursts)):
            changeable = [ref for ref, order in self.live.items() if not order["is_changed"]]
            changes = changeable and self.random.random() < CHANGES
            requests.append(self.change(self.random.choice(changeable)) if changes else self.enter())
        # A change may get no response, but the response to an order follows everything that was sent before it.
        self.exchange([*requests, self.enter()])

    def exchange(self, requests):
        """Sends requests, and resends those that may be lost until all were processed. The last must be the newest order."""
        last = self.ref
        while last not in self.acknowledged:
            try:
                if self.session is None:
                    self.log_in()
                for request, message in requests:
                    # A change that was executed gets no second response, because its order is no longer live.
                    if "cancel" in request or request["ref"] not in self.acknowledged:
                        self.history.note("send", user=self.user, **request)
                        self.session.request(message)
                until = time.monotonic() + self.response_seconds_max
                while last not in self.acknowledged:
                    if time.monotonic() > until:
                        raise Lost("no response")
                    self.receive(0.5)
            except Lost:
                self.leave()
        for request, _ in requests:
            is_new = "cancel" not in request and "original" not in request
            assert not is_new or request["ref"] in self.acknowledged, f"{self.user}: order {request['ref']} has no response"
        gone = [request.get("original", request["ref"]) for request, _ in requests if request.get("cancel") == 0 or "original" in request]
        self.history.note("settled", user=self.user, gone=gone, number=self.next_number - 1)

    def log_in(self):
        """Finds the leader, and receives all messages missed since the last connection."""
        until = time.monotonic() + LOGIN_SECONDS_MAX
        while True:
            try:
                self.session = Session(self.addresses[self.at], self.user, self.password,
                                       self.next_number)
                break
            except Lost as why:
                self.at = (self.at + 1) % len(self.addresses)
                if time.monotonic() > until:
                    raise AssertionError(f"{self.user} finds no leader: {why}") from why
                time.sleep(0.01)
        self.history.note("login", user=self.user)
        assert self.session.number == self.next_number, "the stream does not resume at the requested number"
        # The response to this query follows everything that was sent before.
        self.session.request(ouch50.encode("Q"))
        while self.receive(RESPONSE_SECONDS_MAX) != "Q":
            pass

    def receive(self, seconds):
        """Takes one packet. Returns the type of its message, if it has one."""
        self.session.heartbeat()
        packet = self.session.packet(seconds)
        if packet is None:
            return None
        kind, payload = packet
        if kind != "S":
            return None
        self.history.note("receive", user=self.user, number=self.next_number, message=payload.hex())
        self.next_number += 1
        message = ouch50.decode(payload)
        if message.kind in "AJU":
            self.acknowledged.add(message.ref)
        self.follow(message)
        return message.kind

    def follow(self, message):
        """Keeps the list of live orders."""
        if message.kind == "A" and message.time_in_force == "0":
            self.live[message.ref] = {"total": message.quantity, "executed": 0, "is_changed": False}
        elif message.kind == "U":
            executed = self.live.pop(message.original)["executed"]
            self.live[message.ref] = {"total": executed + message.quantity, "executed": executed, "is_changed": False}
        elif message.kind in "ECD" and (order := self.live.get(message.ref)):
            if message.kind == "E":
                order["executed"] += message.quantity
            else:
                order["total"] -= message.quantity if message.kind == "C" else message.decrement
            if order["total"] <= order["executed"]:
                del self.live[message.ref]

    def leave(self):
        if self.session is not None:
            self.session.close()
            self.session = None
            self.history.note("lost", user=self.user)

    def read_again(self, first=1):
        """Rereads the stream from the venue, from the message `first` to the end."""
        self.leave()
        until = time.monotonic() + LOGIN_SECONDS_MAX
        while self.session is None:
            try:
                self.session = Session(self.addresses[self.at], self.user, self.password, first)
            except Lost as why:
                self.at = (self.at + 1) % len(self.addresses)
                assert time.monotonic() < until, f"{self.user} cannot read from message {first}: {why}"
                time.sleep(0.01)
        # The response to this query is the last message. A resting order may have traded after this client disconnected.
        self.session.request(ouch50.encode("Q"))
        last, number, is_last = self.next_number, first, False
        while not is_last:
            self.session.heartbeat()
            packet = self.session.packet(self.response_seconds_max)
            assert packet is not None, f"{self.user}: the stream ends before {last}"
            if packet[0] == "S":
                self.history.note("again", user=self.user, number=number, message=packet[1].hex())
                number += 1
                is_last = number > last and ouch50.decode(packet[1]).kind == "Q"
        self.next_number = number
        self.leave()
