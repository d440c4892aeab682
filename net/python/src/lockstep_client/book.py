"""The displayed orders of one instrument."""

from dataclasses import dataclass
from decimal import Decimal
from typing import NamedTuple

from .instrument import Scale, Side


class Level(NamedTuple):
    price: Decimal
    quantity: Decimal
    orders: int


@dataclass
class RestingOrder:
    side: Side
    price: Decimal
    quantity: Decimal


class Book:
    """An order book. `Feed` changes it; everything else only reads."""

    def __init__(self, symbol: str, scale: Scale) -> None:
        self.symbol, self.scale = symbol, scale
        #: As in ITCH: `T` trading, `H` halted or closed, `P` paused, `Q` quotation only.
        self.state = "H"
        #: By order reference. Orders of one price are in priority order.
        self.orders: dict[int, RestingOrder] = {}
        self._levels: dict[Side, dict[Decimal, Level]] = {"buy": {}, "sell": {}}

    def levels(self, side: Side) -> list[Level]:
        """Returns the price levels, best first."""
        return sorted(self._levels[side].values(), reverse=side == "buy")

    def best(self, side: Side) -> Level | None:
        return (max if side == "buy" else min)(self._levels[side].values(), default=None)

    def add(self, reference: int, order: RestingOrder) -> None:
        self.orders[reference] = order
        self._change_level(order, order.quantity, 1)

    def reduce(self, reference: int, quantity: Decimal | None = None) -> RestingOrder:
        """Removes `quantity` from an order, by default all of it."""
        order = self.orders[reference]
        quantity = order.quantity if quantity is None else quantity
        order.quantity -= quantity
        self._change_level(order, -quantity, 0 if order.quantity else -1)
        if not order.quantity:
            del self.orders[reference]
        return order

    def _change_level(self, order: RestingOrder, quantity: Decimal, orders: int) -> None:
        levels = self._levels[order.side]
        old = levels.pop(order.price, Level(order.price, Decimal(0), 0))
        if old.orders + orders:
            levels[order.price] = Level(order.price, old.quantity + quantity, old.orders + orders)
