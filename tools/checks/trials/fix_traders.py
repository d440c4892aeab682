"""A FIX initiator that trades without pause, and recovers as an engine does: it reconnects, continues its numbers, requests
resends, and resets only when the translator demands it."""

import random
import socket
import threading
import time
from datetime import datetime, timezone


class FixTrader(threading.Thread):
    in_flight_max = 4

    def __init__(self, user, password, address, symbol, seed):
        super().__init__(daemon=True)
        self.user, self.password, self.address, self.symbol = user, password, address, symbol
        self.random = random.Random(f"{seed} {user}")
        self.next_out = self.next_in = 1
        # ClOrdIDs: of all orders, and of those without a response.
        self.sent, self.unanswered = set(), set()
        # Every fill that was delivered in sequence, as a dictionary by tag.
        self.fills = []
        self.responses = self.logons = self.resets = 0
        self.is_trading, self.must_reset = True, False
        self.stopping, self.reconnecting = threading.Event(), threading.Event()
        self.failure = None

    def run(self):
        while not self.stopping.is_set():
            try:
                with socket.create_connection(self.address) as self.socket:
                    self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    self.socket.settimeout(0.02)
                    self._session()
            except OSError:
                pass
            except Exception as failure:    # the trial raises it
                self.failure = failure
                return
            time.sleep(0.05)

    def _send(self, kind, fields, number=None):
        if number is None:
            number, self.next_out = self.next_out, self.next_out + 1
        now = datetime.now(timezone.utc).strftime("%Y%m%d-%H:%M:%S.%f")[:-3]
        body = f"35={kind}|34={number}|49={self.user}|52={now}|56=LOCKSTEP|{fields.format(now=now)}|"
        message = f"8=FIX.4.4|9={len(body)}|{body}".replace("|", "\x01").encode()
        self.socket.sendall(message + b"10=%03d\x01" % (sum(message) % 256))

    def _session(self):
        if self.must_reset:
            self.next_out = self.next_in = 1
        self._send("A", f"98=0|108=30|{'141=Y|' * self.must_reset}554={self.password}")
        # The highest number for which a resend was requested on this connection.
        self.requested, self.is_logged_on, unread = 0, False, b""
        while not self.stopping.is_set():
            if self.reconnecting.is_set():
                return self.reconnecting.clear()
            if self.is_logged_on and self._has_request():
                self._enter()
                # The trial is about faults, not load.
                time.sleep(0.002)
                continue
            try:
                if not (received := self.socket.recv(1 << 16)):
                    return
            except TimeoutError:
                continue
            unread += received
            while 0 <= (end := unread.find(b"\x0110=")) <= len(unread) - 8:
                fields = (field.split("=", 1) for field in unread[:end].decode().split("\x01"))
                message, unread = {int(tag): value for tag, value in fields}, unread[end + 8:]
                if not self._handle(message):
                    return

    def _has_request(self):
        return self.is_trading and len(self.unanswered) < self.in_flight_max

    def _enter(self):
        # This ClOrdID is too long for OUCH, so only the translator's state has it.
        name = f"{self.user}-a-long-name-{len(self.sent)}"
        self.sent.add(name)
        self.unanswered.add(name)
        side, quantity, price = self.random.choice("12"), self.random.randint(1, 9), self.random.randint(99, 101)
        self._send("D", f"11={name}|55={self.symbol}|54={side}|38={quantity}|40=2|44={price}|59={self.random.choice('013')}")

    def _handle(self, message):
        """Returns whether the connection continues."""
        kind, number = message[35], int(message[34])
        assert kind not in ("3", "j"), f"{self.user} got a reject: {message}"
        if kind == "5":
            self.must_reset |= "ResetSeqNumFlag" in message.get(58, "")
            self.next_in += number == self.next_in
            return False
        if kind == "A":
            if self.must_reset:
                # Only an order status request would tell what became of these.
                self.unanswered.clear()
                self.resets += 1
            self.is_logged_on, self.must_reset = True, False
            self.logons += 1
        if kind == "2" and number >= self.next_in:
            # Orders are not sent again, so those that the translator has not read get no response.
            self._send("4", f"43=Y|122={{now}}|123=Y|36={self.next_out}", number=int(message[7]))
            self.unanswered.clear()
        if number < self.next_in:
            assert message.get(43) == "Y", f"{self.user} expected number {self.next_in}: {message}"
        elif number > self.next_in:
            if self.requested < self.next_in:
                self._send("2", f"7={self.next_in}|16=0")
                self.requested = number
        else:
            self.next_in = int(message[36]) if kind == "4" else number + 1
            if kind == "1":
                self._send("0", f"112={message[112]}")
            elif kind == "8":
                self._handle_report(message)
        return True

    def _handle_report(self, message):
        if message.get(11) in self.unanswered:
            self.unanswered.remove(message[11])
            self.responses += message[150] != "8"
        if message[150] == "F":
            self.fills.append({**message, "resets": self.resets})
