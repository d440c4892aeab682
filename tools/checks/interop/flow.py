"""Seeded order flow through the Python package. What it learns from OUCH is the reference for the feeds."""

import random
from collections import Counter
from decimal import Decimal

from cluster import expect
from launcher import eventually

#: Symbol -> the price around which it trades. OIL-EUR stays negative, because itch-book drops the price 0.
CENTERS = {"AAPL": Decimal("187.25"), "XBT": Decimal("250000.01"), "OIL-EUR": Decimal("-0.00000017")}


class Flow:
    def __init__(self, sessions, tasks):
        self.sessions, self.random = sessions, random.Random(1)
        #: (session, UserRefNum) of each new order, and how often the venue accepted or rejected it.
        self.entered, self.responses = [], Counter()
        self.events, self.stops = [], set()
        for session in sessions:
            tasks(self._read(session))

    async def _read(self, session):
        async for event in session:
            self.events.append(event)
            if event.kind in ("accepted", "rejected"):
                self.responses[session, event.ref] += 1

    def send(self, count):
        for _ in range(count):
            self._send_one(self.random.choice(self.sessions))
        # The response to this order shows that all earlier requests of its session were handled.
        for session in self.sessions:
            self.entered.append((session, session.enter("buy", 1, "AAPL", "0.01", time_in_force="ioc")))

    def _send_one(self, session):
        draw = self.random
        action = draw.choices(["limit", "iceberg", "hidden", "stop", "market", "replace", "cancel"], [9, 3, 1, 2, 1, 3, 1])[0]
        resting = [order for order in session.open.values() if order.price is not None]
        order = draw.choice(resting) if resting and action in ("replace", "cancel") else None
        symbol, side = (order.symbol, order.side) if order else (draw.choice(list(CENTERS)), draw.choice(["buy", "sell"]))
        terms = session.instruments[symbol]
        tick = terms.tick_size if side == "buy" else -terms.tick_size
        price, quantity = CENTERS[symbol] + draw.randint(-8, 2) * tick, draw.randint(10, 60) * terms.lot_size
        if order and action == "cancel":
            session.cancel(order.ref)
        elif order:
            ref = session.replace(order, quantity, price)
            if (session, order.ref) in self.stops:
                self.stops.add((session, ref))
        else:
            options = {"iceberg": {"display_quantity": 7 * terms.lot_size}, "hidden": {"hidden": True},
                       "stop": {"stop_price": CENTERS[symbol] + draw.randint(0, 2) * tick}}.get(action, {})
            ref = session.enter(side, quantity, symbol, None if action == "market" else price, **options)
            self.entered.append((session, ref))
            if action == "stop":
                self.stops.add((session, ref))

    async def drain(self):
        """Waits until each order has exactly one response."""
        await eventually(lambda: expect([self.responses[order] for order in self.entered], [1] * len(self.entered),
                                        "responses to each order"))

    async def trade(self, rounds):
        for _ in range(rounds):
            self.send(40)
            await self.drain()

    def trades(self, symbol=None, after=0):
        """Returns (match number, price, quantity) in the order of the matches."""
        return sorted({(event.match_number, event.price, event.quantity) for event in self.events
                       if event.kind == "executed" and event.match_number > after and symbol in (None, event.order.symbol)})
