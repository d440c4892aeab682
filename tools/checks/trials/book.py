"""A reference order book for the checker: the messages that each client must receive for a given sequence of orders.

It has limit orders with price-time priority, cancels the rest of an immediate order, and lets clients cancel, reduce and replace. It
quantity no code with the venue.
"""

from collections import defaultdict, deque

IMMEDIATE = "3"


class Order:
    """`executed` includes the executions of the orders that this one replaces."""

    def __init__(self, user, ref, symbol, side, price, quantity, executed=0):
        self.user, self.ref, self.symbol, self.side, self.price = user, ref, symbol, side, price
        self.open, self.executed = quantity, executed


class Book:
    """One instrument."""

    def __init__(self):
        self.levels = {"B": defaultdict(deque), "S": defaultdict(deque)}

    def best(self, side):
        prices = [price for price, orders in self.levels[side].items() if orders]
        return None if not prices else max(prices) if side == "B" else min(prices)

    def match(self, order):
        """Yields (resting order, quantity, price) for each trade of a new order."""
        other = "S" if order.side == "B" else "B"
        while order.open and (best := self.best(other)) is not None:
            if (best > order.price) if order.side == "B" else (best < order.price):
                return
            resting = self.levels[other][best][0]
            quantity = min(order.open, resting.open)
            for each in (order, resting):
                each.open -= quantity
                each.executed += quantity
            if not resting.open:
                self.levels[other][best].popleft()
            yield resting, quantity, best

    def remove(self, order):
        self.levels[order.side][order.price].remove(order)


class Venue:
    """`messages` maps each user to the messages that it must receive, in the form of `summary`."""

    def __init__(self):
        self.messages, self.books, self.match = defaultdict(list), defaultdict(Book), 0
        self.orders = {}

    def live(self, user, ref):
        order = self.orders.get((user, ref))
        return order if order and order.open else None

    def enter(self, order, is_immediate=False):
        book = self.books[order.symbol]
        for resting, quantity, price in book.match(order):
            self.match += 1
            for each in (resting, order):
                self.messages[each.user].append(("executed", each.ref, quantity, price, self.match))
        if order.open and is_immediate:
            self.messages[order.user].append(("canceled", order.ref, order.open, None, None))
        elif order.open:
            self.orders[order.user, order.ref] = order
            book.levels[order.side][order.price].append(order)

    def accept(self, user, message):
        self.messages[user].append(("accepted", message.ref, message.quantity, None, None))
        order = Order(user, message.ref, message.symbol, message.side, message.price, message.quantity)
        self.enter(order, message.time_in_force == IMMEDIATE)

    def cancel(self, order, total):
        """Reduces the order to `total`, which includes the executed quantity."""
        rest = max(total - order.executed, 0)
        if rest < order.open:
            self.messages[order.user].append(("canceled", order.ref, order.open - rest, None, None))
            order.open = rest
        if not rest:
            self.books[order.symbol].remove(order)

    def replace(self, before, ref, total, price):
        """`total` includes the executed quantity. The new order loses time priority."""
        self.books[before.symbol].remove(before)
        before.open = 0
        order = Order(before.user, ref, before.symbol, before.side, price, total - before.executed, before.executed)
        self.messages[order.user].append(("replaced", ref, order.open, price, None))
        self.enter(order)


def summary(message):
    """The fields that the book models: event, reference, quantity, price and match. None for other messages."""
    event = {"A": "accepted", "E": "executed", "C": "canceled", "U": "replaced"}.get(message.kind)
    price = message.price if event in ("executed", "replaced") else None
    return event and (event, message.ref, message.quantity, price, message.match if event == "executed" else None)
